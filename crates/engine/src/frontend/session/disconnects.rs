//! Closes a session's connection at an operator's request, so that its client moves to another server (protocol, "Connected
//! clients"). The request reaches the connection's frontend through the replica.

use ostler_recorder::ClientKind;
use ostler_types::time::MonoTime;

use crate::ConnToken;
use crate::frontend::connection::Connection;
use crate::frontend::connection::connections::Connections;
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

/// The connections that are to be closed, with the deadlines for their outstanding requests.
#[derive(Debug, Default)]
pub(in crate::frontend) struct Disconnects(Vec<(ConnToken, MonoTime)>);

impl Disconnects {
    /// Schedules the close if the client is still of this kind. Reading stops only in the next tick, because the caller may hold input
    /// of that connection.
    pub(in crate::frontend) fn schedule(
        &mut self,
        connection: &Connection,
        client: ClientKind,
        now: MonoTime,
    ) {
        if connection.client_kind() == client {
            // Pings are not answered meanwhile, and clients give up after two thirds of their timeout without a reply.
            self.0.push((connection.token, now + connection.session.timeout() / 3));
        }
    }

    /// Returns the scheduled connections that are still open, with their deadlines.
    #[inline]
    pub(in crate::frontend) fn open(&mut self, connections: &Connections) -> &[(ConnToken, MonoTime)] {
        if !self.0.is_empty() {
            self.0.retain(|&(token, _)| connections.is_open(token));
        }
        &self.0
    }

    #[cfg(any(test, feature = "simulation"))]
    pub(in crate::frontend) fn overdue(&self, now: MonoTime) -> usize {
        self.0.iter().filter(|(_, deadline)| *deadline < now).count()
    }
}
