//! Interference during disk I/O: another thread runs, or an operation fails.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::{Arc, Barrier, mpsc};
use std::time::Instant;

use ostler_storage::{
    Batch, Disk, DiskFile, DiskLock, Entry, ExpectIdentity, Identity, LockError, Log, LogOptions, OpenMode,
    Origin, SimDisk, SnapshotMeta, SnapshotStore, WriteFailureKind,
};

const ME: Identity = Identity { cluster_id: 0xc1, node_id: 0x01 };
const DIR: &str = "/data";

#[test]
fn an_append_waits_for_the_segment_that_the_thread_is_making() {
    let meeting = Arc::new(Barrier::new(2));
    let of_thread = Arc::clone(&meeting);
    let mut log = log_with(move |op| {
        if op == Op::Create {
            of_thread.wait();
            of_thread.wait();
        }
        Ok(())
    });
    let maker = log.segment_allocator();
    let thread = std::thread::spawn(move || maker.run(|news| assert!(news.is_none(), "{news:?}")));
    for index in 1..=30 {
        log.append(&[most_of_a_segment(index)]).unwrap();
        meeting.wait();
        assert!(!log.segment_allocator().prepare().unwrap(), "the thread is at it");
        meeting.wait();
    }
    assert_eq!(log.segments(), 30);
    drop(log);
    thread.join().unwrap();
}

#[test]
fn large_appends_need_no_support_for_allocating_files() {
    let (disk, options) = (disk(), LogOptions::with_segment_bytes(1 << 20));
    let open = || {
        let disk = Arc::new(Hooked { inner: disk.clone(), hook: Arc::new(|_| Ok(())) });
        Log::open(disk, Path::new(DIR), ExpectIdentity::OrCreate(ME), options, 1).unwrap()
    };
    let entries: Vec<Entry> =
        (1..=12).map(|index| Entry { term: 1, index, kind: 0, data: vec![1; 400_000].into() }).collect();
    let (mut log, _) = open();
    for entry in &entries {
        log.append(&[Batch { entries: vec![entry.clone()], must_sync: true, ..Batch::default() }]).unwrap();
    }
    drop(log);
    assert!(open().1.entries == entries);
}

#[test]
fn the_thread_tries_a_full_disk_no_more_than_once_a_second() {
    let (attempt, attempts) = mpsc::channel();
    let mut log = log_with(move |op| {
        if op != Op::Create {
            return Ok(());
        }
        attempt.send(()).unwrap();
        Err(ErrorKind::StorageFull.into())
    });
    log.append(&[most_of_a_segment(1)]).unwrap();
    let (maker, began) = (log.segment_allocator(), Instant::now());
    let thread = std::thread::spawn(move || maker.run(|_| {}));
    let awaited = attempts.iter().take(2).count();
    drop(log);
    thread.join().unwrap();
    let count = (awaited + attempts.try_iter().count()) as u64;
    assert!(count <= 1 + began.elapsed().as_secs(), "{count} attempts in {:?}", began.elapsed());
}

#[test]
fn the_shortage_is_that_of_the_last_attempt() {
    let (refuse, refusals) = mpsc::channel::<ErrorKind>();
    let refusals = std::sync::Mutex::new(refusals);
    let mut log =
        log_with(move |_| refusals.lock().unwrap().try_recv().map_or(Ok(()), |kind| Err(kind.into())));
    for (kind, obstacle) in [
        (ErrorKind::StorageFull, WriteFailureKind::Full),
        (ErrorKind::QuotaExceeded, WriteFailureKind::Quota),
    ] {
        refuse.send(kind).unwrap();
        log.append(&[most_of_a_segment(1)]).unwrap_err();
        assert_eq!(log.shortage().unwrap().obstacle, obstacle);
    }
}

#[test]
fn a_snapshot_that_has_its_name_leaves_the_next_one_of_its_index_alone() {
    let origin = Origin::Local;
    let meta =
        SnapshotMeta { identity: ME, index: 5, term: 1, zxid: 0, conf_state: vec![], created_ms: 0, origin };
    let disk = disk();
    let other = SnapshotStore::open(Arc::new(disk.clone()), Path::new(DIR)).unwrap();
    let (same, (begin, begun)) = (meta.clone(), mpsc::channel());
    let hook = Arc::new(move |op| {
        if op == Op::SyncDir {
            begin.send(other.create(&same).unwrap()).unwrap();
        }
        Ok(())
    });
    let store = SnapshotStore::open(Arc::new(Hooked { inner: disk, hook }), Path::new(DIR)).unwrap();
    // Opening the store has synced the directory too.
    drop(begun.recv().unwrap());
    store.create(&meta).unwrap().finish(0, 1).unwrap();
    assert_eq!(begun.recv().unwrap().finish(0, 2).unwrap().digest, 2);
}

fn disk() -> SimDisk {
    let disk = SimDisk::new(1);
    disk.create_dir_all(Path::new(DIR)).unwrap();
    disk
}

/// A log whose first segment was made without the hook.
fn log_with(hook: impl Fn(Op) -> io::Result<()> + Send + Sync + 'static) -> Log {
    let open = |disk: Arc<dyn Disk>| {
        let options = LogOptions::with_segment_bytes(4096);
        Log::open(disk, Path::new(DIR), ExpectIdentity::OrCreate(ME), options, 1).unwrap().0
    };
    let disk = disk();
    open(Arc::new(disk.clone()));
    open(Arc::new(Hooked { inner: disk, hook: Arc::new(hook) }))
}

fn most_of_a_segment(index: u64) -> Batch {
    Batch { entries: vec![Entry { term: 1, index, kind: 0, data: vec![1; 3000].into() }], ..Batch::default() }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Op {
    Create,
    Write,
    SyncDir,
}

/// A disk or a file that calls the hook before some operations, and fails if that does.
struct Hooked<T> {
    inner: T,
    hook: Arc<dyn Fn(Op) -> io::Result<()> + Send + Sync>,
}

impl Disk for Hooked<SimDisk> {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        if mode == OpenMode::CreateNew {
            (self.hook)(Op::Create)?;
        }
        Ok(Box::new(Hooked { inner: self.inner.open(path, mode)?, hook: Arc::clone(&self.hook) }))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        (self.hook)(Op::SyncDir)?;
        self.inner.sync_dir(dir)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.inner.list(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.inner.remove(path)
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.inner.remove_dir_all(dir)
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.inner.free_bytes(dir)
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.inner.create_dir_all(dir)
    }

    fn lock(&self, path: &Path, note: &str) -> Result<Box<dyn DiskLock>, LockError> {
        self.inner.lock(path, note)
    }

    fn lock_holder(&self, path: &Path) -> io::Result<Option<String>> {
        self.inner.lock_holder(path)
    }
}

impl DiskFile for Hooked<Box<dyn DiskFile>> {
    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        (self.hook)(Op::Write)?;
        self.inner.write_all_at(buf, offset)
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.inner.read_at(buf, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.inner.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.inner.set_len(len)
    }
}
