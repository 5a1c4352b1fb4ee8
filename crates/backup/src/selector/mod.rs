//! Selects the folder for a server's backups, so that a copy of a cluster never continues the backups of its original.
//!
//! A copy can have the ids, the addresses and the host names of its original, so only the store tells them apart:
//!
//! 1. A server writes only to a folder whose newest files it has compared with its own log.
//! 2. After a start, it also waits until the folder's [`Heartbeat`] has expired or comes from its own ensemble. The side that has
//!    kept running thus keeps the folder, even while it is idle.
//! 3. If every folder of the cluster is foreign, it begins another. The other members find that one by rule 1.
//!
//! Two sides that write at the same moment leave overlapping files. Both then move on by rule 1, and a restore stops there.

mod candidate;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

use ostler_platform::random::random_id;
use ostler_storage::{ArchivedLog, Entry, Identity, LogReadError};

use self::candidate::{Candidate, Verdict};
use crate::position::VerifiedFolder;
use crate::{BackupPosition, FolderOrigin, Heartbeat, OriginKind, SavedLog, Store, StoreError};

/// A heartbeat is valid for two intervals and this margin, which covers the tick of a second and an upload.
const HEARTBEAT_MARGIN: Duration = Duration::from_secs(3);
/// Number of entries that [`first_to_archive`] examines. Only elections without any write in between add empty ones.
const MAX_EMPTY_ENTRIES: u64 = 4;

/// A server's own log.
pub trait OwnLog {
    /// Returns one entry. Reading them in ascending order is fastest.
    ///
    /// # Errors
    /// The log cannot be read.
    fn entry(&mut self, index: u64) -> Result<OwnEntry, LogReadError>;
    /// The index of the last entry, committed or not.
    fn last(&self) -> u64;
}

pub enum OwnEntry {
    Committed(Entry),
    /// A snapshot has replaced the entry.
    Purged,
    /// The entry is not committed and durable on this server yet.
    Later,
}

#[derive(Clone, Debug)]
pub struct SelectorConfig {
    pub identity: Identity,
    /// See [`Heartbeat::base_folder`].
    pub base_folder: u64,
    /// See [`Heartbeat::writer`].
    pub writer: String,
    /// Interval between polls.
    pub interval: Duration,
    /// `ostler.backup.keep`.
    pub keep: Duration,
    /// Time in which another member archives what this server cannot.
    pub peer_wait: Duration,
}

/// The state of a serving server at the start of a poll.
#[derive(Clone, Copy, Debug)]
pub struct ServerView {
    pub now: Instant,
    pub wall_ms: u64,
    pub applied: u64,
    pub znodes: u64,
    pub authority: Authority,
    /// Whether its role is to write the backups.
    pub is_writer: bool,
}

/// How certain a server is that its log has every committed entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Authority {
    OnlyVoter,
    Leader,
    Follower,
}

/// The folder with a server's backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Selected {
    pub folder: u64,
    /// The last index that is verified; 0 if the folder is empty.
    pub end: u64,
    /// Whether the server may append after `end`. Otherwise later files wait for their comparison.
    pub is_writable: bool,
    /// Whether the server has just begun this folder, because the others are foreign.
    pub is_new: bool,
}

pub struct FolderSelector {
    config: SelectorConfig,
    position: BackupPosition,
    /// The folders of this cluster and of its copies.
    candidates: BTreeMap<u64, Candidate>,
    /// The folders of other clusters and deployments.
    unrelated: BTreeSet<u64>,
    /// Time since which all candidates have been foreign, and the id for a new folder.
    displaced: Option<(Instant, u64)>,
}

/// Returns the index at which to begin an empty folder or to resume after a gap, if the log has entries up to `durable`. The file then
/// has an entry with data, by which other servers recognize the history.
///
/// # Errors
/// The log cannot be read.
pub fn first_to_archive(log: &mut dyn OwnLog, durable: u64) -> Result<u64, LogReadError> {
    let mut first = durable + 1;
    while first > 1 && durable + 1 - first < MAX_EMPTY_ENTRIES {
        let OwnEntry::Committed(entry) = log.entry(first - 1)? else { break };
        first -= 1;
        if !entry.data.is_empty() {
            break;
        }
    }
    Ok(first)
}

impl FolderSelector {
    pub fn new(config: SelectorConfig, position: BackupPosition) -> FolderSelector {
        let config = SelectorConfig { writer: Heartbeat::fit_writer(&config.writer), ..config };
        let (candidates, unrelated) = Default::default();
        FolderSelector { config, position, candidates, unrelated, displaced: None }
    }

    pub fn base_folder(&self) -> u64 {
        self.config.base_folder
    }

