//! The frames that wait for a link's bandwidth. Urgent frames overtake bulk ones, even in the middle of a frame. Each class
//! keeps its order (`docs/reference/peer-protocol.md`).

use std::collections::VecDeque;

use bytes::Bytes;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    Urgent,
    Bulk,
}

impl Class {
    pub(super) fn of(frame: &[u8]) -> Class {
        if ostler_engine::is_bulk(frame) { Class::Bulk } else { Class::Urgent }
    }
}

/// Consecutive bytes of one frame.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Piece {
    pub(super) length: usize,
    /// The frame, if this is its last piece.
    pub(super) completes: Option<Bytes>,
}

#[derive(Debug, Default)]
pub(super) struct SendQueue {
    /// By class: the frames, each with the number of its unsent bytes.
    frames: [VecDeque<(Bytes, usize)>; 2],
    unsent: [usize; 2],
}

impl SendQueue {
    pub(super) fn push(&mut self, class: Class, frame: Bytes) {
        let length = frame.len();
        self.unsent[class as usize] += length;
        self.frames[class as usize].push_back((frame, length));
    }

    pub(super) fn unsent_bytes(&self, class: Class) -> usize {
        self.unsent[class as usize]
    }

    /// Removes up to `most` bytes of the next frame.
    pub(super) fn take(&mut self, most: usize) -> Option<Piece> {
        let class = self.frames.iter().position(|frames| !frames.is_empty())?;
        let (_, left) = &mut self.frames[class][0];
        let length = most.min(*left);
        *left -= length;
        self.unsent[class] -= length;
        let completes = self.frames[class].pop_front_if(|(_, left)| *left == 0).map(|(frame, _)| frame);
        Some(Piece { length, completes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urgent_frames_interrupt_a_bulk_frame_and_each_class_keeps_its_order() {
        let mut queue = SendQueue::default();
        queue.push(Class::Bulk, "entries".into());
        assert_eq!(queue.take(4), Some(Piece { length: 4, completes: None }));
        queue.push(Class::Urgent, "report".into());
        queue.push(Class::Bulk, "more".into());
        queue.push(Class::Urgent, "vote".into());
        assert_eq!([Class::Urgent, Class::Bulk].map(|class| queue.unsent_bytes(class)), [10, 7]);

        let sent: Vec<_> = std::iter::from_fn(|| queue.take(4)).filter_map(|piece| piece.completes).collect();
        assert_eq!(sent, ["report", "vote", "entries", "more"]);
    }
}
