//! `ostler proxy` on the machines of simulated clients. Each connection has an unmodified [`Relay`]; this module stands in for the
//! proxy's sockets, timers and choice of servers.

mod faults;
mod justification;

use std::ops::Range;

use ostler_proxy::machine::{CloseReason, Event as RelayEvent, Relay, RelayOptions};
use ostler_types::time::MonoTime;
use ostler_wire::proxy::{MoveReason, Welcome};
use ostler_wire::{frame, inquiry};

use crate::Micros;
use crate::faults::Trigger;
use crate::network::Route;
use crate::world::{Event, World};

/// Longest interval between two iterations of a proxy.
const POLL_US: Micros = 100_000;
/// Longest time until the connection of an abandoned proxy fails.
const ABANDONED_US: Micros = 1_000_000;
/// Times within which a proxy notices that a server does not respond. With the last, only the relay's own timeouts apply.
const DETECTION_US: [Micros; 4] = [300_000, 1_000_000, 1_000_000, Micros::MAX];

/// One client connection of a proxy. The index of the client's socket identifies it.
pub(crate) struct Proxy {
    relay: Relay,
    client: usize,
    /// Which of its client's two proxies has the connection, as behind a load balancer.
    is_second: bool,
    opened: Micros,
    is_closed: bool,
    /// Number of the current timer event, and its time.
    turn: (u64, Micros),
    upstream: Option<Upstream>,
    /// The second connection of a voluntary move.
    candidate: Option<Upstream>,
    /// The server to try next, and the number of those tried since the session was last served.
    next_server: usize,
    tried: usize,
    detection_us: Micros,
    /// The time since which each server has not responded.
    silent_since: Vec<Option<Micros>>,
    /// The generation of the newest connection that a server has accepted.
    generation: Option<usize>,
    /// When the relay last read from its client.
    client_heard: Micros,
    next_fault: Micros,
    moving: Option<justification::Move>,
    /// Number of server connections that have ended without the relay's decision.
    losses: usize,
    /// Whether a direct client would have noticed the end of one since the session was last served.
    has_lost_connection: bool,
    /// The period in which the polls suggest a partition.
    cut_off: Range<Micros>,
}

/// A proxy's connection to a server.
struct Upstream {
    socket: usize,
    /// The start of the server's input, until its ConnectResponse is complete.
    handshake: Option<Vec<u8>>,
    /// Set while input waits for the relay to read again.
    is_parked: bool,
    /// If set, the server's data is lost, and the connection is reset at this time.
    fails_at: Option<Micros>,
}

impl Proxy {
    fn is_candidate(&self, socket: usize) -> bool {
        self.candidate.as_ref().is_some_and(|candidate| candidate.socket == socket)
    }
}

impl World {
    /// Opens a connection for a stock client: to `server`, or to a proxy that tries this server first.
    pub(crate) fn client_connects(&mut self, client: usize, server: usize) -> usize {
        // One client in four stays direct, so that both kinds share servers and znodes.
        let has_role = self.clients.get(client).is_some_and(|client| client.has_role());
        if !self.options.is_proxied || has_role || (self.options.seed / 2 + client as u64) % 4 == 3 {
            return self.connect(client, server);
        }
        if let Some(client) = self.clients.get_mut(client) {
            client.table().is_proxied = true;
        }
        let local = self.connect(client, server);
        (self.sockets[local].route, self.sockets[local].blocked_until) = (Route::ToProxy, 0);
        let proxy = Proxy {
            // The checkers compare `/zookeeper/config` with the model.
            relay: Relay::new(RelayOptions { hides_servers: false }, self.proxy_clock()),
            client,
            is_second: self.random.chance(50),
            opened: self.now,
            is_closed: false,
            turn: (0, Micros::MAX),
            upstream: None,
            candidate: None,
            next_server: server,
            tried: 0,
            detection_us: self.random.pick(&DETECTION_US),
            silent_since: vec![None; self.servers.len()],
            generation: None,
            client_heard: self.now,
            next_fault: self.next_proxy_fault(),
            moving: None,
            losses: 0,
            has_lost_connection: false,
            cut_off: 0..0,
        };
        self.proxies.insert(local, proxy);
        local
    }

    fn proxy_clock(&self) -> MonoTime {
        MonoTime(self.now / 1_000)
    }

    fn proxy(&mut self, local: usize) -> &mut Proxy {
        self.proxies.get_mut(&local).expect("the socket leads to a proxy")
    }

    /// Returns the connection on which a server receives the requests of a client's socket.
    pub(crate) fn server_side(&self, socket: usize) -> Option<usize> {
        match self.proxies.get(&socket) {
            Some(proxy) => proxy.upstream.as_ref().map(|upstream| upstream.socket),
            None => Some(socket),
        }
    }

