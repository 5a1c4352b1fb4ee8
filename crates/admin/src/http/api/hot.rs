//! `/api/v1/hot`: the busiest paths and clients, the most watched znodes and the largest subtrees.

use ostler_engine::PathStats;
use serde::Serialize;

use super::call::{ApiResponse, Call};
use crate::http::{Caller, Context, Result};
use crate::peer_query::NoAnswer;
use crate::reports::paths::rate;
use crate::views::hot::{BusyClient, EnsembleLoad, Watched};
use crate::views::subtree_sizes::Sizes;

#[derive(Serialize)]
struct Page<'a> {
    now_ms: i64,
    busiest_paths: Vec<PathStats>,
    slowest_paths: Vec<PathStats>,
    busiest_clients: Vec<&'a BusyClient>,
    most_watched: Vec<&'a Watched>,
    largest_subtrees: Sizes,
    no_answer: &'a [NoAnswer],
}

pub(super) fn get(call: &Call, _: &Caller, context: &Context) -> Result<ApiResponse> {
    let mut query = call.query();
    let limit = query.limit()?;
    query.finish()?;
    let Context { server, caches, .. } = context;
    let all = caches.hot.get(|| EnsembleLoad::gather(server, caches.own_load(server)));
    let sizes = caches.sizes.try_get(|| Sizes::measure(server))?;
    ApiResponse::json(&Page {
        now_ms: all.now_ms,
        busiest_paths: all.top(limit, rate),
        slowest_paths: all.top(limit, |path| path.latency_max_ms as f64),
        busiest_clients: all.clients.iter().take(limit).collect(),
        most_watched: all.watched.iter().take(limit).collect(),
        largest_subtrees: sizes.first(limit),
        no_answer: &all.no_answer,
    })
}
