//! Startup of an ensemble member: inspects the data directories, and initializes them after a bootstrap or join.
//!
//! The marker file `unborn` shows that a directory is uninitialized, and holds the node id that the server announces.
//! It is removed once everything else is durable; until then, no other file in the directory has been used. Any failure
//! during [bootstrap](crate::Nursery), including a crash, therefore leaves the server uninitialized with the same node
//! id.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ostler_storage::{
    DataDir, DataDirError, Disk, DiskError, ExpectIdentity, IDENTITY_FILE, Identity, LogOptions, OpenError,
    RecoverError,
};
use ostler_tree::State;
use ostler_types::NodeId;

use crate::conflicts::CONFLICTS_FILE;
use crate::files;
use crate::former_standalone::{ONLY_MEMBER_FILE, RESTORED_FILE};
use crate::{DataError, LostData, NEW_ENSEMBLE_FILE, PriorData, SetAside, write_initial_state};

/// Marker file of an uninitialized directory.
const UNINITIALIZED_FILE: &str = "unborn";
/// File in the snapshot directory that holds the servers' shared secret. It is removed or set aside together with the
/// data.
pub const SECRET_FILE: &str = "quorum-secret";
/// File in the snapshot directory that holds the event history.
pub const HISTORY_FILE: &str = "history";
/// File in the snapshot directory that holds the latest changes of the event history.
pub const RECENT_HISTORY_FILE: &str = "history.recent";
/// File in the snapshot directory that holds the session records.
pub const SESSIONS_FILE: &str = "sessions";

/// A server's data directories and log options.
#[derive(Clone)]
pub struct DataPaths {
    pub disk: Arc<dyn Disk>,
    pub data_dir: PathBuf,
    /// Often the same as `data_dir`.
    pub data_log_dir: PathBuf,
    pub log: LogOptions,
}

/// The server-specific steps of startup. [`DataPaths`] calls them in the correct order.
pub trait StartupHooks {
    /// The data that the server loads at startup.
    type Data;
    type Error: From<DataError>;

    /// Returns a random non-zero number.
    fn random_id(&mut self) -> u64;

    /// Returns the current time, both in milliseconds since 1970 and formatted like `20261220T021000Z`.
    fn now(&mut self) -> (u64, String);

    /// Opens and locks the directories. ZooKeeper data in them is an error unless `is_lost` is set, which means that
    /// the server has had Ostler data.
    fn open(&mut self, paths: &DataPaths, is_lost: bool) -> Result<DataDir, Self::Error> {
        let opened = if is_lost { paths.open_beside_zookeeper() } else { paths.open() };
        Ok(opened.map_err(DataError::from)?)
    }

    /// Returns the prior data of a server whose Ostler directories are empty.
    fn prior_data(&mut self) -> Result<PriorData, Self::Error> {
        Ok(PriorData::New)
    }

    /// Checks that the server may start from the existing data.
    fn check_may_start(&mut self) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Verifies and loads the data, or creates new data with the identity `fresh`.
    fn read(&mut self, data_dir: DataDir, fresh: Identity) -> Result<Self::Data, Self::Error>;

    /// Whether to discard the data and start as an empty server; see [`Recovered::is_unused`](crate::Recovered::is_unused).
    fn must_discard(&mut self, _data: &Self::Data) -> bool {
        false
    }

    /// Returns the reason if `error` means that the data is permanently unusable; see [`DataPaths::permanent_failure`].
    fn permanent_failure(&mut self, error: &Self::Error) -> Option<String>;

    /// Called after the old data of one directory was set aside. The new data will be in `snapshot_dir`.
    fn has_set_aside(&mut self, _aside: SetAside, _snapshot_dir: &Path) {}
}

/// Result of inspecting the data directories at startup.
pub enum StartupState<D> {
    Data(D),
    Uninitialized(Uninitialized),
}

/// A server that belongs to no cluster, or whose data is unusable.
pub struct Uninitialized {
    pub node: NodeId,
    pub prior_data: PriorData,
    pub dir_state: DataDirState,
}

/// State of the directories that will hold the new data.
pub enum DataDirState {
    Empty(DataDir),
    /// The old data is still in place. `None` after an interrupted import: no lock is held, so that the import can be
    /// repeated.
    Occupied(Option<DataDir>),
}

