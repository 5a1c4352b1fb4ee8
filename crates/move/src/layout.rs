//! The files of a migration on one host (`docs/reference/live-migration.md`, "Files").

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use ostler_config::DataConfig;
use ostler_datadir::offline::new_data::{io_error, sync};
use ostler_datadir::offline::zookeeper::{FENCE, VERSION_2, write_fence};
use ostler_storage::{FileLock, private_file};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result, bail};
use crate::machine::Record;

const DIRECTORY: &str = "ostler.move";
const RECORD: &str = "state.json";
/// The version of [`RECORD`]. A new field needs no new version if older releases may ignore it.
const RECORD_VERSION: u32 = 1;

#[derive(Serialize)]
struct Stored<'r> {
    version: u32,
    #[serde(flatten)]
    record: &'r Record,
}

#[derive(Deserialize)]
struct Header {
    /// 0.3.0 writes version 1 without this field.
    version: Option<u32>,
}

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
    pub fn try_lock(&self, lock: Lock) -> Result<Option<FileLock>> {
        Ok(FileLock::try_new(self.open_lock(lock)?).ok())
    }

    /// Tests a lock. This may make a concurrent [`try_lock`](Self::try_lock) fail, but not another test.
    pub fn is_held(&self, lock: Lock) -> Result<bool> {
        Ok(FileLock::is_held(&self.open_lock(lock)?))
    }

    fn open_lock(&self, lock: Lock) -> Result<File> {
        let path = self.directory().join(match lock {
            Lock::Agent => "agent.lock",
            Lock::Guard => "guard.lock",
            Lock::Standby => "standby.lock",
            Lock::ZooKeeper => "zookeeper.lock",
            Lock::Stop => "stop.lock",
        });
        let file = private_file().read(true).write(true).create(true).open(&path);
        file.map_err(|error| self.explain(&path, &error, rustix::process::geteuid().as_raw()))
    }

    /// Describes a failure of `user` to open a file of the directory.
    fn explain(&self, path: &Path, error: &io::Error, user: u32) -> Error {
        let owner = path.ancestors().take(2).find_map(|path| Some((path, path.metadata().ok()?.uid())));
        let cause = match owner {
            Some((owned, owner)) if owner != user && error.kind() == io::ErrorKind::PermissionDenied => {
                format!(
                    "{} belongs to uid {owner}, but this process runs as uid {user}. {}",
                    owned.display(),
                    self.remedy_for_owner(user)
                )
            }
            _ => "check that its file system is writable for this process".to_owned(),
        };
        Error(format!("cannot open {}: {error}; {cause}", path.display()))
    }

    pub fn remedy_for_owner(&self, user: u32) -> String {
        let mut dirs = vec![self.data_dir.display().to_string(), self.log_dir.display().to_string()];
        dirs.dedup();
        format!(
            "Run ZooKeeper, its guard and Ostler as the same user. If one of them was started as another user by \
             mistake, run `chown -R {user} {}`",
            dirs.join(" ")
        )
    }

    pub fn remove(&self, name: &str) -> Result<()> {
        remove_file(&self.directory().join(name))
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
        let path = self.directory().join(RECORD);
        let corrupt = |error| {
            Error(format!(
                "{} is corrupt: {error}; see \"Manual recovery\" in docs/manual/live-migration.md",
                path.display()
            ))
        };
        let Header { version } = serde_json::from_slice(&bytes).map_err(corrupt)?;
        if let Some(version) = version.filter(|&version| version > RECORD_VERSION) {
            bail!(
                "{} has version {version}, but this release reads only up to version {RECORD_VERSION}; run the newer \
                 release of Ostler that wrote it",
                path.display()
            );
        }
        serde_json::from_slice(&bytes).map_err(corrupt)
    }

    pub fn save_record(&self, record: &Record) -> Result<()> {
        self.write(RECORD, &serde_json::to_vec(&Stored { version: RECORD_VERSION, record })?)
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

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::machine::State;

    /// As 0.3.0 writes it.
    const RELEASED: &str = r#"{"round":1,"goal":"cut","phase":"committed","is_pending":false,"seal":{"end":[1,4294967301],
        "accepted_epoch":1,"node_id":7,"random":8,"time_ms":9,"lines":{"1":"a:1:2:participant"}},"digest":5,"reason":null}"#;

    fn layout() -> (tempfile::TempDir, Layout) {
        let root = tempfile::tempdir().unwrap();
        let layout = Layout { data_dir: root.path().to_owned(), log_dir: root.path().to_owned() };
        layout.create().unwrap();
        (root, layout)
    }

    #[test]
    fn a_record_without_a_version_opens_and_keeps_its_fields() {
        let (_root, layout) = layout();
        layout.write(RECORD, RELEASED.as_bytes()).unwrap();
        let record = layout.load_record().unwrap();
        assert_eq!(record.state(), State::Trial);
        layout.save_record(&record).unwrap();
        assert_eq!(layout.load_record().unwrap(), record);
        let written: Value = serde_json::from_slice(&layout.read(RECORD).unwrap().unwrap()).unwrap();
        assert_eq!(written["version"], 1);
        let released: Value = serde_json::from_str(RELEASED).unwrap();
        released.as_object().unwrap().iter().for_each(|(name, value)| assert_eq!(&written[name], value));
    }

    #[test]
    fn a_newer_version_is_not_called_corrupt() {
        let (_root, layout) = layout();
        layout.write(RECORD, br#"{"version":2,"goal":"other"}"#).unwrap();
        let error = layout.load_record().unwrap_err().0;
        assert!(error.contains("has version 2") && error.contains("newer release"), "{error}");
    }

    #[test]
    fn a_directory_of_another_user_is_named_with_the_remedy() {
        let (root, layout) = layout();
        let other = root.path().metadata().unwrap().uid() + 1;
        let error = layout
            .explain(&layout.directory().join("lock"), &io::ErrorKind::PermissionDenied.into(), other)
            .0;
        assert!(error.contains("ostler.move belongs to uid"), "{error}");
        assert!(error.contains(&format!("`chown -R {other} {}`", root.path().display())), "{error}");
    }
}
