//! Many sessions on non-blocking sockets, driven by one thread.

mod retries;

use std::collections::VecDeque;
use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use mio::{Events, Interest, Poll, Token};
use ostler_client::ServerAddress;
use ostler_client::connection::net;
use ostler_client::tls::Tls;
use ostler_types::{SessionId, Xid, Zxid};
use ostler_wire::connect::PASSWORD_BYTES;
use ostler_wire::frame::{Scan, scan};
use ostler_wire::{ConnectRequest, ConnectResponse, Request};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::{Domain, Protocol, Socket as RawSocket, Type};

use self::retries::Retries;
use super::stream::{MIN_BUFFER_BYTES, Received, Stream};
use super::target::Target;
use super::{BenchError, Result, descriptors};

/// Maximum number of concurrent handshakes; below any server's listen backlog (Apache ZooKeeper's is 50).
const HANDSHAKES: usize = 32;
/// Bytes read at once. Whole frames are used in place; only a partial one is kept with its socket, so that an
/// idle session costs no buffer.
const SCRATCH: usize = 2 * MIN_BUFFER_BYTES;
/// Timeout for outstanding replies.
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// Sessions per loopback source address. Finding a free port gets slow when many are in use.
const SESSIONS_PER_SOURCE: usize = 2000;

/// Closes that are sent before the heartbeats of the other sessions get their turn.
const CLOSES_AT_ONCE: usize = 256;
/// While closes are sent, the sockets are read at this interval. It bounds the error of [`Silences`].
const READ_INTERVAL: Duration = Duration::from_millis(250);

/// The intervals in which connected sessions have received nothing.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Silences {
    /// Of sessions that are open.
    pub(super) longest: Duration,
    /// The number that lasted two thirds of the timeout, after which a stock client abandons its connection.
    pub(super) read_timeouts: u64,
    /// The same for sessions that wait for the reply to their close, and so send no heartbeat.
    pub(super) close_timeouts: u64,
}

impl Silences {
    fn record(&mut self, socket: &Socket, now: Instant, timeout: Duration) {
        let silence = now - socket.last_received;
        let timeouts = u64::from(silence >= timeout * 2 / 3);
        match socket.phase {
            Phase::Open => {
                self.longest = self.longest.max(silence);
                self.read_timeouts += timeouts;
            }
            Phase::Closing => self.close_timeouts += timeouts,
            Phase::Handshake | Phase::Closed => {}
        }
    }
}

/// Callbacks for the frames and state changes of sessions.
pub(super) trait Handler {
    /// Called before a batch of replies for session `index`.
    fn on_batch(&mut self, index: usize);
    /// Handles one reply. Bytes appended to `out` are sent after the batch.
    fn on_reply(&mut self, index: usize, payload: &[u8], out: &mut Vec<u8>) -> Result<()>;
    /// Session `index` is open, for the first time or again.
    fn on_open(&mut self, _index: usize) {}
    /// The server does not grant session `index`, or closes its connection instead of an answer.
    fn on_refused(&mut self, index: usize) -> Result<()> {
        Err(BenchError::NoSession { index })
    }
    /// The server has closed the connection of session `index`, which was open.
    fn on_closed(&mut self, index: usize) -> Result<()> {
        Err(BenchError::ClosedByServer { index })
    }
}

/// Sessions and their sockets.
pub(super) struct Fleet {
    poll: Poll,
    events: Events,
    sockets: Vec<Socket>,
    scratch: Vec<u8>,
    /// Server addresses, assigned to sessions round-robin.
    addresses: Vec<SocketAddr>,
    /// Host names of the servers, for certificate verification.
    hosts: Vec<String>,
    tls: Option<Tls>,
    session_timeout_ms: i32,
    /// Negotiated session timeout; 0 until the first session opens.
    granted_ms: u32,
    opened: usize,
    /// Open sessions in the order of their next heartbeat.
    pings: VecDeque<(Instant, usize)>,
    ping_interval: Duration,
    ping: Vec<u8>,
    handshakes: usize,
    silences: Silences,
    retries: Retries,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Handshake,
    Open,
    Closing,
    Closed,
}

