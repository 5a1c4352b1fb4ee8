//! A proxy with one client and two servers, which advance one step at a time.

use std::collections::VecDeque;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use mio::{Poll, Waker};
use ostler_platform::address::ListenAddress;
use ostler_tls::rustls::{ClientConfig, RootCertStore};
use ostler_types::ServerId;
use ostler_types::time::{Millis, MonoTime};
use ostler_wire::proxy::{MoveReason, Status};

use super::ensemble::{self, Connection, Ensemble};
use super::{payloads, script};
use crate::Settings;
use crate::machine::{Name, RelayOptions, ServerKey};
use crate::metrics::Metrics;
use crate::net::client::Client;
use crate::net::event_loop::{EventLoop, Source};
use crate::net::lookup::Lookups;
use crate::net::reload::parcel::{self, Outgoing, Parcel};
use crate::net::socket::Socket;

/// Servers and the client get at most this many bytes through in one step, so that reloads also meet partial frames.
const PIECE: usize = 100;
/// Far more steps than any case needs.
const MAX_STEPS: usize = 1_000;

pub(super) enum Action {
    Send(Vec<u8>),
    /// Waits until the client has this many frames.
    Await(usize),
    Rebalance,
}

pub(super) struct World {
    /// Describes the case in failures.
    pub(super) case: String,
    pub(super) steps: usize,
    proxy: EventLoop,
    has_tls: bool,
    metrics: Arc<Metrics>,
    pub(super) now: MonoTime,
    script: VecDeque<Action>,
    received: Vec<u8>,
    _client: TcpStream,
    listeners: [TcpListener; 2],
    ensemble: Ensemble,
    /// For each of the ensemble's connections: the server, and the proxy's address. The stream keeps that from being reused.
    accepted: Vec<((usize, SocketAddr), TcpStream)>,
}

impl World {
    /// The session will move for `reason`. Without one, its servers do not support moves.
    pub(super) fn new(reason: Option<MoveReason>, has_tls: bool) -> World {
        let [port, listeners @ ..] = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let (metrics, mut now) = (Arc::new(Metrics::new()), MonoTime(1_000_000));
        let mut proxy = event_loop(&listeners, has_tls, &metrics);
        let (clients, cx) = proxy.parts();
        for listener in &listeners {
            cx.servers.resolved(&name(listener), &[listener.local_addr().unwrap()]);
        }
        // Sessions are rebalanced only to a server that has served for a while.
        for _ in 0..2 {
            now += Millis(10_000);
            for (key, _) in cx.servers.tick(now) {
                let (server, mut status) =
                    (server_id(position(&listeners, cx.servers.get(key).unwrap().address)), Vec::new());
                Status {
                    ensemble: ensemble::ID,
                    server,
                    is_serving: true,
                    has_history: true,
                    sessions: 0,
                    members: Vec::new(),
                }
                .encode(&mut status);
                assert!(cx.servers.monitor_received(key, &status, now));
            }
        }
        let client = TcpStream::connect(port.local_addr().unwrap()).unwrap();
        let (stream, peer) = port.accept().unwrap();
        let socket =
            Socket::accepted(mio::net::TcpStream::from_std(stream), &cx.registry, Source::Client(0).token());
        clients.insert(Client::new(0, (socket.unwrap(), peer), cx, now));
        World {
            case: format!("{reason:?}, TLS {has_tls}"),
            steps: 0,
            proxy,
            has_tls,
            metrics,
            now,
            script: script(reason).into(),
            received: Vec::new(),
            _client: client,
            listeners,
            ensemble: Ensemble::new(reason),
            accepted: Vec::new(),
        }
    }

    pub(super) fn client(&mut self) -> &mut Client {
        &mut self.proxy.parts().0[0]
    }

    pub(super) fn moves(&self, reason: MoveReason) -> u64 {
        self.metrics.moves.with_label_values(&[reason.name()]).get()
    }

    /// Replaces the event loop with a new one that has only the parcel.
    pub(super) fn reload(&mut self) {
        let ((sender, receiver), mut descriptors) = (UnixStream::pair().unwrap(), Outgoing::default());
        let state = self.proxy.save(&mut descriptors);
        Parcel::new(&state, descriptors).unwrap().send(&sender).unwrap();
        self.proxy = event_loop(&self.listeners, self.has_tls, &self.metrics);
        let (state, mut descriptors) = parcel::receive(&receiver).unwrap();
        self.proxy.restore(state, &mut descriptors, self.now).unwrap();
    }

    /// Runs the remaining steps, and returns all that the client has received.
    pub(super) fn finish(&mut self) -> Vec<u8> {
        while self.step() {}
        let (clients, cx) = self.proxy.parts();
        let (client, counted) =
            (&clients[0], cx.servers.iter().map(|(_, server)| server.clients).sum::<usize>());
        assert!(
            client.socket.is_some() && client.server.is_some() && client.session.is_some(),
            "{}",
            self.case
        );
        assert_eq!(counted, 1 + client.candidate.iter().count(), "{}: connections to servers", self.case);
        self.received.clone()
    }

    /// Does the first thing that is possible. Time passes only if nothing else is. Returns `false` at the end.
    pub(super) fn step(&mut self) -> bool {
        if !(self.act() || self.connect() || self.write() || self.serve() || self.read()) {
            if self.script.is_empty() {
                return false;
            }
            let now = self.client().relay.deadline();
            assert!(now < MonoTime::MAX, "{}: the client waits forever", self.case);
            self.now = now;
            self.client().relay.tick(now);
        }
        let (clients, cx) = self.proxy.parts();
        let client = &mut clients[0];
        client.promote_candidate(cx);
        if !client.relay.has_server() {
            client.disconnect(cx);
        }
        if !client.relay.has_candidate() {
            client.close_candidate(cx);
        }
        client.report(cx, self.now);
        self.steps += 1;
        assert_eq!(client.relay.close_reason(), None, "{}", self.case);
        assert!(self.steps < MAX_STEPS, "{}: no end", self.case);
        true
    }

