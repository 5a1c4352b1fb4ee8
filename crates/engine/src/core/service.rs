//! Measures this server's service, and exchanges the results with the other servers.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ostler_recorder::STALL_MS;
use ostler_replication::{LogEntry, PeerProgress};
use ostler_types::quorum::Quorum;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{LogIndex, NodeId};

use super::disk_lags::DiskLags;
use super::durability::PendingRounds;
use super::effects::Effects;
use super::peers::Peers;
use super::placement::{Placement, longest_log};
use super::view::View;
use crate::peer::PeerFrame;
use crate::placement::Succession;
use crate::replica::pending::ChunkRef;
use crate::service::{
    Echo, Gauge, MemberService, Presence, RoundTrip, RoundTrips, ServiceFrame, ServiceReport, ServiceTimes,
    ServiceView, Timer,
};
use crate::stalls::StallDetector;

/// Interval of the measurements, of the decisions that depend on them, and of an idle server's reports.
const INTERVAL_MS: Millis = Millis(1_000);
/// Interval of the reports while the log grows. Each gives a sample of the round trip.
const ACTIVE_REPORT_MS: Millis = Millis(250);
/// Time for which a report is current.
const REPORT_TTL_MS: Millis = Millis(3_000);
/// Input counts as read up to a poll and a report interval after it was.
const INPUT_SLACK_MS: Millis = Millis(250);
/// Replication is heavy from this many bytes of entries in an interval, or this delay in a thread's queue.
const HEAVY_BYTES: usize = 128 << 10;
const HEAVY_DELAY_MS: Millis = Millis(50);

/// The timers of the stages that depend on the leader.
#[derive(Debug, Default)]
struct QuorumTimers {
    write: Timer<ChunkRef>,
    commit: Timer<LogIndex>,
    /// From a report or a confirmation round until the resulting commit index is applied.
    confirmation: Gauge,
    /// The time at which the leader became known.
    since: MonoTime,
}

#[derive(Debug, Default)]
pub(super) struct Measurements {
    quorum: QuorumTimers,
    apply: Timer<LogIndex>,
    input: Gauge,
    output: Gauge,
    /// The time since which some frontend has left results in its inbox from each tick to the next.
    unread_since: Option<MonoTime>,
    disk: Gauge,
    /// The time at which the disk began its current write.
    writing_since: Option<MonoTime>,
    has_persisted: bool,
    /// Bytes appended to the log in this interval.
    appended: usize,
    /// The last entry of the last interval with heavy replication, until all responsive servers have received it.
    heavy_through: Option<LogIndex>,
    /// The end of the log at the ends of the last two intervals, the older first.
    last_indexes: [LogIndex; 2],
    times: ServiceTimes,
    weak_since: Option<MonoTime>,
    last_tick: MonoTime,
    next_interval: MonoTime,
    next_report: MonoTime,
    links: BTreeMap<NodeId, PeerService>,
    disk_lags: DiskLags,
}

/// The reports on one link.
#[derive(Debug, Default)]
struct PeerService {
    /// The last report, which may be from an earlier link.
    report: ServiceReport,
    /// The sender's clock in the last frame, and the time of its arrival.
    last: Option<(MonoTime, MonoTime)>,
    linked: MonoTime,
    samples: RoundTrips,
    round_trip: Option<RoundTrip>,
}

impl Measurements {
    pub(super) fn linked(&mut self, node: NodeId, now: MonoTime) {
        let report = self.links.remove(&node).map(|peer| peer.report).unwrap_or_default();
        self.links.insert(node, PeerService { report, linked: now, ..PeerService::default() });
        self.report_soon();
    }

    fn presence(&self, node: NodeId, peers: &Peers, now: MonoTime) -> Presence {
        let last = self.links.get(&node).and_then(|peer| peer.last);
        if !peers.is_up(node) {
            Presence::Unreachable
        } else if last.is_some_and(|(_, arrival)| now.since(arrival) < REPORT_TTL_MS) {
            Presence::Reporting
        } else {
            Presence::Silent
        }
    }

    fn reporting(&self, peers: &Peers, now: MonoTime) -> impl Iterator<Item = (NodeId, &PeerService)> {
        let all = self.links.iter().map(|(&node, peer)| (node, peer));
        all.filter(move |&(node, _)| self.presence(node, peers, now) == Presence::Reporting)
    }

