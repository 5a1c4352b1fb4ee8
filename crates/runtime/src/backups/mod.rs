//! Backups that happen: snapshots at intervals, and between them the log, in a store that outlives the servers.
//!
//! ```text
//!  ostler-backup-log:  own log (LogReader) --committed entries--> store: log/          every few seconds
//!  ostler-backup:      archive ("a snapshot, please") --its file--> store: snapshots/  every few hours
//!                      then reads it back, restores it, and removes what is too old
//! ```
//!
//! Every server with `ostler.backup.to` has both threads, and one of them works ([`role`]). What the others see of the store
//! tells them whether it does. Nobody needs to know what was done before: the names of the files say it. So a server takes over
//! where the store ends, from its own log, which reaches back to its second newest snapshot. `docs/reference/log-and-snapshot.md` describes the store.
//!
//! Neither thread holds a lock while it waits for the store, so a slow store delays backups and nothing else.

mod check;
mod context;
mod log_archiver;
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

/// Backups matter less than clients.
#[cfg(target_os = "linux")]
const NICE: i32 = 10;
/// How often it is looked whether there is something to do.
const TICK: Duration = Duration::from_secs(1);
/// Each attempt may write a snapshot, so it must not follow at once.
const RETRY_AFTER_PANIC: Duration = Duration::from_secs(60);

/// Starts the threads, if the configuration has a store. They end soon after what is returned is dropped; nobody needs to wait for
/// them.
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

/// Starts a side task. A panic is reported through `failed`, and `work` begins again with new state.
fn spawn(
    name: &str,
    context: Arc<BackupContext>,
    failed: fn(&BackupStats, &str),
    work: impl Fn(Arc<BackupContext>) + Send + 'static,
) -> std::io::Result<()> {
    let work = move || {
        // On Linux this is about the calling thread alone.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::nice(NICE);
        while let Err(panicked) = side_task::catch(|| work(context.clone())) {
            failed(&context.stats, &panicked.to_string());
            std::thread::sleep(RETRY_AFTER_PANIC);
        }
    };
    side_task::spawn(name, work).map(drop)
}

/// Works every second until the other end of `stopped` is gone.
fn repeat(stopped: &Receiver<()>, mut work: impl FnMut(&Receiver<()>)) {
    while stopped.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
        work(stopped);
    }
}
