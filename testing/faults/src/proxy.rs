//! Slow, lossy and half-open links between servers. In each server's namespace, this program listens on the other
//! servers' addresses and forwards the traffic with a delay. The kernel's netem is not available everywhere.
//!
//! TCP retransmits lost packets, so a loss is simulated as a pause of one retransmission timeout.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::ensemble::PORTS;
use crate::isolation::run;
use crate::network::{address, namespace, within};
use crate::{Failure, Result};

/// Latency and loss of a degraded link.
#[derive(Clone, Copy, Debug, Default)]
pub struct LinkQuality {
    /// Base delay of every chunk.
    pub delay: Duration,
    /// Maximum additional delay (jitter).
    pub varies: Duration,
    /// Percentage of chunks that need a retransmission.
    pub loss: u8,
}

/// Delay of a lost chunk: Linux's minimum retransmission timeout.
const RETRANSMISSION: Duration = Duration::from_millis(200);
/// Maximum chunks in flight in one direction of a connection.
const MAX_IN_FLIGHT: usize = 256;
const POLL: Duration = Duration::from_millis(5);
/// Timeout for servers to reconnect.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Links that stay degraded until [`undo`](Self::undo) is called.
#[derive(Debug)]
pub struct Proxies {
    shared: Arc<Shared>,
    /// Pairs of servers. Traffic from the first to the second is delayed.
    directions: Vec<(u8, u8)>,
    listening: Vec<JoinHandle<()>>,
}

#[derive(Debug)]
struct Shared {
    quality: LinkQuality,
    over: AtomicBool,
    /// Number of connections made so far.
    made: AtomicUsize,
    /// Connections with a lower number are half-open and forward nothing.
    forgotten: AtomicUsize,
    /// Sockets to shut down when the fault is healed.
    sockets: Mutex<Vec<TcpStream>>,
}

impl Shared {
    fn has_forgotten(&self, connection: usize) -> bool {
        connection < self.forgotten.load(Ordering::Relaxed)
    }
}

impl Proxies {
    /// Degrades the link of each pair of servers. Their existing connections are closed.
    pub fn begin(pairs: &[(u8, u8)], quality: LinkQuality, seed: u64) -> Result<Proxies> {
        let shared = Shared {
            quality,
            over: AtomicBool::new(false),
            made: AtomicUsize::new(0),
            forgotten: AtomicUsize::new(0),
            sockets: Mutex::default(),
        };
        let mut links = Proxies { shared: Arc::new(shared), directions: Vec::new(), listening: Vec::new() };
        for &(one, other) in pairs {
            for (inside, to) in [(one, other), (other, one)] {
                links.directions.push((inside, to));
                local_address("add", inside, to)?;
                let listener = listen(inside, to).map_err(|error| {
                    Failure::Run(format!("listening for server {to} beside {inside}: {error}"))
                })?;
                let shared = links.shared.clone();
                let rng = fastrand::Rng::with_seed(seed ^ u64::from(inside) << 8 ^ u64::from(to));
                links.listening.push(std::thread::spawn(move || accept(&listener, to, &shared, rng)));
            }
        }
        Ok(links)
    }

    /// Waits briefly for `count` reconnections. Other faults may prevent them.
    pub fn wait_for_connections(&self, count: usize) {
        let started = Instant::now();
        while self.shared.made.load(Ordering::Relaxed) < count && started.elapsed() < RECONNECT_TIMEOUT {
            std::thread::sleep(POLL);
        }
    }

    /// Makes existing connections half-open: they forward neither data nor a close. New connections work.
    pub fn forget_connections(&self) {
        self.shared.forgotten.store(self.shared.made.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    /// Closes the proxied connections and restores the direct links.
    pub fn undo(&mut self) -> Result<()> {
        self.shared.over.store(true, Ordering::Relaxed);
        for listening in self.listening.drain(..) {
            listening.join().map_err(|_| Failure::Run("a proxy panicked".into()))?;
        }
        for socket in self.shared.sockets.lock().expect("lock poisoned").drain(..) {
            // Fails if the socket is already closed.
            let _ = socket.shutdown(Shutdown::Both);
        }
        while let Some((inside, to)) = self.directions.pop() {
            local_address("delete", inside, to)?;
        }
        Ok(())
    }
}

/// Adds another server's address to a server's namespace, or removes it.
fn local_address(what: &str, inside: u8, of: u8) -> Result<()> {
    let address = format!("{}/32", address(of));
    run("ip", &["-n", &namespace(inside), "address", what, &address, "dev", "lo"])
}

/// Listens in the namespace of server `inside` on the address of server `of`.
fn listen(inside: u8, of: u8) -> io::Result<TcpListener> {
    let listener = within(inside, move || TcpListener::bind((address(of), PORTS[1])))?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

fn accept(listener: &TcpListener, to: u8, shared: &Arc<Shared>, mut rng: fastrand::Rng) {
    while !shared.over.load(Ordering::Relaxed) {
        match listener.accept() {
            Ok((near, _)) => {
                let (shared, rng) = (shared.clone(), rng.fork());
                // If the target is unreachable, the connection closes, as it would without the proxy.
                std::thread::spawn(move || connect(near, to, &shared, rng));
            }
            Err(_) => std::thread::sleep(POLL),
        }
    }
}

fn connect(near: TcpStream, to: u8, shared: &Arc<Shared>, mut rng: fastrand::Rng) -> io::Result<()> {
    near.set_nonblocking(false)?;
    let far = TcpStream::connect((address(to), PORTS[1]))?;
    {
        let mut sockets = shared.sockets.lock().expect("lock poisoned");
        sockets.extend([near.try_clone()?, far.try_clone()?]);
    }
    let connection = shared.made.fetch_add(1, Ordering::Relaxed);
    for (from, to) in [(near.try_clone()?, far.try_clone()?), (far, near)] {
        to.set_nodelay(true)?;
        carry(from, to, connection, shared, rng.fork());
    }
    // The fault may have been healed before the sockets were registered.
    if shared.over.load(Ordering::Relaxed) {
        for socket in shared.sockets.lock().expect("lock poisoned").iter() {
            let _ = socket.shutdown(Shutdown::Both);
        }
    }
    Ok(())
}

/// Forwards one direction of a connection, in order and delayed, until it closes.
fn carry(
    mut from: TcpStream,
    mut to: TcpStream,
    connection: usize,
    shared: &Arc<Shared>,
    mut rng: fastrand::Rng,
) {
    let (sender, pieces) = mpsc::sync_channel::<(Instant, Vec<u8>)>(MAX_IN_FLIGHT);
    let (quality, reading, writing) = (shared.quality, shared.clone(), shared.clone());
    std::thread::spawn(move || {
        let mut buffer = vec![0; 16 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            if reading.has_forgotten(connection) {
                continue;
            }
            let mut late = quality.delay + quality.varies.mul_f64(rng.f64());
            if rng.u8(..100) < quality.loss {
                late += RETRANSMISSION;
            }
            if sender.send((Instant::now() + late, buffer[..length].to_vec())).is_err() {
                break;
            }
        }
    });
    std::thread::spawn(move || {
        for (due, piece) in pieces {
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&piece).is_err() {
                break;
            }
        }
        if !writing.has_forgotten(connection) {
            let _ = to.shutdown(Shutdown::Both);
        }
    });
}
