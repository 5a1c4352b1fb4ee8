//! A client on a single connection.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use ostler_types::{EventType, Xid, Zxid};
use ostler_wire::{OpCode, Request, Response};
use tokio::net::ToSocketAddrs;
use tokio::sync::{mpsc, oneshot, watch};

use crate::error::{ConnectError, Error, LossCause};
use crate::handshake::{self, Established, Session};
use crate::stream::Stream;
use crate::task::{self, Command};

/// Options for [`Client::connect`].
///
/// ```
/// # ostler_doctest::serve(async |servers| {
/// use std::time::Duration;
///
/// use ostler_connection::{Client, ConnectOptions};
///
/// // Without heartbeats the session expires when nothing is sent.
/// let options =
///     ConnectOptions { session_timeout: Duration::from_secs(10), keep_alive: false, ..ConnectOptions::default() };
/// let (client, _events) = Client::connect(servers, &options).await?;
/// assert_eq!(client.session().timeout, Duration::from_secs(10));
/// # Ok(()) });
/// ```
#[derive(Clone, Debug)]
pub struct ConnectOptions {
    /// The session timeout to request. The server clamps it to its own limits.
    pub session_timeout: Duration,
    /// Timeout for connecting and the handshake together.
    pub connect_timeout: Duration,
    /// The session to resume; `None` for a new one.
    pub resume: Option<Session>,
    /// The newest transaction seen so far. Servers that are behind it refuse the connection.
    pub last_zxid_seen: Option<Zxid>,
    /// Whether a server in read-only mode is acceptable. `None` leaves the flag out, as clients before 3.4 do.
    pub read_only: Option<bool>,
    /// Whether to send a heartbeat after a third of the session timeout without sending or without receiving, and to close
    /// the connection after two thirds of it without receiving.
    pub keep_alive: bool,
    /// The xid of the first request.
    pub first_xid: i32,
    /// Maximum size of a received frame, in bytes.
    pub max_frame_bytes: usize,
    /// Maximum number of requests in flight. Further requests are queued locally.
    pub max_outstanding: usize,
}

impl Default for ConnectOptions {
    fn default() -> Self {
        ConnectOptions {
            session_timeout: Duration::from_secs(30),
            connect_timeout: Duration::from_secs(10),
            resume: None,
            last_zxid_seen: None,
            read_only: Some(false),
            keep_alive: true,
            first_xid: 1,
            max_frame_bytes: 64 << 20,
            max_outstanding: 16 << 10,
        }
    }
}

/// A watch event.
///
/// ```
/// # ostler_doctest::connection(async |client, mut events| {
/// # use ostler_types::{CreateMode, open_acl};
/// use ostler_types::EventType;
///
/// client.exists("/app", true).await?;
/// client.create("/app", b"", &open_acl(), CreateMode::Persistent).await?;
/// let event = events.recv().await.expect("the connection is there");
/// assert_eq!((event.kind, event.path.as_str()), (EventType::NodeCreated, "/app"));
/// # Ok(()) });
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The transaction that triggered the event, or -1 if the server detected the change during setWatches.
    pub zxid: Zxid,
    /// The type of the event.
    pub kind: EventType,
    /// The znode's path.
    pub path: String,
    /// Position among all replies and events of the connection, from 0.
    pub arrival: u64,
}

/// A successful reply.
///
/// ```
/// # ostler_doctest::connection(async |client, _events| {
/// use ostler_wire::Request;
///
/// let first = client.call(&Request::Exists { path: "/".into(), watch: false }).await?;
/// let second = client.call(&Request::Exists { path: "/".into(), watch: false }).await?;
/// assert_eq!(second.arrival, first.arrival + 1);
/// # Ok(()) });
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The newest transaction the server had applied: for a write, its own or a later one.
    pub zxid: Zxid,
    /// The reply's body.
    pub response: Response,
    /// Position among all replies and events of the connection, from 0.
    pub arrival: u64,
}

