//! The handle on a session, and the futures of its requests.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use ostler_types::{Acl, Xid, ZnodePath, Zxid};
use ostler_wire::keeper::Feature;
use ostler_wire::{OpCode, Request, Response};
use tokio::sync::{mpsc, oneshot, watch};

use crate::address::{Chroot, Servers};
use crate::error::{ConnectError, Error, Invalid, RequestName};
use crate::machine::{Effect, Machine, Reply, Submission, WatcherId};
use crate::net::{Call, Command, Driver};
use crate::options::{Options, identity_frame};
use crate::state::{Credentials, SessionEnd, Status};
use crate::watch::{WatchReceiver, WatchSender, channel};
use ostler_connection::LossCause;

/// A handle to a ZooKeeper session. The client reconnects automatically when a connection fails.
///
/// Clones are cheap and share the session, so hundreds of tasks can use the same client. Dropping the last clone closes
/// the session in the background, like [`close`](Self::close). This requires a running runtime, so await `close` before
/// the runtime shuts down, including on error paths. Otherwise the session and its ephemeral znodes remain until the
/// session times out.
///
/// Every method submits its request when it is called, not when its future is first polled. Requests are therefore
/// sent, executed and answered in call order, whether you await the futures one by one or keep many in flight. Dropping
/// a future cancels the request only if it has not been sent yet.
///
/// While the client is disconnected, requests are queued until it reconnects or the session ends. If the connection is
/// lost before a reply arrives, [`Options::exactly_once`](crate::Options::exactly_once) and [`Retry`](crate::Retry)
/// determine whether the request is retried.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_client::CreateMode;
///
/// let mut tasks = Vec::new();
/// for name in ["/anna", "/ben", "/carla"] {
///     let client = client.clone();
///     tasks.push(tokio::spawn(async move { client.create(name, b"", CreateMode::Ephemeral).await }));
/// }
/// for task in tasks {
///     task.await??;
/// }
/// // One session has created them all.
/// assert_eq!(client.get_ephemerals("/").await?.len(), 3);
/// # Ok(()) });
/// ```
#[derive(Clone, Debug)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
    pub(crate) chroot: Chroot,
    /// If set, requests are only for the session of this number.
    pub(crate) session: Option<u64>,
    /// The ACL of znodes that are created without one.
    pub(crate) default_acl: Arc<[Acl]>,
}

#[derive(Debug)]
pub(crate) struct Shared {
    commands: mpsc::UnboundedSender<Command>,
    status: watch::Receiver<Status>,
    queued: Arc<AtomicUsize>,
    max_queued: usize,
    max_request_bytes: usize,
    max_unread_events: usize,
    /// The next number for a watch or registration.
    ids: AtomicU64,
    seed: Option<u64>,
}

/// A future that resolves to the result of a submitted request.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_client::CreateMode;
///
/// let parent = client.create("/jobs", b"", CreateMode::Persistent);
/// let child = client.create("/jobs/1", b"", CreateMode::Persistent);
/// // Both requests are in flight, and are executed in this order.
/// assert_eq!(child.await?.path, "/jobs/1");
/// parent.await?;
/// # Ok(()) });
/// ```
#[must_use = "dropped before it is sent, a request is not sent at all"]
pub struct Pending<T>(Progress<T>);

enum Progress<T> {
    /// A request was submitted.
    Request {
        reply: oneshot::Receiver<Result<Reply, Error>>,
        /// `None` once the future has finished.
        decode: Option<Decode<T>>,
    },
    /// Several requests are made, one after the other.
    Steps(Pin<Box<dyn Future<Output = Result<T, Error>> + Send>>),
}

type Decode<T> = Box<dyn FnOnce(Result<Reply, Error>) -> Result<T, Error> + Send>;

impl<T> Pending<T> {
    fn request(
        reply: oneshot::Receiver<Result<Reply, Error>>,
        decode: impl FnOnce(Result<Reply, Error>) -> Result<T, Error> + Send + 'static,
    ) -> Pending<T> {
        Pending(Progress::Request { reply, decode: Some(Box::new(decode)) })
    }

