//! The handshake of Keeper clients, which can negotiate 64-bit xids, compression and tracing.

use ostler_tree::State;
use ostler_types::SessionId;
use ostler_types::time::MonoTime;
use ostler_wire::ConnectResponse;
use ostler_wire::connect::PASSWORD_BYTES;
use ostler_wire::keeper::{Dialect, NOT_HERE, Transport};

use crate::ConnId;
use crate::frontend::connection::{Connection, ConnectionEnd, Pause};
use crate::frontend::{Drained, Frontend, MAX_PRE_SESSION_BYTES};

impl Connection {
    /// Returns the protocol version for the handshake response.
    pub(in crate::frontend) fn protocol_version(&self) -> i32 {
        self.transport.as_ref().map_or(0, |transport| transport.version())
    }

    /// Sends Keeper's rejection to a client that understands it and gets no session here. The client then tries another
    /// server at once.
    pub(in crate::frontend) fn send_rejection(&mut self, end: ConnectionEnd) {
        let is_elsewhere = matches!(
            end,
            ConnectionEnd::LeaseOver
                | ConnectionEnd::Throttled
                | ConnectionEnd::SnapshotInstalled
                | ConnectionEnd::Shutdown
        );
        if self.transport.is_some() && !self.session.is_established() && is_elsewhere {
            ConnectResponse {
                protocol_version: NOT_HERE,
                timeout_ms: 0,
                session: SessionId::NONE,
                password: Some(&[0; PASSWORD_BYTES]),
                read_only: None,
            }
            .encode(self.output.bytes());
        }
    }
}

impl Frontend {
    /// Handles the handshake and buffers the bytes that follow it.
    pub(in crate::frontend) fn handle_keeper_handshake(
        &mut self,
        id: ConnId,
        dialect: Dialect,
        request: &[u8],
        rest: &[u8],
        state: &State,
        now: MonoTime,
    ) {
        let mut transport = Transport::new(dialect);
        transport.push(rest);
        let connection = &mut self.connections[id];
        connection.keeper.recognise();
        connection.transport = Some(Box::new(transport));
        self.handle_connect(id, request, state, now);
    }

    /// Processes input of a connection with a negotiated transport.
    pub(in crate::frontend) fn receive_translated(&mut self, id: ConnId, bytes: &[u8], now: MonoTime) {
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
    pub(in crate::frontend) fn feed_translated(&mut self, id: ConnId, state: Drained<'_>, now: MonoTime) {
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
        }
    }
}
