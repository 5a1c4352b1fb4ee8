//! Chooses the log entries for a backup: only committed ones, as they are on this server's disk.

use ostler_engine::CoreStatus;
use ostler_storage::{Entry, LogReadError, LogReader};

/// Reads this server's log for the archive. Other servers may extend the archive between two reads.
pub struct ArchiveCursor {
    reader: LogReader,
}

impl ArchiveCursor {
    /// Creates a cursor in the log of `reader`, whose position does not matter.
    pub fn new(reader: LogReader) -> ArchiveCursor {
        ArchiveCursor { reader }
    }

    /// Returns about `max_bytes` of the entries that continue an archive whose last entry is `end`, or none if the next one is
    /// not committed and durable here. This blocks on the disk.
    ///
    /// # Errors
    /// Returns [`LogReadError::Gone`] if the next entry has been purged, or was received in a snapshot.
    pub fn read_after(
        &mut self,
        end: u64,
        status: &CoreStatus,
        max_bytes: usize,
    ) -> Result<Vec<Entry>, LogReadError> {
        if self.reader.next_index() != end + 1 {
            self.reader = self.reader.starting_at(end + 1);
        }
        self.reader.read(ArchiveCursor::limit(status), max_bytes).inspect_err(|_| self.close())
    }

    /// Releases the buffer and the open segment, which would keep its disk space after a purge.
    pub fn close(&mut self) {
        self.reader = self.reader.starting_at(self.reader.next_index());
    }

    /// Returns an index up to which the log on disk has only committed entries. The commit index is not one: the replacements of
    /// uncommitted entries may still wait for the disk.
    pub fn limit(status: &CoreStatus) -> u64 {
        status.durable.0
    }
}
