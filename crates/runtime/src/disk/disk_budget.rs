//! Keeps the log from filling its disk.
//!
//! Only a snapshot lets the log shrink, and a snapshot needs disk space itself. Three rules prevent that deadlock:
//!
//! 1. A snapshot is due when the log after the newest one takes an eighth of the space that the log can use.
//! 2. When space is short, fallbacks are removed: old snapshots, and the log that only they or lagging followers need.
//! 3. The log takes no segment from the space that the next snapshot needs. Writes are refused instead.
//!
//! The next snapshot is estimated as the newest one plus the log after it. The log writer applies the rules in
//! [`DiskBudget::review`]; the core reports snapshots and asks whether one is due.

use std::num::NonZeroU64;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use ostler_config::DataConfig;
use ostler_datadir::snapshot_purge::{MIN_RETAINED_SNAPSHOTS, SnapshotPurger};
use ostler_storage::{Disk as _, DiskError, Log, Pacer, RealDisk, SUBDIRECTORY, SnapshotStore};
use ostler_types::time::{Millis, MonoTime};
use parking_lot::Mutex;

/// The log usually spans two or three snapshot intervals, which then take less than half of its space.
const INTERVALS_PER_DISK: u64 = 8;
/// The log is purged in whole segments, and has up to three beyond its entries.
const SEGMENTS_PER_DISK: u64 = 16;
/// Segments are not made smaller than this for lack of space, bytes. Half of a segment is the log's reserve.
const MIN_SEGMENT: u64 = 512 << 10;
/// Delay between snapshots while the disk stays full.
const REPEAT_MS: Millis = Millis(1_000);
/// Bounds of the delay after a failed snapshot, which is ten times the duration of the attempt.
const RETRY_MS: (Millis, Millis) = (Millis(5_000), Millis(60_000));

/// The configured segment size, reduced if the log's disk is small.
pub fn segment_bytes(config: &DataConfig) -> NonZeroU64 {
    let dir = config.data_log_dir.join(SUBDIRECTORY);
    let files = std::fs::read_dir(&dir).into_iter().flatten().flatten();
    let used: u64 = files.filter_map(|file| Some(file.metadata().ok()?.len())).sum();
    let free = existing(&dir).and_then(|dir| RealDisk.free_bytes(&dir).ok());
    free.map_or(config.segment_bytes, |free| {
        config.segment_bytes.min(largest_segment(free.saturating_add(used)))
    })
}

/// A power of two, so that small changes of the free space rarely change it between starts.
fn largest_segment(space: u64) -> NonZeroU64 {
    NonZeroU64::new(1 << (space / SEGMENTS_PER_DISK).max(MIN_SEGMENT).ilog2()).expect("a power of two")
}

/// Whether snapshots and log are on the same file system.
pub fn is_disk_shared(config: &DataConfig) -> bool {
    let device = |dir: &Path| Some(dir.join(SUBDIRECTORY).metadata().ok()?.dev());
    device(&config.data_dir) == device(&config.data_log_dir)
}

/// The directory, or its nearest ancestor that exists.
fn existing(dir: &Path) -> Option<std::path::PathBuf> {
    std::path::absolute(dir).ok()?.ancestors().find(|dir| dir.exists()).map(Path::to_owned)
}

/// See the module's documentation.
pub struct DiskBudget {
    store: SnapshotStore,
    purger: SnapshotPurger,
    pacer: Arc<Pacer>,
    segment: u64,
    is_shared: bool,
    /// Whether `Schedule::need` is set. Read in every turn of the core.
    is_needed: AtomicBool,
    /// Index up to which only lagging followers need the log.
    covered: AtomicU64,
    /// The log after this index may still be overwritten by a queued round, even if a snapshot covers it.
    durable: AtomicU64,
    schedule: Mutex<Schedule>,
    sizes: Mutex<DiskUsage>,
}

