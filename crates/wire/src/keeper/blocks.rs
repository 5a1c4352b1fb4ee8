//! The blocks in which ClickHouse compresses a stream: a checksum, a small header, and data in LZ4.

use std::collections::VecDeque;

use crate::jute::{DecodeError, Result};

const CHECKSUM_BYTES: usize = 16;
/// Method, compressed size, which includes this header, and size. Both sizes are little-endian.
const HEADER_BYTES: usize = 9;
const LZ4: u8 = 0x82;
const NONE: u8 = 0x02;
/// Maximum uncompressed size of a block, as in ClickHouse.
const BLOCK_BYTES: usize = 1 << 20;
/// Maximum size in a header. LZ4 slightly expands incompressible data.
const MAX_SIZE: usize = BLOCK_BYTES + BLOCK_BYTES / 128;
/// Maximum compression ratio of LZ4.
const LZ4_FACTOR: usize = 255;

/// Incremental decoder for compressed blocks.
#[derive(Debug, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Blocks {
    bytes: VecDeque<u8>,
}

impl Blocks {
    /// Appends received bytes, which may be split anywhere.
    pub fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend(bytes);
    }

    /// Number of buffered bytes not yet decoded.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Takes all buffered bytes without decoding them, if there are any.
    pub(super) fn take_all(&mut self) -> Option<Vec<u8>> {
        (!self.bytes.is_empty()).then(|| std::mem::take(&mut self.bytes).into())
    }

    /// Decompresses the next complete block.
    ///
    /// # Errors
    /// [`DecodeError`] if the block is corrupt.
    pub fn next_block(&mut self) -> Result<Option<Vec<u8>>> {
        let bytes = self.bytes.make_contiguous();
        let Some((checksum, block)) = bytes.split_first_chunk::<CHECKSUM_BYTES>() else { return Ok(None) };
        let Some((header, rest)) = block.split_first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let [method, a, b, c, d, e, f, g, h] = *header;
        let compressed = length([a, b, c, d])?.saturating_sub(HEADER_BYTES);
        let size = length([e, f, g, h])?;
        let Some(data) = rest.get(..compressed) else { return Ok(None) };
        if checksum_of(&block[..HEADER_BYTES + compressed]) != *checksum {
            return Err(DecodeError::UnknownValue { field: "checksum of a block", value: method.into() });
        }
        let data = match method {
            NONE => data.to_vec(),
            LZ4 => {
                // The size is untrusted, so cap the allocation by LZ4's maximum ratio.
                let mut whole = vec![0; size.min(compressed.saturating_mul(LZ4_FACTOR))];
                let done = lz4_flex::block::decompress_into(data, &mut whole);
                if done.ok() != Some(size) {
                    return Err(DecodeError::FieldLength(size as i32));
                }
                whole
            }
            other => {
                return Err(DecodeError::UnknownValue { field: "compression method", value: other.into() });
            }
        };
        self.bytes.drain(..CHECKSUM_BYTES + HEADER_BYTES + compressed);
        Ok(Some(data))
    }
}

/// A length in a block's header.
fn length(bytes: [u8; 4]) -> Result<usize> {
    let length = u32::from_le_bytes(bytes);
    let is_good = length as usize <= MAX_SIZE;
    if is_good { Ok(length as usize) } else { Err(DecodeError::FieldLength(length.cast_signed())) }
}

fn checksum_of(block: &[u8]) -> [u8; CHECKSUM_BYTES] {
    // The first half of the hash comes first; each half is little-endian.
    cityhash_rs::cityhash_102_128(block).rotate_right(64).to_le_bytes()
}

/// Appends data as blocks.
pub fn compress(data: &[u8], out: &mut Vec<u8>) {
    for part in data.chunks(BLOCK_BYTES) {
        let compressed = lz4_flex::block::compress(part);
        let start = out.len();
        out.extend_from_slice(&[0; CHECKSUM_BYTES]);
        out.push(LZ4);
        out.extend_from_slice(&((HEADER_BYTES + compressed.len()) as u32).to_le_bytes());
        out.extend_from_slice(&(part.len() as u32).to_le_bytes());
        out.extend_from_slice(&compressed);
        let checksum = checksum_of(&out[start + CHECKSUM_BYTES..]);
        out[start..start + CHECKSUM_BYTES].copy_from_slice(&checksum);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A column of one text, as ClickHouse 26.11 has written it.
    const FROM_CLICKHOUSE: &[u8] =
        b"\x63\x71\xbd\x7e\x4c\x1b\x46\x05\xd4\x5e\xfc\xca\xeb\x4c\xec\xb9\x82\x1a\0\0\0\x24\0\0\0\
        \x7f\x23hello \x06\0\x05\x50hello";
    const TEXT: &[u8] = b"\x23hello hello hello hello hello hello";

    #[test]
    fn a_block_of_clickhouse_is_read_wherever_it_is_cut() {
        for size in 1..=FROM_CLICKHOUSE.len() {
            let mut blocks = Blocks::default();
            let mut found = vec![];
            for part in FROM_CLICKHOUSE.chunks(size) {
                blocks.push(part);
                found.extend(blocks.next_block().unwrap());
            }
            assert_eq!(found, [TEXT], "{size}");
        }
    }

    #[test]
    fn long_data_make_several_blocks() {
        let data: Vec<u8> = (0..3 << 19).map(|at: u32| (at / 7) as u8).collect();
        let mut blocks = Blocks::default();
        let mut out = vec![];
        compress(&data, &mut out);
        blocks.push(&out);
        let parts = [blocks.next_block(), blocks.next_block(), blocks.next_block()]
            .map(|part| part.unwrap().unwrap_or_default());
        assert_eq!((parts.concat() == data, parts[2].len()), (true, 0));
    }

    #[test]
    fn damage_is_noticed() {
        for at in 0..FROM_CLICKHOUSE.len() {
            let mut damaged = FROM_CLICKHOUSE.to_vec();
            damaged[at] ^= 1;
            let mut blocks = Blocks::default();
            blocks.push(&damaged);
            // A larger length only makes the block appear incomplete.
            assert!(!matches!(blocks.next_block(), Ok(Some(_))), "{at}");
        }
    }
}
