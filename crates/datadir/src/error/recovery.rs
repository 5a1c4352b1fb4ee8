//! Errors that prevent a server from starting on its data directory.

use std::path::PathBuf;

use ostler_node::DataError;
use ostler_storage::{DataDirError, DiskError, RecoverError, SUBDIRECTORY, SnapshotError};

use super::MigrationError;
use crate::IMPORT_WORK_DIR;

/// The server cannot start from the data directory. The directory is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The directory is in use, corrupt or unreadable.
    #[error(transparent)]
    Data(#[from] DataError),
    /// The sizes are in MiB.
    #[error(
        "not enough memory for the data: its znodes and ACLs take up to about {footprint} MiB, and {whose} is {limit} MiB. No data \
         is lost. Remedy: raise the limit to {needed} MiB or more"
    )]
    NoMemory { footprint: u64, whose: String, limit: u64, needed: u64 },
    /// A directory is missing and must not be created.
    #[error(
        "{} does not exist, and datadir.autocreate is false. Remedy: mount the volume, or correct dataDir or dataLogDir. For a \
         new server, create that directory", .0.display()
    )]
    Missing(PathBuf),
    #[error(
        "{} has no data, and db.autocreate is false. Remedy: mount the volume, or correct dataDir. For a new server, create \
         the file `initialize` there", .0.display()
    )]
    NoDatabase(PathBuf),
    /// An import or restore is incomplete, and starting empty would look like data loss.
    #[error(
        "the data in {} is not complete. Remedy: run `ostler import-zookeeper` or `ostler snapshot restore` again, or \
         remove {IMPORT_WORK_DIR} there to start without its data", .0.display()
    )]
    Unfinished(PathBuf),
    /// A member's data, with a configuration that names no member.
    #[error(
        "{} belongs to a member of a multi-server ensemble, but the configuration has no server.N lines: \
         add one for each member; or, if the others are permanently lost, see `ostler recover --help`", .0.display()
    )]
    NoServerLines(PathBuf),
    /// A volume of another ensemble is mounted by mistake.
    #[error(
        "{} has the data of another ensemble (cluster {cluster_id:016x}), which is left unchanged. Remedy: \
         mount this server's \
         own volume, or an empty one", dir.display()
    )]
    OtherEnsemble { dir: PathBuf, cluster_id: u64 },
    /// The files of ZooKeeper cannot be taken over.
    #[error("cannot take over the ZooKeeper data: {0}")]
    TakeOver(Box<MigrationError>),
    /// The fence cannot be written.
    #[error(
        "cannot keep ZooKeeper from starting on its outdated files: {0}. Remedy: let this server's user \
         write to `version-2`, \
         or move that directory away"
    )]
    NoFence(DiskError),
    /// ZooKeeper has written to its files since the take-over.
    #[error(
        "ZooKeeper has written {} after this server had taken its data over, so each has writes that the \
         other lacks. Remedy: \
         stop all servers. To keep ZooKeeper's data, move everything named `ostler*` out of their dataDir \
         and dataLogDir; \
         to keep Ostler's, move `version-2` away", .0.display()
    )]
    ZooKeeperWentOn(PathBuf),
    /// ZooKeeper's files were put beside data that did not come from them.
    #[error(
        "{} is ZooKeeper data that is newer than this server's own data, and was never taken over. Remedy: \
         stop all servers. To use ZooKeeper's data, move everything named `ostler*` out of their dataDir \
         and dataLogDir; to keep Ostler's, move `version-2` away", .0.display()
    )]
    ZooKeeperDataAppeared(PathBuf),
    /// ZooKeeper's files were replaced after the take-over, and the server would ignore them.
    #[error(
        "{} was replaced after the take-over, as by a restore of `version-2`. This server does not read those files \
         any more, and they lack every write since the take-over. Remedy: to keep the current data, move `version-2` \
         away; to restore a backup of Ostler, see `ostler snapshot restore --help`; to return to ZooKeeper's old data, \
         stop all servers and move everything named `ostler*` and version-2/log.7fffffffffffffff out of their \
         dataDir and dataLogDir", .0.display()
    )]
    ZooKeeperDataRestored(PathBuf),
    /// A standalone server has lost its writes since it took over ZooKeeper's data, as these files show.
    #[error(
        "the data written since the take-over from ZooKeeper is missing, and no backup of `version-2` has it. Remedy: \
         put the directory `{SUBDIRECTORY}` back in place, or run `ostler snapshot restore`; or, to start from \
         ZooKeeper's old data again, remove {}",
        .0.iter().map(|file| file.display().to_string()).collect::<Vec<_>>().join(" and ")
    )]
    TakenOverAndLost(Vec<PathBuf>),
}

impl From<DataDirError> for RecoveryError {
    fn from(error: DataDirError) -> RecoveryError {
        RecoveryError::Data(error.into())
    }
}

impl From<RecoverError> for RecoveryError {
    fn from(error: RecoverError) -> RecoveryError {
        RecoveryError::Data(error.into())
    }
}

impl From<SnapshotError> for RecoveryError {
    fn from(error: SnapshotError) -> RecoveryError {
        RecoveryError::Data(error.into())
    }
}

impl From<DiskError> for RecoveryError {
    fn from(error: DiskError) -> RecoveryError {
        RecoveryError::Data(error.into())
    }
}
