//! The observations that servers record and exchange (docs/reference/log-and-snapshot.md, "The history files").

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::notices::Notice;
use super::refused::Refusals;
use super::service::Slowdown;

/// A fact that one run of one server has observed. Only that run changes it, so the highest revision is the current one.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub(super) struct Observation {
    pub(super) server: i64,
    /// Start time of the observing process.
    pub(super) run_ms: i64,
    /// Unique within the run.
    pub(super) number: u64,
    pub(super) revision: u64,
    pub(super) at_ms: i64,
    pub(super) until_ms: i64,
    /// Whether the fact still held when it was last observed.
    pub(super) is_open: bool,
    pub(super) fact: Fact,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Fact {
    /// The process was alive. Only a graceful stop closes this observation.
    Run {
        release: String,
        has_older_data: bool,
    },
    /// The server was in contact with a quorum. A loss of the quorum is a period without this fact on any server.
    Quorum {
        witnesses: Witnesses,
    },
    /// There was no link to `peer`. Without `is_restored`, the observation ended for another reason.
    Unreachable {
        peer: i64,
        is_refused: bool,
        is_restored: bool,
    },
    Leader {
        leader: i64,
        term: u64,
    },
    Members {
        version: i64,
        added: Vec<i64>,
        removed: Vec<i64>,
        changed: Vec<i64>,
    },
    /// A member continues with a new copy of the data, as the node `node`.
    Repair {
        server: i64,
        node: u64,
        was_corrupt: bool,
    },
    Alarm(Alarm),
    Burst(Burst),
    Refused(Refusals),
    Notice(Notice),
    Slowed(SlowedClient),
    Slowdown(Slowdown),
    /// The server has transferred leadership. `reason` is a clause about it.
    Transfer {
        to: i64,
        term: u64,
        reason: String,
        is_fault: bool,
    },
    /// An operator has drained the server, and it accepts no clients.
    Drained,
    /// A fact of a later release.
    #[serde(other)]
    Unknown,
}

/// The servers that record their contact with the quorum.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Witnesses {
    #[default]
    All,
    /// Some members ran a release that kept no history. Stored journals may have this value.
    Some,
    /// There is no ensemble.
    Standalone,
}

/// A condition that lasts.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub struct Alarm {
    pub kind: AlarmKind,
    /// A clause that describes the condition.
    pub text: String,
    /// A clause, or empty.
    pub remedy: String,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AlarmKind {
    MemoryLow,
    MemoryShort,
    DiskFilling,
    LogFull,
    SnapshotsFail,
    BackupsFail,
}

/// Repeated faults of one kind.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub struct Burst {
    pub kind: BurstKind,
    pub count: u32,
    /// The longest duration in milliseconds, or the limit that refused the connections.
    pub size: u32,
    /// The client that was refused last.
    pub address: Option<IpAddr>,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum BurstKind {
    Stall,
    SlowFsync,
    /// `maxClientCnxns`.
    TooManyFromAddress,
    /// `maxCnxns`.
    TooManyConnections,
    /// The limit on open files.
    TooManyFiles,
    /// The connection throttle.
    Throttled,
}

impl Burst {
    /// Adds later faults of the same kind.
    pub fn add(&mut self, later: Burst) {
        *self =
            Burst { count: self.count.saturating_add(later.count), size: self.size.max(later.size), ..later };
    }
}

/// A client that has been slowed for several seconds.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub struct SlowedClient {
    pub tenant: Option<String>,
    pub address: IpAddr,
    /// The top-level znode, or empty.
    pub namespace: String,
    /// Whether it waits for its tenant's write rate rather than for its fair share.
    pub by_limit: bool,
}

impl SlowedClient {
    /// Whether both belong to one event: they have the same cause, and the same tenant or else address and top-level znode.
    pub(super) fn is_same(&self, other: &SlowedClient) -> bool {
        (self.by_limit, &self.tenant) == (other.by_limit, &other.tenant)
            && (self.tenant.is_some() || (self.address, &self.namespace) == (other.address, &other.namespace))
    }
}

impl Observation {
    pub(super) fn key(&self) -> (i64, i64, u64) {
        (self.server, self.run_ms, self.number)
    }

    pub(super) fn id(&self, kind: &str) -> String {
        format!("{kind}-{}-{}-{}", self.server, self.run_ms, self.number)
    }
}

impl Fact {
    /// Whether this is a run that follows one of a release without a history.
    pub(super) fn follows_older_release(&self) -> bool {
        matches!(self, Fact::Run { has_older_data: true, .. })
    }

    /// Facts compete for space only within their class, so that frequent ones do not evict rare ones.
    pub(super) fn class(&self) -> (u8, u8) {
        match self {
            Fact::Run { .. } => (0, 0),
            Fact::Quorum { .. } => (1, 0),
            Fact::Unreachable { .. } => (2, 0),
            Fact::Leader { .. } => (3, 0),
            Fact::Members { .. } => (4, 0),
            Fact::Repair { .. } => (5, 0),
            Fact::Alarm(alarm) => (6, alarm.kind as u8),
            Fact::Burst(burst) => (7, burst.kind as u8),
            Fact::Refused(_) => (7, u8::MAX),
            Fact::Slowed(client) => (8, client.by_limit.into()),
            Fact::Unknown => (9, 0),
            Fact::Slowdown(slowdown) => (20, slowdown.delays_requests.into()),
            Fact::Transfer { .. } => (21, 0),
            Fact::Drained => (22, 0),
            Fact::Notice(notice) => (23, notice.kind as u8),
        }
    }
}
