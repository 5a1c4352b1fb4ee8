//! Checks that monitoring agents can parse `ruok`, `stat` and `mntr`. Each parser summarizes the rules in one agent's
//! source.

use std::collections::BTreeMap;

use ostler_types::NodeId;

use super::Metrics;
use super::table::tests::idle_metrics;
use crate::four_letter;
use crate::health::notes::server_report;

/// Returns the metrics of a leader with two followers.
fn leader_metrics() -> Metrics {
    let mut metrics = idle_metrics();
    metrics.sources.in_ensemble = true;
    metrics.serving();
    let mut status = metrics.status();
    let nodes = [1, 2, 3].map(NodeId);
    (status.node, status.leader, status.is_leader, status.serving) = (nodes[0], Some(nodes[0]), true, true);
    status.membership.voters = nodes.to_vec();
    *metrics.sources.status.lock() = status;
    metrics
}

fn mntr(metrics: &Metrics) -> String {
    four_letter::mntr(&metrics.table())
}

/// Returns the leading run of ASCII letters, digits and `_`.
fn name(text: &str) -> &str {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next().unwrap_or_default()
}

/// Datadog's `zk` check reads the lines of `stat` by position. The statistics start after an empty line.
fn datadog(stat: &str) -> Result<(Vec<f64>, String), String> {
    let mut lines = stat.lines();
    let version =
        lines.next().and_then(|line| line.strip_prefix("Zookeeper version: ")).ok_or("no version")?;
    let version =
        version.split('-').next().unwrap_or_default().split('.').map(|part| part.parse::<u32>().ok());
    // The `Connections` line exists since this version.
    if version.collect::<Vec<_>>() < vec![Some(3), Some(4), Some(5)] {
        return Err("an old version".to_owned());
    }
    lines.next();
    lines.by_ref().find(|line| line.trim().is_empty()).ok_or("no empty line")?;
    let mut value = || match lines.next().map(|line| line.split(':').collect::<Vec<_>>()).as_deref() {
        Some([_, value]) => Ok(value.trim().to_owned()),
        other => Err(format!("{other:?}")),
    };
    let number = |text: &str| text.parse::<f64>().map_err(|_| format!("{text} is no number"));
    let mut figures = value()?.split('/').map(number).collect::<Result<Vec<f64>, String>>()?;
    for _ in ["received", "sent", "connections", "outstanding"] {
        figures.push(number(&value()?)?);
    }
    let zxid = value()?;
    i64::from_str_radix(zxid.trim_start_matches("0x"), 16).map_err(|error| error.to_string())?;
    let mode = value()?;
    figures.push(number(&value()?)?);
    Ok((figures, mode))
}

/// Telegraf's `zookeeper` input, in many years of releases, discards the whole response if one line has another format.
fn telegraf(mntr: &str) -> Result<BTreeMap<&str, &str>, String> {
    let field = |line| {
        let name = name(str::strip_prefix(line, "zk_")?);
        let value = line[3 + name.len()..].strip_prefix('\t')?;
        let is_plain = |c: char| c.is_alphanumeric() || "_.-".contains(c);
        (!name.is_empty() && value.starts_with(is_plain)).then_some((name, value))
    };
    mntr.lines().map(|line| field(line).ok_or_else(|| line.to_owned())).collect()
}

/// collectd's `zookeeper` plugin reads 4 KiB and parses the integer prefix of each value.
fn collectd(mntr: &str) -> BTreeMap<&str, i64> {
    let begin = &mntr[..mntr.len().min(4096)];
    let whole = |value: &str| value.split('.').next().and_then(|digits| digits.parse().ok());
    let fields = begin.lines().filter_map(|line| line.split_once('\t'));
    fields.filter_map(|(key, value)| Some((key, whole(value)?))).collect()
}

