//! Walks a subtree, to preview or perform a recursive delete.

use std::collections::{BTreeSet, HashSet};

use ostler_runtime::limits::memory::Permit;
use ostler_tree::{Names, Owner, Selection, View, ZnodeKey};
use ostler_types::{Perms, SessionId, Zxid};
use serde::Serialize;

use super::{child, children, readable};
use crate::http::api::call::{ApiResponse, Call};
use crate::http::{Caller, Context, Result};

/// Maximum number of znodes that one request visits.
pub(super) const MAX_ZNODES: usize = 100_000;
/// Maximum memory for their paths.
const MAX_BYTES: u64 = 256 << 20;
/// Memory of a znode in the lists of a walk, without its path.
const ZNODE_BYTES: usize = 128;
/// Maximum number of example paths and sessions in a response.
const EXAMPLES: usize = 10;

/// The result of walking a subtree.
#[derive(Debug, Default)]
pub(super) struct Subtree {
    /// Visited paths in pre-order: each znode precedes its descendants.
    pub(super) paths: Vec<String>,
    /// The transactions that have created them. Only a caller who may read a znode can check that.
    created_by: Vec<Option<Zxid>>,
    /// The last transaction that has created one of them.
    pub(super) newest: Zxid,
    /// The state that was walked.
    zxid: Zxid,
    bytes: u64,
    ephemerals: u64,
    sessions: BTreeSet<SessionId>,
    /// Entries of `paths` with unvisited descendants. They cannot be deleted yet.
    unfinished: HashSet<String>,
}

impl Subtree {
    /// Visits at most `limit` znodes, and fewer if the server has no memory for their paths.
    pub(super) fn walk(context: &Context, caller: &Caller, top: &str, limit: usize) -> Result<Subtree> {
        let mut found = Subtree::default();
        let (permit, tree) = (context.server.permit(), context.server.state.pin()?);
        found.zxid = tree.read(|view| view.zxid())?;
        let mut memory = permit.take_up_to(MAX_BYTES) as usize;
        let mut left = vec![(top.to_owned(), tree.read(|view| readable(view, top, caller))??)];
        while found.paths.len() < limit
            && let Some((path, znode)) = left.pop()
        {
            if tree.read(|view| found.count(view, znode, caller))? {
                let remaining = limit.saturating_sub(found.paths.len() + left.len());
                // Half of the memory is for the names, and each is copied once.
                let per_child = ZNODE_BYTES + path.len();
                let selection =
                    Selection { limit: remaining.min(memory / 2 / per_child).max(1), ..Selection::default() };
                let Names { names, has_more, .. } = children::names(&tree, znode, selection, memory / 4)?;
                memory = memory.saturating_sub(names.iter().map(|(name, _)| per_child + name.len()).sum());
                left.extend(names.iter().rev().map(|(name, znode)| (child(&path, name), *znode)));
                if has_more {
                    found.mark_unfinished(&path, &permit)?;
                }
            }
            // The walk must reach a leaf, however deep that is.
            if memory == 0 {
                permit.take(path.len() as u64)?;
            }
            found.paths.push(path);
        }
        for (path, _) in &left {
            found.mark_unfinished(&path[..path.rfind('/').unwrap_or(0).max(1)], &permit)?;
        }
        Ok(found)
    }

    /// Adds a znode to the totals, and returns whether it has children. An unreadable znode counts as an empty leaf.
    fn count(&mut self, view: &View<'_>, znode: ZnodeKey, caller: &Caller) -> bool {
        let (czxid, is_readable) =
            (view.stat(znode).czxid, view.allows(znode, Perms::READ, &caller.identities));
        self.newest = self.newest.max(czxid);
        self.created_by.push(is_readable.then_some(czxid));
        if !is_readable {
            return false;
        }
        self.bytes += view.data(znode).unwrap_or_default().len() as u64;
        if let Owner::Ephemeral(session) = view.owner(znode) {
            self.ephemerals += 1;
            self.sessions.insert(session);
        }
        view.child_count(znode) > 0
    }

    /// Records that a child of `path` was not visited, so neither `path` nor its ancestors can be deleted yet.
    fn mark_unfinished(&mut self, mut path: &str, permit: &Permit<'_>) -> Result<()> {
        while self.unfinished.insert(path.to_owned()) && path != "/" {
            permit.take(path.len() as u64)?;
            path = &path[..path.rfind('/').unwrap_or(0).max(1)];
        }
        Ok(())
    }

    pub(super) fn is_complete(&self) -> bool {
        self.unfinished.is_empty()
    }

    /// Returns the paths that can be deleted, children before their parents.
    pub(super) fn removable(&self) -> impl Iterator<Item = (&str, Option<Zxid>)> {
        let all = self.paths.iter().map(String::as_str).zip(self.created_by.iter().copied());
        all.rev().filter(|(path, _)| !self.unfinished.contains(*path))
    }
}

#[derive(Serialize)]
struct Preview<'a> {
    path: &'a str,
    zxid: String,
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
        zxid: found.zxid.to_string(),
        znodes: found.paths.len(),
        bytes: found.bytes,
        ephemerals: found.ephemerals,
        sessions: found.sessions.iter().take(EXAMPLES).map(SessionId::to_string).collect(),
        examples: found.paths.iter().skip(1).take(EXAMPLES).collect(),
        is_complete: found.is_complete(),
    })
}
