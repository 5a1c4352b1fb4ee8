//! A judge that finds nothing proves nothing: bugs that are put in on purpose must be found, each by its own judge, where
//! clean code passes.

use std::collections::BTreeSet;

use ostler_sim::{BUGS, Bug, Options, Plant, Promise, RARE, Scenario, Search, run};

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
fn every_bug_has_a_seed() {
    let without: Vec<String> = BUGS.iter().filter(|bug| bug.known_seed().is_none()).map(Bug::name).collect();
    assert!(without.is_empty(), "{without:?}");
}

/// Rare bugs are planted together. One that changed every run would seem needed for the failures of all others.
#[test]
fn rare_bugs_leave_a_calm_run_as_it_is() {
    let calm = Options { servers: 3, faults_ms: 10_000, ..Options::of(Scenario::Calm, 1) };
    let planted = Options { plant: Some(Plant::Several(RARE.iter().copied().collect())), ..calm.clone() };
    assert_eq!(run(planted, false).unwrap().trace_hash, run(calm, false).unwrap().trace_hash);
}

#[test]
fn the_search_finds_a_rare_bug() {
    let plant = Some(Plant::Several(RARE.iter().copied().collect()));
    let mut search =
        Search::new(0, move |seed| Options { plant, ..Options::pressed(Scenario::pressed(seed), seed) });
    // One run of about 25 shows one.
    let failure = (0..400).find_map(|_| {
        let options = search.next_run();
        run(options.clone(), false).map(|outcome| search.learn(&options, &outcome)).err()
    });
    let options = failure.expect("none is found").options;
    assert!(
        run(Options { plant: None, ..options.clone() }, false).is_ok(),
        "clean code fails with {options}"
    );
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
