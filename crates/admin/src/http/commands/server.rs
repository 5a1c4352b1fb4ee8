//! Commands about this server: its settings, files and statistics.

use ostler_config::ServerConfig;
use ostler_engine::ProposalSizes;
use ostler_runtime::stats::Mode;
use ostler_tree::{TREE_DIGEST_VERSION, TreeDigest};
use serde::Serialize;
use serde_json::{Value, json};

use super::clients::Connections;
use super::reply::Ordered;
use crate::four_letter;
use crate::handle::ServerHandle;
use crate::health::notes::server_report;
use crate::reports::{Detail, ServerReport, VERSION};

#[derive(Serialize)]
pub(super) struct Configuration {
    client_port: i32,
    data_dir: String,
    data_log_dir: String,
    tick_time: u32,
    max_client_cnxns: u32,
    min_session_timeout: u32,
    max_session_timeout: u32,
    server_id: i64,
    client_port_listen_backlog: i64,
}

pub(super) fn configuration(server: &ServerHandle) -> Configuration {
    let ServerConfig { listen, sessions, ensemble, .. } = &server.config;
    let data = server.data_sizes();
    Configuration {
        client_port: server.client_port.map_or(-1, i32::from),
        data_dir: data.snapshot_dir.display().to_string(),
        data_log_dir: data.log_dir.display().to_string(),
        tick_time: sessions.tick_ms.get(),
        max_client_cnxns: listen.max_connections_per_address.map_or(0, |limit| limit.get()),
        min_session_timeout: sessions.timeouts.min_ms(),
        max_session_timeout: sessions.timeouts.max_ms(),
        server_id: ensemble.as_ref().map_or(0, |ensemble| ensemble.server_id.get()),
        client_port_listen_backlog: listen.backlog.map_or(-1, |backlog| backlog.get().into()),
    }
}

#[derive(Serialize)]
pub(super) struct Dirs {
    datadir_size: u64,
    logdir_size: u64,
}

pub(super) fn dirs(server: &ServerHandle) -> Dirs {
    let data = server.data_sizes();
    Dirs { datadir_size: data.snapshot_bytes, logdir_size: data.log_bytes }
}

