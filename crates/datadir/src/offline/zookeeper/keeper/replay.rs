//! Reads Keeper's files into a state.

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use ostler_engine::hash_secret;
use ostler_platform::clock;
use ostler_tree::{ImportError, Importer, Stamp};
use ostler_zkfiles::keeper::{LogName, LogReader, Position, Storage, read_snapshot};
use ostler_zkfiles::{Entry, FileError};

use super::super::replay::Replayed;
use super::super::{PROGRESS_INTERVAL, Tell};
use super::KeeperFiles;
use crate::error::{KeeperError, MigrationError, SnapshotProblem};
use crate::offline::new_data::io_error;

/// Keeper gives every session this password.
const PASSWORD: [u8; 16] = [0; 16];

/// Reads the newest intact snapshot and the whole log after it, like a Keeper server that becomes leader after a
/// restart. The files do not show which of the last entries were committed.
pub(in crate::offline::zookeeper) fn replay(
    files: &KeeperFiles,
    accept_loss: bool,
    progress: Tell<'_>,
) -> Result<Replayed, MigrationError> {
    let mut notes = Vec::new();
    let (storage, position, snapshot) = start(files, &mut notes, &mut *progress)?;
    let logs = files.logs_after(position.index);
    let newest = files.snapshots.first().map_or(0, |(name, _)| name.index);
    let mut replay = Replay {
        storage,
        position,
        // Fallback if the log has no request with a timestamp.
        time_ms: clock::wall_ms(),
        entries: 0,
        accept_loss,
        notes,
    };
    if logs.is_empty() && position.index > 0 {
        replay.gap(MigrationError::NoLog(files.log_dir.clone()))?;
    }
    let runs = Runs::find(logs, &mut replay.notes, &mut *progress)?;
    replay.logs(logs, &runs, &mut *progress)?;
    let last = replay.position.index;
    if newest > last {
        replay.gap(KeeperError::LogTooShort { last, needed: newest }.into())?;
    }
    let Replay { storage, position, time_ms, entries, mut notes, .. } = replay;
    if let Some((path, next)) = storage.beyond_counting() {
        return Err(KeeperError::Counter { path: path.to_owned(), next }.into());
    }
    let digest_matches = storage.is_as_noted();
    if digest_matches == Some(false) {
        notes.push(
            "the znodes do not match the digest that Keeper recorded after its last request: compare with \
             another server before you use \
             them, or let Keeper write a snapshot (`echo csnp | nc SERVER PORT`), stop it, and import again"
                .to_owned(),
        );
    }
    let last = Stamp { zxid: storage.zxid(), time_ms };
    let importer = importer(storage)?;
    let log_end = Some((position.index, position.term));
    Ok(Replayed { importer, last, snapshot, transactions: entries, digest_matches, log_end, notes })
}

type Start = (Storage, Position, Option<String>);

/// Loads the newest intact snapshot, or returns an empty state if there are no snapshots.
fn start(files: &KeeperFiles, notes: &mut Vec<String>, progress: Tell<'_>) -> Result<Start, MigrationError> {
    let mut unusable: Vec<(PathBuf, SnapshotProblem)> = Vec::new();
    for (_, path) in &files.snapshots {
        let file = File::open(path).map_err(io_error("open", path))?;
        let read = read_snapshot(BufReader::with_capacity(1 << 20, file), |bytes, znodes| {
            progress(format_args!("reading {}: {} MiB, {znodes} znodes", path.display(), bytes >> 20));
        });
        match read {
            Ok((storage, position)) => {
                let skipped =
                    unusable.iter().map(|(file, problem)| format!("skipped {}: {problem}", file.display()));
                notes.extend(skipped);
                let name = path.file_name().map(|name| name.to_string_lossy().into_owned());
                return Ok((storage, position, name));
            }
            Err(problem) => unusable.push((path.clone(), problem.into())),
        }
    }
    if !unusable.is_empty() {
        return Err(MigrationError::NoUsableSnapshot(unusable));
    }
    Ok((Storage::new(), Position::default(), None))
}

/// Runs of consecutively numbered entries across all files. A new leader supersedes uncommitted entries by appending
/// its own with the same numbers.
#[derive(Default)]
struct Runs(Vec<Run>);

