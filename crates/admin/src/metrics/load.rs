//! Metrics of the load by tenant and by top-level znode. Metrics are public, so they have no client addresses.

use std::collections::BTreeSet;

use ostler_diagnosis::load::{Limits, Usage};
use ostler_fairness::{Load, LoadTable, Totals};
use ostler_platform::clock;
use ostler_runtime::stats::{Metric, Value};
use ostler_tree::Tenant;

use super::Metrics;
use crate::state_reader::TimedReader;

/// The key of the load that has no key of its own, as in `read_per_namespace`.
const OTHER: &str = "_other";

/// The names of two related metrics, their description, and their source.
type Pair<Source, T> = ([&'static str; 2], &'static str, fn(&Source) -> T);

macro_rules! by_both {
    ($name:literal) => {
        [concat!("ostler_tenant_", $name, "_total"), concat!("ostler_namespace_", $name, "_total")]
    };
}

const COUNTERS: [Pair<Load, f64>; 8] = [
    (by_both!("cost_seconds"), "Estimated time spent on requests", |it| it.cost() as f64 / 1e6),
    (by_both!("reads"), "Reads", |it| it.reads as f64),
    (by_both!("writes"), "Writes", |it| it.writes as f64),
    (by_both!("read_bytes"), "Size of the replies to reads", |it| it.read_bytes as f64),
    (by_both!("write_bytes"), "Size of the writes in the log", |it| it.write_bytes as f64),
    (by_both!("share_wait_seconds"), "Time waited for the fair share", |it| it.share_wait_ms as f64 / 1e3),
    (by_both!("limit_wait_seconds"), "Time waited for the write rate", |it| it.limit_wait_ms as f64 / 1e3),
    (by_both!("refused"), "Requests refused at a quota or a tenant's limit", |it| it.refused as f64),
];

const RESOURCES: [Pair<Limits, Usage>; 5] = [
    (["ostler_tenant_sessions", "ostler_tenant_sessions_limit"], "Sessions on all servers", |it| it.sessions),
    (["ostler_tenant_watches", "ostler_tenant_watches_limit"], "Watches on all servers", |it| it.watches),
    (
        ["ostler_tenant_write_rate", "ostler_tenant_write_rate_limit"],
        "Writes per second on all servers",
        |it| it.writes_per_s,
    ),
    (["ostler_tenant_znodes", "ostler_tenant_znodes_limit"], "Znodes in the subtree", |it| it.znodes),
    (["ostler_tenant_bytes", "ostler_tenant_bytes_limit"], "Data in the subtree", |it| it.bytes),
];

impl Metrics {
    pub(crate) fn load(&self) -> &LoadTable {
        &self.sources.ensemble.sharing().load
    }

    /// Returns the use and limits of up to `count` tenants: those named in `first` that still exist, then others. Returns `None` if a
    /// long command outlasts the reader's limit.
    pub(crate) fn tenant_limits<'a>(
        &self,
        first: impl Iterator<Item = &'a str>,
        count: usize,
        reader: &TimedReader<'_>,
    ) -> Option<Vec<(String, Limits)>> {
        if reader.summary().totals.tenants == 0 {
            return Some(Vec::new());
        }
        let (tenants, mut seen) = (reader.read()?.tenants().clone(), BTreeSet::new());
        let all = first.filter_map(|name| tenants.get(name)).chain(tenants.iter());
        let chosen = all.filter(|tenant| seen.insert(tenant.name.clone())).take(count);
        chosen.map(|tenant| Some((tenant.name.to_string(), self.limits_of(tenant, reader)?))).collect()
    }

    /// Returns the rows for Prometheus. `mntr` omits them, because it has no labels.
    pub(crate) fn load_table(&self, has_namespaces: bool) -> Vec<Metric> {
        let (tenants, namespaces) = (self.load().by_tenant(), self.load().by_namespace());
        let mut rows = Vec::new();
        for (index, loads) in
            std::iter::once(&tenants).chain(has_namespaces.then_some(&namespaces)).map(keyed).enumerate()
        {
            rows.extend(COUNTERS.map(|(names, help, of)| {
                let counters = loads.iter().map(|(key, load)| ((*key).to_owned(), of(load).into()));
                Metric { name: names[index], help, value: Value::Counters(counters.collect()) }
            }));
        }
        let names = tenants.named().map(|(name, _)| name);
        let limits = self
            .latest_limits
            .get(&self.sources.state, |reader| self.tenant_limits(names, Totals::MAX_NAMES, reader));
        let mut gauge = |name, help, of: &dyn Fn(&Limits) -> Option<u64>| {
            let gauges = limits.iter().filter_map(|(key, limits)| Some((key.clone(), of(limits)?.into())));
            rows.push(Metric { name, help, value: Value::Gauges(gauges.collect()) });
        };
        gauge("ostler_tenant_weight", "Weight in fair sharing", &|it| Some(it.weight.into()));
        for ([used, limit], help, of) in RESOURCES {
            gauge(used, help, &|it| Some(of(it).used));
            gauge(limit, "The tenant's limit, if it has one", &|it| of(it).limit);
        }
        rows
    }

    pub(crate) fn limits_of(&self, tenant: &Tenant, reader: &TimedReader<'_>) -> Option<Limits> {
        let used = self.sources.ensemble.sharing().tenant_use(&tenant.name, clock::now());
        let state = reader.read()?;
        let ((znodes, bytes), quota) = (state.tenant_size(tenant), state.size_limits(&tenant.subtree));
        Some(Limits {
            weight: tenant.weight,
            sessions: Usage { used: used.sessions, limit: tenant.max_sessions },
            watches: Usage { used: used.watches, limit: tenant.max_watches },
            writes_per_s: Usage { used: used.writes_per_second, limit: tenant.max_writes_per_second },
            znodes: Usage { used: znodes, limit: quota.znodes },
            bytes: Usage { used: bytes, limit: quota.bytes },
        })
    }
}

