//! Gives the selection of a folder access to this server's log.

use ostler_backup::{OwnEntry, OwnLog};
use ostler_engine::CoreStatus;
use ostler_node::ArchiveCursor;
use ostler_storage::LogReadError;

use crate::stats::ServerStatus;

pub(super) struct ServerLog<'a> {
    cursor: &'a mut ArchiveCursor,
    source: &'a dyn ServerStatus,
    status: CoreStatus,
}

impl<'a> ServerLog<'a> {
    pub(super) fn new(cursor: &'a mut ArchiveCursor, source: &'a dyn ServerStatus) -> ServerLog<'a> {
        ServerLog { cursor, source, status: source.core() }
    }

    /// Returns the index of the last entry that can be read.
    pub(super) fn durable(&self) -> u64 {
        ArchiveCursor::limit(&self.status)
    }
}

impl OwnLog for ServerLog<'_> {
    fn entry(&mut self, index: u64) -> Result<OwnEntry, LogReadError> {
        if index > self.durable() {
            self.status = self.source.core();
        }
        match self.cursor.read_after(index - 1, &self.status, 1) {
            Ok(entries) => Ok(entries.into_iter().next().map_or(OwnEntry::Later, OwnEntry::Committed)),
            Err(LogReadError::Gone { .. }) => Ok(OwnEntry::Purged),
            Err(error) => Err(error),
        }
    }

    fn last(&self) -> u64 {
        self.source.core().last.0
    }
}
