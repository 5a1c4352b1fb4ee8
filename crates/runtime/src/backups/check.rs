//! Verifies a snapshot in the backup store by reading it back and restoring it as a server would.

use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use ostler_backup::SavedSnapshot;
use ostler_backup::backend::StorageBackend;
use ostler_datadir::recovery;
use ostler_node::DataError;
use ostler_storage::{Disk, DiskFile, DiskLock, LockError, OpenMode, SnapshotReader};
use parking_lot::Mutex;

/// The extent to which a snapshot was verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CheckLevel {
    /// The whole snapshot was restored.
    Restored,
    /// Only the checksums were verified, because there was no memory for a second tree.
    Read,
}

/// Reads a snapshot of this cluster back from the store, `read_bytes` at a time. `memory` is asked before each step of the restore.
pub(super) fn check(
    place: &Arc<dyn StorageBackend>,
    (snapshot, cluster_id): (&SavedSnapshot, u64),
    read_bytes: usize,
    memory: impl Fn(u64) -> bool + Sync,
) -> Result<CheckLevel, DataError> {
    let name = snapshot.name();
    let disk = StoredDisk { place: place.clone(), bytes: snapshot.bytes, read_bytes: read_bytes as u64 };
    let open = || SnapshotReader::open(&disk, Path::new(&name));
    let reader = open()?;
    let info = reader.info();
    if info.meta.index != snapshot.index || info.meta.identity.cluster_id != cluster_id {
        return Err(DataError::Inconsistent(format!("the contents of {name} do not match its name")));
    }
    match recovery::restore(reader, &info, &memory) {
        Err(DataError::NoMemory { .. }) => Ok(open()?.verify().map(|_| CheckLevel::Read)?),
        restored => restored.map(|_| CheckLevel::Restored),
    }
}

/// Presents one file of a store as a read-only `Disk`, for the snapshot reader.
struct StoredDisk {
    place: Arc<dyn StorageBackend>,
    bytes: u64,
    read_bytes: u64,
}

struct StoredFile {
    place: Arc<dyn StorageBackend>,
    name: String,
    bytes: u64,
    read_bytes: u64,
    /// Offset and contents of the last range read.
    read: Mutex<(u64, Bytes)>,
}

impl DiskFile for StoredFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut read = self.read.lock();
        let (from, bytes) = &*read;
        if !(*from..from + bytes.len() as u64).contains(&offset) {
            let range = offset.min(self.bytes)..self.bytes.min(offset.saturating_add(self.read_bytes));
            *read = (offset, self.place.read(&self.name, range).map_err(io::Error::other)?);
        }
        let (from, bytes) = &*read;
        let rest = &bytes[(offset - from) as usize..];
        let length = rest.len().min(buf.len());
        buf[..length].copy_from_slice(&rest[..length]);
        Ok(length)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.bytes)
    }

    fn write_all_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }
}

impl Disk for StoredDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        if mode != OpenMode::Read {
            return Err(io::ErrorKind::ReadOnlyFilesystem.into());
        }
        let name = path.to_string_lossy().into_owned();
        let read = Mutex::new((0, Bytes::new()));
        Ok(Box::new(StoredFile {
            place: self.place.clone(),
            name,
            bytes: self.bytes,
            read_bytes: self.read_bytes,
            read,
        }))
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn remove(&self, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn remove_dir_all(&self, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn list(&self, _: &Path) -> io::Result<Vec<String>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn free_bytes(&self, _: &Path) -> io::Result<u64> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn create_dir_all(&self, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn lock(&self, _: &Path, _: &str) -> Result<Box<dyn DiskLock>, LockError> {
        Err(LockError::Io(io::ErrorKind::Unsupported.into()))
    }

    fn lock_holder(&self, _: &Path) -> io::Result<Option<String>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(test)]
mod tests {
    use ostler_backup::directory::Directory;
    use ostler_config::{Overrides, standalone_default};
    use ostler_tree::State;
    use ostler_types::{LogIndex, Term};

    use super::*;

    #[test]
    fn a_corrupt_or_wrong_copy_fails_verification() {
        let root = tempfile::tempdir().unwrap();
        let overrides = Overrides { data_dir: Some(root.path().join("data")), ..Overrides::default() };
        let config = standalone_default(&overrides).unwrap().config.data;
        let data_dir = recovery::open(&config).unwrap();
        let identity = recovery::new_identity();
        let mut state = State::with_index_seed(7);
        state.begin_entry(Term(1), LogIndex(5), 0);
        recovery::write_founding(&data_dir, identity, &mut state, &config).unwrap();
        let bytes = std::fs::read(data_dir.snapshot_dir().join(format!("{:016x}.snap", 5))).unwrap();

        let place: Arc<dyn StorageBackend> = Arc::new(Directory::new(&root.path().join("store")));
        let saved = SavedSnapshot {
            cluster_id: identity.cluster_id,
            index: 5,
            created_ms: 0,
            bytes: bytes.len() as u64,
            is_checked: false,
        };
        let checked = |saved: &SavedSnapshot, bytes: &[u8], may_restore: bool| {
            place.write(&saved.name(), &mut &*bytes).unwrap();
            check(&place, (saved, saved.cluster_id), 100, |_| may_restore)
        };
        assert_eq!(checked(&saved, &bytes, true).unwrap(), CheckLevel::Restored);
        assert_eq!(checked(&saved, &bytes, false).unwrap(), CheckLevel::Read);
        let mut altered = bytes.clone();
        altered[bytes.len() / 2] ^= 1;
        for may_restore in [true, false] {
            assert!(checked(&saved, &altered, may_restore).is_err());
            assert!(checked(&saved, &bytes[..bytes.len() - 1], may_restore).is_err());
        }
        let another = SavedSnapshot { index: 6, ..saved };
        assert!(checked(&another, &bytes, true).unwrap_err().to_string().contains("do not match its name"));
    }
}
