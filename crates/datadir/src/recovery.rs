//! Recovery at startup: reads the newest usable snapshot, then the log after it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;
use std::time::{Duration, Instant};

use ostler_config::DataConfig;
use ostler_node::{DataError, DataPaths, StateLoader};
use ostler_platform::clock;
use ostler_platform::random::random_id;
use ostler_storage::{
    DataDir, ExpectIdentity, Identity, LogOptions, RealDisk, RecoveredData, SUBDIRECTORY, SnapshotInfo,
    SnapshotReader,
};
use ostler_tree::{HistoryLimits, State};
use ostler_types::NodeId;
use ostler_types::time::{Millis, MonoTime};

pub use crate::error::RecoveryError;
pub use crate::threads::MemoryCheck;
use crate::threads::Threads;
use crate::{IMPORT_WORK_DIR, before_load};

/// The data recovered at startup.
pub struct Recovered {
    pub data: ostler_node::Recovered,
    /// Time taken to read the snapshot, if there was one.
    pub snapshot_took: Option<Duration>,
}

/// The limits of a server during its recovery.
#[derive(Clone, Copy)]
pub struct RecoveryLimits<'m> {
    /// For the changes of the entries that are applied while they are read.
    pub history: HistoryLimits,
    pub memory: MemoryCheck<'m>,
}

impl Default for RecoveryLimits<'_> {
    fn default() -> Self {
        RecoveryLimits { history: HistoryLimits::default(), memory: &|_| true }
    }
}

/// Returns the data paths on the local disks.
pub fn data_paths(config: &DataConfig) -> DataPaths {
    DataPaths {
        disk: Arc::new(RealDisk),
        data_dir: config.data_dir.clone(),
        data_log_dir: config.data_log_dir.clone(),
        log: log_options(config),
    }
}

/// Returns the snapshot and log directories, which are siblings of ZooKeeper's `version-2`.
pub fn directories(config: &DataConfig) -> (PathBuf, PathBuf) {
    let under = |dir: &Path| dir.join(SUBDIRECTORY);
    (under(&config.data_dir), under(&config.data_log_dir))
}

/// Locks the data directories, and creates missing ones.
pub fn open(config: &DataConfig) -> Result<DataDir, RecoveryError> {
    may_open(config)?;
    Ok(data_paths(config).open()?)
}

/// Like [`open`], but allows ZooKeeper's data in the directories.
pub(crate) fn open_beside_zookeeper(config: &DataConfig) -> Result<DataDir, RecoveryError> {
    may_open(config)?;
    Ok(data_paths(config).open_beside_zookeeper()?)
}

fn may_open(config: &DataConfig) -> Result<(), RecoveryError> {
    for dir in [&config.data_dir, &config.data_log_dir] {
        if dir.join(IMPORT_WORK_DIR).exists() && !dir.join(SUBDIRECTORY).exists() {
            return Err(RecoveryError::Unfinished(dir.clone()));
        }
    }
    Ok(())
}

/// Generates the identity of a new node in a new cluster.
pub fn new_identity() -> Identity {
    Identity::for_new_cluster(random_id(), random_id())
}

/// Writes `state`, at its current index, as the initial data.
pub fn write_founding(
    data_dir: &DataDir,
    identity: Identity,
    state: &mut State,
    config: &DataConfig,
) -> Result<(), RecoveryError> {
    let now = clock::wall_ms() as u64;
    Ok(ostler_node::write_initial_state(data_dir, identity, state, log_options(config), now)?)
}

/// Bootstraps a standalone server from `state`. `uninitialized` is the node id of an interrupted earlier attempt.
pub fn bootstrap_standalone(
    data_dir: &DataDir,
    uninitialized: Option<NodeId>,
    mut state: Box<State>,
    config: &DataConfig,
) -> Result<(), RecoveryError> {
    let (home, node_id) = (data_paths(config), uninitialized.unwrap_or_else(|| NodeId(random_id())));
    // Until the data is complete, the next start removes it and retries.
    home.mark_uninitialized(data_dir, node_id)?;
    write_founding(data_dir, Identity::for_new_cluster(random_id(), node_id.0), &mut state, config)?;
    Ok(home.mark_initialized(data_dir.snapshot_dir())?)
}

