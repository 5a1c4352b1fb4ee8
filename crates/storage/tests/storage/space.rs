//! Tests of a disk that fills up and recovers, and of the thread that preallocates segments.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc;

use ostler_storage::{
    AppendError, Batch, Disk, DiskError, Entry, ExpectIdentity, Fault, HardState, Identity, Log, LogOptions,
    LogStart, MAX_ENTRY_BYTES, RealDisk, SimDisk, Space, WriteFailure, WriteFailureKind,
};

const DIR: &str = "/data/ostler";
const ME: Identity = Identity { cluster_id: 1, node_id: 2 };
const OPTIONS: LogOptions = LogOptions { segment_bytes: 64 << 10, reserve_bytes: 8 << 10 };
/// Bytes of an entry's record besides its data and padding.
const RECORD: usize = 50;

fn open(disk: &SimDisk) -> Log {
    open_with(disk, OPTIONS)
}

fn open_with(disk: &SimDisk, options: LogOptions) -> Log {
    disk.create_dir_all(Path::new(DIR)).unwrap();
    crate::open_log(Arc::new(disk.clone()), Path::new(DIR), ExpectIdentity::OrCreate(ME), options, 1)
        .unwrap()
        .0
}

fn batch(index: u64, bytes: usize) -> Batch {
    let entry = Entry { term: 1, index, kind: 0, data: vec![1; bytes].into() };
    Batch { entries: vec![entry], must_sync: true, ..Batch::default() }
}

#[test]
fn space_runs_low_then_out_and_comes_back_without_a_restart() {
    let disk = SimDisk::new(1);
    let mut log = open(&disk);
    disk.set_capacity(Some(100 << 10));
    let mut index = 0;
    let mut seen = vec![];
    loop {
        // Preallocation fails as soon as a second segment is requested. Appends continue regardless.
        let prepared = log.prepare_spare();
        assert!(prepared.is_ok() || log.last_index() * 500 > OPTIONS.segment_bytes / 3, "{prepared:?}");
        if seen.last() != Some(&log.space()) {
            seen.push(log.space());
        }
        if log.space() == Space::Full {
            break;
        }
        index += 1;
        log.append(&[batch(index, 500)]).unwrap();
    }
    assert_eq!(seen, [Space::Ok, Space::Scarce, Space::Low, Space::Full]);
    let WriteFailure { obstacle, cause } = log.shortage().unwrap();
    assert_eq!(obstacle, WriteFailureKind::Full);
    assert!(cause.contains("0000000000000002.wal.tmp"), "{cause}");
    // A batch that does not fit is refused and changes nothing. A smaller one still fits.
    let last = log.last_index();
    assert!(matches!(log.append(&[batch(last + 1, 2000)]), Err(AppendError::Full(_))));
    assert_eq!(log.last_index(), last);
    log.append(&[batch(last + 1, 10)]).unwrap();

    disk.set_capacity(None);
    log.prepare_spare().unwrap();
    assert_eq!((log.space(), log.shortage()), (Space::Ok, None));
    log.append(&[batch(last + 2, 2000)]).unwrap();
    drop(log);
    disk.power_cut(1);
    assert_eq!(open(&disk).last_index(), last + 2);
}

#[test]
fn purging_frees_space_for_the_next_segment() {
    let disk = SimDisk::new(1);
    let mut log = open(&disk);
    // Capacity for exactly two segments.
    disk.set_capacity(Some(130 << 10));
    for index in 1..=1000 {
        log.append(&[batch(index, 1000)]).unwrap();
        log.purge(index).unwrap();
        log.prepare_spare().unwrap();
        assert_eq!(log.space(), Space::Ok, "at {index}");
    }
    assert!(disk.used() <= 130 << 10);
}

#[test]
fn a_failed_overwrite_is_taken_back_before_anything_else_is_written() {
    let disk = SimDisk::new(1);
    let mut log = open(&disk);
    log.append(&[batch(1, 100)]).unwrap();
    disk.fail_from(0, Fault::Enospc);
    let long: Vec<Batch> = (2..20).map(|index| batch(index, 300)).collect();
    assert!(matches!(log.append(&long), Err(AppendError::Full(_))));
    assert_eq!(log.space(), Space::Full);
    assert!(log.shortage().is_some());
    assert!(matches!(log.append(&[batch(2, 1)]), Err(AppendError::Full(_))));
    disk.clear_faults();
    // A shorter append must not leave parts of the longer one behind it.
    log.append(&[batch(2, 1)]).unwrap();
    assert_eq!(log.space(), Space::Ok);
    drop(log);
    disk.kill();
    assert_eq!(open(&disk).last_index(), 2);
}

