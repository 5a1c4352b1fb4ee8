//! Splits a byte stream into frames: a big-endian 32-bit length, then that many bytes (protocol, "Framing").

use std::ops::Range;

/// Largest frame a server accepts by default, in bytes without the length itself. ZooKeeper: `jute.maxbuffer`.
pub const DEFAULT_MAX_BUFFER: usize = 0xf_ffff;

/// Size of the length prefix of every frame.
pub const LENGTH_BYTES: usize = 4;

/// The result of scanning for a frame at the start of the received bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scan {
    /// The frame is incomplete: at least this many more bytes are needed. Do not read more than that at a time. Once
    /// the length is known, the number is controlled by the peer, though it never exceeds the limit.
    NeedMore(usize),
    /// The range of the frame's payload. The next frame begins at its end.
    Frame(Range<usize>),
    /// The length is negative, so the rest of the stream cannot be read.
    Negative(i32),
    /// The frame exceeds the limit. Its payload of `len` bytes follows the length and was not examined. To continue,
    /// the reader must skip it.
    TooLong { len: usize },
}

/// Scans for a frame of at most `max_len` bytes at the start of `available`. Nothing is copied or retained: the caller
/// owns the buffer and calls again from the end of the last frame, or with more bytes.
pub fn scan(available: &[u8], max_len: usize) -> Scan {
    let Some((length, payload)) = available.split_first_chunk::<LENGTH_BYTES>() else {
        return Scan::NeedMore(LENGTH_BYTES - available.len());
    };
    let length = i32::from_be_bytes(*length);
    match usize::try_from(length) {
        Err(_) => Scan::Negative(length),
        Ok(len) if len > max_len => Scan::TooLong { len },
        Ok(len) if len > payload.len() => Scan::NeedMore(len - payload.len()),
        Ok(len) => Scan::Frame(LENGTH_BYTES..LENGTH_BYTES + len),
    }
}

/// Appends one frame to `out`: reserves the length, calls `payload`, then fills in the length.
pub(crate) fn write(out: &mut Vec<u8>, payload: impl FnOnce(&mut crate::jute::Writer<'_>)) {
    let start = begin(out);
    payload(&mut crate::jute::Writer::new(out));
    let len = out.len() - start - LENGTH_BYTES;
    let len = i32::try_from(len).expect("requests and events are built from fields far below 2 GiB");
    patch(out, start, len);
}

/// Appends a placeholder for the length and returns its offset.
#[inline]
pub(crate) fn begin(out: &mut Vec<u8>) -> usize {
    let start = out.len();
    out.extend_from_slice(&[0; LENGTH_BYTES]);
    start
}

/// Fills in the length at `start`.
#[inline]
pub(crate) fn patch(out: &mut [u8], start: usize, len: i32) {
    out[start..start + LENGTH_BYTES].copy_from_slice(&len.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_found_one_after_the_other() {
        let stream = b"\0\0\0\x02ab\0\0\0\0\0\0\0\x01c\0\0";
        let mut at = 0;
        let mut frames = Vec::new();
        while let Scan::Frame(payload) = scan(&stream[at..], 10) {
            frames.push(&stream[at..][payload.clone()]);
            at += payload.end;
        }
        assert_eq!(frames, [&b"ab"[..], b"", b"c"]);
        assert_eq!(scan(&stream[at..], 10), Scan::NeedMore(2));
    }

    #[test]
    fn a_partial_frame_reports_the_missing_bytes() {
        assert_eq!(scan(b"", 10), Scan::NeedMore(4));
        assert_eq!(scan(b"\0\0\0\x05ab", 10), Scan::NeedMore(3));
    }

    #[test]
    fn bad_lengths_are_seen_before_the_payload_arrives() {
        assert_eq!(scan(b"\xff\xff\xff\xff", 10), Scan::Negative(-1));
        assert_eq!(scan(b"\x80\0\0\0", 10), Scan::Negative(i32::MIN));
        assert_eq!(scan(b"\0\0\0\x0b", 10), Scan::TooLong { len: 11 });
        assert_eq!(scan(b"\0\0\0\x0a", 10), Scan::NeedMore(10));
    }
}
