//! TLS handshakes, on low-priority threads.

use std::collections::{BTreeMap, VecDeque};
use std::io::{ErrorKind, Read as _};
use std::net::{Shutdown, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token, Waker};
use ostler_config::ClientTls;
use ostler_engine::Recorder;
use ostler_platform::clock;
use ostler_platform::log_rate_limit::{self, Line};
use ostler_platform::tls::{FIRST_BYTE, Keys};
use ostler_tls::rustls::{self, InvalidMessage};
use ostler_types::AuthId;
use ostler_types::time::{Millis, MonoTime};
use socket2::SockRef;

use super::TlsStats;
use super::lookup::{NameLookup, PendingLookup};
use super::verifier::{ClientVerifier, HandshakeFailure};
use crate::audit::AuditLog;
use crate::client_io::worker::ConnectionDispatcher;
use crate::limits::admission::ConnectionPermit;
use crate::messages::AcceptedConnection;
use crate::tls_stream::{ReadOutcome, TlsStream, TlsStreamError};

const WAKE: Token = Token(usize::MAX);
const EVENTS: usize = 256;
/// Larger than the longest handshake message.
const SCRATCH_BYTES: usize = 128 << 10;
/// Nice value of these threads. Competing with one equally busy thread, they get a quarter of the CPU time.
#[cfg(target_os = "linux")]
const NICE: i32 = 5;
/// Time for a refused client to read the alert.
const LINGER_MS: Millis = Millis(1_000);

/// A connection that is queued for a TLS handshake.
pub struct PendingHandshake {
    pub stream: std::net::TcpStream,
    pub peer: SocketAddr,
    pub place: ConnectionPermit,
    pub is_linearizable: bool,
    /// Bytes already read from the socket.
    pub received: Vec<u8>,
}

/// Distributes connections to the handshake threads.
pub struct Handshakes {
    threads: Vec<(Sender<(PendingHandshake, InProgress)>, Waker)>,
    next: AtomicUsize,
    limit: Option<u64>,
    verifier: Arc<ClientVerifier>,
    stats: Arc<TlsStats>,
    stop: Arc<AtomicBool>,
}

impl Handshakes {
    /// Creates the state for `threads` threads, without starting them.
    pub fn new(
        config: &ClientTls,
        keys: &Arc<Keys>,
        timeout: Duration,
        threads: usize,
        audit: Option<&Arc<AuditLog>>,
    ) -> std::io::Result<(Arc<Handshakes>, Vec<HandshakeThread>, Option<NameLookup>)> {
        let (stats, stop) = (Arc::new(TlsStats::default()), Arc::new(AtomicBool::new(false)));
        let verifier = Arc::new(ClientVerifier::new(config, keys.clone(), stats.clone(), audit.cloned()));
        let lookup = config.looks_names_up.then(|| NameLookup::new(verifier.clone()));
        let (lookups, lookup) = lookup.unzip();
        let (mut senders, mut all) = (Vec::new(), Vec::new());
        for _ in 0..threads {
            let poll = Poll::new()?;
            let (sender, incoming) = channel();
            senders.push((sender, Waker::new(poll.registry(), WAKE)?));
            all.push(HandshakeThread {
                poll,
                incoming,
                keys: keys.clone(),
                verifier: verifier.clone(),
                lookups: lookups.clone(),
                timeout_ms: Millis::from_duration(timeout),
                stop: stop.clone(),
                pending: BTreeMap::new(),
                deadlines: VecDeque::new(),
                lingering: VecDeque::new(),
                next: 0,
            });
        }
        let limit = config.max_handshakes.map(|limit| u64::from(limit.get()));
        let handshakes =
            Handshakes { threads: senders, next: AtomicUsize::new(0), limit, verifier, stats, stop };
        Ok((Arc::new(handshakes), all, lookup))
    }

    /// Starts a handshake, or resets the connection if too many are in progress.
    pub fn begin(&self, handshake: PendingHandshake) {
        if let Some(limit) = self.limit.filter(|&limit| self.stats.outstanding() >= limit) {
            self.stats.exceeded.fetch_add(1, Ordering::Relaxed);
            let line = "too many TLS handshakes at a time (netty.server.outstandingHandshake.limit)";
            if let Some(text) = log_rate_limit::due(Line::warning(line)) {
                tracing::warn!(peer = %handshake.peer, limit, "{text}");
            }
            // A reset notifies the client at once and leaves no socket state behind.
            let _ = SockRef::from(&handshake.stream).set_linger(Some(Duration::ZERO));
            return;
        }
        let progress = InProgress::new(&self.stats);
        let (thread, waker) = &self.threads[self.next.fetch_add(1, Ordering::Relaxed) % self.threads.len()];
        // Both calls fail only if the thread has exited at shutdown.
        let _ = thread.send((handshake, progress));
        let _ = waker.wake();
    }