#[test]
fn after_a_failed_sync_nothing_is_appended_any_more() {
    let disk = SimDisk::new(1);
    let mut log = open(&disk);
    disk.fail_at(1, Fault::Eio);
    let first = log.append(&[batch(1, 100)]).unwrap_err();
    assert!(first.to_string().contains("cannot sync /data/ostler/0000000000000001.wal"), "{first}");
    let ops = disk.ops();
    for _ in 0..3 {
        assert!(matches!(log.append(&[batch(1, 100)]), Err(AppendError::Fatal { .. })));
        assert!(matches!(log.sync(), Err(AppendError::Fatal { .. })));
    }
    assert_eq!(disk.ops(), ops, "a sync is never retried");
}

#[test]
fn mistakes_of_the_caller_change_nothing() {
    let disk = SimDisk::new(1);
    let mut log = open(&disk);
    log.append(&[batch(1, 1), batch(2, 1)]).unwrap();
    let ops = disk.ops();
    assert!(matches!(
        log.append(&[batch(4, 1)]),
        Err(AppendError::NotContiguous { got: 4, first: 1, last: 2 })
    ));
    assert!(matches!(log.append(&[batch(0, 1)]), Err(AppendError::NotContiguous { .. })));
    let huge = batch(3, MAX_ENTRY_BYTES + 1);
    assert!(matches!(log.append(&[huge]), Err(AppendError::TooLarge { .. })));
    assert_eq!((disk.ops(), log.last_index()), (ops, 2));
    let options = LogOptions { segment_bytes: 5000, reserve_bytes: 0 };
    let opened =
        crate::open_log(Arc::new(disk.clone()), Path::new(DIR), ExpectIdentity::Existing, options, 1);
    assert!(opened.err().unwrap().to_string().contains("segment_bytes is 5000"));
}

#[test]
fn an_append_costs_one_write_and_one_sync() {
    let disk = SimDisk::new(1);
    let mut log = open(&disk);
    let ops = disk.ops();
    let batches: Vec<Batch> = (1..=50).map(|index| batch(index, 100)).collect();
    log.append(&batches).unwrap();
    assert_eq!(disk.ops() - ops, 2);
    log.append(&[Batch { must_sync: false, ..batch(51, 100) }]).unwrap();
    assert_eq!(disk.ops() - ops, 3, "no sync unless a batch asks");
    log.append(&[Batch { must_sync: true, ..Batch::default() }]).unwrap();
    assert_eq!(disk.ops() - ops, 4, "an empty batch can ask for one");
    log.append(&[Batch { must_sync: true, ..Batch::default() }]).unwrap();
    assert_eq!(disk.ops() - ops, 4, "nothing to sync");
    assert_eq!(log.syncs(), 2);
    // Rolling over to a prepared segment: one more write and sync at most.
    let mut index = 51;
    while log.segments() == 1 {
        log.prepare_spare().unwrap();
        let ops = disk.ops();
        index += 1;
        log.append(&[batch(index, 1000)]).unwrap();
        assert_eq!((disk.ops() - ops, log.syncs()), (2, index - 49));
    }
}

#[test]
fn an_append_that_is_larger_than_a_segment_leaves_no_empty_one_behind() {
    let disk = SimDisk::new(1);
    let mut log = open(&disk);
    log.append(&[batch(1, 200 << 10)]).unwrap();
    assert_eq!(log.segments(), 1);
    drop(log);
    assert_eq!(open(&disk).last_index(), 1);
}

