//! Interference during disk I/O: another thread runs, or an operation fails.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Barrier, Mutex, mpsc};
use std::thread::JoinHandle;
use std::time::Instant;

use ostler_storage::{
    AppendError, Batch, Disk, DiskFile, DiskLock, Entry, ExpectIdentity, Fault, Identity, LockError, Log,
    LogOptions, OpenMode, Origin, SimDisk, SnapshotMeta, SnapshotStore, WriteFailureKind,
};

const ME: Identity = Identity { cluster_id: 0xc1, node_id: 0x01 };
const DIR: &str = "/data";

#[test]
fn without_allocation_an_append_waits_for_the_segment_that_the_thread_is_making() {
    let meeting = Arc::new(Barrier::new(2));
    let of_thread = Arc::clone(&meeting);
    let mut log = log_with(move |op| {
        if op == Op::Create {
            of_thread.wait();
            of_thread.wait();
        }
        without_allocation(op)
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
fn an_append_takes_one_sync_while_the_next_segment_is_not_ready() {
    let mut late = LateSpare::new(1);
    for index in 2..=6 {
        let syncs = late.syncs.load(Relaxed);
        late.log.append(&[synced(index)]).unwrap();
        assert_eq!((late.syncs.load(Relaxed) - syncs, late.log.segments()), (1, 1), "{index}");
    }
    // The segment has reached four times its size, so this append begins the next, ready or not.
    late.release.take();
    late.log.append(&[synced(7)]).unwrap();
    assert_eq!(late.log.segments(), 2);
    assert_eq!(late.log.reader(1).read(7, usize::MAX).unwrap().len(), 7);
    assert_eq!(late.entries_after_power_cut(1), 7);
}

#[test]
fn a_crash_while_a_segment_is_extended_keeps_the_acknowledged_entries() {
    // Three appends, each of which allocates, writes and syncs.
    for (seed, at) in (0..40).flat_map(|seed| (0..9).map(move |at| (seed, at))) {
        let mut late = LateSpare::new(seed);
        late.disk.fail_at(at, Fault::Crash);
        let acknowledged = 1 + at / 3;
        (2..=acknowledged).for_each(|index| late.log.append(&[synced(index)]).unwrap());
        // After a failed allocation, the append waits for the thread.
        if at % 3 == 0 {
            late.release.take();
        }
        late.log.append(&[synced(acknowledged + 1)]).unwrap_err();
        let found = late.entries_after_power_cut(seed);
        assert!((acknowledged..=acknowledged + 1).contains(&found), "seed {seed}, operation {at}");
    }
}

#[test]
fn a_failed_append_to_an_extended_segment_is_cleared() {
    for (seed, index) in (0..20).flat_map(|seed| [(seed, 2), (seed, 3)]) {
        let mut late = LateSpare::new(seed);
        (2..index).for_each(|index| late.log.append(&[synced(index)]).unwrap());
        late.disk.fail_at(1, Fault::Enospc);
        let failed = late.log.append(&[synced(index), synced(index + 1), synced(index + 2)]);
        assert!(matches!(failed, Err(AppendError::Full(_))));
        late.log.append(&[synced(index)]).unwrap();
        assert_eq!(late.entries_after_power_cut(seed), index, "seed {seed}");
    }
}

#[test]
fn a_segment_is_not_extended_into_space_that_is_reserved() {
    let mut late = LateSpare::new(1);
    let release = Mutex::new(late.release.take());
    late.disk.set_capacity(Some(late.disk.used() + 2 * 4096));
    // There is space for the next segment, but not for an extension too. The thread proceeds once the log has asked.
    late.log.segment_allocator().leave_free(move |free| {
        release.lock().unwrap().take();
        free >= 4096
    });
    late.log.append(&[synced(2)]).unwrap();
    assert_eq!((late.log.segments(), late.log.file_bytes()), (2, 2 * 4096));
    assert_eq!(late.entries_after_power_cut(1), 2);
}

#[test]
fn large_appends_need_no_support_for_allocating_files() {
    let (disk, options) = (disk(), LogOptions::with_segment_bytes(1 << 20));
    let open = || {
        let disk = Arc::new(Hooked { inner: disk.clone(), hook: Arc::new(without_allocation) });
        crate::open_log(disk, Path::new(DIR), ExpectIdentity::OrCreate(ME), options, 1).unwrap()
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
    let refusals = Mutex::new(refusals);
    let mut log = log_with(move |op| match op {
        Op::Write => refusals.lock().unwrap().try_recv().map_or(Ok(()), |kind| Err(kind.into())),
        _ => Ok(()),
    });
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

#[test]
fn a_reader_makes_large_reads_for_a_backlog_and_small_ones_at_the_end_of_the_log() {
    let (record, reads) = mpsc::channel();
    let hook = Arc::new(move |op| {
        if let Op::Read { bytes } = op {
            record.send(bytes).unwrap();
        }
        Ok(())
    });
    let (disk, options) = (Arc::new(Hooked { inner: disk(), hook }), LogOptions::with_segment_bytes(8 << 20));
    let (mut log, _) =
        crate::open_log(disk, Path::new(DIR), ExpectIdentity::OrCreate(ME), options, 1).unwrap();
    log.append(&(1..=2_000).map(synced).collect::<Vec<_>>()).unwrap();
    let mut reader = log.reader(1);
    let mut reads_up_to = |index| {
        reads.try_iter().for_each(drop);
        assert_eq!(reader.read(index, usize::MAX).unwrap().last().unwrap().index, index);
        reads.try_iter().collect::<Vec<usize>>()
    };
    let backlog = reads_up_to(2_000);
    assert!(backlog.len() < 20 && backlog.iter().max() == Some(&(1 << 20)), "{backlog:?}");
    log.append(&[synced(2_001)]).unwrap();
    assert_eq!(reads_up_to(2_001).iter().max(), Some(&(16 << 10)));
}

fn disk() -> SimDisk {
    let disk = SimDisk::new(1);
    disk.create_dir_all(Path::new(DIR)).unwrap();
    disk
}

fn without_allocation(op: Op) -> io::Result<()> {
    if op == Op::Allocate { Err(ErrorKind::Unsupported.into()) } else { Ok(()) }
}

/// A log with one entry, whose thread is held up at the start of the second segment.
struct LateSpare {
    disk: SimDisk,
    log: Log,
    /// Syncs of files and directories.
    syncs: Arc<AtomicU64>,
    /// Dropping this lets the thread proceed.
    release: Option<mpsc::Sender<()>>,
    thread: JoinHandle<()>,
}

impl LateSpare {
    fn new(seed: u64) -> LateSpare {
        let ((arrive, arrived), (release, released)) = (mpsc::channel(), mpsc::channel());
        let (disk, syncs) = (SimDisk::new(seed), Arc::new(AtomicU64::new(0)));
        disk.create_dir_all(Path::new(DIR)).unwrap();
        let (counted, released) = (Arc::clone(&syncs), Mutex::new(released));
        let mut log = log_on(disk.clone(), move |op| {
            match op {
                Op::Create if arrive.send(()).is_ok() => _ = released.lock().unwrap().recv(),
                Op::Sync | Op::SyncDir => _ = counted.fetch_add(1, Relaxed),
                _ => {}
            }
            Ok(())
        });
        log.append(&[synced(1)]).unwrap();
        let maker = log.segment_allocator();
        let thread = std::thread::spawn(move || maker.run(|_| {}));
        arrived.recv().unwrap();
        LateSpare { disk, log, syncs, release: Some(release), thread }
    }

    fn entries_after_power_cut(self, seed: u64) -> u64 {
        let LateSpare { disk, log, release, thread, .. } = self;
        drop((log, release));
        thread.join().unwrap();
        disk.power_cut(seed);
        let options = LogOptions::with_segment_bytes(4096);
        let (_, found) =
            crate::open_log(Arc::new(disk), Path::new(DIR), ExpectIdentity::Exactly(ME), options, 1).unwrap();
        assert!(found.entries.iter().all(|entry| *entry == synced(entry.index).entries[0]));
        found.entries.len() as u64
    }
}

fn log_with(hook: impl Fn(Op) -> io::Result<()> + Send + Sync + 'static) -> Log {
    log_on(disk(), hook)
}

/// A log whose first segment was made without the hook.
fn log_on(disk: SimDisk, hook: impl Fn(Op) -> io::Result<()> + Send + Sync + 'static) -> Log {
    let open = |disk: Arc<dyn Disk>| {
        let options = LogOptions::with_segment_bytes(4096);
        crate::open_log(disk, Path::new(DIR), ExpectIdentity::OrCreate(ME), options, 1).unwrap().0
    };
    open(Arc::new(disk.clone()));
    open(Arc::new(Hooked { inner: disk, hook: Arc::new(hook) }))
}

fn most_of_a_segment(index: u64) -> Batch {
    Batch { entries: vec![Entry { term: 1, index, kind: 0, data: vec![1; 3000].into() }], ..Batch::default() }
}

fn synced(index: u64) -> Batch {
    Batch { must_sync: true, ..most_of_a_segment(index) }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Op {
    Create,
    Read { bytes: usize },
    Write,
    Allocate,
    Sync,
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
        (self.hook)(Op::Read { bytes: buf.len() })?;
        self.inner.read_at(buf, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        (self.hook)(Op::Sync)?;
        self.inner.sync_data()
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        (self.hook)(Op::Allocate)?;
        self.inner.allocate(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.inner.set_len(len)
    }
}
