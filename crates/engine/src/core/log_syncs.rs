//! Counts the servers that a leader brings up to date without a snapshot, which ZooKeeper calls a DIFF sync.

use ostler_replication::PeerMessage;
use ostler_types::{LogIndex, Term};

use super::Core;

/// The synchronization of a linked node. There is one per link and term.
#[derive(Debug, Default)]
pub(super) struct LogSync {
    term: Option<Term>,
    /// The entry that completes it. `None` once it is counted, or if the node needs a snapshot.
    until: Option<LogIndex>,
}

impl Core {
    pub(super) fn count_log_syncs(&mut self) {
        let (term, last) = (Some(self.replicator.term()), self.replicator.last().0);
        for peer in self.replicator.progress() {
            let Some(link) = self.links.get_mut(&peer.node).filter(|link| link.up) else { continue };
            if link.sync.term != term {
                link.sync = LogSync { term, until: Some(last) };
            }
            if link.sync.until.take_if(|until| peer.received >= *until).is_some() {
                self.status.log_syncs += 1;
            }
        }
    }

    pub(super) fn note_snapshot_offer(&mut self, message: &PeerMessage) {
        if message.snapshot().is_some()
            && let Some(link) = self.links.get_mut(&message.to())
        {
            link.sync = LogSync { term: Some(message.term()), until: None };
        }
    }
}
