//! Client connections. Bytes arrive in order and are split at any point. A window limits the data sent to a client that
//! does not read. A reset destroys all or part of the data in flight.

use std::collections::VecDeque;

use ostler_engine::{ConnId, ConnectionEnd};
use ostler_types::SessionId;

use super::DELAY_US;
use crate::Micros;
use crate::world::{Event, World};

/// A unit of transmission on a connection.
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
    in_flight: VecDeque<(Micros, Packet)>,
    bytes: usize,
    is_watched: bool,
    /// Set once no more packets are accepted.
    is_closed: bool,
}

/// The ends of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// From a client to a server.
    Direct,
    /// From a client to the proxy on its machine, which takes the place of the server.
    ToProxy,
    /// From the proxy behind the socket `local` to a server. The proxy takes the place of the client.
    FromProxy { local: usize },
}

/// A client's connection.
#[derive(Debug)]
pub(crate) struct Socket {
    pub(crate) client: usize,
    pub(crate) server: usize,
    pub(crate) route: Route,
    /// Incarnation of the process that accepted the connection.
    pub(crate) incarnation: u64,
    pub(crate) frontend: usize,
    /// The frontend's connection id, while the server holds the connection.
    pub(crate) at_server: Option<u32>,
    /// The last time at which the server read or closed the connection.
    pub(crate) held_at: Micros,
    pub(crate) at_client: bool,
    pub(crate) received: Vec<u8>,
    pub(crate) is_ready: bool,
    /// Set if the server's current process has accepted the connection or is about to.
    is_open: bool,
    /// Set once the client has closed the connection; true for a reset.
    ended: Option<bool>,
    /// The client's machine is gone.
    is_vanished: bool,
    /// The zxid that the server had reached when it died, or 0.
    pub(crate) zxid_at_death: i64,
    /// Set if the server has more to send than the window allows.
    pub(crate) is_choked: bool,
    pub(crate) was_choked: bool,
    pub(crate) was_last_write_blocked: bool,
    /// The connection's session, once the client knows it.
    pub(crate) session: SessionId,
    /// The session timeout in the server's response to the handshake.
    pub(crate) timeout_ms: Option<u32>,
    /// Frontend iterations since the server installed a snapshot, if it did so after this session was established.
    pub(crate) turns_since_install: Option<u32>,
    /// Both directions are blocked until this time.
    pub(crate) blocked_until: Micros,
    /// Set if the connection is to be reset within the next data sent.
    pub(crate) resets_soon: bool,
    /// Set if a reset is to replace the server's next data, so that requests are executed and their responses lost.
    pub(crate) loses_next_answer: bool,
    /// The time at which the server decided to close the connection, and the time since which the ensemble was steady then.
    pub(crate) closing: Option<(Micros, Option<Micros>)>,
    /// Set if the reason for that decision was a later attach.
    pub(crate) is_displaced: bool,
    /// The time at which the first bytes reached the server's machine.
    pub(crate) first_arrival: Option<Micros>,
    /// Set once the server has sent anything.
    pub(crate) is_answered: bool,
    pub(crate) replies: super::replies::Replies,
    to_server: Pipe,
    to_client: Pipe,
}

impl Pipe {
    fn push(&mut self, at: Micros, packet: Packet) -> Option<Micros> {
        if self.is_closed {
            return None;
        }
        let at = self.in_flight.back().map_or(at, |&(last, _)| last.max(at));
        if let Packet::Bytes(bytes) = &packet {
            self.bytes += bytes.len();
        }
        self.is_closed = matches!(packet, Packet::End { .. });
        self.in_flight.push_back((at, packet));
        (!std::mem::replace(&mut self.is_watched, true)).then_some(at)
    }

    fn pop(&mut self) -> Option<Packet> {
        let (_, packet) = self.in_flight.pop_front()?;
        if let Packet::Bytes(bytes) = &packet {
            self.bytes -= bytes.len();
        }
        Some(packet)
    }