fn log_options(config: &DataConfig) -> LogOptions {
    let segment_bytes = config.segment_bytes.get();
    // The reserve holds the entries in flight when the disk fills up, and the sessions opened, moved and closed until
    // space is freed.
    LogOptions { segment_bytes, reserve_bytes: segment_bytes / 2 }
}

/// Checks and reads the data directory, or initializes an empty one with the identity `fresh`.
pub fn recover(data_dir: DataDir, fresh: Identity, config: &DataConfig) -> Result<Recovered, RecoveryError> {
    before_load::check_newest(data_dir.snapshot_dir());
    recover_within(data_dir, fresh, config, RecoveryLimits::default())
}

/// Like [`recover`], for a server.
pub fn recover_within(
    data_dir: DataDir,
    fresh: Identity,
    config: &DataConfig,
    limits: RecoveryLimits<'_>,
) -> Result<Recovered, RecoveryError> {
    let (threads, options) = (Threads::one_per_core().within(limits.memory), log_options(config));
    let report =
        |read_mib, of_mib| tracing::info!(read_mib, of_mib, "reading the newest snapshot and the log");
    let mut compaction = None;
    loop {
        let (began, mut snapshot_took) = (Instant::now(), None);
        let on_restored = &mut || snapshot_took = Some(began.elapsed());
        let mut loader = StateLoader::new(random_id(), options, &threads, on_restored)
            .with_history(limits.history)
            .with_compaction(compaction);
        let data = with_progress(&data_dir, PROGRESS_MS.to_duration(), report, || {
            data_dir.recover_into(ExpectIdentity::OrCreate(fresh), options, &mut loader)
        })?;
        log_repairs(&data);
        compaction = loader.repeat(&data, clock::wall_ms() as u64).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot write the snapshot with which recovery would need less memory");
            None
        });
        if compaction.is_none() {
            return Ok(Recovered { data: finish(loader, data_dir, data)?, snapshot_took });
        }
        tracing::warn!(
            "not enough memory to replay the whole log at once: repeating the recovery with an intermediate snapshot"
        );
    }
}

fn log_repairs(data: &RecoveredData) {
    for error in &data.unusable {
        tracing::warn!(%error, "a snapshot is corrupt; recovering from an older one and the log");
    }
    if let Some(cut) = &data.recovered.cut {
        tracing::warn!(
            file = %cut.file.display(),
            offset = cut.offset,
            bytes = cut.bytes,
            "truncated a write that a crash had interrupted; nothing in it was acknowledged"
        );
    }
}

fn finish(
    loader: StateLoader<'_>,
    data_dir: DataDir,
    data: RecoveredData,
) -> Result<ostler_node::Recovered, DataError> {
    let (created, snapshot_index) =
        (data.recovered.created, data.snapshot.as_ref().map_or(0, |info| info.meta.index));
    let data = loader.finish(data_dir, data)?;
    tracing::info!(
        identity = %data.identity,
        snapshot_index,
        entries = data.last().0 - snapshot_index,
        created,
        "data directory opened"
    );
    Ok(data)
}

/// Interval between progress lines at startup, in milliseconds.
pub const PROGRESS_MS: Millis = Millis(2_000);

/// Runs `work`, which checks the data directory, and periodically reports the MiB read and their total.
fn with_progress<T>(
    data_dir: &DataDir,
    every: Duration,
    report: impl Fn(u64, u64) + Send,
    work: impl FnOnce() -> T,
) -> T {
    let before = RealDisk::bytes_read();
    let of_mib = bytes_to_check(data_dir) >> 20;
    let (working, is_over) = std::sync::mpsc::channel::<()>();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            while is_over.recv_timeout(every) == Err(RecvTimeoutError::Timeout) {
                let read_mib = (RealDisk::bytes_read() - before) >> 20;
                report(read_mib, of_mib);
            }
        });
        let done = work();
        drop(working);
        done
    })
}