    /// Records the time from a report or a confirmation round until its commit index was applied.
    pub(super) fn confirmed(&mut self, took: Millis) {
        self.quorum.confirmation.record(took);
    }

    pub(super) fn submitted(&mut self, entries: &[LogEntry], now: MonoTime) {
        self.writing_since.get_or_insert(now);
        self.appended += entries.iter().map(|entry| entry.data.len()).sum::<usize>();
    }

    pub(super) fn persisted(&mut self) {
        self.has_persisted = true;
    }

    /// Discards the times under the previous leader, and of the election.
    pub(super) fn leader_changed(&mut self, now: MonoTime) {
        self.quorum = QuorumTimers { since: now, ..QuorumTimers::default() };
        (self.times.write, self.times.quorum) = Default::default();
        self.report_soon();
    }

    pub(super) fn applied(&mut self) {
        self.apply.passed();
    }

    /// Sends the next report at the next tick.
    pub(super) fn report_soon(&mut self) {
        self.next_report = MonoTime::ZERO;
    }

    /// Times the last write to the disk. Call this before the next round is submitted.
    pub(super) fn observe_disk(&mut self, rounds: &PendingRounds, now: MonoTime) {
        if std::mem::take(&mut self.has_persisted)
            && let Some(since) = self.writing_since.take()
        {
            self.disk.record(now.since(since));
            // The rounds that have waited meanwhile are written together.
            self.writing_since = rounds.oldest().map(|_| now);
        }
    }

    /// Follows entries and commands through their stages. Call this at the end of each iteration.
    #[inline]
    pub(super) fn observe_stages(&mut self, applied: LogIndex, view: &View<'_>, now: MonoTime) {
        // The replay of the log delays no request.
        if !view.replica.is_registered() {
            return;
        }
        let (last, committed) = (view.replicator.last_index(), view.replicator.committed());
        let pending = view.replica.pending_commands();
        self.quorum.write.observe(pending.newest(), |chunk| pending.contains(chunk), now);
        self.quorum.commit.observe(last, |index| committed < index && index <= last, now);
        self.apply.observe(committed, |index| applied < index, now);
    }

    /// Returns whether the interval must be [closed](Self::close_interval).
    pub(super) fn tick(&mut self, view: &View<'_>, now: MonoTime) -> bool {
        self.last_tick = now;
        if view.replica.has_unread_results() {
            self.unread_since.get_or_insert(now);
        } else {
            self.output.record(now.since(self.unread_since.take().unwrap_or(now)));
        }
        now >= self.next_interval
    }

    /// Returns whether the published view must be replaced before the interval ends.
    pub(super) fn poll_change(&mut self, view: &View<'_>, now: MonoTime) -> bool {
        self.next_report == MonoTime::ZERO || self.disk_lags.observe_catch_up(view, now)
    }

    pub(super) fn is_report_due(&self, now: MonoTime) -> bool {
        now >= self.next_report
    }

    /// `heard_through` is the time up to which all frontends have read their input.
    pub(super) fn close_interval(&mut self, heard_through: MonoTime, view: &View<'_>, now: MonoTime) {
        let unread = now.since(heard_through).saturating_sub(INPUT_SLACK_MS);
        let is_serving = view.replica.is_registered();
        self.next_interval = now + INTERVAL_MS;
        self.input.record(if is_serving { unread } else { Millis::ZERO });
        let unconfirmed = now.since(view.lease.contact().max(self.quorum.since));
        let confirmation =
            self.quorum.confirmation.close(if is_serving { unconfirmed } else { Millis::ZERO }, now);
        let fsync_age = self.writing_since.map_or(Millis::ZERO, |since| now.since(since));
        let apply = self.apply.close(now);
        self.times = ServiceTimes {
            write: self.quorum.write.close(now),
            scheduling: view.settings.ensemble.scheduling_delay(),
            input: self.input.close(Millis::ZERO, now),
            disk: self.disk.close(fsync_age, now),
            fsync_age,
            quorum: self.quorum.commit.close(now).max(confirmation.saturating_sub(apply)),
            apply,
            output: self.output.close(now.since(self.unread_since.unwrap_or(now)), now),
        };
        view.replica.recorder().waited_for_cpu(self.times.cpu_wait(), now);
        for link in self.links.values_mut() {
            link.round_trip = link.samples.close(now);
        }

        self.disk_lags.close_interval(view.replicator.committed());
        let last = view.replicator.last_index();
        self.last_indexes = [self.last_indexes[1], last];
        let ServiceTimes { input, output, .. } = self.times;
        if std::mem::take(&mut self.appended) >= HEAVY_BYTES || apply.max(input).max(output) >= HEAVY_DELAY_MS
        {
            self.heavy_through = Some(last);
        } else {
            let is_reporting = |node| self.presence(node, view.peers, now) == Presence::Reporting;
            let peers =
                view.replicator.progress().into_iter().filter(|peer| peer.voter && is_reporting(peer.node));
            let received = peers.map(|peer| peer.received).min().unwrap_or(last);
            self.heavy_through.take_if(|index| received >= last.min(*index));
        }
    }

