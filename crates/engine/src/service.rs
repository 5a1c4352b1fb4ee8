//! The measurement of service: where the time of requests goes on each server (decision 24). Health, the placement of the
//! leader and the proxy's choice of servers all derive from a [`ServiceView`].

mod frame;
mod gauge;
mod round_trips;

use ostler_diagnosis::survival::{Fault, Survival};
use ostler_types::quorum::Quorum;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{NodeId, ServerId, Term};

pub(crate) use self::frame::put_ms;
pub use self::frame::{Echo, ServiceFrame};
pub(crate) use self::gauge::{Gauge, Timer};
pub(crate) use self::round_trips::RoundTrips;

/// A disk that has spent this long on one write is not responding.
pub const HUNG_DISK_MS: Millis = Millis(5_000);

/// The current durations of the stages of a request on one server. An idle stage has 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServiceTimes {
    /// A local client's write, from its arrival at the core until it is applied.
    pub write: Millis,
    /// The wait of a runnable thread for a CPU.
    pub scheduling: Millis,
    /// The wait of received requests for their I/O thread.
    pub input: Millis,
    /// One write and fsync of the log.
    pub disk: Millis,
    /// The time that the disk has spent on its unfinished fsync.
    pub fsync_age: Millis,
    /// The wait for a quorum to commit an entry or to confirm the leader.
    pub quorum: Millis,
    /// The wait of a committed entry until it is applied.
    pub apply: Millis,
    /// The wait of results for their I/O thread.
    pub output: Millis,
}

impl ServiceTimes {
    /// Returns the time that a write waits for a CPU: it wakes a thread at least four times.
    pub fn cpu_wait(&self) -> Millis {
        4 * self.scheduling
    }

    /// Returns the time that requests wait for a thread or for their turn in the log.
    pub fn queue(&self) -> Millis {
        self.write.saturating_sub(self.quorum + self.apply).max(self.scheduling).max(self.input)
    }

    /// Returns the time that a write takes, or would take.
    pub fn total(&self) -> Millis {
        self.write.max(self.quorum + self.apply).max(self.scheduling) + self.input.max(self.output)
    }
}

/// The time of a message to another server's core and back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoundTrip {
    /// In the last seconds.
    pub recent: Millis,
    /// The minimum and the mean, without the effects of heavy replication.
    pub shortest: Millis,
    pub unloaded: Millis,
}

/// The state that a server reports to the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceReport {
    pub priority: u32,
    /// Empty if none is configured.
    pub zone: String,
    /// The CPU limit in thousandths of a core, or 0 for none.
    pub cpu_limit: u32,
    /// Whether it is in contact with a quorum, and its log can grow.
    pub is_serving: bool,
    /// Whether an operator has drained it.
    pub is_drained: bool,
    /// Whether it has recently given up leadership, and must not get it back automatically.
    pub is_suspended: bool,
    /// The last term whose leader this server knows to be an operator's choice, or 0.
    pub placed_term: Term,
    pub times: ServiceTimes,
    pub round_trips: Vec<(NodeId, RoundTrip)>,
}

impl ServiceReport {
    pub fn round_trip(&self, node: NodeId) -> Option<RoundTrip> {
        self.round_trips.iter().find(|(other, _)| *other == node).map(|&(_, round_trip)| round_trip)
    }
}

/// The state of the link to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// Its report is current.
    Reporting,
    /// It is connected, but has sent no current report.
    Silent,
    Unreachable,
}

/// A member, as one server knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberService {
    pub server: ServerId,
    pub node: NodeId,
    pub votes: bool,
    pub presence: Presence,
    /// Its last report, or the default if there has been none.
    pub report: ServiceReport,
    pub fault: Option<Fault>,
}

/// The service of all members, as one server knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceView {
    pub at: MonoTime,
    pub own: NodeId,
    pub leader: Option<NodeId>,
    /// Sorted by server id.
    pub members: Vec<MemberService>,
    /// The time since which the published views have had a [weakness](Survival::weakness).
    pub weak_since: Option<MonoTime>,
    /// Set only on the leader.
    pub missing_levels: Option<MissingLevels>,
}

