//! The messages of an outbound link, and the order in which their frames are written.
//!
//! Urgent messages go first, and bulk messages follow in fragments as the [`Window`] allows. Both are kept until they are
//! acknowledged, so that the link can continue on another connection.

use std::collections::VecDeque;
use std::time::Instant;

use bytes::{Buf, Bytes};
use ostler_engine::is_bulk;

use crate::frame::FRAME_HEADER;
use crate::link_frame::{BULK, CONTROL, Control, FRAGMENT, Position, URGENT};
use crate::window::Window;

/// Bytes gathered for one write.
const WRITE_BYTES: usize = 256 << 10;

/// The kind and payload of each frame of one write.
pub(crate) type Batch = Vec<(u8, Bytes)>;

pub(crate) struct SendQueue {
    link: u64,
    /// Maximum number of unwritten bytes of each class.
    capacity: usize,
    urgent: Class,
    bulk: Class,
    window: Window,
    /// The first frame of the connection, until it is taken.
    first: Option<Control>,
    /// The position of each unanswered [`Control::Request`].
    requests: VecDeque<Position>,
    wants_request: bool,
}

/// The messages of one class.
#[derive(Default)]
struct Class {
    /// The unacknowledged messages. The first may have lost its acknowledged beginning.
    messages: VecDeque<Bytes>,
    /// Index of the next message to take, and the number of its bytes that are taken.
    next: usize,
    offset: usize,
    /// Positions in the link.
    taken: u64,
    acknowledged: u64,
    /// Unwritten bytes, with one header per message.
    queued: usize,
    /// The part of `queued` that is being written.
    writing: usize,
}

impl SendQueue {
    pub fn new(link: u64, capacity: usize) -> SendQueue {
        SendQueue {
            link,
            capacity,
            urgent: Class::default(),
            bulk: Class::default(),
            window: window_for(capacity),
            first: Some(Control::Open { link }),
            requests: VecDeque::new(),
            wants_request: false,
        }
    }

    /// Returns whether all messages were queued. If only the bulk queue is full, the urgent ones still are.
    pub fn push(&mut self, messages: Vec<Bytes>) -> bool {
        let (mut urgent, mut bulk) = (0, 0);
        for message in &messages {
            *(if is_bulk(message) { &mut bulk } else { &mut urgent }) += FRAME_HEADER + message.len();
        }
        if !self.urgent.has_room(urgent, self.capacity) {
            return false;
        }
        let has_room = self.bulk.has_room(bulk, self.capacity);
        for message in messages {
            if !is_bulk(&message) {
                self.urgent.push(message);
            } else if has_room {
                self.bulk.push(message);
            }
        }
        has_room
    }

    /// Bytes that are not written yet.
    pub fn queued(&self) -> usize {
        self.urgent.queued + self.bulk.queued
    }

    /// Whether [`take`](Self::take) would return a frame.
    pub fn is_ready(&self) -> bool {
        self.first.is_some() || self.is_request_due() || self.is_urgent_ready() || self.is_bulk_ready()
    }

    /// Takes the frames for one write. [`written`](Self::written) must follow.
    pub fn take(&mut self) -> Batch {
        let mut batch = Batch::from_iter(self.first.take().map(|first| (CONTROL, first.encode())));
        while self.is_urgent_ready() && self.urgent.writing < WRITE_BYTES {
            batch.push((URGENT, self.urgent.take(usize::MAX).0));
        }

        let piece_bytes = self.window.piece_bytes();
        while self.is_bulk_ready() && self.bulk.writing < piece_bytes {
            let (piece, is_last) = self.bulk.take(piece_bytes);
            self.window.sent(piece.len() as u64);
            batch.push((if is_last { BULK } else { FRAGMENT }, piece));
        }
        if self.is_request_due() {
            self.wants_request = false;
            self.window.requested(Instant::now());
            self.requests.push_back(Position { urgent: self.urgent.taken, bulk: self.bulk.taken });
            batch.push((CONTROL, Control::Request.encode()));
        }
        batch
    }

    /// Records that the socket has accepted all frames that were taken.
    pub fn written(&mut self) {
        for class in [&mut self.urgent, &mut self.bulk] {
            class.queued -= std::mem::take(&mut class.writing);
        }
    }

    /// Requests an acknowledgement if any bytes lack one and none is expected.
    pub fn request_acknowledgement(&mut self) {
        self.wants_request = self.requests.is_empty() && self.urgent.in_flight() + self.bulk.in_flight() > 0;
    }

    pub fn awaits_acknowledgement(&self) -> bool {
        self.wants_request || !self.requests.is_empty()
    }

    /// Handles an acknowledgement. Returns false if none was requested.
    pub fn acknowledge(&mut self) -> bool {
        let Some(position) = self.requests.pop_front() else { return false };
        self.window.acknowledged(Instant::now());
        self.urgent.release(position.urgent);
        self.bulk.release(position.bulk);
        true
    }

    /// Prepares to send all unacknowledged bytes again, on a new connection.
    pub fn rewind(&mut self) {
        let from = Position { urgent: self.urgent.rewind(), bulk: self.bulk.rewind() };
        self.first = Some(Control::Resume { link: self.link, from });
        self.window = window_for(self.capacity);
        self.requests.clear();
    }

    fn is_request_due(&self) -> bool {
        self.wants_request || self.window.needs_request()
    }

    fn is_urgent_ready(&self) -> bool {
        self.urgent.has_next() && self.urgent.in_flight() <= self.capacity as u64
    }

    fn is_bulk_ready(&self) -> bool {
        self.bulk.has_next() && !self.urgent.has_next() && self.window.is_open()
    }
}

