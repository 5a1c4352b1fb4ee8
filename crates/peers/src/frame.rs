//! Framing of messages on a connection between servers; see `docs/reference/peer-protocol.md`.
//!
//! ```text
//! 0  length   u32  of the payload, 1 to the connection's limit; on a link, the top four bits are the frame's kind
//! 4  crc      u32  CRC-32C of the length's four bytes and the payload
//! 8  payload  length bytes
//!    mac     16 bytes, between servers that have proven that they belong together
//! ```
//! Integers are little-endian.

use bytes::{Buf, Bytes, BytesMut};
use subtle::ConstantTimeEq;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::proof::{MAC_BYTES, Mac};

/// Bytes before the payload.
pub(crate) const FRAME_HEADER: usize = 8;
/// The longest payload on a link, in bytes. The longest log entry is shorter.
pub const MAX_FRAME_BYTES: usize = (64 << 20) + (64 << 10);
/// Bits of the length field below the kind.
const LENGTH_BITS: u32 = 28;
/// Memory offered to one read. A frame longer than this grows its buffer only as its bytes arrive.
const READ_BYTES: usize = 256 << 10;
/// Read size where only short frames are expected, as during the handshake.
const SHORT_READ_BYTES: usize = 4 << 10;
/// Payloads up to this size are copied out of the read buffer: a small one must not keep a large buffer alive.
const COPY_BYTES: usize = 32 << 10;

/// An invalid frame. The connection is closed, because the following bytes cannot be trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadFrame {
    /// A length of zero or above the limit.
    #[error("invalid frame length {length} (expected 1 to {limit} bytes)")]
    Length {
        /// The length in the header.
        length: u32,
        /// The maximum length on this connection.
        limit: usize,
    },
    /// The frame was corrupted in transit.
    #[error("a frame of {length} bytes does not match its checksum")]
    Checksum {
        /// The payload's length.
        length: usize,
    },
    /// The MAC is wrong: a frame was changed, dropped or inserted in transit.
    #[error("a frame of {length} bytes failed authentication: traffic was modified or dropped in transit")]
    Mark {
        /// The payload's length.
        length: usize,
    },
}

/// An intact frame that violates the protocol of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BadLinkFrame {
    /// The kind is unknown, or the payload is invalid for it.
    #[error("unexpected frame of kind {kind} with {length} bytes")]
    Unexpected {
        /// The kind in the header.
        kind: u8,
        /// The payload's length.
        length: usize,
    },
    /// The peer tried to continue a link from a position that this server does not have.
    #[error("the link cannot be resumed")]
    UnknownLink,
}

