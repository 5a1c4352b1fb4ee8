//! Queries to the other servers of the ensemble. Each server reports its own data, and the server that received the
//! HTTP request merges the replies.

use std::time::Duration;

use ostler_types::ServerId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::history::History;
use super::member_status::MemberStatus;
use super::{hot, sessions, tree};
use crate::http::Context;

/// Timeout for a peer's reply. A result that took this long is cached for several seconds.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// A query between servers. The variant names are part of the wire format. An unknown query gets the reply `null`.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum PeerQuery {
    /// The server's [`MemberStatus`].
    Account,
    /// The server's recent metrics.
    History,
    /// The server's session list.
    Sessions,
    /// The server's record of one session.
    Session(String),
    /// The session losses that the server has recorded.
    Losses,
    /// The server's busiest paths and clients.
    Hot,
    /// The server's clients that watch this path.
    Watchers(String),
}

/// A server that did not reply, with the error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct NoAnswer {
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
    for (server, answer) in query_peers(context, query) {
        match answer.and_then(|json| serde_json::from_slice(&json).map_err(|_| UNSUPPORTED.to_owned())) {
            Ok(answer) => replies.answers.push(answer),
            Err(error) => replies.no_answer.push(NoAnswer { server, error }),
        }
    }
    replies
}

const UNSUPPORTED: &str = "its release does not support this request";

/// Handles a query from another server and returns the encoded reply.
pub fn answer(query: &[u8], context: &Context) -> Vec<u8> {
    let answer = match serde_json::from_slice(query) {
        Ok(PeerQuery::Account) => serde_json::to_vec(&MemberStatus::own(context)),
        Ok(PeerQuery::History) => serde_json::to_vec(&History::own(context)),
        Ok(PeerQuery::Sessions) => serde_json::to_vec(&sessions::ServerSessions::gather(context)),
        Ok(PeerQuery::Session(id)) => serde_json::to_vec(&sessions::record_of(&id, context)),
        Ok(PeerQuery::Losses) => {
            serde_json::to_vec(&(context.server.server_id(), context.api.lost.refresh(context)))
        }
        Ok(PeerQuery::Hot) => serde_json::to_vec(&hot::ServerLoad::gather(context)),
        Ok(PeerQuery::Watchers(path)) => serde_json::to_vec(&tree::watchers::local(&path, context)),
        // A query from a newer release. The sender treats a reply that it cannot parse as "unsupported".
        Err(_) => Ok(b"null".to_vec()),
    };
    answer.expect("replies always serialize")
}

fn query_peers(context: &Context, query: &PeerQuery) -> Vec<(i64, Result<Vec<u8>, String>)> {
    let me = context.server.recorder.server();
    let others: Vec<ServerId> = {
        let state = context.server.state.read();
        let members = state.membership().by_id(&state.membership().members);
        members.keys().copied().filter(|&id| id != me).collect()
    };
    // A standalone server has no peers.
    let Some(peers) = context.server.peers() else { return Vec::new() };
    let query = serde_json::to_vec(query).expect("queries always serialize");
    let asked: Vec<_> = others.into_iter().map(|id| (id, peers.ask(id, &query, QUERY_TIMEOUT))).collect();
    asked.into_iter().map(|(id, asked)| (id.get(), asked.wait().map_err(|error| error.to_string()))).collect()
}
