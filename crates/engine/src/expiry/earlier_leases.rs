//! The latest time at which an earlier leader can have renewed each server's lease.
//!
//! Every renewal involves a majority, so any majority has a member that knows of it. The leader must be one of them,
//! because only it is certain to have applied all membership changes.

use std::collections::BTreeMap;

use ostler_types::time::MonoTime;
use ostler_types::{NodeId, Slot};

use crate::silence::Silences;

#[derive(Debug, Default)]
pub(crate) struct EarlierLeases {
    leader: NodeId,
    /// Voters at the start of the term that have not reported yet.
    missing: Vec<NodeId>,
    voters: usize,
    any: MonoTime,
    by_server: BTreeMap<Slot, MonoTime>,
}

impl EarlierLeases {
    pub(crate) fn new(leader: NodeId, voters: &[NodeId]) -> EarlierLeases {
        EarlierLeases { leader, missing: voters.to_vec(), voters: voters.len(), ..EarlierLeases::default() }
    }

    pub(super) fn record(&mut self, node: NodeId, silences: &Silences, now: MonoTime) {
        if self.is_complete() || !self.missing.contains(&node) {
            return;
        }
        self.missing.retain(|&voter| voter != node);
        self.any = self.any.max(now.saturating_sub(silences.any_lease));
        for &(server, age) in &silences.leases {
            let last = self.by_server.entry(server).or_default();
            *last = now.saturating_sub(age).max(*last);
        }
    }

    /// Returns `None` until a majority has reported.
    pub(super) fn last_renewal(&self, server: Slot) -> Option<MonoTime> {
        self.is_complete().then(|| self.by_server.get(&server).map_or(self.any, |&last| last.max(self.any)))
    }

    fn is_complete(&self) -> bool {
        2 * self.missing.len() < self.voters && !self.missing.contains(&self.leader)
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::time::Millis;

    use super::*;

    #[test]
    fn the_latest_renewal_known_to_a_majority_with_the_leader_counts() {
        let mut leases = EarlierLeases::new(NodeId(1), &[1, 2, 3].map(NodeId));
        let mut record = |node, age| {
            let ages = vec![(Slot(9), Millis(age))];
            let silences = Silences { any_lease: Millis(900), leases: ages, ..Silences::default() };
            leases.record(NodeId(node), &silences, MonoTime(1_000));
            [9, 8].map(|server| leases.last_renewal(Slot(server)).map(MonoTime::get))
        };
        assert_eq!([record(4, 0), record(2, 300), record(3, 500)], [[None; 2]; 3]);
        assert_eq!(record(1, 600), [Some(700), Some(100)]);
    }
}
