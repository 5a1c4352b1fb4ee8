//! `/api/v1/servers/ID`: the memory, disks, replication and settings of one server.

use std::path::Path;

use hyper::StatusCode;
use ostler_config::Word;
use ostler_diagnosis::health::Problem;
use ostler_platform::clock;
use ostler_tree::Totals;
use ostler_types::ServerId;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::access::Need;
use super::caller::Caller;
use super::error::{ApiError, Result};
use super::{ApiResponse, Call};
use crate::health::overview::{Member, Overview};
use crate::http::Context;
use crate::metrics::{self, Metrics, Number, rounded};
use crate::peer_query::{NoAnswer, PeerQuery, query_each};
use crate::state_reader::StateSummary;

/// A server's description of itself.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Details {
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
    pub(super) fn own(context: &Context) -> Details {
        Details::clone(&context.api.details.get(|| Details::gather(context)))
    }

    fn gather(context: &Context) -> Details {
        let server = &context.server;
        let (status, sizes, usage) =
            (server.metrics.status(), server.data_sizes(), server.resources.memory().usage());
        let StateSummary { zxid, totals: Totals { data_bytes, znodes, .. }, .. } = server.state.summary();
        let leader = status.leader.and_then(|node| server.state.server_of(node)).map(ServerId::get);
        let data = &server.config.data;
        let disks = [
            disk("dataDir", &data.data_dir, sizes.snapshot_bytes),
            disk("dataLogDir", &data.data_log_dir, sizes.log_bytes),
        ];
        let setting = |(name, value): (&str, Value)| {
            let value = match value {
                Value::Null => return None,
                Value::String(text) => text,
                other => other.to_string(),
            };
            Some(Setting { name: name.to_owned(), value })
        };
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
            settings: Some(ostler_config::shown(&server.config).into_iter().filter_map(setting).collect()),
        }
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

#[derive(Serialize)]
struct Page<'a> {
    now_ms: i64,
    member: &'a Member,
    problems: Vec<&'a Problem>,
    #[serde(flatten)]
    details: Option<Details>,
    no_answer: Vec<NoAnswer>,
}

pub(super) fn get(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    call.query().finish()?;
    let id = call.id();
    let wrong = |_| {
        ApiError::bad_request(format!("{id:?} is not a valid server id: expected {}", ServerId::EXPECTED))
    };
    let server: ServerId = id.parse().map_err(wrong)?;
    let overview = context.api.overview.get(|| Overview::gather(&context.server, &context.history.journal));
    let member = overview.members.iter().find(|member| member.id == server.get()).ok_or_else(|| {
        let message = format!("Server {id} is not a member of the ensemble.");
        ApiError::new(StatusCode::NOT_FOUND, "not_found", message, "See /api/v1/members for the members.")
    })?;
    let mut no_answer = Vec::new();
    let mut details = match query_each(
        &context.server,
        &Vec::from_iter(peer(server, context)),
        &PeerQuery::Details,
    )
    .pop()
    {
        None => Some(Details::own(context)),
        Some((server, reply)) => {
            reply.map_err(|failure| no_answer.push(NoAnswer { server, error: failure.to_string() })).ok()
        }
    };
    if let Some(details) = &mut details {
        details.replication.lag = member.lag();
        if caller.check(Need::Report(Some(Word::Conf)), context).is_err() {
            details.settings = None;
            details.disks.iter_mut().for_each(|disk| disk.path = None);
        }
    }
    // An outage of several servers is one problem, without a server.
    let problems = overview.health.problems.iter();
    let problems = problems.filter(|problem| problem.server.is_none_or(|id| id == member.id)).collect();
    ApiResponse::json(&Page { now_ms: clock::wall_ms(), member, problems, details, no_answer })
}

/// Returns `server`, unless it is this one.
fn peer(server: ServerId, context: &Context) -> Option<ServerId> {
    (server != context.server.recorder.server()).then_some(server)
}
