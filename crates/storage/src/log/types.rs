//! Types for the contents and options of a log.

use std::path::PathBuf;

use bytes::Bytes;

use super::segment::SEGMENT_STEP;
use crate::Identity;
use crate::error::OpenError;

/// A Raft log entry. Storage interprets only the term and the index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// The raft term it was proposed in.
    pub term: u64,
    /// Position in the log, starting at 1.
    pub index: u64,
    /// The kind of `data`. Storage does not interpret it.
    pub kind: u8,
    /// The content, at most [`crate::MAX_ENTRY_BYTES`].
    pub data: Bytes,
}

/// Raft's hard state, which must survive a crash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct HardState {
    /// The newest term this server has seen.
    pub term: u64,
    /// The node that this server voted for in that term, or 0.
    pub vote: u64,
    /// The last index known to be committed; never beyond the last entry.
    pub commit: u64,
}

/// Records that the log continues after a snapshot received from another server. The snapshot covers the entries up to
/// `index`, and all entries of the old log are discarded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogStart {
    /// The snapshot's index; the next entry is `index + 1`.
    pub index: u64,
    /// The term of the entry at `index`.
    pub term: u64,
}

/// The writes of one Raft `Ready`, in write order. A batch that is torn by a crash never has a hard state without the
/// entries that it refers to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// Set when a received snapshot has been installed.
    pub log_start: Option<LogStart>,
    /// Contiguous; the first may be at or before the log's last index and then replaces everything from there on.
    pub entries: Vec<Entry>,
    /// Written after the entries.
    pub hard_state: Option<HardState>,
    /// Whether the caller waits for this batch to be durable. False if, for instance, only the commit index has moved.
    pub must_sync: bool,
}

/// Sizes of the log's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogOptions {
    /// Size of a new segment in bytes (`preAllocSize` in zoo.cfg): a multiple of 4096 from 4 KiB to 1 GiB, 64 MiB by
    /// default. Existing segments keep their size.
    pub segment_bytes: u64,
    /// Bytes of the current segment that are reserved for deletes and session operations when no further segment can be
    /// created; see [`Space`]. A sixteenth of `segment_bytes` by default.
    pub reserve_bytes: u64,
}

impl LogOptions {
    /// Options for segments of `segment_bytes`, with defaults for the rest.
    pub fn with_segment_bytes(segment_bytes: u64) -> LogOptions {
        LogOptions { segment_bytes, reserve_bytes: segment_bytes / 16 }
    }

    pub(super) fn check(&self) -> Result<(), OpenError> {
        let bytes = self.segment_bytes;
        if (SEGMENT_STEP..=1 << 30).contains(&bytes) && bytes.is_multiple_of(SEGMENT_STEP) {
            Ok(())
        } else {
            Err(OpenError::SegmentBytes { segment_bytes: bytes })
        }
    }
}

impl Default for LogOptions {
    fn default() -> LogOptions {
        LogOptions::with_segment_bytes(64 << 20)
    }
}

/// Free-space level of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Space {
    /// All writes are accepted.
    Ok,
    /// No further segment can be created, and only the reserve of the current segment is left. Reject client writes,
    /// but accept deletes and new sessions so that clients can free space.
    Scarce,
    /// Half of the reserve is left. It is kept for reconnecting and closing existing sessions.
    Low,
    /// Almost no space is left. Reject all writes.
    Full,
}

/// A write that was interrupted by a crash and is removed at startup. It contains no acknowledged data.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct TornTail {
    pub file: PathBuf,
    /// Where the log ends now, in bytes from the start of the file.
    pub offset: u64,
    /// Bytes after `offset` that were not zero.
    pub bytes: u64,
}

/// The result of [`crate::Log::open_into`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    pub identity: Identity,
    /// True if the directory was empty and a new log was created.
    pub created: bool,
    /// The newest hard state; `None` if none was ever written.
    pub hard_state: Option<HardState>,
    /// The entries from the first needed index on, or after those that an [`EntrySink`](super::EntrySink) has taken. They are
    /// contiguous and durable.
    pub entries: Vec<Entry>,
    /// The first index that the log could hold: everything before is only in snapshots.
    pub first_index: u64,
    /// The last index in the log. Less than the first needed index minus 1 if a received snapshot is ahead of it.
    pub last_index: u64,
    /// The term at the index before the first needed index, if the log records it. It must match the snapshot's term.
    pub term_before: Option<u64>,
    /// The torn write that was removed, if there was one.
    pub cut: Option<TornTail>,
}
