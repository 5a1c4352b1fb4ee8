//! The real disk performs each operation and propagates every operating system error.
//!
//! This is a separate program, because it changes the current directory and counts the bytes that the process reads.

use std::io::ErrorKind;
use std::os::fd::OwnedFd;
use std::path::Path;

use ostler_storage::{Disk, DiskFile, OpenMode, RealDisk};

#[test]
fn files_are_cut_and_removed_and_their_reads_are_counted() {
    let dir = tempfile::tempdir().unwrap();
    let below = dir.path().join("below");
    RealDisk.create_dir_all(&below).unwrap();
    let [file, _] = ["a", "b"].map(|name| RealDisk.open(&below.join(name), OpenMode::CreateNew).unwrap());
    assert!(file.is_empty().unwrap());
    file.write_all_at(b"abcdef", 0).unwrap();
    file.set_len(4).unwrap();
    assert!(!file.is_empty().unwrap());
    // No other test of this program reads.
    let before = RealDisk::bytes_read();
    assert_eq!(file.read_at(&mut [0; 16], 0).unwrap(), 4);
    assert_eq!(RealDisk::bytes_read() - before, 4);
    RealDisk.remove(&below.join("a")).unwrap();
    assert_eq!(RealDisk.list(&below).unwrap(), ["b"]);
    RealDisk.remove_dir_all(&below).unwrap();
    assert!(!below.exists());
}

#[test]
fn directories_are_made_from_relative_paths() {
    let dir = tempfile::tempdir().unwrap();
    // The other tests of this program have absolute paths.
    let before = std::env::current_dir().unwrap();
    std::env::set_current_dir(dir.path()).unwrap();
    let made = ["data/ostler", "new/../log"].map(|path| RealDisk.create_dir_all(Path::new(path)).is_ok());
    std::env::set_current_dir(before).unwrap();
    assert_eq!(made, [true, true]);
    assert!(dir.path().join("data/ostler").is_dir() && dir.path().join("log").is_dir());
}

#[test]
fn errors_of_the_system_are_passed_on() {
    let dir = tempfile::tempdir().unwrap();
    let too_long = dir.path().join("x".repeat(300));
    assert_eq!(RealDisk.create_dir_all(&too_long).unwrap_err().kind(), ErrorKind::InvalidFilename);
    assert_eq!(RealDisk.lock_holder(&too_long).unwrap_err().kind(), ErrorKind::InvalidFilename);
    let missing = dir.path().join("missing");
    assert_eq!(RealDisk.sync_dir(&missing).unwrap_err().kind(), ErrorKind::NotFound);
    assert_eq!(RealDisk.free_bytes(&missing).unwrap_err().kind(), ErrorKind::NotFound);
    assert!(RealDisk.free_bytes(dir.path()).unwrap() >= 4096);
    // The system refuses to sync a pipe.
    let (_reader, writer) = std::io::pipe().unwrap();
    assert!(DiskFile::sync_data(&std::fs::File::from(OwnedFd::from(writer))).is_err());
}

#[test]
fn the_holder_of_a_lock_without_a_note_is_called_another_process() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("lock");
    let _held = RealDisk.lock(&path, "").unwrap();
    assert_eq!(RealDisk.lock_holder(&path).unwrap().as_deref(), Some("another process"));
}

#[test]
fn names_are_listed_in_order() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["d", "g", "a", "f", "c", "h", "b", "e"] {
        RealDisk.open(&dir.path().join(name), OpenMode::CreateNew).unwrap();
    }
    assert_eq!(RealDisk.list(dir.path()).unwrap().concat(), "abcdefgh");
}

/// A sync is not observable, so this test checks that the directory was opened, which happens only for the sync.
#[cfg(target_os = "linux")]
#[test]
fn the_parent_of_a_new_directory_is_opened_to_be_synced() {
    use rustix::fs::inotify::{self, CreateFlags, WatchFlags};

    let dir = tempfile::tempdir().unwrap();
    let events = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).unwrap();
    inotify::add_watch(&events, dir.path(), WatchFlags::OPEN).unwrap();
    RealDisk.create_dir_all(&dir.path().join("new")).unwrap();
    let mut buffer = [std::mem::MaybeUninit::uninit(); 512];
    let mut reader = inotify::Reader::new(&events, &mut buffer);
    assert_eq!(reader.next().unwrap().file_name(), None, "the parent itself");
}

#[test]
fn other_users_cannot_read_new_or_existing_data() {
    use std::os::unix::fs::PermissionsExt as _;

    use ostler_storage::{DataDir, Disk as _, OpenMode};

    let root = tempfile::tempdir().unwrap();
    let (data, log) = (root.path().join("data"), root.path().join("log"));
    let existing = log.join(ostler_storage::SUBDIRECTORY);
    std::fs::create_dir_all(&existing).unwrap();
    std::fs::set_permissions(&existing, std::fs::Permissions::from_mode(0o755)).unwrap();

    let dirs = DataDir::open(std::sync::Arc::new(RealDisk), &data, &log).unwrap();
    let file = dirs.log_dir().join("segment");
    RealDisk.open(&file, OpenMode::CreateNew).unwrap();

    let mode = |path: &std::path::Path| path.metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&existing), 0o750);
    assert_eq!([mode(dirs.snapshot_dir()) & 0o007, mode(&file) & 0o007], [0, 0]);
}
