//! `tenants`: lists tenants with their limits and their use.

pub(super) mod changes;

use std::collections::BTreeMap;
use std::time::Duration;

use ostler_tree::Tenant;
use ostler_types::AuthId;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::call::{ApiResponse, Call};
use crate::http::{Caller, Context, Result};
use crate::state_reader::QueryError;

#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "snake_case")]
enum Resource {
    Znodes,
    Bytes,
    Sessions,
    Watches,
    #[serde(rename = "writes_per_s")]
    WritesPerSecond,
}

#[derive(Serialize)]
struct TenantJson<'t> {
    name: &'t str,
    version: u32,
    subtree: &'t str,
    weight: u32,
    identities: Vec<String>,
    networks: Vec<String>,
    limits: BTreeMap<Resource, u64>,
    used: BTreeMap<Resource, u64>,
    warnings: Vec<String>,
}

pub(super) fn list(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    let mut query = call.query();
    let [text, after] = ["text", "after"].map(|name| query.text(name).unwrap_or_default());
    let limit = query.limit()?;
    query.finish()?;
    let all = context.server.state.read()?.tenants().clone();
    let later = all.iter().skip_while(|tenant| *tenant.name <= *after);
    let mut found = later.filter(|tenant| tenant.name.contains(&text) || tenant.subtree.contains(&text));
    let page = found.by_ref().take(limit).map(|tenant| describe(tenant, caller, context));
    let page = page.collect::<Result<Vec<_>>>()?;
    let mut list = json!({ "total": all.len(), "may_change": caller.is_super(), "tenants": page });
    if let Some(last) = found.next().and(page.last()) {
        list["next"] = last.name.into();
    }
    ApiResponse::json(&list)
}

fn describe<'t>(tenant: &'t Tenant, caller: &Caller, context: &Context) -> Result<TenantJson<'t>> {
    let Tenant { name, subtree, weight, .. } = tenant;
    let reader = context.server.state.within(Duration::MAX);
    let limits = context.server.metrics.limits_of(tenant, &reader).ok_or(QueryError::Stopping)?;
    let resources = [
        (Resource::Znodes, limits.znodes),
        (Resource::Bytes, limits.bytes),
        (Resource::Sessions, limits.sessions),
        (Resource::Watches, limits.watches),
        (Resource::WritesPerSecond, limits.writes_per_s),
    ]
    .map(|(resource, usage)| (resource, usage.used, usage.limit));
    let missing = (limits.znodes.used == 0)
        .then(|| format!("{subtree} does not exist. Create it before clients use it as a chroot."));
    let exceeded = resources.iter().filter_map(|&(resource, used, limit)| excess(resource, used, limit?));
    let shown = |id: &AuthId| match id.id.split_once(':') {
        Some((user, _)) if id.scheme == "digest" && !caller.is_super() => format!("digest:{user}:x"),
        _ => format!("{}:{}", id.scheme, id.id),
    };
    Ok(TenantJson {
        name,
        version: Tenant::VERSION,
        subtree,
        weight: *weight,
        identities: tenant.identities.iter().map(shown).collect(),
        networks: tenant.networks.iter().map(ToString::to_string).collect(),
        limits: resources.iter().filter_map(|&(resource, _, limit)| Some((resource, limit?))).collect(),
        used: resources.iter().map(|&(resource, used, _)| (resource, used)).collect(),
        warnings: missing.into_iter().chain(exceeded).collect(),
    })
}

fn excess(resource: Resource, used: u64, limit: u64) -> Option<String> {
    let unit = match resource {
        Resource::Znodes => "znodes",
        Resource::Bytes => "bytes",
        Resource::Sessions => "sessions",
        Resource::Watches => "watches",
        // The rate of a tenant that is being slowed fluctuates around its limit.
        Resource::WritesPerSecond => return None,
    };
    (used > limit).then(|| {
        format!("Above the limit on {unit}: {used} of {limit}. They are kept, but more are refused.")
    })
}
