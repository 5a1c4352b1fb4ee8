//! Closes a session's connection at an operator's request, so that its client moves to another server (protocol, "Connected
//! clients"). The request reaches the connection's frontend through the replica.

use ostler_recorder::ClientKind;
use ostler_types::time::MonoTime;

use crate::ConnToken;
use crate::disconnect::Disconnect;
use crate::frontend::Frontend;
use crate::frontend::connection::{Connection, ConnectionEnd};
use crate::frontend::limits::refusals::ErrorCodes;

impl Connection {
    pub(in crate::frontend) fn client_kind(&self) -> ClientKind {
        match self.proxied_kind() {
            Some(kind) => kind,
            None if self.error_codes() == ErrorCodes::Keeper => ClientKind::Keeper,
            None => ClientKind::Direct,
        }
    }
}

impl Frontend {
    /// Schedules the close. Reading stops only in the next tick, because the caller may hold input of that connection.
    pub(in crate::frontend) fn disconnect(
        &mut self,
        Disconnect { session, client }: Disconnect,
        now: MonoTime,
    ) {
        let Some(id) = self.connections.of_session(session) else { return };
        let connection = &self.connections[id];
        if connection.client_kind() == client {
            // Pings are not answered meanwhile, and clients give up after two thirds of their timeout without a reply.
            self.disconnects.push((connection.token, now + connection.session.timeout() / 3));
        }
    }

    /// Stops reading the scheduled connections, and closes those whose requests are still unanswered at their deadline.
    pub(in crate::frontend) fn advance_disconnects(&mut self, now: MonoTime) {
        if self.disconnects.is_empty() {
            return;
        }
        let mut disconnects: Vec<(ConnToken, MonoTime)> = std::mem::take(&mut self.disconnects);
        disconnects.retain(|&(token, _)| self.connections.is_open(token));
        for &(ConnToken { id, .. }, deadline) in &disconnects {
            handle!(self, id).stop_reading(ConnectionEnd::Rebalanced);
            if now >= deadline {
                self.close(id, ConnectionEnd::Rebalanced);
            }
        }
        self.disconnects = disconnects;
    }
}
