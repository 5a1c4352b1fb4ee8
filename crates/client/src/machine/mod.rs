//! The client's state machine: server selection, request scheduling and session expiry. It uses no sockets, clocks or
//! external sources of randomness.
//!
//! A driver reports external events to [`Machine`] by calling its methods, each with the time since an arbitrary
//! origin. It takes the actions to perform from [`Machine::next_action`] and the bytes to send from
//! [`Machine::output`], and calls [`Machine::tick`] no later than [`Machine::deadline`]. The machine is deterministic.
//!
//! ```text
//!            .----------- every failure: Waiting ------------.
//!            v                                               |
//! Listing -> Waiting -> Dialing -> Handshaking -> Serving ------'
//!   (who?)   (pause)     (TCP)    (handshake)     |
//!                                                 '-> Over: closed, refused, or expired without a successor
//! ```
//!
//! The smallest driver, with a blocking socket:
//!
//! ```
//! # ostler_doctest::serve(async |address| {
//! # use ostler_client::machine::{Effect, Submission};
//! # let mut frame = Vec::new();
//! # ostler_client::Request::Exists { path: "/".into(), watch: false }.encode(ostler_client::Xid(0), &mut frame);
//! # let (caller, op, effect) = (ostler_doctest::StubCaller, ostler_client::OpCode::Exists, Effect::None);
//! # let request = Submission { caller, op, frame, versioned: false, effect, session: None };
//! # let mut machine = ostler_doctest::machine();
//! use std::io::{ErrorKind, Read, Write};
//! use std::net::TcpStream;
//! use std::time::{Duration, Instant};
//!
//! use ostler_client::machine::Action;
//! use ostler_client::{AttemptError, LossCause};
//!
//! let (start, mut socket, mut buffer) = (Instant::now(), None::<TcpStream>, [0; 4096]);
//! machine.submit(Duration::ZERO, request);
//! while !machine.is_over() {
//!     machine.tick(start.elapsed());
//!     while let Some(action) = machine.next_action() {
//!         match action {
//!             Action::ListServers => machine.servers(start.elapsed(), vec![address.parse()?]),
//!             Action::Connect { attempt, server } => match TcpStream::connect((server.host.as_str(), server.port)) {
//!                 Ok(opened) => {
//!                     opened.set_read_timeout(Some(Duration::from_millis(10)))?;
//!                     socket = Some(opened);
//!                     machine.connected(start.elapsed(), attempt);
//!                 }
//!                 Err(error) => {
//!                     machine.connect_failed(start.elapsed(), attempt, AttemptError::Connect { server, error });
//!                 }
//!             },
//!             Action::Disconnect => socket = None,
//!             Action::Reply { result, .. } => {
//!                 println!("{:?}", result?.response);
//!                 machine.close(start.elapsed(), None);
//!             }
//!             other => println!("{other:?}"),
//!         }
//!     }
//!     let Some(socket) = &mut socket else {
//!         // Sleep until the next attempt is due.
//!         std::thread::sleep(machine.deadline().unwrap_or_default().saturating_sub(start.elapsed()));
//!         continue;
//!     };
//!     // If this fails, the read below fails too.
//!     machine.wrote(socket.write(machine.output()).unwrap_or(0));
//!     match socket.read(&mut buffer) {
//!         Ok(0) => machine.connection_ended(start.elapsed(), LossCause::ClosedByServer),
//!         Ok(count) => machine.received(start.elapsed(), &buffer[..count]),
//!         // Nothing has arrived yet.
//!         Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
//!         Err(error) => machine.connection_ended(start.elapsed(), LossCause::Io(error.into())),
//!     }
//! }
//! # Ok(()) });
//! ```
//!
//! A session that expired by the client's clock may still exist on the servers. Before opening the successor, the
//! client uses one connection to close the old session (`Phase::Leaving`), which deletes its ephemerals.

mod auth_required;
mod carry_over;
mod connecting;
mod features;
mod in_doubt;
mod read_ordering;
mod replay;
mod requests;
mod rotation;
mod serving;
mod session_end;
mod watches;

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use ostler_types::{EventType, SessionId, Zxid};
use ostler_wire::{OpCode, Response};

pub use carry_over::{Ephemeral, Recreated, Succession};
pub(crate) use features::data_of_server;
pub use requests::{Caller, Effect, Reply, Retry, Submission};
pub use rotation::Backoff;
pub use watches::{WatchKind, WatcherId};

