//! Finds znodes by their names and data.

use std::time::{Duration, Instant};

use ostler_tree::{Match, ScanCursor, Search, SearchScope};
use serde::Serialize;

use super::{Kind, readable};
use crate::http::api::call::{ApiResponse, Call};
use crate::http::{ApiError, Caller, Context, Result};

/// Time budget for one request. The next request continues from the returned cursor.
const TIME_BUDGET: Duration = Duration::from_millis(200);

#[derive(Serialize)]
struct Page {
    found: Vec<Found>,
    visited: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

#[derive(Serialize)]
struct Found {
    path: String,
    #[serde(rename = "in")]
    place: &'static str,
    #[serde(flatten)]
    kind: Kind,
    bytes: usize,
}

pub(in super::super) fn get(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    let mut query = call.query();
    let (top, limit) = (query.path(Some("/"))?, query.limit()?);
    let text = query.text("text").filter(|text| !text.is_empty());
    let places = [("names", SearchScope::Names), ("data", SearchScope::Data), ("all", SearchScope::All)];
    let place = query.word("in", &places)?;
    let after = query.number("after")?.unwrap_or(0);
    query.finish()?;
    let text = text
        .ok_or_else(|| ApiError::bad_request("the parameter text is missing: specify the search string"))?;
    readable(&context.server.state.read()?.view(), &top, caller)?;
    let mut search = Search::new(&top, text.as_bytes(), place, &caller.identities, limit);
    let (began, mut next) = (Instant::now(), Some(ScanCursor::at(after)));
    while let Some(cursor) = next
        && !search.is_full()
        && began.elapsed() < TIME_BUDGET
    {
        next = search.step(&*context.server.state.read()?, cursor);
    }
    let shown = |Match { path, is_in_name, owner, bytes }| Found {
        path,
        place: if is_in_name { "names" } else { "data" },
        kind: Kind::of(owner),
        bytes,
    };
    ApiResponse::json(&Page {
        found: search.found.into_iter().map(shown).collect(),
        visited: search.visited,
        next: next.map(|cursor| cursor.place().to_string()),
    })
}
