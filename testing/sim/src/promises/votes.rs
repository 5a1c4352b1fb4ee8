//! A node votes for one candidate per term, even across crashes, and a term has at most one leader (Raft: election
//! safety; invariant 1). So term and vote must be on disk before they are sent to any other node.
//!
//! This checker inspects outgoing messages, and all writes to and reads from disks.

use std::collections::BTreeMap;

use super::peer_message::{Kind, PeerMessage};
use super::{CheckResult, violation};

/// A node's messages, and the contents of its disk.
#[derive(Debug, Default)]
struct Node {
    /// The newest term in which the node has sent a message.
    term: u64,
    /// The last vote that the node has sent: term and candidate.
    voted: (u64, u64),
    /// Term and vote on its disk; 0 is no vote.
    on_disk: (u64, u64),
}

#[derive(Debug, Default)]
pub(crate) struct Votes {
    nodes: BTreeMap<u64, Node>,
    leaders: BTreeMap<u64, u64>,
    pub(crate) checks: u64,
}

impl Votes {
    /// Checks an outgoing message.
    pub(crate) fn sent(&mut self, message: PeerMessage) -> CheckResult {
        let PeerMessage { kind, to, from, term, .. } = message;
        let node = self.nodes.entry(from).or_default();
        if term < node.term {
            return violation!(
                Votes,
                "node {from:x} sends in term {term} after sending in term {}",
                node.term
            );
        }
        if term > node.on_disk.0 {
            return violation!(
                Votes,
                "node {from:x} sends in term {term}, but its disk has term {}",
                node.on_disk.0
            );
        }
        node.term = term;
        let vote = match kind {
            Kind::Votes => to,
            Kind::Stands => from,
            Kind::Leads => {
                let leader = *self.leaders.entry(term).or_insert(from);
                self.checks += 1;
                if leader != from {
                    return violation!(Votes, "nodes {leader:x} and {from:x} both lead in term {term}");
                }
                return Ok(());
            }
            Kind::Appended | Kind::Other => return Ok(()),
        };
        self.checks += 1;
        if node.voted.0 == term && node.voted.1 != vote {
            return violation!(
                Votes,
                "node {from:x} votes for {vote:x} in term {term}, in which it has voted for {:x}",
                node.voted.1
            );
        }
        if node.on_disk.0 == term && node.on_disk.1 != vote {
            return violation!(
                Votes,
                "node {from:x} votes for {vote:x} in term {term}, but the vote is not on its disk"
            );
        }
        node.voted = (term, vote);
        Ok(())
    }

    /// Checks and records the term and vote on a node's disk.
    pub(crate) fn on_disk(&mut self, node: u64, term: u64, vote: u64) -> CheckResult {
        let known = self.nodes.entry(node).or_default();
        let had = std::mem::replace(&mut known.on_disk, (term, vote));
        if term < had.0 {
            return violation!(Votes, "node {node:x} goes back from term {} to {term} on its disk", had.0);
        }
        if term == had.0 && had.1 != 0 && vote != had.1 {
            return violation!(
                Votes,
                "in term {term} the disk of node {node:x} had a vote for {:x}, and now has one for {vote:x}",
                had.1
            );
        }
        Ok(())
    }

    /// Checks and records the term and vote recovered at a start.
    pub(crate) fn restarted(&mut self, node: u64, term: u64, vote: u64) -> CheckResult {
        self.nodes.entry(node).or_default().on_disk = (term, vote);
        self.checks += 1;
        self.are_kept(node, term, vote)
    }

    /// Checks that this term and vote cover all messages that the node has sent.
    pub(crate) fn are_kept(&self, node: u64, term: u64, vote: u64) -> CheckResult {
        let Some(known) = self.nodes.get(&node) else { return Ok(()) };
        if term < known.term {
            return violation!(
                Votes,
                "node {node:x} starts in term {term} after sending in term {}",
                known.term
            );
        }
        if term == known.voted.0 && vote != known.voted.1 {
            return violation!(
                Votes,
                "node {node:x} starts with a vote for {vote:x} in term {term}, in which it has voted for {:x}",
                known.voted.1
            );
        }
        Ok(())
    }

    /// A node has lost its disk, so nothing is expected of it.
    pub(crate) fn forget(&mut self, node: u64) {
        self.nodes.remove(&node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(kind: Kind, from: u64, to: u64, term: u64) -> PeerMessage {
        PeerMessage { kind, to, from, term, index: 0 }
    }

    #[test]
    fn votes_must_be_durable_and_unique() {
        let mut votes = Votes::default();
        assert!(votes.sent(message(Kind::Votes, 1, 2, 5)).is_err(), "the disk knows nothing of it");
        votes.on_disk(1, 5, 2).unwrap();
        votes.sent(message(Kind::Votes, 1, 2, 5)).unwrap();
        votes.sent(message(Kind::Votes, 1, 2, 5)).unwrap();
        assert!(votes.sent(message(Kind::Votes, 1, 3, 5)).is_err());
        assert!(votes.sent(message(Kind::Stands, 1, 3, 5)).is_err());
        assert!(votes.sent(message(Kind::Other, 1, 3, 4)).is_err(), "an older term");
        votes.restarted(1, 5, 2).unwrap();
        assert!(votes.on_disk(1, 5, 0).is_err());
        assert!(votes.restarted(1, 5, 0).is_err());
        assert!(votes.restarted(1, 4, 2).is_err());
        votes.forget(1);
        votes.restarted(1, 4, 0).unwrap();
    }

    #[test]
    fn a_term_has_one_leader() {
        let mut votes = Votes::default();
        for node in [1, 2] {
            votes.on_disk(node, 5, node).unwrap();
        }
        votes.sent(message(Kind::Leads, 1, 2, 5)).unwrap();
        assert!(votes.sent(message(Kind::Leads, 2, 1, 5)).is_err());
    }
}