use crate::address::ServerAddress;
use crate::error::{AttemptError, Error};
use crate::state::{Credentials, EndCause, SessionEnd, SessionInfo, Status};
use ostler_connection::LossCause;
use ostler_connection::exchange::ProtocolError;
use ostler_connection::frames::FrameBuffer;

use auth_required::AUTH_REQUIRED;
use carry_over::CarryOver;
use connecting::Handshaking;
use replay::Position;
use requests::Request;
use rotation::Rotation;
use serving::Serving;
use session_end::DeferredClose;
use watches::Watches;

/// The settings of a machine. [`Options`](crate::Options) explains them.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "explained where users see them")]
pub struct Config {
    pub session_timeout: Duration,
    /// 0 to 1.
    pub timeout_jitter: f64,
    pub read_only: bool,
    pub resume: Option<Credentials>,
    pub last_zxid_seen: Zxid,
    pub backoff: Backoff,
    pub attempt_timeout: Option<Duration>,
    pub expire_by_clock: bool,
    pub successor: bool,
    pub retry: Retry,
    pub exactly_once: bool,
    /// Maximum number of requests in flight.
    pub max_outstanding: usize,
    /// Longest frame from the server, in bytes.
    pub max_reply_bytes: usize,
    /// Longest setWatches request, in bytes, approximately.
    pub max_watches_bytes: usize,
    /// Seed of the random source.
    pub seed: u64,
    /// Unused. Kept so that struct literals written for release 0.2 still compile.
    #[doc(hidden)]
    pub plants: (),
}

/// An action for the driver to perform.
#[derive(Debug)]
pub enum Action<T> {
    /// Get the list of servers, then call [`Machine::servers`] or [`Machine::no_servers`].
    ListServers,
    /// Look up this server and connect to it, then call [`Machine::connected`] or [`Machine::connect_failed`].
    Connect {
        /// Number of the attempt, to pass back with the result.
        attempt: u64,
        /// The server to connect to.
        server: ServerAddress,
    },
    /// Close the connection, or cancel the attempt. Any further input from it is ignored.
    Disconnect,
    /// Check on a separate connection whether this server accepts writes, then call [`Machine::probed`].
    Probe {
        /// The server to probe.
        server: ServerAddress,
    },
    /// Answer a request.
    Reply {
        /// The caller to answer.
        caller: T,
        /// The operation.
        op: OpCode,
        /// Time since the request was submitted.
        took: Duration,
        /// The answer.
        result: Result<Reply, Error>,
    },
    /// Report an event to a watcher.
    Event {
        /// The watcher.
        watcher: WatcherId,
        /// The transaction; 0 or less if the server noticed the change while setting the watch again.
        zxid: Zxid,
        /// Kind of the event.
        kind: EventType,
        /// The znode's path at the server, chroot included.
        path: String,
        /// Whether this is the watcher's last event.
        is_last: bool,
    },
    /// Notify a watcher that events may have been missed while the client was disconnected.
    Missed {
        /// The watcher.
        watcher: WatcherId,
    },
    /// Notify a watcher that its watch has ended.
    WatchEnded {
        /// The watcher.
        watcher: WatcherId,
        /// How the session ended; `None` if the watch was removed, or a server refused to set it again.
        end: Option<Arc<SessionEnd>>,
    },
    /// Publish the client's new status.
    Status(Box<Status>),
    /// Report a failed attempt to connect.
    Failed(Arc<AttemptError>),
    /// Report that a new session has replaced an expired one.
    Succeeded(Box<Succession>),
}

/// The client's view of the current session.
#[derive(Debug)]
struct Session {
    id: SessionId,
    password: Vec<u8>,
    timeout: Duration,
    number: u64,
    /// Send time of the newest request that a server is known to have received. The servers restarted the session
    /// timeout at this time or later.
    last_contact: Duration,
    /// Whether the session exists on a server with a quorum. A session opened by a read-only server cannot be resumed
    /// elsewhere.
    has_quorum: bool,
}

impl Session {
    fn info(&self) -> SessionInfo {
        SessionInfo { id: self.id, timeout: self.timeout, number: self.number }
    }

    fn expires_at(&self) -> Duration {
        self.last_contact + self.timeout
    }
}

