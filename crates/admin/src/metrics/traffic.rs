//! Metrics of the requests by namespace, and of the steps of replication.

use ostler_engine::Traffic;
use ostler_platform::clock;
use ostler_runtime::stats::{Metric, Series, Total, Value};

use super::Metrics;

impl Metrics {
    /// Collects the traffic that the frontends have counted since the last call, and returns the totals.
    pub(super) fn namespaces(&self) -> [Metric; 2] {
        let (mut namespaces, now) = (self.namespaces.lock(), clock::now());
        self.sources.frontends.iter().for_each(|stats| namespaces.absorb(stats.take_namespaces(), now));
        let totals = |of: fn(Traffic) -> (f64, f64)| {
            let all = namespaces.iter().map(|(name, traffic)| (name, of(traffic)));
            let total =
                |(count, sum): (f64, f64)| Total { count: count.round() as u64, sum: sum.round() as u64 };
            let used = all.filter(|(_, (count, _))| *count > 0.0);
            Value::Totals(used.map(|(name, figures)| (name.to_owned(), total(figures))).collect())
        };
        [
            Metric {
                name: "read_per_namespace",
                help: "Reads by this server's clients below a top-level znode, with the size of the replies, bytes",
                value: totals(|traffic| (traffic.reads, traffic.read_bytes)),
            },
            Metric {
                name: "write_per_namespace",
                help: "Writes by this server's clients below a top-level znode, with the size of the requests, bytes",
                value: totals(|traffic| (traffic.writes, traffic.write_bytes)),
            },
        ]
    }

    pub(super) fn replication_latencies(&self) -> [Metric; 5] {
        let stats = &self.sources.core.replication;
        let advanced = |name, help, series: &Series| Metric {
            name,
            help,
            value: Value::Advanced(series.distribution()),
        };
        [
            advanced(
                "proposal_latency",
                "Time from the proposal of a log entry until this follower receives it, milliseconds",
                &stats.received,
            ),
            advanced(
                "proposal_ack_creation_latency",
                "Time from the proposal of a log entry until it is durable on this server, milliseconds",
                &stats.durable,
            ),
            advanced(
                "quorum_ack_latency",
                "Time from this leader's proposal of a log entry until a quorum has acknowledged it, milliseconds",
                &stats.quorum,
            ),
            advanced(
                "commit_propagation_latency",
                "Time from the proposal of a log entry until this follower learns of its commit, milliseconds",
                &stats.commit_known,
            ),
            Metric {
                name: "ack_latency",
                help: "Time from this leader's proposal of a log entry until its acknowledgement, by server, milliseconds",
                value: Value::Summaries(stats.acknowledged()),
            },
        ]
    }
}
