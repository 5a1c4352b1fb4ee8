//! The server's metrics: one table of [`Metric`]s, which `mntr` and the Prometheus endpoint each print in their own
//! format.
//!
//! ```text
//!  every thread --counts--> FrontendStats, LogStats, Gate, ... --read by--> Metrics::table
//!                                                                         |        |
//!                                            four_letter::mntr (reporter) <        > prometheus::text <- http
//! ```
//!
//! Each metric is a row in `table`. Its name is ZooKeeper's, or starts with `ostler_`. ZooKeeper metrics without a
//! counterpart in Ostler (request processors, JVM, caches) are omitted rather than reported as a constant 0.

#[cfg(test)]
mod agent_tests;
mod backups;
pub(crate) mod counter_sample;
mod ensemble;
mod latest;
mod load;
mod outlook;
mod process;
pub mod prometheus;
mod quota_sums;
pub(crate) mod sampler;
mod service;
mod slowdown;
mod table;
mod traffic;
mod trouble;

pub(crate) use process::kib;
pub(crate) use sampler::rounded;
pub(crate) use slowdown::{Stage, zone_warning};
pub use table::{Metrics, Sources};
pub use trouble::Trouble;

pub use ostler_runtime::stats::{Distribution, Metric, Number, Quantiles, Total, Value};

#[cfg(test)]
pub(crate) mod tests {
    pub(crate) use super::table::tests::idle_metrics;
    use super::*;

    /// A row of every kind.
    pub(crate) fn one_of_each() -> Vec<Metric> {
        let recent = Quantiles { p50: 1.5, p90: 2.5, p95: 3.0, p99: 4.0, p999: 5.0 };
        let some = Distribution { count: 4, sum: 5.25, min: 0.5, max: 3.75, recent };
        let by_top = vec![("a".to_owned(), Number::Whole(7)), ("b\"\\".to_owned(), Number::Whole(-1))];
        vec![
            Metric::text("server_state", "Role of this server", "standalone"),
            Metric::gauge("znode_count", "Znodes", 9u64),
            Metric::gauge("avg_latency", "Average, milliseconds", 0.6186),
            Metric::gauge("last_client_response_size", "Bytes", -1i64),
            Metric::counter("connection_rejected", "Connections rejected", 1u64),
            Metric { name: "quota_count_limit_per_namespace", help: "Limit", value: Value::Gauges(by_top) },
            Metric {
                name: "quota_bytes_limit_per_namespace",
                help: "No quota is set",
                value: Value::Gauges(vec![]),
            },
            Metric { name: "fsynctime", help: "Time of an fsync, milliseconds", value: Value::Basic(some) },
            Metric { name: "readlatency", help: "Latency, milliseconds", value: Value::Advanced(some) },
        ]
    }
}