    /// Returns the number of attaches that the session had when the proxy of this socket last attached it.
    pub(crate) fn proxied_generation(&self, local: usize) -> Option<usize> {
        self.proxies.get(&local)?.generation
    }

    /// Returns whether the proxy of this socket is between two servers.
    pub(crate) fn is_moving(&self, local: usize) -> bool {
        self.proxies.get(&local).is_some_and(|proxy| proxy.moving.is_some() || proxy.candidate.is_some())
    }

    /// Ends the proxy of this socket together with its machine.
    pub(crate) fn proxy_vanishes(&mut self, local: usize) {
        let Some(proxy) = self.proxies.get_mut(&local) else { return };
        proxy.is_closed = true;
        for upstream in [proxy.upstream.take(), proxy.candidate.take()].into_iter().flatten() {
            self.client_vanishes(upstream.socket);
        }
    }

    /// Returns whether a proxy leaves a server's data in the socket for now.
    pub(crate) fn parks(&mut self, local: usize, socket: usize) -> bool {
        let Proxy { relay, upstream: Some(upstream), .. } = self.proxy(local) else { return false };
        upstream.is_parked |= upstream.socket == socket && !relay.reads_server();
        upstream.socket == socket && !relay.reads_server()
    }

    pub(crate) fn proxy_receives(&mut self, local: usize, socket: usize, bytes: &[u8]) {
        let now = self.proxy_clock();
        let proxy = self.proxy(local);
        let is_candidate = proxy.is_candidate(socket);
        let receiver = if is_candidate { &mut proxy.candidate } else { &mut proxy.upstream };
        let Some(upstream) = receiver.as_mut().filter(|it| it.fails_at.is_none()) else { return };
        if let Some(handshake) = &mut upstream.handshake {
            handshake.extend_from_slice(bytes);
            let response = handshake.strip_prefix(inquiry::CONFIRMED).unwrap_or(handshake);
            if let frame::Scan::Frame(payload) = frame::scan(response, usize::MAX) {
                let generation = Welcome::find(&response[payload]).map(|it| it.generation.0 as usize);
                (proxy.generation, upstream.handshake) = (generation.or(proxy.generation), None);
            }
        }
        let was_attaching = proxy.relay.is_candidate_attaching();
        if is_candidate {
            proxy.relay.candidate_sent(bytes, now);
        } else {
            proxy.relay.server_sent(bytes, now);
        }
        let is_attaching = proxy.relay.is_candidate_attaching();
        if let Some(session) = proxy.relay.server().and(proxy.relay.session())
            && (!is_candidate || !proxy.relay.has_candidate() && was_attaching)
        {
            self.sockets[socket].session = session;
        }
        if is_attaching && !was_attaching {
            self.begin_attach(local, socket);
        }
        self.sockets[local].was_choked |= self.sockets[socket].was_choked;
        self.run_proxy(local);
    }

    pub(crate) fn proxy_disconnected(&mut self, local: usize, socket: usize) {
        let now = self.proxy_clock();
        let proxy = self.proxy(local);
        if proxy.is_candidate(socket) {
            proxy.relay.candidate_closed(now);
        } else {
            (proxy.losses, proxy.has_lost_connection) = (proxy.losses + 1, true);
            proxy.moving.iter_mut().for_each(justification::Move::interrupt);
            proxy.relay.server_closed(now);
        }
        self.run_proxy(local);
    }

    pub(crate) fn proxy_turn(&mut self, local: usize, number: u64) {
        let proxy = self.proxy(local);
        if proxy.turn.0 == number && !proxy.is_closed {
            proxy.turn.1 = Micros::MAX;
            self.inject_proxy_fault(local);
            self.monitor_servers(local);
            self.run_proxy(local);
        }
    }

    /// Stands in for the status connections, which show a proxy the servers that do not respond.
    fn monitor_servers(&mut self, local: usize) {
        let (at, now, client) = (self.now, self.proxy_clock(), self.proxies[&local].client);
        for server in 0..self.servers.len() {
            let machine = &self.servers[server];
            let is_silent =
                !machine.is_powered || machine.paused_until.max(self.cut_from(client, server)) > at;
            let since = &mut self.proxy(local).silent_since[server];
            *since = is_silent.then(|| since.unwrap_or(at));
        }
        let is_silent = |upstream: &Upstream| self.is_suspected(local, self.sockets[upstream.socket].server);
        let proxy = &self.proxies[&local];
        if proxy.candidate.as_ref().is_some_and(is_silent) {
            self.proxy(local).relay.candidate_closed(now);
        } else if proxy.upstream.as_ref().is_some_and(is_silent) {
            self.proxy(local).relay.leave_server(MoveReason::ServerSilent, now);
        }
    }

    fn is_suspected(&self, local: usize, server: usize) -> bool {
        let proxy = &self.proxies[&local];
        proxy.silent_since[server].is_some_and(|since| self.now - since >= proxy.detection_us)
    }

