//! A server's data directories: locking, identity checks, and recovery of the newest snapshot and the log that
//! continues it.
//!
//! ```text
//! <dataDir>/ostler/identity           cluster id and node id; proves that data has existed
//! <dataDir>/ostler/lock               held while a server runs; contains its pid
//! <dataDir>/ostler/<index>.snap       snapshots
//! <dataLogDir>/ostler/lock            if dataLogDir is another directory
//! <dataLogDir>/ostler/<number>.wal    the log
//! ```

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::{Disk, DiskLock, LockError, OpenMode, read_full};
use crate::error::{AppendError, DiskError, IoContext, OpenError};
use crate::log::{
    Batch, Entry, EntrySink, HardState, Log, LogOptions, LogStart, Recovered, has_segments, scan_valid_prefix,
};
use crate::snapshot::{Origin, SnapshotError, SnapshotInfo, SnapshotReader, SnapshotStore, files};
use crate::{ExpectIdentity, Identity};

/// Subdirectory of dataDir and dataLogDir that holds all of Ostler's files.
pub const SUBDIRECTORY: &str = "ostler";
const LOCK: &str = "lock";
/// File in the snapshot directory that holds the cluster id and the node id.
pub const IDENTITY_FILE: &str = "identity";

/// An error from opening the directories.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// A file operation failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// Another server holds the lock.
    #[error(
        "{} is in use by another server ({holder}). Remedy: stop that server, or give this one its own dataDir and \
         dataLogDir", dir.display()
    )]
    InUse {
        /// Ostler's subdirectory of dataDir or dataLogDir.
        dir: PathBuf,
        /// The lock holder, as recorded in the lock file.
        holder: String,
    },
    /// The directories contain Apache ZooKeeper data and no Ostler data.
    #[error(
        "{} is Apache ZooKeeper data; refusing to start with an empty tree next to it. Remedy: convert it \
         with `ostler import-zookeeper`, or point dataDir and dataLogDir to empty directories",
        file.display()
    )]
    ZooKeeperData {
        /// One of ZooKeeper's files.
        file: PathBuf,
    },
}

/// An error from recovering a server's data. Every case except [`OpenError::Disk`] requires an operator.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The log cannot be opened or does not match the snapshot.
    #[error(transparent)]
    Log(#[from] OpenError),
    /// Snapshots are corrupt, and the log does not reach back to an older snapshot.
    #[error("no usable snapshot matches the log. {}. {log}", list(unusable))]
    NoUsableSnapshot {
        /// The error for each corrupt snapshot.
        unusable: Vec<SnapshotError>,
        log: OpenError,
    },
    /// The snapshot was created from this server's own log, but the log no longer has those entries.
    #[error(
        "{} was created on this server at index {index} of term {term}, but the log in {} {what}: part of \
         the log was lost. {}", snapshot.display(), log_dir.display(), crate::error::REMEDY
    )]
    LogLostEntries {
        snapshot: PathBuf,
        index: u64,
        term: u64,
        /// The log's directory.
        log_dir: PathBuf,
        /// "ends at index 5" or "has term 3 there".
        what: String,
    },
    /// The file `identity` is corrupt.
    #[error(
        "{} is corrupt. Remedy: if the log in dataLogDir belongs to this server, remove this file, which \
         is then recreated from the log; otherwise restore both directories from a backup", file.display()
    )]
    IdentityFile { file: PathBuf },
    /// Failed to record the installation of a received snapshot in the log, for example because the disk is full.
    #[error(transparent)]
    Append(#[from] AppendError),
}

fn list(errors: &[SnapshotError]) -> String {
    errors.iter().map(ToString::to_string).collect::<Vec<_>>().join(". ")
}

/// A server's data directories, locked for the lifetime of this value.
pub struct DataDir {
    disk: Arc<dyn Disk>,
    snapshot_dir: PathBuf,
    log_dir: PathBuf,
    locks: Vec<Box<dyn DiskLock>>,
}

/// All durable data, ready for use.
pub struct RecoveredData {
    /// The log, open for appending.
    pub log: Log,
    /// The contents of the log after the snapshot.
    pub recovered: Recovered,
    pub snapshots: SnapshotStore,
    /// The snapshot to load first; `None` means the log begins at index 1.
    pub snapshot: Option<SnapshotInfo>,
    /// Newer snapshots that are corrupt and were skipped because the log reaches back far enough. The caller should log
    /// a warning.
    pub unusable: Vec<SnapshotError>,
    /// True if the installation of a received snapshot, interrupted by a crash, was completed.
    pub completed_install: bool,
}

