//! The proxy's metrics (`docs/reference/proxy.md`).

use std::sync::atomic::{AtomicBool, AtomicU64};

use ostler_wire::proxy::MoveReason;
use prometheus::core::Collector;
use prometheus::{
    Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry, TextEncoder,
};

use crate::machine::CloseReason;

/// Upper bounds of the buckets for the pause of a move, in seconds.
const PAUSE_BUCKETS: [f64; 9] = [0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0];

/// The figures that the event loop writes and the HTTP thread reads.
pub(crate) struct Metrics {
    registry: Registry,
    pub(crate) clients: IntGauge,
    pub(crate) memory: IntGauge,
    pub(crate) servers: IntGaugeVec,
    pub(crate) avoided_servers: IntGaugeVec,
    pub(crate) zone_connections: IntGaugeVec,
    pub(crate) moves: IntCounterVec,
    pub(crate) pauses: Histogram,
    pub(crate) replayed: IntCounterVec,
    pub(crate) closes: IntCounterVec,
    pub(crate) exits: IntCounter,
    pub(crate) is_ready: AtomicBool,
    /// The monotonic time of the event loop's last housekeeping, in milliseconds.
    pub(crate) alive_at: AtomicU64,
}

impl Metrics {
    pub(crate) fn new() -> Metrics {
        let registry =
            Registry::new_custom(Some("ostler_proxy".to_owned()), None).expect("the prefix is valid");
        fn add<M: Collector + Clone + 'static>(registry: &Registry, metric: prometheus::Result<M>) -> M {
            let metric = metric.expect("the name is valid");
            registry.register(Box::new(metric.clone())).expect("the name is unique");
            metric
        }
        let gauge = |name, help| add(&registry, IntGauge::new(name, help));
        let counters = |name, help, label, values: &mut dyn Iterator<Item = &str>| {
            let counters = add(&registry, IntCounterVec::new(Opts::new(name, help), &[label]));
            // A series that appears only with its first event has no rate.
            values.for_each(|value| counters.with_label_values(&[value]).reset());
            counters
        };
        let pauses = HistogramOpts::new(
            "move_seconds",
            "Time from the loss of a server until the next one served the session.",
        );
        Metrics {
            clients: gauge("clients", "Open client connections."),
            memory: gauge("memory_bytes", "Buffers and watches of all clients."),
            servers: add(
                &registry,
                IntGaugeVec::new(Opts::new("servers", "Server addresses by their state."), &["state"]),
            ),
            avoided_servers: add(
                &registry,
                IntGaugeVec::new(
                    Opts::new("avoided_servers", "Serving addresses to which others are preferred."),
                    &["reason"],
                ),
            ),
            zone_connections: add(
                &registry,
                IntGaugeVec::new(
                    Opts::new("zone_connections", "Connections of clients to the servers of each zone."),
                    &["zone"],
                ),
            ),
            moves: counters(
                "moves_total",
                "Completed moves of sessions.",
                "reason",
                &mut MoveReason::ALL.into_iter().map(MoveReason::name),
            ),
            pauses: add(&registry, Histogram::with_opts(pauses.buckets(PAUSE_BUCKETS.into()))),
            replayed: counters(
                "replayed_total",
                "Requests whose lost reply a move has recovered.",
                "kind",
                &mut ["read", "write"].into_iter(),
            ),
            closes: counters(
                "closes_total",
                "Closed client connections.",
                "reason",
                &mut CloseReason::ALL.iter().map(|reason| reason.name()),
            ),
            exits: add(
                &registry,
                IntCounter::new("exits_total", "Sessions closed because their process had exited."),
            ),
            is_ready: AtomicBool::new(false),
            alive_at: AtomicU64::new(0),
            registry,
        }
    }

    /// The Prometheus text format.
    pub(crate) fn text(&self) -> String {
        TextEncoder::new().encode_to_string(&self.registry.gather()).expect("gathered metrics are valid")
    }
}
