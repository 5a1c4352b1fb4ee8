//! Read-only sessions, for clients that allow them, while this server is partitioned from the quorum
//! (`readonlymode.enabled`; semantics, "Read-only sessions").
//!
//! These sessions read this server's possibly stale tree and cannot write. Ostler's client keeps the id of its replicated
//! session; only a quorum decides whether that survives. A client without a session gets a local one, which is not logged
//! and ends with its connection. When the server regains contact with a quorum, it closes these connections, so that
//! the clients resume their sessions or open normal ones.

use ostler_tree::{EndCause, State};
use ostler_types::time::MonoTime;
use ostler_types::{SessionId, Xid};
use ostler_wire::{ConnectResponse, OpCode, ReplyWriter};

use super::handshake::is_secret_of;
use crate::frontend::Frontend;
use crate::frontend::connection::session_state::Connecting;
use crate::frontend::connection::{Connection, ConnectionEnd};
use crate::frontend::request::RequestContext;
use crate::frontend::request::operation::{Kind, Operation};
use crate::{ConnId, ConnToken};

/// This bit marks the ids of read-only sessions. Other ids have a server's slot, from 1, in the top byte.
const RESERVED_BIT: i64 = 1 << 55;

/// The read-only sessions of a frontend.
#[derive(Debug, Default)]
pub(in crate::frontend) struct ReadOnly {
    connections: Vec<ConnToken>,
    opened: u32,
}

/// Whether the id belongs to a read-only session of any server.
pub(super) fn is_read_only_id(session: SessionId) -> bool {
    (session.0 >> 55) & 0x1ff == 1
}

impl Connection {
    /// Whether the connection is read-only, and the operation needs other servers.
    #[inline]
    pub(in crate::frontend) fn lacks_quorum_for(&self, operation: Operation) -> bool {
        self.session.is_read_only()
            && match operation.kind() {
                Kind::Ping => false,
                Kind::Close => !is_read_only_id(self.session.id()),
                kind => kind == Kind::Write || operation.is(OpCode::Sync) || self.is_linearizable,
            }
    }
}

impl Frontend {
    /// Whether clients are given read-only sessions now.
    fn is_read_only(&self, state: &State, now: MonoTime) -> bool {
        self.settings.read_only_mode
            && state.applied_index().0 > 0
            && self.settings.lease.is_cut_off(self.started_at, now)
    }

    /// Opens a read-only session if the client allows that. Returns whether it was opened.
    pub(in crate::frontend) fn open_read_only(
        &mut self,
        id: ConnId,
        request: &Connecting,
        state: &State,
        now: MonoTime,
    ) -> bool {
        let connection = &self.connections[id];
        let is_wanted = request.read_only == Some(true)
            && !connection.is_linearizable
            // Keeper's client always allows it, and its first write would end the session.
            && connection.transport.is_none()
            && request.last_zxid_seen <= state.last_zxid();
        if !is_wanted || !self.is_read_only(state, now) {
            return false;
        }
        let (session, secret) = if request.session == SessionId::NONE {
            (self.new_read_only_id(), (self.settings.generate_secret)())
        } else {
            // Another server may have a newer session or secret than this one.
            let Some(secret) = request.secret else {
                return false;
            };
            // Curator and kazoo would keep their locks although the quorum expires the session.
            if !self.connections[id].is_ostler_client || !is_secret_of(request.session, &secret, state) {
                return false;
            }
            (request.session, secret)
        };
        let connection = &mut self.connections[id];
        connection.session.open_read_only(session, request.timeout_ms);
        connection.activity.restart(now);
        ConnectResponse {
            protocol_version: 0,
            timeout_ms: request.timeout_ms as i32,
            session,
            password: Some(&secret),
            read_only: Some(true),
        }
        .encode(connection.output.bytes());
        self.read_only.connections.push(connection.token);
        self.answered(id, OpCode::CreateSession, Xid(0), state.last_zxid(), now, now);
        true
    }

    fn new_read_only_id(&mut self) -> SessionId {
        self.read_only.opened = self.read_only.opened.wrapping_add(1);
        SessionId(
            RESERVED_BIT
                | ((self.settings.server.get() & 0xff) << 47)
                | (i64::from(self.id.0 & 0x7fff) << 32)
                | i64::from(self.read_only.opened),
        )
    }

    /// Closes a read-only session at the client's request.
    pub(in crate::frontend) fn end_read_only(&mut self, cx: &RequestContext<'_>) {
        let &RequestContext { id, xid, received, state, now, .. } = cx;
        let zxid = state.last_zxid();
        ReplyWriter::begin(self.connections[id].output.bytes(), xid, zxid, None);
        self.answered(id, OpCode::CloseSession, xid, zxid, received, now);
        self.close(id, ConnectionEnd::SessionEnded(EndCause::Closed));
    }

    /// Closes all connections with read-only sessions.
    pub(in crate::frontend) fn close_read_only(&mut self, end: ConnectionEnd) {
        for token in std::mem::take(&mut self.read_only.connections) {
            if self.connections.is_current(token) {
                self.close(token.id, end);
            }
        }
    }

    /// Closes read-only connections that have been idle for their timeout, and all of them once the quorum is back.
    pub(in crate::frontend) fn expire_read_only(&mut self, now: MonoTime) {
        if self.read_only.connections.is_empty() {
            return;
        }
        let is_over = !self.settings.lease.is_cut_off(self.started_at, now);
        let mut left = std::mem::take(&mut self.read_only.connections);
        left.retain(|&token| {
            if !self.connections.is_current(token) {
                return false;
            }
            let connection = &self.connections[token.id];
            let is_silent = now.since(connection.activity.last_heard()) > connection.session.timeout();
            if is_over {
                self.close(token.id, ConnectionEnd::ReadOnlyOver);
            } else if is_silent && connection.flow.paused().is_none() {
                let is_own = is_read_only_id(connection.session.id());
                let end = ConnectionEnd::SessionEnded(EndCause::Expired);
                self.close(token.id, if is_own { end } else { ConnectionEnd::PeerClosed });
            } else {
                return true;
            }
            false
        });
        self.read_only.connections = left;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_other_session_has_such_an_id() {
        assert!(is_read_only_id(SessionId(RESERVED_BIT | (254 << 47) | 7)));
        for server in [1_i64, 127, 128, 254] {
            // An ordinary id with this bit set, as a part of its boot number.
            assert!(!is_read_only_id(SessionId((server << 56) | RESERVED_BIT | 7)));
        }
        assert!(!is_read_only_id(SessionId::NONE));
    }
}
