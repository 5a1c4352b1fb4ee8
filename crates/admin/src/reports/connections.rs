//! The statistics of client connections.

use std::fmt;
use std::net::SocketAddr;

use ostler_types::{SessionId, Zxid};

use super::Summary;

/// One client connection.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ConnectionReport {
    /// The client's address.
    pub peer: SocketAddr,
    /// Whether the server reads from the socket. False while the connection waits for this report or is throttled.
    pub reading: bool,
    /// Whether replies are waiting for space in the socket's send buffer.
    pub writing: bool,
    /// Requests received and not yet answered.
    pub queued: u64,
    /// Packets received.
    pub received: u64,
    /// Packets sent.
    pub sent: u64,
    /// The connection's session, once established.
    pub session: Option<SessionReport>,
}

impl ConnectionReport {
    /// The interest set of `java.nio.channels.SelectionKey`: OP_READ is 1, OP_WRITE is 4.
    pub(crate) fn interest(&self) -> u8 {
        u8::from(self.reading) | (u8::from(self.writing) << 2)
    }
}

/// Statistics of a connection that has a session.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct SessionReport {
    pub id: SessionId,
    /// The last request answered.
    pub last_operation: LastOperation,
    /// Time at which the connection was established, in Unix milliseconds.
    pub established_unix_ms: u64,
    /// The negotiated session timeout, in milliseconds.
    pub timeout_ms: u32,
    /// xid of the last request answered; the handshake counts as 0. Negative xids, such as those of pings, are not
    /// shown. `None` after `crst`.
    pub last_cxid: Option<i32>,
    /// zxid of the last reply. `None` after `crst`.
    pub last_zxid: Option<Zxid>,
    /// Time of the last reply, in milliseconds since an arbitrary origin. 0 if no reply has been sent.
    pub last_response_ms: u64,
    /// Latency of the last request, in milliseconds.
    pub last_latency_ms: u64,
    /// Latency of all requests, in milliseconds.
    pub latency_ms: Summary,
}

macro_rules! operations {
    ($($(#[$doc:meta])* $variant:ident = $code:literal,)*) => {
        /// A request type, displayed with its abbreviation in `cons`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum LastOperation {
            $($(#[$doc])* $variant,)*
        }

        impl fmt::Display for LastOperation {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self {
                    $(LastOperation::$variant => $code,)*
                })
            }
        }
    };
}

operations! {
    /// No request yet, or one without an abbreviation.
    None = "NA",
    CreateSession = "SESS",
    Ping = "PING",
    Create = "CREA",
    Delete = "DELE",
    Exists = "EXIS",
    GetData = "GETD",
    SetData = "SETD",
    GetAcl = "GETA",
    SetAcl = "SETA",
    GetChildren = "GETC",
    GetAllChildrenNumber = "GETACN",
    Sync = "SYNC",
    Multi = "MULT",
    MultiRead = "MLTR",
    Check = "CHEC",
    Reconfig = "RECO",
    SetWatches = "SETW",
    SetWatches2 = "STW2",
    AddWatch = "ADDW",
    CheckWatches = "CHKW",
    RemoveWatches = "REMW",
    GetEphemerals = "GETE",
    WhoAmI = "HOMI",
    CloseSession = "CLOS",
}
