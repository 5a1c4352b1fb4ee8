//! Estimates when a disk will be full, from its recent growth.
//!
//! Free space goes up and down with each snapshot and each purge of the log. So the least free space of the older half of
//! the last day is compared with that of the newer half.

use std::collections::VecDeque;
use std::time::Duration;

use ostler_types::time::{Millis, MonoTime};

/// The minimum free space is recorded for each span of this length.
const SPAN_MS: Millis = Millis(10 * 60_000);
/// One day of spans.
const MAX_SPANS: usize = 144;
/// An estimate needs at least an hour of data.
const MIN_SPANS: usize = 6;

/// History of the free space of one disk.
#[derive(Debug, Default)]
pub(super) struct Trend {
    /// Start of the newest span.
    since: Option<MonoTime>,
    /// The least free space of each span, oldest first, bytes.
    least: VecDeque<u64>,
}

impl Trend {
    pub(super) fn note(&mut self, free: u64, now: MonoTime) {
        match (self.since, self.least.back_mut()) {
            (Some(since), Some(least)) if now.since(since) < SPAN_MS => *least = free.min(*least),
            _ => {
                self.since = Some(now);
                self.least.push_back(free);
                if self.least.len() > MAX_SPANS {
                    self.least.pop_front();
                }
            }
        }
    }

    /// Returns the time until `free` bytes are used up, or `None` if the free space has shrunk by no more than `noise`.
    pub(super) fn full_in(&self, free: u64, noise: u64) -> Option<Duration> {
        let spans = self.least.len();
        if spans < MIN_SPANS {
            return None;
        }
        let least = |half: std::ops::Range<usize>| self.least.range(half).min().copied().unwrap_or(0);
        let lost = least(0..spans / 2).saturating_sub(least(spans - spans / 2..spans));
        if lost <= noise {
            return None;
        }
        let took_ms = (spans - spans / 2) as f64 * SPAN_MS.get() as f64;
        Some(Duration::from_secs_f64(free as f64 / lost as f64 * took_ms / 1_000.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;
    const HOUR: u64 = 3_600;

    /// The free space of so many minutes, each as `free` says.
    fn trend(minutes: u64, free: impl Fn(u64) -> u64) -> Trend {
        let mut trend = Trend::default();
        (0..minutes).for_each(|minute| trend.note(free(minute), MonoTime(minute * 60_000)));
        trend
    }

    #[test]
    fn steady_growth_is_extrapolated() {
        // One GiB per hour.
        let free = |minute| 100 * GIB - minute * GIB / 60;
        let full_in = trend(600, free).full_in(free(600), GIB / 4).unwrap();
        assert!((85 * HOUR..95 * HOUR).contains(&full_in.as_secs()), "{full_in:?}");
        assert_eq!(trend(50, free).full_in(free(50), 0), None, "it is too early");
        // Data older than a day is ignored.
        let stopped = |minute: u64| free(minute.min(600));
        assert_eq!(trend(600 + 24 * 60, stopped).full_in(free(600), GIB / 4), None);
    }

    #[test]
    fn snapshot_fluctuation_is_not_growth() {
        let saw = |minute: u64| 10 * GIB - minute % 97 * GIB / 50;
        for minutes in [60, 200, 600, 2_000] {
            let told = trend(minutes, saw).full_in(10 * GIB, 2 * GIB);
            assert_eq!(told, None, "{minutes}");
        }
        let growing = trend(600, |minute| 10 * GIB + minute).full_in(GIB, 0);
        assert_eq!(growing, None);
    }
}
