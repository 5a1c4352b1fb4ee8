//! `/api/v1/overview`: health, members, links and totals of the ensemble.

use std::time::Duration;

use ostler_analysis::limits::{Described, Limit};
use ostler_types::Perms;
use serde::Serialize;

use super::call::{ApiResponse, Call};
use crate::health::overview::Overview;
use crate::http::{Caller, Context, Need, Result};

#[derive(Serialize)]
struct Page<'a> {
    #[serde(flatten)]
    overview: &'a Overview,
    limits: Vec<Described>,
}

pub(super) fn get(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    call.query().finish()?;
    let overview = &*context.overview();
    ApiResponse::json(&Page { overview, limits: shown(&overview.limits, caller, context) })
}

/// Returns the approaching limits as `caller` may see them.
fn shown(limits: &[(Limit, Vec<i64>)], caller: &Caller, context: &Context) -> Vec<Described> {
    let [is_admin, reads_znodes] =
        [Need::Admin, Need::Znodes].map(|need| context.check(need, caller).is_ok());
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
