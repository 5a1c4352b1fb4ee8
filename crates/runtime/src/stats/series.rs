//! Distributions of measured times.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use super::{Distribution, Quantiles};

/// Quantiles cover the last one to two windows. ZooKeeper's Prometheus summaries cover ten minutes.
const WINDOW: Duration = Duration::from_secs(300);
/// Significant digits of quantiles.
const DIGITS: u8 = 2;
/// Largest duration that quantiles distinguish, in microseconds: an hour.
const MAX_US: u64 = 3_600_000_000;

/// A thread-safe histogram of durations. Count, sum, minimum and maximum cover the time since the start or the last
/// [`reset`](Series::reset); quantiles cover the last five to ten minutes.
pub struct Series(Mutex<Inner>);

struct Inner {
    count: u64,
    sum: Duration,
    min: Duration,
    max: Duration,
    /// Histograms of the current and the previous window, in microseconds.
    recent: [Histogram<u64>; 2],
    current_since: Instant,
}

impl Series {
    /// Records a measurement.
    pub fn record(&self, took: Duration) {
        self.lock().record(took, Instant::now());
    }

    /// Discards all measurements.
    pub fn reset(&self) {
        *self.lock() = Inner::new(Instant::now());
    }

    /// Sums and quantiles, in milliseconds.
    pub fn distribution(&self) -> Distribution {
        self.lock().distribution(Instant::now())
    }

    /// Returns the number of measurements that the quantiles cover.
    pub fn recent_count(&self) -> u64 {
        let mut inner = self.lock();
        inner.age(Instant::now());
        inner.recent.iter().map(Histogram::len).sum()
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // A panic elsewhere leaves a valid series.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Default for Series {
    fn default() -> Self {
        Series(Mutex::new(Inner::new(Instant::now())))
    }
}

impl Inner {
    fn new(now: Instant) -> Self {
        let histogram = || Histogram::new_with_bounds(1, MAX_US, DIGITS).expect("constant bounds, in order");
        Inner {
            count: 0,
            sum: Duration::ZERO,
            min: Duration::ZERO,
            max: Duration::ZERO,
            recent: [histogram(), histogram()],
            current_since: now,
        }
    }

    fn record(&mut self, took: Duration, now: Instant) {
        self.age(now);
        self.min = if self.count == 0 { took } else { self.min.min(took) };
        self.max = self.max.max(took);
        self.sum = self.sum.saturating_add(took);
        self.count += 1;
        self.recent[0].saturating_record(u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
    }

    /// Drops old measurements.
    fn age(&mut self, now: Instant) {
        let age = now.saturating_duration_since(self.current_since);
        if age >= WINDOW {
            if age >= 2 * WINDOW {
                self.recent[0].reset();
            }
            self.recent.swap(0, 1);
            self.recent[0].reset();
            self.current_since = now;
        }
    }

    fn distribution(&mut self, now: Instant) -> Distribution {
        self.age(now);
        let [current, before] = &self.recent;
        let mut both = current.clone();
        both.add(before).expect("they have the same bounds");
        let ms = |duration: Duration| duration.as_secs_f64() * 1e3;
        let quantile = |q| match both.is_empty() {
            true => f64::NAN,
            // The histogram returns the upper end of a bucket.
            false => (both.value_at_quantile(q) as f64 / 1e3).min(ms(self.max)),
        };
        Distribution {
            count: self.count,
            sum: ms(self.sum),
            min: ms(self.min),
            max: ms(self.max),
            recent: Quantiles {
                p50: quantile(0.5),
                p90: quantile(0.9),
                p95: quantile(0.95),
                p99: quantile(0.99),
                p999: quantile(0.999),
            },
        }
    }
}

impl std::fmt::Debug for Series {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Series").field(&self.distribution()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn totals_cover_all_time_and_quantiles_the_recent_windows() {
        let start = Instant::now();
        let mut series = Inner::new(start);
        for took in 1..=100 {
            series.record(ms(took), start);
        }
        let first = series.distribution(start + WINDOW / 2);
        assert_eq!((first.count, first.sum, first.min, first.max), (100, 5050.0, 1.0, 100.0));
        assert_eq!(first.average(), 50.5);
        for (quantile, near) in
            [(first.recent.p50, 50.0), (first.recent.p99, 99.0), (first.recent.p999, 100.0)]
        {
            assert!((quantile / near - 1.0).abs() < 0.01, "{quantile} is not {near}");
        }

        // After one window both count; after two windows only newer measurements do.
        series.record(ms(1000), start + WINDOW);
        assert!(series.distribution(start + WINDOW).recent.p50 < 60.0);
        let late = series.distribution(start + 2 * WINDOW);
        assert!((late.recent.p50 / 1000.0 - 1.0).abs() < 0.01, "{}", late.recent.p50);
        assert_eq!((late.count, late.max), (101, 1000.0));
        let later = series.distribution(start + 9 * WINDOW);
        assert!(later.recent.p50.is_nan() && later.count == 101);
    }

    #[test]
    fn handles_an_empty_series_and_a_maximal_duration() {
        let series = Series::default();
        let none = series.distribution();
        assert_eq!((none.count, none.sum, none.min, none.max, none.average()), (0, 0.0, 0.0, 0.0, 0.0));
        assert!(none.recent.p99.is_nan());
        series.record(Duration::MAX);
        series.record(Duration::MAX);
        assert_eq!(series.distribution().count, 2);
        assert!(series.distribution().recent.p50 >= 3_600_000.0);
        assert_eq!(series.recent_count(), 2);
        series.reset();
        assert_eq!((series.distribution().count, series.recent_count()), (0, 0));
    }
}
