//! Reads and writes backups, independently of the storage backend.

use std::io::{self, Read, Write as _};
use std::path::Path;
use std::sync::Arc;

use ostler_storage::{ArchivedLog, ArchivedLogError, Entry, LogReadError};

use crate::backend::StorageBackend;
use crate::directory::Directory;
use crate::heartbeat::HEARTBEAT_BYTES;
use crate::s3::S3;
use crate::{Contents, Heartbeat, PlaceError, SavedLog, SavedSnapshot, StoreAddress, StoreSettings, names};

/// Chunk size for downloads.
const READ_BYTES: u64 = 8 << 20;

/// An error reading or writing a backup.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The address is invalid.
    #[error("{address}: expected {expected}")]
    Address { address: String, expected: &'static str },
    /// The storage backend failed.
    #[error(transparent)]
    Place(#[from] PlaceError),
    /// An archived log file is invalid.
    #[error("{name}: {error}")]
    Log { name: String, error: ArchivedLogError },
    /// The archived log has a gap.
    #[error(
        "the archived log has no entries between {after} and {next}: restore is possible up to {after}, \
         and again from a later snapshot"
    )]
    Hole {
        /// Index of the last entry before the gap.
        after: u64,
        /// Index of the first entry after the gap.
        next: u64,
    },
    /// Two files have different entries with the same index.
    #[error(
        "{} and {} differ from log entry {index} on, because two copies of the cluster wrote to that folder. Select the \
         folder in which one of them continued with --cluster, or an earlier state with --at or --zxid; `ostler snapshot \
         list` shows the folders",
        .files[0], .files[1]
    )]
    Contradiction { index: u64, files: [String; 2] },
    /// The server's own log cannot be read.
    #[error(transparent)]
    OwnLog(#[from] LogReadError),
    /// The store shares a nearly full disk with the server's data, which takes priority.
    #[error(
        "{store} is on the same disk as this server's data, which needs the remaining {free_mib} MiB: \
         free disk space, lower ostler.backup.keep, or move the backups to another disk"
    )]
    Crowded { store: String, free_mib: u64 },
    /// The directory of a server's backups no longer exists.
    #[error("{} no longer exists: mount its share, or create the directory to begin new backups there", .0.display())]
    Vanished(std::path::PathBuf),
    /// The local copy cannot be written.
    #[error("cannot write the copy of a backup: {0}")]
    Copy(#[from] io::Error),
}

/// A backup store. Its methods block on I/O and must not be called from a tokio task.
#[derive(Clone)]
pub struct Store {
    place: Arc<dyn StorageBackend>,
}

impl Store {
    /// Opens the store at a directory or `s3://bucket/prefix`, without accessing it.
    ///
    /// # Errors
    /// The address or the settings are invalid.
    pub fn open(address: &str, settings: &StoreSettings) -> Result<Store, StoreError> {
        let parsed = address.parse::<StoreAddress>();
        let parsed =
            parsed.map_err(|expected| StoreError::Address { address: address.to_owned(), expected })?;
        Store::at(&parsed, settings)
    }

    /// Like [`open`](Self::open), with a parsed address.
    ///
    /// # Errors
    /// The settings are invalid.
    pub fn at(address: &StoreAddress, settings: &StoreSettings) -> Result<Store, StoreError> {
        Ok(Store::new(match address {
            StoreAddress::Directory(path) => Arc::new(Directory::new(path)),
            StoreAddress::S3 { bucket, prefix } => {
                Arc::new(S3::open(address.to_string(), bucket, prefix, settings)?)
            }
        }))
    }

    pub fn new(place: Arc<dyn StorageBackend>) -> Store {
        Store { place }
    }

    pub fn backend(&self) -> &Arc<dyn StorageBackend> {
        &self.place
    }

