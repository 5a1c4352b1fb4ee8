//! The files of a migration on one host (`docs/manual/live-migration.md`, "Files").

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use ostler_config::DataConfig;
use ostler_datadir::offline::new_data::{io_error, sync};
use ostler_datadir::offline::zookeeper::{FENCE, VERSION_2, write_fence};
use ostler_storage::private_file;

use crate::error::{Error, Result};
use crate::machine::Record;

const DIRECTORY: &str = "ostler.move";
const RECORD: &str = "state.json";

#[derive(Clone)]
pub struct Layout {
    pub data_dir: PathBuf,
    /// ZooKeeper's dataLogDir.
    pub log_dir: PathBuf,
}

/// File locks, which also work between containers that share a volume.
#[derive(Clone, Copy)]
pub enum Lock {
    /// Held by the agent while it runs.
    Agent,
    /// Held by the guard while its command runs.
    Guard,
    /// Held by the guard while it waits to run its command.
    Standby,
    /// Inherited by ZooKeeper's processes, so it is free only when all have exited.
    ZooKeeper,
    /// Held by the agent to make the guard kill ZooKeeper.
    Stop,
}

impl Layout {
    pub fn of(config: &DataConfig) -> Layout {
        let log_dir = config.take_over_log_dir.as_ref().unwrap_or(&config.data_log_dir);
        Layout { data_dir: config.data_dir.clone(), log_dir: log_dir.clone() }
    }

    pub fn directory(&self) -> PathBuf {
        self.data_dir.join(DIRECTORY)
    }

    /// Creates the directory. Its mode restricts access to the control socket.
    pub fn create(&self) -> Result<()> {
        let dir = self.directory();
        fs::create_dir_all(&self.data_dir).map_err(io_error("create", &self.data_dir))?;
        DirBuilder::new().recursive(true).mode(0o700).create(&dir).map_err(io_error("create", &dir))?;
        Ok(sync(&self.data_dir)?)
    }

    /// ZooKeeper's directory of snapshots and epochs.
    pub fn snapshots(&self) -> PathBuf {
        self.data_dir.join(VERSION_2)
    }

    pub fn logs(&self) -> PathBuf {
        self.log_dir.join(VERSION_2)
    }

    /// ZooKeeper's two directories, which may be the same.
    pub fn zookeeper_dirs(&self) -> [PathBuf; 2] {
        [self.snapshots(), self.logs()]
    }

    pub fn is_fenced(&self) -> bool {
        self.zookeeper_dirs().iter().any(|dir| dir.join(FENCE).exists())
    }

    pub fn write_fence(&self) -> Result<()> {
        for dir in self.zookeeper_dirs() {
            fs::create_dir_all(&dir).map_err(io_error("create", &dir))?;
            write_fence(&dir)?;
        }
        Ok(())
    }

    pub fn remove_fence(&self) -> Result<()> {
        for dir in self.zookeeper_dirs() {
            remove_file(&dir.join(FENCE))?;
            sync(&dir)?;
        }
        Ok(())
    }

    /// Takes a lock unless it is held.
    pub fn try_lock(&self, lock: Lock) -> Result<Option<File>> {
        self.lock_with(lock, File::try_lock)
    }

    /// Tests a lock. This makes a concurrent [`try_lock`](Self::try_lock) fail, but not another test.
    pub fn is_held(&self, lock: Lock) -> Result<bool> {
        Ok(self.lock_with(lock, File::try_lock_shared)?.is_none())
    }

    fn lock_with(
        &self,
        lock: Lock,
        take: fn(&File) -> std::result::Result<(), TryLockError>,
    ) -> Result<Option<File>> {
        let path = self.directory().join(match lock {
            Lock::Agent => "agent.lock",
            Lock::Guard => "guard.lock",
            Lock::Standby => "standby.lock",
            Lock::ZooKeeper => "zookeeper.lock",
            Lock::Stop => "stop.lock",
        });
        let file = private_file().read(true).write(true).create(true).open(&path).map_err(|error| {
            Error(format!(
                "cannot open {}: {error}; Ostler and ZooKeeper must run as the same user",
                path.display()
            ))
        })?;
        match take(&file) {
            Ok(()) => Ok(Some(file)),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(io_error("lock", &path)(error).into()),
        }
    }

    pub fn read(&self, name: &str) -> Result<Option<Vec<u8>>> {
        read_file(&self.directory().join(name))
    }

    /// Replaces a file atomically and durably.
    pub fn write(&self, name: &str, bytes: &[u8]) -> Result<()> {
        let path = self.directory().join(name);
        let temporary = path.with_extension("tmp");
        let write = || {
            let mut file = private_file().write(true).create(true).truncate(true).open(&temporary)?;
            file.write_all(bytes)?;
            file.sync_all()?;
            fs::rename(&temporary, &path)
        };
        write().map_err(io_error("write", &path))?;
        Ok(sync(&self.directory())?)
    }

    pub fn load_record(&self) -> Result<Record> {
        let Some(bytes) = self.read(RECORD)? else { return Ok(Record::default()) };
        serde_json::from_slice(&bytes).map_err(|error| {
            Error(format!(
                "{} is corrupt: {error}; see \"Manual recovery\" in docs/manual/live-migration.md",
                self.directory().join(RECORD).display()
            ))
        })
    }

    pub fn save_record(&self, record: &Record) -> Result<()> {
        self.write(RECORD, &serde_json::to_vec(record)?)
    }
}

/// Reads a file if it exists.
pub fn read_file(path: &Path) -> Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => Ok(Some(read.map_err(io_error("read", path))?)),
    }
}

/// Removes a file if it exists.
pub fn remove_file(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => Ok(removed.map_err(io_error("remove", path))?),
    }
}
