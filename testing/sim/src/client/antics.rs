//! Client misbehaviour: going silent, writing on the old connection of a moved session, guessing passwords, and closing
//! a session with requests in flight.

use ostler_types::{SessionId, Xid};
use ostler_wire::{ConnectResponse, Request};

use super::{Link, Mark, connect_request, header_of, next_frame};
use crate::world::World;
use crate::{Micros, Promise, Random};

const SECOND: Micros = 1_000_000;
/// Interval between two attempts to exercise a checker that has not checked anything yet.
const AGAIN_US: Micros = 12 * SECOND;
/// Time for which the client keeps using the old connection of a moved session.
const HAUNTS_US: Micros = 4 * SECOND;

/// The old connection of a session that its client has moved.
#[derive(Debug)]
pub(super) struct Ghost {
    socket: usize,
    session: SessionId,
    /// Number of times the session had been attached.
    attaches: usize,
    mark: Mark,
    input: Vec<u8>,
    next: Micros,
    until: Micros,
    is_over: bool,
}

#[derive(Debug)]
pub(super) struct Antics {
    next: Micros,
    count: u64,
    /// The client is inactive until this time.
    gone_until: Option<Micros>,
    ghost: Option<Ghost>,
    /// A connection on which the client has tried a wrong password.
    probe: Option<(usize, SessionId, Vec<u8>)>,
}

impl Antics {
    pub(super) fn new(random: &mut Random) -> Antics {
        let next = random.between(3 * SECOND, 7 * SECOND);
        Antics { next, count: 0, gone_until: None, ghost: None, probe: None }
    }

    /// Returns whether the client is inactive. It reads nothing meanwhile, and drops its connection when it resumes.
    pub(super) fn is_gone(&self) -> bool {
        self.gone_until.is_some()
    }

    /// Returns whether an old connection is still in use.
    pub(super) fn haunts(&self) -> bool {
        self.ghost.is_some()
    }

    /// Records that the session is established on the new connection.
    pub(super) fn taken_over(&mut self) {
        if let Some(ghost) = &mut self.ghost {
            ghost.is_over = true;
        }
    }
}

