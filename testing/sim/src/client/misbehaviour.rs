//! Client misbehaviour: going silent, writing on the old connection of a moved session, guessing passwords, and closing
//! a session with requests in flight.

use ostler_types::{SessionId, Xid};
use ostler_wire::{ConnectResponse, Request};

use super::{Link, RequestTag, connect_request, header_of, next_frame};
use crate::world::World;
use crate::{Micros, Promise, Random};

const SECOND: Micros = 1_000_000;
/// Interval between two attempts to exercise a checker that has not checked anything yet.
const DRILL_INTERVAL_US: Micros = 12 * SECOND;
/// Time for which the client keeps using the old connection of a moved session.
const OLD_CONNECTION_US: Micros = 4 * SECOND;

/// The old connection of a session that its client has moved.
#[derive(Debug)]
pub(super) struct OldConnection {
    socket: usize,
    session: SessionId,
    /// Number of times the session had been attached.
    attaches: usize,
    mark: RequestTag,
    input: Vec<u8>,
    next: Micros,
    until: Micros,
    is_over: bool,
}

#[derive(Debug)]
pub(super) struct Misbehaviour {
    next: Micros,
    count: u64,
    /// The client is inactive until this time.
    gone_until: Option<Micros>,
    old_connection: Option<OldConnection>,
    /// A connection on which the client has tried a wrong password.
    probe: Option<(usize, SessionId, Vec<u8>)>,
}

impl Misbehaviour {
    pub(super) fn new(random: &mut Random) -> Misbehaviour {
        let next = random.between(3 * SECOND, 7 * SECOND);
        Misbehaviour { next, count: 0, gone_until: None, old_connection: None, probe: None }
    }

    /// Returns whether the client is inactive. It reads nothing meanwhile, and drops its connection when it resumes.
    pub(super) fn is_gone(&self) -> bool {
        self.gone_until.is_some()
    }

    /// Returns whether an old connection is still in use.
    pub(super) fn has_old_connection(&self) -> bool {
        self.old_connection.is_some()
    }

    /// Records that the session is established on the new connection.
    pub(super) fn taken_over(&mut self) {
        if let Some(old_connection) = &mut self.old_connection {
            old_connection.is_over = true;
        }
    }
}

impl World {
    /// Lets the client misbehave. If it goes silent, returns the time at which it resumes.
    pub(super) fn misbehaviour(&mut self, client: usize) -> Option<Micros> {
        let now = self.now;
        if let Some(until) = self.clients[client].misbehaviour.gone_until {
            if until > now {
                return Some(until);
            }
            self.clients[client].misbehaviour.gone_until = None;
            if let Link::Up { socket } | Link::Asking { socket, .. } = self.clients[client].link {
                self.hang_up(client, socket);
            }
        }
        self.write_on_old_connection(client);
        let Link::Up { socket } = self.clients[client].link else { return None };
        if self.clients[client].is_read_only || self.clients[client].idler.is_some() {
            return None;
        }
        if self.is_calm {
            return if self.clients[client].has_role() { None } else { self.drill(client, socket) };
        }
        if self.clients[client].misbehaviour.next > now {
            return None;
        }
        let pause = self.random.between(3 * SECOND, 6 * SECOND);
        let timeout = self.clients[client].timeout_us();
        let misbehaviour = &mut self.clients[client].misbehaviour;
        misbehaviour.next = now + pause;
        misbehaviour.count += 1;
        // The first client goes silent often enough for a session to expire in every run.
        let which = if client == 0 && misbehaviour.count % 2 == 1 {
            0
        } else {
            (client as u64 + misbehaviour.count) % 4
        };
        match which {
            0 if timeout <= 6 * SECOND => {
                // Some clients resume right at their session timeout.
                let percent = if self.random.chance(30) { (88, 102) } else { (120, 190) };
                let length = timeout * self.random.between(percent.0, percent.1) / 100;
                return Some(self.vanish_for(client, length));
            }
            1 | 3 if self.clients[client].is_clickhouse() && self.random.chance(50) => {
                self.start_again(client, socket);
            }
            1 => {
                self.move_and_keep_connection(client, socket);
            }
            2 => self.probe(client),
            3 => self.close_session(client),
            _ => {}
        }
        None
    }

