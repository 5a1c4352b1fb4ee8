//! The timing of elections: fast in a new cluster, when a majority returns, and after the leader's process has exited.
//!
//! The sockets of a process close when it exits, and the followers redial. If the connection is refused, they campaign in turn. A host
//! failure is detected by the election timeout instead. Followers keep their clients connected in both cases.
//!
//! Invariant: a campaign starts only while no leader is known, so that none is deposed.

use ostler_types::quorum::Quorum;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{LogIndex, NodeId, Term};

use super::view::View;

/// Delay between the campaigns of successive servers when latency is low. Otherwise the delay is the shortest election
/// timeout.
const CAMPAIGN_STAGGER_MS: Millis = Millis(30);
/// Number of campaigns per server. An early candidate gets no votes from servers that have not yet detected the
/// leader's exit, and the next candidate's log may be too short. After these attempts the normal election timeouts
/// apply.
const CAMPAIGNS: u8 = 4;

/// The last index and the term of a server that has never taken part in an election.
const BOOTSTRAPPED: (LogIndex, Term) = (LogIndex(1), Term(1));

/// Campaigns that this server has scheduled because it knows that there is no leader.
#[derive(Debug, Default)]
pub(super) struct Campaigns(Option<Schedule>);

#[derive(Debug)]
struct Schedule {
    /// The leader that exited, if there was one.
    gone: Option<NodeId>,
    /// Time of this server's next campaign.
    next: MonoTime,
    left: u8,
}

impl Campaigns {
    pub(super) fn leader_exited(&mut self, leader: NodeId, view: &View<'_>, now: MonoTime) {
        self.schedule(Some(leader), view, now);
    }

    /// Handles a new link. A new cluster has no leader to wait for, and neither has a majority that the link has just restored. If only
    /// this server is new, or was away, the others refuse its pre-vote.
    pub(super) fn linked(&mut self, node: NodeId, view: &View<'_>, now: MonoTime) {
        let has_majority = |counts: &dyn Fn(NodeId) -> bool| {
            Quorum::holds(view.peers.voters(), |&voter| view.peers.is_own_or_up(voter) && counts(voter))
        };
        let is_new = (view.replicator.last_index(), view.replicator.term()) == BOOTSTRAPPED;
        let is_restored = view.replicator.leader().is_none()
            && has_majority(&|_| true)
            && !has_majority(&|voter| voter != node);
        if (is_new || is_restored) && self.0.is_none() {
            // The delay is for the other links, and for the one in the opposite direction.
            self.schedule(None, view, now + CAMPAIGN_STAGGER_MS);
        }
    }

    /// Schedules this server's campaigns from `start` on. The servers campaign one after another to avoid split votes.
    fn schedule(&mut self, gone: Option<NodeId>, view: &View<'_>, start: MonoTime) {
        let me = view.replicator.node_id();
        let mut voters = view.replicator.membership().voters;
        voters.retain(|&node| Some(node) != gone);
        if let Some(rank) = voters.iter().position(|&node| node == me) {
            // Rotate the order with each term.
            let position = (rank + view.replicator.term().0 as usize) % voters.len();
            let placement = &view.settings.placement;
            // A server that would pass leadership on lets the others try first.
            let position =
                position + if placement.priority == 0 || placement.is_drained { voters.len() } else { 0 };
            let next = start + position as u64 * stagger(view);
            self.0 = Some(Schedule { gone, next, left: CAMPAIGNS });
        }
    }

    pub(super) fn cancel(&mut self) {
        self.0 = None;
    }

    pub(super) fn next_deadline(&self) -> Option<MonoTime> {
        Some(self.0.as_ref()?.next)
    }

    /// Returns whether the caller must start an election now.
    #[inline]
    pub(super) fn take_due(&mut self, view: &View<'_>, now: MonoTime) -> bool {
        let Some(due) = self.0.take_if(|schedule| schedule.next <= now) else { return false };
        let next = now + view.peers.voters().len().max(1) as u64 * stagger(view);
        self.0 = (due.left > 1).then_some(Schedule { next, left: due.left - 1, ..due });
        view.replicator.leader().is_none()
    }

    /// Whether a message is one of the last of the leader that has exited. They can arrive after its exit was detected, because each
    /// direction has its own connection.
    #[inline]
    pub(super) fn is_from_dead_leader(&self, node: NodeId, term: Term, view: &View<'_>) -> bool {
        let is_gone = self.0.as_ref().is_some_and(|schedule| schedule.gone == Some(node));
        is_gone && term == view.replicator.term() && view.peers.link(node).is_some_and(|link| !link.is_up)
    }
}

fn stagger(view: &View<'_>) -> Millis {
    if view.replicator.election_tick() > 1 { view.lease.longest_election() / 2 } else { CAMPAIGN_STAGGER_MS }
}