/// A session that was closed or has expired locally, but may still exist on the servers.
#[derive(Debug)]
struct AbandonedSession {
    session: Session,
    /// Whether a server may have received closeSession.
    may_have_sent_close: bool,
}

#[derive(Debug)]
enum Phase<T> {
    Listing {
        deadline: Duration,
    },
    Waiting {
        until: Duration,
    },
    Dialing {
        server: ServerAddress,
        timeout: Duration,
        deadline: Duration,
    },
    Handshaking(Handshaking),
    /// Closing an abandoned session.
    Leaving {
        deadline: Duration,
    },
    Serving(Box<Serving<T>>),
    Over,
}

/// An identity, sent first on every connection.
#[derive(Debug)]
struct Identity<T> {
    frame: Vec<u8>,
    /// Callers waiting for a server to accept the identity, with their submission times.
    callers: Vec<(T, Duration)>,
}

/// A client's session across all its connections, and its successors. `T` is the caller of a request.
///
/// ```
/// # use std::time::Duration;
/// # use ostler_client::machine::{Action, Machine};
/// # let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
/// assert!(matches!(machine.next_action(), Some(Action::ListServers)));
/// machine.servers(now, vec!["zk1:2181".parse().unwrap()]);
/// let Some(Action::Connect { attempt, .. }) = machine.next_action() else { panic!("it has a server") };
/// machine.connected(now, attempt);
/// assert!(!machine.output().is_empty(), "the handshake is to be sent");
/// ```
#[derive(Debug)]
pub struct Machine<T> {
    config: Config,
    now: Duration,
    phase: Phase<T>,
    attempts: u64,
    rotation: Rotation,
    session: Option<Session>,
    /// Number of sessions so far.
    sessions: u64,
    /// Must be closed before another session is opened.
    abandoned: Option<AbandonedSession>,
    last_zxid_seen: Zxid,
    /// Requests not sent yet, oldest first.
    queue: VecDeque<Request<T>>,
    identities: Vec<Identity<T>>,
    watches: Watches,
    position: Position,
    /// Number of requests without an answer that set a watch.
    setting_watches: usize,
    carry_over: CarryOver,
    /// Callers waiting for the session to be closed. `Some` once closing has been requested.
    closing: Option<Vec<(T, Duration)>>,
    /// `Some` when the client is closed and closeSession is still to be sent.
    deferred_close: Option<DeferredClose<T>>,
    status: Status,
    input: FrameBuffer,
    output: Vec<u8>,
    /// Bytes of `output` that are written.
    written: usize,
    /// Bytes written on this connection.
    written_total: u64,
    actions: VecDeque<Action<T>>,
}

/// Lower bound of `max_reply_bytes` with `exactly_once`: the server's record of recent writes must fit.
const MIN_REPLY_BYTES: usize = 128 << 10;

impl<T: Caller> Machine<T> {
    /// Creates a machine that is about to connect.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use ostler_client::machine::{Action, Machine};
    /// # let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    /// let config = ostler_doctest::config();
    /// let mut machine: Machine<ostler_doctest::StubCaller> = Machine::new(config, now);
    /// assert!(matches!(machine.next_action(), Some(Action::ListServers)));
    /// ```
    pub fn new(mut config: Config, now: Duration) -> Self {
        if config.exactly_once {
            config.max_reply_bytes = config.max_reply_bytes.max(MIN_REPLY_BYTES);
        }
        let session = config.resume.clone().map(|Credentials { id, password }| Session {
            id,
            password,
            timeout: config.session_timeout,
            number: 0,
            last_contact: now,
            has_quorum: true,
        });
        let mut machine = Machine {
            now,
            phase: Phase::Listing { deadline: now + connecting::listing_timeout(&config) },
            attempts: 0,
            rotation: Rotation::new(config.backoff, config.seed),
            sessions: 0,
            session,
            abandoned: None,
            last_zxid_seen: config.last_zxid_seen,
            queue: VecDeque::new(),
            identities: Vec::new(),
            watches: Watches::default(),
            position: Position::default(),
            setting_watches: 0,
            carry_over: CarryOver::default(),
            closing: None,
            deferred_close: None,
            status: Status::new(),
            input: FrameBuffer::new(config.max_reply_bytes),
            output: Vec::new(),
            written: 0,
            written_total: 0,
            actions: VecDeque::new(),
            config,
        };
        machine.actions.push_back(Action::ListServers);
        machine
    }

