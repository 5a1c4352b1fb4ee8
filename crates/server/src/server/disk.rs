//! Builds the components that write to disk: log, segment preallocation, snapshots and session records.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use ostler_config::ServerConfig;
use ostler_datadir::snapshot_purge::SnapshotPurger;
use ostler_peers::Peers;
use ostler_runtime::disk::disk_budget::{self, DiskBudget};
use ostler_runtime::disk::log_writer::{LogStats, LogWriter, LogWriterHandle};
use ostler_runtime::disk::session_records::SessionRecords;
use ostler_runtime::disk::snapshots::{SnapshotJob, SnapshotStats, SnapshotWriter};
use ostler_runtime::stats::DiskSpace;
use ostler_storage::{Identity, Log, SegmentAllocator, SnapshotInfo, SnapshotStore};

use super::shared::Shared;

/// The disk writers, not yet started.
pub(super) struct DiskWriters {
    pub(super) log_writer: LogWriter,
    pub(super) log_stats: Arc<LogStats>,
    pub(super) spares: SegmentAllocator,
    pub(super) room: SnapshotPurger,
    pub(super) snapshot_writer: SnapshotWriter,
    pub(super) snapshot_jobs: Receiver<SnapshotJob>,
    pub(super) snapshot_stats: Arc<SnapshotStats>,
    pub(super) records: Arc<SessionRecords>,
    pub(super) space: Arc<DiskSpace>,
}

impl DiskWriters {
    /// Also returns the core's handles to the log writer and the snapshot writer.
    pub(super) fn new(
        config: &ServerConfig,
        shared: &Shared,
        log: Log,
        (store, newest): (&SnapshotStore, Option<&SnapshotInfo>),
        identity: Identity,
        peers: Option<Arc<Peers>>,
    ) -> (DiskWriters, LogWriterHandle, Sender<SnapshotJob>) {
        let records = Arc::new(SessionRecords::open(shared.recorder.clone(), &config.data));
        let log_stats = Arc::new(LogStats::default());
        let spares = log.segment_allocator();
        let newest = newest.map_or(0, |info| info.meta.index);
        let is_shared = disk_budget::is_disk_shared(&config.data);
        let budget = DiskBudget::new(&log, store.clone(), newest, &config.data, is_shared);
        let (log_writer, log_handle) = LogWriter::new(
            log,
            budget,
            shared.core.clone(),
            peers,
            shared.resources.clone(),
            log_stats.clone(),
            config.data.fsync_warning,
        );
        let snapshot_stats = Arc::new(SnapshotStats::default());
        let (snapshot_sender, snapshot_jobs) = channel();
        let snapshot_writer = SnapshotWriter::new(
            store.paced_by(spares.pacer().clone()),
            identity,
            shared.state.clone(),
            shared.core.clone(),
            snapshot_stats.clone(),
            records.clone(),
            &config.data,
        );
        let disk = DiskWriters {
            log_writer,
            log_stats,
            spares,
            room: SnapshotPurger::new(store.clone(), &config.data),
            snapshot_writer,
            snapshot_jobs,
            snapshot_stats,
            records,
            space: Arc::new(DiskSpace::new(&config.data)),
        };
        (disk, log_handle, snapshot_sender)
    }
}
