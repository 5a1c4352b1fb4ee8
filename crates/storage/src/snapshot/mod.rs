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
pub use reader::{SnapshotReader, StoredBlock};
pub use writer::SnapshotWriter;

use crate::WriteFailureKind;
use crate::disk::{Disk, OpenMode};
use crate::error::{Damage, DiskError, IoContext};
use crate::pacer::Pacer;

/// An error from reading or writing a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// A file operation failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The file is corrupt.
    #[error(transparent)]
    Damage(#[from] Damage),
    /// The file was written by a later release.
    #[error("{} was written by a newer Ostler (snapshot version {version})", file.display())]
    Newer { file: PathBuf, version: u32 },
}

impl SnapshotError {
    /// Returns the class of the failure, if it is an I/O error.
    pub fn obstacle(&self) -> Option<WriteFailureKind> {
        match self {
            SnapshotError::Disk(error) => Some(error.obstacle()),
            SnapshotError::Damage(_) | SnapshotError::Newer { .. } => None,
        }
    }

    /// Whether freeing disk space would resolve the error.
    pub fn is_full(&self) -> bool {
        self.obstacle().is_some_and(WriteFailureKind::is_space)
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
    /// Size of the records before compression, in bytes.
    pub raw_bytes: u64,
    /// File size in bytes.
    pub file_bytes: u64,
}

fn hexadecimal<S: serde::Serializer>(digest: &u128, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{digest:032x}"))
}

/// The newest usable snapshot, and the errors of any newer snapshots.
#[derive(Debug)]
pub struct Newest {
    /// The newest snapshot that passed full verification, if any.
    pub usable: Option<SnapshotInfo>,
    /// The error for each newer file, newest first.
    pub unusable: Vec<SnapshotError>,
}

/// The snapshots in one directory, one file each, named after their index.
#[derive(Clone)]
pub struct SnapshotStore {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// Counter that makes the temporary names of received snapshots unique, so that an abandoned file does not block
    /// the next.
    received: Arc<AtomicU64>,
    pacer: Option<Arc<Pacer>>,
}

const EXTENSION: &str = ".snap";
const TMP: &str = ".snap.tmp";

impl SnapshotStore {
    /// Opens the store in `dir`, which must exist. Removes unfinished files, and makes the names of the finished ones
    /// durable.
    ///
    /// # Errors
    /// Fails if the directory cannot be read or written.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path) -> Result<SnapshotStore, DiskError> {
        for name in disk.list(dir).on("list", dir)? {
            if name.ends_with(TMP) {
                let path = dir.join(name);
                disk.remove(&path).on("remove", &path)?;
            }
        }
        disk.sync_dir(dir).on("sync", dir)?;
        Ok(SnapshotStore { disk, dir: dir.to_owned(), received: Arc::default(), pacer: None })
    }

    /// Opens the store in `dir` without changing anything, for a reader while a server may be writing.
    pub fn for_reading(disk: Arc<dyn Disk>, dir: &Path) -> SnapshotStore {
        SnapshotStore { disk, dir: dir.to_owned(), received: Arc::default(), pacer: None }
    }

    /// Returns a handle that paces the snapshots which it [creates](Self::create).
    pub fn paced_by(&self, pacer: Arc<Pacer>) -> SnapshotStore {
        SnapshotStore { pacer: Some(pacer), ..self.clone() }
    }

    /// Starts writing a snapshot. When finished, it replaces any snapshot with the same index.
    ///
    /// # Errors
    /// Fails if the file cannot be created or written, or a snapshot at this index is already being written.
    ///
    /// # Panics
    /// If `conf_state` is longer than 1 MiB.
    pub fn create(&self, meta: &SnapshotMeta) -> Result<SnapshotWriter, DiskError> {
        assert!(meta.conf_state.len() <= format::MAX_CONF_STATE, "conf_state is the owner's and small");
        let temporary = self.dir.join(format!("{:016x}{TMP}", meta.index));
        let target = self.dir.join(format!("{:016x}{EXTENSION}", meta.index));
        SnapshotWriter::begin(
            Arc::clone(&self.disk),
            self.dir.clone(),
            temporary,
            target,
            meta,
            self.pacer.clone(),
        )
    }

    /// Starts receiving the snapshot at `index` from another server.
    ///
    /// # Errors
    /// Fails if the file cannot be created.
    pub fn receive(&self, index: u64) -> Result<IncomingSnapshot, DiskError> {
        let number = self.received.fetch_add(1, Ordering::Relaxed);
        let temporary = self.dir.join(format!("{index:016x}.received-{number}{TMP}"));
        let target = self.dir.join(format!("{index:016x}{EXTENSION}"));
        IncomingSnapshot::begin(Arc::clone(&self.disk), self.dir.clone(), temporary, target)
    }

