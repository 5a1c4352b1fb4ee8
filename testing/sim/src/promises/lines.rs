//! The members follow only lines with which a majority of the voters has run, and they do follow once all files agree (decision 23).
//! A server serves only if a majority of the voters in its file belongs to its cluster (decision 26).

use std::collections::{BTreeMap, BTreeSet};

use ostler_tree::ServerLines;

use super::model::{Goal, Member, Members};
use super::{CheckResult, violation};

#[derive(Debug, Default)]
pub(crate) struct Lines {
    /// The node id and the lines of every process so far.
    started: Vec<(u64, ServerLines)>,
    /// The version of the membership, and each set of voters that it has had. An abandoned change is undone in several steps.
    version: i64,
    voters: BTreeSet<BTreeSet<u64>>,
    /// The entry that began the last change to edited lines.
    begun: u64,
    pub(crate) checks: u64,
}

/// Whether these are the servers of these lines.
pub(crate) fn are_listed(servers: &BTreeMap<i64, Member>, lines: &ServerLines) -> bool {
    servers.iter().map(|(&id, member)| (id, &member.spec)).eq(lines.iter().map(|(id, line)| (id.get(), line)))
}

impl Lines {
    pub(crate) fn started(&mut self, node: u64, lines: &ServerLines) {
        self.started.push((node, lines.clone()));
    }

    /// Checks the model's membership after new entries.
    pub(crate) fn observe(&mut self, members: &Members) -> CheckResult {
        if std::mem::replace(&mut self.version, members.version) != members.version {
            self.voters.clear();
        }
        if !self.voters.contains(&members.voters) {
            self.voters.insert(members.voters.clone());
        }
        let Some(pending) = members.pending.as_ref().filter(|pending| pending.begun > self.begun) else {
            return Ok(());
        };
        let Goal::Lines(target) = &pending.goal else { return Ok(()) };
        self.begun = pending.begun;
        self.checks += 1;
        // A file without lines stands for its server alone.
        let is_alone = |node: u64| target.values().map(|member| member.node).eq([node]);
        let agreeing = self
            .started
            .iter()
            .filter(|(node, lines)| are_listed(target, lines) || lines.is_empty() && is_alone(*node));
        let agreeing: BTreeSet<u64> = agreeing.map(|&(node, _)| node).collect();
        if self.voters.iter().any(|voters| voters.intersection(&agreeing).count() > voters.len() / 2) {
            return Ok(());
        }
        violation!(
            Lines,
            "entry {} follows lines that only {} of {} voters have had",
            pending.begun,
            members.voters.intersection(&agreeing).count(),
            members.voters.len()
        )
    }

    /// Checks a server that serves while `joined` of the `listed` voters in its file have data of its cluster.
    pub(crate) fn serves(&mut self, id: u8, joined: usize, listed: usize) -> CheckResult {
        self.checks += 1;
        if joined > listed / 2 {
            return Ok(());
        }
        violation!(
            Lines,
            "server {id} serves, but only {joined} of the {listed} voters in its file are in its cluster"
        )
    }

    /// Checks the membership some time after all its servers have got the same `lines`.
    pub(crate) fn agreed(&mut self, lines: &ServerLines, members: &Members) -> CheckResult {
        self.checks += 1;
        if have_followed(members, lines) {
            return Ok(());
        }
        let lines: Vec<String> = lines.iter().map(|(id, line)| format!("{id}={line}")).collect();
        violation!(Lines, "all files list {lines:?}, but the members are {members:?}")
    }
}

/// Whether exactly the servers of these lines take part, each in its role.
pub(crate) fn have_followed(members: &Members, lines: &ServerLines) -> bool {
    let nodes = |votes: bool| {
        let servers = members.servers.values().filter(|member| member.spec.votes() == votes);
        servers.map(|member| member.node).collect::<BTreeSet<u64>>()
    };
    members.pending.is_none()
        && are_listed(&members.servers, lines)
        && (nodes(true), nodes(false)) == (members.voters.clone(), members.learners.clone())
}
