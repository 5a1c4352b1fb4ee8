//! Requests a snapshot when one is due, uploads and verifies it, and removes expired backups.

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use ostler_backup::{SavedSnapshot, Store, StoreAddress, StoreError, retention};
use ostler_engine::SnapshotRead;
use ostler_node::DataError;
use ostler_platform::bandwidth_limit::BandwidthLimit;
use ostler_platform::clock;
use ostler_storage::{SnapshotError, SnapshotFile, SnapshotInfo};
use ostler_types::ErrorCode;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use super::check::{self, CheckLevel};
use super::context::{BackupContext, Verified};
use super::role::WriterRole;
use crate::messages::{DownloadEvent, SnapshotRequester};

/// Interval between polls of the store.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// Minimum delay between two snapshots, whatever triggers them, and after a failed poll.
const MIN_PAUSE: Duration = Duration::from_secs(10);
/// Initial and maximum delay after failed snapshots.
const RETRY_BACKOFF: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(3_600));
/// A standby server takes over an overdue snapshot after half an interval, but no sooner than this.
const TAKEOVER_DELAY: Duration = Duration::from_secs(600);
/// Time for the archived log to reach a new snapshot. It exceeds the wait for peers before a gap.
const LOG_TIMEOUT: Duration = Duration::from_secs(600);
/// Time for the comparison of files that other servers have just added.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(100);

pub(super) struct SnapshotUploader {
    context: Arc<BackupContext>,
    /// See [`BackupContext::folder`]. 0 before the first one is known.
    folder: u64,
    store: Option<Store>,
    started_ms: i64,
    /// Time of the next poll.
    poll_at: Option<Instant>,
    /// Whether this server was the writer at the last poll.
    was_writer: bool,
    /// Number of consecutive failed snapshots.
    failed: u32,
    /// Time at which the outstanding snapshot became due, in Unix milliseconds.
    due_since_ms: Option<u64>,
    /// Whether expired files remain to be removed after the last snapshot.
    must_prune: bool,
    /// Earliest time for the next snapshot.
    not_before: Option<Instant>,
    pace: BandwidthLimit,
}

/// Reason for a failed backup.
#[derive(Debug, thiserror::Error)]
enum BackupError {
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The server's log has the cause.
    #[error("this server could not write a snapshot ({0:?}); see its log for the cause")]
    NotWritten(ErrorCode),
    #[error("the snapshot cannot be read: {0}")]
    Snapshot(#[from] SnapshotError),
    #[error("the snapshot was purged before it was uploaded")]
    Gone,
    /// The uploaded copy failed verification.
    #[error("the uploaded snapshot failed verification and was removed: {0}")]
    Corrupt(DataError),
    #[error("the archived log has not reached entry {0}, or could not be compared with this server's log")]
    LogBehind(u64),
    #[error("the server is stopping, or has left its folder")]
    Stopped,
}

/// The part of a snapshot's JSON description that is used here.
#[derive(Deserialize)]
struct SnapshotDescription {
    index: u64,
}

impl SnapshotUploader {
    pub(super) fn new(context: Arc<BackupContext>) -> SnapshotUploader {
        let pace = BandwidthLimit::new(context.server.config.snapshot_bytes_per_second);
        SnapshotUploader {
            folder: 0,
            context,
            store: None,
            started_ms: clock::wall_ms(),
            poll_at: None,
            was_writer: false,
            failed: 0,
            due_since_ms: None,
            must_prune: false,
            not_before: None,
            pace,
        }
    }

    /// Makes a backup if one is due. Call about once a second.
    pub(super) fn tick(&mut self, stopped: &Receiver<()>, now: Instant) {
        let Some(folder) = self.context.folder() else { return };
        if self.folder != folder {
            *self = SnapshotUploader { folder, ..SnapshotUploader::new(self.context.clone()) };
        }
        let is_writer = self.context.is_writer.load(Ordering::Relaxed);
        let is_triggered = is_writer && (!self.was_writer || self.context.is_snapshot_requested());
        let is_early = |at: Option<Instant>| at.is_some_and(|at| now < at);
        if is_early(self.not_before) || is_early(self.poll_at) && !is_triggered {
            return;
        }
        if self.context.role() == WriterRole::Inactive {
            return;
        }
        self.was_writer = is_writer;
        self.poll_at = Some(now + POLL_INTERVAL.min(self.context.config.interval));
        match self.back_up(stopped, is_writer) {
            Ok(true) => self.context.stats.snapshot_succeeded(),
            Ok(false) | Err(BackupError::Stopped) => {}
            Err(error) => {
                self.not_before = self.not_before.max(Some(Instant::now() + MIN_PAUSE));
                self.context.stats.snapshot_failed(&error.to_string());
            }
        }
    }

