//! Rate limit for session expiry.

use std::num::NonZeroU32;

use ostler_types::time::{Millis, MonoTime};
use ostler_types::token_bucket::TokenBucket;

/// Bucket capacity, in milliseconds of refill. A burst is needed because the leader's loop does not run every
/// millisecond.
const BURST_MS: u64 = 50;
/// Tokens per expiry. At a rate of one expiry per second, the bucket gains one token per millisecond.
const TOKENS_PER_EXPIRY: u64 = 1_000;

/// A token bucket for expiries.
#[derive(Debug)]
pub(super) struct ExpiryRateLimiter {
    per_second: Option<NonZeroU32>,
    bucket: TokenBucket,
}

impl ExpiryRateLimiter {
    pub(super) fn new(per_second: Option<NonZeroU32>, now: MonoTime) -> Self {
        ExpiryRateLimiter { per_second, bucket: TokenBucket::full_at(now) }
    }

    fn capacity(&self) -> u64 {
        self.per_second.map_or(0, |rate| (u64::from(rate.get()) * BURST_MS).max(TOKENS_PER_EXPIRY))
    }

    /// Refills the bucket and returns the number of sessions that may expire now.
    pub(super) fn available(&mut self, now: MonoTime) -> usize {
        let Some(rate) = self.per_second else { return usize::MAX };
        self.bucket.refill(rate.get().into(), Millis(1), now);
        usize::try_from((self.capacity() - self.bucket.missing()) / TOKENS_PER_EXPIRY).unwrap_or(usize::MAX)
    }

    /// Consumes the tokens for one expiry that [`available`](Self::available) allowed.
    pub(super) fn take(&mut self) {
        self.bucket.take(TOKENS_PER_EXPIRY.min(self.capacity() - self.bucket.missing()));
    }

    /// Returns the time at which the next session may expire.
    pub(super) fn next(&self) -> MonoTime {
        let Some(rate) = self.per_second else { return MonoTime::ZERO };
        self.bucket
            .refilled_to(self.capacity() - TOKENS_PER_EXPIRY, rate.get().into())
            .max(self.bucket.filled_at())
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    /// Times of the first `count` expiries when polling every `step` ms.
    fn times(per_second: u32, step: u64, count: usize) -> Vec<u64> {
        let mut rate_limit = ExpiryRateLimiter::new(NonZeroU32::new(per_second), MonoTime::ZERO);
        let mut times = Vec::new();
        let mut now = 0;
        while times.len() < count {
            for _ in 0..rate_limit.available(MonoTime(now)) {
                rate_limit.take();
                times.push(now);
            }
            assert!(rate_limit.next() > MonoTime(now), "there is no room left");
            now += step;
        }
        times
    }

    #[test]
    fn the_rate_is_independent_of_the_polling_interval() {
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
    fn next_returns_the_time_of_the_next_permit() {
        let mut rate_limit = ExpiryRateLimiter::new(NonZeroU32::new(3), MonoTime(500));
        assert_eq!(rate_limit.available(MonoTime(500)), 1);
        rate_limit.take();
        assert_eq!(
            (rate_limit.next(), rate_limit.available(MonoTime(833)), rate_limit.available(MonoTime(834))),
            (MonoTime(834), 0, 1)
        );
    }

    #[test]
    fn without_a_limit_permits_are_always_available() {
        assert_eq!(ExpiryRateLimiter::new(None, MonoTime::ZERO).available(MonoTime::ZERO), usize::MAX);
        // The highest rate and the longest pause must not overflow.
        let mut rate_limit = ExpiryRateLimiter::new(Some(NonZeroU32::MAX), MonoTime::ZERO);
        assert_eq!(rate_limit.available(MonoTime::MAX) as u64, u64::from(u32::MAX) / 20);
    }
}