    /// A future that fails at once.
    pub(crate) fn failed(error: Error) -> Pending<T> {
        let (sender, reply) = oneshot::channel();
        // This cannot fail: the receiver is alive.
        let _ = sender.send(Err(error));
        Pending::request(reply, |reply| Err(reply.err().unwrap_or_else(gone)))
    }

    /// Converts the result.
    pub(crate) fn map<U>(self, then: impl FnOnce(T) -> U + Send + 'static) -> Pending<U>
    where
        T: 'static,
    {
        match self.0 {
            Progress::Request { reply, decode } => Pending::request(reply, move |reply| match decode {
                Some(decode) => decode(reply).map(then),
                None => Err(gone()),
            }),
            Progress::Steps(steps) => {
                Pending(Progress::Steps(Box::pin(async move { steps.await.map(then) })))
            }
        }
    }

    /// Falls back to `steps` if the request fails with a matching error.
    pub(crate) fn or_else<F>(
        self,
        is_expected: fn(&Error) -> bool,
        steps: impl FnOnce() -> F + Send + 'static,
    ) -> Pending<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        Pending(Progress::Steps(Box::pin(async move {
            match self.await {
                Err(error) if is_expected(&error) => steps().await,
                result => result,
            }
        })))
    }
}

/// The error when the client's task was cancelled with its runtime.
fn gone() -> Error {
    Error::outcome_unknown(LossCause::ClosedHere)
}

impl<T> std::fmt::Debug for Pending<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pending").finish_non_exhaustive()
    }
}

impl<T> Future for Pending<T> {
    type Output = Result<T, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            Progress::Request { reply, decode } => {
                let reply = ready!(Pin::new(reply).poll(context)).unwrap_or_else(|_| Err(gone()));
                let decode = decode.take().expect("a future is not polled after it is done");
                Poll::Ready(decode(reply))
            }
            Progress::Steps(steps) => steps.as_mut().poll(context),
        }
    }
}

/// An encoded request.
pub(crate) struct Encoded {
    /// The operation, or ZooKeeper's nearest one.
    pub(crate) op: OpCode,
    pub(crate) frame: Vec<u8>,
    /// See [`Submission::versioned`].
    pub(crate) versioned: bool,
    pub(crate) effect: Effect,
    /// Features that a server must have to understand it.
    pub(crate) needs: Vec<Feature>,
}

