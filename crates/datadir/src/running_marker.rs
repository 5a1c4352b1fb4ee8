//! The file that shows that a member may have applied entries that are not on its disk (decision 22).
//!
//! It is created at startup and removed by a shutdown that has written the whole log. The reverse, a file that is written at
//! shutdown, would make the data of earlier releases look as if their servers had crashed.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, io};

use ostler_storage::{DiskError, private_file, sync_directory};

/// In the snapshot directory, so that it is copied, replaced and set aside with the data.
const FILE: &str = "running";

pub struct RunningMarker {
    path: PathBuf,
    /// Whether the server may lack entries from before this start.
    is_behind: AtomicBool,
}

impl RunningMarker {
    /// Creates the marker. `is_empty` means that the server has yet to receive the data. A failure is only logged, because
    /// the server does not depend on the marker.
    pub fn create(snapshot_dir: &Path, is_empty: bool) -> RunningMarker {
        let path = snapshot_dir.join(FILE);
        let created = private_file().write(true).create_new(true).open(&path);
        let is_behind = is_empty || created.is_err();
        match created.and_then(|_| sync_directory(snapshot_dir)) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => tracing::warn!(
                %error,
                "cannot create {}, so `ostler export-zookeeper` would not detect a crash of this server",
                path.display()
            ),
            _ => {}
        }
        RunningMarker { path, is_behind: AtomicBool::new(is_behind) }
    }

    pub(crate) fn exists(snapshot_dir: &Path) -> Result<bool, DiskError> {
        let path = snapshot_dir.join(FILE);
        path.try_exists().map_err(|source| DiskError { op: "access", path, source })
    }

    /// Records that the server has caught up with a leader.
    pub fn set_caught_up(&self) {
        self.is_behind.store(false, Ordering::Relaxed);
    }

    /// Removes the marker at shutdown, unless the directory is known to lack entries.
    pub fn close(&self, is_log_written: bool) {
        if !is_log_written {
            tracing::warn!(
                "stopping before the disk has caught up: the data directory lacks the last writes, and the next \
                 start fetches them from the other servers"
            );
        } else if !self.is_behind.load(Ordering::Relaxed) {
            // Not synced, and errors are ignored: a marker that remains only makes commands more cautious.
            let _ = fs::remove_file(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_marker_remains_until_a_server_has_caught_up_and_written_its_log() {
        let dir = tempfile::tempdir().unwrap();
        // Each row is a run of the server on the directory of the previous row.
        for (is_empty, catches_up, is_log_written, remains) in [
            (true, false, true, true),
            (false, true, true, false),
            (false, false, true, false),
            (false, true, false, true),
            (false, false, true, true),
            (false, true, true, false),
        ] {
            let marker = RunningMarker::create(dir.path(), is_empty);
            assert!(RunningMarker::exists(dir.path()).unwrap(), "as after a crash");
            if catches_up {
                marker.set_caught_up();
            }
            marker.close(is_log_written);
            assert_eq!(RunningMarker::exists(dir.path()).unwrap(), remains);
        }
    }
}
