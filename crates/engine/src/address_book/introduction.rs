//! What a server states about itself in a handshake.

use std::fmt;

use ostler_tree::{Deployment, ServerLines};
use ostler_types::member::ServerSpec;
use ostler_types::{LogIndex, NodeId, ServerId, Term};

use crate::identity::{MembershipClaim, has_quorum_address};

/// A quorum address as configured.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QuorumAddress {
    /// A host name, resolved at each attempt, or an IP address without brackets.
    pub host: String,
    /// The quorum port.
    pub port: u16,
}

impl QuorumAddress {
    pub fn all(line: &ServerSpec) -> impl Iterator<Item = QuorumAddress> {
        line.addresses.iter().map(|it| QuorumAddress { host: it.host.clone(), port: it.quorum_port })
    }

    pub(super) fn is_in(&self, line: &ServerSpec) -> bool {
        has_quorum_address(line, &self.host, self.port)
    }

    pub(super) fn has_host_of(&self, line: &ServerSpec) -> bool {
        line.addresses.iter().any(|other| other.host.eq_ignore_ascii_case(&self.host))
    }
}

impl fmt::Display for QuorumAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

/// The statements of a server of this cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Introduction {
    pub server: ServerId,
    pub node: NodeId,
    /// Tells the process from earlier ones, and from copies.
    pub incarnation: u64,
    /// The voters in its file, and its own line.
    pub lines: ServerLines,
    /// `None` from an uninitialized server.
    pub claim: Option<MembershipClaim>,
    pub deployment: Deployment,
    /// Its own line in its membership.
    pub stored_line: Option<ServerSpec>,
    /// The last boot of its own that its disk has (invariant 5b). Release 0.7.0 states none.
    pub boot: Option<u32>,
    /// The end of its log when the process started.
    pub last_entry: (LogIndex, Term),
    /// Whether it knows that its stored addresses are in use.
    pub is_at_home: bool,
    /// Whether it knows that, and has dialed one of them.
    pub is_listed: bool,
}

impl Introduction {
    pub(super) fn own_line(&self) -> Option<&ServerSpec> {
        self.lines.get(&self.server)
    }
}
