//! The file operations that Ostler's durability depends on, as a trait, and its implementation for the real file
//! system.
//!
//! All durable I/O goes through [`Disk`], so that the simulator and the tests can substitute a disk that tears,
//! reorders and loses unsynced writes (`SimDisk`). Callers may rely only on these guarantees:
//!
//! * bytes are durable after [`DiskFile::sync_data`] returned `Ok`, not before;
//! * a created, renamed or removed name is durable after [`Disk::sync_dir`] of its directory returned `Ok`, unless
//!   [`sync_directory`] has warned that the file system cannot do that;
//! * a power cut leaves each 512-byte sector either as it was before or after a write, never a mixture.
//!
//! After a failed sync it is unknown which bytes are durable, and a second sync may falsely succeed because the kernel
//! may have marked the pages clean. This crate never retries a sync.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;
use std::sync::Once;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::FileLock;

/// Access mode for [`Disk::open`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// An existing file, for reading only.
    Read,
    /// An existing file, for reading and writing.
    Write,
    /// A new file, for reading and writing; an error if the name exists.
    CreateNew,
}

/// A file system: either real ([`RealDisk`]) or simulated (`SimDisk`).
///
/// Paths are literal, without pattern expansion, and their parent directories must exist. Every method may block on the
/// device.
pub trait Disk: Send + Sync + 'static {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>>;
    /// Renames a file or directory within its parent directory. An existing target file is replaced. Durable after
    /// [`Disk::sync_dir`].
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file. Durable after [`Disk::sync_dir`].
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory recursively, but not atomically. Durable after [`Disk::sync_dir`] of its parent.
    fn remove_dir_all(&self, dir: &Path) -> io::Result<()>;
    /// The names of the files and directories in a directory, sorted. A directory that does not exist is [`io::ErrorKind::NotFound`].
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Makes the directory's entries durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Returns the free space available to files in the directory, in bytes.
    fn free_bytes(&self, dir: &Path) -> io::Result<u64>;
    /// Durably creates a directory and its missing parents. Restricts access to the owner and group, even if the
    /// directory already existed.
    fn create_dir_all(&self, dir: &Path) -> io::Result<()>;
    /// Takes an exclusive lock on `path`, creating the file if needed, and writes the human-readable `note` to it. The
    /// lock is released when the returned value is dropped or the process exits.
    fn lock(&self, path: &Path, note: &str) -> Result<Box<dyn DiskLock>, LockError>;
    /// The note of the current holder of the lock on `path`; `None` if there is no holder. Changes nothing.
    fn lock_holder(&self, path: &Path) -> io::Result<Option<String>>;
}

/// One open file. Positions are absolute, so a handle has no cursor and can be shared between threads.
pub trait DiskFile: Send + Sync {
    /// Reads up to `buf.len()` bytes at `offset`; 0 means end of file.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes all of `buf` at `offset`, extending the file if needed. After an error any part may be written.
    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()>;
    /// Like [`write_all_at`](Self::write_all_at), but preallocates bytes that small sequential writes will overwrite.
    fn prepare_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(buf, offset)
    }
    /// Extends the file with zeros to `len` bytes without writing them. Most file systems reserve their space. The first
    /// write to each block then changes the file's metadata, which makes its sync slower. May be
    /// [`io::ErrorKind::Unsupported`].
    fn allocate(&self, _len: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Advises the system that the first `len` bytes are durable and need not be cached.
    fn evict(&self, _len: u64) {}
    /// Makes the file's bytes and length durable (`fdatasync`).
    fn sync_data(&self) -> io::Result<()>;
    /// The file's length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// True if the file holds no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Truncates the file to `len` bytes, or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;
}

/// A held lock, released on drop.
pub trait DiskLock: Send + Sync {
    /// See [`FileLock::warning`].
    fn warning(&self) -> Option<&str> {
        None
    }
}

/// An error from [`Disk::lock`].
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Another process (or another server in this one) holds it.
    #[error("held by {holder}")]
    Held {
        /// The holder's note in the lock file, or "another process" if it is unreadable.
        holder: String,
    },
    /// The lock file could not be opened or written.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Reads from `offset` until `buf` is full or the file ends; returns how many bytes were read.
