//! The data directory as a whole: first start, restarts, refusals, and the result of `check`.

use std::path::Path;
use std::sync::Arc;

use ostler_storage::{
    Batch, DataDir, DataDirError, Disk, Entry, ExpectIdentity, HardState, Identity, LogOptions, OpenError,
    OpenMode, Origin, RealDisk, RecoverError, RecoveredData, SalvagedData, SimDisk, SnapshotMeta, check,
};

const ME: Identity = Identity { cluster_id: 0xc1, node_id: 0x01 };
const DATA: &str = "/data";
const LOGS: &str = "/logs";
const OPTIONS: LogOptions = LogOptions { segment_bytes: 4096, reserve_bytes: 256 };

fn open(disk: &SimDisk) -> Result<DataDir, DataDirError> {
    DataDir::open(Arc::new(disk.clone()), Path::new(DATA), Path::new(LOGS))
}

fn recover(disk: &SimDisk) -> Result<RecoveredData, RecoverError> {
    open(disk).unwrap().recover(ExpectIdentity::OrCreate(ME), OPTIONS)
}

fn refused(disk: &SimDisk) -> String {
    match recover(disk) {
        Ok(data) => panic!("accepted with {:?} and {:?}", data.snapshot, data.recovered),
        Err(e) => e.to_string(),
    }
}

fn append(data: &mut RecoveredData, indexes: std::ops::RangeInclusive<u64>, term: u64) {
    for index in indexes {
        let entry = Entry { term, index, kind: 0, data: vec![index as u8; 500].into() };
        let hard_state = Some(HardState { term, vote: 1, commit: index });
        data.log
            .append(&[Batch { entries: vec![entry], hard_state, must_sync: true, ..Batch::default() }])
            .unwrap();
    }
}

fn snapshot(data: &RecoveredData, index: u64, term: u64, origin: Origin) {
    let meta = SnapshotMeta {
        identity: data.log.identity(),
        index,
        term,
        zxid: index as i64,
        conf_state: vec![],
        created_ms: 0,
        origin,
    };
    let mut writer = data.snapshots.create(&meta).unwrap();
    writer.push(b"state").unwrap();
    writer.finish(1, index.into()).unwrap();
}

/// A server that has run for a while: snapshots at 20 and 40, entries to 60, the log purged up to 20.
fn used() -> SimDisk {
    let disk = SimDisk::new(1);
    let mut data = recover(&disk).unwrap();
    append(&mut data, 1..=60, 1);
    snapshot(&data, 20, 1, Origin::Local);
    snapshot(&data, 40, 1, Origin::Local);
    assert_eq!(data.snapshots.purge(2).unwrap(), Some(20));
    assert!(data.log.purge(20).unwrap() > 0);
    disk
}

fn snap(index: u64) -> String {
    format!("/data/ostler/{index:016x}.snap")
}

#[test]
fn a_restart_finds_snapshot_and_log() {
    let disk = used();
    disk.power_cut(1);
    let data = recover(&disk).unwrap();
    assert_eq!(data.snapshot.unwrap().meta.index, 40);
    assert_eq!(
        data.recovered.entries.iter().map(|e| e.index).collect::<Vec<_>>(),
        (41..=60).collect::<Vec<_>>()
    );
    assert!(data.unusable.is_empty() && !data.completed_install && !data.recovered.created);
    assert_eq!(data.recovered.identity, ME);
}

#[test]
fn an_existing_identity_stays_and_another_is_refused() {
    let disk = used();
    let other = Identity { cluster_id: 9, node_id: 9 };
    let data = open(&disk).unwrap().recover(ExpectIdentity::OrCreate(other), OPTIONS).unwrap();
    assert_eq!(data.recovered.identity, ME);
    drop(data);
    let result = open(&disk).unwrap().recover(ExpectIdentity::Exactly(other), OPTIONS);
    assert!(matches!(result, Err(RecoverError::Log(OpenError::WrongIdentity { .. }))));
}

#[test]
fn a_second_server_is_refused_until_the_first_is_gone() {
    let disk = SimDisk::new(1);
    let first = open(&disk).unwrap();
    let message = open(&disk).err().unwrap().to_string();
    let pid = std::process::id();
    assert!(
        message.starts_with(&format!("/data/ostler is in use by another server (pid {pid})")),
        "{message}"
    );
    // Another server that shares only the log directory.
    let sharing = DataDir::open(Arc::new(disk.clone()), Path::new("/other"), Path::new(LOGS));
    assert!(matches!(sharing.err(), Some(DataDirError::InUse { .. })));
    let warning = check(&disk, Path::new(DATA), Path::new(LOGS)).warnings.join("\n");
    assert!(warning.contains(&format!("a server (pid {pid}) is running")), "{warning}");
    drop(first);
    open(&disk).unwrap();
}

