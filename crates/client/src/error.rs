//! Error types. Variants are separated by responsible party and by the outcome they imply.

use std::borrow::Cow;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use ostler_types::{ErrorCode, PathError};
use ostler_wire::{DecodeError, OpCode, Request, keeper};

use crate::address::{AddressError, ServerAddress};
use crate::state::SessionEnd;
use ostler_connection::LossCause;
use ostler_connection::exchange::ProtocolError;
use ostler_connection::frames::BODY_AT;

/// The error of a failed request.
///
/// Use [`Error::outcome`] to determine whether the request was executed.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_client::{Error, ErrorCode, Version};
///
/// let error = client.set_data("/config", b"v2", Version::Any).await.unwrap_err();
/// assert_eq!(error.to_string(), "setData /config: znode does not exist (-101)");
/// match error {
///     Error::Server { code: ErrorCode::NoNode, .. } => println!("not there yet"),
///     error => return Err(error.into()),
/// }
/// # Ok(()) });
/// ```
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The server rejected the request with an error code. The request had no effect.
    #[error("{}{code}", .request.prefix())]
    Server {
        /// The error code.
        code: ErrorCode,
        /// The request.
        request: RequestName,
    },
    /// Like [`Server`](Self::Server), with an error code that is unknown to this crate.
    #[error("{}unknown error code {code}", .request.prefix())]
    ServerCode {
        /// The error code.
        code: i32,
        /// The request.
        request: RequestName,
    },
    /// One operation of a multi failed, so none was applied.
    #[error("operation {index} of the multi failed: {}{code}", .request.prefix())]
    Multi {
        /// Index of the operation, from 0.
        index: usize,
        /// The error code.
        code: ErrorCode,
        /// The operation.
        request: RequestName,
    },
    /// The connection was lost before the reply arrived: **the request may or may not have been executed.** This is
    /// ZooKeeper's ConnectionLoss. To find out, read the state that the request would have changed.
    #[error("{}connection lost, the outcome is unknown: {cause}", .request.prefix())]
    OutcomeUnknown {
        /// The cause of the connection loss.
        cause: LossCause,
        /// The request.
        request: RequestName,
    },
    /// The connection was lost before any byte of the request was sent, or a server has since reported that the request
    /// was not executed. It is safe to retry.
    #[error("{}connection lost before it was carried out: {cause}", .request.prefix())]
    NotSent {
        /// The cause of the connection loss.
        cause: LossCause,
        /// The request.
        request: RequestName,
    },
    /// The session has ended, and the request was never sent. A new session is required. Everything that the old
    /// session owned is lost: ephemeral znodes, locks, elections.
    #[error("{0}")]
    SessionEnded(Arc<SessionEnd>),
    /// The request is invalid and was never sent. This indicates a bug in the application.
    #[error("{0}")]
    Invalid(#[from] Invalid),
    /// The request queue is full, and the request was never sent. Wait for pending requests to complete.
    #[error("request queue is full: {limit} requests are pending (Options::max_queued)")]
    Busy {
        /// [`Options::max_queued`](crate::Options::max_queued).
        limit: usize,
    },
    /// The request was executed, but its reply cannot be decoded. This indicates a problem with the server.
    #[error("{}the reply could not be decoded: {error}", .request.prefix())]
    Reply {
        /// The decoding error.
        error: DecodeError,
        /// The request.
        request: RequestName,
    },
    /// The request was executed, but its reply was lost with the connection and was too large for the server to retain.
    /// Occurs only with [`Options::exactly_once`](crate::Options::exactly_once). Read the znode to get the result.
    #[error("{}the request was applied, but its reply was lost", .request.prefix())]
    ReplyForgotten {
        /// The request.
        request: RequestName,
    },
    /// The reply exceeds this client's size limit, which the operator can raise. If the request was a read, nothing is
    /// lost.
    #[error("{}the reply of {bytes} bytes is longer than {limit} (Options::max_reply_bytes)", .request.prefix())]
    ReplyTooLong {
        /// The reply's length.
        bytes: usize,
        /// [`Options::max_reply_bytes`](crate::Options::max_reply_bytes).
        limit: usize,
        /// The request.
        request: RequestName,
    },
}

/// An error code without a request.
impl From<ErrorCode> for Error {
    fn from(code: ErrorCode) -> Error {
        Error::Server { code, request: RequestName::default() }
    }
}

