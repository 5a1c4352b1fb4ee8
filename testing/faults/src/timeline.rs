//! The timestamped event log of a run, and the clock for all histories.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Prints each event to standard error and keeps it for the report. Clones share their state.
#[derive(Clone, Debug)]
pub struct Timeline {
    started: Instant,
    said: Arc<Mutex<Vec<String>>>,
}

impl Timeline {
    /// Starts its clock.
    pub fn start() -> Timeline {
        Timeline { started: Instant::now(), said: Arc::default() }
    }

    /// Returns the nanoseconds since the start, the time base of all histories.
    pub fn now(&self) -> u64 {
        // Overflows after 584 years.
        self.started.elapsed().as_nanos() as u64
    }

    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Logs an event.
    pub fn record(&self, what: impl AsRef<str>) {
        let line = format!("{:>9.3} {}", self.started.elapsed().as_secs_f64(), what.as_ref());
        eprintln!("{line}");
        self.said.lock().expect("lock poisoned").push(line);
    }

    /// Returns all logged events.
    pub fn lines(&self) -> Vec<String> {
        self.said.lock().expect("lock poisoned").clone()
    }
}
