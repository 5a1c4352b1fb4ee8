//! State shared by both backup threads.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use ostler_backup::{Authority, ServerView, Store, StoreAddress, StoreError};
use ostler_config::{BackupConfig, ServerConfig};
use ostler_datadir::recovery;
use ostler_datadir::snapshot_purge::SnapshotPurger;
use ostler_engine::SharedState;
use ostler_node::ArchiveCursor;
use ostler_peers::Peers;
use ostler_platform::clock;
use ostler_storage::{Disk as _, Identity, LogReader, RealDisk, SnapshotStore};
use ostler_types::ServerId;
use parking_lot::Mutex;

use super::role::{self, WriterRole};
use super::stats::BackupStats;
use crate::limits::admission::ResourceLimits;
use crate::limits::memory::{Permit, Purpose, Sizes};
use crate::messages::DownloadEvent;
use crate::stats::ServerStatus;

/// The parts of the running server that backups read.
pub struct BackupSources {
    pub config: ServerConfig,
    pub id: ServerId,
    pub state: SharedState,
    pub status: Arc<dyn ServerStatus>,
    pub resources: Arc<ResourceLimits>,
    /// Weak, so that a backup that waits for its store does not keep the peer port open after a stop.
    pub peers: Weak<Peers>,
    pub archive: Sender<DownloadEvent>,
    pub snapshots: SnapshotStore,
}

pub(super) struct BackupContext {
    pub(super) server: BackupSources,
    pub(super) identity: Identity,
    pub(super) config: BackupConfig,
    pub(super) stats: Arc<BackupStats>,
    /// Bytes of entries in one file, before compression and without the last entry. Also the size of reads from the store.
    pub(super) buffer_bytes: usize,
    /// The directory with this server's snapshots.
    pub(super) data_dir: PathBuf,
    log_dir: PathBuf,
    /// Whether this server archives the log. If so, the archived log continues a new snapshot without a gap.
    pub(super) is_writer: AtomicBool,
    /// `None` while this server does not know its folder.
    pub(super) verified: Mutex<Option<Verified>>,
    /// An index that must be archived without delay, because a snapshot waits for it; otherwise 0.
    pub(super) awaited: AtomicU64,
    /// Set if the archived log has a gap, after which a snapshot is needed.
    is_snapshot_requested: AtomicBool,
}

/// The part of the store that is known to be this server's history.
#[derive(Clone, Copy, Debug)]
pub(super) struct Verified {
    pub(super) folder: u64,
    /// The last index.
    pub(super) end: u64,
    /// The retention period of the folder.
    pub(super) keep: Duration,
}

impl BackupContext {
    pub(super) fn new(
        server: BackupSources,
        identity: Identity,
        config: BackupConfig,
        stats: Arc<BackupStats>,
    ) -> BackupContext {
        let (data_dir, log_dir) = recovery::directories(&server.config.data);
        let (is_writer, verified, awaited, is_snapshot_requested) = Default::default();
        let buffer_bytes = Sizes::new(&server.config).backup;
        BackupContext {
            server,
            identity,
            config,
            stats,
            buffer_bytes,
            data_dir,
            log_dir,
            is_writer,
            verified,
            awaited,
            is_snapshot_requested,
        }
    }

    /// Opens the store. That may fail now and succeed later, for instance because there are no credentials yet.
    pub(super) fn open(&self) -> Result<Store, StoreError> {
        Store::at(&self.config.to, &self.config.settings)
    }

    /// Fails if a file of this size would take disk space that the server's own data needs.
    pub(super) fn check_free_space(&self, bytes: u64) -> Result<(), StoreError> {
        let StoreAddress::Directory(store) = &self.config.to else { return Ok(()) };
        let data = &self.server.config.data;
        // If the estimate fails, the write itself reports the problem.
        let needed = SnapshotPurger::new(self.server.snapshots.clone(), data).needed().unwrap_or(0);
        check_free_space(store, [&data.data_dir, &data.data_log_dir], needed.saturating_add(bytes))
    }

    fn linked(&self) -> Vec<ServerId> {
        self.server.peers.upgrade().map(|peers| peers.connected()).unwrap_or_default()
    }

