//! Corruption of the log's files, as opposed to a crash, is either detected or harmless.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::support::{DIR, Driver, ME, Step};
use ostler_storage::{
    Batch, Disk, Entry, Fault, HardState, LogOptions, LogReadError, LogReader, OpenError, OpenMode, Recovered,
};

const TINY: LogOptions = LogOptions { segment_bytes: 4096, reserve_bytes: 512 };

fn batch(entries: std::ops::RangeInclusive<u64>, data: &[u8]) -> Batch {
    let entries: Vec<Entry> =
        entries.map(|index| Entry { term: 1, index, kind: 0, data: data.to_vec().into() }).collect();
    let commit = entries.last().map_or(0, |e| e.index);
    Batch {
        entries,
        hard_state: Some(HardState { term: 1, vote: 1, commit }),
        must_sync: true,
        ..Batch::default()
    }
}

/// Returns a synced log with two full segments and one partial segment.
fn three_segments() -> Driver {
    let mut driver = Driver::new(1, TINY);
    assert_eq!(driver.open(), Step::Done);
    for index in 1..=7 {
        assert_eq!(driver.append(&[batch(index..=index, &[index as u8; 1000])]), Step::Done);
    }
    assert_eq!(driver.log.as_ref().unwrap().segments(), 3);
    driver.log = None;
    driver
}

fn segment(number: u64) -> PathBuf {
    Path::new(DIR).join(format!("{number:016x}.wal"))
}

fn refused(driver: &Driver) -> String {
    match driver.try_open() {
        Ok((_, recovered)) => panic!("accepted: {recovered:?}"),
        Err(e) => e.to_string(),
    }
}

/// Changes a segment's header and recomputes its checksum.
fn forge_header(driver: &Driver, number: u64, change: impl FnOnce(&mut [u8])) {
    driver.disk.damage(&segment(number), |bytes| {
        change(bytes);
        let crc = crc32c::crc32c(&bytes[..120]);
        bytes[120..124].copy_from_slice(&crc.to_le_bytes());
    });
}

/// Recomputes the checksum of a record's header.
fn seal_record(header: &mut [u8]) {
    let crc =
        crc32c::crc32c(&[&ME.cluster_id.to_le_bytes(), &ME.node_id.to_le_bytes(), &header[..28]].concat());
    header[28..32].copy_from_slice(&crc.to_le_bytes());
}

fn read_all(driver: &Driver) -> Result<Vec<Entry>, LogReadError> {
    LogReader::new(Arc::new(driver.disk.clone()), Path::new(DIR), ME, 1).read(7, 1 << 20)
}

fn copy(driver: &Driver) -> Driver {
    Driver {
        disk: driver.disk.fork(),
        log: None,
        model: driver.model.clone(),
        random: driver.random.clone(),
        options: driver.options,
    }
}

#[test]
fn every_flipped_bit_is_found_or_harmless() {
    let original = three_segments();
    let good = original.try_open().unwrap().1;
    let (mut found, mut harmless) = (0, 0);
    for number in 1..=3 {
        let path = segment(number);
        for bit in (0..4096 * 8).step_by(if cfg!(debug_assertions) { 3 } else { 1 }) {
            let driver = copy(&original);
            driver.disk.damage(&path, |bytes| bytes[bit / 8] ^= 1 << (bit % 8));
            match driver.try_open() {
                Ok((_, recovered)) => {
                    harmless += 1;
                    let same = Recovered { cut: None, ..recovered };
                    assert_eq!(same, good, "segment {number} bit {bit}");
                }
                Err(OpenError::Disk(e)) => panic!("{e}"),
                Err(_) => found += 1,
            }
        }
    }
    assert!(found > 20_000 / 3 && harmless > 1000, "{found} found, {harmless} harmless");
}

#[test]
fn an_oversized_write_may_end_at_any_byte() {
    let mut original = Driver::new(1, TINY);
    assert_eq!(original.open(), Step::Done);
    assert_eq!(original.append(&[Batch { hard_state: None, ..batch(1..=1, &[1; 5_001]) }]), Step::Done);
    original.log = None;
    let last_index = |missing: usize| {
        let driver = copy(&original);
        driver.disk.damage(&segment(1), |bytes| bytes.truncate(bytes.len() - missing));
        let (mut log, recovered) = driver.try_open().unwrap();
        let next = recovered.last_index + 1;
        log.append(&[batch(next..=next, b"next")]).unwrap();
        drop(log);
        assert_eq!(driver.try_open().unwrap().1.last_index, next);
        recovered.last_index
    };
    let recovered: Vec<u64> = (0..64).map(last_index).collect();
    assert!(recovered.starts_with(&[1, 1]) && recovered.ends_with(&[0]), "{recovered:?}");
}