#[test]
fn a_thread_prepares_segments_until_the_log_is_closed() {
    let dir = tempfile::tempdir().unwrap();
    let mut log =
        crate::open_log(Arc::new(RealDisk), dir.path(), ExpectIdentity::OrCreate(ME), OPTIONS, 1).unwrap().0;
    let maker = log.segment_allocator();
    let (failures, failed) = mpsc::channel();
    let thread = std::thread::spawn(move || {
        maker.run(|news| failures.send(news.map(ToString::to_string)).unwrap());
    });
    for index in 1..=400 {
        log.append(&[batch(index, 1000)]).unwrap();
        log.purge(index.saturating_sub(100)).unwrap();
    }
    assert_eq!(log.space(), Space::Ok);
    drop(log);
    thread.join().unwrap();
    assert_eq!(failed.try_iter().count(), 0);
    let log =
        crate::open_log(Arc::new(RealDisk), dir.path(), ExpectIdentity::Existing, OPTIONS, 301).unwrap().0;
    assert_eq!(log.last_index(), 400);
    assert!(RealDisk.list(dir.path()).unwrap().len() <= 5);
}

#[test]
fn the_thread_reports_a_failure_once_and_then_its_end() {
    let disk = SimDisk::new(1);
    let mut log = open(&disk);
    let maker = log.segment_allocator();
    disk.set_capacity(Some(disk.used()));
    let (news, told) = mpsc::channel();
    let thread = std::thread::spawn(move || maker.run(|e| news.send(e.map(ToString::to_string)).unwrap()));
    for index in 1..=40 {
        log.append(&[batch(index, 1000)]).unwrap();
    }
    let first = told.recv().unwrap().unwrap();
    assert!(first.contains("0000000000000002.wal.tmp"), "{first}");
    // Wait until the thread has tried again without success.
    let ops = disk.ops();
    while disk.ops() == ops {
        std::thread::yield_now();
    }
    disk.set_capacity(None);
    assert_eq!(told.recv().unwrap(), None);
    drop(log);
    thread.join().unwrap();
    assert_eq!(told.try_iter().count(), 0);
}

#[test]
fn a_failing_device_is_not_called_a_full_disk() {
    let disk = SimDisk::new(1);
    let mut log = open(&disk);
    log.append(&[batch(1, 40_000)]).unwrap();
    disk.fail_at(0, Fault::Eio);
    let Err(AppendError::Full(shortage)) = log.prepare_spare() else { panic!("the device fails") };
    assert_eq!(shortage.obstacle, WriteFailureKind::Failing);
    assert!(shortage.cause.contains("0000000000000002.wal.tmp"), "{shortage}");
    log.prepare_spare().unwrap();
}

#[test]
fn the_reserve_is_used_in_steps_and_to_its_last_byte() {
    assert_eq!(LogOptions::default().reserve_bytes, 4 << 20);
    let disk = SimDisk::new(1);
    let mut log = open(&disk);
    disk.set_capacity(Some(disk.used()));
    let mut before = (64 << 10) - 128;
    for (left, space) in [
        (8192 + 64, Space::Ok),
        (8192, Space::Scarce),
        (4096 + 64, Space::Scarce),
        (4096, Space::Low),
        (1024 + 64, Space::Low),
        (1024, Space::Full),
        (0, Space::Full),
    ] {
        log.append(&[batch(log.last_index() + 1, before - left - RECORD)]).unwrap();
        before = left;
        assert!(log.prepare_spare().is_err());
        assert_eq!((log.space(), log.shortage().is_none()), (space, space == Space::Ok), "{left} bytes left");
    }
}

#[test]
fn a_failed_write_is_fatal_unless_the_disk_is_full() {
    // The second entry goes to the same segment or the next, possibly over the bytes of an earlier failed attempt.
    for (bytes, was_full) in [(100, false), (100, true), (40_000, false), (40_000, true)] {
        for fault in [Fault::Enospc, Fault::Eio] {
            let disk = SimDisk::new(1);
            let mut log = open(&disk);
            log.append(&[batch(1, 40_000)]).unwrap();
            log.prepare_spare().unwrap();
            let mut attempt = |fault| {
                disk.fail_at(0, fault);
                log.append(&[batch(2, bytes)]).unwrap_err()
            };
            if was_full {
                attempt(Fault::Enospc);
            }
            let is_fatal = matches!(attempt(fault), AppendError::Fatal { .. });
            let goes_on = log.append(&[batch(2, bytes)]).is_ok();
            assert_eq!(
                (is_fatal, !goes_on),
                (fault == Fault::Eio, fault == Fault::Eio),
                "{bytes}, {was_full}"
            );
        }
    }
}