    /// Performs the duties of a relay's caller, until it has none.
    pub(crate) fn run_proxy(&mut self, local: usize) {
        if self.proxies[&local].is_closed {
            return;
        }
        let (at, now) = (self.now, self.proxy_clock());
        let for_client = self.proxies[&local].relay.to_client().len();
        self.read_client(local);
        self.proxy(local).relay.tick(now);
        let result = self
            .promises
            .proxy_silence
            .without_server(for_client, self.proxies[&local].relay.to_client().len());
        self.check(result);
        if self.proxy(local).relay.take_promotion() {
            self.leave_upstream(local);
            let proxy = self.proxy(local);
            proxy.upstream = proxy.candidate.take();
        }
        self.report_relay_events(local);
        self.replace_upstream(local);
        self.replace_candidate(local);
        if self.proxies[&local].cut_off.contains(&at) {
            self.proxy(local).relay.cut_off(now);
        }
        self.write_proxy_output(local);
        self.track_move(local);

        let proxy = self.proxies.get_mut(&local).expect("the socket leads to a proxy");
        if let Some(reason) = proxy.relay.close_reason() {
            return self.close_proxy(local, reason);
        }
        let has_input = proxy.relay.reads_client() && !self.sockets[local].received.is_empty();
        let deadline = if has_input { at } else { proxy.relay.deadline().0.saturating_mul(1_000) };
        let fails_at = proxy.upstream.as_ref().and_then(|upstream| upstream.fails_at);
        let next = deadline.min(at + POLL_US).min(fails_at.unwrap_or(Micros::MAX)).max(at + 20);
        if next < proxy.turn.1 {
            proxy.turn = (proxy.turn.0 + 1, next);
            let number = proxy.turn.0;
            self.at_time(next, Event::ProxyTurn { local, number });
        }
    }

    fn read_client(&mut self, local: usize) {
        let (at, now) = (self.now, self.proxy_clock());
        let (socket, proxy) =
            (&mut self.sockets[local], self.proxies.get_mut(&local).expect("it has a proxy"));
        if proxy.relay.reads_client() && !socket.received.is_empty() {
            proxy.relay.client_sent(&std::mem::take(&mut socket.received), now);
            proxy.client_heard = at;
        } else if !socket.received.is_empty() {
            proxy.relay.client_has_input();
        }
        if socket.has_ended() {
            proxy.relay.client_closed(now);
        }
    }

    fn report_relay_events(&mut self, local: usize) {
        let client = self.proxies[&local].client;
        while let Some(event) = self.proxy(local).relay.next_event() {
            let proxy = self.proxy(local);
            (proxy.tried, proxy.moving, proxy.has_lost_connection) = (0, None, false);
            let is_second = proxy.is_second;
            match event {
                RelayEvent::Established { session, .. } => {
                    let others = self.proxies.iter_mut().filter(|(other, _)| **other < local);
                    for (_, older) in others.filter(|(_, it)| it.relay.session() == Some(session)) {
                        if older.is_second == is_second {
                            // A proxy closes a session's older connections, as a server does.
                            older.relay.close(CloseReason::Superseded);
                        } else if let Some(upstream) = &mut older.upstream {
                            // The other proxy does not learn why its connection ends, and tries to move the session.
                            upstream.fails_at.get_or_insert(self.now + self.random.below(ABANDONED_US));
                        }
                    }
                }
                RelayEvent::Moved { from, to, reason, pause, reads, writes } => {
                    self.note(format_args!(
                        "the proxy of c{client} has moved from s{from} to s{to} in {} ms: {}, {reads} reads and {writes} writes replayed",
                        pause.get(),
                        reason.name()
                    ));
                    self.promises.proxy_moves.moved(reason, reads, writes);
                }
            }
        }
    }

    fn leave_upstream(&mut self, local: usize) {
        let proxy = self.proxy(local);
        let client = proxy.client;
        if let Some(Upstream { socket, is_parked, .. }) = proxy.upstream.take() {
            self.note(format_args!("the proxy of c{client} leaves s{}", self.sockets[socket].server + 1));
            let is_lost = self.sockets[socket].closing.is_some() && !self.sockets[socket].is_displaced;
            self.proxy(local).has_lost_connection |= is_lost;
            self.begin_move(local, self.sockets[socket].server);
            self.close_upstream(socket, is_parked);
        }
    }

    fn replace_upstream(&mut self, local: usize) {
        let (now, servers) = (self.proxy_clock(), self.servers.len());
        if !self.proxies[&local].relay.has_server() {
            self.leave_upstream(local);
        }
        while self.proxies[&local].relay.wants_server(now) {
            let proxy = self.proxy(local);
            if proxy.tried == servers {
                proxy.tried = 0;
                return proxy.relay.no_server(now);
            }
            let server = proxy.next_server;
            (proxy.next_server, proxy.tried) = ((server + 1) % servers, proxy.tried + 1);
            if !self.is_suspected(local, server) {
                self.open_upstream(local, server);
            }
        }
    }

