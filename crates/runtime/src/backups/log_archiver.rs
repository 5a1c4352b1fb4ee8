//! Copies the committed entries of this server's log to the store, every few seconds.
//!
//! Many short files would make a store slow and dear. So while the newest file is short, a longer one takes its place.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ostler_backup::{PlaceError, SavedLog, Store, StoreError};
use ostler_platform::clock;
use ostler_storage::{ArchivedLog, Entry, LogReadError, LogReader};

use super::duty::Duty;
use super::office::Office;

/// The newest file is replaced by a longer one until it has so many bytes, or is so old.
const SHORT_BYTES: usize = 256 << 10;
const SHORT_FOR: Duration = Duration::from_secs(600);
/// How long another server may leave entries unarchived before this one takes over: intervals, and at least this time.
const PATIENCE: (u32, Duration) = (4, Duration::from_secs(60));
/// So many entries do not wait for the interval to be over: where much is written, the log is purged soon.
const MANY: u64 = 1_000;
/// A server that has just joined has no log from before. The others have so many times that time to help out.
const HELP: u32 = 3;

pub(super) struct LogArchiver {
    office: Arc<Office>,
    store: Option<Store>,
    /// The last entry in the store, if it was looked.
    end: Option<u64>,
    /// The last file by name that was seen or written.
    last_name: String,
    reader: Option<LogReader>,
    newest: Option<Newest>,
    /// The newest file at the first look, until it is known to have the entries of this server's log.
    unproven: Option<SavedLog>,
    /// Since when this server lacks entries that are in the store.
    behind: Option<Instant>,
    /// Whether the store had a hole that no snapshot closes when it was first looked at.
    has_found_hole: bool,
    /// Since when this server cannot go on, because its log begins too late.
    stuck: Option<Instant>,
    /// Whether this server writes although it is another one's turn.
    has_taken_over: bool,
    /// The last moment of which the store has to have everything soon.
    mark: Mark,
    /// When the next turn is due.
    next_turn: Instant,
    has_failed: bool,
    /// The count of local snapshots at the last call.
    snapshots: u64,
}

/// A moment, and the last entry that was applied by then.
struct Mark {
    at: Instant,
    wall_ms: i64,
    applied: u64,
}

/// The newest file, if this server has written it and it is short.
struct Newest {
    file: SavedLog,
    begun: Instant,
    entries: Vec<Entry>,
}

/// Why the log was not archived.
#[derive(Debug, thiserror::Error)]
enum ArchiveError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Log(#[from] LogReadError),
}

impl LogArchiver {
    pub(super) fn new(office: Arc<Office>) -> LogArchiver {
        LogArchiver {
            office,
            store: None,
            end: None,
            last_name: String::new(),
            reader: None,
            newest: None,
            unproven: None,
            behind: None,
            has_found_hole: false,
            stuck: None,
            has_taken_over: false,
            mark: Mark { at: Instant::now(), wall_ms: clock::wall_ms(), applied: 0 },
            next_turn: Instant::now(),
            has_failed: false,
            snapshots: 0,
        }
    }

    /// To be called about once a second.
    pub(super) fn turn(&mut self, now: Instant) {
        let is_writer = self.office.is_writer.load(Ordering::Relaxed) && !self.has_failed;
        let waiting = self.end.map_or(0, |end| self.office.applied().saturating_sub(end));
        // On a small disk a few large entries lead to a snapshot, and the next one purges them.
        let snapshots = self.office.server.status.snapshots_written();
        let is_purge_near = std::mem::replace(&mut self.snapshots, snapshots) != snapshots || waiting >= MANY;
        if now < self.next_turn && !(is_writer && is_purge_near) {
            return;
        }
        let duty = self.office.duty();
        if duty == Duty::Nobodys {
            return;
        }
        self.next_turn = now + self.office.config.log_interval;
        let result = self.archive(duty == Duty::Mine, now);
        self.has_failed = result.is_err();
        match result {
            Ok(true) => self.office.stats.log_is_well(),
            Ok(false) => {}
            Err(error) => {
                // What was read and is not in the store is read again.
                (self.reader, self.newest) = (None, None);
                self.office.stats.log_failed(&error.to_string());
            }
        }
    }

    /// Returns whether the store has caught up with the mark.
    fn archive(&mut self, is_mine: bool, now: Instant) -> Result<bool, ArchiveError> {
        let (read_ms, applied) = (clock::wall_ms(), self.office.applied());
        let store = match &self.store {
            Some(store) => store.clone(),
            None => self.store.insert(self.office.open()?).clone(),
        };
        let mut end = self.look(&store, applied)?;
        let is_same = self.has_same_history(&store, applied, now)?;
        self.office.has_other_history.store(!is_same, Ordering::Relaxed);
        if !is_same {
            return Err(StoreError::OtherHistory.into());
        }
        if is_mine {
            self.has_taken_over = false;
        } else if !self.has_taken_over && end < self.mark.applied {
            self.has_taken_over = now.duration_since(self.mark.at) > self.patience();
            if self.has_taken_over {
                tracing::info!("no other server archives the log into this store: this one does");
            }
        }
        let is_writer = is_mine || self.has_taken_over;
        if is_writer {
            if std::mem::take(&mut self.has_found_hole) {
                self.hole(end);
            }
            end = self.write_on(&store, end, applied, read_ms)?;
        }
        self.office.is_writer.store(is_writer && self.stuck.is_none(), Ordering::Relaxed);
        let has_caught_up = end >= self.mark.applied;
        if has_caught_up {
            self.office.stats.archived(self.mark.wall_ms, end);
            self.mark = Mark { at: now, wall_ms: read_ms, applied };
        }
        if end >= applied {
            self.office.stats.archived(read_ms, end);
        }
        Ok(has_caught_up)
    }

