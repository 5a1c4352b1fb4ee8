//! Decides which failures an ensemble survives now (docs/reference/health.md, "Failure tolerance").
//!
//! It is not enough that one voter reaches a quorum: Raft elects it only if its log is as long as theirs, and a failure leaves
//! the logs in any order. An election is certain exactly if there is a group of voters in which each one reaches a quorum,
//! because the one with the longest log in that group can win.

mod member_report;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

pub use self::member_report::MemberReport;
use crate::format::{Several, counted};
use crate::health::note::Note;
use crate::health::reason::Reason;
use crate::health::wording::warns_of_stalled_disk;
use crate::health::{Server, Service, listed};

/// Number of broken links that a message names.
const SHOWN_LINKS: usize = 6;

/// The reason why a server cannot take part in a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Unreachable,
    NotServing,
    /// It is configured as a voter, but has no vote yet.
    Joining,
    /// Its disk lacks writes that were committed seconds ago, or is not responding.
    Lagging,
}

/// The inputs from one member to [`Survival::of_members`].
pub struct MemberState<'a> {
    pub id: i64,
    pub server: &'a Server,
    pub notes: &'a [Note],
    /// Releases before 0.5.0 have none.
    pub report: Option<&'a MemberReport>,
}

impl MemberState<'_> {
    fn fault(&self) -> Option<Fault> {
        match (&self.server.service, self.report) {
            (Service::Silent | Service::Untold { .. }, _) => Some(Fault::Unreachable),
            (Service::No { .. } | Service::ReadOnly, _) => Some(Fault::NotServing),
            (Service::Full { .. }, Some(report)) => {
                (!report.survival.voters.contains_key(&report.server)).then_some(Fault::Joining)
            }
            (Service::Full { .. }, None) => warns_of_stalled_disk(self.notes).then_some(Fault::Lagging),
        }
    }
}

/// The voters of an ensemble and the links between them. A link works unless it is known to be broken.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survival {
    voters: BTreeMap<i64, Option<Fault>>,
    leader: Option<i64>,
    /// The lower id comes first.
    broken_links: BTreeSet<(i64, i64)>,
}

impl Survival {
    pub fn new(voters: impl IntoIterator<Item = (i64, Option<Fault>)>, leader: Option<i64>) -> Survival {
        Survival { voters: voters.into_iter().collect(), leader, broken_links: BTreeSet::new() }
    }

