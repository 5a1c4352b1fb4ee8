//! The clients that watch a znode.

use ostler_engine::WatchInfo;
use ostler_runtime::messages::WorkerMessage;
use serde::{Deserialize, Serialize};

use crate::demand::Demand;
use crate::http::api::call::{ApiResponse, Call};
use crate::http::{Caller, Context, Result};
use crate::peer_query::{NoAnswer, PeerQuery, Replies, query_all};

/// A session that watches the znode.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(in super::super) struct Watcher {
    session: String,
    server: i64,
    /// The watched path: the znode itself or an ancestor.
    path: String,
    kinds: Vec<String>,
}

#[derive(Serialize)]
struct Page<'a> {
    path: &'a str,
    total: usize,
    watchers: Vec<Watcher>,
    no_answer: Vec<NoAnswer>,
}

/// Returns the watchers that are connected to this server.
pub(in super::super) fn local(path: &str, context: &Context) -> Vec<Watcher> {
    let server = context.server.server_id();
    let watcher = |WatchInfo { path, session, modes }| Watcher {
        session: session.to_string(),
        server,
        path,
        kinds: modes.to_string().split(',').map(str::to_owned).collect(),
    };
    let replies = context.server.query_workers(|answer| WorkerMessage::WatchersOf(path.to_owned(), answer));
    replies.into_iter().flatten().map(watcher).collect()
}

pub(in super::super) fn get(call: &Call, _: &Caller, context: &Context) -> Result<ApiResponse> {
    let mut query = call.query();
    let (path, limit) = (query.path(None)?, query.limit()?);
    query.finish()?;
    let _permit = context.server.admit(Demand::Watchers(path.len()))?;
    let Replies { answers, no_answer } =
        query_all(&context.server, &PeerQuery::Watchers(path.clone()), local(&path, context));
    let mut watchers: Vec<Watcher> = answers.into_iter().flatten().collect();
    watchers.sort();
    let total = watchers.len();
    watchers.truncate(limit);
    ApiResponse::json(&Page { path: &path, total, watchers, no_answer })
}
