//! Addresses of other servers, and the membership information that the transport needs.

use ostler_engine::identity::Location;
use ostler_types::ServerId;

use crate::PeerStatus;
use crate::hello::{Hello, Refusal};

/// A server to dial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerTarget {
    /// The server's `myid`.
    pub server_id: ServerId,
    /// The server's quorum addresses, tried in this order.
    pub addresses: Vec<PeerAddress>,
}

impl PeerTarget {
    pub(crate) fn lacks_host_of(&self, earlier: &PeerTarget) -> bool {
        earlier.addresses.iter().any(|old| self.addresses.iter().all(|new| new.host != old.host))
    }
}

/// A quorum address as configured.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PeerAddress {
    /// A host name, resolved at each attempt, or an IP address without brackets.
    pub host: String,
    /// The quorum port.
    pub port: u16,
}

/// Provides membership information. Called on the peer thread for each connection, so it must not block.
pub trait KnownServers: Send + Sync {
    /// Returns the membership status of the sender of `hello`. Called only if this server has a cluster and the sender
    /// has the same one or none. Every status admits the sender: a lagging server learns of new members only by
    /// receiving from them.
    ///
    /// # Errors
    /// The sender must be refused.
    fn standing(&self, hello: &Hello) -> Result<PeerStatus, Refusal>;

    /// Called when a trusted server of this cluster has completed the handshake.
    fn met(&self, _hello: &Hello) {}

    /// Returns whether a process at this location may act as the server.
    fn admits(&self, _server_id: ServerId, _location: Location) -> bool {
        true
    }

    /// Returns whether the sender's ensemble shares only the address of the server `dialed` with this one.
    fn is_stranger(&self, _hello: &Hello, _dialed: ServerId) -> bool {
        false
    }

    /// Returns false if this server knows no leader of its cluster.
    fn has_leader(&self) -> bool {
        true
    }

    /// Returns the known addresses of a server.
    fn homes(&self, _server_id: ServerId) -> Vec<PeerAddress> {
        Vec::new()
    }

    /// Returns whether the membership lists this address for the server.
    fn is_home(&self, _server_id: ServerId, _address: &PeerAddress) -> bool {
        false
    }

    /// Returns the node ids of all other members if this server should generate the shared secret and all have joined.
    fn to_agree_with(&self) -> Option<Vec<u64>> {
        None
    }
}
