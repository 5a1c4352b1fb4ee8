//! Advisory locks on files and directories.
//!
//! ZooKeeper takes no locks, so it also runs on file systems that have none: NFS without a lock daemon (`ENOLCK`), or Lustre
//! without the option `flock` (`ENOSYS`). `fcntl` locks fail there too. The fallback is an abstract Unix socket that is named
//! after the inode. The kernel releases it like a lock, but it excludes only the processes of one network namespace on Linux.

use std::fs::{File, TryLockError};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;

/// An exclusive lock. It is released when its last [descriptor](AsFd) is closed.
#[derive(Debug)]
pub struct FileLock {
    /// Also keeps the inode, which names the socket, from being reused.
    file: File,
    socket: Option<UnixDatagram>,
    /// The error of `flock`, if the file system has no locks.
    unsupported: Option<io::Error>,
}

impl FileLock {
    /// Locks `file`, or returns it if the lock is held.
    pub fn try_new(file: File) -> Result<FileLock, File> {
        let locked = file.try_lock();
        FileLock::after_flock(file, locked)
    }

    /// Tests the lock. This may make a concurrent [`try_new`](Self::try_new) fail, but not another test.
    pub fn is_held(file: &File) -> bool {
        match file.try_lock_shared() {
            Ok(()) => {
                // Closing the file releases it in any case.
                let _ = file.unlock();
                false
            }
            Err(TryLockError::WouldBlock) => true,
            Err(TryLockError::Error(_)) => is_socket_bound(file),
        }
    }

    pub fn file(&self) -> &File {
        &self.file
    }

    /// Describes the risk if the file system has not granted the lock on `path`.
    pub fn warning(&self, path: &Path) -> Option<String> {
        let others =
            if self.socket.is_some() { "on another host or in another container" } else { "of Ostler" };
        self.unsupported.as_ref().map(|error| {
            format!(
                "the file system cannot lock {}: {error}. A second process {others} that uses this directory is not \
                 detected, and would corrupt the data. Use a local file system, or enable locks: run rpc.statd for NFS \
                 version 3, or mount Lustre with `flock`",
                path.display()
            )
        })
    }

    fn after_flock(file: File, locked: Result<(), TryLockError>) -> Result<FileLock, File> {
        match locked {
            Ok(()) => Ok(FileLock { file, socket: None, unsupported: None }),
            Err(TryLockError::WouldBlock) => Err(file),
            Err(TryLockError::Error(error)) => {
                match socket_address(&file).and_then(|address| UnixDatagram::bind_addr(&address)) {
                    Err(error) if error.kind() == io::ErrorKind::AddrInUse => Err(file),
                    socket => Ok(FileLock { file, socket: socket.ok(), unsupported: Some(error) }),
                }
            }
        }
    }
}

/// A child process that inherits this descriptor holds the lock too.
impl AsFd for FileLock {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_ref().map_or_else(|| self.file.as_fd(), AsFd::as_fd)
    }
}

fn is_socket_bound(file: &File) -> bool {
    socket_address(file).and_then(|address| UnixDatagram::unbound()?.connect_addr(&address)).is_ok()
}

#[cfg(target_os = "linux")]
fn socket_address(file: &File) -> io::Result<SocketAddr> {
    use std::os::linux::net::SocketAddrExt as _;
    use std::os::unix::fs::MetadataExt as _;

    let metadata = file.metadata()?;
    SocketAddr::from_abstract_name(format!("ostler-lock-{:x}-{:x}", metadata.dev(), metadata.ino()))
}

#[cfg(not(target_os = "linux"))]
fn socket_address(_: &File) -> io::Result<SocketAddr> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    fn without_locks(path: &Path) -> Result<FileLock, File> {
        FileLock::after_flock(
            File::open(path).unwrap(),
            Err(TryLockError::Error(rustix::io::Errno::NOLCK.into())),
        )
    }

    #[test]
    fn a_file_system_without_locks_still_excludes_local_processes() {
        let [one, other] = [(); 2].map(|()| tempfile::NamedTempFile::new().unwrap());
        let lock = without_locks(one.path()).unwrap();
        let warning = lock.warning(one.path()).unwrap();
        assert!(warning.contains("os error 37") && warning.contains("another host"), "{warning}");
        assert!(without_locks(one.path()).is_err() && without_locks(other.path()).is_ok());

        let inherited = lock.as_fd().try_clone_to_owned().unwrap();
        drop(lock);
        assert!(is_socket_bound(one.as_file()));
        drop(inherited);
        assert!(!is_socket_bound(one.as_file()) && without_locks(one.path()).is_ok());
    }

    #[test]
    fn a_granted_lock_has_no_warning_and_a_test_does_not_hold_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(!FileLock::is_held(file.as_file()));
        let lock = FileLock::try_new(file.reopen().unwrap()).unwrap();
        assert_eq!(lock.warning(file.path()), None);
        assert!(FileLock::is_held(file.as_file()) && FileLock::try_new(file.reopen().unwrap()).is_err());
    }
}