/// The feature levels that are needed and cannot be set yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingLevels {
    /// In ascending order.
    pub levels: Vec<u32>,
    /// The members for which the highest one waits.
    pub servers: Vec<ServerId>,
}

impl ServiceView {
    pub fn member(&self, node: NodeId) -> Option<&MemberService> {
        self.members.iter().find(|member| member.node == node)
    }

    pub fn voters(&self) -> impl Iterator<Item = &MemberService> {
        self.members.iter().filter(|member| member.votes)
    }

    /// Returns the observers that keep up. A participant without a vote has a fault.
    pub fn synced_observers(&self) -> impl Iterator<Item = &MemberService> {
        self.members.iter().filter(|member| !member.votes && member.fault.is_none())
    }

    pub fn quorum_size(&self) -> usize {
        Quorum::of(self.voters().count()).size()
    }

    /// Returns the failure tolerance. A follower's view lacks the progress of the other disks, and the servers that it cannot reach.
    pub fn survival(&self) -> Survival {
        let leader = self.leader.and_then(|node| self.member(node)).map(|leader| leader.server.get());
        let mut survival =
            Survival::new(self.voters().map(|voter| (voter.server.get(), voter.fault)), leader);
        for one in self.reporting() {
            for other in self.reporting().filter(|other| one.report.round_trip(other.node).is_none()) {
                survival.break_link(one.server.get(), other.server.get());
            }
        }
        survival
    }

    /// Returns the members whose reports are current.
    pub fn reporting(&self) -> impl Iterator<Item = &MemberService> {
        self.members.iter().filter(|member| member.presence == Presence::Reporting)
    }

    /// Returns the other members that accept clients. A voter's clients may not know the observers, which are often far away.
    pub fn alternatives(&self) -> impl Iterator<Item = &MemberService> {
        let is_observer = self.member(self.own).is_some_and(|own| !own.votes);
        let others = self.reporting().filter(move |it| it.node != self.own && (it.votes || is_observer));
        others.filter(|it| it.report.is_serving && !it.report.is_drained)
    }

    /// Returns the round trip in which `member` reaches a quorum, if it has measured enough of its links.
    pub fn to_quorum(&self, member: &MemberService, time: fn(RoundTrip) -> Millis) -> Option<Millis> {
        let of = |voter: &MemberService| match voter.node == member.node {
            true => Some(Millis::ZERO),
            false => member.report.round_trip(voter.node).map(time),
        };
        let mut times: Vec<Millis> = self.voters().filter_map(of).collect();
        times.sort_unstable();
        times.get(self.quorum_size() - 1).copied()
    }

    /// Returns the fault if this server's CPU or its link to the leader delays requests, while another server has no such fault.
    /// Queues do not count, because they would follow the clients to the next server.
    pub(crate) fn degradation(&self, slow_request: Millis, is_degraded: bool) -> Option<Degradation> {
        let (own, leader) = self.member(self.own).zip(self.leader)?;
        let threshold = slow_request / if is_degraded { 8 } else { 4 };
        // Under heavy replication, the mean is not renewed.
        let link = |member: &MemberService| {
            let time = member.report.round_trip(leader)?;
            Some(if time.recent >= slow_request { time.recent } else { time.unloaded })
        };
        let cpu = |member: &MemberService| Some(member.report.times.cpu_wait());
        // The leader has no link to itself, so that a slow leader does not attract all clients.
        let alone_with = |delay: &dyn Fn(&MemberService) -> Option<Millis>| {
            delay(own).filter(|&own| {
                own >= threshold && self.alternatives().filter_map(delay).any(|other| 4 * other < own)
            })
        };
        alone_with(&cpu).map(|_| Degradation::General).or_else(|| alone_with(&link).map(Degradation::Link))
    }
}

/// The reason why clients would be served much better by another server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Degradation {
    /// All requests are affected.
    General,
    /// The link to the leader adds this time to each write.
    Link(Millis),
}
