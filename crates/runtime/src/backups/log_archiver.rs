//! Copies the committed entries of this server's log to the store, every few seconds.
//!
//! Many small files would make a store slow and expensive. So while the newest file is small, each upload replaces it
//! with a longer one.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ostler_backup::{
    BackupPosition, FolderSelector, SavedLog, Selected, SelectorConfig, ServerView, Store, StoreAddress,
    StoreError, first_to_archive,
};
use ostler_node::ArchiveCursor;
use ostler_storage::{ArchivedLog, Entry, Identity, LogReadError};

use super::context::{BackupContext, Verified};
use super::own_log::ServerLog;
use super::role::WriterRole;

/// The newest file is replaced by a longer one until it reaches this size or this age.
const SHORT_BYTES: usize = 256 << 10;
const SHORT_FOR: Duration = Duration::from_secs(600);
/// Delay before this server takes over from a stalled writer: a number of intervals, and a minimum.
const TAKEOVER_DELAY: (u32, Duration) = (4, Duration::from_secs(60));
/// This many pending entries are archived before the interval ends, because a busy log is purged soon.
const MAX_PENDING_ENTRIES: u64 = 1_000;
/// A server that has just joined lacks older entries. It waits this many takeover delays for a peer to archive them.
const PEER_WAIT_FACTOR: u32 = 3;
/// Interval between polls while a server that has just started waits for its folder.
const SELECTION_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct LogArchiver {
    context: Arc<BackupContext>,
    store: Option<Store>,
    selector: FolderSelector,
    /// The position in this server's data directory.
    saved: BackupPosition,
    /// The folder of the last poll.
    folder: Option<u64>,
    /// Time since which this server has not known its folder.
    waiting: Option<Instant>,
    /// Index of the last entry in the folder, or `skipped`.
    end: u64,
    /// The index after which the log continues, at the beginning of a folder or after a gap.
    skipped: u64,
    cursor: ArchiveCursor,
    newest: Option<ShortFile>,
    /// Whether the folder had a gap that no snapshot covers, when it was selected.
    has_found_gap: bool,
    /// Time since which the next entry to archive has been missing from this server's log.
    stuck: Option<Instant>,
    /// Whether this server writes although its role is standby.
    has_taken_over: bool,
    /// The position that the store has to reach next.
    checkpoint: Checkpoint,
    /// Time of the next archiving run.
    next_iteration: Instant,
    has_failed: bool,
    /// The count of local snapshots at the last call.
    snapshots: u64,
}

/// A point in time, and the last entry applied by then.
struct Checkpoint {
    at: Instant,
    wall_ms: i64,
    applied: u64,
}

/// The newest file, if this server wrote it and it is still small.
struct ShortFile {
    file: SavedLog,
    begun: Instant,
    entries: Vec<Entry>,
}

/// Reason for a failure to archive the log.
#[derive(Debug, thiserror::Error)]
enum ArchiveError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Log(#[from] LogReadError),
    #[error(
        "the store has log entries that this server cannot compare with its own. If its data is a copy, set \
         ostler.backup.to to a new location; the existing backups are left unchanged"
    )]
    Unverified,
}

impl LogArchiver {
    pub(super) fn new(context: Arc<BackupContext>) -> LogArchiver {
        let saved = BackupPosition::read(&context.data_dir, context.identity.cluster_id);
        LogArchiver::continuing(context, saved)
    }

    fn continuing(context: Arc<BackupContext>, position: BackupPosition) -> LogArchiver {
        context.is_writer.store(false, Ordering::Relaxed);
        *context.verified.lock() = None;
        let config = SelectorConfig {
            identity: context.identity,
            base_folder: context.base_folder(),
            writer: context.description(),
            interval: context.config.log_interval,
            keep: context.config.keep,
            peer_wait: takeover_delay(&context) * PEER_WAIT_FACTOR,
        };
        LogArchiver {
            cursor: context.cursor(),
            context,
            store: None,
            selector: FolderSelector::new(config, position),
            saved: position,
            folder: None,
            waiting: None,
            end: 0,
            skipped: 0,
            newest: None,
            has_found_gap: false,
            stuck: None,
            has_taken_over: false,
            // Any store has reached this checkpoint, so it proves nothing about the time of the start.
            checkpoint: Checkpoint { at: Instant::now(), wall_ms: 0, applied: 0 },
            next_iteration: Instant::now(),
            has_failed: false,
            snapshots: 0,
        }
    }

