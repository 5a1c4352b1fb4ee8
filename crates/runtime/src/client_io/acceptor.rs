//! Accepts client connections, applies the connection limits and dispatches them to the workers.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use mio::{Events, Interest, Poll, Token, Waker};
use ostler_config::{ListenAddress, ListenConfig};
use ostler_platform::address::canonical;
use ostler_platform::listen::{ListenError, PortUse, bind};
use ostler_platform::log_rate_limit::{self, Line};
use ostler_storage::WriteFailureKind;
use socket2::{SockRef, TcpKeepalive};

use crate::client_io::socket_buffers::limit_unsent;
use crate::client_io::tls::{Handshakes, PendingHandshake};
use crate::client_io::worker::ConnectionDispatcher;
use crate::limits::admission::{PortKind, ResourceLimits};
use crate::messages::AcceptedConnection;
use crate::stats::ServerStatus;

const WAKE: Token = Token(0);
const LISTENER: Token = Token(1);
/// Length of the listen queue, which the kernel caps at `net.core.somaxconn`. ZooKeeper uses Java's default of 50,
/// which a reconnect storm overflows at once.
const DEFAULT_BACKLOG: i32 = 4096;
/// Connections accepted before the workers are woken. With thousands pending, one wake-up each would dominate the cost.
const ACCEPTED_AT_ONCE: usize = 32;
/// Delay before the next `accept` after running out of file descriptors.
const BACK_OFF: Duration = Duration::from_millis(100);

/// The client ports, open but not yet served.
#[derive(Debug)]
pub struct Listener {
    /// One for each address; there is at least one.
    clients: Vec<std::net::TcpListener>,
    /// Ports with linearizable reads.
    linearizable: Vec<std::net::TcpListener>,
    /// TLS-only ports.
    secure: Vec<std::net::TcpListener>,
    options: PortOptions,
}

/// The options of a port, which accepted sockets inherit.
#[derive(Clone, Copy, Debug, Default)]
struct PortOptions {
    backlog: i32,
    keeps_alive: bool,
    buffer_bytes: Option<usize>,
}