/// Builds the state while [`DataDir::recover_into`] verifies the files, so that each is read only once. If recovery fails, the state
/// must be discarded.
pub trait Loader {
    /// Reads a snapshot, which replaces any earlier one. The next older one follows if this one turns out to be unusable.
    ///
    /// # Errors
    /// Any error of the reader.
    fn load_snapshot(&mut self, reader: &mut SnapshotReader) -> Result<(), SnapshotError>;

    /// Called before the log is read, with the snapshot that it continues. If that is `None`, none of those loaded was usable.
    /// Returns [`EntrySink::retained_bytes`].
    fn begin_log(&mut self, snapshot: Option<&SnapshotInfo>) -> usize;

    /// See [`EntrySink::take`].
    fn apply(&mut self, entry: Entry);
}

/// Leaves the snapshot and all entries to the caller.
struct VerifyOnly;

impl Loader for VerifyOnly {
    fn load_snapshot(&mut self, _: &mut SnapshotReader) -> Result<(), SnapshotError> {
        Ok(())
    }

    fn begin_log(&mut self, _: Option<&SnapshotInfo>) -> usize {
        usize::MAX
    }

    fn apply(&mut self, _: Entry) {}
}

/// The readable part of corrupt data. A server must not use it automatically, because the lost part may have been
/// acknowledged.
#[derive(Debug)]
pub struct SalvagedData {
    pub identity: Identity,
    /// The newest valid snapshot. If there is none, the entries begin at index 1.
    pub snapshot: Option<SnapshotInfo>,
    /// The entries up to the corruption that follow the snapshot and those that a [`Loader`] has taken.
    pub entries: Vec<Entry>,
    /// The last commit index recorded before the corruption.
    pub commit: u64,
}

impl DataDir {
    /// Creates the directories if needed, and locks them.
    ///
    /// # Errors
    /// See [`DataDirError`].
    pub fn open(disk: Arc<dyn Disk>, data_dir: &Path, data_log_dir: &Path) -> Result<DataDir, DataDirError> {
        let (_, log_dir) = subdirectories(data_dir, data_log_dir);
        if !has_segments(&*disk, &log_dir).on("list", &log_dir)? {
            for dir in [data_dir, data_log_dir] {
                if let Some(file) = zookeeper_file(&*disk, dir)? {
                    return Err(DataDirError::ZooKeeperData { file });
                }
            }
        }
        DataDir::open_beside_zookeeper(disk, data_dir, data_log_dir)
    }

    /// Like [`open`](Self::open), but accepts ZooKeeper data in the directories.
    ///
    /// # Errors
    /// See [`DataDirError`].
    pub fn open_beside_zookeeper(
        disk: Arc<dyn Disk>,
        data_dir: &Path,
        data_log_dir: &Path,
    ) -> Result<DataDir, DataDirError> {
        let (snapshot_dir, log_dir) = subdirectories(data_dir, data_log_dir);
        let mut locks = Vec::new();
        for dir in [&snapshot_dir, &log_dir] {
            if !locks.is_empty() && snapshot_dir == log_dir {
                break;
            }
            disk.create_dir_all(dir).on("create", dir)?;
            let path = dir.join(LOCK);
            let note = format!("pid {}\n", std::process::id());
            locks.push(disk.lock(&path, &note).map_err(|e| match e {
                LockError::Held { holder } => DataDirError::InUse { dir: dir.clone(), holder },
                LockError::Io(e) => DiskError::new("lock", &path, e).into(),
            })?);
        }
        Ok(DataDir { disk, snapshot_dir, log_dir, locks })
    }

    pub fn snapshot_dir(&self) -> &Path {
        &self.snapshot_dir
    }

    pub fn log_dir(&self) -> &Path {
        &self.log_dir
    }

    /// Describes the risk if the file system has no locks.
    pub fn lock_warning(&self) -> Option<&str> {
        self.locks.iter().find_map(|lock| lock.warning())
    }