    fn replace_candidate(&mut self, local: usize) {
        let (now, servers) = (self.proxy_clock(), self.servers.len());
        let proxy = self.proxy(local);
        if let Some(Upstream { socket, .. }) = proxy.candidate.take_if(|_| !proxy.relay.has_candidate()) {
            self.client_closes(socket);
        }
        if self.proxies[&local].relay.wants_candidate().is_none() {
            return;
        }
        let first = self.proxies[&local].next_server;
        let mut rotation = (first..first + servers).map(|server| server % servers);
        let Some(server) = rotation.find(|&server| !self.is_suspected(local, server)) else {
            return self.proxy(local).relay.candidate_closed(now);
        };
        let candidate = self.connect_upstream(local, server);
        let (socket, proxy) = (candidate.socket, self.proxy(local));
        (proxy.candidate, proxy.next_server) = (Some(candidate), (server + 1) % servers);
        proxy.relay.candidate_connecting(now);
        if proxy.relay.is_candidate_attaching() {
            self.begin_attach(local, socket);
        }
    }

    fn connect_upstream(&mut self, local: usize, server: usize) -> Upstream {
        let client = self.proxies[&local].client;
        self.note(format_args!("the proxy of c{client} tries s{}", server + 1));
        let socket = self.connect(client, server);
        self.sockets[socket].route = Route::FromProxy { local };
        Upstream { socket, handshake: Some(Vec::new()), is_parked: false, fails_at: None }
    }

    fn open_upstream(&mut self, local: usize, server: usize) {
        let (now, upstream) = (self.proxy_clock(), self.connect_upstream(local, server));
        let (socket, proxy) = (upstream.socket, self.proxy(local));
        proxy.upstream = Some(upstream);
        proxy.relay.connecting(Some(0), now);
        if proxy.relay.session().is_some() {
            self.begin_attach(local, socket);
        }
    }

    fn begin_attach(&mut self, local: usize, socket: usize) {
        let server = self.sockets[socket].server;
        self.check_attach(local);
        self.trigger(server, Trigger::Return);
        self.record_step(Some(server), "a proxy moves a session");
        self.may_interrupt_move(socket);
    }

    fn close_upstream(&mut self, socket: usize, is_parked: bool) {
        self.client_closes(socket);
        if is_parked {
            self.at(0, Event::ToClient { socket });
        }
    }

    fn write_proxy_output(&mut self, local: usize) {
        let (now, room) = (self.proxy_clock(), self.room(local));
        let relay = &mut self.proxy(local).relay;
        // A closing proxy leaves its remaining output to the kernel.
        let fits =
            relay.to_client().len().min(if relay.close_reason().is_some() { usize::MAX } else { room });
        let bytes = relay.to_client()[..fits].to_vec();
        relay.wrote_to_client(fits, now);
        let is_choked = !relay.to_client().is_empty();
        self.sockets[local].is_choked = is_choked;
        self.sockets[local].was_choked |= is_choked;
        if fits > 0 {
            self.server_sends(local, bytes);
        }
        if let Proxy { relay, candidate: Some(candidate), .. } = self.proxy(local)
            && !relay.to_candidate().is_empty()
        {
            let (socket, bytes) = (candidate.socket, relay.to_candidate().to_vec());
            relay.wrote_to_candidate(bytes.len());
            self.client_sends(socket, bytes);
        }
        let Proxy { relay, upstream: Some(upstream), .. } = self.proxy(local) else { return };
        let socket = upstream.socket;
        if upstream.is_parked && relay.reads_server() {
            upstream.is_parked = false;
            self.at(0, Event::ToClient { socket });
        }
        while let relay = &mut self.proxy(local).relay
            && !relay.to_server().is_empty()
        {
            let bytes = relay.to_server().to_vec();
            relay.wrote_to_server(bytes.len(), now);
            self.client_sends(socket, bytes);
            self.check_sign_of_life(local);
        }
    }

    fn close_proxy(&mut self, local: usize, reason: CloseReason) {
        let client = self.proxies[&local].client;
        self.note(format_args!("the proxy of c{client} closes: {}", reason.name()));
        let facts = self.circumstances(local);
        let result = self.promises.proxy_moves.closed(client, reason, &facts);
        self.check(result);
        let proxy = self.proxy(local);
        (proxy.is_closed, proxy.moving) = (true, None);
        for Upstream { socket, is_parked, .. } in
            [proxy.upstream.take(), proxy.candidate.take()].into_iter().flatten()
        {
            self.close_upstream(socket, is_parked);
        }
        self.server_closes(local);
    }
}