/// OpenTelemetry's `zookeeperreceiver` accepts only integers.
fn opentelemetry(mntr: &str) -> BTreeMap<&str, i64> {
    let fields = mntr.lines().filter_map(|line| line.split_once('\t'));
    fields.filter_map(|(key, value)| Some((key, value.parse().ok()?))).collect()
}

const ON_EVERY_SERVER: [&str; 11] = [
    "zk_min_latency",
    "zk_max_latency",
    "zk_packets_received",
    "zk_packets_sent",
    "zk_num_alive_connections",
    "zk_outstanding_requests",
    "zk_znode_count",
    "zk_watch_count",
    "zk_ephemerals_count",
    "zk_approximate_data_size",
    "zk_open_file_descriptor_count",
];
const ON_LEADERS: [&str; 3] = ["zk_followers", "zk_synced_followers", "zk_pending_syncs"];

#[test]
fn datadog_finds_its_metrics() {
    assert_eq!(four_letter::IMOK, "imok");
    let mut connection = four_letter::fresh_connection();
    (connection.info.peer, connection.info.reading, connection.info.sent) =
        ("[::1]:2000".parse().unwrap(), true, 2);
    for (metrics, mode) in [(idle_metrics(), "standalone"), (leader_metrics(), "leader")] {
        metrics.sources.frontends[0].received.set(7);
        metrics.sources.frontends[0].connections.set(2);
        for connections in [vec![], vec![connection.clone(); 2]] {
            let (figures, found) =
                datadog(&four_letter::stat(&server_report(&metrics), &connections)).unwrap();
            assert_eq!((&figures[..7], &*found), (&[0.0, 0.0, 0.0, 7.0, 0.0, 2.0, 0.0][..], mode));
            assert!(figures[7] > 0.0, "znodes");
        }
        let text = mntr(&metrics);
        assert!(text.lines().any(|line| line == format!("zk_server_state\t{mode}")), "{text}");
    }
}

#[test]
fn telegraf_can_read_every_line() {
    for metrics in [idle_metrics(), leader_metrics()] {
        let text = mntr(&metrics);
        let fields = telegraf(&text).unwrap();
        assert!(fields["znode_count"].parse::<i64>().is_ok() && fields.contains_key("server_state"));
        assert_eq!(fields.len(), text.lines().count(), "no name is there twice");
    }
}

#[test]
fn collectd_and_opentelemetry_find_their_metrics() {
    for (metrics, more) in [(idle_metrics(), &[][..]), (leader_metrics(), &ON_LEADERS)] {
        let text = mntr(&metrics);
        let (begin, whole) = (collectd(&text), opentelemetry(&text));
        assert!(begin.contains_key("zk_avg_latency"));
        for key in ON_EVERY_SERVER.iter().chain(more) {
            assert!(begin.contains_key(key), "{key} is not at the beginning of {text}");
            assert!(whole.contains_key(key), "{key} is no whole number in {text}");
        }
        for key in ["zk_max_file_descriptor_count", "zk_fsync_threshold_exceed_count"] {
            assert!(whole.contains_key(key), "{key}");
        }
    }
}

/// Zabbix's template "Zookeeper by HTTP" marks an item as unsupported if its key is missing.
#[test]
fn zabbix_finds_its_metrics() {
    let everywhere = "server_state uptime version avg_latency bytes_received_count commit_count diff_count snap_count \
        looking_count global_sessions local_sessions connection_drop_count connection_rejected \
        connection_revalidate_count revalidate_count max_file_descriptor_count avg_election_time cnt_election_time \
        avg_fsynctime cnt_fsynctime avg_snapshottime cnt_snapshottime";
    let on_leaders =
        "pending_syncs quorum_size learners synced_followers synced_non_voting_followers synced_observers";
    for (metrics, more) in [(idle_metrics(), ""), (leader_metrics(), on_leaders)] {
        let text = mntr(&metrics);
        let fields = telegraf(&text).unwrap();
        for key in everywhere.split(' ').chain(more.split_whitespace()) {
            assert!(fields.contains_key(key), "{key}");
        }
    }
}