    /// Estimates the time that a commit takes if this server leads, from the round trips and the disks of a majority.
    pub(super) fn least_commit_latency(&self, peers: &Peers) -> Millis {
        let linked =
            peers.voters().iter().filter(|&&node| peers.is_up(node)).filter_map(|node| self.links.get(node));
        let others = linked.filter_map(|peer| Some(peer.round_trip?.shortest + peer.report.times.disk));
        let mut latencies: Vec<Millis> = others.chain([self.times.disk]).collect();
        latencies.sort_unstable();
        latencies[Quorum::of(peers.voters().len()).size().min(latencies.len()) - 1]
    }

    /// Returns the progress of the other nodes for monitoring. Raft clears `active` at each check of the quorum, so the links
    /// decide it here.
    pub(super) fn steady_progress(&self, view: &View<'_>) -> Vec<PeerProgress> {
        let mut peers = view.replicator.progress();
        peers.iter_mut().for_each(|peer| peer.active = view.peers.is_heard(peer.node, self.last_tick));
        peers
    }

    fn own_report(&self, placement: &Placement, view: &View<'_>, now: MonoTime) -> ServiceReport {
        let settings = &view.settings.placement;
        let linked = self.reporting(view.peers, now);
        ServiceReport {
            priority: settings.priority,
            zone: settings.zone.clone().unwrap_or_default(),
            cpu_limit: settings.cpu_limit.unwrap_or(0),
            is_serving: view.is_serving
                && !placement.is_stopping(now)
                && view.lease.has_recent_contact(now)
                && !view.lease.is_out_of_space()
                && !view.replicator.is_backlog_full(),
            is_drained: settings.is_drained,
            is_suspended: placement.is_suspended(now),
            placed_term: placement.placed_term(),
            times: self.times,
            round_trips: linked.filter_map(|(node, link)| Some((node, link.round_trip?))).collect(),
        }
    }

    pub(super) fn service_view(&self, placement: &Placement, view: &View<'_>, now: MonoTime) -> ServiceView {
        let (own, state) = (view.replicator.node_id(), view.replica.state().read());
        let member = |(node, votes): (NodeId, bool)| {
            let (presence, report) = match self.links.get(&node) {
                _ if node == own => (Presence::Reporting, self.own_report(placement, view, now)),
                Some(link) => {
                    let mut report = link.report.clone();
                    report.is_suspended |= placement.is_on_probation(node, link.linked, now);
                    (self.presence(node, view.peers, now), report)
                }
                None => (Presence::Unreachable, ServiceReport::default()),
            };
            let server = match state.membership().server_of(node) {
                Some(slot) => state.membership().id_of(slot),
                None if node == own => view.replica.recorder().server(),
                None => view.peers.link(node)?.server,
            };
            let member = MemberService { server, node, votes, presence, report, fault: None };
            Some(MemberService { fault: self.disk_lags.fault(&member, state.membership()), ..member })
        };
        let voters = view.peers.nodes().voters.iter().map(|&node| (node, true));
        let learners = view.peers.nodes().learners.iter().map(|&node| (node, false));
        let mut members: Vec<_> = voters.chain(learners).filter_map(member).collect();
        members.sort_by_key(|member| member.server);
        ServiceView { at: now, own, leader: view.replicator.leader(), members, ..ServiceView::default() }
    }

    /// Observes the disks, and returns the view to publish.
    pub(super) fn observe_members(
        &mut self,
        placement: &Placement,
        view: &View<'_>,
        now: MonoTime,
    ) -> ServiceView {
        self.disk_lags.observe(view, now);
        let health = self.service_view(placement, view, now);
        self.weak_since = health.survival().weakness().map(|_| self.weak_since.unwrap_or(now));
        ServiceView { weak_since: self.weak_since, ..health }
    }

