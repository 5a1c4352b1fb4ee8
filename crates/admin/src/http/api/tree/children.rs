//! Lists the children of a znode, sorted by name and paginated.

use std::collections::BinaryHeap;

use ostler_engine::CHILDREN_AT_ONCE;
use ostler_tree::{Listed, ListingCursor, State, ZnodeRef};
use ostler_types::Perms;
use serde::Serialize;

use super::super::caller::Caller;
use super::super::error::Result;
use super::super::{ApiResponse, Call};
use super::{Kind, child, readable, settled};
use crate::http::Context;

/// Number of listing attempts. Concurrent deletes restart a listing; the last attempt runs under a single lock
/// acquisition.
const MAX_ATTEMPTS: u32 = 5;

/// One page of child names.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Names {
    /// Sorted.
    pub(super) names: Vec<String>,
    /// Number of children that match the prefix.
    pub(super) total: usize,
    pub(super) has_more: bool,
}

/// Selects a page of children.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Selection<'w> {
    pub(super) prefix: &'w str,
    /// Only names that sort after this name are returned.
    pub(super) after: &'w str,
    pub(super) limit: usize,
}

/// Collects a page of names in one pass over the children. Memory use is bounded by the page size.
pub(super) fn names(
    context: &Context,
    caller: &Caller,
    path: &str,
    selection: Selection<'_>,
) -> Result<Names> {
    let (mut cursor, mut attempts) = (ListingCursor::default(), 1);
    let (mut first, mut total) = (BinaryHeap::new(), 0);
    loop {
        let state = settled(context, path);
        let znode = readable(&state, path, caller)?;
        let at_once = if attempts < MAX_ATTEMPTS { CHILDREN_AT_ONCE } else { usize::MAX };
        let listed = znode.list_children(&mut cursor, at_once, |name| {
            if !name.starts_with(selection.prefix) {
                return;
            }
            total += 1;
            let is_wanted = name > selection.after || selection.after.is_empty();
            // Keep one extra name to detect whether another page follows.
            let fits =
                first.len() <= selection.limit || first.peek().is_some_and(|last: &String| name < &**last);
            if is_wanted && fits {
                first.push(name.to_owned());
                if first.len() > selection.limit + 1 {
                    first.pop();
                }
            }
        });
        match listed {
            Listed::More => {}
            Listed::All => break,
            Listed::Outdated => {
                (total, attempts) = (0, attempts + 1);
                first.clear();
            }
        }
    }
    let mut names = first.into_sorted_vec();
    let has_more = names.len() > selection.limit;
    names.truncate(selection.limit);
    Ok(Names { names, total, has_more })
}

#[derive(Serialize)]
struct Page<'a> {
    path: &'a str,
    total: usize,
    children: Vec<Child>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

#[derive(Serialize)]
struct Child {
    name: String,
    /// Absent if the caller may not read the child.
    #[serde(flatten)]
    summary: Option<ChildSummary>,
}

#[derive(Serialize)]
struct ChildSummary {
    #[serde(flatten)]
    kind: Kind,
    bytes: i32,
    num_children: i32,
    mtime_ms: i64,
}

impl ChildSummary {
    fn of(state: &State, znode: &ZnodeRef<'_>, caller: &Caller) -> Option<ChildSummary> {
        let stat = state.is_allowed(znode, Perms::READ, &caller.identities).then(|| znode.stat())?;
        let kind = Kind::of(znode);
        Some(ChildSummary {
            kind,
            bytes: stat.data_length,
            num_children: stat.num_children,
            mtime_ms: stat.mtime,
        })
    }
}

pub(in super::super) fn get(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    let mut query = call.query();
    let (path, limit) = (query.path(None)?, query.limit()?);
    let [prefix, after] = ["prefix", "after"].map(|name| query.text(name).unwrap_or_default());
    query.finish()?;
    let selection = Selection { prefix: &prefix, after: &after, limit };
    let Names { names, total, has_more } = names(context, caller, &path, selection)?;
    let next = names.last().filter(|_| has_more).cloned();
    let state = context.server.state.read();
    // Skip children that were deleted after the listing.
    let shown = |name: String| {
        let znode = state.lookup(&child(&path, &name))?;
        Some(Child { summary: ChildSummary::of(&state, &znode, caller), name })
    };
    let children = names.into_iter().filter_map(shown).collect();
    drop(state);
    ApiResponse::json(&Page { path: &path, total, children, next })
}
