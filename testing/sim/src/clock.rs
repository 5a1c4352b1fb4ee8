//! The clock of a server. No two servers agree on the time.

use ostler_types::time::MonoTime;

use crate::{Micros, Random};

/// Maximum clock drift, in parts per billion.
const SKEW_PPB: u64 = 100_000;
/// Unix time at the beginning of a run, milliseconds.
pub(crate) const EPOCH_MS: i64 = 1_700_000_000_000;

#[derive(Clone, Debug)]
pub struct Clock {
    /// Clock reading at `since`, in microseconds.
    shown_us: u64,
    since: Micros,
    /// Drift, in parts per billion.
    ppb: i64,
    wall_skew_ms: i64,
    /// Current offset of the wall clock, and the time at which it was corrected.
    wrong_by_ms: i64,
    right_since: Micros,
}

/// Time that a server may need to notice that its wall clock was corrected.
const MOMENT: Micros = 2_000_000;

impl Clock {
    /// A clock with a random start and a random speed.
    pub fn new(random: &mut Random) -> Clock {
        Clock {
            shown_us: random.between(1_000_000, 2_000_000_000) * 1_000,
            since: 0,
            ppb: random.between(0, 2 * SKEW_PPB) as i64 - SKEW_PPB as i64,
            wall_skew_ms: random.between(0, 4_000) as i64 - 2_000,
            wrong_by_ms: 0,
            right_since: 0,
        }
    }

    /// Sets the speed to `percent` of the normal speed, for planted bugs.
    pub fn speed_up(&mut self, percent: i64) {
        self.ppb += (percent - 100) * 10_000_000;
    }

    /// Changes the drift from now on, as NTP does.
    pub fn change_rate(&mut self, at: Micros, ppb: i64) {
        (self.shown_us, self.since) = (self.now_us(at), at);
        self.ppb = ppb;
    }

    /// Steps the wall clock to a wrong time.
    pub fn jump(&mut self, ms: i64) {
        self.wrong_by_ms += ms;
    }

    /// Corrects the wall clock.
    pub fn correct(&mut self, at: Micros) {
        (self.wrong_by_ms, self.right_since) = (0, at);
    }

    /// Returns whether the wall clock has been correct long enough for the server to notice.
    pub fn is_right(&self, at: Micros) -> bool {
        self.wrong_by_ms == 0 && (self.right_since == 0 || at >= self.right_since + MOMENT)
    }

    fn now_us(&self, at: Micros) -> u64 {
        let passed = at - self.since;
        let gained = i128::from(passed) * i128::from(self.ppb) / 1_000_000_000;
        self.shown_us + (i128::from(passed) + gained) as u64
    }

    /// Returns the monotonic time.
    pub fn now(&self, at: Micros) -> MonoTime {
        MonoTime(self.now_us(at) / 1_000)
    }

    /// Unix milliseconds.
    pub fn wall_ms(&self, at: Micros) -> i64 {
        EPOCH_MS + self.wall_skew_ms + self.wrong_by_ms + (at / 1_000) as i64
    }

    /// Returns the virtual time at which, or just before which, the clock reads `shown`.
    pub fn when(&self, shown: MonoTime, at: Micros) -> Micros {
        at + shown.since(self.now(at)).get().saturating_mul(1_000).max(50)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_rate_does_not_step_the_clock() {
        let mut clock = Clock::new(&mut Random::new(1));
        let before = clock.now(10_000_000);
        clock.change_rate(10_000_000, 2_000_000);
        assert_eq!(clock.now(10_000_000), before);
        let passed = clock.now(1_010_000_000) - before;
        assert!((1_001_999..=1_002_001).contains(&passed.get()), "{passed}");
    }
}
