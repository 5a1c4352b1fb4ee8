//! Selects the plans, runs their trials, and prints the reports.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::Instant;

use super::args::Arguments;
use super::cases::CASES;
use super::contest::caller::Commands;
use super::deployment::Program;
use super::mixes::Mixer;
use super::plan::{self, Plan, System};
use super::report::{Report, doubts};
use super::seeds;
use super::trial::Trial;
use crate::args::{binary, directory};
use crate::preload::Library;
use crate::{Failure, Result};

/// Returns whether every run passed.
pub fn run(arguments: &Arguments) -> Result<bool> {
    let plans = plans(arguments)?;
    if arguments.list {
        crate::list(&plans);
        return Ok(true);
    }
    let (dir, temporary) = directory(arguments.dir.as_deref())?;
    let reports = Runner::new(arguments, &plans, &dir)?.run_all(&plans);
    if let Some(mut temporary) = temporary {
        temporary.disable_cleanup(reports.iter().any(|report| report.dir.is_some()));
    }
    if reports.len() < plans.len() {
        eprintln!("left out: {} of {} runs", plans.len() - reports.len(), plans.len());
    }
    let list = |label: &str, select: fn(&Report) -> bool| {
        let names: Vec<_> =
            reports.iter().filter(|report| select(report)).map(|report| &*report.name).collect();
        if !names.is_empty() {
            eprintln!("{label}: {}", names.join(" "));
        }
        names.len()
    };
    list("with unconfirmed findings", |report| !report.unconfirmed.is_empty());
    let failed = list("failed", |report| !report.failures.is_empty());
    let not_run = list("not run", |report| report.failures.is_empty() && report.error.is_some());
    eprintln!("{} passed, {failed} failed", reports.len() - failed - not_run);
    if failed == 0 && not_run > 0 {
        return Err(Failure::Run(format!("{not_run} of the runs could not be carried out")));
    }
    let doubts = doubts(&reports);
    doubts.iter().for_each(|doubt| eprintln!("inconclusive: {doubt}"));
    Ok(failed == 0 && doubts.is_empty())
}

fn plans(arguments: &Arguments) -> Result<Vec<(String, Plan)>> {
    let selects = |wanted: &str, name: &str| wanted == name || wanted == "all";
    if let Some(unknown) =
        arguments.cases.iter().find(|wanted| !CASES.iter().any(|case| selects(wanted, case.0)))
    {
        return Err(Failure::Run(format!("unknown case {unknown}; `all --list` prints the cases")));
    }
    let cases = CASES.iter().filter(|case| arguments.cases.iter().any(|wanted| selects(wanted, case.0)));
    let mut texts: Vec<(String, String)> = cases.map(|&(name, text)| (name.into(), text.into())).collect();
    texts.extend(
        arguments.seeds.clone().into_iter().flatten().map(|seed| (format!("seed-{seed}"), seeds::plan(seed))),
    );
    for seed in arguments.library_seeds.clone().into_iter().flatten() {
        texts.push((format!("library-seed-{seed}"), seeds::library_plan(seed)));
    }
    if let Some(seeds) = arguments.mixes.clone() {
        let library = if arguments.list {
            Ok(())
        } else {
            Library::build(&binary(arguments.binary.as_deref())?).map(drop)
        };
        if let Err(reason) = &library {
            eprintln!("left out: faults of disks and clocks: {reason}");
        }
        let mixer = Mixer {
            options: &arguments.plan,
            kinds: &arguments.faults,
            has_namespaces: arguments.netns,
            has_library: library.is_ok(),
        };
        for seed in seeds {
            let plans = mixer.plans(seed).map_err(Failure::Run)?;
            texts.extend((1..).zip(plans).map(|(part, text)| (format!("mix-{seed}-{part}"), text)));
        }
    }
    if texts.is_empty() {
        texts.push(("custom".into(), String::new()));
    }
    let parse = |(name, text): (String, String)| match Plan::parse(&text)
        .and_then(|plan| plan.with(&arguments.plan))
    {
        Ok(plan) => Ok((name, plan)),
        Err(error) => Err(Failure::Run(format!("{name}: {error}"))),
    };
    texts.into_iter().map(parse).collect()
}

struct Runner<'a> {
    arguments: &'a Arguments,
    dir: &'a Path,
    programs: BTreeMap<System, Program>,
    callers: Commands,
}

