//! Read-only sessions, for clients that allow them, while this server is partitioned from the quorum
//! (`readonlymode.enabled`; semantics, "Read-only sessions").
//!
//! These sessions read this server's possibly stale tree and cannot write. Ostler's client keeps the id of its replicated
//! session; only a quorum decides whether that survives. A client without a session gets a local one, which is not logged
//! and ends with its connection. When the server regains contact with a quorum, it closes these connections, so that
//! the clients resume their sessions or open normal ones.

use ostler_tree::{EndCause, State};
use ostler_types::time::MonoTime;
use ostler_types::{ServerId, SessionId};
use ostler_wire::{ConnectResponse, OpCode};

use super::handshake::is_secret_of;
use crate::frontend::FrontendSettings;
use crate::frontend::connection::connections::Connections;
use crate::frontend::connection::session_state::Connecting;
use crate::frontend::connection::{Connection, ConnectionEnd};
use crate::frontend::request::operation::{Kind, Operation};
use crate::{ConnId, ConnToken, FrontendId, Lease};

/// This bit marks the ids of read-only sessions. Other ids have a server's slot, from 1, in the top byte.
const RESERVED_BIT: i64 = 1 << 55;

/// The read-only sessions of a frontend. Every read-only connection that is still open is in `connections`.
#[derive(Debug)]
pub(in crate::frontend) struct ReadOnly {
    connections: Vec<ConnToken>,
    /// The bits that the ids of this frontend's sessions have in common.
    id_prefix: i64,
    opened: u32,
    /// Time at which the frontend was created.
    started_at: MonoTime,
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

impl ReadOnly {
    pub(in crate::frontend) fn new(server: ServerId, frontend: FrontendId, now: MonoTime) -> ReadOnly {
        let id_prefix = RESERVED_BIT | ((server.get() & 0xff) << 47) | (i64::from(frontend.0 & 0x7fff) << 32);
        ReadOnly { connections: Vec::new(), id_prefix, opened: 0, started_at: now }
    }

    /// Opens a read-only session and appends the response, if both the client and this server allow that. Returns whether it did.
    pub(in crate::frontend) fn open(
        &mut self,
        connection: &mut Connection,
        request: &Connecting,
        settings: &mut FrontendSettings,
        state: &State,
    ) -> bool {
        let is_wanted = request.read_only == Some(true)
            && !connection.is_linearizable
            // Keeper's client always allows it, and its first write would end the session.
            && connection.transport.is_none()
            && request.last_zxid_seen <= state.last_zxid();
        let is_offered = settings.read_only_mode
            && state.applied_index().0 > 0
            && settings.lease.is_cut_off(self.started_at, request.received);
        let (session, secret) = match request.secret {
            _ if !is_wanted || !is_offered => return false,
            _ if !request.is_resume() => {
                self.opened = self.opened.wrapping_add(1);
                (SessionId(self.id_prefix | i64::from(self.opened)), (settings.generate_secret)())
            }
            // Curator and kazoo would keep their locks although the quorum expires the session.
            Some(secret) if connection.is_ostler_client && is_secret_of(request.session, &secret, state) => {
                (request.session, secret)
            }
            // Another server may have a newer session or secret than this one.
            _ => return false,
        };
        connection.session.open_read_only(session, request.timeout_ms);
        connection.activity.restart(request.received);
        ConnectResponse {
            protocol_version: 0,
            timeout_ms: request.timeout_ms as i32,
            session,
            password: Some(&secret),
            read_only: Some(true),
        }
        .encode(connection.output.bytes());
        self.connections.push(connection.token);
        true
    }

    pub(in crate::frontend) fn is_empty(&self) -> bool {
        self.connections.is_empty()
    }

    /// Removes and returns all connections that still exist. The caller closes them.
    pub(in crate::frontend) fn take_all(&mut self, connections: &Connections) -> Vec<ConnId> {
        self.connections.drain(..).filter(|&it| connections.is_current(it)).map(|it| it.id).collect()
    }