    /// After the faults have ended, exercises the checkers that have not checked anything yet.
    fn drill(&mut self, client: usize, socket: usize) -> Option<Micros> {
        let timeout = self.clients[client].timeout_us();
        let now = self.now;
        if self.is_quiet || self.clients[client].is_closing() {
        } else if (self.wants_drill(Promise::Expiry) || self.wants_drill(Promise::Timeout))
            && timeout <= 4 * SECOND
        {
            self.drilled.extend([(Promise::Expiry, now), (Promise::Timeout, now)]);
            // Long enough even if the leader is newly elected.
            return Some(self.vanish_for(client, timeout * 5 / 2));
        } else if self.wants_drill(Promise::Moved) && self.move_and_keep_connection(client, socket) {
            // Repeated until a session has moved to a new connection. The old connection may close before that.
        } else if self.wants_drill(Promise::Secrets) {
            // Repeated until a guess gets a response. The server may still be starting.
            self.probe(client);
        } else if self.wants_drill(Promise::Ended) {
            self.drilled.insert(Promise::Ended, now);
            self.close_session(client);
        } else if self.wants_drill(Promise::Cleaner) && self.clients[client].pending.is_empty() {
            self.drilled.insert(Promise::Cleaner, now);
            self.write_short_lived(client);
        } else if self.wants_drill(Promise::Ephemerals) || self.wants_drill(Promise::Sequential) {
            self.drilled.extend([(Promise::Ephemerals, now), (Promise::Sequential, now)]);
            // Faults may have lost every request that creates the parent znode.
            self.clients[client].work.begin_again();
        }
        None
    }

    /// Returns whether a checker has not checked anything, and no client has tried to exercise it within [`DRILL_INTERVAL_US`].
    pub(crate) fn wants_drill(&self, promise: Promise) -> bool {
        let was_tried = self.drilled.get(&promise).is_some_and(|&at| self.now < at + DRILL_INTERVAL_US);
        !was_tried && self.promises.count(promise) == Some(0)
    }

    /// Silences the client. Returns the time at which it resumes.
    fn vanish_for(&mut self, client: usize, length: Micros) -> Micros {
        self.note(format_args!("c{client} is silent for {} ms", length / 1_000));
        let until = self.now + length;
        self.clients[client].misbehaviour.gone_until = Some(until);
        until
    }

    /// Moves the session to a new connection and keeps writing on the old one. Returns whether that was possible.
    fn move_and_keep_connection(&mut self, client: usize, socket: usize) -> bool {
        let Some(session) = self.clients[client].session() else { return false };
        if self.clients[client].misbehaviour.old_connection.is_some() {
            return false;
        }
        self.note(format_args!("c{client} takes its session elsewhere and stays"));
        let modelled = self.promises.model.sessions.get(&session).map_or(0, |row| row.attached.len());
        // The model reads whole entries, so it lacks this connection's own attach while the server applies the rest of that entry.
        let process = self.servers[self.sockets[socket].server].process.as_ref();
        let applied = process.and_then(|it| Some(it.state.read().session(session)?.generation.0 as usize));
        let attaches = modelled.max(applied.unwrap_or(0));
        let state = &mut self.clients[client];
        let (mark, input) = (state.mark, std::mem::take(&mut state.input));
        let until = self.now + OLD_CONNECTION_US;
        state.misbehaviour.old_connection =
            Some(OldConnection { socket, session, attaches, mark, input, next: 0, until, is_over: false });
        self.connection_lost(client);
        self.clients[client].link = Link::Down { retry: self.now };
        self.write_on_old_connection(client);
        true
    }

