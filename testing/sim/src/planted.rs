//! `--planted`: bugs that are put in on purpose, and what it took to find each.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ostler_sim::{BUGS, Bug, Failure, Options, Scenario, Search, run, shrink};

use crate::work::on_threads;
use crate::{Arguments, locked};

/// Processor time for a bug if nobody says how long.
const PATIENCE: Duration = Duration::from_secs(600);

/// Does what the arguments say with the bug of this name, or with all of them if it has none.
pub(crate) fn look(name: &str, arguments: &Arguments) -> ExitCode {
    let bugs: Vec<&Bug> = BUGS.iter().filter(|bug| name.is_empty() || bug.name() == name).collect();
    if bugs.is_empty() {
        let names: Vec<String> = BUGS.iter().map(Bug::name).collect();
        eprintln!("no such bug: {name}; there are {}", names.join(", "));
        return ExitCode::from(2);
    }
    let are_found = match arguments.race {
        Some(times) => race(&bugs, times, arguments),
        None => print_seeds(&bugs, arguments),
    };
    if are_found { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The results of some work, in order.
fn each<T: Sync, R: Send>(jobs: usize, of: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let results = Mutex::new(BTreeMap::new());
    on_threads(jobs, || {
        let at = next.fetch_add(1, Ordering::Relaxed);
        let Some(one) = of.get(at) else { return false };
        let result = work(one);
        locked(&results).insert(at, result);
        true
    });
    results.into_inner().expect("no thread has panicked").into_values().collect()
}

/// What it took until the judge of a bug noticed.
#[derive(Default)]
struct Found {
    /// The first seed that shows it, and what the judge says.
    seed: Option<(u64, String)>,
    /// Lines of its trace, if it was made smaller.
    lines: Option<u64>,
    /// Judges that noticed something with earlier seeds.
    others: BTreeMap<&'static str, u64>,
    /// What judges say of clean code.
    complaints: Vec<String>,
}

fn find(bug: &Bug, arguments: &Arguments) -> Found {
    let (mut found, mut took) = (Found::default(), Duration::ZERO);
    for seed in arguments.seeds() {
        let result = run(bug.options(seed), false);
        took += result.as_ref().map_or_else(|failure| failure.outcome.took, |outcome| outcome.took);
        if let Err(failure) = result {
            if let Err(clean) = run(bug.clean(seed), false) {
                found.complaints.push(format!("seed {seed} of {}: {}", bug.scenario, clean.why));
            } else if failure.promise == bug.promise {
                found.seed = Some((seed, failure.why.clone()));
                found.lines = arguments.shrink.map(|runs| shrink(*failure, runs).outcome.lines);
                break;
            } else {
                *found.others.entry(failure.promise.name()).or_default() += 1;
            }
        }
        if took > arguments.run_for.unwrap_or(Duration::MAX) {
            break;
        }
    }
    found
}

/// Prints the first seed that shows each bug. Returns whether there is one for all, and clean code passes.
fn print_seeds(bugs: &[&Bug], arguments: &Arguments) -> bool {
    let all = each(arguments.jobs, bugs, |bug| find(bug, arguments));
    if !arguments.new_seeds {
        println!("| bug | judge | seeds needed | scenario | others that noticed first | lines when shrunk |");
        println!("|---|---|---|---|---|---|");
    }
    for (bug, found) in bugs.iter().zip(&all) {
        let (name, seed) = (bug.name(), found.seed.as_ref().map(|(seed, _)| seed));
        if arguments.new_seeds {
            match seed {
                Some(seed) => println!("{name} {seed}"),
                None => eprintln!("{name} is not found"),
            }
            continue;
        }
        let others: Vec<String> =
            found.others.iter().map(|(name, count)| format!("{name} {count}")).collect();
        let needed = seed
            .map_or_else(|| "not found".to_owned(), |seed| (seed + 1 - arguments.seeds().start).to_string());
        let (judge, others) = (bug.promise.name(), others.join(", "));
        let lines = found.lines.map(|lines| lines.to_string()).unwrap_or_default();
        println!("| {name} | {judge} | {needed} | {} | {others} | {lines} |", bug.scenario);
        if let (Some((_, why)), [_]) = (&found.seed, bugs) {
            println!("{why}");
        }
    }
    for complaint in all.iter().flat_map(|found| &found.complaints) {
        eprintln!("clean code fails with {complaint}");
    }
    all.iter().all(|found| found.seed.is_some() && found.complaints.is_empty())
}

/// The processor time until any judge notices a bug that nobody has told where to look for. None if it takes too long.
fn time_to_find(bug: &Bug, round: u64, is_search: bool, patience: Duration) -> Option<Duration> {
    let plant = Some(bug.plant);
    let run_of = move |seed: u64| {
        let scenario = Scenario::ALL[(seed % Scenario::ALL.len() as u64) as usize];
        Options { plant, ..Options::of(scenario, seed) }
    };
    let is_its_own =
        |failure: &Failure| run(Options { plant: None, ..failure.options.clone() }, false).is_ok();
    let mut search = Search::new(round, run_of);
    let (mut seed, mut took) = (round << 32, Duration::ZERO);
    while took < patience {
        let options = if is_search { search.next_run() } else { run_of(seed) };
        seed += 1;
        let result = run(options.clone(), false);
        let outcome = result.as_ref().unwrap_or_else(|failure| &failure.outcome);
        took += outcome.took;
        search.learn(&options, outcome);
        if result.as_ref().is_err_and(|failure| is_its_own(failure)) {
            return Some(took);
        }
    }
    None
}

/// Prints the median times of random seeds and of the search. Returns whether the search has found all bugs.
fn race(bugs: &[&Bug], times: u64, arguments: &Arguments) -> bool {
    let patience = arguments.run_for.unwrap_or(PATIENCE);
    let ways = |bug: usize| {
        [false, true]
            .into_iter()
            .flat_map(move |is_search| (1..=times).map(move |round| (bug, is_search, round)))
    };
    let rounds: Vec<(usize, bool, u64)> = (0..bugs.len()).flat_map(ways).collect();
    let took = each(arguments.jobs, &rounds, |&(bug, is_search, round)| {
        time_to_find(bugs[bug], round, is_search, patience)
    });
    println!("| bug | random seeds, s | search, s |");
    println!("|---|---:|---:|");
    let mut are_found = true;
    for (bug, took) in bugs.iter().zip(took.chunks(2 * times as usize)) {
        let medians = took.chunks(times as usize).map(|took| {
            let mut took: Vec<Duration> = took.iter().map(|took| took.unwrap_or(Duration::MAX)).collect();
            took.sort_unstable();
            took[took.len() / 2]
        });
        let medians: Vec<Duration> = medians.collect();
        let shown = medians.iter().map(|&median| match median {
            Duration::MAX => format!("more than {}", patience.as_secs()),
            median => format!("{:.1}", median.as_secs_f64()),
        });
        println!("| {} | {} |", bug.name(), shown.collect::<Vec<_>>().join(" | "));
        are_found &= medians.last() != Some(&Duration::MAX);
    }
    are_found
}