struct Socket {
    stream: Stream,
    phase: Phase,
    session: SessionId,
    password: [u8; PASSWORD_BYTES],
    /// Index of its server in `addresses`.
    server: usize,
    last_sent: Instant,
    last_received: Instant,
    /// An incomplete frame.
    partial: Vec<u8>,
    out: Vec<u8>,
    /// Bytes of `out` already sent.
    sent: usize,
}

impl Fleet {
    pub(super) fn new(target: &Target, session_timeout_ms: i32) -> Result<Self> {
        if target.access.logs_in() {
            return Err(BenchError::Login);
        }
        let servers = &target.servers;
        let connect_error = |source| BenchError::Connect { address: servers.clone(), source };
        let addresses =
            servers.split(',').map(reachable_address).collect::<io::Result<_>>().map_err(connect_error)?;
        let host = |server: &str| {
            server.parse().map_or_else(|_| server.to_owned(), |server: ServerAddress| server.host)
        };
        let mut ping = Vec::new();
        Request::Ping.encode(Xid::PING, &mut ping);
        Ok(Fleet {
            poll: Poll::new().map_err(BenchError::Poll)?,
            events: Events::with_capacity(1024),
            sockets: Vec::new(),
            scratch: vec![0; SCRATCH],
            addresses,
            hosts: servers.split(',').map(host).collect(),
            tls: target.access.tls().cloned().map(Tls::without_resumption),
            session_timeout_ms,
            granted_ms: 0,
            opened: 0,
            pings: VecDeque::new(),
            ping_interval: Duration::MAX,
            ping,
            handshakes: HANDSHAKES,
            silences: Silences::default(),
            retries: Retries::default(),
        })
    }

    /// Sets the maximum number of concurrent handshakes.
    pub(super) fn handshakes(&mut self, handshakes: usize) {
        self.handshakes = handshakes;
    }

    /// Opens sessions until there are `count`; those already open are kept alive meanwhile.
    pub(super) fn open(&mut self, count: usize) -> Result<()> {
        self.open_with_progress(count, |_| ())
    }

    /// Like [`open`](Self::open), and calls `show` with the number of open sessions.
    pub(super) fn open_with_progress(&mut self, count: usize, mut show: impl FnMut(usize)) -> Result<()> {
        descriptors::allow(count)?;
        while self.opened < count {
            show(self.opened);
            while self.sockets.len() < count && self.sockets.len() - self.opened < self.handshakes {
                self.connect()?;
            }
            self.keep_alive()?;
        }
        Ok(())
    }

    fn connect(&mut self) -> Result<()> {
        let index = self.sockets.len();
        let server = index % self.addresses.len();
        let stream = self.dial(index, server, false)?;
        let mut socket = Socket {
            stream,
            phase: Phase::Handshake,
            session: SessionId::NONE,
            password: ostler_wire::connect::OSTLER_CLIENT,
            server,
            last_sent: Instant::now(),
            last_received: Instant::now(),
            partial: Vec::new(),
            out: Vec::new(),
            sent: 0,
        };
        socket.ask(self.session_timeout_ms);
        socket.flush(index)?;
        self.sockets.push(socket);
        Ok(())
    }

