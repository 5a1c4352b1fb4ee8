//! How many applied entries stay in memory for followers.
//!
//! A follower that needs a snapshot also needs every entry that comes while the snapshot is written, fetched and read, and while it
//! takes the entries before. If one of them is gone, all of that begins again, and under steady load it never ends.

use std::collections::BTreeMap;

use ostler_types::NodeId;

use crate::Replicator;

/// For such a follower so many times as many bytes are kept as usual.
const TIMES: usize = 16;
/// Nothing is kept for one that was silent for more ticks, unless it still counts as fetching.
const SILENT_TICKS: u32 = 200;

/// The nodes that needed a snapshot and have not caught up since, and for how many ticks each has been silent.
#[derive(Default)]
pub(crate) struct Returning(BTreeMap<NodeId, u32>);

impl Returning {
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
    /// Forgets the applied entries that need not be kept.
    pub(crate) fn release(&mut self) {
        let usual = if self.is_alone() { 0 } else { self.settings.keep_bytes };
        for node in self.node.mut_store().take_far_behind() {
            self.returning.0.entry(node).or_default();
        }
        let mut peers = if self.returning.0.is_empty() { Vec::new() } else { self.progress() };
        peers.retain(|peer| {
            self.returning.0.get(&peer.node).is_some_and(|&silent| silent <= SILENT_TICKS || peer.in_snapshot)
        });
        let log = self.node.mut_store();
        log.release(peers.iter().map(|peer| peer.matched.0).fold(self.applied, u64::min), usual);
        log.release(self.applied, usual.saturating_mul(TIMES));
        // The others need no more than is kept for everybody. If one waits for a snapshot, the library asks for it again.
        peers.retain(|peer| peer.in_snapshot || log.bytes() > usual);
        self.returning.0.retain(|&node, _| peers.iter().any(|peer| peer.node == node));
    }
}
