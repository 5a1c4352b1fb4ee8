//! Startup of an ensemble member's data directories. [`ostler_node::DataPaths`] has the rules; this module adds ZooKeeper
//! data and interrupted imports.

use std::path::Path;

use ostler_config::DataConfig;
use ostler_node::{
    DataDirState, DataError, DataPaths, PriorData, SetAside, StartupHooks, StartupState, Uninitialized,
};
use ostler_platform::clock;
use ostler_platform::random::random_id;
use ostler_platform::startup::StartupStatus;
use ostler_storage::{DataDir, FileLock, Identity};
use ostler_tree::State;
use ostler_types::{NodeId, ServerId};

use crate::offline::zookeeper::FENCE;
use crate::offline::{NewDataError, new_data};
use crate::recovery::{self, Recovered, RecoveryError, RecoveryLimits};
use crate::take_over::{self, Volume, ZooKeeperData};
use crate::{IMPORT_WORK_DIR, lost_data};

/// Startup state of a server that is configured as an ensemble member.
pub struct Member<'a> {
    config: &'a DataConfig,
    limits: RecoveryLimits<'a>,
    server: ServerId,
    waits_for: &'a StartupStatus,
    /// Cluster id of the data on disk, if the data belongs to another server.
    foreign_data: Option<u64>,
    /// Whether the `server.N` lines list other voters.
    has_other_voters: bool,
    /// ZooKeeper data to bootstrap a cluster with, instead of an empty tree.
    pub volume: Option<Box<Volume>>,
}

impl<'a> Member<'a> {
    pub fn new(config: &'a DataConfig, server: ServerId, waits_for: &'a StartupStatus) -> Member<'a> {
        Member {
            config,
            limits: RecoveryLimits::default(),
            server,
            waits_for,
            foreign_data: None,
            has_other_voters: false,
            volume: None,
        }
    }

    pub fn with_limits(self, limits: RecoveryLimits<'a>) -> Member<'a> {
        Member { limits, ..self }
    }

    /// Sets whether the `server.N` lines list other voters. If so, the unused data of a single server is discarded.
    pub fn with_other_voters(self, has_other_voters: bool) -> Member<'a> {
        Member { has_other_voters, ..self }
    }

    /// Inspects the data directories and recovers any usable data.
    pub fn start(&mut self) -> Result<StartupState<Recovered>, RecoveryError> {
        recovery::data_paths(self.config).start(self)
    }

    /// Replaces a restored backup with the empty data of a node that has joined a cluster.
    pub fn replace_backup(
        &mut self,
        restored: Recovered,
        identity: Identity,
    ) -> Result<Recovered, RecoveryError> {
        recovery::data_paths(self.config)
            .discard(restored.data.data_dir.snapshot_dir(), NodeId(identity.node_id))?;
        drop(restored);
        match self.start()? {
            StartupState::Uninitialized(uninitialized) => self.initialize(uninitialized, identity, None),
            StartupState::Data(_) => {
                Err(DataError::Inconsistent("the data was replaced during the start".to_owned()).into())
            }
        }
    }

    /// Initializes the data of a node that has bootstrapped a cluster with `state`, or has joined one.
    pub fn initialize(
        &mut self,
        uninitialized: Uninitialized,
        identity: Identity,
        state: Option<Box<State>>,
    ) -> Result<Recovered, RecoveryError> {
        if let Some(cluster_id) = self.foreign_data.filter(|&cluster_id| cluster_id != identity.cluster_id) {
            return Err(RecoveryError::OtherEnsemble { dir: self.config.data_dir.clone(), cluster_id });
        }
        let _no_import = remove_interrupted_import(self.config, &uninitialized.dir_state)?;
        recovery::data_paths(self.config).initialize(self, uninitialized, identity, state)
    }
}

