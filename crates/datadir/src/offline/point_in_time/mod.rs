//! Point-in-time reads from a backup store: loads the newest snapshot before that time and replays the archived log up
//! to it. A server's own snapshots and log can be read in the same way.

mod after_zxid;
mod choose;
mod data_dir;
pub mod deletion;
mod error;
mod excerpt;
mod last_seen;
mod show;
mod subtree;
#[cfg(test)]
mod tests;
mod times;

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use ostler_backup::{Contents, SavedLog, SavedSnapshot, Store, StoreAddress, StoreError, StoreSettings};
use ostler_engine::{SharedState, time_of};
use ostler_node::DataError;
use ostler_platform::clock;
use ostler_replication::{EntryKind, LogEntry};
use ostler_storage::{Entry, RealDisk, SnapshotReader};
use ostler_tree::State;
use ostler_types::{LogIndex, Term, ZnodePath, Zxid};
use parking_lot::RwLock;
use serde::Serialize;
use tempfile::TempDir;

use crate::offline::zookeeper::Tell;
use crate::recovery;
use excerpt::Excerpt;

pub use choose::Range;
pub use data_dir::LocalFiles;
pub use error::PastError;
pub use last_seen::{Named, Seen, find};
pub use show::{Shown, ShownZnode, show};
pub use subtree::{PastSubtree, PastZnode, read_subtree};
pub use times::{GivenTime, Utc};

/// Approximate size of a batch of replayed entries.
const APPLIED_BYTES: usize = 1 << 20;

/// The point in time to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// The newest state in the store.
    Newest,
    /// After the last log entry that is not later than this by wall time, Unix milliseconds.
    At(i64),
    /// After this transaction.
    After(Zxid),
}

impl Moment {
    /// Builds a point in time from the command-line options.
    pub fn new(at: Option<GivenTime>, zxid: Option<u64>) -> Moment {
        match (at, zxid) {
            (Some(at), _) => Moment::At(at.ms),
            (None, Some(zxid)) => Moment::After(Zxid(zxid.cast_signed())),
            (None, None) => Moment::Newest,
        }
    }
}

/// Parses a cluster id or a zxid.
///
/// # Errors
/// The text is not a 64-bit hexadecimal number.
pub fn hexadecimal(text: &str) -> Result<u64, &'static str> {
    let digits = text.strip_prefix("0x").unwrap_or(text);
    let number = u64::from_str_radix(digits, 16).ok();
    number.filter(|_| !digits.starts_with('+')).ok_or("expected a hexadecimal number")
}

/// Validates a znode path.
///
/// # Errors
/// The path is invalid.
pub fn znode_path(text: &str) -> Result<String, String> {
    ZnodePath::parse(text).map(|_| text.to_owned()).map_err(|error| error.to_string())
}

#[derive(Clone, Debug)]
pub struct PastOptions {
    /// A directory, `s3://bucket/prefix`, or a single snapshot file, which holds only one state.
    pub store: String,
    /// Needed if the store has several clusters, unless one has replaced the others.
    pub cluster: Option<u64>,
    pub moment: Moment,
}

impl PastOptions {
    /// Whether the store is a file, as `ostler snapshot save` writes it.
    pub fn is_single_snapshot(&self) -> bool {
        matches!(self.store.parse(), Ok(StoreAddress::Directory(path)) if !path.is_dir())
    }
}

/// The state at a point in time.
pub struct Past {
    pub state: State,
    pub told: PastReport,
}

/// Describes the state at a point in time. `Display` prints the text report.
#[derive(Clone, Debug, Default, Serialize)]
pub struct PastReport {
    /// The cluster id, in hex.
    pub cluster_id: String,
    /// Name of the base snapshot. Empty if the log was replayed from its beginning.
    pub snapshot: String,
    /// Start time of the snapshot, in Unix milliseconds.
    pub snapshot_ms: i64,
    /// Number of log entries replayed on the snapshot.
    pub entries: u64,
    /// The wall time of the last entry, milliseconds since 1970.
    pub time_ms: i64,
    /// The last transaction, in hex.
    pub zxid: String,
    /// The time of the next entry, if the store has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_ms: Option<i64>,
    /// Start time of the next snapshot, if the archived log has a gap after this state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unknown_until_ms: Option<i64>,
    /// Znodes, the built-in ones included.
    pub znodes: usize,
}

