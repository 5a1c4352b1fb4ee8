//! Elections after the leader's process has died, and the change of leader before this server stops.

use super::CoreError;
use crate::Millis;
use ostler_replication::PeerMessage;
use ostler_types::{NodeId, Term};

/// The servers stand for election one after the other, this far apart where answers come at once. Elsewhere they are as
/// far apart as the shortest election timeout.
const CAMPAIGN_STAGGER_MS: Millis = 30;
/// How often each server stands. An early candidate gets no vote from servers that do not know yet that the leader is
/// gone, and the next one's log may be too short. After that the usual timeouts decide.
const CAMPAIGNS: u8 = 4;

/// The elections that this server plans, because the leader's process has died.
pub(super) struct Campaigns {
    /// The leader that has died.
    gone: NodeId,
    /// When this server stands next.
    pub(super) next: Millis,
    left: u8,
}

impl super::Core {
    /// Plans when this server stands for election: the servers do so one after the other, so that they do not split the
    /// votes.
    pub(super) fn leader_is_gone(&mut self, leader: NodeId, now: Millis) {
        self.replicator.leader_is_gone();
        let me = self.replicator.node_id();
        let mut voters = self.replicator.membership().voters;
        voters.retain(|&node| node != leader);
        if let Some(rank) = voters.iter().position(|&node| node == me) {
            // Another server is the first in each term.
            let turn = (rank + self.replicator.term().0 as usize) % voters.len();
            let next = now + turn as Millis * self.campaign_stagger();
            self.campaigns = Some(Campaigns { gone: leader, next, left: CAMPAIGNS });
            self.campaign_if_due(now);
        }
    }

    /// Hands a message to consensus. A leader's last ones can arrive after the news of its death, since the two directions are
    /// different connections. While elections are planned, they must not make it the leader again.
    pub(super) fn take_message(&mut self, message: PeerMessage) -> Result<(), CoreError> {
        let from = message.from();
        let is_late = self.is_from_dead_leader(from, message.term());
        self.replicator.receive(message)?;
        // A leader that was handing over has made this server a candidate instead.
        if is_late && self.replicator.leader() == Some(from) {
            self.replicator.leader_is_gone();
        }
        Ok(())
    }

    pub(super) fn is_from_dead_leader(&self, node: NodeId, term: Term) -> bool {
        let is_gone = self.campaigns.as_ref().is_some_and(|campaigns| campaigns.gone == node);
        is_gone && term == self.replicator.term() && self.links.get(&node).is_some_and(|link| !link.up)
    }

    fn campaign_stagger(&self) -> Millis {
        if self.replicator.election_tick() > 1 {
            self.lease.longest_election() / 2
        } else {
            CAMPAIGN_STAGGER_MS
        }
    }

    /// Whether a voter has made more of this leader's log durable than the leader itself.
    pub(super) fn has_quicker_disk(&self) -> bool {
        let durable = self.replicator.durable();
        self.replicator.progress().iter().any(|peer| peer.voter && peer.matched > durable)
    }

    /// Stands for election if it is this server's turn.
    pub(super) fn campaign_if_due(&mut self, now: Millis) {
        let Some(due) = self.campaigns.take_if(|campaigns| campaigns.next <= now) else { return };
        let turns = self.membership.voters.len().max(1) as Millis;
        let next = now + turns * self.campaign_stagger();
        self.campaigns = (due.left > 1).then_some(Campaigns { next, left: due.left - 1, ..due });
        if self.replicator.leader().is_none() {
            self.replicator.campaign();
        }
    }

    /// Hands leadership to the voter with the longest log, before this server stops. Returns whether there is anything
    /// to wait for. To be called again until there is not.
    pub fn hand_over(&mut self) -> bool {
        if !self.replicator.is_leader() {
            return false;
        }
        let up = |node| self.links.get(&node).is_some_and(|link| link.up);
        let best = self
            .replicator
            .progress()
            .into_iter()
            .filter(|peer| peer.voter && peer.active && up(peer.node))
            .max_by_key(|peer| (peer.matched, std::cmp::Reverse(peer.node)));
        let Some(best) = best else { return false };
        if self.replicator.may_propose() {
            self.replicator.transfer_leadership(best.node);
        }
        true
    }
}
