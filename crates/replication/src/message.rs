//! Wire encoding of Raft messages. Ostler uses its own encoding, so the library's protobuf decoder never parses network
//! input (format: `docs/reference/peer-protocol.md`, "Consensus messages").

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ostler_types::{LogIndex, NodeId, Term};
use raft::eraftpb::{Message, MessageType, Snapshot};

use crate::entry::{EntryKind, LogEntry, from_raft, to_raft};
use crate::{conf_state, node_ids};

/// Version of the encoding.
const VERSION: u8 = 1;
/// Size of the fixed header: version, type, flags and nine 64-bit numbers.
const HEADER_BYTES: usize = 3 + 9 * 8;
const FLAG_REJECT: u8 = 1;
const FLAG_SNAPSHOT: u8 = 2;

/// A Raft message between two nodes. Opaque outside this crate.
#[derive(Clone, Debug, PartialEq)]
pub struct PeerMessage(pub(crate) Message);

/// A message that cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed consensus message: {0}")]
pub struct MessageError(&'static str);

/// Describes a snapshot in a message: its log position, and the ticket that the receiver needs to download it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotOffer {
    /// Index of the last entry it covers.
    pub index: LogIndex,
    /// Term of that entry.
    pub term: Term,
    /// The voters at that index.
    pub voters: Vec<NodeId>,
    /// The learners at that index.
    pub learners: Vec<NodeId>,
    /// Download details from the server that has the snapshot; opaque to consensus.
    pub ticket: Bytes,
}

impl PeerMessage {
    /// Returns the recipient.
    pub fn to(&self) -> NodeId {
        NodeId(self.0.to)
    }

    /// Returns the sender.
    pub fn from(&self) -> NodeId {
        NodeId(self.0.from)
    }

    /// The sender's term.
    pub fn term(&self) -> Term {
        Term(self.0.term)
    }

    /// Returns the offered snapshot, if any. It must be downloaded, verified and durable before the message is passed
    /// to [`Replicator::receive`](crate::Replicator::receive).
    pub fn snapshot(&self) -> Option<SnapshotOffer> {
        (self.0.get_msg_type() == MessageType::MsgSnapshot).then(|| offer(self.0.get_snapshot()))
    }

    /// Returns the number of the recipient's [request for confirmation](crate::Replicator::confirm_leadership) that
    /// this message answers, if any.
    pub fn answered_round(&self) -> Option<u64> {
        if self.0.get_msg_type() != MessageType::MsgHeartbeatResponse {
            return None;
        }
        let number = self.0.context.strip_prefix(&self.0.to.to_be_bytes())?;
        number.first_chunk().copied().map(u64::from_be_bytes)
    }

    /// Whether this answers the recipient's entries or heartbeat. A learner sends no other messages.
    pub fn is_acknowledgement(&self) -> bool {
        matches!(self.0.get_msg_type(), MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse)
    }

    /// Whether an encoded message carries a part of the log, or must stay behind those that do.
    pub fn is_bulk(encoded: &[u8]) -> bool {
        use MessageType::{MsgAppend, MsgSnapshot, MsgTimeoutNow};
        matches!(
            encoded.get(1).copied().and_then(message_type),
            Some(MsgAppend | MsgSnapshot | MsgTimeoutNow)
        )
    }