    /// Returns whether backups are known to work. A successful listing alone does not show that.
    fn back_up(&mut self, stopped: &Receiver<()>, is_writer: bool) -> Result<bool, BackupError> {
        let store = match &self.store {
            Some(store) => store.clone(),
            None => self.store.insert(self.context.open()?).clone(),
        };
        let snapshots = store.snapshots(self.folder)?;
        // Ignore snapshots dated in the future, which would delay the next one until that date.
        let now_ms = clock::wall_ms() as u64;
        let newest = snapshots.iter().filter(|saved| saved.is_checked && saved.is_dated_by(now_ms)).max();
        if let Some(newest) = newest {
            self.context.stats.seen(newest);
        }
        if !self.is_due(is_writer, newest) {
            if self.must_prune {
                self.prune(&store, stopped)?;
                self.must_prune = false;
            }
            // Another server may have made the snapshot that failed here.
            return Ok(newest.is_some_and(|newest| Some(newest.created_ms) >= self.due_since_ms));
        }
        self.due_since_ms.get_or_insert(now_ms);
        // Prune first, in case the store is full. If pruning fails, the upload may still fit.
        if let Err(error @ BackupError::Stopped) = self.prune(&store, stopped) {
            return Err(error);
        }
        self.context.check_free_space(newest.map_or(0, |newest| newest.bytes))?;
        self.context.begin_snapshot();
        let saved = self.save(&store, stopped);
        let pause = match &saved {
            Ok(()) => MIN_PAUSE,
            Err(_) => {
                // A gap in the archived log, if any, still needs a snapshot.
                self.context.request_snapshot();
                self.failed += 1;
                RETRY_BACKOFF.0.saturating_mul(2u32.saturating_pow(self.failed - 1)).min(RETRY_BACKOFF.1)
            }
        };
        self.not_before = Some(Instant::now() + pause.min(self.context.config.interval));
        saved?;
        (self.failed, self.due_since_ms, self.must_prune) = (0, None, true);
        self.prune(&store, stopped)?;
        self.must_prune = false;
        Ok(true)
    }

    fn is_due(&self, is_writer: bool, newest: Option<&SavedSnapshot>) -> bool {
        let interval = self.context.config.interval;
        let since_ms = newest.map_or(self.started_ms, |newest| newest.created_ms as i64);
        let age = Duration::from_millis(clock::wall_ms().saturating_sub(since_ms).max(0) as u64);
        if is_writer {
            newest.is_none() || self.context.is_snapshot_requested() || age >= interval
        } else {
            age >= interval + (interval / 2).max(TAKEOVER_DELAY)
        }
    }

    /// Takes a snapshot, uploads it and verifies the copy.
    fn save(&mut self, store: &Store, stopped: &Receiver<()>) -> Result<(), BackupError> {
        let started = Instant::now();
        let file = self.snapshot(stopped)?;
        let SnapshotInfo { meta, file_bytes, digest, .. } = file.info().clone();
        // Only the log shows which history a snapshot belongs to.
        self.await_log(meta.index, LOG_TIMEOUT, stopped)?;
        let saved = SavedSnapshot {
            cluster_id: self.folder,
            index: meta.index,
            // Rounded to seconds, as in the file name.
            created_ms: meta.created_ms / 1_000 * 1_000,
            bytes: file_bytes,
            is_checked: true,
        };
        // The other thread has written there, and may not have noticed yet that the share is gone.
        if let StoreAddress::Directory(path) = &self.context.config.to
            && matches!(path.try_exists(), Ok(false))
        {
            return Err(StoreError::Vanished(path.clone()).into());
        }
        store.write(&saved.name(), &mut ThrottledReader { file, at: 0, pace: &mut self.pace, stopped })?;
        let copied = started.elapsed();
        let permit = self.context.permit_for_copy();
        let memory = move |bytes| permit.as_ref().is_some_and(|permit| permit.take(bytes).is_ok());
        let checked = match check::check(
            store.backend(),
            (&saved, meta.identity.cluster_id),
            self.context.buffer_bytes,
            memory,
        ) {
            Ok(checked) => checked,
            Err(error) => {
                // The copy must not be used. If removal fails, it still lacks the marker of a verified snapshot.
                let _ = store.remove(&saved.name());
                return Err(BackupError::Corrupt(error));
            }
        };
        let note = json!({
            "checked_ms": clock::wall_ms(),
            "restored": checked == CheckLevel::Restored,
            "digest": format!("{digest:032x}"),
        });
        store.write(&saved.checked_name(), &mut format!("{note}\n").as_bytes())?;
        let check_took = started.elapsed() - copied;
        self.context.stats.saved(&saved, copied, check_took);
        tracing::info!(
            name = saved.name(),
            bytes = file_bytes,
            took_ms = copied.as_millis() as u64,
            check_took_ms = check_took.as_millis() as u64,
            restored = checked == CheckLevel::Restored,
            "backup created and verified"
        );
        Ok(())
    }

