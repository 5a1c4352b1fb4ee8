//! Reads the past from a server's own snapshots and log. Takes no lock and changes nothing, so the server may be running.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ostler_backup::BackupPosition;
use ostler_replication::LogEntry;
use ostler_storage::{
    Identity, LogReadError, LogReader, RealDisk, SUBDIRECTORY, SnapshotInfo, SnapshotReader, SnapshotStore,
    stored_identity,
};
use ostler_tree::State;
use ostler_types::Zxid;

use super::after_zxid::replay_to;
use super::{Excerpt, Moment, Past, PastError, PastOptions, PastReport, log_entry};
use crate::offline::zookeeper::Tell;

/// Approximate size of the entries that are read at once.
const READ_BYTES: usize = 1 << 20;

/// The files of one server.
#[derive(Clone, Debug)]
pub struct LocalFiles {
    pub data_dir: PathBuf,
    pub data_log_dir: PathBuf,
    pub identity: Identity,
    /// An index up to which the log has only committed entries. With 0, only the log's own records tell.
    pub committed: u64,
}

/// A state from which the log can be replayed.
pub(super) enum Start {
    Snapshot(SnapshotInfo),
    /// A standalone server begins without a snapshot.
    Empty,
}

/// Reads the state after a transaction if `options.store` is the `dataDir` of a server, and otherwise returns `None`.
pub(super) fn read_data_dir(
    options: &PastOptions,
    data_log_dir: Option<&Path>,
    excerpt: &mut Excerpt,
    progress: Tell<'_>,
) -> Result<Option<Past>, PastError> {
    let data_dir = Path::new(&options.store);
    let own = data_dir.join(SUBDIRECTORY);
    let Some(identity) = own.is_dir().then(|| stored_identity(&RealDisk, &own)).transpose()?.flatten() else {
        return data_log_dir.map_or(Ok(None), |_| Err(PastError::NoDataDir(options.store.clone())));
    };
    let (Moment::After(zxid), None) = (options.moment, options.cluster) else {
        return Err(PastError::DataDirNeedsZxid);
    };
    let (data_dir, data_log_dir) = (data_dir.to_owned(), data_log_dir.unwrap_or(data_dir).to_owned());
    LocalFiles { data_dir, data_log_dir, identity, committed: 0 }.after(zxid, excerpt, progress).map(Some)
}

impl Start {
    pub(super) fn index(&self) -> u64 {
        self.info().map_or(0, |info| info.meta.index)
    }

    pub(super) fn zxid(&self) -> Zxid {
        self.info().map_or(Zxid::ZERO, |info| Zxid(info.meta.zxid))
    }

    pub(super) fn info(&self) -> Option<&SnapshotInfo> {
        match self {
            Start::Snapshot(info) => Some(info),
            Start::Empty => None,
        }
    }
}

impl LocalFiles {
    /// Returns the folder of this server's backups, given the id of its deployment.
    pub fn backup_folder(&self, deployment: u64) -> u64 {
        BackupPosition::read(&self.data_dir.join(SUBDIRECTORY), self.identity.cluster_id)
            .folder(self.identity.backup_id(deployment))
    }

    /// Newest first. Corrupt snapshots are left out.
    pub(super) fn starts(&self) -> Result<Vec<Start>, PastError> {
        let store = SnapshotStore::for_reading(Arc::new(RealDisk), &self.data_dir.join(SUBDIRECTORY));
        let mut starts: Vec<Start> = store.list()?.into_iter().flatten().map(Start::Snapshot).collect();
        if starts.last().is_none_or(|oldest| oldest.index() > 1) {
            starts.push(Start::Empty);
        }
        Ok(starts)
    }

    pub(super) fn reader(&self, first: u64) -> LogReader {
        LogReader::new(Arc::new(RealDisk), &self.data_log_dir.join(SUBDIRECTORY), self.identity, first)
    }

    /// The committed entries from `first` on, up to the first that is missing.
    pub(super) fn entries(&self, first: u64) -> impl Iterator<Item = Result<LogEntry, PastError>> + use<> {
        let (mut reader, committed) = (Some(self.reader(first)), self.committed);
        let read = move || match reader.as_mut()?.read(committed, READ_BYTES) {
            Ok(entries) if entries.is_empty() => None,
            Ok(entries) => Some(entries.into_iter().map(log_entry).collect()),
            Err(LogReadError::Gone { .. }) => None,
            Err(error) => {
                reader = None;
                Some(vec![Err(error.into())])
            }
        };
        std::iter::from_fn(read).flatten()
    }

    /// Returns the newest start at or before `zxid`, if the log continues it or is not needed.
    pub(super) fn start_for(&self, zxid: Zxid) -> Result<Option<Start>, PastError> {
        let newest = self.starts()?.into_iter().find(|start| start.zxid() <= zxid);
        let has_log = |start: &Start| matches!(self.entries(start.index() + 1).next(), Some(Ok(_)));
        Ok(newest.filter(|start| start.zxid() == zxid || has_log(start)))
    }

    fn after(&self, zxid: Zxid, excerpt: &mut Excerpt, progress: Tell<'_>) -> Result<Past, PastError> {
        let start = self.start_for(zxid)?.ok_or(PastError::Purged(zxid))?;
        let snapshot = start.info().map(|info| info.path.display().to_string()).unwrap_or_default();
        let load = |excerpt: &Excerpt, progress: Tell<'_>| match start.info() {
            Some(info) => excerpt.load(SnapshotReader::open(&RealDisk, &info.path)?, &snapshot, progress),
            None => Ok(State::new()),
        };
        let state = excerpt.settle(load(excerpt, progress)?, progress, load, |state, excerpt, progress| {
            replay_to(state, self.entries(start.index() + 1), zxid, excerpt, progress)
        });
        let state = state.map_err(|error| match error {
            PastError::NoTransaction { zxid, nearest } => PastError::NotOnServer { zxid, nearest },
            error => error,
        })?;
        let state = Arc::into_inner(state).expect("the state has no other owner").into_inner();
        let index = state.applied_index().0;
        let mut times =
            self.entries(index + 1).map_while(Result::ok).map(|entry| ostler_engine::time_of(&entry));
        let told = PastReport {
            cluster_id: format!("{:016x}", self.identity.cluster_id),
            snapshot,
            snapshot_ms: start.info().map_or(0, |info| info.meta.created_ms as i64),
            entries: index.saturating_sub(start.index()),
            next_ms: times.find_map(|time| time.ok().flatten()),
            ..PastReport::of(&state)
        };
        Ok(Past { state, told })
    }
}
