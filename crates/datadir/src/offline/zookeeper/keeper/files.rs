//! Finds the snapshots and logs of a Keeper server.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use ostler_zkfiles::keeper::{LogName, SnapshotName};

use super::super::files::named;
use crate::error::MigrationError;
use crate::offline::new_data::io_error;

/// The files of one server.
pub(in crate::offline::zookeeper) struct KeeperFiles {
    pub(in crate::offline::zookeeper) snapshot_dir: PathBuf,
    pub(in crate::offline::zookeeper) log_dir: PathBuf,
    /// Newest first.
    pub(super) snapshots: Vec<(SnapshotName, PathBuf)>,
    /// By their first entries, ascending.
    pub(in crate::offline::zookeeper) logs: Vec<(LogName, PathBuf)>,
}

impl KeeperFiles {
    /// Searches the given directories and Keeper's subdirectories of them.
    pub(in crate::offline::zookeeper) fn find(
        data_dir: &Path,
        log_dir: &Path,
    ) -> Result<Option<Self>, MigrationError> {
        let snapshot_dir = below(data_dir, &["snapshots"])?;
        let log_dir = below(log_dir, &["log", "logs"])?;
        let mut snapshots = complete_files(named(&snapshot_dir, SnapshotName::parse)?);
        snapshots.sort_by_key(|(name, _)| std::cmp::Reverse(*name));
        let mut logs = complete_files(named(&log_dir, LogName::parse)?);
        logs.sort_unstable();
        let is_there = !snapshots.is_empty() || !logs.is_empty();
        Ok(is_there.then_some(KeeperFiles { snapshot_dir, log_dir, snapshots, logs }))
    }

    /// The files of the log that can hold entries after `index`.
    pub(super) fn logs_after(&self, index: u64) -> &[(LogName, PathBuf)] {
        let later = self.logs.partition_point(|(name, _)| name.first <= index.saturating_add(1));
        &self.logs[later.saturating_sub(1)..]
    }
}

/// Returns the first of these subdirectories that exists, or else `dir`.
fn below(dir: &Path, names: &[&str]) -> Result<PathBuf, MigrationError> {
    for below in names.iter().map(|name| dir.join(name)) {
        match below.metadata() {
            Ok(found) if found.is_dir() => return Ok(below),
            // A regular file with that name is not Keeper's.
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            // An unreadable directory is not a missing one.
            Err(error) => return Err(io_error("access", &below)(error).into()),
        }
    }
    Ok(dir.to_owned())
}

/// Drops incomplete files, which Keeper marks with a `tmp_` file.
fn complete_files<N>(mut files: Vec<(N, PathBuf)>) -> Vec<(N, PathBuf)> {
    files.retain(|(_, path)| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        !path.with_file_name(format!("tmp_{name}")).exists()
    });
    files
}
