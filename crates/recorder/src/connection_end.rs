//! The reasons for closing a connection.

use ostler_tree::EndCause;

/// The reason why a connection was closed. A session's end has a separate reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionEnd {
    /// The client or the network closed the connection.
    PeerClosed,
    /// The socket reported an error.
    SocketError,
    /// No ConnectRequest arrived within the timeout.
    NoSession,
    /// The first bytes are not a valid ConnectRequest.
    BadHandshake,
    /// A frame has a negative length or no header.
    BadFrame,
    /// The connection rate limit is exceeded, or there is no memory for the client's session, watches or partially
    /// received request.
    Throttled,
    /// The client has seen a later state than this server.
    ClientAhead,
    /// The session has ended or the secret was wrong. The client received "expired".
    SessionRefused,
    /// Another connection attached the session first. The client may retry.
    AttachLost,
    /// The session is served on a newer connection.
    Moved,
    SessionEnded(EndCause),
    /// Authentication failed.
    AuthFailed,
    /// The client does not read its replies.
    NotReading,
    /// A read exceeds a limit: its request or reply is too long, or too many znodes changed while the reply was sent.
    ReadTooLarge,
    /// A four-letter word was answered.
    TextAnswered,
    /// This server has had no contact with a quorum for too long, or is draining. The client can try another server.
    LeaseOver,
    /// The connection was read-only and the quorum is back. The client can get a normal session.
    ReadOnlyOver,
    /// A snapshot replaces this server's state, so the client's pending requests cannot be answered here.
    SnapshotInstalled,
    /// The server is stopping.
    Shutdown,
    /// An operator closed the connection so that its client moves to another server.
    Rebalanced,
    /// A proxy has stopped polling the server's status. The connection never requested a session.
    StatusAnswered,
    /// A request arrived a whole session timeout after the previous one. The client can find out by a reconnect whether it was too late.
    TimedOut,
    /// The client's certificate was revoked, or its user removed.
    Revoked,
}
