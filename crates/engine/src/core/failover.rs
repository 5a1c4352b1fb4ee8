//! Fast elections in a new cluster, and after the leader's process has exited, or its disk has stalled.

use super::{CoreEffect, CoreError, CoreNotice};
use crate::placement::TransferReason;
use ostler_replication::PeerMessage;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{LogIndex, NodeId, Term};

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
pub(super) struct Campaigns {
    /// The leader that exited, if there was one.
    gone: Option<NodeId>,
    /// Time of this server's next campaign.
    pub(super) next: MonoTime,
    left: u8,
}

impl super::Core {
    pub(super) fn leader_is_gone(&mut self, leader: NodeId, now: MonoTime) {
        self.replicator.leader_exited();
        self.schedule_campaigns(Some(leader), now);
        self.campaign_if_due(now);
    }

    /// Follows a new link. A new cluster has no leader to wait for. If only this server is new, the others refuse its pre-vote.
    pub(super) fn campaign_if_new(&mut self, now: MonoTime) {
        if (self.replicator.last_index(), self.replicator.term()) == BOOTSTRAPPED && self.campaigns.is_none()
        {
            // The delay is for the other links, and for the one in the opposite direction.
            self.schedule_campaigns(None, now + CAMPAIGN_STAGGER_MS);
        }
    }

    /// Schedules this server's campaigns from `start` on. The servers campaign one after another to avoid split votes.
    fn schedule_campaigns(&mut self, gone: Option<NodeId>, start: MonoTime) {
        let me = self.replicator.node_id();
        let mut voters = self.replicator.membership().voters;
        voters.retain(|&node| Some(node) != gone);
        if let Some(rank) = voters.iter().position(|&node| node == me) {
            // Rotate the order with each term.
            let position = (rank + self.replicator.term().0 as usize) % voters.len();
            let placement = &self.settings.placement;
            // A server that would pass leadership on lets the others try first.
            let position =
                position + if placement.priority == 0 || placement.is_drained { voters.len() } else { 0 };
            let next = start + position as u64 * self.campaign_stagger();
            self.campaigns = Some(Campaigns { gone, next, left: CAMPAIGNS });
        }
    }

    /// Passes a message to Raft. A leader's last messages can arrive after its exit was detected, because each
    /// direction has its own connection. While campaigns are scheduled, such messages must not reinstate that leader.
    pub(super) fn step_raft(&mut self, message: PeerMessage) -> Result<(), CoreError> {
        let from = message.from();
        let is_late = self.is_from_dead_leader(from, message.term());
        self.replicator.receive(message)?;
        // If the leader was transferring leadership, its message has made this server a candidate instead.
        if is_late && self.replicator.leader() == Some(from) {
            self.replicator.leader_exited();
        }
        Ok(())
    }

    pub(super) fn is_from_dead_leader(&self, node: NodeId, term: Term) -> bool {
        let is_gone = self.campaigns.as_ref().is_some_and(|campaigns| campaigns.gone == Some(node));
        is_gone && term == self.replicator.term() && self.links.get(&node).is_some_and(|link| !link.up)
    }

    fn campaign_stagger(&self) -> Millis {
        if self.replicator.election_tick() > 1 {
            self.lease.longest_election() / 2
        } else {
            CAMPAIGN_STAGGER_MS
        }
    }

    /// Transfers leadership if a majority commits without this server's disk, and that disk now limits the writes or
    /// has stopped.
    pub(super) fn leave_stalled_disk(&mut self, now: MonoTime) {
        let for_ms = self.rounds.oldest().map_or(Millis::ZERO, |since| now.since(since));
        if (self.backlog_pressure.is_sustained() || self.replicator.is_disk_stuck())
            && self.replicator.is_disk_behind()
            && let Some(node) = self.any_successor(now)
        {
            if self.replicator.may_propose() {
                self.transfer(node, TransferReason::Disk, now);
            }
            self.effects.push(CoreEffect::Notice(CoreNotice::DiskStalled { for_ms }));
        }
    }

    /// Whether so many voters have exited that the others form no quorum.
    pub(super) fn is_quorum_stopped(&self) -> bool {
        let voters = &self.membership.voters;
        let stopped = voters.iter().filter(|node| self.links.get(node).is_some_and(|link| link.has_stopped));
        2 * stopped.count() >= voters.len()
    }

    /// Shortens the startup of a new cluster: brings the next report forward, and optionally starts an election.
    pub fn expedite_startup(&mut self, campaigns: bool, now: MonoTime) {
        self.contact.report_progress(now);
        if campaigns && self.replicator.leader().is_none() {
            self.replicator.campaign();
        }
    }

    /// Starts an election if a scheduled campaign is due.
    pub(super) fn campaign_if_due(&mut self, now: MonoTime) {
        let Some(due) = self.campaigns.take_if(|campaigns| campaigns.next <= now) else { return };
        let turns = self.membership.voters.len().max(1) as u64;
        let next = now + turns * self.campaign_stagger();
        self.campaigns = (due.left > 1).then_some(Campaigns { next, left: due.left - 1, ..due });
        if self.replicator.leader().is_none() {
            self.replicator.campaign();
        }
    }
}
