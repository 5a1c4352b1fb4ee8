//! The Rust client reports its session as expired when a server has reported that, or when no server is reachable and
//! the session timeout has passed. Unless the client is stalled, it does so before any other client can observe the
//! expiry (`docs/reference/client.md`, "Expiry by the client's own clock").

use std::collections::{BTreeMap, BTreeSet};

use ostler_client::{EndCause, SessionEnd};
use ostler_types::SessionId;

use super::{CheckResult, violation};
use crate::Micros;

/// Tolerance for clock drift, including injected changes of rate.
const SLACK_PERCENT: u64 = 2;
/// Longest interval at which a program polls its clock.
const POLL_US: Micros = 100_000;

#[derive(Debug, Default)]
pub(crate) struct ClientExpiry {
    /// For each session, the send time of the last request that got a response.
    heard: BTreeMap<SessionId, Micros>,
    /// Sessions that a server has reported as expired.
    refused: BTreeSet<SessionId>,
    /// The session that each client considers alive, and its timeout.
    current_session: BTreeMap<usize, (SessionId, Micros)>,
    pub(crate) checks: u64,
}

impl ClientExpiry {
    /// Records the response to a request that was sent at `at`.
    pub(crate) fn heard(&mut self, session: SessionId, at: Micros) {
        let last = self.heard.entry(session).or_insert(at);
        *last = at.max(*last);
    }

    /// Records that a server has reported the session as expired.
    pub(crate) fn refused(&mut self, session: SessionId) {
        self.refused.insert(session);
    }

    /// Records a client's current session and timeout, if it has one.
    pub(crate) fn current_session(&mut self, client: usize, session: Option<(SessionId, Micros)>) {
        match session {
            Some(session) => drop(self.current_session.insert(client, session)),
            None => drop(self.current_session.remove(&client)),
        }
    }

    /// Returns the session that a client considers alive.
    pub(crate) fn session_of(&self, client: usize) -> Option<SessionId> {
        self.current_session.get(&client).map(|&(session, _)| session)
    }

    /// Checks the cause that a client reports for the end of its session.
    pub(crate) fn told(&mut self, client: usize, end: &SessionEnd, now: Micros) -> CheckResult {
        let Some(session) = end.session else { return Ok(()) };
        match end.cause {
            EndCause::ExpiredAtServer if !self.refused.contains(&session.id) => {
                violation!(
                    ClientExpiry,
                    "client {client} claims that a server reported {} as expired, but none did",
                    session.id
                )
            }
            EndCause::ExpiredByClock => {
                self.checks += 1;
                let silent = now - self.heard.get(&session.id).copied().unwrap_or(0);
                let timeout = session.timeout.as_micros() as Micros;
                if silent + timeout * SLACK_PERCENT / 100 >= timeout {
                    return Ok(());
                }
                violation!(
                    ClientExpiry,
                    "client {client} abandons session {} (timeout {} ms) only {} ms after its last contact",
                    session.id,
                    timeout / 1_000,
                    silent / 1_000
                )
            }
            EndCause::ExpiredAtServer | EndCause::AuthFailed | EndCause::Closed => Ok(()),
        }
    }

    /// Checks a client that is idle after an iteration. `ended` gives the time from which it could know that a session
    /// had expired.
    pub(crate) fn waits(
        &self,
        client: usize,
        now: Micros,
        ended: impl FnOnce(SessionId) -> Option<Micros>,
    ) -> CheckResult {
        let Some(&(session, timeout)) = self.current_session.get(&client) else { return Ok(()) };
        match ended(session) {
            Some(at) if now > at + POLL_US + timeout * SLACK_PERCENT / 100 => violation!(
                ClientExpiry,
                "client {client} still uses session {session}, which expired {} ms ago",
                (now - at) / 1_000
            ),
            _ => Ok(()),
        }
    }
}
