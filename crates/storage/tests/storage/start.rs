//! Startup trusts only files that are durable, readable and belong to this server.

use std::path::Path;
use std::sync::Arc;

use ostler_storage::{
    DataDir, ExpectIdentity, Fault, Identity, LogOptions, OpenError, Origin, RecoverError, RecoveredData,
    Report, SimDisk, SnapshotMeta,
};

const ME: Identity = Identity { cluster_id: 0xc1, node_id: 0x01 };
const DATA: &str = "/data";

fn open(disk: &SimDisk) -> DataDir {
    DataDir::open(Arc::new(disk.clone()), Path::new(DATA), Path::new(DATA)).unwrap()
}

fn start(disk: &SimDisk) -> Result<RecoveredData, RecoverError> {
    open(disk).recover(ExpectIdentity::OrCreate(ME), LogOptions::with_segment_bytes(4096))
}

fn check(disk: &SimDisk) -> Report {
    ostler_storage::check(disk, Path::new(DATA), Path::new(DATA))
}

fn with_snapshot_of(identity: Identity) -> SimDisk {
    let disk = SimDisk::new(1);
    let origin = Origin::Received;
    let meta =
        SnapshotMeta { identity, index: 5, term: 1, zxid: 0, conf_state: vec![], created_ms: 0, origin };
    start(&disk).unwrap().snapshots.create(&meta).unwrap().finish(0, 0).unwrap();
    disk
}

#[test]
fn the_first_files_are_durable_before_they_have_their_names() {
    for name in ["/data/ostler/0000000000000001.wal", "/data/ostler/identity"].map(Path::new) {
        for at in 0.. {
            let disk = SimDisk::new(1);
            disk.fail_at(at, Fault::Crash);
            assert!(start(&disk).is_err());
            if disk.contents(name).is_some() {
                assert!(!disk.has_unsynced(|path| path == name), "{name:?}");
                break;
            }
            disk.kill();
            assert!(start(&disk).is_ok(), "what was begun before operation {at} is not in the way");
        }
    }
}

#[test]
fn a_snapshot_of_another_disk_is_refused() {
    let disk = with_snapshot_of(Identity { node_id: 2, ..ME });
    let report = check(&disk);
    assert!(report.problems.concat().contains("5.snap belongs to cluster"), "{report}");
    assert!(matches!(start(&disk), Err(RecoverError::Log(OpenError::WrongIdentity { .. }))));
}

#[test]
fn check_reports_every_failed_read() {
    let disk = with_snapshot_of(ME);
    let before = disk.reads();
    assert!(check(&disk).is_good());
    for at in 0..disk.reads() - before {
        disk.fail_read_at(at);
        let report = check(&disk);
        assert!(report.to_string().contains("injected I/O error"), "read {at}: {report}");
    }
}

#[test]
fn unreadable_log_is_not_treated_as_unsalvageable() {
    let disk = SimDisk::new(1);
    start(&disk).unwrap();
    let data_dir = open(&disk);
    let before = disk.reads();
    assert!(data_dir.salvage().unwrap().is_none());
    for at in 0..disk.reads() - before {
        disk.fail_read_at(at);
        assert!(data_dir.salvage().is_err(), "read {at}");
    }
}
