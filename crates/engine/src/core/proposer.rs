//! Passes commands to the leader, and there through the fair schedule into the log (decision 20).

use bytes::Bytes;
use ostler_fairness::{Run, SessionWork, Ticket, Tickets};
use ostler_types::SessionId;
use ostler_types::threshold::scaled;
use ostler_types::time::MonoTime;

use super::Core;
use crate::command::{session_taken_by, split_commands};
use crate::peer::{FAIRNESS_VERSION, PeerFrame, REFUSALS_VERSION, SESSION_WORK_VERSION};

/// Target size of a `Forward` frame in bytes. A single run of commands may exceed it.
const FORWARD_BYTES: usize = 1 << 20;
/// Bytes of commands that are forwarded but not yet applied. A larger run is sent alone.
const FORWARD_WINDOW_BYTES: usize = 8 << 20;

impl Core {
    /// Forwards this server's new commands: to its own schedule if it leads, otherwise to the leader.
    pub(super) fn forward_commands(&mut self, now: MonoTime) {
        if !self.can_forward || !self.replica.has_new_commands() {
            return;
        }
        if self.replicator.is_leader() {
            while let Some(run) = self.replica.next_to_forward(usize::MAX) {
                self.schedule(run, now);
            }
            return;
        }
        let (Some(leader), term) = self.known else { return };
        let version = self.peer_version(leader);
        // An older leader would let its expiries overtake the handshakes in its queue.
        let is_understood = |ticket: &Ticket| match SessionWork::of(ticket.class) {
            Some(SessionWork::Open | SessionWork::Resume) => version >= SESSION_WORK_VERSION,
            _ => version >= FAIRNESS_VERSION,
        };
        // Overflowing the send queue would break the link, and break it again after every reconnect.
        let window = FORWARD_WINDOW_BYTES.min(self.settings.queue_bytes / 2);
        let mut next = self.replica.next_to_forward(window);
        while next.is_some() {
            let (mut commands, mut tickets) = (Vec::new(), Tickets::default());
            while let Some(run) = next.take_if(|run| {
                commands.is_empty() || commands.len() + run.commands.len() <= scaled(FORWARD_BYTES)
            }) {
                if let Some(ticket) = run.ticket.filter(is_understood) {
                    tickets.add(commands.len()..commands.len() + run.commands.len(), ticket);
                }
                commands.extend_from_slice(&run.commands);
                next = self.replica.next_to_forward(window);
            }
            self.send(leader, &PeerFrame::Forward { term, commands: commands.into(), tickets }, true);
        }
    }

    /// Takes commands for the log. Those of an older release have no tickets, and keep their order as its servers require.
    pub(super) fn schedule(&mut self, Run { ticket, commands }: Run, now: MonoTime) {
        let resumes = ticket.filter(|it| SessionWork::of(it.class) == Some(SessionWork::Resume));
        let resumes = resumes.map(|ticket| (ticket.stream, commands.clone()));
        let mut append = |commands: Bytes| self.batch.append(&commands);
        match ticket {
            Some(ticket) => self.schedule.submit(ticket, commands, now, append),
            None => drop(append(commands)),
        }
        // An expiry could overtake a resume that waits.
        if let Some((_, commands)) = resumes.filter(|(stream, _)| self.schedule.is_queued(*stream))
            && let Some(leader) = &mut self.leader
        {
            let sessions = split_commands(&commands).filter_map(session_taken_by);
            sessions.for_each(|session| leader.expiry.touch(session, now));
        }
    }

    pub(super) fn release_writes(&mut self, now: MonoTime) {
        let fan_out = &self.settings.ensemble.sharing().fan_out;
        let is_linked = |node| self.links.get(&node).is_some_and(|link| link.up);
        let peers = || {
            self.replicator.progress().into_iter().filter(|peer| is_linked(peer.node) && !peer.in_snapshot)
        };
        let watching = || peers().filter(|peer| fan_out.has_watchers(peer.node));
        self.schedule.delivered(|| watching().map(|peer| peer.received).min(), now);
        self.schedule.release(now, |commands| self.batch.append(&commands));
    }

    pub(super) fn share_watched_paths(&mut self, now: MonoTime) {
        if let Some(paths) = self.settings.ensemble.sharing().fan_out.poll(now) {
            self.broadcast(FAIRNESS_VERSION, &PeerFrame::Watched(paths));
        }
    }

    /// Reports the use of tenants, and on the leader the sessions that were slowed, to all servers.
    pub(super) fn share_load(&mut self, now: MonoTime) {
        let (usage, refused) = self.settings.ensemble.sharing().meters.take_reports(now);
        if !usage.is_empty() {
            self.broadcast(FAIRNESS_VERSION, &PeerFrame::Usage(usage));
        }
        if !refused.is_empty() {
            self.broadcast(REFUSALS_VERSION, &PeerFrame::Refused(refused));
        }
        let waits = self.schedule.take_waits(now).into_iter();
        let waits: Vec<_> = waits.map(|(stream, waited)| (SessionId(stream.cast_signed()), waited)).collect();
        if !waits.is_empty() {
            self.replica.publish_waits(&waits);
            self.broadcast(FAIRNESS_VERSION, &PeerFrame::Waits(waits));
        }
    }
}
