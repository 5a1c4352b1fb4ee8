//! Bounds the time for which a connection's writes wait for their tenant's rate.
//!
//! The bound applies to a whole backlog and not to each write, because a backlog delays pings and keeps the session of a frozen
//! client alive.

use ostler_types::time::{Millis, MonoTime};

/// A write waits for its tenant's rate for at most this long, and an eighth of the session timeout. A ping may wait behind two such
/// backlogs and their refusals, and kazoo reconnects after a third of the timeout.
const MAX_WAIT_MS: Millis = Millis(2_000);
/// A backlog has ended if no write was above the rate for this long.
const GAP_MS: Millis = Millis(100);

/// A period in which a connection's pipelined writes are above the rate.
#[derive(Clone, Copy, Debug)]
pub struct Backlog {
    /// Writes that cannot proceed by then are refused.
    pub deadline: MonoTime,
    end: MonoTime,
}

impl Backlog {
    /// Returns the backlog of a write that is metered now: the connection's `latest`, or a new one.
    pub fn of_write(latest: Option<Backlog>, timeout: Millis, received: MonoTime, now: MonoTime) -> Backlog {
        let new = Backlog { deadline: received + MAX_WAIT_MS.min(timeout / 8), end: now };
        latest.filter(|it| now <= it.end + GAP_MS).unwrap_or(new)
    }

    /// Whether the backlog has reached its deadline.
    pub fn is_overdue(&self) -> bool {
        self.end >= self.deadline
    }

    pub fn extend_to(&mut self, end: MonoTime) {
        self.end = self.end.max(end);
    }

    /// Keeps the backlog from ending during a wait for another reason.
    pub fn extend_over_wait(&mut self, since: MonoTime, now: MonoTime) {
        if since <= self.end + GAP_MS {
            self.extend_to(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_extends_only_a_backlog_that_has_not_ended() {
        let deadlines = [100, 101].map(|since| {
            let mut backlog = Backlog::of_write(None, Millis(4_000), MonoTime(0), MonoTime(0));
            backlog.extend_over_wait(MonoTime(since), MonoTime(1_000));
            Backlog::of_write(Some(backlog), Millis(4_000), MonoTime(1_000), MonoTime(1_000)).deadline
        });
        assert_eq!(deadlines, [500, 1_500].map(MonoTime));
    }
}