impl DataPaths {
    /// Opens and locks the directories.
    ///
    /// # Errors
    /// See [`DataDirError`].
    pub fn open(&self) -> Result<DataDir, DataDirError> {
        DataDir::open(self.disk.clone(), &self.data_dir, &self.data_log_dir)
    }

    /// Like [`open`](Self::open), but accepts ZooKeeper data in the directories.
    ///
    /// # Errors
    /// See [`DataDirError`].
    pub fn open_beside_zookeeper(&self) -> Result<DataDir, DataDirError> {
        DataDir::open_beside_zookeeper(self.disk.clone(), &self.data_dir, &self.data_log_dir)
    }

    /// Loads the member's data, or determines that the server must bootstrap, join or rejoin a cluster.
    ///
    /// # Errors
    /// Fails if the cause may be transient or requires an operator.
    pub fn start<H: StartupHooks>(&self, hooks: &mut H) -> Result<StartupState<H::Data>, H::Error> {
        let mut lost = self.lost(hooks)?;
        let data_dir = match hooks.open(self, lost.is_some()) {
            Ok(data_dir) => data_dir,
            Err(error) => {
                return Ok(StartupState::Uninitialized(rejoining(
                    self.mark_lost_if_permanent(hooks, error)?,
                    None,
                )));
            }
        };
        let node = self.uninitialized_node(&data_dir)?;
        let identity = data_dir.identity().ok().flatten();
        if node.is_none()
            && lost.as_ref().is_some_and(|lost| identity.is_some_and(|data| data.node_id == lost.node.0))
        {
            // The new data is complete, and the node has not yet acted as a member with data.
            self.clear_lost_marker()?;
            lost = None;
        }
        if node.is_some() || data_dir.is_fresh().map_err(DataError::from)? {
            let past = match lost {
                Some(lost) => PriorData::Lost(lost.why),
                None => hooks.prior_data()?,
            };
            let node = match node {
                Some(node) => node,
                None => self.restart_bootstrap(hooks, &data_dir, &past)?,
            };
            return Ok(StartupState::Uninitialized(Uninitialized {
                node,
                prior_data: past,
                dir_state: DataDirState::Empty(data_dir),
            }));
        }
        if let Some(lost) = lost.take_if(|lost| lost.is_void) {
            return Ok(StartupState::Uninitialized(rejoining(lost, Some(data_dir))));
        }
        hooks.check_may_start()?;
        let fresh = Identity::for_new_cluster(hooks.random_id(), hooks.random_id());
        let snapshot_dir = data_dir.snapshot_dir().to_owned();
        match hooks.read(data_dir, fresh) {
            Ok(data) if lost.is_none() && hooks.must_discard(&data) => {
                // A new node id, because hosts that were cloned from one image share the old one.
                self.discard(&snapshot_dir, NodeId(fresh.node_id))?;
                drop(data);
                self.start(hooks)
            }
            Ok(data) => {
                self.remove_new_ensemble_file()?;
                Ok(StartupState::Data(data))
            }
            Err(error) => {
                let lost = self.mark_lost_if_permanent(hooks, error)?;
                Ok(StartupState::Uninitialized(rejoining(lost, Some(hooks.open(self, true)?))))
            }
        }
    }

