//! Tests of the log, the snapshots and the data directory through the public API.

mod concurrent_changes;
mod crash_lifecycle;
mod data_dir;
mod golden;
mod incoming_snapshot;
mod interference;
mod log;
mod snapshot;
mod space;
mod start;

use std::path::Path;
use std::sync::Arc;

use ostler_storage::{Disk, EntrySink, ExpectIdentity, Log, LogOptions, OpenError, Recovered};

/// Opens a log, and returns all of its entries.
fn open_log(
    disk: Arc<dyn Disk>,
    dir: &Path,
    identity: ExpectIdentity,
    options: LogOptions,
    first_needed_index: u64,
) -> Result<(Log, Recovered), OpenError> {
    let sink = EntrySink { retained_bytes: usize::MAX, take: &mut drop };
    Log::open_into(disk, dir, identity, options, first_needed_index, sink)
}