    /// Appends the encoded message to `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        let m = &self.0;
        let has_snapshot = m.get_msg_type() == MessageType::MsgSnapshot;
        let data: usize = m.entries.iter().map(|e| 21 + e.data.len()).sum();
        out.reserve(HEADER_BYTES + 8 + m.context.len() + data);
        out.put_u8(VERSION);
        out.put_u8(m.get_msg_type() as u8);
        out.put_u8(if m.reject { FLAG_REJECT } else { 0 } | if has_snapshot { FLAG_SNAPSHOT } else { 0 });
        for number in [m.to, m.from, m.term, m.log_term, m.index, m.commit, m.commit_term] {
            out.put_u64(number);
        }
        out.put_u64(m.reject_hint);
        out.put_u64(m.request_snapshot);
        out.put_u32(m.context.len() as u32);
        out.put_slice(&m.context);
        out.put_u32(m.entries.len() as u32);
        for entry in &m.entries {
            let entry = from_raft(entry);
            out.put_u64(entry.term.0);
            out.put_u64(entry.index.0);
            out.put_u8(entry.kind as u8);
            out.put_u32(entry.data.len() as u32);
            out.put_slice(&entry.data);
        }
        if has_snapshot {
            let SnapshotOffer { index, term, voters, learners, ticket } = offer(m.get_snapshot());
            out.put_u64(index.0);
            out.put_u64(term.0);
            for nodes in [voters, learners] {
                out.put_u16(nodes.len() as u16);
                nodes.into_iter().for_each(|node| out.put_u64(node.0));
            }
            out.put_u32(ticket.len() as u32);
            out.put_slice(&ticket);
        }
    }

    /// The inverse of [`encode`](Self::encode). Data is shared with `bytes`, not copied.
    ///
    /// # Errors
    /// Fails on an unknown version or type, on truncated input, and on trailing bytes.
    pub fn decode(mut bytes: Bytes) -> Result<PeerMessage, MessageError> {
        if bytes.len() < HEADER_BYTES {
            return Err(MessageError("truncated"));
        }
        if bytes.get_u8() != VERSION {
            return Err(MessageError("unknown version"));
        }
        let mut m = Message::default();
        m.set_msg_type(message_type(bytes.get_u8()).ok_or(MessageError("unknown type"))?);
        let flags = bytes.get_u8();
        if flags & !(FLAG_REJECT | FLAG_SNAPSHOT) != 0 {
            return Err(MessageError("unknown flags"));
        }
        m.reject = flags & FLAG_REJECT != 0;
        for field in [
            &mut m.to,
            &mut m.from,
            &mut m.term,
            &mut m.log_term,
            &mut m.index,
            &mut m.commit,
            &mut m.commit_term,
        ] {
            *field = bytes.get_u64();
        }
        m.reject_hint = bytes.get_u64();
        m.request_snapshot = bytes.get_u64();
        m.context = take(&mut bytes)?;
        let count = bytes.try_get_u32().map_err(|_| MessageError("truncated"))?;
        for position in 1..=u64::from(count) {
            if bytes.len() < 17 {
                return Err(MessageError("truncated entry"));
            }
            let (term, index) = (Term(bytes.get_u64()), LogIndex(bytes.get_u64()));
            let kind =
                EntryKind::from_code(bytes.get_u8()).map_err(|_| MessageError("unknown kind of entry"))?;
            if m.get_msg_type() == MessageType::MsgAppend && index.0.checked_sub(m.index) != Some(position) {
                return Err(MessageError("entries are not consecutive"));
            }
            let data = take(&mut bytes)?;
            let entry = to_raft(LogEntry { term, index, kind, data });
            m.entries.push(entry.map_err(|_| MessageError("invalid membership entry"))?);
        }
        if (flags & FLAG_SNAPSHOT != 0) != (m.get_msg_type() == MessageType::MsgSnapshot) {
            return Err(MessageError("snapshot flag does not match the message type"));
        }
        if flags & FLAG_SNAPSHOT != 0 {
            let cut = |_| MessageError("truncated snapshot");
            let (index, term) = (bytes.try_get_u64().map_err(cut)?, bytes.try_get_u64().map_err(cut)?);
            let mut lists = [Vec::new(), Vec::new()];
            for nodes in &mut lists {
                for _ in 0..bytes.try_get_u16().map_err(cut)? {
                    nodes.push(NodeId(bytes.try_get_u64().map_err(cut)?));
                }
            }
            let [voters, learners] = lists;
            let ticket = take(&mut bytes)?;
            if index == 0 {
                return Err(MessageError("snapshot at index 0"));
            }
            m.set_snapshot(snapshot(&SnapshotOffer {
                index: LogIndex(index),
                term: Term(term),
                voters,
                learners,
                ticket,
            }));
        }
        if !bytes.is_empty() {
            return Err(MessageError("trailing bytes"));
        }
        Ok(PeerMessage(m))
    }
}

fn take(bytes: &mut Bytes) -> Result<Bytes, MessageError> {
    let length = bytes.try_get_u32().map_err(|_| MessageError("truncated"))? as usize;
    if bytes.len() < length {
        return Err(MessageError("truncated"));
    }
    Ok(bytes.split_to(length))
}

/// Decodes a message type. Types that are local to a node are rejected.
fn message_type(code: u8) -> Option<MessageType> {
    use MessageType::*;
    [
        MsgAppend,
        MsgAppendResponse,
        MsgRequestVote,
        MsgRequestVoteResponse,
        MsgSnapshot,
        MsgHeartbeat,
        MsgHeartbeatResponse,
        MsgTransferLeader,
        MsgTimeoutNow,
        MsgReadIndex,
        MsgReadIndexResp,
        MsgRequestPreVote,
        MsgRequestPreVoteResponse,
    ]
    .into_iter()
    .find(|&known| known as u8 == code)
}

fn offer(snapshot: &Snapshot) -> SnapshotOffer {
    let metadata = snapshot.get_metadata();
    SnapshotOffer {
        index: LogIndex(metadata.index),
        term: Term(metadata.term),
        voters: node_ids(&metadata.get_conf_state().voters),
        learners: node_ids(&metadata.get_conf_state().learners),
        ticket: snapshot.data.clone(),
    }
}