/// Failure to read a frame.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("the peer closed the connection")]
    Closed,
    #[error("the connection ended in the middle of a frame")]
    Cut,
    #[error(transparent)]
    Bad(#[from] BadFrame),
    #[error(transparent)]
    Link(#[from] BadLinkFrame),
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

/// Returns the eight-byte header for `payload`.
///
/// # Panics
/// If the payload is empty or longer than [`MAX_FRAME_BYTES`].
pub(crate) fn frame_header(payload: &[u8]) -> [u8; FRAME_HEADER] {
    header_of_kind(0, payload)
}

/// Like [`frame_header`], for any kind of frame on a link.
pub(crate) fn header_of_kind(kind: u8, payload: &[u8]) -> [u8; FRAME_HEADER] {
    assert!(
        (1..=MAX_FRAME_BYTES).contains(&payload.len()),
        "{} bytes is not a valid frame length",
        payload.len()
    );
    let length = (payload.len() as u32 | u32::from(kind) << LENGTH_BITS).to_le_bytes();
    let crc = crc32c::crc32c_append(crc32c::crc32c(&length), payload).to_le_bytes();
    let mut header = [0; FRAME_HEADER];
    header[..4].copy_from_slice(&length);
    header[4..].copy_from_slice(&crc);
    header
}

/// Splits the bytes of one connection into frames. Buffers at most the longest frame plus two reads.
pub struct FrameReader {
    buffer: BytesMut,
    limit: usize,
    has_kinds: bool,
    /// Verifies the MAC of each frame, if set.
    mac: Option<Mac>,
}

impl FrameReader {
    /// `limit` is the longest payload accepted, in bytes.
    pub fn new(limit: usize) -> FrameReader {
        FrameReader { buffer: BytesMut::new(), limit, has_kinds: false, mac: None }
    }

    /// Appends received bytes to the buffer.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Sets the longest payload accepted.
    pub(crate) fn limit_to(&mut self, limit: usize) {
        self.limit = limit;
    }

    /// Accepts frames of kinds other than 0.
    pub fn accept_kinds(&mut self) {
        self.has_kinds = true;
    }

    pub(crate) fn has_bytes(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Sets the MAC that all following frames must carry.
    pub fn expect(&mut self, mac: Option<Mac>) {
        self.mac = mac;
    }

    /// Returns whether frames must carry a MAC.
    pub fn is_marked(&self) -> bool {
        self.mac.is_some()
    }

    /// Reads once from `stream` into the buffer.
    pub async fn fill(&mut self, stream: &mut (impl AsyncRead + Unpin)) -> Result<(), ReadError> {
        self.buffer.reserve(if self.limit > READ_BYTES { READ_BYTES } else { SHORT_READ_BYTES });
        match stream.read_buf(&mut self.buffer).await? {
            0 if self.buffer.is_empty() => Err(ReadError::Closed),
            0 => Err(ReadError::Cut),
            _ => Ok(()),
        }
    }

    /// The next frame's payload, `None` if it has not arrived completely.
    ///
    /// # Errors
    /// See [`BadFrame`].
    #[expect(clippy::should_implement_trait, reason = "bytes may follow: this is no iterator")]
    pub fn next(&mut self) -> Result<Option<Bytes>, BadFrame> {
        Ok(self.next_with_kind()?.map(|(_, payload)| payload))
    }

    /// Like [`next`](Self::next), with the frame's kind.
    ///
    /// # Errors
    /// See [`BadFrame`].
    pub fn next_with_kind(&mut self) -> Result<Option<(u8, Bytes)>, BadFrame> {
        let Some((header, rest)) = self.buffer.split_first_chunk::<FRAME_HEADER>() else { return Ok(None) };
        let [a, b, c, d, crc @ ..] = *header;
        let claimed = u32::from_le_bytes([a, b, c, d]);
        let kind = if self.has_kinds { (claimed >> LENGTH_BITS) as u8 } else { 0 };
        let length = (claimed - (u32::from(kind) << LENGTH_BITS)) as usize;
        if !(1..=self.limit).contains(&length) {
            return Err(BadFrame::Length { length: claimed, limit: self.limit });
        }
        let mac_bytes = if self.mac.is_some() { MAC_BYTES } else { 0 };
        let Some((payload, mac)) = rest.get(..length + mac_bytes).map(|both| both.split_at(length)) else {
            return Ok(None);
        };
        if crc32c::crc32c_append(crc32c::crc32c(&header[..4]), payload) != u32::from_le_bytes(crc) {
            return Err(BadFrame::Checksum { length });
        }
        if let Some(expected) = &mut self.mac
            && !bool::from(expected.next_of_kind(kind, payload).ct_eq(mac))
        {
            return Err(BadFrame::Mark { length });
        }
        if length <= COPY_BYTES {
            let payload = Bytes::copy_from_slice(payload);
            self.buffer.advance(FRAME_HEADER + length + mac_bytes);
            return Ok(Some((kind, payload)));
        }
        self.buffer.advance(FRAME_HEADER);
        let payload = self.buffer.split_to(length).freeze();
        self.buffer.advance(mac_bytes);
        Ok(Some((kind, payload)))
    }

    /// Waits for one frame.
    pub async fn read(&mut self, stream: &mut (impl AsyncRead + Unpin)) -> Result<Bytes, ReadError> {
        loop {
            if let Some(payload) = self.next()? {
                return Ok(payload);
            }
            self.fill(stream).await?;
        }
    }

    /// Skips `expected`. Returns `Ok(false)` if it is incomplete, and an error as soon as other bytes arrive.
    pub(crate) fn skip(&mut self, expected: &[u8]) -> Result<bool, ()> {
        let n = self.buffer.len().min(expected.len());
        if self.buffer[..n] != expected[..n] {
            return Err(());
        }
        if n == expected.len() {
            self.buffer.advance(n);
        }
        Ok(n == expected.len())
    }
}

/// Writes and flushes one frame, with its MAC if there is one.
pub(crate) async fn write_frame(
    stream: &mut (impl AsyncWrite + Unpin),
    mac: &mut Option<Mac>,
    payload: &[u8],
) -> std::io::Result<()> {
    let header: [u8; FRAME_HEADER] = frame_header(payload);
    let mac = mac.as_mut().map(|mac| mac.next(payload));
    let mac = mac.as_slice().as_flattened();
    stream.write_all_buf(&mut Buf::chain(&header[..], payload).chain(mac)).await?;
    stream.flush().await
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn framed(payload: &[u8]) -> Vec<u8> {
        [&frame_header(payload)[..], payload].concat()
    }

    /// All frames of `bytes`, given to a reader in pieces of `step`.
    fn read_all(bytes: &[u8], step: usize, limit: usize) -> Result<Vec<Bytes>, BadFrame> {
        let mut reader = FrameReader::new(limit);
        let mut frames = Vec::new();
        for piece in bytes.chunks(step) {
            reader.push(piece);
            while let Some(frame) = reader.next()? {
                frames.push(frame);
            }
        }
        Ok(frames)
    }

    #[test]
    fn the_bytes_of_version_1() {
        // The check value of CRC-32C is that of "123456789": e3069283.
        assert_eq!(crc32c::crc32c(b"123456789"), 0xe306_9283);
        assert_eq!(framed(b"ostler"), *b"\x06\0\0\0\xba\x71\xdb\xf6ostler");
    }

    #[test]
    fn a_mac_is_valid_only_at_its_position() {
        use super::super::proof::mac_for_tests as mac;
        let mut sent = mac();
        let marked: Vec<_> = [&b"one"[..], &[2; COPY_BYTES + 1]]
            .map(|frame| [&framed(frame)[..], &sent.next(frame)].concat())
            .into();
        let read = |bytes: &[u8]| {
            let mut reader = FrameReader::new(MAX_FRAME_BYTES);
            reader.expect(Some(mac()));
            reader.push(bytes);
            let first = reader.next()?;
            Ok((first, reader.next()?))
        };
        let frames = (Some(Bytes::from("one")), Some(vec![2; COPY_BYTES + 1].into()));
        assert_eq!(read(&marked.concat()), Ok(frames));
        assert_eq!(read(&marked[1]), Err(BadFrame::Mark { length: COPY_BYTES + 1 }), "one is left out");
        assert_eq!(
            read(&[&marked[0][..], &marked[0]].concat()),
            Err(BadFrame::Mark { length: 3 }),
            "repeated"
        );
        let cut = marked[0].len() - 1;
        assert_eq!(read(&marked[0][..cut]), Ok((None, None)), "the mark has not come completely");
    }

    #[test]
    fn the_mac_covers_the_kind() {
        use super::super::proof::mac_for_tests as mac;
        for (kind, expected) in [(2, Ok(Some((2, Bytes::from("a"))))), (1, Err(BadFrame::Mark { length: 1 }))]
        {
            let mut reader = FrameReader::new(1);
            reader.accept_kinds();
            reader.expect(Some(mac()));
            reader.push(&[&header_of_kind(kind, b"a")[..], b"a", &mac().next_of_kind(2, b"a")].concat());
            assert_eq!(reader.next_with_kind(), expected);
        }
    }

    #[test]
    fn lengths_out_of_range_are_refused_before_anything_is_allocated() {
        for claimed in [0, 11, u32::MAX] {
            let bytes = [claimed.to_le_bytes(), [0; 4]].concat();
            assert_eq!(read_all(&bytes, 8, 10), Err(BadFrame::Length { length: claimed, limit: 10 }));
        }
    }

    proptest! {
        #[test]
        fn frames_read_back_however_they_are_cut(
            lengths in prop::collection::vec(1..60_000usize, 1..5), seed: u8, step in 1..100_000usize,
        ) {
            let payload = |(n, length): (usize, &usize)| vec![seed.wrapping_add(n as u8); *length];
            let payloads: Vec<_> = lengths.iter().enumerate().map(payload).collect();
            let bytes = payloads.iter().flat_map(|p| framed(p)).collect::<Vec<_>>();
            let step = step.max(bytes.len() / 1000 + 1);
            prop_assert_eq!(read_all(&bytes, step, 60_000).unwrap(), payloads);
        }

        #[test]
        fn one_changed_bit_is_always_noticed(
            payload in prop::collection::vec(any::<u8>(), 1..500), at in any::<prop::sample::Index>(), bit in 0..8u32,
        ) {
            let mut bytes = framed(&payload);
            let at = at.index(bytes.len());
            bytes[at] ^= 1 << bit;
            // A longer length waits for bytes that never come.
            prop_assert!(read_all(&bytes, 64, 1000).is_ok_and(|frames| frames.is_empty() && at < 4)
                || read_all(&bytes, 64, 1000).is_err());
        }

        #[test]
        fn hostile_bytes_never_panic_and_never_grow_the_buffer(
            bytes in prop::collection::vec(any::<u8>(), 0..400), step in 1..50usize,
        ) {
            let mut reader = FrameReader::new(MAX_FRAME_BYTES);
            for piece in bytes.chunks(step) {
                reader.push(piece);
                if reader.next().is_err() {
                    break;
                }
                prop_assert!(reader.buffer.capacity() <= 4 * 400);
            }
        }
    }
}
