//! The commands that start a step and watch it. The agents do the work, so a command can be interrupted and repeated.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use ostler_cli::{Progress, terminal};
use ostler_types::quorum::Quorum;

use super::summary::{Summary, command_line};
use crate::check::{HostReport, Severity, compare};
use crate::control::{self, Request};
use crate::error::{Error, Result, bail};
use crate::layout::Layout;
use crate::machine::{Command, Goal, HostId, Record, State};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time after which a transient finding is a problem.
const PATIENCE: Duration = Duration::from_secs(10);
/// Limit on the wait for a step and for the start of the servers. Exceeds the agents' own timeouts.
const STEP_TIMEOUT: Duration = Duration::from_secs(900);
/// Number of attempts to resume a trial that a command waits for. The agents keep trying.
const RESUME_ATTEMPTS: u64 = 3;

/// The reports of all hosts, the local one first.
type Reports = Vec<HostReport>;

#[derive(Clone)]
pub struct Operator {
    pub layout: Layout,
    pub file: PathBuf,
    pub given_up: BTreeSet<HostId>,
}

impl Operator {
    pub fn status(&self) -> Result<Summary> {
        Ok(self.summary(&self.reports(None)?, None))
    }

    pub fn check(&self, accepts_risks: bool) -> Result<Summary> {
        Ok(self.rehearse(Goal::Cut, accepts_risks)?.1)
    }

    pub fn change(&self, goal: Goal, accepts_risks: bool, is_confirmed: bool) -> Result<Summary> {
        if !has_begun(&self.connect()?, goal) {
            let (mut reports, mut summary) = self.rehearse(goal, accepts_risks)?;
            if summary.ok && !is_confirmed {
                confirm(&summary.conclude(true, consequence(goal), None))?;
                // The prompt may have been open for a long time.
                (reports, summary) = self.rehearse(goal, accepts_risks)?;
            }
            if summary.ok {
                let command = match goal {
                    Goal::Cut if may_resume(&reports) => Command::Resume,
                    Goal::Cut => Command::Cut,
                    _ if self.given_up.is_empty() => Command::Begin(goal),
                    _ => Command::BeginWithout(goal, self.given_up.clone()),
                };
                self.command(command, &reports, |reports| has_begun(reports, goal))?;
            } else if !has_begun(&reports, goal) {
                return Ok(summary);
            }
        }
        let reports = self.wait_for_outcome()?;
        let mut summary = self.summary(&reports, None);
        summary.ok = local(&reports).state() == states(goal)[1] && reports.iter().any(|host| host.is_serving);
        Ok(summary)
    }

    pub fn cancel(&self, is_confirmed: bool) -> Result<Summary> {
        let reports = self.reports(None)?;
        let before = local(&reports);
        if before.allows(Goal::Cut) {
            return Ok(self.summary(&reports, None));
        }
        if before.is_pending && before.state() != State::Following && !is_confirmed {
            confirm(&self.summary(&reports, None).conclude(
                true,
                "The step in progress will be aborted.",
                None,
            ))?;
        }
        self.ask(&Request::Command { command: Command::Cancel, round: before.round })?;
        let reports = self.wait_for_outcome()?;
        let mut summary = self.summary(&reports, None);
        summary.ok = !states(before.goal).contains(&local(&reports).state());
        Ok(summary)
    }

