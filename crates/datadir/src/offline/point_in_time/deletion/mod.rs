//! Finds the last deletion of a znode, and the state before it (docs/reference/history.md, "Who deleted a znode").
//!
//! The log has requests, but neither their outcomes nor their zxids. The search therefore replays it on a second tree, one snapshot
//! after the other, newest first, and reads that tree's change history. Where this is impossible, for lack of a snapshot or of memory,
//! it lists the requests to delete the znode.

mod part;
mod restore;
mod runs;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;

use ostler_backup::{SavedSnapshot, Store, StoreError};
use ostler_config::BackupConfig;
use ostler_engine::{DeleteRequest, SearchDepth, SharedState, delete_requests, replay, time_of};
use ostler_node::DataError;
use ostler_replication::LogEntry;
use ostler_storage::{RealDisk, SnapshotReader};
use ostler_tree::{Author, HistoryLimits, State};
use ostler_types::{SessionId, Zxid};
use parking_lot::RwLock;

use super::data_dir::Start;
use super::{Archive, LocalFiles, PastError};
use crate::recovery;
use part::Part;
pub use restore::Restore;
use runs::{Run, Runs};

/// Approximate size of the entries that are replayed before their changes are examined.
const REPLAYED_BYTES: usize = 64 << 10;
/// Size of a replayed state's change history, in addition to half the size of its tree for a recursive delete.
const HISTORY_BYTES: u64 = 4 << 20;
/// Number of requests with unknown outcomes that are reported.
const MAX_REQUESTS: usize = 5;
/// Number of gaps that are reported.
const MAX_GAPS: usize = 5;

type Entries = Box<dyn Iterator<Item = Result<LogEntry, PastError>>>;

/// The server for which a search runs.
pub trait Host: Sync {
    /// Called once, when the live state is no longer needed and the files are read.
    fn leaves_memory(&self);
    /// Whether the next step may allocate this many bytes.
    fn has_memory_for(&self, bytes: u64) -> bool;
    /// Reports the time from which the log is being examined, in Unix milliseconds. Returns whether the result is still wanted.
    fn proceeds(&self, from_ms: i64) -> bool;
}

/// The place in which a deletion was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    Memory,
    Log,
    Backup,
}

/// The transaction that deleted a znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deletion {
    pub zxid: Zxid,
    pub time_ms: i64,
    pub author: Author,
    pub is_ephemeral: bool,
    pub source: Source,
}

/// A request to delete the znode, which may have failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The znode, or the ancestor of a recursive delete.
    pub path: String,
    pub time_ms: i64,
    pub author: Author,
}

/// The result of a search.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The znode to restore: the oldest ancestor that is missing now, or else the znode itself.
    pub top: String,
    /// Whether `top` is an ancestor that was not deleted together with the znode, so that `restore` may lack its later changes.
    pub is_top_separate: bool,
    pub deletion: Option<Deletion>,
    /// If no deletion was found, the newest requests in the log that could not be replayed, oldest first.
    pub requests: Vec<Request>,
    /// `None` if there is nothing to restore, as after the deletion of an ephemeral.
    pub restore: Option<Restore>,
    /// Apart from `gaps`, every transaction after this one was examined.
    pub floor: Zxid,
    /// Its time in Unix milliseconds; `None` for the beginning of the ensemble.
    pub floor_ms: Option<i64>,
    /// The time of the oldest entry that was searched for requests.
    pub requests_from_ms: Option<i64>,
    /// Sentences about what could not be examined.
    pub gaps: Vec<String>,
}

struct Question {
    path: String,
    top: String,
    /// Whether the znode exists now.
    exists: bool,
    /// The memory of the live tree.
    live_bytes: u64,
}

/// A state from which a part of the log is replayed.
enum Base {
    Local(Start),
    Archived(SavedSnapshot),
}

/// A search in progress.
struct Search<'s> {
    question: &'s Question,
    files: &'s LocalFiles,
    archive: Option<Archive>,
    host: &'s dyn Host,
    answer: Answer,
    /// The start of the deletion that was found.
    run: Option<Run>,
    /// The same for the last deletion of the znode to restore, with its session.
    top_run: Option<(Option<SessionId>, Run)>,
    /// The log after this entry has been replayed or is in memory.
    floor_index: u64,
}

/// The reason to end a search before the oldest snapshot.
enum Stop {
    Abandoned,
    NoMemory,
    /// An older snapshot may still be usable.
    Unreadable(PastError),
}

impl From<PastError> for Stop {
    fn from(error: PastError) -> Stop {
        Stop::Unreadable(error)
    }
}

