//! Servers in one process, over real sockets on loopback.

mod copies;
mod faults;
mod links;
mod offers;
mod refusals;
mod requests;
mod secrets;
mod snapshots;
mod stalls;
mod tls;

use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::Receiver;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use ostler_platform::testing::{Log, TEST_TIMEOUT};
use ostler_types::ServerId;

use crate::links::Links;
use crate::shared::Shared;
use crate::testing::*;
use crate::trust::Trust;
use crate::*;

/// Returns the shared state of server 1 and its events, for tests that run a single task.
pub(crate) fn shared() -> (Shared, Receiver<PeerEvent>) {
    let ((sender, events), trust) = (std::sync::mpsc::channel(), Trust::new(Secrets::default()).unwrap());
    let (everybody, links) = (Arc::new(FixedStatus(Ok(PeerStatus::Member))), Arc::new(Links::new(1)));
    let on_event = Box::new(move |event| drop(sender.send(event)));
    (Shared::new(PeerSettings::default(), (trust, None), myself(1), everybody, on_event, links), events)
}

/// Returns a *forward* message of `len` bytes.
pub(crate) fn bulk(len: usize) -> Bytes {
    message(2, len)
}

/// Returns a *report* message of `len` bytes.
pub(crate) fn urgent(len: usize) -> Bytes {
    message(4, len)
}

fn message(kind: u8, len: usize) -> Bytes {
    let mut bytes = Vec::from_iter(0..251).repeat(len / 251 + 1);
    bytes[..2].copy_from_slice(&[1, kind]);
    Bytes::from(bytes).slice(..len)
}

/// Returns settings with a configured secret.
fn with_a_secret() -> PeerSettings {
    let secrets = Secrets { configured: vec![Secret::new(&"s".repeat(32))], ..Secrets::default() };
    PeerSettings { secrets, ..PeerSettings::default() }
}

/// A membership that admits every server, and reports those that it meets.
struct Meeting(std::sync::mpsc::Sender<ServerId>);

impl KnownServers for Meeting {
    fn standing(&self, _: &Hello) -> Result<PeerStatus, Refusal> {
        Ok(PeerStatus::Member)
    }

    fn met(&self, hello: &Hello) {
        // The test may be over.
        let _ = self.0.send(hello.from.server_id);
    }
}

/// Waits for an inbound connection.
fn accept(listener: &TcpListener) -> TcpStream {
    listener.set_nonblocking(true).unwrap();
    let given_up = Instant::now() + TEST_TIMEOUT;
    loop {
        match listener.accept() {
            Ok((stream, _)) => {
                stream.set_nonblocking(false).unwrap();
                stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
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
