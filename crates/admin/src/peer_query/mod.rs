//! Queries to the other servers of the ensemble. Each server reports its own data, and the server that received the
//! HTTP request merges the replies.

mod messages;

use std::fmt;
use std::time::Duration;

use ostler_peers::{AskError, Asked};
use ostler_types::ServerId;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) use self::messages::{Cursor, Disconnect, Offer, PeerQuery, PlacementRequest, Question};
use crate::handle::ServerHandle;

/// Timeout for a peer's reply. It is below the handshake's 2 s, so that a frozen peer fails with [`AskError::Late`].
const QUERY_TIMEOUT: Duration = Duration::from_millis(1_800);

/// The reply of a server that no longer reads its state.
pub(crate) const STOPPING: &[u8] = br#""stopping""#;
pub(crate) const NO_MEMORY: &[u8] = br#""no_memory""#;

/// The reason for a missing reply.
#[derive(Debug)]
pub(crate) enum Failure {
    Unsupported,
    Stopping,
    NoMemory,
    Ask(AskError),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Unsupported => f.write_str("its release does not support this request"),
            Failure::Stopping => f.write_str("it is stopping"),
            Failure::NoMemory => f.write_str("it has not enough memory for this request"),
            Failure::Ask(error) => error.fmt(f),
        }
    }
}

/// A server that did not reply, with the error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct NoAnswer {
    pub(crate) server: i64,
    pub(crate) error: String,
}

/// The replies of all servers, this server's first.
pub(crate) struct Replies<T> {
    pub(crate) answers: Vec<T>,
    pub(crate) no_answer: Vec<NoAnswer>,
}

/// Sends a query to all other servers concurrently, and returns their replies after `own`.
pub(crate) fn query_all<T: DeserializeOwned>(server: &ServerHandle, query: &PeerQuery, own: T) -> Replies<T> {
    let mut replies = Replies { answers: vec![own], no_answer: Vec::new() };
    for (server, answer) in query_each(server, &others(server), query) {
        match answer {
            Ok(answer) => replies.answers.push(answer),
            Err(failure) => replies.no_answer.push(NoAnswer { server, error: failure.to_string() }),
        }
    }
    replies
}

/// Returns the other members.
pub(crate) fn others(server: &ServerHandle) -> Vec<ServerId> {
    let (me, membership) = (server.recorder.server(), server.state.membership());
    membership.by_id(&membership.members).into_keys().filter(|&id| id != me).collect()
}

/// Sends a query to these servers concurrently, and waits for their replies.
pub(crate) fn query_each<T: DeserializeOwned>(
    server: &ServerHandle,
    servers: &[ServerId],
    query: &PeerQuery,
) -> Vec<(i64, Result<T, Failure>)> {
    query_within(server, servers, query, QUERY_TIMEOUT)
}

pub(crate) fn query_within<T: DeserializeOwned>(
    server: &ServerHandle,
    servers: &[ServerId],
    query: &PeerQuery,
    time_limit: Duration,
) -> Vec<(i64, Result<T, Failure>)> {
    let reply = |asked: Asked| match &asked.wait().map_err(Failure::Ask)?[..] {
        STOPPING => Err(Failure::Stopping),
        NO_MEMORY => Err(Failure::NoMemory),
        reply => serde_json::from_slice(reply).map_err(|_| Failure::Unsupported),
    };
    send(server, servers, query, time_limit).into_iter().map(|(id, asked)| (id, reply(asked))).collect()
}

/// Sends a query to these servers without waiting.
pub(crate) fn send(
    server: &ServerHandle,
    servers: &[ServerId],
    query: &PeerQuery,
    within: Duration,
) -> Vec<(i64, Asked)> {
    // A standalone server has no peers.
    let Some(peers) = server.peers() else { return Vec::new() };
    let query = serde_json::to_vec(query).expect("queries always serialize");
    servers.iter().map(|&id| (id.get(), peers.ask(id, &query, within))).collect()
}
