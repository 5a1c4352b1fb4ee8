//! Errors of point-in-time reads.

use std::fmt;

use ostler_backup::StoreError;
use ostler_engine::CoreError;
use ostler_node::DataError;
use ostler_replication::EntryError;
use ostler_storage::{DiskError, LogReadError, SnapshotError};
use ostler_types::Zxid;

use super::choose::Range;
use super::times::Utc;
use crate::completeness::Completeness;
use crate::offline::restore::remedy;

/// Failure to read the state at a point in time. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum PastError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(
        "the store has no snapshot: check that the path matches ostler.backup.to, or wait for the first \
         backup"
    )]
    Empty,
    #[error("the store has no backup of cluster {wanted:016x}. It has{}", Lines(.known))]
    NoCluster { wanted: u64, known: Vec<Range> },
    #[error("the store has no backup from before {}. It has{}", Utc(*.at_ms), Lines(.known))]
    TooEarly { at_ms: i64, known: Vec<Range> },
    #[error(
        "{0} is a single snapshot, which holds only one state: for another point in time, specify the backup store"
    )]
    SingleSnapshot(String),
    #[error("{} is in the future. Omit the time to use the newest state", Utc(*.at_ms))]
    Future { at_ms: i64 },
    #[error(
        "the store has backups of several clusters, and none is known to have replaced the others:{}\nChoose one with \
         --cluster ID, or move the folders that you no longer need out of the store",
        Lines(.0)
    )]
    SeveralClusters(Vec<Range>),
    #[error(
        "cluster {successor:016x} has continued the backups of cluster {chosen:016x}, but has no snapshot yet. Wait for its \
         first one, or add --cluster {chosen:016x} to restore without its writes"
    )]
    Continued { chosen: u64, successor: u64 },
    #[error("the store has no state after transaction {zxid}{}", Nearest(*.nearest))]
    NoTransaction { zxid: Zxid, nearest: Option<Zxid> },
    #[error(
        "a data directory needs --zxid, and takes neither --at nor --cluster: `changes --deleted PATH` in the shell finds it"
    )]
    DataDirNeedsZxid,
    #[error("{0} is not the dataDir of a server, so --from-log-dir does not apply")]
    NoDataDir(String),
    #[error(
        "the server's files have no snapshot and log that lead to transaction {0}. If it has a separate dataLogDir, give \
         --from-log-dir; otherwise the log has been purged, and only a backup or an older snapshot file can help"
    )]
    Purged(Zxid),
    #[error(
        "the server's files have no committed state after transaction {zxid}{}. Try another server; {}",
        Nearest(*.nearest), Completeness::Unproven
    )]
    NotOnServer { zxid: Zxid, nearest: Option<Zxid> },
    #[error(
        "the store lacks the writes between {} and {}: use --zxid {zxid} for the state before them, or a later time",
        Utc(*.from_ms), Utc(*.until_ms)
    )]
    InGap { zxid: Zxid, from_ms: i64, until_ms: i64 },
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Log(#[from] LogReadError),
    /// A snapshot cannot be read.
    #[error("{0}; {remedy}", remedy = remedy(.0))]
    Snapshot(#[from] SnapshotError),
    /// A snapshot has valid checksums but invalid contents.
    #[error("{0}")]
    Content(DataError),
    /// An entry cannot be applied.
    #[error(transparent)]
    Entry(#[from] CoreError),
    #[error("log entry {index}: {error}")]
    Kind { index: u64, error: EntryError },
}

struct Lines<'a>(&'a [Range]);

impl fmt::Display for Lines<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|range| write!(f, "\n  {range}"))
    }
}

struct Nearest(Option<Zxid>);

impl fmt::Display for Nearest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(zxid) => write!(f, ": the nearest before it is {zxid}"),
            None => f.write_str(": it is older than the oldest snapshot"),
        }
    }
}
