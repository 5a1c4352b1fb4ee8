//! A request of the Rust client fails without a server's answer only for a good reason: its connection, or its
//! session, was lost just now, or its program has ended it (`docs/manual/client.md`, "When the connection ends", "Exactly once").

use std::collections::BTreeMap;

use ostler_client::{Error, LossCause, State};

use super::{Verdict, broken};
use crate::Micros;
use crate::program::Asked;

/// A request is sent on so many connections at most.
const MOST_SENDS: u64 = 8;

/// The state of a client's connection, as the client reports it. Callers are answered in the turn in which the
/// connection ends.
#[derive(Debug)]
struct Connection {
    /// The client asks for the outcome of writes whose answers were lost.
    asks: bool,
    /// How often it was made.
    connections: u64,
    /// Whether it is there.
    is_there: bool,
    /// How often it was lost.
    losses: u64,
    /// Whether it is.
    is_lost: bool,
    /// When it was lost last.
    lost: Option<Micros>,
    /// When the last session ended.
    ended: Option<Micros>,
    /// The program ends the session.
    closes: bool,
    /// No session will follow.
    is_over: bool,
}

#[derive(Debug, Default)]
pub(crate) struct ClientLosses {
    connections: BTreeMap<usize, Connection>,
}

impl ClientLosses {
    /// A program begins, perhaps anew, with a client that asks for the outcome of its writes, or does not.
    pub(crate) fn begins(&mut self, client: usize, asks: bool) {
        let connection = Connection {
            asks,
            connections: 0,
            is_there: false,
            losses: 0,
            is_lost: false,
            lost: None,
            ended: None,
            closes: false,
            is_over: false,
        };
        self.connections.insert(client, connection);
    }

    /// A program ends its session.
    pub(crate) fn closes(&mut self, client: usize) {
        self.connections.entry(client).and_modify(|connection| connection.closes = true);
    }

    /// A client publishes its state, perhaps for good.
    pub(crate) fn told(&mut self, client: usize, state: State, has_left: bool, now: Micros) {
        let Some(connection) = self.connections.get_mut(&client) else { return };
        connection.is_over |= has_left;
        // A client stays disconnected until it reports another state. It reports `Disconnected` again after each failed
        // attempt.
        let was_lost = std::mem::replace(&mut connection.is_lost, state == State::Disconnected);
        let is_there = matches!(state, State::Connected | State::ConnectedReadOnly);
        let was_there = std::mem::replace(&mut connection.is_there, is_there);
        connection.connections += u64::from(is_there && !was_there);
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

    /// How many connections a client has had.
    pub(crate) fn connections(&self, client: usize) -> u64 {
        self.connections.get(&client).map_or(0, |connection| connection.connections)
    }

    /// Whether a client has said that nothing more will come of it.
    pub(crate) fn is_over(&self, client: usize) -> bool {
        self.connections.get(&client).is_some_and(|connection| connection.is_over)
    }

    /// A request has failed, and since it was submitted so many connections were lost.
    pub(crate) fn failed(
        &self,
        client: usize,
        asked: &Asked,
        error: &Error,
        losses: u64,
        now: Micros,
    ) -> Verdict {
        let Some(connection) = self.connections.get(&client) else { return Ok(()) };
        let (was_lost, has_ended) = (connection.lost == Some(now), connection.ended == Some(now));
        let is_read = matches!(asked, Asked::Read(_));
        let has_reason = match error {
            // Its reply was lost, and a later write may have overtaken it.
            Error::OutcomeUnknown { .. } if is_read => losses > 0,
            // A client that asks knows the outcome of every write, as long as a server can be asked.
            Error::OutcomeUnknown { .. } => {
                if connection.asks {
                    has_ended
                } else {
                    was_lost
                }
            }
            Error::NotSent { cause: LossCause::ClosedHere, .. } if connection.closes => true,
            Error::NotSent { cause: LossCause::NotConnected, .. } => {
                matches!(asked, Asked::Close { .. }) && has_ended
            }
            Error::NotSent { .. } if is_read => losses >= MOST_SENDS,
            // So are writes behind one that has lost so many connections.
            Error::NotSent { .. } if connection.asks => connection.losses >= MOST_SENDS,
            Error::NotSent { .. } => was_lost,
            Error::SessionEnded(_) if connection.is_over => true,
            // Reads go to the next session, and so do requests that are made between two sessions. A fenced write
            // belongs to its own session.
            Error::SessionEnded(_) => match asked {
                Asked::Read(_) => false,
                Asked::FencedWrite(_) => connection.ended.is_some(),
                Asked::Write(_) | Asked::Delete { .. } | Asked::Close { .. } => has_ended,
            },
            // Other errors come from a server, or are about the request itself.
            _ => true,
        };
        if has_reason {
            return Ok(());
        }
        broken!(
            ClientAnswers,
            "client {client} is told of {asked:?} at {now}: {error}, and is {connection:?}"
        )
    }
}
