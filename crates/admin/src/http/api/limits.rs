//! The approaching limits in the overview, as one caller may see them.

use std::time::Duration;

use ostler_analysis::limits::{Described, Limit};
use ostler_types::Perms;

use super::{Caller, Need};
use crate::http::Context;

pub(super) fn shown(limits: &[(Limit, Vec<i64>)], caller: &Caller, context: &Context) -> Vec<Described> {
    let [is_admin, reads_znodes] =
        [Need::Admin, Need::Znodes].map(|need| caller.check(need, context).is_ok());
    let reader = context.server.state.within(Duration::ZERO);
    // The caller could find the path by listing its ancestors, and could read the znode.
    let may_find = |path: &str| {
        reader.read().is_some_and(|state| {
            let (view, mut line) =
                (state.view(), path.match_indices('/').map(|(at, _)| &path[..at.max(1)]).chain([path]));
            line.all(|path| {
                view.lookup(path).is_some_and(|znode| view.allows(znode, Perms::READ, &caller.identities))
            })
        })
    };
    let is_visible = |limit: &Limit| {
        is_admin
            || reads_znodes && limit.kind.is_of_znode() && limit.subject.path.as_deref().is_some_and(may_find)
    };
    let describe = |(limit, servers): &(Limit, Vec<i64>)| {
        if is_visible(limit) { limit.clone() } else { limit.redacted() }.described(servers.clone())
    };
    limits.iter().map(describe).collect()
}
