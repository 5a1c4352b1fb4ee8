//! Reverse DNS lookups of client addresses: `ssl.allowReverseDnsLookup`.
//!
//! A certificate may contain a host name but no address. A lookup can take seconds, so lookups run on dedicated threads
//! and do not delay other handshakes.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use ostler_platform::clock;
use ostler_types::time::MonoTime;
use parking_lot::Mutex;

use super::handshake::InProgress;
use super::verifier::{ClientVerifier, HandshakeFailure};
use crate::client_io::worker::ConnectionDispatcher;
use crate::limits::admission::ConnectionPermit;
use crate::messages::AcceptedConnection;
use crate::tls_stream::TlsStream;

/// A completed handshake that still needs host name verification.
pub(super) struct PendingLookup {
    /// The first field, so that it is dropped before a client can see the socket close.
    pub(super) progress: Option<InProgress>,
    pub(super) stream: std::net::TcpStream,
    pub(super) peer: SocketAddr,
    pub(super) place: ConnectionPermit,
    pub(super) is_linearizable: bool,
    pub(super) encryption: TlsStream,
    pub(super) early: Vec<u8>,
    /// The client is refused if the lookup has not started by this time.
    pub(super) deadline: MonoTime,
}

/// State of the lookup threads.
#[derive(Clone)]
pub struct NameLookup {
    clients: Arc<Mutex<Receiver<PendingLookup>>>,
    verifier: Arc<ClientVerifier>,
}

impl NameLookup {
    /// Number of concurrent lookups.
    pub const THREADS: usize = 4;

    pub(super) fn new(verifier: Arc<ClientVerifier>) -> (Sender<PendingLookup>, NameLookup) {
        let (sender, clients) = channel();
        (sender, NameLookup { clients: Arc::new(Mutex::new(clients)), verifier })
    }

    /// Serves lookups until the handshake threads have exited.
    pub fn run(&self, mut dispatcher: ConnectionDispatcher) {
        loop {
            let next = self.clients.lock().recv();
            let Ok(client) = next else { return };
            let PendingLookup { stream, peer, place, is_linearizable, encryption, early, progress, deadline } =
                client;
            // Fail requests that were queued behind slow lookups, to release their permits at once.
            let outcome = if clock::now() > deadline {
                Err(HandshakeFailure::LookupTimedOut)
            } else {
                let host = host_at(peer.ip().to_canonical());
                self.verifier.identities(Some(&encryption), peer.ip(), host.as_deref())
            };
            drop(progress);
            match outcome {
                Ok(identities) => {
                    let secured = Some(self.verifier.session(encryption, early, peer));
                    dispatcher.give(AcceptedConnection {
                        stream,
                        peer,
                        permit: place,
                        is_linearizable,
                        tls_session: secured,
                        identities,
                    });
                    dispatcher.wake();
                }
                Err(refusal) => self.verifier.refuse(&refusal, peer),
            }
        }
    }
}

/// Returns the host name of this address. The owner of an address controls its reverse DNS entry, so the name must
/// resolve back to the address.
fn host_at(address: IpAddr) -> Option<String> {
    let host = dns_lookup::lookup_addr(&address).ok()?;
    let mut addresses = (&*host, 0).to_socket_addrs().ok()?;
    addresses.any(|found| found.ip().to_canonical() == address).then_some(host)
}
