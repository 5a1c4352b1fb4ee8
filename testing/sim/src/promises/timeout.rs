//! No session expires within its timeout of the client's last answered request, counted from when the client sent it (invariant 8e).
//!
//! This checker sees only the requests and replies of clients, and the moment at which the first server applies an expiry.

use std::collections::BTreeMap;

use ostler_types::SessionId;

use super::{CheckResult, violation};
use crate::Micros;
use crate::faults::FASTEST_PPB;

#[derive(Debug, Default)]
pub(crate) struct Timeout {
    /// The send time of each session's newest answered request.
    answered: BTreeMap<SessionId, Micros>,
    /// The time of each expiry, and the timeout that the client had last asked for.
    expired: BTreeMap<SessionId, (Micros, u32)>,
    pub(crate) checks: u64,
}

impl Timeout {
    /// Checks a reply, also to a handshake or a ping. It may arrive after the expiry.
    pub(crate) fn answered(&mut self, session: SessionId, sent: Micros) -> CheckResult {
        let newest = self.answered.entry(session).or_default();
        *newest = sent.max(*newest);
        self.check(session)
    }

    pub(crate) fn expired(&mut self, session: SessionId, timeout_ms: u32, now: Micros) -> CheckResult {
        self.expired.insert(session, (now, timeout_ms));
        self.check(session)
    }

    fn check(&mut self, session: SessionId) -> CheckResult {
        let (Some(&sent), Some(&(at, timeout_ms))) =
            (self.answered.get(&session), self.expired.get(&session))
        else {
            return Ok(());
        };
        self.checks += 1;
        let timeout = Micros::from(timeout_ms) * 1_000;
        // Two servers measure the timeout, on clocks that drift and count whole milliseconds.
        let clock_error = 2 * (timeout * FASTEST_PPB / 1_000_000_000 + 1_000);
        if at + clock_error < sent + timeout {
            return violation!(
                Timeout,
                "session {session} of {timeout_ms} ms expired at {} ms, but a request that was sent at {} ms is answered",
                at / 1_000,
                sent / 1_000
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_counts_whether_its_reply_precedes_or_follows_the_expiry() {
        for (sent, is_valid) in [(4_000_000, true), (4_100_000, false), (10_500_000, false)] {
            let (mut before, mut after) = (Timeout::default(), Timeout::default());
            before.answered(SessionId(1), sent).unwrap();
            assert_eq!(before.expired(SessionId(1), 6_000, 10_000_000).is_ok(), is_valid);
            after.expired(SessionId(1), 6_000, 10_000_000).unwrap();
            assert_eq!(after.answered(SessionId(1), sent).is_ok(), is_valid);
        }
    }
}