    /// Archives new entries if the interval has elapsed. Call about once a second.
    pub(super) fn tick(&mut self, now: Instant) {
        let is_writer = self.context.is_writer.load(Ordering::Relaxed) && !self.has_failed;
        let waiting = self.context.applied().saturating_sub(self.end);
        // On a small disk a few large entries lead to a snapshot, and the next one purges them.
        let snapshots = self.context.server.status.snapshots_written();
        let is_purge_near =
            std::mem::replace(&mut self.snapshots, snapshots) != snapshots || waiting >= MAX_PENDING_ENTRIES;
        let is_urgent = is_writer && is_purge_near || self.is_awaited() && !self.has_failed;
        if now < self.next_iteration && !is_urgent {
            return;
        }
        let role = self.context.role();
        if role == WriterRole::Inactive {
            self.waiting = None;
            return self.selector.interrupt();
        }
        // The view comes first, so that no file of the old folder is dated after a relocation. A server serves only after that.
        let view = self.context.view(role, now);
        if self.selector.base_folder() != self.context.base_folder() {
            *self = LogArchiver::continuing(self.context.clone(), self.selector.position());
        }
        self.next_iteration = now + self.context.config.log_interval;
        let result = self.archive(&view);
        self.save_position();
        self.has_failed = result.is_err();
        match result {
            Ok(true) => self.context.stats.log_succeeded(),
            Ok(false) => {}
            Err(error) => {
                self.cursor.close();
                self.newest = None;
                if !matches!(error, ArchiveError::Unverified) {
                    self.waiting = None;
                    self.selector.interrupt();
                }
                self.context.stats.log_failed(&error.to_string());
            }
        }
    }

    /// Returns whether the store has reached the checkpoint.
    fn archive(&mut self, view: &ServerView) -> Result<bool, ArchiveError> {
        let (now, read_ms, applied) = (view.now, view.wall_ms as i64, view.applied);
        let store = match &self.store {
            Some(store) => store.clone(),
            None => self.store.insert(self.context.open()?).clone(),
        };
        if let StoreAddress::Directory(path) = &self.context.config.to {
            // The other thread must not write either.
            self.selector.check_directory(path).inspect_err(|_| *self.context.verified.lock() = None)?;
        }
        let Some(selected) = self.select(&store, view)? else { return self.wait_for_folder(view) };
        if view.is_writer {
            self.has_taken_over = false;
        } else if selected.is_new {
            self.has_taken_over = true;
        } else if !self.has_taken_over && self.end < self.checkpoint.applied {
            self.has_taken_over = now.duration_since(self.checkpoint.at) > takeover_delay(&self.context);
            if self.has_taken_over {
                tracing::info!("taking over log archiving: no other server is writing to this backup store");
            }
        }
        let is_writer = view.is_writer || self.has_taken_over;
        if selected.is_writable {
            if is_writer && std::mem::take(&mut self.has_found_gap) {
                self.report_gap(self.end);
            }
            let mut written = Ok(());
            if is_writer || self.is_awaited() {
                written = self.append(&store, selected.folder, view);
            }
            written = written.and_then(|()| {
                Ok(self.selector.renew_heartbeat(
                    &store,
                    selected.folder,
                    &ServerView { is_writer, ..*view },
                )?)
            });
            // The folder may only look empty, because its share is not mounted.
            written.inspect_err(|_| self.skipped = if selected.end == 0 { 0 } else { self.skipped })?;
        }
        self.publish(selected.folder, view);
        let is_active = is_writer && selected.is_writable && self.stuck.is_none();
        self.context.is_writer.store(is_active, Ordering::Relaxed);
        let has_caught_up = self.end >= self.checkpoint.applied;
        if has_caught_up {
            self.context.stats.archived(self.checkpoint.wall_ms, self.end);
            self.checkpoint = Checkpoint { at: now, wall_ms: read_ms, applied };
        }
        if self.end >= applied {
            self.context.stats.archived(read_ms, self.end);
        }
        Ok(has_caught_up)
    }

    /// Compares the files of other servers with this server's log, and updates the folder and its end.
    fn select(&mut self, store: &Store, view: &ServerView) -> Result<Option<Selected>, StoreError> {
        let mut log = ServerLog::new(&mut self.cursor, &*self.context.server.status);
        let selected = self.selector.poll(store, &mut log, view)?;
        let folder = selected.map(|selected| selected.folder);
        if folder != self.folder {
            self.context.is_writer.store(false, Ordering::Relaxed);
            *self.context.verified.lock() = None;
            let contents = folder.map(|folder| store.contents(folder)).transpose()?;
            // If there is no snapshot at all, the first one is about to be made.
            self.has_found_gap =
                contents.is_some_and(|found| !found.snapshots.is_empty() && !found.is_whole());
            (self.folder, self.end, self.skipped) = (folder, 0, 0);
            (self.newest, self.stuck, self.has_taken_over) = (None, None, false);
        }
        let Some(selected) = selected else { return Ok(None) };
        self.waiting = None;
        self.context.stats.selected(selected.folder, &self.selector.rivals(selected.folder));
        self.skipped = if selected.end >= self.skipped { 0 } else { self.skipped };
        let end = selected.end.max(self.skipped);
        if std::mem::replace(&mut self.end, end) != end {
            // Another server is writing.
            (self.newest, self.stuck, self.has_taken_over) = (None, None, false);
        }
        Ok(Some(selected))
    }

