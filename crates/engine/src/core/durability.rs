//! Tracks which rounds of Raft output are durable.

use std::collections::VecDeque;

use ostler_types::time::MonoTime;

/// Rounds that are not yet reported as durable, in order. A round with nothing to write becomes durable together with
/// its predecessor, because reporting it earlier would report the predecessor too.
#[derive(Debug, Default)]
pub(super) struct PendingRounds {
    /// Each round's number and the time when it was submitted to the disk, or `None` if it has nothing to write.
    waiting: VecDeque<(u64, Option<MonoTime>)>,
}

impl PendingRounds {
    pub(super) fn are_durable(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Number of rounds in flight to the disk.
    pub(super) fn in_flight(&self) -> usize {
        self.waiting.iter().filter(|(_, in_flight)| in_flight.is_some()).count()
    }

    /// Submission time of the oldest round in flight.
    pub(super) fn oldest(&self) -> Option<MonoTime> {
        self.waiting.iter().find_map(|&(_, since)| since)
    }

    /// Records that round `number` was submitted to the disk.
    pub(super) fn sent(&mut self, number: u64, now: MonoTime) {
        self.assert_is_newest(number);
        self.waiting.push_back((number, Some(now)));
    }

    /// Records that round `number` has nothing to write. Returns whether it is durable immediately.
    pub(super) fn skipped(&mut self, number: u64) -> bool {
        if self.waiting.is_empty() {
            return true;
        }
        self.assert_is_newest(number);
        self.waiting.push_back((number, None));
        false
    }

    fn assert_is_newest(&self, number: u64) {
        debug_assert!(
            self.waiting.back().is_none_or(|&(last, _)| last < number),
            "invariant 1: rounds are persisted in order"
        );
    }

    /// Records that the disk has completed all rounds up to `number`. Returns the last round that is now durable.
    pub(super) fn persisted(&mut self, number: u64) -> u64 {
        let mut durable = number;
        while let Some(&(next, in_flight)) = self.waiting.front()
            && (next <= number || in_flight.is_none())
        {
            durable = durable.max(next);
            self.waiting.pop_front();
        }
        durable
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_without_work_for_the_disk_is_durable_with_the_one_before_it() {
        let mut rounds = PendingRounds::default();
        assert!(rounds.skipped(1));
        rounds.sent(2, MonoTime(20));
        assert!(!rounds.skipped(3));
        rounds.sent(4, MonoTime(40));
        assert!(!rounds.skipped(5));
        assert_eq!((rounds.in_flight(), rounds.oldest()), (2, Some(MonoTime(20))));
        assert_eq!(rounds.persisted(2), 3);
        assert_eq!((rounds.in_flight(), rounds.are_durable()), (1, false));
        assert_eq!(rounds.persisted(4), 5);
        assert!(rounds.are_durable());
    }
}
