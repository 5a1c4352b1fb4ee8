//! Queries to the other servers of the ensemble. Each server reports its own data, and the server that received the
//! HTTP request merges the replies.

use std::fmt;
use std::time::Duration;

use ostler_diagnosis::events::Update;
use ostler_peers::{AskError, Asked};
use ostler_types::ServerId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::history::History;
use super::journal::{self, Cursor};
use super::member_status::MemberStatus;
use super::servers::Details;
use super::{connections, hot, load, losses, relay, sessions, tree};
use crate::demand::{Demand, RECORD_BYTES};
use crate::http::Context;
use crate::placement::PlacementRequest;

/// Timeout for a peer's reply. It is below the handshake's 2 s, so that a frozen peer fails with [`AskError::Late`].
const QUERY_TIMEOUT: Duration = Duration::from_millis(1_800);

/// A query between servers. The variant names are part of the wire format. An unknown query gets the reply `null`.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum PeerQuery {
    /// The server's [`MemberStatus`].
    Account,
    /// The server's recent metrics.
    History,
    /// The server's whole session list, for releases before 0.6.0.
    Sessions,
    /// A part of that list, in the order of ids. It is shorter if the server lacks the memory.
    SessionsFrom { first: i64, limit: usize },
    /// The server's record of one session.
    Session(String),
    /// The session losses that the server has recorded.
    Losses,
    /// The server's busiest paths and clients.
    Hot,
    /// The load of the server's clients.
    Load,
    /// The server's clients that watch this path.
    Watchers(String),
    /// The changes of the server's journal after its cursor, or all of it.
    Journal(Vec<Cursor>),
    /// An update for the server's journal. The reply is `null`.
    Announce(Update),
    /// The live sessions that the server opened in this period.
    Opened { from_ms: i64, until_ms: i64 },
    /// The server's [`Details`].
    Details,
    /// The server's connected clients.
    Connections,
    /// A request to close a client's connection.
    Disconnect(connections::Disconnect),
    /// A request to move the leader or to drain the server.
    Placement(PlacementRequest),
    /// The server's client ports.
    Ports,
    /// The server's response to a four-letter word.
    Word(String),
    /// Whether the server would link with the sender, and its settings.
    Compare(Box<super::preflight::peers::Question>),
}

impl PeerQuery {
    fn demand(&self) -> Demand {
        match self {
            PeerQuery::Sessions | PeerQuery::Losses => Demand::OwnRecords,
            PeerQuery::Hot | PeerQuery::Connections => Demand::Connections,
            PeerQuery::Watchers(path) => Demand::Watchers(path.len()),
            PeerQuery::Account
            | PeerQuery::History
            | PeerQuery::Session(_)
            | PeerQuery::Load
            | PeerQuery::Journal(_)
            | PeerQuery::Announce(_)
            | PeerQuery::Opened { .. }
            | PeerQuery::Details
            | PeerQuery::Disconnect(_)
            | PeerQuery::Ports
            | PeerQuery::Compare(_)
            | PeerQuery::Placement(_) => Demand::Fixed,
            PeerQuery::Word(_) | PeerQuery::SessionsFrom { .. } => Demand::Stepwise,
        }
    }
}

/// The reply of a server that no longer reads its state.
const STOPPING: &[u8] = br#""stopping""#;
const NO_MEMORY: &[u8] = br#""no_memory""#;

/// The reason for a missing reply.
#[derive(Debug)]
pub(super) enum Failure {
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
    pub(super) server: i64,
    pub(super) error: String,
}

/// The replies of all servers, this server's first.
pub(super) struct Replies<T> {
    pub(super) answers: Vec<T>,
    pub(super) no_answer: Vec<NoAnswer>,
}

/// Sends a query to all other servers concurrently, and returns their replies after `own`.
pub(super) fn query_all<T: DeserializeOwned>(context: &Context, query: &PeerQuery, own: T) -> Replies<T> {
    let mut replies = Replies { answers: vec![own], no_answer: Vec::new() };
    for (server, answer) in query_each(context, &others(context), query) {
        match answer {
            Ok(answer) => replies.answers.push(answer),
            Err(failure) => replies.no_answer.push(NoAnswer { server, error: failure.to_string() }),
        }
    }
    replies
}

