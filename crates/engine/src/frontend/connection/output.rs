//! The bytes that wait to be written to a connection's socket.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use ostler_types::threshold::scaled;
use ostler_types::time::MonoTime;
use ostler_wire::keeper::Transport;

/// Output buffers up to this many bytes stay with their connection between replies.
const KEPT_OUTPUT_BYTES: usize = 512;
/// TLS and the kernel copy up to this much of the shared bytes for each connection.
const COPIED_BYTES: usize = 32 << 10;
/// Maximum total capacity of a frontend's spare output buffers, in bytes.
const MAX_SPARE_BYTES: usize = 1 << 20;

/// The output buffer of a connection.
#[derive(Debug, Default)]
pub struct Output {
    bytes: Vec<u8>,
    /// Length of the prefix of `bytes` that is already encoded for the connection's transport, if it has one.
    translated: usize,
    sent: usize,
    shared: Option<Box<SharedPart>>,
    /// For each reply that is built in parts, the frames queued behind it. They are lost if the connection closes before that
    /// reply is complete.
    held_back: VecDeque<Vec<u8>>,
    /// Total length of `held_back` without its last element, and the [copied length](SharedPart::copied_len) of `shared`.
    sealed: usize,
    /// Set while writes to the socket block.
    pub(in crate::frontend) blocked: Option<Blocked>,
}

/// Unsent bytes that many outputs have in common, and that the list cache accounts for. At least one byte of the output's own follows
/// them, so an output without bytes of its own is empty.
#[derive(Debug)]
struct SharedPart {
    /// Number of the output's own unsent bytes that precede them.
    preceding: usize,
    bytes: Arc<Vec<u8>>,
    unsent: Range<usize>,
}

impl SharedPart {
    fn copied_len(&self) -> usize {
        self.unsent.len().min(scaled(COPIED_BYTES))
    }
}

/// A series of writes of which the socket has accepted nothing.
#[derive(Clone, Copy, Debug)]
pub(in crate::frontend) struct Blocked {
    pub(in crate::frontend) since: MonoTime,
    /// Time of the latest attempt.
    pub(in crate::frontend) last: MonoTime,
}

impl Output {
    /// The bytes that can be sent now, in order. The second slice has the bytes that are shared with other outputs.
    #[inline]
    pub fn slices(&self) -> [&[u8]; 3] {
        let own = &self.bytes[self.sent..];
        let Some(shared) = &self.shared else { return [own, &[], &[]] };
        let (before, after) = own.split_at(shared.preceding);
        [before, &shared.bytes[shared.unsent.clone()], after]
    }

    /// The [slices](Self::slices), cut off after `most` bytes in total.
    pub fn slices_up_to(&self, mut most: usize) -> [&[u8]; 3] {
        self.slices().map(|slice| {
            let count = slice.len().min(most);
            most -= count;
            &slice[..count]
        })
    }

    /// The first of the [slices](Self::slices) that is not empty, if any.
    #[inline]
    pub fn unsent(&self) -> &[u8] {
        let [before, shared, _] = self.slices();
        if before.is_empty() { shared } else { before }
    }

    /// The total length of the [slices](Self::slices).
    pub fn unsent_len(&self) -> usize {
        self.slices().iter().map(|slice| slice.len()).sum()
    }

    /// Whether any byte can be sent now.
    #[inline]
    pub fn has_unsent(&self) -> bool {
        self.sent < self.bytes.len()
    }

    /// Removes up to `most` of the bytes that can be sent now, and returns a copy.
    pub fn take(&mut self, most: usize) -> Vec<u8> {
        let taken = self.slices_up_to(most).concat();
        self.advance(taken.len());
        taken
    }

    /// Records that the socket accepts bytes again.
    #[inline]
    pub fn unblock(&mut self) {
        self.blocked = None;
    }

    /// Whether any of the unsent bytes are shared with other outputs.
    pub fn has_shared(&self) -> bool {
        self.shared.is_some()
    }

    /// Replaces the shared bytes by a copy.
    pub(in crate::frontend) fn unshare(&mut self) {
        (self.bytes, self.sent) = (self.slices().concat(), 0);
        self.sealed -= self.shared.take().map_or(0, |shared| shared.copied_len());
    }

    /// Inserts bytes at an offset of the [front](Self::front), without a copy.
    pub(in crate::frontend) fn insert_shared(&mut self, at: usize, bytes: Arc<Vec<u8>>) {
        assert!(!self.has_shared() && bytes.len() > 1, "an output has one shared part, which is not empty");
        let last = bytes.len() - 1;
        self.bytes.insert(at, bytes[last]);
        let shared = SharedPart { preceding: at - self.sent, bytes, unsent: 0..last };
        self.sealed += shared.copied_len();
        self.shared = Some(Box::new(shared));
    }

    /// Returns how many of the next `count` bytes are shared, and marks those as sent.
    #[cold]
    fn advance_shared(&mut self, count: usize) -> usize {
        let Some(shared) = &mut self.shared else { return 0 };
        let sent = count.saturating_sub(shared.preceding).min(shared.unsent.len());
        shared.preceding = shared.preceding.saturating_sub(count);
        self.sealed -= shared.copied_len();
        shared.unsent.start += sent;
        self.sealed += shared.copied_len();
        self.shared.take_if(|shared| shared.unsent.is_empty());
        sent
    }

    /// Marks the first `count` unsent bytes as sent.
    pub fn advance(&mut self, count: usize) {
        self.sent += if self.shared.is_some() { count - self.advance_shared(count) } else { count };
        if count > 0 {
            self.unblock();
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

    /// The number of unsent bytes, including those that are held back. Shared ones count only up to [`COPIED_BYTES`].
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
        let own = &self.bytes[self.sent..];
        if self.bytes.capacity() > KEPT_OUTPUT_BYTES.max(3 * own.len()) {
            self.bytes = own.to_vec();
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

    #[test]
    fn shared_bytes_count_as_far_as_they_may_be_copied() {
        let mut output = Output::default();
        output.insert_shared(0, Arc::new(vec![0; 10 * COPIED_BYTES]));
        assert_eq!(output.len(), scaled(COPIED_BYTES) + 1);
        assert_eq!(output.unsent_len(), 10 * COPIED_BYTES);
        output.advance(COPIED_BYTES);
        output.unshare();
        assert_eq!(output.len(), 9 * COPIED_BYTES);
    }

    #[test]
    fn shared_bytes_keep_their_position_however_the_client_takes_them() {
        let names = Arc::new(b"shared".to_vec());
        for (step, tail) in (1..16).flat_map(|step| [(step, ""), (step, " tail")]) {
            let mut output = Output::default();
            output.append_front([&[0; 1_000], &b"head "[..], tail.as_bytes()].concat());
            output.advance(1_000);
            output.insert_shared(1_005, names.clone());
            let mut received = Vec::new();
            while output.len() > 0 {
                let next = output.unsent()[0];
                let taken = output.take(step);
                assert_eq!(taken[0], next);
                received.extend(taken);
                output.block(MonoTime::ZERO);
            }
            assert_eq!((received, Arc::strong_count(&names)), (format!("head shared{tail}").into(), 1));
        }
    }
}
