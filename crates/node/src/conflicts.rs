//! The file that keeps a server's known conflicts across restarts (decision 28).

use std::path::PathBuf;

use ostler_engine::identity::{Conflict, Conflicts};
use ostler_storage::SUBDIRECTORY;

use crate::{DataError, DataPaths, files};

/// It is in the snapshot directory, so that it leaves with the data.
pub(crate) const CONFLICTS_FILE: &str = "conflicts";
const NEWER_MEMBERSHIP: &str = "newer-membership";

impl DataPaths {
    pub(crate) fn conflicts(&self) -> Result<Conflicts, DataError> {
        let parse = |line: &str| {
            let (server, name) = line.split_once(' ')?;
            let conflict =
                if name == NEWER_MEMBERSHIP { Conflict::NewerMembership } else { Conflict::OtherCluster };
            Some((server.parse().ok()?, conflict))
        };
        Ok(files::read(&*self.disk, &self.conflicts_file())?
            .unwrap_or_default()
            .lines()
            .filter_map(parse)
            .collect())
    }

    pub(crate) fn store_conflicts(&self, conflicts: &Conflicts) -> Result<(), DataError> {
        if conflicts.is_empty() {
            return Ok(files::remove(&*self.disk, &self.conflicts_file())?);
        }
        let lines = conflicts.iter().map(|(server, conflict)| match conflict {
            Conflict::OtherCluster => format!("{server} other-cluster\n"),
            Conflict::NewerMembership => format!("{server} {NEWER_MEMBERSHIP}\n"),
        });
        Ok(files::write(&*self.disk, &self.conflicts_file(), &lines.collect::<String>())?)
    }

    fn conflicts_file(&self) -> PathBuf {
        self.data_dir.join(SUBDIRECTORY).join(CONFLICTS_FILE)
    }
}
