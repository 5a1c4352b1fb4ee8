//! The table of all server metrics, in the order in which `mntr` prints them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use ostler_datadir::lost_data::SetAside;
use ostler_diagnosis::load::Limits;
use ostler_engine::{
    CoreStatus, EnsembleView, FrontendStats, Histogram, HistogramSnapshot, Lease, Migration, Namespaces,
    Recorder,
};
use ostler_fairness::Totals;
use ostler_platform::clock;
use ostler_platform::tls::Certificates;
use ostler_runtime::audit::AuditStats;
use ostler_runtime::backups::BackupStats;
use ostler_runtime::client_io::tls::TlsStats;
use ostler_runtime::disk::log_writer::LogStats;
use ostler_runtime::disk::snapshots::SnapshotStats;
use ostler_runtime::limits::admission::ResourceLimits;
use ostler_runtime::limits::memory::MemoryUsage;
use ostler_runtime::stats::{CoreStats, DiskSpace, Metric, Mode, Series, ServerStatus, Value};
use ostler_types::LogIndex;
use ostler_types::time::{Millis, MonoTime};
use parking_lot::Mutex;

use super::latest::Latest;
use super::process::{self, file_descriptors};
use super::quota_sums::QuotaSums;
use crate::reports::{ServerReport, Summary, VERSION};
use crate::state_reader::{StateReader, StateSummary};

/// The counters and state from which the metrics are read.
pub struct Sources {
    pub state: StateReader,
    pub frontends: Vec<Arc<FrontendStats>>,
    pub resources: Arc<ResourceLimits>,
    /// All zeros without TLS.
    pub tls: Arc<TlsStats>,
    /// Empty without TLS.
    pub certificates: Arc<Certificates>,
    /// All zeros without an audit log.
    pub audit: Arc<AuditStats>,
    pub log: Arc<LogStats>,
    pub snapshots: Arc<SnapshotStats>,
    /// Number of snapshots sent to other servers.
    pub snapshots_sent: Arc<AtomicU64>,
    pub space: Arc<DiskSpace>,
    /// Unusable data that was set aside at this or an earlier start.
    pub set_aside: Option<SetAside>,
    /// None without `ostler.backup.to`.
    pub backups: Option<Arc<BackupStats>>,
    pub core: Arc<CoreStats>,
    /// This server's role and replication state.
    pub status: Arc<Mutex<CoreStatus>>,
    pub lease: Arc<Lease>,
    pub ensemble: Arc<EnsembleView>,
    /// The hash of the cluster id, which clients may know.
    pub cluster: u64,
    pub migration: Arc<Migration>,
    pub recorder: Arc<Recorder>,
    /// `ostler.slowRequestTime`.
    pub slow_request: Millis,
    /// Whether the server serves read-only sessions without a quorum.
    pub read_only_mode: bool,
    /// Whether the configuration has `server.N` lines.
    pub in_ensemble: bool,
}

/// All metrics of the server, readable at any time from any thread. Reading does not wait for replies from other
/// threads, nor for the end of a long command.
pub struct Metrics {
    pub(crate) sources: Sources,
    /// The server's start time, on the monotonic clock and in Unix time.
    started: MonoTime,
    pub(super) started_unix_ms: i64,
    /// The time at which the server started serving, or [`NOT_YET`].
    serving_since: AtomicU64,
    /// Duration of startup.
    startup: Series,
    /// Time to load the snapshot at startup, if there was one.
    startup_snapshot: Series,
    /// Traffic that has been collected from the frontends.
    pub(super) namespaces: Mutex<Namespaces>,
    quota_sums: Latest<QuotaSums>,
    has_open_root: Latest<bool>,
    pub(super) outlook: Mutex<super::outlook::Outlook>,
    pub(crate) sampler: super::sampler::Sampler,
    pub(super) last_cause: Mutex<super::slowdown::LastCause>,
    pub(super) latest_limits: Latest<Vec<(String, Limits)>>,
}