impl Client {
    /// Connects to `host:port,host:port/chroot` with the default options.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let client = ostler_client::Client::connect("zk1:2181,zk2:2181,zk3:2181/app").await?;
    /// let (data, stat) = client.get_data("/config").await?;
    /// println!("version {}: {} bytes", stat.version, data.len());
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`ConnectError`]
    pub async fn connect(connect_string: &str) -> Result<Client, ConnectError> {
        Options::new().connect(connect_string).await
    }

    /// Starts the client's task. Also returns the futures of the options' identities.
    pub(crate) fn start(
        options: Options,
        servers: Arc<dyn Servers>,
        chroot: Chroot,
    ) -> (Client, Vec<Pending<()>>) {
        // Bounded by `max_queued`, and by the number of handles.
        let (sender, commands) = mpsc::unbounded_channel();
        let (status_sender, status) = watch::channel(Status::new());
        let now = options.clock.now();
        let transport = options.transport_with_login();
        let driver = Driver {
            machine: Machine::new(options.config, now),
            commands,
            status: status_sender,
            servers,
            transport,
            clock: options.clock,
            metrics: options.metrics,
            on_succession: options.on_succession,
            io: Default::default(),
        };
        let client = Client {
            shared: Arc::new(Shared {
                commands: sender,
                status,
                queued: Arc::default(),
                max_queued: options.max_queued,
                max_request_bytes: options.max_request_bytes,
                max_unread_events: options.max_unread_events,
                ids: AtomicU64::new(0),
                seed: options.seed,
            }),
            chroot,
            session: None,
            default_acl: options.default_acl.into(),
        };
        // Submitted before the task starts, so that every connection is authenticated.
        let identities = options.identities.into_iter().map(|frame| client.send_identity(frame)).collect();
        tokio::spawn(driver.run());
        (client, identities)
    }

    /// Returns a receiver for the client's current status and later changes.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::State;
    ///
    /// let mut status = client.status();
    /// assert_eq!(status.borrow().state, State::Connected);
    ///
    /// client.close().await?;
    /// // `changed` would wait for any change.
    /// status.wait_for(|status| status.is_final).await?;
    /// # Ok(()) });
    /// ```
    pub fn status(&self) -> watch::Receiver<Status> {
        self.shared.status.clone()
    }

    /// Waits until this handle's session has ended, and returns the cause. All handles of the session get the same
    /// result.
    ///
    /// This is the current session, or the next one if there is none. A [pinned](Self::pin) handle waits for its own
    /// session.
    ///
    /// ```
    /// # ostler_doctest::trouble(async |client, trouble| {
    /// use ostler_client::EndCause;
    ///
    /// # async fn work() { std::future::pending().await }
    /// # trouble.simulate_suspend();
    /// tokio::select! {
    ///     () = work() => println!("done"),
    ///     end = client.session_ended() => assert_eq!(end.cause, EndCause::ExpiredByClock),
    /// }
    /// # Ok(()) });
    /// ```
    pub async fn session_ended(&self) -> Arc<SessionEnd> {
        let mut status = self.status();
        let number = self.session.or_else(|| status.borrow().session.map(|session| session.number));
        let has_ended = |status: &Status| {
            let later = status.session.map(|session| session.number) > number && number.is_some();
            let ended = status.ended.as_ref().and_then(|end| end.session).map(|session| session.number);
            status.has_left()
                || later
                || ended.is_some_and(|ended| number.is_none_or(|number| ended >= number))
        };
        match status.wait_for(has_ended).await.map(|status| status.ended.clone()) {
            Ok(Some(end)) => end,
            // The task was cancelled with its runtime.
            Ok(None) | Err(_) => Arc::new(SessionEnd {
                session: None,
                cause: crate::state::EndCause::Closed,
                silent_for: std::time::Duration::ZERO,
                refusal: None,
            }),
        }
    }

    /// Returns a handle that is bound to the current session. After that session ends, requests fail with
    /// [`Error::SessionEnded`], even if there is a successor. Use a pinned handle when relying on a resource that the
    /// session owns, such as a lock. If there is no session yet, the handle is bound to the first one.
    ///
    /// ```
    /// # ostler_doctest::trouble(async |client, trouble| {
    /// use ostler_client::Error;
    ///
    /// let pinned = client.pin();
    /// # trouble.simulate_suspend();
    /// // The session expires, and another one follows.
    /// pinned.session_ended().await;
    /// assert!(matches!(pinned.exists("/").await, Err(Error::SessionEnded(_))));
    /// assert!(client.exists("/").await?.is_some());
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn pin(&self) -> Client {
        let number = self.shared.status.borrow().session.map_or(0, |session| session.number);
        Client { session: Some(self.session.unwrap_or(number)), ..self.clone() }
    }

    /// Waits for a session and returns a handle [pinned](Self::pin) to it. If the last session has ended, waits for its
    /// successor, so that the application can restart its work.
    ///
    /// ```
    /// # ostler_doctest::trouble(async |client, trouble| {
    /// use ostler_client::CreateMode;
    ///
    /// for term in 1..=2 {
    ///     let session = client.wait_for_session().await?;
    ///     session.create("/leader", b"", CreateMode::Ephemeral).await?;
    ///     println!("the leader, in term {term}");
    /// #   trouble.simulate_suspend();
    ///     println!("no longer the leader: {}", session.session_ended().await);
    /// }
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::SessionEnded`] if there will be no session, or if this handle is pinned to one that has ended.
    pub async fn wait_for_session(&self) -> Result<Client, Error> {
        let mut status = self.status();
        let is_ours = |number: u64| self.session.is_none_or(|own| own == number);
        let has_ended = |status: &Status| {
            let ended = status.ended.as_ref().and_then(|end| end.session);
            status.has_left()
                || ended.is_some_and(|ended| self.session.is_some_and(|own| own <= ended.number))
        };
        let status = status.wait_for(|status| status.living_session().is_some() || has_ended(status)).await;
        // This fails if the task was cancelled with its runtime.
        let status = status.map_err(|_| Error::not_sent(LossCause::ClosedHere))?;
        match (status.living_session(), &status.ended) {
            (Some(session), _) if !status.has_left() && is_ours(session.number) => {
                Ok(Client { session: Some(session.number), ..self.clone() })
            }
            (_, Some(end)) => Err(Error::SessionEnded(end.clone())),
            (_, None) => Err(Error::not_sent(LossCause::ClosedHere)),
        }
    }

    /// Returns a handle to the same session with `path` as its root.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::CreateMode;
    ///
    /// let red = client.chroot("/teams/red")?;
    /// red.ensure_path("/").await?;
    /// red.create("/plan", b"", CreateMode::Persistent).await?;
    /// assert!(client.exists("/teams/red/plan").await?.is_some());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Invalid::Path`]
    pub fn chroot(&self, path: &str) -> Result<Client, Error> {
        let full = self.path(path)?;
        // This cannot fail: `full` is a valid path.
        let chroot = Chroot::new(&full)
            .map_err(|_| Invalid::Path { path: full, error: ostler_types::PathError::Empty })?;
        Ok(Client { chroot, ..self.clone() })
    }

    /// Returns a handle to the same session that overrides [`Options::default_acl`]. The ACL applies to all users of
    /// the handle, including the recipes of `ostler-recipes`.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{Acl, CreateMode, Perms};
    ///
    /// client.add_auth("digest", b"app:secret").await?;
    /// // Only clients with the same identities may use these znodes.
    /// let ours = client.with_default_acl(vec![Acl::new(Perms::ALL, "auth", "")]);
    /// ours.create("/app", b"", CreateMode::Persistent).await?;
    /// let (acl, _) = client.get_acl("/app").await?;
    /// assert!(acl[0].id.id.starts_with("app:"));
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn with_default_acl(&self, acl: Vec<Acl>) -> Client {
        Client { default_acl: acl.into(), ..self.clone() }
    }

    /// Authenticates with an additional identity. The identity is sent on this connection, and first on every later
    /// connection. Resolves when a server has accepted it.
    ///
    /// A server that rejects an identity closes the connection, and the client enters the final state
    /// [`AuthFailed`](crate::State::AuthFailed). Stock servers accept any `digest` identity.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// client.add_auth("digest", b"app:secret").await?;
    /// let known = client.who_am_i().await?;
    /// assert!(known.iter().any(|identity| identity.scheme == "digest" && identity.id == "app"));
    /// # Ok(()) });
    /// ```
    pub fn add_auth(&self, scheme: &str, auth: &[u8]) -> Pending<()> {
        self.send_identity(identity_frame(scheme, auth))
    }

    fn send_identity(&self, frame: Vec<u8>) -> Pending<()> {
        let (call, reply) = self.call_and_reply();
        self.command(Command::AddIdentity { frame, call });
        Pending::request(reply, |reply| reply.map(drop))
    }

    /// Closes the session after all requests submitted so far, which deletes its ephemeral znodes immediately. Resolves
    /// when the session no longer exists on the servers. If the client is disconnected, the queued requests fail, and
    /// the session is closed on the next connection, provided one is established within two seconds.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{CreateMode, Error};
    ///
    /// let other = client.clone();
    /// client.create("/here", b"", CreateMode::Ephemeral).await?;
    /// client.close().await?;
    /// // The znode is deleted, and the session has ended for all clones.
    /// assert!(matches!(other.exists("/here").await, Err(Error::SessionEnded(_))));
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// # Errors
    /// [`Error::NotSent`] or [`Error::OutcomeUnknown`] if no server could be reached in time. The session then remains
    /// until it times out. The client is closed in any case, and closing it again returns the same result.
    pub fn close(&self) -> Pending<()> {
        let (call, reply) = self.call_and_reply();
        self.command(Command::Close(call));
        Pending::request(reply, |reply| reply.map(drop))
    }

    /// Stops this client immediately without closing the session. [`Options::resume`] can resume the session within its
    /// timeout. Pending requests fail. Returns `None` if there is no session.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_client::{Client, CreateMode, Options};
    ///
    /// let client = Client::connect(servers).await?;
    /// client.create("/here", b"", CreateMode::Ephemeral).await?;
    /// let (session, last_zxid_seen) = client.detach().await.expect("it is connected");
    ///
    /// // For instance in the program's next run.
    /// let client = Options::new().resume(session, last_zxid_seen).connect(servers).await?;
    /// assert!(client.exists("/here").await?.is_some());
    /// # Ok(()) });
    /// ```
    pub async fn detach(self) -> Option<(Credentials, Zxid)> {
        let (sender, receiver) = oneshot::channel();
        self.command(Command::Detach(sender));
        receiver.await.ok().flatten()
    }

    /// Sends a raw request and returns the reply unchanged. Use this for operations and variants that have no dedicated
    /// method. Paths must be absolute server paths, because the chroot is not applied. Events of any watch that the
    /// request sets are discarded. On connection loss, the request is treated like any other request with the same
    /// operation.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{Request, Response};
    ///
    /// // Older clients use this form, whose answer has no Stat.
    /// let reply = client.call(&Request::GetChildren { path: "/".into(), watch: false }).await?;
    /// assert_eq!(reply.response, Response::Strings { strings: vec!["zookeeper".into()] });
    /// # Ok(()) });
    /// ```
    pub fn call(&self, request: &Request<'_>) -> Pending<Reply> {
        match request.op() {
            op @ (OpCode::Auth
            | OpCode::Sasl
            | OpCode::SetWatches
            | OpCode::SetWatches2
            | OpCode::CreateSession
            | OpCode::CloseSession) => Pending::failed(Invalid::Reserved(op).into()),
            _ => self.submit(request, Effect::None, None, |reply| reply),
        }
    }

    /// Submits a request. Events of its watch go to `watch`.
    pub(crate) fn submit<T>(
        &self,
        request: &Request<'_>,
        effect: Effect,
        watch: Option<(WatcherId, WatchSender)>,
        decode: impl FnOnce(Result<Reply, Error>) -> Result<T, Error> + Send + 'static,
    ) -> Pending<T> {
        let mut frame = Vec::new();
        // The machine fills in the xid when it sends the request.
        request.encode(Xid(0), &mut frame);
        let versioned = match request {
            Request::SetData { version, .. }
            | Request::SetAcl { version, .. }
            | Request::Delete { version, .. } => *version >= 0,
            _ => false,
        };
        let encoded = Encoded { op: request.op(), frame, versioned, effect, needs: Vec::new() };
        self.submit_encoded(encoded, watch, decode)
    }

    pub(crate) fn submit_encoded<T>(
        &self,
        request: Encoded,
        watch: Option<(WatcherId, WatchSender)>,
        decode: impl FnOnce(Result<Reply, Error>) -> Result<T, Error> + Send + 'static,
    ) -> Pending<T> {
        let Encoded { op, frame, versioned, effect, needs } = request;
        let bytes = frame.len() - ostler_wire::frame::LENGTH_BYTES;
        if bytes > self.shared.max_request_bytes {
            let limit = self.shared.max_request_bytes;
            return Pending::failed(Invalid::TooLong { op, bytes, limit }.into());
        }
        if self.shared.queued.load(Ordering::Relaxed) >= self.shared.max_queued {
            return Pending::failed(Error::Busy { limit: self.shared.max_queued });
        }
        let (caller, reply) = self.call_and_reply();
        let submission = Submission { caller, op, frame, versioned, effect, session: self.session };
        self.command(Command::Submit { submission, needs, watch });
        Pending::request(reply, decode)
    }

    fn call_and_reply(&self) -> (Call, oneshot::Receiver<Result<Reply, Error>>) {
        let (sender, reply) = oneshot::channel();
        (Call::new(sender, &self.shared.queued), reply)
    }

    pub(crate) fn command(&self, command: Command) {
        if let Err(mpsc::error::SendError(command)) = self.shared.commands.send(command) {
            let status = self.shared.status.borrow().clone();
            let error = match &status.ended {
                Some(end) if status.is_final => Error::SessionEnded(end.clone()),
                // The task was cancelled with its runtime.
                _ => Error::not_sent(LossCause::ClosedHere),
            };
            match command {
                Command::Submit { submission, .. } => {
                    let name = || RequestName::in_frame(submission.op, &submission.frame);
                    submission.caller.answer(Err(error.of(name)));
                }
                Command::AddIdentity { call, .. } => call.answer(Err(error)),
                Command::Close(call) => {
                    let closed = if status.is_final { status.closed() } else { Err(error) };
                    call.answer(closed.map(|()| Reply { zxid: Zxid(0), response: Response::Empty }));
                }
                Command::Forget(_) | Command::Unregister { .. } | Command::Detach(_) => {}
            }
        }
    }

    pub(crate) fn weak_commands(&self) -> mpsc::WeakUnboundedSender<Command> {
        self.shared.commands.downgrade()
    }

    /// Returns an id that is unique among this client's watches and registrations.
    pub(crate) fn new_id(&self) -> u64 {
        self.shared.ids.fetch_add(1, Ordering::Relaxed)
    }

    /// Creates both ends of a new watch.
    pub(crate) fn new_watch(&self) -> (WatchSender, WatchReceiver) {
        let id = WatcherId(self.new_id());
        channel(id, self.shared.max_unread_events, self.weak_commands(), self.chroot.clone())
    }

    /// Returns a unique id derived from [`Options::seed`], so that tests are reproducible. Returns `None` without a
    /// seed; the caller should then use a random id.
    ///
    /// Clients with the same seed get different ids, because half of each id is the session id.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_client::Options;
    ///
    /// let client = Options::new().seed(7).connect(servers).await?;
    /// assert_ne!(client.repeatable_id(), client.repeatable_id());
    /// let client = Options::new().connect(servers).await?;
    /// assert_eq!(client.repeatable_id(), None);
    /// # Ok(()) });
    /// ```
    pub fn repeatable_id(&self) -> Option<u128> {
        let drawn = fastrand::Rng::with_seed(self.shared.seed?.wrapping_add(self.new_id())).u64(..);
        let session = self.shared_session().map_or(0, |session| session.0.cast_unsigned());
        Some(u128::from(drawn) << 64 | u128::from(session))
    }

    /// Whether the client has terminated.
    pub(crate) fn is_over(&self) -> bool {
        self.shared.status.borrow().is_final || self.shared.commands.is_closed()
    }

    /// The id of the current session.
    pub(crate) fn shared_session(&self) -> Option<ostler_types::SessionId> {
        self.shared.status.borrow().session.map(|session| session.id)
    }

    /// Converts a path of this handle to the path at the server.
    pub(crate) fn path(&self, path: &str) -> Result<String, Error> {
        match ZnodePath::parse(path) {
            Ok(path) => Ok(self.chroot.to_server(path.as_str())),
            Err(error) => Err(Invalid::Path { path: path.to_owned(), error }.into()),
        }
    }
}
