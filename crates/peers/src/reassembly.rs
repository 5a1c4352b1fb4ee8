//! Turns the frames of an inbound link into messages: joins fragments, and skips bytes that a new connection repeats.

use bytes::{Buf, Bytes};

use crate::frame::{BadLinkFrame, MAX_FRAME_BYTES};
use crate::link_frame::{BULK, CONTROL, Control, FRAGMENT, Position, URGENT};
use crate::window::MIN_PIECE_BYTES;

/// The receiver's state of a link. It outlives a connection that is replaced.
#[derive(Default)]
pub struct Reassembly {
    link: Option<u64>,
    received: Position,
    /// Position of the next frame. It is before `received` while the sender repeats.
    next: Position,
    fragments: Vec<Bytes>,
    fragment_bytes: usize,
    messages: Vec<Bytes>,
}

impl Reassembly {
    /// Handles a frame, and returns whether it must be acknowledged.
    ///
    /// # Errors
    /// The frame is invalid at this point of the link.
    pub fn push(&mut self, kind: u8, mut payload: Bytes) -> Result<bool, BadLinkFrame> {
        let length = payload.len();
        let unexpected = BadLinkFrame::Unexpected { kind, length };
        match kind {
            URGENT => match advance(&mut self.next.urgent, &mut self.received.urgent, length) {
                0 => self.messages.push(payload),
                repeated if repeated == length => {}
                _ => return Err(unexpected),
            },
            // Tiny fragments would take more memory than they have bytes.
            FRAGMENT if length < MIN_PIECE_BYTES => return Err(unexpected),
            FRAGMENT | BULK => {
                payload.advance(advance(&mut self.next.bulk, &mut self.received.bulk, length));
                if self.fragment_bytes + payload.len() > MAX_FRAME_BYTES {
                    return Err(unexpected);
                }
                if !payload.is_empty() {
                    self.append(payload, kind == BULK);
                }
            }
            CONTROL => match Control::decode(&payload).ok_or(unexpected)? {
                Control::Open { link } => *self = Reassembly { link: Some(link), ..Reassembly::default() },
                Control::Resume { link, from } => {
                    let has_gap = from.urgent > self.received.urgent || from.bulk > self.received.bulk;
                    if self.link != Some(link) || has_gap {
                        return Err(BadLinkFrame::UnknownLink);
                    }
                    self.next = from;
                }
                Control::Request => return Ok(true),
            },
            _ => return Err(unexpected),
        }
        Ok(false)
    }

    /// Removes the complete messages.
    pub fn take_messages(&mut self) -> Vec<Bytes> {
        std::mem::take(&mut self.messages)
    }

    /// The size of the complete messages.
    pub(crate) fn message_bytes(&self) -> usize {
        self.messages.iter().map(Bytes::len).sum()
    }

    pub(crate) fn has_fragments(&self) -> bool {
        !self.fragments.is_empty()
    }

    fn append(&mut self, piece: Bytes, is_last: bool) {
        if is_last && self.fragments.is_empty() {
            return self.messages.push(piece);
        }
        self.fragment_bytes += piece.len();
        self.fragments.push(piece);
        if is_last {
            let mut message = Vec::with_capacity(std::mem::take(&mut self.fragment_bytes));
            self.fragments.drain(..).for_each(|fragment| message.extend_from_slice(&fragment));
            self.messages.push(message.into());
        }
    }
}

/// Moves past a frame, and returns the number of its bytes that were received before.
fn advance(next: &mut u64, received: &mut u64, length: usize) -> usize {
    let repeated = (*received - *next).min(length as u64);
    *next += length as u64;
    *received = (*received).max(*next);
    repeated as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_link_resumes_and_only_without_a_gap() {
        let resume = |link, urgent, bulk| Control::Resume { link, from: Position { urgent, bulk } }.encode();
        let mut link = Reassembly::default();
        assert_eq!(link.push(CONTROL, resume(1, 0, 0)), Err(BadLinkFrame::UnknownLink));
        link.push(CONTROL, Control::Open { link: 1 }.encode()).unwrap();
        link.push(URGENT, "ab".into()).unwrap();
        for wrong in [resume(2, 0, 0), resume(1, 3, 0), resume(1, 0, 1)] {
            assert_eq!(link.push(CONTROL, wrong), Err(BadLinkFrame::UnknownLink));
        }
        assert_eq!(link.push(CONTROL, resume(1, 2, 0)), Ok(false));
    }

    #[test]
    fn a_new_link_discards_the_fragments_of_the_last() {
        let mut link = Reassembly::default();
        link.push(FRAGMENT, vec![0; MIN_PIECE_BYTES].into()).unwrap();
        link.push(CONTROL, Control::Open { link: 2 }.encode()).unwrap();
        link.push(BULK, "new".into()).unwrap();
        assert_eq!(link.take_messages(), ["new"]);
    }

    #[test]
    fn invalid_frames_and_endless_messages_are_rejected() {
        let mut link = Reassembly::default();
        for kind in [FRAGMENT, CONTROL, 4] {
            assert_eq!(link.push(kind, "x".into()), Err(BadLinkFrame::Unexpected { kind, length: 1 }));
        }
        link.push(FRAGMENT, vec![0; MAX_FRAME_BYTES].into()).unwrap();
        assert_eq!(link.push(BULK, "x".into()), Err(BadLinkFrame::Unexpected { kind: BULK, length: 1 }));
    }
}