const NOT_YET: MonoTime = MonoTime::MAX;

impl Metrics {
    /// `started` is the server's start time on the monotonic clock.
    pub fn new(sources: Sources, started: MonoTime) -> Metrics {
        let started_unix_ms = clock::wall_ms() - clock::now().since(started).get() as i64;
        let serving_since = AtomicU64::new(NOT_YET.get());
        let (startup, startup_snapshot, namespaces, quota_sums, latest_limits) = Default::default();
        Metrics {
            sources,
            started,
            started_unix_ms,
            serving_since,
            startup,
            startup_snapshot,
            namespaces,
            quota_sums,
            has_open_root: Latest::default(),
            outlook: Mutex::default(),
            sampler: Default::default(),
            last_cause: Mutex::default(),
            latest_limits,
        }
    }

    /// Records the time taken to load the snapshot at startup.
    pub fn snapshot_loaded(&self, took: Duration) {
        self.startup_snapshot.record(took);
    }

    /// Records that the server has started serving.
    pub fn serving(&self) {
        let now = clock::now();
        self.startup.record(now.since(self.started).to_duration());
        self.serving_since.store(now.get(), Ordering::Relaxed);
    }

    pub(crate) fn record_scheduling_delay(&self, delay: Duration) {
        self.sources.ensemble.record_scheduling_delay(delay);
    }

    /// Returns this server's role and replication state.
    pub fn status(&self) -> CoreStatus {
        self.sources.status.lock().clone()
    }

    /// Returns the indexes of the last applied entry and the last entry in the log.
    pub fn applied_of(&self) -> (LogIndex, LogIndex) {
        (self.sources.state.summary().applied, self.sources.status.lock().last)
    }

    /// Resets the counters and summaries for `srst`. Startup metrics are kept.
    pub(crate) fn reset(&self) {
        let Sources { frontends, resources, tls, log, snapshots, core, .. } = &self.sources;
        frontends.iter().for_each(|stats| stats.reset());
        *self.namespaces.lock() = Namespaces::default();
        tls.reset();
        resources.reset_counters();
        log.reset();
        snapshots.reset();
        core.reset();
        self.sources.backups.iter().for_each(|backups| backups.reset());
    }

    /// Whether the membership has other servers, or the server was started as a member of an ensemble.
    pub(crate) fn in_ensemble(&self) -> bool {
        let status = self.sources.status.lock();
        self.sources.in_ensemble || status.membership.voters.len() + status.membership.learners.len() > 1
    }

    /// Returns the server's role, or `None` until its log is applied and while it has no contact with a quorum.
    pub fn mode(&self) -> Option<Mode> {
        let Sources { status, lease, .. } = &self.sources;
        if !self.in_ensemble() {
            return status.lock().serving.then_some(Mode::Standalone);
        }
        let status = status.lock();
        let now = clock::now();
        if self.sources.read_only_mode && status.applied.0 > 0 && lease.is_cut_off(self.started, now) {
            return Some(Mode::ReadOnly);
        }
        if !status.serving || !lease.has_recent_contact(now) {
            return None;
        }
        let is_voter = status.membership.voters.contains(&status.node);
        Some(match (status.is_leader, is_voter) {
            (true, _) => Mode::Leader,
            (false, true) => Mode::Follower,
            (false, false) => Mode::Observer,
        })
    }

    /// Returns the process metrics, which are not part of [`table`](Self::table) or `mntr`.
    pub fn process(&self) -> Vec<Metric> {
        process::rows(self.started_unix_ms)
    }

    /// Returns all metrics. Add new metrics here; `docs/reference/metrics.md` lists those specific to Ostler.
    ///
    /// collectd reads only the first 4 KiB of `mntr` and expects the metrics of ZooKeeper 3.4 there. Keys that contain
    /// a znode name come last, because some agents cannot parse them.
    pub fn table(&self) -> Vec<Metric> {
        self.table_with(true)
    }

