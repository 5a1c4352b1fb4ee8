//! The log on disk as a source for lagging followers: reading it, and purging it only after they have received it.

use std::collections::BTreeMap;

use ostler_engine::Core;
use ostler_replication::{LogRead, LogReadOutcome};
use ostler_storage::{Log, LogReadError, LogReader};
use ostler_types::{NodeId, Term};

use crate::{DataError, log_entries};

/// Performs the core's reads of the log, with one cursor per follower.
pub struct LogCursors {
    /// Unused cursor from which the others are created.
    origin: LogReader,
    cursors: BTreeMap<NodeId, LogReader>,
}

/// A failed read of the log. The follower receives a snapshot instead.
#[derive(Debug, thiserror::Error)]
pub enum LogCursorError {
    /// The entries are purged, corrupt or unreadable.
    #[error(transparent)]
    Read(#[from] LogReadError),
    /// An entry has an unknown kind.
    #[error(transparent)]
    Entry(#[from] DataError),
}

impl LogCursors {
    pub fn new(log: &Log) -> LogCursors {
        LogCursors { origin: log.reader(1), cursors: BTreeMap::new() }
    }

    /// Reads the requested entries. This blocks on the disk.
    ///
    /// # Errors
    /// The caller reports [`LogCursorError::outcome`] to the core.
    pub fn read(&mut self, read: &LogRead) -> Result<LogReadOutcome, LogCursorError> {
        let LogRead { node, first, committed: (index, term), max_bytes } = *read;
        let cursor = self.cursors.remove(&node).filter(|cursor| cursor.next_index() == first.0);
        let mut cursor = cursor.unwrap_or_else(|| self.origin.starting_at(first.0));
        let (previous_term, entries) = cursor.read_towards((index.0, term.0), max_bytes)?;
        self.cursors.insert(node, cursor);
        Ok(LogReadOutcome::Entries { previous_term: Term(previous_term), entries: log_entries(entries)? })
    }

    /// Closes the cursors. An open cursor holds a buffer, and keeps a purged segment on the disk.
    pub fn close(&mut self) {
        self.cursors.clear();
    }
}

impl LogCursorError {
    /// Returns the result of the read for the core.
    pub fn outcome(&self) -> LogReadOutcome {
        match self {
            LogCursorError::Read(LogReadError::Gone { .. }) => LogReadOutcome::Purged,
            _ => LogReadOutcome::Unreadable,
        }
    }
}

/// Defers the purge of entries that snapshots cover while a follower needs them.
#[derive(Debug, Default)]
pub struct LogPurge {
    covered: u64,
    purged: u64,
}

impl LogPurge {
    /// Records that snapshots cover the log up to `index`.
    pub fn cover(&mut self, index: u64) {
        // Starting over repeats a purge that has failed.
        *self = LogPurge { covered: index, purged: 0 };
    }

    /// Returns the index up to which the log is to be purged now, if that has advanced. Call this after
    /// [`cover`](Self::cover) and on every tick.
    pub fn take_due(&mut self, core: &Core) -> Option<u64> {
        // A snapshot may be ahead of the log, which cannot overwrite entries once they are purged.
        let covered = self.covered.min(core.durable().0);
        let up_to = core.log_needed_after().map_or(covered, |needed| covered.min(needed.0));
        (up_to > self.purged).then(|| {
            self.purged = up_to;
            up_to
        })
    }
}
