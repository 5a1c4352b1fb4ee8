//! Addresses of other servers, and the membership information that the transport needs.

use ostler_engine::address_book::Place;
pub use ostler_engine::address_book::QuorumAddress as PeerAddress;
use ostler_engine::identity::{self, Location};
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
    /// The addresses that it is about to leave. They are tried last, and a link leaves them as soon as another one answers.
    pub former: Vec<PeerAddress>,
}

impl PeerTarget {
    pub fn new(server_id: ServerId, addresses: Vec<PeerAddress>) -> PeerTarget {
        PeerTarget { server_id, addresses, former: Vec::new() }
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &PeerAddress> {
        self.addresses.iter().chain(&self.former)
    }

    pub(crate) fn has(&self, address: &PeerAddress) -> bool {
        self.all().any(|it| it == address)
    }
}

/// Provides membership information. Called on the peer thread for each connection, so it must not block.
pub trait KnownServers: Send + Sync {
    /// Returns the membership status of the sender of `hello`. Called only if this server has a cluster and the sender
    /// has the same one or none. No status admits its messages.
    ///
    /// # Errors
    /// The sender must be refused.
    fn standing(&self, hello: &Hello) -> Result<PeerStatus, Refusal>;

    /// Checks the answer of a server of this cluster, or of an empty one, before its [standing](Self::standing). `address` is `None` for an offered
    /// connection.
    ///
    /// # Errors
    /// The sender must be refused.
    fn check_answer(&self, _hello: &Hello, _address: Option<&PeerAddress>) -> Result<(), Refusal> {
        Ok(())
    }

    /// Called when an authenticated server of this cluster has dialed this one, whether or not it is read.
    fn met(&self, _hello: &Hello) {}

    /// Called when an outbound link is established, when its process is found at another address, and when an uninitialized server
    /// answers.
    fn reached(&self, _hello: &Hello, _place: Place, _version: u16) {}

    /// Called when an outbound link has ended.
    fn lost(&self, _server_id: ServerId) {}

    /// Called before the first frame of an inbound link is read.
    fn called(&self, _hello: &Hello) {}

    /// Returns whether a process that offers a connection from this location may act as the server.
    fn admits(&self, _server_id: ServerId, location: Location) -> bool {
        identity::admits(location, false)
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

    /// Returns whether the secret may be sent to the server at this address.
    fn is_home(&self, _server_id: ServerId, _address: &PeerAddress) -> bool {
        false
    }

    /// Returns whether this address is the server's in a membership whose addresses are known to be in use.
    fn is_listed(&self, _server_id: ServerId, _address: &PeerAddress) -> bool {
        false
    }

    /// Returns the node ids of all other members if this server should generate the shared secret and all have joined.
    fn to_agree_with(&self) -> Option<Vec<u64>> {
        None
    }
}