    /// Like [`table`](Self::table), with the rows that name top-level znodes only if it `has_namespaces`.
    pub(crate) fn table_with(&self, has_namespaces: bool) -> Vec<Metric> {
        let state = self.sources.state.summary();
        let server = self.server_with(&state);
        let (sessions, ephemerals, data_bytes) =
            (state.sessions as u64, state.totals.ephemerals as u64, state.totals.data_bytes);
        let ServerReport { latency_ms, received, sent, connections, outstanding, nodes, .. } = server;
        let tls = &self.sources.tls;
        let uptime = clock::now().since(MonoTime(self.serving_since.load(Ordering::Relaxed))).get();
        let [last_reply, max_reply, min_reply] = self.reply_sizes();

        let mut rows = vec![Metric::text(
            "version",
            "Compatible ZooKeeper version, followed by the Ostler version",
            VERSION,
        )];
        rows.extend(self.states());
        rows.extend([
            // Requests.
            Metric::gauge("avg_latency", "Average request latency, milliseconds", latency_ms.average()),
            Metric::gauge("max_latency", "Maximum request latency, milliseconds", latency_ms.max),
            Metric::gauge("min_latency", "Minimum request latency, milliseconds", latency_ms.min),
            Metric::gauge("packets_received", "Packets received from clients", received),
            Metric::gauge("packets_sent", "Packets sent to clients, watch events included", sent),
            Metric::gauge("num_alive_connections", "Client connections", connections),
            Metric::gauge("outstanding_requests", "Requests received and not yet answered", outstanding),
            Metric::gauge("uptime", "Time since the server started serving, milliseconds", uptime),
            // The tree.
            Metric::gauge("znode_count", "Number of znodes; the root counts twice", nodes),
            Metric::gauge(
                "watch_count",
                "Watches of all kinds; a persistent watch counts twice",
                self.total(|s| s.watches.get()),
            ),
            Metric::gauge("ephemerals_count", "Ephemeral znodes", ephemerals),
            Metric::gauge("approximate_data_size", "Total size of all paths and data, bytes", data_bytes),
        ]);
        if let Some((open, limit)) = file_descriptors() {
            rows.push(Metric::gauge("open_file_descriptor_count", "Open file descriptors", open));
            rows.push(Metric::gauge(
                "max_file_descriptor_count",
                "Maximum number of open file descriptors",
                limit,
            ));
        }
        let status = self.in_ensemble().then(|| self.status());
        if let Some(status) = status.as_ref().filter(|status| status.is_leader) {
            rows.extend(self.leader(status));
        }
        rows.extend([
            Metric::gauge("global_sessions", "Sessions of the ensemble", sessions),
            // Sessions are always global, and connections are dropped only by the token bucket.
            Metric::gauge("local_sessions", "Sessions local to this server; always 0", 0u64),
            Metric::gauge(
                "connection_drop_probability",
                "Probability that a handshake is dropped at random; always 0",
                0.0,
            ),
            Metric::gauge("outstanding_tls_handshake", "TLS handshakes in progress", tls.outstanding()),
            Metric::gauge(
                "last_client_response_size",
                "Size of the last reply or event, bytes; -1 if none",
                last_reply,
            ),
            Metric::gauge("max_client_response_size", "Largest reply or event, bytes; -1 if none", max_reply),
            Metric::gauge(
                "min_client_response_size",
                "Smallest reply or event, bytes; -1 if none",
                min_reply,
            ),
            Metric::gauge("auth_failed_count", "Client certificates rejected", tls.refused()),
        ]);
        rows.extend(self.counters());
        rows.extend(self.summaries());
        rows.extend(self.ostler_metrics());
        if let Some(status) = &status {
            rows.extend(self.ensemble(status));
        }
        rows.extend(self.replication_latencies());
        rows.extend(self.service_rows());
        rows.extend(self.outlook_rows());
        // The traffic is collected in any case.
        rows.extend(self.quotas().chain(self.namespaces()).filter(|_| has_namespaces));
        rows
    }