pub(crate) fn read_full(file: &dyn DiskFile, buf: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut done = 0;
    while done < buf.len() {
        match file.read_at(&mut buf[done..], offset + done as u64) {
            Ok(0) => break,
            Ok(n) => done += n,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    Ok(done)
}

/// The file system of this machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

/// See [`RealDisk::bytes_read`].
static BYTES_READ: AtomicU64 = AtomicU64::new(0);

impl RealDisk {
    /// Bytes that this process has read from files so far. They show the progress of a long read.
    pub fn bytes_read() -> u64 {
        BYTES_READ.load(Ordering::Relaxed)
    }
}

/// Number of attempts, [`LOCK_RETRY`] apart, before a lock counts as held. An exiting process or an `ostler check`
/// holds the lock only briefly.
const LOCK_TRIES: u32 = 10;
const LOCK_RETRY: Duration = Duration::from_millis(50);

/// Permission bits of users other than the owner and the group.
const OTHERS: u32 = 0o007;

/// Returns options for a file with client data, which other users must not read regardless of the umask. The umask
/// controls group access, because containers that run under arbitrary user ids share volumes through the group.
pub fn private_file() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.mode(0o666 & !OTHERS);
    options
}

struct RealLock {
    _lock: FileLock,
    warning: Option<String>,
}

impl DiskLock for RealLock {
    fn warning(&self) -> Option<&str> {
        self.warning.as_deref()
    }
}

impl Disk for RealDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        let mut options = private_file();
        options.read(true);
        match mode {
            OpenMode::Read => {}
            OpenMode::Write => {
                options.write(true);
            }
            OpenMode::CreateNew => {
                options.write(true).create_new(true);
            }
        }
        Ok(Box::new(options.open(path)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        fs::remove_dir_all(dir)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(dir)? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        names.sort();
        Ok(names)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        sync_directory(dir)
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        let found = rustix::fs::statvfs(dir)?;
        // Some FUSE file systems report zeros for everything.
        if found.f_blocks == 0 {
            return Err(io::ErrorKind::Unsupported.into());
        }
        // Space that is reserved for root does not count.
        Ok(found.f_bavail.saturating_mul(found.f_frsize))
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        let mut missing: Vec<&Path> =
            dir.ancestors().take_while(|d| !d.as_os_str().is_empty() && !d.exists()).collect();
        while let Some(next) = missing.pop() {
            match fs::create_dir(next) {
                Err(e) if e.kind() != io::ErrorKind::AlreadyExists => return Err(e),
                _ => {}
            }
            let parent = next.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
            self.sync_dir(parent)?;
        }
        if !dir.is_dir() {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        // This also protects the world-readable files of earlier releases. It fails for a directory of another owner and on
        // file systems without modes, where the server must still start.
        let mode = dir.metadata()?.permissions().mode();
        if mode & OTHERS != 0 {
            let _ = fs::set_permissions(dir, fs::Permissions::from_mode(mode & !OTHERS));
        }
        Ok(())
    }

    fn lock(&self, path: &Path, note: &str) -> Result<Box<dyn DiskLock>, LockError> {
        // Root may run a command on a directory in which the service's user could link the lock to any file.
        let mut options = private_file();
        options.custom_flags(rustix::fs::OFlags::NOFOLLOW.bits().cast_signed());
        let mut file = options.read(true).write(true).create(true).truncate(false).open(path)?;
        let mut tries = 0;
        let lock = loop {
            file = match FileLock::try_new(file) {
                Ok(lock) => break lock,
                Err(file) if tries < LOCK_TRIES => file,
                Err(mut file) => return Err(LockError::Held { holder: holder(&mut file) }),
            };
            tries += 1;
            std::thread::sleep(LOCK_RETRY);
        };
        lock.file().set_len(0)?;
        lock.file().write_all(note.as_bytes())?;
        let warning = lock.warning(path).inspect(|warning| tracing::warn!("{warning}"));
        Ok(Box::new(RealLock { _lock: lock, warning }))
    }

    fn lock_holder(&self, path: &Path) -> io::Result<Option<String>> {
        let mut file = match File::open(path) {
            Ok(file) => file,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(e),
        };
        Ok(FileLock::is_held(&file).then(|| holder(&mut file)))
    }
}

/// Makes the entries of a directory durable. On a file system that cannot, this succeeds and warns once per process,
/// because no other call would do better.
pub fn sync_directory(dir: &Path) -> io::Result<()> {
    static WARNING: Once = Once::new();
    match File::open(dir)?.sync_all() {
        // vboxsf and CIFS return EINVAL, and FUSE file systems ENOSYS or EOPNOTSUPP.
        Err(error) if matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported) => {
            WARNING.call_once(|| {
                tracing::warn!(
                    directory = %dir.display(),
                    %error,
                    "the file system cannot sync directories, so a crash of the machine may lose new files, and \
                     acknowledged writes in them; for durability, use a local file system such as ext4 or XFS"
                );
            });
            Ok(())
        }
        synced => synced,
    }
}

/// Reads the first line of a lock file. The length is limited because the content is untrusted.
fn holder(file: &mut File) -> String {
    let mut text = Vec::new();
    let read = file.take(200).read_to_end(&mut text);
    let line = String::from_utf8_lossy(&text).lines().next().unwrap_or_default().trim().to_owned();
    if read.is_err() || line.is_empty() { "another process".to_owned() } else { line }
}

/// Size of the writes that preallocate a file. Linux caches a file in folios as large as the writes that created it,
/// and each later write and sync iterates over all blocks of its folio. With 1 MiB folios, that takes a sixth of the
/// CPU time of a small durable write.
pub const PREALLOCATION_CHUNK: usize = 64 << 10;

impl DiskFile for File {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let read = FileExt::read_at(self, buf, offset)?;
        BYTES_READ.fetch_add(read as u64, Ordering::Relaxed);
        Ok(read)
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        FileExt::write_all_at(self, buf, offset)
    }

    fn prepare_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        let mut pieces = buf.chunks(PREALLOCATION_CHUNK).zip((offset..).step_by(PREALLOCATION_CHUNK));
        pieces.try_for_each(|(piece, at)| FileExt::write_all_at(self, piece, at))
    }

    #[cfg(target_os = "linux")]
    fn allocate(&self, len: u64) -> io::Result<()> {
        Ok(rustix::io::retry_on_intr(|| {
            rustix::fs::fallocate(self, rustix::fs::FallocateFlags::empty(), 0, len)
        })?)
    }

    #[cfg(target_os = "linux")]
    fn evict(&self, len: u64) {
        if let Some(len) = std::num::NonZeroU64::new(len) {
            // A failure affects only the cache.
            let _ = rustix::fs::fadvise(self, 0, Some(len), rustix::fs::Advice::DontNeed);
        }
    }

    fn sync_data(&self) -> io::Result<()> {
        File::sync_data(self)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        File::set_len(self, len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_lock_names_the_first_holder() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        let held = RealDisk.lock(&path, "ostler pid 42\n").unwrap();
        assert_eq!(RealDisk.lock_holder(&path).unwrap().as_deref(), Some("ostler pid 42"));
        let asked = std::time::Instant::now();
        match RealDisk.lock(&path, "second") {
            Err(LockError::Held { holder }) => assert_eq!(holder, "ostler pid 42"),
            other => panic!("the second lock must be refused, got {:?}", other.err()),
        }
        assert!(asked.elapsed() >= Duration::from_millis(500), "the holder may be just exiting");
        drop(held);
        assert_eq!(RealDisk.lock_holder(&path).unwrap(), None);
        let _held = RealDisk.lock(&path, "third").unwrap();
        assert_eq!(RealDisk.lock_holder(&path).unwrap().as_deref(), Some("third"));
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_lock_follows_no_symbolic_link() {
        let dir = tempfile::tempdir().unwrap();
        let [path, other] = ["lock", "other"].map(|name| dir.path().join(name));
        fs::write(&other, "kept").unwrap();
        std::os::unix::fs::symlink(&other, &path).unwrap();
        assert!(RealDisk.lock(&path, "note").is_err());
        assert_eq!(fs::read_to_string(other).unwrap(), "kept");
    }

    #[test]
    fn a_file_system_without_directory_sync_is_usable() {
        let proc = Path::new("/proc");
        assert_eq!(File::open(proc).unwrap().sync_all().unwrap_err().kind(), io::ErrorKind::InvalidInput);
        RealDisk.sync_dir(proc).unwrap();
        assert_eq!(RealDisk.sync_dir(&proc.join("none")).unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn directories_are_made_with_their_parents_and_files_are_positional() {
        let dir = tempfile::tempdir().unwrap();
        let deep = dir.path().join("a/b/c");
        RealDisk.create_dir_all(&deep).unwrap();
        RealDisk.create_dir_all(&deep).unwrap();
        let file = RealDisk.open(&deep.join("f"), OpenMode::CreateNew).unwrap();
        file.write_all_at(b"xyz", 4).unwrap();
        file.sync_data().unwrap();
        let mut buf = [1; 16];
        assert_eq!(read_full(&*file, &mut buf, 0).unwrap(), 7);
        assert_eq!(&buf[..7], b"\0\0\0\0xyz");
        assert!(RealDisk.open(&deep.join("f"), OpenMode::CreateNew).is_err());
        RealDisk.rename(&deep.join("f"), &deep.join("g")).unwrap();
        RealDisk.sync_dir(&deep).unwrap();
        assert_eq!(RealDisk.list(&deep).unwrap(), ["g"]);
        let f = dir.path().join("plain");
        fs::write(&f, b"").unwrap();
        assert!(RealDisk.create_dir_all(&f).is_err());
    }

    /// Returns one byte per read, and fails every other read with `EINTR`.
    struct InterruptedFile(AtomicU64);

    impl DiskFile for InterruptedFile {
        fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
            if self.0.fetch_add(1, Ordering::Relaxed).is_multiple_of(2) {
                return Err(io::ErrorKind::Interrupted.into());
            }
            [offset as u8].as_slice().read(buf)
        }

        fn write_all_at(&self, _: &[u8], _: u64) -> io::Result<()> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn sync_data(&self) -> io::Result<()> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn len(&self) -> io::Result<u64> {
            Ok(u64::MAX)
        }

        fn set_len(&self, _: u64) -> io::Result<()> {
            Err(io::ErrorKind::Unsupported.into())
        }
    }

    #[test]
    fn short_and_interrupted_reads_are_continued() {
        let mut buf = [0; 3];
        assert_eq!(read_full(&InterruptedFile(AtomicU64::new(0)), &mut buf, 5).unwrap(), 3);
        assert_eq!(buf, [5, 6, 7]);
    }
}