    /// Has later failures recorded, to explain the sessions that cannot resume.
    pub fn record_failures_in(&self, recorder: &Arc<Recorder>) {
        self.verifier.recorder.get_or_init(|| recorder.clone());
    }

    pub fn stats(&self) -> Arc<TlsStats> {
        self.stats.clone()
    }

    /// Stops the threads and aborts the handshakes in progress.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
        for (_, waker) in &self.threads {
            // See `begin`.
            let _ = waker.wake();
        }
    }
}

/// Counts a handshake as in progress until dropped.
pub(super) struct InProgress(Arc<TlsStats>);

impl InProgress {
    fn new(stats: &Arc<TlsStats>) -> InProgress {
        stats.outstanding.fetch_add(1, Ordering::Relaxed);
        InProgress(stats.clone())
    }
}

impl Drop for InProgress {
    fn drop(&mut self) {
        self.0.outstanding.fetch_sub(1, Ordering::Relaxed);
    }
}

/// State of one handshake thread.
pub struct HandshakeThread {
    poll: Poll,
    incoming: Receiver<(PendingHandshake, InProgress)>,
    keys: Arc<Keys>,
    verifier: Arc<ClientVerifier>,
    /// Queue for reverse DNS lookups, if they are enabled.
    lookups: Option<Sender<PendingLookup>>,
    timeout_ms: Millis,
    stop: Arc<AtomicBool>,
    /// Handshakes by token. Tokens are never reused.
    pending: BTreeMap<usize, Handshake>,
    /// Deadlines for each client's next message, oldest first. Each reply adds a new entry for its client.
    deadlines: VecDeque<(MonoTime, usize)>,
    /// Times at which refused clients are dropped, oldest first.
    lingering: VecDeque<(MonoTime, usize)>,
    next: usize,
}

/// A handshake in progress.
struct Handshake {
    /// `None` once the client is refused and the connection only lingers. It is dropped before the socket, so that a client that
    /// sees the close is no longer counted.
    progress: Option<InProgress>,
    stream: TcpStream,
    peer: SocketAddr,
    place: ConnectionPermit,
    is_linearizable: bool,
    /// `None` until the first bytes arrive, so that a silent connection costs little.
    encryption: Option<TlsStream>,
    deadline: MonoTime,
}

/// Progress of a handshake after a read.
enum HandshakeStep {
    /// Waiting for more input from the client.
    Waiting,
    /// A reply was sent; waiting for the client's next message.
    Answered,
    /// The handshake is complete. Holds the plaintext that followed it.
    Done(Vec<u8>),
}

impl HandshakeThread {
    /// Runs until stopped, and dispatches established connections to the workers.
    pub fn run(&mut self, mut dispatcher: ConnectionDispatcher) {
        // On Linux this affects only the calling thread. Without it, handshakes compete with requests.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::nice(NICE);
        let mut events = Events::with_capacity(EVENTS);
        let mut scratch = vec![0; SCRATCH_BYTES];
        while !self.stop.load(Ordering::Relaxed) {
            let now = clock::now();
            let next = [&self.deadlines, &self.lingering].map(|queue| queue.front().map(|&(at, _)| at));
            let timeout = next.into_iter().flatten().min().map(|at| clock::until(at, now));
            if let Err(error) = self.poll.poll(&mut events, timeout)
                && error.kind() != ErrorKind::Interrupted
            {
                tracing::error!(%error, "failed to poll TLS handshakes, stopping");
                ostler_platform::process::exit(ostler_platform::process::EXIT_FAILURE);
            }
            while let Ok((handshake, progress)) = self.incoming.try_recv() {
                self.begin(handshake, progress, &mut scratch, &mut dispatcher);
            }
            for event in events.iter().filter(|event| event.token() != WAKE) {
                let is_closed = event.is_read_closed() || event.is_error();
                self.handle_event(event.token().0, is_closed, &mut scratch, &mut dispatcher);
            }
            // Time out clients only if the poll has returned every ready connection.
            if events.iter().count() < EVENTS {
                self.close_overdue(now);
            }
        }
    }

