//! Translates between ZooKeeper's frames and the byte stream of a client that selected another [`Dialect`].

use std::collections::VecDeque;

use super::Dialect;
use super::blocks::{self, Blocks};
use crate::frame::LENGTH_BYTES;
use crate::jute::{DecodeError, Result};
use crate::opcode::OpCode;

/// Text fields of a trace. Each ends with a newline.
const TRACE_FIELDS: u8 = 4;
/// Length, 64-bit xid and opcode.
const LONG_HEAD: usize = 16;
/// Length, xid and opcode.
const SHORT_HEAD: usize = 12;

/// Per-connection translator for 64-bit xids, compression and tracing contexts.
#[derive(Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Transport {
    dialect: Dialect,
    blocks: Blocks,
    place: ParseState,
    /// The 64-bit xids of requests that await a reply, oldest first.
    xids: VecDeque<i64>,
    /// Bytes of the current outgoing frame not yet passed to [`send`](Self::send).
    unsent: usize,
}

/// Position of the parser within a request.
#[derive(Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
enum ParseState {
    /// In the header; holds the bytes received so far.
    Head(Vec<u8>),
    /// In the body, with this many bytes remaining.
    Body(usize),
    /// At the flag that indicates whether a trace follows.
    Trace,
    /// In a trace, with this many lines remaining.
    TraceText(u8),
}

impl Transport {
    pub fn new(dialect: Dialect) -> Self {
        Transport {
            dialect,
            blocks: Blocks::default(),
            place: ParseState::Head(Vec::new()),
            xids: VecDeque::new(),
            unsent: 0,
        }
    }

    /// Returns the protocol version that the client requested.
    pub fn version(&self) -> i32 {
        self.dialect.version
    }

    /// Buffers bytes from the client until [`next_frames`](Self::next_frames) translates them.
    pub fn push(&mut self, bytes: &[u8]) {
        self.blocks.push(bytes);
    }

    /// Number of buffered bytes.
    pub fn kept(&self) -> usize {
        self.blocks.len()
    }

    /// Translates the next part of the input, if any: one compressed block, or all uncompressed bytes. A few bytes can
    /// expand to a megabyte, so call this only when there is buffer space for the frames.
    ///
    /// # Errors
    /// [`DecodeError`] if the connection cannot be used any more.
    pub fn next_frames(&mut self) -> Result<Option<Vec<u8>>> {
        let data =
            if self.dialect.is_compressed { self.blocks.next_block()? } else { self.blocks.take_all() };
        let Some(data) = data else { return Ok(None) };
        let mut frames = Vec::with_capacity(data.len());
        self.take(&data, &mut frames)?;
        Ok(Some(frames))
    }

    fn take(&mut self, mut bytes: &[u8], frames: &mut Vec<u8>) -> Result<()> {
        let head_bytes = if self.dialect.has_long_xids { LONG_HEAD } else { SHORT_HEAD };
        while let [first, after_first @ ..] = bytes {
            match &mut self.place {
                ParseState::Head(head) => {
                    let (part, rest) = bytes.split_at(bytes.len().min(head_bytes - head.len()));
                    head.extend_from_slice(part);
                    bytes = rest;
                    if head.len() == head_bytes {
                        let head = std::mem::take(head);
                        let body = self.translate_head(&head, frames)?;
                        self.continue_body(body);
                    }
                }
                ParseState::Body(left) => {
                    let (part, rest) = bytes.split_at(bytes.len().min(*left));
                    frames.extend_from_slice(part);
                    bytes = rest;
                    let left = *left - part.len();
                    self.continue_body(left);
                }
                ParseState::Trace => {
                    self.place = match first {
                        0 => ParseState::Head(Vec::new()),
                        1 => ParseState::TraceText(TRACE_FIELDS),
                        &other => {
                            return Err(DecodeError::UnknownValue { field: "trace", value: other.into() });
                        }
                    };
                    bytes = after_first;
                }
                ParseState::TraceText(fields) => {
                    *fields -= u8::from(*first == b'\n');
                    if *fields == 0 {
                        self.place = ParseState::Head(Vec::new());
                    }
                    bytes = after_first;
                }
            }
        }
        Ok(())
    }

    /// Moves to the body with `left` bytes remaining, or past it if none remain.
    fn continue_body(&mut self, left: usize) {
        self.place = match left {
            0 if self.dialect.has_traces => ParseState::Trace,
            0 => ParseState::Head(Vec::new()),
            left => ParseState::Body(left),
        };
    }