/// Searches the history of the `live` state, then, if `depth` allows, the server's files and its backups. Returns `None` if
/// the host has abandoned the search.
pub fn find(
    path: &str,
    depth: SearchDepth,
    live: &SharedState,
    (files, backup): (&LocalFiles, Option<&BackupConfig>),
    host: &dyn Host,
) -> Option<Answer> {
    let (question, through, floor_index) = {
        let state = live.read();
        (Question::new(path, &state), state.last_zxid(), state.applied_index().0)
    };
    // The first step moves the floor to that of the history.
    let mut part = Part::new(&question, Source::Memory, Zxid(-1), 0);
    while part.advance(&live.read(), through) {
        std::thread::yield_now();
    }
    host.leaves_memory();
    let mut search = Search::new(&question, files, host, (through, floor_index));
    search.add(part);
    if depth == SearchDepth::Memory
        || search.answer.deletion.as_ref().is_some_and(|deletion| deletion.is_ephemeral)
    {
        return Some(search.answer);
    }
    let deployment = live.read().membership().deployment.id;
    let folder = files.backup_folder(deployment);
    match backup.map(|backup| Archive::of_cluster(backup, folder)).transpose() {
        Ok(archive) => search.archive = archive,
        Err(error) => search.gap(format!("The backups cannot be read: {error}.")),
    }
    match search.run() {
        Ok(()) => {}
        Err(Stop::NoMemory) => {
            search.gap("This server lacks the memory to search its older snapshots.".to_owned())
        }
        Err(Stop::Abandoned) => return None,
        Err(Stop::Unreadable(error)) => search.gap(format!("The search is incomplete: {error}.")),
    }
    Some(search.answer)
}

impl Question {
    fn new(path: &str, state: &State) -> Question {
        let mut ancestors = path.match_indices('/').skip(1).map(|(slash, _)| &path[..slash]);
        let top = ancestors.find(|ancestor| state.lookup(ancestor).is_none()).unwrap_or(path);
        Question {
            path: path.to_owned(),
            top: top.to_owned(),
            exists: state.lookup(path).is_some(),
            live_bytes: state.footprint(),
        }
    }

    fn is_within(&self, path: &str) -> bool {
        is_at_or_below(path, &self.top)
    }
}

