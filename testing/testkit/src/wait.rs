//! Waits for a condition by polling.

use std::fmt::Debug;
use std::time::{Duration, Instant};

/// Timeout for events that must happen. Only a bug makes a test reach it.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The result of one poll: `true`, `Some` or `Ok` ends the wait. An `Err` describes the state, for the message of a timeout.
pub trait Polled {
    type Value;

    fn into_result(self) -> Result<Self::Value, String>;
}

impl Polled for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).into_result()
    }
}

impl<T> Polled for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl<T, E: Debug> Polled for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|state| format!(": {state:#?}"))
    }
}

/// Polls until `poll` succeeds, and returns its value.
#[track_caller]
pub fn wait_for<P: Polled>(what: &str, mut poll: impl FnMut() -> P) -> P::Value {
    let started = Instant::now();
    loop {
        match poll().into_result() {
            Ok(value) => return value,
            Err(state) => std::thread::sleep(next_pause(started, what, &state)),
        }
    }
}

/// Returns the pause before the next poll. It grows with the wait, because polls take the CPU from the servers.
///
/// # Panics
/// After [`WAIT_TIMEOUT`].
#[track_caller]
pub fn next_pause(started: Instant, what: &str, state: &str) -> Duration {
    let waited = started.elapsed();
    assert!(waited < WAIT_TIMEOUT, "timed out waiting for {what}{state}");
    (waited / 20).clamp(Duration::from_millis(2), Duration::from_millis(100))
}
