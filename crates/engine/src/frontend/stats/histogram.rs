//! Histograms, for example of latencies. Recording a value takes no lock and only a few stores, because it happens for
//! every request.

use ostler_types::time::{Millis, MonoTime};

use super::Gauge;

/// Length of a window. Quantiles cover the current and the previous window.
const WINDOW_MS: Millis = Millis(300_000);
/// Values below 16 have a bucket each; above that there are eight buckets per doubling. The last bucket also holds all
/// values from 4,000,000, which is about an hour in milliseconds.
const BUCKETS: usize = 160;

/// A histogram that one thread writes and other threads read.
#[derive(Debug)]
pub struct Histogram {
    count: Gauge,
    sum: Gauge,
    max: Gauge,
    /// The minimum plus one, or 0 if there are no values.
    min_plus_one: Gauge,
    /// Number of the window of the last value, from 0.
    window: Gauge,
    /// The buckets of the even and the odd windows.
    recent: [[Gauge; BUCKETS]; 2],
}

impl Default for Histogram {
    fn default() -> Self {
        let recent = [(); 2].map(|()| [(); BUCKETS].map(|()| Gauge::default()));
        let [count, sum, max, min_plus_one, window] = Default::default();
        Histogram { count, sum, max, min_plus_one, window, recent }
    }
}

impl Histogram {
    /// Records a value. Only one thread may call this.
    pub fn record(&self, number: u64, now: MonoTime) {
        self.record_many(number, 1, now);
    }

    /// Records a value `times` times.
    pub(super) fn record_many(&self, number: u64, times: u64, now: MonoTime) {
        self.count.add(times);
        self.sum.add(number * times);
        self.max.raise_to(number);
        let min = self.min_plus_one.get();
        if min == 0 || number < min - 1 {
            self.min_plus_one.set(number + 1);
        }
        let window = now.get() / WINDOW_MS.get();
        if window != self.window.get() {
            self.begin(window);
        }
        self.recent[(window % 2) as usize][bucket(number)].add(times);
    }

    #[cold]
    fn begin(&self, window: u64) {
        let is_next = window == self.window.get() + 1;
        let old = if is_next { &self.recent[(window % 2) as usize..][..1] } else { &self.recent[..] };
        old.iter().flatten().for_each(|bucket| bucket.set(0));
        self.window.set(window);
    }

    /// Removes all values.
    pub(in crate::frontend) fn reset(&self) {
        let Histogram { count, sum, max, min_plus_one, window: _, recent } = self;
        let all = [count, sum, max, min_plus_one].into_iter().chain(recent.iter().flatten());
        all.for_each(|gauge| gauge.set(0));
    }
}

/// A merged snapshot of one or more histograms.
#[derive(Clone, Debug)]
pub struct HistogramSnapshot {
    /// Number of values.
    pub count: u64,
    /// Sum of the values.
    pub sum: u64,
    /// The minimum, or `None` if there are no values.
    pub min: Option<u64>,
    /// The maximum, or 0 if there are no values.
    pub max: u64,
    recent: [u64; BUCKETS],
}

impl HistogramSnapshot {
    /// Merges the histograms.
    pub fn of<'a>(tallies: impl IntoIterator<Item = &'a Histogram>, now: MonoTime) -> HistogramSnapshot {
        let mut all = HistogramSnapshot { count: 0, sum: 0, min: None, max: 0, recent: [0; BUCKETS] };
        for tally in tallies {
            all.count += tally.count.get();
            all.sum += tally.sum.get();
            all.max = all.max.max(tally.max.get());
            all.min = all.min.into_iter().chain(tally.min_plus_one.get().checked_sub(1)).min();
            let (window, last) = (now.get() / WINDOW_MS.get(), tally.window.get());
            let windows = match window.saturating_sub(last) {
                0 => &tally.recent[..],
                1 => &tally.recent[(last % 2) as usize..][..1],
                _ => &[],
            };
            for buckets in windows {
                all.recent.iter_mut().zip(buckets).for_each(|(sum, bucket)| *sum += bucket.get());
            }
        }
        all
    }

    /// Returns the quantile `share` of the values of the last five to ten minutes, overestimated by at most an eighth.
    /// Returns `None` if there are no such values.
    pub fn quantile(&self, share: f64) -> Option<u64> {
        let count: u64 = self.recent.iter().sum();
        let wanted = ((count as f64 * share).ceil() as u64).max(1);
        let mut seen = 0;
        let found = self.recent.iter().position(|bucket| {
            seen += bucket;
            seen >= wanted
        })?;
        Some(upper_bound(found).min(self.max))
    }
}

