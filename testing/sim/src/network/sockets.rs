//! Clients' connections. Bytes arrive in order and are cut anywhere. A window limits the data sent to a client that
//! does not read. A reset destroys the data under way, or a part of it.

use std::collections::VecDeque;

use ostler_engine::{ConnId, ConnectionEnd};
use ostler_types::SessionId;

use super::DELAY_US;
use crate::Micros;
use crate::world::{Event, World};

/// What travels on a connection.
#[derive(Debug)]
enum Packet {
    Open,
    Bytes(Vec<u8>),
    /// The other end has closed, or the connection is broken.
    End {
        is_reset: bool,
    },
}

/// One direction of a connection.
#[derive(Debug, Default)]
pub(crate) struct Pipe {
    under_way: VecDeque<(Micros, Packet)>,
    bytes: usize,
    is_watched: bool,
    /// Nothing is taken in any more.
    is_closed: bool,
}

/// A client's connection.
#[derive(Debug)]
pub(crate) struct Socket {
    pub(crate) client: usize,
    pub(crate) server: usize,
    /// Of the process that accepted it.
    pub(crate) life: u64,
    pub(crate) frontend: usize,
    /// The frontend's number for it, while the server has it.
    pub(crate) at_server: Option<u32>,
    pub(crate) at_client: bool,
    pub(crate) received: Vec<u8>,
    pub(crate) is_ready: bool,
    /// The process that lives on its server has it, accepted or about to be.
    is_open: bool,
    /// The other end has closed it, or it is reset.
    ended: Option<bool>,
    /// The client's machine is gone.
    is_vanished: bool,
    /// The server has more to send and no room.
    pub(crate) is_choked: bool,
    pub(crate) was_choked: bool,
    /// The session it serves, once the client knows.
    pub(crate) session: SessionId,
    /// Its server has installed a snapshot since the session was opened here, and has had so many turns since then.
    pub(crate) turns_since_install: Option<u32>,
    /// Nothing gets through before, either way.
    pub(crate) blocked_until: Micros,
    /// The connection is reset within the next data that is sent.
    resets_soon: bool,
    /// The connection is reset instead of the server's next data, so requests are carried out and their answers lost.
    pub(crate) loses_next_answer: bool,
    to_server: Pipe,
    to_client: Pipe,
}

impl Pipe {
    fn push(&mut self, at: Micros, packet: Packet) -> Option<Micros> {
        if self.is_closed {
            return None;
        }
        let at = self.under_way.back().map_or(at, |&(last, _)| last.max(at));
        if let Packet::Bytes(bytes) = &packet {
            self.bytes += bytes.len();
        }
        self.is_closed = matches!(packet, Packet::End { .. });
        self.under_way.push_back((at, packet));
        (!std::mem::replace(&mut self.is_watched, true)).then_some(at)
    }

    fn pop(&mut self) -> Option<Packet> {
        let (_, packet) = self.under_way.pop_front()?;
        if let Packet::Bytes(bytes) = &packet {
            self.bytes -= bytes.len();
        }
        Some(packet)
    }

    /// Only the first `kept` bytes arrive, then the end.
    fn cut(&mut self, mut kept: usize, at: Micros) -> Option<Micros> {
        let mut left = VecDeque::new();
        for (at, packet) in std::mem::take(&mut self.under_way) {
            match packet {
                Packet::Open => left.push_back((at, Packet::Open)),
                Packet::Bytes(mut bytes) if kept > 0 => {
                    bytes.truncate(kept);
                    kept -= bytes.len();
                    left.push_back((at, Packet::Bytes(bytes)));
                }
                Packet::Bytes(_) | Packet::End { .. } => {}
            }
        }
        self.under_way = left;
        let bytes =
            |packet: &(Micros, Packet)| if let Packet::Bytes(bytes) = &packet.1 { bytes.len() } else { 0 };
        self.bytes = self.under_way.iter().map(bytes).sum();
        self.is_closed = false;
        self.push(at, Packet::End { is_reset: true })
    }
}

