//! Takes over the volume of an Apache ZooKeeper server: at startup, its `version-2` is imported if `takeOverZooKeeper`
//! is set and Ostler has no data yet. The old files are left unchanged, and a fence keeps ZooKeeper from starting on
//! them.
//!
//! A marker file lists their names. It ensures that the data is imported only once: otherwise a server that later loses
//! its data would revert to the time of the take-over. Files missing from the list show that ZooKeeper has run since.
//! It also has their times, which show that a backup of them was restored.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Instant, SystemTime};

use ostler_config::DataConfig;
use ostler_node::{DataError, ZooKeeperPosition};
use ostler_platform::startup::StartupStatus;
use ostler_storage::{DataDir, DiskError};
use ostler_tree::{Member, State};
use ostler_types::ServerId;

use crate::offline::MigrationError;
use crate::offline::new_data::{io_error, sync};
use crate::offline::zookeeper::{FENCE, ImportedState, VERSION_2, read_in_place, write_fence};
use crate::recovery::{self, MemoryCheck, PROGRESS_MS, RecoveryError};

/// Name of the marker file in dataDir.
const MARKER_FILE: &str = "ostler.took-over";
/// Begins the lines of the marker file that have the times of a file. Earlier releases take them for names.
const TIMES: &str = "times ";

/// The result of searching for ZooKeeper's data.
pub enum ZooKeeperData {
    None,
    Volume(Box<Volume>),
    Unreadable(Box<MigrationError>),
    /// The data was already taken over, as the marker file or the fences show.
    TakenBefore(Vec<PathBuf>),
}

/// The data read from a ZooKeeper server's volume.
pub struct Volume {
    pub age: ZooKeeperPosition,
    imported: ImportedState,
}

/// Opens the directories of a standalone server, and takes over ZooKeeper's data if that is enabled and the server has
/// none.
pub fn open_standalone(
    config: &DataConfig,
    waits_for: &StartupStatus,
    memory: MemoryCheck<'_>,
) -> Result<DataDir, RecoveryError> {
    if !config.take_over_zookeeper {
        return recovery::open(config);
    }
    let data_dir = recovery::open_beside_zookeeper(config)?;
    let home = recovery::data_paths(config);
    let uninitialized = home.uninitialized_node(&data_dir)?;
    if uninitialized.is_none() && !data_dir.is_fresh()? {
        check_unchanged(config)?;
        return Ok(data_dir);
    }
    let volume = match inspect(config, waits_for, memory)? {
        ZooKeeperData::None => return Ok(data_dir),
        ZooKeeperData::Volume(volume) => volume,
        ZooKeeperData::Unreadable(error) => return Err(RecoveryError::TakeOver(error)),
        ZooKeeperData::TakenBefore(signs) => return Err(RecoveryError::TakenOverAndLost(signs)),
    };
    volume.bootstrap(BTreeMap::new(), |state| {
        recovery::bootstrap_standalone(&data_dir, uninitialized, state, config)
    })?;
    fence_and_record(config)?;
    Ok(data_dir)
}

/// Whether the next start would be this server's first on ZooKeeper's data.
pub fn is_pending(config: &DataConfig) -> bool {
    config.take_over_zookeeper
        && files(config).is_ok_and(|files| !files.is_empty())
        && !config.data_dir.join(MARKER_FILE).exists()
        && !identity_file(config).exists()
}

/// Whether this server's data replaces ZooKeeper's in the same directories.
pub(crate) fn has_taken_over(config: &DataConfig) -> bool {
    config.data_dir.join(MARKER_FILE).exists()
}

