//! A time-limited cache for values that are expensive to compute and polled by many clients.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A value is cached for this multiple of its computation time, which limits recomputation to 1% of a core.
const SHARE: u32 = 100;
/// Upper limit for that lifetime, unless the cache's minimum lifetime is longer.
const LONGEST: Duration = Duration::from_secs(10);

/// A single cached value that is recomputed on demand after it expires.
pub(super) struct Fresh<T> {
    /// Minimum lifetime of a value.
    least: Duration,
    made: Mutex<Option<Made<T>>>,
}

struct Made<T> {
    until: Instant,
    value: Arc<T>,
}

impl<T> Fresh<T> {
    pub(super) fn new(least: Duration) -> Fresh<T> {
        Fresh { least, made: Mutex::new(None) }
    }

    /// Returns the cached value, recomputing it if it has expired. Concurrent callers wait for that computation.
    pub(super) fn get(&self, make: impl FnOnce() -> T) -> Arc<T> {
        let mut made = self.made.lock();
        let began = Instant::now();
        if let Some(Made { until, value }) = &*made
            && began < *until
        {
            return value.clone();
        }
        let value = Arc::new(make());
        let now = Instant::now();
        let keep = ((now - began) * SHARE).min(LONGEST).max(self.least);
        *made = Some(Made { until: now + keep, value: value.clone() });
        value
    }

    /// Discards the cached value, so that a client sees its own write in the next response.
    pub(super) fn forget(&self) {
        *self.made.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_made_once_for_all_who_ask_until_it_is_forgotten() {
        let (fresh, mut made) = (Fresh::new(Duration::from_secs(3_600)), 0);
        let mut ask = |fresh: &Fresh<i32>| {
            *fresh.get(|| {
                made += 1;
                made
            })
        };
        assert_eq!([ask(&fresh), ask(&fresh)], [1, 1]);
        fresh.forget();
        assert_eq!(ask(&fresh), 2);
    }
}
