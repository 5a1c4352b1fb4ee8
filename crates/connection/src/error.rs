//! Error types, distinguished by what they imply about a request's outcome.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ostler_types::ErrorCode;
use ostler_wire::DecodeError;
use ostler_wire::multi::OpResult;

use crate::exchange::ProtocolError;

/// An error while connecting.
///
/// ```
/// # ostler_doctest::serve(async |_| {
/// use ostler_connection::{Client, ConnectError, ConnectOptions};
///
/// # let unused_port = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?;
/// match Client::connect(unused_port, &ConnectOptions::default()).await {
///     Err(ConnectError::Refused) => println!("not serving now"),
///     Err(error) => println!("{error}"),
///     Ok(_) => unreachable!("nothing listens on that port"),
/// }
/// # Ok(()) });
/// ```
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The address does not resolve, the connection was refused, or the socket failed.
    #[error("cannot connect: {0}")]
    Io(#[from] io::Error),
    /// The server did not respond within the timeout.
    #[error("timeout: no answer within {0:?}")]
    TimedOut(Duration),
    /// The server closed the connection during the handshake: it is not serving, is behind the last zxid that this
    /// client has seen, or does not accept this kind of client.
    #[error(
        "server closed the connection during the handshake: it may have no quorum, be at its connection limit, be out of disk space, or not be ready"
    )]
    Refused,
    /// The session to resume no longer exists, or the password is wrong.
    #[error("session has expired")]
    SessionExpired,
    /// The response is not a valid handshake.
    #[error("invalid handshake response from the server: {0}")]
    Protocol(#[from] ProtocolError),
}

/// An error from a request.
///
/// ```
/// # ostler_doctest::connection(async |client, _events| {
/// use ostler_connection::Error;
///
/// match client.delete("/app", -1).await {
///     Err(Error::OutcomeUnknown(cause)) => println!("deleted or not: {cause}"),
///     Err(error) => println!("not deleted: {error}"),
///     Ok(()) => println!("deleted"),
/// }
/// # Ok(()) });
/// ```
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The server rejected the request, so it was not applied.
    #[error("{0}")]
    Server(ErrorCode),
    /// Like [`Server`](Self::Server), with an error code that this crate does not recognize.
    #[error("unknown error code {0}")]
    ServerCode(i32),
    /// One operation of a multi failed, so none was applied.
    #[error("operation {index} of the multi failed with code {code}")]
    Multi {
        /// Index of the operation, from 0.
        index: usize,
        /// Its error code.
        code: i32,
        /// One result per operation, as received.
        results: Vec<OpResult>,
    },
    /// The connection closed before the reply arrived: **the request may or may not have been applied.**
    #[error("connection lost, the request's outcome is unknown: {0}")]
    OutcomeUnknown(LossCause),
    /// The connection closed before any byte of the request was sent, so it was not applied.
    #[error("connection lost before the request was sent: {0}")]
    NotSent(LossCause),
    /// The request was applied, but its reply cannot be decoded.
    #[error("reply could not be decoded: {0}")]
    Reply(DecodeError),
}

impl Error {
    /// The server's error code, if the server sent one.
    ///
    /// ```
    /// # ostler_doctest::connection(async |client, _events| {
    /// use ostler_types::ErrorCode;
    ///
    /// let error = client.delete("/app", -1).await.unwrap_err();
    /// assert_eq!(error.code(), Some(ErrorCode::NoNode));
    /// # Ok(()) });
    /// ```
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Error::Server(code) => Some(*code),
            Error::Multi { code, .. } => ErrorCode::from_code(*code),
            Error::ServerCode(_) | Error::OutcomeUnknown(_) | Error::NotSent(_) | Error::Reply(_) => None,
        }
    }
}

/// The reason why a connection closed.
///
/// ```
/// use std::time::Duration;
///
/// use ostler_connection::LossCause;
///
/// match LossCause::Silence(Duration::from_secs(7)) {
///     LossCause::Silence(time) => println!("the server has said nothing for {time:?}"),
///     cause => println!("{cause}"),
/// }
/// ```
#[derive(Clone, Debug, thiserror::Error)]
pub enum LossCause {
    /// The server closed the connection.
    #[error("closed by the server")]
    ClosedByServer,
    /// This client closed the connection, or dropped its last handle.
    #[error("closed by this client")]
    ClosedHere,
    /// The session ended before the request's outcome could be queried from a server.
    #[error("its session ended before the outcome could be queried")]
    SessionEnded,
    /// The session could not be closed because there was no connection.
    #[error("there is no connection; the session expires after its timeout")]
    NotConnected,
    /// The socket failed.
    #[error("{0}")]
    Io(Arc<io::Error>),
    /// Nothing, not even the reply to a heartbeat, arrived for this long.
    #[error("nothing received for {0:?}")]
    Silence(Duration),
    /// The server violated the protocol.
    #[error("{0}")]
    Protocol(ProtocolError),
    /// The client moved from a read-only server to one that accepts writes.
    #[error("moved to a server that accepts writes")]
    LeftForBetter,
    /// The server temporarily rejected a request that the client sends on every new connection, such as restoring its
    /// watches. The next connection may succeed. Holds the error code.
    #[error("the server refused a connection setup request: {}", name(*.0))]
    Refused(i32),
}

fn name(code: i32) -> String {
    ErrorCode::from_code(code).map_or_else(|| format!("unknown error code {code}"), |code| code.to_string())
}
