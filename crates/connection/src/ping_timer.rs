//! Decides when a client pings, and when it gives up a silent connection. Shared with `ostler-client`; not a stable interface.

use std::ops::Add;
use std::time::Duration;

/// The times of a connection's last traffic, on the clock `T`. Each `timeout` is that of the session.
#[derive(Debug)]
pub struct PingTimer<T> {
    last_sent: T,
    last_received: T,
    /// When a ping was sent, if it has had no answer.
    unanswered_ping: Option<T>,
}

impl<T: Copy + Ord + Add<Duration, Output = T>> PingTimer<T> {
    pub fn new(now: T) -> Self {
        PingTimer { last_sent: now, last_received: now, unanswered_ping: None }
    }

    pub fn sent(&mut self, now: T) {
        self.last_sent = now;
    }

    /// Records input that counts as the answer to a ping.
    pub fn received(&mut self, now: T) {
        (self.last_received, self.unanswered_ping) = (now, None);
    }

    /// Records a part of a reply, which also shows that the server is alive.
    pub fn receiving(&mut self, now: T) {
        self.last_received = now;
    }

    pub fn last_received(&self) -> T {
        self.last_received
    }

    pub fn awaits_answer(&self) -> bool {
        self.unanswered_ping.is_some()
    }

    /// Returns the time of the next ping; `None` while one is unanswered.
    pub fn ping_at(&self, timeout: Duration) -> Option<T> {
        self.unanswered_ping.is_none().then_some(self.last_sent.min(self.last_received) + timeout / 3)
    }

    /// Returns whether the caller must send a ping now.
    pub fn take_due(&mut self, timeout: Duration, now: T) -> bool {
        let is_due = self.ping_at(timeout).is_some_and(|at| now >= at);
        if is_due {
            self.unanswered_ping = Some(now);
        }
        is_due
    }

    /// Returns the read deadline. A ping gets time for its reply even if this process was stalled.
    pub fn silent_at(&self, timeout: Duration) -> T {
        let silent_at = self.last_received + timeout * 2 / 3;
        self.unanswered_ping.map_or(silent_at, |sent| silent_at.max(sent + timeout / 3))
    }
}