/// Bytes of the newest snapshot and the log. Unreadable files count as nothing: the work itself reports them.
fn bytes_to_check(data_dir: &DataDir) -> u64 {
    let sizes = |dir: &Path, extension: &str| -> BTreeMap<PathBuf, u64> {
        let files = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|file| file.path());
        let wanted = files.filter(|path| path.extension().is_some_and(|found| found == extension));
        wanted.filter_map(|path| Some((path.clone(), path.metadata().ok()?.len()))).collect()
    };
    let snapshot = sizes(data_dir.snapshot_dir(), "snap").pop_last().map_or(0, |(_, bytes)| bytes);
    snapshot + sizes(data_dir.log_dir(), "wal").values().sum::<u64>()
}

/// Periodically logs the progress of reading a snapshot.
struct Progress {
    report_at: MonoTime,
}

impl Progress {
    fn new() -> Progress {
        Progress { report_at: clock::now() + PROGRESS_MS }
    }

    fn report(&mut self, info: &SnapshotInfo, read: u64) {
        if clock::now() >= self.report_at {
            self.report_at = clock::now() + PROGRESS_MS;
            let (read_mib, of_mib) = (read >> 20, info.raw_bytes >> 20);
            tracing::info!(file = %info.path.display(), read_mib, of_mib, "reading a snapshot");
        }
    }
}

/// Restores a state on the calling thread alone, as background work.
pub fn restore(
    reader: SnapshotReader,
    info: &SnapshotInfo,
    memory: MemoryCheck<'_>,
) -> Result<State, DataError> {
    restore_on(reader, info, &Threads::single(memory))
}

/// Restores a state on all cores.
pub fn restore_in_parallel(
    reader: SnapshotReader,
    info: &SnapshotInfo,
    memory: MemoryCheck<'_>,
) -> Result<State, DataError> {
    restore_on(reader, info, &Threads::one_per_core().within(memory))
}

fn restore_on(
    reader: SnapshotReader,
    info: &SnapshotInfo,
    threads: &Threads<'_>,
) -> Result<State, DataError> {
    let mut progress = Progress::new();
    ostler_node::restore_on(reader, info, random_id(), threads, &mut |read| progress.report(info, read))
}

/// Restores a state on all cores, and periodically reports the number of uncompressed bytes read.
pub(crate) fn restore_with_progress(
    reader: SnapshotReader,
    info: &SnapshotInfo,
    report: &mut dyn FnMut(u64),
) -> Result<State, DataError> {
    before_load::check(info);
    ostler_node::restore_on(reader, info, random_id(), &Threads::one_per_core(), report)
}

/// Reads a snapshot without holding the directory's lock, for `ostler check`.
pub(crate) fn read_snapshot(info: &SnapshotInfo) -> Result<State, DataError> {
    let (reader, mut progress) = (SnapshotReader::open(&RealDisk, &info.path)?, Progress::new());
    restore_with_progress(reader, info, &mut |read| progress.report(info, read))
}

#[cfg(test)]
mod tests {
    use ostler_config::{Overrides, standalone_default};
    use ostler_platform::testing::TEST_TIMEOUT;

    use super::*;
    use crate::testing::{store_on, write_snapshot};

