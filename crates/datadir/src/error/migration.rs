//! Errors of import and export.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use ostler_storage::DiskError;
use ostler_types::Zxid;
use ostler_zkfiles::FileError;

use super::{KeeperError, NewDataError, RecoverError};
use crate::completeness::Completeness;

/// A failed import or export. Existing files are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum MigrationError {
    /// There are no files.
    #[error(
        "{} contains no ZooKeeper or ClickHouse Keeper files; specify the dataDir of zoo.cfg, or the \
         directory with Keeper's \
         `snapshots` and `log`", .0.display()
    )]
    NoFiles(PathBuf),
    /// There are files of both kinds of server.
    #[error("{} contains both ZooKeeper and ClickHouse Keeper files; specify a directory with only one kind", .0.display())]
    BothKinds(PathBuf),
    /// There is no snapshot, and the log does not reach back to the beginning.
    #[error(
        "there is no snapshot, and the log begins with transaction {first}: earlier transactions are \
         missing; import from the files of another server, or from a backup; --accept-loss continues \
         without them"
    )]
    NoBeginning {
        /// The first transaction there is.
        first: Zxid,
    },
    /// All snapshots are corrupt.
    #[error(
        "no snapshot can be used:{}\nImport from the files of another server of the ensemble, or from a backup",
        listed(.0)
    )]
    NoUsableSnapshot(Vec<(PathBuf, SnapshotProblem)>),
    /// There is no log, so transactions after the snapshot would be lost unnoticed.
    #[error(
        "{} holds no transaction log, so everything after the snapshot would be missing; if the log is in another \
         directory (dataLogDir of zoo.cfg, log_storage_path of Keeper), give it with --log-dir; \
         --accept-loss imports the \
         snapshot alone", .0.display()
    )]
    NoLog(PathBuf),
    /// As [`NoLog`](Self::NoLog), at a take-over, which has other remedies.
    #[error(
        "{} holds no transaction log, so every write after the snapshot would be missing. Remedy: mount the directory \
         with ZooKeeper's log (/datalog in its official image), and name it in dataLogDir or ostler.takeOverLogDir. If \
         ZooKeeper never had a client, move `version-2` away", .0.display()
    )]
    NoLogToTakeOver(PathBuf),
    /// A snapshot is in the log directory, or a log in the snapshot directory.
    #[error(
        "{} is in the wrong directory: snapshots are read from {} and logs from {}. Remedy: correct dataDir and \
         dataLogDir, which may be swapped, or move the file", file.display(), snapshot_dir.display(), log_dir.display()
    )]
    Misplaced { file: PathBuf, snapshot_dir: PathBuf, log_dir: PathBuf },
    /// A log is corrupt.
    #[error(
        "{}: {source}\nThe old server itself would not start from it, or would start without what follows. \
         Import from the \
         files of another server of the ensemble{}", file.display(), truncation_advice(file, source)
    )]
    Log {
        file: PathBuf,
        /// The corruption that was found.
        source: FileError,
    },
    /// Transactions are missing.
    #[error(
        "{}: transaction {next} follows {last}, so the log has a gap; look for a log file that was moved or \
         deleted, or import from the files of another server; --accept-loss continues without them, as \
         ZooKeeper would",
        file.display()
    )]
    Gap {
        /// The file in which the gap was found.
        file: PathBuf,
        /// The last transaction before the gap.
        last: Zxid,
        /// The first transaction after the gap.
        next: Zxid,
    },
    /// The log ends before the snapshot's last transaction.
    #[error(
        "the log ends with transaction {last}, but a snapshot contains transactions up to {needed}: log files are \
         missing; give the dataLogDir of zoo.cfg with --log-dir, or import from the files of another server; \
         --accept-loss continues without them, as ZooKeeper would"
    )]
    LogTooShort {
        /// The last transaction of the log.
        last: Zxid,
        /// The transaction that the log must reach.
        needed: Zxid,
    },
    /// The files are readable, but do not form a valid tree.
    #[error(
        "the files do not contain a valid tree: {0}; import from the files of another server of the ensemble"
    )]
    Content(#[from] ostler_tree::ImportError),
    /// An error specific to ClickHouse Keeper's files.
    #[error(transparent)]
    Keeper(#[from] KeeperError),
    /// The file of an export cannot be used.
    #[error("{0}")]
    Export(String),
    /// The old server is not stopped.
    #[error("ZooKeeper is writing to {}: stop it first", .0.display())]
    Running(PathBuf),
    #[error(
        "{0} is still running, so the import would lack all later writes; stop it first, or pass --accept-loss for a rehearsal"
    )]
    StillRunning(String),
    #[error(
        "these files are fenced, because Ostler has taken them over before, and lack every write since then; restore a backup of Ostler, \
         or pass --accept-loss"
    )]
    Fenced,
    /// The new directory belongs to the old server.
    #[error("{} is the old server's own directory, which is never modified; specify a new directory", .0.display())]
    Source(PathBuf),
    /// The data directory to be exported cannot be used.
    #[error(transparent)]
    Recover(#[from] RecoverError),
    /// The data directory to be exported may lack acknowledged writes.
    #[error(
        "{} was not exported, because {}. Remedy: {}; or export it in any case with --accept-loss",
        .0.display(), .1, .1.remedy()
    )]
    Incomplete(PathBuf, Completeness),
    /// An argument of `--compare` cannot be used.
    #[error("cannot compare with {}: {}", .0.display(), .1)]
    Compare(PathBuf, String),
    /// The tree does not fit into memory. It needs at least about `footprint` bytes.
    #[error("not enough memory for the data")]
    NoMemory { footprint: u64 },
    /// The new directory cannot be made.
    #[error(transparent)]
    NewData(#[from] NewDataError),
    /// A file system operation failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
}

/// The reason why a snapshot is unusable.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotProblem {
    /// The file is unreadable or corrupt.
    #[error(transparent)]
    File(#[from] FileError),
    /// The contents do not form a valid tree.
    #[error(transparent)]
    Content(#[from] ostler_tree::ImportError),
}

/// Returns advice on truncating a corrupt log, for users who have no other server.
fn truncation_advice(file: &Path, damage: &FileError) -> String {
    match damage.offset() {
        0 => String::new(),
        _ if file.extension().is_some_and(|extension| extension == "zstd") => String::new(),
        offset => format!(
            "; if there is none, a copy of this file that ends at byte {offset} holds everything before the damage \
             (truncate -s {offset} COPY)"
        ),
    }
}

fn listed(files: &[(PathBuf, SnapshotProblem)]) -> String {
    files.iter().fold(String::new(), |mut text, (file, problem)| {
        // Writing to a `String` cannot fail.
        let _ = write!(text, "\n  {}: {problem}", file.display());
        text
    })
}