pub(crate) fn snapshot(offer: &SnapshotOffer) -> Snapshot {
    let mut snapshot = Snapshot::default();
    let metadata = snapshot.mut_metadata();
    (metadata.index, metadata.term) = (offer.index.0, offer.term.0);
    metadata.set_conf_state(conf_state(&offer.voters, &offer.learners));
    snapshot.data = offer.ticket.clone();
    snapshot
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::{MembershipEntry, Step};

    fn append() -> PeerMessage {
        let mut m =
            Message { to: 2, from: 1, term: 5, log_term: 4, index: 9, commit: 8, ..Default::default() };
        m.set_msg_type(MessageType::MsgAppend);
        let change =
            MembershipEntry { step: Step::AddVoter, node: NodeId(3), context: Bytes::from_static(b"c") };
        for entry in [
            LogEntry {
                term: Term(5),
                index: LogIndex(10),
                data: Bytes::from_static(b"data"),
                ..Default::default()
            },
            LogEntry {
                term: Term(5),
                index: LogIndex(11),
                kind: EntryKind::Membership,
                data: change.encode(),
            },
        ] {
            m.entries.push(to_raft(entry).unwrap());
        }
        PeerMessage(m)
    }

    fn with_snapshot() -> PeerMessage {
        let mut m = Message { to: 2, from: 1, term: 5, ..Default::default() };
        m.set_msg_type(MessageType::MsgSnapshot);
        m.set_snapshot(snapshot(&SnapshotOffer {
            index: LogIndex(7),
            term: Term(3),
            voters: vec![NodeId(1), NodeId(2)],
            learners: vec![NodeId(9)],
            ticket: Bytes::from_static(b"ticket"),
        }));
        PeerMessage(m)
    }

    fn encoded(message: &PeerMessage) -> Bytes {
        let mut out = BytesMut::new();
        message.encode(&mut out);
        out.freeze()
    }

    #[test]
    fn messages_round_trip() {
        let with_context = PeerMessage(Message { context: Bytes::from_static(b"context"), ..append().0 });
        for message in [append(), with_context, with_snapshot()] {
            assert_eq!(PeerMessage::decode(encoded(&message)).unwrap(), message);
        }
        let offer = with_snapshot().snapshot().unwrap();
        assert_eq!((offer.learners, offer.ticket), (vec![NodeId(9)], Bytes::from_static(b"ticket")));
    }

    #[test]
    fn an_append_with_a_gap_is_rejected() {
        let mut message = append();
        message.0.entries[1].index += 1;
        assert!(PeerMessage::decode(encoded(&message)).is_err());
    }

    #[test]
    fn encoding_is_stable() {
        let bytes = encoded(&append());
        assert_eq!(bytes[..3], [1, 3, 0]);
        assert_eq!(bytes[3..11], 2u64.to_be_bytes());
        assert_eq!(bytes.len(), 75 + 4 + 4 + (21 + 4) + (21 + 11));
    }

    #[test]
    fn arbitrary_input_is_decoded_or_rejected() {
        for message in [append(), with_snapshot()] {
            let whole = encoded(&message);
            for cut in 0..whole.len() {
                assert!(PeerMessage::decode(whole.slice(..cut)).is_err(), "{cut}");
            }
            for at in 0..whole.len() {
                for value in [0, 1, 0x7f, 0xff] {
                    let mut bytes = whole.to_vec();
                    bytes[at] = value;
                    // This must not panic, and a length must not decide how much is allocated.
                    let _ = PeerMessage::decode(bytes.into());
                }
            }
        }
    }

    #[test]
    fn invalid_messages_are_rejected_with_the_reason() {
        let refused = |message: PeerMessage, change: fn(&mut Vec<u8>)| {
            let mut bytes = encoded(&message).to_vec();
            change(&mut bytes);
            PeerMessage::decode(bytes.into()).unwrap_err().0
        };
        assert_eq!(refused(append(), |bytes| bytes[0] = 2), "unknown version");
        assert_eq!(refused(append(), |bytes| bytes.push(0)), "trailing bytes");
        assert_eq!(
            refused(with_snapshot(), |bytes| bytes[1] = 3),
            "snapshot flag does not match the message type"
        );
        let mut of_nothing = with_snapshot();
        of_nothing.0.mut_snapshot().mut_metadata().index = 0;
        assert_eq!(refused(of_nothing, |_| {}), "snapshot at index 0");
    }

    #[test]
    fn message_exposes_its_header_fields() {
        let message = append();
        assert_eq!((message.from(), message.to(), message.term()), (NodeId(1), NodeId(2), Term(5)));
        assert_eq!(message.snapshot(), None);
    }

    #[test]
    fn reject_flag_round_trips_and_unknown_flags_are_rejected() {
        let mut refusal = Message { reject: true, reject_hint: 4, ..Default::default() };
        refusal.set_msg_type(MessageType::MsgAppendResponse);
        let mut bytes = encoded(&PeerMessage(refusal.clone())).to_vec();
        assert_eq!(PeerMessage::decode(bytes.clone().into()), Ok(PeerMessage(refusal)));
        bytes[2] = 4;
        assert_eq!(PeerMessage::decode(bytes.into()), Err(MessageError("unknown flags")));
    }

    #[test]
    fn long_message_does_not_overallocate() {
        let mut message = append();
        message.0.entries.truncate(1);
        message.0.entries[0].data = vec![7; 10_000].into();
        let mut out = BytesMut::new();
        message.encode(&mut out);
        assert!(out.capacity() < out.len() + 100, "{} of {}", out.len(), out.capacity());
    }
}