    /// A connection for session `index`; `at_once` does not wait until it is established.
    fn dial(&self, index: usize, server: usize, at_once: bool) -> Result<Stream> {
        let address = self.addresses[server];
        let attempt = || {
            let socket = RawSocket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
            if address.ip() == IpAddr::V4(Ipv4Addr::LOCALHOST) {
                let source = (index / SESSIONS_PER_SOURCE) as u32 + 1;
                // Other generators, and the closed connections of earlier ones, use up the ports of their addresses.
                let host = std::process::id() % 250;
                let source = Ipv4Addr::from(u32::from(Ipv4Addr::LOCALHOST) + (source << 8) + host);
                socket.bind(&SocketAddr::from((source, 0)).into())?;
            }
            socket.set_nonblocking(at_once)?;
            match socket.connect(&address.into()) {
                Err(error) if error.raw_os_error() != Some(rustix::io::Errno::INPROGRESS.raw_os_error()) => {
                    return Err(error);
                }
                _ => {}
            }
            socket.set_tcp_nodelay(true)?;
            socket.set_nonblocking(true)?;
            let mut stream = mio::net::TcpStream::from_std(socket.into());
            let interest = Interest::READABLE | Interest::WRITABLE;
            self.poll.registry().register(&mut stream, Token(index), interest)?;
            let session = self.tls.as_ref().map(|tls| tls.session(&self.hosts[server])).transpose()?;
            Ok(Stream::new(stream, session))
        };
        attempt().map_err(|source| BenchError::Connect { address: address.to_string(), source })
    }

    /// Breaks the connections of these sessions, as if their processes had died.
    pub(super) fn cut(&mut self, sessions: std::ops::Range<usize>) {
        for socket in &mut self.sockets[sessions] {
            self.opened -= usize::from(socket.phase == Phase::Open);
            socket.cut();
        }
        let sockets = &self.sockets;
        self.pings.retain(|&(_, index)| sockets[index].phase == Phase::Open);
    }

    /// Closes these sessions without calling [`Handler::on_closed`].
    fn end(
        &mut self,
        sessions: std::ops::Range<usize>,
        mut between_batches: impl FnMut(&mut Self) -> Result<()>,
    ) -> Result<()> {
        let mut close = Vec::new();
        Request::CloseSession.encode(Xid(i32::MAX), &mut close);
        for index in sessions {
            if index.is_multiple_of(CLOSES_AT_ONCE) {
                self.send_heartbeats()?;
                between_batches(self)?;
            }
            let socket = &mut self.sockets[index];
            if matches!(socket.phase, Phase::Closing | Phase::Closed) {
                continue;
            }
            self.opened -= usize::from(socket.phase == Phase::Open);
            socket.phase = Phase::Closing;
            socket.out.extend_from_slice(&close);
            socket.flush(index)?;
        }
        Ok(())
    }

    /// Like [`end`](Self::end), while the other sessions continue.
    pub(super) fn end_with(
        &mut self,
        sessions: std::ops::Range<usize>,
        handler: &mut impl Handler,
    ) -> Result<()> {
        let mut last_read = Instant::now();
        self.end(sessions, |fleet| {
            if last_read.elapsed() >= READ_INTERVAL {
                fleet.poll_once(Duration::ZERO, handler)?;
                while fleet.events.iter().count() == fleet.events.capacity() {
                    fleet.poll_once(Duration::ZERO, handler)?;
                }
                last_read = Instant::now();
            }
            Ok(())
        })
    }

    /// Returns the silences since the last call, including those that continue.
    pub(super) fn take_silences(&mut self) -> Silences {
        let (now, timeout) = (Instant::now(), self.granted());
        self.sockets.iter().for_each(|socket| self.silences.record(socket, now, timeout));
        std::mem::take(&mut self.silences)
    }

    /// Returns the number of these sessions that have a connection.
    pub(super) fn connected(&self, sessions: std::ops::Range<usize>) -> usize {
        self.sockets[sessions].iter().filter(|socket| socket.phase != Phase::Closed).count()
    }

    /// Returns the time of a session's last send.
    pub(super) fn last_sent(&self, index: usize) -> Instant {
        self.sockets[index].last_sent
    }

    /// Returns the negotiated session timeout.
    pub(super) fn granted(&self) -> Duration {
        Duration::from_millis(self.granted_ms.into())
    }

