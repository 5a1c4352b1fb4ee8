//! Measures this server's service, and exchanges the results with the other servers.

use std::sync::Arc;

use ostler_replication::{LogEntry, PeerProgress};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{LogIndex, NodeId};

use super::{Core, Link, STALL_MS};
use crate::peer::{PeerFrame, SERVICE_VERSION};
use crate::pending::ChunkRef;
use crate::service::{
    Degradation, Echo, Gauge, MemberService, Presence, RoundTrip, RoundTrips, ServiceFrame, ServiceReport,
    ServiceTimes, ServiceView, Timer,
};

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
pub(super) struct QuorumTimers {
    write: Timer<ChunkRef>,
    commit: Timer<LogIndex>,
    /// From a report or a confirmation round until the resulting commit index is applied.
    pub(super) confirmation: Gauge,
    /// The time at which the leader became known.
    pub(super) since: MonoTime,
}

#[derive(Debug, Default)]
pub(super) struct Measurements {
    pub(super) quorum: QuorumTimers,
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
    pub(super) heavy_through: Option<LogIndex>,
    /// The end of the log at the ends of the last two intervals, the older first.
    pub(super) last_indexes: [LogIndex; 2],
    times: ServiceTimes,
    weak_since: Option<MonoTime>,
    last_tick: MonoTime,
    next_interval: MonoTime,
    next_report: MonoTime,
}

/// The reports on one link.
#[derive(Debug, Default)]
pub(super) struct PeerService {
    /// The last report, which may be from an earlier link.
    report: ServiceReport,
    /// The sender's clock in the last frame, and the time of its arrival.
    last: Option<(MonoTime, MonoTime)>,
    linked: MonoTime,
    samples: RoundTrips,
    round_trip: Option<RoundTrip>,
}

impl PeerService {
    pub(super) fn new(previous: Option<Link>, now: MonoTime) -> PeerService {
        let report = previous.map(|link| link.service.report).unwrap_or_default();
        PeerService { report, linked: now, ..PeerService::default() }
    }
}

impl Link {
    fn presence(&self, now: MonoTime) -> Presence {
        if !self.up {
            Presence::Unreachable
        } else if self.version < SERVICE_VERSION {
            Presence::Older
        } else if self.service.last.is_some_and(|(_, arrival)| now.since(arrival) < REPORT_TTL_MS) {
            Presence::Reporting
        } else {
            Presence::Silent
        }
    }
}

impl Measurements {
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
}

impl Core {
    /// Times the last write to the disk. Call this before the next round is submitted.
    pub(super) fn observe_disk(&mut self, now: MonoTime) {
        let service = &mut self.service;
        if std::mem::take(&mut service.has_persisted)
            && let Some(since) = service.writing_since.take()
        {
            service.disk.record(now.since(since));
            // The rounds that have waited meanwhile are written together.
            service.writing_since = self.rounds.oldest().map(|_| now);
        }
    }

    /// Follows entries and commands through their stages. Call this at the end of each iteration.
    pub(super) fn observe_stages(&mut self, now: MonoTime) {
        // The replay of the log delays no request.
        if !self.replica.is_registered() {
            return;
        }
        let (last, committed) = (self.replicator.last_index(), self.replicator.committed());
        let (service, pending) = (&mut self.service, self.replica.pending_commands());
        service.quorum.write.observe(pending.newest(), |chunk| pending.contains(chunk), now);
        service.quorum.commit.observe(last, |index| committed < index && index <= last, now);
        service.apply.observe(committed, |index| self.applied < index, now);
    }

    /// Call on every tick.
    pub(super) fn measure_service(&mut self, now: MonoTime) {
        let service = &mut self.service;
        service.last_tick = now;
        if self.replica.has_unread_results() {
            service.unread_since.get_or_insert(now);
        } else {
            service.output.record(now.since(service.unread_since.take().unwrap_or(now)));
        }
        let is_new_interval = now >= self.service.next_interval;
        if is_new_interval {
            self.close_interval(now);
            let view = self.publish_service(now);
            self.place_leader(&view);
        } else if self.service.next_report == MonoTime::ZERO || self.observe_catch_up(now) {
            self.publish_service(now);
        }
        if is_new_interval || now >= self.service.next_report {
            self.send_service_report(now);
        }
    }

