//! Another thread or process changes files between the time of check and the time of use.

use std::io;
use std::path::Path;
use std::sync::Arc;

use ostler_storage::{
    Batch, DataDir, Disk, DiskFile, DiskLock, Entry, ExpectIdentity, Identity, LockError, LogOptions,
    OpenMode, Origin, RecoveredData, SimDisk, SnapshotMeta, SnapshotStore, check,
};

const ME: Identity = Identity { cluster_id: 0xc1, node_id: 0x01 };
const DATA: &str = "/data";

fn server(disk: &SimDisk) -> RecoveredData {
    let data_dir = DataDir::open(Arc::new(disk.clone()), Path::new(DATA), Path::new(DATA)).unwrap();
    data_dir.recover(ExpectIdentity::OrCreate(ME), LogOptions::with_segment_bytes(68 << 10)).unwrap()
}

#[test]
fn a_segment_may_grow_or_shrink_while_it_is_checked() {
    let long = SimDisk::new(1);
    let mut log = server(&long).log;
    let short = long.fork();
    let entry = Entry { term: 1, index: 1, kind: 0, data: vec![1; 100 << 10].into() };
    log.append(&[Batch { entries: vec![entry], ..Batch::default() }]).unwrap();
    for (before, now) in [(&short, &long), (&long, &short)] {
        let report =
            check(&Stale { before: before.fork(), now: now.fork() }, Path::new(DATA), Path::new(DATA));
        assert!(report.is_good(), "{report}");
        assert_eq!(report.log.unwrap().last_index, 0);
    }
}

#[test]
fn a_segment_that_is_cut_short_while_it_is_checked_is_not_filled_up_with_zeros() {
    let now = SimDisk::new(1);
    server(&now);
    let before = now.fork();
    now.damage(Path::new("/data/ostler/0000000000000001.wal"), |bytes| bytes.truncate(4096));
    let report = check(&Stale { before, now }, Path::new(DATA), Path::new(DATA));
    assert!(report.problems.concat().contains("but the file has 4096"), "{report}");
}

#[test]
fn two_threads_may_purge_the_same_snapshots() {
    let now = SimDisk::new(1);
    let first = server(&now).snapshots;
    for index in [10, 20] {
        let origin = Origin::Local;
        let meta =
            SnapshotMeta { identity: ME, index, term: 1, zxid: 0, conf_state: vec![], created_ms: 0, origin };
        first.create(&meta).unwrap().finish(0, 0).unwrap();
    }
    let late = Stale { before: now.fork(), now };
    let second = SnapshotStore::open(Arc::new(late), Path::new("/data/ostler")).unwrap();
    assert_eq!(first.purge(1).unwrap(), Some(20));
    assert_eq!(second.purge(1).unwrap(), Some(20));
}

/// A disk or file that reports stale names and lengths.
struct Stale<T> {
    before: T,
    now: T,
}

impl Disk for Stale<SimDisk> {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(Stale { before: self.before.open(path, mode)?, now: self.now.open(path, mode)? }))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.before.list(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.now.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.now.remove(path)
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.now.remove_dir_all(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.now.sync_dir(dir)
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.now.free_bytes(dir)
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.now.create_dir_all(dir)
    }

    fn lock(&self, path: &Path, note: &str) -> Result<Box<dyn DiskLock>, LockError> {
        self.now.lock(path, note)
    }

    fn lock_holder(&self, path: &Path) -> io::Result<Option<String>> {
        self.now.lock_holder(path)
    }
}

impl DiskFile for Stale<Box<dyn DiskFile>> {
    fn len(&self) -> io::Result<u64> {
        self.before.len()
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.now.read_at(buf, offset)
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.now.write_all_at(buf, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.now.sync_data()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.now.set_len(len)
    }
}
