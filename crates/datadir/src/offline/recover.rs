//! `ostler recover --new-cluster`: turns one surviving data directory into the first server of a new cluster, after a
//! majority of the old cluster's disks is lost.
//!
//! The recovered state includes every entry on this disk, acknowledged or not, up to any corruption. It is written as
//! the initial snapshot of a new identity in a work directory, which is then atomically exchanged with the old
//! directory. The old data is kept. A crash before the exchange leaves the old data unchanged; after it, the next run
//! completes the recovery.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use ostler_config::{DataConfig, Overrides};
use ostler_engine::SharedState;
use ostler_node::{Recovered, SECRET_FILE, StateLoader};
use ostler_platform::random::random_id;
use ostler_replication::LogEntry;
use ostler_storage::{DataDir, Identity, SUBDIRECTORY, SalvagedData};
use ostler_tree::{Member, State};
use ostler_types::member::Role;
use ostler_types::{NodeId, ServerId};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde::Serialize;

use super::check::status_of_stopped;
use super::owner::Owner;
use super::restore::{end_sessions, skip_lost_zxids};
use crate::completeness::{Completeness, DirStatus, LogEnd};
pub use crate::error::RecoverError;
use crate::lost_data;
use crate::recovery::{self, RecoveryError};
use crate::threads::Threads;

/// Work directory next to `ostler`. Exists until the old data has its final name.
const WORK: &str = "ostler.recovering";
/// Marker file in the work directory of dataDir: the new data is durable and the directories may be exchanged.
const READY: &str = "ready";
/// Marker file in each new `ostler` directory that identifies the recovery that created it.
const RECOVERY_MARKER: &str = "recovered";

/// Describes the surviving data and the effect of recovering from it. `Display` prints the text report.
#[derive(Clone, Debug, Serialize)]
pub struct RecoverReport {
    /// The directory.
    pub data_dir: PathBuf,
    /// The old cluster id, in hex.
    pub cluster_id: String,
    /// The server id, if the server was an ensemble member.
    pub server: Option<i64>,
    /// All servers of the ensemble.
    pub members: Vec<i64>,
    /// The last entry of the log.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    pub completeness: Completeness,
    /// The last transaction, in hex.
    pub zxid: String,
    /// Time of the last transaction by the leader's clock, in Unix milliseconds.
    pub time_ms: i64,
    /// Number of trailing entries that this server did not know to be committed. They are kept.
    pub undecided_entries: u64,
    /// Description of the corruption, if any. Later entries are lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damage: Option<String>,
    /// Znodes, the built-in ones included.
    pub znodes: usize,
    pub sessions: usize,
}

/// The result of a completed recovery.
#[derive(Clone, Debug, Serialize)]
pub struct NewCluster {
    /// The new cluster, in hex.
    pub cluster_id: String,
    /// The directories that now hold the old data.
    pub kept: Vec<PathBuf>,
}

/// A surviving data directory, read and locked.
pub struct Survivor {
    report: RecoverReport,
    config: DataConfig,
    state: SharedState,
    old: Identity,
    log_end: LogEnd,
    /// Locks the old data until the new data replaces it.
    locked: DataDir,
}

/// The contents read from a data directory.
struct DirContents {
    locked: DataDir,
    identity: Identity,
    /// The state before `log`.
    state: State,
    log: Vec<LogEntry>,
    commit: u64,
    damage: Option<String>,
}

/// Completes an interrupted recovery, if there is one, and returns its result.
///
/// # Errors
/// A file system operation failed. The call can be retried.
pub fn finish_interrupted(data_dir: &Path, data_log_dir: &Path) -> Result<Option<NewCluster>, RecoverError> {
    let swap = SwapDirs::new(data_dir, data_log_dir);
    match fs::read_to_string(swap.ready()) {
        Ok(mark) => swap.finish(mark.trim()).map(Some),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(RecoverError::Io { what: "read", path: swap.ready(), source }),
    }
}

/// Reads the data directory of a stopped server, up to its last entry.
///
/// # Errors
/// The directory is empty, corrupt, unreadable or in use.
pub fn examine(data_dir: &Path, data_log_dir: &Path) -> Result<Survivor, RecoverError> {
    let config = config_of(data_dir, data_log_dir)?;
    let read = read(&config);
    keep_owner(&config, None);
    Survivor::new(config, read?)
}