    /// Whether every client may list the top-level znodes.
    pub(crate) fn has_open_root(&self) -> bool {
        self.has_open_root.get(&self.sources.state, |reader| Some(reader.read()?.may_reach("/", "/", &[])))
    }

    /// Returns the sizes of the last, largest and smallest reply, or -1 before the first reply.
    pub(crate) fn reply_sizes(&self) -> [i64; 3] {
        let all = self.sources.frontends.iter().filter(|stats| stats.min_frame.get() > 0);
        let last = all.clone().max_by_key(|stats| stats.last_frame.1.get()).map(|s| s.last_frame.0.get());
        let max = all.clone().map(|stats| stats.max_frame.get()).max();
        let min = all.map(|stats| stats.min_frame.get()).min();
        [last, max, min].map(|size| size.map_or(-1, |size| size as i64))
    }

    fn counters(&self) -> Vec<Metric> {
        let Sources { resources, tls, snapshots, .. } = &self.sources;
        let counts = self.sources.core.counts();
        let status = self.status();
        vec![
            Metric::counter(
                "bytes_received_count",
                "Bytes received from clients",
                self.total(|s| s.bytes_received.get()),
            ),
            Metric::counter(
                "connection_rejected",
                "Connections rejected by maxClientCnxns, maxCnxns and connection_throttle_tokens",
                resources.rejected() + resources.throttled(),
            ),
            Metric::counter(
                "connection_drop_count",
                "Connections closed by the client without closing the session",
                self.total(|s| s.dropped()),
            ),
            Metric::counter(
                "connection_request_count",
                "Client handshakes, for new and existing sessions",
                self.total(|s| s.connect_requests.get()),
            ),
            Metric::counter(
                "connection_revalidate_count",
                "Sessions resumed on a new connection",
                self.total(|s| s.sessions_attached.get()),
            ),
            Metric::counter(
                "large_requests_rejected",
                "Requests refused by largeRequestMaxBytes; always 0, because the setting has no effect",
                0u64,
            ),
            Metric::counter(
                "sessionless_connections_expired",
                "Connections closed because they did not request a session in time",
                self.total(|s| s.sessionless_closed.get()),
            ),
            Metric::counter(
                "stale_sessions_expired",
                "Sessions that expired while this server was leader",
                counts.sessions_expired(),
            ),
            Metric::counter(
                "looking_count",
                "Times that this server started looking for a leader",
                counts.elections_started,
            ),
            Metric::counter(
                "proposal_count",
                "Commands that this server proposed as the leader",
                status.proposals.count,
            ),
            Metric::counter(
                "commit_count",
                "Commands that were committed while this server was leader",
                status.commits,
            ),
            Metric::counter(
                "revalidate_count",
                "Sessions resumed on other servers while this server was leader",
                status.remote_resumes,
            ),
            Metric::counter(
                "diff_count",
                "Times that a server caught up from this leader's log, without a snapshot",
                status.log_syncs,
            ),
            Metric::counter(
                "snap_count",
                "Snapshots sent to other servers",
                self.sources.snapshots_sent.load(Ordering::Relaxed),
            ),
            Metric::counter(
                "digest_mismatches_count",
                "Times that another server's state differed from this leader's",
                counts.differences,
            ),
            Metric::counter(
                "fsync_threshold_exceed_count",
                "Log writes slower than fsync.warningthresholdms",
                self.sources.log.slow(),
            ),
            Metric::counter(
                "throttled_ops",
                "Writes refused (THROTTLEDOP) or delayed for lack of disk space or memory",
                self.total(|s| s.refused_full.get()),
            ),
            Metric::counter(
                "tls_handshake_exceeded",
                "Connections closed by netty.server.outstandingHandshake.limit",
                tls.exceeded(),
            ),
            Metric::counter("unsuccessful_handshake", "TLS handshakes that failed", tls.failed()),
            Metric::counter("snapshot_error_count", "Snapshots that failed", snapshots.failed()),
        ]
    }