    /// Checks whether all hosts are ready for a goal.
    fn rehearse(&self, goal: Goal, accepts_risks: bool) -> Result<(Reports, Summary)> {
        terminal::print_error(format_args!("checking all servers\n"));
        let needed = if goal == Goal::Cut { State::Following } else { State::Trial };
        let mut reports = self.connect()?;
        if goal == Goal::Cut && local(&reports).allows(goal) {
            reports = self.begin_copy()?;
        }
        if goal == Goal::Cut && may_resume(&reports) {
            reports = self.reports(Some(goal))?;
        } else if local(&reports).state() == needed {
            reports = self.watch(Some(goal), |reports, waited| {
                let is_pending = local(reports).state() == needed && waited < PATIENCE;
                transient(reports, Some(goal)).filter(|_| is_pending)
            })?;
        }
        let (mut summary, state) = (self.summary(&reports, Some(goal)), local(&reports).state());
        if state != needed && !local(&reports).allows(goal) {
            summary.problems.push(format!("this command is not possible in state {}", state.name()));
        }
        let down = reports.iter().filter(|host| host.record.is_none()).map(|host| host.id);
        let down: BTreeSet<HostId> = down.collect();
        if goal != Goal::Cut && state == needed && !down.is_empty() {
            let ids: Vec<String> = down.union(&self.given_up).map(ToString::to_string).collect();
            summary
                .problems
                .push(format!("to give up servers that cannot return, add --without {}", ids.join(",")));
        }
        let (ok, conclusion, next) = match (goal, summary.risks.is_empty()) {
            (Goal::Cut, _) if !summary.problems.is_empty() || state != needed && !may_resume(&reports) => {
                (false, "No: this ensemble cannot move now.", "check")
            }
            (Goal::Cut, true) => (true, "Yes: this ensemble can move.", "cut"),
            (Goal::Cut, false) if accepts_risks => (true, "Yes: this ensemble can move.", "cut --force"),
            (Goal::Cut, false) => (false, "No: remove the risks, or accept them with --force.", "check"),
            (_, is_safe) => {
                (summary.problems.is_empty() && (is_safe || accepts_risks), "Nothing was changed.", "status")
            }
        };
        Ok((reports, summary.conclude(ok, conclusion, Some(command_line(next, &self.file)))))
    }

    /// Starts the copy once ZooKeeper serves on all hosts.
    fn begin_copy(&self) -> Result<Reports> {
        let reports =
            self.watch(None, |reports, waited| transient(reports, None).filter(|_| waited < PATIENCE))?;
        if transient(&reports, None).is_some() {
            return Ok(reports);
        }
        self.command(Command::Begin(Goal::Cut), &reports, |reports| !local(reports).allows(Goal::Cut))
    }