    /// The position, which the caller keeps for the server's next start.
    pub fn position(&self) -> BackupPosition {
        self.position
    }

    /// Call before each poll of a store that is a directory.
    ///
    /// # Errors
    /// The server has found the directory before, and it no longer exists.
    pub fn check_directory(&mut self, path: &Path) -> Result<(), StoreError> {
        self.position.check_directory(path)
    }

    /// Reads the changes in the store. Returns `None` if the server must wait before it knows its folder.
    ///
    /// # Errors
    /// The store or the log cannot be read, or a new folder cannot be written.
    pub fn poll(
        &mut self,
        store: &Store,
        log: &mut dyn OwnLog,
        view: &ServerView,
    ) -> Result<Option<Selected>, StoreError> {
        self.follow_relocation(store, log, view)?;
        let is_listed = self.find_candidates(store, view)?;
        for candidate in self.candidates.values_mut() {
            let known = self.position.folder.filter(|known| known.id == candidate.folder);
            candidate.poll((store, log), (&self.config, view), known.map(|known| known.tail_hash))?;
        }
        let rank = |candidate: &&mut Candidate| {
            let end = if candidate.is_current() { candidate.verified } else { candidate.end };
            (candidate.is_current(), end, candidate.verdict == Verdict::Own)
        };
        let usable = self.candidates.values_mut().filter(|candidate| candidate.verdict != Verdict::Foreign);
        let Some(best) = usable.max_by_key(rank) else { return self.begin_folder(store, view) };
        self.displaced = None;
        let is_writable = best.verdict == Verdict::Own;
        if !is_writable && !best.is_current() {
            return Ok(None);
        }
        // A store that looks empty may be a share that is not mounted yet.
        best.is_adopted |= is_listed;
        let selected = Selected { folder: best.folder, end: best.verified, is_writable, is_new: false };
        if is_listed {
            self.record(selected.folder);
        }
        Ok(Some(selected))
    }

    /// Adds a log file to the folder that the last poll has selected as writable. Returns `false` if another server has just written a
    /// file with the same name, which the next poll compares.
    ///
    /// # Errors
    /// The store cannot be written.
    pub fn write_log(&mut self, store: &Store, file: SavedLog, bytes: &[u8]) -> Result<bool, StoreError> {
        let hash = ArchivedLog::hash_of(bytes);
        self.candidate(file.cluster_id).attempted = Some(hash);
        if !store.backend().create(&file.name(), bytes)? {
            return Ok(false);
        }
        self.candidate(file.cluster_id).written(file, hash);
        self.record(file.cluster_id);
        Ok(true)
    }

    /// Renews the heartbeat of the selected folder if that is due. A standby server does so only if the writer has not.
    ///
    /// # Errors
    /// The store cannot be written.
    pub fn renew_heartbeat(
        &mut self,
        store: &Store,
        folder: u64,
        view: &ServerView,
    ) -> Result<(), StoreError> {
        let (heartbeat, interval) = (self.heartbeat(view, self.position.origin), self.config.interval);
        let candidate = self.candidate(folder);
        let age = view.now - candidate.heartbeat_at;
        let is_due = match &candidate.heartbeat {
            Some(last) if last.origin != heartbeat.origin => true,
            Some(last) if view.is_writer => age >= interval / 2 || view.wall_ms >= last.expires_ms,
            None if view.is_writer => true,
            _ => age >= interval,
        };
        if is_due {
            store.write_heartbeat(folder, &heartbeat)?;
            (candidate.heartbeat, candidate.heartbeat_at) = (Some(heartbeat), view.now);
            candidate.is_adopted = true;
        }
        Ok(())
    }

    /// Call if a poll or a write has failed, or if the server has not served.
    pub fn interrupt(&mut self) {
        self.candidates.values_mut().for_each(Candidate::interrupt);
    }

    /// Returns the folders of other copies of this cluster.
    pub fn rivals(&self, folder: u64) -> Vec<u64> {
        self.candidates.keys().copied().filter(|&other| other != folder).collect()
    }

    /// Returns the retention period for the selected folder. A side that has left it needs the files from before that for its own period.
    pub fn keep(&self, folder: u64, wall_ms: u64) -> Duration {
        let others = self.candidates.values().filter(|other| other.folder != folder);
        let needed = others.filter_map(|other| {
            let Heartbeat { origin, keep_ms, .. } = other.heartbeat.as_ref()?;
            let origin = origin.filter(|origin| origin.kind == OriginKind::Diverged)?;
            (wall_ms < origin.since_ms.saturating_add(*keep_ms)).then(|| Duration::from_millis(*keep_ms))
        });
        needed.fold(self.config.keep, Duration::max)
    }

