//! Keeps metrics of the tree available during a long command.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The longest wait for long commands. Scrapes have timeouts, and `mntr` shares its thread with the words that probes use.
const MAX_WAIT: Duration = Duration::from_millis(100);

/// The last value that could be read.
#[derive(Default)]
pub(super) struct Latest<T>(Mutex<T>);

impl<T: Clone> Latest<T> {
    /// Returns the value that `read` finds before the deadline that it is given, or else the previous one.
    pub(super) fn get(&self, read: impl FnOnce(Option<Instant>) -> Option<T>) -> T {
        let current = read(Some(Instant::now() + MAX_WAIT));
        let mut latest = self.0.lock();
        if let Some(current) = current {
            *latest = current;
        }
        latest.clone()
    }
}
