//! Sends the commands of this server's clients to the leader.
//!
//! Invariant: all pending commands are sent again whenever the leader may have lost one: under another leader, in another term, or
//! after a change of the link (invariant 6).

use ostler_fairness::Tickets;
use ostler_types::threshold::scaled;
use ostler_types::{NodeId, Term};

use super::effects::Effects;
use super::peers::Peers;
use crate::peer::PeerFrame;
use crate::replica::Replica;

/// Target size of a `Forward` frame in bytes. A single run of commands may exceed it.
const FORWARD_BYTES: usize = 1 << 20;
/// Bytes of commands that are forwarded but not yet applied. A larger run is sent alone.
const FORWARD_WINDOW_BYTES: usize = 8 << 20;

#[derive(Debug, Default)]
pub(super) struct Forwarder {
    /// The last leader that was known, with its term. It has the commands that were forwarded.
    recipient: Option<(NodeId, Term)>,
    repetitions: u64,
}

impl Forwarder {
    /// Returns the number of times that pending commands were forwarded again.
    pub(super) fn repetitions(&self) -> u64 {
        self.repetitions
    }

    /// Handles a leader that has become known. One that was only silent for a while has lost nothing.
    pub(super) fn leader_known(&mut self, leader: NodeId, term: Term, replica: &mut Replica) {
        if self.recipient.replace((leader, term)) != Some((leader, term)) {
            self.repeat(replica);
        }
    }

    /// Handles a link that has come up or gone down. Returns whether it is that to the last leader.
    pub(super) fn link_changed(&mut self, node: NodeId, replica: &mut Replica) -> bool {
        let is_recipient = self.recipient.is_some_and(|(leader, _)| leader == node);
        if is_recipient {
            self.repeat(replica);
        }
        is_recipient
    }

    fn repeat(&mut self, replica: &mut Replica) {
        self.repetitions += u64::from(!replica.is_settled());
        replica.forward_again();
    }

    /// Sends the new commands, if the link to the leader is up.
    pub(super) fn send(
        &self,
        replica: &mut Replica,
        queue_bytes: usize,
        peers: &Peers,
        effects: &mut Effects,
    ) {
        let Some((leader, term)) = self.recipient.filter(|&(leader, _)| peers.is_up(leader)) else { return };
        // Overflowing the send queue would break the link, and break it again after every reconnect.
        let window = FORWARD_WINDOW_BYTES.min(queue_bytes / 2);
        let mut next = replica.next_to_forward(window);
        while next.is_some() {
            let (mut commands, mut tickets) = (Vec::new(), Tickets::default());
            while let Some(run) = next.take_if(|run| {
                commands.is_empty() || commands.len() + run.commands.len() <= scaled(FORWARD_BYTES)
            }) {
                if let Some(ticket) = run.ticket {
                    tickets.add(commands.len()..commands.len() + run.commands.len(), ticket);
                }
                commands.extend_from_slice(&run.commands);
                next = replica.next_to_forward(window);
            }
            effects
                .send_or_disconnect(leader, &PeerFrame::Forward { term, commands: commands.into(), tickets });
        }
    }
}
