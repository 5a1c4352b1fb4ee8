//! Rate limit for session expiry.

use std::num::NonZeroU32;

use crate::Millis;

/// Bucket capacity, in milliseconds of refill. A burst is needed because the leader's loop does not run every
/// millisecond.
const SAVED_MS: u64 = 50;
/// Tokens per expiry. At a rate of one expiry per second, the bucket gains one token per millisecond.
const ONE: u64 = 1_000;

/// A token bucket for expiries.
#[derive(Debug)]
pub(super) struct Pace {
    per_second: Option<NonZeroU32>,
    left: u64,
    filled: Millis,
}

impl Pace {
    pub(super) fn new(per_second: Option<NonZeroU32>, now: Millis) -> Self {
        let mut pace = Pace { per_second, left: 0, filled: now };
        pace.left = pace.most();
        pace
    }

    fn most(&self) -> u64 {
        self.per_second.map_or(0, |rate| (u64::from(rate.get()) * SAVED_MS).max(ONE))
    }

    /// Refills the bucket and returns the number of sessions that may expire now.
    pub(super) fn room(&mut self, now: Millis) -> usize {
        let Some(rate) = self.per_second else { return usize::MAX };
        let passed = now.saturating_sub(self.filled);
        self.filled = self.filled.max(now);
        let gained = u64::from(rate.get()).saturating_mul(passed);
        self.left = self.left.saturating_add(gained).min(self.most());
        usize::try_from(self.left / ONE).unwrap_or(usize::MAX)
    }

    /// Consumes the tokens for one expiry that [`room`](Self::room) allowed.
    pub(super) fn take(&mut self) {
        self.left = self.left.saturating_sub(ONE);
    }

    /// Returns the time at which the next session may expire.
    pub(super) fn next(&self) -> Millis {
        let Some(rate) = self.per_second else { return 0 };
        self.filled + ONE.saturating_sub(self.left).div_ceil(rate.get().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Times of the first `count` expiries when polling every `step` ms.
    fn times(per_second: u32, step: Millis, count: usize) -> Vec<Millis> {
        let mut pace = Pace::new(NonZeroU32::new(per_second), 0);
        let mut times = Vec::new();
        let mut now = 0;
        while times.len() < count {
            for _ in 0..pace.room(now) {
                pace.take();
                times.push(now);
            }
            assert!(pace.next() > now, "there is no room left");
            now += step;
        }
        times
    }

    #[test]
    fn a_second_has_as_many_as_it_should_however_seldom_one_looks() {
        for (per_second, step) in [(1, 1), (1, 50), (3, 7), (100, 1), (1_000, 1), (1_000, 33), (20_000, 50)] {
            let times = times(per_second, step, per_second as usize * 10);
            let burst = (per_second as usize / 20).max(1);
            for (at, time) in times.iter().enumerate() {
                let in_second = times[at..].partition_point(|later| *later < time + 1_000);
                assert!(in_second <= per_second as usize + burst, "{in_second} of {per_second}");
            }
            let all = *times.last().unwrap();
            assert!((8_900..=10_100).contains(&all), "{per_second} a second, step {step}: {all} ms");
        }
    }

    #[test]
    fn it_says_when_the_next_may_end() {
        let mut pace = Pace::new(NonZeroU32::new(3), 500);
        assert_eq!(pace.room(500), 1);
        pace.take();
        assert_eq!((pace.next(), pace.room(833), pace.room(834)), (834, 0, 1));
    }

    #[test]
    fn without_a_limit_there_is_always_room() {
        assert_eq!(Pace::new(None, 0).room(0), usize::MAX);
        // The highest rate and the longest pause must not overflow.
        let mut pace = Pace::new(Some(NonZeroU32::MAX), 0);
        assert_eq!(pace.room(Millis::MAX) as u64, u64::from(u32::MAX) / 20);
    }
}
