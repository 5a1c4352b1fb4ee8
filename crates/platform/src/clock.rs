//! The server's clocks.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::time::ClockId;

use ostler_types::time::MonoTime;

#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::Boottime;
/// On macOS this clock also runs while the machine sleeps.
#[cfg(not(target_os = "linux"))]
const CLOCK: ClockId = ClockId::Monotonic;

/// Returns the time since boot, including suspends, so that a suspend does not extend sessions. Linux's monotonic clock
/// stops during a suspend.
pub fn now() -> MonoTime {
    MonoTime(now_us() / 1_000)
}

/// Like [`now`], in microseconds.
pub fn now_us() -> u64 {
    read_us(CLOCK)
}

fn read_us(clock: ClockId) -> u64 {
    let time = rustix::time::clock_gettime(clock);
    time.tv_sec as u64 * 1_000_000 + time.tv_nsec as u64 / 1_000
}

/// Unix milliseconds; 0 for a clock set before 1970.
pub fn wall_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}

/// Returns the time from `now` until `deadline`, or zero if it has passed.
pub fn until(deadline: MonoTime, now: MonoTime) -> Duration {
    deadline.since(now).to_duration()
}
