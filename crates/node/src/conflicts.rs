//! The file that keeps a server's known conflicts across restarts (decision 28).

use std::path::PathBuf;

use ostler_engine::identity::{Conflict, Conflicts};
use ostler_storage::SUBDIRECTORY;

use crate::{DataError, DataPaths, files};

/// It is in the snapshot directory, so that it leaves with the data.
pub(crate) const CONFLICTS_FILE: &str = "conflicts";
const NEWER_MEMBERSHIP: &str = "newer-membership";
const OTHER_DEPLOYMENT: &str = "other-deployment";

impl DataPaths {
    /// # Errors
    /// Fails if the file is unreadable. The server must not start then.
    pub fn conflicts(&self) -> Result<Conflicts, DataError> {
        let parse = |line: &str| {
            let (server, name) = line.split_once(' ')?;
            let conflict = match name {
                NEWER_MEMBERSHIP => Conflict::NewerMembership,
                OTHER_DEPLOYMENT => Conflict::OtherDeployment,
                _ => Conflict::OtherCluster,
            };
            Some((server.parse().ok()?, conflict))
        };
        let file = self.conflicts_file();
        let text = files::read(&*self.disk, &file)?.unwrap_or_default();
        text.trim().lines().map(parse).collect::<Option<_>>().ok_or_else(|| {
            DataError::Inconsistent(format!(
                "{} is damaged; delete it if no other server has newer data or another cluster",
                file.display()
            ))
        })
    }

    pub(crate) fn store_conflicts(&self, conflicts: &Conflicts) -> Result<(), DataError> {
        if conflicts.is_empty() {
            return Ok(files::remove(&*self.disk, &self.conflicts_file())?);
        }
        let lines = conflicts.iter().map(|(server, conflict)| match conflict {
            Conflict::OtherCluster => format!("{server} other-cluster\n"),
            Conflict::NewerMembership => format!("{server} {NEWER_MEMBERSHIP}\n"),
            Conflict::OtherDeployment => format!("{server} {OTHER_DEPLOYMENT}\n"),
        });
        Ok(files::write(&*self.disk, &self.conflicts_file(), &lines.collect::<String>())?)
    }

    fn conflicts_file(&self) -> PathBuf {
        self.data_dir.join(SUBDIRECTORY).join(CONFLICTS_FILE)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ostler_storage::{LogOptions, SimDisk};

    use super::*;

    #[test]
    fn conflicts_are_read_back_and_a_damaged_file_is_an_error() {
        let (disk, log) = (Arc::new(SimDisk::new(1)), LogOptions::with_segment_bytes(4096));
        let paths = DataPaths { disk, data_dir: "/d".into(), data_log_dir: "/d".into(), log };
        paths.open().unwrap();
        for conflicts in [
            [(2.into(), Conflict::OtherCluster), (3.into(), Conflict::NewerMembership)].into(),
            [(4.into(), Conflict::OtherDeployment)].into(),
            Conflicts::new(),
        ] {
            paths.store_conflicts(&conflicts).unwrap();
            assert_eq!(paths.conflicts().unwrap(), conflicts);
        }
        files::write(&*paths.disk, &paths.conflicts_file(), "?").unwrap();
        assert!(paths.conflicts().is_err());
    }
}
