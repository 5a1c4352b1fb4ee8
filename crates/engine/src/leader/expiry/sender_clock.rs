//! Converts another server's monotonic time to local time.
//!
//! Report latency varies. If reports were dated by arrival, a silence would appear longer whenever the second report
//! was slower than the first. Each report therefore carries its sender's clock, and the fastest report determines the
//! offset between the two clocks.

use ostler_types::time::{Millis, MonoTime};

/// Maximum assumed drift between two clocks, in microseconds per second. Quartz clocks drift less. Persistently slower
/// reports shift the offset by at most 1/5,000 of the elapsed time.
const DRIFT_US_PER_S: i64 = 200;
/// If a report appears this many microseconds slower than the fastest, the sender's clock has jumped, stalled or
/// drifted too fast, and the offset is estimated from scratch.
const CLOCK_JUMP_US: i64 = 2_000_000;

/// Estimate of the offset between another server's clock and the local one.
#[derive(Debug)]
pub(crate) struct SenderClock {
    /// Local clock minus the sender's clock, from the fastest report, in microseconds.
    ahead_us: i64,
    /// Local time of the last report.
    at: MonoTime,
    /// Local time since which this estimate has been in use.
    since: MonoTime,
    /// The smallest offset of the discarded estimates.
    earlier_ahead_us: i64,
}

impl SenderClock {
    /// Starts an estimate from a report that was sent at the sender's time `clock` and arrives now.
    pub(crate) fn new(clock: MonoTime, now: MonoTime) -> SenderClock {
        SenderClock { ahead_us: difference_us(now, clock), at: now, since: now, earlier_ahead_us: i64::MAX }
    }

    /// Returns the local send time of a report that arrives now. The result is never later than `now`.
    pub(crate) fn sent_at(&mut self, clock: MonoTime, now: MonoTime) -> MonoTime {
        let seen = difference_us(now, clock);
        let elapsed = i64::try_from(now.since(self.at).get()).unwrap_or(i64::MAX);
        let drifted = self.ahead_us.saturating_add(elapsed.saturating_mul(DRIFT_US_PER_S) / 1_000);
        if seen.saturating_sub(drifted) > CLOCK_JUMP_US {
            let earlier_ahead_us = self.earlier_ahead_us.min(drifted);
            *self = SenderClock { earlier_ahead_us, ..SenderClock::new(clock, now) };
        } else {
            (self.ahead_us, self.at) = (seen.min(drifted), now);
        }
        // Subtract the delay of this report relative to the fastest one.
        let late_ms = seen.saturating_sub(self.ahead_us) / 1_000;
        now.saturating_sub(Millis(late_ms.unsigned_abs()))
    }

    /// Returns the most by which the converted time `at` is too early, compared with times that are converted now. An apparent jump
    /// may be only a late report, with more behind it. Those cover at most one more `lease`.
    pub(crate) fn error_of(&self, at: MonoTime, lease: Millis) -> Millis {
        if at > self.since {
            return Millis::ZERO;
        }
        let jump_ms = self.ahead_us.saturating_sub(self.earlier_ahead_us).max(0) / 1_000;
        Millis(jump_ms.unsigned_abs()).min(self.since.since(at) + lease)
    }
}

/// The sender's clock can have any value, so the difference saturates.
fn difference_us(ours: MonoTime, theirs: MonoTime) -> i64 {
    let us = (i128::from(ours.get()) - i128::from(theirs.get())) * 1_000;
    us.clamp(i64::MIN.into(), i64::MAX.into()) as i64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fastest_report_determines_the_delay_of_the_others() {
        // Their clock is 700 ms ahead of ours; the first report takes 30 ms.
        let mut clock = SenderClock::new(MonoTime(1_700), MonoTime(1_030));
        assert_eq!(clock.sent_at(MonoTime(1_700), MonoTime(1_030)), MonoTime(1_030));
        assert_eq!(clock.sent_at(MonoTime(1_800), MonoTime(1_105)), MonoTime(1_105), "5 ms, the new measure");
        assert_eq!(clock.sent_at(MonoTime(1_900), MonoTime(1_205)), MonoTime(1_205));
        assert_eq!(
            clock.sent_at(MonoTime(2_000), MonoTime(2_305)),
            MonoTime(1_306),
            "a second longer than usual, but for the drift"
        );
        assert_eq!(clock.since, MonoTime(1_030));
    }

    #[test]
    fn a_clock_that_drifts_is_followed() {
        let mut clock = SenderClock::new(MonoTime::ZERO, MonoTime(1_000));
        // It loses 100 us a second.
        for second in 1..=10_000 {
            let now = 1_000 + second * 1_000;
            let theirs = second * 1_000 - second / 10;
            assert!(MonoTime(now) - clock.sent_at(MonoTime(theirs), MonoTime(now)) <= Millis(1));
        }
    }

    #[test]
    fn a_restarted_clock_resets_the_estimate() {
        let mut clock = SenderClock::new(MonoTime(90_000_000), MonoTime(50_000));
        assert_eq!(clock.sent_at(MonoTime(20_000), MonoTime(60_000)), MonoTime(60_000));
        assert_eq!(clock.sent_at(MonoTime(20_100), MonoTime(60_200)), MonoTime(60_101));
        assert_eq!(clock.since, MonoTime(60_000));
    }

    #[test]
    fn a_very_late_report_is_an_error_of_earlier_times_until_a_timely_one_follows() {
        let mut clock = SenderClock::new(MonoTime(1_000), MonoTime(1_000));
        assert_eq!(clock.sent_at(MonoTime(1_100), MonoTime(6_000)), MonoTime(6_000));
        assert_eq!(clock.error_of(MonoTime(500), Millis(2_000)), Millis(4_899));
        clock.sent_at(MonoTime(6_100), MonoTime(6_100));
        assert_eq!(clock.error_of(MonoTime(500), Millis(2_000)), Millis::ZERO);
    }

    #[test]
    fn any_clock_will_do() {
        for clock in [0, 1, u64::MAX / 2, u64::MAX] {
            for next in [0, 1, u64::MAX / 2, u64::MAX] {
                let mut known = SenderClock::new(MonoTime(clock), MonoTime(5_000));
                assert!(known.sent_at(MonoTime(next), MonoTime(6_000)) <= MonoTime(6_000));
            }
        }
    }
}