    /// Whether no other server is up.
    pub(super) fn is_alone(&self) -> bool {
        self.linked().is_empty()
    }

    pub(super) fn role(&self) -> WriterRole {
        let status = self.server.status.core();
        let leader = status.leader.and_then(|node| {
            let state = self.server.state.read();
            let membership = state.membership();
            Some(membership.id_of(membership.server_of(node)?))
        });
        role::decide(self.server.status.mode(), self.server.id, leader, &self.linked())
    }

    /// Returns the folder that the cluster id and the deployment select. A relocation changes it.
    pub(super) fn base_folder(&self) -> u64 {
        self.identity.backup_id(self.server.state.read().membership().deployment.id)
    }

    /// Returns the folder that this server has verified as its own.
    pub(super) fn folder(&self) -> Option<u64> {
        self.verified.lock().map(|verified| verified.folder)
    }

    /// Describes this server for operators who must tell two copies apart.
    pub(super) fn description(&self) -> String {
        let host =
            std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_else(|_| "localhost".to_owned());
        format!("{}:{}", host.trim(), self.server.config.data.data_dir.display())
    }

    pub(super) fn view(&self, role: WriterRole, now: Instant) -> ServerView {
        let (wall_ms, status) = (clock::wall_ms() as u64, self.server.status.core());
        let authority = match status.is_leader {
            true if status.membership.voters.len() <= 1 => Authority::OnlyVoter,
            true => Authority::Leader,
            false => Authority::Follower,
        };
        let state = self.server.state.read();
        let (applied, znodes) = (state.applied_index().0, state.node_count() as u64 - 1);
        ServerView { now, wall_ms, applied, znodes, authority, is_writer: role == WriterRole::Writer }
    }

    /// Returns the index of the last applied entry.
    pub(super) fn applied(&self) -> u64 {
        self.server.state.read().applied_index().0
    }

    /// Returns a cursor in this server's log.
    pub(super) fn cursor(&self) -> ArchiveCursor {
        ArchiveCursor::new(LogReader::new(Arc::new(RealDisk), &self.log_dir, self.identity, 1))
    }

    /// Returns a permit for a second tree like the live one, if it fits in memory.
    pub(super) fn permit_for_copy(&self) -> Option<Permit<'_>> {
        let (permit, bytes) = (
            self.server.resources.memory().permit(Purpose::Background),
            self.server.state.read().footprint(),
        );
        permit.take(bytes).ok().map(|()| permit)
    }

    pub(super) fn request_snapshot(&self) {
        self.is_snapshot_requested.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_snapshot_requested(&self) -> bool {
        self.is_snapshot_requested.load(Ordering::Relaxed)
    }

    /// Clears the request, because a snapshot is about to start.
    pub(super) fn begin_snapshot(&self) {
        self.is_snapshot_requested.store(false, Ordering::Relaxed);
    }
}

/// Fails if the store shares a disk with one of these directories and less than `needed` bytes are free.
fn check_free_space(store: &Path, data: [&Path; 2], needed: u64) -> Result<(), StoreError> {
    // The store's directory may not exist yet.
    let disk = |path: &Path| path.ancestors().find_map(|path| Some(path.metadata().ok()?.dev()));
    let beside = data.into_iter().find(|directory| disk(directory) == disk(store));
    match beside.and_then(|directory| RealDisk.free_bytes(directory).ok()) {
        Some(free) if free < needed => {
            Err(StoreError::Crowded { store: store.display().to_string(), free_mib: free >> 20 })
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backups_on_the_data_disk_leave_space_for_the_data() {
        let dir = tempfile::tempdir().unwrap();
        let [store, data] = ["new/backups", "data"].map(|name| dir.path().join(name));
        std::fs::create_dir(&data).unwrap();
        assert!(check_free_space(&store, [&data, &data], 1).is_ok());
        let error = check_free_space(&store, [&data, &data], u64::MAX).unwrap_err().to_string();
        assert!(error.contains("new/backups") && error.contains("ostler.backup.keep"), "{error}");
        assert!(check_free_space(Path::new("/proc"), [&data, &data], u64::MAX).is_ok(), "it is another disk");
    }
}
