//! Snapshot files: the whole state at one log index, written and read as a stream.

pub(crate) mod format;
mod incoming;
mod reader;
mod writer;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub use format::{Origin, SnapshotMeta};
pub use incoming::{IncomingSnapshot, SnapshotFile, SnapshotTicket};
pub use reader::SnapshotReader;
pub use writer::SnapshotWriter;

use crate::Obstacle;
use crate::disk::{Disk, OpenMode};
use crate::error::{Damage, DiskError, IoContext};

/// Why a snapshot cannot be used or written.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// A file operation failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The file has other bytes than were written.
    #[error(transparent)]
    Damage(#[from] Damage),
    /// The file was written by a later release.
    #[error("{} was written by a newer Ostler (snapshot version {version})", file.display())]
    Newer { file: PathBuf, version: u32 },
}

impl SnapshotError {
    /// The obstacle, if reading or writing the file has failed.
    pub fn obstacle(&self) -> Option<Obstacle> {
        match self {
            SnapshotError::Disk(error) => Some(error.obstacle()),
            SnapshotError::Damage(_) | SnapshotError::Newer { .. } => None,
        }
    }

    /// Whether free space would help.
    pub fn is_full(&self) -> bool {
        self.obstacle().is_some_and(Obstacle::is_space)
    }
}

/// The description of a snapshot file.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct SnapshotInfo {
    pub path: PathBuf,
    pub meta: SnapshotMeta,
    /// Number of records, as counted by the writer.
    pub records: u64,
    /// Digest of the state, as computed by the writer.
    #[serde(serialize_with = "hexadecimal")]
    pub digest: u128,
    /// Bytes of the records before compression.
    pub raw_bytes: u64,
    /// Bytes of the file.
    pub file_bytes: u64,
}

fn hexadecimal<S: serde::Serializer>(digest: &u128, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{digest:032x}"))
}

/// The newest snapshot that can be used, and newer ones that cannot.
#[derive(Debug)]
pub struct Newest {
    /// The newest snapshot that was read completely and found good; `None` if there is none.
    pub usable: Option<SnapshotInfo>,
    /// Newer files, newest first, with the problem of each.
    pub unusable: Vec<SnapshotError>,
}

/// The snapshots in one directory, one file each, named after their index.
#[derive(Clone)]
pub struct SnapshotStore {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// Number of files that were begun for received snapshots. It makes their names unique, so that an abandoned file
    /// is not in the way of the next one.
    received: Arc<AtomicU64>,
}

const EXTENSION: &str = ".snap";
const TMP: &str = ".snap.tmp";

