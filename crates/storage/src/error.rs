//! Storage errors, with one type for each decision that a caller has to make.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use crate::{Identity, WriteFailure, WriteFailureKind};

/// The remedy appended to every message about corrupt files.
pub const REMEDY: &str = "Nothing was changed. Remedy: if the disk is failing, copy the files elsewhere \
     first; then restore dataDir and dataLogDir together from one backup, or continue with the data before \
     the corruption: `ostler recover DATADIR --new-cluster` shows what would be lost. In an ensemble with \
     a healthy majority, just restart the server: it resynchronizes from the others";

/// Corruption found in a file.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Damage {
    pub file: PathBuf,
    /// Byte offset in the file.
    pub offset: u64,
    /// Description of the corruption, as a sentence without a full stop.
    pub found: String,
}

impl Damage {
    pub(crate) fn new(file: &Path, offset: u64, found: impl Into<String>) -> Damage {
        Damage { file: file.to_owned(), offset, found: found.into() }
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is corrupt at offset {}: {}", self.file.display(), self.offset, self.found)
    }
}

impl std::error::Error for Damage {}

/// A failed file operation, with the operation and the path.
#[derive(Debug, thiserror::Error)]
#[error("cannot {op} {}: {source}", path.display())]
pub struct DiskError {
    /// The operation, as a verb: "read", "create", "sync".
    pub op: &'static str,
    /// The file or directory.
    pub path: PathBuf,
    /// The operating system's error.
    pub source: io::Error,
}

impl DiskError {
    pub(crate) fn new(op: &'static str, path: &Path, source: io::Error) -> DiskError {
        DiskError { op, path: path.to_owned(), source }
    }

    pub fn obstacle(&self) -> WriteFailureKind {
        WriteFailureKind::of(&self.source)
    }

    pub(crate) fn shortage(&self) -> WriteFailure {
        WriteFailure { obstacle: self.obstacle(), cause: self.to_string() }
    }
}

/// Adds the operation and the file to an [`io::Error`].
pub(crate) trait IoContext<T> {
    fn on(self, op: &'static str, path: &Path) -> Result<T, DiskError>;
}

impl<T> IoContext<T> for io::Result<T> {
    fn on(self, op: &'static str, path: &Path) -> Result<T, DiskError> {
        self.map_err(|source| DiskError::new(op, path, source))
    }
}

/// An error from opening a log. In every case except [`OpenError::Disk`], continuing could lose or repeat acknowledged
/// data, so the server must not start.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A file operation failed; the log itself may be fine.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The file is corrupt in a way that a torn last write does not explain.
    #[error("{0}. {REMEDY}")]
    Damage(#[from] Damage),
    /// A segment in the middle of the log is missing.
    #[error("log segment {} is missing, but later ones exist. {REMEDY}", missing.display())]
    MissingSegment {
        /// Path of the missing segment.
        missing: PathBuf,
    },
    /// The log does not reach back far enough to continue from the newest usable snapshot.
    #[error(
        "the log in {} begins at index {first} but index {needed} is needed: entries are missing between the \
         newest usable snapshot and the log. {REMEDY}",
        dir.display()
    )]
    Gap {
        /// The log's directory.
        dir: PathBuf,
        /// The first index that the log can hold.
        first: u64,
        /// The first index that no snapshot covers.
        needed: u64,
    },
    /// The files belong to another cluster or another disk.
    #[error(
        "{} belongs to {found}, but this server is {expected}. Remedy: point dataDir and dataLogDir to this \
         server's own directories; never copy one server's files to another", file.display()
    )]
    WrongIdentity {
        file: PathBuf,
        /// The identity in the file.
        found: Identity,
        /// The identity of this server.
        expected: Identity,
    },
    /// A log is required but was not found.
    #[error(
        "required log not found in {}. Remedy: check that dataLogDir is correct and its disk is mounted",
        dir.display()
    )]
    NoLog {
        /// The log's directory.
        dir: PathBuf,
    },
    /// The file was written by a later release.
    #[error(
        "{} was written by a newer Ostler (at offset {offset}: {what}). Remedy: run the newer release again",
        file.display()
    )]
    Newer {
        file: PathBuf,
        /// Byte offset in the file.
        offset: u64,
        /// The unsupported version or record kind.
        what: String,
    },
    /// [`crate::LogOptions`] out of range.
    #[error("segment_bytes is {segment_bytes}; it must be a multiple of 4096 from 4096 to 1073741824")]
    SegmentBytes {
        /// The value given.
        segment_bytes: u64,
    },
}

/// An error from [`crate::Log::append`].
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// The log cannot grow and is unchanged. Retry when [`crate::Log::space`] reports free space.
    #[error("the log cannot grow: {0}")]
    Full(WriteFailure),
    /// A write or sync failed, so the durable state is unknown. The process must stop. Every later append returns the
    /// same error.
    #[error("fatal log error: {cause}")]
    Fatal {
        /// Description of the failure.
        cause: String,
    },
    /// Caller error: an entry does not follow the last entry of the log. Nothing was written.
    #[error("entry {got} cannot follow a log that reaches from {first} to {last}")]
    NotContiguous {
        /// The index given.
        got: u64,
        /// The first index that may be overwritten.
        first: u64,
        /// The last index before this entry.
        last: u64,
    },
    /// Caller error: an entry exceeds [`crate::MAX_ENTRY_BYTES`], or an append exceeds 1 GiB. Nothing was written.
    #[error("{bytes} bytes exceed the size limit for {what}")]
    TooLarge {
        /// "an entry" or "one append".
        what: &'static str,
        /// Its size.
        bytes: u64,
    },
}