    /// Appends to the output of session `index` and sends it.
    pub(super) fn send(&mut self, index: usize, write: impl FnOnce(&mut Vec<u8>)) -> Result<()> {
        let socket = &mut self.sockets[index];
        write(&mut socket.out);
        socket.flush(index)
    }

    /// Like [`poll_once`](Self::poll_once), but returns at `due` with sub-millisecond precision.
    pub(super) fn poll_until(&mut self, due: Instant, handler: &mut impl Handler) -> Result<()> {
        let timeout = due.saturating_duration_since(Instant::now());
        if !timeout.is_zero() {
            let timeout = Timespec {
                tv_sec: timeout.as_secs().try_into().unwrap_or(i64::MAX),
                tv_nsec: timeout.subsec_nanos().into(),
            };
            match poll(&mut [PollFd::new(self.poll.registry(), PollFlags::IN)], Some(&timeout)) {
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(BenchError::Poll(error.into())),
            }
        }
        self.poll_once(Duration::ZERO, handler)
    }

    /// Waits up to `timeout` for socket events and handles them.
    pub(super) fn poll_once(&mut self, timeout: Duration, handler: &mut impl Handler) -> Result<()> {
        match self.poll.poll(&mut self.events, Some(timeout)) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(()),
            other => other.map_err(BenchError::Poll)?,
        }
        let (now, timeout) = (Instant::now(), self.granted());
        for event in &self.events {
            let index = event.token().0;
            let socket = &mut self.sockets[index];
            if event.is_readable() {
                self.silences.record(socket, now, timeout);
                socket.last_received = now;
                let ends = event.is_read_closed();
                let was_open = socket.phase == Phase::Open;
                if let Some(granted_ms) = socket.read(index, ends, &mut self.scratch, handler)? {
                    self.opened += 1;
                    self.granted_ms = granted_ms.unsigned_abs();
                    self.ping_interval = Duration::from_millis(self.granted_ms.into()) / 3;
                    self.pings.push_back((Instant::now() + self.ping_interval, index));
                    handler.on_open(index);
                }
                self.opened -= usize::from(was_open && socket.phase == Phase::Closed);
            }
            if socket.phase != Phase::Closed && (!socket.out.is_empty() || socket.stream.has_unsent()) {
                socket.flush(index)?;
            }
        }
        Ok(())
    }

    /// Runs one poll iteration, sending only heartbeats.
    pub(super) fn keep_alive(&mut self) -> Result<()> {
        self.keep_alive_with(&mut OnlyPings)
    }

    /// Sends due heartbeats and runs one poll iteration with `handler`.
    pub(super) fn keep_alive_with(&mut self, handler: &mut impl Handler) -> Result<()> {
        self.send_heartbeats()?;
        self.retry_overdue()?;
        let until_next = self
            .pings
            .front()
            .map_or(REPLY_TIMEOUT, |&(due, _)| due.saturating_duration_since(Instant::now()));
        self.poll_once(until_next.min(Duration::from_millis(100)), handler)
    }

    /// Sends the heartbeats that are due.
    pub(super) fn send_heartbeats(&mut self) -> Result<()> {
        let now = Instant::now();
        while let Some(&(due, index)) = self.pings.front()
            && due <= now
        {
            self.pings.pop_front();
            let socket = &mut self.sockets[index];
            if socket.phase != Phase::Open {
                continue;
            }
            self.pings.push_back((now + self.ping_interval, index));
            socket.out.extend_from_slice(&self.ping);
            socket.flush(index)?;
        }
        Ok(())
    }

    /// Closes every session and waits for the server to close the connections.
    pub(super) fn close(mut self) -> Result<()> {
        let all = 0..self.sockets.len();
        self.end(all.clone(), |_| Ok(()))?;
        let deadline = Instant::now() + REPLY_TIMEOUT;
        while self.connected(all.clone()) > 0 {
            if Instant::now() > deadline {
                let unanswered = self.connected(all);
                return Err(BenchError::Unanswered { unanswered, waited_s: REPLY_TIMEOUT.as_secs() });
            }
            self.poll_once(Duration::from_millis(100), &mut OnlyPings)?;
        }
        Ok(())
    }
}

