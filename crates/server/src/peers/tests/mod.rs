//! Servers in one process, over real sockets on loopback.

mod faults;
mod links;
mod questions;
mod refusals;
mod secrets;
mod snapshots;
mod tls;

use std::collections::VecDeque;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::Receiver;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::hello::tests::myself;
use super::*;
use crate::test_log::Log;

/// So long that only a test that has failed waits for it.
const FAILED: Duration = Duration::from_secs(60);

/// A server with nothing but its peers.
pub(crate) struct Server {
    pub(crate) peers: Peers,
    events: Receiver<PeerEvent>,
    /// Events that came while another one was waited for.
    passed: VecDeque<PeerEvent>,
    server_id: u8,
}

/// Says the same of everybody.
struct Everybody(Result<Standing, Refusal>);

impl KnownServers for Everybody {
    fn standing(&self, _: &Hello) -> Result<Standing, Refusal> {
        self.0.clone()
    }
}

impl Server {
    fn new(server_id: u8) -> Server {
        Server::with(PeerSettings::default(), myself(server_id), Standing::Member)
    }

    fn with(settings: PeerSettings, myself: Myself, standing: Standing) -> Server {
        Server::asking(settings, myself, Arc::new(Everybody(Ok(standing))))
    }

    fn asking(settings: PeerSettings, myself: Myself, membership: Arc<dyn KnownServers>) -> Server {
        Server::at((Ipv4Addr::LOCALHOST, 0).into(), settings, myself, membership)
    }

    fn at(
        address: SocketAddr,
        settings: PeerSettings,
        myself: Myself,
        membership: Arc<dyn KnownServers>,
    ) -> Server {
        Server::on(TcpListener::bind(address).unwrap(), settings, myself, membership)
    }

    fn on(
        listener: TcpListener,
        settings: PeerSettings,
        myself: Myself,
        membership: Arc<dyn KnownServers>,
    ) -> Server {
        let (sender, events) = std::sync::mpsc::channel();
        let server_id = myself.server_id.get() as u8;
        // Nobody listens when the test is over.
        let peers =
            Peers::start(settings, vec![listener], myself, membership, move |event| drop(sender.send(event)))
                .unwrap();
        Server { peers, events, passed: VecDeque::new(), server_id }
    }

    fn address(&self) -> SocketAddr {
        self.peers.addresses()[0]
    }

    fn target(&self) -> PeerTarget {
        target(self.server_id, self.address())
    }

    pub(crate) fn node_id(&self) -> u64 {
        myself(self.server_id).node_id
    }

    /// Waits for an event that `wanted` makes something of, leaving others for later.
    fn wait<T>(&mut self, what: &str, mut wanted: impl FnMut(&PeerEvent) -> Option<T>) -> T {
        for at in 0..self.passed.len() {
            if let Some(found) = wanted(&self.passed[at]) {
                self.passed.remove(at);
                return found;
            }
        }
        let began = Instant::now();
        loop {
            let event = self.next_event(what, began);
            if let Some(found) = wanted(&event) {
                return found;
            }
            self.passed.push_back(event);
        }
    }

    /// Some events come again and again, so the time counts from when the wait `began`.
    fn next_event(&self, what: &str, began: Instant) -> PeerEvent {
        let event = FAILED.checked_sub(began.elapsed()).and_then(|left| self.events.recv_timeout(left).ok());
        event.unwrap_or_else(|| {
            panic!("server {} waits for {what}, but there was {:?}", self.server_id, self.passed)
        })
    }

    pub(crate) fn wait_up(&mut self, from: u8) -> Hello {
        self.wait("Up", |event| match event {
            PeerEvent::Up { hello, .. } if hello.from.server_id == from.into() => Some(hello.clone()),
            _ => None,
        })
    }

    fn wait_down(&mut self, from: u8) {
        self.wait("Down", |event| {
            matches!(event, PeerEvent::Down { server_id, .. } if *server_id == from.into()).then_some(())
        });
    }

    fn wait_gone(&mut self, from: u8) {
        self.wait("Gone", |event| {
            matches!(event, PeerEvent::Gone { server_id, .. } if *server_id == from.into()).then_some(())
        });
    }

    fn wait_heard(&mut self, from: u8) -> Hello {
        self.wait("Heard", |event| match event {
            PeerEvent::Heard { hello, .. } if hello.from.server_id == from.into() => Some(hello.clone()),
            _ => None,
        })
    }

    /// The next `count` frames of a server.
    pub(crate) fn wait_frames(&mut self, from: u8, count: usize) -> Vec<Bytes> {
        let mut all = Vec::new();
        while all.len() < count {
            all.extend(self.wait("Frames", |event| match event {
                PeerEvent::Frames { server_id, frames, .. } if *server_id == from.into() => {
                    Some(frames.clone())
                }
                _ => None,
            }));
        }
        all
    }

    fn send(&self, to: &Server, frame: &'static [u8]) -> Sent {
        self.peers.send(to.node_id(), vec![frame.into()], Delivery::MayDrop)
    }
}

/// What the tasks of server 1 share, for a test that runs one of them itself, and their events.
pub(super) fn shared() -> (Shared, Receiver<PeerEvent>) {
    let ((sender, events), trust) =
        (std::sync::mpsc::channel(), Trust::new(Secrets::default(), PROTOCOL).unwrap());
    let (everybody, links) = (Arc::new(Everybody(Ok(Standing::Member))), Arc::new(Links::new(1)));
    let on_event = Box::new(move |event| drop(sender.send(event)));
    (Shared::new(PeerSettings::default(), (trust, None), myself(1), everybody, on_event, links), events)
}

/// With the secret that an operator has given to all.
fn with_a_secret() -> PeerSettings {
    let secrets = Secrets { configured: vec![Secret::new(&"s".repeat(32))], directory: None };
    PeerSettings { secrets, ..PeerSettings::default() }
}

/// Waits for a connection that is dialed to a test.
fn accept(listener: &TcpListener) -> TcpStream {
    listener.set_nonblocking(true).unwrap();
    let given_up = Instant::now() + FAILED;
    loop {
        match listener.accept() {
            Ok((stream, _)) => {
                stream.set_nonblocking(false).unwrap();
                stream.set_read_timeout(Some(FAILED)).unwrap();
                return stream;
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                assert!(Instant::now() < given_up, "nobody connects");
                std::thread::yield_now();
            }
            Err(error) => panic!("{error}"),
        }
    }
}

fn target(server_id: u8, address: SocketAddr) -> PeerTarget {
    let address = PeerAddress { host: address.ip().to_string(), port: address.port() };
    PeerTarget { server_id: server_id.into(), addresses: vec![address] }
}

/// Two servers with links both ways.
pub(crate) fn pair() -> (Server, Server) {
    let (mut one, mut two) = (Server::new(1), Server::new(2));
    one.peers.set_targets(vec![two.target()]);
    two.peers.set_targets(vec![one.target()]);
    one.wait_up(2);
    two.wait_up(1);
    (one, two)
}