/// Like [`examine`], but reads corrupt data up to the corruption. The caller must report the loss to the user.
///
/// # Errors
/// None of the data is usable.
pub fn examine_damaged(data_dir: &Path, data_log_dir: &Path) -> Result<Survivor, RecoverError> {
    let config = config_of(data_dir, data_log_dir)?;
    let read = match read(&config) {
        Err(RecoverError::Recovery(error)) => match lost_data::fault(&error, &config) {
            Some(damage) => read_salvaged(&config, damage).and_then(|read| read.ok_or(error)),
            None => Err(error),
        }
        .map_err(RecoverError::from),
        read => read,
    };
    keep_owner(&config, None);
    Survivor::new(config, read?)
}

/// Gives new files to the owner of the old data. Reading may create some too, such as the lock.
fn keep_owner(config: &DataConfig, work: Option<&str>) {
    for dir in [&config.data_dir, &config.data_log_dir] {
        Owner::of(&dir.join(SUBDIRECTORY)).inspect(|owner| owner.adopt(dir, work));
    }
}

/// The settings for a directory that holds data.
fn config_of(data_dir: &Path, data_log_dir: &Path) -> Result<DataConfig, RecoverError> {
    for dir in [data_dir, data_log_dir] {
        if !dir.join(SUBDIRECTORY).is_dir() {
            return Err(RecoverError::NoData(dir.to_owned()));
        }
    }
    let overrides = Overrides { data_dir: Some(data_dir.to_owned()), ..Overrides::default() };
    let mut config = ostler_config::standalone_default(&overrides)?.config.data;
    config.data_log_dir = data_log_dir.to_owned();
    Ok(config)
}

fn read(config: &DataConfig) -> Result<DirContents, RecoverError> {
    let directory = recovery::open(config)?;
    if directory.is_fresh().map_err(RecoveryError::from)? {
        return Err(RecoverError::NoData(config.data_dir.clone()));
    }
    let Recovered { data_dir, identity, state, log_tail, .. } =
        recovery::recover(directory, recovery::new_identity(), config)?.data;
    let commit = log_tail.hard_state.commit;
    Ok(DirContents { locked: data_dir, identity, state, log: log_tail.entries, commit, damage: None })
}

/// Reads the data before the corruption, if there is any.
fn read_salvaged(config: &DataConfig, damage: String) -> Result<Option<DirContents>, RecoveryError> {
    let locked = recovery::open_beside_zookeeper(config)?;
    let (threads, on_restored) = (Threads::one_per_core(), &mut || {});
    let mut loader = StateLoader::new(random_id(), recovery::data_paths(config).log, &threads, on_restored);
    let Some(SalvagedData { identity, entries, commit, .. }) = locked.salvage_into(&mut loader)? else {
        return Ok(None);
    };
    let state = loader.into_state()?;
    let log = ostler_node::log_entries(entries)?;
    Ok(Some(DirContents { locked, identity, state, log, commit, damage: Some(damage) }))
}

impl Survivor {
    fn new(config: DataConfig, read: DirContents) -> Result<Survivor, RecoverError> {
        let DirContents { locked, identity, state, log, commit, damage } = read;
        let snapshot = state.applied_index().0;
        let state: SharedState = Arc::new(parking_lot::RwLock::new(state));
        ostler_engine::replay(&state, &log)?;
        let status = match damage {
            Some(_) => DirStatus::Lost,
            None => status_of_stopped(&config.data_dir).map_err(RecoveryError::from)?,
        };
        let (report, log_end) = {
            let state = state.read();
            let membership = state.membership();
            let index = state.applied_index().0;
            let log_end = LogEnd::new(identity, (state.applied_term().0, index), status);
            let report = RecoverReport {
                data_dir: config.data_dir.clone(),
                cluster_id: format!("{:016x}", identity.cluster_id),
                server: membership
                    .server_of(NodeId(identity.node_id))
                    .map(|slot| membership.id_of(slot).get()),
                members: membership.by_id(&membership.members).into_keys().map(ServerId::get).collect(),
                index,
                term: log_end.term,
                completeness: log_end.among(&membership.voters, &[]),
                zxid: state.last_zxid().to_string(),
                time_ms: state.time_ms(),
                undecided_entries: index.saturating_sub(commit.max(snapshot)),
                damage,
                znodes: state.node_count() - 1,
                sessions: state.sessions().len(),
            };
            (report, log_end)
        };
        Ok(Survivor { report, config, state, old: identity, log_end, locked })
    }