#[test]
fn data_and_log_may_share_one_directory() {
    let dir = tempfile::tempdir().unwrap();
    let open = || DataDir::open(Arc::new(RealDisk), dir.path(), dir.path());
    let data_dir = open().unwrap();
    assert!(data_dir.is_fresh().unwrap());
    let mut data = data_dir.recover(ExpectIdentity::OrCreate(ME), OPTIONS).unwrap();
    append(&mut data, 1..=20, 1);
    snapshot(&data, 10, 1, Origin::Local);
    assert!(matches!(open().err(), Some(DataDirError::InUse { .. })));
    drop((data, data_dir));
    let data_dir = open().unwrap();
    assert!(!data_dir.is_fresh().unwrap());
    let data = data_dir.recover(ExpectIdentity::Existing, OPTIONS).unwrap();
    assert_eq!((data.snapshot.unwrap().meta.index, data.recovered.last_index), (10, 20));
    drop(data_dir);
    let report = check(&RealDisk, dir.path(), dir.path());
    assert!(report.is_good() && report.warnings.is_empty(), "{report}");
}

#[test]
fn zookeepers_own_data_is_refused_unless_ours_is_there() {
    for (dir, name) in [(DATA, "snapshot.0"), (LOGS, "log.100000001"), (LOGS, "snapshot.5")] {
        let put = |disk: &SimDisk| {
            let version_2 = Path::new(dir).join("version-2");
            disk.create_dir_all(&version_2).unwrap();
            disk.open(&version_2.join(name), OpenMode::CreateNew).unwrap();
            version_2.join(name)
        };
        let disk = SimDisk::new(1);
        let file = put(&disk);
        let message = open(&disk).err().unwrap().to_string();
        assert!(message.starts_with(&format!("{} is Apache ZooKeeper data", file.display())), "{message}");
        let disk = used();
        put(&disk);
        recover(&disk).unwrap();
    }
    let disk = SimDisk::new(1);
    disk.create_dir_all(&Path::new(DATA).join("version-2")).unwrap();
    recover(&disk).unwrap();
}

#[test]
fn a_log_that_is_gone_is_never_replaced_by_an_empty_one() {
    // With snapshots.
    let disk = used();
    for name in disk.list(Path::new("/logs/ostler")).unwrap() {
        disk.lose(&Path::new("/logs/ostler").join(name));
    }
    assert!(refused(&disk).starts_with("required log not found in /logs/ostler."));
    // Before the first snapshot only the identity file shows that there was a log.
    let disk = SimDisk::new(1);
    append(&mut recover(&disk).unwrap(), 1..=1, 1);
    disk.lose(Path::new("/logs/ostler/0000000000000001.wal"));
    assert!(refused(&disk).starts_with("required log not found in /logs/ostler"));
    let report = check(&disk, Path::new(DATA), Path::new(LOGS));
    assert_eq!((report.problems, report.identity), (vec![refused(&disk)], Some(ME)));
}

#[test]
fn snapshots_that_are_gone_are_noticed_if_the_log_needs_them() {
    let disk = used();
    disk.lose(Path::new(&snap(40)));
    assert_eq!(recover(&disk).unwrap().snapshot.unwrap().meta.index, 20, "the log reaches back to it");
    disk.lose(Path::new(&snap(20)));
    let message = refused(&disk);
    assert!(message.contains("but index 1 is needed"), "{message}");
}

#[test]
fn corrupt_snapshot_is_skipped_only_if_the_log_reaches_back() {
    let disk = used();
    disk.damage(Path::new(&snap(40)), |bytes| bytes[90] ^= 1);
    let data = recover(&disk).unwrap();
    assert_eq!(data.snapshot.as_ref().unwrap().meta.index, 20);
    assert_eq!(data.recovered.entries.first().unwrap().index, 21);
    assert!(data.unusable[0].to_string().contains("0000000000000028.snap"));
    drop(data);
    disk.damage(Path::new(&snap(20)), |bytes| bytes[90] ^= 1);
    let message = refused(&disk);
    for part in ["0000000000000028.snap is corrupt", "0000000000000014.snap is corrupt", "index 1 is needed"]
    {
        assert!(message.contains(part), "{message}");
    }
}