    /// Returns the next action. Call repeatedly until it returns `None`.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use ostler_client::machine::{Action, Machine};
    /// # let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    /// // It begins with one action and waits for the result.
    /// assert!(machine.next_action().is_some());
    /// assert!(machine.next_action().is_none());
    /// ```
    pub fn next_action(&mut self) -> Option<Action<T>> {
        self.actions.pop_front()
    }

    /// Whether the client has terminated. After the remaining actions are taken, no more are produced.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use ostler_client::machine::{Action, Machine};
    /// # let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    /// assert!(!machine.is_over());
    /// machine.abandon(now);
    /// assert!(machine.is_over());
    /// ```
    pub fn is_over(&self) -> bool {
        matches!(self.phase, Phase::Over)
    }

    /// The latest time for the next [`tick`](Self::tick).
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use ostler_client::machine::{Action, Machine};
    /// # let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    /// // The list of servers must come within 10 s.
    /// assert_eq!(machine.deadline(), Some(Duration::from_secs(10)));
    /// machine.abandon(now);
    /// assert_eq!(machine.deadline(), None);
    /// ```
    pub fn deadline(&self) -> Option<Duration> {
        let phase = match &self.phase {
            Phase::Over => None,
            Phase::Waiting { until } => Some(*until),
            Phase::Listing { deadline } | Phase::Dialing { deadline, .. } | Phase::Leaving { deadline } => {
                Some(*deadline)
            }
            Phase::Handshaking(greeting) => Some(greeting.deadline),
            Phase::Serving(serving) => {
                self.session.as_ref().and_then(|session| serving.deadline(session.timeout))
            }
        };
        let deferred_close = self.deferred_close.as_ref().map(|deferred_close| deferred_close.until);
        [phase, self.expires_at(), deferred_close].into_iter().flatten().min()
    }

    /// When the session expires by this client's own clock.
    fn expires_at(&self) -> Option<Duration> {
        // The timeout of a session to resume is unknown until the server responds.
        let session = self.session.as_ref().filter(|session| session.has_quorum && self.sessions > 0)?;
        (self.config.expire_by_clock && !self.is_over()).then(|| session.expires_at())
    }

    /// Advances the time and runs all timers that are due.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use ostler_client::machine::{Action, Machine};
    /// # let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    /// # machine.next_action();
    /// let deadline = machine.deadline().expect("it is not over");
    /// machine.tick(deadline);
    /// // The list of servers has not come in time.
    /// assert!(matches!(machine.next_action(), Some(Action::Failed(_))));
    /// ```
    pub fn tick(&mut self, now: Duration) {
        self.now = self.now.max(now);
        if self.expires_at().is_some_and(|at| self.now >= at) {
            self.expire(EndCause::ExpiredByClock);
        }
        if self.deferred_close.as_ref().is_some_and(|deferred_close| self.now >= deferred_close.until) {
            self.cancel_deferred_close();
        }
        match &self.phase {
            Phase::Waiting { until } if self.now >= *until => self.dial(),
            Phase::Listing { deadline } if self.now >= *deadline => {
                self.fail_attempt(AttemptError::Servers(std::io::ErrorKind::TimedOut.into()));
            }
            Phase::Dialing { server, timeout, deadline } if self.now >= *deadline => {
                let error = AttemptError::TimedOut { server: server.clone(), timeout: *timeout };
                self.cancel_attempt(error);
            }
            Phase::Handshaking(greeting) if self.now >= greeting.deadline => {
                let (server, timeout) = (greeting.server.clone(), greeting.timeout);
                self.cancel_attempt(AttemptError::TimedOut { server, timeout });
            }
            Phase::Leaving { deadline } if self.now >= *deadline => {
                self.actions.push_back(Action::Disconnect);
                self.rotation.failed();
                self.wait();
            }
            Phase::Serving(_) => self.keep_alive(),
            Phase::Listing { .. }
            | Phase::Waiting { .. }
            | Phase::Dialing { .. }
            | Phase::Handshaking(_)
            | Phase::Leaving { .. }
            | Phase::Over => {}
        }
    }