    /// True if there is no data at all, as on a server's first start.
    ///
    /// # Errors
    /// Fails if a directory cannot be listed.
    pub fn is_fresh(&self) -> Result<bool, DiskError> {
        let log = has_segments(&*self.disk, &self.log_dir).on("list", &self.log_dir)?;
        let names = self.disk.list(&self.snapshot_dir).on("list", &self.snapshot_dir)?;
        Ok(!log
            && !names.iter().any(|n| n == IDENTITY_FILE)
            && files(&*self.disk, &self.snapshot_dir)?.is_empty())
    }

    /// Returns the identity of the data, if any.
    ///
    /// # Errors
    /// Fails if the identity file cannot be read.
    pub fn identity(&self) -> Result<Option<Identity>, RecoverError> {
        self.read_identity()
    }

    /// Finds the newest valid snapshot, opens the log, and checks that the log continues the snapshot without a gap. In
    /// empty directories, creates a new log if `identity` allows it.
    ///
    /// A corrupt snapshot is skipped if the log reaches back to an older one. Recovery fails if the log is missing, for
    /// instance because dataLogDir is not mounted: lost data is never replaced by an empty log. A corrupt identity file
    /// is rewritten if a snapshot, or a shared directory, shows that the log belongs to this server.
    ///
    /// # Errors
    /// See [`RecoverError`].
    pub fn recover(
        &self,
        identity: ExpectIdentity,
        options: LogOptions,
    ) -> Result<RecoveredData, RecoverError> {
        self.recover_into(identity, options, &mut VerifyOnly)
    }

    /// Like [`recover`](Self::recover), but passes the snapshot and the older entries after it to `loader`.
    ///
    /// # Errors
    /// See [`RecoverError`].
    pub fn recover_into(
        &self,
        identity: ExpectIdentity,
        options: LogOptions,
        loader: &mut dyn Loader,
    ) -> Result<RecoveredData, RecoverError> {
        let fresh = self.is_fresh().map_err(OpenError::from)?;
        let marker = self.read_identity();
        let snapshots =
            SnapshotStore::open(Arc::clone(&self.disk), &self.snapshot_dir).map_err(OpenError::from)?;
        let newest =
            snapshots.load_newest(&mut |reader| loader.load_snapshot(reader)).map_err(OpenError::from)?;
        let snapshot = newest.usable;
        let has_log =
            has_segments(&*self.disk, &self.log_dir).on("list", &self.log_dir).map_err(OpenError::from)?;
        let is_known = has_log && (snapshot.is_some() || self.snapshot_dir == self.log_dir);
        let marker = match marker {
            Err(RecoverError::IdentityFile { .. }) if is_known => None,
            marker => marker?,
        };

        let identity_path = self.snapshot_dir.join(IDENTITY_FILE);
        let claims = marker
            .map(|found| (identity_path.clone(), found))
            .into_iter()
            .chain(snapshot.as_ref().map(|s| (s.path.clone(), s.meta.identity)));
        let mut expected = identity;
        for (file, found) in claims {
            match expected.required() {
                Some(required) if required != found => {
                    return Err(OpenError::WrongIdentity { file, found, expected: required }.into());
                }
                _ => expected = ExpectIdentity::Exactly(found),
            }
        }
        if !fresh && !has_log {
            return Err(OpenError::NoLog { dir: self.log_dir.clone() }.into());
        }

        let needed = snapshot.as_ref().map_or(1, |s| s.meta.index + 1);
        let retained_bytes = loader.begin_log(snapshot.as_ref());
        let mut has_streamed = false;
        let take = &mut |entry| {
            has_streamed = true;
            loader.apply(entry);
        };
        let sink = EntrySink { retained_bytes, take };
        let opened = Log::open_into(Arc::clone(&self.disk), &self.log_dir, expected, options, needed, sink);
        let (log, recovered) = match opened {
            Ok(opened) => opened,
            Err(log) if newest.unusable.is_empty() || matches!(log, OpenError::Disk(_)) => {
                return Err(log.into());
            }
            Err(log) => return Err(RecoverError::NoUsableSnapshot { unusable: newest.unusable, log }),
        };
        if marker.is_none() {
            // Written after the log is created. A log without this file is complete, whereas this file without a log
            // means that the log is lost.
            self.write_identity(recovered.identity).map_err(OpenError::from)?;
        }
        let mut data = RecoveredData {
            log,
            recovered,
            snapshots,
            snapshot,
            unusable: newest.unusable,
            completed_install: false,
        };
        if let Some(snapshot) = data.snapshot.clone() {
            self.reconcile(&mut data, &snapshot, has_streamed)?;
        }
        Ok(data)
    }