    /// Whether another server could take this one's clients.
    pub(super) fn has_healthy_alternative(&self, health: &ServiceView, slow_request: Millis) -> bool {
        let own = health.member(health.own).map_or(Millis::ZERO, |own| own.report.times.total());
        let since_election = health.at.since(self.quorum.since);
        // A new leader goes by the reports, as it did a moment ago as a follower.
        health.alternatives().any(|other| {
            (other.fault.is_none() || self.disk_lags.awaits_first_answer(other, since_election))
                && other.report.times.total() < slow_request.max(2 * own)
        })
    }

    /// Returns the candidates for leadership, if this server leads.
    pub(super) fn succession<'v>(&self, health: &'v ServiceView, view: &View<'_>) -> Option<Succession<'v>> {
        let leader = health.member(health.own).filter(|_| view.replicator.is_leader())?;
        let links = view.peers.links().filter(|(_, link)| link.is_responsive(health.at));
        let responsive = links.map(|(node, _)| node).collect();
        // A candidate has all committed entries, or all that are older than a measurement interval or two.
        let needed = self.last_indexes[0].min(view.replicator.committed());
        let mut peers = view.replicator.progress();
        peers.retain(|peer| !peer.in_snapshot && peer.matched >= needed);
        peers.sort_by_key(|peer| (peer.matched, Reverse(peer.node)));
        let caught_up = peers.into_iter().map(|peer| peer.node).collect();
        Some(Succession {
            view: health,
            leader,
            responsive,
            caught_up,
            is_loaded: self.heavy_through.is_some(),
        })
    }

    /// Returns the best candidate, or else the voter with the longest log.
    pub(super) fn any_successor(
        &self,
        placement: &Placement,
        view: &View<'_>,
        now: MonoTime,
    ) -> Option<NodeId> {
        let longest = longest_log(view.replicator, view.peers, now)?;
        let health = self.service_view(placement, view, now);
        let best =
            self.succession(&health, view).and_then(|succession| succession.best(succession.candidates()));
        Some(best.map_or(longest, |member| member.node))
    }

    pub(super) fn send_report(
        &mut self,
        stalls: &StallDetector,
        placement: &Placement,
        view: &View<'_>,
        effects: &mut Effects,
        now: MonoTime,
    ) {
        let is_active = view.replicator.last_index() != self.last_indexes[0];
        self.next_report = if is_active { now + ACTIVE_REPORT_MS } else { MonoTime::MAX };
        if self.links.is_empty() {
            return;
        }
        let echo = |(node, peer): (NodeId, &PeerService)| {
            let (clock, arrival) = peer.last?;
            // A report that was read just after a stall has waited for an unknown time, which would count as the link's.
            let is_timed = !stalls.has_stalled_since(arrival.saturating_sub(INPUT_SLACK_MS), STALL_MS, now);
            is_timed.then(|| Echo { node, clock, held: now.since(arrival) })
        };
        let echoes = self.reporting(view.peers, now).filter_map(echo).collect();
        let frame = ServiceFrame { clock: now, echoes, report: self.own_report(placement, view, now) };
        effects.broadcast(view.peers.nodes_up(), &PeerFrame::Service(Box::new(frame)));
    }

    pub(super) fn handle_report(
        &mut self,
        node: NodeId,
        frame: ServiceFrame,
        own: NodeId,
        stalls: &StallDetector,
        now: MonoTime,
    ) {
        let Some(peer) = self.links.get_mut(&node) else { return };
        let echo = frame.echoes.iter().find(|echo| echo.node == own);
        // An earlier clock may be that of the previous process.
        if let Some(echo) = echo.filter(|echo| (peer.linked..=now).contains(&echo.clock))
            && !stalls.has_stalled_since(echo.clock, STALL_MS, now)
        {
            let is_loaded = self.heavy_through.is_some() || self.appended >= HEAVY_BYTES;
            peer.samples.record(now.since(echo.clock).saturating_sub(echo.held), is_loaded, now);
        }
        // The first exchanges on a link do not wait for the interval.
        if peer.round_trip.is_none() {
            peer.round_trip = peer.samples.close(now);
            if peer.last.is_none() || peer.round_trip.is_some() {
                self.next_report = MonoTime::ZERO;
            }
        }
        (peer.report, peer.last) = (frame.report, Some((frame.clock, now)));
    }
}
