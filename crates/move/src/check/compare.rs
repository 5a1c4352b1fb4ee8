//! Combines the reports of all hosts.

use std::collections::BTreeMap;

use ostler_types::Zxid;

use super::{Finding, HostReport, Severity};
use crate::machine::Goal;

/// Returns the findings of the ensemble. Equal findings of several hosts are merged.
pub fn compare(reports: &[HostReport], goal: Option<Goal>) -> Vec<Finding> {
    let tree = reports.iter().find_map(|report| report.tree.as_ref());
    let mut findings = tree.map(|tree| tree.findings(goal)).unwrap_or_default();
    let mut hosts = BTreeMap::<&Finding, Vec<_>>::new();
    for report in reports {
        report.findings.iter().for_each(|finding| hosts.entry(finding).or_default().push(report.id));
    }
    for ((severity, text), mut ids) in hosts {
        ids.sort_unstable();
        let ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
        let hosts = match ids.len() {
            1 => format!("server {}", ids[0]),
            count if count == reports.len() => "all servers".to_owned(),
            _ => format!("servers {}", ids.join(", ")),
        };
        findings.push((*severity, format!("{hosts}: {text}")));
    }
    if let Some((local, others)) = reports.split_first() {
        let reached = others.iter().filter(|other| other.record.is_some());
        findings.extend(reached.filter_map(|other| compare_pair(local, other)));
    }
    findings.extend(unlisted_servers(reports));
    findings
}

/// ZooKeeper admits an observer that only its own file lists. A cut would neither stop nor replace it.
fn unlisted_servers(reports: &[HostReport]) -> Option<Finding> {
    let learners: Vec<String> =
        reports.iter().flat_map(|report| &report.learners).map(ToString::to_string).collect();
    let listed = reports.first()?.members.len().saturating_sub(1);
    (learners.len() > listed).then(|| {
        let text = format!(
            "ZooKeeper has {} followers and observers ({}), but the server.N lines account for {listed}. An unlisted \
             observer stops serving in the cut; add its line on all hosts, or stop it",
            learners.len(),
            learners.join(", ")
        );
        (Severity::Risk, text)
    })
}

fn compare_pair(one: &HostReport, other: &HostReport) -> Option<Finding> {
    let both = format!("servers {} and {}", one.id, other.id);
    if one.members != other.members {
        return Some((
            Severity::Problem,
            format!("{both} list different members; correct their server.N lines"),
        ));
    }
    if one.checkpoints.is_empty() || other.checkpoints.is_empty() {
        return None;
    }
    let theirs: BTreeMap<i64, u64> = other.checkpoints.iter().copied().collect();
    let common = one
        .checkpoints
        .iter()
        .rev()
        .find_map(|(zxid, digest)| Some((Zxid(*zxid), theirs.get(zxid)? == digest)));
    let is_built_in_equal =
        one.built_in_digest.zip(other.built_in_digest).is_none_or(|(one, other)| one == other);
    let common = common.map(|(zxid, is_equal)| (zxid, is_equal && is_built_in_equal));
    Some(match common.filter(|_| one.epoch == other.epoch) {
        Some((_, true)) => (Severity::Note, format!("{both} have equal znodes, ACLs and sessions")),
        Some((zxid, false)) => (
            Severity::Transient,
            format!(
                "ZooKeeper's files on {both} differ at zxid {zxid}; stop the follower that differs, move its \
                 version-2 away and start it, so that it gets the leader's data"
            ),
        ),
        None => {
            (Severity::Transient, format!("{both} are too far apart; wait until ZooKeeper has caught up"))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ensemble() -> [HostReport; 2] {
        [1, 2].map(|id| HostReport {
            id,
            record: Some(Default::default()),
            members: [(1, true), (2, true)].into(),
            checkpoints: vec![(5, 7)],
            built_in_digest: Some(1),
            learners: Vec::from_iter((id == 1).then_some([127, 0, 0, 2].into())),
            ..HostReport::default()
        })
    }

    fn worst(reports: &[HostReport]) -> Finding {
        compare(reports, Some(Goal::Cut)).into_iter().min().unwrap()
    }

    #[test]
    fn a_difference_below_zookeepers_own_znode_prevents_a_cut() {
        let mut reports = ensemble();
        assert_eq!(worst(&reports).0, Severity::Note);
        reports[1].built_in_digest = Some(2);
        assert_eq!(worst(&reports).0, Severity::Transient);
    }

    #[test]
    fn an_unlisted_observer_is_named() {
        let mut reports = ensemble();
        reports[1].learners.push([127, 0, 0, 9].into());
        let (severity, text) = worst(&reports);
        assert!(severity == Severity::Risk && text.contains("127.0.0.9"), "{text}");
    }
}
