//! Removal of this server from the ensemble. It learns of this from its own log, or from a server that has applied
//! more. It then serves no clients, and can be added again with its disk.

use ostler_types::LogIndex;

use super::snapshots::Install;
use super::{Core, CoreEffect, CoreNotice};

impl Core {
    /// Handles a notice that this server is not a member, from a server that has applied up to `index`. The notice is
    /// ignored unless `index` is beyond the local membership, because this server may have been added since.
    pub fn handle_not_member(&mut self, index: LogIndex) {
        // The membership of a snapshot takes effect before its installation completes.
        let known =
            if let Some(Install::Restored { index, .. }) = self.install { index } else { self.applied };
        // A removed server keeps sending reports, and receives this notice each time.
        if index > known && self.is_node() && !self.status.removed {
            self.leave_ensemble();
        }
    }

    /// Caches Raft's current voters and learners.
    pub(super) fn note_membership(&mut self) {
        self.membership = self.replicator.membership();
        self.lease.set_node(self.is_node() && self.status.expansion.is_none());
    }

    /// Detects whether the entries just applied have removed or added this server.
    pub(super) fn check_own_membership(&mut self, was_node: bool) {
        if self.is_node() {
            self.status.removed = false;
        } else if was_node {
            self.leave_ensemble();
        }
    }

    /// Whether this server is a voter or learner, according to the applied entries.
    pub(super) fn is_node(&self) -> bool {
        let node = self.replicator.node_id();
        self.membership.voters.contains(&node) || self.membership.learners.contains(&node)
    }

    fn leave_ensemble(&mut self) {
        if !self.status.removed {
            self.status.removed = true;
            self.effects.push(CoreEffect::Notice(CoreNotice::Removed));
        }
        // The clients must find another server.
        self.lease.end();
        self.contact.restart();
    }
}
