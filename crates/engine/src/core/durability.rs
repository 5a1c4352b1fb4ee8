//! Tracks which rounds of Raft output are durable, and which of them delay the next proposal.

use std::collections::VecDeque;

use ostler_types::time::{Millis, MonoTime};
use ostler_types::{LogIndex, Zxid};

/// A leader whose disk is behind waits at most this long for a commit before it proposes again. With distant followers,
/// commands would otherwise wait for up to one more round trip.
const PACE_MS: Millis = Millis(10);

/// Whether the backlog stays at its limit. A slow disk takes it below the limit with every fsync, and a burst of writes
/// takes that of a fast disk up to it. To be sustained, the backlog must be full in more than three ticks out of four.
#[derive(Debug, Default)]
pub(super) struct BacklogPressure(u8);

impl BacklogPressure {
    /// 800 ms with the default timing.
    const SUSTAINED: u8 = 16;

    /// Call on every tick.
    pub(super) fn observe(&mut self, is_at_limit: bool) {
        self.0 = if is_at_limit { (self.0 + 1).min(Self::SUSTAINED) } else { self.0.saturating_sub(3) };
    }

    pub(super) fn is_present(&self) -> bool {
        self.0 > 0
    }

    pub(super) fn is_sustained(&self) -> bool {
        self.0 == Self::SUSTAINED
    }
}

/// The zxids of the entries that were applied ahead of the disk, and of the last one before them.
#[derive(Debug, Default)]
pub(super) struct AppliedZxids(VecDeque<(LogIndex, Zxid)>);

impl AppliedZxids {
    pub(super) fn record(&mut self, applied: LogIndex, zxid: impl FnOnce() -> Zxid, durable: LogIndex) {
        if self.0.back().is_none_or(|&(last, _)| last != applied) {
            self.0.push_back((applied, zxid()));
        }
        while self.0.get(1).is_some_and(|&(index, _)| index <= durable) {
            self.0.pop_front();
        }
    }

    pub(super) fn durable(&self) -> Zxid {
        self.0.front().map_or_else(Zxid::default, |&(_, zxid)| zxid)
    }
}

/// Rounds that are not yet reported as durable, in order. A round with nothing to write becomes durable together with
/// its predecessor, because reporting it earlier would report the predecessor too.
#[derive(Debug, Default)]
pub(super) struct PendingRounds {
    /// Each round's number and the time when it was submitted to the disk, or `None` if it has nothing to write.
    waiting: VecDeque<(u64, Option<MonoTime>)>,
    /// The rounds [in flight](Self::in_flight): number, last index of the log, and submission time.
    in_flight: VecDeque<(u64, LogIndex, MonoTime)>,
}

impl PendingRounds {
    pub(super) fn are_durable(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Number of rounds that are neither durable here nor [overtaken](Self::overtake) by the other servers.
    pub(super) fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Records that a majority has persisted the entries up to `committed` ahead of the local disk.
    pub(super) fn overtake(&mut self, committed: LogIndex, now: MonoTime) {
        while self
            .in_flight
            .pop_front_if(|(_, last, since)| *last <= committed || *since + PACE_MS <= now)
            .is_some()
        {}
    }

    /// Returns the time at which [`overtake`](Self::overtake) next has an effect without a commit.
    pub(super) fn next_overtake(&self) -> Option<MonoTime> {
        self.in_flight.front().map(|&(.., since)| since + PACE_MS)
    }

    /// Submission time of the oldest round that waits for the disk.
    pub(super) fn oldest(&self) -> Option<MonoTime> {
        self.waiting.iter().find_map(|&(_, since)| since)
    }

    /// Records that round `number` was submitted to the disk while the log ended at `last`.
    pub(super) fn sent(&mut self, number: u64, last: LogIndex, now: MonoTime) {
        self.assert_is_newest(number);
        self.waiting.push_back((number, Some(now)));
        self.in_flight.push_back((number, last, now));
    }

    /// Records that round `number` has nothing to write. Returns whether it is durable immediately.
    pub(super) fn skipped(&mut self, number: u64) -> bool {
        if self.waiting.is_empty() {
            return true;
        }
        self.assert_is_newest(number);
        self.waiting.pop_back_if(|(_, since)| since.is_none());
        self.waiting.push_back((number, None));
        false
    }

    fn assert_is_newest(&self, number: u64) {
        assert!(
            self.waiting.back().is_none_or(|&(last, _)| last < number),
            "invariant 1: rounds are persisted in order"
        );
    }

    /// Records that the disk has completed all rounds up to `number`. Returns the last round that is now durable.
    pub(super) fn persisted(&mut self, number: u64) -> u64 {
        while self.in_flight.pop_front_if(|(round, ..)| *round <= number).is_some() {}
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
        rounds.sent(2, LogIndex(1), MonoTime(20));
        assert!(!rounds.skipped(3));
        rounds.sent(4, LogIndex(2), MonoTime(40));
        assert!(!rounds.skipped(5));
        assert_eq!((rounds.in_flight(), rounds.oldest()), (2, Some(MonoTime(20))));
        assert_eq!(rounds.persisted(2), 3);
        assert_eq!((rounds.in_flight(), rounds.are_durable()), (1, false));
        assert_eq!(rounds.persisted(4), 5);
        assert!(rounds.are_durable());
    }

    #[test]
    fn pressure_is_sustained_only_if_the_backlog_is_nearly_always_full() {
        for (period, is_sustained) in [(2, false), (4, false), (5, true), (20, true)] {
            let mut pressure = BacklogPressure::default();
            let mut observe = |tick: u32| {
                pressure.observe(!tick.is_multiple_of(period));
                pressure.is_sustained()
            };
            assert_eq!((0..100).any(&mut observe), is_sustained, "{period}");
        }
    }

    #[test]
    fn an_overtaken_round_delays_no_proposal_and_is_not_durable() {
        let mut rounds = PendingRounds::default();
        rounds.sent(1, LogIndex(7), MonoTime(20));
        rounds.sent(2, LogIndex(8), MonoTime(21));
        rounds.overtake(LogIndex(7), MonoTime(22));
        assert_eq!((rounds.in_flight(), rounds.next_overtake()), (1, Some(MonoTime(31))));
        rounds.overtake(LogIndex(7), MonoTime(31));
        assert_eq!((rounds.in_flight(), rounds.oldest()), (0, Some(MonoTime(20))));
        assert!(!rounds.are_durable());
    }
}
