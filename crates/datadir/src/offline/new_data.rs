//! Creates a data directory from a state. The data is written under a temporary name, verified, and then renamed.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use ostler_backup::BackupPosition;
use ostler_config::{DataConfig, Overrides};
use ostler_platform::clock;
use ostler_storage::{DiskError, FileLock, Identity, SUBDIRECTORY};
use ostler_tree::State;
use ostler_types::Zxid;

use super::owner::Owner;
pub use crate::error::NewDataError;
use crate::{IMPORT_WORK_DIR as WORK, lost_data, recovery};

/// The new directories: that of the log first, dataDir last; they may be the same.
pub struct NewData {
    dirs: Vec<PathBuf>,
    /// Exclude concurrent commands, which would remove this one's work directories.
    _locks: Vec<FileLock>,
}

impl NewData {
    /// Refuses directories that hold data.
    pub(crate) fn refuse_existing(dirs: [&Path; 2]) -> Result<(), NewDataError> {
        match dirs.map(|dir| dir.join(SUBDIRECTORY)).into_iter().find(|data| data.exists()) {
            Some(data) => Err(NewDataError::Exists(data)),
            None => Ok(()),
        }
    }

    /// Creates the directories, unless they already contain data. No server starts there until they are
    /// [filled](Self::fill).
    pub fn begin(data_dir: &Path, log_dir: &Path) -> Result<NewData, NewDataError> {
        NewData::refuse_existing([data_dir, log_dir])?;
        let mut dirs = vec![log_dir.to_owned(), data_dir.to_owned()];
        for dir in &mut dirs {
            fs::create_dir_all(&*dir).map_err(io_error("create", dir))?;
            // One directory may have been given by two names.
            *dir = dir.canonicalize().map_err(io_error("find", dir))?;
        }
        dirs.dedup();
        let mut locks = Vec::new();
        for dir in &dirs {
            locks.push(lock(dir)?);
            let work = dir.join(WORK);
            remove(&work)?;
            fs::create_dir(&work).map_err(io_error("create", &work))?;
        }
        Ok(NewData { dirs, _locks: locks })
    }

    /// Writes `state` as the initial data of a new cluster.
    pub fn fill(self, state: State) -> Result<Identity, NewDataError> {
        self.fill_as(recovery::new_identity(), state, None)
    }

    /// Like [`fill`](Self::fill), with a given identity. `backup` is the last zxid and the cluster id of the backup that `state`
    /// comes from.
    pub(crate) fn fill_as(
        self,
        identity: Identity,
        mut state: State,
        backup: Option<(Zxid, u64)>,
    ) -> Result<Identity, NewDataError> {
        let config = self.config()?;
        recovery::write_founding(&recovery::open(&config)?, identity, &mut state, &config)?;
        let expected = state.agreement_digest();
        // Free the state before reading it back: it may fill most of the memory.
        drop(state);
        let found =
            recovery::recover(recovery::open(&config)?, identity, &config)?.data.state.agreement_digest();
        if found != expected {
            return Err(NewDataError::Differs { expected, found });
        }
        if let Some((zxid, from)) = backup {
            recovery::data_paths(&config).mark_restored(zxid).map_err(recovery::RecoveryError::from)?;
            let (dir, _) = recovery::directories(&config);
            let position = BackupPosition::restored(identity.cluster_id, from, clock::wall_ms() as u64);
            position.write(&dir).map_err(io_error("write to", &dir))?;
        }
        for dir in &self.dirs {
            Owner::of(dir).inspect(|owner| owner.adopt(dir, Some(WORK)));
            let (made, name) = (dir.join(WORK).join(SUBDIRECTORY), dir.join(SUBDIRECTORY));
            fs::rename(&made, &name).map_err(io_error("rename to", &name))?;
            sync(dir)?;
            remove(&dir.join(WORK))?;
        }
        // The new data supersedes any earlier loss.
        lost_data::clear(&self.dirs[self.dirs.len() - 1])?;
        Ok(identity)
    }

    /// Returns the configuration for the work directories.
    fn config(&self) -> Result<DataConfig, NewDataError> {
        let [log_dir, .., data_dir] = [&self.dirs[0], &self.dirs[self.dirs.len() - 1]];
        let overrides = Overrides { data_dir: Some(data_dir.join(WORK)), ..Overrides::default() };
        let config = ostler_config::standalone_default(&overrides)?.config.data;
        Ok(DataConfig { data_log_dir: log_dir.join(WORK), ..config })
    }
}

/// Locks `dir` while a command creates data in it.
pub fn lock(dir: &Path) -> Result<FileLock, NewDataError> {
    let file = File::open(dir).map_err(io_error("open", dir))?;
    FileLock::try_new(file).map_err(|_| NewDataError::Busy(dir.to_owned()))
}

/// Returns a closure that wraps an I/O error with its operation and path.
pub fn io_error<'p>(op: &'static str, path: &'p Path) -> impl FnOnce(io::Error) -> DiskError + use<'p> {
    move |source| DiskError { op, path: path.to_owned(), source }
}

/// Removes a directory if it exists.
pub fn remove(dir: &Path) -> Result<(), DiskError> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(io_error("remove", dir)(error)),
        _ => Ok(()),
    }
}

/// Fsyncs a directory.
pub fn sync(dir: &Path) -> Result<(), DiskError> {
    ostler_storage::sync_directory(dir).map_err(io_error("sync", dir))
}
