//! Keeps metrics of the tree available during a long command.

use std::time::Duration;

use parking_lot::Mutex;

use crate::state_reader::{StateReader, TimedReader};

/// The longest wait for long commands. Scrapes have timeouts, and `mntr` shares its thread with the words that probes use.
const MAX_WAIT: Duration = Duration::from_millis(100);

/// The last value that could be read.
#[derive(Default)]
pub(super) struct Latest<T>(Mutex<T>);

impl<T: Clone> Latest<T> {
    /// Returns the value that `read` finds in time, or else the previous one.
    pub(super) fn get(&self, state: &StateReader, read: impl FnOnce(&TimedReader<'_>) -> Option<T>) -> T {
        let current = read(&state.within(MAX_WAIT));
        let mut latest = self.0.lock();
        if let Some(current) = current {
            *latest = current;
        }
        latest.clone()
    }
}