#[test]
fn every_file_cut_short_is_refused() {
    let original = three_segments();
    for number in 1..=3 {
        for len in (0..4096).step_by(61) {
            let driver = copy(&original);
            driver.disk.damage(&segment(number), |bytes| bytes.truncate(len));
            let message = refused(&driver);
            assert!(message.contains("Remedy"), "{message}");
        }
    }
}

#[test]
fn a_message_names_file_offset_finding_and_remedy() {
    let driver = copy(&three_segments());
    driver.disk.damage(&segment(1), |bytes| bytes[128 + 500] ^= 1);
    let message = refused(&driver);
    let expected = "/data/ostler/0000000000000001.wal is corrupt at offset 128: the record does not match its \
                    checksum, and /data/ostler/0000000000000002.wal proves that it was durable. Nothing was changed. \
                    Remedy: ";
    assert!(message.starts_with(expected), "{message}");
}

#[test]
fn zeroed_records_are_corruption_if_later_data_proves_them_durable() {
    // The middle of the last segment, followed by a record that was written after it had been synced.
    let driver = three_segments();
    let last = copy(&driver);
    let mut grown = copy(&driver);
    assert_eq!(grown.open(), Step::Done);
    assert_eq!(grown.append(&[batch(8..=8, b"x")]), Step::Done);
    grown.log = None;
    grown.disk.damage(&segment(3), |bytes| bytes[128..1024].fill(0));
    assert!(refused(&grown).contains("zeros instead of a record, and the record at"));
    // The end of an earlier segment.
    last.disk.damage(&segment(2), |bytes| bytes[2048..].fill(0));
    assert!(refused(&last).contains("proves that it was durable"));
    assert!(matches!(read_all(&last), Err(LogReadError::Damage(_))));
    // The header of the last segment.
    grown.disk.damage(&segment(3), |bytes| bytes[..512].fill(0));
    assert!(refused(&grown).contains("the segment's header is missing"));
}

#[test]
fn hole_in_a_segment_is_corruption_if_the_next_segment_was_started() {
    let driver = three_segments();
    // As if the first write to the third segment had been torn: it has no header that could prove anything.
    driver.disk.damage(&segment(3), |bytes| bytes[..512].fill(0));
    let started = copy(&driver);
    assert_eq!(started.try_open().unwrap().1.last_index, 6);
    assert!(started.disk.contents(&segment(3)).unwrap() == [0; 4096] && !started.disk.has_unsynced(|_| true));
    driver.disk.damage(&segment(2), |bytes| bytes[3072..].fill(0));
    assert!(refused(&driver).contains("the next segment, already begun, proves that it was durable"));
}

#[test]
fn lost_and_misplaced_segments_are_refused() {
    let original = three_segments();
    for (lost, expected) in [
        (1, "begins at index 4 but index 1 is needed"),
        (2, "0000000000000002.wal is missing, but later ones exist"),
    ] {
        let driver = copy(&original);
        driver.disk.lose(&segment(lost));
        let message = refused(&driver);
        assert!(message.contains(expected), "{message}");
        assert!(matches!(read_all(&driver), Err(LogReadError::Gone { needed: 1 })));
    }
    let driver = copy(&original);
    driver.disk.rename(&segment(3), &segment(2)).unwrap();
    assert!(refused(&driver).contains("file name does not match"));
    let driver = copy(&original);
    driver.disk.rename(&segment(2), &segment(4)).unwrap();
    refused(&driver);
}

#[test]
fn segments_that_only_an_old_snapshot_needed_may_be_missing() {
    let mut driver = three_segments();
    driver.disk.lose(&segment(1));
    driver.model.needed = 7;
    let (log, recovered) = driver.try_open().unwrap();
    assert_eq!(recovered.entries.iter().map(|e| e.index).collect::<Vec<_>>(), [7]);
    assert_eq!(log.segments(), 2);
}

#[test]
fn startup_removes_leftovers_of_an_interrupted_purge_or_preallocation() {
    let mut driver = three_segments();
    driver.disk.rename(&segment(2), &segment(2).with_extension("wal.free")).unwrap();
    driver.disk.open(&segment(4).with_extension("wal.tmp"), OpenMode::CreateNew).unwrap();
    driver.model.needed = 7;
    driver.try_open().unwrap();
    assert_eq!(driver.disk.list(Path::new(DIR)).unwrap(), ["0000000000000003.wal"]);
}

#[test]
fn a_foreign_segment_is_refused() {
    let driver = three_segments();
    forge_header(&driver, 3, |bytes| bytes[32] ^= 1);
    let message = refused(&driver);
    assert!(message.contains("belongs to cluster 00000000000000c1 node 0000000000000000"), "{message}");
}

#[test]
fn a_newer_format_is_refused_as_such() {
    let driver = three_segments();
    forge_header(&driver, 3, |bytes| bytes[8] = 2);
    assert!(refused(&driver).contains("written by a newer Ostler"));
    let driver = three_segments();
    driver.disk.damage(&segment(3), |bytes| {
        bytes[128 + 24] = 9;
        seal_record(&mut bytes[128..]);
    });
    assert!(refused(&driver).contains("record kind 9 version 1"));
}