    /// Makes the next [`start`](Self::start) remove the data, and continue as the uninitialized `node`. The data remains valid until
    /// its identity is removed, and from then on counts as the leftover of an interrupted bootstrap.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn discard(&self, snapshot_dir: &Path, node: NodeId) -> Result<(), DataError> {
        self.write_uninitialized_marker(snapshot_dir, node)?;
        Ok(files::remove(&*self.disk, &snapshot_dir.join(IDENTITY_FILE))?)
    }

    fn lost<H: StartupHooks>(&self, hooks: &mut H) -> Result<Option<LostData>, DataError> {
        Ok(LostData::find(&*self.disk, &self.data_dir, &mut || hooks.random_id())?)
    }

    /// Marks the data as lost if the error is permanent, and otherwise returns the error.
    fn mark_lost_if_permanent<H: StartupHooks>(
        &self,
        hooks: &mut H,
        error: H::Error,
    ) -> Result<LostData, H::Error> {
        let Some(why) = hooks.permanent_failure(&error) else { return Err(error) };
        Ok(self.mark(hooks, false, &why)?)
    }

    fn mark<H: StartupHooks>(&self, hooks: &mut H, is_void: bool, why: &str) -> Result<LostData, DataError> {
        Ok(LostData::mark(&*self.disk, &self.data_dir, (is_void, why), &mut || hooks.random_id())?)
    }

    /// Removes the lost-data marker once the server has usable data.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn clear_lost_marker(&self) -> Result<(), DataError> {
        Ok(LostData::forget(&*self.disk, &self.data_dir)?)
    }

    /// Marks the directory as uninitialized. After a data loss, reuses the node id that may already have been
    /// announced.
    fn restart_bootstrap<H: StartupHooks>(
        &self,
        hooks: &mut H,
        data_dir: &DataDir,
        past: &PriorData,
    ) -> Result<NodeId, DataError> {
        let lost = if matches!(past, PriorData::Lost(_)) { self.lost(hooks)? } else { None };
        let node = lost.map_or_else(|| NodeId(hooks.random_id()), |lost| lost.node);
        self.mark_uninitialized(data_dir, node)?;
        Ok(node)
    }

    /// Returns the node id of an uninitialized directory and removes the leftovers of an interrupted bootstrap. If a
    /// standalone server has written data there in the meantime, keeps that data and returns `None`.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn uninitialized_node(&self, data_dir: &DataDir) -> Result<Option<NodeId>, DataError> {
        let text = files::read(&*self.disk, &data_dir.snapshot_dir().join(UNINITIALIZED_FILE))?;
        // A partially written node id was never announced.
        let node = text.and_then(|text| u64::from_str_radix(text.trim(), 16).ok()).filter(|&node| node != 0);
        let Some(node) = node.map(NodeId) else { return Ok(None) };
        // Version 0.1 continued under the identity left by the interrupted bootstrap.
        let is_used = match data_dir.identity()? {
            Some(identity) => identity.node_id != node.0 || self.has_history(data_dir)?,
            None => false,
        };
        if is_used {
            self.mark_initialized(data_dir.snapshot_dir())?;
            return Ok(None);
        }
        self.clear([data_dir.snapshot_dir(), data_dir.log_dir()])?;
        Ok(Some(node))
    }

    /// Whether the log extends beyond a cluster's first entry. Returns `false` for a corrupt log.
    fn has_history(&self, data_dir: &DataDir) -> Result<bool, DataError> {
        match data_dir.recover(ExpectIdentity::Existing, self.log) {
            Ok(data) => Ok(data.recovered.last_index > 1),
            Err(error @ RecoverError::Log(OpenError::Disk(_))) => Err(error.into()),
            Err(_) => Ok(false),
        }
    }

    /// Removes the files of an interrupted bootstrap or of discarded data, except the marker with the node id.
    fn clear(&self, directories: [&Path; 2]) -> Result<(), DiskError> {
        for directory in directories {
            let is_leftover = |name: &String| {
                [
                    IDENTITY_FILE,
                    SECRET_FILE,
                    ONLY_MEMBER_FILE,
                    RESTORED_FILE,
                    CONFLICTS_FILE,
                    // Release 0.7.0 has written this file.
                    "accepted-lines",
                ]
                .contains(&name.as_str())
                    || [HISTORY_FILE, RECENT_HISTORY_FILE, SESSIONS_FILE].contains(&name.as_str())
                    || [".wal", ".snap", ".free", ".tmp"].iter().any(|kind| name.ends_with(kind))
            };
            for name in files::list(&*self.disk, directory)?.iter().filter(|name| is_leftover(name)) {
                files::remove(&*self.disk, &directory.join(name))?;
            }
        }
        Ok(())
    }

    /// Marks a directory as uninitialized and records the node id.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn mark_uninitialized(&self, data_dir: &DataDir, node: NodeId) -> Result<(), DataError> {
        self.write_uninitialized_marker(data_dir.snapshot_dir(), node)
    }

    fn write_uninitialized_marker(&self, snapshot_dir: &Path, node: NodeId) -> Result<(), DataError> {
        let file = snapshot_dir.join(UNINITIALIZED_FILE);
        Ok(files::write(&*self.disk, &file, &format!("{:016x}\n", node.0))?)
    }

    /// Removes the uninitialized marker. All other data must already be durable.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn mark_initialized(&self, snapshot_dir: &Path) -> Result<(), DataError> {
        Ok(files::remove(&*self.disk, &snapshot_dir.join(UNINITIALIZED_FILE))?)
    }

    /// Creates the data of a node that has bootstrapped a cluster (with `state`) or joined one. A crash at any point
    /// leaves the server either initialized, or uninitialized with the same node id.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn initialize<H: StartupHooks>(
        &self,
        hooks: &mut H,
        uninitialized: Uninitialized,
        identity: Identity,
        state: Option<Box<State>>,
    ) -> Result<H::Data, H::Error> {
        let data_dir = self.prepare_empty_dir(hooks, uninitialized)?;
        let snapshot_dir = data_dir.snapshot_dir().to_owned();
        if let Some(mut state) = state {
            write_initial_state(&data_dir, identity, &mut state, self.log, hooks.now().0)?;
        }
        // The data is durable before the marker is removed. After a crash in between, bootstrap restarts with the same
        // node id.
        let data = hooks.read(data_dir, identity)?;
        self.mark_initialized(&snapshot_dir)?;
        // These markers are removed last, because a restarted bootstrap still needs them.
        self.remove_new_ensemble_file()?;
        self.clear_lost_marker()?;
        Ok(data)
    }

    /// Sets any old data aside and returns an empty directory for a node that has become a member.
    fn prepare_empty_dir<H: StartupHooks>(
        &self,
        hooks: &mut H,
        Uninitialized { node, prior_data: past, dir_state: place }: Uninitialized,
    ) -> Result<DataDir, H::Error> {
        let held = match place {
            DataDirState::Empty(data_dir) => return Ok(data_dir),
            DataDirState::Occupied(held) => held,
        };
        let why = if let PriorData::Lost(why) = &past { why } else { "" };
        // From here on, a restart ignores the old data, even if some of it is still in place.
        self.mark(hooks, true, why)?;
        drop(held);
        let aside = self.set_aside(why, &hooks.now().1).map_err(DataError::from)?;
        let data_dir = hooks.open(self, true)?;
        for aside in aside {
            hooks.has_set_aside(aside, data_dir.snapshot_dir());
        }
        self.mark_uninitialized(&data_dir, node)?;
        Ok(data_dir)
    }

    /// Whether the marker file [`NEW_ENSEMBLE_FILE`] exists, which declares that no server of the ensemble has ever had data.
    pub fn has_new_ensemble_file(&self) -> bool {
        files::list(&*self.disk, &self.data_dir)
            .is_ok_and(|names| names.iter().any(|name| name == NEW_ENSEMBLE_FILE))
    }

    /// Removes the marker file [`NEW_ENSEMBLE_FILE`]. It is valid for one bootstrap only, so that a server that later loses its disk
    /// is not mistaken for a new server.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn remove_new_ensemble_file(&self) -> Result<(), DataError> {
        Ok(files::remove(&*self.disk, &self.data_dir.join(NEW_ENSEMBLE_FILE))?)
    }
}