    /// Reports that the connection has ended.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use ostler_client::machine::{Action, Machine};
    /// # let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    /// # machine.next_action();
    /// use ostler_client::{AttemptError, LossCause};
    ///
    /// machine.servers(now, vec!["zk1:2181".parse().unwrap()]);
    /// machine.connected(now, 1);
    /// # machine.next_action();
    /// // The server closes before it answers the handshake.
    /// machine.connection_ended(now, LossCause::ClosedByServer);
    /// let Some(Action::Disconnect) = machine.next_action() else { panic!("it is given up") };
    /// let Some(Action::Failed(error)) = machine.next_action() else { panic!("the failure is reported") };
    /// assert!(matches!(*error, AttemptError::Refused { .. }));
    /// ```
    pub fn connection_ended(&mut self, now: Duration, cause: LossCause) {
        self.now = self.now.max(now);
        match &self.phase {
            Phase::Serving(_) => self.lose(cause),
            Phase::Handshaking(Handshaking { server, .. }) => {
                let server = server.clone();
                let is_refusal =
                    matches!(&cause, LossCause::Io(error) if error.kind() == ErrorKind::PermissionDenied);
                let error = match cause {
                    LossCause::Io(error) => AttemptError::Connect {
                        server,
                        error: Arc::into_inner(error)
                            .unwrap_or_else(|| std::io::Error::other("connection lost")),
                    },
                    LossCause::Protocol(error) => AttemptError::Protocol { server, error },
                    LossCause::ClosedByServer
                    | LossCause::ClosedHere
                    | LossCause::SessionEnded
                    | LossCause::NotConnected
                    | LossCause::Silence(_)
                    | LossCause::LeftForBetter
                    | LossCause::Refused(_) => AttemptError::Refused { server },
                };
                match is_refusal {
                    true => self.refuse_login(error),
                    false => self.cancel_attempt(error),
                }
            }
            // The next connection shows whether the session is closed.
            Phase::Leaving { .. } => {
                self.actions.push_back(Action::Disconnect);
                self.rotation.failed();
                self.wait();
            }
            Phase::Listing { .. } | Phase::Waiting { .. } | Phase::Dialing { .. } | Phase::Over => {}
        }
        self.tick(now);
    }

    /// The bytes to send on the connection.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use ostler_client::machine::{Action, Machine};
    /// # let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    /// machine.servers(now, vec!["zk1:2181".parse().unwrap()]);
    /// assert!(machine.output().is_empty());
    /// machine.connected(now, 1);
    /// assert!(!machine.output().is_empty());
    /// ```
    pub fn output(&self) -> &[u8] {
        &self.output[self.written..]
    }

    /// Reports that the first `count` bytes of the output are written.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use ostler_client::machine::{Action, Machine};
    /// # let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    /// machine.servers(now, vec!["zk1:2181".parse().unwrap()]);
    /// machine.connected(now, 1);
    /// let length = machine.output().len();
    /// machine.wrote(10);
    /// assert_eq!(machine.output().len(), length - 10);
    /// ```
    pub fn wrote(&mut self, count: usize) {
        self.written += count;
        self.written_total += count as u64;
        if self.written == self.output.len() {
            self.output.clear();
            self.written = 0;
        } else if self.written >= serving::MAX_UNWRITTEN {
            // If the program is faster than the network, the buffer is never empty.
            self.output.drain(..self.written);
            self.written = 0;
        }
        self.pump();
    }

    /// Processes bytes received on the connection. They are handled before timers, because they may have arrived while
    /// this process was paused.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use ostler_client::machine::{Action, Machine};
    /// # let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    /// machine.servers(now, vec!["zk1:2181".parse().unwrap()]);
    /// machine.connected(now, 1);
    /// machine.received(now, b"HTTP/1.1 400 Bad Request\r\n");
    /// let actions: Vec<_> = std::iter::from_fn(|| machine.next_action()).collect();
    /// assert!(actions.iter().any(|action| matches!(action, Action::Disconnect)));
    /// ```
    pub fn received(&mut self, now: Duration, bytes: &[u8]) {
        self.now = self.now.max(now);
        let attempt = self.attempts;
        if self.has_connection() {
            self.input.compact();
            self.input.bytes.extend_from_slice(bytes);
        }
        // A frame may end the connection, or the session.
        while self.has_connection() && attempt == self.attempts {
            let frame = match self.phase {
                Phase::Handshaking(_) => self.input.next_handshake(),
                _ => self.input.next_frame(),
            };
            match frame {
                Ok(None) => break,
                Err(error) => self.broken(error),
                Ok(Some(range)) => {
                    let mut input = std::mem::replace(&mut self.input, FrameBuffer::new(0));
                    self.frame(&input.bytes[range]);
                    // If the frame has ended the connection, the next one gets a buffer of its own.
                    std::mem::swap(&mut self.input, &mut input);
                }
            }
        }
        if let Phase::Serving(serving) = &mut self.phase
            && !self.input.is_empty()
        {
            serving.pings.receiving(self.now);
        }
        self.pump();
        self.tick(now);
    }

