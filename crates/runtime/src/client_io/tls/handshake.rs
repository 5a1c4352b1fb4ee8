//! Handshakes, on threads that give way to all others.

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
use ostler_engine::Millis;
use ostler_platform::clock;
use ostler_platform::log_rate_limit::{self, Line};
use ostler_platform::tls::FIRST_BYTE;
use ostler_tls::rustls::{self, InvalidMessage};
use ostler_types::AuthId;
use socket2::SockRef;

use super::TlsStats;
use super::judge::{Judge, Refusal};
use super::keys::Keys;
use super::lookup::{NameLookup, Nameless};
use crate::audit::AuditLog;
use crate::client_io::worker::Dealer;
use crate::limits::admission::Place;
use crate::messages::Arrival;
use crate::tls_stream::{Encryption, Failure, Reading, Secured};

const WAKE: Token = Token(usize::MAX);
const EVENTS: usize = 256;
/// Room for the longest handshake message, and for more.
const SCRATCH_BYTES: usize = 128 << 10;
/// How much these threads give way, of 19: beside another thread that has as much to do they get a quarter of the time.
#[cfg(target_os = "linux")]
const NICE: i32 = 5;
/// A client that is refused has this long to read why.
const LINGER_MS: Millis = 1_000;

/// Somebody who begins a TLS connection.
pub struct Beginner {
    pub stream: std::net::TcpStream,
    pub peer: SocketAddr,
    pub place: Place,
    pub is_linearizable: bool,
    /// What has been read already.
    pub received: Vec<u8>,
}

/// How connections get to the threads that do handshakes.
pub struct Handshakes {
    threads: Vec<(Sender<(Beginner, InProgress)>, Waker)>,
    next: AtomicUsize,
    limit: Option<u64>,
    stats: Arc<TlsStats>,
    stop: Arc<AtomicBool>,
}

impl Handshakes {
    /// For that many threads, which do not run yet.
    pub fn new(
        config: &ClientTls,
        keys: &Arc<Keys>,
        timeout: Duration,
        threads: usize,
        audit: Option<&Arc<AuditLog>>,
    ) -> std::io::Result<(Arc<Handshakes>, Vec<HandshakeThread>, Option<NameLookup>)> {
        let (stats, stop) = (Arc::new(TlsStats::default()), Arc::new(AtomicBool::new(false)));
        let judge = Arc::new(Judge::new(config, keys.trust_store(), stats.clone(), audit.cloned()));
        let lookup = config.looks_names_up.then(|| NameLookup::new(judge.clone()));
        let (nameless, lookup) = lookup.unzip();
        let (mut ways, mut all) = (Vec::new(), Vec::new());
        for _ in 0..threads {
            let poll = Poll::new()?;
            let (sender, beginners) = channel();
            ways.push((sender, Waker::new(poll.registry(), WAKE)?));
            all.push(HandshakeThread {
                poll,
                beginners,
                keys: keys.clone(),
                judge: judge.clone(),
                nameless: nameless.clone(),
                timeout_ms: timeout.as_millis() as Millis,
                stop: stop.clone(),
                pending: BTreeMap::new(),
                deadlines: VecDeque::new(),
                lingering: VecDeque::new(),
                next: 0,
            });
        }
        let limit = config.max_handshakes.map(|limit| u64::from(limit.get()));
        let handshakes = Handshakes { threads: ways, next: AtomicUsize::new(0), limit, stats, stop };
        Ok((Arc::new(handshakes), all, lookup))
    }

    /// Begins a handshake, unless too many are in progress.
    pub fn begin(&self, beginner: Beginner) {
        if let Some(limit) = self.limit.filter(|&limit| self.stats.outstanding() >= limit) {
            self.stats.exceeded.fetch_add(1, Ordering::Relaxed);
            let line = "too many TLS handshakes at a time (netty.server.outstandingHandshake.limit)";
            if let Some(text) = log_rate_limit::due(Line::warning(line)) {
                tracing::warn!(peer = %beginner.peer, limit, "{text}");
            }
            // A reset tells the client at once, and leaves nothing behind here.
            let _ = SockRef::from(&beginner.stream).set_linger(Some(Duration::ZERO));
            return;
        }
        let progress = InProgress::new(&self.stats);
        let (thread, waker) = &self.threads[self.next.fetch_add(1, Ordering::Relaxed) % self.threads.len()];
        // Both fail only if the thread has ended with the server.
        let _ = thread.send((beginner, progress));
        let _ = waker.wake();
    }

    pub fn stats(&self) -> Arc<TlsStats> {
        self.stats.clone()
    }

    /// Ends the threads, and the handshakes in progress.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
        for (_, waker) in &self.threads {
            // See `begin`.
            let _ = waker.wake();
        }
    }
}

/// A handshake that is counted until this is dropped.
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

