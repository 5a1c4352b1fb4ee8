//! The state of a log after a restart, and appends that follow it.

use std::path::Path;

use super::faults::{TINY, one_entry};
use super::support::{DIR, Driver};
use ostler_storage::{Batch, Disk, HardState, Log, LogOptions, LogStart};

fn log_of(batches: &[Batch]) -> (Driver, Log) {
    let driver = Driver::new(1, TINY);
    let mut log = driver.try_open().unwrap().0;
    for batch in batches.chunks(1) {
        log.append(batch).unwrap();
    }
    (driver, log)
}

fn received(index: u64) -> Batch {
    Batch { log_start: Some(LogStart { index, term: 2 }), ..Batch::default() }
}

#[test]
fn last_term_and_vote_outlive_the_segment_that_had_them() {
    let hard_state = Some(HardState { term: 1, vote: 2, commit: 1 });
    let whole_segment = Batch { hard_state, ..one_entry(1, 3850) };
    for next in [one_entry(2, 1), Batch { hard_state, ..Batch::default() }] {
        let (mut driver, mut log) = log_of(&[whole_segment.clone(), next]);
        assert_eq!(log.purge(1).unwrap(), 1);
        driver.model.needed = 2;
        let (log, recovered) = driver.try_open().unwrap();
        assert_eq!((log.last_term(), recovered.hard_state), (1, hard_state));
    }
}

#[test]
fn an_entry_may_replace_one_of_a_segment_that_is_purged() {
    let (mut driver, mut log) = log_of(&[one_entry(1, 1), one_entry(2, 3000), one_entry(2, 2000)]);
    assert_eq!(log.purge(2).unwrap(), 1);
    driver.model.needed = 3;
    let recovered = driver.try_open().unwrap().1;
    assert_eq!((recovered.first_index, recovered.last_index), (2, 2));
}

#[test]
fn a_received_snapshot_voids_the_entries_behind_it_too() {
    let (mut driver, _) = log_of(&[one_entry(1, 1), one_entry(2, 1), received(1)]);
    driver.model.needed = 2;
    assert_eq!(driver.try_open().unwrap().1.entries, []);
}

#[test]
fn a_segment_reaches_as_far_as_the_received_snapshot_that_it_notes() {
    for is_reopened in [false, true] {
        let (mut driver, mut log) = log_of(&[one_entry(1, 3000), received(10), one_entry(11, 3000)]);
        if is_reopened {
            driver.model.needed = 11;
            log = driver.try_open().unwrap().0;
        }
        assert_eq!([9, 10].map(|index| log.purge(index).unwrap()), [0, 1]);
    }
}

#[test]
fn an_entry_that_a_received_snapshot_covers_cannot_follow_it() {
    let (driver, _) = log_of(&[one_entry(1, 1), received(10)]);
    // Each record has 64 bytes.
    driver
        .disk
        .damage(&Path::new(DIR).join("0000000000000001.wal"), |bytes| bytes.copy_within(128..192, 256));
    let message = driver.try_open().err().unwrap().to_string();
    assert!(message.contains("entry 1 cannot follow a log that reaches from 11 to 10"), "{message}");
}

#[test]
fn a_prepared_segment_of_another_size_is_made_again_before_the_next_append() {
    let (mut driver, mut log) = log_of(&[one_entry(1, 3000)]);
    log.prepare_spare().unwrap();
    driver.options = LogOptions::with_segment_bytes(8192);
    let mut log = driver.try_open().unwrap().0;
    assert_eq!(driver.disk.list(Path::new(DIR)).unwrap(), ["0000000000000001.wal"]);
    log.prepare_spare().unwrap();
    assert_eq!(driver.disk.used(), 4096 + 8192);
}