    /// Whether the program's requests are refused, because the client is closing or has ended.
    fn is_leaving(&self) -> bool {
        self.is_over() || self.closing.is_some() || self.deferred_close.is_some()
    }

    fn has_connection(&self) -> bool {
        matches!(self.phase, Phase::Handshaking(_) | Phase::Leaving { .. } | Phase::Serving(_))
    }

    fn frame(&mut self, payload: &[u8]) {
        match &self.phase {
            Phase::Serving(_) => self.serve(payload),
            Phase::Handshaking(_) => self.handle_handshake(payload),
            // The reply to closeSession, or a frame that was already in flight.
            Phase::Leaving { .. } => {
                let Ok((header, _)) = ostler_wire::ReplyHeader::decode(payload) else { return };
                if header.xid.0 != 1 {
                    return;
                }
                self.actions.push_back(Action::Disconnect);
                if header.err == 0 || self.deferred_close.is_none() {
                    self.forget_abandoned();
                } else if header.err == AUTH_REQUIRED.code() {
                    self.cancel_deferred_close();
                } else {
                    // For example, the server is read-only.
                    self.rotation.failed();
                    self.wait();
                }
            }
            Phase::Listing { .. } | Phase::Waiting { .. } | Phase::Dialing { .. } | Phase::Over => {}
        }
    }

    /// Handles a protocol violation by the server.
    fn broken(&mut self, error: ProtocolError) {
        match &mut self.phase {
            Phase::Serving(_) => {
                if let ProtocolError::FrameTooLong(bytes) = error {
                    self.reply_too_long(bytes);
                }
                self.lose(LossCause::Protocol(error));
            }
            _ => self.connection_ended(self.now, LossCause::Protocol(error)),
        }
    }

    fn publish(&mut self) {
        self.status.session = self.session.as_ref().filter(|_| self.sessions > 0).map(Session::info);
        self.actions.push_back(Action::Status(Box::new(self.status.clone())));
    }

    /// Submits a request. Requests are sent and answered in the order of submission.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use ostler_client::machine::{Action, Machine};
    /// # let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    /// use ostler_client::machine::{Effect, Submission};
    /// use ostler_client::{OpCode, Request};
    ///
    /// let mut frame = Vec::new();
    /// Request::Exists { path: "/".into(), watch: false }.encode(ostler_client::Xid(0), &mut frame);
    /// let (caller, op, effect) = (ostler_doctest::StubCaller, OpCode::Exists, Effect::None);
    /// machine.submit(now, Submission { caller, op, frame, versioned: false, effect, session: None });
    /// // Every request gets an answer, at the latest when the client ends.
    /// machine.abandon(now);
    /// let mut actions = std::iter::from_fn(|| machine.next_action());
    /// assert!(actions.any(|action| matches!(action, Action::Reply { result: Err(_), .. })));
    /// ```
    pub fn submit(&mut self, now: Duration, submission: Submission<T>) {
        self.submit_with_needs(now, submission, Vec::new());
    }

    /// Queues a request. `session` is the number of the session that it is pinned to, if any.
    fn enqueue(&mut self, request: Request<T>, session: Option<u64>) {
        let refusal = match (session, &self.session) {
            _ if self.is_leaving() => Some(self.ended()),
            (Some(number), Some(session)) if number == session.number => None,
            // The request is pinned to the first session, which is not open yet.
            (Some(0), None) if self.sessions == 0 => None,
            (Some(_), _) => Some(self.ended()),
            (None, _) => None,
        };
        match refusal {
            Some(error) => {
                let error = error.of(|| request.name());
                self.answer_all(vec![(request.caller, self.now)], request.op, Err(error));
            }
            None => {
                self.setting_watches += usize::from(request.sets_watch());
                self.queue.push_back(request);
                self.pump();
            }
        }
    }