/// Returns the output of `envi` as key-value pairs.
pub(super) fn environment() -> Ordered<String> {
    let text = four_letter::envi();
    let pairs = text.lines().filter_map(|line| line.split_once('='));
    Ordered(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
}

#[derive(Serialize)]
pub(super) struct InitialConfiguration {
    initial_configuration: String,
}

pub(super) fn initial_configuration(server: &ServerHandle) -> InitialConfiguration {
    InitialConfiguration { initial_configuration: server.config.given.clone() }
}

/// Returns the effective settings under the names of ZooKeeper's system properties, and Java's standard properties for
/// the process.
pub(super) fn system_properties(server: &ServerHandle) -> Ordered<String> {
    let settings = server.settings().map(|(name, value)| (format!("zookeeper.{name}"), value));
    let Ordered(environment) = environment();
    let is_javas = |name: &str| ["java.io.", "os.", "user."].iter().any(|group| name.starts_with(group));
    let mut all: Vec<_> =
        settings.chain(environment.into_iter().filter(|(name, _)| is_javas(name))).collect();
    all.sort_unstable();
    Ordered(all)
}

#[derive(Serialize)]
struct Digest {
    zxid: i64,
    digest_version: i32,
    digest: i64,
}

pub(super) fn hash(server: &ServerHandle) -> Ordered<Vec<impl Serialize>> {
    let digest = |TreeDigest { zxid, digest, .. }| Digest {
        zxid: zxid.0,
        digest_version: TREE_DIGEST_VERSION,
        digest: digest as i64,
    };
    Ordered(vec![("digests".to_owned(), server.state.digests().into_iter().map(digest).collect())])
}

#[derive(Serialize)]
pub(super) struct LastSnapshot {
    zxid: String,
    timestamp: i64,
}

pub(super) fn last_snapshot(server: &ServerHandle) -> LastSnapshot {
    let newest = server.newest_snapshot();
    let (zxid, created_ms) =
        newest.map_or((-1, -1_000), |info| (info.meta.zxid, info.meta.created_ms as i64));
    LastSnapshot { zxid: format!("{zxid:x}"), timestamp: created_ms / 1_000 }
}

/// Returns the output of `mntr` as key-value pairs.
pub(super) fn monitor(server: &ServerHandle, has_namespaces: bool) -> Ordered<Value> {
    let text = four_letter::mntr_verbatim(&server.metrics.table_with(has_namespaces));
    let pairs = text.lines().filter_map(|line| line.strip_prefix("zk_")?.split_once('\t'));
    let value = |text: &str| {
        let whole = text.parse::<i64>().map(Value::from);
        whole.or_else(|_| text.parse::<f64>().map(Value::from)).unwrap_or_else(|_| Value::from(text))
    };
    Ordered(pairs.map(|(key, text)| (key.to_owned(), value(text))).collect())
}

#[derive(Serialize)]
pub(super) struct ServerStats {
    version: &'static str,
    read_only: bool,
    server_stats: Ordered<Value>,
    client_response: Sizes,
    #[serde(skip_serializing_if = "Option::is_none")]
    proposal_stats: Option<Sizes>,
    node_count: u64,
}

/// Buffer sizes. Each is -1 if nothing has been recorded.
#[derive(Serialize)]
struct Sizes {
    last_buffer_size: i64,
    min_buffer_size: i64,
    max_buffer_size: i64,
}

impl Sizes {
    fn of_replies(server: &ServerHandle) -> Sizes {
        let [last, max, min] = server.metrics.reply_sizes();
        Sizes { last_buffer_size: last, min_buffer_size: min, max_buffer_size: max }
    }

    fn new(sizes: Option<ProposalSizes>) -> Sizes {
        let [last, min, max] =
            sizes.map_or([-1; 3], |sizes| [sizes.last, sizes.min, sizes.max].map(|size| size as i64));
        Sizes { last_buffer_size: last, min_buffer_size: min, max_buffer_size: max }
    }
}

pub(super) fn server_stats(server: &ServerHandle) -> ServerStats {
    let report = server_report(&server.metrics);
    ServerStats {
        version: VERSION,
        read_only: report.mode == Mode::ReadOnly,
        server_stats: statistics(server, &report),
        client_response: Sizes::of_replies(server),
        proposal_stats: (report.mode == Mode::Leader).then(|| Sizes::new(report.proposal_sizes)),
        node_count: report.nodes,
    }
}

/// Returns the statistics under the names that Jackson derives from ZooKeeper's Java getters.
fn statistics(server: &ServerHandle, report: &ServerReport) -> Ordered<Value> {
    let Ordered(monitor) = monitor(server, false);
    let metric = |name: &str| {
        let found = monitor.iter().find(|(known, _)| known == name);
        found.map_or(Value::from(0), |(_, value)| value.clone())
    };
    let data = server.data_sizes();
    let latency = &report.latency_ms;
    let all = [
        ("packets_sent", json!(report.sent)),
        ("packets_received", json!(report.received)),
        ("fsync_threshold_exceed_count", metric("ostler_fsync_threshold_exceed_count")),
        ("client_response_stats", json!(Sizes::of_replies(server))),
        ("server_state", json!(report.mode.to_string())),
        ("min_latency", json!(latency.min)),
        ("avg_latency", json!(latency.average())),
        ("max_latency", json!(latency.max)),
        ("outstanding_requests", json!(report.outstanding)),
        ("last_processed_zxid", json!(report.zxid.0)),
        ("data_dir_size", json!(data.snapshot_bytes)),
        ("log_dir_size", json!(data.log_bytes)),
        ("num_alive_client_connections", json!(report.connections)),
        ("uptime", metric("uptime")),
        ("provider_null", json!(false)),
        ("auth_failed_count", metric("auth_failed_count")),
        ("non_mtlslocal_conn_count", json!(0)),
        ("non_mtlsremote_conn_count", json!(0)),
    ];
    Ordered(all.map(|(name, value)| (name.to_owned(), value)).into())
}

#[derive(Serialize)]
pub(super) struct Stats {
    #[serde(flatten)]
    server: ServerStats,
    #[serde(flatten)]
    connections: Connections,
}

pub(super) fn stats(server: &ServerHandle) -> Stats {
    Stats { server: server_stats(server), connections: Connections::of(server, Detail::Brief) }
}
