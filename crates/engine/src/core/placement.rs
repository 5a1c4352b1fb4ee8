//! Transfers leadership on request, and when [`Succession`] finds a better leader; drains this server.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ostler_replication::PeerProgress;
use ostler_tree::ServerLines;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{LogIndex, NodeId, ServerId, Term};

use super::{Core, CoreEffect, CoreNotice, Link};
use crate::placement::{Move, MoveRefusal, Succession, TransferReason};
use crate::service::{MemberService, ServiceView};

/// Number of measurement intervals for which a handicap must last. It exceeds the time for which one pause affects the means.
const HANDICAP_INTERVALS: u32 = 15;
/// The same for a server of higher priority, which may just have started.
const PRIORITY_INTERVALS: u32 = 5;
/// Time after which a transfer has failed, and the next automatic one may start.
const TRANSFER_MS: Millis = Millis(10_000);
/// Time for which a server that has given up leadership for a handicap does not get it back. It grows with each repetition.
const FIRST_SUSPENSION_MS: Millis = Millis(60_000);
const LONGEST_SUSPENSION_MS: Millis = Millis(64 * 60_000);
/// Time for which a leader that has failed must stay connected before it gets leadership back. It grows with each repetition.
const FIRST_PROBATION_MS: Millis = Millis(15_000);
/// A leader that was silent for this long when it was replaced has failed. An election starts after 400 ms at the earliest.
const FAILED_MS: Millis = Millis(350);
/// A follower that has sent nothing for this long may have stopped. It reports every 100 ms.
const RESPONSIVE_MS: Millis = Millis(500);
/// Time without another serving server after which a drained one accepts clients. An election is shorter.
const LAST_RESORT_MS: Millis = Millis(3_000);

#[derive(Debug)]
struct Transfer {
    to: NodeId,
    /// The term in which it began.
    term: Term,
    reason: TransferReason,
    until: MonoTime,
}

/// A period without leadership, which grows with each repetition.
#[derive(Clone, Copy, Debug)]
struct Backoff {
    start: MonoTime,
    length: Millis,
}

impl Backoff {
    fn after(last: Option<Backoff>, first: Millis, now: MonoTime) -> Backoff {
        let last = last.filter(|last| last.is_recent(now));
        Backoff {
            start: now,
            length: last.map_or(first, |last| (4 * last.length).min(LONGEST_SUSPENSION_MS)),
        }
    }

    fn is_recent(&self, now: MonoTime) -> bool {
        now.since(self.start) < self.length + LONGEST_SUSPENSION_MS
    }
}

#[derive(Debug, Default)]
pub(super) struct Placement {
    transfer: Option<Transfer>,
    /// Each interval with a handicap, or with a preferred server, adds 1. Any other subtracts 2.
    handicapped: u32,
    outranked: u32,
    pub(super) stopping_until: MonoTime,
    /// The last suspension, as for a handicap.
    last_suspension: Option<Backoff>,
    pub(super) placed_term: Term,
    without_alternative_since: Option<MonoTime>,
    last_leader: Option<NodeId>,
    /// The last probation of each node that has failed as leader.
    failed_leaders: BTreeMap<NodeId, Backoff>,
}

impl Placement {
    pub(super) fn may_rely_on_others(&mut self, has_alternative: bool, now: MonoTime) -> bool {
        let since = self.without_alternative_since.unwrap_or(now);
        self.without_alternative_since = (!has_alternative).then_some(since);
        has_alternative || now.since(since) < LAST_RESORT_MS
    }

    pub(super) fn is_suspended(&self, now: MonoTime) -> bool {
        self.last_suspension.is_some_and(|it| now < it.start + it.length)
    }

    /// Whether `node` has failed as leader, and has not been connected for long enough since `linked`.
    pub(super) fn is_on_probation(&self, node: NodeId, linked: MonoTime, now: MonoTime) -> bool {
        let probation = self.failed_leaders.get(&node);
        probation.is_some_and(|it| it.is_recent(now) && now.since(linked.max(it.start)) < it.length)
    }

    fn suspend(&mut self, now: MonoTime) {
        self.last_suspension = Some(Backoff::after(self.last_suspension, FIRST_SUSPENSION_MS, now));
    }
}

impl Link {
    fn is_responsive(&self, now: MonoTime) -> bool {
        now.since(self.heard) < RESPONSIVE_MS
    }
}