    fn summaries(&self) -> Vec<Metric> {
        let Sources { log, snapshots, core, .. } = &self.sources;
        let now = clock::now();
        let spread = |of: fn(&FrontendStats) -> &Histogram| {
            HistogramSnapshot::of(self.sources.frontends.iter().map(|stats| of(stats)), now).into()
        };
        let told = |name, help, of| Metric { name, help, value: Value::Basic(spread(of)) };
        vec![
            Metric {
                name: "readlatency",
                help: "Latency of requests that are answered without the log, milliseconds",
                value: Value::Advanced(spread(|stats| &stats.read_ms)),
            },
            Metric {
                name: "updatelatency",
                help: "Latency of requests that go through the log, milliseconds",
                value: Value::Advanced(spread(|stats| &stats.write_ms)),
            },
            Metric {
                name: "propagation_latency",
                help: "Time from the proposal of a log entry until this server applies it, milliseconds",
                value: Value::Advanced(core.propagation.distribution()),
            },
            told("node_created_watch_count", "Watchers notified of a znode creation", |s| &s.notified[0]),
            told("node_deleted_watch_count", "Watchers notified of a znode deletion", |s| &s.notified[1]),
            told("node_changed_watch_count", "Watchers notified of a data change", |s| &s.notified[2]),
            told("node_children_watch_count", "Watchers notified of a child change", |s| &s.notified[3]),
            Metric::basic("fsynctime", "Time to write and fsync the log, milliseconds", &log.fsync),
            Metric::basic("snapshottime", "Time to write a snapshot, milliseconds", &snapshots.time),
            Metric::basic(
                "election_time",
                "Time to find a leader after startup or the loss of a leader, milliseconds",
                &core.elections,
            ),
            Metric::basic("dbinittime", "Time from startup until serving, milliseconds", &self.startup),
            Metric::basic(
                "startup_snap_load_time",
                "Time to load the snapshot at startup, milliseconds",
                &self.startup_snapshot,
            ),
        ]
    }

