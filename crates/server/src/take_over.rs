//! Takes over the volume of a server of Apache ZooKeeper: its `version-2` becomes data of Ostler at a start, if
//! `takeOverZooKeeper` says so and there is none yet. The old files stay as they are.
//!
//! A note beside them has their names. Data of ZooKeeper counts once: without the note, a server that loses its data later
//! would go back to that day. And files that are not in the note show that ZooKeeper has gone on since.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ostler_node::Age;
use ostler_storage::{DataDir, DiskError, Identity};
use ostler_tree::{Member, State};
use ostler_types::ServerId;

use crate::config::DataConfig;
use crate::offline::MigrationError;
use crate::offline::new_data::{refused, sync};
use crate::offline::zookeeper::{Gathered, VERSION_2, read_in_place};
use crate::recovery::{self, PROGRESS_MS, RecoveryError, random_id};
use crate::turn_away::WaitsFor;

/// The note, in dataDir.
const NOTE: &str = "ostler.took-over";

/// What there is of ZooKeeper's.
pub(crate) enum Zookeepers {
    None,
    Volume(Box<Volume>),
    Unreadable(Box<MigrationError>),
    /// This note says that it has been taken over.
    TakenBefore(PathBuf),
}

/// The data of a server of ZooKeeper, read.
pub(crate) struct Volume {
    pub(crate) age: Age,
    gathered: Gathered,
}

/// Opens the directories of a server that is alone. If it has no data and is to take over that of ZooKeeper, it has it then.
pub(crate) fn open_alone(config: &DataConfig, waits_for: &WaitsFor) -> Result<DataDir, RecoveryError> {
    if !config.take_over_zookeeper {
        return recovery::open(config);
    }
    let data_dir = recovery::open_beside_zookeeper(config)?;
    let home = recovery::home(config);
    let unborn = home.unborn_node(&data_dir)?;
    if unborn.is_none() && !data_dir.is_fresh()? {
        compare(config)?;
        return Ok(data_dir);
    }
    let volume = match look(config, waits_for)? {
        Zookeepers::None => return Ok(data_dir),
        Zookeepers::Volume(volume) => volume,
        Zookeepers::Unreadable(error) => return Err(RecoveryError::TakeOver(error)),
        Zookeepers::TakenBefore(note) => return Err(RecoveryError::TakenOverAndLost(note)),
    };
    // Until it is complete, the next start removes it and begins again.
    let node_id = unborn.unwrap_or_else(random_id);
    home.begin_birth(&data_dir, node_id)?;
    let identity = Identity { cluster_id: random_id(), node_id };
    volume.found(BTreeMap::new(), |mut state| {
        recovery::write_founding(&data_dir, identity, &mut state, config)
    })?;
    home.end_birth(data_dir.snapshot_dir())?;
    note(config)?;
    Ok(data_dir)
}

/// Reads the files of ZooKeeper, if there are any and they are to be taken over.
pub(crate) fn look(config: &DataConfig, waits_for: &WaitsFor) -> Result<Zookeepers, RecoveryError> {
    if !config.take_over_zookeeper || files(config)?.is_empty() {
        return Ok(Zookeepers::None);
    }
    let note = config.data_dir.join(NOTE);
    if note.try_exists().map_err(refused("look at", &note))? {
        return Ok(Zookeepers::TakenBefore(note));
    }
    let mut told = Instant::now();
    let read = read_in_place(&config.data_dir, &config.data_log_dir, &mut |progress| {
        if told.elapsed() >= Duration::from_millis(PROGRESS_MS) {
            told = Instant::now();
            tracing::info!("taking over the data of ZooKeeper: {progress}");
            *waits_for.lock() = format!("this server takes over the data of ZooKeeper: {progress}");
        }
    });
    Ok(match read {
        Ok(Some(gathered)) => {
            let zxid = gathered.state.last_zxid();
            let epoch = current_epoch(&config.data_dir).max(zxid.0 >> 32);
            Zookeepers::Volume(Box::new(Volume { age: Age { epoch, zxid }, gathered }))
        }
        Ok(None) => Zookeepers::None,
        // This passes, and another start reads them again.
        Err(error @ MigrationError::Running(_)) => return Err(RecoveryError::TakeOver(Box::new(error))),
        Err(error) => Zookeepers::Unreadable(Box::new(error)),
    })
}

impl Volume {
    /// Has it written as the data that a cluster with these members begins with.
    pub(crate) fn found<R>(
        self,
        members: BTreeMap<ServerId, Member>,
        write: impl FnOnce(Box<State>) -> Result<R, RecoveryError>,
    ) -> Result<R, RecoveryError> {
        let Gathered { mut state, report } = self.gathered;
        state.refound(members);
        let written = write(Box::new(state))?;
        tracing::info!(
            zxid = %report.zxid,
            snapshot = report.snapshot,
            transactions = report.transactions,
            znodes = report.znodes,
            sessions = report.sessions,
            digest_matches = report.tree_digest_matches,
            "took over the data of ZooKeeper; its files in {VERSION_2} stay as they are, and are not read again"
        );
        for note in &report.notes {
            tracing::warn!("taken over from ZooKeeper: {note}");
        }
        Ok(written)
    }
}

