//! Independent decoder of consensus messages, following `docs/reference/peer-protocol.md`, "Consensus messages".

/// The claim that a message makes about its sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Entries, a snapshot, a heartbeat, or a request to campaign: only leaders send these.
    Leads,
    /// The sender has every entry up to the index of the message.
    Appended,
    /// The sender is a candidate, so it has voted for itself.
    Stands,
    /// The sender votes for the receiver.
    Votes,
    /// Any other message that carries the sender's term.
    Other,
}

/// A consensus message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PeerMessage {
    pub(crate) kind: Kind,
    pub(crate) to: u64,
    pub(crate) from: u64,
    /// The sender's term.
    pub(crate) term: u64,
    pub(crate) index: u64,
}

const CONSENSUS: u8 = 1;
const REJECT: u8 = 1;
/// The end of a receipt: a context of the one byte 2, and no entries.
const RECEIPT: [u8; 9] = [0, 0, 0, 1, 2, 0, 0, 0, 0];

impl PeerMessage {
    /// Decodes the header of a frame. Returns `None` if it is not a consensus message or does not carry the sender's
    /// durable term.
    pub(crate) fn read(frame: &[u8]) -> Option<PeerMessage> {
        let (&[_, CONSENSUS, _, code, flags], rest) = frame.split_first_chunk::<5>()? else { return None };
        let is_refusal = flags & REJECT != 0;
        let number = |at: usize| {
            let bytes = rest.get(8 * at..8 * at + 8)?;
            Some(u64::from_be_bytes(bytes.try_into().expect("eight bytes")))
        };
        let kind = match code {
            3 | 7 | 8 | 14 => Kind::Leads,
            4 if !is_refusal => Kind::Appended,
            5 => Kind::Stands,
            6 if !is_refusal => Kind::Votes,
            // Rejected appends and receipts count for no quorum, so their term need not be durable.
            4 => return None,
            9 if rest.get(9 * 8..) == Some(&RECEIPT) => return None,
            6 | 9 => Kind::Other,
            // Pre-votes and their responses carry the next term; reads carry none.
            _ => return None,
        };
        Some(PeerMessage { kind, to: number(0)?, from: number(1)?, term: number(2)?, index: number(4)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes a frame as in `docs/reference/peer-protocol.md`.
    fn frame(code: u8, flags: u8) -> Vec<u8> {
        let mut frame = vec![1, 1, 1, code, flags];
        // to, from, term, log term, index, commit, commit term, reject hint, requested snapshot.
        [2u64, 3, 7, 6, 40, 39, 0, 0, 0]
            .iter()
            .for_each(|number| frame.extend_from_slice(&number.to_be_bytes()));
        frame.extend_from_slice(&[0; 8]);
        frame
    }

    #[test]
    fn messages_are_read_as_they_are_documented() {
        let read = PeerMessage::read(&frame(4, 0)).unwrap();
        assert_eq!(read, PeerMessage { kind: Kind::Appended, to: 2, from: 3, term: 7, index: 40 });
        let kind = |code, flags| PeerMessage::read(&frame(code, flags)).map(|read| read.kind);
        assert_eq!(kind(6, 0), Some(Kind::Votes));
        assert_eq!((kind(6, 1), kind(4, 1)), (Some(Kind::Other), None), "a refusal");
        let receipt = [&frame(9, 0)[..5 + 9 * 8], &RECEIPT].concat();
        assert_eq!((kind(9, 0), PeerMessage::read(&receipt)), (Some(Kind::Other), None));
        assert_eq!((kind(17, 0), kind(18, 0)), (None, None), "before an election");
        let mut forward = frame(4, 0);
        forward[1] = 2;
        assert_eq!(PeerMessage::read(&forward), None);
        assert_eq!(PeerMessage::read(&frame(4, 0)[..20]), None);
    }
}
