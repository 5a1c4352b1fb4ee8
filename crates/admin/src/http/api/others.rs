//! Queries to the other servers of the ensemble. Each server reports its own data, and the server that received the
//! HTTP request merges the replies.

use std::time::Duration;

use ostler_types::ServerId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::account::Account;
use super::pulse::History;
use super::{hot, sessions, tree};
use crate::http::Context;

/// Timeout for a peer's reply. A result that took this long is cached for several seconds.
const PATIENCE: Duration = Duration::from_secs(2);

/// A query between servers. The variant names are part of the wire format. An unknown query gets the reply `null`.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Question {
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
pub(super) struct Told<T> {
    pub(super) answers: Vec<T>,
    pub(super) no_answer: Vec<NoAnswer>,
}

/// Sends a query to all other servers concurrently, and returns their replies after `own`.
pub(super) fn ask_all<T: DeserializeOwned>(context: &Context, question: &Question, own: T) -> Told<T> {
    let mut told = Told { answers: vec![own], no_answer: Vec::new() };
    for (server, answer) in ask_others(context, question) {
        match answer.and_then(|json| serde_json::from_slice(&json).map_err(|_| OLDER.to_owned())) {
            Ok(answer) => told.answers.push(answer),
            Err(error) => told.no_answer.push(NoAnswer { server, error }),
        }
    }
    told
}

const OLDER: &str = "its release does not support this request";

/// Handles a query from another server and returns the encoded reply.
pub fn answer(question: &[u8], context: &Context) -> Vec<u8> {
    let answer = match serde_json::from_slice(question) {
        Ok(Question::Account) => serde_json::to_vec(&Account::own(context)),
        Ok(Question::History) => serde_json::to_vec(&History::own(context)),
        Ok(Question::Sessions) => serde_json::to_vec(&sessions::Own::gather(context)),
        Ok(Question::Session(id)) => serde_json::to_vec(&sessions::record_of(&id, context)),
        Ok(Question::Losses) => {
            serde_json::to_vec(&(context.server.server_id(), context.api.lost.look(context)))
        }
        Ok(Question::Hot) => serde_json::to_vec(&hot::Own::gather(context)),
        Ok(Question::Watchers(path)) => serde_json::to_vec(&tree::watchers::here(&path, context)),
        // A query from a newer release. The sender treats a reply that it cannot parse as "unsupported".
        Err(_) => Ok(b"null".to_vec()),
    };
    answer.expect("replies always serialize")
}

fn ask_others(context: &Context, question: &Question) -> Vec<(i64, Result<Vec<u8>, String>)> {
    let me = context.server.recorder.server();
    let others: Vec<ServerId> = {
        let state = context.server.state.read();
        let members = state.membership().by_id(&state.membership().members);
        members.keys().copied().filter(|&id| id != me).collect()
    };
    // A standalone server has no peers.
    let Some(peers) = context.server.peers() else { return Vec::new() };
    let question = serde_json::to_vec(question).expect("queries always serialize");
    let asked: Vec<_> = others.into_iter().map(|id| (id, peers.ask(id, &question, PATIENCE))).collect();
    asked.into_iter().map(|(id, asked)| (id.get(), asked.wait().map_err(|error| error.to_string()))).collect()
}
