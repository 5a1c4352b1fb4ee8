//! What a server states about itself in a handshake.

use std::fmt;

use ostler_tree::{Deployment, ServerLines};
use ostler_types::member::{PeerAddress, ServerSpec};
use ostler_types::{NodeId, ServerId};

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

    /// Reads the form of [`Display`](fmt::Display).
    pub fn parse(text: &str) -> Option<QuorumAddress> {
        let (host, port) = text.rsplit_once(':')?;
        Some(QuorumAddress { host: host.to_owned(), port: port.parse().ok()? })
    }

    pub(super) fn is_in(&self, line: &ServerSpec) -> bool {
        has_quorum_address(line, &self.host, self.port)
    }

    pub(super) fn has_host_of(&self, others: &[QuorumAddress]) -> bool {
        others.iter().any(|other| other.host.eq_ignore_ascii_case(&self.host))
    }

    /// Returns `line` with this address as its only one.
    pub(super) fn replace_in(&self, line: &ServerSpec) -> ServerSpec {
        let PeerAddress { quorum_port, election_port, .. } = line.addresses[0];
        // The two ports of a line must differ.
        let election_port = if election_port == self.port { quorum_port } else { election_port };
        let address = PeerAddress { host: self.host.clone(), quorum_port: self.port, election_port };
        ServerSpec { addresses: vec![address], ..line.clone() }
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
    /// Whether it trusts its stored addresses.
    pub is_trusted: bool,
    /// The address that it has dialed. `None` in an answer, and on an offered connection.
    pub dialed: Option<QuorumAddress>,
    /// Whether it has dialed an address of its trusted membership.
    pub is_listed: bool,
}

impl Introduction {
    pub(super) fn own_line(&self) -> Option<&ServerSpec> {
        self.lines.get(&self.server)
    }

    /// Returns the addresses at which this caller may have reached the server `own`.
    pub(super) fn addresses_for(&self, own: ServerId) -> Vec<QuorumAddress> {
        match &self.dialed {
            Some(address) => vec![address.clone()],
            None => self.lines.get(&own).into_iter().flat_map(QuorumAddress::all).collect(),
        }
    }
}