/// Unacknowledged messages hold memory, so a server with a small queue also has a small window.
fn window_for(capacity: usize) -> Window {
    Window::new(capacity as u64 / 4)
}

impl Class {
    /// An empty queue accepts any size, or a message longer than the capacity could never be sent.
    fn has_room(&self, bytes: usize, capacity: usize) -> bool {
        bytes == 0 || self.queued == 0 || self.queued + bytes <= capacity
    }

    fn push(&mut self, message: Bytes) {
        self.queued += FRAME_HEADER + message.len();
        self.messages.push_back(message);
    }

    fn has_next(&self) -> bool {
        self.next < self.messages.len()
    }

    fn in_flight(&self) -> u64 {
        self.taken - self.acknowledged
    }

    /// Takes up to `limit` bytes of the next message, and returns whether they are its last.
    fn take(&mut self, limit: usize) -> (Bytes, bool) {
        let mut piece = self.messages[self.next].slice(self.offset..);
        let is_last = piece.len() <= limit;
        piece.truncate(limit);
        self.taken += piece.len() as u64;
        self.writing += piece.len();
        self.offset += piece.len();
        if is_last {
            (self.next, self.offset) = (self.next + 1, 0);
            self.writing += FRAME_HEADER;
        }
        (piece, is_last)
    }

    /// Frees the bytes before `position`, all of which were taken.
    fn release(&mut self, position: u64) {
        let mut bytes = (position - std::mem::replace(&mut self.acknowledged, position)) as usize;
        while let Some(message) = self.messages.pop_front_if(|message| message.len() <= bytes) {
            bytes -= message.len();
            self.next -= 1;
        }
        if let Some(message) = self.messages.front_mut() {
            message.advance(bytes);
            if self.next == 0 {
                self.offset -= bytes;
            }
        }
    }

    /// Returns the position from which the class continues.
    fn rewind(&mut self) -> u64 {
        (self.next, self.offset, self.writing, self.taken) = (0, 0, 0, self.acknowledged);
        self.queued = self.messages.iter().map(|message| FRAME_HEADER + message.len()).sum();
        self.taken
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::reassembly::Reassembly;
    use crate::tests::{bulk, urgent};

    fn drain(queue: &mut SendQueue) -> Batch {
        let mut frames = Batch::new();
        while queue.is_ready() {
            frames.extend(queue.take());
            queue.written();
        }
        frames
    }

    #[test]
    fn an_urgent_message_passes_a_closed_window_and_a_full_bulk_queue() {
        let mut queue = SendQueue::new(1, 1 << 20);
        assert!(queue.push(vec![bulk(1 << 20)]));
        let fragments = drain(&mut queue).into_iter().filter(|(kind, _)| *kind == FRAGMENT);
        assert_eq!(fragments.map(|(_, piece)| piece.len()).collect::<Vec<_>>(), [16 << 10; 8]);
        assert!(!queue.push(vec![bulk(1 << 20), urgent(10)]));
        assert_eq!(drain(&mut queue), [(URGENT, urgent(10))]);
    }

    #[test]
    fn a_peer_that_never_acknowledges_fills_the_queue() {
        let mut queue = SendQueue::new(1, 1_000);
        let accepted = [(); 4].map(|()| {
            drain(&mut queue);
            queue.push(vec![urgent(600)])
        });
        assert_eq!(accepted, [true, true, true, false]);
    }

    #[test]
    fn acknowledged_fragments_are_not_sent_again() {
        let mut queue = SendQueue::new(1, 1 << 20);
        queue.push(vec![bulk(1 << 20)]);
        drain(&mut queue);
        while queue.acknowledge() {}
        drain(&mut queue);
        queue.rewind();
        assert_eq!(queue.queued(), FRAME_HEADER + (1 << 20) - (128 << 10));
    }

    proptest! {
        #[test]
        fn messages_arrive_once_and_in_order_however_connections_are_replaced(
            steps in prop::collection::vec((0..8u8, 3..70_000usize), 0..60),
        ) {
            let (mut queue, mut receiver) = (SendQueue::new(1, 64 << 20), Reassembly::default());
            let (kind, open) = queue.take().remove(0);
            receiver.push(kind, open).unwrap();
            let (mut sent, mut wire, mut acks) = (Vec::new(), Batch::new(), 0);
            let settle = [(2, 0), (4, 15), (6, 0)].repeat(80);
            for (step, size) in steps.into_iter().chain(settle) {
                match step {
                    0 | 1 => {
                        let message = if step == 0 { urgent(size) } else { bulk(size) };
                        sent.push(message.clone());
                        prop_assert!(queue.push(vec![message]));
                    }
                    2 | 3 => {
                        queue.request_acknowledgement();
                        wire.extend(drain(&mut queue));
                    }
                    4 | 5 => {
                        for (kind, payload) in wire.drain(..wire.len().min(size % 16)) {
                            acks += usize::from(receiver.push(kind, payload).unwrap());
                        }
                    }
                    6 => prop_assert!((0..std::mem::take(&mut acks)).all(|_| queue.acknowledge())),
                    _ => {
                        (wire, acks) = (Batch::new(), 0);
                        queue.rewind();
                    }
                }
            }
            for message in receiver.take_messages() {
                let at = sent.iter().position(|next| is_bulk(&message) || !is_bulk(next)).unwrap();
                prop_assert!(sent.remove(at) == message);
            }
            prop_assert!(sent.is_empty() && queue.queued() == 0);
            prop_assert!(queue.urgent.messages.is_empty() && queue.bulk.messages.is_empty());
        }
    }
}