/// A request in flight. The future resolves to its reply. Dropping it does not cancel the request.
///
/// ```
/// # ostler_doctest::connection(async |client, _events| {
/// use ostler_wire::Request;
///
/// let mut pending = Vec::new();
/// for path in ["/", "/zookeeper", "/zookeeper/quota"] {
///     pending.push(client.start(&Request::Exists { path: path.into(), watch: false }).await);
/// }
/// // All three are in flight.
/// for reply in pending {
///     println!("{:?}", reply.await?.response);
/// }
/// # Ok(()) });
/// ```
#[derive(Debug)]
pub struct Pending(oneshot::Receiver<Result<Reply, Error>>);

impl Future for Pending {
    type Output = Result<Reply, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        // The connection task resolves every request before it exits. A missing result means that the task was
        // cancelled with its runtime, so the outcome is unknown.
        let lost = |_| Err(Error::OutcomeUnknown(LossCause::ClosedHere));
        Pin::new(&mut self.0).poll(context).map(|reply| reply.unwrap_or_else(lost))
    }
}

/// A session on a single connection. Clones share the connection. Dropping the last clone closes the connection but not
/// the session; see [`close`](Self::close).
///
/// ```
/// # ostler_doctest::connection(async |client, _events| {
/// use ostler_connection::Error;
///
/// let other = client.clone();
/// client.disconnect().await;
/// // It does not reconnect automatically.
/// assert!(matches!(other.get_data("/", false).await, Err(Error::NotSent(_))));
/// # Ok(()) });
/// ```
#[derive(Clone, Debug)]
pub struct Client {
    commands: mpsc::Sender<Command>,
    session: Arc<Session>,
    last_zxid_seen: watch::Receiver<Zxid>,
    end: watch::Receiver<Option<LossCause>>,
}

