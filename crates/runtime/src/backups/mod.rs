//! Automatic backups: periodic snapshots and the log between them, copied to an external store.
//!
//! ```text
//!  ostler-backup-log:  own log (LogReader) --committed entries--> store: log/          every few seconds
//!  ostler-backup:      requests a snapshot ----------its file-----> store: snapshots/  every few hours
//!                      then reads it back, restores it, and removes expired backups
//! ```
//!
//! Every server with `ostler.backup.to` runs both threads, but only one server writes ([`role`]). The others poll the
//! store to check its progress. A server can take over where the store ends, using its own log, which reaches back to its
//! second newest snapshot. The first thread selects the folder, and the second acts only on what the first has verified.
//! `docs/reference/log-and-snapshot.md` describes the store.
//!
//! Neither thread holds a lock while it waits for the store, so a slow store delays backups and nothing else.

mod check;
mod context;
mod log_archiver;
mod own_log;
mod role;
mod stats;
mod uploader;

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use ostler_storage::Identity;

pub use stats::{BackupState, BackupStats};

use ostler_platform::side_task;

use context::BackupContext;
pub use context::BackupSources;
use log_archiver::LogArchiver;
use uploader::SnapshotUploader;

/// Backups run at a lower priority than client requests.
#[cfg(target_os = "linux")]
const NICE: i32 = 10;
/// Interval between checks for work.
const TICK: Duration = Duration::from_secs(1);
/// Delay before a retry after a panic. Each attempt may write a snapshot, so it must not be immediate.
const RETRY_AFTER_PANIC: Duration = Duration::from_secs(60);

/// Starts the backup threads if a store is configured. They exit soon after the result is dropped, and need not be
/// joined.
pub fn start(
    server: BackupSources,
    identity: Identity,
    stats: Option<Arc<BackupStats>>,
) -> std::io::Result<Vec<Sender<()>>> {
    let (Some(config), Some(stats)) = (server.config.backup.clone(), stats) else {
        return Ok(Vec::new());
    };
    let context = Arc::new(BackupContext::new(server, identity, config, stats));
    let (log_stop, log_stopped) = channel();
    let (stop, stopped) = channel();
    spawn("backup-log", context.clone(), BackupStats::log_failed, move |context| {
        let mut archiver = LogArchiver::new(context);
        repeat(&log_stopped, |_| archiver.tick(Instant::now()));
    })?;
    spawn("backup", context, BackupStats::snapshot_failed, move |context| {
        let mut uploader = SnapshotUploader::new(context);
        repeat(&stopped, |stopped| uploader.tick(stopped, Instant::now()));
    })?;
    Ok(vec![log_stop, stop])
}

/// Starts a side task. A panic is reported through `failed`, and `work` restarts with fresh state.
fn spawn(
    name: &str,
    context: Arc<BackupContext>,
    failed: fn(&BackupStats, &str),
    work: impl Fn(Arc<BackupContext>) + Send + 'static,
) -> std::io::Result<()> {
    let work = move || {
        // On Linux this affects only the calling thread.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::nice(NICE);
        while let Err(panicked) = side_task::catch(|| work(context.clone())) {
            failed(&context.stats, &panicked.to_string());
            std::thread::sleep(RETRY_AFTER_PANIC);
        }
    };
    side_task::spawn(name, work).map(drop)
}

/// Calls `work` every second until the sender of `stopped` is dropped.
fn repeat(stopped: &Receiver<()>, mut work: impl FnMut(&Receiver<()>)) {
    while stopped.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
        work(stopped);
    }
}