/// Reads the files of ZooKeeper, if there are any and they are to be taken over.
pub fn inspect(
    config: &DataConfig,
    waits_for: &StartupStatus,
    memory: MemoryCheck<'_>,
) -> Result<ZooKeeperData, RecoveryError> {
    if !config.take_over_zookeeper {
        return Ok(ZooKeeperData::None);
    }
    // A fence outlives the marker file if dataDir is lost, or if only `version-2` is restored from a backup.
    let mut signs: Vec<PathBuf> = directories(config).map(|dir| dir.join(FENCE)).into();
    signs.retain(|fence| fence.exists());
    signs.dedup();
    if signs.is_empty() && files(config)?.is_empty() {
        return Ok(ZooKeeperData::None);
    }
    let marker = config.data_dir.join(MARKER_FILE);
    if marker.try_exists().map_err(io_error("access", &marker))? {
        signs.push(marker);
    }
    if !signs.is_empty() {
        return Ok(ZooKeeperData::TakenBefore(signs));
    }
    let mut logged_at = Instant::now();
    let read = read_in_place(&config.data_dir, log_dir(config), memory, &mut |progress| {
        if logged_at.elapsed() >= PROGRESS_MS.to_duration() {
            logged_at = Instant::now();
            tracing::info!("taking over the ZooKeeper data: {progress}");
            *waits_for.lock() = format!("this server is taking over the ZooKeeper data: {progress}");
        }
    });
    waits_for.lock().clear();
    Ok(match read {
        Ok(Some(imported)) => {
            let zxid = imported.state.last_zxid();
            let epoch = current_epoch(&config.data_dir).max(zxid.0 >> 32);
            ZooKeeperData::Volume(Box::new(Volume { age: ZooKeeperPosition { epoch, zxid }, imported }))
        }
        Ok(None) => ZooKeeperData::None,
        // A transient error: the next start reads the files again.
        Err(error @ MigrationError::Running(_)) => return Err(RecoveryError::TakeOver(Box::new(error))),
        Err(MigrationError::NoMemory { footprint }) => {
            return Err(DataError::NoMemory { footprint: Some(footprint) }.into());
        }
        Err(error) => ZooKeeperData::Unreadable(Box::new(error)),
    })
}

impl Volume {
    /// Passes the data to `write` as the initial state of a cluster with these members.
    pub fn bootstrap<R>(
        self,
        members: BTreeMap<ServerId, Member>,
        write: impl FnOnce(Box<State>) -> Result<R, RecoveryError>,
    ) -> Result<R, RecoveryError> {
        let ImportedState { mut state, report } = self.imported;
        state.reset_membership(members);
        let written = write(Box::new(state))?;
        tracing::info!(
            zxid = %report.zxid,
            snapshot = report.snapshot,
            transactions = report.transactions,
            znodes = report.znodes,
            sessions = report.sessions,
            digest_matches = report.tree_digest_matches,
            "took over the ZooKeeper data; its files in {VERSION_2} are left unchanged and are not read \
             again"
        );
        for note in &report.notes {
            tracing::warn!("taken over from ZooKeeper: {note}");
        }
        Ok(written)
    }
}

/// Fences ZooKeeper's files, if there are any, and records their names. Must be done before the first write is acknowledged.
pub fn fence_and_record(config: &DataConfig) -> Result<(), RecoveryError> {
    if !config.take_over_zookeeper {
        return Ok(());
    }
    let files = files(config)?;
    if files.is_empty() {
        return Ok(());
    }
    fence(config)?;
    Ok(write_marker(config, files)?)
}

/// Checks that ZooKeeper has not written since the take-over and that its files were not restored, and renews the fence.
pub(crate) fn check_unchanged(config: &DataConfig) -> Result<(), RecoveryError> {
    if !config.take_over_zookeeper {
        return Ok(());
    }
    let path = config.data_dir.join(MARKER_FILE);
    let known = match fs::read_to_string(&path) {
        Ok(known) => known,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            // Files that are older than the server's own data were read by an import, or by a start that was interrupted.
            return match newer_than_own_data(config)? {
                Some(file) => Err(RecoveryError::ZooKeeperDataAppeared(file)),
                None => fence_and_record(config),
            };
        }
        Err(error) => return Err(io_error("read", &path)(error).into()),
    };
    let known: BTreeSet<String> = known.lines().map(str::to_owned).collect();
    let files = files(config)?;
    if let Some(name) = files.difference(&known).next() {
        return Err(RecoveryError::ZooKeeperWentOn(Path::new(VERSION_2).join(name)));
    }
    if files.is_empty() {
        return Ok(());
    }
    // Copying the whole volume changes the times of the server's own files too.
    let is_same_volume = times(&identity_file(config)).is_some_and(|line| known.contains(&line));
    let is_replaced = |path: &PathBuf| times(path).is_some_and(|line| !known.contains(&line));
    if is_same_volume && let Some(file) = in_data_dir(config, &files).find(is_replaced) {
        return Err(RecoveryError::ZooKeeperDataRestored(file));
    }
    // 0.2.0 wrote no fence, and an operator may have removed it. A server that has served before starts even if this fails.
    let noted = if is_same_volume && known.contains(FENCE) { Ok(()) } else { write_marker(config, known) };
    if let Err(error) = noted.map_err(RecoveryError::NoFence).and_then(|()| fence(config)) {
        tracing::warn!("{error}");
    }
    Ok(())
}

