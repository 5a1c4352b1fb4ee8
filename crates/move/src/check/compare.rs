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
    findings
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