    fn begin(
        &mut self,
        handshake: PendingHandshake,
        progress: InProgress,
        scratch: &mut [u8],
        dispatcher: &mut ConnectionDispatcher,
    ) {
        let PendingHandshake { stream, peer, place, is_linearizable, received } = handshake;
        let progress = Some(progress);
        let mut stream = TcpStream::from_std(stream);
        let token = self.next;
        self.next += 1;
        let interest = Interest::READABLE | Interest::WRITABLE;
        if let Err(error) = self.poll.registry().register(&mut stream, Token(token), interest) {
            if let Some(text) = log_rate_limit::due(Line::warning(
                "failed to register a new connection for polling, closing it",
            )) {
                tracing::warn!(%peer, %error, "{text}");
            }
            return;
        }
        let deadline = clock::now() + self.timeout_ms;
        let mut pending =
            Handshake { stream, peer, place, is_linearizable, encryption: None, deadline, progress };
        self.deadlines.push_back((deadline, token));
        if !received.is_empty() {
            scratch[..received.len()].copy_from_slice(&received);
            let step = pending.hello(&self.keys, &mut scratch[..received.len()]);
            return self.conclude(token, pending, step, dispatcher);
        }
        self.pending.insert(token, pending);
    }

    /// Handles a socket that is readable, writable or closed.
    fn handle_event(
        &mut self,
        token: usize,
        is_closed: bool,
        scratch: &mut [u8],
        dispatcher: &mut ConnectionDispatcher,
    ) {
        let Some(mut pending) = self.pending.remove(&token) else { return };
        if pending.progress.is_none() {
            if pending.drain(scratch) {
                return;
            }
            self.pending.insert(token, pending);
            return;
        }
        // Skip the handshake if the client disconnected while it was queued.
        let step = if is_closed && pending.encryption.is_none() {
            Err(HandshakeFailure::ClosedEarly)
        } else {
            pending.read(&self.keys, scratch)
        };
        self.conclude(token, pending, step, dispatcher);
    }

    fn conclude(
        &mut self,
        token: usize,
        mut pending: Handshake,
        step: Result<HandshakeStep, HandshakeFailure>,
        dispatcher: &mut ConnectionDispatcher,
    ) {
        let refusal = match step {
            Ok(HandshakeStep::Waiting) => {
                self.pending.insert(token, pending);
                return;
            }
            Ok(HandshakeStep::Answered) => {
                // Restart the timeout, so that time spent waiting for the server does not count against the client.
                pending.deadline = clock::now() + self.timeout_ms;
                self.deadlines.push_back((pending.deadline, token));
                self.pending.insert(token, pending);
                return;
            }
            Ok(HandshakeStep::Done(early)) => {
                match self.verifier.identities(pending.encryption.as_ref(), pending.peer.ip(), None) {
                    Ok(identities) => return self.hand_over(pending, identities, early, dispatcher),
                    Err(HandshakeFailure::NameMismatch(_)) if self.lookups.is_some() => {
                        return self.look_up(pending, early);
                    }
                    Err(refusal) => refusal,
                }
            }
            Err(refusal) => refusal,
        };
        self.verifier.refuse(&refusal, pending.peer);
        if pending.send_alert() {
            pending.deadline = clock::now() + LINGER_MS;
            self.lingering.push_back((pending.deadline, token));
            self.pending.insert(token, pending);
        }
    }

    /// Queues a reverse DNS lookup: the certificate does not match the address, but may match its host name.
    fn look_up(&self, pending: Handshake, early: Vec<u8>) {
        let Handshake { mut stream, peer, place, is_linearizable, encryption, progress, deadline } = pending;
        // Fails only for a socket that is not registered.
        let _ = self.poll.registry().deregister(&mut stream);
        let stream = stream.into();
        if let (Some(lookup), Some(encryption)) = (&self.lookups, encryption) {
            // The lookup threads outlive this thread.
            let client =
                PendingLookup { stream, peer, place, is_linearizable, encryption, early, progress, deadline };
            let _ = lookup.send(client);
        }
    }