    /// Reads the data that can be salvaged if an operator accepts the loss of the rest. Changes nothing. Returns `None`
    /// if nothing is salvageable.
    ///
    /// # Errors
    /// Fails if the files are unreadable, belong to another server, or were written by a later release.
    pub fn salvage(&self) -> Result<Option<SalvagedData>, RecoverError> {
        self.salvage_into(&mut VerifyOnly)
    }

    /// Like [`salvage`](Self::salvage), but passes the snapshot and the older entries after it to `loader`.
    ///
    /// # Errors
    /// As [`salvage`](Self::salvage).
    pub fn salvage_into(&self, loader: &mut dyn Loader) -> Result<Option<SalvagedData>, RecoverError> {
        let marker = match self.read_identity() {
            Err(RecoverError::IdentityFile { .. }) => None,
            marker => marker?,
        };
        let snapshots =
            SnapshotStore::open(Arc::clone(&self.disk), &self.snapshot_dir).map_err(OpenError::from)?;
        let newest = snapshots.load_newest(&mut |reader| loader.load_snapshot(reader));
        let snapshot = newest.map_err(OpenError::from)?.usable;
        let expected = marker.or(snapshot.as_ref().map(|snapshot| snapshot.meta.identity));
        let covered = snapshot.as_ref().map_or(0, |snapshot| snapshot.meta.index);
        let (retained_bytes, mut has_streamed) = (loader.begin_log(snapshot.as_ref()), false);
        let take = &mut |entry| {
            has_streamed = true;
            loader.apply(entry);
        };
        let sink = EntrySink { retained_bytes, take };
        let log = scan_valid_prefix(&*self.disk, &self.log_dir, expected, covered + 1, sink)?;
        let identity = expected.or(log.identity);
        let has_data = snapshot.is_some() || has_streamed || !log.entries.is_empty();
        Ok(identity.filter(|_| has_data).map(|identity| SalvagedData {
            identity,
            snapshot,
            entries: log.entries,
            commit: log.hard_state.map_or(0, |state| state.commit),
        }))
    }

    /// Checks that the log continues the snapshot, and completes an interrupted snapshot installation.
    fn reconcile(
        &self,
        data: &mut RecoveredData,
        snapshot: &SnapshotInfo,
        has_streamed: bool,
    ) -> Result<(), RecoverError> {
        let meta = &snapshot.meta;
        let last = data.recovered.last_index;
        let what = match data.recovered.term_before {
            _ if last < meta.index => format!("ends at index {last}"),
            Some(term) if term != meta.term => format!("has term {term} there"),
            _ => return Ok(()),
        };
        // Committed entries after a received snapshot cannot be those of the log that it replaces.
        if meta.origin == Origin::Local || has_streamed {
            return Err(RecoverError::LogLostEntries {
                snapshot: snapshot.path.clone(),
                index: meta.index,
                term: meta.term,
                log_dir: self.log_dir.clone(),
                what,
            });
        }
        // The received snapshot became durable, but the process died before the log could record that.
        let old = data.recovered.hard_state.unwrap_or_default();
        // This server cannot have voted in a term that is not in its log.
        let hard_state = HardState {
            term: old.term.max(meta.term),
            vote: if old.term < meta.term { 0 } else { old.vote },
            commit: meta.index,
        };
        let start = LogStart { index: meta.index, term: meta.term };
        data.log.append(&[Batch {
            log_start: Some(start),
            entries: Vec::new(),
            hard_state: Some(hard_state),
            must_sync: true,
        }])?;
        data.recovered.hard_state = Some(hard_state);
        data.recovered.entries.clear();
        data.recovered.first_index = meta.index + 1;
        data.recovered.last_index = meta.index;
        data.recovered.term_before = Some(meta.term);
        data.completed_install = true;
        Ok(())
    }

    fn read_identity(&self) -> Result<Option<Identity>, RecoverError> {
        let path = self.snapshot_dir.join(IDENTITY_FILE);
        match read_identity(&*self.disk, &path).map_err(OpenError::from)? {
            None => Ok(None),
            Some(Some(identity)) => Ok(Some(identity)),
            Some(None) => Err(RecoverError::IdentityFile { file: path }),
        }
    }

