//! A server's own record of its backups, in its data directory.
//!
//! It shows that a folder is the server's own after the log has been purged. Without it, a server may have to begin a new folder, so
//! it is not synced.

use std::fs;
use std::io::{self, Write as _};
use std::path::Path;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::heartbeat::hexadecimal;
use crate::{FolderOrigin, OriginKind, StoreError};

const FILE: &str = "backup-position";

#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
pub struct BackupPosition {
    /// The file is ignored in another cluster, which a server joins after it has discarded its data.
    #[serde(with = "hexadecimal")]
    pub(crate) cluster_id: u64,
    /// `None` until the server has selected a folder.
    pub(crate) folder: Option<VerifiedFolder>,
    pub(crate) origin: Option<FolderOrigin>,
    /// The hash of the path at which the server has last found its store; 0 if it has found none.
    #[serde(default, with = "hexadecimal")]
    directory: u64,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub(crate) struct VerifiedFolder {
    /// See [`Heartbeat::base_folder`](crate::Heartbeat::base_folder).
    #[serde(with = "hexadecimal")]
    pub(crate) base: u64,
    #[serde(with = "hexadecimal")]
    pub(crate) id: u64,
    /// The hash of the newest log file that the server has written or verified; 0 if there is none.
    #[serde(with = "hexadecimal")]
    pub(crate) tail_hash: u64,
}

impl BackupPosition {
    /// The position of a new cluster that is restored from the folder or cluster `from`.
    pub fn restored(cluster_id: u64, from: u64, now_ms: u64) -> BackupPosition {
        let origin = FolderOrigin { kind: OriginKind::Restored, from, since_ms: now_ms };
        BackupPosition { cluster_id, origin: Some(origin), ..BackupPosition::default() }
    }

    /// Reads the file in `dir`. A missing or corrupt file is an empty position.
    pub fn read(dir: &Path, cluster_id: u64) -> BackupPosition {
        let bytes = fs::read(dir.join(FILE)).unwrap_or_default();
        let found =
            serde_json::from_slice(&bytes).ok().filter(|it: &BackupPosition| it.cluster_id == cluster_id);
        found.unwrap_or(BackupPosition { cluster_id, ..BackupPosition::default() })
    }

    /// Replaces the file in `dir`.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        let temporary = dir.join(format!("{FILE}.tmp"));
        let mut file =
            ostler_storage::private_file().write(true).create(true).truncate(true).open(&temporary)?;
        writeln!(file, "{}", serde_json::to_string(self).expect("it is plain data"))?;
        fs::rename(temporary, dir.join(FILE))
    }

    /// Checks that the directory of the store has not vanished. A write would create it again, perhaps below the mount point of a share.
    pub(crate) fn check_directory(&mut self, path: &Path) -> Result<(), StoreError> {
        let hash = xxh3_64(path.as_os_str().as_encoded_bytes());
        match path.try_exists() {
            Ok(true) => self.directory = hash,
            Ok(false) if self.directory == hash => return Err(StoreError::Vanished(path.to_owned())),
            // The store is new, or its next use reports the error.
            Ok(false) | Err(_) => {}
        }
        Ok(())
    }

    /// Returns the folder with the backups of a server whose cluster id and deployment select `base`.
    pub fn folder(&self, base: u64) -> u64 {
        self.folder.filter(|folder| folder.base == base).map_or(base, |folder| folder.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_golden_file_is_read_and_written_and_a_corrupt_or_foreign_one_is_ignored() {
        let (dir, golden) = (tempfile::tempdir().unwrap(), include_str!("../tests/golden/backup-position"));
        let file = dir.path().join(FILE);
        fs::write(&file, golden).unwrap();
        assert_eq!(BackupPosition::read(dir.path(), 0xc2).origin, None);
        let position = BackupPosition::read(dir.path(), 0xc1);
        assert_eq!((position.folder(0xc1), position.folder(0xc2)), (0xd1, 0xc2));
        fs::write(&file, &golden[..20]).unwrap();
        assert_eq!(BackupPosition::read(dir.path(), 0xc1).folder(0xc1), 0xc1);
        position.write(dir.path()).unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap().trim_end(), golden.trim_end());
    }
}
