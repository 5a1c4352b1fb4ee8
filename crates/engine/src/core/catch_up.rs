//! Catching up from the leader's log on disk. The replicator decides what is read and sent.

use ostler_replication::{LogRead, LogReadOutcome};
use ostler_types::LogIndex;

use super::Core;

/// Approximate bytes of a znode or session in a snapshot, beyond its path and data.
const RECORD_BYTES: u64 = 80;

impl Core {
    /// Takes the reads of the log that the server must perform on another thread. Call this after advancing.
    pub fn take_log_reads(&mut self) -> Vec<LogRead> {
        self.replicator.take_log_reads()
    }

    /// Completes a read of the log.
    pub fn log_read(&mut self, read: LogRead, outcome: LogReadOutcome) {
        self.replicator.log_read(read, outcome);
    }

    /// Returns the index after which lagging followers need the log on disk, if any do.
    pub fn log_needed_after(&self) -> Option<LogIndex> {
        self.replicator.log_needed_after()
    }

    /// Returns the last entry that the local disk is known to have. Later ones there may still be overwritten.
    pub fn durable(&self) -> LogIndex {
        self.replicator.durable()
    }

    /// Tells the replicator the size of a snapshot.
    pub(super) fn measure_state(&mut self) {
        let state = self.replica.state().read();
        let records = (state.node_count() + state.sessions().len()) as u64;
        self.replicator.set_state_bytes(state.approximate_data_size() + records * RECORD_BYTES);
    }
}