/// Returns the state of a server whose unusable data is still in place.
fn rejoining(lost: LostData, held: Option<DataDir>) -> Uninitialized {
    let LostData { node, why, .. } = lost;
    Uninitialized { node, prior_data: PriorData::Lost(why), dir_state: DataDirState::Occupied(held) }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use ostler_storage::{Batch, Entry, Fault, SUBDIRECTORY, SimDisk};

    use super::*;
    use crate::{Recovered, initial_state};

    const OLD: Identity = Identity { cluster_id: 7, node_id: 8 };

    struct Server {
        paths: DataPaths,
        last_id: u64,
        aside: Vec<SetAside>,
        may_go_on: bool,
        must_discard: bool,
    }

    impl StartupHooks for Server {
        type Data = Recovered;
        type Error = DataError;

        fn random_id(&mut self) -> u64 {
            self.last_id += 1;
            self.last_id
        }

        fn now(&mut self) -> (u64, String) {
            (1, "20261220T021000Z".to_owned())
        }

        fn check_may_start(&mut self) -> Result<(), DataError> {
            if self.may_go_on {
                Ok(())
            } else {
                Err(DataError::Inconsistent("there is newer data".to_owned()))
            }
        }

        fn read(&mut self, data_dir: DataDir, fresh: Identity) -> Result<Recovered, DataError> {
            crate::recovery::recover_unapplied(data_dir, ExpectIdentity::OrCreate(fresh), self.paths.log)
        }

        fn must_discard(&mut self, _: &Recovered) -> bool {
            self.must_discard
        }

        fn permanent_failure(&mut self, error: &DataError) -> Option<String> {
            self.paths.permanent_failure(error)
        }

        fn has_set_aside(&mut self, aside: SetAside, _snapshot_dir: &Path) {
            self.aside.push(aside);
        }
    }

    fn server(disk: &SimDisk, data_log_dir: &str, last_id: u64) -> Server {
        let paths = DataPaths {
            disk: Arc::new(disk.clone()),
            data_dir: "/data".into(),
            data_log_dir: data_log_dir.into(),
            log: LogOptions::with_segment_bytes(4096),
        };
        Server { paths, last_id, aside: Vec::new(), may_go_on: true, must_discard: false }
    }

    impl Server {
        fn start(&mut self) -> StartupState<Recovered> {
            self.paths.clone().start(self).unwrap()
        }

        fn uninitialized(&mut self) -> Uninitialized {
            let StartupState::Uninitialized(uninitialized) = self.start() else { panic!("there is data") };
            uninitialized
        }

        fn data(&mut self) -> Recovered {
            let StartupState::Data(data) = self.start() else { panic!("there is no data") };
            data
        }

        /// Bootstraps a cluster with this node, or joins one.
        fn begin_life(
            &mut self,
            uninitialized: Uninitialized,
            bootstraps: bool,
        ) -> Result<Recovered, DataError> {
            let identity = Identity { cluster_id: 9, node_id: uninitialized.node.0 };
            let state = bootstraps.then(|| Box::new(initial_state(BTreeMap::new(), 7, 1)));
            self.paths.clone().initialize(self, uninitialized, identity, state)
        }

        fn write_entries(&mut self) {
            let mut data = self.read(self.paths.open().unwrap(), OLD).unwrap();
            let entry = |index| Entry { term: 1, index, data: vec![7; 900].into(), ..Entry::default() };
            for index in 1..=3 {
                let batch = Batch { entries: vec![entry(index)], must_sync: true, ..Batch::default() };
                data.log.append(&[batch]).unwrap();
            }
        }

        /// Corrupts the first of those entries. A second call repairs it.
        fn flip_bit(&self, disk: &SimDisk) {
            let segment = self.paths.data_log_dir.join(SUBDIRECTORY).join("0000000000000001.wal");
            disk.damage(&segment, |bytes| bytes[600] ^= 1);
        }

        /// Leaves data of a previous node, which must not be used.
        fn lose_data(&mut self) {
            drop(self.read(self.paths.open().unwrap(), OLD).unwrap());
            let paths = self.paths.clone();
            paths.mark(self, true, "it is old").unwrap();
        }
    }

    #[test]
    fn crash_during_bootstrap_preserves_the_node_id() {
        let mut outcomes = BTreeSet::new();
        for (has_lost, log_dir, bootstraps) in
            [(false, "/data", true), (false, "/log", false), (true, "/data", false), (true, "/log", true)]
        {
            for (seed, operation) in (0..).map(|seed| (seed, seed / 4)) {
                let disk = SimDisk::new(seed);
                let mut first = server(&disk, log_dir, 100);
                if has_lost {
                    first.lose_data();
                }
                let uninitialized = first.uninitialized();
                let node = uninitialized.node;
                disk.fail_at(operation, Fault::Crash);
                let born = first.begin_life(uninitialized, bootstraps);
                let has_crashed = disk.crashed();
                assert_ne!(has_crashed, born.is_ok());
                drop(born);
                if seed % 2 == 0 {
                    disk.kill()
                } else {
                    disk.power_cut(seed)
                }

                let mut next = server(&disk, log_dir, 200);
                let what = format!("operation {operation}, seed {seed}, {log_dir}, lost: {has_lost}");
                match next.start() {
                    StartupState::Data(data) => {
                        assert_eq!(data.identity, Identity { cluster_id: 9, node_id: node.0 }, "{what}");
                        assert_eq!(data.log_tail.applied.0, u64::from(bootstraps), "{what}");
                        outcomes.insert("initialized");
                    }
                    StartupState::Uninitialized(uninitialized) => {
                        assert!(has_crashed, "{what}: already initialized");
                        assert_eq!(uninitialized.node, node, "{what}");
                        assert_eq!(
                            matches!(uninitialized.prior_data, PriorData::Lost(_)),
                            has_lost,
                            "{what}"
                        );
                        let data = next.begin_life(uninitialized, bootstraps).unwrap();
                        assert_eq!(data.identity.node_id, node.0, "{what}");
                        drop(data);
                        next.data();
                        outcomes.insert("uninitialized");
                    }
                }
                assert!(!LostData::is_marked(&disk, &next.paths.data_dir), "{what}");
                if !has_crashed {
                    break;
                }
            }
        }
        assert_eq!(outcomes, BTreeSet::from(["initialized", "uninitialized"]));
    }

    #[test]
    fn crash_while_discarding_unused_data_leaves_all_of_it_or_a_new_server() {
        let mut outcomes = BTreeSet::new();
        for log_dir in ["/data", "/log"] {
            let standalone = SimDisk::new(1);
            server(&standalone, log_dir, 100).write_entries();
            for (seed, operation) in (0..).map(|seed| (seed, seed / 4)) {
                let disk = standalone.fork();
                let mut first = Server { must_discard: true, ..server(&disk, log_dir, 200) };
                disk.fail_at(operation, Fault::Crash);
                drop(first.paths.clone().start(&mut first));
                let has_crashed = disk.crashed();
                disk.power_cut(seed);
                let mut next = server(&disk, log_dir, 300);
                match next.start() {
                    StartupState::Data(data) => {
                        assert_eq!((data.identity, data.last().0, has_crashed), (OLD, 3, true))
                    }
                    StartupState::Uninitialized(uninitialized) => {
                        assert!(
                            uninitialized.prior_data == PriorData::New && uninitialized.node.0 != OLD.node_id,
                            "seed {seed}"
                        );
                        assert_eq!(next.begin_life(uninitialized, false).unwrap().last().0, 0, "seed {seed}");
                        outcomes.insert(has_crashed);
                    }
                }
                if !has_crashed {
                    break;
                }
            }
        }
        assert_eq!(outcomes.len(), 2);
    }

    #[test]
    fn events_and_session_records_are_discarded_only_with_the_data() {
        for must_discard in [false, true] {
            let disk = SimDisk::new(1);
            server(&disk, "/log", 100).write_entries();
            let mut next = Server { must_discard, ..server(&disk, "/log", 200) };
            let dir = next.paths.data_dir.join(SUBDIRECTORY);
            let records = [HISTORY_FILE, RECENT_HISTORY_FILE, SESSIONS_FILE].map(|name| dir.join(name));
            for file in &records {
                files::write(&disk, file, "of server 1").unwrap();
            }
            drop(next.start());
            assert_eq!(records.map(|file| files::read(&disk, &file).unwrap().is_none()), [must_discard; 3]);
        }
    }

    #[test]
    fn corrupt_data_is_kept_until_the_new_node_is_a_member() {
        let disk = SimDisk::new(1);
        let mut server = server(&disk, "/data", 100);
        server.write_entries();
        server.flip_bit(&disk);
        let first = server.uninitialized();
        assert!(
            matches!(&first.prior_data, PriorData::Lost(why) if why.contains("is corrupt at offset")),
            "{:?}",
            first.prior_data
        );
        let node = first.node;
        drop(first);
        assert_eq!(server.uninitialized().node, node, "the ensemble may know it already");
        server.flip_bit(&disk);
        assert_eq!(server.data().identity, OLD, "the damage is gone");
    }

    #[test]
    fn crash_while_replacing_corrupt_data_leaves_the_marker_or_complete_data() {
        let damaged = SimDisk::new(1);
        let mut old = server(&damaged, "/log", 100);
        old.write_entries();
        old.flip_bit(&damaged);
        for operation in 0.. {
            let disk = damaged.fork();
            let mut server = server(&disk, "/log", 200);
            let is_marked = || LostData::is_marked(&disk, Path::new("/data"));
            let uninitialized = server.uninitialized();
            let node = uninitialized.node;
            disk.fail_at(operation, Fault::Crash);
            if server.begin_life(uninitialized, true).is_ok() {
                assert!(!is_marked());
                break;
            }
            disk.kill();
            match server.start() {
                StartupState::Uninitialized(uninitialized) => {
                    assert_eq!((uninitialized.node, is_marked()), (node, true), "{operation}")
                }
                StartupState::Data(data) => {
                    let found = (data.identity.node_id, data.last(), is_marked());
                    assert_eq!(found, (node.0, (1, 1), false), "{operation}");
                }
            }
        }
    }

    #[test]
    fn data_rejected_by_the_hooks_is_neither_used_nor_lost() {
        let disk = SimDisk::new(1);
        let mut server = server(&disk, "/data", 100);
        server.write_entries();
        server.may_go_on = false;
        assert!(matches!(server.paths.clone().start(&mut server), Err(DataError::Inconsistent(_))));
        server.may_go_on = true;
        assert_eq!(server.data().identity, OLD);
    }

    #[test]
    fn standalone_data_written_after_an_interrupted_bootstrap_is_kept() {
        let disk = SimDisk::new(1);
        let mut server = server(&disk, "/data", 100);
        let node_id = server.uninitialized().node.0;
        let paths = server.paths.clone();
        drop(server.read(paths.open().unwrap(), Identity { cluster_id: 9, node_id }).unwrap());
        let data_dir = paths.open().unwrap();
        assert_eq!(paths.uninitialized_node(&data_dir).unwrap(), Some(NodeId(node_id)));
        assert!(data_dir.is_fresh().unwrap(), "its own beginnings are removed");
        drop(server.read(data_dir, OLD).unwrap());
        for _ in 0..2 {
            let data_dir = paths.open().unwrap();
            assert_eq!(paths.uninitialized_node(&data_dir).unwrap(), None);
            assert!(!data_dir.is_fresh().unwrap());
        }
    }

    #[test]
    fn data_written_under_the_identity_of_an_interrupted_bootstrap_is_kept() {
        let disk = SimDisk::new(1);
        let mut server = server(&disk, "/data", 100);
        let identity = Identity { cluster_id: 9, node_id: server.uninitialized().node.0 };
        let mut used = server.read(server.paths.open().unwrap(), identity).unwrap();
        let entries = [1, 2].map(|index| Entry { term: 1, index, ..Entry::default() }).into();
        used.log.append(&[Batch { entries, must_sync: true, ..Batch::default() }]).unwrap();
        drop(used);
        let data = server.data();
        assert_eq!((data.identity, data.log_tail.entries.len()), (identity, 2));
        let uninitialized = disk.contents(&data.data_dir.snapshot_dir().join(UNINITIALIZED_FILE));
        assert_eq!(uninitialized, None, "if corrupted, the log would be removed as a bootstrap leftover");
    }

    #[test]
    fn restarted_bootstrap_removes_only_its_own_files() {
        let disk = SimDisk::new(1);
        let mut server = server(&disk, "/log", 100);
        let node = server.uninitialized().node;
        let dirs = ["/data", "/log"].map(|dir| Path::new(dir).join(SUBDIRECTORY));
        for dir in &dirs {
            for name in [SECRET_FILE, "1.wal", "1.snap", "1.tmp", "notes"] {
                files::write(&disk, &dir.join(name), "x").unwrap();
            }
        }
        assert_eq!(server.uninitialized().node, node);
        let left =
            |dir| disk.list(dir).unwrap().into_iter().filter(|name| name != "lock").collect::<Vec<_>>();
        assert_eq!(left(&dirs[0]), ["notes", UNINITIALIZED_FILE]);
        assert_eq!(left(&dirs[1]), ["notes"]);
    }

    #[test]
    fn partially_written_node_id_is_regenerated() {
        for text in ["", "0000000", "?"] {
            let disk = SimDisk::new(1);
            let mut server = server(&disk, "/data", 100);
            let node = server.uninitialized().node;
            disk.damage(&Path::new("/data").join(SUBDIRECTORY).join(UNINITIALIZED_FILE), |bytes| {
                *bytes = text.into()
            });
            assert_eq!(server.uninitialized().node, NodeId(node.0 + 1), "{text}");
        }
    }

    /// Returns a server with an interrupted bootstrap and `entries` entries written under the leftover identity.
    fn interrupted(disk: &SimDisk, entries: u64) -> Server {
        let mut server = server(disk, "/data", 100);
        let identity = Identity { cluster_id: 9, node_id: server.uninitialized().node.0 };
        let mut data = server.read(server.paths.open().unwrap(), identity).unwrap();
        let entries = (1..=entries).map(|index| Entry { term: 1, index, ..Entry::default() }).collect();
        data.log.append(&[Batch { entries, must_sync: true, ..Batch::default() }]).unwrap();
        server
    }

    #[test]
    fn the_first_entry_of_a_cluster_is_no_history() {
        assert!(matches!(interrupted(&SimDisk::new(1), 1).uninitialized().prior_data, PriorData::New));
    }

    #[test]
    fn a_log_that_cannot_be_read_at_the_moment_is_not_removed() {
        let whole = SimDisk::new(1);
        interrupted(&whole, 2);
        for read in 0.. {
            let disk = whole.fork();
            let mut server = server(&disk, "/data", 200);
            let before = disk.reads();
            disk.fail_read_at(read);
            drop(server.paths.clone().start(&mut server));
            if disk.reads() <= before + read {
                break;
            }
            assert_eq!(server.data().log_tail.entries.len(), 2, "read {read}");
        }
    }

    #[test]
    fn data_that_is_void_is_not_used_and_is_set_aside_when_the_new_node_is_a_member() {
        let disk = SimDisk::new(1);
        let mut server = server(&disk, "/data", 100);
        server.lose_data();
        let uninitialized = server.uninitialized();
        assert_eq!(uninitialized.prior_data, PriorData::Lost("it is old".to_owned()));
        assert_ne!(uninitialized.node.0, OLD.node_id);
        assert_eq!(server.aside, []);
        server.begin_life(uninitialized, false).unwrap();
        let [aside] = &server.aside[..] else { panic!("{:?}", server.aside) };
        assert_eq!(disk.contents(&aside.dir.join("reason")).unwrap(), b"it is old\n");
    }

    #[test]
    fn zookeeper_data_blocks_startup_only_if_the_server_never_had_data() {
        let disk = SimDisk::new(1);
        let mut server = server(&disk, "/data", 100);
        disk.create_dir_all(Path::new("/data/version-2")).unwrap();
        files::write(&disk, Path::new("/data/version-2/log.1"), "x").unwrap();
        let paths = server.paths.clone();
        let result = paths.start(&mut server);
        assert!(matches!(result, Err(DataError::DataDir(DataDirError::ZooKeeperData { .. }))));
        assert!(!LostData::is_marked(&disk, &paths.data_dir));

        let node = paths.mark(&mut server, true, "it is old").unwrap().node;
        let uninitialized = server.uninitialized();
        assert_eq!(uninitialized.node, node);
        assert_eq!(server.begin_life(uninitialized, false).unwrap().identity.node_id, node.0);
    }

    #[test]
    fn new_ensemble_file_is_removed_once_the_server_has_data() {
        let disk = SimDisk::new(1);
        let mut server = server(&disk, "/data", 100);
        let say = || files::write(&disk, &Path::new("/data").join(NEW_ENSEMBLE_FILE), "").unwrap();
        drop(server.uninitialized());
        assert!(!server.paths.has_new_ensemble_file());
        say();
        let uninitialized = server.uninitialized();
        assert!(server.paths.has_new_ensemble_file());
        server.begin_life(uninitialized, true).unwrap();
        assert!(!server.paths.has_new_ensemble_file());
        // A marker created on an initialized server must be removed, or it would take effect after a later data loss.
        say();
        server.data();
        assert!(!server.paths.has_new_ensemble_file());
    }
}