    pub fn report(&self) -> &RecoverReport {
        &self.report
    }

    /// Assesses the data by the logs of other stopped servers of its cluster.
    pub(crate) fn completeness(&self, others: &[(PathBuf, LogEnd)]) -> Completeness {
        self.log_end.among(&self.state.read().membership().voters, others)
    }

    /// Describes the risk if the lock cannot show that the server is stopped.
    pub fn lock_warning(&self) -> Option<&str> {
        self.locked.lock_warning()
    }

    /// Returns the state after the last entry.
    pub fn state(&self) -> &SharedState {
        &self.state
    }

    /// Turns the data into a new cluster with this server as its only member.
    ///
    /// # Errors
    /// A write failed. Either the old data is unchanged, or the next run completes the recovery.
    pub fn found_new_cluster(self) -> Result<NewCluster, RecoverError> {
        self.fence_old_clients()?;
        let swap = SwapDirs::new(&self.config.data_dir, &self.config.data_log_dir);
        swap.clear()?;
        let identity = recovery::new_identity();
        let members = {
            let state = self.state.read();
            let membership = state.membership();
            let own = membership.server_of(NodeId(self.old.node_id));
            let own = own.and_then(|slot| Some((membership.id_of(slot), membership.members.get(&slot)?)));
            own.map(|(server, member)| {
                let mut spec = member.spec.clone();
                spec.role = Role::Participant;
                (server, Member { node: Some(NodeId(identity.node_id)), spec })
            })
            .into_iter()
            .collect()
        };
        self.state.write().reset_membership(members);
        self.state.write().renew_boots(random_id() as u32);
        let digest = self.write(identity)?;
        let found = self.read_back(identity)?;
        if found != digest {
            return Err(RecoverError::Differs { expected: digest, found });
        }
        self.keep_secret()?;
        let mark = format!("{:016x}", identity.cluster_id);
        swap.label(&mark)?;
        keep_owner(&self.config, Some(WORK));
        write_durably(&swap.ready(), &mark)?;
        let done = swap.finish(&mark)?;
        drop(self.locked);
        Ok(done)
    }

    /// Skips zxids and ends the sessions, as a restore does (decision 10). Even data that looks complete may be an old
    /// copy.
    fn fence_old_clients(&self) -> Result<(), RecoverError> {
        let mut state = self.state.write();
        if !skip_lost_zxids(&mut state, self.report.time_ms as u64) {
            return Err(RecoverError::Zxid(state.last_zxid()));
        }
        end_sessions(&mut state);
        Ok(())
    }

    /// Keeps the old secret: joining servers may have received it from a server of the old cluster that still runs.
    fn keep_secret(&self) -> Result<(), RecoverError> {
        let file = |data_dir: &Path| data_dir.join(SUBDIRECTORY).join(SECRET_FILE);
        let (old, new) = (file(&self.config.data_dir), file(&self.new_config().data_dir));
        match fs::copy(&old, new) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                Err(RecoverError::Io { what: "copy", path: old, source })
            }
            _ => Ok(()),
        }
    }

    fn new_config(&self) -> DataConfig {
        let work = |dir: &Path| dir.join(WORK);
        DataConfig {
            data_dir: work(&self.config.data_dir),
            data_log_dir: work(&self.config.data_log_dir),
            ..self.config.clone()
        }
    }

    fn write(&self, identity: Identity) -> Result<u64, RecoverError> {
        let directory = recovery::open(&self.new_config())?;
        let mut state = self.state.write();
        recovery::write_founding(&directory, identity, &mut state, &self.config)?;
        Ok(state.agreement_digest())
    }

    /// Opens the new data as a server would, which also completes the log, and returns its digest.
    fn read_back(&self, identity: Identity) -> Result<u64, RecoverError> {
        let config = self.new_config();
        let directory: DataDir = recovery::open(&config)?;
        Ok(recovery::recover(directory, identity, &config)?.data.state.agreement_digest())
    }
}

/// The directories whose data is exchanged: dataLogDir first and dataDir last. They may be the same.
struct SwapDirs {
    dirs: Vec<PathBuf>,
}

impl SwapDirs {
    fn new(data_dir: &Path, data_log_dir: &Path) -> SwapDirs {
        let mut dirs = vec![data_log_dir.to_owned(), data_dir.to_owned()];
        dirs.dedup();
        SwapDirs { dirs }
    }