/// Identifies the request in an error, for example `setData /app/config`. The path includes the chroot, so it is the
/// same for all clients.
///
/// Empty if the error does not concern a specific request.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_client::{Error, OpCode, Version};
///
/// let app = client.chroot("/app")?;
/// if let Err(Error::Server { request, .. }) = app.delete("/config", Version::Any).await {
///     assert_eq!((request.op(), request.path()), (Some(OpCode::Delete), Some("/app/config")));
/// }
/// # Ok(()) });
/// ```
#[derive(Clone, Default, PartialEq, Eq)]
pub struct RequestName(Option<Box<(OpCode, Option<String>)>>);

impl RequestName {
    pub(crate) fn new(op: OpCode, path: Option<String>) -> RequestName {
        RequestName(Some(Box::new((op, path))))
    }

    /// Extracts the name from an encoded request. The frame may be truncated.
    pub(crate) fn in_frame(op: OpCode, frame: &[u8]) -> RequestName {
        let path = frame.get(BODY_AT..).and_then(|body| Request::path_of(op, body));
        RequestName::new(op, path.map(Cow::into_owned))
    }

    /// The operation.
    pub fn op(&self) -> Option<OpCode> {
        self.0.as_deref().map(|&(op, _)| op)
    }

    /// The path of the znode, if the request names one.
    pub fn path(&self) -> Option<&str> {
        self.0.as_deref().and_then(|(_, path)| path.as_deref())
    }

    fn prefix(&self) -> String {
        if self.0.is_none() { String::new() } else { format!("{self}: ") }
    }
}

impl fmt::Display for RequestName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some((op, path)) = self.0.as_deref() else { return Ok(()) };
        // Hide which variant of the operation this client uses.
        f.write_str(op.name().trim_end_matches('2'))?;
        path.iter().try_for_each(|path| write!(f, " {path}"))
    }
}

impl fmt::Debug for RequestName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.to_string())
    }
}

/// Whether a failed request was executed.
///
/// ```
/// # ostler_doctest::serve(async |servers| {
/// use ostler_client::{CreateMode, Options, Outcome};
///
/// # let trouble = ostler_doctest::Trouble::default();
/// # let client = trouble.for_client(Options::new().exactly_once(false)).connect(servers).await?;
/// # trouble.lose_next_answer();
/// // With Apache ZooKeeper, if the connection is lost before the reply arrives:
/// let error = client.create("/order", b"", CreateMode::Persistent).await.unwrap_err();
/// if error.outcome() == Outcome::Unknown {
///     // The next server may be behind the last one.
///     client.sync("/order").await?;
///     println!("was it created? {}", client.exists("/order").await?.is_some());
/// }
/// # assert_eq!(error.outcome(), Outcome::Unknown);
/// # Ok(()) });
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The request was not executed and never will be.
    NotCarriedOut,
    /// The request may have been executed, or may still be.
    Unknown,
    /// The request was executed. Only its reply is lost.
    CarriedOut,
}

/// The party that can resolve an error.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_client::Responsible;
///
/// let error = client.get_data("app/config").await.unwrap_err();
/// match error.responsible() {
///     Responsible::Program => println!("{error}: trying something else"),
///     Responsible::Operator => println!("{error}: check the servers"),
///     // For instance, the path has no leading slash.
///     Responsible::Author => eprintln!("{error}: this is a bug"),
/// }
/// # assert_eq!(error.responsible(), Responsible::Author);
/// # Ok(()) });
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Responsible {
    /// The application, as part of normal operation: a version conflict, a missing znode, an unknown outcome.
    Program,
    /// The author of the program, because the error is a bug.
    Author,
    /// The operator of the ensemble, who also sets its limits.
    Operator,
}