/// A file of ZooKeeper that was written or copied here after the server's own data was created.
fn newer_than_own_data(config: &DataConfig) -> Result<Option<PathBuf>, DiskError> {
    // Copying can keep the time of modification, but not that of creation.
    let time = |path: &Path| {
        let metadata = fs::metadata(path).ok()?;
        metadata.created().ok().max(metadata.modified().ok())
    };
    let Some(own) = time(&identity_file(config)) else { return Ok(None) };
    let (names, directories) = (files(config)?, directories(config));
    let mut paths = directories.iter().flat_map(|dir| names.iter().map(|name| dir.join(name)));
    Ok(paths.find(|path| time(path) > Some(own)))
}

/// Fences both directories, because either may be on a volume that a rollback does not bring back. One is enough to start.
fn fence(config: &DataConfig) -> Result<(), RecoveryError> {
    let results = directories(config).into_iter().filter(|dir| dir.is_dir()).map(|dir| write_fence(&dir));
    let (written, failed): (Vec<_>, Vec<_>) = results.partition(Result::is_ok);
    match failed.into_iter().find_map(Result::err).map(RecoveryError::NoFence) {
        Some(error) if written.is_empty() => return Err(error),
        Some(error) => tracing::warn!("{error}"),
        None => {}
    }
    Ok(())
}

fn write_marker(config: &DataConfig, mut names: BTreeSet<String>) -> Result<(), DiskError> {
    names.retain(|line| !line.starts_with(TIMES));
    let timed =
        in_data_dir(config, &names).filter(|path| !path.ends_with(FENCE)).chain([identity_file(config)]);
    let timed: Vec<String> = timed.filter_map(|path| times(&path)).collect();
    names.extend(timed);
    // Otherwise 0.2.0 would take the fence for a log that ZooKeeper has written since.
    names.insert(FENCE.to_owned());
    let (path, temporary) = (config.data_dir.join(MARKER_FILE), config.data_dir.join("ostler.took-over.tmp"));
    let text: String = names.iter().map(|name| format!("{name}\n")).collect();
    let write = || {
        fs::write(&temporary, text)?;
        File::open(&temporary)?.sync_all()?;
        fs::rename(&temporary, &path)
    };
    write().map_err(io_error("write", &path))?;
    sync(&config.data_dir)
}

/// The names of ZooKeeper's snapshots and logs. A server that starts begins a log of a new name.
fn files(config: &DataConfig) -> Result<BTreeSet<String>, DiskError> {
    let mut names = BTreeSet::new();
    for dir in directories(config) {
        let entries = match fs::read_dir(&dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            entries => entries.map_err(io_error("list", &dir))?,
        };
        for entry in entries {
            let name = entry.map_err(io_error("list", &dir))?.file_name().to_string_lossy().into_owned();
            if (name.starts_with("snapshot.") || name.starts_with("log.")) && name != FENCE {
                names.insert(name);
            }
        }
    }
    Ok(names)
}

/// The line of the marker file for an existing file. A restore changes at least one of the times, but `chown` does not.
fn times(path: &Path) -> Option<String> {
    let metadata = fs::metadata(path).ok()?;
    let [created, modified] = [metadata.created(), metadata.modified()].map(|time| {
        time.ok()
            .and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok())
            .unwrap_or_default()
            .as_nanos()
    });
    Some(format!("{TIMES}{} {created} {modified}", path.file_name()?.display()))
}

/// The paths that these files would have on the volume of dataDir. A log on another volume may be moved by itself.
fn in_data_dir(config: &DataConfig, names: &BTreeSet<String>) -> impl Iterator<Item = PathBuf> {
    names.iter().map(|name| config.data_dir.join(VERSION_2).join(name))
}

