//! Detects the periods in which an event loop should have run and did not.

use std::collections::VecDeque;

use ostler_types::time::{Millis, MonoTime};

/// Number of recent stalls kept.
const STALLS_KEPT: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stall {
    pub(crate) began: MonoTime,
    pub(crate) ended: MonoTime,
}

impl Stall {
    pub(crate) fn length(self) -> Millis {
        self.ended - self.began
    }

    /// Returns the part of the stall after `time`.
    pub(crate) fn after(self, time: MonoTime) -> Millis {
        self.ended.since(self.began.max(time))
    }
}

/// The recent stalls of a loop. A stall begins when the loop is due: at its last iteration, unless it has
/// [announced](Self::expect_at) a later one.
#[derive(Debug)]
pub(crate) struct StallDetector {
    due: MonoTime,
    /// Oldest first.
    recent: VecDeque<Stall>,
}

impl StallDetector {
    pub(crate) fn new(due: MonoTime) -> StallDetector {
        StallDetector { due, recent: VecDeque::new() }
    }

    pub(crate) fn due(&self) -> MonoTime {
        self.due
    }

    /// Sets the time of the next iteration.
    pub(crate) fn expect_at(&mut self, due: MonoTime) {
        self.due = due;
    }

    /// Returns the stall that an iteration would record now.
    pub(crate) fn pending(&self, tolerance: Millis, now: MonoTime) -> Option<Stall> {
        (now.since(self.due) > tolerance).then_some(Stall { began: self.due, ended: now })
    }

    /// Records an iteration, and returns the stall before it if it is late by more than `tolerance`.
    pub(crate) fn observe(&mut self, tolerance: Millis, now: MonoTime) -> Option<Stall> {
        let stall = self.pending(tolerance, now);
        self.due = now;
        stall.inspect(|&stall| self.record(stall))
    }

    /// Records an iteration that belongs to the newest stall, and returns that stall.
    pub(crate) fn prolong(&mut self, now: MonoTime) -> Option<Stall> {
        self.due = now;
        let newest = self.recent.back_mut()?;
        newest.ended = now;
        Some(*newest)
    }

    /// Adds a stall that is newer than all recorded ones.
    pub(crate) fn record(&mut self, stall: Stall) {
        if self.recent.len() == STALLS_KEPT {
            self.recent.pop_front();
        }
        self.recent.push_back(stall);
    }

    /// Whether the loop has stalled after `time`, including just now.
    pub(crate) fn has_stalled_since(&self, time: MonoTime, tolerance: Millis, now: MonoTime) -> bool {
        self.pending(tolerance, now).or_else(|| self.after(time).next()).is_some()
    }

    /// Returns the recorded stalls that ended after `time`, newest first.
    pub(crate) fn after(&self, time: MonoTime) -> impl Iterator<Item = Stall> {
        self.recent.iter().rev().copied().take_while(move |stall| stall.ended > time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOLERANCE: Millis = Millis(100);

    #[test]
    fn a_gap_beyond_the_tolerance_is_a_stall_in_its_whole_length() {
        let mut stalls = StallDetector::new(MonoTime::MAX);
        let lengths = [5_000, 5_100, 5_201, 5_201]
            .map(|now| stalls.observe(TOLERANCE, MonoTime(now)).map(|stall| stall.length().get()));
        assert_eq!(lengths, [None, None, Some(101), None]);
    }

    #[test]
    fn an_announced_sleep_is_no_part_of_a_stall() {
        let mut stalls = StallDetector::new(MonoTime::MAX);
        stalls.expect_at(MonoTime(9_000));
        assert_eq!(stalls.pending(TOLERANCE, MonoTime(9_100)), None);
        let stall = Stall { began: MonoTime(9_000), ended: MonoTime(9_500) };
        assert_eq!(stalls.pending(TOLERANCE, stall.ended), Some(stall));
        assert_eq!(stalls.after(MonoTime::ZERO).count(), 0, "only an iteration records it");
    }

    #[test]
    fn the_newest_stalls_are_kept() {
        let mut stalls = StallDetector::new(MonoTime::MAX);
        for second in 0..=100 {
            stalls.observe(TOLERANCE, MonoTime(second * 1_000));
        }
        assert_eq!(stalls.after(MonoTime::ZERO).count(), STALLS_KEPT);
        let since = MonoTime(98_700);
        let parts: Vec<_> = stalls.after(since).map(|stall| stall.after(since).get()).collect();
        assert_eq!(parts, [1_000, 300]);
    }
}