impl StartupHooks for Member<'_> {
    type Data = Recovered;
    type Error = RecoveryError;

    fn random_id(&mut self) -> u64 {
        random_id()
    }

    fn now(&mut self) -> (u64, String) {
        (clock::wall_ms() as u64, lost_data::stamp())
    }

    fn open(&mut self, _home: &DataPaths, is_lost: bool) -> Result<DataDir, RecoveryError> {
        if is_lost || self.config.take_over_zookeeper {
            recovery::open_beside_zookeeper(self.config)
        } else {
            recovery::open(self.config)
        }
    }

    fn prior_data(&mut self) -> Result<PriorData, RecoveryError> {
        Ok(match take_over::inspect(self.config, self.waits_for, self.limits.memory)? {
            ZooKeeperData::None => PriorData::New,
            ZooKeeperData::Volume(volume) => {
                let past = PriorData::ZooKeeper(volume.age);
                self.volume = Some(volume);
                past
            }
            ZooKeeperData::Unreadable(error) => {
                tracing::error!("cannot read the ZooKeeper data: {error}");
                PriorData::Unreadable(error.to_string().replace('\n', " "))
            }
            ZooKeeperData::TakenBefore(_) => {
                let why = &format!(
                    "the data written since the take-over from ZooKeeper is missing, and no backup of `version-2` has \
                     it. If no server has it, run `ostler snapshot restore`; or, to start from ZooKeeper's old data \
                     again, remove `ostler*` and version-2/{FENCE} on all servers"
                );
                PriorData::Lost(lost_data::mark(&self.config.data_dir, false, why)?.why)
            }
        })
    }

    fn check_may_start(&mut self) -> Result<(), RecoveryError> {
        take_over::check_unchanged(self.config)
    }

    fn read(&mut self, data_dir: DataDir, fresh: Identity) -> Result<Recovered, RecoveryError> {
        let recovered = recovery::recover_within(data_dir, fresh, self.config, self.limits)?;
        let cluster_id = recovered.data.identity.cluster_id;
        recovered.data.check_owner(self.server).inspect_err(|_| self.foreign_data = Some(cluster_id))?;
        Ok(recovered)
    }

    fn must_discard(&mut self, recovered: &Recovered) -> bool {
        // After a take-over, missing data counts as lost.
        let must_discard =
            self.has_other_voters && recovered.data.is_unused() && !take_over::has_taken_over(self.config);
        if must_discard {
            tracing::info!(
                "no client has written to this server while it ran alone: it starts as an empty server of the ensemble"
            );
        }
        must_discard
    }

    fn permanent_failure(&mut self, error: &RecoveryError) -> Option<String> {
        let why = lost_data::fault(error, self.config)?;
        tracing::error!(
            "the data of this server cannot be used: {why}. The server will rejoin as a new member, then \
             move this data aside and resynchronize from the other servers"
        );
        Some(why)
    }

    fn has_set_aside(&mut self, aside: SetAside, snapshot_dir: &Path) {
        lost_data::log_set_aside(&aside);
        lost_data::keep_secret(&aside.dir, snapshot_dir);
    }
}

/// Removes an interrupted import from the data directories. The returned lock prevents new imports.
fn remove_interrupted_import(
    config: &DataConfig,
    place: &DataDirState,
) -> Result<Option<FileLock>, RecoveryError> {
    let DataDirState::Occupied(_) = place else { return Ok(None) };
    let no_import = lock_out_imports(&config.data_dir)?;
    for dir in [&config.data_log_dir, &config.data_dir] {
        new_data::remove(&dir.join(IMPORT_WORK_DIR))?;
    }
    Ok(Some(no_import))
}

