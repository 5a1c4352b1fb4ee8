//! Selects the plans, runs them in parallel, shrinks those that fail, and prints the results.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use super::args::Arguments;
use super::cases::CASES;
use super::check::title;
use super::plan::Plan;
use super::step::Step;
use super::trial::{Options, Outcome, Trial};
use super::{seeds, shrink};
use crate::args::{binary, directory};
use crate::{Failure, Result};

/// Returns whether every run passed.
pub fn run(arguments: &Arguments) -> Result<bool> {
    let mut plans = plans(arguments)?;
    let count = plans.len();
    plans.retain(|(_, plan)| !arguments.control || plan.steps().iter().all(Step::suits_control));
    if arguments.list {
        crate::list(&plans);
        return Ok(true);
    }
    let options = Options {
        binary: binary(arguments.binary.as_deref())?,
        old_binary: arguments.old_binary.as_deref().map(|old| binary(Some(old))).transpose()?,
        zookeeper: arguments.zookeeper.clone(),
        is_control: arguments.control,
        curator: arguments.curator.clone(),
        packaging: arguments.packaging.clone(),
        netns: arguments.netns,
    };
    let (dir, temporary) = directory(arguments.dir.as_deref())?;
    let results = Runner { arguments, options, dir: &dir }.run_all(&plans);

    let outcomes = || results.iter().filter_map(|(_, result)| result.as_ref().ok());
    let left_out: BTreeSet<_> = outcomes().flat_map(|outcome| &outcome.left_out).collect();
    left_out.iter().for_each(|what| eprintln!("left out: {what}"));
    if results.len() < count {
        eprintln!("left out: {} of {count} runs", count - results.len());
    }
    let has_failed =
        |result: &Result<Outcome>| result.as_ref().is_ok_and(|outcome| outcome.violation.is_some());
    let failed: Vec<_> =
        results.iter().filter(|(_, result)| has_failed(result)).map(|(name, _)| *name).collect();
    let (passed, not_run) = (outcomes().count() - failed.len(), results.len() - outcomes().count());
    if let Some(mut temporary) = temporary {
        temporary.disable_cleanup(passed < results.len());
    }
    if !failed.is_empty() {
        eprintln!("failed: {}", failed.join(" "));
    }
    eprintln!("{passed} passed, {} failed", failed.len());
    if failed.is_empty() && not_run > 0 {
        return Err(Failure::Run(format!("{not_run} of the runs could not be carried out")));
    }
    if failed.is_empty() && passed > 1 && outcomes().all(|outcome| outcome.lock_writes == 0) {
        return Err(Failure::Run("no client has ever held the lock".into()));
    }
    Ok(failed.is_empty())
}

fn plans(arguments: &Arguments) -> Result<Vec<(String, Plan)>> {
    let mut plans = Vec::new();
    for wanted in &arguments.cases {
        let mut cases = CASES.iter().filter(|(name, _)| wanted == name || wanted == "all").peekable();
        if cases.peek().is_none() {
            return Err(Failure::Run(format!("unknown case {wanted}; `all --list` prints the cases")));
        }
        plans
            .extend(cases.map(|&(name, text)| (name.into(), text.parse().expect("a test parses the cases"))));
    }
    plans.extend(arguments.plan.clone().map(|plan| ("custom".into(), plan)));
    plans.extend(
        arguments.seeds.clone().into_iter().flatten().map(|seed| (format!("seed-{seed}"), seeds::plan(seed))),
    );
    Ok(plans)
}

struct Runner<'a> {
    arguments: &'a Arguments,
    options: Options,
    dir: &'a Path,
}

impl Runner<'_> {
    fn run_all<'p>(&self, plans: &'p [(String, Plan)]) -> Vec<(&'p str, Result<Outcome>)> {
        let (started, next) = (Instant::now(), AtomicUsize::new(0));
        let work = || {
            let mut results = Vec::new();
            while self.arguments.at_most.is_none_or(|limit| started.elapsed() < limit)
                && let Some((name, plan)) = plans.get(next.fetch_add(1, Ordering::Relaxed))
            {
                let result = self.run_one(name, plan);
                results.push((
                    name.as_str(),
                    result.inspect_err(|failure| println!("{name}: not run: {failure}")),
                ));
            }
            results
        };
        std::thread::scope(|scope| {
            let jobs: Vec<_> = (0..self.arguments.jobs).map(|_| scope.spawn(work)).collect();
            jobs.into_iter().flat_map(|job| job.join().expect("a job panicked")).collect()
        })
    }

    fn run_one(&self, name: &str, plan: &Plan) -> Result<Outcome> {
        let (started, dir) = (Instant::now(), self.dir.join(name));
        let is_named = CASES.iter().any(|case| case.0 == name);
        let outcome = self.attempt(plan, is_named, &dir)?;
        let Outcome { steps, skipped, writes, lock_writes, stops, .. } = outcome;
        let summary = format!(
            "{:.0} s: {steps} steps ({skipped} skipped), {writes} writes, {lock_writes} under the lock, {stops} approved stops",
            started.elapsed().as_secs_f64()
        );
        let Some(violation) = &outcome.violation else {
            println!("{name}: passed in {summary}");
            return Ok(outcome);
        };
        println!(
            "{name}: FAILED after {summary}\n  {violation}\n  --plan '{plan}'\n  files: {}",
            dir.display()
        );
        if self.arguments.shrink > 0 && !is_named {
            self.shrink(name, plan, steps, title(violation));
        }
        Ok(outcome)
    }

    /// Prints a shorter plan that fails the same check.
    fn shrink(&self, name: &str, plan: &Plan, steps: usize, check: &str) {
        let deadline = Instant::now() + Duration::from_secs(self.arguments.shrink.min(u32::MAX.into()));
        let (mut attempts, mut files) = (0, self.dir.join(name));
        let shortest = shrink::shrink(plan, steps, |plan| {
            if Instant::now() > deadline {
                return None;
            }
            attempts += 1;
            let dir = self.dir.join(format!("{name}.{attempts}"));
            let outcome = self.attempt(plan, false, &dir).ok()?;
            (title(&outcome.violation?) == check).then(|| files = dir).map(|()| outcome.steps)
        });
        println!("{name}: shrunk in {attempts} runs\n  --plan '{shortest}'\n  files: {}", files.display());
    }

    fn attempt(&self, plan: &Plan, is_named: bool, dir: &Path) -> Result<Outcome> {
        let outcome = Trial { plan: plan.clone(), is_named, options: self.options.clone() }.spawn(dir)?;
        if outcome.violation.is_none() && self.arguments.dir.is_none() {
            crate::server::file(dir, std::fs::remove_dir_all(dir))?;
        }
        Ok(outcome)
    }
}
