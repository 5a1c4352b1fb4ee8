//! The bytes that wait to be written to a connection's socket.

use std::collections::VecDeque;

use ostler_types::time::MonoTime;
use ostler_wire::keeper::Transport;

/// Output buffers up to this many bytes stay with their connection between replies.
const KEPT_OUTPUT_BYTES: usize = 512;
/// Maximum total capacity of a frontend's spare output buffers, in bytes.
const MAX_SPARE_BYTES: usize = 1 << 20;

/// The output buffer of a connection.
#[derive(Debug, Default)]
pub struct Output {
    bytes: Vec<u8>,
    /// Length of the prefix of `bytes` that is already encoded for the connection's transport, if it has one.
    translated: usize,
    sent: usize,
    /// For each reply that is built in parts, the frames queued behind it. They are lost if the connection closes before that
    /// reply is complete.
    held_back: VecDeque<Vec<u8>>,
    /// Total length of `held_back` without its last element.
    sealed: usize,
    /// Set while writes to the socket block.
    pub(in crate::frontend) blocked: Option<Blocked>,
}

/// A series of writes of which the socket has accepted nothing.
#[derive(Clone, Copy, Debug)]
pub(in crate::frontend) struct Blocked {
    pub(in crate::frontend) since: MonoTime,
    /// Time of the latest attempt.
    pub(in crate::frontend) last: MonoTime,
}

impl Output {
    /// The bytes that can be sent now.
    #[inline]
    pub fn unsent(&self) -> &[u8] {
        &self.bytes[self.sent..]
    }

    /// Marks the first `count` unsent bytes as sent.
    pub fn advance(&mut self, count: usize) {
        self.sent += count;
        if count > 0 {
            self.blocked = None;
        }
        if self.sent == self.bytes.len() {
            self.bytes.clear();
            (self.sent, self.translated) = (0, 0);
        } else if self.sent > (1 << 20) && self.sent >= self.bytes.len() / 2 {
            // With this threshold no byte is moved more than once, however long the remainder.
            self.bytes.drain(..self.sent);
            self.translated = self.translated.saturating_sub(self.sent);
            self.sent = 0;
        }
    }

    /// The number of unsent bytes, including those that are held back.
    #[inline]
    pub(in crate::frontend) fn len(&self) -> usize {
        self.bytes.len() - self.sent + self.sealed + self.held_back.back().map_or(0, Vec::len)
    }

    pub(in crate::frontend) fn blocked_since(&self) -> Option<MonoTime> {
        self.blocked.map(|blocked| blocked.since)
    }

    /// Records that the socket is full. Only unsent bytes count against the budget, so a buffer that is mostly sent is replaced.
    pub(in crate::frontend) fn block(&mut self, now: MonoTime) {
        self.blocked = Some(Blocked { since: self.blocked_since().unwrap_or(now), last: now });
        // A buffer that has just doubled is not replaced until a third of its content is sent.
        if self.bytes.capacity() > KEPT_OUTPUT_BYTES.max(3 * self.unsent().len()) {
            self.bytes = self.unsent().to_vec();
            self.translated = self.translated.saturating_sub(std::mem::take(&mut self.sent));
        }
    }

    /// Drops the unsent bytes.
    pub(in crate::frontend) fn discard(&mut self) {
        *self = Output::default();
    }

    /// Returns the buffer to which complete frames are appended.
    #[inline]
    pub(in crate::frontend) fn bytes(&mut self) -> &mut Vec<u8> {
        self.held_back.back_mut().unwrap_or(&mut self.bytes)
    }

    /// Reserves the next position for a reply that is built in parts. Other frames are held back until
    /// [`release`](Self::release).
    pub(in crate::frontend) fn hold_back(&mut self) {
        self.sealed += self.held_back.back().map_or(0, Vec::len);
        self.held_back.push_back(Vec::new());
    }

    /// Number of positions that are reserved.
    pub(in crate::frontend) fn reserved(&self) -> usize {
        self.held_back.len()
    }