    /// Delivers only the first `kept` bytes, then the end of the stream.
    fn cut(&mut self, mut kept: usize, at: Micros) -> Option<Micros> {
        let mut left = VecDeque::new();
        for (at, packet) in std::mem::take(&mut self.in_flight) {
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
        self.in_flight = left;
        let bytes =
            |packet: &(Micros, Packet)| if let Packet::Bytes(bytes) = &packet.1 { bytes.len() } else { 0 };
        self.bytes = self.in_flight.iter().map(bytes).sum();
        self.is_closed = false;
        self.push(at, Packet::End { is_reset: true })
    }
}

impl Socket {
    /// Returns whether the client's close has arrived.
    pub(crate) fn has_ended(&self) -> bool {
        self.ended.is_some()
    }

    /// Returns whether the client has abandoned the connection while the server still holds it.
    pub(crate) fn is_left(&self) -> bool {
        self.at_server.is_some() && !self.at_client
    }
}

impl World {
    /// Returns the client's own socket for a connection that a server holds.
    pub(crate) fn client_side(&self, socket: usize) -> usize {
        if let Route::FromProxy { local } = self.sockets[socket].route { local } else { socket }
    }

    /// Opens a client connection and returns its index.
    pub(crate) fn connect(&mut self, client: usize, server: usize) -> usize {
        let frontend = self.random.below(self.options.frontends as u64) as usize;
        let socket = self.sockets.len();
        self.sockets.push(Socket {
            client,
            server,
            route: Route::Direct,
            incarnation: 0,
            frontend,
            at_server: None,
            held_at: 0,
            at_client: true,
            received: Vec::new(),
            is_ready: false,
            is_open: false,
            ended: None,
            is_vanished: false,
            zxid_at_death: 0,
            is_choked: false,
            was_choked: false,
            was_last_write_blocked: false,
            session: SessionId::NONE,
            turns_since_install: None,
            blocked_until: self.cut_from(client, server),
            resets_soon: false,
            loses_next_answer: false,
            closing: None,
            is_displaced: false,
            first_arrival: None,
            is_answered: false,
            replies: Default::default(),
            timeout_ms: None,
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

    /// Splits data at random points, because TCP has no frame boundaries.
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

    /// Sends bytes from a client.
    pub(crate) fn client_sends(&mut self, socket: usize, bytes: Vec<u8>) {
        for piece in self.pieces(bytes) {
            self.push_to_server(socket, Packet::Bytes(piece));
        }
        if std::mem::take(&mut self.sockets[socket].resets_soon) {
            self.reset(socket);
        }
    }

    /// Returns the number of bytes that a server may send on a connection now.
    pub(crate) fn room(&self, socket: usize) -> usize {
        self.window.saturating_sub(self.sockets[socket].to_client.bytes)
    }

    /// Records that a server has more to send than the window allows.
    pub(crate) fn choke(&mut self, socket: usize) {
        let state = &mut self.sockets[socket];
        state.was_choked = true;
        self.promises.diagnosis.congested(socket, Micros::MAX);
        if !std::mem::replace(&mut state.is_choked, true) {
            self.rare("connections that took no more");
        }
    }

    /// Sends bytes from a server.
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

    /// Closes the server's end after its data has been sent.
    pub(crate) fn server_closes(&mut self, socket: usize) {
        (self.sockets[socket].at_server, self.sockets[socket].is_open) = (None, false);
        self.sockets[socket].held_at = self.now;
        self.push_to_client(socket, Packet::End { is_reset: false });
    }

    /// Closes the client's end.
    pub(crate) fn client_closes(&mut self, socket: usize) {
        self.sockets[socket].at_client = false;
        self.push_to_server(socket, Packet::End { is_reset: false });
    }

    /// Simulates the loss of the client's machine: the connection is not closed.
    pub(crate) fn client_vanishes(&mut self, socket: usize) {
        self.sockets[socket].at_client = false;
        self.sockets[socket].is_vanished = true;
        self.sockets[socket].to_server.is_closed = true;
        self.proxy_vanishes(socket);
    }

    /// Resets the connection within the data in flight, or within the next data.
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
            let Some(&(at, _)) = pipe.in_flight.front() else {
                pipe.is_watched = false;
                return;
            };
            if at.max(blocked) > now {
                return self.at_time(at.max(blocked), Event::ToServer { socket });
            }
            let packet = pipe.pop().expect("the queue is not empty");
            if self.sockets[socket].route == Route::ToProxy {
                match packet {
                    Packet::Open => {}
                    Packet::Bytes(bytes) => self.sockets[socket].received.extend(bytes),
                    Packet::End { is_reset } => self.sockets[socket].ended = Some(is_reset),
                }
                self.run_proxy(socket);
                continue;
            }
            let server = self.sockets[socket].server;
            if matches!(packet, Packet::Open) && self.servers[server].process.is_some() {
                self.sockets[socket].incarnation = self.servers[server].incarnation;
                self.sockets[socket].is_open = true;
            }
            if !self.servers[server].is_powered {
                // The machine is down and does not respond.
                continue;
            }
            let incarnation = self.sockets[socket].incarnation;
            if !self.sockets[socket].is_open || !self.is_current_process(server, incarnation) {
                // No process is listening, or the one that accepted the connection has died.
                self.sockets[socket].to_client.is_closed = false;
                self.push_to_client(socket, Packet::End { is_reset: true });
                continue;
            }
            match packet {
                // Simulated clients write immediately, without waiting for the connection to be accepted.
                Packet::Open => {
                    if self.program_of(self.sockets[socket].client).is_some() {
                        self.push_to_client(socket, Packet::Open);
                    }
                }
                Packet::Bytes(bytes) => {
                    self.sockets[socket].received.extend(bytes);
                    self.sockets[socket].first_arrival.get_or_insert(now);
                    self.promises.diagnosis.arrived(socket, now);
                }
                Packet::End { is_reset } => {
                    self.sockets[socket].ended = Some(is_reset);
                    self.promises.diagnosis.client_closed(
                        socket,
                        !self.sockets[socket].received.is_empty(),
                        now,
                    );
                }
            }
            self.make_ready(socket);
            self.wake_frontend(server, self.sockets[socket].frontend);
        }
    }

    /// Delivers the bytes in flight to the server immediately.
    pub(crate) fn deliver_early(&mut self, socket: usize) {
        let state = &mut self.sockets[socket];
        while state.blocked_until <= self.now
            && matches!(state.to_server.in_flight.front(), Some((_, Packet::Bytes(_))))
            && let Some(Packet::Bytes(bytes)) = state.to_server.pop()
        {
            state.received.extend(bytes);
            state.first_arrival.get_or_insert(self.now);
            self.promises.diagnosis.arrived(socket, self.now);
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

    /// Lets a worker read a socket on which data has arrived.
    pub(crate) fn read_socket(&mut self, number: usize) {
        let (at, deaf_until) = (self.now, self.deaf_until(self.sockets[number].client));
        let address = self.address_of(self.sockets[number].client);
        let Socket { server, frontend, at_server, is_open, .. } = self.sockets[number];
        (self.sockets[number].is_ready, self.sockets[number].held_at) = (false, at);
        let now = self.servers[server].clock.now(at);
        let process = self.servers[server].process.as_mut().expect("the process is running");
        let worker = &mut process.workers[frontend];
        let socket = &mut self.sockets[number];
        let id = match at_server {
            Some(id) => ConnId(id),
            None if is_open && !process.stopping => {
                let id = worker.frontend.open(std::net::SocketAddr::from((address, 4_000)), now);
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
                // The socket stays ready until the frontend resumes reading.
                socket.is_ready = true;
                worker.ready.push(number);
                return;
            }
            let bytes = std::mem::take(&mut socket.received);
            if worker.frontend.wants_read(id) {
                worker.frontend.receive(id, &bytes, now);
                self.promises.expiry.may_live(socket.session, at);
                let is_reading = deaf_until <= at && socket.at_client;
                // A connection outlasts its lease, but its client is not served then.
                let row = self.promises.model.sessions.get(&socket.session);
                let is_served = row.is_some_and(|row| process.lease.holds(row.timeout_ms, now));
                if is_served && is_reading && !worker.frontend.is_closing(id) {
                    self.promises.expiry.heard(socket.session, at);
                }
            }
        }
        if let Some(is_reset) = socket.ended {
            (socket.at_server, socket.is_open) = (None, false);
            worker.sockets.remove(&id.0);
            let end = if is_reset { ConnectionEnd::SocketError } else { ConnectionEnd::PeerClosed };
            let decided = worker.frontend.end_of(id);
            worker.frontend.remove(id, end, now);
            self.observe_output(number, &[], decided);
            self.observe_close(number, None);
        }
    }

    pub(crate) fn arrives_at_client(&mut self, socket: usize) {
        loop {
            let now = self.now;
            let Socket { client, blocked_until, at_client, is_vanished, was_choked, .. } =
                self.sockets[socket];
            if is_vanished {
                // The client's machine is gone, so the window fills up.
                return;
            }
            // A proxy keeps reading while its client does not, until its buffer is full.
            let proxy = Some(self.client_side(socket)).filter(|&local| local != socket && at_client);
            if proxy.is_some_and(|local| self.parks(local, socket)) {
                return;
            }
            let is_deaf = at_client && proxy.is_none();
            let held = if is_deaf { blocked_until.max(self.deaf_until(client)) } else { blocked_until };
            let has_bytes = self.sockets[socket].to_client.bytes > 0;
            let held = if has_bytes { held.max(self.unobserved_until(&self.sockets[socket])) } else { held };
            let pipe = &mut self.sockets[socket].to_client;
            let Some(&(at, _)) = pipe.in_flight.front() else {
                pipe.is_watched = false;
                return;
            };
            if at.max(held) > now {
                return self.at_time(at.max(held), Event::ToClient { socket });
            }
            match pipe.pop().expect("the queue is not empty") {
                Packet::Bytes(bytes) => {
                    // Data that waited at the server for the window may be of any age.
                    self.arrived = if was_choked { 0 } else { at.max(blocked_until) };
                    if let Some(local) = proxy {
                        self.proxy_receives(local, socket, &bytes);
                    } else if at_client {
                        self.client_receives(socket, &bytes);
                    }
                    self.unchoke(socket);
                }
                Packet::End { .. } if at_client => {
                    self.sockets[socket].at_client = false;
                    match proxy {
                        Some(local) => self.proxy_disconnected(local, socket),
                        None => self.client_disconnected(socket),
                    }
                }
                Packet::Open if at_client => self.program_connected(socket),
                Packet::Open | Packet::End { .. } => {}
            }
        }
    }

    /// Lets the server resume sending after the client has read some data.
    fn unchoke(&mut self, socket: usize) {
        if std::mem::take(&mut self.sockets[socket].is_choked) {
            if self.sockets[socket].route == Route::ToProxy {
                return self.run_proxy(socket);
            }
            self.promises.diagnosis.congested(socket, self.now);
            let Socket { server, frontend, incarnation, .. } = self.sockets[socket];
            if self.is_current_process(server, incarnation)
                && let Some(process) = &mut self.servers[server].process
            {
                process.workers[frontend].writable.push(socket);
                self.wake_frontend(server, frontend);
            }
        }
    }

    /// Closes the connections of a dead process or machine.
    pub(crate) fn sockets_of_dead(&mut self, server: usize, loses_power: bool, zxid: i64) {
        for socket in 0..self.sockets.len() {
            let state = &mut self.sockets[socket];
            if state.server == server && state.is_open {
                (state.at_server, state.is_open, state.zxid_at_death) = (None, false, zxid);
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