#[test]
fn an_error_of_the_device_is_fatal_at_every_operation_of_an_append() {
    // A write and a sync. Before them, the zeros over an earlier attempt take two of each.
    for (bytes, was_full, operations) in [(40_000, false, 2), (1_000, true, 6), (40_000, true, 6)] {
        for at in 0..=operations {
            let disk = SimDisk::new(1);
            let mut log = open(&disk);
            log.append(&[batch(1, 40_000)]).unwrap();
            log.prepare_spare().unwrap();
            if was_full {
                disk.fail_at(0, Fault::Enospc);
                log.append(&[batch(2, bytes)]).unwrap_err();
            }
            disk.fail_at(at, Fault::Eio);
            let is_fatal = matches!(log.append(&[batch(2, bytes)]), Err(AppendError::Fatal { .. }));
            assert_eq!(is_fatal, at < operations, "{bytes}, {was_full}, operation {at}");
        }
    }
}

#[test]
fn power_cut_while_clearing_a_failed_append_causes_no_corruption() {
    for (seed, at) in (0..60).flat_map(|seed| (0..4).map(move |at| (seed, at))) {
        let disk = SimDisk::new(seed);
        let mut log = open_with(&disk, LogOptions::with_segment_bytes(16 << 10));
        // The next record begins 96 bytes before the end of a sector.
        log.append(&[batch(1, 512 - 96 - 128 - RECORD)]).unwrap();
        disk.fail_at(0, Fault::Enospc);
        log.append(&[batch(2, 400), batch(3, 8_000)]).unwrap_err();
        disk.fail_at(at, Fault::Crash);
        log.append(&[batch(2, 1)]).unwrap_err();
        drop(log);
        disk.power_cut(seed);
        assert!(open(&disk).last_index() >= 1, "seed {seed}, operation {at}");
    }
}

#[test]
fn failed_preallocation_uses_no_space() {
    let disk = SimDisk::new(1);
    let mut log = open(&disk);
    log.append(&[batch(1, 40_000)]).unwrap();
    // Create, write, sync, rename, and the sync of the directory.
    for at in 0..5 {
        disk.fail_at(at, Fault::Eio);
        log.prepare_spare().unwrap_err();
        assert_eq!(disk.list(Path::new(DIR)).unwrap(), ["0000000000000001.wal"], "operation {at}");
    }
}

#[test]
fn failed_append_frees_the_space_beyond_its_segment() {
    let disk = SimDisk::new(1);
    let mut log = open(&disk);
    disk.set_capacity(Some(70 << 10));
    assert!(matches!(log.append(&[batch(1, 100 << 10)]), Err(AppendError::Full(_))));
    log.prepare_spare().unwrap();
    assert_eq!((disk.used(), log.space()), (OPTIONS.segment_bytes, Space::Ok));
    log.append(&[batch(1, 100)]).unwrap();
}

#[test]
fn failed_append_frees_the_space_beyond_the_next_segment() {
    let disk = SimDisk::new(1);
    let mut log = open(&disk);
    log.append(&[batch(1, 40_000)]).unwrap();
    log.prepare_spare().unwrap();
    let used = disk.used();
    disk.set_capacity(Some(used + 1_000));
    assert!(matches!(log.append(&[batch(2, 100 << 10)]), Err(AppendError::Full(_))));
    log.append(&[batch(2, 1)]).unwrap();
    log.append(&[batch(3, 40_000)]).unwrap();
    assert_eq!((disk.used(), log.segments()), (used, 2));
    drop(log);
    assert_eq!(open(&disk).last_index(), 3);
}

#[test]
fn a_failed_append_does_not_cut_the_next_segment_to_the_size_of_an_older_one() {
    let disk = SimDisk::new(1);
    open_with(&disk, LogOptions::with_segment_bytes(4096)).append(&[batch(1, 3000)]).unwrap();
    let mut log = open(&disk);
    log.prepare_spare().unwrap();
    disk.fail_at(0, Fault::Enospc);
    assert!(matches!(log.append(&[batch(2, 5000)]), Err(AppendError::Full(_))));
    log.append(&[batch(2, 5000)]).unwrap();
    drop(log);
    assert_eq!(open(&disk).last_index(), 2);
}

