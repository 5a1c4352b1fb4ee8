//! The state of all members.

use std::time::Duration;

use ostler_diagnosis::survival::{Fault, MemberState, Survival};

use super::super::health::{notes_of, to_diagnosis};
use super::super::stats::{Mode, ServerStats, Zxid};
use super::super::{ServerStatus, ask};
use crate::access::Access;

pub(super) struct Sample {
    pub(super) answers: Vec<ServerStatus>,
    /// The index of the server to be stopped.
    pub(super) stopped: usize,
    /// The highest zxid of the first answers. A server has caught up once it has this one, regardless of later writes.
    pub(super) newest: Zxid,
    pub(super) reports: super::rehearsal::Reports,
}

impl Sample {
    pub(super) fn new(mut answers: Vec<ServerStatus>, mut stopped: usize) -> Sample {
        if is_standalone(&answers[stopped]) {
            (answers, stopped) = (vec![answers.swap_remove(stopped)], 0);
        }
        let newest = answers.iter().filter_map(|answer| Some(answer.state.stats()?.zxid)).max();
        Sample { answers, stopped, newest: newest.unwrap_or_default(), reports: Default::default() }
    }

    /// Queries again the servers that were serving. The others may take the whole time limit.
    pub(super) async fn refresh(&mut self, access: &Access, time_limit: Duration) {
        let serving: Vec<_> =
            self.answers.iter_mut().filter(|answer| answer.state.stats().is_some()).collect();
        let members: Vec<_> = serving.iter().map(|answer| answer.member.clone()).collect();
        serving.into_iter().zip(ask(access, &members, time_limit).await).for_each(|(old, new)| *old = new);
    }

    /// Returns the id of a server, or a unique substitute if it is unknown.
    pub(super) fn id(&self, at: usize) -> i64 {
        let ServerStatus { member, state } = &self.answers[at];
        member.id.or(state.report().map(|report| report.server)).unwrap_or(i64::MIN + at as i64)
    }

    /// Returns the indexes and statistics of the other servers that serve.
    fn others(&self) -> impl Iterator<Item = (usize, &ServerStats)> {
        let others = self.answers.iter().enumerate().filter(|&(at, _)| at != self.stopped);
        others.filter_map(|(at, answer)| Some((at, answer.state.stats()?)))
    }

    /// Returns the last transaction of a server that lacks `newest`. Only the disk of a voter matters.
    pub(super) fn behind(&self, at: usize) -> Option<Zxid> {
        let ServerStatus { member, state } = &self.answers[at];
        let durable = state.report().filter(|_| member.votes()).map(|report| Zxid(report.durable_zxid));
        Some(durable.unwrap_or(state.stats()?.zxid)).filter(|&zxid| zxid < self.newest)
    }

    pub(super) fn survival(&self) -> Survival {
        let mut servers: Vec<_> = self.answers.iter().map(to_diagnosis).collect();
        // The role of a server with an unknown id is known only from its mode.
        for (at, stats) in self.others().filter(|&(at, _)| self.answers[at].member.role.is_none()) {
            servers[at].votes = stats.mode != Mode::Observer;
        }
        let member = |(at, server)| {
            let answer: &ServerStatus = &self.answers[at];
            MemberState { id: self.id(at), server, notes: notes_of(answer), report: answer.state.report() }
        };
        let mut survival = Survival::of_members(&Vec::from_iter(servers.iter().enumerate().map(member)));
        for (at, stats) in self.others() {
            let faults = [
                (stats.mode == Mode::Observer, Fault::Joining),
                (self.behind(at).is_some(), Fault::Lagging),
                (stats.trouble.is_some(), Fault::NotServing),
            ];
            faults
                .into_iter()
                .filter(|it| it.0)
                .for_each(|(_, fault)| survival.add_fault(self.id(at), fault));
        }
        self.failed_probes().for_each(|(one, other)| survival.break_link(one, other));
        survival
    }

    /// Whether another server serves and yet does not count, or a needed link is missing, as for a moment after a start or an election.
    pub(super) fn is_unsettled(&self) -> bool {
        let survival = self.survival();
        let is_late = |(at, stats): (usize, &ServerStats)| {
            self.behind(at).is_some() || stats.trouble.is_none() && survival.fault(self.id(at)).is_some()
        };
        let has_missing_links = survival.missing_links(Some(self.id(self.stopped))).is_some();
        self.others().any(is_late)
            || !super::rehearsal::reasons(self).is_empty()
            || has_missing_links && (self.stops_leader() || !survival.can_stop(self.id(self.stopped)))
    }

    /// Returns the ids of the servers between which a large message has not arrived.
    pub(super) fn failed_probes(&self) -> impl Iterator<Item = (i64, i64)> {
        let reports =
            self.reports.iter().filter_map(|(&at, report)| Some((self.id(at), report.as_ref().ok()?)));
        reports.flat_map(|(id, report)| report.unreachable.iter().map(move |&other| (id, other)))
    }

    pub(super) fn stops_leader(&self) -> bool {
        self.answers[self.stopped].state.stats().is_some_and(|stats| stats.mode == Mode::Leader)
    }

    /// Whether a recent fault may not show yet. A write does not prove the links between followers, which only an election needs.
    pub(super) fn may_hide_faults(&self) -> bool {
        self.stops_leader() && self.others().any(|(_, stats)| stats.report.is_some())
    }
}

pub(super) fn is_standalone(answer: &ServerStatus) -> bool {
    answer.state.stats().is_some_and(|stats| stats.mode == Mode::Standalone)
}

/// Parses a release for numeric comparison: 0.10.0 is newer than 0.9.1.
pub(super) fn release_number(release: &str) -> Vec<u64> {
    let digits = |part: &str| part.chars().take_while(char::is_ascii_digit).collect::<String>();
    release.split('.').take(3).map(|part| digits(part).parse().unwrap_or(0)).collect()
}
