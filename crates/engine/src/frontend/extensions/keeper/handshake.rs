//! The handshake of Keeper clients, which can negotiate 64-bit xids, compression and tracing.

use ostler_types::SessionId;
use ostler_wire::ConnectResponse;
use ostler_wire::connect::PASSWORD_BYTES;
use ostler_wire::keeper::{Dialect, NOT_HERE, Transport};

use crate::frontend::connection::{Connection, ConnectionEnd};

impl Connection {
    /// Adopts the encoding that the client has asked for. `rest` is the input after its handshake.
    pub(in crate::frontend) fn begin_transport(&mut self, dialect: Dialect, rest: &[u8]) {
        self.keeper.recognise();
        self.transport.insert(Box::new(Transport::new(dialect))).push(rest);
    }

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