#[test]
fn a_purge_keeps_one_file_for_the_next_segment_and_removes_the_others_for_good() {
    let disk = SimDisk::new(1);
    let mut log = open_with(&disk, LogOptions::with_segment_bytes(4096));
    // Each has a segment of its own, and the first makes it longer.
    for (index, bytes) in (1..).zip([9000, 3000, 3000, 3000, 3000]) {
        log.append(&[batch(index, bytes)]).unwrap();
    }
    let ops = disk.ops();
    assert_eq!((log.purge(0).unwrap(), disk.ops()), (0, ops));
    assert_eq!((log.purge(2).unwrap(), log.first_index()), (2, 3));
    assert_eq!((log.purge(4).unwrap(), log.first_index()), (2, 5));
    for seed in 0..8 {
        let copy = disk.fork();
        copy.power_cut(seed);
        assert_eq!(copy.list(Path::new(DIR)).unwrap(), ["0000000000000001.wal.free", "0000000000000005.wal"]);
    }
    log.prepare_spare().unwrap();
    assert_eq!(disk.used(), 2 * 4096);
}

#[test]
fn a_segment_that_was_prepared_before_a_restart_is_used_on_a_full_disk() {
    let disk = SimDisk::new(1);
    let mut log = open(&disk);
    log.append(&[batch(1, 40_000)]).unwrap();
    log.prepare_spare().unwrap();
    drop(log);
    disk.set_capacity(Some(disk.used()));
    open(&disk).append(&[batch(2, 40_000)]).unwrap();
}

#[test]
fn entries_that_a_received_snapshot_covers_are_refused() {
    let mut log = open(&SimDisk::new(1));
    let start = Batch { log_start: Some(LogStart { index: 10, term: 3 }), ..Batch::default() };
    let refused = |result| matches!(result, Err(AppendError::NotContiguous { got: 10, first: 11, last: 10 }));
    assert!(refused(log.append(&[start.clone(), batch(10, 1)])));
    log.append(&[start]).unwrap();
    assert_eq!((log.first_index(), log.last_index(), log.last_term()), (11, 10, 3));
    assert!(refused(log.append(&[batch(10, 1)])));
}

#[test]
fn an_entry_may_have_64_mib_and_an_append_1_gib() {
    let disk = SimDisk::new(1);
    let mut log = open(&disk);
    log.append(&[batch(1, 1)]).unwrap();
    // With a full disk, an entry of a permitted size fails before any of it is copied.
    disk.set_capacity(Some(disk.used()));
    let zeros = bytes::Bytes::from(vec![0; 64 << 20]);
    let of = |count: u64, bytes: usize| {
        let entry = |index| Entry { term: 1, index, kind: 0, data: zeros.slice(..bytes) };
        Batch { entries: (2..2 + count).map(entry).collect(), ..Batch::default() }
    };
    let gib = of(16, (64 << 20) - RECORD);
    for allowed in [of(1, 64 << 20), gib.clone()] {
        assert!(matches!(log.append(&[allowed]), Err(AppendError::Full(_))));
    }
    let more = Batch {
        log_start: Some(LogStart { index: 1, term: 1 }),
        hard_state: Some(HardState::default()),
        ..gib
    };
    let message = log.append(&[more]).unwrap_err().to_string();
    assert_eq!(message, format!("{} bytes exceed the size limit for one append", (1 << 30) + 2 * 64));
}

#[test]
fn the_thread_tries_again_by_itself_after_a_failure() {
    let disk = SimDisk::new(1);
    let mut log = open(&disk);
    log.append(&[batch(1, 40_000)]).unwrap();
    disk.fail_at(0, Fault::Enospc);
    let maker = log.segment_allocator();
    let (mut log, mut told) = (Some(log), Vec::new());
    maker.run(|failure| {
        told.push(failure.map(DiskError::obstacle));
        // Closing the log ends the loop.
        log.take_if(|_| failure.is_none());
    });
    assert_eq!(told, [Some(WriteFailureKind::Full), None]);
    assert_eq!(disk.used(), 2 * OPTIONS.segment_bytes);
}