    /// Looks for files that others have written, and returns the last entry in the store.
    fn look(&mut self, store: &Store, applied: u64) -> Result<u64, StoreError> {
        let cluster_id = self.office.identity.cluster_id;
        let Some(known) = self.end else {
            let contents = store.contents(cluster_id)?;
            self.last_name = contents.log.last().map(SavedLog::name).unwrap_or_default();
            self.unproven = contents.log.iter().copied().max_by_key(|file| file.last);
            let is_new = contents.snapshots.is_empty() && contents.log.is_empty();
            // Without any snapshot the first one is on its way.
            self.has_found_hole = !contents.snapshots.is_empty() && !contents.is_whole();
            // The first snapshot comes after the first entry, so that there is nothing between them.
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
            // Somebody else writes.
            (self.reader, self.newest, self.stuck, self.has_taken_over) = (None, None, None, false);
            self.end = Some(end);
        }
        Ok(end)
    }

    /// Whether the store goes on as this server's log does, as far as that can be told. It does not if the servers were started from an
    /// old copy of their data.
    fn has_same_history(&mut self, store: &Store, applied: u64, now: Instant) -> Result<bool, ArchiveError> {
        let Some(file) = self.unproven else {
            return Ok(!self.office.has_other_history.load(Ordering::Relaxed));
        };
        if applied < file.last {
            // A server that has just started hears of the last entries from the others.
            let since = *self.behind.get_or_insert(now);
            return Ok(now.duration_since(since) < self.patience() * HELP);
        }
        let archived = match store.read_log(&file) {
            // A damaged one says nothing, nor does one that has been replaced by a longer one.
            Err(StoreError::Log { .. } | StoreError::Place(PlaceError::Missing(_))) => None,
            entries => entries?.pop(),
        };
        // It may have been purged.
        let own = self.office.log_from(file.last).read(applied, 1).ok();
        let own = own.and_then(|entries| entries.into_iter().next());
        self.unproven = None;
        Ok(archived.zip(own).is_none_or(|(archived, own)| archived == own))
    }

    /// Writes what comes behind `end`, and returns the new end.
    fn write_on(
        &mut self,
        store: &Store,
        mut end: u64,
        applied: u64,
        read_ms: i64,
    ) -> Result<u64, ArchiveError> {
        while end < applied {
            let office = &self.office;
            let reader = self.reader.get_or_insert_with(|| office.log_from(end + 1));
            let entries = match reader.read(applied, office.buffer_bytes) {
                Err(LogReadError::Gone { .. }) => {
                    (self.reader, self.newest) = (None, None);
                    let stuck = self.stuck.get_or_insert_with(Instant::now).elapsed();
                    if !self.office.is_alone() && stuck < self.patience() * HELP {
                        break;
                    }
                    self.stuck = None;
                    self.hole(end);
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

    /// Writes a file with these entries, and with those of the newest file if that is short.
    fn write(&mut self, store: &Store, entries: Vec<Entry>, read_ms: i64) -> Result<u64, StoreError> {
        let newest = self.newest.take().filter(|newest| newest.begun.elapsed() < SHORT_FOR);
        let (replaced, begun, mut all) = match newest {
            Some(Newest { file, begun, entries }) => (Some(file), begun, entries),
            None => (None, Instant::now(), Vec::new()),
        };
        all.extend(entries);
        let log = ArchivedLog { identity: self.office.identity, entries: all };
        let bytes = log.encode();
        let (first, last) = (log.entries[0].index, log.entries[log.entries.len() - 1].index);
        let cluster_id = self.office.identity.cluster_id;
        let file = SavedLog { cluster_id, first, last, read_ms: read_ms as u64, bytes: bytes.len() as u64 };
        self.office.leave_room(file.bytes)?;
        store.write(&file.name(), &mut &*bytes)?;
        self.last_name = self.last_name.clone().max(file.name());
        if let Some(replaced) = replaced
            && let Err(error) = store.remove(&replaced.name())
        {
            // It only takes room, until it is too old.
            tracing::debug!(%error, "cannot remove a file whose entries are in a longer one");
        }
        let size: usize = log.entries.iter().map(|entry| entry.data.len() + size_of::<Entry>()).sum();
        self.newest = (size < SHORT_BYTES).then_some(Newest { file, begun, entries: log.entries });
        Ok(last)
    }

    fn patience(&self) -> Duration {
        (self.office.config.log_interval * PATIENCE.0).max(PATIENCE.1)
    }

    fn hole(&self, after: u64) {
        tracing::warn!(
            after,
            "entries of the log are missing in the store of backups, because it could not be written for too long: what \
             came then cannot be brought back, and a new snapshot is made so that everything later can"
        );
        self.office.want_snapshot();
    }
}
