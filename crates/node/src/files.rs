//! Small text files in the data directories. Writes are atomic.

use std::io;
use std::path::{Path, PathBuf};

use ostler_storage::{Disk, DiskError, OpenMode};

/// Read limit. Ostler's own files are never longer, so further bytes are ignored.
const MAX_FILE_BYTES: usize = 64 << 10;

/// Reads a file. Returns `None` if it does not exist.
pub(crate) fn read(disk: &dyn Disk, path: &Path) -> Result<Option<String>, DiskError> {
    let file = match disk.open(path, OpenMode::Read) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file.map_err(disk_error("open", path))?,
    };
    let (mut bytes, mut length) = (vec![0; MAX_FILE_BYTES], 0);
    while length < MAX_FILE_BYTES {
        match file.read_at(&mut bytes[length..], length as u64).map_err(disk_error("read", path))? {
            0 => break,
            read => length += read,
        }
    }
    Ok(Some(String::from_utf8_lossy(&bytes[..length]).into_owned()))
}

/// Writes a file atomically and durably, replacing any existing file.
pub(crate) fn write(disk: &dyn Disk, path: &Path, text: &str) -> Result<(), DiskError> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    let temporary = PathBuf::from(temporary);
    let written = || {
        match disk.remove(&temporary) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let file = disk.open(&temporary, OpenMode::CreateNew)?;
        file.write_all_at(text.as_bytes(), 0)?;
        file.sync_data()?;
        disk.rename(&temporary, path)
    };
    written().map_err(disk_error("write", path))?;
    sync_parent(disk, path)
}

/// Removes a file durably, if it exists.
pub(crate) fn remove(disk: &dyn Disk, path: &Path) -> Result<(), DiskError> {
    match disk.remove(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(disk_error("remove", path)(error)),
        Ok(()) => sync_parent(disk, path),
    }
}

/// Removes a directory recursively, if it exists.
pub(crate) fn remove_dir_all(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    match disk.remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(disk_error("remove", dir)(error)),
        _ => Ok(()),
    }
}

/// Lists the names in a directory. A missing directory counts as empty.
pub(crate) fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<String>, DiskError> {
    match disk.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        names => names.map_err(disk_error("list", dir)),
    }
}

/// Syncs the parent directory, which makes the directory entry of `path` durable.
pub(crate) fn sync_parent(disk: &dyn Disk, path: &Path) -> Result<(), DiskError> {
    let dir = path.parent().unwrap_or(path);
    disk.sync_dir(dir).map_err(disk_error("sync", dir))
}

/// Returns a function that adds the operation and the path to an I/O error.
pub(crate) fn disk_error<'p>(
    op: &'static str,
    path: &'p Path,
) -> impl FnOnce(io::Error) -> DiskError + use<'p> {
    move |source| DiskError { op, path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use ostler_storage::{Fault, SimDisk};

    use super::*;

    /// A disk with the file `/d/f`.
    fn disk_with(text: &str) -> (SimDisk, &'static Path) {
        let (disk, path) = (SimDisk::new(1), Path::new("/d/f"));
        disk.create_dir_all(Path::new("/d")).unwrap();
        write(&disk, path, text).unwrap();
        (disk, path)
    }

    #[test]
    fn writes_and_removals_survive_a_power_cut() {
        for seed in 0..16 {
            let (disk, path) = disk_with("old");
            write(&disk, path, "new").unwrap();
            disk.power_cut(seed);
            assert_eq!(read(&disk, path).unwrap().as_deref(), Some("new"));
            remove(&disk, path).unwrap();
            disk.power_cut(seed);
            assert_eq!(read(&disk, path).unwrap(), None);
        }
    }

    #[test]
    fn io_error_is_not_treated_as_not_found() {
        let (disk, path) = disk_with("text");
        let (dir, missing) = (Path::new("/d"), Path::new("/missing"));
        assert_eq!(list(&disk, missing).unwrap(), [""; 0]);
        remove(&disk, missing).unwrap();
        remove_dir_all(&disk, missing).unwrap();

        disk.fail_at(0, Fault::Crash);
        assert!(disk.sync_dir(dir).is_err());
        assert!(read(&disk, path).is_err());
        assert!(list(&disk, dir).is_err());
        assert!(remove(&disk, path).is_err());
        assert!(remove_dir_all(&disk, dir).is_err());
    }

    #[test]
    fn leftover_temporary_file_is_replaced_unless_removal_fails() {
        let (disk, path) = disk_with("old");
        write(&disk, Path::new("/d/f.tmp"), "left").unwrap();
        write(&disk, path, "new").unwrap();
        assert_eq!(list(&disk, Path::new("/d")).unwrap(), ["f"]);

        write(&disk, Path::new("/d/f.tmp"), "left").unwrap();
        disk.fail_at(0, Fault::Eio);
        let error = write(&disk, path, "newer").unwrap_err();
        assert_ne!(error.source.kind(), io::ErrorKind::AlreadyExists, "the first error is the cause");
        assert_eq!(read(&disk, path).unwrap().as_deref(), Some("new"));
    }

    #[test]
    fn long_file_is_read_up_to_the_limit() {
        let (disk, path) = disk_with(&"x".repeat(100_000));
        assert_eq!(read(&disk, path).unwrap().unwrap().len(), 65_536);
    }
}