    /// Appends the request header in ZooKeeper's format. Returns the length of the body.
    fn translate_head(&mut self, head: &[u8], frames: &mut Vec<u8>) -> Result<usize> {
        let (length, rest) = head.split_at(LENGTH_BYTES);
        let length = length.iter().fold(0, |value, &byte| value << 8 | i32::from(byte));
        let rest_len = rest.len() as i32;
        let body = usize::try_from(i64::from(length) - i64::from(rest_len));
        let body = body.map_err(|_| DecodeError::FieldLength(length))?;
        if !self.dialect.has_long_xids {
            frames.extend_from_slice(head);
            return Ok(body);
        }
        let (xid, op) = rest.split_at(8);
        let xid = xid.iter().fold(0, |value, &byte| value << 8 | i64::from(byte));
        frames.extend_from_slice(&(length - 4).to_be_bytes());
        frames.extend_from_slice(&self.shorten(xid, op).to_be_bytes());
        frames.extend_from_slice(op);
        Ok(body)
    }

    /// Whether the client counts its requests in 64 bits.
    pub fn has_long_xids(&self) -> bool {
        self.dialect.has_long_xids
    }

    /// Converts a request's xid to 32 bits. Special xids are unchanged. Others keep their lower 31 bits, which are
    /// unique among requests in flight.
    fn shorten(&mut self, xid: i64, op: &[u8]) -> i32 {
        if let Ok(special @ ..0) = i32::try_from(xid) {
            return special;
        }
        // The reply to a ping has its own fixed xid.
        if op != OpCode::Ping.code().to_be_bytes() {
            self.xids.push_back(xid);
        }
        low_bits(xid)
    }

    fn lengthen(&mut self, xid: i32) -> i64 {
        let place = self.xids.iter().position(|&long| xid >= 0 && low_bits(long) == xid);
        place.and_then(|place| self.xids.remove(place)).unwrap_or(xid.into())
    }

    /// Translates frames for the client and appends them to `out`. The last frame may be completed in later calls,
    /// provided that its length and xid are in this one.
    ///
    /// Each frame begins a new compressed block. ClickHouse polls its socket before it reads a frame, so it would not
    /// notice a second frame in a block until more bytes arrive.
    pub fn send(&mut self, mut frames: &[u8], out: &mut Vec<u8>) {
        let mut translated = Vec::new();
        while !frames.is_empty() {
            let target = if self.dialect.is_compressed { &mut translated } else { &mut *out };
            if self.unsent == 0 {
                let Some((&[a, b, c, d, e, f, g, h], rest)) = frames.split_first_chunk() else { return };
                self.send_head(u32::from_be_bytes([a, b, c, d]), i32::from_be_bytes([e, f, g, h]), target);
                frames = rest;
            }
            let (body, rest) = frames.split_at(frames.len().min(self.unsent));
            target.extend_from_slice(body);
            self.unsent -= body.len();
            frames = rest;
            blocks::compress(&translated, out);
            translated.clear();
        }
    }

    fn send_head(&mut self, length: u32, xid: i32, out: &mut Vec<u8>) {
        self.unsent = (length as usize).saturating_sub(size_of::<i32>());
        if self.dialect.has_long_xids {
            out.extend_from_slice(&length.saturating_add(4).to_be_bytes());
            out.extend_from_slice(&self.lengthen(xid).to_be_bytes());
        } else {
            out.extend_from_slice(&length.to_be_bytes());
            out.extend_from_slice(&xid.to_be_bytes());
        }
    }
}