#[derive(Default)]
struct Schedule {
    /// Index of the newest snapshot that was verified by this process; 0 if there is none.
    newest: u64,
    need: Option<SnapshotReason>,
    /// Start of the snapshot that is being written.
    began: Option<MonoTime>,
    ended: MonoTime,
    /// Set when a needed snapshot fails: the time of the next attempt.
    retry_at: Option<MonoTime>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SnapshotReason {
    /// The log has reached its share of the disk.
    LogIsLong,
    /// The log cannot grow. Any new snapshot may help: deletes make it smaller.
    DiskIsFull,
}

/// Sizes at the last review, in bytes.
#[derive(Clone, Copy, Default)]
struct DiskUsage {
    /// Index of the snapshot that they refer to.
    index: u64,
    snapshot: u64,
    log_after: u64,
}

impl DiskBudget {
    /// `newest` is the index of the snapshot that the state was restored from, or 0.
    pub fn new(
        log: &Log,
        store: SnapshotStore,
        newest: u64,
        config: &DataConfig,
        is_shared: bool,
    ) -> Arc<DiskBudget> {
        let budget = Arc::new(DiskBudget {
            purger: SnapshotPurger::new(store.clone(), config),
            store,
            pacer: log.segment_allocator().pacer().clone(),
            segment: config.segment_bytes.get(),
            is_shared,
            is_needed: AtomicBool::new(false),
            covered: AtomicU64::new(0),
            durable: AtomicU64::new(u64::MAX),
            schedule: Mutex::new(Schedule { newest, ..Schedule::default() }),
            sizes: Mutex::default(),
        });
        budget.measure(log);
        let guard = budget.clone();
        log.segment_allocator().leave_free(move |free| guard.may_leave(free));
        budget
    }

    /// Whether the core should start a snapshot of the state at `applied`.
    pub(crate) fn is_snapshot_due(&self, applied: u64, now: MonoTime) -> bool {
        if !self.is_needed.load(Ordering::Relaxed) {
            return false;
        }
        let schedule = self.schedule.lock();
        let not_before = match (schedule.retry_at, schedule.need) {
            (_, None) => return false,
            (Some(retry_at), _) => retry_at,
            (None, Some(SnapshotReason::LogIsLong)) => MonoTime::ZERO,
            (None, Some(SnapshotReason::DiskIsFull)) => schedule.ended + REPEAT_MS,
        };
        schedule.began.is_none() && applied > schedule.newest && now >= not_before
    }

    /// Suspends the pacing of background writes while `is_urgent`, or while disk space depends on a snapshot.
    pub(crate) fn update_pacing(&self, is_urgent: bool) {
        self.pacer.set_urgent(is_urgent || self.is_needed.load(Ordering::Relaxed));
    }

    pub(crate) fn snapshot_began(&self, now: MonoTime) {
        self.schedule.lock().began = Some(now);
    }

    /// Records the end of this server's snapshot: its index, or `None` if it failed.
    pub(crate) fn snapshot_ended(&self, index: Option<u64>, now: MonoTime) {
        let mut schedule = self.schedule.lock();
        let took = now.since(schedule.began.take().unwrap_or(now));
        schedule.ended = now;
        match index {
            Some(index) => schedule.add(index),
            None => {
                schedule.retry_at = schedule.need.map(|_| now + (10 * took).clamp(RETRY_MS.0, RETRY_MS.1))
            }
        }
    }

    /// Records that the retained snapshots no longer need the log up to `index`.
    pub(crate) fn log_covered(&self, index: u64) {
        self.covered.store(index, Ordering::Relaxed);
    }

    /// Records the last entry that the log is known to keep.
    pub(crate) fn set_durable(&self, index: u64) {
        self.durable.store(index, Ordering::Relaxed);
    }

    /// Records that the leader's snapshot has replaced the state.
    pub(crate) fn snapshot_installed(&self, index: u64) {
        self.schedule.lock().add(index);
    }

    /// Whether the log or the snapshots have changed enough for another review. Does no I/O.
    pub(crate) fn is_review_due(&self, log: &Log) -> bool {
        let sizes = *self.sizes.lock();
        sizes.index != self.schedule.lock().newest
            || log.bytes_after(sizes.index) >= sizes.log_after + self.segment / 16
    }

