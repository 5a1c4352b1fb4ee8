//! `/api/v1/load`: load, waiting time and limits by tenant, top-level znode and client address.

use ostler_config::Word;
use ostler_diagnosis::load::{Breakdown, Origin, Rates, Row};
use ostler_fairness::{Client, ClientLoad};
use ostler_platform::clock;
use ostler_types::time::Millis;
use serde::Serialize;

use super::call::{ApiResponse, Call};
use super::query::MAX_LIMIT;
use crate::http::{Caller, Context, Need, Result};
use crate::peer_query::{NoAnswer, PeerQuery, query_all};

#[derive(Serialize)]
struct Page<'a> {
    now_ms: i64,
    #[serde(flatten)]
    load: Breakdown,
    tenant_count: usize,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_redacted: bool,
    no_answer: &'a [NoAnswer],
}

pub(super) fn get(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    let mut query = call.query();
    let limit = query.limit()?;
    query.finish()?;
    let servers = context.caches.load.get(|| query_all(&context.server, &PeerQuery::Load, own(context)));
    let mut load = Breakdown::merged(&servers.answers, limit);
    let active = std::mem::take(&mut load.tenants);
    let names = active.iter().filter_map(|row| row.origin.tenant.as_deref());
    let reader = context.server.state.within(std::time::Duration::MAX);
    for (name, limits) in context.server.metrics.tenant_limits(names, limit, &reader).unwrap_or_default() {
        let origin = Origin { tenant: Some(name), ..Origin::default() };
        let rates = active.iter().find(|row| row.origin == origin).map(|row| row.rates).unwrap_or_default();
        load.tenants.push(Row { origin, rates, limits: Some(limits) });
    }
    if !context.has_public_namespaces() && context.check(Need::of(Word::Mntr), caller).is_err() {
        load.namespaces.clear();
    }
    let is_redacted = context.check(Need::Admin, caller).is_err();
    if is_redacted {
        load.addresses.clear();
        load.clients.clear();
    }
    let tenant_count = context.server.state.summary().totals.tenants;
    ApiResponse::json(&Page {
        now_ms: clock::wall_ms(),
        load,
        tenant_count,
        is_redacted,
        no_answer: &servers.no_answer,
    })
}

/// Returns the load of this server's clients.
pub(super) fn own(context: &Context) -> Breakdown {
    let recent = context.server.metrics.load().recent(clock::now());
    Breakdown::of(&recent.into_iter().map(row).collect::<Vec<_>>(), MAX_LIMIT)
}

fn row((ClientLoad { client, load, connections, slowed }, period): (ClientLoad, Millis)) -> Row {
    let origin = client.map(|Client { tenant, address, namespace }| Origin {
        tenant: tenant.as_deref().map(str::to_owned),
        namespace: (!namespace.is_empty()).then(|| namespace.to_string()),
        address: Some(address.to_canonical()),
    });
    let per_s = |total: u64| total as f64 / period.to_duration().as_secs_f64();
    let rates = Rates {
        cost_ms_per_s: per_s(load.cost()) / 1e3,
        reads_per_s: per_s(load.reads),
        writes_per_s: per_s(load.writes),
        read_bytes_per_s: per_s(load.read_bytes),
        write_bytes_per_s: per_s(load.write_bytes),
        share_wait_ms_per_s: per_s(load.share_wait_ms),
        limit_wait_ms_per_s: per_s(load.limit_wait_ms),
        refused_per_s: per_s(load.refused),
        connections,
        slowed,
    };
    Row { origin: origin.unwrap_or_default(), rates, limits: None }
}