fn identity_file(config: &DataConfig) -> PathBuf {
    recovery::directories(config).0.join("identity")
}

fn log_dir(config: &DataConfig) -> &Path {
    config.take_over_log_dir.as_ref().unwrap_or(&config.data_log_dir)
}

/// ZooKeeper's directories for snapshots and for logs, which may be the same.
fn directories(config: &DataConfig) -> [PathBuf; 2] {
    [&config.data_dir, log_dir(config)].map(|dir| dir.join(VERSION_2))
}

/// Returns the last epoch in which the old server followed or led; 0 if it was standalone.
fn current_epoch(data_dir: &Path) -> i64 {
    let text = fs::read_to_string(data_dir.join(VERSION_2).join("currentEpoch"));
    text.ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0)
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use ostler_config::{Overrides, standalone_default};
    use ostler_storage::{Identity, SUBDIRECTORY};
    use ostler_types::Zxid;

    use super::*;

    /// A volume of a real server, which is to be taken over.
    pub(crate) fn volume(name: &str) -> (tempfile::TempDir, DataConfig) {
        let root = tempfile::tempdir().unwrap();
        let golden =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../zkfiles/tests/golden").join(name).join(VERSION_2);
        fs::create_dir(root.path().join(VERSION_2)).unwrap();
        for file in fs::read_dir(golden).unwrap().map(Result::unwrap) {
            fs::copy(file.path(), root.path().join(VERSION_2).join(file.file_name())).unwrap();
        }
        let overrides = Overrides {
            data_dir: Some(root.path().to_owned()),
            take_over_zookeeper: true,
            ..Overrides::default()
        };
        let config = standalone_default(&overrides).unwrap().config.data;
        (root, DataConfig { segment_bytes: std::num::NonZeroU64::new(64 << 10).unwrap(), ..config })
    }

    fn start(config: &DataConfig) -> Result<Zxid, RecoveryError> {
        let data_dir = open_standalone(config, &StartupStatus::default(), &|_| true)?;
        let data = recovery::recover(data_dir, recovery::new_identity(), config)?.data;
        Ok(data.state.last_zxid())
    }

    #[test]
    fn a_volume_that_does_not_fit_reports_its_size_and_can_be_taken_over_later() {
        let ((root, config), status) = (volume("stopped"), StartupStatus::default());
        let steps = AtomicU64::new(0);
        let step = || steps.fetch_add(1, Ordering::Relaxed);
        let Ok(ZooKeeperData::Volume(whole)) = inspect(&config, &status, &|_| step() < u64::MAX) else {
            panic!("the volume is intact")
        };
        let actual = whole.imported.state.footprint();
        // In the snapshot, and at the end of the log.
        for granted in [0, step() - 1] {
            steps.store(0, Ordering::Relaxed);
            let error = open_standalone(&config, &status, &|_| step() < granted).err();
            let Some(RecoveryError::Data(DataError::NoMemory { footprint: Some(bytes) })) = error else {
                panic!("{error:?}")
            };
            assert!((actual * 3 / 4..actual * 2).contains(&bytes), "{bytes} for {actual}");
            assert!(!root.path().join(VERSION_2).join(FENCE).exists());
        }
        assert_eq!(start(&config).unwrap(), whole.age.zxid);
    }

    #[test]
    fn a_volume_is_taken_over_once() {
        let (root, config) = volume("stopped");
        let zxid = start(&config).unwrap();
        assert!(zxid > Zxid::ZERO);
        assert_eq!(start(&config).unwrap(), zxid, "now there is data");
        fs::remove_dir_all(root.path().join(SUBDIRECTORY)).unwrap();
        let Err(RecoveryError::TakenOverAndLost(signs)) = start(&config) else { panic!("it has started") };
        assert_eq!(signs, [root.path().join(VERSION_2).join(FENCE), root.path().join(MARKER_FILE)]);
        signs.iter().for_each(|file| fs::remove_file(file).unwrap());
        assert_eq!(start(&config).unwrap(), zxid, "as the message says");
    }

    /// Replaces a file by a copy. Its times differ however coarse the clock is.
    fn restore(file: &Path) {
        let (bytes, modified) = (fs::read(file).unwrap(), file.metadata().unwrap().modified().unwrap());
        fs::remove_file(file).unwrap();
        fs::write(file, bytes).unwrap();
        File::open(file).unwrap().set_modified(modified - std::time::Duration::from_secs(10)).unwrap();
    }

    #[test]
    fn a_backup_of_the_fenced_files_is_not_taken_over_on_an_empty_host() {
        let (root, config) = volume("stopped");
        write_fence(&root.path().join(VERSION_2)).unwrap();
        let refused = start(&config).unwrap_err().to_string();
        assert!(refused.contains(FENCE) && refused.contains("backup of `version-2`"), "{refused}");
        // A job that saves only the newest log saves the fence.
        for name in files(&config).unwrap() {
            fs::remove_file(root.path().join(VERSION_2).join(name)).unwrap();
        }
        assert!(matches!(start(&config), Err(RecoveryError::TakenOverAndLost(_))));
    }

    #[test]
    fn a_restore_in_place_is_refused_but_a_copy_of_the_volume_is_not() {
        let (root, config) = volume("stopped");
        let zxid = start(&config).unwrap();
        let snapshot = root.path().join("version-2/snapshot.25");
        for file in [&identity_file(&config), &snapshot] {
            restore(file);
        }
        assert_eq!(start(&config).unwrap(), zxid);
        restore(&snapshot);
        assert!(
            matches!(start(&config), Err(RecoveryError::ZooKeeperDataRestored(file)) if file == snapshot)
        );
        fs::rename(root.path().join(VERSION_2), root.path().join("aside")).unwrap();
        assert_eq!(start(&config).unwrap(), zxid);
    }

    #[test]
    fn an_interrupted_import_begins_again() {
        let (_root, config) = volume("killed");
        let data_dir = recovery::open_beside_zookeeper(&config).unwrap();
        let identity = Identity { cluster_id: 1, node_id: 7 };
        recovery::data_paths(&config)
            .mark_uninitialized(&data_dir, ostler_types::NodeId(identity.node_id))
            .unwrap();
        let ZooKeeperData::Volume(half) = inspect(&config, &StartupStatus::default(), &|_| true).unwrap()
        else {
            panic!("it is there")
        };
        let age = half.age;
        let write =
            |mut state: Box<State>| recovery::write_founding(&data_dir, identity, &mut state, &config);
        half.bootstrap(BTreeMap::new(), write).unwrap();
        drop(data_dir);
        assert_eq!(start(&config).unwrap(), age.zxid);
    }

    #[test]
    fn files_of_zookeeper_that_appear_beside_the_servers_own_data_are_refused() {
        let (root, config) = volume("stopped");
        let (version_2, aside) = (root.path().join(VERSION_2), root.path().join("aside"));
        fs::rename(&version_2, &aside).unwrap();
        assert_eq!(start(&config).unwrap(), Zxid::ZERO);
        fs::rename(&aside, &version_2).unwrap();
        let log = File::create(version_2.join("log.ffff")).unwrap();
        log.set_modified(std::time::SystemTime::now() + std::time::Duration::from_secs(1)).unwrap();
        let refused = start(&config).unwrap_err();
        assert!(matches!(refused, RecoveryError::ZooKeeperDataAppeared(_)), "{refused}");
        assert!(!version_2.join(FENCE).exists());
    }

    #[test]
    fn later_writes_of_zookeeper_are_detected() {
        let (root, config) = volume("stopped");
        start(&config).unwrap();
        fs::write(root.path().join(VERSION_2).join("log.ffff"), "").unwrap();
        let refused = start(&config).unwrap_err().to_string();
        assert!(refused.contains("log.ffff") && refused.contains("Remedy"), "{refused}");
        fs::remove_dir_all(root.path().join(VERSION_2)).unwrap();
        start(&config).unwrap();
    }

    /// Moves the files whose names begin with `prefix` to `other/version-2`, and returns `other`.
    fn split(root: &tempfile::TempDir, prefix: &str) -> PathBuf {
        let other = root.path().join("other");
        fs::create_dir_all(other.join(VERSION_2)).unwrap();
        for file in fs::read_dir(root.path().join(VERSION_2)).unwrap().map(Result::unwrap) {
            if file.file_name().to_string_lossy().starts_with(prefix) {
                fs::rename(file.path(), other.join(VERSION_2).join(file.file_name())).unwrap();
            }
        }
        other
    }

    #[test]
    fn the_first_snapshot_without_its_log_is_refused() {
        let (root, config) = volume("stopped");
        fs::remove_file(root.path().join("version-2/snapshot.25")).unwrap();
        let logs = split(&root, "log.");
        let empty = root.path().join("empty");
        for data_log_dir in [config.data_dir.clone(), empty.clone()] {
            let refused = start(&DataConfig { data_log_dir, ..config.clone() }).unwrap_err().to_string();
            assert!(refused.contains("no transaction log") && refused.contains("/datalog"), "{refused}");
        }
        let config = DataConfig { take_over_log_dir: Some(logs.clone()), ..config };
        assert_eq!(start(&config).unwrap(), start(&volume("stopped").1).unwrap());
        assert!(!logs.join(SUBDIRECTORY).exists(), "the new log is in dataLogDir");
    }

    #[test]
    fn a_zookeeper_that_has_logged_nothing_into_its_own_log_directory_is_taken_over() {
        let (root, config) = volume("stopped");
        for name in ["snapshot.25", "log.1", "log.26"] {
            fs::remove_file(root.path().join(VERSION_2).join(name)).unwrap();
        }
        let config = DataConfig { data_log_dir: split(&root, "log."), ..config };
        assert_eq!(start(&config).unwrap(), Zxid::ZERO);
    }

    #[test]
    fn files_in_the_wrong_directory_are_refused() {
        // Swapped; all in dataLogDir; all in dataDir; one log left behind.
        for moved in ["snapshot.", "", "nothing", "log.1"] {
            let (root, config) = volume("stopped");
            let config = DataConfig { data_log_dir: split(&root, moved), ..config };
            let refused = start(&config).unwrap_err().to_string();
            assert!(refused.contains("is in the wrong directory"), "{moved}: {refused}");
        }
    }

    #[test]
    fn both_directories_are_fenced_at_every_start() {
        let (root, config) = volume("stopped");
        let config = DataConfig { data_log_dir: split(&root, "log."), ..config };
        let zxid = start(&config).unwrap();
        let fences = directories(&config).map(|dir| dir.join(FENCE));
        let note = root.path().join(MARKER_FILE);
        let noted = fs::read_to_string(&note).unwrap();
        assert!(noted.contains(FENCE), "0.2.0 refuses a log that the note lacks");
        // As 0.2.0 has left it.
        fences.iter().for_each(|fence| fs::remove_file(fence).unwrap());
        fs::write(&note, noted.replace(&format!("{FENCE}\n"), "")).unwrap();
        assert_eq!(start(&config).unwrap(), zxid);
        assert!(fences.iter().all(|fence| fs::read_to_string(fence).unwrap().contains("export-zookeeper")));
        assert_eq!(fs::read_to_string(&note).unwrap(), noted);
    }

    #[test]
    fn a_fenced_log_is_not_taken_over_again_when_the_data_directory_is_lost() {
        let (root, config) = volume("stopped");
        let config = DataConfig { take_over_log_dir: Some(split(&root, "log.")), ..config };
        start(&config).unwrap();
        let new = root.path().join("new");
        let lost = start(&DataConfig { data_dir: new.clone(), data_log_dir: new, ..config }).unwrap_err();
        assert!(
            matches!(&lost, RecoveryError::TakenOverAndLost(signs) if signs[0].ends_with(FENCE)),
            "{lost}"
        );
    }

    #[test]
    fn no_start_serves_until_the_fence_is_written() {
        let (root, config) = volume("stopped");
        let obstacle = root.path().join("version-2/ostler-fence.tmp");
        fs::create_dir(&obstacle).unwrap();
        for _ in 0..2 {
            assert!(matches!(start(&config), Err(RecoveryError::NoFence(_))));
        }
        fs::remove_dir(obstacle).unwrap();
        assert!(start(&config).unwrap() > Zxid::ZERO);
    }

    #[test]
    fn without_the_setting_nothing_is_taken_over() {
        let (_root, config) = volume("stopped");
        let config = DataConfig { take_over_zookeeper: false, ..config };
        assert!(matches!(start(&config), Err(RecoveryError::Data(DataError::DataDir(_)))));
    }
}
