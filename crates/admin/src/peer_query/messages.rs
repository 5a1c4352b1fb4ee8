//! The queries between servers, which are sent as JSON. The names of variants and fields are part of the wire format.

use std::net::IpAddr;

use ostler_diagnosis::events::Update;
use serde::{Deserialize, Serialize};

use crate::demand::Demand;

/// A query between servers. An unknown query gets the reply `null`.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PeerQuery {
    /// The server's status.
    Account,
    /// A part of the server's session list, in the order of ids. It is shorter if the server lacks the memory.
    SessionsFrom { first: i64, limit: usize },
    /// The server's record of one session.
    Session(String),
    /// The session losses that the server has recorded.
    Losses,
    /// The server's busiest paths and clients.
    Hot,
    /// The load of the server's clients.
    Load,
    /// The server's clients that watch this path.
    Watchers(String),
    /// The changes of the server's journal after its cursor, or all of it.
    Journal(Vec<Cursor>),
    /// An update for the server's journal. The reply is `null`.
    Announce(Update),
    /// The live sessions that the server opened in this period.
    Opened { from_ms: i64, until_ms: i64 },
    /// The server's details.
    Details,
    /// The server's connected clients.
    Connections,
    /// A request to close a client's connection.
    Disconnect(Disconnect),
    /// A request to move the leader or to drain the server.
    Placement(PlacementRequest),
    /// The server's client ports.
    Ports,
    /// The server's response to a four-letter word.
    Word(String),
    /// Whether the server would link with the sender, and its settings.
    Compare(Box<Question>),
}

impl PeerQuery {
    pub(crate) fn demand(&self) -> Demand {
        match self {
            PeerQuery::Losses => Demand::OwnRecords,
            PeerQuery::Hot | PeerQuery::Connections => Demand::Connections,
            PeerQuery::Watchers(path) => Demand::Watchers(path.len()),
            PeerQuery::Account
            | PeerQuery::Session(_)
            | PeerQuery::Load
            | PeerQuery::Journal(_)
            | PeerQuery::Announce(_)
            | PeerQuery::Opened { .. }
            | PeerQuery::Details
            | PeerQuery::Disconnect(_)
            | PeerQuery::Ports
            | PeerQuery::Compare(_)
            | PeerQuery::Placement(_) => Demand::Fixed,
            PeerQuery::Word(_) | PeerQuery::SessionsFrom { .. } => Demand::Stepwise,
        }
    }
}

/// A position in the journal of one run of a server.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct Cursor {
    pub(crate) server: i64,
    pub(crate) run_ms: i64,
    pub(crate) changes: u64,
}

/// A request to close a connection. The session's server executes it in the caller's name, for its audit log.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct Disconnect {
    pub(crate) session: i64,
    pub(crate) is_keeper: bool,
    pub(crate) caller: IpAddr,
    /// The caller's identities: scheme and id, without password hashes.
    pub(crate) identities: Vec<(String, String)>,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PlacementRequest {
    /// For the leader: transfer leadership to this server, or to the best one.
    MoveLeader(Option<i64>),
    SetDrained(bool),
}

/// Asks a member whether it would link with `server`.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct Question {
    pub(crate) server: i64,
    pub(crate) offer: Offer,
    /// The answer repeats it.
    pub(crate) padding: String,
}

/// Whatever a handshake would show of a server.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct Offer {
    pub(crate) connects_with_tls: bool,
    pub(crate) accepts_plaintext: bool,
    /// In base64. Empty if it accepts no TLS.
    pub(crate) chain: Vec<String>,
    pub(crate) cipher_suites: Vec<u16>,
    /// Its ClientHello, in base64. Empty before release 0.7.0.
    #[serde(default)]
    pub(crate) hello: String,
    pub(crate) proofs: Vec<String>,
    /// For the secrets that it does not require.
    #[serde(default)]
    pub(crate) optional_proofs: Vec<String>,
    /// Whether it would send its secret to a member without one.
    pub(crate) delivers_secret: bool,
}