impl Error {
    /// The server's error code, if the server sent one.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{ErrorCode, Version};
    ///
    /// let deleted = client.delete("/config", Version::Any).await;
    /// if deleted.is_err_and(|error| error.code() == Some(ErrorCode::NoNode)) {
    ///     println!("already deleted");
    /// }
    /// # Ok(()) });
    /// ```
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Error::Server { code, .. } | Error::Multi { code, .. } => Some(*code),
            Error::ServerCode { .. }
            | Error::OutcomeUnknown { .. }
            | Error::NotSent { .. }
            | Error::SessionEnded(_)
            | Error::Invalid(_)
            | Error::Busy { .. }
            | Error::Reply { .. }
            | Error::ReplyForgotten { .. }
            | Error::ReplyTooLong { .. } => None,
        }
    }

    /// Adds the name of the request.
    pub(crate) fn of(mut self, name: impl FnOnce() -> RequestName) -> Error {
        match &mut self {
            Error::Server { request, .. }
            | Error::ServerCode { request, .. }
            | Error::OutcomeUnknown { request, .. }
            | Error::NotSent { request, .. }
            | Error::ReplyForgotten { request }
            | Error::Reply { request, .. }
            | Error::ReplyTooLong { request, .. } => *request = name(),
            // `Multi` already names the operation that failed. The others have no request.
            Error::Multi { .. } | Error::SessionEnded(_) | Error::Invalid(_) | Error::Busy { .. } => {}
        }
        self
    }

    pub(crate) fn outcome_unknown(cause: LossCause) -> Error {
        Error::OutcomeUnknown { cause, request: RequestName::default() }
    }

    pub(crate) fn not_sent(cause: LossCause) -> Error {
        Error::NotSent { cause, request: RequestName::default() }
    }

    pub(crate) fn reply(error: DecodeError) -> Error {
        Error::Reply { error, request: RequestName::default() }
    }

    /// Whether the server does not implement the operation.
    pub(crate) fn is_unimplemented(&self) -> bool {
        matches!(self, Error::Server { code: ErrorCode::Unimplemented, .. })
    }

    /// Whether the server rejected the request, or its reply exceeded the size limit.
    pub(crate) fn is_refusal(&self) -> bool {
        match self {
            Error::Server { .. }
            | Error::ServerCode { .. }
            | Error::Multi { .. }
            | Error::ReplyTooLong { .. } => true,
            Error::OutcomeUnknown { .. }
            | Error::NotSent { .. }
            | Error::SessionEnded(_)
            | Error::Invalid(_)
            | Error::Busy { .. }
            | Error::Reply { .. }
            | Error::ReplyForgotten { .. } => false,
        }
    }

    /// The error for an error code from the server.
    pub(crate) fn refused(code: i32) -> Error {
        match error_code(code) {
            Some(code) => code.into(),
            None => Error::ServerCode { code, request: RequestName::default() },
        }
    }

    /// Returns whether the request was executed.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{Outcome, Version};
    ///
    /// let error = client.delete("/config", Version::Any).await.unwrap_err();
    /// assert_eq!(error.outcome(), Outcome::NotCarriedOut);
    /// # Ok(()) });
    /// ```
    pub fn outcome(&self) -> Outcome {
        match self {
            Error::Server { .. }
            | Error::ServerCode { .. }
            | Error::Multi { .. }
            | Error::NotSent { .. }
            | Error::SessionEnded(_)
            | Error::Invalid(_)
            | Error::Busy { .. } => Outcome::NotCarriedOut,
            Error::OutcomeUnknown { .. } => Outcome::Unknown,
            Error::Reply { .. } | Error::ReplyForgotten { .. } | Error::ReplyTooLong { .. } => {
                Outcome::CarriedOut
            }
        }
    }

    /// Returns the party that can resolve the error.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_client::{Responsible, Version};
    ///
    /// let error = client.delete("/config", Version::Any).await.unwrap_err();
    /// // A missing znode is nothing unusual.
    /// assert_eq!(error.responsible(), Responsible::Program);
    /// # Ok(()) });
    /// ```
    pub fn responsible(&self) -> Responsible {
        match self {
            Error::Server { code, .. } | Error::Multi { code, .. } => match code {
                ErrorCode::MarshallingError
                | ErrorCode::BadArguments
                | ErrorCode::InvalidAcl
                | ErrorCode::EphemeralOnLocalSession => Responsible::Author,
                ErrorCode::Unimplemented
                | ErrorCode::ReconfigDisabled
                | ErrorCode::SessionClosedRequireSaslAuth
                | ErrorCode::QuotaExceeded => Responsible::Operator,
                _ => Responsible::Program,
            },
            Error::OutcomeUnknown { .. }
            | Error::NotSent { .. }
            | Error::SessionEnded(_)
            | Error::Busy { .. }
            | Error::ReplyForgotten { .. } => Responsible::Program,
            Error::Invalid(_) => Responsible::Author,
            Error::ServerCode { .. } | Error::Reply { .. } | Error::ReplyTooLong { .. } => {
                Responsible::Operator
            }
        }
    }
}

/// Maps a wire code to an error. ClickHouse Keeper has an additional code for a server that is out of memory.
pub(crate) fn error_code(code: i32) -> Option<ErrorCode> {
    if code == keeper::OUT_OF_MEMORY { Some(ErrorCode::ThrottledOp) } else { ErrorCode::from_code(code) }
}