    /// Frees space if it is short, and decides whether a snapshot is needed. `is_full` is set if the log is out of
    /// space now.
    pub(crate) fn review(&self, log: &mut Log, is_full: bool) {
        let sizes = self.measure(log);
        if let Err(error) = self.reclaim(log, sizes, is_full) {
            tracing::debug!(%error, "cannot free disk space");
        }
        let is_long = self.is_log_long(log, sizes).unwrap_or(false);
        let mut schedule = self.schedule.lock();
        // A snapshot that has ended meanwhile makes the result obsolete.
        if schedule.newest == sizes.index {
            let is_owed = is_full || schedule.retry_at.is_some();
            schedule.need = if is_long {
                Some(SnapshotReason::LogIsLong)
            } else {
                is_owed.then_some(SnapshotReason::DiskIsFull)
            };
        }
        self.is_needed.store(schedule.need.is_some(), Ordering::Relaxed);
    }

    fn measure(&self, log: &Log) -> DiskUsage {
        let (index, mut sizes) = (self.schedule.lock().newest, *self.sizes.lock());
        if index != sizes.index
            && let Ok(Some(file)) = self.store.open_file_at(index)
        {
            sizes.snapshot = file.info().file_bytes;
        }
        sizes = DiskUsage { index, log_after: log.bytes_after(index), ..sizes };
        *self.sizes.lock() = sizes;
        sizes
    }

    /// Space on the log's disk that the next snapshot may need. Includes one segment of log growth before the next
    /// check.
    fn reserved(&self, sizes: DiskUsage) -> u64 {
        if self.is_shared { sizes.snapshot + sizes.log_after + self.segment } else { 0 }
    }

    /// Space on the log's disk that the next snapshot has taken already, or can take from older ones.
    fn in_other_snapshots(&self, sizes: DiskUsage) -> Result<u64, DiskError> {
        let [finished, unfinished] = if self.is_shared { self.store.used_bytes()? } else { [0; 2] };
        Ok(finished.saturating_sub(sizes.snapshot) + unfinished)
    }

    /// Rule 1.
    fn is_log_long(&self, log: &Log, sizes: DiskUsage) -> Result<bool, DiskError> {
        let next_snapshot = if self.is_shared { sizes.snapshot } else { 0 };
        let space = log.free_bytes()?.saturating_add(log.file_bytes());
        let is_long = |space: u64| {
            sizes.log_after
                >= (space.saturating_sub(next_snapshot) / INTERVALS_PER_DISK).max(self.segment / 2)
        };
        // The first test avoids listing the snapshots.
        Ok(is_long(space) && is_long(space + self.in_other_snapshots(sizes)?))
    }

    /// Rule 2. Removes the least valuable files first, and stops as soon as two more segments fit.
    fn reclaim(&self, log: &mut Log, sizes: DiskUsage, is_full: bool) -> Result<(), DiskError> {
        let mut wanted = self.reserved(sizes) + 2 * self.segment;
        // The file system does not report quotas, so `is_full` counts even if much space seems free.
        let has_enough = |log: &Log| log.free_bytes().map(|free| !is_full && free >= wanted);
        if sizes.index == 0 || has_enough(log)? {
            return Ok(());
        }
        // A follower that loses this part of the log only needs another snapshot.
        let limit = sizes.index.min(self.durable.load(Ordering::Relaxed));
        log.purge(self.covered.load(Ordering::Relaxed).min(limit))?;
        if has_enough(log)? {
            return Ok(());
        }
        // Files newer than the verified snapshot may be corrupt, and must not displace it.
        let listed = self.store.list()?;
        let newest = listed.iter().flatten().filter(|info| info.meta.index >= sizes.index).count();
        if self.is_shared {
            wanted = wanted.saturating_sub(self.store.used_bytes()?[1]).max(2 * self.segment);
            self.purger.until_free(wanted, newest.max(MIN_RETAINED_SNAPSHOTS));
        }
        let second_newest = self.store.log_purge_limit(2)?.unwrap_or(0).min(limit);
        for up_to in [second_newest, limit] {
            if is_full || log.free_bytes()? < wanted {
                log.purge(up_to)?;
            }
        }
        // The last fallback snapshots are removed only if that helps. First, if it lets the log grow.
        let available = log.free_bytes()?.saturating_add(self.in_other_snapshots(sizes)?);
        if self.is_shared && available >= wanted - self.segment {
            self.purger.until_free(wanted, newest);
        }
        // Second, to fit a snapshot that frees segments, or that is smaller after deletes.
        let may_shrink = self.is_shared && available.saturating_add(sizes.snapshot) >= 2 * self.segment;
        if is_full && (log.segments() > 1 || may_shrink) {
            self.purger.until_free(sizes.snapshot + sizes.log_after, newest);
        }
        Ok(())
    }