    /// Opens the file of the snapshot that `ticket` names, to send it unchanged; `None` if there is no such snapshot.
    ///
    /// # Errors
    /// Fails if the file is unreadable, or its header or footer is corrupt.
    pub fn open_file(&self, ticket: &SnapshotTicket) -> Result<Option<SnapshotFile>, SnapshotError> {
        let file = self.open_file_at(ticket.index)?;
        Ok(file.filter(|file| file.info().ticket() == *ticket))
    }

    /// Opens the file of the snapshot at `index`, to send it unchanged; `None` if there is none.
    ///
    /// # Errors
    /// Fails if the file is unreadable, or its header or footer is corrupt.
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
    /// Fails if the directory cannot be listed. Errors of individual files are returned in the list.
    pub fn list(&self) -> Result<Vec<Result<SnapshotInfo, SnapshotError>>, DiskError> {
        let paths = files(&*self.disk, &self.dir)?;
        Ok(paths.iter().map(|path| SnapshotReader::open(&*self.disk, path).map(|r| r.info())).collect())
    }

    /// Finds the newest snapshot that passes full verification.
    ///
    /// # Errors
    /// Fails if the directory cannot be listed.
    pub fn newest(&self) -> Result<Newest, DiskError> {
        self.load_newest(&mut |_| Ok(()))
    }

    /// Like [`newest`](Self::newest), but lets `load` read each candidate. The rest of the file is verified afterwards.
    pub(crate) fn load_newest(
        &self,
        load: &mut dyn FnMut(&mut SnapshotReader) -> Result<(), SnapshotError>,
    ) -> Result<Newest, DiskError> {
        let mut unusable = Vec::new();
        for path in files(&*self.disk, &self.dir)? {
            let load = |mut reader| load(&mut reader).and_then(|()| reader.verify());
            match SnapshotReader::open(&*self.disk, &path).and_then(load) {
                Ok(info) => return Ok(Newest { usable: Some(info), unusable }),
                Err(e) => unusable.push(e),
            }
        }
        Ok(Newest { usable: None, unusable })
    }

    /// Opens one of the snapshots for reading.
    ///
    /// # Errors
    /// Fails if the file is missing or corrupt.
    pub fn read(&self, info: &SnapshotInfo) -> Result<SnapshotReader, SnapshotError> {
        SnapshotReader::open(&*self.disk, &info.path)
    }

    /// Returns the index up to which the log may be purged, such that each of the newest `keep` (at least two)
    /// snapshots remains usable for recovery if the newer ones are corrupt. Returns `None` if there are fewer than two
    /// snapshots, in which case the whole log must be kept.
    ///
    /// # Errors
    /// Fails if the directory cannot be read.
    pub fn log_purge_limit(&self, keep: usize) -> Result<Option<u64>, DiskError> {
        let paths = files(&*self.disk, &self.dir)?;
        let readable = paths.iter().filter_map(|path| SnapshotReader::open(&*self.disk, path).ok());
        let indexes: Vec<u64> = readable.take(keep.max(2)).map(|reader| reader.meta().index).collect();
        Ok(indexes.last().copied().filter(|_| indexes.len() >= 2))
    }

    /// Removes all but the newest `keep` (at least one) snapshots, and any corrupt files older than those. Returns the
    /// index of the oldest snapshot kept. For the log, see [`log_purge_limit`](Self::log_purge_limit).
    ///
    /// # Errors
    /// Fails if the directory cannot be read or written.
    pub fn purge(&self, keep: usize) -> Result<Option<u64>, DiskError> {
        let (kept, older) = self.split(keep)?;
        self.remove(&older)?;
        Ok(kept.last().copied())
    }

    /// Removes the oldest snapshots until the disk has `bytes` free, but keeps the newest `keep` (at least one).
    /// Returns the removed files, oldest first.
    ///
    /// # Errors
    /// Fails if the directory cannot be read or written.
    pub fn purge_until_free(&self, bytes: u64, keep: usize) -> Result<Vec<PathBuf>, DiskError> {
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
    /// Fails if the file system does not report free space.
    pub fn free_bytes(&self) -> Result<u64, DiskError> {
        self.disk.free_bytes(&self.dir).on("examine", &self.dir)
    }

    /// Total size of the finished snapshots, and of those that are being written or received.
    ///
    /// # Errors
    /// Fails if the directory cannot be listed.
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
