//! Finds znodes by their names and data.

use std::time::{Duration, Instant};

use ostler_tree::{ScanCursor, State, ZnodeRef};
use ostler_types::Perms;
use serde::Serialize;

use super::super::caller::Caller;
use super::super::error::{ApiError, Result};
use super::super::{ApiResponse, Call};
use super::{Kind, readable};
use crate::http::Context;

/// Number of znode slots visited per acquisition of the state lock.
const SLOTS_PER_LOCK: u32 = 4_096;
/// Bytes of data searched per acquisition of the state lock.
const BYTES_PER_LOCK: usize = 256 << 10;
/// Time budget for one request. The next request continues from the returned cursor.
const TIME_BUDGET: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SearchScope {
    Names,
    Data,
    All,
}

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
    let search = Search { top, text: text.into_bytes(), place, limit };
    ApiResponse::json(&search.run(context, caller, ScanCursor::at(after))?)
}

struct Search {
    top: String,
    text: Vec<u8>,
    place: SearchScope,
    limit: usize,
}

impl Search {
    fn run(&self, context: &Context, caller: &Caller, cursor: ScanCursor) -> Result<Page> {
        let began = Instant::now();
        let mut page = Page { found: Vec::new(), visited: 0, next: None };
        let mut next = Some(cursor);
        while let Some(cursor) = next
            && page.found.len() < self.limit
            && began.elapsed() < TIME_BUDGET
        {
            let state = context.server.state.read()?;
            // The root of the search may have been deleted since the last batch.
            let Some(top) = state.lookup(&self.top) else { return Ok(page) };
            let mut bytes = 0;
            next = state.scan(cursor, SLOTS_PER_LOCK, |znode| {
                page.visited += 1;
                if self.place != SearchScope::Names {
                    bytes += znode.data().unwrap_or_default().len();
                }
                if let Some(place) = self.matches(&znode)
                    && znode.is_in(&top)
                    && is_listable(&state, &znode, &top, caller)
                {
                    let (path, kind) = (znode.path(), Kind::of(znode.owner()));
                    page.found.push(Found {
                        path,
                        place,
                        kind,
                        bytes: znode.data().unwrap_or_default().len(),
                    });
                }
                page.found.len() < self.limit && bytes < BYTES_PER_LOCK
            });
        }
        page.next = next.map(|cursor| cursor.place().to_string());
        Ok(page)
    }

    fn matches(&self, znode: &ZnodeRef<'_>) -> Option<&'static str> {
        let is_name = || contains(znode.name().as_bytes(), &self.text);
        let is_data = || contains(znode.data().unwrap_or_default(), &self.text);
        match self.place {
            SearchScope::Names | SearchScope::All if is_name() => Some("names"),
            SearchScope::Data | SearchScope::All if is_data() => Some("data"),
            SearchScope::Names | SearchScope::Data | SearchScope::All => None,
        }
    }
}

/// Whether a client could find and read `znode` by listing children from `top` down.
fn is_listable(state: &State, znode: &ZnodeRef<'_>, top: &ZnodeRef<'_>, caller: &Caller) -> bool {
    let below_top = std::iter::successors(Some(*znode), ZnodeRef::parent).count()
        - std::iter::successors(top.parent(), ZnodeRef::parent).count();
    let mut path = std::iter::successors(Some(*znode), ZnodeRef::parent).take(below_top);
    path.all(|znode| state.is_allowed(&znode, Perms::READ, &caller.identities))
}

/// Substring search that ignores ASCII case.
fn contains(text: &[u8], part: &[u8]) -> bool {
    let Some(&first) = part.first() else { return true };
    let first = [first.to_ascii_lowercase(), first.to_ascii_uppercase()];
    let last = text.len().saturating_sub(part.len() - 1);
    let begins =
        |at: &usize| first.contains(&text[*at]) && text[*at..][..part.len()].eq_ignore_ascii_case(part);
    (0..last).any(|at| begins(&at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_substring_is_found_at_any_position() {
        for (text, part, expected) in [
            ("Config", "con", true),
            ("Config", "FIG", true),
            ("Config", "config", true),
            ("Config", "configs", false),
            ("", "a", false),
            ("aab", "ab", true),
            ("É", "é", false),
            ("<script>", "<SCRIPT>", true),
        ] {
            assert_eq!(contains(text.as_bytes(), part.as_bytes()), expected, "{text} {part}");
        }
    }
}