    fn answer(&mut self, request: Request<T>, result: Result<Reply, Error>) {
        self.setting_watches -= usize::from(request.sets_watch());
        let result = result.map_err(|error| error.of(|| request.name()));
        let Request { caller, op, submitted_at, .. } = request;
        let took = self.now.saturating_sub(submitted_at);
        self.actions.push_back(Action::Reply { caller, op, took, result });
    }

    fn answer_all(&mut self, callers: Vec<(T, Duration)>, op: OpCode, result: Result<(), Error>) {
        for (caller, submitted_at) in callers {
            let result = result.clone().map(|()| Reply { zxid: Zxid(0), response: Response::Empty });
            let took = self.now.saturating_sub(submitted_at);
            self.actions.push_back(Action::Reply { caller, op, took, result });
        }
    }

    /// Adds an identity on this connection and all later ones. The caller gets its answer when a server has accepted
    /// it.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use ostler_client::machine::{Action, Machine};
    /// # let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    /// use ostler_client::Request;
    ///
    /// let mut frame = Vec::new();
    /// let (scheme, auth) = (Some("digest".into()), Some(&b"app:secret"[..]));
    /// Request::Auth { scheme, auth }.encode(ostler_client::Xid(0), &mut frame);
    /// // It is sent first on every connection.
    /// machine.add_identity(now, frame, ostler_doctest::StubCaller);
    /// ```
    pub fn add_identity(&mut self, now: Duration, frame: Vec<u8>, caller: T) {
        self.tick(now);
        if self.is_leaving() {
            let error = self.ended();
            return self.answer_all(vec![(caller, self.now)], OpCode::Auth, Err(error));
        }
        // Tasks that share the session may all add the same identity. Sending it once per connection is enough.
        let known = self.identities.iter().position(|identity| identity.frame == frame);
        let index = known.unwrap_or(self.identities.len());
        if known.is_none() {
            self.identities.push(Identity { frame, callers: Vec::new() });
        }
        self.identities[index].callers.push((caller, self.now));
        self.send_identity(index);
    }

    /// Removes a watcher that no longer waits.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use ostler_client::machine::{Action, Machine};
    /// # let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    /// use ostler_client::machine::WatcherId;
    ///
    /// // The number is the one in the `Effect::Watch` that set the watch.
    /// machine.forget_watcher(now, WatcherId(7));
    /// ```
    pub fn forget_watcher(&mut self, now: Duration, watcher: WatcherId) {
        self.tick(now);
        if let Some((kind, path)) = self.watches.forget(watcher) {
            self.remove_watch(kind, path);
        }
    }

    /// Ends a registration: successor sessions no longer create this ephemeral again.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use ostler_client::machine::{Action, Machine};
    /// # let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    /// // Path and number are those in the `Ephemeral` that registered it.
    /// machine.unregister("/here", 7);
    /// ```
    pub fn unregister(&mut self, path: &str, id: u64) {
        self.carry_over.unregister(path, id);
    }

    /// The credentials to resume this session elsewhere.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use ostler_client::machine::{Action, Machine};
    /// # let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    /// // There is no session yet.
    /// assert_eq!(machine.credentials(), None);
    /// ```
    pub fn credentials(&self) -> Option<Credentials> {
        let session = self.session.as_ref().filter(|session| session.has_quorum)?;
        Some(Credentials { id: session.id, password: session.password.clone() })
    }

    /// Returns the highest zxid seen in a reply.
    ///
    /// ```
    /// # use std::time::Duration;
    /// use ostler_client::Zxid;
    /// use ostler_client::machine::{Config, Machine};
    ///
    /// let config = Config { last_zxid_seen: Zxid(0x100000007), ..ostler_doctest::config() };
    /// let machine: Machine<ostler_doctest::StubCaller> = Machine::new(config, Duration::ZERO);
    /// assert_eq!(machine.last_zxid_seen(), Zxid(0x100000007));
    /// ```
    pub fn last_zxid_seen(&self) -> Zxid {
        self.last_zxid_seen
    }
}

#[cfg(test)]
mod tests;