    /// Rule 3: returns whether a new segment may be created that leaves only `free` bytes.
    fn may_leave(&self, free: u64) -> bool {
        let sizes = *self.sizes.lock();
        let missing = self.reserved(sizes).saturating_sub(free);
        missing == 0 || self.in_other_snapshots(sizes).is_ok_and(|others| others >= missing)
    }
}

impl Schedule {
    fn add(&mut self, index: u64) {
        (self.newest, self.need, self.retry_at) = (self.newest.max(index), None, None);
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use ostler_datadir::testing::write_snapshot;
    use ostler_storage::{Batch, DataDir, Entry, ExpectIdentity, Identity, LogOptions, SimDisk, Space};

    use super::*;

    const SEGMENT: u64 = 64 << 10;
    const CAPACITY: u64 = 16 * SEGMENT;

    /// The budget of a log with segments of 64 KiB that shares its disk with the snapshots.
    pub(crate) fn budget(log: &Log, store: SnapshotStore) -> Arc<DiskBudget> {
        let mut config = ostler_config::standalone_default(&Default::default()).unwrap().config.data;
        config.segment_bytes = NonZeroU64::new(SEGMENT).unwrap();
        DiskBudget::new(log, store, 0, &config, true)
    }

    /// A server's use of a small disk.
    struct Server {
        disk: SimDisk,
        log: Log,
        store: SnapshotStore,
        budget: Arc<DiskBudget>,
        now: MonoTime,
    }

    impl Server {
        fn new() -> Server {
            let disk = SimDisk::new(1);
            disk.set_capacity(Some(CAPACITY));
            let dir = DataDir::open(Arc::new(disk.clone()), Path::new("/d"), Path::new("/d")).unwrap();
            let options = LogOptions { segment_bytes: SEGMENT, reserve_bytes: SEGMENT / 2 };
            let identity = ExpectIdentity::OrCreate(Identity { cluster_id: 1, node_id: 2 });
            let data = dir.recover(identity, options).unwrap();
            let budget = budget(&data.log, data.snapshots.clone());
            Server { disk, log: data.log, store: data.snapshots, budget, now: MonoTime::ZERO }
        }

        /// Appends an entry, and returns whether further writes are accepted.
        fn write(&mut self, bytes: usize) -> bool {
            let entry =
                Entry { term: 1, index: self.log.last_index() + 1, kind: 0, data: vec![1; bytes].into() };
            let batch = Batch { log_start: None, entries: vec![entry], hard_state: None, must_sync: true };
            self.log.append(&[batch]).unwrap();
            self.review()
        }

        fn review(&mut self) -> bool {
            let is_full = self.log.space() != Space::Ok;
            self.budget.review(&mut self.log, is_full);
            let _ = self.log.prepare_spare();
            self.log.space() == Space::Ok
        }

        /// Writes a snapshot of incompressible data, if one is due. It fails if it does not fit.
        fn snapshot_if_due(&mut self, bytes: usize) {
            self.now += RETRY_MS.0;
            let index = self.log.last_index();
            if self.budget.is_snapshot_due(index, self.now) {
                let mut data = vec![0; bytes];
                getrandom::fill(&mut data).unwrap();
                let fits = self.store.free_bytes().unwrap() > bytes as u64 + 1_000;
                let written = fits.then(|| write_snapshot(&self.store, index, &data).meta.index);
                self.budget.snapshot_ended(written, self.now);
                self.review();
            }
        }

        fn snapshots(&self) -> usize {
            self.store.list().unwrap().len()
        }
    }

    #[test]
    fn rewriting_many_times_the_size_of_the_disk_refuses_no_write() {
        for (tree, kept) in [(20_000, MIN_RETAINED_SNAPSHOTS), (250_000, 1)] {
            let mut server = Server::new();
            for number in 0..1_000 {
                assert!(server.write(8_000), "write {number} with a tree of {tree} bytes");
                server.snapshot_if_due(tree.min(8_000 * number));
            }
            assert!(server.snapshots() >= kept);
        }
    }

    #[test]
    fn a_log_that_outruns_snapshots_leaves_space_for_one() {
        let mut server = Server::new();
        while server.write(8_000) {}
        assert!(server.log.shortage().unwrap().cause.contains("reserved for the next snapshot"));
        server.snapshot_if_due(server.log.bytes_after(0) as usize / 2);
        assert!(server.review());
    }

    #[test]
    fn deletes_end_the_shortage_of_a_tree_that_has_outgrown_the_disk() {
        let (mut server, mut tree) = (Server::new(), 0);
        while server.write(8_000) || server.review() {
            tree += 8_000;
            server.snapshot_if_due(tree);
        }
        assert!(tree as u64 > CAPACITY / 4, "refused at {tree} bytes");
        server.write(100);
        server.snapshot_if_due(tree / 2);
        assert!(server.review());
    }

    #[test]
    fn an_old_snapshot_gives_way_to_one_that_deletes_have_made_smaller() {
        let mut server = Server::new();
        for (index, bytes) in [(1, 400_000), (2, 500_000)] {
            server.write(100);
            let mut data = vec![0; bytes];
            getrandom::fill(&mut data).unwrap();
            write_snapshot(&server.store, index, &data);
        }
        server.budget.snapshot_ended(Some(2), MonoTime::ZERO);
        while server.write(8_000) {}
        server.review();
        server.snapshot_if_due(250_000);
        assert!(server.review());
    }

    #[test]
    fn the_newest_snapshots_stay_if_removing_them_would_not_help() {
        let mut server = Server::new();
        while server.snapshots() < 5 {
            server.write(8_000);
            server.snapshot_if_due(1_000);
        }
        for _ in 0..3 {
            server.disk.set_capacity(Some(server.disk.used()));
            server.budget.review(&mut server.log, true);
        }
        assert_eq!(server.snapshots(), MIN_RETAINED_SNAPSHOTS);
    }

    #[test]
    fn a_tail_that_a_queued_round_replaces_is_not_purged() {
        let mut server = Server::new();
        (1..=50).for_each(|_| _ = server.write(8_000));
        write_snapshot(&server.store, 60, b"tree");
        server.budget.set_durable(20);
        server.budget.snapshot_ended(Some(60), MonoTime::ZERO);
        server.budget.log_covered(60);
        server.budget.review(&mut server.log, true);
        assert!((2..=21).contains(&server.log.first_index()));
    }

    #[test]
    fn the_log_for_lagging_followers_is_purged_before_any_snapshot() {
        let mut server = Server::new();
        for index in 1..=50 {
            server.write(8_000);
            if index > 45 {
                write_snapshot(&server.store, index, b"tree");
            }
        }
        server.budget.snapshot_ended(Some(50), MonoTime::ZERO);
        server.budget.log_covered(46);
        server.disk.set_capacity(Some(server.disk.used() + SEGMENT));
        assert!(server.review() && server.log.segments() < 3);
        assert_eq!(server.snapshots(), 5);
    }

    #[test]
    fn one_snapshot_runs_at_a_time_and_a_failed_one_is_retried_after_a_delay() {
        let mut server = Server::new();
        while server.write(8_000) {}
        let (budget, applied) = (&server.budget, server.log.last_index());
        assert!(
            budget.is_snapshot_due(applied, MonoTime::ZERO) && !budget.is_snapshot_due(0, MonoTime::ZERO)
        );
        budget.snapshot_began(MonoTime::ZERO);
        assert!(!budget.is_snapshot_due(applied, MonoTime(1)));
        budget.snapshot_ended(None, MonoTime(1_000));
        assert!(
            !budget.is_snapshot_due(applied, MonoTime(10_999))
                && budget.is_snapshot_due(applied, MonoTime(11_000))
        );
    }

    #[test]
    fn segments_are_at_most_a_sixteenth_of_the_space() {
        let kib = [0, 500 << 20, 512 << 20, 10 << 30].map(|space| largest_segment(space).get() >> 10);
        assert_eq!(kib, [512, 16 << 10, 32 << 10, 512 << 10]);
    }
}
