//! Takes the input of a connection whose client has negotiated one of Keeper's encodings.

use ostler_types::time::MonoTime;

use crate::ConnId;
use crate::frontend::connection::{ConnectionEnd, Pause};
use crate::frontend::{Drained, Frontend, MAX_PRE_SESSION_BYTES};

impl Frontend {
    /// Processes input of a connection with a negotiated transport.
    pub(super) fn receive_translated(&mut self, id: ConnId, bytes: &[u8], now: MonoTime) {
        let Some(transport) = &mut self.connections[id].transport else { return };
        transport.push(bytes);
        let is_much = transport.kept() >= MAX_PRE_SESSION_BYTES;
        self.record_heartbeat(id, None, now);
        self.serve_locked(now, |frontend, state| {
            if !handle!(frontend, id).close_if_lease_ended(&frontend.settings.lease, now)
                && is_much
                && !frontend.connections[id].session.is_established()
            {
                handle!(frontend, id).pause(Pause::Session);
            }
            frontend.feed_translated(id, state, now);
        });
    }

    /// Decodes and handles the transport's buffered input until the connection is paused.
    pub(super) fn feed_translated(&mut self, id: ConnId, state: Drained<'_>, now: MonoTime) {
        while let Some(connection) = self.connections.get_mut(id)
            && connection.end.is_none()
            && connection.flow.paused().is_none()
            && connection.session.is_established()
            && let Some(transport) = &mut connection.transport
        {
            match transport.next_frames() {
                Ok(Some(frames)) => {
                    self.stats.bytes_received.add(frames.len() as u64);
                    let input = connection.decoder.join(&frames);
                    self.feed(id, input, state, now);
                }
                Ok(None) => break,
                Err(_) => return self.close(id, ConnectionEnd::BadFrame),
            }
        }
        if let Some(connection) = self.connections.get_mut(id) {
            self.flow.count_input(connection, &self.settings, now);
            // An incomplete block counts towards a large multi, which must therefore be admitted again.
            if connection.flow.multi_input() > 0 && connection.end.is_none() {
                let input = connection.decoder.join(&[]);
                self.feed(id, input, state, now);
            }
        }
    }
}