/// Remembers which files of ZooKeeper are history now, if there are any.
pub(crate) fn note(config: &DataConfig) -> Result<(), DiskError> {
    let files = files(config)?;
    if files.is_empty() || !config.take_over_zookeeper {
        return Ok(());
    }
    let (path, temporary) = (config.data_dir.join(NOTE), config.data_dir.join("ostler.took-over.tmp"));
    let text: String = files.iter().map(|name| format!("{name}\n")).collect();
    let write = || {
        fs::write(&temporary, text)?;
        File::open(&temporary)?.sync_all()?;
        fs::rename(&temporary, &path)
    };
    write().map_err(refused("write", &path))?;
    sync(&config.data_dir)
}

/// Makes sure that ZooKeeper has not gone on beside data of Ostler.
pub(crate) fn compare(config: &DataConfig) -> Result<(), RecoveryError> {
    if !config.take_over_zookeeper {
        return Ok(());
    }
    let path = config.data_dir.join(NOTE);
    let known = match fs::read_to_string(&path) {
        Ok(known) => known,
        // The start before was interrupted.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(note(config)?),
        Err(error) => return Err(refused("read", &path)(error).into()),
    };
    let known: BTreeSet<&str> = known.lines().collect();
    match files(config)?.into_iter().find(|name| !known.contains(name.as_str())) {
        Some(name) => Err(RecoveryError::ZooKeeperWentOn(Path::new(VERSION_2).join(name))),
        None => Ok(()),
    }
}

/// The names of ZooKeeper's snapshots and logs. A server that starts begins a log of a new name.
fn files(config: &DataConfig) -> Result<BTreeSet<String>, DiskError> {
    let mut names = BTreeSet::new();
    for dir in [&config.data_dir, &config.data_log_dir].map(|dir| dir.join(VERSION_2)) {
        let entries = match fs::read_dir(&dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            entries => entries.map_err(refused("list", &dir))?,
        };
        for entry in entries {
            let name = entry.map_err(refused("list", &dir))?.file_name().to_string_lossy().into_owned();
            if name.starts_with("snapshot.") || name.starts_with("log.") {
                names.insert(name);
            }
        }
    }
    Ok(names)
}

/// The last epoch in which the old server has followed or led; 0 if it was alone.
fn current_epoch(data_dir: &Path) -> i64 {
    let text = fs::read_to_string(data_dir.join(VERSION_2).join("currentEpoch"));
    text.ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0)
}

#[cfg(test)]
pub(crate) mod tests {
    use ostler_node::DataError;
    use ostler_storage::SUBDIRECTORY;
    use ostler_types::Zxid;

    use super::*;
    use crate::config::{Overrides, standalone_default};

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
        let data_dir = open_alone(config, &WaitsFor::default())?;
        Ok(recovery::recover(data_dir, recovery::new_identity(), config)?.data.state.last_zxid())
    }

    #[test]
    fn a_volume_is_taken_over_once() {
        let (root, config) = volume("stopped");
        let zxid = start(&config).unwrap();
        assert!(zxid > Zxid::ZERO);
        assert_eq!(start(&config).unwrap(), zxid, "now there is data");
        fs::remove_dir_all(root.path().join(SUBDIRECTORY)).unwrap();
        let lost = start(&config).unwrap_err();
        assert!(matches!(&lost, RecoveryError::TakenOverAndLost(note) if note.ends_with(NOTE)), "{lost}");
        fs::remove_file(root.path().join(NOTE)).unwrap();
        assert_eq!(start(&config).unwrap(), zxid, "somebody has said so");
    }

    #[test]
    fn an_interrupted_import_begins_again() {
        let (_root, config) = volume("killed");
        let data_dir = recovery::open_beside_zookeeper(&config).unwrap();
        let identity = Identity { cluster_id: 1, node_id: 7 };
        recovery::home(&config).begin_birth(&data_dir, identity.node_id).unwrap();
        let Zookeepers::Volume(half) = look(&config, &WaitsFor::default()).unwrap() else {
            panic!("it is there")
        };
        let age = half.age;
        let write =
            |mut state: Box<State>| recovery::write_founding(&data_dir, identity, &mut state, &config);
        half.found(BTreeMap::new(), write).unwrap();
        drop(data_dir);
        assert_eq!(start(&config).unwrap(), age.zxid);
    }

    #[test]
    fn what_zookeeper_has_written_since_is_not_passed_over() {
        let (root, config) = volume("stopped");
        start(&config).unwrap();
        fs::write(root.path().join(VERSION_2).join("log.ffff"), "").unwrap();
        let refused = start(&config).unwrap_err().to_string();
        assert!(refused.contains("log.ffff") && refused.contains("Remedy"), "{refused}");
        fs::remove_dir_all(root.path().join(VERSION_2)).unwrap();
        start(&config).unwrap();
    }

    #[test]
    fn without_the_setting_nothing_is_taken_over() {
        let (_root, config) = volume("stopped");
        let config = DataConfig { take_over_zookeeper: false, ..config };
        assert!(matches!(start(&config), Err(RecoveryError::Data(DataError::DataDir(_)))));
    }
}
