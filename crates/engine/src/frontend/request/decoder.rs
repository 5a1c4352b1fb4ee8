//! Splits the input of one connection into requests.
//!
//! An ordinary request is decoded in place once all of it has arrived. A request that is too long for that is *streamed*: after its
//! head, the frontend decides whether its body is discarded, restores [watches](crate::frontend::read::set_watches) as it arrives, or is collected
//! as a [long multiRead](LongRequest).

use std::borrow::Cow;

use ostler_types::threshold::scaled;
use ostler_types::time::MonoTime;
use ostler_types::{Xid, Zxid};
use ostler_wire::{Limits, OpCode, RequestHeader, SetWatchesReader, WatchList, frame};

use super::operation::Operation;
use super::{Body, ClientRequest};
use crate::frontend::read::long_reply::LongRequest;

/// Bytes of a request's frame before its body: length, xid, opcode.
pub(in crate::frontend) const HEAD_BYTES: usize = frame::LENGTH_BYTES + RequestHeader::BYTES;
/// Longest setWatches that is handled in one piece, in bytes. An I/O thread reads this much from a socket per iteration.
const MAX_UNSTREAMED_WATCHES: usize = 64 << 10;
/// The body of a setWatches without watches, of either operation.
const NO_WATCHES: [u8; 28] = [0; 28];

/// The start of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::frontend) struct Head {
    pub(in crate::frontend) xid: Xid,
    pub(in crate::frontend) operation: Operation,
    pub(in crate::frontend) body_len: usize,
}

/// The frame at the start of the input.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::frontend) enum Frame<'b> {
    Incomplete,
    /// The rest of the input cannot be read.
    Invalid,
    Whole(Head, &'b [u8]),
    /// A request that must be streamed, with the part of its body that has arrived.
    Long(Head, &'b [u8]),
}

/// The next part of a streamed request.
#[derive(Debug)]
pub(in crate::frontend) enum Piece<'b> {
    /// A watch, and the newest transaction that its client had seen.
    Watch(WatchList, Cow<'b, str>, Zxid),
    /// The request has arrived. That of a setWatches has no watches left.
    Complete(ClientRequest<'static>),
    Invalid,
}

#[derive(Debug)]
enum Stream {
    Watches(SetWatchesReader),
    Read(LongRequest),
}

/// The input of a connection that has not been handled yet.
#[derive(Debug, Default)]
pub(in crate::frontend) struct Decoder {
    buffer: Vec<u8>,
    /// Number of bytes that are dropped before the next frame.
    discarded: usize,
    stream: Option<Box<(Head, Stream)>>,
}

/// A decoder's buffer followed by new bytes, while they are handled.
pub(in crate::frontend) struct Input<'b> {
    bytes: Cow<'b, [u8]>,
    at: usize,
}

/// The reason why no further request is taken from the input now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::frontend) enum Halt {
    /// The connection needs more input, is paused, or is closing.
    Wait,
    NeedsState,
}

impl Input<'_> {
    #[inline]
    pub(in crate::frontend) fn rest(&self) -> &[u8] {
        &self.bytes[self.at..]
    }

    #[inline]
    pub(in crate::frontend) fn advance(&mut self, count: usize) {
        self.at += count;
    }
}

impl Head {
    /// Returns the head at the start of `input`, unless it is incomplete or its length is invalid.
    #[inline(always)]
    pub(in crate::frontend) fn decode(input: &[u8], is_keeper: bool) -> Option<Head> {
        let (length, rest) = input.split_first_chunk()?;
        let (RequestHeader { xid, op }, _) = RequestHeader::decode(rest).ok()?;
        let body_len =
            usize::try_from(i32::from_be_bytes(*length)).ok()?.checked_sub(RequestHeader::BYTES)?;
        Some(Head { xid, operation: Operation::from_code(op, is_keeper), body_len })
    }

    /// The length in the frame, which `jute.maxbuffer` limits.
    #[inline]
    pub(in crate::frontend) fn frame_len(self) -> usize {
        RequestHeader::BYTES + self.body_len
    }

