//! The arithmetic of rate limits.

use crate::time::{Millis, MonoTime};

/// A token bucket that counts the tokens missing from it. Its owner decides how many may be missing, and so whether a request is
/// refused or leaves a debt.
///
/// ```
/// use ostler_types::time::{Millis, MonoTime};
/// use ostler_types::token_bucket::TokenBucket;
///
/// let mut bucket = TokenBucket::full_at(MonoTime(0));
/// bucket.take(10);
/// assert_eq!(bucket.refilled_to(4, 2), MonoTime(3));
/// bucket.refill(1, Millis(10), MonoTime(25));
/// assert_eq!((bucket.missing(), bucket.filled_at()), (8, MonoTime(20)));
/// ```
#[derive(Clone, Copy, Debug, Default)]
pub struct TokenBucket {
    missing: u64,
    filled_at: MonoTime,
}

impl TokenBucket {
    /// Returns a full bucket.
    pub fn full_at(now: MonoTime) -> TokenBucket {
        TokenBucket { missing: 0, filled_at: now }
    }

    /// Returns the number of missing tokens, as of the last refill.
    pub fn missing(&self) -> u64 {
        self.missing
    }

    /// Returns the time up to which tokens have been added.
    pub fn filled_at(&self) -> MonoTime {
        self.filled_at
    }

    /// Adds tokens at a rate of `count` per `interval`. Time that does not yet amount to a whole token is carried over.
    ///
    /// # Panics
    /// If `count` or `interval` is zero.
    #[inline]
    pub fn refill(&mut self, count: u64, interval: Millis, now: MonoTime) {
        let earned = now.since(self.filled_at).get().saturating_mul(count);
        self.missing = self.missing.saturating_sub(earned / interval.get());
        self.filled_at = self.filled_at.max(now) - Millis(earned % interval.get() / count);
    }

    /// Removes tokens.
    pub fn take(&mut self, tokens: u64) {
        self.missing = self.missing.saturating_add(tokens);
    }

    /// Returns the time at which only `missing` tokens are missing, at a rate of `per_ms`. It may be in the past.
    ///
    /// # Panics
    /// If `per_ms` is zero.
    pub fn refilled_to(&self, missing: u64, per_ms: u64) -> MonoTime {
        match self.missing.checked_sub(missing) {
            Some(excess) => self.filled_at.saturating_add(Millis(excess.div_ceil(per_ms))),
            None => self.filled_at.saturating_sub(Millis((missing - self.missing) / per_ms)),
        }
    }
}