    /// Combines the states of all members. A fault counts if any of them reports it.
    pub fn of_members(members: &[MemberState<'_>]) -> Survival {
        let voters = || members.iter().filter(|member| member.server.votes);
        let leader = voters().find(|member| member.server.service == Service::Full { leads: true });
        let mut all =
            Survival::new(voters().map(|member| (member.id, member.fault())), leader.map(|member| member.id));
        for MemberReport { server, survival, .. } in members.iter().filter_map(|member| member.report) {
            for (&voter, &fault) in &survival.voters {
                match fault {
                    // Other servers may still reach it.
                    Some(Fault::Unreachable) => all.break_link(*server, voter),
                    Some(fault) => all.add_fault(voter, fault),
                    None => {}
                }
            }
            survival.broken_links.iter().for_each(|&(one, other)| all.break_link(one, other));
        }
        all
    }

    /// Records a fault of a voter, unless it already has one.
    pub fn add_fault(&mut self, voter: i64, fault: Fault) {
        if let Some(known) = self.voters.get_mut(&voter) {
            known.get_or_insert(fault);
        }
    }

    /// Records that two voters cannot reach each other, in one direction or both.
    pub fn break_link(&mut self, one: i64, other: i64) {
        if one != other && self.voters.contains_key(&one) && self.voters.contains_key(&other) {
            self.broken_links.insert((one.min(other), one.max(other)));
        }
    }

    pub fn fault(&self, voter: i64) -> Option<Fault> {
        self.voters.get(&voter).copied().flatten()
    }

    pub fn voters(&self) -> usize {
        self.voters.len()
    }

    /// Returns the number of voters that a write or an election needs.
    pub fn quorum(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// Returns the number of voters that count. With working links, these are the voters without a fault.
    pub fn counting(&self) -> usize {
        self.counting_without(None)
    }

    /// Like [`counting`](Self::counting), after a server has stopped.
    pub fn counting_without(&self, stopped: Option<i64>) -> usize {
        // Finds the largest n for which each voter of some group reaches n of that group, including itself.
        let (mut group, mut counting) = (self.fit(stopped), 0);
        while let Some((reach, voter)) = group.iter().map(|&voter| (self.reach(voter, &group), voter)).min() {
            counting = counting.max(reach);
            group.remove(&voter);
        }
        counting
    }

    /// Returns the number of voters that may fail now, whichever they are.
    pub fn tolerated_failures(&self) -> usize {
        self.counting().saturating_sub(self.quorum())
    }

    /// Whether there is a leader without a fault, and it reaches a quorum.
    pub fn is_led(&self) -> bool {
        self.keeps_leader(None)
    }

    /// Whether the other voters commit writes after this server has stopped, if necessary with a new leader.
    pub fn can_stop(&self, server: i64) -> bool {
        self.keeps_leader(Some(server)) || self.counting_without(Some(server)) >= self.quorum()
    }

    /// Describes the broken links between the voters that have no fault and are not `stopped`.
    pub fn missing_links(&self, stopped: Option<i64>) -> Option<String> {
        let links: Vec<_> = self.broken_within(&self.fit(stopped)).collect();
        (!links.is_empty()).then(|| format!("there is no link between {}", link_list(&links)))
    }

    /// Returns a warning with its remedy if voters that run and serve do not count. Their status looks healthy otherwise.
    pub fn weakness(&self) -> Option<Reason> {
        let lagging = self.voters.iter().filter(|(_, fault)| **fault == Some(Fault::Lagging));
        let lagging: Vec<String> = lagging.map(|(id, _)| id.to_string()).collect();
        let lagging = match &lagging[..] {
            [] => None,
            [one] => Some(format!("server {one} has not stored recent writes")),
            _ => Some(format!("servers {} have not stored recent writes", listed(lagging))),
        };
        let links = self.missing_links(None);
        let remedy = match (&lagging, &links) {
            (None, None) => return None,
            (Some(_), _) => "compare the disks and round trips with `ostler leader`",
            (None, Some(_)) => "check the network and the firewalls between these servers",
        };
        let tolerated = match self.tolerated_failures() {
            0 => "no failure".to_owned(),
            failures => counted(failures, "failure"),
        };
        let causes = Vec::from_iter(lagging.into_iter().chain(links)).join(", and ");
        Some(Reason::new(format!("the ensemble tolerates {tolerated}, because {causes}"), remedy))
    }

    fn keeps_leader(&self, stopped: Option<i64>) -> bool {
        let fit = self.fit(stopped);
        self.leader.is_some_and(|leader| fit.contains(&leader) && self.reach(leader, &fit) >= self.quorum())
    }

    fn fit(&self, stopped: Option<i64>) -> BTreeSet<i64> {
        let fit = self.voters.iter().filter(|&(&id, fault)| fault.is_none() && Some(id) != stopped);
        fit.map(|(&id, _)| id).collect()
    }

    /// Returns the number of voters of `group` that one of them reaches, including itself.
    fn reach(&self, voter: i64, group: &BTreeSet<i64>) -> usize {
        group.len() - self.broken_within(group).filter(|&(one, other)| one == voter || other == voter).count()
    }

    fn broken_within(&self, group: &BTreeSet<i64>) -> impl Iterator<Item = (i64, i64)> {
        self.broken_links.iter().copied().filter(|(one, other)| group.contains(one) && group.contains(other))
    }
}

/// Formats `servers 1 and 2, 1 and 3`.
pub(crate) fn link_list(links: &[(i64, i64)]) -> String {
    let shown: Vec<String> =
        links.iter().take(SHOWN_LINKS).map(|(one, other)| format!("{one} and {other}")).collect();
    let more = if links.len() > shown.len() { " pairs" } else { "" };
    format!("servers {}{more}", Several(&shown, links.len()))
}