/// The backups of one cluster in a store.
struct Archive {
    address: StoreAddress,
    store: Store,
    contents: Contents,
}

/// Reads the state at a point in time. Needs as much memory as a server with the same data.
///
/// # Errors
/// The store does not cover that time, or cannot be read.
pub fn read_past(options: &PastOptions, progress: Tell<'_>) -> Result<Past, PastError> {
    read_store(options, &mut Excerpt::whole_tree(), progress)
}

fn read_store(options: &PastOptions, excerpt: &mut Excerpt, progress: Tell<'_>) -> Result<Past, PastError> {
    if options.is_single_snapshot() {
        return match options.moment {
            Moment::At(_) | Moment::After(_) if Path::new(&options.store).exists() => {
                Err(PastError::SingleSnapshot(options.store.clone()))
            }
            _ => read_file(Path::new(&options.store), excerpt, progress),
        };
    }
    let archive = Archive::open(options)?;
    match options.moment {
        Moment::Newest => {
            let (saved, state) = archive.newest(i64::MAX, excerpt, progress)?;
            archive.replay_through(saved, state, archive.contents.reach(saved.index), excerpt, progress)
        }
        Moment::At(at_ms) => {
            let (saved, state) = archive.newest(at_ms, excerpt, progress)?;
            progress(format_args!("looking for the last entry before {}", Utc(at_ms)));
            let last = archive.last_before(saved.index, at_ms)?;
            let past = archive.replay_through(saved, state, last, excerpt, progress)?;
            match past.told.unknown_until_ms.filter(|_| at_ms > past.told.time_ms) {
                Some(until_ms) => Err(PastError::InGap {
                    zxid: past.state.last_zxid(),
                    from_ms: past.told.time_ms,
                    until_ms,
                }),
                None => Ok(past),
            }
        }
        Moment::After(zxid) => archive.after(zxid, excerpt, progress),
    }
}

/// Loads the state in a snapshot.
fn restore(reader: SnapshotReader, name: &str, progress: Tell<'_>) -> Result<State, PastError> {
    let info = reader.info();
    let percent = |read: u64| read * 100 / info.raw_bytes.max(1);
    let mut report_reading = |read| progress(format_args!("reading {name}: {} %", percent(read)));
    recovery::restore_with_progress(reader, &info, &mut report_reading).map_err(|error| match error {
        DataError::Read(error) => PastError::Snapshot(error),
        error => PastError::Content(error),
    })
}

fn read_file(file: &Path, excerpt: &Excerpt, progress: Tell<'_>) -> Result<Past, PastError> {
    let reader = SnapshotReader::open(&RealDisk, file)?;
    let (info, name) = (reader.info(), file.display().to_string());
    let state = excerpt.load(reader, &name, progress)?;
    let told = PastReport {
        cluster_id: format!("{:016x}", info.meta.identity.cluster_id),
        snapshot: name,
        snapshot_ms: info.meta.created_ms as i64,
        ..PastReport::of(&state)
    };
    Ok(Past { state, told })
}

impl Archive {
    fn open(options: &PastOptions) -> Result<Archive, PastError> {
        let address: StoreAddress = options
            .store
            .parse()
            .map_err(|expected| StoreError::Address { address: options.store.clone(), expected })?;
        let store = Store::at(&address, &StoreSettings::from_env())?;
        let at_ms = match options.moment {
            Moment::At(at_ms) if at_ms > clock::wall_ms() => return Err(PastError::Future { at_ms }),
            Moment::At(at_ms) => Some(at_ms),
            Moment::Newest | Moment::After(_) => None,
        };
        let (mut all, mut ranges, mut unfinished) = (Vec::new(), Vec::new(), Vec::new());
        for cluster_id in store.clusters()? {
            let (contents, heartbeat) = (store.contents(cluster_id)?, store.heartbeat(cluster_id)?);
            match Range::of(&contents, heartbeat.clone()) {
                Some(range) => ranges.push(range),
                None => unfinished.extend(heartbeat.map(|heartbeat| (cluster_id, heartbeat))),
            }
            all.push(contents);
        }
        let chosen = choose::cluster(&ranges, options.cluster, at_ms)?;
        if options.cluster.is_none() {
            choose::check_successors(chosen.cluster_id, &unfinished, at_ms)?;
        }
        let contents = all.into_iter().find(|contents| contents.cluster_id == chosen.cluster_id);
        Ok(Archive { address, store, contents: contents.expect("it was chosen among them") })
    }