    #[inline]
    pub(in crate::frontend) fn with_body(self, body: Body<'_>, received: MonoTime) -> ClientRequest<'_> {
        ClientRequest::new(self.xid, self.operation, body, received)
    }
}

impl Frame<'_> {
    /// Examines the start of `input`.
    #[inline]
    pub(in crate::frontend) fn scan(input: &[u8], max_frame: usize, is_keeper: bool) -> Frame<'_> {
        let Some(head) = Head::decode(input, is_keeper) else {
            let is_valid = |length: &[u8; 4]| i32::from_be_bytes(*length) >= RequestHeader::BYTES as i32;
            return if input.first_chunk().is_none_or(is_valid) { Frame::Incomplete } else { Frame::Invalid };
        };
        let (len, arrived) = (head.frame_len(), &input[HEAD_BYTES..]);
        if len > max_frame || len > scaled(MAX_UNSTREAMED_WATCHES) && head.operation.is_set_watches() {
            return Frame::Long(head, &arrived[..arrived.len().min(head.body_len)]);
        }
        arrived.get(..head.body_len).map_or(Frame::Incomplete, |body| Frame::Whole(head, body))
    }
}

impl Decoder {
    #[inline]
    pub(in crate::frontend) fn buffer(&self) -> &[u8] {
        &self.buffer
    }

    pub(in crate::frontend) fn take_buffer(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.buffer)
    }

    /// Returns all unhandled input. `bytes` are copied only if they continue buffered ones.
    #[inline]
    pub(in crate::frontend) fn join<'b>(&mut self, bytes: &'b [u8]) -> Input<'b> {
        if self.buffer.is_empty() {
            return Input { bytes: Cow::Borrowed(bytes), at: 0 };
        }
        self.buffer.extend_from_slice(bytes);
        Input { bytes: Cow::Owned(self.take_buffer()), at: 0 }
    }

    /// Buffers the rest of the input. The memory of the part that was handled is freed.
    #[inline(always)]
    pub(in crate::frontend) fn keep(&mut self, input: Input<'_>) {
        if !input.rest().is_empty() {
            self.buffer = if input.at == 0 { input.bytes.into_owned() } else { input.rest().to_vec() };
        }
    }

    /// Drops the next `bytes` of input.
    pub(in crate::frontend) fn discard(&mut self, bytes: usize) {
        self.discarded = bytes;
    }

    /// Skips the bytes that are to be dropped. Returns whether there are no more to come.
    #[inline]
    pub(in crate::frontend) fn skip_discarded(&mut self, input: &mut Input<'_>) -> bool {
        if self.discarded > 0 {
            let count = self.discarded.min(input.rest().len());
            self.discarded -= count;
            input.advance(count);
        }
        self.discarded == 0
    }

    pub(in crate::frontend) fn stream_watches(&mut self, head: Head, limits: Limits) {
        let reader = SetWatchesReader::new(head.operation.nearest(), head.body_len, limits);
        self.stream = Some(Box::new((head, Stream::Watches(reader))));
    }

    pub(in crate::frontend) fn stream_read(&mut self, head: Head, request: LongRequest) {
        self.stream = Some(Box::new((head, Stream::Read(request))));
    }

    #[inline]
    pub(in crate::frontend) fn is_streaming(&self) -> bool {
        self.stream.is_some()
    }

    pub(in crate::frontend) fn is_restoring_watches(&self) -> bool {
        matches!(self.stream.as_deref(), Some((_, Stream::Watches(_))))
    }

    /// The long multiRead that is arriving.
    pub(in crate::frontend) fn long_request(&self) -> Option<&LongRequest> {
        match self.stream.as_deref()? {
            (_, Stream::Read(request)) => Some(request),
            (_, Stream::Watches(_)) => None,
        }
    }

    /// Consumes input of the streamed request. Returns `None` if there is no such request, or if more input is needed.
    pub(in crate::frontend) fn next_piece<'b>(
        &mut self,
        input: &mut &'b [u8],
        now: MonoTime,
    ) -> Option<Piece<'b>> {
        let is_complete = match &mut self.stream.as_mut()?.1 {
            Stream::Watches(reader) => match reader.next(input) {
                Ok(Some((list, path))) => return Some(Piece::Watch(list, path, reader.relative_zxid())),
                Ok(None) => reader.is_done(),
                Err(_) => return Some(Piece::Invalid),
            },
            Stream::Read(request) => request.fill(input),
        };
        let (head, stream) = *self.stream.take_if(|_| is_complete)?;
        let body = match stream {
            Stream::Watches(reader) => {
                self.discard(reader.left());
                Body::Borrowed(&NO_WATCHES)
            }
            Stream::Read(request) => Body::Long(Box::new(request)),
        };
        Some(Piece::Complete(head.with_body(body, now)))
    }
}

