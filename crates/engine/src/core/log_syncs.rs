//! Counts the servers that a leader brings up to date without a snapshot, which ZooKeeper calls a DIFF sync.

use std::collections::BTreeMap;

use ostler_replication::{PeerMessage, Replicator};
use ostler_types::{LogIndex, NodeId, Term};

use super::peers::Peers;

#[derive(Debug, Default)]
pub(super) struct LogSyncs {
    by_node: BTreeMap<NodeId, LogSync>,
    count: u64,
}

/// The synchronization of a linked node. There is one per link and term.
#[derive(Debug, Default)]
struct LogSync {
    term: Option<Term>,
    /// The entry that completes it. `None` once it is counted, or if the node needs a snapshot.
    until: Option<LogIndex>,
}

impl LogSyncs {
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    pub(super) fn reset_count(&mut self) {
        self.count = 0;
    }

    pub(super) fn linked(&mut self, node: NodeId) {
        self.by_node.remove(&node);
    }

    pub(super) fn observe(&mut self, replicator: &Replicator, peers: &Peers) {
        let (term, last) = (Some(replicator.term()), replicator.last().0);
        for peer in replicator.progress().iter().filter(|peer| peers.is_up(peer.node)) {
            let sync = self.by_node.entry(peer.node).or_default();
            if sync.term != term {
                *sync = LogSync { term, until: Some(last) };
            }
            self.count += u64::from(sync.until.take_if(|until| peer.received >= *until).is_some());
        }
    }

    pub(super) fn sending(&mut self, message: &PeerMessage) {
        if message.snapshot().is_some() {
            self.by_node.insert(message.to(), LogSync { term: Some(message.term()), until: None });
        }
    }
}