impl PortOptions {
    fn apply(self, socket: &std::net::TcpListener) -> std::io::Result<()> {
        let socket = SockRef::from(socket);
        // Neither option matters for correctness.
        let _ = socket.set_tcp_nodelay(true);
        if self.keeps_alive {
            let _ = socket.set_tcp_keepalive(&TcpKeepalive::new());
        }
        let Some(bytes) = self.buffer_bytes else { return Ok(()) };
        limit_unsent(&socket, bytes.try_into().unwrap_or(u32::MAX));
        // Linux doubles the value, to allow for its overhead.
        socket.set_recv_buffer_size(bytes / 2)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Port {
    Plain,
    Linearizable,
    Secure,
}

impl Listener {
    /// Opens the ports. The kernel queues connections until [`Acceptor::run`].
    pub fn bind(config: &ListenConfig) -> Result<Listener, ListenError> {
        let backlog = config.backlog.map_or(DEFAULT_BACKLOG, |n| n.get() as i32);
        let open = |port, address: &Option<ListenAddress>| match address {
            Some(address) => bind(port, address, backlog, config.bind_attempts),
            None => Ok(Vec::new()),
        };
        let clients = open(PortUse::Clients, &config.client)?;
        let linearizable = open(PortUse::Linearizable, &config.linearizable)?;
        let secure = open(PortUse::Secure, &config.secure)?;
        let options = PortOptions { backlog, keeps_alive: config.tcp_keep_alive, buffer_bytes: None };
        // Only a limit on the buffers can fail.
        clients.iter().chain(&linearizable).chain(&secure).for_each(|socket| drop(options.apply(socket)));
        Ok(Listener { clients, linearizable, secure, options })
    }

    /// Limits the unread and the unsent bytes of new connections. This must precede the handshake, which announces a window.
    pub fn limit_buffers(&mut self, bytes: usize) -> std::io::Result<()> {
        self.options.buffer_bytes = Some(bytes);
        self.all().try_for_each(|(socket, _)| self.options.apply(socket))
    }

    /// Returns the address of the plaintext client port, if any.
    pub fn address(&self) -> std::io::Result<Option<SocketAddr>> {
        first_address(&self.clients)
    }

    /// Returns the address of the port with linearizable reads, if any.
    pub fn linearizable_address(&self) -> std::io::Result<Option<SocketAddr>> {
        first_address(&self.linearizable)
    }

    /// Returns the address of the TLS port, if any.
    pub fn secure_address(&self) -> std::io::Result<Option<SocketAddr>> {
        first_address(&self.secure)
    }

    /// Returns whether all ports are bound to loopback addresses. A host name may resolve to several addresses.
    pub fn is_local(&self) -> std::io::Result<bool> {
        let mut all = self.all().map(|(socket, _)| socket.local_addr());
        all.try_fold(true, |is_local, address| Ok(is_local && address?.ip().is_loopback()))
    }

    /// Clones the sockets, to answer clients before this server serves. The flag is set for TLS-only ports.
    pub fn ports(&self) -> std::io::Result<Vec<(std::net::TcpListener, bool)>> {
        self.all().map(|(socket, port)| Ok((socket.try_clone()?, port == Port::Secure))).collect()
    }

    fn all(&self) -> impl Iterator<Item = (&std::net::TcpListener, Port)> {
        let Listener { clients, linearizable, secure, .. } = self;
        let plain = clients.iter().map(|socket| (socket, Port::Plain));
        let linearizable = linearizable.iter().map(|socket| (socket, Port::Linearizable));
        plain.chain(linearizable).chain(secure.iter().map(|socket| (socket, Port::Secure)))
    }
}

fn first_address(sockets: &[std::net::TcpListener]) -> std::io::Result<Option<SocketAddr>> {
    sockets.first().map(std::net::TcpListener::local_addr).transpose()
}

fn register(poll: &Poll, socket: std::net::TcpListener) -> std::io::Result<mio::net::TcpListener> {
    let mut socket = mio::net::TcpListener::from_std(socket);
    poll.registry().register(&mut socket, LISTENER, Interest::READABLE)?;
    Ok(socket)
}

/// Destination of connections to the TLS port.
pub struct SecurePort {
    /// `None` if there is no such port.
    pub handshakes: Option<Arc<Handshakes>>,
    /// If set, connections are accepted only while this status shows that the server is serving.
    pub only_while_serving: Option<Arc<dyn ServerStatus>>,
}

impl SecurePort {
    fn is_open(&self) -> bool {
        self.only_while_serving.as_ref().is_none_or(|status| status.mode().is_some())
    }
}

/// The accept loop for all client ports.
pub struct Acceptor {
    poll: Poll,
    /// The configured ports, and then the last one that was opened later.
    listeners: Vec<(mio::net::TcpListener, Port)>,
    configured: Listener,
    new_ports: Receiver<u16>,
    resources: Arc<ResourceLimits>,
    dispatcher: ConnectionDispatcher,
    secure: SecurePort,
    stop: Arc<AtomicBool>,
}

#[derive(Clone, Debug)]
pub struct AcceptorHandle {
    stop: Arc<AtomicBool>,
    new_ports: Sender<u16>,
    waker: Arc<Waker>,
}

impl AcceptorHandle {
    /// Opens a further plaintext port, on the addresses of the configured one. Other addresses would need other rules of access.
    pub(crate) fn open(&self, port: u16) {
        // Both fail only if the acceptor has exited.
        let _ = (self.new_ports.send(port), self.waker.wake());
    }

    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
        // Fails only if the acceptor has exited.
        let _ = self.waker.wake();
    }
}

impl Acceptor {
    pub fn new(
        listener: Listener,
        resources: Arc<ResourceLimits>,
        dispatcher: ConnectionDispatcher,
        secure: SecurePort,
    ) -> std::io::Result<(Acceptor, AcceptorHandle)> {
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKE)?);
        let mut listeners = Vec::new();
        for (socket, port) in listener.all() {
            listeners.push((register(&poll, socket.try_clone()?)?, port));
        }
        let (stop, (sender, new_ports)) = (Arc::new(AtomicBool::new(false)), channel());
        let handle = AcceptorHandle { stop: stop.clone(), new_ports: sender, waker };
        Ok((
            Acceptor {
                poll,
                listeners,
                configured: listener,
                new_ports,
                resources,
                dispatcher,
                secure,
                stop,
            },
            handle,
        ))
    }

    /// Replaces the port that was opened last, if any, once this one is open.
    fn open(&mut self, port: u16) -> Result<(), Box<dyn std::error::Error>> {
        let (Listener { clients, options, .. }, mut opened) = (&self.configured, Vec::new());
        let (configured, is_open) = (self.configured.all().count(), |it: SocketAddr| it.port() == port);
        if clients.is_empty() {
            return Err("it has no plaintext port".into());
        }
        if self.listeners[configured..].iter().any(|(socket, _)| socket.local_addr().is_ok_and(is_open)) {
            return Ok(());
        }
        for address in clients.iter().map(std::net::TcpListener::local_addr) {
            let address = address?;
            if !is_open(address) {
                let address = ListenAddress {
                    host: Some(address.ip())
                        .filter(|ip| clients.len() > 1 || !ip.is_unspecified())
                        .map(|ip| ip.to_string()),
                    port,
                };
                opened.extend(bind(PortUse::Clients, &address, options.backlog, Some(NonZeroU32::MIN))?);
                tracing::info!(%address, "opened a new client port; the configured one stays open until a restart");
            }
        }
        self.listeners.truncate(configured);
        for socket in opened {
            options.apply(&socket)?;
            self.listeners.push((register(&self.poll, socket)?, Port::Plain));
        }
        Ok(())
    }

    /// Accepts connections until stopped.
    pub fn run(mut self) {
        let mut events = Events::with_capacity(4);
        let mut retry = None;
        while !self.stop.load(Ordering::Relaxed) {
            if let Err(error) = self.poll.poll(&mut events, retry)
                && error.kind() != ErrorKind::Interrupted
            {
                tracing::error!(%error, "failed to poll the client ports, stopping");
                ostler_platform::process::exit(ostler_platform::process::EXIT_FAILURE);
            }
            retry = None;
            if let Some(Err(error)) = self.new_ports.try_iter().last().map(|port| self.open(port)) {
                tracing::error!(%error, "cannot open the client port that reconfig has given this server; it takes effect at a restart");
            }
            for index in 0..self.listeners.len() {
                if !self.accept_all(index) {
                    retry = Some(BACK_OFF);
                }
            }
        }
    }

    /// Accepts all pending connections of a port. Returns `false` on an error.
    fn accept_all(&mut self, index: usize) -> bool {
        loop {
            let waiting = self.accept_some(index);
            self.dispatcher.wake();
            match waiting {
                Ok(true) => {}
                Ok(false) => return true,
                Err(error) => {
                    // Rate-limited, because this is retried ten times a second.
                    if let Some(text) = log_rate_limit::due(Line::warning("cannot accept connections")) {
                        tracing::error!(%error, "{text}; {}", WriteFailureKind::of(&error).remedy());
                    }
                    return false;
                }
            }
        }
    }

    /// Accepts a batch of connections, and returns whether more may be pending.
    fn accept_some(&mut self, index: usize) -> std::io::Result<bool> {
        for _ in 0..ACCEPTED_AT_ONCE {
            let (listener, port) = &self.listeners[index];
            let port = *port;
            match listener.accept() {
                Ok((stream, peer)) => self.admit(stream, peer, port),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
                // Interrupted, or the client disconnected before it was accepted.
                Err(error)
                    if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::ConnectionAborted) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    fn admit(&mut self, stream: mio::net::TcpStream, peer: SocketAddr, port: Port) {
        let peer = canonical(peer);
        let kind = if port == Port::Secure { PortKind::Secure } else { PortKind::Plain };
        let place = match self.resources.admit(kind, peer.ip()) {
            Ok(place) => place,
            Err(refusal) => {
                refusal.log(peer);
                // A reset notifies the client at once and leaves no socket state behind.
                let _ = SockRef::from(&stream).set_linger(Some(Duration::ZERO));
                return;
            }
        };
        let (stream, is_linearizable) = (stream.into(), port == Port::Linearizable);
        match &self.secure.handshakes {
            Some(_) if port == Port::Secure && !self.secure.is_open() => {}
            Some(handshakes) if port == Port::Secure => {
                handshakes.begin(PendingHandshake {
                    stream,
                    peer,
                    place,
                    is_linearizable,
                    received: Vec::new(),
                });
            }
            _ => {
                let (secured, identities) = (None, Vec::new());
                self.dispatcher.give(AcceptedConnection {
                    stream,
                    peer,
                    permit: place,
                    is_linearizable,
                    tls_session: secured,
                    identities,
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::time::MonoTime;

    use std::collections::BTreeSet;

    use ostler_platform::testing::{Log, TEST_TIMEOUT};

    use super::*;
    use crate::messages::{WorkerHandle, WorkerMessage};

    #[test]
    fn ports_are_local_if_all_their_addresses_are() {
        let open = |host| std::net::TcpListener::bind((host, 0)).unwrap();
        let mut listener = Listener {
            clients: vec![open("127.0.0.1"), open("127.0.0.2")],
            linearizable: vec![],
            secure: vec![],
            options: PortOptions::default(),
        };
        assert!(listener.is_local().unwrap());
        listener.clients.push(open("0.0.0.0"));
        assert!(!listener.is_local().unwrap());
    }

    /// With a port of each kind.
    fn three_ports() -> ListenConfig {
        let local = || Some(ListenAddress { host: Some("127.0.0.1".into()), port: 0 });
        ListenConfig {
            client: local(),
            linearizable: local(),
            secure: local(),
            ..crate::limits::admission::tests::listen()
        }
    }

    /// Returns an acceptor with a connection limit and one worker that waits on `poll`.
    fn acceptor(
        listener: Listener,
        poll: &Poll,
        places: Option<usize>,
    ) -> (Acceptor, AcceptorHandle, Receiver<WorkerMessage>) {
        let ((worker, messages), resources) =
            (WorkerHandle::waking(poll), ResourceLimits::new(&three_ports(), places, MonoTime::ZERO));
        let secure = SecurePort { handshakes: None, only_while_serving: None };
        let (acceptor, handle) =
            Acceptor::new(listener, resources.into(), ConnectionDispatcher::new(vec![worker]), secure)
                .unwrap();
        (acceptor, handle, messages)
    }

    #[test]
    fn pending_connections_reach_a_worker_with_their_port_kind() {
        let (listener, mut poll) = (Listener::bind(&three_ports()).unwrap(), Poll::new().unwrap());
        let addresses = [listener.address(), listener.linearizable_address(), listener.secure_address()];
        let addresses = addresses.map(|address| address.unwrap().unwrap());
        let copies = listener.ports().unwrap();
        let copies = copies.iter().map(|(port, is_secure)| (port.local_addr().unwrap(), *is_secure));
        assert!(copies.eq(addresses.into_iter().zip([false, false, true])));

        let connect = |at: usize| (std::net::TcpStream::connect(addresses[at]).unwrap(), at == 1);
        let clients: Vec<_> = [0; ACCEPTED_AT_ONCE + 1].into_iter().chain([1]).map(connect).collect();
        let (acceptor, handle, messages) = acceptor(listener, &poll, None);
        let thread = std::thread::spawn(move || acceptor.run());
        let arrive = |_| match messages.recv_timeout(TEST_TIMEOUT) {
            Ok(WorkerMessage::Accepted(arrival)) => (arrival.peer, arrival.is_linearizable),
            _ => panic!("one is left waiting"),
        };
        let arrived: BTreeSet<_> = clients.iter().map(arrive).collect();
        assert_eq!(arrived, clients.iter().map(|(client, is)| (client.local_addr().unwrap(), *is)).collect());
        let mut woken = Events::with_capacity(1);
        poll.poll(&mut woken, Some(TEST_TIMEOUT)).unwrap();
        assert!(!woken.is_empty());
        handle.stop();
        thread.join().unwrap();
    }

    #[test]
    fn a_connection_over_the_limit_is_reset() {
        let (listener, poll) = (Listener::bind(&three_ports()).unwrap(), Poll::new().unwrap());
        let mut client = std::net::TcpStream::connect(listener.address().unwrap().unwrap()).unwrap();
        let (log, (mut acceptor, ..)) = (Log::start(), acceptor(listener, &poll, Some(0)));
        while acceptor.resources.rejected() == 0 {
            assert!(acceptor.accept_all(0));
        }
        let refused = std::io::Read::read(&mut client, &mut [0]).unwrap_err();
        assert_eq!((refused.kind(), log.count("too many connections")), (ErrorKind::ConnectionReset, 1));
    }

    #[test]
    fn a_port_that_fails_is_tried_again_without_a_new_connection() {
        let listener =
            Listener::bind(&ListenConfig { linearizable: None, secure: None, ..three_ports() }).unwrap();
        SockRef::from(&listener.clients[0]).shutdown(std::net::Shutdown::Both).unwrap();
        let (log, poll) = (Log::start(), Poll::new().unwrap());
        let (acceptor, handle, _) = acceptor(listener, &poll, None);
        let to_log = tracing::dispatcher::get_default(tracing::Dispatch::clone);
        let thread =
            std::thread::spawn(move || tracing::dispatcher::with_default(&to_log, || acceptor.run()));
        log.wait_times("cannot accept connections", 2);
        handle.stop();
        thread.join().unwrap();
    }

    #[test]
    fn accepted_sockets_inherit_the_options_of_their_port() {
        for tcp_keep_alive in [true, false] {
            let mut listener = Listener::bind(&ListenConfig { tcp_keep_alive, ..three_ports() }).unwrap();
            listener.limit_buffers(50_000).unwrap();
            for (socket, _) in listener.all() {
                let _client = std::net::TcpStream::connect(socket.local_addr().unwrap()).unwrap();
                socket.set_nonblocking(false).unwrap();
                let (accepted, _) = socket.accept().unwrap();
                assert!(SockRef::from(&accepted).recv_buffer_size().unwrap() <= 50_000);
                #[cfg(target_os = "linux")]
                assert_eq!(SockRef::from(&accepted).tcp_notsent_lowat().unwrap(), 50_000);
                assert!(accepted.nodelay().unwrap());
                assert_eq!(SockRef::from(&accepted).keepalive().unwrap(), tcp_keep_alive);
            }
        }
    }
}
