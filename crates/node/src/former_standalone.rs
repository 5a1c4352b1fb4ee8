//! Decides what becomes of the data of a single server whose `server.N` lines list other voters (decision 26).

use ostler_storage::{Origin, SUBDIRECTORY};
use ostler_types::Zxid;

use crate::{DataError, DataPaths, Recovered, files};

/// Marks data that has served as the only member although its lines listed other voters. It is in the snapshot directory, so that
/// it leaves with the data.
pub(crate) const ONLY_MEMBER_FILE: &str = "only-member";
/// Marks data that was restored from a backup, and holds the backup's last zxid. It is in the same directory.
pub(crate) const RESTORED_FILE: &str = "restored";

impl Recovered {
    /// Whether this is the data of a single server that no client has written to. Such a server can start again as an empty one.
    pub fn is_unused(&self) -> bool {
        let is_write = |entry| ostler_engine::has_client_write(entry).unwrap_or(true);
        // A server with an empty log has just joined a cluster, which counts on its vote.
        self.last().0 > 0
            && self.state.is_unwritten()
            && self.has_others().is_ok_and(|has_others| !has_others)
            && !self.log_tail.entries.iter().any(is_write)
    }

    /// Whether no server has run with this data since it was imported, restored or recovered.
    fn is_initial(&self) -> bool {
        let meta = self.snapshot.as_ref().map(|info| &info.meta);
        meta.is_some_and(|meta| meta.origin == Origin::Received && meta.index == self.last().0)
    }
}

impl DataPaths {
    /// Returns whether `reconfig` has removed all other members, although the lines still list them. Release 0.5.0 also marked imported,
    /// restored and recovered data. A start that does not allow for other voters, or for `reconfig` to add them, removes the mark.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn is_only_member(&self, may_add_voters: bool) -> Result<bool, DataError> {
        let is_marked = self.has_marker(&only_member_file())?;
        if is_marked && !may_add_voters {
            self.set_marker(&only_member_file(), false)?;
        }
        Ok(may_add_voters && is_marked)
    }

    /// Returns the last zxid of the backup that `data` was restored from, if no server has run with it. Other servers may have been
    /// restored too.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn unused_backup(&self, data: &Recovered) -> Result<Option<Zxid>, DataError> {
        if !data.is_initial() || data.has_others()? {
            return Ok(None);
        }
        let text = files::read(&*self.disk, &self.data_dir.join(SUBDIRECTORY).join(RESTORED_FILE))?;
        Ok(text.map(|text| Zxid(i64::from_str_radix(text.trim(), 16).unwrap_or(0))))
    }

    /// # Errors
    /// Fails on an I/O error.
    pub fn mark_restored(&self, backup: Zxid) -> Result<(), DataError> {
        let file = self.data_dir.join(SUBDIRECTORY).join(RESTORED_FILE);
        Ok(files::write(&*self.disk, &file, &format!("{:x}\n", backup.0))?)
    }

    pub(crate) fn mark_only_member(&self) -> Result<(), DataError> {
        self.set_marker(&only_member_file(), true)
    }
}

fn only_member_file() -> String {
    format!("{SUBDIRECTORY}/{ONLY_MEMBER_FILE}")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ostler_storage::{Batch, Entry, ExpectIdentity, Identity, LogOptions, SimDisk};
    use ostler_tree::Member;
    use ostler_types::NodeId;
    use ostler_types::member::ServerSpec;

    use super::*;

    const ME: Identity = Identity { cluster_id: 9, node_id: 1 };

    /// Returns new directories, with an initial snapshot of this many members if any.
    fn paths(members: Option<u8>) -> DataPaths {
        let (disk, log) = (Arc::new(SimDisk::new(1)), LogOptions::with_segment_bytes(4096));
        let paths = DataPaths { disk, data_dir: "/d".into(), data_log_dir: "/d".into(), log };
        if let Some(count) = members {
            let spec = ServerSpec::parse("a:1:2").unwrap();
            let member = |id: u8| (id.into(), Member { node: Some(NodeId(id.into())), spec: spec.clone() });
            let mut state = crate::initial_state((1..=count).map(member).collect(), 7, 1);
            crate::write_initial_state(&paths.open().unwrap(), ME, &mut state, log, 1).unwrap();
        }
        paths
    }

    fn start(paths: &DataPaths) -> Recovered {
        crate::recovery::recover_unapplied(paths.open().unwrap(), ExpectIdentity::OrCreate(ME), paths.log)
            .unwrap()
    }

    fn lead(paths: &DataPaths) {
        let mut data = start(paths);
        let entries = vec![Entry { term: 2, index: data.last().0 + 1, ..Entry::default() }];
        data.log.append(&[Batch { entries, must_sync: true, ..Batch::default() }]).unwrap();
    }

    #[test]
    fn the_data_of_a_member_is_never_unused() {
        let standalone = paths(None);
        assert!(!start(&standalone).is_unused(), "it may have joined");
        lead(&standalone);
        assert!(start(&standalone).is_unused());
        assert_eq!([1, 2].map(|members| start(&paths(Some(members))).is_unused()), [true, false]);
    }

    #[test]
    fn data_is_the_only_member_from_its_mark_until_it_runs_without_other_voters() {
        let paths = paths(Some(1));
        let is_only_member = |may_add_voters| paths.is_only_member(may_add_voters).unwrap();
        assert!(!is_only_member(true), "other hosts may have been recovered too");
        paths.mark_only_member().unwrap();
        assert_eq!([true, true, false, true].map(is_only_member), [true, true, false, false]);
    }
}