impl<'a> Runner<'a> {
    fn new(arguments: &'a Arguments, plans: &[(String, Plan)], dir: &'a Path) -> Result<Self> {
        let missing =
            |option| Failure::Run(format!("{option} is missing; testing/faults/compare provides it"));
        let mut programs = BTreeMap::new();
        let systems: &[System] = match (&arguments.systems[..], &arguments.zookeeper) {
            ([], Some(_)) => &[System::Zookeeper, System::Ostler, System::Proxied],
            ([], None) => &[System::Ostler],
            (systems, _) => systems,
        };
        for &system in systems {
            let program = match system {
                System::Zookeeper => Program::Zookeeper {
                    classpath: arguments.zookeeper.clone().ok_or_else(|| missing("--zookeeper"))?,
                },
                System::Ostler | System::Proxied => Program::Ostler(binary(arguments.binary.as_deref())?),
            };
            programs.insert(system, program);
        }
        if arguments.porcupine.is_none() && plans.iter().any(|(_, plan)| plan.measures()) {
            return Err(missing("--porcupine"));
        }
        if systems == [System::Zookeeper] && plans.iter().any(|(_, plan)| !plan.measures()) {
            return Err(Failure::Run("workloads need Ostler; add it to --systems".into()));
        }
        let mut callers = Commands::new();
        for &library in plans.iter().flat_map(|(_, plan)| &plan.libraries).collect::<BTreeSet<_>>() {
            let script = arguments.build_caller.as_ref().ok_or_else(|| missing("--build-caller"))?;
            callers.insert(library, library.build(script)?);
        }
        Ok(Runner { arguments, dir, programs, callers })
    }

    /// Prints each report as soon as its run has ended.
    fn run_all(&self, plans: &[(String, Plan)]) -> Vec<Report> {
        let (started, next) = (Instant::now(), &AtomicUsize::new(0));
        let (sender, reports) = mpsc::channel();
        std::thread::scope(|scope| {
            for sender in vec![sender; self.arguments.jobs.into()] {
                scope.spawn(move || {
                    // The time of the last run in relation to its fault phase.
                    let mut pace = 0.0;
                    while let Some((name, plan)) = plans.get(next.fetch_add(1, Ordering::Relaxed))
                        && let before = started.elapsed()
                        && self
                            .arguments
                            .at_most
                            .is_none_or(|limit| before + plan.length.mul_f64(pace) < limit)
                        && sender.send(self.run_one(name, plan)).is_ok()
                    {
                        pace = (started.elapsed() - before).div_duration_f64(plan.length);
                    }
                });
            }
            let print = |report: &Report| {
                if self.arguments.json {
                    println!("{}", serde_json::to_string(report).expect("a report is plain data"));
                } else {
                    println!("{report}");
                }
            };
            reports.into_iter().inspect(print).collect()
        })
    }

    fn run_one(&self, name: &str, plan: &Plan) -> Report {
        let dir = self.dir.join(name);
        let mut report = Report::new(name.into(), plan.clone());
        let attempts = (0..=self.arguments.confirm).try_for_each(|_| self.attempt(&mut report, &dir));
        report.error = attempts.err().map(|failure| failure.to_string());
        let is_clean = report.failures.is_empty() && report.unconfirmed.is_empty() && report.error.is_none();
        let is_removed = is_clean && self.arguments.dir.is_none() && std::fs::remove_dir_all(&dir).is_ok();
        report.dir = (!is_removed).then_some(dir);
        report
    }

    fn attempt(&self, report: &mut Report, dir: &Path) -> Result<()> {
        let mut outcomes = BTreeMap::new();
        let is_possible = |system| report.plan.measures() || system != System::Zookeeper;
        for (&system, program) in
            self.programs.iter().filter(|&(&system, _)| is_possible(system) && report.needs(system))
        {
            let trial = Trial {
                plan: report.plan.clone(),
                program: program.clone(),
                proxied: system == System::Proxied,
                porcupine: self.arguments.porcupine.clone(),
                callers: self.callers.clone(),
            };
            let dir = dir.join(format!("{}-{}", plan::name(&system), report.attempts.len() + 1));
            outcomes.insert(system, trial.spawn(&dir)?);
        }
        if !outcomes.is_empty() {
            report.add(outcomes);
        }
        Ok(())
    }
}