    /// Opens a snapshot. A copy from a remote store lives as long as the directory that is returned with it.
    fn open_snapshot(
        &self,
        saved: &SavedSnapshot,
        progress: Tell<'_>,
    ) -> Result<(SnapshotReader, Option<TempDir>), PastError> {
        let name = saved.name();
        if let StoreAddress::Directory(directory) = &self.address {
            return Ok((SnapshotReader::open(&RealDisk, &directory.join(name))?, None));
        }
        progress(format_args!("copying {name}, {} MiB", saved.bytes >> 20));
        let directory = crate::before_load::temporary_directory().map_err(StoreError::Copy)?;
        let copy = directory.path().join("copy.snap");
        self.store.fetch_snapshot(saved, &copy)?;
        Ok((SnapshotReader::open(&RealDisk, &copy)?, Some(directory)))
    }

    fn restore(
        &self,
        saved: &SavedSnapshot,
        excerpt: &Excerpt,
        progress: Tell<'_>,
    ) -> Result<State, PastError> {
        let (reader, _directory) = self.open_snapshot(saved, progress)?;
        excerpt.load(reader, &saved.name(), progress)
    }

    /// The entries from `first` on, up to the first that is missing.
    fn entries(&self, first: u64) -> impl Iterator<Item = Result<LogEntry, PastError>> + use<> {
        let entries = self.store.entries(&self.contents, first);
        let is_there = |entry: &Result<Entry, StoreError>| !matches!(entry, Err(StoreError::Hole { .. }));
        entries.take_while(is_there).map(|entry| log_entry(entry?))
    }

    /// Returns the newest usable snapshot whose state is not later than `at_ms`.
    fn newest(
        &self,
        at_ms: i64,
        excerpt: &Excerpt,
        progress: Tell<'_>,
    ) -> Result<(&SavedSnapshot, State), PastError> {
        let mut damaged = None;
        for saved in self.contents.snapshots.iter().rev().filter(|saved| saved.created_ms as i64 <= at_ms) {
            match self.restore(saved, excerpt, progress) {
                Ok(state) if state.time_ms() <= at_ms => return Ok((saved, state)),
                // The time in a file name has whole seconds and comes from one server's clock.
                Ok(_) => {}
                // Fall back to an older snapshot and replay more of the log.
                Err(error @ (PastError::Snapshot(_) | PastError::Content(_))) => {
                    damaged = damaged.or(Some(error));
                }
                Err(error) => return Err(error),
            }
        }
        Err(damaged
            .unwrap_or_else(|| PastError::TooEarly { at_ms, known: self.range().into_iter().collect() }))
    }

    fn range(&self) -> Option<Range> {
        Range::of(&self.contents, None)
    }

    /// Returns the index of the last entry not later than `at_ms`, or `after` if no later entry qualifies.
    fn last_before(&self, after: u64, at_ms: i64) -> Result<u64, PastError> {
        // A file archived by then has only earlier entries, unless clocks differ.
        let is_before = |file: &&SavedLog| {
            file.first > after && (file.read_ms as i64).saturating_add(choose::CLOCK_CORRECTION_MS) < at_ms
        };
        let near = self.contents.log.iter().filter(is_before).map(|file| file.first).max();
        for first in near.into_iter().chain([after + 1]) {
            let mut has_passed = false;
            let times = self.entries(first).map_while(|entry| match entry {
                // The search goes on after that time only in case a clock was set back.
                Err(PastError::Store(StoreError::Contradiction { .. })) if has_passed => None,
                entry => Some(entry.and_then(|entry| {
                    let time_ms = time_of(&entry)?;
                    has_passed |= time_ms >= Some(at_ms);
                    Ok((entry.index.0, time_ms))
                })),
            });
            if let Some(last) = choose::last_not_later(times, at_ms)? {
                return Ok(last);
            }
        }
        Ok(after)
    }

