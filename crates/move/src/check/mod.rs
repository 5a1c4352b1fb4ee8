//! The rehearsal. Each host reports its own findings, and [`compare`] adds those that need several hosts.

mod compare;
mod copy;
mod host;
mod sessions;
mod settings;
mod srvr;

use std::collections::BTreeMap;
use std::fmt::Display;

use ostler_tree::State;
use serde::{Deserialize, Serialize};

pub use self::compare::compare;
pub use self::host::{memory_for_copy, own_data, preconditions, same_user};
pub use self::sessions::Tree;
pub use self::srvr::zookeeper_can_load;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::layout::Lock;
use crate::machine::{self, Goal, HostId, Record};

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

    fn add(&mut self, severity: Severity, text: impl Display) {
        self.findings.push((severity, text.to_string()));
    }

    /// Records a failure as a finding.
    fn require<T>(&mut self, severity: Severity, result: Result<T>) -> Option<T> {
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
        host::check_resources(context, goal, &mut report);
        if goal == Goal::Back && record.allows(goal) {
            report.require(Severity::Transient, host::guard_is_waiting(&context.layout));
        }
    }
    report
}

fn describe_zookeeper(context: &Context, goal: Option<Goal>, report: &mut HostReport) {
    let server = report.require(Severity::Transient, srvr::query(&context.config));
    report.is_serving = server.is_some();
    if goal == Some(Goal::Cut) {
        settings::check(context, report);
        copy::check(context, server.flatten(), report);
    }
}

fn describe_ostler(context: &Context, goal: Option<Goal>, state: &State, report: &mut HostReport) {
    report.tree = Some(Tree::of(state));
    if goal == Some(Goal::Back) {
        report.require(Severity::Problem, zookeeper_can_load(&context.layout, state));
    }
}
