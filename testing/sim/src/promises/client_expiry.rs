//! The Rust client says that its session has expired when a server has said so, or when no server can be asked and the
//! session's time is over; and it says so before anybody can see the session gone, unless it stands still
//! (`docs/manual/client.md`, "Expiry by the client's own clock").

use std::collections::{BTreeMap, BTreeSet};

use ostler_client::{EndCause, SessionEnd};
use ostler_types::SessionId;

use super::{Verdict, broken};
use crate::Micros;

/// Clocks differ by this much, and some of them change their speed.
const SLACK_PERCENT: u64 = 2;
/// A program looks at its clock at least this often.
const LOOK_US: Micros = 100_000;

#[derive(Debug, Default)]
pub(crate) struct ClientExpiry {
    /// When the last request of a session was sent that has been answered.
    heard: BTreeMap<SessionId, Micros>,
    /// Sessions that a server has called expired.
    refused: BTreeSet<SessionId>,
    /// In which session each client believes to be, and its timeout.
    believes: BTreeMap<usize, (SessionId, Micros)>,
    pub(crate) judged: u64,
}

impl ClientExpiry {
    /// The answer has arrived to a request that was sent at `at`.
    pub(crate) fn heard(&mut self, session: SessionId, at: Micros) {
        let last = self.heard.entry(session).or_insert(at);
        *last = at.max(*last);
    }

    /// A server says that there is no such session.
    pub(crate) fn refused(&mut self, session: SessionId) {
        self.refused.insert(session);
    }

    /// A client has this session, of this timeout, or none.
    pub(crate) fn believes(&mut self, client: usize, session: Option<(SessionId, Micros)>) {
        match session {
            Some(session) => drop(self.believes.insert(client, session)),
            None => drop(self.believes.remove(&client)),
        }
    }

    /// In which session a client believes to be.
    pub(crate) fn session_of(&self, client: usize) -> Option<SessionId> {
        self.believes.get(&client).map(|&(session, _)| session)
    }

    /// A client that had a session says how it ended.
    pub(crate) fn told(&mut self, client: usize, end: &SessionEnd, now: Micros) -> Verdict {
        let Some(session) = end.session else { return Ok(()) };
        match end.cause {
            EndCause::ExpiredAtServer if !self.refused.contains(&session.id) => {
                broken!(
                    ClientExpiry,
                    "client {client} says that a server called {} expired: none did",
                    session.id
                )
            }
            EndCause::ExpiredByClock => {
                self.judged += 1;
                let silent = now - self.heard.get(&session.id).copied().unwrap_or(0);
                let timeout = session.timeout.as_micros() as Micros;
                if silent + timeout * SLACK_PERCENT / 100 >= timeout {
                    return Ok(());
                }
                broken!(
                    ClientExpiry,
                    "client {client} gives session {} of {} ms up {} ms after it was heard",
                    session.id,
                    timeout / 1_000,
                    silent / 1_000
                )
            }
            EndCause::ExpiredAtServer | EndCause::AuthFailed | EndCause::Closed => Ok(()),
        }
    }

    /// A client that has had a turn waits. `ended` says since when it could know that a session expired at the servers.
    pub(crate) fn waits(
        &self,
        client: usize,
        now: Micros,
        ended: impl FnOnce(SessionId) -> Option<Micros>,
    ) -> Verdict {
        let Some(&(session, timeout)) = self.believes.get(&client) else { return Ok(()) };
        match ended(session) {
            Some(at) if now > at + LOOK_US + timeout * SLACK_PERCENT / 100 => broken!(
                ClientExpiry,
                "client {client} believes in session {session}, which expired {} ms ago",
                (now - at) / 1_000
            ),
            _ => Ok(()),
        }
    }
}
