//! Connection and session state, as exposed to the application.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ostler_types::SessionId;

use crate::address::ServerAddress;
use crate::error::{AttemptError, Error};
use ostler_connection::LossCause;

/// The state of a client.
///
/// ```text
/// Connecting --> Connected <--> Disconnected --> Expired [--> Connected, in a successor session]
///     |      \-> ConnectedReadOnly <-/  |
///     '--------------+------------------+--> AuthFailed, Closed: for good
/// ```
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_client::State;
///
/// match client.status().borrow().state {
///     State::Connected | State::ConnectedReadOnly => println!("reads are answered"),
///     State::Connecting | State::Disconnected => println!("requests wait"),
///     State::AuthFailed | State::Expired | State::Closed => println!("requests fail"),
/// }
/// # Ok(()) });
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum State {
    /// There is no session yet.
    Connecting,
    /// Connected to a server that takes writes.
    Connected,
    /// Connected to a read-only server, which has no quorum. The client keeps searching for a server that accepts
    /// writes.
    ConnectedReadOnly,
    /// Not connected. The session lives until its timeout has passed.
    Disconnected,
    /// A server rejected an identity or login. This state is final.
    AuthFailed,
    /// The session has expired, and its ephemerals are gone. This is final, unless
    /// [`Options::successor`](crate::Options::successor) is set: then another session follows.
    Expired,
    /// The program has closed the client. This is final.
    Closed,
}

impl State {
    /// Returns whether the client is connected, including to a read-only server.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// assert!(client.status().borrow().state.is_connected());
    /// # Ok(()) });
    /// ```
    pub fn is_connected(self) -> bool {
        matches!(self, State::Connected | State::ConnectedReadOnly)
    }
}

/// A snapshot of the client's status. Use [`Client::status`](crate::Client::status) to observe changes.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// let status = client.status().borrow().clone();
/// if let (Some(session), Some(server)) = (status.session, status.server) {
///     println!("session {} at {server}", session.id);
/// }
/// # assert!(!status.is_final);
/// # Ok(()) });
/// ```
#[derive(Clone, Debug)]
pub struct Status {
    /// The state.
    pub state: State,
    /// The session; `None` before the first one, and after one has ended.
    pub session: Option<SessionInfo>,
    /// The server of the current connection.
    pub server: Option<ServerAddress>,
    /// How the client's last session ended, if one has ended or is being closed.
    pub ended: Option<Arc<SessionEnd>>,
    /// The cause of the last connection loss, if any.
    pub lost: Option<LossCause>,
    /// The error of the last connection attempt; `None` once an attempt succeeds. A change of this field alone does not
    /// wake receivers.
    pub problem: Option<Arc<AttemptError>>,
    /// Whether the client has terminated.
    pub is_final: bool,
    /// The error that may have prevented closeSession from reaching a server.
    pub(crate) close_failed: Option<Error>,
}

impl Status {
    pub(crate) fn new() -> Status {
        Status {
            state: State::Connecting,
            session: None,
            server: None,
            ended: None,
            lost: None,
            problem: None,
            is_final: false,
            close_failed: None,
        }
    }

    /// The session, unless it is being closed.
    pub(crate) fn living_session(&self) -> Option<SessionInfo> {
        let ended = self.ended.as_ref().and_then(|end| end.session).map(|session| session.number);
        self.session.filter(|session| Some(session.number) != ended)
    }

    /// Whether there will be no other session.
    pub(crate) fn has_left(&self) -> bool {
        self.is_final || self.state == State::Closed
    }

    /// The result of closing a client that has already ended: the same as the first time.
    pub(crate) fn closed(&self) -> Result<(), Error> {
        match (&self.close_failed, &self.ended) {
            (Some(error), _) => Err(error.clone()),
            (None, Some(end)) if end.cause != EndCause::Closed => Err(Error::SessionEnded(end.clone())),
            (None, _) => Ok(()),
        }
    }
}

