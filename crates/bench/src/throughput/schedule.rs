//! Send schedule of an open loop: fixed intervals, regardless of outstanding replies.

use std::time::Duration;

/// One thread's part of a rate.
#[derive(Debug)]
pub(super) struct Schedule {
    /// Time between two requests of this thread, in nanoseconds.
    interval_ns: f64,
    /// Time of its first request.
    offset_ns: f64,
    taken: u64,
}

impl Schedule {
    /// `rate` requests per second of all `threads` together, of which thread `thread` has every `threads`th.
    pub(super) fn new(rate: f64, thread: u32, threads: u32) -> Schedule {
        let all_ns = 1e9 / rate;
        Schedule { interval_ns: all_ns * f64::from(threads), offset_ns: all_ns * f64::from(thread), taken: 0 }
    }

    /// Returns the due time of the next request, relative to the start.
    pub(super) fn due(&self) -> Duration {
        // Compute from the start each time, so that rounding errors do not accumulate.
        Duration::from_nanos((self.offset_ns + self.interval_ns * self.taken as f64) as u64)
    }

    /// Takes the next request if it is due at `now`, and returns its due time.
    pub(super) fn take(&mut self, now: Duration) -> Option<Duration> {
        let due = self.due();
        if due > now {
            return None;
        }
        self.taken += 1;
        Some(due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(schedule: &mut Schedule, now: Duration) -> Vec<u128> {
        std::iter::from_fn(|| schedule.take(now)).map(|due| due.as_micros()).collect()
    }

    #[test]
    fn requests_are_due_when_they_were_planned_however_late_it_is() {
        let mut schedule = Schedule::new(1000.0, 0, 1);
        assert_eq!(all(&mut schedule, Duration::ZERO), [0]);
        assert_eq!(all(&mut schedule, Duration::from_micros(999)), [0u128; 0]);
        assert_eq!(all(&mut schedule, Duration::from_millis(3)), [1000, 2000, 3000]);
        assert_eq!(schedule.due(), Duration::from_millis(4));
    }

    #[test]
    fn threads_take_turns_and_no_error_adds_up() {
        let second = Duration::from_micros(999_999);
        let mut both: Vec<_> =
            (0..2).flat_map(|thread| all(&mut Schedule::new(3.0, thread, 2), second)).collect();
        both.sort_unstable();
        assert_eq!(both, [0, 333_333, 666_666]);
        let an_hour = Duration::from_secs(3600) - Duration::from_nanos(1);
        assert_eq!(all(&mut Schedule::new(7.0, 0, 1), an_hour).len(), 7 * 3600);
    }
}
