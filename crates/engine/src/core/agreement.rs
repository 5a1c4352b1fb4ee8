//! Checks that all servers have the same state (invariant 4). Each server keeps the digest of its state after every 64th entry, a
//! *checkpoint*. Followers report theirs, and the leader compares.
//!
//! A server is declared diverged only if a majority of the voters shares a different digest **at the same index**.
//! Agreement at another index proves nothing: states can diverge at any entry, and a later write can make them equal
//! again.

use std::collections::{BTreeMap, BTreeSet};

use ostler_types::quorum::Quorum;
use ostler_types::{LogIndex, NodeId};

use super::effects::{CoreNotice, Effects};
use super::peers::Peers;
use crate::peer::PeerFrame;
use crate::replica::Replica;

/// Number of indexes for which the leader keeps digests. At ten reports a second, a follower that lags by some seconds is still counted.
const INDEXES_KEPT: usize = 256;

/// State of the digest comparison.
#[derive(Debug, Default)]
pub(super) struct Agreement {
    /// The last checkpoint reported to the current leader.
    reported: LogIndex,
    /// On the leader: the digest of each node at recently reported indexes.
    digests: BTreeMap<LogIndex, BTreeMap<NodeId, u64>>,
    /// On the leader: nodes whose last digest differed from its own.
    differing: BTreeSet<NodeId>,
    has_diverged: bool,
}

impl Agreement {
    /// Chooses the checkpoint for the next report from `checkpoints`, which are in ascending order.
    ///
    /// Under load many checkpoints pass between two reports, and followers report at different times. Each chooses the unreported index
    /// that is divisible by the highest power of two, so that their choices coincide. Without a new checkpoint the last one is
    /// repeated, because a report or a verdict may have been lost.
    pub(super) fn next_to_report(
        &mut self,
        checkpoints: impl DoubleEndedIterator<Item = (LogIndex, u64)> + Clone,
    ) -> Option<(LogIndex, u64)> {
        let unreported = checkpoints.clone().rev().take_while(|&(index, _)| index > self.reported);
        let roundest = unreported.max_by_key(|(index, _)| index.0.trailing_zeros());
        let chosen = roundest.or_else(|| checkpoints.into_iter().next_back())?;
        self.reported = chosen.0;
        Some(chosen)
    }

    /// Resets the comparison for a new term.
    pub(super) fn restart(&mut self) {
        *self = Agreement { has_diverged: self.has_diverged, ..Agreement::default() };
    }

    /// Whether this server's state was found to differ from the majority's.
    pub(super) fn has_diverged(&self) -> bool {
        self.has_diverged
    }

    pub(super) fn state_replaced(&mut self) {
        self.has_diverged = false;
    }

    /// Records a follower's digest, and stops each server that contradicts the majority at that index.
    pub(super) fn compare(
        &mut self,
        node: NodeId,
        index: LogIndex,
        digest: u64,
        replica: &Replica,
        peers: &Peers,
        effects: &mut Effects,
    ) {
        let own_node = peers.own();
        let Agreement { digests, differing, .. } = self;
        if digests.len() >= INDEXES_KEPT && !digests.contains_key(&index) {
            digests.pop_first();
        }
        let at_index = digests.entry(index).or_default();
        at_index.insert(node, digest);
        if let Some(own) = replica.checkpoint(index) {
            at_index.insert(own_node, own);
            if own == digest {
                differing.remove(&node);
            } else if differing.insert(node) {
                effects.notice(CoreNotice::PeerDiverged { node, index });
            }
        }
        let Some(expected) = majority_digest(at_index, peers.voters()) else { return };
        let wrong = at_index.iter().filter(|&(_, &digest)| digest != expected).map(|(&node, _)| node);
        for node in wrong.collect::<Vec<_>>() {
            if node == own_node {
                self.check_own_digest(index, expected, replica, effects);
            } else {
                effects.send(node, &PeerFrame::Diverged { index, expected });
            }
        }
    }

    /// Marks this server as diverged if its digest at `index` differs from `expected`, the majority's digest.
    pub(super) fn check_own_digest(
        &mut self,
        index: LogIndex,
        expected: u64,
        replica: &Replica,
        effects: &mut Effects,
    ) {
        let Some(ours) = replica.checkpoint(index).filter(|&ours| ours != expected) else { return };
        if !std::mem::replace(&mut self.has_diverged, true) {
            effects.notice(CoreNotice::Diverged { index, ours, expected });
        }
    }
}

/// The digest that more than half of the voters have.
fn majority_digest(digests: &BTreeMap<NodeId, u64>, voters: &[NodeId]) -> Option<u64> {
    let mut of_voters = voters.iter().filter_map(|voter| digests.get(voter).copied());
    of_voters.find(|&digest| Quorum::holds(voters, |voter| digests.get(voter) == Some(&digest)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The indexes that a follower reports if `per_report` checkpoints pass between two reports, and then no more.
    fn reported(first: u64, per_report: u64) -> BTreeSet<u64> {
        let mut agreement = Agreement::default();
        let newest = (first..=1_000).step_by(per_report as usize).chain([1_000; 10]);
        let checkpoints = |newest: u64| (1..=newest).map(|number| (LogIndex(number * 64), 0));
        newest.map(|newest| agreement.next_to_report(checkpoints(newest)).unwrap().0.0 / 64).collect()
    }

    #[test]
    fn followers_that_report_at_different_times_choose_common_indexes() {
        let (one, other) = (reported(3, 10), reported(8, 13));
        let common: BTreeSet<u64> = one.intersection(&other).copied().collect();
        assert!((32..1_000).step_by(32).all(|number| common.contains(&number)), "{common:?}");
        assert!(common.contains(&1_000), "the last checkpoint is compared when writes stop");
    }
}