/// Whether the input starts with a complete ping.
pub(in crate::frontend) fn is_ping(input: &[u8]) -> bool {
    matches!(Frame::scan(input, RequestHeader::BYTES, false), Frame::Whole(head, _) if head.operation.is(OpCode::Ping))
}

#[cfg(test)]
mod tests {
    use ostler_wire::{Request, SetWatches};

    use super::*;
    use crate::frontend::tests::encoded;

    #[test]
    fn a_frame_is_whole_only_with_its_last_byte_and_long_as_soon_as_its_head_has_arrived() {
        let bytes = encoded(&Request::GetAcl { path: "/a".into() });
        let head = Head { xid: Xid(5), operation: Operation::ZooKeeper(OpCode::GetAcl), body_len: 6 };
        for end in 0..bytes.len() {
            assert_eq!(Frame::scan(&bytes[..end], 14, false), Frame::Incomplete);
            let long =
                bytes[..end].get(HEAD_BYTES..).map_or(Frame::Incomplete, |start| Frame::Long(head, start));
            assert_eq!(Frame::scan(&bytes[..end], 13, false), long);
        }
        let twice = bytes.repeat(2);
        assert_eq!(Frame::scan(&twice, 14, false), Frame::Whole(head, &bytes[HEAD_BYTES..]));
        assert_eq!(Frame::scan(&twice, 13, false), Frame::Long(head, &bytes[HEAD_BYTES..]));
    }

    #[test]
    fn a_length_without_room_for_a_header_is_invalid() {
        for length in [-1_i32, 0, 7] {
            for more in [0, 20] {
                let bytes = [&length.to_be_bytes()[..], &vec![0; more]].concat();
                assert_eq!(Frame::scan(&bytes, 100, false), Frame::Invalid, "{length}");
            }
        }
    }

    #[test]
    fn only_unhandled_bytes_are_buffered_and_discarded_ones_never() {
        let mut decoder = Decoder::default();
        let mut input = decoder.join(b"abc");
        input.advance(1);
        decoder.keep(input);
        decoder.discard(5);
        let mut input = decoder.join(b"d");
        assert_eq!(input.rest(), b"bcd");
        assert!(!decoder.skip_discarded(&mut input));
        decoder.keep(input);
        assert_eq!(decoder.buffer.capacity(), 0);
        let mut input = decoder.join(b"efg");
        assert!(decoder.skip_discarded(&mut input));
        assert_eq!(input.rest(), b"g");
    }

    #[test]
    fn watches_are_streamed_however_their_bytes_arrive() {
        let (data, child) = (vec!["/a".into()], vec!["/b".into()]);
        let bytes =
            encoded(&Request::SetWatches(SetWatches { relative_zxid: Zxid(9), data, exist: vec![], child }));
        for step in 1..bytes.len() {
            let (mut decoder, mut pieces) = (Decoder::default(), Vec::new());
            decoder.stream_watches(Head::decode(&bytes, false).unwrap(), Limits::default());
            for chunk in bytes[HEAD_BYTES..].chunks(step) {
                let mut input = decoder.join(chunk);
                let mut rest = input.rest();
                while let Some(piece) = decoder.next_piece(&mut rest, MonoTime::ZERO) {
                    pieces.push(match piece {
                        Piece::Watch(list, path, since) => format!("{list:?} {path} {}", since.0),
                        Piece::Complete(request) => format!("xid {}", request.xid.0),
                        Piece::Invalid => panic!("step {step}"),
                    });
                }
                input.advance(input.rest().len() - rest.len());
                decoder.keep(input);
            }
            assert_eq!(pieces, ["Data /a 9", "Child /b 9", "xid 5"], "step {step}");
            assert!(!decoder.is_streaming() && decoder.buffer().is_empty());
        }
    }
}