    fn ostler_metrics(&self) -> Vec<Metric> {
        let Sources { state, resources, log, audit, certificates, space, core, .. } = &self.sources;
        let counts = core.counts();
        let ends = self.sources.frontends.iter().flat_map(|stats| stats.closed_by_reason());
        let mut closed: BTreeMap<&str, u64> = BTreeMap::new();
        ends.for_each(|(end, count)| *closed.entry(end).or_default() += count);
        let closed = closed.into_iter().map(|(end, count)| (end.to_owned(), count.into()));
        let expiry = self.sources.status.lock().expiry;
        let applied = state.summary().applied.0;
        let certificate = certificates.seconds_left(SystemTime::now()).map(|left| {
            let help = "Time until a certificate or CA of this server expires, seconds; negative after";
            Metric::gauge("ostler_certificate_seconds_left", help, left)
        });
        let mut rows = vec![
            Metric::counter(
                "ostler_fsync_threshold_exceed_count",
                "Log writes slower than fsync.warningthresholdms",
                log.slow(),
            ),
            Metric::counter(
                "ostler_sessions_created",
                "Sessions opened on this server",
                self.total(|s| s.sessions_created.get()),
            ),
            Metric::counter(
                "ostler_auth_failed_total",
                "Authentications (addauth) refused",
                self.total(|s| s.auth_failed.get()),
            ),
            Metric::counter(
                "ostler_oversized_requests_total",
                "Requests refused for exceeding jute.maxbuffer",
                self.total(|s| s.oversized.get()),
            ),
            Metric::counter(
                "ostler_handshakes_throttled_total",
                "Handshakes rejected by connection_throttle_tokens",
                resources.throttled(),
            ),
            Metric::gauge(
                "ostler_log_has_room",
                "1, or 0 while the log cannot grow and writes are refused",
                u64::from(resources.has_log_space()),
            ),
            Metric::counter(
                "ostler_side_task_panics_total",
                "Panics in backups, HTTP and other background tasks, which the server has survived",
                ostler_platform::side_task::panics(),
            ),
            Metric::counter(
                "ostler_audit_lines_lost_total",
                "Audit log lines lost because the disk was too slow or the write failed",
                audit.lost(),
            ),
            Metric::gauge("ostler_applied_index", "Index of the last applied log entry", applied),
            Metric::gauge(
                "ostler_sessions_about_to_expire",
                "Sessions with less than a third of their timeout left; 0 unless this server is leader",
                expiry.about_to_expire as u64,
            ),
            Metric::gauge(
                "ostler_sessions_held_back",
                "Timed-out sessions whose expiry is delayed by ostler.sessionExpiriesPerSecond",
                expiry.held_back as u64,
            ),
            Metric::gauge(
                "ostler_expiry_alarm",
                "1 while a large share of all sessions is about to expire (ostler.sessionExpiryAlarmPercent)",
                u64::from(expiry.is_alarm_raised),
            ),
            Metric {
                name: "ostler_sessions_ended_total",
                help: "Sessions that ended while this server was leader, by cause",
                value: Value::Counters(counts.ended()),
            },
            Metric {
                name: "ostler_sessions_expired_total",
                help: "Expired sessions that this server owned, by cause",
                value: Value::Counters(counts.expired()),
            },
            Metric {
                name: "ostler_connections_closed_total",
                help: "Closed client connections, by reason",
                value: Value::Counters(closed.collect()),
            },
            Metric {
                name: "ostler_disk_free_bytes",
                help: "Free space on the disks of dataDir and dataLogDir, bytes, measured every minute",
                value: Value::Gauges(space.free_bytes()),
            },
            Metric {
                name: "ostler_disk_full_in_seconds",
                help: "Time until the disks of dataDir and dataLogDir are full, at the last day's growth rate",
                value: Value::Gauges(space.full_in_seconds()),
            },
            Metric::gauge(
                "ostler_memory_has_room",
                "1, or 0 while any server is low on memory and creates are refused",
                u64::from(resources.memory().growth_allowed()),
            ),
        ];
        if let Some(MemoryUsage { limit, used, .. }) = resources.memory().usage() {
            let limit_help =
                "Memory limit of the server, set by its container, the machine or ostler.memoryLimit, bytes";
            let used_help = "Memory used towards the limit, excluding reclaimable page cache, bytes";
            rows.push(Metric::gauge("ostler_memory_limit_bytes", limit_help, limit));
            rows.push(Metric::gauge("ostler_memory_used_bytes", used_help, used));
        }
        rows.extend(self.change_history());
        rows.extend(certificate);
        rows.extend(self.sources.set_aside.as_ref().map(|aside| {
            let help = "Time at which unusable data of this server was set aside, Unix seconds";
            Metric::gauge("ostler_data_set_aside_timestamp_seconds", help, aside.unix_seconds())
        }));
        rows.extend(self.sources.backups.iter().flat_map(|backups| super::backups::rows(backups)));
        rows
    }

    fn change_history(&self) -> [Metric; 2] {
        let state = self.sources.state.summary();
        let age_ms =
            state.history_oldest_ms.map_or(0, |oldest| clock::wall_ms().saturating_sub(oldest).max(0));
        [
            Metric::gauge(
                "ostler_change_history_bytes",
                "Size of the change history, bytes",
                state.history_bytes as u64,
            ),
            Metric::gauge(
                "ostler_change_history_seconds",
                "Age of the oldest change in the change history, seconds",
                age_ms / 1_000,
            ),
        ]
    }

