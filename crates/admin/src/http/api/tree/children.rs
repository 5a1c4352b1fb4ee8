//! Lists the children of a znode, sorted by name and paginated.

use ostler_tree::{ChildPage, Names, Selection, View, ZnodeKey};
use ostler_types::Perms;
use serde::Serialize;

use super::{Kind, readable};
use crate::http::api::call::{ApiResponse, Call};
use crate::http::{Caller, Context, Result};
use crate::state_reader::PinnedTree;

/// A page ends early if its names are longer than this.
const PAGE_BYTES: usize = 512 << 10;

pub(super) fn names(
    tree: &PinnedTree<'_>,
    parent: ZnodeKey,
    selection: Selection<'_>,
    max_bytes: usize,
) -> Result<Names> {
    let mut page = ChildPage::new(selection, max_bytes);
    tree.for_each_child(parent, |view, child| page.offer(view, child))?;
    Ok(page.finish())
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
    fn of(view: &View<'_>, znode: ZnodeKey, caller: &Caller) -> Option<ChildSummary> {
        let stat = view.allows(znode, Perms::READ, &caller.identities).then(|| view.stat(znode))?;
        let kind = Kind::of(view.owner(znode));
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
    let tree = context.server.state.pin()?;
    let parent = tree.read(|view| readable(view, &path, caller))??;
    let Names { names, total, has_more } = names(&tree, parent, selection, PAGE_BYTES)?;
    let next = names.last().filter(|_| has_more).map(|(name, _)| name.clone());
    let children = tree.read(|view| {
        let shown = |(name, child)| Child { name, summary: ChildSummary::of(view, child, caller) };
        names.into_iter().map(shown).collect()
    })?;
    ApiResponse::json(&Page { path: &path, total, children, next })
}
