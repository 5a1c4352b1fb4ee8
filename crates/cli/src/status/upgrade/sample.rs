//! The state of all members, as far as their releases report it.

use std::time::Duration;

use ostler_diagnosis::survival::{Fault, MemberState, Survival};

use super::super::health::{notes_of, to_diagnosis};
use super::super::stats::{Mode, ServerStats, Zxid};
use super::super::{ServerStatus, ask};
use crate::access::Access;
use crate::four_letter;

/// The first release that measures its links.
const ROUND_TRIPS_SINCE: [u64; 2] = [0, 4];

pub(super) struct Sample {
    pub(super) answers: Vec<ServerStatus>,
    /// The index of the server to be stopped.
    pub(super) stopped: usize,
    /// The highest zxid of the first answers. A server has caught up once it has this one, regardless of later writes.
    pub(super) newest: Zxid,
    /// The broken links that are known only from `mntr`.
    older_links: Vec<(i64, i64)>,
    pub(super) reports: super::rehearsal::Reports,
}

impl Sample {
    pub(super) fn new(mut answers: Vec<ServerStatus>, mut stopped: usize) -> Sample {
        if is_standalone(&answers[stopped]) {
            (answers, stopped) = (vec![answers.swap_remove(stopped)], 0);
        }
        let newest = answers.iter().filter_map(|answer| Some(answer.state.stats()?.zxid)).max();
        Sample {
            answers,
            stopped,
            newest: newest.unwrap_or_default(),
            older_links: Vec::new(),
            reports: Default::default(),
        }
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
        self.older_links
            .iter()
            .copied()
            .chain(self.failed_probes())
            .for_each(|(one, other)| survival.break_link(one, other));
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

    /// Whether a recent fault may not show yet. A write proves neither the links between followers, which only an election needs,
    /// nor the disk of an Ostler release that does not report its progress.
    pub(super) fn may_hide_faults(&self) -> bool {
        let is_older = |stats: &ServerStats| stats.report.is_none() && measures_links(stats);
        self.others().any(|(_, stats)| is_older(stats) || self.stops_leader() && stats.report.is_some())
    }

    /// Finds the broken links of the servers of release 0.4.0 that allow `mntr`.
    pub(super) async fn read_older_links(&mut self, access: &Access, time_limit: Duration) {
        let measuring: Vec<_> = self.others().filter(|(_, stats)| measures_links(stats)).collect();
        let mut broken = Vec::new();
        for &(at, _) in measuring.iter().filter(|(_, stats)| stats.report.is_none()) {
            let address = self.answers[at].member.address.to_string();
            let metrics = four_letter::ask(access, &address, b"mntr", time_limit).await.unwrap_or_default();
            if metrics.contains("zk_ostler_fsync_age_seconds\t") {
                let peers = measuring.iter().filter_map(|&(peer, _)| self.answers[peer].member.id);
                let missing =
                    peers.filter(|id| !metrics.contains(&format!("zk_{id}_ostler_round_trip_seconds\t")));
                broken.extend(missing.map(|peer| (self.id(at), peer)));
            }
        }
        self.older_links = broken;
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

fn measures_links(stats: &ServerStats) -> bool {
    stats.release.as_ref().is_some_and(|release| release_number(release)[..] >= ROUND_TRIPS_SINCE[..])
}

#[cfg(test)]
mod tests {
    use super::super::super::members::Member;
    use super::super::super::{State, fake_server};
    use super::*;

    #[tokio::test]
    async fn the_links_of_release_0_4_are_read_from_its_metrics() {
        let metrics = "zk_ostler_fsync_age_seconds\t0.0\nzk_1_ostler_round_trip_seconds\t0.001\n";
        let linked =
            format!("{metrics}zk_2_ostler_round_trip_seconds\t0.0\nzk_3_ostler_round_trip_seconds\t0.0\n");
        for (mntr, can_stop) in [(metrics, false), (&linked, true), ("mntr is not executed", true)] {
            let address = fake_server::start(&[("mntr", mntr)]).await;
            let answers = [(1, "leader"), (2, "follower"), (3, "follower")].map(|(id, mode)| ServerStatus {
                member: Member { id: Some(id), role: None, address: address.clone() },
                state: State::read(&format!(
                    "Zookeeper version: 3.9.5-ostler-0.4.0, built\nZxid: 0x1\nMode: {mode}\n"
                )),
            });
            let mut sample = Sample::new(answers.into(), 0);
            assert!(sample.may_hide_faults());
            sample.read_older_links(&Access::default(), Duration::from_secs(60)).await;
            assert_eq!(sample.survival().can_stop(1), can_stop, "{mntr}");
        }
    }
}