    /// Returns ZooKeeper's quota metrics: sums over the quotas below each top-level znode. As in ZooKeeper, -1 (no
    /// limit) is added like any other value.
    fn quotas(&self) -> impl Iterator<Item = Metric> + use<> {
        let permit = self.sources.resources.memory().permit(ostler_runtime::limits::memory::Purpose::Report);
        let QuotaSums { mut sums, has_plain_quota } =
            self.quota_sums.get(&self.sources.state, |reader| QuotaSums::read(reader, &permit));
        let of_tenants = sums.keys().filter(|top| !has_plain_quota.contains(*top));
        let omitted: BTreeSet<String> = of_tenants.skip(Totals::MAX_NAMES).cloned().collect();
        sums.retain(|top, _| !omitted.contains(top));
        let names = [
            ("quota_count_limit_per_namespace", "Sum of the znode count quotas below a top-level znode"),
            ("quota_bytes_limit_per_namespace", "Sum of the byte quotas below a top-level znode"),
            ("quota_count_usage_per_namespace", "Znodes charged to the quotas below a top-level znode"),
            ("quota_bytes_usage_per_namespace", "Bytes charged to the quotas below a top-level znode"),
        ];
        let mut errors = self.sources.core.counts().quota_errors;
        let reader = self.sources.state.within(Duration::ZERO);
        let is_deleted =
            |top: &str| reader.read().is_some_and(|state| state.lookup(&format!("/{top}")).is_none());
        for (top, _) in errors.extract_if(.., |top, _| !top.is_empty() && is_deleted(top)) {
            self.sources.core.forget_quota_errors(&top);
        }
        let errors = errors.into_iter().filter(|(top, _)| !omitted.contains(top));
        let errors = Metric {
            name: "quota_exceeded_error_per_namespace",
            help: "Writes of this server's clients refused by quotas below a top-level znode",
            value: Value::Counters(errors.map(|(top, count)| (top, count.into())).collect()),
        };
        let sums = names.into_iter().enumerate().map(move |(index, (name, help))| {
            let gauges = sums.iter().map(|(top, sums)| (top.clone(), sums[index].into())).collect();
            Metric { name, help, value: Value::Gauges(gauges) }
        });
        sums.chain([errors])
    }

    pub(crate) fn server_with(&self, state: &StateSummary) -> ServerReport {
        let latency = self.latency();
        let mode = self.mode().unwrap_or(Mode::Standalone);
        let proposals = self.sources.status.lock().proposals;
        ServerReport {
            mode,
            proposal_sizes: proposals.sizes,
            latency_ms: Summary {
                count: latency.count,
                sum: latency.sum,
                min: latency.min.unwrap_or(0),
                max: latency.max,
            },
            received: self.total(|s| s.received.get()),
            sent: self.total(|s| s.sent.get()),
            connections: self.total(|s| s.connections.get()),
            outstanding: self.total(|s| s.outstanding.get()),
            zxid: state.zxid,
            nodes: state.totals.znodes as u64,
            member: None,
            notes: Vec::new(),
        }
    }

    /// Returns the latency of all requests, in milliseconds.
    pub(super) fn latency(&self) -> HistogramSnapshot {
        let stats = self.sources.frontends.iter();
        HistogramSnapshot::of(stats.flat_map(|stats| [&stats.read_ms, &stats.write_ms]), clock::now())
    }

    pub(super) fn total(&self, of: impl Fn(&FrontendStats) -> u64) -> u64 {
        self.sources.frontends.iter().map(|stats| of(stats)).sum()
    }
}

impl ServerStatus for Metrics {
    fn mode(&self) -> Option<Mode> {
        Metrics::mode(self)
    }

    fn core(&self) -> CoreStatus {
        self.status()
    }