/// Handler for sessions that send only heartbeats.
struct OnlyPings;

impl Handler for OnlyPings {
    fn on_batch(&mut self, _index: usize) {}

    fn on_reply(&mut self, index: usize, payload: &[u8], _out: &mut Vec<u8>) -> Result<()> {
        match payload.first_chunk() {
            Some(&xid) if i32::from_be_bytes(xid) == Xid::PING.0 => Ok(()),
            _ => Err(BenchError::Protocol { index }),
        }
    }
}

impl Socket {
    fn cut(&mut self) {
        self.phase = Phase::Closed;
        // Fails harmlessly if the peer has already closed.
        let _ = self.stream.socket().shutdown(std::net::Shutdown::Both);
    }

    /// Drains the socket, up to EOF if `ends` is set. Returns the negotiated session timeout if the handshake
    /// completed.
    fn read(
        &mut self,
        index: usize,
        ends: bool,
        scratch: &mut Vec<u8>,
        handler: &mut impl Handler,
    ) -> Result<Option<i32>> {
        let mut granted = None;
        loop {
            let kept = self.partial.len();
            if scratch.len() < kept + MIN_BUFFER_BYTES {
                scratch.resize(kept + SCRATCH, 0);
            }
            scratch[..kept].copy_from_slice(&self.partial);
            let Received { bytes: read, is_drained } = match self.stream.read(&mut scratch[kept..]) {
                Ok(received) => received,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(granted),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error)
                    if matches!(
                        error.kind(),
                        io::ErrorKind::ConnectionReset | io::ErrorKind::ConnectionRefused
                    ) =>
                {
                    Received { bytes: 0, is_drained: true }
                }
                Err(source) => return Err(BenchError::Socket { index, source }),
            };
            if read == 0 {
                match std::mem::replace(&mut self.phase, Phase::Closed) {
                    Phase::Closing | Phase::Closed => {}
                    Phase::Handshake => handler.on_refused(index)?,
                    Phase::Open => handler.on_closed(index)?,
                }
                return Ok(granted);
            }
            let used = self.take_frames(index, &scratch[..kept + read], handler, &mut granted)?;
            self.partial.clear();
            if used < kept + read {
                self.partial.extend_from_slice(&scratch[used..kept + read]);
            }
            // An EOF that was already reported causes no further event.
            if is_drained && !ends {
                return Ok(granted);
            }
        }
    }

    fn take_frames(
        &mut self,
        index: usize,
        bytes: &[u8],
        handler: &mut impl Handler,
        granted: &mut Option<i32>,
    ) -> Result<usize> {
        let mut used = 0;
        if self.phase == Phase::Open {
            handler.on_batch(index);
        }
        loop {
            let payload = match scan(&bytes[used..], usize::MAX) {
                Scan::Frame(range) => &bytes[used..][range],
                Scan::NeedMore(_) => return Ok(used),
                Scan::Negative(_) | Scan::TooLong { .. } => return Err(BenchError::Protocol { index }),
            };
            used += ostler_wire::frame::LENGTH_BYTES + payload.len();
            match self.phase {
                Phase::Handshake => {
                    let response = ConnectResponse::decode(payload);
                    let response = response.ok().filter(|response| !response.is_expired());
                    let password = response.as_ref().and_then(|response| response.password?.try_into().ok());
                    let (Some(response), Some(password)) = (response, password) else {
                        self.phase = Phase::Closed;
                        handler.on_refused(index)?;
                        return Ok(used);
                    };
                    *granted = Some(response.timeout_ms);
                    (self.session, self.password) = (response.session, password);
                    self.phase = Phase::Open;
                    self.out = Vec::new();
                }
                Phase::Open => handler.on_reply(index, payload, &mut self.out)?,
                // The reply to closeSession, and heartbeats before it.
                Phase::Closing | Phase::Closed => {}
            }
        }
    }

    /// Queues a connect request that resumes the session or opens a new one.
    fn ask(&mut self, timeout_ms: i32) {
        ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid::ZERO,
            timeout_ms,
            session: self.session,
            password: Some(&self.password),
            read_only: Some(false),
        }
        .encode(&mut self.out);
    }

    /// Writes until the socket would block. The rest is sent on the next writable event.
    fn flush(&mut self, index: usize) -> Result<()> {
        self.last_sent = Instant::now();
        while self.sent < self.out.len() {
            match self.stream.write(&self.out[self.sent..]) {
                Ok(written) => self.sent += written,
                // `NotConnected`: the connection is still being established.
                Err(error)
                    if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::NotConnected) =>
                {
                    return Ok(());
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // The read path reports the close after it has consumed the remaining data.
                Err(error)
                    if matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) =>
                {
                    break;
                }
                Err(source) => return Err(BenchError::Socket { index, source }),
            }
        }
        self.out.clear();
        self.sent = 0;
        // Unsent TLS bytes are retried on the next writable event. The read path reports a close.
        let _ = self.stream.flush();
        Ok(())
    }
}