impl Socket {
    /// Whether its client has gone, and its server still holds it.
    pub(crate) fn is_left(&self) -> bool {
        self.at_server.is_some() && !self.at_client
    }
}

impl World {
    /// A client opens a connection. Returns its number.
    pub(crate) fn connect(&mut self, client: usize, server: usize) -> usize {
        let frontend = self.random.below(self.options.frontends as u64) as usize;
        let socket = self.sockets.len();
        self.sockets.push(Socket {
            client,
            server,
            life: 0,
            frontend,
            at_server: None,
            at_client: true,
            received: Vec::new(),
            is_ready: false,
            is_open: false,
            ended: None,
            is_vanished: false,
            is_choked: false,
            was_choked: false,
            session: SessionId::NONE,
            turns_since_install: None,
            blocked_until: self.cut_from(client, server),
            resets_soon: false,
            loses_next_answer: false,
            to_server: Pipe::default(),
            to_client: Pipe::default(),
        });
        self.push_to_server(socket, Packet::Open);
        socket
    }

    fn push_to_server(&mut self, socket: usize, packet: Packet) {
        let at = self.now + self.random.between(DELAY_US.0, DELAY_US.1);
        if let Some(at) = self.sockets[socket].to_server.push(at, packet) {
            self.at_time(at, Event::ToServer { socket });
        }
    }

    fn push_to_client(&mut self, socket: usize, packet: Packet) {
        let at = self.now + self.random.between(DELAY_US.0, DELAY_US.1);
        if let Some(at) = self.sockets[socket].to_client.push(at, packet) {
            self.at_time(at, Event::ToClient { socket });
        }
    }

    /// Cuts data into pieces at random, because TCP knows no frames.
    fn pieces(&mut self, bytes: Vec<u8>) -> Vec<Vec<u8>> {
        if bytes.len() < 2 || !self.random.chance(self.split_percent) {
            return vec![bytes];
        }
        let mut rest = bytes;
        let mut pieces = Vec::new();
        while rest.len() > 1 && pieces.len() < 3 {
            let at = self.random.between(1, rest.len() as u64 - 1) as usize;
            let tail = rest.split_off(at);
            pieces.push(std::mem::replace(&mut rest, tail));
        }
        pieces.push(rest);
        pieces
    }

    /// Bytes leave a client.
    pub(crate) fn client_sends(&mut self, socket: usize, bytes: Vec<u8>) {
        for piece in self.pieces(bytes) {
            self.push_to_server(socket, Packet::Bytes(piece));
        }
        if std::mem::take(&mut self.sockets[socket].resets_soon) {
            self.reset(socket);
        }
    }

    /// How many bytes a server may send on a connection now.
    pub(crate) fn room(&self, socket: usize) -> usize {
        self.window.saturating_sub(self.sockets[socket].to_client.bytes)
    }

    /// A server has more to send than there is room for.
    pub(crate) fn choke(&mut self, socket: usize) {
        let state = &mut self.sockets[socket];
        state.was_choked = true;
        if !std::mem::replace(&mut state.is_choked, true) {
            self.rare("connections that took no more");
        }
    }

    /// Bytes leave a server.
    pub(crate) fn server_sends(&mut self, socket: usize, bytes: Vec<u8>) {
        if std::mem::take(&mut self.sockets[socket].loses_next_answer) {
            return self.reset(socket);
        }
        for piece in self.pieces(bytes) {
            self.push_to_client(socket, Packet::Bytes(piece));
        }
        if std::mem::take(&mut self.sockets[socket].resets_soon) {
            self.reset(socket);
        }
    }

    /// The server closes a connection after its data has been sent.
    pub(crate) fn server_closes(&mut self, socket: usize) {
        (self.sockets[socket].at_server, self.sockets[socket].is_open) = (None, false);
        self.push_to_client(socket, Packet::End { is_reset: false });
    }

    /// The client gives a connection up.
    pub(crate) fn client_closes(&mut self, socket: usize) {
        self.sockets[socket].at_client = false;
        self.push_to_server(socket, Packet::End { is_reset: false });
    }