/// One of the threads.
pub struct HandshakeThread {
    poll: Poll,
    beginners: Receiver<(Beginner, InProgress)>,
    keys: Arc<Keys>,
    judge: Arc<Judge>,
    /// For clients whose names are to be looked up, if they may be.
    nameless: Option<Sender<Nameless>>,
    timeout_ms: Millis,
    stop: Arc<AtomicBool>,
    /// By token; none is used twice.
    pending: BTreeMap<usize, Pending>,
    /// When each client must have answered, oldest first. One that has is there once more.
    deadlines: VecDeque<(Millis, usize)>,
    /// When those are dropped that were refused, oldest first.
    lingering: VecDeque<(Millis, usize)>,
    next: usize,
}

/// A client in the middle of a handshake.
struct Pending {
    stream: TcpStream,
    peer: SocketAddr,
    place: Place,
    is_linearizable: bool,
    /// `None` before it has said anything: a silent one costs little.
    encryption: Option<Encryption>,
    deadline: Millis,
    /// `None` once it is refused, and reads why.
    progress: Option<InProgress>,
}

/// How a handshake stands.
enum Step {
    /// The client is to go on.
    Waits,
    /// The same, after an answer.
    Answered,
    /// It is over, and this has come behind it.
    Done(Vec<u8>),
}

impl HandshakeThread {
    /// Runs until told to stop, and gives the workers their connections.
    pub fn run(&mut self, mut dealer: Dealer) {
        // On Linux this is about the calling thread alone. Without it handshakes compete with requests.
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
                tracing::error!(%error, "cannot wait for TLS handshakes, stopping");
                ostler_platform::process::exit(ostler_platform::process::EXIT_FAILURE);
            }
            while let Ok((beginner, progress)) = self.beginners.try_recv() {
                self.begin(beginner, progress, &mut scratch, &mut dealer);
            }
            for event in events.iter().filter(|event| event.token() != WAKE) {
                let is_closed = event.is_read_closed() || event.is_error();
                self.go_on(event.token().0, is_closed, &mut scratch, &mut dealer);
            }
            // The poll has found every connection that had said something by then.
            if events.iter().count() < EVENTS {
                self.end_overdue(now);
            }
        }
    }

    fn begin(&mut self, beginner: Beginner, progress: InProgress, scratch: &mut [u8], dealer: &mut Dealer) {
        let Beginner { stream, peer, place, is_linearizable, received } = beginner;
        let progress = Some(progress);
        let mut stream = TcpStream::from_std(stream);
        let token = self.next;
        self.next += 1;
        let interest = Interest::READABLE | Interest::WRITABLE;
        if let Err(error) = self.poll.registry().register(&mut stream, Token(token), interest) {
            if let Some(text) =
                log_rate_limit::due(Line::warning("cannot watch a new connection, closing it"))
            {
                tracing::warn!(%peer, %error, "{text}");
            }
            return;
        }
        let deadline = clock::now() + self.timeout_ms;
        let mut pending =
            Pending { stream, peer, place, is_linearizable, encryption: None, deadline, progress };
        self.deadlines.push_back((deadline, token));
        if !received.is_empty() {
            scratch[..received.len()].copy_from_slice(&received);
            let step = pending.hello(&self.keys, &mut scratch[..received.len()]);
            return self.conclude(token, pending, step, dealer);
        }
        self.pending.insert(token, pending);
    }

    /// A socket has something to read, takes more, or is closed.
    fn go_on(&mut self, token: usize, is_closed: bool, scratch: &mut [u8], dealer: &mut Dealer) {
        let Some(mut pending) = self.pending.remove(&token) else { return };
        if pending.progress.is_none() {
            if pending.is_read_out(scratch) {
                return;
            }
            self.pending.insert(token, pending);
            return;
        }
        // A client that has given up before its turn came is not worth the work.
        let step = if is_closed && pending.encryption.is_none() {
            Err(Refusal::Left)
        } else {
            pending.read(&self.keys, scratch)
        };
        self.conclude(token, pending, step, dealer);
    }

    fn conclude(
        &mut self,
        token: usize,
        mut pending: Pending,
        step: Result<Step, Refusal>,
        dealer: &mut Dealer,
    ) {
        let refusal = match step {
            Ok(Step::Waits) => {
                self.pending.insert(token, pending);
                return;
            }
            Ok(Step::Answered) => {
                // The client has the whole time again: what it had to wait for us is not its fault.
                pending.deadline = clock::now() + self.timeout_ms;
                self.deadlines.push_back((pending.deadline, token));
                self.pending.insert(token, pending);
                return;
            }
            Ok(Step::Done(early)) => {
                match self.judge.identities(pending.encryption.as_ref(), pending.peer.ip(), None) {
                    Ok(identities) => return self.hand_over(pending, identities, early, dealer),
                    Err(Refusal::Name(_)) if self.nameless.is_some() => return self.look_up(pending, early),
                    Err(refusal) => refusal,
                }
            }
            Err(refusal) => refusal,
        };
        self.judge.refuse(&refusal, pending.peer);
        if pending.say_why() {
            pending.deadline = clock::now() + LINGER_MS;
            self.lingering.push_back((pending.deadline, token));
            self.pending.insert(token, pending);
        }
    }

    /// The certificate names no address, but may name the host that has it.
    fn look_up(&self, pending: Pending, early: Vec<u8>) {
        let Pending { mut stream, peer, place, is_linearizable, encryption, progress, deadline } = pending;
        // It fails only for a socket that is not registered.
        let _ = self.poll.registry().deregister(&mut stream);
        let stream = stream.into();
        if let (Some(lookup), Some(encryption)) = (&self.nameless, encryption) {
            // The threads that look names up end after this one.
            let client =
                Nameless { stream, peer, place, is_linearizable, encryption, early, progress, deadline };
            let _ = lookup.send(client);
        }
    }

    fn hand_over(&self, pending: Pending, identities: Vec<AuthId>, early: Vec<u8>, dealer: &mut Dealer) {
        let Pending { mut stream, peer, place, is_linearizable, encryption, .. } = pending;
        // It fails only for a socket that is not registered.
        let _ = self.poll.registry().deregister(&mut stream);
        let secured = encryption.map(|encryption| Box::new(Secured { encryption, early }));
        dealer.give(Arrival { stream: stream.into(), peer, place, is_linearizable, secured, identities });
        dealer.wake();
    }

    /// Closes connections that have said nothing for too long.
    fn end_overdue(&mut self, now: Millis) {
        let due = |queue: &mut VecDeque<(Millis, usize)>| queue.pop_front_if(|&mut (at, _)| at <= now);
        while let Some((at, token)) = due(&mut self.deadlines).or_else(|| due(&mut self.lingering)) {
            let is_overdue = self.pending.get(&token).is_some_and(|pending| pending.deadline == at);
            if is_overdue
                && let Some(pending) = self.pending.remove(&token)
                && pending.progress.is_some()
            {
                self.judge.refuse(&Refusal::Silent(self.timeout_ms), pending.peer);
            }
        }
    }
}

