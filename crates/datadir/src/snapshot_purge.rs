//! Purges old snapshots before the disk fills up, regardless of `autopurge.*`.

use std::path::PathBuf;

use ostler_config::DataConfig;
use ostler_storage::{DiskError, SnapshotStore, WriteFailureKind};

/// Number of newest snapshots that are kept unless the log would have to refuse writes. Equals the minimum of
/// `autopurge.snapRetainCount`. Startup needs one, and a second if the first is corrupt.
pub const MIN_RETAINED_SNAPSHOTS: usize = 3;

/// Removes old snapshots when disk space is low.
#[derive(Clone)]
pub struct SnapshotPurger {
    store: SnapshotStore,
    /// Space for the log, in case it is on the same disk: the next two segments.
    log_bytes: u64,
    /// Whether log and snapshots share a directory, and so a quota.
    shares_dir_with_log: bool,
}

impl SnapshotPurger {
    pub fn new(store: SnapshotStore, config: &DataConfig) -> SnapshotPurger {
        let shares_dir_with_log = config.data_dir == config.data_log_dir;
        SnapshotPurger { store, log_bytes: config.segment_bytes.get() * 2, shares_dir_with_log }
    }

    /// Frees space for the log and the next snapshot, which may be twice as large as the last. Returns whether anything
    /// was removed.
    pub fn for_snapshot(&self) -> bool {
        self.purge(SnapshotPurger::needed)
    }

    /// Frees space for an incoming snapshot of this size.
    pub fn for_received(&self, bytes: u64) {
        self.purge(|purger| Ok(bytes.saturating_add(purger.log_bytes)));
    }

    /// Removes all old snapshots that may be purged, after a snapshot ran out of disk space.
    pub fn after_failed_snapshot(&self) -> bool {
        self.purge(|_| Ok(u64::MAX))
    }

    /// Frees space after a log write failed. Does not help if the snapshots are on another disk.
    pub fn for_log(&self, obstacle: WriteFailureKind) {
        match obstacle {
            WriteFailureKind::Full => self.purge(SnapshotPurger::needed),
            // The file system does not report quota usage.
            WriteFailureKind::Quota if self.shares_dir_with_log => self.purge(|_| Ok(u64::MAX)),
            _ => false,
        };
    }

    /// Returns whether there is enough space for another snapshot.
    pub fn has_enough(&self) -> bool {
        let free = self.store.free_bytes().and_then(|free| Ok(free >= self.needed()?));
        // If the free space is unknown, attempt the snapshot.
        free.unwrap_or(true)
    }

    /// Bytes that should be free for the next snapshot and the log.
    pub fn needed(&self) -> Result<u64, DiskError> {
        let newest = self.store.list()?.into_iter().flatten().next();
        let snapshot_bytes = newest.map_or(0, |info| info.file_bytes.saturating_mul(2));
        Ok(snapshot_bytes.saturating_add(self.log_bytes))
    }

    /// Removes the oldest snapshots until so many bytes are free, but none of the newest `keep`.
    pub fn until_free(&self, bytes: u64, keep: usize) {
        SnapshotPurger::report(self.store.purge_until_free(bytes, keep));
    }

    fn purge(&self, needed: impl Fn(&SnapshotPurger) -> Result<u64, DiskError>) -> bool {
        SnapshotPurger::report(
            needed(self).and_then(|bytes| self.store.purge_until_free(bytes, MIN_RETAINED_SNAPSHOTS)),
        )
    }

    /// Logs a removal, and returns whether anything was removed.
    fn report(removed: Result<Vec<PathBuf>, DiskError>) -> bool {
        match removed {
            Ok(removed) if removed.is_empty() => false,
            Ok(removed) => {
                let name = |path: Option<&PathBuf>| path.map(|path| path.display().to_string());
                tracing::warn!(
                    removed = removed.len(),
                    oldest = name(removed.first()),
                    newest = name(removed.last()),
                    "the disk of dataDir is running out of space: the oldest snapshots were removed. Set \
                     autopurge.purgeInterval to have old ones removed in time, or enlarge the disk"
                );
                true
            }
            Err(error) => {
                tracing::warn!(%error, "cannot remove old snapshots to free disk space");
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ostler_storage::SimDisk;

    use super::*;
    use crate::testing::{store_on, write_snapshot};

    fn indexes(store: &SnapshotStore) -> Vec<u64> {
        store.list().unwrap().into_iter().map(|info| info.unwrap().meta.index).collect()
    }

    /// Snapshots at the indexes from 1 to 9, all of one size.
    fn nine() -> (SimDisk, SnapshotStore) {
        let disk = SimDisk::new(1);
        let store = store_on(&disk);
        (1..=9).for_each(|index| drop(write_snapshot(&store, index, &[])));
        (disk, store)
    }

    #[test]
    fn old_snapshots_give_way_to_the_log_on_a_full_disk_and_under_a_quota_that_they_share() {
        let mut config = ostler_config::standalone_default(&Default::default()).unwrap().config.data;
        for (obstacle, log_dir, kept) in [
            (WriteFailureKind::Full, "/log", 6),
            (WriteFailureKind::Quota, "/d", 3),
            (WriteFailureKind::Quota, "/log", 9),
        ] {
            let (disk, store) = nine();
            let one = disk.used() / 9;
            disk.set_capacity(Some(disk.used() + one));
            (config.data_dir, config.data_log_dir) = ("/d".into(), log_dir.into());
            config.segment_bytes = one.try_into().unwrap();
            SnapshotPurger::new(store.clone(), &config).for_log(obstacle);
            assert_eq!(indexes(&store).len(), kept, "{obstacle:?} at {log_dir}");
        }
    }

    #[test]
    fn old_snapshots_are_purged_for_space_except_the_newest_three() {
        let (disk, store) = nine();
        let one = disk.used() / 9;
        let purger = SnapshotPurger { store: store.clone(), log_bytes: one, shares_dir_with_log: false };
        assert!(!purger.for_snapshot(), "there is no end of space");
        disk.set_capacity(Some(disk.used() + one));
        assert!(!purger.has_enough());
        assert!(purger.for_snapshot());
        assert_eq!(indexes(&store), [9, 8, 7, 6, 5, 4, 3], "room for one of twice the size, and for the log");
        assert!(purger.has_enough() && !purger.for_snapshot());
        purger.for_log(WriteFailureKind::Quota);
        purger.for_log(WriteFailureKind::ProcessDescriptors);
        assert_eq!(indexes(&store).len(), 7, "removing them would not help");
        assert!(purger.after_failed_snapshot());
        assert_eq!(indexes(&store), [9, 8, 7]);
        assert!(!purger.after_failed_snapshot());
    }
}