#[test]
fn snapshots_are_blamed_only_for_corruption_and_not_for_io_errors() {
    let disk = used();
    for index in [20, 40] {
        disk.lose(Path::new(&snap(index)));
    }
    assert!(matches!(recover(&disk), Err(RecoverError::Log(OpenError::Gap { .. }))));

    let disk = used();
    disk.damage(Path::new(&snap(40)), |bytes| bytes[90] ^= 1);
    let operations = {
        let copy = disk.fork();
        recover(&copy).unwrap();
        copy.ops()
    };
    for at in 0..operations {
        let copy = disk.fork();
        copy.fail_at(at, ostler_storage::Fault::Eio);
        assert!(!matches!(recover(&copy), Err(RecoverError::NoUsableSnapshot { .. })), "operation {at}");
    }
}

#[test]
fn a_vote_in_the_term_of_a_received_snapshot_stays() {
    let disk = SimDisk::new(1);
    let mut data = recover(&disk).unwrap();
    append(&mut data, 1..=5, 3);
    snapshot(&data, 8, 3, Origin::Received);
    drop(data);
    let recovered = recover(&disk).unwrap().recovered;
    assert_eq!(recovered.hard_state, Some(HardState { term: 3, vote: 1, commit: 8 }));
    assert_eq!((recovered.first_index, recovered.last_index, recovered.term_before), (9, 8, Some(3)));
}

#[test]
fn a_snapshot_at_the_end_of_the_log_needs_no_installation() {
    let disk = SimDisk::new(1);
    let mut data = recover(&disk).unwrap();
    append(&mut data, 1..=5, 1);
    snapshot(&data, 5, 1, Origin::Local);
    drop(data);
    assert!(check(&disk, Path::new(DATA), Path::new(LOGS)).is_good());
    assert!(!recover(&disk).unwrap().completed_install);
}

#[test]
fn an_identity_file_that_cannot_be_opened_is_not_taken_for_none() {
    let disk = used();
    let data_dir = open(&disk).unwrap();
    disk.fail_at(0, ostler_storage::Fault::Crash);
    assert!(disk.sync_dir(Path::new(DATA)).is_err());
    assert!(data_dir.identity().is_err());
}

#[test]
fn a_log_that_cannot_be_listed_is_not_taken_for_none() {
    let disk = used();
    disk.fail_read_at(0);
    assert!(open(&disk).err().unwrap().to_string().starts_with("cannot list /logs/ostler"));
}

#[test]
fn zookeeper_directory_is_inspected_unless_it_is_missing() {
    let disk = SimDisk::new(1);
    let version_2 = Path::new(DATA).join("version-2");
    disk.create_dir_all(&version_2).unwrap();
    disk.open(&version_2.join("log.1"), OpenMode::CreateNew).unwrap();
    for read in 0..4 {
        disk.fail_read_at(read);
        assert!(open(&disk).is_err(), "read {read}");
    }
}

#[test]
fn an_identity_file_that_was_begun_is_replaced_unless_the_disk_refuses() {
    let begun = || {
        let disk = SimDisk::new(1);
        disk.create_dir_all(Path::new("/data/ostler")).unwrap();
        disk.open(Path::new("/data/ostler/identity.tmp"), OpenMode::CreateNew).unwrap();
        disk
    };
    let disk = begun();
    let before = disk.ops();
    recover(&disk).unwrap();
    for at in 0..disk.ops() - before {
        let disk = begun();
        disk.fail_at(at, ostler_storage::Fault::Eio);
        let message = refused(&disk);
        assert!(!message.contains("exists"), "the first error is the cause: {message}");
    }
}

#[test]
fn a_log_that_ends_before_a_snapshot_made_from_it_is_refused() {
    let disk = SimDisk::new(1);
    let mut data = recover(&disk).unwrap();
    append(&mut data, 1..=5, 1);
    snapshot(&data, 8, 1, Origin::Local);
    drop(data);
    let message = refused(&disk);
    assert!(
        message.contains("created on this server at index 8") && message.contains("ends at index 5"),
        "{message}"
    );
    let report = check(&disk, Path::new(DATA), Path::new(LOGS));
    assert!(report.problems[0].contains("entries are lost"), "{report}");
}

#[test]
fn a_vote_in_a_later_term_than_a_received_snapshots_stays() {
    let disk = SimDisk::new(1);
    let mut data = recover(&disk).unwrap();
    append(&mut data, 1..=5, 1);
    let hard_state = Some(HardState { term: 5, vote: 2, commit: 5 });
    data.log.append(&[Batch { hard_state, must_sync: true, ..Batch::default() }]).unwrap();
    snapshot(&data, 8, 3, Origin::Received);
    drop(data);
    let data = recover(&disk).unwrap();
    assert!(data.completed_install);
    assert_eq!(data.recovered.hard_state, Some(HardState { term: 5, vote: 2, commit: 8 }));
}

