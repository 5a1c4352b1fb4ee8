//! A request of the Rust client fails without a server's response only if its connection or session was just lost, or
//! its program has closed the session (`docs/reference/client.md`, "When the connection ends", "Exactly once").

use std::collections::BTreeMap;

use ostler_client::{Error, LossCause, State};

use super::{CheckResult, violation};
use crate::Micros;
use crate::program::ProgramRequest;

/// Maximum number of connections on which a request is sent.
pub(super) const MOST_SENDS: u64 = 8;

/// The state of a client's connection, as the client reports it. Requests fail in the same iteration in which the
/// connection ends.
#[derive(Debug)]
struct Connection {
    /// Whether the client queries the outcomes of writes in doubt.
    asks: bool,
    /// Number of connections lost.
    losses: u64,
    /// Whether the client is disconnected after a loss.
    is_lost: bool,
    /// Time of the last loss.
    lost: Option<Micros>,
    /// Time at which the last session ended.
    ended: Option<Micros>,
    /// Set once the program closes the session.
    closes: bool,
    /// No session will follow.
    is_over: bool,
}

#[derive(Debug, Default)]
pub(crate) struct ClientLosses {
    connections: BTreeMap<usize, Connection>,
}

impl ClientLosses {
    /// Records the start of a new client, and whether it queries the outcomes of its writes.
    pub(crate) fn begins(&mut self, client: usize, asks: bool) {
        let connection = Connection {
            asks,
            losses: 0,
            is_lost: false,
            lost: None,
            ended: None,
            closes: false,
            is_over: false,
        };
        self.connections.insert(client, connection);
    }

    /// Records that a program closes its session.
    pub(crate) fn closes(&mut self, client: usize) {
        self.connections.entry(client).and_modify(|connection| connection.closes = true);
    }

    /// Records a state that a client publishes, possibly its final one.
    pub(crate) fn told(&mut self, client: usize, state: State, has_left: bool, now: Micros) {
        let Some(connection) = self.connections.get_mut(&client) else { return };
        connection.is_over |= has_left;
        // A client stays disconnected until it reports another state. It reports `Disconnected` again after each failed
        // attempt.
        let was_lost = std::mem::replace(&mut connection.is_lost, state == State::Disconnected);
        match state {
            State::Connecting | State::Connected | State::ConnectedReadOnly => {}
            State::Disconnected if was_lost => {}
            State::Disconnected => {
                connection.losses += 1;
                connection.lost = Some(now);
            }
            State::Expired | State::AuthFailed | State::Closed => {
                (connection.lost, connection.ended) = (Some(now), Some(now));
            }
        }
    }

    /// Returns whether a client has reported its final state.
    pub(crate) fn is_over(&self, client: usize) -> bool {
        self.connections.get(&client).is_some_and(|connection| connection.is_over)
    }

    /// Checks the error of a request. `losses` connections were lost since it was submitted.
    pub(crate) fn failed(
        &self,
        client: usize,
        asked: &ProgramRequest,
        error: &Error,
        losses: u64,
        now: Micros,
    ) -> CheckResult {
        let Some(connection) = self.connections.get(&client) else { return Ok(()) };
        let (was_lost, has_ended) = (connection.lost == Some(now), connection.ended == Some(now));
        let is_read = matches!(asked, ProgramRequest::Read(_));
        let has_reason = match error {
            // Its reply was lost, and a later write may have overtaken it.
            Error::OutcomeUnknown { .. } if is_read => losses > 0,
            // A client that queries outcomes knows that of every write, as long as a server is reachable.
            Error::OutcomeUnknown { .. } => {
                if connection.asks {
                    has_ended
                } else {
                    was_lost
                }
            }
            Error::NotSent { cause: LossCause::ClosedHere, .. } if connection.closes => true,
            Error::NotSent { cause: LossCause::NotConnected, .. } => {
                matches!(asked, ProgramRequest::Close { .. }) && has_ended
            }
            Error::NotSent { .. } if is_read => losses >= MOST_SENDS,
            // Writes also fail if they follow one that has lost this many connections.
            Error::NotSent { .. } if connection.asks => connection.losses >= MOST_SENDS,
            Error::NotSent { .. } => was_lost,
            Error::SessionEnded(_) if connection.is_over => true,
            // Reads carry over to the next session, as do requests made between two sessions. A fenced write belongs to
            // its own session.
            Error::SessionEnded(_) => match asked {
                ProgramRequest::Read(_) => false,
                ProgramRequest::FencedWrite(_) => connection.ended.is_some(),
                ProgramRequest::Write(_) | ProgramRequest::Delete { .. } | ProgramRequest::Close { .. } => {
                    has_ended
                }
            },
            // Other errors come from a server, or are about the request itself.
            _ => true,
        };
        if has_reason {
            return Ok(());
        }
        violation!(
            ClientAnswers,
            "client {client} is notified of {asked:?} at {now}: {error}, and is {connection:?}"
        )
    }
}
