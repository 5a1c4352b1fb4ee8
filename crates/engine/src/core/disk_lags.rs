//! Finds the members that cannot take part in a quorum: the input of [`Survival`](ostler_diagnosis::survival::Survival).

use std::collections::BTreeMap;

use ostler_diagnosis::survival::Fault;
use ostler_tree::Membership;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{LogIndex, NodeId, Term};

use super::view::View;
use crate::service::{HUNG_DISK_MS, MemberService, Presence};

/// A disk must have the entries that were committed this many measurement intervals ago.
const LAG_INTERVALS: usize = 2;
/// A disk that has fallen behind must keep up for this long, so that one at the limit does not alternate.
const RECOVERY_MS: Millis = Millis(5_000);

/// Time after an election within which a healthy follower acknowledges the first entry.
const FIRST_ANSWER_MS: Millis = Millis(1_000);

/// The progress of the disks that this server knows: its own, and on the leader those of all linked members.
#[derive(Debug, Default)]
pub(super) struct DiskLags {
    /// The commit index at the ends of the last intervals, oldest first.
    committed: [LogIndex; LAG_INTERVALS + 1],
    term: Term,
    disks: BTreeMap<NodeId, Lag>,
}

#[derive(Clone, Copy, Debug, Default)]
enum Lag {
    /// It has not caught up since the election or since its link was made.
    #[default]
    CatchingUp,
    KeepingUp,
    /// Holds the time at which it was last behind.
    FallenBehind(MonoTime),
}

impl Lag {
    fn next(self, durable: LogIndex, committed: [LogIndex; LAG_INTERVALS + 1], now: MonoTime) -> Lag {
        // An empty log is behind, however recently the first entries were committed.
        let lacks = |index: LogIndex| durable < index.max(LogIndex(1));
        match self {
            // It must have what is due at the end of this interval, or it would count until then.
            Lag::CatchingUp if lacks(committed[1]) => self,
            _ if lacks(committed[0]) => Lag::FallenBehind(now),
            Lag::FallenBehind(at) if now.since(at) < RECOVERY_MS => self,
            _ => Lag::KeepingUp,
        }
    }
}

impl DiskLags {
    pub(super) fn close_interval(&mut self, committed: LogIndex) {
        self.committed.rotate_left(1);
        self.committed[LAG_INTERVALS] = committed;
    }

    fn catching_up(&self) -> usize {
        self.disks.values().filter(|lag| matches!(lag, Lag::CatchingUp)).count()
    }

    /// Observes the lags while a disk is catching up. Returns whether one has caught up.
    pub(super) fn observe_catch_up(&mut self, view: &View<'_>, now: MonoTime) -> bool {
        let before = self.catching_up();
        if before > 0 {
            self.observe(view, now);
        }
        self.catching_up() < before
    }

    pub(super) fn observe(&mut self, view: &View<'_>, now: MonoTime) {
        let term = view.replicator.term();
        let mut known = std::mem::take(&mut self.disks);
        if std::mem::replace(&mut self.term, term) != term {
            known.clear();
        }
        let mut peers = view.replicator.progress();
        peers.retain(|peer| view.peers.is_up(peer.node));
        let own = (view.replicator.node_id(), view.replicator.durable());
        for (node, durable) in peers.iter().map(|peer| (peer.node, peer.matched)).chain([own]) {
            self.disks
                .insert(node, known.remove(&node).unwrap_or_default().next(durable, self.committed, now));
        }
    }

    /// Whether the only fault of `member` is that this server has just become leader, and awaits its acknowledgement.
    pub(super) fn awaits_first_answer(&self, member: &MemberService, since_election: Millis) -> bool {
        member.fault == Some(Fault::Lagging)
            && matches!(self.disks.get(&member.node), Some(Lag::CatchingUp))
            && member.report.times.fsync_age < HUNG_DISK_MS
            && since_election < FIRST_ANSWER_MS
    }

    pub(super) fn fault(&self, member: &MemberService, membership: &Membership) -> Option<Fault> {
        let MemberService { server, node, votes, presence, report, .. } = member;
        let configured = membership.slot_of(*server).and_then(|slot| membership.members.get(&slot));
        Some(match self.disks.get(node) {
            _ if *presence != Presence::Reporting => Fault::Unreachable,
            _ if !votes && configured.is_some_and(|member| member.spec.votes()) => Fault::Joining,
            Some(Lag::FallenBehind(_)) => Fault::Lagging,
            _ if !report.is_serving => Fault::NotServing,
            Some(Lag::CatchingUp) => Fault::Lagging,
            _ if report.times.fsync_age >= HUNG_DISK_MS => Fault::Lagging,
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_catches_up_counts_only_if_it_still_will_in_the_next_interval() {
        let next =
            |lag: Lag, durable| lag.next(LogIndex(durable), [10, 20, 30].map(LogIndex), MonoTime::ZERO);
        assert!(matches!(next(Lag::CatchingUp, 19), Lag::CatchingUp));
        assert!(matches!(next(Lag::CatchingUp, 20), Lag::KeepingUp));
        assert!(matches!(next(Lag::KeepingUp, 10), Lag::KeepingUp));
        assert!(matches!(next(Lag::KeepingUp, 9), Lag::FallenBehind(_)));
    }
}
