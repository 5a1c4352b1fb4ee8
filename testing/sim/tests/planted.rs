//! Tests the checkers: each planted bug must be detected by its own checker, in a run that passes without the bug.

use std::collections::BTreeSet;
use std::process::Command;

use ostler_sim::script::{self, seconds};
use ostler_sim::{
    BUGS, Bug, FEW_LINES, Options, Plant, Planted, Plants, Promise, RARE, Scenario, Search, kind_of, run,
    shrink,
};

/// Number of seeds to try per bug, starting at the recorded one.
const SEEDS: u64 = 200;

/// Checks the first or second `half` of the selected bugs.
fn are_found(is_selected: fn(Plant) -> bool, half: usize) {
    let mut clean = BTreeSet::new();
    for bug in
        BUGS.iter().filter(|bug| is_selected(bug.plant) && bug.known_seed().is_some()).skip(half).step_by(2)
    {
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
    panic!("{} is not found by the checker of {}; others: {others:?}", bug.name(), bug.promise.name());
}

// Each group is split in two, so that its halves run in parallel.

#[test]
fn bugs_in_the_simulator_are_found_1() {
    are_found(|plant| !plant.is_patch(), 0);
}

#[test]
fn bugs_in_the_simulator_are_found_2() {
    are_found(|plant| !plant.is_patch(), 1);
}

#[test]
#[ignore = "needs the patched build: testing/sim/planted/run"]
fn bugs_in_the_product_are_found_1() {
    are_found(Plant::is_patch, 0);
}

#[test]
#[ignore = "needs the patched build: testing/sim/planted/run"]
fn bugs_in_the_product_are_found_2() {
    are_found(Plant::is_patch, 1);
}

/// Fewer than one random run in 200 has this order of faults. Without the bug, the same is a test in `scripts/causes.rs`.
#[test]
#[ignore = "needs the patched build: testing/sim/planted/run"]
#[should_panic(expected = "its true causes are [ClientGone]")]
fn blaming_a_server_that_failed_after_its_client_is_found() {
    Plants::of(Planted::FindingIgnored).enable();
    script::run(3, |run| {
        let server = run.followers()[0];
        let session = run.open(&[server], seconds(9));
        run.disconnect(session, seconds(30));
        run.wait(seconds(4));
        run.kill(server);
        run.time_until_expiry(session);
    });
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

/// As a unit test, this would compile the whole simulator a second time.
#[test]
fn a_failure_of_a_long_run_becomes_one_that_can_be_read() {
    let options = Options { plant: Some(Plant::LostEvent), ..Options::of(Scenario::Chaos, 3) };
    let failure = run(options, false).unwrap_err();
    let smaller = shrink((*failure).clone(), 60);
    assert_eq!(kind_of(&smaller.why), kind_of(&failure.why));
    assert!(
        smaller.outcome.lines <= failure.outcome.lines.min(FEW_LINES),
        "{} events",
        smaller.outcome.lines
    );
}

#[test]
fn every_bug_has_a_seed() {
    let without: Vec<String> = BUGS.iter().filter(|bug| bug.known_seed().is_none()).map(Bug::name).collect();
    assert!(without.is_empty(), "{without:?}");
}

/// Rare bugs are enabled together. One that changed every run would seem necessary for the failures of all others.
#[test]
#[ignore = "needs the patched build: testing/sim/planted/run"]
fn rare_bugs_leave_a_calm_run_as_it_is() {
    let calm = Options { servers: 3, faults_ms: 10_000, ..Options::of(Scenario::Calm, 1) };
    let planted = Options { plant: Some(Plant::Several(RARE.iter().copied().collect())), ..calm.clone() };
    assert_eq!(run(planted, false).unwrap().trace_hash, run(calm, false).unwrap().trace_hash);
}

#[test]
#[ignore = "needs the patched build: testing/sim/planted/run"]
fn the_search_finds_a_rare_bug() {
    let plant = Some(Plant::Several(RARE.iter().copied().collect()));
    let mut search =
        Search::new(0, move |seed| Options { plant, ..Options::pressed(Scenario::pressed(seed), seed) });
    // About one run in 25 exposes a rare bug.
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
fn every_checker_has_a_planted_bug() {
    let checks: BTreeSet<Promise> = BUGS.iter().map(|bug| bug.promise).collect();
    // Diverging logs would need a bug in the consensus library.
    let without = [Promise::History];
    for promise in Promise::ALL {
        assert_eq!(checks.contains(promise), !without.contains(promise), "{}", promise.name());
    }
}

#[test]
fn every_patch_applies() {
    let python = |arguments: [&str; 2]| Command::new("python3").args(arguments).output();
    if !python(["-c", "import tomllib"]).is_ok_and(|output| output.status.success()) {
        return eprintln!("skipped: needs Python 3.11 or later");
    }
    let output = python([concat!(env!("CARGO_MANIFEST_DIR"), "/planted/run"), "--check"]).unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn the_unpatched_simulator_refuses_product_bugs() {
    // The patched build gives its binary another name.
    let Some(program) = option_env!("CARGO_BIN_EXE_ostler-sim") else { return };
    for line in ["--planted", "--planted NoBarrier", "--rare", "--with OfferNotRepeated"] {
        let output = Command::new(program).args(line.split(' ')).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{line}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("testing/sim/planted/run"), "{line}");
    }
}
