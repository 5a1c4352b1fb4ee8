//! Decides which server should lead (decision 24).

use ostler_types::time::Millis;
use ostler_types::{NodeId, ServerId};

use crate::service::{MemberService, Presence, ServiceView};

/// A server is much worse than another if it takes half as long again, plus the margin of the fault. The margins exceed the
/// differences between the zones of a region, and between idle and busy machines.
const DISTANCE_MARGIN_MS: Millis = Millis(3);
const CPU_MARGIN_MS: Millis = Millis(5);
const LOSS_MARGIN_MS: Millis = Millis(15);
/// A transfer pauses writes for one fsync of the new leader, which may exceed twice the old leader's by this much.
const DISK_MARGIN_MS: Millis = Millis(100);
/// A new leader first applies its backlog, and then accepts writes.
const LONGEST_APPLY_MS: Millis = Millis(1_000);

/// This server's part in the placement of the leader.
#[derive(Clone, Debug)]
pub struct PlacementSettings {
    /// A higher priority is preferred. With 0, the server leads only if no other can.
    pub priority: u32,
    /// Whether this server transfers leadership if another would lead much better.
    pub avoids_bad_leader: bool,
    pub zone: Option<String>,
    /// In thousandths of a core.
    pub cpu_limit: Option<u32>,
    /// The duration from which requests count as slow.
    pub slow_request: Millis,
    /// Whether the server was drained when it stopped.
    pub is_drained: bool,
}

impl Default for PlacementSettings {
    fn default() -> PlacementSettings {
        PlacementSettings {
            priority: 1,
            avoids_bad_leader: true,
            zone: None,
            cpu_limit: None,
            slow_request: Millis(200),
            is_drained: false,
        }
    }
}

/// The reason why a server would lead much worse than another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Penalty {
    pub kind: PenaltyKind,
    pub delay: Millis,
    /// The same delay on the other server.
    pub other_delay: Millis,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PenaltyKind {
    Distant,
    Throttled,
    Lossy,
}

impl std::fmt::Display for Penalty {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let fault = match self.kind {
            PenaltyKind::Distant => "it is far from the other voters: its round trip to a quorum takes",
            PenaltyKind::Throttled => "it is short of CPU time: its threads wait",
            PenaltyKind::Lossy => "its links lose or delay packets: its mean round trip to a quorum takes",
        };
        write!(f, "{fault} {} ms instead of {} ms", self.delay.get(), self.other_delay.get())
    }
}

/// The reason for a transfer of leadership. It displays as a clause about the old leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferReason {
    #[error("an administrator requested it")]
    Requested,
    #[error("it is drained")]
    Drained,
    #[error("its ostler.leaderPriority is lower")]
    Priority,
    #[error("{0}")]
    Penalty(Penalty),
    #[error("its disk is full or not responding")]
    Disk,
    #[error("the edited server.N lines do not list it")]
    Unlisted,
    #[error("a member is linked only with other voters")]
    Unreached,
}

/// The reason why a member cannot become the leader now. It displays as a clause about that member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("is an observer, or is still joining")]
    NoVote,
    #[error("is down or unreachable")]
    Unreachable,
    #[error("is not serving")]
    NotServing,
    #[error("is drained")]
    Drained,
    #[error("has ostler.leaderPriority=0")]
    ZeroPriority,
    #[error("has a slow disk")]
    SlowDisk,
    #[error("lags behind the leader")]
    Lagging,
    #[error("has no connection to server {0}")]
    CutOff(ServerId),
}

/// The reason why a request to move the leader was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MoveRefusal {
    NotLeader,
    InProgress,
    NoSuchMember(ServerId),
    /// The requested server, or every other member, with its obstacle.
    Obstacles(Vec<(ServerId, Obstacle)>),
}

/// A transfer that has begun, or is unnecessary because `server` leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Move {
    pub server: ServerId,
    /// Set if the new leader will give up leadership again.
    pub penalty: Option<Penalty>,
}

/// The leader's view of its possible successors.
pub(crate) struct Succession<'v> {
    pub(crate) view: &'v ServiceView,
    pub(crate) leader: &'v MemberService,
    /// The members that have just sent something. A report is current for longer than it takes to notice a silence.
    pub(crate) responsive: Vec<NodeId>,
    /// The members whose logs are current, those with the longest log last.
    pub(crate) caught_up: Vec<NodeId>,
    /// Whether heavy replication affects the round trips.
    pub(crate) is_loaded: bool,
}

