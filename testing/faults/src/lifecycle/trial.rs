//! A trial: one plan, in a process of its own so that it can have its own namespaces.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::clients::{Clients, ROOT};
use super::operator::Operator;
use super::plan::Plan;
use super::site::Site;
use super::step::Step;
use crate::plans::trial::{INPUT, OUTPUT, read, spawn, write};
use crate::workload::round::block_on;
use crate::{Failure, Result, isolation, trees};

#[derive(Serialize, Deserialize)]
pub struct Trial {
    pub plan: Plan,
    /// Whether the plan is a named case, which proves nothing unless each of its steps takes effect.
    pub is_named: bool,
    pub options: Options,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Options {
    pub binary: PathBuf,
    pub old_binary: Option<PathBuf>,
    pub zookeeper: Option<String>,
    /// Whether ZooKeeper takes the place of the current release.
    pub is_control: bool,
    pub curator: Option<String>,
    pub packaging: Option<PathBuf>,
    pub netns: bool,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Outcome {
    pub violation: Option<String>,
    /// Steps that were started.
    pub steps: usize,
    /// Steps that did not apply to the ensemble at that time.
    pub skipped: usize,
    /// Kinds of steps that need an option that was not given.
    pub left_out: BTreeSet<String>,
    pub writes: usize,
    pub lock_writes: usize,
    /// Stops after an answer that they are safe.
    pub stops: usize,
}

/// The entry point of the child process. `is_inside` is set once it has entered its namespaces.
pub fn main(dir: &Path, is_inside: bool) -> Result<()> {
    let trial: Trial = read(&dir.join(INPUT))?;
    match (trial.options.netns, is_inside) {
        (true, false) => return Err(isolation::enter()),
        (true, true) => isolation::prepare()?,
        (false, _) => {}
    }
    write(&dir.join(OUTPUT), &trial.run(dir)?)
}

impl Trial {
    /// Runs the trial in a child process, with its files in `dir`.
    pub fn spawn(&self, dir: &Path) -> Result<Outcome> {
        spawn("lifecycle-trial", self, dir)
    }

    fn run(&self, dir: &Path) -> Result<Outcome> {
        let has_spares = self.options.netns && self.plan.steps().iter().any(Step::needs_spares);
        let mut operator = Operator::new(Site::new(&self.options, has_spares, dir)?, self.is_named);
        match self.perform(&mut operator) {
            Err(Failure::Broken(violation)) => {
                operator.site.timeline.record(format!("BROKEN: {violation}"));
                operator.outcome.violation = Some(violation);
            }
            other => other?,
        }
        let (writes, lock_writes) = operator.site.ledger.lock().counts();
        Ok(Outcome { writes, lock_writes, ..operator.outcome })
    }

    fn perform(&self, operator: &mut Operator) -> Result<()> {
        let clients = Clients::start(&operator.site);
        self.plan.steps().iter().try_for_each(|step| operator.perform(step))?;
        operator.repair()?;
        operator.site.await_end_of_faults()?;
        let has_right_lines = operator.layout.is_some();
        operator.end_address_steps()?;
        operator.remove_copies()?;
        if !has_right_lines {
            operator.settle_if_needed()?;
            operator.restart_with_right_lines(&[operator.production()])?;
        }
        // A wrong file must not have changed the members either.
        operator.is_changing = true;
        operator.settle()?;
        operator.require_right_members(&operator.production())?;
        operator.await_health()?;
        clients.stop()?;
        let addresses = operator.site.addresses(&operator.members);
        let tree = block_on(trees::compare(&addresses, ROOT))?;
        operator.site.ledger.lock().check(&tree)?;
        operator.check_backup(operator.members.ids()[0])
    }
}