    fn hand_over(
        &self,
        pending: Handshake,
        identities: Vec<AuthId>,
        early: Vec<u8>,
        dispatcher: &mut ConnectionDispatcher,
    ) {
        let Handshake { mut stream, peer, place, is_linearizable, encryption, progress, .. } = pending;
        drop(progress);
        // Fails only for a socket that is not registered.
        let _ = self.poll.registry().deregister(&mut stream);
        let secured = encryption.map(|encryption| self.verifier.session(encryption, early, peer));
        dispatcher.give(AcceptedConnection {
            stream: stream.into(),
            peer,
            permit: place,
            is_linearizable,
            tls_session: secured,
            identities,
        });
        dispatcher.wake();
    }

    /// Closes connections whose deadline has passed.
    fn close_overdue(&mut self, now: MonoTime) {
        let due = |queue: &mut VecDeque<(MonoTime, usize)>| queue.pop_front_if(|&mut (at, _)| at <= now);
        while let Some((at, token)) = due(&mut self.deadlines).or_else(|| due(&mut self.lingering)) {
            let is_overdue = self.pending.get(&token).is_some_and(|pending| pending.deadline == at);
            if is_overdue
                && let Some(pending) = self.pending.remove(&token)
                && pending.progress.is_some()
            {
                self.verifier.refuse(&HandshakeFailure::TimedOut(self.timeout_ms), pending.peer);
            }
        }
    }
}

impl Handshake {
    /// Reads until the socket is drained or the handshake is complete.
    fn read(&mut self, keys: &Keys, scratch: &mut [u8]) -> Result<HandshakeStep, HandshakeFailure> {
        let Some(encryption) = &mut self.encryption else {
            return match self.stream.read(scratch) {
                Ok(0) => Err(HandshakeFailure::ClosedEarly),
                Ok(count) => self.hello(keys, &mut scratch[..count]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(HandshakeStep::Waiting),
                Err(_) => Err(HandshakeFailure::ClosedEarly),
            };
        };
        let mut early = Vec::new();
        while encryption.tls_state().is_handshaking() {
            match encryption.read(&mut self.stream, scratch, &mut early) {
                Ok(ReadOutcome::Nothing) => break,
                Ok(ReadOutcome::End) if encryption.tls_state().is_handshaking() => {
                    return Err(HandshakeFailure::Closed);
                }
                Ok(_) => {}
                Err(TlsStreamError::Socket) => return Err(HandshakeFailure::Closed),
                Err(TlsStreamError::Tls(error)) => return Err(HandshakeFailure::Tls(error)),
            }
        }
        self.answer(early)
    }

    /// Processes the client's first bytes.
    fn hello(&mut self, keys: &Keys, bytes: &mut [u8]) -> Result<HandshakeStep, HandshakeFailure> {
        if bytes[0] != FIRST_BYTE {
            return Err(HandshakeFailure::Tls(rustls::Error::InvalidMessage(
                InvalidMessage::InvalidContentType,
            )));
        }
        let mut encryption =
            TlsStream::new(keys.current().accepting.config.clone()).map_err(HandshakeFailure::Tls)?;
        encryption.hello = keys.register_hello(bytes);
        let mut early = Vec::new();
        let opened = encryption.open(bytes, &mut early);
        self.encryption = Some(encryption);
        opened.map_err(HandshakeFailure::Tls)?;
        self.answer(early)
    }

    fn answer(&mut self, early: Vec<u8>) -> Result<HandshakeStep, HandshakeFailure> {
        let Some(encryption) = &mut self.encryption else { return Ok(HandshakeStep::Waiting) };
        let has_answer = encryption.has_unsent();
        encryption.flush(&mut self.stream).map_err(|_| HandshakeFailure::Closed)?;
        Ok(match encryption.tls_state().is_handshaking() {
            false => HandshakeStep::Done(early),
            true if has_answer => HandshakeStep::Answered,
            true => HandshakeStep::Waiting,
        })
    }

    /// Sends the pending alert, if any. Returns whether the connection must linger: closing with unread input could
    /// destroy the alert.
    fn send_alert(&mut self) -> bool {
        self.progress = None;
        let has_sent = self.encryption.take().is_some_and(|mut encryption| {
            encryption.has_unsent() && encryption.flush(&mut self.stream).is_ok_and(|is_all| is_all)
        });
        has_sent && self.stream.shutdown(Shutdown::Write).is_ok()
    }

    /// Discards input from a refused client. Returns whether it has disconnected.
    fn drain(&mut self, scratch: &mut [u8]) -> bool {
        loop {
            match self.stream.read(scratch) {
                Ok(0) => return true,
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => return true,
            }
        }
    }
}