impl<'v> Succession<'v> {
    pub(crate) fn obstacle(&self, member: &MemberService) -> Option<Obstacle> {
        let (report, own) = (&member.report, &self.leader.report.times);
        let is_disk_slow = report.times.disk.max(report.times.fsync_age) > 2 * own.disk + DISK_MARGIN_MS;
        Some(match member.presence {
            _ if !member.votes => Obstacle::NoVote,
            Presence::Unreachable | Presence::Silent => Obstacle::Unreachable,
            Presence::Reporting if !self.responsive.contains(&member.node) => Obstacle::Unreachable,
            _ if !report.is_serving => Obstacle::NotServing,
            _ if report.is_drained => Obstacle::Drained,
            _ if report.priority == 0 => Obstacle::ZeroPriority,
            _ if is_disk_slow => Obstacle::SlowDisk,
            _ if !self.caught_up.contains(&member.node) || report.times.apply > LONGEST_APPLY_MS => {
                Obstacle::Lagging
            }
            _ => {
                let mut others =
                    self.view.reporting().filter(|other| other.votes && other.node != member.node);
                Obstacle::CutOff(others.find(|other| report.round_trip(other.node).is_none())?.server)
            }
        })
    }

    /// Returns the members that could lead now.
    pub(crate) fn candidates(&self) -> impl Iterator<Item = &'v MemberService> {
        let members = self.caught_up.iter().filter_map(|&node| self.view.member(node));
        members.filter(|member| self.obstacle(member).is_none())
    }

    fn unsuspended(&self) -> impl Iterator<Item = &'v MemberService> {
        self.candidates().filter(|member| !member.report.is_suspended)
    }

    /// Returns the candidate of the highest priority among those that are not much worse than another.
    pub(crate) fn best(&self, among: impl Iterator<Item = &'v MemberService>) -> Option<&'v MemberService> {
        let all: Vec<_> = among.collect();
        let is_good = |member| all.iter().all(|other| self.penalty(member, other, 1).is_none());
        all.iter()
            .copied()
            .max_by_key(|member| (!member.report.is_suspended, is_good(member), member.report.priority))
    }

    /// Returns the successor of a leader that leads only because no other server could.
    pub(crate) fn instead_of_unwilling(&self) -> Option<(NodeId, TransferReason)> {
        let reason = match &self.leader.report {
            report if report.is_drained => TransferReason::Drained,
            report if report.priority == 0 => TransferReason::Priority,
            _ => return None,
        };
        Some((self.best(self.candidates())?.node, reason))
    }

    /// Returns a server that would lead much better.
    pub(crate) fn healthier(&self) -> Option<(NodeId, TransferReason)> {
        let penalty = |member| self.penalty(self.leader, member, 1);
        let best = self.best(self.unsuspended().filter(|member| penalty(member).is_some()))?;
        Some((best.node, TransferReason::Penalty(penalty(best)?)))
    }

    /// Returns a server of higher priority. If health counts, it must be well within the limits that would make it give up
    /// leadership again.
    pub(crate) fn preferred(&self, health_counts: bool) -> Option<(NodeId, TransferReason)> {
        let is_good = |member: &&MemberService| {
            let mut others = self.candidates().chain([self.leader]);
            !health_counts || others.all(|other| self.penalty(member, other, 2).is_none())
        };
        let higher = self.unsuspended().filter(|member| member.report.priority > self.leader.report.priority);
        let best = higher.filter(is_good).max_by_key(|member| member.report.priority)?;
        Some((best.node, TransferReason::Priority))
    }

    /// Returns the reason why `member` would not remain the leader.
    pub(crate) fn penalty_of(&self, member: &MemberService) -> Option<Penalty> {
        self.candidates().chain([self.leader]).find_map(|other| self.penalty(member, other, 1))
    }

    /// Compares two servers as leaders. The tolerances are divided by `strictness`.
    fn penalty(&self, member: &MemberService, other: &MemberService, strictness: u64) -> Option<Penalty> {
        let is_worse =
            |[own, other]: [Millis; 2], margin: Millis| own > other + (other / 2 + margin) / strictness;
        let both = |time| Some([self.view.to_quorum(member, time)?, self.view.to_quorum(other, time)?]);
        let distance = both(|time| time.shortest)?;
        let links = if self.is_loaded { distance } else { both(|time| time.unloaded)? };
        let cpu = [member, other].map(|it| it.report.times.scheduling);
        // The load that exhausts one CPU limit would exhaust an equal one after the transfer.
        let has_more_cpu = match [member, other].map(|it| it.report.cpu_limit) {
            [0, _] | [_, 0] => true,
            [own, other] => other > own,
        };
        let (kind, [delay, other_delay]) = if is_worse(distance, DISTANCE_MARGIN_MS) {
            (PenaltyKind::Distant, distance)
        } else if is_worse(cpu, CPU_MARGIN_MS) && has_more_cpu {
            (PenaltyKind::Throttled, cpu)
        } else if is_worse(links, LOSS_MARGIN_MS) && cpu[0] <= CPU_MARGIN_MS {
            (PenaltyKind::Lossy, links)
        } else {
            return None;
        };
        // The other server must not have a different fault of the same size.
        is_worse([0, 1].map(|at| links[at] + cpu[at]), Millis::ZERO).then_some(Penalty {
            kind,
            delay,
            other_delay,
        })
    }
}

#[cfg(test)]
mod tests;
