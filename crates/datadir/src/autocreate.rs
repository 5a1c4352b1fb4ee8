//! Tells a missing volume from a new server: `datadir.autocreate` and `db.autocreate`.

use std::path::PathBuf;

use ostler_config::DataConfig;
use ostler_node::{INITIALIZE_FILE, LostData};
use ostler_storage::{RealDisk, SUBDIRECTORY};

use crate::offline::zookeeper::VERSION_2;
use crate::recovery::RecoveryError;

/// Fails if a directory is missing and must not be created. A mount point exists without its volume, so this looks inside.
pub fn check_directories(config: &DataConfig) -> Result<(), RecoveryError> {
    // A member may have crashed just after it moved its unusable data aside.
    let is_rejoining = || LostData::is_marked(&RealDisk, &config.data_dir);
    let is_there = |dir: &PathBuf| {
        // The attempt to open it reports any other error.
        [SUBDIRECTORY, VERSION_2].iter().any(|name| dir.join(name).try_exists().unwrap_or(true))
            || dir.is_dir() && is_rejoining()
    };
    match [&config.data_dir, &config.data_log_dir]
        .into_iter()
        .find(|dir| !config.create_missing && !is_there(dir))
    {
        Some(dir) => Err(RecoveryError::Missing(dir.join(SUBDIRECTORY))),
        None => Ok(()),
    }
}

/// Whether a server without data may start an empty tree.
pub fn allows_empty_tree(config: &DataConfig) -> bool {
    config.create_database || markers(config).next().is_some()
}

/// Removes the file `initialize` once the server has data, so that it does not excuse a later loss.
pub fn remove_marker(config: &DataConfig) {
    for marker in markers(config) {
        if let Err(error) = std::fs::remove_file(&marker) {
            tracing::warn!(%error, "cannot remove {}; remove it, because it overrides db.autocreate=false", marker.display());
        }
    }
}

/// ZooKeeper's script creates the file in `dataDir`, and its server looks in `dataLogDir`.
fn markers(config: &DataConfig) -> impl Iterator<Item = PathBuf> {
    [&config.data_dir, &config.data_log_dir]
        .into_iter()
        .map(|dir| dir.join(INITIALIZE_FILE))
        .filter(|file| file.exists())
}
