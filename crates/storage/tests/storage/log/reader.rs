//! Committed entries are read while the log is written.

use std::path::Path;
use std::sync::Arc;

use ostler_storage::{
    Batch, Disk, Entry, ExpectIdentity, HardState, Identity, Log, LogOptions, LogReadError, LogReader,
    LogStart, RealDisk, SimDisk,
};

const ME: Identity = Identity { cluster_id: 0xc1, node_id: 0x01 };
const DIR: &str = "/log";

fn new_log() -> (Arc<SimDisk>, Log) {
    let disk = Arc::new(SimDisk::new(1));
    disk.create_dir_all(Path::new(DIR)).unwrap();
    let options = LogOptions::with_segment_bytes(8 << 10);
    let (log, _) =
        crate::open_log(disk.clone(), Path::new(DIR), ExpectIdentity::OrCreate(ME), options, 1).unwrap();
    (disk, log)
}

fn reader(disk: &Arc<SimDisk>, next: u64) -> LogReader {
    LogReader::new(disk.clone(), Path::new(DIR), ME, next)
}

fn append(log: &mut Log, term: u64, indexes: std::ops::RangeInclusive<u64>, commit: Option<u64>) {
    let entry = |index| Entry { term, index, kind: 0, data: vec![term as u8; 900].into() };
    let hard_state = commit.map(|commit| HardState { term, vote: 1, commit });
    log.append(&[Batch {
        entries: indexes.map(entry).collect(),
        hard_state,
        must_sync: true,
        ..Batch::default()
    }])
    .unwrap();
}

fn told(entries: &[Entry]) -> Vec<(u64, u64)> {
    entries.iter().map(|entry| (entry.index, entry.term)).collect()
}

#[test]
fn a_reader_follows_the_log_through_its_segments_in_bounded_pieces() {
    let (disk, mut log) = new_log();
    let mut reader = reader(&disk, 1);
    assert_eq!(reader.read(0, 1 << 20).unwrap(), []);
    let mut read = Vec::new();
    for index in 1..=100 {
        append(&mut log, 1, index..=index, Some(index - 1));
        if index % 7 == 0 {
            read.extend(reader.read(index, 1 << 20).unwrap());
            assert_eq!(read.last().unwrap().index, index, "what was applied is there at once");
        }
    }
    assert!(log.segments() > 10);
    read.extend(reader.read(0, 1 << 20).unwrap());
    assert_eq!(read.last().unwrap().index, 99, "the last entry is not known to be committed");
    assert_eq!(told(&read), (1..=99).map(|index| (index, 1)).collect::<Vec<_>>());

    let mut late = self::reader(&disk, 40);
    let piece = late.read(100, 5_000).unwrap();
    assert!(piece.len() < 8 && piece[0].index == 40, "{:?}", told(&piece));
}

#[test]
fn entries_that_were_replaced_are_never_given_out() {
    let (disk, mut log) = new_log();
    let mut reader = reader(&disk, 1);
    append(&mut log, 1, 1..=9, Some(3));
    assert_eq!(told(&reader.read(4, 1 << 20).unwrap()), [(1, 1), (2, 1), (3, 1), (4, 1)]);
    append(&mut log, 2, 5..=6, None);
    assert_eq!(reader.read(4, 1 << 20).unwrap(), []);
    append(&mut log, 3, 6..=7, Some(7));
    assert_eq!(told(&reader.read(7, 1 << 20).unwrap()), [(5, 2), (6, 3), (7, 3)]);
    assert_eq!(told(&self::reader(&disk, 5).read(7, 1 << 20).unwrap()), [(5, 2), (6, 3), (7, 3)]);
}

#[test]
fn entries_that_were_replaced_are_not_given_out_after_a_failed_read_either() {
    let (disk, mut log) = new_log();
    let mut reader = reader(&disk, 1);
    append(&mut log, 1, 1..=4, Some(1));
    append(&mut log, 2, 2..=4, Some(4));
    assert_eq!(told(&reader.read(0, 1_500).unwrap()), [(1, 1)]);
    assert_eq!(told(&reader.read(0, 1_500).unwrap()), [(2, 2), (3, 2)]);
    append(&mut log, 2, 5..=5, Some(5));
    disk.fail_read_at(0);
    assert!(reader.read(0, 1 << 20).is_err());
    assert_eq!(told(&reader.read(0, 500).unwrap()), [(4, 2)]);
}

#[test]
fn purged_entries_are_reported_as_gone() {
    let (disk, mut log) = new_log();
    let mut behind = reader(&disk, 1);
    append(&mut log, 1, 1..=1, Some(1));
    assert_eq!(behind.read(1, 1 << 20).unwrap().len(), 1);
    for index in 2..=60 {
        append(&mut log, 1, index..=index, Some(index));
        // So that purged files are used again.
        log.prepare_spare().unwrap();
    }
    assert!(log.purge(50).unwrap() > 2);
    for index in 61..=70 {
        append(&mut log, 1, index..=index, Some(index));
        log.prepare_spare().unwrap();
    }
    let gone = |reader: &mut LogReader| matches!(reader.read(70, 1 << 20), Err(LogReadError::Gone { .. }));
    assert!(gone(&mut behind) && gone(&mut behind) && gone(&mut reader(&disk, 3)));
    assert_eq!(reader(&disk, 65).read(70, 1 << 20).unwrap().len(), 6);

    let mut reader = reader(&disk, 71);
    let start =
        Batch { log_start: Some(LogStart { index: 90, term: 4 }), must_sync: true, ..Batch::default() };
    log.append(&[start]).unwrap();
    append(&mut log, 4, 91..=91, Some(91));
    assert!(gone(&mut reader), "another server's snapshot has the entries from 71 to 90");
}

