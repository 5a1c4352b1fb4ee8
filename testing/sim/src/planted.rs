//! `--planted`: enables each planted bug and reports how many seeds its detection took.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use ostler_sim::{BUGS, Bug, run, shrink};

use crate::Arguments;
use crate::parallel::each;

/// Searches for the bug with this name, or for all bugs if the name is empty.
pub(crate) fn report(name: &str, arguments: &Arguments) -> ExitCode {
    let bugs: Vec<&Bug> = BUGS.iter().filter(|bug| bug.is_selected_by(name)).collect();
    if bugs.is_empty() {
        let names: Vec<String> = BUGS.iter().map(Bug::name).collect();
        eprintln!("unknown bug {name}; valid values: {}", names.join(", "));
        return ExitCode::from(2);
    }
    if print_seeds(&bugs, arguments) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Result of the search for one bug.
#[derive(Default)]
struct Detection {
    /// The first seed that exposes the bug, and the checker's message.
    seed: Option<(u64, String)>,
    /// Length of the trace after shrinking, in lines.
    lines: Option<u64>,
    /// Other checkers that failed on earlier seeds, with their counts.
    others: BTreeMap<&'static str, u64>,
    /// Failures of runs without the bug.
    complaints: Vec<String>,
}

fn find(bug: &Bug, arguments: &Arguments) -> Detection {
    let (mut found, mut took) = (Detection::default(), Duration::ZERO);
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

/// Prints the first seed that exposes each bug. Returns whether all bugs were found and all runs without a bug passed.
fn print_seeds(bugs: &[&Bug], arguments: &Arguments) -> bool {
    let all = each(arguments.jobs, bugs, |bug| find(bug, arguments));
    if !arguments.new_seeds {
        println!(
            "| bug | checker | seeds needed | scenario | others that noticed first | lines when shrunk |"
        );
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
