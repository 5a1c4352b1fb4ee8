//! Values that many ask for again and again, made once for all of them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A value may take this share of a core: it is kept for a hundred times as long as it took to make.
const SHARE: u32 = 100;
/// But no longer than this, unless more was asked for.
const LONGEST: Duration = Duration::from_secs(10);

/// See the module's documentation.
pub(super) struct Fresh<T> {
    /// How long a value is kept at least.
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

    /// The value, or a new one if it is too old. Others who ask meanwhile wait for that one.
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

    /// Something has changed that the one who has changed it wants to see.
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