    fn close_interval(&mut self, now: MonoTime) {
        let unread = now.since(self.contact.heard_through(now)).saturating_sub(INPUT_SLACK_MS);
        let is_serving = self.replica.is_registered();
        let service = &mut self.service;
        service.next_interval = now + INTERVAL_MS;
        service.input.record(if is_serving { unread } else { Millis::ZERO });
        let unconfirmed = now.since(self.lease.contact().max(service.quorum.since));
        let confirmation =
            service.quorum.confirmation.close(if is_serving { unconfirmed } else { Millis::ZERO }, now);
        let fsync_age = service.writing_since.map_or(Millis::ZERO, |since| now.since(since));
        let apply = service.apply.close(now);
        service.times = ServiceTimes {
            write: service.quorum.write.close(now),
            scheduling: self.settings.ensemble.scheduling_delay(),
            input: service.input.close(Millis::ZERO, now),
            disk: service.disk.close(fsync_age, now),
            fsync_age,
            quorum: service.quorum.commit.close(now).max(confirmation.saturating_sub(apply)),
            apply,
            output: service.output.close(now.since(service.unread_since.unwrap_or(now)), now),
        };
        for link in self.links.values_mut() {
            link.service.round_trip = link.service.samples.close(now);
        }

        self.disk_lags.close_interval(self.replicator.committed());
        let last = self.replicator.last_index();
        service.last_indexes = [service.last_indexes[1], last];
        let ServiceTimes { input, output, .. } = service.times;
        if std::mem::take(&mut service.appended) >= HEAVY_BYTES
            || apply.max(input).max(output) >= HEAVY_DELAY_MS
        {
            service.heavy_through = Some(last);
        } else {
            let is_reporting =
                |node| self.links.get(&node).is_some_and(|link| link.presence(now) == Presence::Reporting);
            let peers =
                self.replicator.progress().into_iter().filter(|peer| peer.voter && is_reporting(peer.node));
            let received = peers.map(|peer| peer.received).min().unwrap_or(last);
            service.heavy_through.take_if(|index| received >= last.min(*index));
        }
    }

    /// Estimates the time that a commit takes if this server leads, from the round trips and the disks of a majority.
    pub(super) fn least_commit_latency(&self) -> Millis {
        let links =
            self.membership.voters.iter().filter_map(|node| self.links.get(node).filter(|link| link.up));
        let others =
            links.filter_map(|link| Some(link.service.round_trip?.shortest + link.service.report.times.disk));
        let mut latencies: Vec<Millis> = others.chain([self.service.times.disk]).collect();
        latencies.sort_unstable();
        latencies[(self.membership.voters.len() / 2).min(latencies.len() - 1)]
    }

    /// Whether the link to a node is up, and has recently delivered something.
    pub(super) fn is_heard(&self, node: NodeId, now: MonoTime) -> bool {
        self.links.get(&node).is_some_and(|link| link.up && now.since(link.heard) < REPORT_TTL_MS)
    }

    /// Returns the progress of the other nodes for monitoring. Raft clears `active` at each check of the quorum, so the links
    /// decide it here.
    pub(super) fn steady_progress(&self) -> Vec<PeerProgress> {
        let mut peers = self.replicator.progress();
        peers.iter_mut().for_each(|peer| peer.active = self.is_heard(peer.node, self.service.last_tick));
        peers
    }

    fn own_report(&self, now: MonoTime) -> ServiceReport {
        let settings = &self.settings.placement;
        let linked = self.links.iter().filter(|(_, link)| link.presence(now) == Presence::Reporting);
        ServiceReport {
            priority: settings.priority,
            zone: settings.zone.clone().unwrap_or_default(),
            cpu_limit: settings.cpu_limit.unwrap_or(0),
            is_serving: self.is_serving()
                && now >= self.placement.stopping_until
                && self.lease.has_recent_contact(now)
                && !self.lease.is_out_of_space()
                && !self.replicator.is_backlog_full(),
            is_drained: settings.is_drained,
            is_suspended: self.placement.is_suspended(now),
            placed_term: self.placement.placed_term,
            times: self.service.times,
            round_trips: linked.filter_map(|(&node, link)| Some((node, link.service.round_trip?))).collect(),
        }
    }

