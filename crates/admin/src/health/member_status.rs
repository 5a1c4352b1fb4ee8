//! The status that each server reports about itself for the overview.

use ostler_analysis::limits::{Limit, rank_notes};
use ostler_diagnosis::health::note::{self, Note};
use ostler_diagnosis::health::reason::Reason;
use ostler_diagnosis::health::{Name, Notes, Server, Service};
use ostler_diagnosis::survival::MemberReport;
use ostler_engine::CoreStatus;
use ostler_replication::PeerProgress;
use ostler_runtime::backups::BackupState;
use ostler_types::{ServerId, Zxid};
use serde::{Deserialize, Serialize};

use super::notes::server_report;
use super::unavailability::{Unavailability, isolation};
use crate::handle::ServerHandle;
use crate::metrics::rounded;

/// The [progress](MemberStatus::progress) of a peer from which the leader has no recent message.
const INACTIVE: &str = "it is unreachable";

/// A server's status, as sent to its peers. The leading fields appear in the member entries of `overview`.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct MemberStatus {
    pub(super) server: i64,
    /// `None` if the server is not serving.
    pub(super) mode: Option<String>,
    pub(super) version: String,
    pub(super) up_since_ms: i64,
    pub(super) zxid: i64,
    pub(super) connections: u64,
    pub(super) outstanding: u64,
    pub(super) received_per_s: f64,
    pub(super) sent_per_s: f64,
    pub(super) transactions_per_s: f64,
    pub(super) latency_avg_ms: f64,
    pub(super) latency_max_ms: u64,
    pub(super) fsync_p99_ms: Option<f64>,
    pub(super) memory_used_bytes: Option<u64>,
    pub(super) memory_limit_bytes: Option<u64>,
    pub(super) watches: u64,
    /// The [notes](Note), as lines of `srvr`.
    pub(super) notes: String,
    /// The [`MemberReport`], as lines of `srvr`. Releases before 0.5.0 report none.
    pub(super) member: String,
    /// Values, so that an entry of a later release does not spoil the whole status.
    pub(super) limits: Vec<serde_json::Value>,
    /// Ids of the connected peers.
    pub(super) connected: Vec<i64>,
    /// Replication progress of the other servers. Only the leader reports it.
    pub(super) progress: Vec<(i64, String)>,
    /// Number of sessions about to expire. Only the leader reports it.
    pub(super) about_to_expire: usize,
    pub(super) is_removed: bool,
    /// Whether the server waits for the expansion of a single server or is [isolated](isolation), and does not just lack a quorum.
    pub(super) is_expanding: bool,
    /// The cause and the remedy, if the server is not serving. Releases before 0.4.0 report none.
    pub(super) reason: Option<Reason>,
    /// None without `ostler.backup.to`.
    pub(super) backup: Option<BackupState>,
}

impl MemberStatus {
    pub(crate) fn own(server: &ServerHandle) -> MemberStatus {
        let metrics = &server.metrics;
        let (status, rates) = (metrics.status(), metrics.sampler.rates());
        let (report, mode) = (server_report(metrics), metrics.mode());
        let room = server.resources.memory().usage();
        let connected = server.peers().map(|peers| peers.connected()).unwrap_or_default();
        MemberStatus {
            server: server.server_id(),
            mode: mode.map(|mode| mode.to_string()),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            up_since_ms: metrics.started_ms(),
            zxid: report.zxid.0,
            connections: report.connections,
            outstanding: report.outstanding,
            received_per_s: rounded(rates.received_per_s),
            sent_per_s: rounded(rates.sent_per_s),
            transactions_per_s: rounded(rates.transactions_per_s),
            latency_avg_ms: rounded(rates.latency_avg_ms.unwrap_or(0.0)),
            latency_max_ms: report.latency_ms.max,
            fsync_p99_ms: metrics.fsync_p99_ms().map(rounded),
            memory_used_bytes: room.map(|room| room.used),
            memory_limit_bytes: room.map(|room| room.limit),
            watches: metrics.watches(),
            notes: note::to_lines(&report.notes),
            member: report.member.as_ref().map(MemberReport::to_string).unwrap_or_default(),
            limits: metrics.limits().iter().map(|limit| serde_json::json!(limit)).collect(),
            connected: connected.into_iter().map(ServerId::get).collect(),
            progress: progress(&status, server),
            about_to_expire: status.expiry.about_to_expire,
            is_removed: status.removed,
            is_expanding: status.expansion.is_some() || isolation(server).is_some(),
            reason: mode.is_none().then(|| Unavailability::of(server).reason),
            backup: metrics.backups().map(|backups| backups.state()),
        }
    }

    pub(super) fn zxid(&self) -> Zxid {
        Zxid(self.zxid)
    }

    /// Returns the last transaction on the disk if that does not keep up, or else the last one applied.
    pub(super) fn stored_zxid(&self) -> Zxid {
        let lagging = MemberReport::read(&self.member).and_then(|report| report.lagging_zxid());
        lagging.map_or(self.zxid(), |zxid| Zxid(zxid as i64))
    }

    /// Whether this server is the leader and has no recent message from `peer`.
    pub(super) fn reports_inactive(&self, peer: i64) -> bool {
        self.progress.iter().any(|(id, text)| *id == peer && text == INACTIVE)
    }

    pub(super) fn notes(&self) -> Vec<Note> {
        let mut notes = note::from_lines(&self.notes);
        rank_notes(&mut notes, &self.limits());
        notes
    }

    pub(super) fn limits(&self) -> Vec<Limit> {
        self.limits.iter().filter_map(|limit| Limit::deserialize(limit).ok()).collect()
    }

    /// Converts this status, without its [notes](Self::notes), to the input of the health evaluation.
    pub(super) fn health_input(&self, votes: bool) -> Server {
        let service = match self.mode.as_deref() {
            None => Service::No { reason: self.reason.clone().map(String::from) },
            Some("read-only") => Service::ReadOnly,
            Some(mode) => Service::Full { leads: matches!(mode, "leader" | "standalone") },
        };
        let zxid = Some(self.zxid as u64);
        Server { name: Name::Number(self.server), votes, service, zxid, notes: Notes::default() }
    }
}

/// Describes the replication progress of each peer, for operators who wait for a server to join.
fn progress(status: &CoreStatus, server: &ServerHandle) -> Vec<(i64, String)> {
    let describe = |peer: &PeerProgress| {
        let id = server.state.server_of(peer.node)?.get();
        let behind = status.last.0.saturating_sub(peer.matched.0);
        let text = match (peer.active, peer.in_snapshot) {
            (false, _) => INACTIVE.to_owned(),
            (true, true) => "it is fetching a snapshot".to_owned(),
            (true, false) => format!("it is {behind} log entries behind"),
        };
        Some((id, text))
    };
    status.peers.iter().filter_map(describe).collect()
}
