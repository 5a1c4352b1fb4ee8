//! Has the servers check their files and links now, and decides whether the stopped server would return, and the observers serve.

use std::collections::BTreeMap;
use std::time::Duration;

use ostler_analysis::next_start::{Report, WORD};
use ostler_diagnosis::health::note::{Kind, Note};
use ostler_diagnosis::health::reason::Reason;
use ostler_diagnosis::health::{Level, Problem};
use ostler_diagnosis::survival::Fault;

use super::super::health::to_diagnosis;
use super::super::stats::{Mode, ServerStats};
use super::sample::Sample;
use crate::access::Access;
use crate::four_letter;

/// A check waits for files that are being written, and for members that do not answer.
const CHECK_TIME: Duration = Duration::from_secs(10);

/// The results by the index of the server. ZooKeeper, and servers that do not serve, have none.
pub(super) type Reports = BTreeMap<usize, Result<Report, String>>;

/// The other servers are asked first, so that they judge the stopped one by their newest trust stores.
pub(super) async fn run(access: &Access, sample: &Sample, time_limit: Duration) -> Reports {
    let can_check = |at: &usize| sample.answers[*at].state.stats().is_some_and(ServerStats::is_ostler);
    let (stopped, others): (Vec<_>, Vec<_>) =
        (0..sample.answers.len()).filter(can_check).partition(|&at| at == sample.stopped);
    let ask = |at: usize| {
        let (access, address) = (access.clone(), sample.answers[at].member.address.to_string());
        let report = async move {
            let answer = four_letter::ask(&access, &address, WORD, CHECK_TIME + time_limit)
                .await
                .map_err(|error| error.to_string())?;
            serde_json::from_str(&answer).map_err(|_| "unexpected response".to_owned())
        };
        (at, tokio::spawn(report))
    };
    let mut reports = Reports::new();
    for group in [others, stopped] {
        for (at, report) in Vec::from_iter(group.into_iter().map(ask)) {
            reports.insert(at, report.await.unwrap_or_else(|error| Err(error.to_string())));
        }
    }
    reports
}

/// Returns the reasons against the stop, apart from broken links between the remaining voters.
pub(super) fn reasons(sample: &Sample) -> Vec<Problem> {
    let mut reasons = Vec::new();
    let mut add = |at: usize, reason: Reason| {
        let note = Note { severity: Level::Critical, ..Note::of(Kind::NextStart, reason) };
        reasons.extend(note.problem(&to_diagnosis(&sample.answers[at])));
    };
    for (&at, report) in &sample.reports {
        match report {
            Ok(report) if at == sample.stopped => {
                report.problems.iter().for_each(|problem| add(at, problem.clone()))
            }
            Ok(_) => {}
            Err(error) => add(
                at,
                Reason::parse(format!("{error}; try again, or see its log"))
                    .about("the check of its files and links has failed"),
            ),
        }
    }
    let serving =
        || (0..sample.answers.len()).filter_map(|at| Some((at, sample.answers[at].state.stats()?.mode)));
    let next_leaders = if sample.stops_leader() { Mode::Follower } else { Mode::Leader };
    for (at, _) in serving().filter(|&(at, mode)| at == sample.stopped || mode == Mode::Observer) {
        if let Some((leader, _)) =
            serving().find(|&(other, mode)| mode == next_leaders && is_broken(sample, at, other))
        {
            let effect =
                if at == sample.stopped { "it might not rejoin" } else { "this observer might not serve" };
            let cause = format!(
                "it has no working link with server {}, which may lead after the stop",
                sample.id(leader)
            );
            let remedy = "check the network between them, including its MTU";
            add(at, Reason::new(format!("{effect}, because {cause}"), remedy));
        }
    }
    reasons
}

fn is_broken(sample: &Sample, at: usize, voter: usize) -> bool {
    let (own, other) = (sample.id(at), sample.id(voter));
    let is_silent = sample.answers[at]
        .state
        .report()
        .is_some_and(|report| report.survival.fault(other) == Some(Fault::Unreachable));
    is_silent || sample.failed_probes().any(|link| link == (own, other) || link == (other, own))
}