#[test]
fn the_installation_of_a_received_snapshot_is_completed() {
    // The log ends before it, or reaches beyond it with entries of an older term.
    for (last, term) in [(5, 1), (12, 1)] {
        let disk = SimDisk::new(1);
        let mut data = recover(&disk).unwrap();
        append(&mut data, 1..=5, term);
        let uncommitted = (6..=last).map(|index| Entry { term, index, ..Entry::default() }).collect();
        data.log.append(&[Batch { entries: uncommitted, must_sync: true, ..Batch::default() }]).unwrap();
        snapshot(&data, 8, 3, Origin::Received);
        drop(data);
        assert!(
            check(&disk, Path::new(DATA), Path::new(LOGS)).warnings[0].contains("completes its installation")
        );
        let mut data = recover(&disk).unwrap();
        assert!(data.completed_install && data.recovered.entries.is_empty());
        assert_eq!(data.recovered.hard_state, Some(HardState { term: 3, vote: 0, commit: 8 }));
        append(&mut data, 9..=10, 3);
        drop(data);
        disk.power_cut(7);
        let data = recover(&disk).unwrap();
        assert!(!data.completed_install);
        assert_eq!(
            data.recovered.entries.iter().map(|e| (e.index, e.term)).collect::<Vec<_>>(),
            [(9, 3), (10, 3)]
        );
    }
}

#[test]
fn corrupt_identity_file_is_rewritten_if_log_and_snapshot_agree() {
    let identity = Path::new("/data/ostler/identity");
    let disk = used();
    disk.damage(identity, |bytes| bytes[20] ^= 1);
    let report = check(&disk, Path::new(DATA), Path::new(LOGS));
    assert!(report.is_good() && report.warnings[0].contains("rewrites it"), "{report}");
    assert_eq!(report.identity, Some(ME));
    assert_eq!(recover(&disk).unwrap().recovered.identity, ME);
    let data_dir = open(&disk).unwrap();
    assert_eq!(data_dir.identity().unwrap(), Some(ME));
    drop(data_dir);

    // Without a snapshot, the log in the other directory could belong to any server.
    let disk = SimDisk::new(1);
    append(&mut recover(&disk).unwrap(), 1..=1, 1);
    disk.damage(identity, |bytes| bytes[20] ^= 1);
    assert!(refused(&disk).starts_with("/data/ostler/identity is corrupt"));
    assert!(!check(&disk, Path::new(DATA), Path::new(LOGS)).is_good());
}

#[test]
fn data_before_the_corruption_can_be_salvaged() {
    let disk = used();
    let segments =
        || disk.list(Path::new("/logs/ostler")).unwrap().into_iter().filter(|name| name.ends_with(".wal"));
    let oldest = Path::new("/logs/ostler").join(segments().min().unwrap());
    let read = || open(&disk).unwrap().salvage().unwrap().unwrap();
    let indexes =
        |remains: &SalvagedData| remains.entries.iter().map(|entry| entry.index).collect::<Vec<_>>();
    assert_eq!(indexes(&read()), (41..=60).collect::<Vec<_>>(), "of good data everything");
    let newest = Path::new("/logs/ostler").join(segments().rev().nth(1).unwrap());
    disk.damage(&newest, |bytes| bytes[128 + 40] ^= 1);
    refused(&disk);
    let remains = read();
    let found = indexes(&remains);
    assert_eq!((remains.identity, remains.snapshot.as_ref().unwrap().meta.index), (ME, 40));
    assert!(found.len() < 20 && found == (41..).take(found.len()).collect::<Vec<_>>(), "{found:?}");
    disk.damage(&oldest, |bytes| bytes[128 + 40] ^= 1);
    assert!(read().entries.is_empty(), "the snapshot alone");
    for index in [20, 40] {
        disk.lose(Path::new(&snap(index)));
    }
    assert!(open(&disk).unwrap().salvage().unwrap().is_none());
}

#[test]
fn entries_after_a_gap_are_not_salvaged() {
    // The log begins at 19.
    for (index, entries) in [(17, 0), (18, 42)] {
        let disk = used();
        snapshot(&recover(&disk).unwrap(), index, 1, Origin::Local);
        disk.lose(Path::new(&snap(20)));
        disk.lose(Path::new(&snap(40)));
        assert_eq!(open(&disk).unwrap().salvage().unwrap().unwrap().entries.len(), entries);
    }
}

