//! Errors of an import from ClickHouse Keeper.

use std::path::PathBuf;

use ostler_wire::DecodeError;

/// A failed import. Keeper's files are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum KeeperError {
    /// Entries of the log are missing.
    #[error(
        "{}: entry {next} of the log follows {last}, so the log has a gap; if the log is in another \
         directory (log_storage_path of Keeper), give it with --log-dir; otherwise import from the files of \
         another server; --accept-loss continues without them", file.display()
    )]
    Gap {
        /// The file in which the gap was found.
        file: PathBuf,
        /// The last entry before the gap, or 0.
        last: u64,
        /// The first entry after the gap.
        next: u64,
    },
    /// The log ends before the last entry of a snapshot that cannot be used.
    #[error(
        "the log ends with entry {last}, but there is a snapshot up to {needed}, which cannot be used: import from the \
         files of another server; --accept-loss continues without what is missing"
    )]
    LogTooShort {
        /// The last entry of the log.
        last: u64,
        /// The entry that the log must reach.
        needed: u64,
    },
    /// An entry has a valid checksum but cannot be decoded.
    #[error(
        "{}: entry {index} of the log cannot be read: {source}; a newer Keeper may have written it. Let Keeper write a \
         snapshot (`echo csnp | nc SERVER PORT`) before you stop it, or move the znodes with `ostler export`",
        file.display()
    )]
    Entry { file: PathBuf, index: u64, source: DecodeError },
    /// A sequence number exceeds ZooKeeper's 32-bit range.
    #[error(
        "the next sequential znode below {path:?} has number {next}, which exceeds ZooKeeper's limit of \
         2147483647; switch the application to a new parent, then import again"
    )]
    Counter { path: String, next: i64 },
}