impl SnapshotStore {
    /// Opens the store in `dir`, which must exist. Removes unfinished files, and makes the names of the finished ones
    /// durable.
    ///
    /// # Errors
    /// The directory cannot be read or written.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path) -> Result<SnapshotStore, DiskError> {
        for name in disk.list(dir).on("list", dir)? {
            if name.ends_with(TMP) {
                let path = dir.join(name);
                disk.remove(&path).on("remove", &path)?;
            }
        }
        disk.sync_dir(dir).on("sync", dir)?;
        Ok(SnapshotStore { disk, dir: dir.to_owned(), received: Arc::default() })
    }

    /// Begins a snapshot. It replaces one with the same index when it is finished.
    ///
    /// # Errors
    /// The file cannot be made or written; a snapshot at this index is being written already.
    ///
    /// # Panics
    /// If `conf_state` is longer than 1 MiB.
    pub fn create(&self, meta: &SnapshotMeta) -> Result<SnapshotWriter, DiskError> {
        assert!(meta.conf_state.len() <= format::MAX_CONF_STATE, "conf_state is the owner's and small");
        let temporary = self.dir.join(format!("{:016x}{TMP}", meta.index));
        let target = self.dir.join(format!("{:016x}{EXTENSION}", meta.index));
        SnapshotWriter::begin(Arc::clone(&self.disk), self.dir.clone(), temporary, target, meta)
    }

    /// Begins to receive the file of a snapshot at `index` from another server.
    ///
    /// # Errors
    /// The file cannot be made.
    pub fn receive(&self, index: u64) -> Result<IncomingSnapshot, DiskError> {
        let number = self.received.fetch_add(1, Ordering::Relaxed);
        let temporary = self.dir.join(format!("{index:016x}.received-{number}{TMP}"));
        let target = self.dir.join(format!("{index:016x}{EXTENSION}"));
        IncomingSnapshot::begin(Arc::clone(&self.disk), self.dir.clone(), temporary, target)
    }

    /// Opens the file of the snapshot that `ticket` names, to send it unchanged; `None` if there is no such snapshot.
    ///
    /// # Errors
    /// It cannot be read, or header or footer are damaged.
    pub fn open_file(&self, ticket: &SnapshotTicket) -> Result<Option<SnapshotFile>, SnapshotError> {
        let file = self.open_file_at(ticket.index)?;
        Ok(file.filter(|file| file.info().ticket() == *ticket))
    }

    /// Opens the file of the snapshot at `index`, to send it unchanged; `None` if there is none.
    ///
    /// # Errors
    /// It cannot be read, or header or footer are damaged.
    pub fn open_file_at(&self, index: u64) -> Result<Option<SnapshotFile>, SnapshotError> {
        let path = self.dir.join(format!("{index:016x}{EXTENSION}"));
        let reader = match SnapshotReader::open(&*self.disk, &path) {
            Err(SnapshotError::Disk(e)) if e.source.kind() == std::io::ErrorKind::NotFound => {
                return Ok(None);
            }
            other => other?,
        };
        let info = reader.info();
        Ok(Some(SnapshotFile { file: reader.into_file(), info }))
    }

    /// The snapshot files, newest first. Only their headers and footers are read.
    ///
    /// # Errors
    /// The directory cannot be listed. The error of a single file is in its place in the list.
    pub fn list(&self) -> Result<Vec<Result<SnapshotInfo, SnapshotError>>, DiskError> {
        let paths = files(&*self.disk, &self.dir)?;
        Ok(paths.iter().map(|path| SnapshotReader::open(&*self.disk, path).map(|r| r.info())).collect())
    }

    /// Finds the newest snapshot that is good from the first byte to the last.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn newest(&self) -> Result<Newest, DiskError> {
        let mut unusable = Vec::new();
        for path in files(&*self.disk, &self.dir)? {
            match SnapshotReader::open(&*self.disk, &path).and_then(SnapshotReader::verify) {
                Ok(info) => return Ok(Newest { usable: Some(info), unusable }),
                Err(e) => unusable.push(e),
            }
        }
        Ok(Newest { usable: None, unusable })
    }

    /// Opens one of the snapshots for reading.
    ///
    /// # Errors
    /// It is gone or damaged.
    pub fn read(&self, info: &SnapshotInfo) -> Result<SnapshotReader, SnapshotError> {
        SnapshotReader::open(&*self.disk, &info.path)
    }

    /// Opens the newest good snapshot; `None` if there is none. Damaged newer ones are skipped. That is right only if
    /// the log reaches back to the returned one, so a server uses [`crate::DataDir::recover`], which checks that.
    ///
    /// # Errors
    /// The directory or the file cannot be read.
    pub fn open_newest_valid(&self) -> Result<Option<SnapshotReader>, SnapshotError> {
        match self.newest()?.usable {
            Some(info) => self.read(&info).map(Some),
            None => Ok(None),
        }
    }

    /// The index up to which the log may be purged. Each of the newest `keep` (at least two) snapshots then remains
    /// good for a start, if the newer ones turn out to be damaged. `None` if the whole log must stay, because there are
    /// fewer than two snapshots.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn log_may_go_up_to(&self, keep: usize) -> Result<Option<u64>, DiskError> {
        let paths = files(&*self.disk, &self.dir)?;
        let readable = paths.iter().filter_map(|path| SnapshotReader::open(&*self.disk, path).ok());
        let indexes: Vec<u64> = readable.take(keep.max(2)).map(|reader| reader.meta().index).collect();
        Ok(indexes.last().copied().filter(|_| indexes.len() >= 2))
    }

    /// Removes all but the newest `keep` (at least one) snapshots, and damaged files older than those; returns the
    /// index of the oldest one kept. For the log see [`log_may_go_up_to`](Self::log_may_go_up_to).
    ///
    /// # Errors
    /// The directory cannot be read or written.
    pub fn purge(&self, keep: usize) -> Result<Option<u64>, DiskError> {
        let (kept, older) = self.split(keep)?;
        self.remove(&older)?;
        Ok(kept.last().copied())
    }

    /// Removes the oldest snapshots, one after the other, until the disk has `bytes` free; never one of the newest
    /// `keep` (at least one). Returns what it removed, oldest first.
    ///
    /// # Errors
    /// The directory cannot be read or written.
    pub fn make_room(&self, bytes: u64, keep: usize) -> Result<Vec<PathBuf>, DiskError> {
        let mut removed = Vec::new();
        if self.free_bytes()? >= bytes {
            return Ok(removed);
        }
        let (_, mut older) = self.split(keep)?;
        while let Some(oldest) = older.pop() {
            self.remove(std::slice::from_ref(&oldest))?;
            removed.push(oldest);
            if self.free_bytes()? >= bytes {
                break;
            }
        }
        Ok(removed)
    }

    /// Free bytes on the disk.
    ///
    /// # Errors
    /// The system does not report it.
    pub fn free_bytes(&self) -> Result<u64, DiskError> {
        self.disk.free_bytes(&self.dir).on("examine", &self.dir)
    }

    /// Total size of the finished snapshots, and of those that are being written or received.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn used_bytes(&self) -> Result<[u64; 2], DiskError> {
        let names = self.disk.list(&self.dir).on("list", &self.dir)?;
        // A file may be removed or renamed meanwhile.
        let size =
            |name| self.disk.open(&self.dir.join(name), OpenMode::Read).and_then(|file| file.len()).ok();
        Ok([EXTENSION, TMP].map(|end| names.iter().filter(|name| name.ends_with(end)).filter_map(size).sum()))
    }

    /// The indexes of the newest `keep` readable snapshots, and the files that are older; newest first.
    fn split(&self, keep: usize) -> Result<(Vec<u64>, Vec<PathBuf>), DiskError> {
        let (mut kept, mut older) = (Vec::new(), Vec::new());
        for path in files(&*self.disk, &self.dir)? {
            if kept.len() >= keep.max(1) {
                older.push(path);
            } else if let Ok(reader) = SnapshotReader::open(&*self.disk, &path) {
                kept.push(reader.meta().index);
            }
        }
        Ok((kept, older))
    }

    fn remove(&self, paths: &[PathBuf]) -> Result<(), DiskError> {
        for path in paths {
            match self.disk.remove(path) {
                // Another thread may have removed it already.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                other => other.on("remove", path)?,
            }
        }
        if paths.is_empty() { Ok(()) } else { self.disk.sync_dir(&self.dir).on("sync", &self.dir) }
    }
}

/// The snapshot files in `dir`, newest first.
pub(crate) fn files(disk: &dyn Disk, dir: &Path) -> Result<Vec<PathBuf>, DiskError> {
    let mut names = disk.list(dir).on("list", dir)?;
    names.retain(|name| name.len() == 16 + EXTENSION.len() && name.ends_with(EXTENSION));
    names.sort_by(|a, b| b.cmp(a));
    Ok(names.iter().map(|name| dir.join(name)).collect())
}