impl Core {
    /// Starts a transfer of leadership to `server`, or to the best other voter. Priorities do not reverse it.
    pub fn move_leader(&mut self, server: Option<ServerId>, now: MonoTime) -> Result<Move, MoveRefusal> {
        let view = self.service_view(now);
        let succession = self.succession(&view).ok_or(MoveRefusal::NotLeader)?;
        if !self.replicator.may_propose() {
            return Err(MoveRefusal::InProgress);
        }
        let refusal = |members: &mut dyn Iterator<Item = &MemberService>| {
            MoveRefusal::Obstacles(
                members.filter_map(|it| Some((it.server, succession.obstacle(it)?))).collect(),
            )
        };
        let others = || view.members.iter().filter(|member| member.node != view.own);
        let target = match server {
            Some(server) if server == succession.leader.server => succession.leader,
            Some(server) => {
                let member =
                    others().find(|it| it.server == server).ok_or(MoveRefusal::NoSuchMember(server))?;
                succession
                    .candidates()
                    .find(|it| it.node == member.node)
                    .ok_or_else(|| refusal(&mut [member].into_iter()))?
            }
            None => succession.best(succession.candidates()).ok_or_else(|| refusal(&mut others()))?,
        };
        if target.node == view.own {
            self.placement.placed_term = self.replicator.term();
        } else {
            self.transfer(target.node, TransferReason::Requested, now);
        }
        let handicap = succession.handicap_of(target).filter(|_| self.settings.placement.avoids_bad_leader);
        Ok(Move { server: target.server, handicap })
    }

    /// Makes this server give up its clients and leadership, or reverses that. Returns `false`, without effect, if no other
    /// server could take the clients.
    pub fn set_drained(&mut self, is_drained: bool, now: MonoTime) -> bool {
        let view = self.publish_service(now);
        let slow = self.settings.placement.slow_request;
        let own = view.member(view.own).map_or(Millis::ZERO, |own| own.report.times.total());
        // A new leader goes by the reports, as it did a moment ago as a follower.
        let is_healthy = |other: &MemberService| {
            (other.fault.is_none() || self.awaits_first_answer(other, now))
                && other.report.times.total() < slow.max(2 * own)
        };
        if is_drained && !self.settings.placement.is_drained && !view.alternatives().any(is_healthy) {
            return false;
        }
        self.settings.placement.is_drained = is_drained;
        self.publish_service(now);
        self.send_service_report(now);
        true
    }

    /// Transfers leadership to the best voter, before shutdown. Returns whether a transfer is in progress. Call repeatedly
    /// until it returns `false`.
    pub fn hand_over(&mut self) -> bool {
        let now = self.stalls.due();
        if !self.replicator.may_propose() {
            return self.longest_log(now).is_some();
        }
        let Some(node) = self.any_successor(now) else { return false };
        // A successor of lower priority must not return leadership to a server that is about to stop.
        self.placement.stopping_until = now + TRANSFER_MS;
        self.send_service_report(now);
        self.replicator.transfer_leadership(node);
        true
    }

    /// Transfers leadership to a voter that `lines` list.
    pub(super) fn transfer_to_listed(&mut self, lines: &ServerLines, now: MonoTime) {
        let view = self.service_view(now);
        let Some(succession) = self.succession(&view) else { return };
        let listed = succession.candidates().filter(|member| lines.contains_key(&member.server));
        if let Some(member) = succession.best(listed)
            && self.may_start_transfer()
        {
            self.transfer(member.node, TransferReason::Unlisted, now);
        }
    }

    /// Returns the best candidate, or else the voter with the longest log.
    pub(super) fn any_successor(&self, now: MonoTime) -> Option<NodeId> {
        let longest = self.longest_log(now)?;
        let view = self.service_view(now);
        let best = self.succession(&view).and_then(|succession| succession.best(succession.candidates()));
        Some(best.map_or(longest, |member| member.node))
    }

    /// Returns the connected voter with the longest log, if this server leads.
    fn longest_log(&self, now: MonoTime) -> Option<NodeId> {
        // Raft clears `active` at each check of the quorum.
        let is_running = |peer: &PeerProgress| {
            let link = self.links.get(&peer.node);
            link.is_some_and(|link| link.up && (peer.active || link.is_responsive(now)))
        };
        let voters = self.replicator.progress().into_iter().filter(|peer| peer.voter && is_running(peer));
        Some(voters.max_by_key(|peer| (peer.matched, Reverse(peer.node)))?.node)
    }

