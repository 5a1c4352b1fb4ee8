//! A faulty network between the proxy and a server.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ostler_wire::proxy::Status;

use super::SessionProxy;
use crate::server::Server;

/// A proxy that reaches a standalone server through a [`LossyLink`].
pub(super) struct LossySetup {
    pub(super) proxy: SessionProxy,
    pub(super) link: LossyLink,
    pub(super) server: Server,
    _dir: tempfile::TempDir,
}

impl LossySetup {
    pub(super) fn start(server_settings: &str, proxy_options: &[&str]) -> LossySetup {
        let dir = tempfile::tempdir().unwrap();
        let server = Server::start(dir.path(), server_settings);
        let link = LossyLink::start(server.address);
        LossySetup { proxy: SessionProxy::ready(&[link.address], proxy_options), link, server, _dir: dir }
    }
}

/// A TCP relay in front of a server that can discard the server's output, and then close all connections.
pub(super) struct LossyLink {
    pub(super) address: SocketAddr,
    /// The numbers of the connections whose output is discarded.
    discarded: Arc<Mutex<Range<usize>>>,
    is_degraded: Arc<AtomicBool>,
    sockets: Arc<Mutex<Vec<TcpStream>>>,
}

impl LossyLink {
    pub(super) fn start(server: SocketAddr) -> LossyLink {
        LossyLink::delayed(server, Duration::ZERO)
    }

    /// Starts a link that delays the server's output.
    pub(super) fn delayed(server: SocketAddr, delay: Duration) -> LossyLink {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let link = LossyLink {
            address: listener.local_addr().unwrap(),
            discarded: Arc::default(),
            is_degraded: Arc::default(),
            sockets: Arc::default(),
        };
        let (discarded, is_degraded, sockets) =
            (link.discarded.clone(), link.is_degraded.clone(), link.sockets.clone());
        std::thread::spawn(move || {
            for (number, near) in listener.incoming().flatten().enumerate() {
                let Ok(far) = TcpStream::connect(server) else { continue };
                let copy = |socket: &TcpStream| socket.try_clone().unwrap();
                sockets.lock().unwrap().extend([copy(&near), copy(&far)]);
                for (mut from, mut to, is_lossy) in [(copy(&near), copy(&far), false), (far, near, true)] {
                    let (discarded, is_degraded) = (discarded.clone(), is_degraded.clone());
                    std::thread::spawn(move || {
                        let mut chunk = vec![0; 64 << 10];
                        while let Ok(count @ 1..) = from.read(&mut chunk) {
                            let mut bytes = chunk[..count].to_vec();
                            if is_lossy {
                                if discarded.lock().unwrap().contains(&number) {
                                    continue;
                                }
                                if is_degraded.load(Ordering::SeqCst) {
                                    mark_degraded(&mut bytes);
                                }
                                std::thread::sleep(delay);
                            }
                            if to.write_all(&bytes).is_err() {
                                break;
                            }
                        }
                        let _ = to.shutdown(Shutdown::Write);
                    });
                }
            }
        });
        link
    }

    /// Makes the server appear degraded in its status.
    pub(super) fn degrade(&self) {
        self.is_degraded.store(true, Ordering::SeqCst);
    }

    pub(super) fn discard(&self) {
        *self.discarded.lock().unwrap() = 0..usize::MAX;
    }

    /// Spares the proxy's monitor, whose silence would indicate a partition.
    pub(super) fn discard_on_newest_connection(&self) {
        let count = self.sockets.lock().unwrap().len() / 2;
        *self.discarded.lock().unwrap() = count - 1..count;
    }

    pub(super) fn cut(&self) {
        let mut sockets = self.sockets.lock().unwrap();
        sockets.drain(..).for_each(|socket| drop(socket.shutdown(Shutdown::Both)));
        *self.discarded.lock().unwrap() = 0..0;
    }
}

/// Leaves `frame` unchanged unless it is a status.
fn mark_degraded(frame: &mut Vec<u8>) {
    if let Some(Ok((status, Some(mut details)))) = frame.get(4..).map(Status::decode_with_details) {
        details.is_degraded = true;
        frame.clear();
        status.encode(frame);
        details.append_to(frame, 0);
    }
}
