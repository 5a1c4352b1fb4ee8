//! Finds the snapshots and logs of a ZooKeeper server.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use ostler_types::Zxid;
use ostler_zkfiles::{SnapshotName, log_zxid, logs_after};

use super::{FENCE, VERSION_2};
use crate::error::MigrationError;
use crate::offline::new_data::io_error;

/// The files of one server.
pub(super) struct Files {
    pub(super) snapshot_dir: PathBuf,
    pub(super) log_dir: PathBuf,
    /// Newest first.
    pub(super) snapshots: Vec<(SnapshotName, PathBuf)>,
    /// By their first transactions, ascending.
    pub(super) logs: Vec<(Zxid, PathBuf)>,
}

impl Files {
    /// Searches the directories of a `zoo.cfg`, or their `version-2` directories. Returns `None` if there are no files.
    pub(super) fn find(data_dir: &Path, log_dir: &Path) -> Result<Option<Files>, MigrationError> {
        let files = Files::list(data_dir, log_dir)?;
        Ok((!files.snapshots.is_empty() || !files.logs.is_empty()).then_some(files))
    }

    /// Like [`find`](Self::find), but the result may be empty.
    pub(super) fn list(data_dir: &Path, log_dir: &Path) -> Result<Files, MigrationError> {
        let (snapshot_dir, log_dir) = (version_2(data_dir)?, version_2(log_dir)?);
        let mut snapshots = named(&snapshot_dir, SnapshotName::parse)?;
        snapshots.sort_by_key(|(name, _)| std::cmp::Reverse(name.zxid));
        let mut logs = named(&log_dir, log_name)?;
        logs.sort_unstable();
        Ok(Files { snapshot_dir, log_dir, snapshots, logs })
    }

    /// Returns the logs that may have transactions after `zxid`.
    pub(super) fn logs_after(&self, zxid: Zxid) -> &[(Zxid, PathBuf)] {
        let first_zxids: Vec<Zxid> = self.logs.iter().map(|&(first, _)| first).collect();
        &self.logs[self.logs.len() - logs_after(&first_zxids, zxid).len()..]
    }

    /// Whether ZooKeeper has created a separate directory for its log here. If that is empty, it has logged nothing; without
    /// one, the log may be in a directory that was not given.
    pub(super) fn has_own_log_dir(&self) -> bool {
        self.log_dir.ends_with(VERSION_2) && !is_same(&self.log_dir, &self.snapshot_dir)
    }
}

/// Refuses a log in the snapshot directory and a snapshot in the log directory, as ZooKeeper does if the two differ. Such a
/// file would not be read.
pub(super) fn refuse_misplaced(data_dir: &Path, log_dir: &Path) -> Result<(), MigrationError> {
    let (snapshot_dir, log_dir) = (version_2(data_dir)?, version_2(log_dir)?);
    if is_same(&snapshot_dir, &log_dir) {
        return Ok(());
    }
    let logs = named(&snapshot_dir, log_name)?.into_iter().map(|(_, path)| path);
    let snapshots = named(&log_dir, SnapshotName::parse)?.into_iter().map(|(_, path)| path);
    match logs.chain(snapshots).min() {
        Some(file) => Err(MigrationError::Misplaced { file, snapshot_dir, log_dir }),
        None => Ok(()),
    }
}

fn log_name(name: &str) -> Option<Zxid> {
    log_zxid(name).filter(|_| name != FENCE)
}

fn is_same(one: &Path, other: &Path) -> bool {
    let inode = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));
    inode(one) == inode(other)
}

fn version_2(dir: &Path) -> Result<PathBuf, MigrationError> {
    let below = dir.join(VERSION_2);
    // An unreadable file is not a missing one.
    let is_there = below.try_exists().map_err(io_error("access", &below))?;
    Ok(if is_there { below } else { dir.to_owned() })
}

/// Lists the files in `dir` whose names `parse` accepts.
pub(super) fn named<T>(
    dir: &Path,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<Vec<(T, PathBuf)>, MigrationError> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).map_err(io_error("list", dir))? {
        let entry = entry.map_err(io_error("list", dir))?;
        if let Some(name) = entry.file_name().to_str().and_then(&parse) {
            found.push((name, entry.path()));
        }
    }
    Ok(found)
}
