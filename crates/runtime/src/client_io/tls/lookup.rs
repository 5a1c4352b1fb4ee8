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
use super::verifier::{ClientVerifier, HandshakeFailure};
use crate::client_io::worker::ConnectionDispatcher;
use crate::limits::admission::ConnectionPermit;
use crate::messages::AcceptedConnection;
use crate::tls_stream::{TlsSession, TlsStream};

/// A client whose handshake is over, except for its name.
pub(super) struct PendingLookup {
    pub(super) stream: std::net::TcpStream,
    pub(super) peer: SocketAddr,
    pub(super) place: ConnectionPermit,
    pub(super) is_linearizable: bool,
    pub(super) encryption: TlsStream,
    pub(super) early: Vec<u8>,
    pub(super) progress: Option<InProgress>,
    /// It has given up by then.
    pub(super) deadline: Millis,
}

/// Looks names up.
#[derive(Clone)]
pub struct NameLookup {
    clients: Arc<Mutex<Receiver<PendingLookup>>>,
    verifier: Arc<ClientVerifier>,
}

impl NameLookup {
    /// How many may wait for the name server at a time.
    pub const THREADS: usize = 4;

    pub(super) fn new(verifier: Arc<ClientVerifier>) -> (Sender<PendingLookup>, NameLookup) {
        let (sender, clients) = channel();
        (sender, NameLookup { clients: Arc::new(Mutex::new(clients)), verifier })
    }

    /// Serves the threads that do handshakes, until they have ended.
    pub fn run(&self, mut dispatcher: ConnectionDispatcher) {
        loop {
            let next = self.clients.lock().recv();
            let Ok(client) = next else { return };
            let PendingLookup { stream, peer, place, is_linearizable, encryption, early, progress, deadline } =
                client;
            // Requests that waited behind slow answers of the name server give their places back at once.
            if clock::now() > deadline {
                self.verifier.refuse(&HandshakeFailure::LookupTimedOut, peer);
                continue;
            }
            let host = host_at(peer.ip().to_canonical());
            match self.verifier.identities(Some(&encryption), peer.ip(), host.as_deref()) {
                Ok(identities) => {
                    let secured = Some(Box::new(TlsSession { encryption, early }));
                    dispatcher.give(AcceptedConnection {
                        stream,
                        peer,
                        place,
                        is_linearizable,
                        secured,
                        identities,
                    });
                    dispatcher.wake();
                }
                Err(refusal) => self.verifier.refuse(&refusal, peer),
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
