//! Support for tests: servers that have only their peer transport, on loopback.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Instant;

use bytes::Bytes;
use ostler_platform::testing::TEST_TIMEOUT;

use crate::*;

/// A server that consists only of the peer transport.
pub struct Server {
    pub peers: Peers,
    pub events: Receiver<PeerEvent>,
    /// Events received while waiting for a different one.
    pub passed: VecDeque<PeerEvent>,
    pub server_id: u8,
}

/// Returns the same status for every server.
pub struct FixedStatus(pub Result<PeerStatus, Refusal>);

impl KnownServers for FixedStatus {
    fn standing(&self, _: &Hello) -> Result<PeerStatus, Refusal> {
        self.0.clone()
    }
}

impl Server {
    pub fn new(server_id: u8) -> Server {
        Server::with(PeerSettings::default(), myself(server_id), PeerStatus::Member)
    }

    pub fn with(settings: PeerSettings, myself: Myself, standing: PeerStatus) -> Server {
        Server::asking(settings, myself, Arc::new(FixedStatus(Ok(standing))))
    }

    pub fn asking(settings: PeerSettings, myself: Myself, membership: Arc<dyn KnownServers>) -> Server {
        Server::at((Ipv4Addr::LOCALHOST, 0).into(), settings, myself, membership)
    }

    pub fn at(
        address: SocketAddr,
        settings: PeerSettings,
        myself: Myself,
        membership: Arc<dyn KnownServers>,
    ) -> Server {
        Server::on(TcpListener::bind(address).unwrap(), settings, myself, membership)
    }

    pub fn on(
        listener: TcpListener,
        settings: PeerSettings,
        myself: Myself,
        membership: Arc<dyn KnownServers>,
    ) -> Server {
        let (sender, events) = std::sync::mpsc::channel();
        let server_id = myself.server_id.get() as u8;
        // The receiver is dropped when the test ends.
        let peers =
            Peers::start(settings, vec![listener], myself, membership, move |event| drop(sender.send(event)))
                .unwrap();
        Server { peers, events, passed: VecDeque::new(), server_id }
    }

    pub fn address(&self) -> SocketAddr {
        self.peers.addresses()[0]
    }

    pub fn target(&self) -> PeerTarget {
        target(self.server_id, self.address())
    }

    pub fn node_id(&self) -> u64 {
        myself(self.server_id).node_id
    }

    /// Waits for an event for which `wanted` returns `Some`, and keeps other events for later.
    pub fn wait<T>(&mut self, what: &str, mut wanted: impl FnMut(&PeerEvent) -> Option<T>) -> T {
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

    /// Returns the next event. Some events repeat, so the timeout counts from `began`.
    pub fn next_event(&self, what: &str, began: Instant) -> PeerEvent {
        let event =
            TEST_TIMEOUT.checked_sub(began.elapsed()).and_then(|left| self.events.recv_timeout(left).ok());
        event.unwrap_or_else(|| {
            panic!("server {} waits for {what}, but there was {:?}", self.server_id, self.passed)
        })
    }

    pub fn wait_up(&mut self, from: u8) -> Hello {
        self.wait("Up", |event| match event {
            PeerEvent::Up { hello, .. } if hello.from.server_id == from.into() => Some(hello.clone()),
            _ => None,
        })
    }

    pub fn wait_down(&mut self, from: u8) {
        self.wait("Down", |event| {
            matches!(event, PeerEvent::Down { server_id, .. } if *server_id == from.into()).then_some(())
        });
    }

    pub fn wait_gone(&mut self, from: u8) {
        self.wait("Gone", |event| {
            matches!(event, PeerEvent::Gone { server_id, .. } if *server_id == from.into()).then_some(())
        });
    }

    pub fn wait_heard(&mut self, from: u8) -> Hello {
        self.wait("Heard", |event| match event {
            PeerEvent::Heard { hello, .. } if hello.from.server_id == from.into() => Some(hello.clone()),
            _ => None,
        })
    }

    /// The next `count` frames of a server.
    pub fn wait_frames(&mut self, from: u8, count: usize) -> Vec<Bytes> {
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

    pub fn send(&self, to: &Server, frame: &'static [u8]) -> Sent {
        self.peers.send(to.node_id(), vec![frame.into()], Delivery::MayDrop)
    }
}

pub fn target(server_id: u8, address: SocketAddr) -> PeerTarget {
    let address = PeerAddress { host: address.ip().to_string(), port: address.port() };
    PeerTarget::new(server_id.into(), vec![address])
}

/// Two servers with links both ways.
pub fn pair() -> (Server, Server) {
    let (mut one, mut two) = (Server::new(1), Server::new(2));
    one.peers.set_targets(vec![two.target()]);
    two.peers.set_targets(vec![one.target()]);
    one.wait_up(2);
    two.wait_up(1);
    (one, two)
}

pub fn myself(server_id: u8) -> Myself {
    Myself {
        cluster_id: Some(0xc1),
        node_id: 0xd0 + u64::from(server_id),
        server_id: server_id.into(),
        incarnation: 0x1000 + u64::from(server_id),
        last_index: 0,
        last_term: 0,
        features: Versions { oldest: 1, newest: 1 },
        members: "server.1=a:2888".to_owned(),
    }
}

/// Returns the Hello of an uninitialized server, whose node id is its server id plus 100.
pub fn hello(server: u8, says: &str) -> Hello {
    Hello {
        from: Myself {
            cluster_id: None,
            node_id: 100 + u64::from(server),
            server_id: server.into(),
            incarnation: 1,
            last_index: 0,
            last_term: 0,
            features: Versions { oldest: 1, newest: 1 },
            members: says.to_owned(),
        },
        versions: crate::PROTOCOL,
        to_server_id: 1.into(),
        purpose: Purpose::Link,
        software: "ostler 0.7.0".to_owned(),
    }
}
