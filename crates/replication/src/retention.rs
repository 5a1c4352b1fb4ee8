//! Retention of applied entries in memory for lagging followers.
//!
//! A follower that needs a snapshot also needs every entry appended while the snapshot is written, downloaded and
//! loaded, and while the follower catches up. If any of these entries is dropped, it needs another snapshot, and under
//! steady load it never catches up.

use std::collections::BTreeMap;

use ostler_types::NodeId;

use crate::Replicator;

/// Factor by which the retention limit grows for such a follower.
const CATCH_UP_FACTOR: usize = 16;
/// No entries are retained for a follower that has been silent for longer, unless it is still downloading a snapshot.
const MAX_SILENT_TICKS: u32 = 200;

/// Nodes that needed a snapshot and have not caught up yet, each with the ticks since its last message.
#[derive(Default)]
pub(crate) struct CatchingUp(BTreeMap<NodeId, u32>);

impl CatchingUp {
    pub(crate) fn heard(&mut self, node: NodeId) {
        if let Some(silent) = self.0.get_mut(&node) {
            *silent = 0;
        }
    }

    pub(crate) fn tick(&mut self) {
        self.0.values_mut().for_each(|silent| *silent = silent.saturating_add(1));
    }
}

impl Replicator {
    /// Drops the applied entries that need not be retained.
    pub(crate) fn release(&mut self) {
        let usual = if self.is_alone() { 0 } else { self.settings.keep_bytes };
        for node in self.node.mut_store().take_far_behind() {
            self.catching_up.0.entry(node).or_default();
        }
        let mut peers = if self.catching_up.0.is_empty() { Vec::new() } else { self.progress() };
        peers.retain(|peer| {
            self.catching_up
                .0
                .get(&peer.node)
                .is_some_and(|&silent| silent <= MAX_SILENT_TICKS || peer.in_snapshot)
        });
        let log = self.node.mut_store();
        log.release(peers.iter().map(|peer| peer.matched.0).fold(self.applied, u64::min), usual);
        log.release(self.applied, usual.saturating_mul(CATCH_UP_FACTOR));
        // The usual retention suffices for the other nodes. If such a node needs a snapshot, the library requests it
        // again.
        peers.retain(|peer| peer.in_snapshot || log.bytes() > usual);
        self.catching_up.0.retain(|&node, _| peers.iter().any(|peer| peer.node == node));
    }
}