fn bucket(number: u64) -> usize {
    if number < 8 {
        return number as usize;
    }
    let shift = number.ilog2() - 3;
    (8 * shift as usize + (number >> shift) as usize).min(BUCKETS - 1)
}

fn upper_bound(bucket: usize) -> u64 {
    match bucket {
        0..8 => bucket as u64,
        _ if bucket == BUCKETS - 1 => u64::MAX,
        _ => ((bucket as u64 % 8 + 9) << (bucket / 8 - 1)) - 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_side_by_side_and_narrow() {
        for bucket in 1..BUCKETS - 1 {
            let (least, greatest) = (upper_bound(bucket - 1) + 1, upper_bound(bucket));
            assert_eq!((super::bucket(least), super::bucket(greatest)), (bucket, bucket));
            assert!((greatest - least) * 8 <= least, "{least} to {greatest}");
        }
        assert!(upper_bound(BUCKETS - 2) > 3_600_000);
        assert_eq!(bucket(u64::MAX), BUCKETS - 1);
    }

    #[test]
    fn quantiles_are_recent_and_sums_are_cumulative() {
        let tallies = [Histogram::default(), Histogram::default()];
        let begin = MonoTime::ZERO + 7 * WINDOW_MS;
        assert_eq!(HistogramSnapshot::of(&tallies, begin).quantile(0.5), None);
        for number in 1..=100 {
            tallies[number as usize % 2].record(number, begin + Millis(number));
        }
        let spread = HistogramSnapshot::of(&tallies, begin + WINDOW_MS / 2);
        assert_eq!((spread.count, spread.sum, spread.min, spread.max), (100, 5050, Some(1), 100));
        let quantiles = [0.0, 0.1, 0.5, 0.99, 1.0].map(|share| spread.quantile(share).unwrap());
        assert_eq!(quantiles, [1, 10, 51, 100, 100]);

        // One window later both windows count; two windows later only the new one.
        tallies[0].record(1_000_000, begin + WINDOW_MS);
        assert_eq!(HistogramSnapshot::of(&tallies, begin + WINDOW_MS).quantile(0.5), Some(51));
        let late = HistogramSnapshot::of(&tallies, begin + 2 * WINDOW_MS);
        assert_eq!((late.quantile(0.1), late.count), (Some(1_000_000), 101));
        assert_eq!(HistogramSnapshot::of(&tallies, begin + 3 * WINDOW_MS).quantile(0.1), None);
        // After a long idle period no old value reappears.
        tallies[0].record(3, begin + 5 * WINDOW_MS);
        assert_eq!(HistogramSnapshot::of(&tallies, begin + 5 * WINDOW_MS).quantile(1.0), Some(3));
        tallies.iter().for_each(Histogram::reset);
        let none = HistogramSnapshot::of(&tallies, begin + 5 * WINDOW_MS);
        assert_eq!((none.count, none.min, none.max, none.quantile(1.0)), (0, None, 0, None));
    }

    #[test]
    fn the_minimum_is_independent_of_order() {
        let tally = Histogram::default();
        for (number, least) in [(5, 5), (6, 5), (3, 3), (0, 0), (1, 0)] {
            tally.record(number, MonoTime::ZERO);
            assert_eq!(HistogramSnapshot::of([&tally], MonoTime::ZERO).min, Some(least));
        }
    }

    #[test]
    fn a_new_window_keeps_only_the_previous_one() {
        let tally = Histogram::default();
        for (window, number, least) in [(1, 1, 1), (2, 2, 1), (3, 3, 2), (6, 6, 6)] {
            tally.record(number, MonoTime::ZERO + window * WINDOW_MS);
            assert_eq!(
                HistogramSnapshot::of([&tally], MonoTime::ZERO + window * WINDOW_MS).quantile(0.0),
                Some(least),
                "{window}"
            );
        }
    }

    #[test]
    fn a_value_beyond_all_buckets_is_not_underreported() {
        let tally = Histogram::default();
        tally.record(1 << 40, MonoTime::ZERO);
        assert_eq!(HistogramSnapshot::of([&tally], MonoTime::ZERO).quantile(1.0), Some(1 << 40));
    }
}
