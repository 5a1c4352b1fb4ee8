//! A time-limited cache for values that are expensive to compute and polled by many clients.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A value is cached for this multiple of its computation time, which limits recomputation to 1% of a core.
const COST_FACTOR: u32 = 100;
/// Upper limit for that lifetime, unless the cache's minimum lifetime is longer.
const MAX_LIFETIME: Duration = Duration::from_secs(10);

/// A single cached value that is recomputed on demand after it expires.
pub(crate) struct Cached<T> {
    /// Minimum lifetime of a value.
    min_lifetime: Duration,
    max_lifetime: Duration,
    entry: Mutex<Option<Entry<T>>>,
}

struct Entry<T> {
    until: Instant,
    value: Arc<T>,
}

impl<T> Cached<T> {
    pub(crate) fn new(min_lifetime: Duration) -> Cached<T> {
        Cached { min_lifetime, max_lifetime: MAX_LIFETIME.max(min_lifetime), entry: Mutex::new(None) }
    }

    /// Returns a cache for a cheap value that is slow only while a peer does not respond, when it must stay current.
    pub(crate) fn fixed(lifetime: Duration) -> Cached<T> {
        Cached { max_lifetime: lifetime, ..Cached::new(lifetime) }
    }

    /// Returns the cached value, recomputing it if it has expired. Concurrent callers wait for that computation.
    pub(crate) fn get(&self, compute: impl FnOnce() -> T) -> Arc<T> {
        let Ok(value) = self.try_get(|| Ok::<T, Infallible>(compute()));
        value
    }

    /// Like [`get`](Self::get). An error is not cached.
    pub(crate) fn try_get<E>(&self, compute: impl FnOnce() -> Result<T, E>) -> Result<Arc<T>, E> {
        let mut entry = self.entry.lock();
        let began = Instant::now();
        if let Some(Entry { until, value }) = &*entry
            && began < *until
        {
            return Ok(value.clone());
        }
        // Two values may not fit into memory.
        *entry = None;
        let value = Arc::new(compute()?);
        let now = Instant::now();
        *entry = Some(Entry { until: now + self.lifetime(now - began), value: value.clone() });
        Ok(value)
    }

    fn lifetime(&self, computation: Duration) -> Duration {
        (computation * COST_FACTOR).clamp(self.min_lifetime, self.max_lifetime)
    }

    /// Discards the cached value, so that a client sees its own write in the next response.
    pub(crate) fn invalidate(&self) {
        *self.entry.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_computed_once_until_it_is_invalidated() {
        let (fresh, mut entry) = (Cached::new(Duration::from_secs(3_600)), 0);
        let mut ask = |fresh: &Cached<i32>| {
            *fresh.get(|| {
                entry += 1;
                entry
            })
        };
        assert_eq!([ask(&fresh), ask(&fresh)], [1, 1]);
        fresh.invalidate();
        assert_eq!(ask(&fresh), 2);
    }

    #[test]
    fn a_timeout_does_not_prolong_a_fixed_lifetime() {
        let [second, timeout] = [1, 2].map(Duration::from_secs);
        assert_eq!(Cached::<()>::new(second).lifetime(timeout), MAX_LIFETIME);
        assert_eq!(Cached::<()>::fixed(second).lifetime(timeout), second);
    }
}
