//! The connection table of a frontend.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::ops::{Index, IndexMut};

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use ostler_types::SessionId;
use ostler_types::time::{Millis, MonoTime};
use slab::Slab;

use super::Connection;
use crate::{ConnId, ConnToken};

/// The connections of a frontend, by id and by session.
///
/// # Invariants
///
/// * Ids are reused, serial numbers are not. A [`ConnToken`] therefore never matches a later connection.
/// * Every entry of `sessions` refers to a connection in the table that has that session.
#[derive(Default)]
pub(in crate::frontend) struct Connections {
    table: Slab<Connection>,
    last_serial: u64,
    /// The connection that serves each replicated session.
    sessions: HashMap<SessionId, ConnId, FixedState>,
    /// Deadlines for the first frame, oldest first. An entry stays until its deadline, even if the frame has arrived.
    handshake_deadlines: VecDeque<(MonoTime, ConnToken)>,
}

impl Connections {
    /// Adds a connection that must send its first frame within `timeout_ms`.
    pub(in crate::frontend) fn insert(
        &mut self,
        peer: SocketAddr,
        timeout_ms: Millis,
        now: MonoTime,
    ) -> ConnId {
        self.last_serial += 1;
        let token = ConnToken { id: ConnId(self.table.vacant_key() as u32), serial: self.last_serial };
        self.table.insert(Connection::new(token, peer, now));
        self.handshake_deadlines.push_back((now + timeout_ms, token));
        token.id
    }

    /// Removes a connection, and its session entry unless a newer connection has taken that over.
    pub(in crate::frontend) fn remove(&mut self, id: ConnId) -> Connection {
        let connection = self.table.remove(id.0 as usize);
        if self.of_session(connection.session.id()) == Some(id) {
            self.sessions.remove(&connection.session.id());
        }
        connection
    }

    pub(in crate::frontend) fn len(&self) -> usize {
        self.table.len()
    }

    /// Number of connections that serve a replicated session.
    pub(in crate::frontend) fn sessions(&self) -> usize {
        self.sessions.len()
    }

    pub(in crate::frontend) fn get(&self, id: ConnId) -> Option<&Connection> {
        self.table.get(id.0 as usize)
    }

    pub(in crate::frontend) fn get_mut(&mut self, id: ConnId) -> Option<&mut Connection> {
        self.table.get_mut(id.0 as usize)
    }

    /// Returns the connection of `token`, unless it has been removed.
    pub(in crate::frontend) fn by_token(&self, token: ConnToken) -> Option<&Connection> {
        self.get(token.id).filter(|connection| connection.token == token)
    }

    pub(in crate::frontend) fn by_token_mut(&mut self, token: ConnToken) -> Option<&mut Connection> {
        self.get_mut(token.id).filter(|connection| connection.token == token)
    }

    /// Whether the connection is still in the table. It may be closing.
    pub(in crate::frontend) fn is_current(&self, token: ConnToken) -> bool {
        self.by_token(token).is_some()
    }

    /// Whether the connection is still in the table and is not closing.
    pub(in crate::frontend) fn is_open(&self, token: ConnToken) -> bool {
        self.by_token(token).is_some_and(|connection| connection.end.is_none())
    }

    pub(in crate::frontend) fn iter(&self) -> impl Iterator<Item = &Connection> {
        self.table.iter().map(|(_, connection)| connection)
    }

    pub(in crate::frontend) fn ids_where(&self, is_wanted: impl Fn(&Connection) -> bool) -> Vec<ConnId> {
        self.iter().filter(|it| is_wanted(it)).map(|it| it.token.id).collect()
    }

    /// Includes ids that are not in use.
    pub(in crate::frontend) fn possible_ids_from(&self, first: ConnId) -> impl Iterator<Item = ConnId> {
        (first.0..self.table.capacity() as u32).map(ConnId)
    }

    pub(in crate::frontend) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Connection> {
        self.table.iter_mut().map(|(_, connection)| connection)
    }

    /// Returns the connection that serves a replicated session.
    pub(in crate::frontend) fn of_session(&self, session: SessionId) -> Option<ConnId> {
        self.sessions.get(&session).copied()
    }

    /// Routes the replies for a connection's session to that connection.
    pub(in crate::frontend) fn bind_session(&mut self, id: ConnId) {
        debug_assert!(self[id].session.is_attached(), "only replicated sessions are bound");
        self.sessions.insert(self[id].session.id(), id);
    }

    /// Stops routing replies for a session. Returns the connection that served it.
    pub(in crate::frontend) fn unbind_session(&mut self, session: SessionId) -> Option<ConnId> {
        self.sessions.remove(&session)
    }

    pub(in crate::frontend) fn unbind_all_sessions(&mut self) {
        self.sessions.clear();
    }

    pub(in crate::frontend) fn next_handshake_deadline(&self) -> Option<MonoTime> {
        self.handshake_deadlines.front().map(|&(deadline, _)| deadline)
    }

    /// Returns the next connection that has not sent its first frame in time. A status request extends its deadline by `timeout_ms`.
    #[inline]
    pub(in crate::frontend) fn pop_handshake_timeout(
        &mut self,
        timeout_ms: Millis,
        now: MonoTime,
    ) -> Option<ConnId> {
        while let Some((_, token)) = self.handshake_deadlines.pop_front_if(|(deadline, _)| *deadline <= now) {
            let Some(connection) = self.by_token_mut(token).filter(|c| c.session.is_fresh()) else {
                continue;
            };
            if !connection.proxy.take_status_request() {
                return Some(token.id);
            }
            self.handshake_deadlines.push_back((now + timeout_ms, token));
        }
        None
    }

    /// Asserts the invariants. Takes time linear in the number of sessions.
    pub(in crate::frontend) fn check_invariants(&self) {
        for (&session, &id) in &self.sessions {
            debug_assert_eq!(self.get(id).map(|connection| connection.session.id()), Some(session));
        }
    }

    #[cfg(any(test, feature = "simulation"))]
    pub(in crate::frontend) fn leak_check(&self, now: MonoTime) -> [(&'static str, usize); 2] {
        let Connections { table: _, last_serial: _, sessions, handshake_deadlines } = self;
        let overdue = handshake_deadlines.iter().filter(|(deadline, _)| *deadline < now);
        [
            (
                "sessions without their connection",
                sessions.values().filter(|&&id| self.get(id).is_none()).count(),
            ),
            ("overdue handshake deadlines", overdue.count()),
        ]
    }
}

impl Index<ConnId> for Connections {
    type Output = Connection;

    #[inline]
    fn index(&self, id: ConnId) -> &Connection {
        &self.table[id.0 as usize]
    }
}

impl IndexMut<ConnId> for Connections {
    #[inline]
    fn index_mut(&mut self, id: ConnId) -> &mut Connection {
        &mut self.table[id.0 as usize]
    }
}