    fn write_identity(&self, identity: Identity) -> Result<(), DiskError> {
        let path = self.snapshot_dir.join(IDENTITY_FILE);
        let temporary = self.snapshot_dir.join("identity.tmp");
        match self.disk.remove(&temporary) {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => return Err(e).on("remove", &temporary),
            _ => {}
        }
        let file = self.disk.open(&temporary, OpenMode::CreateNew).on("create", &temporary)?;
        file.write_all_at(identity_text(identity).as_bytes(), 0).on("write", &temporary)?;
        file.sync_data().on("sync", &temporary)?;
        self.disk.rename(&temporary, &path).on("rename", &temporary)?;
        self.disk.sync_dir(&self.snapshot_dir).on("sync", &self.snapshot_dir)
    }
}

/// Returns the snapshot directory under dataDir and the log directory under dataLogDir.
pub(crate) fn subdirectories(data_dir: &Path, data_log_dir: &Path) -> (PathBuf, PathBuf) {
    (data_dir.join(SUBDIRECTORY), data_log_dir.join(SUBDIRECTORY))
}

/// Returns the holder of the lock on either directory, without taking the lock.
pub(crate) fn in_use_by(
    disk: &dyn Disk,
    snapshot_dir: &Path,
    log_dir: &Path,
) -> Result<Option<String>, DiskError> {
    for dir in [snapshot_dir, log_dir] {
        let path = dir.join(LOCK);
        if let Some(holder) = disk.lock_holder(&path).on("examine", &path)? {
            return Ok(Some(holder));
        }
    }
    Ok(None)
}

/// The content of the identity file: `None` if there is no file, `Some(None)` if the content is not valid.
pub(crate) fn read_identity(disk: &dyn Disk, path: &Path) -> Result<Option<Option<Identity>>, DiskError> {
    let file = match disk.open(path, OpenMode::Read) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        other => other.on("open", path)?,
    };
    let mut bytes = [0; 256];
    let n = read_full(&*file, &mut bytes, 0).on("read", path)?;
    Ok(Some(parse_identity(&bytes[..n])))
}

/// Returns the identity of the data in `snapshot_dir` without locking it, or `None` if it has no valid one.
///
/// # Errors
/// The file cannot be read.
pub fn stored_identity(disk: &dyn Disk, snapshot_dir: &Path) -> Result<Option<Identity>, DiskError> {
    Ok(read_identity(disk, &identity_path(snapshot_dir))?.flatten())
}

pub(crate) fn identity_path(snapshot_dir: &Path) -> PathBuf {
    snapshot_dir.join(IDENTITY_FILE)
}

fn identity_text(identity: Identity) -> String {
    let content =
        format!("ostler identity 1\ncluster {:016x}\nnode {:016x}\n", identity.cluster_id, identity.node_id);
    format!("{content}crc32c {:08x}\n", crc32c::crc32c(content.as_bytes()))
}

fn parse_identity(bytes: &[u8]) -> Option<Identity> {
    let text = std::str::from_utf8(bytes).ok()?;
    let word = |name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name))?;
        u64::from_str_radix(line, 16).ok()
    };
    let identity = Identity { cluster_id: word("cluster ")?, node_id: word("node ")? };
    (text == identity_text(identity)).then_some(identity)
}

/// Returns an Apache ZooKeeper snapshot or log file under `dir`, if there is one.
fn zookeeper_file(disk: &dyn Disk, dir: &Path) -> Result<Option<PathBuf>, DiskError> {
    let version_2 = dir.join("version-2");
    let names = match disk.list(&version_2) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        other => other.on("list", &version_2)?,
    };
    let theirs = names.into_iter().find(|n| n.starts_with("snapshot.") || n.starts_with("log."));
    Ok(theirs.map(|name| version_2.join(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_identity_file_reads_back_and_nothing_else_does() {
        let identity = Identity { cluster_id: 0xc1, node_id: u64::MAX };
        let text = identity_text(identity);
        assert_eq!(parse_identity(text.as_bytes()), Some(identity));
        for i in 0..text.len() {
            let mut bytes = text.clone().into_bytes();
            bytes[i] ^= 1;
            assert_eq!(parse_identity(&bytes), None, "byte {i}");
            assert_eq!(parse_identity(&text.as_bytes()[..i]), None, "cut at {i}");
        }
    }
}