    /// Sends a command, unless another operator's has the same effect. A refusal is retried, because the agent may
    /// not have heard from a restarted host yet.
    fn command(
        &self,
        command: Command,
        seen: &Reports,
        is_done: impl Fn(&Reports) -> bool,
    ) -> Result<Reports> {
        let (round, began) = (local(seen).round, Instant::now());
        loop {
            let refusal =
                match control::ask(&self.layout, &Request::Command { command: command.clone(), round })? {
                    Ok(reports) => return Ok(reports),
                    Err(refusal) => refusal,
                };
            let reports = self.reports(None)?;
            if is_done(&reports) || local(&reports) != local(seen) && local(&reports).reason.is_some() {
                return Ok(reports);
            }
            if began.elapsed() > PATIENCE {
                return Err(Error(refusal));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Waits until the round has ended and the servers have started. Gives up early if that needs the operator.
    fn wait_for_outcome(&self) -> Result<Reports> {
        terminal::print_error(format_args!("waiting for all servers to complete the step\n"));
        let last_round = local(&self.reports(None)?).round + RESUME_ATTEMPTS;
        self.watch(None, |reports, waited| {
            if local(reports).round >= last_round && local(reports).awaits_zookeeper() {
                return None;
            }
            let has_failed = |host: &HostReport| {
                host.findings.iter().any(|&(severity, _)| severity == Severity::Risk)
                    || host.record.as_ref().is_none_or(|record| record.allows(Goal::Cut) && !host.is_guarded)
            };
            let has_majority = Quorum::holds(reports.iter(), |host| !has_failed(host));
            let limit = |host| if has_majority && !has_failed(host) { STEP_TIMEOUT } else { PATIENCE };
            let cause = transient(reports, None).map(|text| format!("; {text}")).unwrap_or_default();
            reports.iter().filter(|host| waited < limit(host)).find_map(|host| {
                let record = host.record.as_ref()?;
                let activity = if record.is_pending { record.state().name() } else { "starting" };
                // Until the agent has seen ZooKeeper serve, stopping the guard would resume the trial.
                (record.is_pending || !host.is_serving || record.awaits_zookeeper())
                    .then(|| format!("server {} is {activity}{cause}", host.id))
            })
        })
    }

    /// Polls while a copy is loading or `pending` returns a progress text. `pending` gets the time since a host last
    /// made progress.
    fn watch(
        &self,
        goal: Option<Goal>,
        pending: impl Fn(&Reports, Duration) -> Option<String>,
    ) -> Result<Reports> {
        let (mut progress, mut since, mut record) = (Progress::new(), Instant::now(), Record::default());
        loop {
            let reports = self.reports(goal)?;
            let loading = reports
                .iter()
                .find_map(|host| Some(format!("server {}: {}", host.id, host.progress.as_ref()?)));
            if loading.is_some() || record != local(&reports) {
                (since, record) = (Instant::now(), local(&reports));
            }
            let Some(text) = loading.or_else(|| pending(&reports, since.elapsed())) else {
                return Ok(reports);
            };
            progress.at(|| text);
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Waits for an agent that is starting. Reports the settings that keep it from starting.
    fn connect(&self) -> Result<Reports> {
        let (mut progress, began) = (Progress::new(), Instant::now());
        loop {
            match self.reports(None) {
                Err(_) if began.elapsed() < PATIENCE => {
                    progress.at(|| "waiting for Ostler on this host".to_owned())
                }
                reports => return reports,
            }
            ostler_config::read_file(&self.file, &Default::default())?;
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn reports(&self, goal: Option<Goal>) -> Result<Reports> {
        self.ask(&Request::Reports(goal))
    }

    fn ask(&self, request: &Request) -> Result<Reports> {
        let mut reports = control::ask(&self.layout, request)?.map_err(Error)?;
        reports.retain(|host| host.record.is_some() || !self.given_up.contains(&host.id));
        Ok(reports)
    }

    fn summary(&self, reports: &Reports, goal: Option<Goal>) -> Summary {
        Summary::new(reports, goal, &self.file)
    }
}

fn local(reports: &Reports) -> Record {
    reports.first().and_then(|host| host.record.clone()).unwrap_or_default()
}

/// Whether ZooKeeper serves on no host after a rollback.
fn may_resume(reports: &Reports) -> bool {
    reports.iter().all(HostReport::may_resume)
}

fn transient(reports: &Reports, goal: Option<Goal>) -> Option<String> {
    compare(reports, goal)
        .into_iter()
        .find(|&(severity, _)| severity == Severity::Transient)
        .map(|(_, text)| text)
}

/// The states during a round with this goal, and after its commit.
fn states(goal: Goal) -> [State; 2] {
    match goal {
        Goal::Cut => [State::Cutting, State::Trial],
        Goal::Back => [State::Leaving, State::Left],
        Goal::Finish => [State::Finishing, State::Done],
    }
}

fn has_begun(reports: &Reports, goal: Goal) -> bool {
    states(goal).contains(&local(reports).state())
}

fn consequence(goal: Goal) -> &'static str {
    match goal {
        Goal::Cut => "ZooKeeper will be stopped on all hosts, and Ostler will take over its clients.",
        Goal::Back => {
            "Ostler will stop serving on all hosts, and ZooKeeper will start with the current data."
        }
        Goal::Finish => "After this, `ostler move back` is no longer possible.",
    }
}

fn confirm(summary: &Summary) -> Result<()> {
    terminal::print_error(format_args!("{summary}Type `yes` to continue: "));
    if std::io::stdin().lines().next().transpose()?.is_none_or(|line| line.trim() != "yes") {
        bail!("not confirmed, so nothing was changed; --yes skips the prompt");
    }
    Ok(())
}