    #[test]
    fn an_interrupted_import_into_either_directory_is_not_taken_for_an_empty_server() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let mut config = standalone_default(&Overrides::default()).unwrap().config.data;
        [config.data_dir, config.data_log_dir] = dirs.each_ref().map(|dir| dir.path().to_owned());
        for dir in dirs.each_ref().map(|dir| dir.path()) {
            std::fs::create_dir(dir.join(IMPORT_WORK_DIR)).unwrap();
            for opened in [open(&config), open_beside_zookeeper(&config)] {
                assert!(matches!(opened, Err(RecoveryError::Unfinished(found)) if found == dir));
            }
            // The import has completed, and only its work directory is left.
            std::fs::create_dir(dir.join(SUBDIRECTORY)).unwrap();
        }
        open(&config).unwrap();
    }

    #[test]
    fn half_a_segment_of_the_log_is_kept_in_reserve() {
        let options = log_options(&standalone_default(&Overrides::default()).unwrap().config.data);
        assert_eq!(options.reserve_bytes * 2, options.segment_bytes);
    }

    #[test]
    fn a_start_has_the_newest_snapshot_and_the_whole_log_to_check() {
        let root = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(Arc::new(RealDisk), root.path(), root.path()).unwrap();
        for (name, bytes) in [("1.snap", 1), ("2.snap", 2), ("1.wal", 4), ("2.wal", 8), ("3.tmp", 16)] {
            std::fs::write(data_dir.snapshot_dir().join(name), vec![0; bytes]).unwrap();
        }
        assert_eq!(bytes_to_check(&data_dir), 14);
    }

    #[test]
    fn progress_counts_from_the_start_of_the_check() {
        let root = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(Arc::new(RealDisk), root.path(), root.path()).unwrap();
        let (path, (tells, reported)) = (data_dir.log_dir().join("1.wal"), std::sync::mpsc::channel());
        std::fs::File::create(&path).unwrap().set_len(3 << 20).unwrap();
        let file = std::fs::File::open(&path).unwrap();
        let read = || ostler_storage::DiskFile::read_at(&file, &mut vec![0; 2 << 20], 0).unwrap();
        read();
        let before = RealDisk::bytes_read();
        let report = |read_mib, of_mib| tells.send((read_mib, of_mib)).unwrap();
        let (read_mib, of_mib) = with_progress(&data_dir, Duration::from_millis(1), report, || {
            read();
            reported.try_iter().for_each(drop);
            // The first may have been counted earlier.
            [(); 2].map(|()| reported.recv_timeout(TEST_TIMEOUT).unwrap())[1]
        });
        // Other tests read too.
        assert!((2..=(RealDisk::bytes_read() - before) >> 20).contains(&read_mib), "{read_mib}");
        assert_eq!(of_mib, 3);
    }

    #[test]
    fn a_snapshot_can_be_read_while_its_directory_is_in_use() {
        let root = tempfile::tempdir().unwrap();
        let overrides = Overrides { data_dir: Some(root.path().to_owned()), ..Overrides::default() };
        let mut config = standalone_default(&overrides).unwrap().config.data;
        config.segment_bytes = std::num::NonZero::new(64 << 10).unwrap();
        let (data_dir, identity) = (open(&config).unwrap(), new_identity());
        let mut state = ostler_node::initial_state(BTreeMap::new(), 7, 1);
        write_founding(&data_dir, identity, &mut state, &config).unwrap();
        let running = recover(data_dir, identity, &config).unwrap().data;
        let read = read_snapshot(running.snapshot.as_ref().unwrap()).unwrap();
        assert_eq!(read.applied_index(), state.applied_index());
        assert_ne!(read.applied_index(), State::new().applied_index());
    }

    #[test]
    fn snapshot_progress_is_logged_at_intervals() {
        let (log, store) =
            (ostler_platform::testing::Log::start(), store_on(&ostler_storage::SimDisk::new(1)));
        let info = SnapshotInfo { raw_bytes: 5 << 20, ..write_snapshot(&store, 1, &[]) };
        let (mut progress, before) = (Progress { report_at: MonoTime::MAX }, clock::now());
        progress.report(&info, 1 << 20);
        progress.report_at = before;
        progress.report(&info, 2 << 20);
        assert_eq!([log.count("reading a snapshot"), log.count("read_mib=2 of_mib=5\n")], [1, 1]);
        assert!((before..=clock::now()).contains(&(progress.report_at - PROGRESS_MS)));
    }
}
