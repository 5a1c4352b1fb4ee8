//! Errors of the commands that write a new data directory.

use std::io;
use std::path::PathBuf;

use ostler_config::ConfigError;
use ostler_storage::DiskError;

use super::RecoveryError;

/// Failure to create a data directory. Existing files are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum NewDataError {
    /// The directory already contains data.
    #[error("{} already exists and is never overwritten; specify another directory, or remove it", .0.display())]
    Exists(PathBuf),
    /// Another command is writing to the directory.
    #[error("another command is creating data in {}", .0.display())]
    Busy(PathBuf),
    /// The configuration for the directory is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The data cannot be written or read.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// Verification of the written data failed.
    #[error(
        "the new data differs from what was written (digest {found:016x}, not {expected:016x}): check the disk"
    )]
    Differs {
        /// Digest of the state that was written.
        expected: u64,
        /// Digest of the state that was read back.
        found: u64,
    },
    /// A file system operation failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
}

/// A failed recovery. The data is unchanged unless the message states otherwise.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// There is no data to start from.
    #[error("{} contains no server data", .0.display())]
    NoData(PathBuf),
    /// The configuration for the directory is invalid.
    #[error(transparent)]
    Config(#[from] ostler_config::ConfigError),
    /// The directory cannot be read, or is in use.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// The log cannot be applied.
    #[error(transparent)]
    Log(#[from] ostler_engine::CoreError),
    /// The zxid space is exhausted.
    #[error("the last zxid {0} is too large: no zxids remain above those that clients have seen")]
    Zxid(ostler_types::Zxid),
    /// Verification of the written data failed.
    #[error("the new data differs from what was written: digest {found:016x}, not {expected:016x}")]
    Differs {
        /// Digest of the state that was written.
        expected: u64,
        /// Digest of the state that was read back.
        found: u64,
    },
    /// A file system operation failed.
    #[error("cannot {what} {}: {source}", path.display())]
    Io {
        /// The operation that failed.
        what: &'static str,
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}
