//! The options of a client.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ostler_types::{Acl, Xid, Zxid, open_acl};
use ostler_wire::Request;

use crate::address::{AddressError, Chroot, ConnectString, Servers};
use crate::client::Client;
use crate::error::ConnectError;
use crate::machine::{Backoff, Config, Retry, Succession};
use crate::metrics::Metrics;
use crate::state::{Credentials, State};
use crate::transport::{Tcp, Transport};

/// A monotonic clock.
///
/// ```
/// # ostler_doctest::serve(async |servers| {
/// use std::sync::Arc;
/// use std::sync::atomic::{AtomicU64, Ordering};
/// use std::time::Duration;
///
/// use ostler_client::{Clock, Error, Options};
///
/// /// A clock that only advances when the test advances it.
/// #[derive(Clone, Default)]
/// struct Hours(Arc<AtomicU64>);
///
/// impl Clock for Hours {
///     fn now(&self) -> Duration {
///         Duration::from_secs(3600 * self.0.load(Ordering::Relaxed))
///     }
/// }
///
/// let clock = Hours::default();
/// let client = Options::new().clock(clock.clone()).connect(servers).await?;
/// clock.0.store(1, Ordering::Relaxed);
/// assert!(matches!(client.exists("/").await, Err(Error::SessionEnded(_))));
/// # Ok(()) });
/// ```
pub trait Clock: Send + Sync + 'static {
    /// Returns the time since an arbitrary origin. It must keep advancing while the system is suspended, since the
    /// servers' clocks do.
    fn now(&self) -> Duration;
}

/// The operating system's clock. On Linux this is `CLOCK_BOOTTIME`, which includes time spent suspended.
///
/// ```
/// use ostler_client::{Clock, SystemClock};
///
/// assert!(SystemClock.now() <= SystemClock.now());
/// ```
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    #[cfg(target_os = "linux")]
    fn now(&self) -> Duration {
        let time = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
        Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
    }

    #[cfg(not(target_os = "linux"))]
    fn now(&self) -> Duration {
        static START: std::sync::OnceLock<std::time::Instant> = std::sync::OnceLock::new();
        START.get_or_init(std::time::Instant::now).elapsed()
    }
}

/// Called when a successor session is complete.
pub(crate) type SuccessionHook = Arc<dyn Fn(&Succession) + Send + Sync>;

/// A builder for configuring a client. The defaults suit most applications.
///
/// ```
/// # ostler_doctest::serve(async |servers| {
/// use std::time::Duration;
///
/// let client = ostler_client::Options::new()
///     .session_timeout(Duration::from_secs(10))
///     .identity("digest", b"app:secret")
///     .successor(true)
///     .on_succession(|lost| eprintln!("a new session: {lost:?}"))
///     // "zk1:2181,zk2:2181,zk3:2181/app", for instance.
///     .connect(servers)
///     .await?;
/// # Ok(()) });
/// ```
#[derive(Clone)]
pub struct Options {
    pub(crate) config: Config,
    pub(crate) connect_timeout: Duration,
    pub(crate) max_queued: usize,
    pub(crate) max_request_bytes: usize,
    pub(crate) max_unread_events: usize,
    pub(crate) default_acl: Vec<Acl>,
    /// Encoded auth requests.
    pub(crate) identities: Vec<Vec<u8>>,
    pub(crate) transport: Arc<dyn Transport>,
    #[cfg(feature = "sasl")]
    pub(crate) login: Option<crate::sasl::Login>,
    pub(crate) clock: Arc<dyn Clock>,
    /// `None` if the program has not set one.
    pub(crate) seed: Option<u64>,
    pub(crate) metrics: Option<Arc<dyn Metrics>>,
    pub(crate) on_succession: Option<SuccessionHook>,
}

impl Default for Options {
    fn default() -> Self {
        Options::new()
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("config", &self.config)
            .field("connect_timeout", &self.connect_timeout)
            .field("max_queued", &self.max_queued)
            .field("max_request_bytes", &self.max_request_bytes)
            .field("max_unread_events", &self.max_unread_events)
            .field("default_acl", &self.default_acl)
            .finish_non_exhaustive()
    }
}