/// Locks `dir`. Fails if an import is in progress.
fn lock_out_imports(dir: &Path) -> Result<FileLock, RecoveryError> {
    match new_data::lock(dir) {
        Ok(lock) => Ok(lock),
        Err(NewDataError::Disk(error)) => Err(error.into()),
        Err(_) => Err(RecoveryError::Unfinished(dir.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use ostler_config::{Overrides, standalone_default};
    use ostler_node::SECRET_FILE;
    use ostler_storage::{Batch, Entry, SUBDIRECTORY};

    use super::*;

    fn config(root: &tempfile::TempDir) -> DataConfig {
        let overrides = Overrides { data_dir: Some(root.path().to_owned()), ..Overrides::default() };
        let config = standalone_default(&overrides).unwrap().config.data;
        DataConfig { segment_bytes: std::num::NonZeroU64::new(64 << 10).unwrap(), ..config }
    }

    fn start(config: &DataConfig) -> StartupState<Recovered> {
        Member::new(config, 1.into(), &StartupStatus::default()).start().unwrap()
    }

    fn uninitialized(config: &DataConfig) -> Uninitialized {
        let StartupState::Uninitialized(uninitialized) = start(config) else { panic!("there is data") };
        uninitialized
    }

    fn data(config: &DataConfig) -> ostler_node::Recovered {
        let StartupState::Data(read) = start(config) else { panic!("there is no data") };
        read.data
    }

    /// Joins a cluster.
    fn begin_life(config: &DataConfig, uninitialized: Uninitialized) -> Result<Identity, RecoveryError> {
        let identity = Identity { cluster_id: 7, node_id: uninitialized.node.0 };
        let read = Member::new(config, 1.into(), &StartupStatus::default()).initialize(
            uninitialized,
            identity,
            None,
        )?;
        assert_eq!(read.data.identity, identity);
        Ok(identity)
    }

    #[test]
    fn another_servers_data_is_set_aside_only_if_it_is_of_the_same_ensemble() {
        for (cluster_id, is_set_aside) in [(7, true), (9, false)] {
            let root = tempfile::tempdir().unwrap();
            let (config, waits_for) = (config(&root), StartupStatus::default());
            let spec = ostler_types::member::ServerSpec::parse("a:1:2").unwrap();
            let owner = ostler_tree::Member { node: Some(ostler_types::NodeId(8)), spec };
            let mut state = ostler_node::initial_state([(2.into(), owner)].into(), 7, 1);
            let data_dir = recovery::open(&config).unwrap();
            recovery::write_founding(&data_dir, Identity { cluster_id, node_id: 8 }, &mut state, &config)
                .unwrap();
            drop(data_dir);
            let mut member = Member::new(&config, 1.into(), &waits_for);
            let StartupState::Uninitialized(uninitialized) = member.start().unwrap() else {
                panic!("the data is server 2's")
            };
            let identity = Identity { cluster_id: 7, node_id: uninitialized.node.0 };
            assert_eq!(member.initialize(uninitialized, identity, None).is_ok(), is_set_aside);
            let now = recovery::open(&config).unwrap().identity().unwrap().unwrap();
            assert_eq!(now.node_id == 8, !is_set_aside);
        }
    }

    /// A member with some entries, the first of which is damaged.
    fn damaged(config: &DataConfig) -> Identity {
        let identity = Identity { cluster_id: 7, node_id: 8 };
        let data_dir = recovery::open(config).unwrap();
        let mut state = ostler_node::initial_state(BTreeMap::new(), 7, 1);
        recovery::write_founding(&data_dir, identity, &mut state, config).unwrap();
        let ostler_node::Recovered { mut log, .. } =
            recovery::recover(data_dir, identity, config).unwrap().data;
        for index in 2..=9 {
            let content = [b"sentinel".as_slice(), &[7; 900]].concat();
            let entry = Entry { term: 1, index, data: content.into(), ..Entry::default() };
            log.append(&[Batch { entries: vec![entry], must_sync: true, ..Batch::default() }]).unwrap();
        }
        drop(log);
        flip(config);
        identity
    }

    /// Flips a bit of the first entry, or flips it back.
    fn flip(config: &DataConfig) {
        let ours = config.data_dir.join(SUBDIRECTORY);
        let files = std::fs::read_dir(ours).unwrap().map(|entry| entry.unwrap().path());
        let first = files.filter(|path| path.extension().is_some_and(|kind| kind == "wal")).min().unwrap();
        let mut bytes = std::fs::read(&first).unwrap();
        let at = bytes.windows(7).position(|window| window == b"entinel").unwrap();
        bytes[at - 1] ^= 1;
        std::fs::write(first, bytes).unwrap();
    }

    #[test]
    fn damaged_data_stays_until_the_new_node_is_a_member_and_the_node_stays_the_same() {
        let root = tempfile::tempdir().unwrap();
        let config = config(&root);
        let old = damaged(&config);
        let first = uninitialized(&config);
        assert!(matches!(&first.prior_data, PriorData::Lost(why) if why.contains("is corrupt at offset")));
        assert_ne!(first.node.0, old.node_id, "its votes are forgotten");
        let node = first.node;
        drop(first);
        let again = uninitialized(&config);
        assert_eq!(again.node, node, "the ensemble may know it already");
        let ours = config.data_dir.join(SUBDIRECTORY);
        assert!(ours.join("identity").exists(), "nothing is touched yet");

        std::fs::write(ours.join(SECRET_FILE), "of the ensemble").unwrap();
        let log = ostler_platform::testing::Log::start();
        let identity = begin_life(&config, again).unwrap();
        assert_eq!(log.count("moved the unusable data aside"), 1);
        assert_eq!(std::fs::read(ours.join(SECRET_FILE)).unwrap(), b"of the ensemble");
        assert!(lost_data::last_set_aside(&config.data_dir).unwrap().dir.join("identity").exists());
        assert_eq!(data(&config).identity, identity);
    }

    #[test]
    fn data_that_reads_well_again_is_used_unless_it_is_void() {
        let root = tempfile::tempdir().unwrap();
        let config = config(&root);
        let identity = damaged(&config);
        let node = uninitialized(&config).node;
        flip(&config);
        assert_eq!(data(&config).identity, identity, "the damage is gone");
        lost_data::mark(&config.data_dir, true, "it is old").unwrap();
        let old = uninitialized(&config);
        assert_eq!((old.node, old.prior_data), (node, PriorData::Lost("it is old".to_owned())));
    }

    #[test]
    fn an_interrupted_import_is_no_empty_disk() {
        let root = tempfile::tempdir().unwrap();
        let config = config(&root);
        std::fs::create_dir(config.data_dir.join(IMPORT_WORK_DIR)).unwrap();
        let lost = uninitialized(&config);
        assert!(matches!(lost.prior_data, PriorData::Lost(_)));
        assert!(!config.data_dir.join(SUBDIRECTORY).exists(), "the import can be made again");
        let importing = new_data::lock(&config.data_dir).unwrap();
        assert!(matches!(begin_life(&config, lost), Err(RecoveryError::Unfinished(_))));
        drop(importing);
        begin_life(&config, uninitialized(&config)).unwrap();
        assert!(!config.data_dir.join(IMPORT_WORK_DIR).exists());
    }

    #[test]
    fn an_empty_disk_is_new_and_one_that_was_emptied_after_a_loss_is_not() {
        let root = tempfile::tempdir().unwrap();
        let config = config(&root);
        let Uninitialized { node: other, prior_data: past, .. } = uninitialized(&config);
        assert_eq!(past, PriorData::New);
        let root = tempfile::tempdir().unwrap();
        let config = self::config(&root);
        damaged(&config);
        let node = uninitialized(&config).node;
        std::fs::remove_dir_all(config.data_dir.join(SUBDIRECTORY)).unwrap();
        let emptied = uninitialized(&config);
        assert!(emptied.node == node && node != other && matches!(emptied.prior_data, PriorData::Lost(_)));
    }

    #[test]
    fn a_member_takes_over_zookeeper_data_and_stops_if_zookeeper_wrote_since() {
        let ((root, config), waits_for) = (take_over::tests::volume("stopped"), StartupStatus::default());
        let mut member = Member::new(&config, 1.into(), &waits_for);
        let Ok(StartupState::Uninitialized(uninitialized)) = member.start() else {
            panic!("there is no data of ours")
        };
        assert_eq!(uninitialized.prior_data, PriorData::ZooKeeper(member.volume.unwrap().age));
        begin_life(&config, uninitialized).unwrap();
        data(&config);
        std::fs::write(root.path().join("version-2/log.ffff"), "").unwrap();
        assert!(matches!(
            Member::new(&config, 1.into(), &waits_for).start(),
            Err(RecoveryError::ZooKeeperWentOn(_))
        ));
    }
}
