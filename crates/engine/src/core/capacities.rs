//! Servers report their memory to each other, so that a [large multi](crate::frontend) enters the log only if all can apply it.
//!
//! A *capacity* is the footprint of the tree plus the memory that a write may take beyond it. All servers have the same tree, so a
//! capacity changes little as the tree grows, and the last report of a server that is down remains a good estimate.

use std::collections::BTreeMap;

use ostler_types::NodeId;
use ostler_types::time::{Millis, MonoTime};

use super::effects::Effects;
use super::peers::Peers;
use crate::peer::PeerFrame;

/// Reports are rounded down to a multiple of this, so that small changes cause none.
const STEP_BYTES: u64 = 4 << 20;
/// An unchanged report is repeated at this interval. One can be lost while only one end of a link has been replaced.
const REPEAT_MS: Millis = Millis(1_000);

#[derive(Debug, Default)]
pub(super) struct Capacities {
    /// The last report of this server, and its time.
    own: Option<(u64, MonoTime)>,
    others: BTreeMap<NodeId, u64>,
}

impl Capacities {
    /// Reports this server's capacity if it has changed, or is due again.
    pub(super) fn update(&mut self, bytes: u64, peers: &Peers, effects: &mut Effects, now: MonoTime) {
        let bytes = bytes - bytes % STEP_BYTES;
        if self.own.is_none_or(|(reported, at)| reported != bytes || now.since(at) >= REPEAT_MS) {
            self.own = Some((bytes, now));
            effects.broadcast(peers.nodes_up(), &PeerFrame::Capacity(bytes));
        }
    }

    /// Repeats the report on a new link. That of the other server may have arrived already, so it is kept.
    pub(super) fn linked(&self, node: NodeId, effects: &mut Effects) {
        if let Some((bytes, _)) = self.own {
            effects.broadcast([node].into_iter(), &PeerFrame::Capacity(bytes));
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