impl Pending {
    /// Reads the socket empty.
    fn read(&mut self, keys: &Keys, scratch: &mut [u8]) -> Result<Step, Refusal> {
        let Some(encryption) = &mut self.encryption else {
            return match self.stream.read(scratch) {
                Ok(0) => Err(Refusal::Left),
                Ok(count) => self.hello(keys, &mut scratch[..count]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(Step::Waits),
                Err(_) => Err(Refusal::Left),
            };
        };
        let mut early = Vec::new();
        while encryption.facts().is_handshaking() {
            match encryption.read(&mut self.stream, scratch, &mut early) {
                Ok(Reading::Nothing) => break,
                Ok(Reading::End) if encryption.facts().is_handshaking() => return Err(Refusal::Gone),
                Ok(_) => {}
                Err(Failure::Socket) => return Err(Refusal::Gone),
                Err(Failure::Tls(error)) => return Err(Refusal::Tls(error)),
            }
        }
        self.answer(early)
    }

    /// Takes the first that a client says.
    fn hello(&mut self, keys: &Keys, bytes: &mut [u8]) -> Result<Step, Refusal> {
        if bytes[0] != FIRST_BYTE {
            return Err(Refusal::Tls(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)));
        }
        let mut encryption = Encryption::new(keys.current()).map_err(Refusal::Tls)?;
        let mut early = Vec::new();
        let opened = encryption.open(bytes, &mut early);
        self.encryption = Some(encryption);
        opened.map_err(Refusal::Tls)?;
        self.answer(early)
    }

    fn answer(&mut self, early: Vec<u8>) -> Result<Step, Refusal> {
        let Some(encryption) = &mut self.encryption else { return Ok(Step::Waits) };
        let has_answer = encryption.has_unsent();
        encryption.flush(&mut self.stream).map_err(|_| Refusal::Gone)?;
        Ok(match encryption.facts().is_handshaking() {
            false => Step::Done(early),
            true if has_answer => Step::Answered,
            true => Step::Waits,
        })
    }

    /// Tells the client why it is refused, if there are words for it. Returns whether it has to be waited for: closing with
    /// unread input could destroy them.
    fn say_why(&mut self) -> bool {
        self.progress = None;
        let has_said = self.encryption.take().is_some_and(|mut encryption| {
            encryption.has_unsent() && encryption.flush(&mut self.stream).is_ok_and(|is_all| is_all)
        });
        has_said && self.stream.shutdown(Shutdown::Write).is_ok()
    }

    /// Whether a refused client is gone.
    fn is_read_out(&mut self, scratch: &mut [u8]) -> bool {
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
