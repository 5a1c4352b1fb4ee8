//! Why nothing was imported from ClickHouse Keeper, and what to do about it.

use std::path::PathBuf;

use ostler_wire::DecodeError;

/// Why nothing was imported. Keeper's files are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum KeeperError {
    /// Entries of the log are missing.
    #[error(
        "{}: entry {next} of the log follows {last}, so some between them are missing; if the log is in another directory \
         (log_storage_path of Keeper), give it with --log-dir; otherwise import from the files of another server; \
         --ignore-gaps goes on without them", file.display()
    )]
    Gap {
        /// Where it was noticed.
        file: PathBuf,
        /// The last entry before, or 0.
        last: u64,
        /// The first one after.
        next: u64,
    },
    /// The log ends before the last entry of a snapshot that cannot be used.
    #[error(
        "the log ends with entry {last}, but there is a snapshot up to {needed}, which cannot be used: import from the \
         files of another server; --ignore-gaps goes on without what is missing"
    )]
    LogTooShort {
        /// The last entry there is.
        last: u64,
        /// The one it must reach.
        needed: u64,
    },
    /// An entry is whole, but cannot be read.
    #[error(
        "{}: entry {index} of the log cannot be read: {source}; a newer Keeper may have written it. Let Keeper write a \
         snapshot (`echo csnp | nc SERVER PORT`) before you stop it, or move the znodes with `ostler export`",
        file.display()
    )]
    Entry { file: PathBuf, index: u64, source: DecodeError },
    /// ZooKeeper counts less far than Keeper.
    #[error(
        "the next sequential znode below {path:?} has number {next}, and ZooKeeper's protocol ends at 2147483647; have its \
         owner begin with a new parent, then import again"
    )]
    Counter { path: String, next: i64 },
}