    /// Returns the ids of the clusters with backups. A restored cluster has a new id.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn clusters(&self) -> Result<Vec<u64>, StoreError> {
        Ok(self.place.folders()?.iter().filter_map(|name| names::parse_cluster(name)).collect())
    }

    /// Lists a cluster's backups without opening the files.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn contents(&self, cluster_id: u64) -> Result<Contents, StoreError> {
        let log = self.log_after(cluster_id, "")?;
        Ok(Contents::new(cluster_id, self.snapshots(cluster_id)?, log))
    }

    /// The snapshots of a cluster.
    pub fn snapshots(&self, cluster_id: u64) -> Result<Vec<SavedSnapshot>, StoreError> {
        let folder = format!("{}/{}", names::cluster(cluster_id), names::SNAPSHOTS);
        let (mut snapshots, mut checked) = (Vec::new(), Vec::new());
        for file in self.place.list(&folder, "")? {
            match SavedSnapshot::parse(cluster_id, &file.name, file.bytes) {
                Some((snapshot, false)) => snapshots.push(snapshot),
                Some((snapshot, true)) => checked.push((snapshot.index, snapshot.created_ms)),
                None => {}
            }
        }
        for snapshot in &mut snapshots {
            snapshot.is_checked = checked.contains(&(snapshot.index, snapshot.created_ms));
        }
        Ok(snapshots)
    }

    /// Lists a cluster's log files that sort after `name`; all of them if `name` is empty.
    pub fn log_after(&self, cluster_id: u64, name: &str) -> Result<Vec<SavedLog>, StoreError> {
        let folder = format!("{}/{}", names::cluster(cluster_id), names::LOG);
        let name = name.rsplit_once('/').map_or(name, |(_, name)| name);
        let files = self.place.list(&folder, name)?;
        Ok(files.iter().filter_map(|file| SavedLog::parse(cluster_id, &file.name, file.bytes)).collect())
    }

    /// Downloads a snapshot to a new file and syncs it. The contents are verified later, when the file is read.
    ///
    /// # Errors
    /// The store cannot be read, or the file not written.
    pub fn fetch_snapshot(&self, snapshot: &SavedSnapshot, into: &Path) -> Result<(), StoreError> {
        let mut file = ostler_storage::private_file().write(true).create_new(true).open(into)?;
        let (name, mut at) = (snapshot.name(), 0);
        while at < snapshot.bytes {
            let part = self.place.read(&name, at..snapshot.bytes.min(at + READ_BYTES))?;
            if part.is_empty() {
                return Err(StoreError::Copy(io::ErrorKind::UnexpectedEof.into()));
            }
            file.write_all(&part)?;
            at += part.len() as u64;
        }
        Ok(file.sync_all()?)
    }

    /// Reads and verifies a log file.
    ///
    /// # Errors
    /// The file cannot be read or is corrupt.
    pub fn read_log(&self, file: &SavedLog) -> Result<Vec<Entry>, StoreError> {
        Ok(self.read_log_with_hash(file)?.0)
    }

    pub(crate) fn read_log_with_hash(&self, file: &SavedLog) -> Result<(Vec<Entry>, u64), StoreError> {
        let name = file.name();
        let bytes = self.place.read(&name, 0..file.bytes)?;
        let wrong = |error| StoreError::Log { name: name.clone(), error };
        let log = ArchivedLog::decode(&bytes).map_err(wrong)?;
        let indexes =
            log.entries.first().zip(log.entries.last()).map(|(first, last)| (first.index, last.index));
        if indexes != Some((file.first, file.last)) || log.identity.cluster_id != file.cluster_id {
            return Err(wrong(ArchivedLogError::Damaged("its entries do not match its file name")));
        }
        Ok((log.entries, ArchivedLog::hash_of(&bytes)))
    }

    /// Reads only the hash of a log file.
    pub(crate) fn log_hash(&self, file: &SavedLog) -> Result<u64, StoreError> {
        let range = file.bytes.saturating_sub(size_of::<u64>() as u64)..file.bytes;
        Ok(ArchivedLog::hash_of(&self.place.read(&file.name(), range)?))
    }

    /// Returns the heartbeat of a folder; `None` if it is missing or corrupt.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn heartbeat(&self, cluster_id: u64) -> Result<Option<Heartbeat>, StoreError> {
        match self.place.read(&names::heartbeat(cluster_id), 0..HEARTBEAT_BYTES as u64) {
            Err(PlaceError::Missing(_)) => Ok(None),
            bytes => Ok(Heartbeat::decode(&bytes?)),
        }
    }

    pub fn write_heartbeat(&self, cluster_id: u64, heartbeat: &Heartbeat) -> Result<(), StoreError> {
        self.write(&names::heartbeat(cluster_id), &mut &*heartbeat.encode())
    }

    /// Fails if the files that have the entry `index` contradict the files that overlap them, at that entry or before. The
    /// state there may then belong to either of two histories.
    ///
    /// # Errors
    /// [`StoreError::Contradiction`], or the store cannot be read.
    pub fn check_agreement(&self, contents: &Contents, index: u64) -> Result<(), StoreError> {
        let Some(file) = contents.log.iter().rfind(|file| (file.first..=file.last).contains(&index)) else {
            return Ok(());
        };
        let entries = self.read_log_if_intact(file)?;
        match self.first_contradiction(&contents.log, file, &entries)? {
            Some((at, error)) if at <= index => Err(error),
            _ => Ok(()),
        }
    }

    /// Compares the entries of `file` with the other files that overlap it. Returns the lowest index that differs, and the error for it.
    pub(crate) fn first_contradiction(
        &self,
        all: &[SavedLog],
        file: &SavedLog,
        entries: &[Entry],
    ) -> Result<Option<(u64, StoreError)>, StoreError> {
        let mut found = Vec::new();
        let begun = all.iter().take_while(|other| other.first <= file.last);
        for other in begun.filter(|other| *other != file && file.first <= other.last) {
            let own = |index: u64| entries.get(usize::try_from(index.checked_sub(file.first)?).ok()?);
            let differs = |entry: &Entry| own(entry.index).is_some_and(|own| own != entry);
            found.extend(
                self.read_log_if_intact(other)?.into_iter().find(differs).map(|entry| (entry.index, other)),
            );
        }
        let error =
            |index, other: &SavedLog| StoreError::Contradiction { index, files: [file.name(), other.name()] };
        Ok(found.into_iter().min().map(|(index, other)| (index, error(index, other))))
    }

    /// Returns no entries for a file that is corrupt, or that a longer one has replaced.
    fn read_log_if_intact(&self, file: &SavedLog) -> Result<Vec<Entry>, StoreError> {
        match self.read_log(file) {
            Err(StoreError::Log { .. } | StoreError::Place(PlaceError::Missing(_))) => Ok(Vec::new()),
            entries => entries,
        }
    }

    /// The archived entries from `first` on, in order, each once. They end with an error where two files contradict each other.
    pub fn entries(&self, contents: &Contents, first: u64) -> Entries {
        Entries {
            store: self.clone(),
            cluster_id: contents.cluster_id,
            files: contents.log.clone(),
            passed: 0,
            next: first.max(1),
            read: Vec::new().into_iter(),
            contradiction: None,
            has_listed_again: false,
        }
    }

    pub fn write(&self, name: &str, content: &mut dyn Read) -> Result<(), StoreError> {
        Ok(self.place.write(name, content)?)
    }

    /// Removes incomplete files left by crashed servers.
    pub fn remove_incomplete(&self, cluster_id: u64) {
        for folder in [names::SNAPSHOTS, names::LOG, names::STATE] {
            self.place.remove_incomplete(&format!("{}/{folder}", names::cluster(cluster_id)));
        }
    }

    pub fn remove(&self, name: &str) -> Result<(), StoreError> {
        Ok(self.place.remove(name)?)
    }
}

