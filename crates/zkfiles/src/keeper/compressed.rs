//! Compressed files: zstd, or the blocks in which ClickHouse compresses a stream.

use std::io::{self, BufReader, Read};

use ostler_wire::keeper::Blocks;

use crate::FileError;

/// The first bytes of a zstd frame.
const ZSTD: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// Magic of chunked snapshots, which development versions of Keeper could write.
const CHUNKED: [u8; 4] = *b"CKFS";
/// Bytes read at a time.
const PART: usize = 64 << 10;

/// Decompresses a snapshot, detecting the format from its first bytes.
pub(super) fn snapshot<'r>(mut input: impl Read + 'r) -> Result<Box<dyn Read + 'r>, FileError> {
    let mut first = Vec::new();
    input.by_ref().take(4).read_to_end(&mut first).map_err(|source| FileError::Read { offset: 0, source })?;
    let kind = <[u8; 4]>::try_from(&first[..]).unwrap_or_default();
    let input = io::Cursor::new(first).chain(input);
    match kind {
        ZSTD => Ok(Box::new(zstd(input)?)),
        CHUNKED => Err(FileError::Foreign { expected: "snapshot of a released ClickHouse Keeper" }),
        _ => Ok(Box::new(BlockStream { input, blocks: Blocks::default(), data: Vec::new(), next: 0 })),
    }
}

/// Decompresses a log file. A killed server leaves the last frame unfinished, but everything it acknowledged is
/// readable.
pub(super) fn log<'r>(input: impl Read + 'r) -> Result<Box<dyn Read + 'r>, FileError> {
    Ok(Box::new(AllowTruncated(zstd(input)?)))
}

fn zstd<R: Read>(input: R) -> Result<zstd::Decoder<'static, BufReader<R>>, FileError> {
    zstd::Decoder::new(input).map_err(|source| FileError::Read { offset: 0, source })
}

/// A reader that treats an unfinished frame as the end of the stream.
struct AllowTruncated<R>(R);

impl<R: Read> Read for AllowTruncated<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        match self.0.read(out) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(0),
            read => read,
        }
    }
}

/// A reader for ClickHouse's compressed blocks.
struct BlockStream<R> {
    input: R,
    blocks: Blocks,
    data: Vec<u8>,
    next: usize,
}

impl<R: Read> BlockStream<R> {
    /// Decompresses the next block. Returns whether there was one.
    fn next_block(&mut self) -> io::Result<bool> {
        let damaged = |_| io::Error::new(io::ErrorKind::InvalidData, "a compressed block is corrupt");
        loop {
            if let Some(data) = self.blocks.next_block().map_err(damaged)? {
                (self.data, self.next) = (data, 0);
                return Ok(true);
            }
            let mut part = Vec::new();
            if self.input.by_ref().take(PART as u64).read_to_end(&mut part)? == 0 {
                return if self.blocks.is_empty() {
                    Ok(false)
                } else {
                    Err(io::ErrorKind::UnexpectedEof.into())
                };
            }
            self.blocks.push(&part);
        }
    }
}

impl<R: Read> Read for BlockStream<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.next == self.data.len() {
            if !self.next_block()? {
                return Ok(0);
            }
        }
        let count = (&self.data[self.next..]).read(out)?;
        self.next += count;
        Ok(count)
    }
}