struct Run {
    /// Number of entries before this run in the files.
    begin: u64,
    first: u64,
    /// Entries from this number on are superseded.
    end: u64,
}

impl Runs {
    /// Reads the whole log, so that corruption is found before any entry is applied.
    fn find(
        logs: &[(LogName, PathBuf)],
        notes: &mut Vec<String>,
        progress: Tell<'_>,
    ) -> Result<Runs, MigrationError> {
        let (mut runs, mut entries, mut next) = (Vec::new(), 0, None);
        for (name, path) in logs {
            let damaged = |source| MigrationError::Log { file: path.clone(), source };
            let mut reader = open(*name, path)?;
            while let Some(entry) = reader.next_entry().map_err(damaged)? {
                if entries % PROGRESS_INTERVAL == 0 {
                    progress(format_args!("checking {}: {entries} entries", path.display()));
                }
                let first = entry.position.index;
                if next != Some(first) {
                    runs.push(Run { begin: entries, first, end: u64::MAX });
                }
                next = Some(first + 1);
                entries += 1;
            }
            if let Some(end) = reader.end().filter(|end| end.is_torn) {
                notes.push(format!(
                    "{} ends with an interrupted write at byte {}; that write was never acknowledged",
                    path.display(),
                    end.offset
                ));
            }
        }
        let mut end = u64::MAX;
        for run in runs.iter_mut().rev() {
            run.end = end;
            end = end.min(run.first);
        }
        Ok(Runs(runs))
    }
}

fn open(name: LogName, path: &Path) -> Result<LogReader<'static>, MigrationError> {
    let file = File::open(path).map_err(io_error("open", path))?;
    let damaged = |source: FileError| MigrationError::Log { file: path.to_owned(), source };
    LogReader::open(file, name.is_compressed).map_err(damaged)
}

/// The log being applied.
struct Replay {
    storage: Storage,
    /// The last entry that was applied.
    position: Position,
    /// Time of the last request.
    time_ms: i64,
    /// Entries that were applied.
    entries: u64,
    accept_loss: bool,
    notes: Vec<String>,
}

impl Replay {
    fn logs(
        &mut self,
        logs: &[(LogName, PathBuf)],
        runs: &Runs,
        progress: Tell<'_>,
    ) -> Result<(), MigrationError> {
        let (mut runs, mut at, mut end) = (runs.0.iter().peekable(), 0, u64::MAX);
        for (name, path) in logs {
            let damaged = |source| MigrationError::Log { file: path.clone(), source };
            let mut reader = open(*name, path)?;
            while let Some(entry) = reader.next_entry().map_err(damaged)? {
                if let Some(run) = runs.next_if(|run| run.begin == at) {
                    end = run.end;
                }
                at += 1;
                let (last, next) = (self.position.index, entry.position.index);
                if next <= last || next >= end {
                    continue;
                }
                if next > last + 1 {
                    self.gap(KeeperError::Gap { file: path.clone(), last, next }.into())?;
                }
                let unreadable = |source| KeeperError::Entry { file: path.clone(), index: next, source };
                if let Some(time_ms) = self.storage.apply(entry).map_err(unreadable)? {
                    self.time_ms = time_ms;
                }
                self.position = entry.position;
                self.entries += 1;
                if self.entries.is_multiple_of(PROGRESS_INTERVAL) {
                    progress(format_args!("applying {}: {} entries", path.display(), self.entries));
                }
            }
        }
        Ok(())
    }

    /// Returns the error for missing entries, or records a note if gaps are ignored.
    fn gap(&mut self, error: MigrationError) -> Result<(), MigrationError> {
        if !self.accept_loss {
            return Err(error);
        }
        self.notes.push(format!("ignored: {error}"));
        Ok(())
    }
}

fn importer(storage: Storage) -> Result<Importer, ImportError> {
    let mut importer = Importer::new(ostler_platform::random::random_id());
    storage.show(|entry| {
        match entry {
            Entry::Session { id, timeout_ms } => {
                importer.open_session(id, u32::try_from(timeout_ms).unwrap_or(0), hash_secret(&PASSWORD));
            }
            Entry::Acl { id, list } => importer.acl(id, list),
            Entry::Znode(znode) => importer.znode(&znode.path, znode.data, znode.acl, &znode.stat)?,
        }
        Ok::<(), ImportError>(())
    })?;
    Ok(importer)
}