    fn ready(&self) -> PathBuf {
        self.dirs.last().expect("there is dataDir").join(WORK).join(READY)
    }

    /// Removes the work directories, such as those of a run interrupted before the exchange.
    fn clear(&self) -> Result<(), RecoverError> {
        for dir in &self.dirs {
            let work = dir.join(WORK);
            match fs::remove_dir_all(&work) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(RecoverError::Io { what: "remove", path: work, source: error });
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Durably labels the new data as that of this recovery.
    fn label(&self, mark: &str) -> Result<(), RecoverError> {
        for dir in &self.dirs {
            write_durably(&dir.join(WORK).join(SUBDIRECTORY).join(RECOVERY_MARKER), mark)?;
            sync(&dir.join(WORK))?;
            sync(dir)?;
        }
        Ok(())
    }

    /// Exchanges the new data with the old, and gives the old data its final name. Idempotent.
    fn finish(&self, mark: &str) -> Result<NewCluster, RecoverError> {
        for dir in &self.dirs {
            let (current, new) = (dir.join(SUBDIRECTORY), dir.join(WORK).join(SUBDIRECTORY));
            let is_new =
                fs::read_to_string(current.join(RECOVERY_MARKER)).is_ok_and(|text| text.trim() == mark);
            if !is_new {
                renameat_with(CWD, &current, CWD, &new, RenameFlags::EXCHANGE).map_err(|error| {
                    RecoverError::Io {
                        what: "replace the old data in",
                        path: dir.clone(),
                        source: error.into(),
                    }
                })?;
                sync(&dir.join(WORK))?;
                sync(dir)?;
            }
        }
        let mut kept = Vec::new();
        for dir in &self.dirs {
            let (old, to) = (dir.join(WORK).join(SUBDIRECTORY), dir.join(format!("ostler.before-{mark}")));
            match fs::rename(&old, &to) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(RecoverError::Io {
                        what: "keep the old data of",
                        path: dir.clone(),
                        source: error,
                    });
                }
                _ => kept.push(to),
            }
            sync(dir)?;
        }
        if let Some(data_dir) = self.dirs.last() {
            lost_data::clear(data_dir).map_err(RecoveryError::from)?;
        }
        // The marker in dataDir is removed last, because it signals an unfinished recovery.
        self.clear()?;
        Ok(NewCluster { cluster_id: mark.to_owned(), kept })
    }
}

fn write_durably(path: &Path, text: &str) -> Result<(), RecoverError> {
    let write = || {
        fs::write(path, format!("{text}\n"))?;
        File::open(path)?.sync_all()
    };
    write().map_err(|source| RecoverError::Io { what: "write", path: path.to_owned(), source })?;
    sync(path.parent().unwrap_or(Path::new("/")))
}

fn sync(dir: &Path) -> Result<(), RecoverError> {
    let synced = ostler_storage::sync_directory(dir);
    synced.map_err(|source| RecoverError::Io { what: "sync", path: dir.to_owned(), source })
}

impl RecoverReport {
    /// As a line of JSON, for scripts.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a report is plain data")
    }
}

impl NewCluster {
    /// As a line of JSON, for scripts.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a report is plain data")
    }
}

impl fmt::Display for RecoverReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}: cluster {}", self.data_dir.display(), self.cluster_id)?;
        match self.server {
            Some(server) => writeln!(f, "  server {server} of {:?}", self.members)?,
            None => writeln!(f, "  a standalone server")?,
        }
        let ago = ostler_platform::clock::wall_ms().saturating_sub(self.time_ms) / 1000;
        writeln!(
            f,
            "  last entry {} of term {}, zxid {}, made {ago} seconds ago; {} znodes, {} sessions",
            self.index, self.term, self.zxid, self.znodes, self.sessions
        )?;
        writeln!(
            f,
            "  the last {} entries are not known to be committed; they are kept",
            self.undecided_entries
        )?;
        if let Some(damage) = &self.damage {
            writeln!(f, "  CORRUPT: {damage}. All later entries on this server are lost too")?;
        }
        writeln!(f, "  {}", self.completeness)?;
        if self.completeness != Completeness::Proven && self.members.len() > 1 {
            writeln!(
                f,
                "  recover the server whose last entry has the highest term and, within it, the highest number"
            )?;
        }
        writeln!(
            f,
            "It becomes the first server of a new cluster. All sessions end, and their ephemeral znodes after their timeouts.\n\
             LOST: every write that the other servers acknowledged without this one, that is, everything \
             after zxid {}.\n\
             Servers of the old cluster cannot join the new one with the data they have. Make sure that none of them \
             runs any more: clients could still use it.",
            self.zxid
        )
    }
}

