//! The periods in which this server was short of CPU time. Waits that are too short to be stalls can still add up to a lost session.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use ostler_types::time::{Millis, MonoTime};

use super::Recorder;

/// A write that waits this long for CPUs has lost half of the shortest election timeout.
const STARVED_MS: Millis = Millis(200);
/// The wait is a moving average, which reaches that value about this long after the shortage has begun.
const LAG_MS: i64 = 3_000;
/// Number of periods kept.
const PERIODS: usize = 64;

/// In Unix milliseconds, oldest first.
#[derive(Debug, Default)]
pub(super) struct Starvation(VecDeque<RangeInclusive<i64>>);

impl Starvation {
    pub(super) fn overlaps(&self, from_ms: i64, until_ms: i64) -> bool {
        self.0.iter().any(|period| *period.start() <= until_ms && from_ms <= *period.end())
    }
}

impl Recorder {
    /// Records the time that a write currently waits for CPUs. Call this about once a second.
    pub fn waited_for_cpu(&self, wait: Millis, now: MonoTime) {
        if wait < STARVED_MS {
            return;
        }
        let (periods, now_ms) = (&mut self.records.lock().starvation.0, self.wall_ms(now));
        let continued = periods.pop_back_if(|last| (now_ms - LAG_MS..=now_ms).contains(last.end()));
        if periods.len() == PERIODS {
            periods.pop_front();
        }
        periods.push_back(continued.map_or(now_ms - LAG_MS, |last| *last.start())..=now_ms);
    }
}
