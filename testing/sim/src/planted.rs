//! `--planted`: bugs that are put in on purpose, and what it took to find each.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use ostler_sim::{BUGS, Bug, run, shrink};

use crate::Arguments;
use crate::work::each;

/// Does what the arguments say with the bug of this name, or with all of them if it has none.
pub(crate) fn look(name: &str, arguments: &Arguments) -> ExitCode {
    let bugs: Vec<&Bug> = BUGS.iter().filter(|bug| bug.is_selected_by(name)).collect();
    if bugs.is_empty() {
        let names: Vec<String> = BUGS.iter().map(Bug::name).collect();
        eprintln!("no such bug: {name}; there are {}", names.join(", "));
        return ExitCode::from(2);
    }
    if print_seeds(&bugs, arguments) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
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