#[test]
fn a_crash_at_every_operation_of_the_first_start_is_survived() {
    let operations = {
        let disk = SimDisk::new(1);
        recover(&disk).unwrap();
        disk.ops()
    };
    for at in 0..operations {
        for seed in 0..50 {
            let disk = SimDisk::new(seed);
            disk.fail_at(at, ostler_storage::Fault::Crash);
            assert!(open(&disk).unwrap().recover(ExpectIdentity::OrCreate(ME), OPTIONS).is_err());
            disk.power_cut(seed);
            let mut data = recover(&disk).unwrap_or_else(|e| panic!("crash at {at}, seed {seed}: {e}"));
            append(&mut data, 1..=1, 1);
            drop(data);
            disk.power_cut(seed + 1);
            assert_eq!(recover(&disk).unwrap().recovered.last_index, 1);
        }
    }
}

#[test]
fn check_reports_the_contents_and_changes_nothing() {
    let disk = used();
    // A torn tail, as a power cut would leave it.
    disk.damage(Path::new("/logs/ostler/000000000000000a.wal"), |bytes| bytes[4000..4080].fill(9));
    let before = disk.ops();
    let report = check(&disk, Path::new(DATA), Path::new(LOGS));
    assert_eq!(disk.ops(), before);
    let log = report.log.as_ref().unwrap();
    assert_eq!((log.first_index, log.last_index, log.last_term), (19, 60, 1));
    assert_eq!((log.segments[0].first_index, log.segments[0].last_index), (Some(19), Some(24)));
    assert_eq!(log.segments[0].used_bytes, 128 + 6 * 640);
    assert_eq!(log.hard_state, Some(HardState { term: 1, vote: 1, commit: 60 }));
    assert_eq!(log.torn_tail.as_ref().unwrap().bytes, 4080 - log.torn_tail.as_ref().unwrap().offset);
    assert_eq!(
        report.snapshots.iter().map(|s| s.info.as_ref().unwrap().meta.index).collect::<Vec<_>>(),
        [40, 20]
    );
    assert!(report.is_good() && report.identity == Some(ME));
    let text = report.to_string();
    for part in [
        "identity   cluster 00000000000000c1 node 0000000000000001",
        "term 1 vote 0000000000000001 commit 60",
        "0000000000000028.snap  index 40 term 1 zxid 0x28  1 records",
        "digest 00000000000000000000000000000028",
        "was interrupted at offset",
        "OK: a server can start from this data",
    ] {
        assert!(text.contains(part), "{part:?} is not in\n{text}");
    }
    let json = serde_json::to_value(&report).unwrap();
    assert_eq!(json["snapshots"][0]["info"]["digest"], "00000000000000000000000000000028");
    assert_eq!(json["log"]["hard_state"]["commit"], 60);

    disk.damage(Path::new("/logs/ostler/0000000000000009.wal"), |bytes| bytes[200] ^= 1);
    disk.damage(Path::new(&snap(40)), |bytes| bytes[90] ^= 1);
    let report = check(&disk, Path::new(DATA), Path::new(LOGS));
    assert!(!report.is_good() && report.log.is_none());
    assert!(report.to_string().contains("0000000000000009.wal is corrupt at offset 128"), "{report}");
    assert!(report.to_string().contains("the newest snapshot is not usable"), "{report}");
    assert!(refused(&disk).contains("0000000000000009.wal is corrupt at offset 128"));
}

#[test]
fn check_reads_snapshots_to_their_end() {
    let disk = used();
    // Each part has a valid checksum. Only the file hash detects that they do not belong together.
    let other = disk.contents(Path::new(&snap(20))).unwrap();
    disk.damage(Path::new(&snap(40)), |bytes| bytes[..76].copy_from_slice(&other[..76]));
    let report = check(&disk, Path::new(DATA), Path::new(LOGS));
    assert!(report.snapshots[0].problem.as_ref().unwrap().contains("does not match its hash"), "{report}");
}

#[test]
fn check_fails_without_data_and_passes_with_an_empty_log() {
    let disk = SimDisk::new(1);
    disk.create_dir_all(Path::new("/data/ostler")).unwrap();
    let report = check(&disk, Path::new(DATA), Path::new(LOGS));
    assert_eq!(report.problems, ["no Ostler data found in /logs/ostler"]);
    recover(&disk).unwrap();
    let report = check(&disk, Path::new(DATA), Path::new(LOGS));
    assert!(report.is_good(), "{report}");
    let segment = &report.log.unwrap().segments[0];
    assert_eq!((segment.first_index, segment.last_index), (None, None));
}