    fn act(&mut self) -> bool {
        let relay = &mut self.proxy.parts().0[0].relay;
        match self.script.front_mut() {
            None => return false,
            Some(Action::Await(count)) if payloads(&self.received).len() < *count => return false,
            Some(Action::Await(_)) => {}
            Some(Action::Rebalance) => relay.rebalance(),
            Some(Action::Send(bytes)) => {
                relay.client_sent(&take_piece(bytes), self.now);
                if !bytes.is_empty() {
                    return true;
                }
            }
        }
        self.script.pop_front();
        true
    }

    fn connect(&mut self) -> bool {
        let (clients, cx) = self.proxy.parts();
        let client = &mut clients[0];
        let opened = if client.relay.wants_server(self.now) {
            client.update_server(cx, self.now);
            &client.server
        } else if client.relay.wants_candidate().is_some() {
            client.update_candidate(cx, self.now);
            &client.candidate
        } else {
            return false;
        };
        if let Some((key, _)) = opened {
            let server = position(&self.listeners, cx.servers.get(*key).unwrap().address);
            let (stream, peer) = self.listeners[server].accept().unwrap();
            self.accepted.push(((server, peer), stream));
            self.ensemble.connections.push(Connection::default());
        }
        true
    }

    /// Returns the indexes of the connections that the proxy holds as its server and its candidate.
    fn held(&mut self) -> [Option<usize>; 2] {
        let (clients, cx) = self.proxy.parts();
        let index = |(key, socket): &(ServerKey, Socket)| {
            let server = position(&self.listeners, cx.servers.get(*key).unwrap().address);
            let ends = (server, socket.local_address().unwrap());
            self.accepted.iter().position(|(accepted, _)| *accepted == ends).unwrap()
        };
        [&clients[0].server, &clients[0].candidate].map(|held| held.as_ref().map(index))
    }

    fn write(&mut self) -> bool {
        let [server, candidate] = self.held();
        let relay = &mut self.proxy.parts().0[0].relay;
        if let Some(index) = server.filter(|_| !relay.to_server().is_empty()) {
            self.ensemble.connections[index].input.extend(relay.to_server());
            relay.wrote_to_server(relay.to_server().len(), self.now);
        } else if let Some(index) = candidate.filter(|_| !relay.to_candidate().is_empty()) {
            self.ensemble.connections[index].input.extend(relay.to_candidate());
            relay.wrote_to_candidate(relay.to_candidate().len());
        } else if !relay.to_client().is_empty() {
            let count = relay.to_client().len().min(PIECE);
            self.received.extend(&relay.to_client()[..count]);
            relay.wrote_to_client(count, self.now);
        } else {
            return false;
        }
        true
    }

    /// Prefers newer connections, so that the input of one that the proxy has abandoned arrives late.
    fn serve(&mut self) -> bool {
        let mut newest_first = self.accepted.iter().enumerate().rev();
        newest_first.any(|(index, &((server, _), _))| self.ensemble.serve(index, server_id(server)))
    }

    fn read(&mut self) -> bool {
        let [server, candidate] = self.held();
        let (relay, connections) = (&mut self.proxy.parts().0[0].relay, &mut self.ensemble.connections);
        if let Some(index) = candidate.filter(|&index| !connections[index].output.is_empty()) {
            relay.candidate_sent(&take_piece(&mut connections[index].output), self.now);
        } else if let Some(index) = server.filter(|&index| !connections[index].output.is_empty()) {
            relay.server_sent(&take_piece(&mut connections[index].output), self.now);
        } else if server.is_some_and(|index| connections[index].is_closed) {
            relay.server_closed(self.now);
        } else {
            return false;
        }
        true
    }
}

fn take_piece(bytes: &mut Vec<u8>) -> Vec<u8> {
    bytes.drain(..bytes.len().min(PIECE)).collect()
}

fn name(listener: &TcpListener) -> Name {
    Name { host: "127.0.0.1".to_owned(), port: listener.local_addr().unwrap().port() }
}

fn position(listeners: &[TcpListener], address: SocketAddr) -> usize {
    listeners.iter().position(|listener| listener.local_addr().unwrap() == address).unwrap()
}

fn server_id(position: usize) -> ServerId {
    ServerId::from(position as u8 + 1)
}

fn event_loop(listeners: &[TcpListener], has_tls: bool, metrics: &Arc<Metrics>) -> EventLoop {
    let settings = Settings {
        listen: ListenAddress::parse("127.0.0.1:0").unwrap(),
        servers: listeners.iter().map(name).collect(),
        follows_members: false,
        zone: None,
        rebalances: true,
        tls: None,
        http: None,
        max_memory: 64 << 20,
        close_on_exit: Vec::new(),
        relay: RelayOptions::default(),
    };
    let tls = has_tls.then(|| {
        let builder = ClientConfig::builder_with_provider(ostler_tls::cryptography().into());
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        Arc::new(builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth())
    });
    let poll = Poll::new().unwrap();
    let waker = Arc::new(Waker::new(poll.registry(), Source::Waker.token()).unwrap());
    let lookups = Lookups::new(waker, None, Vec::new()).unwrap();
    EventLoop::new(settings, (poll, Vec::new()), (lookups, None), tls, metrics.clone()).unwrap()
}
