//! A server's *contact* is a point in time. The server has applied every entry that was committed by then, under any
//! leader (invariant 8b). So a read under a lease is never staler than the length of the lease, and a deposed leader
//! serves clients no longer than that.

use std::collections::{BTreeMap, VecDeque};

use ostler_types::time::MonoTime;

use super::committed::Committed;
use super::{CheckResult, violation};
use crate::Micros;

/// Retention time of a server's clock readings.
const KEPT_US: Micros = 20_000_000;

#[derive(Debug, Default)]
pub(crate) struct Lease {
    /// Each server's clock reading at the iterations of its core.
    turns: BTreeMap<usize, VecDeque<(MonoTime, Micros)>>,
    /// The last checked contact of each server.
    contacts: BTreeMap<usize, MonoTime>,
    pub(crate) checks: u64,
}

impl Lease {
    /// Records that the core of `server` starts an iteration when its own clock reads `shown`.
    pub(crate) fn turn(&mut self, server: usize, shown: MonoTime, now: Micros) {
        let turns = self.turns.entry(server).or_default();
        if turns.back().is_none_or(|&(last, _)| last < shown) {
            turns.push_back((shown, now));
        }
        while turns.front().is_some_and(|&(_, at)| at + KEPT_US < now) {
            turns.pop_front();
        }
    }

    /// Records that `server` has a new process.
    pub(crate) fn restarted(&mut self, server: usize) {
        self.turns.remove(&server);
        self.contacts.remove(&server);
    }

    /// Checks that `server` has applied everything that was committed when its clock read `contact`.
    pub(crate) fn is_in_touch(
        &mut self,
        server: usize,
        contact: MonoTime,
        applied: u64,
        committed: &Committed,
    ) -> CheckResult {
        let turns = self.turns.entry(server).or_default();
        if self.contacts.insert(server, contact) == Some(contact) {
            return Ok(());
        }
        // Messages carry the time of the iteration that creates them.
        let first = turns.partition_point(|&(shown, _)| shown < contact);
        let Some(&(shown, at)) = turns.get(first) else { return Ok(()) };
        if shown != contact {
            return Ok(());
        }
        self.checks += 1;
        let due = committed.at(at);
        if applied < due {
            return violation!(
                Lease,
                "server {} counts as in touch with the ensemble at {at} us, when entry {due} was committed, and has \
                 applied {applied}",
                server + 1
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contact_implies_that_earlier_commits_are_applied() {
        let mut committed = Committed::default();
        committed.is_known(5, 1_000);
        committed.is_known(6, 2_500);
        let mut lease = Lease::default();
        for (shown, at) in [(71, 1_000), (72, 2_000), (73, 3_000)] {
            lease.turn(0, MonoTime(shown), at);
        }
        lease.is_in_touch(0, MonoTime(72), 5, &committed).unwrap();
        assert!(lease.is_in_touch(0, MonoTime(73), 5, &committed).is_err());
        lease.is_in_touch(0, MonoTime(71), 5, &committed).unwrap();
        assert!(lease.is_in_touch(0, MonoTime(72), 4, &committed).is_err());
        assert_eq!(lease.checks, 4);
    }
}
