//! A server's memory, disks, replication and settings.

use std::path::Path;

use ostler_tree::Totals;
use ostler_types::ServerId;
use serde::{Deserialize, Serialize};

use crate::handle::ServerHandle;
use crate::metrics::{self, Metrics, Number, rounded};
use crate::state_reader::StateSummary;

/// A server's description of itself.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Details {
    memory: Memory,
    disks: Vec<Disk>,
    replication: Replication,
    #[serde(skip_serializing_if = "Option::is_none")]
    settings: Option<Vec<Setting>>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
struct Memory {
    used_bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    limit_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    limit_source: Option<String>,
    data_bytes: u64,
    znodes: usize,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
struct Disk {
    role: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    path: Option<String>,
    free_bytes: u64,
    total_bytes: u64,
    /// Size of the snapshots or of the log.
    used_bytes: u64,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
struct Replication {
    zxid: String,
    /// Set by the server that answers the request.
    lag: i64,
    term: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    leader: Option<i64>,
    applied_index: u64,
    last_index: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    snapshot_index: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fsync_p99_ms: Option<f64>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
struct Setting {
    name: String,
    value: String,
}

impl Details {
    pub(super) fn gather(server: &ServerHandle) -> Details {
        let (status, sizes, usage) =
            (server.metrics.status(), server.data_sizes(), server.resources.memory().usage());
        let StateSummary { zxid, totals: Totals { data_bytes, znodes, .. }, .. } = server.state.summary();
        let leader = status.leader.and_then(|node| server.state.server_of(node)).map(ServerId::get);
        let data = &server.config.data;
        let disks = [
            disk("dataDir", &data.data_dir, sizes.snapshot_bytes),
            disk("dataLogDir", &data.data_log_dir, sizes.log_bytes),
        ];
        let setting = |(name, value): (&str, String)| Setting { name: name.to_owned(), value };
        Details {
            memory: Memory {
                used_bytes: usage.map_or_else(|| resident_bytes(&server.metrics), |usage| usage.used),
                limit_bytes: usage.map(|usage| usage.limit),
                limit_source: usage.map(|usage| usage.whose.to_string()),
                data_bytes,
                znodes,
            },
            disks: disks.into_iter().flatten().collect(),
            replication: Replication {
                zxid: zxid.to_string(),
                lag: 0,
                term: status.term.0,
                leader: if status.is_leader { Some(server.server_id()) } else { leader },
                applied_index: status.applied.0,
                last_index: status.last.0,
                snapshot_index: server.newest_snapshot().map(|snapshot| snapshot.meta.index),
                fsync_p99_ms: server.metrics.fsync_p99_ms().map(rounded),
            },
            settings: Some(server.settings().map(setting).collect()),
        }
    }

    /// `lag` is the number of transactions that the server is behind.
    pub(crate) fn set_lag(&mut self, lag: i64) {
        self.replication.lag = lag;
    }

    pub(crate) fn hide_settings(&mut self) {
        self.settings = None;
        self.disks.iter_mut().for_each(|disk| disk.path = None);
    }
}

fn resident_bytes(metrics: &Metrics) -> u64 {
    let row = metrics.process().into_iter().find(|row| row.name == "process_resident_memory_bytes");
    match row.map(|row| row.value) {
        Some(metrics::Value::Gauge(Number::Whole(bytes))) => bytes as u64,
        _ => 0,
    }
}

fn disk(role: &str, dir: &Path, used_bytes: u64) -> Option<Disk> {
    // Some FUSE file systems report zeros for everything.
    let space = rustix::fs::statvfs(dir).ok().filter(|space| space.f_blocks > 0)?;
    let [free_bytes, total_bytes] =
        [space.f_bavail, space.f_blocks].map(|blocks| blocks.saturating_mul(space.f_frsize));
    Some(Disk {
        role: role.to_owned(),
        path: Some(dir.display().to_string()),
        free_bytes,
        total_bytes,
        used_bytes,
    })
}