#[test]
fn a_received_snapshot_ends_only_readers_that_need_its_entries() {
    let (disk, mut log) = new_log();
    log.append(&[Batch { log_start: Some(LogStart { index: 90, term: 4 }), ..Batch::default() }]).unwrap();
    let mut ended = reader(&disk, 90);
    for _ in 0..2 {
        assert!(matches!(ended.read(90, 1 << 20), Err(LogReadError::Gone { needed: 90 })));
    }
    append(&mut log, 4, 91..=91, Some(91));
    let mut reader = reader(&disk, 91);
    assert_eq!(told(&reader.read(0, 1 << 20).unwrap()), [(91, 4)]);
    assert_eq!(reader.next_index(), 92);
}

#[test]
fn a_reader_at_the_end_of_the_log_does_not_read_its_segment_again() {
    let (disk, mut log) = new_log();
    let mut reader = reader(&disk, 1);
    append(&mut log, 1, 1..=1, Some(1));
    assert_eq!(told(&reader.read(0, 1 << 20).unwrap()), [(1, 1)]);
    disk.damage(&Path::new(DIR).join("0000000000000001.wal"), |bytes| bytes[128..512].fill(0));
    append(&mut log, 1, 2..=2, Some(2));
    assert_eq!(told(&reader.read(0, 1 << 20).unwrap()), [(2, 1)]);
}

#[test]
fn entries_of_any_size_are_read_and_empty_ones_count_too() {
    for bytes in [0, 1 << 20] {
        let (disk, mut log) = new_log();
        let entry = |index, bytes| Entry { term: 1, index, kind: 0, data: vec![1; bytes].into() };
        let entries = vec![entry(1, bytes), entry(2, 0)];
        let hard_state = Some(HardState { term: 1, vote: 1, commit: 2 });
        log.append(&[Batch { entries, hard_state, ..Batch::default() }]).unwrap();
        assert!(reader(&disk, 1).read(2, 1).unwrap() == [entry(1, bytes)], "{bytes} bytes");
    }
}

#[test]
fn a_record_that_is_being_written_is_read_when_it_is_whole() {
    let (disk, mut log) = new_log();
    append(&mut log, 1, 1..=1, Some(1));
    let path = Path::new(DIR).join("0000000000000001.wal");
    let whole = disk.contents(&path).unwrap();
    disk.damage(&path, |bytes| bytes[512..].fill(0));
    let mut reader = reader(&disk, 1);
    assert_eq!(reader.read(0, 1 << 20).unwrap(), []);
    disk.damage(&path, |bytes| *bytes = whole);
    assert_eq!(told(&reader.read(0, 1 << 20).unwrap()), [(1, 1)]);
}

#[test]
fn foreign_or_misnamed_segment_is_corruption() {
    let (disk, _log) = new_log();
    let dir = Path::new(DIR);
    let is_damage = |mut reader: LogReader| matches!(reader.read(0, 1 << 20), Err(LogReadError::Damage(_)));
    assert!(is_damage(LogReader::new(disk.clone(), dir, Identity { node_id: 2, ..ME }, 1)));
    disk.rename(&dir.join("0000000000000001.wal"), &dir.join("0000000000000002.wal")).unwrap();
    assert!(is_damage(reader(&disk, 1)));
}

#[test]
fn a_segment_that_cannot_be_opened_is_not_called_gone() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("0000000000000001.wal");
    std::os::unix::fs::symlink(&path, &path).unwrap();
    let mut reader = LogReader::new(Arc::new(RealDisk), dir.path(), ME, 1);
    assert!(matches!(reader.read(0, 1 << 20), Err(LogReadError::Disk(_))));
}

#[test]
fn a_read_towards_a_committed_entry_returns_the_previous_term_from_any_position() {
    let (_disk, mut log) = new_log();
    log.append(&[Batch { log_start: Some(LogStart { index: 10, term: 1 }), ..Batch::default() }]).unwrap();
    let term_of = |index: u64| index - 9;
    for index in 11..=40 {
        // Each entry replaces an uncommitted one.
        append(&mut log, term_of(index), index..=index + 1, None);
    }
    assert!(log.segments() > 5);
    for next in 11..=40 {
        let mut reader = log.reader(next);
        for index in next..=40 {
            let (previous_term, entries) = reader.read_towards((40, term_of(40)), 1).unwrap();
            assert_eq!((previous_term, told(&entries)), (term_of(index - 1), vec![(index, term_of(index))]));
        }
    }
}

#[test]
fn a_corrupt_record_does_not_make_replaced_entries_look_committed() {
    let (disk, mut log) = new_log();
    append(&mut log, 1, 1..=3, None);
    append(&mut log, 2, 2..=2, None);
    assert_eq!(told(&log.reader(2).read_towards((2, 2), 1 << 20).unwrap().1), [(2, 2)]);
    disk.damage(&Path::new(DIR).join("0000000000000001.wal"), |bytes| bytes[3_500] ^= 1);
    assert!(matches!(log.reader(2).read_towards((2, 2), 1 << 20), Err(LogReadError::Damage(_))));
}
