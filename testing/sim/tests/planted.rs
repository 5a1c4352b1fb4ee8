//! A judge that finds nothing proves nothing: bugs that are put in on purpose must be found, each by its own judge, where
//! clean code passes.

use std::collections::BTreeSet;

use ostler_sim::{BUGS, Bug, Options, Plant, Promise, Scenario, run};

/// Seeds that a bug may take, from the one on that is known to show it.
const SEEDS: u64 = 200;

/// The bugs number `part` of `parts`.
fn are_found(part: usize, parts: usize) {
    let mut clean = BTreeSet::new();
    for bug in BUGS.iter().filter(|bug| bug.known_seed().is_some()).skip(part).step_by(parts) {
        let seed = found(bug);
        if clean.insert((bug.scenario, bug.servers, seed))
            && let Err(failure) = run(bug.clean(seed), false)
        {
            panic!("clean code fails with seed {seed} of {}: {}", bug.name(), failure.why);
        }
    }
}

fn found(bug: &Bug) -> u64 {
    let mut others = Vec::new();
    for seed in bug.seed()..bug.seed() + SEEDS {
        match run(bug.options(seed), false) {
            Err(failure) if failure.promise == bug.promise => return seed,
            Err(failure) => others.push(failure.why),
            Ok(_) => {}
        }
    }
    panic!("{} is not found by the judge of {}; others: {others:?}", bug.name(), bug.promise.name());
}

// Four parts, so that they run side by side.

#[test]
fn bugs_are_found_by_their_judges_1() {
    are_found(0, 4);
}

#[test]
fn bugs_are_found_by_their_judges_2() {
    are_found(1, 4);
}

#[test]
fn bugs_are_found_by_their_judges_3() {
    are_found(2, 4);
}

#[test]
fn bugs_are_found_by_their_judges_4() {
    are_found(3, 4);
}

#[test]
fn frames_that_arrive_twice_do_no_harm() {
    for seed in 0..3 {
        let plant = Some(Plant::TwiceForwarded);
        let options = Options { plant, scenario: Scenario::Chaos, faults_ms: 20_000, ..Options::new(seed) };
        if let Err(failure) = run(options, false) {
            panic!("{}", failure.why);
        }
    }
}

#[test]
fn every_bug_has_a_seed_but_one_that_a_test_of_the_engine_shows() {
    let without: Vec<String> = BUGS.iter().filter(|bug| bug.known_seed().is_none()).map(Bug::name).collect();
    assert_eq!(without, ["OldAcknowledgement"]);
}

#[test]
fn every_judge_has_its_bug() {
    let judged: BTreeSet<Promise> = BUGS.iter().map(|bug| bug.promise).collect();
    // Logs that differ would take a bug in the consensus library.
    let without = [Promise::History];
    for promise in Promise::ALL {
        assert_eq!(judged.contains(promise), !without.contains(promise), "{}", promise.name());
    }
}