fn is_at_or_below(path: &str, ancestor: &str) -> bool {
    path.strip_prefix(ancestor).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

impl Archive {
    fn of_cluster(backup: &BackupConfig, cluster_id: u64) -> Result<Archive, StoreError> {
        let store = Store::at(&backup.to, &backup.settings)?;
        Ok(Archive { address: backup.to.clone(), contents: store.contents(cluster_id)?, store })
    }
}

impl<'s> Search<'s> {
    /// Nothing up to `floor` has been examined yet.
    fn new(
        question: &'s Question,
        files: &'s LocalFiles,
        host: &'s dyn Host,
        (floor, floor_index): (Zxid, u64),
    ) -> Search<'s> {
        let answer = Answer {
            top: question.top.clone(),
            is_top_separate: false,
            deletion: None,
            requests: Vec::new(),
            restore: None,
            floor,
            floor_ms: None,
            requests_from_ms: None,
            gaps: Vec::new(),
        };
        Search { question, files, archive: None, host, answer, run: None, top_run: None, floor_index }
    }

    fn run(&mut self) -> Result<(), Stop> {
        let lacks_memory = match self.replay_all() {
            Err(Stop::NoMemory) => true,
            result => result.map(|()| false)?,
        };
        if lacks_memory {
            self.gap(
                "The older log was not replayed, because this server lacks the memory for a second tree."
                    .to_owned(),
            );
        }
        match (&self.answer.deletion, self.run) {
            (Some(deletion), _) if deletion.is_ephemeral => {}
            (Some(deletion), Some(run)) => {
                self.answer.restore = Some(self.restore_before(run, deletion.source)?)
            }
            _ if self.answer.floor > Zxid::ZERO => {
                self.list_requests()?;
                if self.answer.requests.is_empty() && !self.question.exists && !lacks_memory {
                    self.answer.restore = self.last_snapshot_with_znode()?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn is_complete(&self) -> bool {
        self.answer.floor <= Zxid::ZERO || self.run.is_some_and(|run| !run.is_open)
    }

    /// Adds the part that precedes those so far.
    fn add(&mut self, part: Part<'_>) {
        match (&self.answer.deletion, self.run) {
            (Some(Deletion { author: Author::Request(session, _), .. }), Some(run)) => {
                self.run = Some(part.runs.extend(*session, run));
            }
            _ => (self.answer.deletion, self.run) = part.found.unzip(),
        }
        self.top_run = match self.top_run {
            Some((Some(session), run)) if run.is_open => {
                Some((Some(session), part.runs.extend(session, run)))
            }
            known => known.or(part.top),
        };
        self.answer.is_top_separate = self.question.top != self.question.path
            && self.top_run.map(|(_, run)| run.first) != self.run.map(|run| run.first);
        (self.answer.floor, self.answer.floor_ms) =
            (part.floor, (part.floor > Zxid::ZERO).then_some(part.floor_ms));
    }

    fn gap(&mut self, text: String) {
        if self.answer.gaps.len() < MAX_GAPS {
            self.answer.gaps.push(text);
        }
    }

    fn replay_all(&mut self) -> Result<(), Stop> {
        let local = self.files.starts()?.into_iter().map(|start| (start.index(), Base::Local(start)));
        let saved = self.archive.iter().flat_map(|archive| &archive.contents.snapshots);
        let mut starts: Vec<(u64, Base)> =
            local.chain(saved.map(|saved| (saved.index, Base::Archived(*saved)))).collect();
        // The sort is stable, so a local snapshot precedes its copy.
        starts.sort_by_key(|(index, _)| std::cmp::Reverse(*index));
        for (index, start) in starts {
            if self.is_complete() {
                break;
            }
            if index >= self.floor_index {
                continue;
            }
            if matches!(&start, Base::Local(start) if start.zxid() >= self.answer.floor) {
                self.floor_index = index;
                continue;
            }
            match self.replay_from(index, &start) {
                Err(Stop::Unreadable(error)) => {
                    self.gap(format!("The log after entry {index} cannot be replayed: {error}."))
                }
                result => result?,
            }
        }
        Ok(())
    }

    /// Returns the entries from `first` on, if there are any. The server's own log continues the archived one.
    fn entries(&self, first: u64) -> Option<(Source, Entries)> {
        let mut own = self.files.entries(first).peekable();
        if own.peek().is_some_and(Result::is_ok) {
            return Some((Source::Log, Box::new(own)));
        }
        let Some(archive) =
            self.archive.as_ref().filter(|archive| archive.contents.reach(first - 1) >= first)
        else {
            return own.peek().is_some().then(|| (Source::Log, Box::new(own) as Entries));
        };
        let reach = archive.contents.reach(first - 1);
        let archived = archive.entries(first).take(usize::try_from(reach + 1 - first).unwrap_or(usize::MAX));
        Some((Source::Backup, Box::new(archived.chain(self.files.entries(reach + 1)))))
    }

    /// Fails unless the result is still wanted, and a second tree like the live one fits in memory with its history.
    fn may_load(&self, created_ms: u64) -> Result<(), Stop> {
        if !self.host.proceeds(created_ms as i64) {
            return Err(Stop::Abandoned);
        }
        let tree_bytes = self.question.live_bytes;
        if !self.host.has_memory_for(tree_bytes + tree_bytes / 2 + HISTORY_BYTES) {
            return Err(Stop::NoMemory);
        }
        Ok(())
    }

    /// Restores a local or an archived snapshot on this thread alone, so that the other cores keep serving.
    fn load(&self, start: &Base) -> Result<State, Stop> {
        let created_ms = match start {
            Base::Local(start) => start.info().map_or(0, |info| info.meta.created_ms),
            Base::Archived(saved) => saved.created_ms,
        };
        // Opening a snapshot may copy it from a remote store.
        self.may_load(created_ms)?;
        let (reader, _copy) = match (start, &self.archive) {
            (Base::Local(Start::Snapshot(info)), _) => {
                (SnapshotReader::open(&RealDisk, &info.path).map_err(PastError::from)?, None)
            }
            (Base::Archived(saved), Some(archive)) => archive.open_snapshot(saved, &mut |_| {})?,
            _ => return Ok(State::new()),
        };
        let info = reader.info();
        let host = self.host;
        recovery::restore(reader, &info, &|bytes| host.has_memory_for(bytes)).map_err(|error| match error {
            DataError::NoMemory { .. } => Stop::NoMemory,
            DataError::Read(error) => PastError::Snapshot(error).into(),
            error => PastError::Content(error).into(),
        })
    }

    /// Examines the transactions between the snapshot at `index` and the floor.
    fn replay_from(&mut self, index: u64, start: &Base) -> Result<(), Stop> {
        let Some((source, mut entries)) = self.entries(index + 1) else { return Ok(()) };
        let (mut state, until) = (self.load(start)?, self.answer.floor);
        let mut part = Part::new(self.question, source, state.last_zxid(), state.time_ms());
        state.set_history_limits(HistoryLimits { age_ms: i64::MAX, pinned_bytes: 0, bytes: 0 });
        let state: SharedState = Arc::new(RwLock::new(state));
        while part.done < until {
            if !self.host.proceeds(state.read().time_ms()) {
                return Err(Stop::Abandoned);
            }
            let (mut batch, mut bytes) = (Vec::new(), 0);
            while bytes < REPLAYED_BYTES
                && let Some(entry) = entries.next().transpose()?
            {
                bytes += size_of::<LogEntry>() + entry.data.len();
                batch.push(entry);
            }
            // The tree may grow.
            if !self.host.has_memory_for(2 * bytes as u64) {
                return Err(Stop::NoMemory);
            }
            if batch.is_empty() {
                self.gap(format!(
                    "The log of the transactions between {} and {until} is missing.",
                    part.done
                ));
                break;
            }
            let limits = state.read().history_limits();
            let bytes = (HISTORY_BYTES + state.read().footprint() / 2) as usize;
            state.write().set_history_limits(HistoryLimits { bytes, ..limits });
            replay(&state, &batch).map_err(PastError::from)?;
            let state = state.read();
            if state.history_floor() > part.done {
                let lost = state.history_floor();
                self.gap(format!(
                    "The transactions between {} and {lost} are too large to examine.",
                    part.done
                ));
                part.skip_to(lost);
            }
            while part.advance(&state, until.min(state.last_zxid())) {}
        }
        self.floor_index = index;
        if part.floor < until {
            self.add(part);
        }
        Ok(())
    }

    /// By default, snapshots outlast the log. They cannot show the author, but they can restore the znode.
    fn last_snapshot_with_znode(&self) -> Result<Option<Restore>, Stop> {
        for start in self.files.starts()? {
            let Some(info) = start.info().filter(|_| start.index() <= self.floor_index) else { continue };
            let (file, created_ms) = (info.path.clone(), info.meta.created_ms as i64);
            match self.load(&Base::Local(start)) {
                Ok(state) if state.lookup(&self.question.path).is_some() => {
                    return Ok(Some(Restore::LastSeen(file, created_ms)));
                }
                Ok(_) | Err(Stop::Unreadable(_)) => {}
                Err(stop) => return Err(stop),
            }
        }
        Ok(None)
    }

    /// Searches the log that was not replayed for requests.
    fn list_requests(&mut self) -> Result<(), Stop> {
        let own = self.files.reader(1).oldest_index().map_err(PastError::from)?;
        // A log that follows a received snapshot begins after that snapshot.
        let after_snapshots = self.files.starts()?.into_iter().map(|start| start.index() + 1);
        let mut firsts: Vec<u64> = after_snapshots.chain(own.map(|first| first.max(1))).collect();
        firsts.extend(self.archive.iter().flat_map(|archive| &archive.contents.log).map(|file| file.first));
        firsts.sort_unstable();
        let (mut requests, mut runs, mut newest) = (VecDeque::new(), Runs::default(), None);
        let mut next = 0;
        for first in firsts {
            let is_wanted = first >= next && first <= self.floor_index;
            let Some((_, entries)) = is_wanted.then(|| self.entries(first)).flatten() else { continue };
            for entry in entries {
                let entry = entry?;
                if entry.index.0 > self.floor_index {
                    break;
                }
                next = entry.index.0 + 1;
                let Some(time_ms) = time_of(&entry).map_err(PastError::from)? else { continue };
                // The outcomes of later requests are known.
                if self.answer.floor_ms.is_some_and(|floor_ms| time_ms > floor_ms) {
                    continue;
                }
                self.answer.requests_from_ms.get_or_insert(time_ms);
                if !self.host.proceeds(time_ms) {
                    return Err(Stop::Abandoned);
                }
                let visit = |DeleteRequest { path, is_recursive, time_ms, author }: DeleteRequest<'_>| {
                    let is_target = path == self.question.path
                        || (is_recursive && is_at_or_below(&self.question.path, path));
                    if let Author::Request(session, _) = *author
                        && (is_target || self.question.is_within(path))
                    {
                        let run = runs.delete(session, entry.index.0 as i64, time_ms);
                        if is_target {
                            newest = Some(run);
                            requests.push_back(Request {
                                path: path.to_owned(),
                                time_ms,
                                author: author.clone(),
                            });
                            requests.drain(..requests.len().saturating_sub(MAX_REQUESTS));
                        }
                    }
                };
                delete_requests(&entry, visit).map_err(PastError::from)?;
            }
        }
        self.answer.requests = requests.into();
        if let Some(run) = newest {
            self.answer.restore = Some(self.older_snapshot(|index, _| (index as i64) < run.first)?);
        }
        Ok(())
    }
}
