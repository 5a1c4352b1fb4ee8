//! The timestamped event log of a run, and the clock for all histories.

use std::time::{Duration, Instant};

/// Prints each event to standard error. Clones share their clock.
#[derive(Clone, Debug)]
pub struct Timeline {
    started: Instant,
}

impl Timeline {
    /// Starts its clock.
    pub fn start() -> Timeline {
        Timeline { started: Instant::now() }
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
        eprintln!("{:>9.3} {}", self.started.elapsed().as_secs_f64(), what.as_ref());
    }
}