    /// Requests a new snapshot of this server's state and waits for it.
    fn snapshot(&self, stopped: &Receiver<()>) -> Result<SnapshotFile, BackupError> {
        let (sender, mut answer) = oneshot::channel();
        let asked = DownloadEvent::Asked(SnapshotRequester::Operator(sender), SnapshotRead::New);
        self.context.server.archive.send(asked).map_err(|_| BackupError::Stopped)?;
        let written = loop {
            match answer.try_recv() {
                Ok(written) => break written.map_err(BackupError::NotWritten)?,
                Err(TryRecvError::Closed) => return Err(BackupError::Stopped),
                Err(TryRecvError::Empty) => pause(stopped, POLL)?,
            }
        };
        let SnapshotDescription { index } =
            serde_json::from_slice(&written).expect("the description is valid JSON");
        self.context.server.snapshots.open_file_at(index)?.ok_or(BackupError::Gone)
    }

    /// Waits until the folder is known to have this server's history up to `index`.
    fn await_log(
        &self,
        index: u64,
        timeout: Duration,
        stopped: &Receiver<()>,
    ) -> Result<Verified, BackupError> {
        let started = Instant::now();
        let wait = || loop {
            let verified = *self.context.verified.lock();
            match verified.filter(|verified| verified.folder == self.folder) {
                None => return Err(BackupError::Stopped),
                Some(verified) if verified.end >= index => return Ok(verified),
                Some(_) if started.elapsed() >= timeout => return Err(BackupError::LogBehind(index)),
                Some(_) => pause(stopped, POLL)?,
            }
        };
        self.context.awaited.store(index, Ordering::Relaxed);
        let result = wait();
        self.context.awaited.store(0, Ordering::Relaxed);
        result
    }

    /// Removes expired backups, unless the folder has files of another history.
    fn prune(&self, store: &Store, stopped: &Receiver<()>) -> Result<(), BackupError> {
        let contents = store.contents(self.folder)?;
        let Verified { keep, .. } = self.await_log(contents.end(), COMPARISON_TIMEOUT, stopped)?;
        if !contents.is_whole() {
            self.context.request_snapshot();
        }
        let interval = self.context.config.interval;
        let expired = retention::expired(&contents, keep, interval, clock::wall_ms() as u64);
        expired.iter().try_for_each(|name| store.remove(name))?;
        store.remove_incomplete(self.folder);
        if !expired.is_empty() {
            tracing::info!(files = expired.len(), "removed old backups");
        }
        Ok(())
    }
}

/// Sleeps for `time`, or returns an error if the server stops.
fn pause(stopped: &Receiver<()>, time: Duration) -> Result<(), BackupError> {
    match stopped.recv_timeout(time) {
        Err(RecvTimeoutError::Timeout) => Ok(()),
        _ => Err(BackupError::Stopped),
    }
}

/// Reads a snapshot file within the bandwidth limit. Returns an error when the server stops.
struct ThrottledReader<'s> {
    file: SnapshotFile,
    at: u64,
    pace: &'s mut BandwidthLimit,
    stopped: &'s Receiver<()>,
}

impl Read for ThrottledReader<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(buf, self.at).map_err(io::Error::other)?;
        let now = Instant::now();
        let at = self.pace.reserve(read as u64, now);
        pause(self.stopped, at.saturating_duration_since(now)).map_err(io::Error::other)?;
        self.at += read as u64;
        Ok(read)
    }
}