    fn candidate(&mut self, folder: u64) -> &mut Candidate {
        self.candidates.get_mut(&folder).expect("only a candidate is selected")
    }

    /// After a relocation, checks whether the log continues the previous folder.
    fn follow_relocation(
        &mut self,
        store: &Store,
        log: &mut dyn OwnLog,
        view: &ServerView,
    ) -> Result<(), StoreError> {
        let Some(previous) = self.position.folder.filter(|known| known.base != self.config.base_folder)
        else {
            return Ok(());
        };
        let mut candidate = Candidate::new(previous.id, view);
        candidate.poll((store, log), (&self.config, view), Some(previous.tail_hash))?;
        let is_continued = candidate.end > 0 && matches!(candidate.verdict, Verdict::Own | Verdict::Occupied);
        let origin = FolderOrigin { kind: OriginKind::Relocated, from: previous.id, since_ms: view.wall_ms };
        (self.position.folder, self.position.origin) = (None, is_continued.then_some(origin));
        Ok(())
    }

    /// Returns whether the store has any folder of this cluster. If not, the base folder is the only candidate.
    fn find_candidates(&mut self, store: &Store, view: &ServerView) -> Result<bool, StoreError> {
        let base = self.config.base_folder;
        let mut found = Vec::new();
        for folder in store.clusters()? {
            if self.candidates.contains_key(&folder) || [base, self.position.folder(base)].contains(&folder) {
                found.push(folder);
            } else if !self.unrelated.contains(&folder) {
                match store.heartbeat(folder) {
                    Ok(Some(heartbeat)) if heartbeat.base_folder == base => found.push(folder),
                    Ok(Some(_)) => drop(self.unrelated.insert(folder)),
                    // The folder may belong to another user.
                    Ok(None) | Err(_) => {}
                }
            }
        }
        let is_listed = !found.is_empty();
        found.extend((!is_listed).then_some(base));
        self.candidates.retain(|folder, _| found.contains(folder));
        for folder in found {
            self.candidates.entry(folder).or_insert_with(|| Candidate::new(folder, view));
        }
        Ok(is_listed)
    }

    fn begin_folder(&mut self, store: &Store, view: &ServerView) -> Result<Option<Selected>, StoreError> {
        let new_id = || (view.now, self.config.identity.backup_id(random_id().max(1)));
        let (since, folder) = *self.displaced.get_or_insert_with(new_id);
        // The members take turns, so that they agree on one folder. Sometimes only one of them has the evidence.
        let turn = match view.authority {
            _ if view.is_writer => 0,
            Authority::Follower => 1,
            Authority::Leader | Authority::OnlyVoter => 2,
        };
        if view.now - since < turn * self.validity() {
            return Ok(None);
        }
        let from = self.position.folder(self.config.base_folder);
        let origin = FolderOrigin { kind: OriginKind::Diverged, from, since_ms: view.wall_ms };
        let heartbeat = self.heartbeat(view, Some(origin));
        store.write_heartbeat(folder, &heartbeat)?;
        let mut candidate = Candidate::new(folder, view);
        (candidate.heartbeat, candidate.is_adopted) = (Some(heartbeat), true);
        self.candidates.insert(folder, candidate);
        self.displaced = None;
        self.record(folder);
        Ok(Some(Selected { folder, end: 0, is_writable: true, is_new: true }))
    }

    /// Updates the position. Often only one member knows the origin, and the others take it from the heartbeat.
    fn record(&mut self, id: u64) {
        let base = self.config.base_folder;
        let own = self.position.origin.filter(|_| self.position.folder(base) == id);
        let Candidate { heartbeat, tail, .. } = self.candidate(id);
        let reported = heartbeat.as_ref().and_then(|heartbeat| heartbeat.origin);
        let origin = own.into_iter().chain(reported).max_by_key(|origin| origin.since_ms);
        let folder = VerifiedFolder { base, id, tail_hash: tail.map_or(0, |(_, hash)| hash) };
        (self.position.folder, self.position.origin) = (Some(folder), origin);
    }

    fn validity(&self) -> Duration {
        2 * self.config.interval + HEARTBEAT_MARGIN
    }

    fn heartbeat(&self, view: &ServerView, origin: Option<FolderOrigin>) -> Heartbeat {
        let SelectorConfig { identity, base_folder, writer, keep, .. } = self.config.clone();
        Heartbeat {
            cluster_id: identity.cluster_id,
            base_folder,
            node_id: identity.node_id,
            writer,
            time_ms: view.wall_ms,
            expires_ms: view.wall_ms.saturating_add(self.validity().as_millis() as u64),
            index: view.applied,
            znodes: view.znodes,
            keep_ms: keep.as_millis() as u64,
            origin,
        }
    }
}
