//! Exchanges the measurements of [silence](crate::silence) between servers (decision 3).

use ostler_types::threshold::scaled;
use ostler_types::time::MonoTime;
use ostler_types::{LogIndex, NodeId};

use super::Core;
use crate::peer::{PeerFrame, SILENCES_VERSION};
use crate::silence::{DetachedSession, Recipients, Silences};

/// A frame lists at most one session per this many bytes of a link's queue, and so takes about 1 % of it.
const QUEUE_BYTES_PER_SESSION: usize = 2 << 10;
/// Maximum number of detached sessions in a frame, and so in a tick. They take 20 kB, and a fraction of a millisecond.
const DETACHED_PER_FRAME: usize = 1_024;
/// Number of sessions examined in a tick for those that an earlier process has left.
const INHERITED_PER_TICK: usize = 4_096;

impl Core {
    /// Records that this server is in service. After an election or an outage, returns its measurements for the leader.
    pub(super) fn record_service(&mut self, now: MonoTime) -> Option<Silences> {
        let ends_outage = self.replica.silence.acknowledged(now);
        let has_sent = std::mem::replace(&mut self.contact.has_sent_silences, true);
        (ends_outage || !has_sent).then(|| {
            self.replica.silence.measure(
                &self.replica.state().read(),
                self.replica.slot(),
                self.replicator.term(),
                self.contact.heard_through(now),
                self.sessions_per_frame(),
            )
        })
    }

    pub(super) fn handle_silences(&mut self, node: NodeId, silences: &Silences, now: MonoTime) {
        if silences.term == self.replicator.term()
            && let (Some(server), Some(leader)) = (self.slot_of(node), &mut self.leader)
        {
            leader.record_silences(&self.replica.state().read(), node, server, silences, now);
        }
    }

    /// Sends the next announcements of detached sessions. Call on every tick.
    pub(super) fn announce_detached(&mut self, now: MonoTime) {
        self.replica.detach_inherited(scaled(INHERITED_PER_TICK));
        let (own, limit) =
            (self.replicator.node_id(), scaled(DETACHED_PER_FRAME).min(self.sessions_per_frame()));
        for (to, mut sessions) in self.replica.silence.take_unannounced(limit) {
            let state = self.replica.state().read();
            if let Some(leader) =
                self.leader.as_mut().filter(|_| [Recipients::All, Recipients::Only(own)].contains(&to))
            {
                leader.record_detached(&state, &sessions, now);
            }
            // The frame may name only sessions that exist at the applied index.
            sessions.retain(|detached| state.session(detached.session).is_some());
            drop(state);
            let frame = PeerFrame::Detached { applied: self.applied, sessions };
            match to {
                Recipients::All => self.broadcast(SILENCES_VERSION, &frame),
                Recipients::Only(node) if self.peer_version(node) >= SILENCES_VERSION => {
                    self.send(node, &frame, false)
                }
                Recipients::Only(_) => {}
            }
        }
    }

    pub(super) fn handle_detached(&mut self, applied: LogIndex, sessions: &[DetachedSession], now: MonoTime) {
        let shared = self.replica.state().clone();
        let state = shared.read();
        for &detached in sessions {
            // Applying the end of a session removes its measurement, so none may be added afterwards.
            let is_current = match state.session(detached.session) {
                Some(row) => row.generation <= detached.generation,
                None => self.applied < applied,
            };
            if is_current {
                self.replica.silence.record_detached(detached, now);
            }
        }
        if let Some(leader) = &mut self.leader {
            leader.record_detached(&state, sessions, now);
        }
    }

    fn sessions_per_frame(&self) -> usize {
        (self.settings.queue_bytes / QUEUE_BYTES_PER_SESSION).max(1)
    }
}