/// Returns an address of `server` that accepts connections, or else its first. The server may not have started yet.
fn reachable_address(server: &str) -> io::Result<SocketAddr> {
    /// Time for a name's addresses to answer. Each starts 250 ms after the one before it.
    const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
    let server = server.parse::<ServerAddress>().map_err(io::Error::other)?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let addresses = net::resolve(&server.host, server.port).await?;
        if addresses.len() > 1
            && let Ok(Ok(stream)) = net::timeout(PROBE_TIMEOUT, net::connect_to_any(addresses.clone())).await
        {
            return stream.peer_addr();
        }
        addresses.first().copied().ok_or_else(|| io::ErrorKind::NotFound.into())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_server::{FakeServer, Fault};

    #[test]
    fn sessions_are_opened_kept_alive_and_closed() {
        let server = FakeServer::start(Fault::Nothing);
        let mut fleet = Fleet::new(&server.address.as_str().into(), 60).unwrap();
        let sessions = 2 * HANDSHAKES + 3;
        fleet.open(5).unwrap();
        fleet.open(sessions).unwrap();
        assert_eq!(server.sessions_open(), sessions);
        while server.pings() < 3 * sessions {
            fleet.keep_alive().unwrap();
        }
        fleet.close().unwrap();
        assert_eq!(server.sessions_open(), 0);
    }

    #[test]
    fn a_reconnect_without_an_answer_is_abandoned_for_the_next_server() {
        let (server, silent) =
            (FakeServer::start(Fault::Nothing), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let servers = format!("{},{}", server.address, silent.local_addr().unwrap());
        let mut fleet = Fleet::new(&servers.as_str().into(), 60_000).unwrap();
        fleet.open(1).unwrap();
        fleet.cut(0..1);
        fleet.reconnect(0..1, 1, Duration::from_millis(200)).unwrap();
        while fleet.opened == 0 {
            fleet.keep_alive().unwrap();
        }
        assert!(fleet.abandoned() > 0);
        // The abandoned connection has ended, or this would block.
        let mut request = Vec::new();
        io::Read::read_to_end(&mut silent.accept().unwrap().0, &mut request).unwrap();
    }

    #[test]
    fn unreachable_server_is_an_error() {
        // A closed listener's port could be reused, or stay open in a child process of another test.
        let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        socket.bind(&std::net::SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
        let address = socket.local_addr().unwrap().as_socket().unwrap().to_string();
        let outcome = Fleet::new(&address.as_str().into(), 1000).unwrap().open(1);
        assert!(matches!(outcome, Err(BenchError::Connect { .. })), "{outcome:?}");
    }
}