    /// Like [`take_all`](Self::take_all), for those that have been idle for their timeout, or all of them once the quorum is back.
    pub(in crate::frontend) fn take_expired(
        &mut self,
        connections: &Connections,
        lease: &Lease,
        now: MonoTime,
    ) -> Vec<(ConnId, ConnectionEnd)> {
        let mut expired = Vec::new();
        let is_over = !lease.is_cut_off(self.started_at, now);
        self.connections.retain(|&token| {
            let Some(Connection { session, activity, flow, .. }) = connections.by_token(token) else {
                return false;
            };
            let end = if is_over {
                ConnectionEnd::ReadOnlyOver
            } else if now.since(activity.last_heard()) <= session.timeout() || flow.paused().is_some() {
                return true;
            } else if is_read_only_id(session.id()) {
                ConnectionEnd::SessionEnded(EndCause::Expired)
            } else {
                ConnectionEnd::PeerClosed
            };
            expired.push((token.id, end));
            false
        });
        expired
    }
}

#[cfg(test)]
mod tests {
    use ostler_tree::EndCause::Expired;
    use ostler_types::Zxid;
    use ostler_types::time::Millis;

    use super::*;
    use crate::frontend::tests::{S, START, connecting, connection, settings, state};

    /// By then the server has been without a quorum for long enough.
    const CUT_OFF: MonoTime = MonoTime(START.0 + 2_400);

    /// Returns whether a session is opened for a client that asks for one, after these changes.
    fn opens(change: impl FnOnce(&mut Connecting, &mut Connection, &mut FrontendSettings)) -> bool {
        let mut request =
            Connecting { read_only: Some(true), received: CUT_OFF, ..connecting(SessionId::NONE) };
        let (mut connection, mut settings) =
            (connection(), FrontendSettings { read_only_mode: true, ..settings() });
        change(&mut request, &mut connection, &mut settings);
        let is_open = ReadOnly::new(3.into(), FrontendId(0), START).open(
            &mut connection,
            &request,
            &mut settings,
            &state(),
        );
        assert_eq!((connection.session.is_read_only(), connection.output.has_unsent()), (is_open, is_open));
        is_open
    }

    #[test]
    fn both_the_client_and_the_server_must_allow_a_read_only_session() {
        assert!(opens(|_, _, _| {}));
        assert!(!opens(|request, _, _| request.read_only = Some(false)));
        assert!(!opens(|request, _, _| request.last_zxid_seen = Zxid(i64::MAX)));
        assert!(!opens(|request, _, _| request.received = START + Millis(2_000)));
        assert!(!opens(|_, connection, _| connection.is_linearizable = true));
        assert!(!opens(|_, _, settings| settings.read_only_mode = false));
    }

    #[test]
    fn only_ostlers_client_keeps_its_replicated_session_and_only_with_its_secret() {
        for (is_ostler_client, secret, expected) in [(true, 9, true), (false, 9, false), (true, 1, false)] {
            let is_open = opens(|request, connection, _| {
                (request.session, request.secret) = (S, Some([secret; 16]));
                connection.is_ostler_client = is_ostler_client;
            });
            assert_eq!(is_open, expected);
        }
    }

    #[test]
    fn a_read_only_session_ends_after_its_timeout_or_with_the_return_of_the_quorum() {
        let expired = Some(ConnectionEnd::SessionEnded(Expired));
        for (idle, has_quorum, expected) in
            [(6_000, false, None), (6_001, false, expired), (0, true, Some(ConnectionEnd::ReadOnlyOver))]
        {
            let (mut connections, mut sessions) =
                (Connections::default(), ReadOnly::new(3.into(), FrontendId(0), START));
            let id = connections.insert(connection().peer, Millis::ZERO, START);
            let request =
                Connecting { read_only: Some(true), received: CUT_OFF, ..connecting(SessionId::NONE) };
            let mut settings = FrontendSettings { read_only_mode: true, ..settings() };
            assert!(sessions.open(&mut connections[id], &request, &mut settings, &state()));
            if has_quorum {
                settings.lease.renew(CUT_OFF);
            }
            let ended = sessions.take_expired(&connections, &settings.lease, CUT_OFF + Millis(idle));
            assert_eq!(ended, Vec::from_iter(expected.map(|end| (id, end))));
        }
    }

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