    /// The client's machine is gone: nobody closes anything.
    pub(crate) fn client_vanishes(&mut self, socket: usize) {
        self.sockets[socket].at_client = false;
        self.sockets[socket].is_vanished = true;
        self.sockets[socket].to_server.is_closed = true;
    }

    /// The connection is reset within the data under way, or within the next data.
    pub(crate) fn reset_soon(&mut self, socket: usize) {
        if self.sockets[socket].to_server.bytes + self.sockets[socket].to_client.bytes > 0 {
            self.reset(socket);
        } else {
            self.sockets[socket].resets_soon = true;
        }
    }

    pub(crate) fn reset(&mut self, socket: usize) {
        let at = self.now + self.random.between(DELAY_US.0, DELAY_US.1);
        let kept = self.random.below(self.sockets[socket].to_server.bytes as u64 + 1) as usize;
        if let Some(at) = self.sockets[socket].to_server.cut(kept, at) {
            self.at_time(at, Event::ToServer { socket });
        }
        let kept = self.random.below(self.sockets[socket].to_client.bytes as u64 + 1) as usize;
        if let Some(at) = self.sockets[socket].to_client.cut(kept, at) {
            self.at_time(at, Event::ToClient { socket });
        }
    }

    pub(crate) fn arrives_at_server(&mut self, socket: usize) {
        loop {
            let (now, blocked) = (self.now, self.sockets[socket].blocked_until);
            let pipe = &mut self.sockets[socket].to_server;
            let Some(&(at, _)) = pipe.under_way.front() else {
                pipe.is_watched = false;
                return;
            };
            if at.max(blocked) > now {
                return self.at_time(at.max(blocked), Event::ToServer { socket });
            }
            let packet = pipe.pop().expect("there is a first one");
            let server = self.sockets[socket].server;
            if matches!(packet, Packet::Open) && self.servers[server].process.is_some() {
                self.sockets[socket].life = self.servers[server].life;
                self.sockets[socket].is_open = true;
            }
            if !self.servers[server].is_powered {
                // Nobody says anything.
                continue;
            }
            let life = self.sockets[socket].life;
            if !self.sockets[socket].is_open || !self.lives(server, life) {
                // Nobody listens there, or the process that did is gone.
                self.sockets[socket].to_client.is_closed = false;
                self.push_to_client(socket, Packet::End { is_reset: true });
                continue;
            }
            match packet {
                // Stock clients write at once, as if they had been told.
                Packet::Open => {
                    if self.program_of(self.sockets[socket].client).is_some() {
                        self.push_to_client(socket, Packet::Open);
                    }
                }
                Packet::Bytes(bytes) => self.sockets[socket].received.extend(bytes),
                Packet::End { is_reset } => self.sockets[socket].ended = Some(is_reset),
            }
            self.make_ready(socket);
            self.wake_frontend(server, self.sockets[socket].frontend);
        }
    }

    /// Delivers the bytes that are on their way to the server now, ahead of their time.
    pub(crate) fn deliver_early(&mut self, socket: usize) {
        let state = &mut self.sockets[socket];
        while state.blocked_until <= self.now
            && matches!(state.to_server.under_way.front(), Some((_, Packet::Bytes(_))))
            && let Some(Packet::Bytes(bytes)) = state.to_server.pop()
        {
            state.received.extend(bytes);
        }
        if !state.received.is_empty() {
            self.make_ready(socket);
        }
    }

    pub(crate) fn make_ready(&mut self, socket: usize) {
        let Socket { server, frontend, is_ready, .. } = self.sockets[socket];
        if !is_ready && let Some(process) = &mut self.servers[server].process {
            self.sockets[socket].is_ready = true;
            process.workers[frontend].ready.push(socket);
        }
    }

