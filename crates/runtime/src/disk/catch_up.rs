//! The thread that reads the log for lagging followers, so that the core does not wait for the disk.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use ostler_node::LogCursors;
use ostler_replication::{LogRead, LogReadOutcome};
use ostler_storage::Log;

use crate::combiner::CoreSender;
use crate::messages::CoreEvent;

/// The cursors are closed after this long without a read.
const IDLE: Duration = Duration::from_secs(5);

/// The thread, not yet running.
pub struct CatchUpReader {
    cursors: LogCursors,
    reads: Receiver<LogRead>,
    core: CoreSender,
}

impl CatchUpReader {
    /// Also returns the sender for [`CoreThread::read_log_with`](crate::core::core_thread::CoreThread::read_log_with).
    pub fn new(log: &Log, core: CoreSender) -> (CatchUpReader, Sender<LogRead>) {
        let (sender, reads) = channel();
        (CatchUpReader { cursors: LogCursors::new(log), reads, core }, sender)
    }

    /// Performs reads until the core has stopped.
    pub fn run(mut self) {
        loop {
            match self.reads.recv_timeout(IDLE) {
                Ok(read) => {
                    let outcome = self.read(&read);
                    if self.core.send(CoreEvent::LogRead(read, outcome)).is_err() {
                        return;
                    }
                }
                Err(RecvTimeoutError::Timeout) => self.cursors.close(),
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn read(&mut self, read: &LogRead) -> LogReadOutcome {
        self.cursors.read(read).unwrap_or_else(|error| {
            let (node, outcome) = (read.node, error.outcome());
            if outcome == LogReadOutcome::Purged {
                tracing::info!(%node, %error, "a lagging server needs a snapshot");
            } else {
                tracing::error!(%node, %error, "cannot read the log for a lagging server; sending a snapshot instead");
            }
            outcome
        })
    }
}