impl World {
    /// Lets the client misbehave. If it goes silent, returns the time at which it resumes.
    pub(super) fn antics(&mut self, client: usize) -> Option<Micros> {
        let now = self.now;
        if let Some(until) = self.clients[client].antics.gone_until {
            if until > now {
                return Some(until);
            }
            self.clients[client].antics.gone_until = None;
            if let Link::Up { socket } | Link::Asking { socket, .. } = self.clients[client].link {
                self.hang_up(client, socket);
            }
        }
        self.haunt(client);
        let Link::Up { socket } = self.clients[client].link else { return None };
        if self.clients[client].is_read_only || self.clients[client].idler.is_some() {
            return None;
        }
        if self.is_calm {
            return self.drill(client, socket);
        }
        if self.clients[client].antics.next > now {
            return None;
        }
        let pause = self.random.between(3 * SECOND, 6 * SECOND);
        let timeout = self.clients[client].timeout_us();
        let antics = &mut self.clients[client].antics;
        antics.next = now + pause;
        antics.count += 1;
        // The first client goes silent often enough for a session to expire in every run.
        let which = if client == 0 && antics.count % 2 == 1 { 0 } else { (client as u64 + antics.count) % 4 };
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
                self.leave_ghost(client, socket);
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
        } else if self.wants_drill(Promise::Expiry) && timeout <= 4 * SECOND {
            self.drilled.insert(Promise::Expiry, now);
            // Long enough even if the leader is newly elected.
            return Some(self.vanish_for(client, timeout * 5 / 2));
        } else if self.wants_drill(Promise::Moved) && self.leave_ghost(client, socket) {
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

    /// Returns whether a checker has not checked anything, and no client has tried to exercise it within [`AGAIN_US`].
    pub(crate) fn wants_drill(&self, promise: Promise) -> bool {
        let was_tried = self.drilled.get(&promise).is_some_and(|&at| self.now < at + AGAIN_US);
        !was_tried && self.promises.count(promise) == Some(0)
    }

    /// Silences the client. Returns the time at which it resumes.
    fn vanish_for(&mut self, client: usize, length: Micros) -> Micros {
        self.note(format_args!("c{client} is silent for {} ms", length / 1_000));
        let until = self.now + length;
        self.clients[client].antics.gone_until = Some(until);
        until
    }

    /// Moves the session to a new connection and keeps writing on the old one. Returns whether that was possible.
    fn leave_ghost(&mut self, client: usize, socket: usize) -> bool {
        let Some(session) = self.clients[client].session() else { return false };
        if self.clients[client].antics.ghost.is_some() {
            return false;
        }
        self.note(format_args!("c{client} takes its session elsewhere and stays"));
        let attaches = self.promises.chronicle.sessions.get(&session).map_or(0, |row| row.attached.len());
        let state = &mut self.clients[client];
        let (mark, input) = (state.mark, std::mem::take(&mut state.input));
        let until = self.now + HAUNTS_US;
        state.antics.ghost =
            Some(Ghost { socket, session, attaches, mark, input, next: 0, until, is_over: false });
        self.connection_lost(client);
        self.clients[client].link = Link::Down { retry: self.now };
        self.haunt(client);
        true
    }

    /// Writes on the old connection.
    fn haunt(&mut self, client: usize) {
        let now = self.now;
        let Some(ghost) = &mut self.clients[client].antics.ghost else { return };
        if now >= ghost.until {
            let socket = ghost.socket;
            self.clients[client].antics.ghost = None;
            return self.client_closes(socket);
        }
        if now < ghost.next {
            return;
        }
        ghost.next = now + 15_000;
        ghost.mark.number += 1;
        let (mark, socket) = (ghost.mark, ghost.socket);
        if ghost.is_over {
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
        if self.clients[client].antics.probe.is_some() {
            return;
        }
        let server = self.random.below(self.servers.len() as u64) as usize;
        let socket = self.connect(client, server);
        let mut password = session.password;
        password[self.random.below(16) as usize] ^= 1;
        let (last_zxid, timeout_ms) = (self.clients[client].last_zxid, self.clients[client].timeout_ms);
        let bytes = connect_request(session.id, &password, last_zxid, timeout_ms, false);
        self.client_sends(socket, bytes);
        self.clients[client].antics.probe = Some((socket, session.id, Vec::new()));
    }

    /// Handles data on a connection other than the current one.
    pub(super) fn other_receives(&mut self, client: usize, socket: usize, bytes: &[u8]) {
        if let Some((_, session, mut input)) =
            self.clients[client].antics.probe.take_if(|(probe, ..)| *probe == socket)
        {
            input.extend_from_slice(bytes);
            let Some(payload) = next_frame(&mut input) else {
                self.clients[client].antics.probe = Some((socket, session, input));
                return;
            };
            let is_given = ConnectResponse::decode(&payload).is_ok_and(|answer| !answer.is_expired());
            let result = self.promises.secrets.answered(session, is_given);
            self.check(result);
            return self.client_closes(socket);
        }
        let chronicle = &self.promises.chronicle;
        let Some(ghost) = &mut self.clients[client].antics.ghost else { return };
        if ghost.socket != socket {
            return;
        }
        ghost.input.extend_from_slice(bytes);
        let mut result = Ok(());
        while let Some(payload) = next_frame(&mut ghost.input) {
            let Some((header, _)) = header_of(&payload) else { break };
            let row = chronicle.sessions.get(&ghost.session);
            let received = self.promises.moved.received(client, header.zxid.0, ghost.attaches, row);
            result = result.and(received);
        }
        self.check(result);
    }

    /// Handles the close of a connection other than the current one.
    pub(super) fn other_disconnected(&mut self, client: usize, socket: usize) {
        let antics = &mut self.clients[client].antics;
        if let Some(ghost) = antics.ghost.take_if(|ghost| ghost.socket == socket) {
            let row = self.promises.chronicle.sessions.get(&ghost.session);
            self.promises.moved.closed(ghost.attaches, row);
        }
        antics.probe.take_if(|(probe, ..)| *probe == socket);
    }
}
