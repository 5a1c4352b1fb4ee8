//! Names of clients, looked up by their addresses: `ssl.allowReverseDnsLookup`.
//!
//! A certificate may name a host and not its address. The name server may take seconds to tell them apart, so this has threads of its
//! own, which the other handshakes do not wait for.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use ostler_engine::Millis;
use ostler_platform::clock;
use parking_lot::Mutex;

use super::handshake::InProgress;
use super::judge::{Judge, Refusal};
use crate::client_io::worker::Dealer;
use crate::limits::admission::Place;
use crate::messages::Arrival;
use crate::tls_stream::{Encryption, Secured};

/// A client whose handshake is over, except for its name.
pub(super) struct Nameless {
    pub(super) stream: std::net::TcpStream,
    pub(super) peer: SocketAddr,
    pub(super) place: Place,
    pub(super) is_linearizable: bool,
    pub(super) encryption: Encryption,
    pub(super) early: Vec<u8>,
    pub(super) progress: Option<InProgress>,
    /// It has given up by then.
    pub(super) deadline: Millis,
}

/// Looks names up.
#[derive(Clone)]
pub struct NameLookup {
    clients: Arc<Mutex<Receiver<Nameless>>>,
    judge: Arc<Judge>,
}

impl NameLookup {
    /// How many may wait for the name server at a time.
    pub const THREADS: usize = 4;

    pub(super) fn new(judge: Arc<Judge>) -> (Sender<Nameless>, NameLookup) {
        let (sender, clients) = channel();
        (sender, NameLookup { clients: Arc::new(Mutex::new(clients)), judge })
    }

    /// Serves the threads that do handshakes, until they have ended.
    pub fn run(&self, mut dealer: Dealer) {
        loop {
            let next = self.clients.lock().recv();
            let Ok(client) = next else { return };
            let Nameless { stream, peer, place, is_linearizable, encryption, early, progress, deadline } =
                client;
            // Requests that waited behind slow answers of the name server give their places back at once.
            if clock::now() > deadline {
                self.judge.refuse(&Refusal::Unnamed, peer);
                continue;
            }
            let host = host_at(peer.ip().to_canonical());
            match self.judge.identities(Some(&encryption), peer.ip(), host.as_deref()) {
                Ok(identities) => {
                    let secured = Some(Box::new(Secured { encryption, early }));
                    dealer.give(Arrival { stream, peer, place, is_linearizable, secured, identities });
                    dealer.wake();
                }
                Err(refusal) => self.judge.refuse(&refusal, peer),
            }
            drop(progress);
        }
    }
}

/// The name of the host with this address. The owner of the address decides which name the name server gives for it, so the name
/// must lead back to the address.
fn host_at(address: IpAddr) -> Option<String> {
    let host = dns_lookup::lookup_addr(&address).ok()?;
    let mut addresses = (&*host, 0).to_socket_addrs().ok()?;
    addresses.any(|found| found.ip().to_canonical() == address).then_some(host)
}