    /// Polls more often for a while. Fails if the wait outlasts the timeouts of the selection, while entries are being added.
    fn wait_for_folder(&mut self, view: &ServerView) -> Result<bool, ArchiveError> {
        let delay = takeover_delay(&self.context);
        if self.waiting.is_none() {
            self.checkpoint = Checkpoint { at: view.now, wall_ms: 0, applied: view.applied };
        }
        let waited = view.now - *self.waiting.get_or_insert(view.now);
        if waited < delay {
            self.next_iteration = self.next_iteration.min(view.now + SELECTION_INTERVAL);
        }
        let is_failure = waited > 3 * PEER_WAIT_FACTOR * delay && view.applied > self.checkpoint.applied;
        if is_failure { Err(ArchiveError::Unverified) } else { Ok(false) }
    }

    /// Archives the entries after the end of the folder.
    fn append(&mut self, store: &Store, folder: u64, view: &ServerView) -> Result<(), ArchiveError> {
        if self.end == 0 {
            // The first snapshot is taken after archiving starts, so there is no gap between them.
            self.skip()?;
        }
        while self.end < view.applied {
            let status = self.context.server.status.core();
            let entries = match self.cursor.read_after(self.end, &status, self.context.buffer_bytes) {
                Err(LogReadError::Gone { .. }) => {
                    self.newest = None;
                    let stuck = self.stuck.get_or_insert_with(Instant::now).elapsed();
                    // The other standby servers take over at about the same time as this one.
                    let delays = if self.has_taken_over { 1 } else { PEER_WAIT_FACTOR };
                    if !self.context.is_alone() && stuck < takeover_delay(&self.context) * delays {
                        break;
                    }
                    let after = self.end;
                    self.skip()?;
                    if self.end == after {
                        break;
                    }
                    self.stuck = None;
                    self.report_gap(after);
                    continue;
                }
                entries => entries?,
            };
            if entries.is_empty() || !self.write(store, folder, entries, view.wall_ms)? {
                break;
            }
            self.publish(folder, view);
        }
        Ok(())
    }

    /// Continues with the newest entries of this server's log.
    fn skip(&mut self) -> Result<(), LogReadError> {
        let mut log = ServerLog::new(&mut self.cursor, &*self.context.server.status);
        let durable = log.durable();
        self.skipped = self.end.max(first_to_archive(&mut log, durable)? - 1);
        self.end = self.skipped;
        Ok(())
    }

    /// Writes a file with these entries, merged with the newest file if that is small. Returns `false` if another server was faster.
    fn write(
        &mut self,
        store: &Store,
        folder: u64,
        entries: Vec<Entry>,
        read_ms: u64,
    ) -> Result<bool, StoreError> {
        let newest = self.newest.take().filter(|newest| newest.begun.elapsed() < SHORT_FOR);
        let (replaced, begun, mut all) = match newest {
            Some(ShortFile { file, begun, entries }) => (Some(file), begun, entries),
            None => (None, Instant::now(), Vec::new()),
        };
        all.extend(entries);
        let log =
            ArchivedLog { identity: Identity { cluster_id: folder, ..self.context.identity }, entries: all };
        let bytes = log.encode();
        let (first, last) = (log.entries[0].index, log.entries[log.entries.len() - 1].index);
        // Rounded to seconds, as in the file name.
        let read_ms = read_ms / 1_000 * 1_000;
        let file = SavedLog { cluster_id: folder, first, last, read_ms, bytes: bytes.len() as u64 };
        self.context.check_free_space(file.bytes)?;
        if !self.selector.write_log(store, file, &bytes)? {
            return Ok(false);
        }
        self.end = last;
        if let Some(replaced) = replaced
            && let Err(error) = store.remove(&replaced.name())
        {
            // The leftover file only takes space until it expires.
            tracing::debug!(%error, "failed to remove a superseded log file from the backup store");
        }
        let size: usize = log.entries.iter().map(|entry| entry.data.len() + size_of::<Entry>()).sum();
        self.newest = (size < SHORT_BYTES).then_some(ShortFile { file, begun, entries: log.entries });
        Ok(true)
    }

    /// Lets the other thread add snapshots and remove files up to the end.
    fn publish(&self, folder: u64, view: &ServerView) {
        let keep = self.selector.keep(folder, view.wall_ms);
        *self.context.verified.lock() = Some(Verified { folder, end: self.end, keep });
    }

    fn is_awaited(&self) -> bool {
        self.context.awaited.load(Ordering::Relaxed) > self.end
    }

    fn save_position(&mut self) {
        let position = self.selector.position();
        if position != self.saved {
            match position.write(&self.context.data_dir) {
                Ok(()) => self.saved = position,
                // The next poll retries, and a full disk is reported elsewhere.
                Err(error) => tracing::debug!(%error, "failed to save the position of the backups"),
            }
        }
    }

    fn report_gap(&self, after: u64) {
        tracing::warn!(
            after,
            "the archived log has a gap because the backup store was unwritable for too long: points in \
             time within the gap cannot be restored; taking a new snapshot so that later ones can"
        );
        self.context.request_snapshot();
    }
}

fn takeover_delay(context: &BackupContext) -> Duration {
    (context.config.log_interval * TAKEOVER_DELAY.0).max(TAKEOVER_DELAY.1)
}
