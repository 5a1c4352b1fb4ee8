//! Copies the committed entries of this server's log to the store, every few seconds.
//!
//! Many small files would make a store slow and expensive. So while the newest file is small, each upload replaces it
//! with a longer one.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ostler_backup::{PlaceError, SavedLog, Store, StoreError};
use ostler_node::ArchiveCursor;
use ostler_platform::clock;
use ostler_storage::{ArchivedLog, Entry, Identity, LogReadError};

use super::context::BackupContext;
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

pub(super) struct LogArchiver {
    context: Arc<BackupContext>,
    /// See [`BackupContext::folder`].
    folder: u64,
    store: Option<Store>,
    /// Index of the last entry in the store; `None` before the first poll.
    end: Option<u64>,
    /// Greatest file name seen or written.
    last_name: String,
    cursor: ArchiveCursor,
    newest: Option<ShortFile>,
    /// The newest file at the first poll, until its entries are verified against this server's log.
    unverified: Option<SavedLog>,
    /// Time since which this server has lacked entries that are in the store.
    behind: Option<Instant>,
    /// Whether the first poll found a gap that no snapshot covers.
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
}

impl LogArchiver {
    pub(super) fn new(context: Arc<BackupContext>) -> LogArchiver {
        LogArchiver {
            cursor: context.cursor(),
            folder: context.folder(),
            context,
            store: None,
            end: None,
            last_name: String::new(),
            newest: None,
            unverified: None,
            behind: None,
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
        let waiting = self.end.map_or(0, |end| self.context.applied().saturating_sub(end));
        // On a small disk a few large entries lead to a snapshot, and the next one purges them.
        let snapshots = self.context.server.status.snapshots_written();
        let is_purge_near =
            std::mem::replace(&mut self.snapshots, snapshots) != snapshots || waiting >= MAX_PENDING_ENTRIES;
        if now < self.next_iteration && !(is_writer && is_purge_near) {
            return;
        }
        let role = self.context.role();
        if role == WriterRole::Inactive {
            return;
        }
        if self.folder != self.context.folder() {
            self.context.is_writer.store(false, Ordering::Relaxed);
            self.context.has_other_history.store(false, Ordering::Relaxed);
            *self = LogArchiver::new(self.context.clone());
        }
        self.next_iteration = now + self.context.config.log_interval;
        let result = self.archive(role == WriterRole::Writer, now);
        self.has_failed = result.is_err();
        match result {
            Ok(true) => self.context.stats.log_succeeded(),
            Ok(false) => {}
            Err(error) => {
                self.cursor.close();
                self.newest = None;
                self.context.stats.log_failed(&error.to_string());
            }
        }
    }

    /// Returns whether the store has reached the checkpoint.
    fn archive(&mut self, is_mine: bool, now: Instant) -> Result<bool, ArchiveError> {
        let (read_ms, applied) = (clock::wall_ms(), self.context.applied());
        let store = match &self.store {
            Some(store) => store.clone(),
            None => self.store.insert(self.context.open()?).clone(),
        };
        let mut end = self.poll_store(&store, applied)?;
        let is_same = self.has_same_history(&store, now)?;
        self.context.has_other_history.store(!is_same, Ordering::Relaxed);
        if !is_same {
            return Err(StoreError::OtherHistory.into());
        }
        if is_mine {
            self.has_taken_over = false;
        } else if !self.has_taken_over && end < self.checkpoint.applied {
            self.has_taken_over = now.duration_since(self.checkpoint.at) > self.takeover_delay();
            if self.has_taken_over {
                tracing::info!("taking over log archiving: no other server is writing to this backup store");
            }
        }
        let is_writer = is_mine || self.has_taken_over;
        if is_writer {
            if std::mem::take(&mut self.has_found_gap) {
                self.report_gap(end);
            }
            end = self.append_from(&store, end, applied, read_ms)?;
        }
        self.context.is_writer.store(is_writer && self.stuck.is_none(), Ordering::Relaxed);
        let has_caught_up = end >= self.checkpoint.applied;
        if has_caught_up {
            self.context.stats.archived(self.checkpoint.wall_ms, end);
            self.checkpoint = Checkpoint { at: now, wall_ms: read_ms, applied };
        }
        if end >= applied {
            self.context.stats.archived(read_ms, end);
        }
        Ok(has_caught_up)
    }

    /// Lists files written by other servers, and returns the index of the last entry in the store.
    fn poll_store(&mut self, store: &Store, applied: u64) -> Result<u64, StoreError> {
        let cluster_id = self.folder;
        let Some(known) = self.end else {
            let contents = store.contents(cluster_id)?;
            self.last_name = contents.log.last().map(SavedLog::name).unwrap_or_default();
            self.unverified = contents.log.iter().copied().max_by_key(|file| file.last);
            let is_new = contents.snapshots.is_empty() && contents.log.is_empty();
            // If there is no snapshot at all, the first one is about to be made.
            self.has_found_gap = !contents.snapshots.is_empty() && !contents.is_whole();
            // The first snapshot is taken after archiving starts, so there is no gap between them.
            let end = if is_new { applied } else { contents.end() };
            self.end = Some(end);
            return Ok(end);
        };
        let files = store.log_after(cluster_id, &self.last_name)?;
        if let Some(last) = files.last() {
            self.last_name = last.name();
        }
        let end = files.iter().map(|file| file.last).max().unwrap_or(0).max(known);
        if end > known {
            // Another server is writing.
            self.cursor.close();
            (self.newest, self.stuck, self.has_taken_over) = (None, None, false);
            self.end = Some(end);
        }
        Ok(end)
    }

    /// Returns whether the store matches this server's log, as far as that can be checked. It does not match if the
    /// servers were started from an old copy of their data.
    fn has_same_history(&mut self, store: &Store, now: Instant) -> Result<bool, ArchiveError> {
        let Some(file) = self.unverified else {
            return Ok(!self.context.has_other_history.load(Ordering::Relaxed));
        };
        let status = self.context.server.status.core();
        if ArchiveCursor::limit(&status) < file.last {
            // A server that has just started receives the last entries from its peers.
            let since = *self.behind.get_or_insert(now);
            return Ok(now.duration_since(since) < self.takeover_delay() * PEER_WAIT_FACTOR);
        }
        let archived = match store.read_log(&file) {
            // A file that is corrupt, or was replaced by a longer one, proves nothing.
            Err(StoreError::Log { .. } | StoreError::Place(PlaceError::Missing(_))) => None,
            entries => entries?.pop(),
        };
        self.unverified = None;
        Ok(!archived.is_some_and(|archived| self.cursor.contradicts(&archived, &status)))
    }

    /// Archives the entries after `end`, and returns the new end.
    fn append_from(
        &mut self,
        store: &Store,
        mut end: u64,
        applied: u64,
        read_ms: i64,
    ) -> Result<u64, ArchiveError> {
        while end < applied {
            let status = self.context.server.status.core();
            let entries = match self.cursor.read_after(end, &status, self.context.buffer_bytes) {
                Err(LogReadError::Gone { .. }) => {
                    self.newest = None;
                    let stuck = self.stuck.get_or_insert_with(Instant::now).elapsed();
                    if !self.context.is_alone() && stuck < self.takeover_delay() * PEER_WAIT_FACTOR {
                        break;
                    }
                    self.stuck = None;
                    self.report_gap(end);
                    end = applied;
                    break;
                }
                entries => entries?,
            };
            if entries.is_empty() {
                break;
            }
            end = self.write(store, entries, read_ms)?;
            self.end = Some(end);
        }
        self.end = Some(end);
        Ok(end)
    }

    /// Writes a file with these entries, merged with the newest file if that is small.
    fn write(&mut self, store: &Store, entries: Vec<Entry>, read_ms: i64) -> Result<u64, StoreError> {
        let newest = self.newest.take().filter(|newest| newest.begun.elapsed() < SHORT_FOR);
        let (replaced, begun, mut all) = match newest {
            Some(ShortFile { file, begun, entries }) => (Some(file), begun, entries),
            None => (None, Instant::now(), Vec::new()),
        };
        all.extend(entries);
        let log = ArchivedLog {
            identity: Identity { cluster_id: self.folder, ..self.context.identity },
            entries: all,
        };
        let bytes = log.encode();
        let (first, last) = (log.entries[0].index, log.entries[log.entries.len() - 1].index);
        let cluster_id = self.folder;
        let file = SavedLog { cluster_id, first, last, read_ms: read_ms as u64, bytes: bytes.len() as u64 };
        self.context.check_free_space(file.bytes)?;
        store.write(&file.name(), &mut &*bytes)?;
        self.last_name = self.last_name.clone().max(file.name());
        if let Some(replaced) = replaced
            && let Err(error) = store.remove(&replaced.name())
        {
            // The leftover file only takes space until it expires.
            tracing::debug!(%error, "failed to remove a superseded log file from the backup store");
        }
        let size: usize = log.entries.iter().map(|entry| entry.data.len() + size_of::<Entry>()).sum();
        self.newest = (size < SHORT_BYTES).then_some(ShortFile { file, begun, entries: log.entries });
        Ok(last)
    }

    fn takeover_delay(&self) -> Duration {
        (self.context.config.log_interval * TAKEOVER_DELAY.0).max(TAKEOVER_DELAY.1)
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