    /// Writes on the old connection.
    fn write_on_old_connection(&mut self, client: usize) {
        let now = self.now;
        let Some(old_connection) = &mut self.clients[client].misbehaviour.old_connection else { return };
        if now >= old_connection.until {
            let socket = old_connection.socket;
            self.clients[client].misbehaviour.old_connection = None;
            return self.client_closes(socket);
        }
        if now < old_connection.next {
            return;
        }
        old_connection.next = now + 15_000;
        old_connection.mark.number += 1;
        let (mark, socket) = (old_connection.mark, old_connection.socket);
        if old_connection.is_over {
            self.promises.moved.sent_too_late(mark);
        }
        let text = mark.text();
        let set = Request::SetData { path: "/r0".into(), data: Some(text.as_bytes()), version: -1 };
        let mut bytes = Vec::new();
        // Report the maximum number of unanswered writes, so that the servers drop no recorded outcome.
        set.encode(Xid::telling(mark.number as i32, Xid::MOST_UNANSWERED), &mut bytes);
        self.client_sends(socket, bytes);
    }

    /// Tries to resume the client's session with a wrong password.
    fn probe(&mut self, client: usize) {
        let Some(session) = self.clients[client].session else { return };
        if self.clients[client].misbehaviour.probe.is_some() {
            return;
        }
        let server = self.random.below(self.servers.len() as u64) as usize;
        let socket = self.client_connects(client, server);
        let mut password = session.password;
        password[self.random.below(16) as usize] ^= 1;
        let (last_zxid, timeout_ms) = (self.clients[client].last_zxid, self.clients[client].timeout_ms);
        let bytes = connect_request(session.id, &password, last_zxid, timeout_ms, false);
        self.client_sends(socket, bytes);
        self.clients[client].misbehaviour.probe = Some((socket, session.id, Vec::new()));
    }

    /// Handles data on a connection other than the current one.
    pub(super) fn other_receives(&mut self, client: usize, socket: usize, bytes: &[u8]) {
        if let Some((_, session, mut input)) =
            self.clients[client].misbehaviour.probe.take_if(|(probe, ..)| *probe == socket)
        {
            input.extend_from_slice(bytes);
            let Some(payload) = next_frame(&mut input) else {
                self.clients[client].misbehaviour.probe = Some((socket, session, input));
                return;
            };
            let is_given = ConnectResponse::decode(&payload).is_ok_and(|answer| !answer.is_expired());
            let result = self.promises.secrets.answered(session, is_given);
            self.check(result);
            return self.client_closes(socket);
        }
        let (model, generation) = (&self.promises.model, self.proxied_generation(socket));
        let Some(old_connection) = &mut self.clients[client].misbehaviour.old_connection else { return };
        if old_connection.socket != socket {
            return;
        }
        // Until the client has the session on its new connection, the proxy of the old one may move it too.
        old_connection.attaches = generation.unwrap_or(old_connection.attaches);
        old_connection.input.extend_from_slice(bytes);
        let mut result = Ok(());
        while let Some(payload) = next_frame(&mut old_connection.input) {
            let Some((header, _)) = header_of(&payload) else { break };
            let row = model.sessions.get(&old_connection.session);
            let received = self.promises.moved.received(client, header.zxid.0, old_connection.attaches, row);
            result = result.and(received);
        }
        self.check(result);
    }

    /// Handles the close of a connection other than the current one.
    pub(super) fn other_disconnected(&mut self, client: usize, socket: usize) {
        let misbehaviour = &mut self.clients[client].misbehaviour;
        if let Some(old_connection) =
            misbehaviour.old_connection.take_if(|old_connection| old_connection.socket == socket)
        {
            let row = self.promises.model.sessions.get(&old_connection.session);
            self.promises.moved.closed(old_connection.attaches, row);
        }
        misbehaviour.probe.take_if(|(probe, ..)| *probe == socket);
    }
}
