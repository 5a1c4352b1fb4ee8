//! What the other servers of the ensemble know. Each answers for itself, and the one that is asked puts it together.

use std::time::Duration;

use ostler_types::ServerId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::account::Account;
use super::pulse::History;
use super::{hot, sessions, tree};
use crate::http::Context;

/// How long the others may take. A value that took so long is kept for some seconds.
const PATIENCE: Duration = Duration::from_secs(2);

/// A question that servers answer each other. A server that does not know one says so.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Question {
    Account,
    /// Its last minutes.
    History,
    /// Its list of sessions.
    Sessions,
    /// Its record of one.
    Session(String),
    /// Sessions that it has lost.
    Losses,
    /// What its clients do most.
    Hot,
    /// The clients of the asked server that watch this path.
    Watchers(String),
}

/// A server that has not answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct NoAnswer {
    pub(super) server: i64,
    pub(super) error: String,
}

/// What all servers say, this one first.
pub(super) struct Told<T> {
    pub(super) answers: Vec<T>,
    pub(super) no_answer: Vec<NoAnswer>,
}

/// Puts a question to all other servers at once, and adds this server's own answer.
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

/// The answer of this server to another one.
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
        // A newer server's question. What is no answer to it tells that.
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
    // A server alone has no others.
    let Some(peers) = context.server.peers() else { return Vec::new() };
    let question = serde_json::to_vec(question).expect("queries always serialize");
    let asked: Vec<_> = others.into_iter().map(|id| (id, peers.ask(id, &question, PATIENCE))).collect();
    asked.into_iter().map(|(id, asked)| (id.get(), asked.wait().map_err(|error| error.to_string()))).collect()
}
