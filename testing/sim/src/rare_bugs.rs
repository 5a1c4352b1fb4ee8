//! `--rare`: measures how long random seeds, or the search, take to find rare bugs.
//!
//! All rare bugs are enabled at once, so that one round measures each of them. A bug is disabled once it is found.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use ostler_sim::{Failure, Options, Plant, Planted, RARE, Scenario, Search, run};

use crate::Arguments;
use crate::parallel::each;

/// Default processor time of a round.
const DEFAULT_ROUND: Duration = Duration::from_secs(60);

/// Prints when each bug was found in each round.
pub(crate) fn report(rounds: u64, arguments: &Arguments) -> ExitCode {
    let timeout = arguments.run_for.unwrap_or(DEFAULT_ROUND);
    let first = arguments.search.unwrap_or(1);
    let rounds: Vec<u64> = (0..rounds).map(|round| first.wrapping_add(round)).collect();
    let all = each(arguments.jobs, &rounds, |&round| find(round, arguments.search.is_some(), timeout));
    println!("| bug | seconds in each round |\n|---|---|");
    for bug in RARE {
        let time = |found: &RoundResult| {
            found.bugs.iter().find(|(it, _)| it == bug).map(|(_, took)| took.as_secs_f64())
        };
        let times =
            all.iter().map(|found| time(found).map_or_else(|| "-".to_owned(), |it| format!("{it:.1}")));
        println!("| {bug:?} | {} |", times.collect::<Vec<_>>().join(", "));
    }
    let counts: Vec<String> = all.iter().map(|found| found.bugs.len().to_string()).collect();
    println!("found in {} s, of {}: {}", timeout.as_secs(), RARE.len(), counts.join(", "));
    if all.iter().any(|found| found.has_clean_failure) { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

#[derive(Default)]
struct RoundResult {
    /// Each bug with the processor time until it was found.
    bugs: Vec<(Planted, Duration)>,
    has_clean_failure: bool,
}

fn planted(options: &Options, bugs: &[Planted]) -> Options {
    Options { plant: Some(Plant::Several(bugs.iter().copied().collect())), ..options.clone() }
}

fn find(round: u64, is_search: bool, timeout: Duration) -> RoundResult {
    let mut search =
        is_search.then(|| Search::new(round, |seed| Options::pressed(Scenario::pressed(seed), seed)));
    let (mut seed, mut took) = (round << 32, Duration::ZERO);
    let (mut left, mut found) = (RARE.to_vec(), RoundResult::default());
    while took < timeout && !left.is_empty() {
        let options = search.as_mut().map_or_else(|| Options::of(Scenario::of(seed), seed), Search::next_run);
        seed += 1;
        let result = run(planted(&options, &left), false);
        let outcome = result.as_ref().unwrap_or_else(|failure| &failure.outcome);
        let began = Instant::now();
        if let Some(search) = search.as_mut().filter(|_| result.is_ok()) {
            search.learn(&options, outcome);
        }
        took += outcome.took + began.elapsed();
        let Err(failure) = result else { continue };
        match needed(&failure, &left)[..] {
            [] => {
                eprintln!("clean code fails with {options}: {}", failure.why);
                found.has_clean_failure = true;
            }
            [bug] if took < timeout => {
                eprintln!(
                    "{bug:?} after {:.1} s, with {}: {}",
                    took.as_secs_f64(),
                    planted(&options, &[bug]),
                    failure.why
                );
                left.retain(|&other| other != bug);
                found.bugs.push((bug, took));
            }
            [_] => {}
            ref several => {
                eprintln!("no single bug is to blame for {}: {}", planted(&options, several), failure.why)
            }
        }
    }
    found
}

/// Returns the subset of the bugs that this failure needs.
fn needed(failure: &Failure, bugs: &[Planted]) -> Vec<Planted> {
    let fails = |bugs: &[Planted]| {
        run(planted(&failure.options, bugs), false).is_err_and(|other| other.promise == failure.promise)
    };
    let (mut needed, mut part) = (bugs.to_vec(), bugs.len());
    loop {
        let mut from = 0;
        while from < needed.len() {
            let without = [&needed[..from], &needed[needed.len().min(from + part)..]].concat();
            if fails(&without) {
                needed = without;
            } else {
                from += part;
            }
        }
        if part == 1 {
            return needed;
        }
        part = part.div_ceil(2);
    }
}