/// The iterator of [`Store::entries`]. It ends after an error.
pub struct Entries {
    store: Store,
    cluster_id: u64,
    /// Sorted by first entry.
    files: Vec<SavedLog>,
    /// Number of files at the start that overlap none of the unread ones.
    passed: usize,
    next: u64,
    read: std::vec::IntoIter<Entry>,
    /// The error that follows `read`.
    contradiction: Option<StoreError>,
    has_listed_again: bool,
}

impl Entries {
    /// Reads the next file with unread entries; `None` if there is none.
    fn read_next_file(&mut self) -> Option<Result<(), StoreError>> {
        let next = self.next;
        if let Some(error) = self.contradiction.take() {
            return Some(Err(error));
        }
        // Of the files that have the entry, the longest. A store that refuses deletions keeps all of its predecessors.
        let files = &self.files[self.passed..];
        let (begun, later) = files.split_at(files.partition_point(|file| file.first <= next));
        let file =
            *begun.iter().filter(|file| file.last >= next).max_by_key(|file| file.last).or(later.first())?;
        self.passed += files.iter().take_while(|other| other.last < file.first).count();
        if file.first > next {
            return Some(Err(StoreError::Hole { after: next - 1, next: file.first }));
        }
        match self.store.read_log(&file) {
            Ok(mut entries) => {
                match self.store.first_contradiction(&self.files[self.passed..], &file, &entries) {
                    Ok(Some((index, error))) => {
                        entries.retain(|entry| entry.index < index);
                        self.contradiction = Some(error);
                    }
                    Ok(None) => {}
                    Err(error) => return Some(Err(error)),
                }
                self.read = entries.into_iter();
                self.has_listed_again = false;
                Some(Ok(()))
            }
            // The newest file is replaced by a longer one while servers write.
            Err(StoreError::Place(PlaceError::Missing(_))) if !self.has_listed_again => {
                self.has_listed_again = true;
                match self.store.contents(self.cluster_id) {
                    Ok(contents) => (self.files, self.passed) = (contents.log, 0),
                    Err(error) => return Some(Err(error)),
                }
                self.read_next_file()
            }
            Err(error) => Some(Err(error)),
        }
    }
}