impl fmt::Display for NewCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Done: this is the first server of cluster {}.", self.cluster_id)?;
        for kept in &self.kept {
            writeln!(
                f,
                "The old data is kept in {}; remove it when it is not needed any more.",
                kept.display()
            )?;
        }
        write!(
            f,
            "Start the server with its configuration, and the other servers with empty data directories. \
             It serves once a majority of the voters in its server.N lines has joined. To serve alone, \
             remove the other servers' lines."
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW: &str = "00000000000000ab";

    /// Directories with old data, and new data that is complete.
    fn prepared(dirs: &[PathBuf]) -> SwapDirs {
        for dir in dirs {
            for (at, text) in [(dir.join(SUBDIRECTORY), "old"), (dir.join(WORK).join(SUBDIRECTORY), "new")] {
                fs::create_dir_all(&at).unwrap();
                fs::write(at.join("data"), text).unwrap();
            }
        }
        let swap = SwapDirs { dirs: dirs.to_vec() };
        swap.label(NEW).unwrap();
        write_durably(&swap.ready(), NEW).unwrap();
        swap
    }

    fn assert_finished(swap: &SwapDirs) {
        for dir in &swap.dirs {
            assert_eq!(fs::read_to_string(dir.join(SUBDIRECTORY).join("data")).unwrap(), "new");
            let old = dir.join(format!("ostler.before-{NEW}")).join("data");
            assert_eq!(fs::read_to_string(old).unwrap(), "old");
            assert!(!dir.join(WORK).exists());
        }
    }

    fn exchange(dir: &Path) {
        let (current, new) = (dir.join(SUBDIRECTORY), dir.join(WORK).join(SUBDIRECTORY));
        renameat_with(CWD, current, CWD, new, RenameFlags::EXCHANGE).unwrap();
    }

    fn keep(dir: &Path) {
        fs::rename(dir.join(WORK).join(SUBDIRECTORY), dir.join(format!("ostler.before-{NEW}"))).unwrap();
    }

    /// After a crash at any step, the next run does the remaining steps.
    #[test]
    fn an_interrupted_exchange_is_finished() {
        let steps: [fn(&[PathBuf]); 6] = [
            |_| {},
            |dirs| exchange(&dirs[0]),
            |dirs| exchange(&dirs[1]),
            |dirs| keep(&dirs[0]),
            |dirs| keep(&dirs[1]),
            |dirs| fs::remove_dir_all(dirs[0].join(WORK)).unwrap(),
        ];
        for crash_after in 0..steps.len() {
            let root = tempfile::tempdir().unwrap();
            let dirs = ["log", "data"].map(|name| root.path().join(name));
            let swap = prepared(&dirs);
            for step in &steps[..=crash_after] {
                step(&dirs);
            }
            let done = finish_interrupted(&dirs[1], &dirs[0]).unwrap().unwrap();
            assert_eq!((done.cluster_id.as_str(), done.kept.len()), (NEW, 2));
            assert_finished(&swap);
            assert!(finish_interrupted(&dirs[1], &dirs[0]).unwrap().is_none(), "there is nothing left to do");
        }
    }

    #[test]
    fn a_shared_directory_is_exchanged_once() {
        let root = tempfile::tempdir().unwrap();
        let swap = prepared(&[root.path().to_owned()]);
        finish_interrupted(root.path(), root.path()).unwrap().unwrap();
        assert_finished(&swap);
    }

    #[test]
    fn nothing_is_exchanged_before_the_new_data_is_durable() {
        let root = tempfile::tempdir().unwrap();
        let swap = prepared(&[root.path().to_owned()]);
        fs::remove_file(swap.ready()).unwrap();
        assert!(finish_interrupted(root.path(), root.path()).unwrap().is_none());
        swap.clear().unwrap();
        assert_eq!(fs::read_to_string(root.path().join(SUBDIRECTORY).join("data")).unwrap(), "old");
        assert!(!root.path().join(WORK).exists());
    }

    #[test]
    fn a_directory_without_data_is_refused_and_stays_empty() {
        let root = tempfile::tempdir().unwrap();
        assert!(matches!(examine(root.path(), root.path()), Err(RecoverError::NoData(_))));
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
    }
}