impl Client {
    /// Connects, opens or resumes a session, and starts the task that runs the connection.
    ///
    /// Events are delivered in the order in which the server sent them, each before any later reply resolves. They are
    /// buffered until they are received or the receiver is dropped.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_connection::{Client, ConnectError, ConnectOptions, Session};
    ///
    /// let (client, _events) = Client::connect(servers, &ConnectOptions::default()).await?;
    /// let session = Session { password: b"a wrong one".to_vec(), ..client.session().clone() };
    /// let options = ConnectOptions { resume: Some(session), ..ConnectOptions::default() };
    /// assert!(matches!(Client::connect(servers, &options).await, Err(ConnectError::SessionExpired)));
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`ConnectError`]
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub async fn connect(
        address: impl ToSocketAddrs,
        options: &ConnectOptions,
    ) -> Result<(Client, mpsc::UnboundedReceiver<Event>), ConnectError> {
        Ok(Client::begin(handshake::connect(address, options).await?, options))
    }

    /// Like [`connect`](Self::connect), but over an established stream.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_connection::{Client, ConnectOptions};
    ///
    /// // The documentation of `Stream` shows a stream other than TCP.
    /// let stream = tokio::net::TcpStream::connect(servers).await?;
    /// let (client, _events) = Client::over(Box::new(stream), &ConnectOptions::default()).await?;
    /// assert!(client.exists("/", false).await?.is_some());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`ConnectError`]
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub async fn over(
        stream: Box<dyn Stream>,
        options: &ConnectOptions,
    ) -> Result<(Client, mpsc::UnboundedReceiver<Event>), ConnectError> {
        Ok(Client::begin(handshake::over(stream, options).await?, options))
    }

    fn begin(established: Established, options: &ConnectOptions) -> (Client, mpsc::UnboundedReceiver<Event>) {
        let session = established.session.clone();
        let (command_sender, commands) = mpsc::channel(1024);
        // Unbounded: backpressure on events would also block replies, whose callers may be the tasks that read the
        // events.
        let (events, event_receiver) = mpsc::unbounded_channel();
        let (zxid_sender, last_zxid_seen) = watch::channel(options.last_zxid_seen.unwrap_or(Zxid::ZERO));
        let (end_sender, end) = watch::channel(None);
        let ends = task::TaskChannels { commands, events, last_zxid_seen: zxid_sender, end: end_sender };
        task::spawn(established, options, ends);
        let client = Client { commands: command_sender, session: Arc::new(session), last_zxid_seen, end };
        (client, event_receiver)
    }

    /// The session, as granted by the server.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// # use ostler_connection::Client;
    /// # use ostler_types::{CreateMode, open_acl};
    /// # let (client, mut events) = Client::connect(servers, &Default::default()).await?;
    /// use ostler_connection::ConnectOptions;
    ///
    /// client.disconnect().await;
    /// let options = ConnectOptions { resume: Some(client.session().clone()), ..ConnectOptions::default() };
    /// let (again, _events) = Client::connect(servers, &options).await?;
    /// assert_eq!(again.session().id, client.session().id);
    /// # Ok(()) });
    /// ```
    pub fn session(&self) -> &Session {
        &self.session
    }

    /// Returns the highest zxid seen in a reply.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// # use ostler_types::{CreateMode, open_acl};
    /// let (_, stat) = client.create2("/app", b"", &open_acl(), CreateMode::Persistent).await?;
    /// assert!(client.last_zxid_seen() >= stat.czxid);
    /// # Ok(()) });
    /// ```
    pub fn last_zxid_seen(&self) -> Zxid {
        *self.last_zxid_seen.borrow()
    }

    /// Sends a request without waiting for its reply. Requests are sent, executed and answered in the order in which
    /// these futures are first polled. The future waits only while too many requests are in flight.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// use ostler_wire::Request;
    ///
    /// let first = client.start(&Request::GetData { path: "/".into(), watch: false }).await;
    /// let second = client.start(&Request::GetData { path: "/zookeeper".into(), watch: false }).await;
    /// // The order of awaiting does not matter: the requests were sent one right after the other.
    /// let (second, first) = (second.await?, first.await?);
    /// assert!(first.arrival < second.arrival);
    /// # Ok(()) });
    /// ```
    pub async fn start(&self, request: &Request<'_>) -> Pending {
        let mut frame = Vec::new();
        // The connection fills in the xid when it sends the frame.
        request.encode(Xid(0), &mut frame);
        self.start_frame(request.op(), frame).await
    }

    async fn start_frame(&self, op: OpCode, frame: Vec<u8>) -> Pending {
        let (reply, receiver) = oneshot::channel();
        if let Err(mpsc::error::SendError(command)) =
            self.commands.send(Command::Request { op, frame, reply }).await
        {
            let cause = self.end.borrow().clone().unwrap_or(LossCause::ClosedHere);
            if let Command::Request { reply, .. } = command {
                // This cannot fail: the receiver is alive.
                let _ = reply.send(Err(Error::NotSent(cause)));
            }
        }
        Pending(receiver)
    }

    /// Sends a request and waits for its reply.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// use ostler_wire::{Request, Response};
    ///
    /// let reply = client.call(&Request::GetChildren { path: "/".into(), watch: false }).await?;
    /// assert_eq!(reply.response, Response::Strings { strings: vec!["zookeeper".to_owned()] });
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error`]
    pub async fn call(&self, request: &Request<'_>) -> Result<Reply, Error> {
        self.start(request).await.await
    }

    /// Closes the connection but not the session, as a crash would. Requests without a reply resolve to
    /// [`Error::OutcomeUnknown`] or [`Error::NotSent`].
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// # use ostler_connection::Client;
    /// # use ostler_types::{CreateMode, open_acl};
    /// # let (client, mut events) = Client::connect(servers, &Default::default()).await?;
    /// # let (other, _) = Client::connect(servers, &Default::default()).await?;
    /// client.create("/here", b"", &open_acl(), CreateMode::Ephemeral).await?;
    /// client.disconnect().await;
    /// // Others see that the session is still alive.
    /// assert!(other.exists("/here", false).await?.is_some());
    /// # Ok(()) });
    /// ```
    pub async fn disconnect(&self) {
        // An error means that the connection is already closed.
        let _ = self.commands.send(Command::Disconnect).await;
        self.ended().await;
    }

    /// Waits until the connection is closed and returns the cause.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// use ostler_connection::LossCause;
    ///
    /// client.disconnect().await;
    /// assert!(matches!(client.ended().await, LossCause::ClosedHere));
    /// # Ok(()) });
    /// ```
    pub async fn ended(&self) -> LossCause {
        let mut end = self.end.clone();
        match end.wait_for(Option::is_some).await.map(|cause| cause.clone()) {
            Ok(Some(cause)) => cause,
            // The task was cancelled with its runtime.
            Ok(None) | Err(_) => LossCause::ClosedHere,
        }
    }
}
