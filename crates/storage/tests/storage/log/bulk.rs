//! Large appends, which are not copied, and whose segments are allocated without writing the zeros.

use std::path::Path;
use std::sync::Arc;

use ostler_storage::{Batch, Entry, ExpectIdentity, Fault, LogOptions, RealDisk};

use super::support::{Driver, ME, Random, Step};

const SEGMENT: u64 = 2 << 20;

/// The data has runs of zeros, which recovery must not take for lost sectors.
fn batch(index: u64, bytes: u64, random: &mut Random) -> Batch {
    let mut data = Vec::new();
    while (data.len() as u64) < bytes {
        let fill = if random.one_in(3) { 0 } else { random.next() as u8 };
        data.resize(bytes.min(data.len() as u64 + random.below(3_000)) as usize, fill);
    }
    let entries = vec![Entry { term: 1, index, kind: 0, data: data.into() }];
    Batch { entries, must_sync: true, ..Batch::default() }
}

fn large(index: u64, random: &mut Random) -> Batch {
    batch(index, 300_000 + random.below(1_024), random)
}

#[test]
fn a_crash_at_any_operation_keeps_the_acknowledged_entries() {
    for at in (0..16).chain([60, 61, 90]) {
        let (mut driver, mut random) = (Driver::new(at, LogOptions::with_segment_bytes(SEGMENT)), Random(at));
        assert_eq!(driver.open(), Step::Done);
        for index in 1..=6 {
            assert_eq!(driver.append(&[large(index, &mut random)]), Step::Done);
        }
        driver.disk.fail_at(at, Fault::Crash);
        // After the small appends have lowered the average, they write the zeros ahead.
        let mut next =
            |index| if index < 9 { large(index, &mut random) } else { batch(index, 900, &mut random) };
        assert!((7..).any(|index| driver.append(&[next(index)]) == Step::Dead));
        driver.log = None;
        driver.disk.power_cut(at);
        assert_eq!(driver.open(), Step::Done, "{at}");
    }
}

#[test]
fn recycled_segments_keep_no_old_records() {
    let (dir, mut random) = (tempfile::tempdir().unwrap(), Random(1));
    let open = |dir: &Path, needed| {
        let options = LogOptions::with_segment_bytes(SEGMENT);
        crate::open_log(Arc::new(RealDisk), dir, ExpectIdentity::OrCreate(ME), options, needed).unwrap()
    };
    let (mut log, _) = open(dir.path(), 1);
    let batches: Vec<Batch> = (1..=26).map(|index| large(index, &mut random)).collect();
    batches[..19].iter().for_each(|batch| log.append(std::slice::from_ref(batch)).unwrap());
    assert_eq!(log.purge_in_background(18).unwrap(), 3);
    batches[19..].iter().for_each(|batch| log.append(std::slice::from_ref(batch)).unwrap());
    let files = || std::fs::read_dir(dir.path()).unwrap().count();
    assert_eq!(files(), 4, "two purged files are left to the thread, and one is recycled");
    assert_eq!((log.purge(18).unwrap(), files()), (0, 2));
    drop(log);
    let (_, recovered) = open(dir.path(), 19);
    assert_eq!(recovered.cut, None);
    assert!(recovered.entries.iter().eq(batches[18..].iter().flat_map(|batch| &batch.entries)));
}