#[test]
fn file_of_another_kind_is_reported_as_such() {
    let driver = three_segments();
    driver.disk.damage(&segment(3), |bytes| bytes.fill(b'x'));
    assert!(refused(&driver).contains("this is not an Ostler log segment"));
}

#[test]
fn a_record_that_claims_a_huge_length_allocates_nothing() {
    // The data of the largest entry, with term, index and kind.
    let most: u32 = (64 << 20) + 17;
    for len in [most, most + 1, u32::MAX] {
        let driver = three_segments();
        // The log ends with a valid header of a record of that length.
        driver.disk.damage(&segment(3), |bytes| {
            let end = bytes.iter().rposition(|b| *b != 0).unwrap().next_multiple_of(32);
            let header = &mut bytes[end..end + 32];
            header[..4].copy_from_slice(&len.to_le_bytes());
            header[8..16].copy_from_slice(&3u64.to_le_bytes());
            header[24] = 1;
            header[25] = 1;
            seal_record(header);
        });
        if len == most {
            assert!(driver.try_open().unwrap().1.cut.is_some(), "it is the beginning of a write");
        } else {
            assert!(refused(&driver).contains("length exceeds the maximum"));
        }
    }
}

#[test]
fn garbage_after_the_end_is_cut_and_cannot_come_back() {
    let mut driver = three_segments();
    driver.disk.damage(&segment(3), |bytes| bytes[3000..3500].fill(0x77));
    let (log, recovered) = driver.try_open().unwrap();
    let cut = recovered.cut.expect("the garbage was found");
    assert_eq!((cut.file, cut.offset + cut.bytes), (segment(3), 3500));
    assert_eq!((recovered.last_index, driver.disk.used()), (7, 3 * 4096));
    drop(log);
    driver.disk.power_cut(1);
    assert_eq!(driver.try_open().unwrap().1.cut, None);
    assert_eq!(driver.open(), Step::Done);
}

#[test]
fn a_commit_index_beyond_the_log_is_refused() {
    let mut driver = Driver::new(1, TINY);
    assert_eq!(driver.open(), Step::Done);
    let state = HardState { term: 1, vote: 0, commit: 5 };
    let wrong = Batch { hard_state: Some(state), must_sync: true, ..Batch::default() };
    driver.log.as_mut().unwrap().append(&[wrong]).unwrap();
    driver.log = None;
    for needed in [1, 5] {
        driver.model.needed = needed;
        assert!(refused(&driver).contains("the log ends at index 0, but 5 was committed"));
    }
    driver.model.needed = 6;
    assert!(driver.try_open().is_ok(), "a snapshot has what was committed");
}

#[test]
fn a_segment_that_does_not_continue_the_one_before_is_refused() {
    // The first index, the term before it, and the vote.
    for byte in [40, 48, 72] {
        let driver = three_segments();
        forge_header(&driver, 3, |bytes| bytes[byte] += 1);
        let message = refused(&driver);
        assert!(message.contains("3.wal is corrupt at offset 40: the segment continues a log"), "{message}");
    }
}

#[test]
fn a_good_record_in_the_place_of_another_is_refused() {
    let driver = three_segments();
    // Each append has 1,120 bytes.
    driver.disk.damage(&segment(1), |bytes| bytes.copy_within(2368..3488, 1248));
    let message = refused(&driver);
    assert!(message.contains("1248: entry 3 cannot follow a log that reaches from 1 to 1"), "{message}");
    assert!(matches!(read_all(&driver), Err(LogReadError::Gone { needed: 2 })));
}

#[test]
fn only_the_newest_segment_may_be_all_zeros() {
    for number in [1, 2] {
        let driver = three_segments();
        driver.disk.damage(&segment(number), |bytes| bytes.fill(0));
        let expected = format!("{number}.wal is corrupt at offset 0: the segment has no header");
        assert!(refused(&driver).contains(&expected), "{}", refused(&driver));
    }
}

#[test]
fn a_torn_write_beside_a_prepared_segment_is_cut_even_if_that_is_interrupted() {
    for seed in 0..30 {
        let mut driver = Driver::new(seed, TINY);
        assert_eq!(driver.open(), Step::Done);
        assert_eq!(driver.append(&[batch(1..=1, &[1; 2510])]), Step::Done);
        let mut log = driver.log.take().unwrap();
        log.prepare_spare().unwrap();
        log.append(&[batch(2..=2, &[2; 200])]).unwrap();
        // The second append begins at 2,752.
        driver.disk.damage(&segment(1), |bytes| bytes[2752 + 140..].fill(0));
        // The start writes the last good records again, and then the zeros.
        driver.disk.fail_at(1, Fault::Crash);
        assert_eq!(driver.open(), Step::Dead);
        driver.disk.kill();
        assert_eq!(driver.open(), Step::Done);
    }
}
