//! All sessions and connections, with their deadlines and ephemerals.

use std::net::SocketAddr;

use ostler_types::SessionId;

/// A session and the time at which it expires if its client stays silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionDeadline {
    /// Expiry time in Unix milliseconds.
    pub expires_unix_ms: u64,
    pub session: SessionId,
}

/// A connection and the time at which it is closed if its client stays silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionDeadline {
    /// Expiry time in Unix milliseconds.
    pub expires_unix_ms: u64,
    /// The client's address.
    pub peer: SocketAddr,
    /// The connection's session, or [`SessionId::NONE`].
    pub session: SessionId,
}

/// The session list of `dump`, which depends on the server's role.
#[derive(Clone, Debug)]
pub enum Sessions {
    /// On the leader: the expiry time of each session.
    Deadlines(Vec<SessionDeadline>),
    /// On other servers: the timeout of each session, in milliseconds.
    Timeouts(Vec<(SessionId, u32)>),
}

/// The data reported by `dump`. The lists need not be sorted.
#[derive(Clone, Debug)]
pub struct DumpReport {
    /// Every session of this server's ensemble.
    pub sessions: Sessions,
    /// The paths of ephemeral znodes, by owning session.
    pub ephemerals: Vec<(SessionId, Vec<String>)>,
    /// Every connection of this server.
    pub connections: Vec<ConnectionDeadline>,
}