    fn succession<'v>(&self, view: &'v ServiceView) -> Option<Succession<'v>> {
        let leader = view.member(view.own).filter(|_| self.replicator.is_leader())?;
        let links = self.links.iter().filter(|(_, link)| link.is_responsive(view.at));
        let responsive = links.map(|(&node, _)| node).collect();
        let mut peers = self.replicator.progress();
        peers.retain(|peer| !peer.in_snapshot && self.is_caught_up(peer.matched));
        peers.sort_by_key(|peer| (peer.matched, Reverse(peer.node)));
        let caught_up = peers.into_iter().map(|peer| peer.node).collect();
        Some(Succession {
            view,
            leader,
            responsive,
            caught_up,
            is_loaded: self.service.heavy_through.is_some(),
        })
    }

    /// Whether a follower has all committed entries, or all that are older than a measurement interval or two.
    fn is_caught_up(&self, matched: LogIndex) -> bool {
        matched >= self.service.last_indexes[0].min(self.replicator.committed())
    }

    /// Call once in each measurement interval.
    pub(super) fn place_leader(&mut self, view: &ServiceView) {
        let now = view.at;
        self.placement.transfer.take_if(|transfer| transfer.until <= now);
        if self.leader.is_none() || self.membership.voters.len() < 2 {
            return;
        }
        let Some(succession) = self.succession(view) else { return };
        let health_counts = self.settings.placement.avoids_bad_leader;
        let is_placed = view.members.iter().any(|member| member.report.placed_term == self.replicator.term());
        if is_placed {
            // The previous leader may restart.
            self.placement.placed_term = self.replicator.term();
        }
        let lasting = |count: &mut u32, limit: u32, choice: Option<(NodeId, TransferReason)>| {
            *count = if choice.is_some() { (*count + 1).min(limit) } else { count.saturating_sub(2) };
            choice.filter(|_| *count == limit)
        };
        let healthier = succession.healthier().filter(|_| health_counts);
        let healthier = lasting(&mut self.placement.handicapped, HANDICAP_INTERVALS, healthier);
        let preferred = succession.preferred(health_counts).filter(|_| !is_placed);
        let preferred = lasting(&mut self.placement.outranked, PRIORITY_INTERVALS, preferred);
        if let Some((node, reason)) = succession.instead_of_unwilling().or(healthier).or(preferred)
            && self.may_start_transfer()
            && !self.reconfiguring.is_in_progress
        {
            self.transfer(node, reason, now);
        }
    }

    fn may_start_transfer(&self) -> bool {
        self.placement.transfer.is_none() && self.replicator.may_propose()
    }

    pub(super) fn transfer(&mut self, to: NodeId, reason: TransferReason, now: MonoTime) {
        self.placement.transfer =
            Some(Transfer { to, term: self.replicator.term(), reason, until: now + TRANSFER_MS });
        self.replicator.transfer_leadership(to);
    }

    /// Puts the previous leader on probation if it has failed. It cannot do that itself, as it does for a handicap.
    pub(super) fn note_failed_leader(&mut self, leader: NodeId, now: MonoTime) {
        let Some(previous) = self.placement.last_leader.replace(leader).filter(|&it| it != leader) else {
            return;
        };
        if self.links.get(&previous).is_some_and(|link| !link.up || now.since(link.heard) >= FAILED_MS) {
            let failed = &mut self.placement.failed_leaders;
            failed.retain(|_, probation| probation.is_recent(now));
            failed.insert(previous, Backoff::after(failed.get(&previous).copied(), FIRST_PROBATION_MS, now));
        }
    }

    /// Call when a leader has become known.
    pub(super) fn finish_transfer(&mut self, leader: NodeId, term: Term, now: MonoTime) {
        (self.placement.handicapped, self.placement.outranked) = (0, 0);
        let transfer = self.placement.transfer.take_if(|transfer| transfer.term < term);
        let Some(Transfer { reason, .. }) = transfer.filter(|transfer| transfer.to == leader) else { return };
        match reason {
            TransferReason::Requested => self.placement.placed_term = term,
            TransferReason::Handicap(_) | TransferReason::Disk | TransferReason::Unlisted => {
                self.placement.suspend(now)
            }
            TransferReason::Drained | TransferReason::Priority => {}
        }
        if let Some(link) = self.links.get(&leader) {
            self.effects.push(CoreEffect::Notice(CoreNotice::Transferred { to: link.server, term, reason }));
        }
    }
}
