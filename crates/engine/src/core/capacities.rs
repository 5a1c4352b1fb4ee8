//! Servers report their memory to each other, so that a [large multi](crate::frontend) enters the log only if all can apply it.
//!
//! A *capacity* is the footprint of the tree plus the memory that a write may take beyond it. All servers have the same tree, so a
//! capacity changes little as the tree grows, and the last report of a server that is down remains a good estimate.

use std::collections::BTreeMap;

use ostler_types::NodeId;

use super::effects::Effects;
use super::peers::Peers;
use crate::peer::{CAPACITY_VERSION, PeerFrame};

/// Reports are rounded down to a multiple of this, so that small changes cause none.
const STEP_BYTES: u64 = 4 << 20;

#[derive(Debug, Default)]
pub(super) struct Capacities {
    /// The last report of this server.
    own: Option<u64>,
    others: BTreeMap<NodeId, u64>,
}

impl Capacities {
    /// Reports this server's capacity if it has changed.
    pub(super) fn update(&mut self, bytes: u64, peers: &Peers, effects: &mut Effects) {
        let bytes = bytes - bytes % STEP_BYTES;
        if self.own.replace(bytes) != Some(bytes) {
            effects.broadcast(peers.up_with(CAPACITY_VERSION), &PeerFrame::Capacity(bytes));
        }
    }

    /// Repeats the report on a new link. The other server may have restarted with another limit or release, and does the same.
    pub(super) fn linked(&mut self, node: NodeId, peers: &Peers, effects: &mut Effects) {
        self.others.remove(&node);
        if let Some(bytes) = self.own {
            let receiver = peers.up_with(CAPACITY_VERSION).filter(|&it| it == node);
            effects.broadcast(receiver, &PeerFrame::Capacity(bytes));
        }
    }

    pub(super) fn record_report(&mut self, node: NodeId, bytes: u64) {
        self.others.insert(node, bytes);
    }

    /// Returns the smallest of the other voters and learners with its capacity. One without a report comes first.
    pub(super) fn least(&self, peers: &Peers) -> Option<(Option<u64>, NodeId)> {
        peers.other_nodes().map(|node| (self.others.get(&node).copied(), node)).min()
    }
}