    fn snapshots_written(&self) -> u64 {
        self.sources.snapshots.time.distribution().count
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Returns the metrics of a server that has had no activity.
    pub(crate) fn idle_metrics() -> Metrics {
        let config = ostler_config::standalone_default(&ostler_config::Overrides::default()).unwrap().config;
        let sources = Sources {
            state: StateReader::new(Arc::default()),
            frontends: vec![Arc::default(), Arc::default()],
            resources: Arc::new(ResourceLimits::new(&config.listen, None, MonoTime::ZERO)),
            tls: Arc::default(),
            audit: Arc::default(),
            certificates: Arc::default(),
            log: Arc::default(),
            snapshots: Arc::default(),
            snapshots_sent: Arc::default(),
            space: Arc::new(DiskSpace::new(&config.data)),
            set_aside: None,
            backups: None,
            core: Arc::default(),
            status: Arc::default(),
            lease: Arc::new(Lease::alone()),
            ensemble: Arc::default(),
            cluster: 1,
            migration: Arc::default(),
            recorder: Arc::default(),
            slow_request: Millis(200),
            read_only_mode: false,
            in_ensemble: false,
        };
        Metrics::new(sources, clock::now())
    }

    /// The keys recorded from a standalone Apache ZooKeeper 3.9.5 with its default metrics provider.
    const ZOOKEEPERS: &str = include_str!("../../../server/tests/zookeeper_mntr_keys.txt");
    /// Keys of earlier ZooKeeper releases that agents still read.
    const EARLIER: [&str; 1] = ["zk_fsync_threshold_exceed_count"];

    #[test]
    fn every_key_is_zookeepers_or_has_the_ostler_prefix() {
        let metrics = idle_metrics();
        let text = crate::four_letter::mntr(&metrics.table());
        assert!(text.starts_with(&format!(
            "zk_version\t{VERSION}\nzk_server_state\tstandalone\nzk_avg_latency\t0.0\n"
        )));
        assert!(text.contains("\nzk_uptime\t0\n"), "not serving yet: {text}");
        let mut seen = BTreeSet::new();
        for line in text.lines() {
            let (key, value) = line.split_once('\t').expect(line);
            assert!(seen.insert(key), "{key} is there twice");
            assert!(!value.is_empty(), "{line}");
            let zookeepers = ZOOKEEPERS.lines().chain(EARLIER).any(|known| known == key);
            assert_ne!(zookeepers, key.contains("ostler_"), "{key}");
        }
    }

    #[test]
    fn a_standalone_server_has_a_mode_once_it_serves() {
        let metrics = idle_metrics();
        assert!(metrics.mode().is_none(), "a client would be turned away");
        metrics.sources.status.lock().serving = true;
        assert!(matches!(metrics.mode(), Some(Mode::Standalone)));
    }

    #[test]
    fn srst_resets_only_counters_and_summaries() {
        let metrics = idle_metrics();
        metrics.serving();
        let Sources { frontends, resources, log, snapshots, .. } = &metrics.sources;
        frontends[0].received.add(3);
        frontends[1].write_ms.record(3, clock::now());
        frontends[1].connections.add(3);
        log.fsync.record(std::time::Duration::from_secs(3));
        snapshots.time.record(std::time::Duration::from_secs(3));
        assert!(!resources.set_log_space(ostler_storage::Space::Ok, None));
        let value = |name| metrics.table().into_iter().find(|row| row.name == name).unwrap().value;
        let count = |name| match value(name) {
            Value::Basic(all) => all.count,
            other => panic!("{other:?}"),
        };
        let gauge = |number: u64| Value::Gauge(number.into());
        assert_eq!((value("packets_received"), value("max_latency")), (gauge(3), gauge(3)));
        assert_eq!((count("fsynctime"), count("snapshottime"), count("dbinittime")), (1, 1, 1));
        metrics.reset();
        assert_eq!((value("packets_received"), value("max_latency")), (gauge(0), gauge(0)));
        assert_eq!((value("num_alive_connections"), value("ostler_log_has_room")), (gauge(3), gauge(1)));
        assert_eq!((count("fsynctime"), count("snapshottime"), count("dbinittime")), (0, 0, 1));
    }
}