/// Handles a query from another server and returns the encoded reply.
pub fn answer(query: &[u8], context: &Context) -> Vec<u8> {
    // The sender of a query from a newer release treats a reply that it cannot parse as "unsupported".
    let Ok(query) = serde_json::from_slice::<PeerQuery>(query) else { return b"null".to_vec() };
    let Ok(permit) = context.server.admit(query.demand()) else { return NO_MEMORY.to_vec() };
    let answer = match query {
        PeerQuery::Account => serde_json::to_vec(&MemberStatus::own(context)),
        PeerQuery::History => serde_json::to_vec(&History::own(context)),
        PeerQuery::Sessions => {
            let all = sessions::ServerSessions::gather(i64::MIN, usize::MAX, context);
            unless_stopping(all.ok().map(|all| all.sessions))
        }
        PeerQuery::SessionsFrom { first, limit } => {
            let limit = permit.take_up_to(RECORD_BYTES.saturating_mul(limit as u64)) / RECORD_BYTES;
            unless_stopping(sessions::ServerSessions::gather(first, limit as usize, context).ok())
        }
        PeerQuery::Session(id) => Ok(sessions::record_of(&id, context)),
        PeerQuery::Losses => serde_json::to_vec(&losses::own(context)),
        PeerQuery::Hot => serde_json::to_vec(&hot::ServerLoad::gather(context)),
        PeerQuery::Load => serde_json::to_vec(&load::own(context)),
        PeerQuery::Watchers(path) => serde_json::to_vec(&tree::watchers::local(&path, context)),
        PeerQuery::Journal(cursors) => serde_json::to_vec(&journal::answer(&cursors, context)),
        PeerQuery::Announce(update) => {
            context.api.journal.journal.lock().merge(update);
            Ok(b"null".to_vec())
        }
        PeerQuery::Opened { from_ms, until_ms } => {
            unless_stopping(journal::opened_sessions(from_ms, until_ms, context))
        }
        PeerQuery::Details => serde_json::to_vec(&Details::own(context)),
        PeerQuery::Connections => unless_stopping(connections::own(context).ok()),
        PeerQuery::Disconnect(disconnect) => serde_json::to_vec(&disconnect.execute(context)),
        PeerQuery::Placement(request) => serde_json::to_vec(&context.server.execute(request)),
        PeerQuery::Compare(question) => serde_json::to_vec(&question.answer(context)),
        PeerQuery::Ports => serde_json::to_vec(&relay::Ports::own(context)),
        PeerQuery::Word(word) => serde_json::to_vec(&relay::answer(&word, context)),
    };
    answer.expect("replies always serialize")
}

fn unless_stopping(reply: Option<impl Serialize>) -> serde_json::Result<Vec<u8>> {
    reply.map_or_else(|| Ok(STOPPING.to_vec()), |reply| serde_json::to_vec(&reply))
}

/// Returns the other members.
pub(super) fn others(context: &Context) -> Vec<ServerId> {
    let (me, membership) = (context.server.recorder.server(), context.server.state.membership());
    membership.by_id(&membership.members).into_keys().filter(|&id| id != me).collect()
}

/// Sends a query to these servers concurrently, and waits for their replies.
pub(super) fn query_each<T: DeserializeOwned>(
    context: &Context,
    servers: &[ServerId],
    query: &PeerQuery,
) -> Vec<(i64, Result<T, Failure>)> {
    query_within(context, servers, query, QUERY_TIMEOUT)
}

pub(super) fn query_within<T: DeserializeOwned>(
    context: &Context,
    servers: &[ServerId],
    query: &PeerQuery,
    time_limit: Duration,
) -> Vec<(i64, Result<T, Failure>)> {
    let reply = |asked: Asked| match &asked.wait().map_err(Failure::Ask)?[..] {
        STOPPING => Err(Failure::Stopping),
        NO_MEMORY => Err(Failure::NoMemory),
        reply => serde_json::from_slice(reply).map_err(|_| Failure::Unsupported),
    };
    send(context, servers, query, time_limit).into_iter().map(|(id, asked)| (id, reply(asked))).collect()
}

/// Sends a query to these servers without waiting.
pub(super) fn send(
    context: &Context,
    servers: &[ServerId],
    query: &PeerQuery,
    within: Duration,
) -> Vec<(i64, Asked)> {
    // A standalone server has no peers.
    let Some(peers) = context.server.peers() else { return Vec::new() };
    let query = serde_json::to_vec(query).expect("queries always serialize");
    servers.iter().map(|&id| (id.get(), peers.ask(id, &query, within))).collect()
}
