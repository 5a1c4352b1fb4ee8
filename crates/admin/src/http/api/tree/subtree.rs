//! Walks a subtree, to preview or perform a recursive delete.

use std::collections::{BTreeSet, HashSet};

use ostler_types::SessionId;
use serde::Serialize;

use super::super::caller::Caller;
use super::super::error::Result;
use super::super::{ApiResponse, Call};
use super::children::{self, Names, Selection};
use super::{child, owner, readable, settled};
use crate::http::Context;

/// Maximum number of znodes that one request visits.
pub(super) const MAX_ZNODES: usize = 100_000;
/// Maximum number of example paths and sessions in a response.
const EXAMPLES: usize = 10;

/// The result of walking a subtree.
#[derive(Debug, Default)]
pub(super) struct Subtree {
    /// Visited paths in pre-order: each znode precedes its descendants.
    pub(super) paths: Vec<String>,
    bytes: u64,
    ephemerals: u64,
    sessions: BTreeSet<SessionId>,
    /// Entries of `paths` with unvisited descendants. They cannot be deleted yet.
    unfinished: HashSet<String>,
}

impl Subtree {
    /// Visits at most `limit` znodes.
    pub(super) fn walk(context: &Context, caller: &Caller, top: &str, limit: usize) -> Result<Subtree> {
        let mut found = Subtree::default();
        let mut left = vec![top.to_owned()];
        while let Some(path) = left.pop() {
            if found.paths.len() == limit {
                left.push(path);
                break;
            }
            let is_parent = {
                let state = settled(context, &path);
                match readable(&state, &path, caller) {
                    Ok(znode) => {
                        found.bytes += znode.data().unwrap_or_default().len() as u64;
                        found.ephemerals += u64::from(owner(&znode).is_some());
                        found.sessions.extend(owner(&znode));
                        znode.children().len() > 0
                    }
                    Err(refusal) if path == top => return Err(refusal),
                    // Skip a znode that was deleted concurrently. Treat an unreadable znode as a leaf.
                    Err(_) if state.lookup(&path).is_none() => continue,
                    Err(_) => false,
                }
            };
            if is_parent {
                let remaining = limit.saturating_sub(found.paths.len() + left.len()).max(1);
                let selection = Selection { limit: remaining, ..Selection::default() };
                let Ok(Names { names, has_more, .. }) = children::names(context, caller, &path, selection)
                else {
                    continue;
                };
                left.extend(names.iter().rev().map(|name| child(&path, name)));
                if has_more {
                    found.mark_unfinished(&path);
                }
            }
            found.paths.push(path);
        }
        for path in &left {
            found.mark_unfinished(&path[..path.rfind('/').unwrap_or(0).max(1)]);
        }
        Ok(found)
    }

    /// Records that a child of `path` was not visited, so neither `path` nor its ancestors can be deleted yet.
    fn mark_unfinished(&mut self, mut path: &str) {
        while self.unfinished.insert(path.to_owned()) && path != "/" {
            path = &path[..path.rfind('/').unwrap_or(0).max(1)];
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.unfinished.is_empty()
    }

    /// Returns the paths that can be deleted, children before their parents.
    pub(super) fn removable(&self) -> impl Iterator<Item = &str> {
        self.paths.iter().rev().map(String::as_str).filter(|path| !self.unfinished.contains(*path))
    }
}

#[derive(Serialize)]
struct Preview<'a> {
    path: &'a str,
    znodes: usize,
    bytes: u64,
    ephemerals: u64,
    sessions: Vec<String>,
    examples: Vec<&'a String>,
    is_complete: bool,
}

pub(in super::super) fn get(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    let mut query = call.query();
    let path = query.path(None)?;
    query.finish()?;
    let found = Subtree::walk(context, caller, &path, MAX_ZNODES)?;
    ApiResponse::json(&Preview {
        path: &path,
        znodes: found.paths.len(),
        bytes: found.bytes,
        ephemerals: found.ephemerals,
        sessions: found.sessions.iter().take(EXAMPLES).map(SessionId::to_string).collect(),
        examples: found.paths.iter().skip(1).take(EXAMPLES).collect(),
        is_complete: found.is_complete(),
    })
}