    /// Returns the buffer to which the parts of the first such reply are appended.
    pub(in crate::frontend) fn front(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    /// Appends the held-back frames up to the next reserved position, after a reply that is now complete.
    pub(in crate::frontend) fn release(&mut self) {
        let frames = self.held_back.pop_front().unwrap_or_default();
        if !self.held_back.is_empty() {
            self.sealed -= frames.len();
        }
        self.bytes.extend(frames);
    }

    /// Exempts the output so far from transport encoding.
    pub(in crate::frontend) fn skip_translation(&mut self) {
        self.translated = self.bytes.len();
    }

    /// Encodes new frames for the transport that the client negotiated.
    pub(in crate::frontend) fn translate(&mut self, transport: &mut Transport) {
        if self.translated < self.bytes.len() {
            let frames = self.bytes.split_off(self.translated);
            transport.send(&frames, &mut self.bytes);
            self.translated = self.bytes.len();
        }
    }

    /// Adds bytes to the [front](Self::front), without a copy if that is empty.
    pub(in crate::frontend) fn append_front(&mut self, frames: Vec<u8>) {
        if self.bytes.is_empty() {
            self.bytes = frames;
        } else {
            self.bytes.extend_from_slice(&frames);
        }
    }

    /// Whether the replies to `request_bytes` of input would make the buffer grow repeatedly.
    #[inline]
    pub(in crate::frontend) fn needs_buffer(&self, request_bytes: usize) -> bool {
        request_bytes > KEPT_OUTPUT_BYTES
            && self.bytes.is_empty()
            && self.bytes.capacity() <= KEPT_OUTPUT_BYTES
    }

    /// Replaces the buffer, which must be empty, by a spare one.
    pub(in crate::frontend) fn use_spare_buffer(&mut self, buffer_pool: &mut BufferPool) {
        if let Some(spare) = buffer_pool.buffers.pop() {
            buffer_pool.bytes -= spare.capacity();
            self.bytes = spare;
        }
    }

    /// Returns a large buffer to the pool. All output must have been sent.
    pub(in crate::frontend) fn shrink(&mut self, buffer_pool: &mut BufferPool) {
        let capacity = self.bytes.capacity();
        if capacity > KEPT_OUTPUT_BYTES {
            let buffer = std::mem::take(&mut self.bytes);
            if buffer_pool.bytes + capacity <= MAX_SPARE_BYTES {
                buffer_pool.bytes += capacity;
                buffer_pool.buffers.push(buffer);
            }
        }
    }
}

/// A pool of empty output buffers.
#[derive(Debug, Default)]
pub(in crate::frontend) struct BufferPool {
    buffers: Vec<Vec<u8>>,
    /// Total capacity of the buffers, at most [`MAX_SPARE_BYTES`].
    bytes: usize,
}

#[cfg(test)]
mod tests {
    use ostler_types::{Xid, Zxid};
    use ostler_wire::{ReplyWriter, keeper};

    use super::*;

    #[test]
    fn buffers_are_passed_on_and_no_more_are_kept_than_allowed() {
        let mut buffer_pool = BufferPool::default();
        let mut busy: Vec<Output> = (0..100).map(|_| Output::default()).collect();
        for output in &mut busy {
            output.bytes().resize(60 << 10, 0);
            output.advance(60 << 10);
            output.shrink(&mut buffer_pool);
            assert_eq!(output.bytes().capacity(), 0);
        }
        assert!(
            buffer_pool.bytes <= MAX_SPARE_BYTES && buffer_pool.bytes > MAX_SPARE_BYTES / 2,
            "{}",
            buffer_pool.bytes
        );
        // The reply to a ping is small.
        assert!(!busy[0].needs_buffer(12) && busy[0].needs_buffer(1_000));
        for output in &mut busy {
            output.use_spare_buffer(&mut buffer_pool);
            assert_eq!(buffer_pool.bytes, buffer_pool.buffers.iter().map(Vec::capacity).sum::<usize>());
            assert!(output.unsent().is_empty());
        }
        assert!(busy[0].bytes().capacity() >= 60 << 10);
        assert_eq!((buffer_pool.bytes, busy[99].bytes().capacity()), (0, 0), "there are not enough for all");
    }

    #[test]
    fn sent_bytes_are_freed_for_a_client_that_never_catches_up() {
        const PIECE: usize = 300_000;
        let mut output = Output::default();
        output.append_front(vec![0; 4 * PIECE]);
        for piece in 1..20 {
            output.append_front(vec![piece; PIECE]);
            output.advance(PIECE);
            assert_eq!((output.len(), output.unsent()[0]), (4 * PIECE, piece.saturating_sub(3)));
            assert!(output.bytes().len() <= 3 << 20, "{} bytes are kept", output.bytes().len());
        }
    }

    #[test]
    fn a_blocked_connection_keeps_no_buffer_that_is_mostly_sent() {
        let mut output = Output::default();
        output.append_front([vec![1; 900_000], vec![2; 100_000]].concat());
        output.advance(900_000);
        output.block(MonoTime::ZERO);
        assert_eq!(output.bytes().capacity(), 100_000);
        assert!(output.unsent().iter().eq(&[2; 100_000]));
    }

    #[test]
    fn every_frame_is_translated_once_however_the_client_takes_them() {
        let dialect =
            keeper::Dialect { version: 11, has_long_xids: true, is_compressed: false, has_traces: false };
        let (mut frame, mut translated) = (Vec::new(), Vec::new());
        ReplyWriter::begin(&mut frame, Xid::PING, Zxid(1), None).token(Some(&vec![7; 400_000]));
        Transport::new(dialect).send(&frame, &mut translated);
        let (mut output, mut transport) = (Output::default(), Transport::new(dialect));
        output.append_front(frame.clone());
        for round in 0..6 {
            output.append_front(frame.clone());
            output.translate(&mut transport);
            let is_right = output.unsent() == translated.repeat(2);
            assert!(is_right, "round {round}");
            output.advance(translated.len());
        }
    }
}