/// Information about an open session.
///
/// ```
/// # ostler_doctest::trouble(async |client, trouble| {
/// let first = client.status().borrow().session.expect("it is connected");
/// # let mut status = client.status();
/// # trouble.simulate_suspend();
/// // The session expires, and another one follows.
/// # status.wait_for(|status| status.session.is_some_and(|session| session != first)).await?;
/// let second = client.status().borrow().session.expect("it is connected again");
/// assert_ne!(first.id, second.id);
/// assert_eq!((first.number, second.number), (0, 1));
/// # Ok(()) });
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionInfo {
    /// The session id, which other clients see as the owner of its ephemeral znodes.
    pub id: SessionId,
    /// The timeout the server granted.
    pub timeout: Duration,
    /// The number of sessions this client has had before it.
    pub number: u64,
}

/// Describes the end of a session.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_client::EndCause;
///
/// client.close().await?;
/// let end = client.session_ended().await;
/// assert_eq!(end.cause, EndCause::Closed);
/// assert!(end.to_string().ends_with(" was closed by this program"));
/// # Ok(()) });
/// ```
#[derive(Clone, Debug)]
pub struct SessionEnd {
    /// The session; `None` if there never was one.
    pub session: Option<SessionInfo>,
    /// The cause.
    pub cause: EndCause,
    /// Time since the last confirmed contact with a server when the end was detected.
    pub silent_for: Duration,
    /// The error of the rejected login, if that was the cause.
    pub refusal: Option<Arc<AttemptError>>,
}

impl fmt::Display for SessionEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.session {
            Some(session) => write!(f, "session {} ", session.id)?,
            None => f.write_str("the client ")?,
        }
        match (self.cause, &self.refusal) {
            (EndCause::ExpiredAtServer, _) => {
                write!(
                    f,
                    "has expired: reported by the server {:.1?} after the last contact",
                    self.silent_for
                )
            }
            (EndCause::ExpiredByClock, _) => {
                write!(f, "has expired: no contact with any server for {:.1?}", self.silent_for)
            }
            (EndCause::AuthFailed, Some(refusal)) => write!(f, "ended: {refusal}"),
            (EndCause::AuthFailed, None) => f.write_str("ended: authentication failed"),
            (EndCause::Closed, _) => f.write_str("was closed by this program"),
        }
    }
}

/// The reason a session ended.
///
/// ```
/// # ostler_doctest::trouble(async |client, trouble| {
/// use ostler_client::EndCause;
///
/// # trouble.simulate_suspend();
/// match client.session_ended().await.cause {
///     EndCause::ExpiredAtServer | EndCause::ExpiredByClock => println!("away for too long"),
///     EndCause::AuthFailed => println!("a server does not believe who we are"),
///     EndCause::Closed => println!("as we wanted it"),
/// }
/// # Ok(()) });
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndCause {
    /// A server reported that the session does not exist.
    ExpiredAtServer,
    /// By this client's clock, the session timeout has elapsed since the last confirmed contact with a server. The
    /// servers have expired the session too, or will.
    ExpiredByClock,
    /// A server refused an identity.
    AuthFailed,
    /// The program closed the session, or dropped the last handle on it.
    Closed,
}

/// The credentials to resume a session, here or in another process.
///
/// ```
/// # ostler_doctest::serve(async |servers| {
/// use ostler_client::{Client, Credentials, Options};
///
/// let client = Client::connect(servers).await?;
/// let (Credentials { id, password }, last_zxid_seen) = client.detach().await.expect("it is connected");
/// // They can be stored in a file that only the owner can read.
/// let client = Options::new().resume(Credentials { id, password }, last_zxid_seen).connect(servers).await?;
/// assert_eq!(client.status().borrow().session.map(|session| session.id), Some(id));
/// # Ok(()) });
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    /// The session.
    pub id: SessionId,
    /// The secret that proves ownership.
    pub password: Vec<u8>,
}

// Implemented manually to keep the password out of logs.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("id", &self.id).finish_non_exhaustive()
    }
}
