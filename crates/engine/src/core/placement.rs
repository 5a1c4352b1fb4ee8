//! Transfers leadership on request, and when [`Succession`] finds a better leader.
//!
//! Invariant: an automatic transfer for a better placement starts only while no other transfer is in progress.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ostler_replication::{PeerProgress, Replicator};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{NodeId, ServerId, Term};

use super::effects::{CoreNotice, Effects};
use super::peers::Peers;
use crate::placement::{Move, MoveRefusal, PlacementSettings, Succession, TransferReason};
use crate::service::MemberService;

/// Number of measurement intervals for which a penalty must last. It exceeds the time for which one pause affects the means.
const PENALTY_INTERVALS: u32 = 15;
/// The same for a server of higher priority, which may just have started.
const PRIORITY_INTERVALS: u32 = 5;
/// Time after which a transfer has failed, and the next automatic one may start.
const TRANSFER_MS: Millis = Millis(10_000);
/// Time for which a server that has given up leadership because of a penalty does not get it back. It grows with each repetition.
const FIRST_SUSPENSION_MS: Millis = Millis(60_000);
const LONGEST_SUSPENSION_MS: Millis = Millis(64 * 60_000);
/// Time for which a leader that has failed must stay connected before it gets leadership back. It grows with each repetition.
const FIRST_PROBATION_MS: Millis = Millis(15_000);
/// A leader that was silent for this long when it was replaced has failed. An election starts after 400 ms at the earliest.
const FAILED_MS: Millis = Millis(350);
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
    /// Each interval with a penalty, or with a preferred server, adds 1. Any other subtracts 2.
    penalized: u32,
    outranked: u32,
    stopping_until: MonoTime,
    /// The last suspension, as for a penalty.
    last_suspension: Option<Backoff>,
    placed_term: Term,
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

    /// Returns the last term whose leader an operator has chosen.
    pub(super) fn placed_term(&self) -> Term {
        self.placed_term
    }

    /// Keeps a successor of lower priority from returning leadership to this server, which is about to stop.
    pub(super) fn begin_stopping(&mut self, now: MonoTime) {
        self.stopping_until = now + TRANSFER_MS;
    }

    pub(super) fn is_stopping(&self, now: MonoTime) -> bool {
        now < self.stopping_until
    }

    /// Starts a transfer of leadership to `server`, or to the best other voter.
    pub(super) fn move_leader(
        &mut self,
        server: Option<ServerId>,
        succession: &Succession<'_>,
        settings: &PlacementSettings,
        replicator: &mut Replicator,
    ) -> Result<Move, MoveRefusal> {
        let (view, now) = (succession.view, succession.view.at);
        if !replicator.may_propose() {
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
            self.placed_term = replicator.term();
        } else {
            self.transfer(target.node, TransferReason::Requested, replicator, now);
        }
        let penalty = succession.penalty_of(target).filter(|_| settings.avoids_bad_leader);
        Ok(Move { server: target.server, penalty })
    }

    pub(super) fn expire_transfer(&mut self, now: MonoTime) {
        self.transfer.take_if(|transfer| transfer.until <= now);
    }

    /// Transfers leadership if another server has been better for long enough. The leader calls this once in each measurement interval.
    pub(super) fn place_leader(
        &mut self,
        succession: &Succession<'_>,
        is_reconfiguring: bool,
        settings: &PlacementSettings,
        replicator: &mut Replicator,
    ) {
        let (view, now) = (succession.view, succession.view.at);
        let health_counts = settings.avoids_bad_leader;
        let is_placed = view.members.iter().any(|member| member.report.placed_term == replicator.term());
        if is_placed {
            // The previous leader may restart.
            self.placed_term = replicator.term();
        }
        let lasting = |count: &mut u32, limit: u32, choice: Option<(NodeId, TransferReason)>| {
            *count = if choice.is_some() { (*count + 1).min(limit) } else { count.saturating_sub(2) };
            choice.filter(|_| *count == limit)
        };
        let healthier = succession.healthier().filter(|_| health_counts);
        let healthier = lasting(&mut self.penalized, PENALTY_INTERVALS, healthier);
        let preferred = succession.preferred(health_counts).filter(|_| !is_placed);
        let preferred = lasting(&mut self.outranked, PRIORITY_INTERVALS, preferred);
        if let Some((node, reason)) = succession.instead_of_unwilling().or(healthier).or(preferred)
            && self.may_start_transfer(replicator)
            && !is_reconfiguring
        {
            self.transfer(node, reason, replicator, now);
        }
    }

    /// Returns whether a transfer to the best of the eligible voters has begun.
    pub(super) fn transfer_among(
        &mut self,
        succession: &Succession<'_>,
        is_eligible: &dyn Fn(ServerId, NodeId) -> bool,
        reason: TransferReason,
        replicator: &mut Replicator,
        now: MonoTime,
    ) -> bool {
        let best = succession.best(succession.candidates().filter(|it| is_eligible(it.server, it.node)));
        let Some(best) = best.filter(|_| self.may_start_transfer(replicator)) else { return false };
        self.transfer(best.node, reason, replicator, now);
        true
    }

    fn may_start_transfer(&self, replicator: &Replicator) -> bool {
        self.transfer.is_none() && replicator.may_propose()
    }

    pub(super) fn transfer(
        &mut self,
        to: NodeId,
        reason: TransferReason,
        replicator: &mut Replicator,
        now: MonoTime,
    ) {
        self.transfer = Some(Transfer { to, term: replicator.term(), reason, until: now + TRANSFER_MS });
        replicator.transfer_leadership(to);
    }

    /// Puts the previous leader on probation if it has failed. It cannot do that itself, as it does for a penalty.
    fn note_failed_leader(&mut self, leader: NodeId, peers: &Peers, now: MonoTime) {
        let Some(previous) = self.last_leader.replace(leader).filter(|&it| it != leader) else {
            return;
        };
        if peers.link(previous).is_some_and(|link| !link.is_up || now.since(link.heard) >= FAILED_MS) {
            let failed = &mut self.failed_leaders;
            failed.retain(|_, probation| probation.is_recent(now));
            failed.insert(previous, Backoff::after(failed.get(&previous).copied(), FIRST_PROBATION_MS, now));
        }
    }

    /// Call when a leader has become known.
    pub(super) fn leader_known(
        &mut self,
        leader: NodeId,
        term: Term,
        peers: &Peers,
        effects: &mut Effects,
        now: MonoTime,
    ) {
        self.note_failed_leader(leader, peers, now);
        (self.penalized, self.outranked) = (0, 0);
        let transfer = self.transfer.take_if(|transfer| transfer.term < term);
        let Some(Transfer { reason, .. }) = transfer.filter(|transfer| transfer.to == leader) else { return };
        match reason {
            TransferReason::Requested => self.placed_term = term,
            TransferReason::Penalty(_) | TransferReason::Disk | TransferReason::Unlisted => self.suspend(now),
            TransferReason::Drained | TransferReason::Priority | TransferReason::Unreached => {}
        }
        if let Some(link) = peers.link(leader) {
            effects.notice(CoreNotice::Transferred { to: link.server, term, reason });
        }
    }
}

/// Returns the connected voter with the longest log, if this server leads.
pub(super) fn longest_log(replicator: &Replicator, peers: &Peers, now: MonoTime) -> Option<NodeId> {
    // Raft clears `active` at each check of the quorum.
    let is_running = |peer: &PeerProgress| {
        peers.link(peer.node).is_some_and(|link| link.is_up && (peer.active || link.is_responsive(now)))
    };
    let voters = replicator.progress().into_iter().filter(|peer| peer.voter && is_running(peer));
    Some(voters.max_by_key(|peer| (peer.matched, Reverse(peer.node)))?.node)
}
