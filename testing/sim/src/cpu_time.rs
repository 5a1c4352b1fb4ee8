//! Measures the processor time of a run for reports. The simulation does not depend on it.

use std::time::{Duration, Instant};

/// Calls `run` and returns this thread's processor time, or the elapsed time if the system does not report that.
pub(crate) fn measured<T>(run: impl FnOnce() -> T) -> (T, Duration) {
    let (began, busy) = (Instant::now(), processor_time());
    let result = run();
    let took = match (busy, processor_time()) {
        (Some(before), Some(after)) => after.saturating_sub(before),
        _ => began.elapsed(),
    };
    (result, took)
}

/// Returns this thread's processor time, if the system reports it. Unlike elapsed time it ignores other load.
fn processor_time() -> Option<Duration> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    text.split_whitespace().next()?.parse().ok().map(Duration::from_nanos)
}
