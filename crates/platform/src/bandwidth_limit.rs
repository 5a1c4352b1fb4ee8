//! Limits the bandwidth of snapshot transfers.

use std::num::NonZeroU64;
use std::time::{Duration, Instant};

/// Maximum idle time that a sender may make up for with a burst.
const BURST: Duration = Duration::from_millis(50);

/// A bandwidth limit, shared by any number of transfers.
pub struct BandwidthLimit {
    /// `None` is no limit.
    bytes_per_second: Option<NonZeroU64>,
    next: Instant,
}

impl BandwidthLimit {
    pub fn new(bytes_per_second: Option<NonZeroU64>) -> BandwidthLimit {
        BandwidthLimit { bytes_per_second, next: Instant::now() }
    }

    /// Returns the limit; `None` is no limit.
    pub fn bytes_per_second(&self) -> Option<NonZeroU64> {
        self.bytes_per_second
    }

    /// Reserves bandwidth for `bytes`, and returns the time at which they may be sent.
    pub fn reserve(&mut self, bytes: u64, now: Instant) -> Instant {
        let Some(rate) = self.bytes_per_second else { return now };
        let at = self.next.max(now.checked_sub(BURST).unwrap_or(now));
        self.next = at + Duration::from_secs_f64(bytes as f64 / rate.get() as f64);
        at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_holds_over_any_time_and_a_pause_is_not_made_up_for() {
        let mut pace = BandwidthLimit::new(NonZeroU64::new(1_000));
        let start = Instant::now();
        let seconds = |at: Instant| at.saturating_duration_since(start).as_secs_f64().round();
        let first = pace.reserve(1_000, start);
        assert_eq!(seconds(first), 0.0);
        for n in 1..10 {
            assert_eq!(seconds(pace.reserve(1_000, start)), f64::from(n));
        }
        let later = start + Duration::from_secs(100);
        assert!(pace.reserve(1_000, later) <= later);
        assert_eq!(seconds(pace.reserve(1_000, later)), 101.0);
    }
}
