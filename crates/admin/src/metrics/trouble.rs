//! Partial failures of a server: a full disk, or a lack of memory.

use std::fmt;

use ostler_diagnosis::health::note::{Kind, Note};
use ostler_diagnosis::health::{GROWTH_REFUSED, WRITES_REFUSED};
use ostler_runtime::limits::memory::MemoryUsage;
use ostler_storage::WriteFailureKind;
use ostler_types::ServerId;

use super::Metrics;
use super::table::Sources;

/// A partial failure of a server that is otherwise serving.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// Writes are refused: the log cannot grow.
    Log(WriteFailureKind),
    /// Writes are refused: the log of another server cannot grow, and there is no quorum without that server.
    LogElsewhere(ServerId),
    /// Creates are refused: this server is low on memory.
    Memory(MemoryUsage),
    /// Creates are refused: another server is low on memory.
    MemoryElsewhere(ServerId),
    /// Snapshots are failing, so the log grows without bound.
    Snapshots(WriteFailureKind),
}

impl Trouble {
    pub(crate) fn note(self) -> Note {
        match self {
            Trouble::Log(obstacle) => Note::new(
                Kind::WritesRefused,
                format!("{WRITES_REFUSED}: {}", obstacle.at("dataLogDir")),
                obstacle.remedy(),
            ),
            Trouble::LogElsewhere(server) => {
                let id = server.get();
                let condition =
                    format!("{WRITES_REFUSED}: the log of server {id} cannot grow, and the quorum needs it");
                Note {
                    caused_by: Some(id),
                    ..Note::new(Kind::WritesRefused, condition, "free some space there")
                }
            }
            Trouble::Memory(room) => Note::new(
                Kind::CreatesRefused,
                format!("{GROWTH_REFUSED}: {room} of memory are in use"),
                room.remedy(),
            ),
            Trouble::MemoryElsewhere(server) => {
                let id = server.get();
                let condition = format!("{GROWTH_REFUSED}: server {id} is short of memory");
                let remedy = "delete znodes, or add memory to that server";
                Note { caused_by: Some(id), ..Note::new(Kind::CreatesRefused, condition, remedy) }
            }
            Trouble::Snapshots(obstacle) => Note::new(
                Kind::SnapshotsFailing,
                format!("snapshots are failing: {}", obstacle.at("dataDir")),
                obstacle.remedy(),
            ),
        }
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.note().fmt(f)
    }
}

impl Metrics {
    /// Returns the server's partial failures, most severe first.
    pub(crate) fn troubles(&self) -> impl Iterator<Item = Trouble> {
        let Sources { resources, snapshots, .. } = &self.sources;
        let memory = resources.memory();
        let own = memory.usage().filter(|_| memory.is_short()).map(Trouble::Memory);
        let all = [
            resources
                .log_obstacle()
                .map(Trouble::Log)
                .or_else(|| resources.log_full_elsewhere().map(Trouble::LogElsewhere)),
            own.or_else(|| memory.elsewhere().map(Trouble::MemoryElsewhere)),
            snapshots.obstacle().map(Trouble::Snapshots),
        ];
        all.into_iter().flatten()
    }

    /// Whether this server sends its clients to other servers because its log cannot grow.
    pub(crate) fn is_out_of_space(&self) -> bool {
        self.sources.lease.is_out_of_space()
    }

    /// Returns the only trouble that can keep this server from serving.
    pub(crate) fn full_log(&self) -> Option<Trouble> {
        self.sources.resources.log_obstacle().map(Trouble::Log)
    }

    /// Returns the most severe of the [troubles](Self::troubles).
    pub(crate) fn trouble(&self) -> Option<Trouble> {
        self.troubles().next()
    }
}