fn low_bits(xid: i64) -> i32 {
    (xid & i64::from(i32::MAX)) as i32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn transport(has_long_xids: bool, is_compressed: bool, has_traces: bool) -> Transport {
        Transport::new(Dialect { version: 12, has_long_xids, is_compressed, has_traces })
    }

    fn receive(transport: &mut Transport, bytes: &[u8], frames: &mut Vec<u8>) -> Result<()> {
        transport.push(bytes);
        while let Some(more) = transport.next_frames()? {
            frames.extend(more);
        }
        Ok(())
    }

    fn long_request(xid: i64, op: i32, body: &[u8]) -> Vec<u8> {
        let length = (12 + body.len()) as i32;
        [&length.to_be_bytes()[..], &xid.to_be_bytes(), &op.to_be_bytes(), body].concat()
    }

    fn request(xid: i32, op: i32, body: &[u8]) -> Vec<u8> {
        let length = (8 + body.len()) as i32;
        [&length.to_be_bytes()[..], &xid.to_be_bytes(), &op.to_be_bytes(), body].concat()
    }

    #[test]
    fn long_xids_come_back_in_the_answers() {
        let mut transport = transport(true, false, false);
        let mut frames = vec![];
        let (first, close) = ((1 << 40) + i64::from(i32::MAX), i64::MAX);
        for (xid, op) in [(first, 4), (-2, 11), (9, 11), (first + 1, 4), (close, -11)] {
            receive(&mut transport, &long_request(xid, op, b"body"), &mut frames).unwrap();
        }
        let expected = [(i32::MAX, 4), (-2, 11), (9, 11), (0, 4), (i32::MAX, -11)];
        assert_eq!(frames, expected.map(|(xid, op)| request(xid, op, b"body")).concat());
        // A reply has 12 bytes between its xid and its body.
        let reply = |xid: i32| request(xid, 0, b"12345678rest");
        let mut out = vec![];
        transport.send(&[-2, i32::MAX, -1, 0, i32::MAX].map(reply).concat(), &mut out);
        let expected = [-2, first, -1, first + 1, close].map(|xid| long_request(xid, 0, b"12345678rest"));
        assert_eq!(out, expected.concat());
        assert!(transport.xids.is_empty());
    }

    #[test]
    fn traces_are_dropped_wherever_the_bytes_are_cut() {
        let text = b"\x0161f0c404-5cb3-11e7-907b-a6006ad3dba0\n17\nkey=a\\nb\n1\n";
        let asked = [
            &long_request(1, 4, b"ab"),
            &text[..],
            &long_request(2, 11, b""),
            b"\0",
            &long_request(3, 3, b"c"),
        ];
        let asked = asked.concat();
        let expected = [request(1, 4, b"ab"), request(2, 11, b""), request(3, 3, b"c")].concat();
        for size in 1..asked.len() {
            let (mut transport, mut frames) = (transport(true, false, true), vec![]);
            asked.chunks(size).for_each(|part| receive(&mut transport, part, &mut frames).unwrap());
            assert_eq!(frames, expected, "{size}");
        }
    }

    #[test]
    fn an_invalid_stream_is_an_error() {
        let mut frames = vec![];
        let short = [0, 0, 0, 11, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 4];
        assert!(receive(&mut transport(true, false, false), &short, &mut frames).is_err());
        let negative = [0xff; 12];
        assert!(receive(&mut transport(false, false, true), &negative, &mut frames).is_err());
        let untraceable = [&request(1, 11, b"")[..], &[2]].concat();
        assert!(receive(&mut transport(false, false, true), &untraceable, &mut frames).is_err());
    }

    #[test]
    fn each_frame_begins_a_block_also_behind_one_that_is_sent_in_parts() {
        for has_long_xids in [false, true] {
            let frame = |xid: i32, body: &[u8]| {
                if has_long_xids { long_request(xid.into(), 0, body) } else { request(xid, 0, body) }
            };
            let frames =
                [request(-1, 0, b"event"), request(1, 0, b"long reply"), request(-2, 0, b"")].concat();
            let (mut transport, mut out) = (transport(has_long_xids, true, false), vec![]);
            let (first, second) = frames.split_at(frames.len() - 12 - b"reply".len());
            transport.send(first, &mut out);
            transport.send(second, &mut out);
            let mut blocks = Blocks::default();
            blocks.push(&out);
            let found: Vec<_> = std::iter::from_fn(|| blocks.next_block().unwrap()).collect();
            let long = frame(1, b"long reply");
            let (beginning, end) = long.split_at(long.len() - b"reply".len());
            assert_eq!(found, [&frame(-1, b"event")[..], beginning, end, &frame(-2, b"")]);
        }
    }

    #[test]
    fn compressed_bytes_are_frames_again() {
        let (mut server, mut client_side) = (transport(false, true, false), vec![]);
        let asked = [request(1, 4, &[7; 3_000]), request(2, 4, b"x")];
        asked.iter().for_each(|request| blocks::compress(request, &mut client_side));
        assert!(client_side.len() < 200);
        for size in [1, 7, client_side.len()] {
            let mut frames = vec![];
            client_side.chunks(size).for_each(|part| receive(&mut server, part, &mut frames).unwrap());
            assert_eq!(frames, asked.concat());
        }
        let mut out = vec![];
        server.send(&asked[0], &mut out);
        assert_eq!(out, client_side[..out.len()]);
    }
}