/// Returns the totals under distinct keys. A top-level znode has no slash, as in ZooKeeper's metrics.
fn keyed(totals: &Totals) -> Vec<(&str, Load)> {
    let named = totals.named().map(|(name, load)| {
        (name.strip_prefix('/').filter(|key| !["", OTHER].contains(key)).unwrap_or(name), load)
    });
    named.chain((totals.other() != Load::default()).then_some((OTHER, totals.other()))).collect()
}

#[cfg(test)]
mod tests {
    use ostler_fairness::{Client, ClientLoad};

    use super::super::prometheus;
    use super::super::table::tests::idle_metrics;
    use super::*;

    #[test]
    fn labels_are_bounded_distinct_and_escaped() {
        let client = |namespace: String, writes| ClientLoad {
            client: Some(Client { tenant: None, address: [10, 0, 0, 7].into(), namespace: namespace.into() }),
            load: Load { writes, write_cost: writes, ..Load::default() },
            connections: 1,
            slowed: 0,
        };
        let heavy = ["/_other", "_other", "/a\"\n", "/"].map(|name| client(name.to_owned(), 9));
        let metrics = idle_metrics();
        metrics.load().record(
            0,
            (0..997).map(|n| client(format!("/{n}"), 1)).chain(heavy).collect(),
            clock::now(),
        );
        let text = String::from_utf8(prometheus::text(&metrics.load_table(true)).unwrap()).unwrap();
        let series: Vec<_> =
            text.lines().filter_map(|line| line.strip_prefix("ostler_namespace_writes_total{key=")).collect();
        assert_eq!(series.len(), Totals::MAX_NAMES + 1);
        for expected in [r#""_other"} 909"#, r#""/_other"} 9"#, r#""a\"\n"} 9"#, r#""/"} 9"#] {
            assert!(series.contains(&expected), "{expected}: {series:?}");
        }
        assert!(!text.contains("10.0.0.7") && !text.contains("ostler_tenant"), "{text}");
    }

    #[test]
    fn every_metric_is_documented() {
        let manual = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/metrics.md");
        let manual = std::fs::read_to_string(manual).unwrap();
        for Metric { name, .. } in idle_metrics().load_table(true) {
            assert!(manual.contains(&format!("`{name}`")), "{name}");
        }
    }
}