impl Options {
    /// Creates the default options.
    pub fn new() -> Options {
        Options {
            config: Config {
                session_timeout: Duration::from_secs(30),
                timeout_jitter: 0.0,
                read_only: false,
                resume: None,
                last_zxid_seen: Zxid::ZERO,
                backoff: Backoff::default(),
                attempt_timeout: None,
                expire_by_clock: true,
                successor: false,
                retry: Retry::default(),
                exactly_once: true,
                max_outstanding: 4096,
                max_reply_bytes: 64 << 20,
                // As in ZooKeeper's Java client, and far below any server's limit.
                max_watches_bytes: 128 << 10,
                seed: fastrand::u64(..),
                plants: (),
            },
            connect_timeout: Duration::from_secs(30),
            max_queued: 64 << 10,
            // The servers' default `jute.maxbuffer`, 0xfffff.
            max_request_bytes: (1 << 20) - 1,
            max_unread_events: 64 << 10,
            default_acl: open_acl(),
            identities: Vec::new(),
            transport: Arc::new(Tcp),
            #[cfg(feature = "sasl")]
            login: None,
            clock: Arc::new(SystemClock),
            seed: None,
            metrics: None,
            on_succession: None,
        }
    }

    /// Sets the requested session timeout. The server clamps it to its own limits. Default: 30 s.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use std::time::Duration;
    ///
    /// use ostler_client::Options;
    ///
    /// let client = Options::new().session_timeout(Duration::from_secs(10)).connect(servers).await?;
    /// let session = client.status().borrow().session.expect("it is connected");
    /// println!("the server grants {:?}", session.timeout);
    /// # assert_eq!(session.timeout, Duration::from_secs(10));
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        self.config.session_timeout = timeout;
        self
    }

    /// Randomizes the requested timeout by up to this fraction (0 to 1), so that sessions that lose contact together do
    /// not all expire together. Default: 0.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use std::time::Duration;
    ///
    /// use ostler_client::Options;
    ///
    /// let options = Options::new().session_timeout(Duration::from_secs(20)).timeout_jitter(0.1);
    /// let client = options.connect(servers).await?;
    /// let session = client.status().borrow().session.expect("it is connected");
    /// assert!(session.timeout.abs_diff(Duration::from_secs(20)) <= Duration::from_secs(2));
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn timeout_jitter(mut self, part: f64) -> Self {
        self.config.timeout_jitter = part;
        self
    }

    /// Sets how long [`connect`](Self::connect) waits for a session. Default: 30 s.
    ///
    /// ```
    /// # ostler_doctest::serve(async |_| {
    /// # let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    /// # let nobody_answers = listener.local_addr()?.to_string();
    /// use std::time::Duration;
    ///
    /// use ostler_client::{ConnectError, Options};
    ///
    /// let connected = Options::new().connect_timeout(Duration::from_millis(100)).connect(&nobody_answers).await;
    /// assert!(matches!(connected, Err(ConnectError::TimedOut { .. })));
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = timeout;
        self
    }

    /// Sets the timeout for one connection attempt, including the handshake. Default: the session timeout divided by
    /// the number of servers, at most half of it, and between 0.5 and 10 s.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// # let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    /// # let servers = format!("{},{servers}", listener.local_addr()?);
    /// use std::time::Duration;
    ///
    /// use ostler_client::Options;
    ///
    /// // One of these two servers does not answer, and after a second the other one is tried.
    /// let client = Options::new().attempt_timeout(Duration::from_secs(1)).connect(&servers).await?;
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.config.attempt_timeout = Some(timeout);
        self
    }

    /// Sets the backoff between connection attempts. Default: [`Backoff::default`].
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use std::time::Duration;
    ///
    /// use ostler_client::{Backoff, Options};
    ///
    /// let gently = Backoff { first: Duration::from_secs(1), most: Duration::from_secs(30) };
    /// let client = Options::new().backoff(gently).connect(servers).await?;
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn backoff(mut self, backoff: Backoff) -> Self {
        self.config.backoff = backoff;
        self
    }

    /// Allows connecting to a read-only server (one without a quorum) until a server that accepts writes is found.
    /// Default: `false`.
    ///
    /// An existing session is kept, but a read-only server cannot renew it. It expires by [the
    /// clock](Self::expire_by_clock) when its timeout has elapsed since the last contact with a server that has a
    /// quorum.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_client::{Options, State};
    ///
    /// let client = Options::new().read_only(true).connect(servers).await?;
    /// match client.status().borrow().state {
    ///     State::ConnectedReadOnly => println!("there is no majority: reads may be old, and writes are refused"),
    ///     state => assert_eq!(state, State::Connected),
    /// }
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn read_only(mut self, allowed: bool) -> Self {
        self.config.read_only = allowed;
        self
    }

    /// Resumes a session left open by [`Client::detach`]. `last_zxid_seen` prevents connecting to servers that are
    /// behind the state the client has already seen.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_client::{ConnectError, Credentials, Options, SessionId, Zxid};
    ///
    /// let forgotten = Credentials { id: SessionId(0x1234), password: vec![0; 16] };
    /// let resumed = Options::new().resume(forgotten, Zxid::ZERO).connect(servers).await;
    /// // The session has expired, so the program must open a new one.
    /// assert!(matches!(resumed, Err(ConnectError::SessionEnded(_))));
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn resume(mut self, session: Credentials, last_zxid_seen: Zxid) -> Self {
        (self.config.resume, self.config.last_zxid_seen) = (Some(session), last_zxid_seen);
        self
    }

    /// Sets whether the client expires the session locally once its timeout has elapsed since the last confirmed
    /// contact with a server, even if no server is reachable. Default: `true`, so that a lock holder learns in time
    /// that the lock may be lost. With `false`, the client waits indefinitely for a server to report the expiry, as
    /// ZooKeeper's own clients do.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_client::Options;
    ///
    /// # let trouble = ostler_doctest::Trouble::default();
    /// let options = Options::new().expire_by_clock(false);
    /// # let options = trouble.for_client(options);
    /// let client = options.connect(servers).await?;
    /// # trouble.simulate_suspend();
    /// // After a silence longer than the session's timeout, the server still has the session this time.
    /// client.exists("/").await?;
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn expire_by_clock(mut self, yes: bool) -> Self {
        self.config.expire_by_clock = yes;
        self
    }

    /// Sets whether to open a new session after expiry. Watches are restored, and the ephemerals of
    /// [`Client::create_registered`] are recreated. [`on_succession`](Self::on_succession) reports anything that could
    /// not be restored. Default: `false`, so all requests fail once the session has expired.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_client::{CreateMode, Options};
    ///
    /// # let trouble = ostler_doctest::Trouble::default();
    /// let options = Options::new().successor(true);
    /// # let options = trouble.for_client(options);
    /// let client = options.connect(servers).await?;
    /// client.create("/here", b"", CreateMode::Ephemeral).await?;
    /// let first = client.pin();
    /// # trouble.simulate_suspend();
    /// println!("{}", first.session_ended().await);
    /// // The client still works, but the ephemerals of the first session are gone.
    /// assert_eq!(client.exists("/here").await?, None);
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn successor(mut self, yes: bool) -> Self {
        self.config.successor = yes;
        self
    }

    /// Sets a hook that is called once per successor session, after its state is restored. The hook runs on the
    /// client's background task, so it must not block or wait for this client.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_client::{CreateMode, Options};
    ///
    /// let (sender, mut lost) = tokio::sync::mpsc::unbounded_channel();
    /// let options = Options::new().successor(true).on_succession(move |succession| {
    ///     let _ = sender.send(succession.lost_ephemerals.clone());
    /// });
    /// # let trouble = ostler_doctest::Trouble::default();
    /// # let options = trouble.for_client(options);
    /// let client = options.connect(servers).await?;
    /// client.create("/here", b"", CreateMode::Ephemeral).await?;
    /// # trouble.simulate_suspend();
    /// assert_eq!(lost.recv().await, Some(vec!["/here".to_owned()]));
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn on_succession(mut self, hook: impl Fn(&Succession) + Send + Sync + 'static) -> Self {
        self.on_succession = Some(Arc::new(hook));
        self
    }

    /// Sets which requests are retried when the connection is lost before their reply. Default: [`Retry::Reads`].
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_client::{Error, Options, Retry};
    ///
    /// # let trouble = ostler_doctest::Trouble::default();
    /// let options = Options::new().retry(Retry::Never);
    /// # let options = trouble.for_client(options);
    /// let client = options.connect(servers).await?;
    /// # trouble.lose_next_answer();
    /// // The connection is lost before the reply arrives. By default the read would be sent again.
    /// assert!(matches!(client.exists("/").await, Err(Error::OutcomeUnknown { .. })));
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn retry(mut self, retry: Retry) -> Self {
        self.config.retry = retry;
        self
    }

    /// Sets whether Ostler servers record the outcome of writes. If the connection is then lost before a write's reply,
    /// the next connection resolves the write: the caller gets the recorded reply, or the write is retried if it was
    /// not applied, ahead of all later requests. Each write is thus applied exactly once while the session is alive.
    /// [`Error::OutcomeUnknown`](crate::Error::OutcomeUnknown) remains possible for `reconfig`, and for writes in doubt
    /// when the session ends or is closed.
    ///
    /// The first write on each connection waits for one query to the server. Other servers also receive this query but
    /// do not support it, so the option has no effect with them. Default: `true`.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_client::{CreateMode, Error, Options};
    ///
    /// # let trouble = ostler_doctest::Trouble::default();
    /// let client = trouble.for_client(Options::new()).connect(servers).await?;
    /// # trouble.lose_next_answer();
    /// // The connection is lost before the reply arrives, but the caller still gets it.
    /// client.create("/order-", b"", CreateMode::PersistentSequential).await?;
    /// # assert_eq!(client.get_children("/").await?.1.num_children, 2);
    ///
    /// let client = trouble.for_client(Options::new().exactly_once(false)).connect(servers).await?;
    /// # trouble.lose_next_answer();
    /// let created = client.create("/order-", b"", CreateMode::PersistentSequential).await;
    /// assert!(matches!(created, Err(Error::OutcomeUnknown { .. })));
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn exactly_once(mut self, yes: bool) -> Self {
        self.config.exactly_once = yes;
        self
    }

    /// Sets the maximum number of requests in flight, at least 1. Default: 4,096. Servers stop reading from a client
    /// that has too many (`zookeeper.globalOutstandingLimit`).
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_client::Options;
    ///
    /// // One request at a time.
    /// let client = Options::new().max_outstanding(1).connect(servers).await?;
    /// let (first, second) = (client.exists("/"), client.exists("/zookeeper"));
    /// assert!(first.await?.is_some() && second.await?.is_some());
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn max_outstanding(mut self, requests: usize) -> Self {
        self.config.max_outstanding = requests.max(1);
        self
    }

    /// Sets the maximum number of pending requests, sent or unsent. Further requests fail with
    /// [`Error::Busy`](crate::Error::Busy). Default: 65,536.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_client::{Error, Options};
    ///
    /// let client = Options::new().max_queued(2).connect(servers).await?;
    /// let (first, second, third) = (client.exists("/"), client.exists("/"), client.exists("/"));
    /// assert!(matches!(third.await, Err(Error::Busy { limit: 2 })));
    /// assert!(first.await.is_ok() && second.await.is_ok());
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn max_queued(mut self, requests: usize) -> Self {
        self.max_queued = requests;
        self
    }

    /// Sets the maximum request size in bytes, including headers. The client rejects larger requests, because a server
    /// would close the connection. Default: 1,048,575, the servers' default `jute.maxbuffer`.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_client::{CreateMode, Error, Invalid, Options};
    ///
    /// let client = Options::new().max_request_bytes(1000).connect(servers).await?;
    /// let created = client.create("/book", &[b' '; 2000], CreateMode::Persistent).await;
    /// assert!(matches!(created, Err(Error::Invalid(Invalid::TooLong { limit: 1000, .. }))));
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn max_request_bytes(mut self, bytes: usize) -> Self {
        self.max_request_bytes = bytes;
        self.config.max_watches_bytes = self.config.max_watches_bytes.min(bytes / 2);
        self
    }

    /// Sets the maximum reply size in bytes. Default: 64 MiB; servers do not limit their replies. The minimum is 128
    /// KiB with [`exactly_once`](Self::exactly_once).
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_client::{CreateMode, Error, Options};
    ///
    /// let client = Options::new().exactly_once(false).max_reply_bytes(1000).connect(servers).await?;
    /// client.create("/book", &[b' '; 2000], CreateMode::Persistent).await?;
    /// assert!(matches!(client.get_data("/book").await, Err(Error::ReplyTooLong { limit: 1000, .. })));
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn max_reply_bytes(mut self, bytes: usize) -> Self {
        self.config.max_reply_bytes = bytes;
        self
    }

    /// Sets the maximum number of unread events buffered per watcher, at least 1. On overflow, further events are
    /// dropped and the watcher is notified once that events are missing. Default: 65,536.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_client::{AddWatchMode, Options, Watched};
    ///
    /// let client = Options::new().max_unread_events(1).connect(servers).await?;
    /// let mut changes = client.add_watch("/", AddWatchMode::PersistentRecursive).await?;
    /// client.ensure_path("/one/two/three").await?;
    /// assert!(matches!(changes.next().await, Some(Watched::Event(event)) if event.path == "/one"));
    /// assert_eq!(changes.next().await, Some(Watched::Missed));
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn max_unread_events(mut self, events: usize) -> Self {
        self.max_unread_events = events.max(1);
        self
    }

    /// Sets the ACL for znodes created without one. Default: all permissions for all clients, like
    /// `ZooDefs.Ids.OPEN_ACL_UNSAFE`. [`Client::with_default_acl`] overrides it for a single handle.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_client::{Acl, Options, Perms};
    ///
    /// let ours = vec![Acl::new(Perms::ALL, "auth", "")];
    /// let client = Options::new().identity("digest", b"app:secret").default_acl(ours).connect(servers).await?;
    /// client.ensure_path("/app").await?;
    /// assert_eq!(client.get_acl("/app").await?.0[0].id.scheme, "digest");
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn default_acl(mut self, acl: Vec<Acl>) -> Self {
        self.default_acl = acl;
        self
    }

    /// Adds an identity that is sent first on every connection; see [`Client::add_auth`].
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_client::Options;
    ///
    /// let client = Options::new().identity("digest", b"app:secret").connect(servers).await?;
    /// assert!(client.who_am_i().await?.iter().any(|identity| identity.id == "app"));
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn identity(mut self, scheme: &str, auth: &[u8]) -> Self {
        self.identities.push(identity_frame(scheme, auth));
        self
    }

    /// Authenticates with SASL on every connection, before any request is sent. If a server rejects the login, the
    /// client terminates with [`State::AuthFailed`]. Default: no login.
    ///
    /// ```
    /// # ostler_doctest::with_users(async |servers| {
    /// use ostler_client::Options;
    /// use ostler_client::sasl::Login;
    ///
    /// let client = Options::new().login(Login::password("ann", "her password")).connect(servers).await?;
    /// assert!(client.who_am_i().await?.iter().any(|identity| identity.id == "ann"));
    /// # Ok(()) });
    /// ```
    #[cfg(feature = "sasl")]
    #[must_use]
    pub fn login(mut self, login: crate::sasl::Login) -> Self {
        self.login = Some(login);
        self
    }

    /// Returns the transport, wrapped for SASL if a login is configured.
    pub(crate) fn transport_with_login(&self) -> Arc<dyn Transport> {
        #[cfg(feature = "sasl")]
        if let Some(login) = &self.login {
            return Arc::new(login.clone().over(self.transport.clone()));
        }
        self.transport.clone()
    }

    /// Sets the transport for connections to servers. Default: [`Tcp`].
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// # use ostler_client::{Connecting, ServerAddress, Tcp, Transport};
    /// # struct Tunnel(ServerAddress);
    /// # impl Transport for Tunnel {
    /// #     fn connect(&self, _: &ServerAddress) -> Connecting { Tcp.connect(&self.0) }
    /// # }
    /// # let tunnel = Tunnel(servers.parse()?);
    /// use ostler_client::Options;
    ///
    /// // The documentation of `Transport` shows this tunnel.
    /// let client = Options::new().transport(tunnel).connect("zk1:2181").await?;
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn transport(mut self, transport: impl Transport) -> Self {
        self.transport = Arc::new(transport);
        self
    }

    /// Replaces the clock, for tests.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_client::{Options, SystemClock};
    ///
    /// // This is the default. The documentation of `Clock` shows one for tests.
    /// let client = Options::new().clock(SystemClock).connect(servers).await?;
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn clock(mut self, clock: impl Clock) -> Self {
        self.clock = Arc::new(clock);
        self
    }

    /// Sets the receiver of metrics.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// # use ostler_client::Metrics;
    /// # struct Counters;
    /// # impl Metrics for Counters {}
    /// use ostler_client::Options;
    ///
    /// // The documentation of `Metrics` shows an example.
    /// let client = Options::new().metrics(Counters).connect(servers).await?;
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn metrics(mut self, metrics: impl Metrics) -> Self {
        self.metrics = Some(Arc::new(metrics));
        self
    }

    /// Sets the random seed for server order, backoff and [`Client::repeatable_id`], to make tests reproducible.
    /// Default: random.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_client::Options;
    ///
    /// // Servers are tried in the same order, after the same pauses, in every run.
    /// let client = Options::new().seed(7).connect(servers).await?;
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn seed(mut self, seed: u64) -> Self {
        self.config.seed = seed;
        self.seed = Some(seed);
        self
    }

    /// Starts a client and returns immediately. The client connects in the background and queues requests until then.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_client::Options;
    ///
    /// let client = Options::new().start(servers)?;
    /// // This waits until there is a session.
    /// client.exists("/").await?;
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`AddressError`]
    ///
    /// # Panics
    /// Outside a tokio runtime. This is true of the methods below too.
    pub fn start(self, connect_string: &str) -> Result<Client, AddressError> {
        let ConnectString { servers, chroot } = connect_string.parse()?;
        Ok(self.start_with(servers, chroot))
    }

    /// Like [`start`](Self::start), with a custom source of server addresses.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_client::{Chroot, Options, ServerAddress};
    ///
    /// let registry: Vec<ServerAddress> = vec![servers.parse()?];
    /// let client = Options::new().start_with(registry, Chroot::default());
    /// client.exists("/").await?;
    /// # Ok(()) });
    /// ```
    pub fn start_with(self, servers: impl Servers, chroot: Chroot) -> Client {
        Client::start(self, Arc::new(servers), chroot).0
    }

    /// Starts a client and waits until it has a session and all its identities are accepted.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_client::{ConnectError, Options, State};
    ///
    /// let client = Options::new().connect(servers).await?;
    /// assert_eq!(client.status().borrow().state, State::Connected);
    /// let misspelt = Options::new().connect("zk1:2181;zk2:2181").await;
    /// assert!(matches!(misspelt, Err(ConnectError::Address(_))));
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`ConnectError`]. The client is closed then.
    pub async fn connect(self, connect_string: &str) -> Result<Client, ConnectError> {
        let ConnectString { servers, chroot } = connect_string.parse()?;
        self.connect_with(servers, chroot).await
    }

    /// Like [`connect`](Self::connect), with a custom source of server addresses.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_client::{Chroot, Options, ServerAddress};
    ///
    /// let registry: Vec<ServerAddress> = vec![servers.parse()?];
    /// let client = Options::new().connect_with(registry, Chroot::default()).await?;
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`ConnectError`]
    pub async fn connect_with(self, servers: impl Servers, chroot: Chroot) -> Result<Client, ConnectError> {
        let waited = self.connect_timeout;
        let (client, identities) = Client::start(self, Arc::new(servers), chroot);
        let connected = async {
            let mut status = client.status();
            // This cannot fail while `client` exists.
            let _ = status.wait_for(|status| status.state.is_connected() || status.is_final).await;
            for identity in identities {
                // A rejected identity is reflected in the state.
                let _ = identity.await;
            }
        };
        let in_time = tokio::time::timeout(waited, connected).await.is_ok();
        let status = client.status().borrow().clone();
        match (status.state, status.ended) {
            (State::Expired | State::AuthFailed | State::Closed, Some(end)) if status.is_final => {
                Err(ConnectError::SessionEnded(end))
            }
            _ if in_time => Ok(client),
            _ => Err(ConnectError::TimedOut { waited, last: status.problem }),
        }
    }
}

pub(crate) fn identity_frame(scheme: &str, auth: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    Request::Auth { scheme: Some(scheme.into()), auth: Some(auth) }.encode(Xid(0), &mut frame);
    frame
}