/// The reason a request is invalid.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_client::{Error, Invalid};
///
/// // This request never leaves the client.
/// let error = client.exists("/app/").await.unwrap_err();
/// assert!(matches!(error, Error::Invalid(Invalid::Path { path, .. }) if path == "/app/"));
/// # Ok(()) });
/// ```
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// The path is invalid.
    #[error("path {path:?}: {error}")]
    Path {
        /// The path as given.
        path: String,
        /// The reason the path is invalid.
        error: PathError,
    },
    /// The request exceeds the size limit. A server would close the connection.
    #[error("a {} of {bytes} bytes is over the limit of {limit} (Options::max_request_bytes, jute.maxbuffer)", .op.name())]
    TooLong {
        /// The operation.
        op: OpCode,
        /// The frame's length.
        bytes: usize,
        /// [`Options::max_request_bytes`](crate::Options::max_request_bytes).
        limit: usize,
    },
    /// TTL modes require a TTL of at least one millisecond. Other modes must not have one.
    #[error("invalid TTL: TTL modes require one of at least 1 ms, other modes accept none")]
    Ttl,
    /// The operation is reserved for the client's internal use.
    #[error("{} is reserved for the client's internal use", .0.name())]
    Reserved(OpCode),
}

/// The error of a single connection attempt. The client retries after it.
///
/// ```
/// # ostler_doctest::serve(async |_| {
/// use ostler_client::{AttemptError, Metrics, Options};
///
/// struct Failures(tokio::sync::mpsc::UnboundedSender<String>);
///
/// impl Metrics for Failures {
///     fn attempt_failed(&self, error: &AttemptError) {
///         let _ = self.0.send(error.to_string());
///     }
/// }
///
/// # let unreachable = "127.0.0.1:1";
/// let (sender, mut failures) = tokio::sync::mpsc::unbounded_channel();
/// let client = Options::new().metrics(Failures(sender)).start(unreachable)?;
/// assert!(failures.recv().await.is_some_and(|text| text.starts_with("cannot connect to 127.0.0.1:")));
/// # Ok(()) });
/// ```
#[derive(Debug, thiserror::Error)]
pub enum AttemptError {
    /// The list of servers could not be obtained.
    #[error("cannot get the list of servers: {0}")]
    Servers(io::Error),
    /// The server's host name could not be resolved.
    #[error("cannot resolve {server}: {error}")]
    Lookup {
        /// The server.
        server: ServerAddress,
        /// The resolver's error.
        error: io::Error,
    },
    /// The connection was refused, or the server is unreachable.
    #[error("cannot connect to {server}: {error}")]
    Connect {
        /// The server.
        server: ServerAddress,
        /// The system's error.
        error: io::Error,
    },
    /// Connecting or the handshake timed out.
    #[error("{server} did not answer within {timeout:?}")]
    TimedOut {
        /// The server.
        server: ServerAddress,
        /// The time limit.
        timeout: Duration,
    },
    /// The server closed the connection during the handshake: it is not serving, is behind the last zxid that this
    /// client has seen, does not accept this kind of client, or is at its connection limit.
    #[error(
        "{server} closed the connection during the handshake: it may have no quorum, be at its connection limit, be out of disk space, or not be ready"
    )]
    Refused {
        /// The server.
        server: ServerAddress,
    },
    /// The response is not a valid handshake, or is for another session.
    #[error("{server}: {error}")]
    Protocol {
        /// The server.
        server: ServerAddress,
        /// The protocol error.
        error: ProtocolError,
    },
}

/// An error from connecting to the ensemble.
///
/// ```
/// # ostler_doctest::serve(async |_| {
/// use std::time::Duration;
///
/// use ostler_client::{ConnectError, Options};
///
/// # let unreachable = "127.0.0.1:1";
/// let options = Options::new().connect_timeout(Duration::from_millis(100));
/// match options.connect(unreachable).await {
///     Err(ConnectError::TimedOut { last: Some(error), .. }) => println!("{error}"),
///     Err(error) => println!("{error}"),
///     Ok(_) => unreachable!("the port is closed"),
/// }
/// # Ok(()) });
/// ```
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConnectError {
    /// The connection string is invalid.
    #[error("{0}")]
    Address(#[from] AddressError),
    /// No session was established within the timeout.
    #[error("no session within {waited:?}{}", .last.as_ref().map(|error| format!(": {error}")).unwrap_or_default())]
    TimedOut {
        /// [`Options::connect_timeout`](crate::Options::connect_timeout).
        waited: Duration,
        /// The error of the last attempt.
        last: Option<Arc<AttemptError>>,
    },
    /// The session to resume has ended, or authentication failed.
    #[error("{0}")]
    SessionEnded(Arc<SessionEnd>),
}
