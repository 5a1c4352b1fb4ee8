//! Schedules the checks that tell whether the peer of a link still replies.
//!
//! A check requests an acknowledgement of the frames in flight. Where frames keep coming, their senders perform the
//! checks and the request travels with them, so that neither server wakes up for it. A timer performs the others.

use std::time::Duration;

use tokio::time::Instant;

/// Interval of the checks.
const INTERVAL: Duration = Duration::from_millis(200);
/// While the peer replies, a sender may check this much earlier, and the timer waits this much longer for one.
const SLACK: Duration = Duration::from_millis(25);
/// A connection is stalled after this many checks without an expected reply. That leaves TCP time for its first
/// retransmission.
const STALL_CHECKS: u32 = 3;

#[derive(Default)]
pub(crate) struct ReplyChecks {
    /// The start of the current interval; `None` while the link carries nothing.
    since: Option<Instant>,
    /// Number of consecutive checks at which a reply was missing.
    unanswered: u32,
}

impl ReplyChecks {
    /// Starts the checks if they have stopped. Returns whether it did.
    pub fn start(&mut self, now: Instant) -> bool {
        let has_stopped = self.since.is_none();
        self.since.get_or_insert(now);
        has_stopped
    }

    pub fn stop(&mut self) {
        self.since = None;
    }

    pub fn is_due_for_sender(&self, now: Instant) -> bool {
        self.unanswered == 0 && self.since.is_some_and(|since| now + SLACK >= since + INTERVAL)
    }

    /// Returns the time at which the timer must check.
    pub fn deadline(&self) -> Option<Instant> {
        Some(self.since? + if self.unanswered == 0 { INTERVAL + SLACK } else { INTERVAL })
    }

    pub fn checked(&mut self, awaits_reply: bool, now: Instant) {
        self.since = Some(now);
        self.unanswered = self.unanswered.saturating_add(awaits_reply.into());
    }

    /// Records a reply, and returns whether it has changed the [deadline](Self::deadline).
    pub fn replied(&mut self) -> bool {
        std::mem::take(&mut self.unanswered) > 0
    }

    pub fn is_stalled(&self) -> bool {
        self.unanswered >= STALL_CHECKS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeats_carry_every_check_before_the_timer_is_due() {
        let (mut checks, start) = (ReplyChecks::default(), Instant::now());
        assert!(checks.deadline().is_none() && checks.start(start) && !checks.start(start));
        for (ms, is_check) in [(100, false), (199, true), (301, false), (402, true)] {
            let now = start + Duration::from_millis(ms);
            assert!(checks.deadline() > Some(now));
            assert_eq!(checks.is_due_for_sender(now), is_check, "{ms}");
            if is_check {
                checks.checked(true, now);
                assert!(checks.replied() && !checks.replied());
            }
        }
        checks.stop();
        assert!(checks.deadline().is_none());
    }

    #[test]
    fn a_link_is_stalled_two_intervals_after_an_unanswered_request_until_a_reply() {
        let (mut checks, start) = (ReplyChecks::default(), Instant::now());
        checks.checked(true, start);
        assert!(!checks.is_due_for_sender(start + INTERVAL), "senders must not shorten the wait");
        for intervals in 1..=2 {
            assert!(!checks.is_stalled());
            assert_eq!(checks.deadline(), Some(start + intervals * INTERVAL));
            checks.checked(true, start + intervals * INTERVAL);
        }
        assert!(checks.is_stalled() && checks.replied() && !checks.is_stalled());
    }
}