    /// A worker reads a socket on which data has arrived.
    pub(crate) fn read_socket(&mut self, number: usize) {
        let (at, deaf_until) = (self.now, self.deaf_until(self.sockets[number].client));
        let Socket { server, frontend, at_server, is_open, .. } = self.sockets[number];
        self.sockets[number].is_ready = false;
        let now = self.servers[server].clock.now(at);
        let process = self.servers[server].process.as_mut().expect("it lives");
        let worker = &mut process.workers[frontend];
        let socket = &mut self.sockets[number];
        let id = match at_server {
            Some(id) => ConnId(id),
            None if is_open && !process.stopping => {
                let id = worker.frontend.open(std::net::SocketAddr::from(([127, 0, 1, 1], 4_000)), now);
                worker.sockets.insert(id.0, number);
                socket.at_server = Some(id.0);
                id
            }
            None => return,
        };
        // A reset destroys unread data.
        if socket.ended == Some(true) {
            socket.received.clear();
        }
        if !socket.received.is_empty() {
            if !worker.frontend.wants_read(id) && socket.ended.is_none() {
                // It stays noted until the frontend asks for it.
                socket.is_ready = true;
                worker.ready.push(number);
                return;
            }
            let bytes = std::mem::take(&mut socket.received);
            if worker.frontend.wants_read(id) {
                worker.frontend.receive(id, &bytes, now);
                self.promises.expiry.may_live(socket.session, at);
                let is_reading = deaf_until <= at && socket.at_client;
                if socket.session != SessionId::NONE && is_reading && !worker.frontend.is_closing(id) {
                    self.promises.expiry.heard(socket.session, at);
                }
            }
        }
        if let Some(is_reset) = socket.ended {
            (socket.at_server, socket.is_open) = (None, false);
            worker.sockets.remove(&id.0);
            let end = if is_reset { ConnectionEnd::SocketError } else { ConnectionEnd::PeerClosed };
            worker.frontend.remove(id, end, now);
        }
    }

    pub(crate) fn arrives_at_client(&mut self, socket: usize) {
        loop {
            let now = self.now;
            let Socket { client, blocked_until, at_client, is_vanished, was_choked, .. } =
                self.sockets[socket];
            if is_vanished {
                // Its machine is gone: the way to it fills up.
                return;
            }
            let held = if at_client { blocked_until.max(self.deaf_until(client)) } else { blocked_until };
            let pipe = &mut self.sockets[socket].to_client;
            let Some(&(at, _)) = pipe.under_way.front() else {
                pipe.is_watched = false;
                return;
            };
            if at.max(held) > now {
                return self.at_time(at.max(held), Event::ToClient { socket });
            }
            match pipe.pop().expect("there is a first one") {
                Packet::Bytes(bytes) => {
                    // What waited at the server for room may be of any age.
                    self.arrived = if was_choked { 0 } else { at.max(blocked_until) };
                    if at_client {
                        self.client_receives(socket, &bytes);
                    }
                    self.unchoke(socket);
                }
                Packet::End { .. } if at_client => {
                    self.sockets[socket].at_client = false;
                    self.client_disconnected(socket);
                }
                Packet::Open if at_client => self.program_connected(socket),
                Packet::Open | Packet::End { .. } => {}
            }
        }
    }

    /// The client has taken something: a server that waits for room goes on.
    fn unchoke(&mut self, socket: usize) {
        if std::mem::take(&mut self.sockets[socket].is_choked) {
            let Socket { server, frontend, life, .. } = self.sockets[socket];
            if self.lives(server, life)
                && let Some(process) = &mut self.servers[server].process
            {
                process.workers[frontend].writable.push(socket);
                self.wake_frontend(server, frontend);
            }
        }
    }

    /// A process is gone, and its machine too or not.
    pub(crate) fn sockets_of_dead(&mut self, server: usize, loses_power: bool) {
        for socket in 0..self.sockets.len() {
            let state = &mut self.sockets[socket];
            if state.server == server && state.is_open {
                (state.at_server, state.is_open) = (None, false);
                state.received = Vec::new();
                (state.is_ready, state.is_choked) = (false, false);
                if loses_power {
                    state.to_client.is_closed = true;
                } else {
                    self.server_closes(socket);
                }
            }
        }
    }
}
