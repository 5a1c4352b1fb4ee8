//! The current duration of a stage, from samples.

use std::collections::VecDeque;

use ostler_types::time::{Millis, MonoTime};

/// The value is the median of this many intervals, so that a single slow operation does not count.
const INTERVALS: usize = 3;
/// A stage without samples for this long is idle.
const IDLE_MS: Millis = Millis(5_000);
/// Older intervals are not compared with the current one.
const KEPT_MS: Millis = Millis(60_000);
/// An unfinished operation counts from this age. A younger one says nothing about its final duration.
const OVERDUE_MS: Millis = Millis(500);

#[derive(Debug, Default)]
pub(crate) struct Gauge {
    /// The sum of the durations in the current interval, and of their squares.
    sums: Option<(u64, u64)>,
    /// The end and the value of the last intervals with samples, oldest first.
    intervals: VecDeque<(MonoTime, Millis)>,
}

impl Gauge {
    pub(crate) fn record(&mut self, duration: Millis) {
        let (sum, squares) = self.sums.get_or_insert_default();
        *sum = sum.saturating_add(duration.get());
        *squares = squares.saturating_add(duration.get().saturating_pow(2));
    }

    /// Ends an interval, and returns the current value. `age` is that of an unfinished operation.
    pub(crate) fn close(&mut self, age: Millis, now: MonoTime) -> Millis {
        // Durations are weighted by their length, as a request that arrives at a random time meets them.
        let finished = self.sums.take().map(|(sum, squares)| Millis(squares / sum.max(1)));
        let last = self.intervals.back().filter(|(end, _)| now.since(*end) < IDLE_MS).map(|&(_, last)| last);
        let unfinished = (age >= OVERDUE_MS).then(|| age.max(finished.or(last).unwrap_or_default()));
        match unfinished.or(finished) {
            Some(value) => {
                // After an idle time, old intervals may confirm a slow operation, but must not outvote a fast one.
                if last.is_none() {
                    self.intervals.iter_mut().for_each(|(_, old)| *old = value.min(*old));
                }
                self.intervals.push_back((now, value));
            }
            None if last.is_none() => return Millis::ZERO,
            None => {}
        }
        while self.intervals.len() > INTERVALS || now.since(self.intervals[0].0) > KEPT_MS {
            self.intervals.pop_front();
        }
        let mut values = [Millis::ZERO; INTERVALS];
        values.iter_mut().zip(&self.intervals).for_each(|(value, interval)| *value = interval.1);
        values.sort_unstable();
        values[INTERVALS / 2]
    }
}

/// Follows one item at a time through a stage, so that the cost does not grow with the load.
#[derive(Debug)]
pub(crate) struct Timer<T> {
    followed: Option<(T, MonoTime)>,
    gauge: Gauge,
}

impl<T> Default for Timer<T> {
    fn default() -> Timer<T> {
        Timer { followed: None, gauge: Gauge::default() }
    }
}

impl<T: Copy> Timer<T> {
    /// `newest` is the last item that has entered the stage.
    pub(crate) fn observe(&mut self, newest: T, is_waiting: impl Fn(T) -> bool, now: MonoTime) {
        if let Some((_, since)) = self.followed.take_if(|(item, _)| !is_waiting(*item)) {
            self.gauge.record(now.since(since));
        }
        if self.followed.is_none() && is_waiting(newest) {
            self.followed = Some((newest, now));
        }
    }

    /// Records that items have passed the stage between two observations.
    pub(crate) fn passed(&mut self) {
        self.gauge.record(Millis::ZERO);
    }

    pub(crate) fn close(&mut self, now: MonoTime) -> Millis {
        self.gauge.close(self.followed.map_or(Millis::ZERO, |(_, since)| now.since(since)), now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the values after seconds with these finished durations and ages.
    fn values(seconds: &[(&[u64], u64)]) -> Vec<u64> {
        let mut gauge = Gauge::default();
        let close = |(second, (durations, age)): (u64, &(&[u64], u64))| {
            durations.iter().for_each(|&duration| gauge.record(Millis(duration)));
            gauge.close(Millis(*age), MonoTime(second * 1_000)).get()
        };
        (1..).zip(seconds).map(close).collect()
    }

    #[test]
    fn one_slow_second_is_ignored_and_two_count() {
        let (fast, slow): (&[u64], &[u64]) = (&[2], &[400]);
        let seconds = [fast, slow, fast, fast, slow, slow, fast, fast].map(|durations| (durations, 0));
        assert_eq!(values(&seconds), [0, 2, 2, 2, 2, 400, 400, 2]);
    }

    #[test]
    fn many_short_operations_do_not_hide_a_long_one() {
        let mixed = [&[1; 100][..], &[900]].concat();
        assert_eq!(values(&[(&mixed, 0), (&mixed, 0)])[1], 810);
    }

    #[test]
    fn an_unfinished_operation_counts_and_does_not_lower_the_value() {
        let seconds: [(&[u64], u64); 6] =
            [(&[], 900), (&[], 1_900), (&[], 2_900), (&[3_000], 900), (&[], 1_900), (&[], 2_900)];
        assert_eq!(values(&seconds), [0, 900, 1_900, 2_900, 3_000, 3_000]);
    }

    #[test]
    fn an_idle_stage_is_not_slow_until_it_is_used_again() {
        let mut seconds: Vec<(&[u64], u64)> = vec![(&[400], 0); 2];
        seconds.extend([(&[][..], 0); 6]);
        for (last, value) in [(&[400], 400), (&[2], 2)] {
            let seconds = [&seconds[..], &[(last, 0)]].concat();
            assert_eq!(values(&seconds), [0, 400, 400, 400, 400, 400, 0, 0, value]);
        }
    }
}