    pub(super) fn service_view(&self, now: MonoTime) -> ServiceView {
        let (own, state) = (self.replicator.node_id(), self.replica.state().read());
        let member = |(node, votes): (NodeId, bool)| {
            let (presence, report) = match self.links.get(&node) {
                _ if node == own => (Presence::Reporting, self.own_report(now)),
                Some(link) => {
                    let mut report = link.service.report.clone();
                    report.is_suspended |= self.placement.is_on_probation(node, link.service.linked, now);
                    (link.presence(now), report)
                }
                None => (Presence::Unreachable, ServiceReport::default()),
            };
            let server = match state.membership().server_of(node) {
                Some(slot) => state.membership().id_of(slot),
                None if node == own => self.replica.recorder().server(),
                None => self.links.get(&node)?.server,
            };
            let member = MemberService { server, node, votes, presence, report, fault: None };
            Some(MemberService { fault: self.fault(&member, state.membership(), now), ..member })
        };
        let voters = self.membership.voters.iter().map(|&node| (node, true));
        let learners = self.membership.learners.iter().map(|&node| (node, false));
        let mut members: Vec<_> = voters.chain(learners).filter_map(member).collect();
        members.sort_by_key(|member| member.server);
        ServiceView { at: now, own, leader: self.replicator.leader(), members, weak_since: None }
    }

    pub(super) fn publish_service(&mut self, now: MonoTime) -> Arc<ServiceView> {
        self.observe_lags(now);
        let mut view = self.service_view(now);
        view.weak_since = view.survival().weakness().map(|_| self.service.weak_since.unwrap_or(now));
        self.service.weak_since = view.weak_since;
        let (view, settings) = (Arc::new(view), &self.settings.placement);
        // A drained server serves again while no other does. After a start, it first waits for their reports.
        let has_alternative = view.alternatives().next().is_some();
        self.lease
            .set_drained(settings.is_drained && self.placement.may_rely_on_others(has_alternative, now));
        let ensemble = &self.settings.ensemble;
        let fault = view.degradation(settings.slow_request, ensemble.degradation().is_some());
        ensemble.set_degradation(self.lease.is_drained().then_some(Degradation::General).or(fault));
        ensemble.set_service(view.clone());
        view
    }

    pub(super) fn send_service_report(&mut self, now: MonoTime) {
        let is_active = self.replicator.last_index() != self.service.last_indexes[0];
        self.service.next_report = if is_active { now + ACTIVE_REPORT_MS } else { MonoTime::MAX };
        if self.links.is_empty() {
            return;
        }
        let echo = |(&node, link): (&NodeId, &Link)| {
            let (clock, arrival) = link.service.last.filter(|_| link.presence(now) == Presence::Reporting)?;
            // A report that was read just after a stall has waited for an unknown time, which would count as the link's.
            let is_timed =
                !self.stalls.has_stalled_since(arrival.saturating_sub(INPUT_SLACK_MS), STALL_MS, now);
            is_timed.then(|| Echo { node, clock, held: now.since(arrival) })
        };
        let echoes = self.links.iter().filter_map(echo).collect();
        let frame = ServiceFrame { clock: now, echoes, report: self.own_report(now) };
        self.broadcast(SERVICE_VERSION, &PeerFrame::Service(Box::new(frame)));
    }

    pub(super) fn handle_service_report(&mut self, node: NodeId, frame: ServiceFrame, now: MonoTime) {
        let Some(Link { service: peer, .. }) = self.links.get_mut(&node) else { return };
        let echo = frame.echoes.iter().find(|echo| echo.node == self.replicator.node_id());
        // An earlier clock may be that of the previous process.
        if let Some(echo) = echo.filter(|echo| (peer.linked..=now).contains(&echo.clock))
            && !self.stalls.has_stalled_since(echo.clock, STALL_MS, now)
        {
            let is_loaded = self.service.heavy_through.is_some() || self.service.appended >= HEAVY_BYTES;
            peer.samples.record(now.since(echo.clock).saturating_sub(echo.held), is_loaded, now);
        }
        // The first exchanges on a link do not wait for the interval.
        if peer.round_trip.is_none() {
            peer.round_trip = peer.samples.close(now);
            if peer.last.is_none() || peer.round_trip.is_some() {
                self.service.report_soon();
            }
        }
        (peer.report, peer.last) = (frame.report, Some((frame.clock, now)));
    }
}
