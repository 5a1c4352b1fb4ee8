//! Support for tests: snapshots on a simulated disk.

use std::path::Path;
use std::sync::Arc;

use ostler_storage::{Disk as _, Identity, Origin, SimDisk, SnapshotInfo, SnapshotMeta, SnapshotStore};

pub fn store_on(disk: &SimDisk) -> SnapshotStore {
    disk.create_dir_all(Path::new("/d")).unwrap();
    SnapshotStore::open(Arc::new(disk.clone()), Path::new("/d")).unwrap()
}

/// Writes a snapshot of these bytes, whose time is its index too.
pub fn write_snapshot(store: &SnapshotStore, index: u64, bytes: &[u8]) -> SnapshotInfo {
    let (identity, origin) = (Identity { cluster_id: 1, node_id: 2 }, Origin::Local);
    let meta =
        SnapshotMeta { identity, index, term: 1, zxid: 1, created_ms: index, origin, conf_state: Vec::new() };
    let mut snapshot = store.create(&meta).unwrap();
    snapshot.push(bytes).unwrap();
    snapshot.finish(0, 0).unwrap()
}