    /// Replays the entries after a snapshot, up to and including `last`.
    fn replay_through(
        &self,
        saved: &SavedSnapshot,
        state: State,
        last: u64,
        excerpt: &mut Excerpt,
        progress: Tell<'_>,
    ) -> Result<Past, PastError> {
        let count = last.saturating_sub(saved.index);
        let replay = |state, excerpt: &mut Excerpt, progress: Tell<'_>| {
            let state: SharedState = Arc::new(RwLock::new(state));
            let (mut waiting, mut bytes) = (Vec::new(), 0);
            for entry in self.entries(saved.index + 1).take(usize::try_from(count).unwrap_or(usize::MAX)) {
                let entry = entry?;
                bytes += entry.data.len();
                waiting.push(entry);
                if bytes >= APPLIED_BYTES {
                    excerpt.replay(&state, &waiting)?;
                    let applied = state.read().applied_index().0.saturating_sub(saved.index);
                    progress(format_args!("{applied} of {count} log entries applied"));
                    (waiting, bytes) = (Vec::new(), 0);
                }
            }
            excerpt.replay(&state, &waiting)?;
            Ok(state)
        };
        let state = excerpt.settle(
            state,
            progress,
            |excerpt, progress| self.restore(saved, excerpt, progress),
            replay,
        )?;
        self.describe(saved, state)
    }

    fn describe(&self, saved: &SavedSnapshot, state: SharedState) -> Result<Past, PastError> {
        let state = Arc::into_inner(state).expect("the state has no other owner").into_inner();
        let index = state.applied_index().0;
        self.store.check_agreement(&self.contents, index)?;
        // A log that cannot be read from here on counts as a gap.
        let next_ms =
            self.entries(index + 1).map_while(Result::ok).find_map(|entry| time_of(&entry).ok().flatten());
        let later = self.contents.snapshots.iter().find(|saved| saved.index > index);
        let later = later.map(|saved| saved.created_ms as i64);
        let told = PastReport {
            cluster_id: format!("{:016x}", self.contents.cluster_id),
            snapshot: saved.name(),
            snapshot_ms: saved.created_ms as i64,
            entries: index.saturating_sub(saved.index),
            next_ms,
            unknown_until_ms: next_ms.map_or(later, |_| None),
            ..PastReport::of(&state)
        };
        Ok(Past { state, told })
    }
}

fn log_entry(entry: Entry) -> Result<LogEntry, PastError> {
    let Entry { term, index, kind, data } = entry;
    let kind = EntryKind::from_code(kind).map_err(|error| PastError::Kind { index, error })?;
    Ok(LogEntry { term: Term(term), index: LogIndex(index), kind, data })
}

impl PastReport {
    /// Fills in the fields that come from the state.
    fn of(state: &State) -> PastReport {
        PastReport {
            time_ms: state.time_ms(),
            zxid: state.last_zxid().to_string(),
            znodes: state.node_count() - 1,
            ..PastReport::default()
        }
    }

    /// As a line of JSON, for scripts.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a report is plain data")
    }
}

impl fmt::Display for PastReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PastReport { cluster_id, snapshot_ms, entries, time_ms, zxid, next_ms, unknown_until_ms, .. } =
            self;
        write!(f, "cluster {cluster_id} at {}, zxid {zxid} ", Utc(*time_ms))?;
        match (next_ms, unknown_until_ms) {
            (Some(next_ms), _) => write!(f, "(next log entry at {})", Utc(*next_ms))?,
            (None, Some(until_ms)) => write!(f, "(the backup has a gap until {})", Utc(*until_ms))?,
            (None, None) => write!(f, "(latest available)")?,
        }
        match self.snapshot.is_empty() {
            true => write!(f, ", from the first {entries} log entries"),
            false => write!(f, ", from the snapshot of {} and {entries} log entries", Utc(*snapshot_ms)),
        }
    }
}