impl Iterator for Entries {
    type Item = Result<Entry, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let next = self.next;
            if let Some(entry) = self.read.find(|entry| entry.index >= next) {
                self.next = entry.index + 1;
                return Some(Ok(entry));
            }
            if let Err(error) = self.read_next_file()? {
                self.passed = self.files.len();
                return Some(Err(error));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ostler_storage::Identity;

    use super::*;

    /// A store with files of these entries.
    fn store(files: &[(u64, u64)]) -> (tempfile::TempDir, Store) {
        let root = tempfile::tempdir().unwrap();
        let store = Store::open(root.path().to_str().unwrap(), &StoreSettings::default()).unwrap();
        for &(first, last) in files {
            write(&store, first, last);
        }
        (root, store)
    }

    fn write(store: &Store, first: u64, last: u64) -> SavedLog {
        write_diverging(store, first, last, u64::MAX)
    }

    /// Writes a file of a copy, whose entries differ from `fork` on.
    fn write_diverging(store: &Store, first: u64, last: u64, fork: u64) -> SavedLog {
        let entry =
            |index| Entry { term: 1, index, kind: 0, data: format!("{index} {}", index < fork).into() };
        let identity = Identity { cluster_id: 7, node_id: first };
        let bytes = ArchivedLog { identity, entries: (first..=last).map(entry).collect() }.encode();
        let file = SavedLog { cluster_id: 7, first, last, read_ms: 0, bytes: bytes.len() as u64 };
        store.write(&file.name(), &mut &*bytes).unwrap();
        file
    }

    /// Returns the indexes of the entries, and the final error if there is one.
    fn read(entries: Entries) -> (Vec<u64>, Option<String>) {
        let (mut indexes, mut failure) = (Vec::new(), None);
        for entry in entries {
            match entry {
                Ok(entry) => indexes.push(entry.index),
                Err(error) => failure = Some(error.to_string()),
            }
        }
        (indexes, failure)
    }

    #[test]
    fn entries_come_once_and_in_order_however_the_files_overlap() {
        let (_root, store) = store(&[(1, 5), (4, 9), (6, 7), (10, 12)]);
        assert_eq!(store.clusters().unwrap(), [7]);
        let contents = store.contents(7).unwrap();
        for first in [1, 5, 8, 12, 13] {
            assert_eq!(read(store.entries(&contents, first)), ((first..=12).collect(), None));
        }
    }

    #[test]
    fn entries_end_with_an_error_where_some_are_missing_or_damaged() {
        let (root, store) = store(&[(1, 5), (8, 9)]);
        let contents = store.contents(7).unwrap();
        let (read_before, failure) = read(store.entries(&contents, 1));
        assert!(read_before == [1, 2, 3, 4, 5] && failure.unwrap().contains("no entries between 5 and 8"));
        let file = root.path().join(contents.log[1].name());
        let mut bytes = std::fs::read(&file).unwrap();
        bytes[60] ^= 1;
        std::fs::write(&file, bytes).unwrap();
        assert!(read(store.entries(&contents, 8)).1.unwrap().contains("does not match its hash"));
    }

    #[test]
    fn entries_end_with_an_error_where_two_files_contradict_each_other() {
        for (first, last) in [(6, 8), (6, 12), (3, 8), (8, 20)] {
            let (_root, store) = store(&[(1, 5), (6, 10), (11, 15)]);
            let other = write_diverging(&store, first, last, 8);
            let contents = store.contents(7).unwrap();
            let (indexes, failure) = read(store.entries(&contents, 2));
            assert_eq!(indexes, [2, 3, 4, 5, 6, 7]);
            let failure = failure.unwrap();
            assert!(failure.contains(&other.name()) && failure.contains("from log entry 8 on"), "{failure}");
            assert_eq!(
                read(store.entries(&contents, 9)).0,
                [0; 0],
                "the snapshot before them may be of either"
            );
            assert!(
                store.check_agreement(&contents, 7).is_ok() && store.check_agreement(&contents, 10).is_err()
            );
        }
    }

    #[test]
    fn a_file_that_is_replaced_by_a_longer_one_meanwhile_is_found() {
        let (_root, store) = store(&[(1, 5)]);
        let short = write(&store, 6, 7);
        let entries = store.entries(&store.contents(7).unwrap(), 1);
        write(&store, 6, 9);
        store.remove(&short.name()).unwrap();
        assert_eq!(read(entries), ((1..=9).collect(), None));
    }
}
