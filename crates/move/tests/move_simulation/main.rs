//! Runs the protocol of a live migration on modelled hosts, and checks invariants M1 to M6
//! (`docs/internals/invariants.md`). A run is determined by its seed.

mod host;
mod run;
mod world;

use std::collections::BTreeMap;

use run::Run;
use world::{Bug, World};

/// Set `OSTLER_MOVE_SEEDS` for a longer search.
fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("OSTLER_MOVE_SEEDS").map_or(300, |count| count.parse().unwrap())
}

#[test]
fn invariants_hold_under_random_faults() {
    let mut reached = BTreeMap::<_, usize>::new();
    for seed in seeds() {
        let world = Run::with_random_faults(seed, None);
        assert_eq!(world.violation, None, "seed {seed}");
        world.reached.into_iter().for_each(|event| *reached.entry(event).or_default() += 1);
    }
    let given_up = ["finished without a host", "returned to ZooKeeper", "returned to a new trial"];
    let events = ["trial", "void", "left", "done", "resumed", "truncation", "tail", "outvoted", "new disk"];
    for event in events.into_iter().chain(given_up) {
        assert!(reached.contains_key(event), "no run reached {event:?}: {reached:?}");
    }
}

#[test]
fn a_move_completes_after_a_crash_before_or_after_any_operation() {
    for size in [1, 3] {
        let points = Run::with_one_crash(size, None).crash_points;
        assert!(points > 50 * size, "only {points} crash points");
        for point in 0..points {
            assert_eq!(Run::with_one_crash(size, Some(point)).violation, None, "{size} hosts, point {point}");
        }
    }
}

#[test]
fn a_rollback_ends_with_one_system_serving_despite_a_crash() {
    for (size, lost, is_broken) in [(1, 0, true), (3, 0, true), (3, 1, true), (3, 1, false)] {
        let run = |point| Run::with_rollback(size, lost, is_broken, point);
        let World { crash_points, reached, .. } = run(None);
        assert_eq!(reached.contains("resumed"), is_broken);
        for point in 0..crash_points {
            assert_eq!(run(Some(point)).violation, None, "{size} hosts, {lost} lost, point {point}");
        }
    }
}

#[test]
fn planted_bugs_are_found() {
    for (bug, invariant) in [
        (Bug::SealBeforeExit, "M1"),
        (Bug::MajorityOfSeals, "M1"),
        (Bug::FenceRemovedByTimer, "M1"),
        (Bug::NoEpochCheck, "M2"),
        (Bug::VoteNotStored, "M3"),
        (Bug::ExportAtReplay, "M4"),
        (Bug::ExportOfOwnLog, "M5"),
        (Bug::EpochNotAdvanced, "M6"),
        (Bug::MinorityGoesOn, "M5"),
        (Bug::ResumeWithoutTail, "M2"),
    ] {
        let mut violations = (0..5_000).filter_map(|seed| Run::with_random_faults(seed, Some(bug)).violation);
        assert!(violations.any(|found| found.starts_with(invariant)), "{bug:?} was not found");
    }
}
