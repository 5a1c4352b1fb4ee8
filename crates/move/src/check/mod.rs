//! The rehearsal. Each host reports its own findings, and [`compare`] adds those that need several hosts.

mod compare;
mod copy;
mod host;
mod open_files;
mod rehearsal;
mod rollback;
mod sessions;
mod settings;
mod srvr;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::IpAddr;

use ostler_tree::State;
use serde::{Deserialize, Serialize};

pub use self::compare::compare;
pub use self::host::{guard_is_running, memory_for_copy, own_data, preconditions, same_user, snapshot_bytes};
pub use self::sessions::Tree;
pub use self::srvr::{query as query_zookeeper, zookeeper_can_load};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::layout::Lock;
use crate::machine::{self, Goal, HostId, Record, Restart};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Severity {
    Problem,
    /// Becomes a problem if it persists.
    Transient,
    /// A cut needs `--force`.
    Risk,
    Note,
}

pub type Finding = (Severity, String);

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct HostReport {
    pub id: HostId,
    /// `None` if the host is unreachable.
    pub record: Option<Record>,
    /// The progress of the initial copy.
    pub progress: Option<String>,
    /// Whether the system that should serve in this state does.
    pub is_serving: bool,
    pub is_guarded: bool,
    /// The configured servers, and whether each votes.
    pub members: BTreeMap<HostId, bool>,
    /// The epoch of the copy, and its recent zxids with their replica digests.
    pub epoch: i64,
    pub checkpoints: Vec<(i64, u64)>,
    /// The digest of the znodes below `/zookeeper`, which the checkpoints omit.
    #[serde(default)]
    pub built_in_digest: Option<u64>,
    /// The addresses of the ZooKeeper servers that replicate from this one.
    #[serde(default)]
    pub learners: Vec<IpAddr>,
    pub tree: Option<Tree>,
    pub findings: Vec<Finding>,
}

impl HostReport {
    pub fn unreachable(id: HostId, error: &Error) -> HostReport {
        let text = format!(
            "{error}. Check that `ostler serve FILE --beside-zookeeper` is running there, and that its quorum port \
             plus ostler.move.portOffset is reachable"
        );
        HostReport { id, findings: vec![(Severity::Transient, text)], ..HostReport::default() }
    }

    pub fn state(&self) -> Option<machine::State> {
        self.record.as_ref().map(Record::state)
    }

    /// Whether ZooKeeper is down here after a rollback.
    pub fn may_resume(&self) -> bool {
        !self.is_serving && self.record.as_ref().is_some_and(Record::may_resume)
    }

    fn add(&mut self, severity: Severity, text: impl Display) {
        self.findings.push((severity, text.to_string()));
    }

    /// Records a failure as a finding.
    pub fn require<T>(&mut self, severity: Severity, result: Result<T>) -> Option<T> {
        result.map_err(|error| self.add(severity, error)).ok()
    }
}

/// Describes this host. With a goal, also checks whether the host is ready for it.
pub fn report(context: &Context, goal: Option<Goal>) -> HostReport {
    let status = context.status.lock();
    let (record, state) = (status.record.clone(), status.state.clone());
    let mut report = HostReport {
        id: context.id(),
        record: Some(record.clone()),
        progress: status.follower.as_ref().and_then(|follower| follower.status().ok()?),
        is_serving: status.is_serving,
        members: context.servers().into_iter().map(|(id, spec)| (id, spec.votes())).collect(),
        findings: status.error.iter().map(|error| (Severity::Risk, error.to_string())).collect(),
        ..HostReport::default()
    };
    // A rollback must stay possible if the server cannot start or has no quorum.
    let has_started = if goal == Some(Goal::Back) { state.is_some() } else { status.is_serving };
    if record.state() == machine::State::Trial && !has_started && status.error.is_none() {
        report.add(
            Severity::Transient,
            "Ostler is starting or waiting for a quorum; if this persists, see its log",
        );
    }
    drop(status);
    if let (true, Restart::Failed(cause)) = (record.may_resume(), &record.restart) {
        report.add(Severity::Risk, format!("ZooKeeper has not served since the rollback: {cause}"));
    }
    report.is_guarded = context.layout.is_held(Lock::Guard) == Ok(true);
    if report.progress.is_none() && (record.allows(Goal::Cut) || record.state() == machine::State::Following)
    {
        describe_zookeeper(context, goal, &mut report);
    } else if let Some(state) = state {
        describe_ostler(context, goal, &state.read(), &mut report);
    }
    if let Some(goal) = goal {
        let severity = if goal == Goal::Cut { Severity::Problem } else { Severity::Transient };
        report.require(severity, preconditions(context, goal));
        if goal == Goal::Cut && !report.may_resume() {
            report.require(Severity::Problem, guard_is_running(&context.layout));
        }
        host::check_resources(context, goal, &mut report);
        if goal == Goal::Back && record.allows(goal) {
            report.require(Severity::Transient, rollback::guard_is_ready(&context.layout));
        }
    }
    report
}

fn describe_zookeeper(context: &Context, goal: Option<Goal>, report: &mut HostReport) {
    let server = srvr::query(&context.config);
    report.is_serving = server.is_ok();
    if goal != Some(Goal::Cut) {
        report.require(Severity::Transient, server);
    } else if report.may_resume() {
        report.add(
            Severity::Risk,
            "ZooKeeper is not serving after the rollback; a cut resumes the trial from its files",
        );
        settings::check(context, srvr::stored_release(&context.layout), report);
    } else {
        let server = report.require(Severity::Transient, server).flatten();
        let settings = settings::check(
            context,
            server.as_ref().and_then(|server| srvr::release(&server.version)),
            report,
        );
        rehearsal::run(context, server.as_ref(), settings.as_ref(), report);
        if report.require(Severity::Problem, settings::check_has_log(context, settings.as_ref())).is_some() {
            copy::check(context, server, report);
        }
        let sessions = report.tree.as_ref().map_or(0, |tree| tree.sessions);
        report.findings.extend(open_files::check(&context.config, sessions, report.members.len()));
    }
}

fn describe_ostler(context: &Context, goal: Option<Goal>, state: &State, report: &mut HostReport) {
    report.tree = Some(Tree::of(state));
    if goal == Some(Goal::Back) {
        report.require(Severity::Problem, zookeeper_can_load(&context.layout, state));
        report.require(Severity::Transient, rollback::heap_is_enough(&context.layout, state));
    }
}
