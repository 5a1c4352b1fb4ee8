//! Connections that a server offers because this one cannot dial it, and what their origin proves.
//!
//! An offered connection replaces only the TCP connection and the TLS handshake of a dial. This server then performs
//! the dialer's handshake on it, so it serves any purpose. The other end is in [`offering`](crate::offering).
//!
//! Dialing an address identifies a server that has no secret, and accepting a connection does not. The rules here
//! replace that evidence; `docs/internals/decisions/0012-servers-share-a-secret.md` gives the reasons.

use std::cell::RefCell;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use ostler_engine::identity::Location;
use ostler_types::ServerId;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::Notify;

use crate::hello::{Myself, Refusal, RefusalCode};
use crate::secret::SECRET_FILE;
use crate::socket::Stream;

/// Interval at which a server is dialed while its link uses an offered connection.
pub(crate) const REDIAL_INTERVAL: Duration = Duration::from_secs(2);
/// Time after a failed dial for which an offer is used without dialing first: [`REDIAL_INTERVAL`], a connect timeout and
/// a margin. It ends, so that a stream of offers cannot keep this server from the address.
const RECENT_FAILURE: Duration = Duration::from_secs(4);

/// The remedy for a server that its peers cannot dial.
pub(crate) const REMEDY: &str =
    "check that this server listens on the address in its server.N line and that no firewall blocks it";

/// The end that opened a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// The server that sends the Hello.
    Dialed,
    /// The server that answers it.
    Offered,
}

/// An offered connection that has not been used.
pub(crate) struct Offer {
    pub stream: Stream,
    pub origin: Origin,
}

/// The source of an offered connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    pub address: SocketAddr,
    /// The source is an IP address of the server's `server.N` line, and has a certificate if a dial would get one.
    pub is_at_home: bool,
    /// The certificate names the host of that line, without a wildcard.
    pub is_certified: bool,
    /// The line is in the membership, not only in the configuration.
    pub is_member: bool,
}

/// The servers that this one has failed to dial since its last success.
#[derive(Default)]
pub(crate) struct Offers {
    by_server: RefCell<HashMap<ServerId, Unreachable>>,
    arrived: Notify,
}

struct Unreachable {
    failed_at: Instant,
    /// The addresses that were dialed.
    addresses: Vec<SocketAddr>,
    spare: Option<Offer>,
    last_link: Option<OfferedLink>,
}

/// A link on an offered connection.
struct OfferedLink {
    source: IpAddr,
    incarnation: u64,
    is_proven: bool,
}

impl Origin {
    /// Whether a server without a secret may learn its cluster and that cluster's secret from this connection.
    pub fn identifies_host(&self) -> bool {
        self.is_at_home || self.is_certified
    }

    fn continues(&self, server: Option<&Unreachable>, to: &Myself, is_linked: bool) -> bool {
        let last = server.and_then(|server| server.last_link.as_ref());
        if !self.is_member || is_linked && last.is_none_or(|last| last.is_proven) {
            return false;
        }
        let last = last.filter(|last| last.source == self.address.ip());
        self.is_certified
            || last
                .is_some_and(|last| self.is_at_home || !last.is_proven && last.incarnation == to.incarnation)
    }
}

impl Offer {
    /// The other end sends nothing before the Hello, so any input is the end of the connection.
    fn is_open(&mut self) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        Pin::new(&mut self.stream).poll_read(&mut context, &mut ReadBuf::new(&mut [0])).is_pending()
    }
}

impl Offers {
    /// Records that the server did not answer at any of its addresses.
    pub fn dial_failed(&self, server_id: ServerId, addresses: Vec<SocketAddr>) {
        let (mut by_server, failed_at) = (self.by_server.borrow_mut(), Instant::now());
        let new = Unreachable { failed_at, addresses: Vec::new(), spare: None, last_link: None };
        let server = by_server.entry(server_id).or_insert(new);
        (server.failed_at, server.addresses) = (failed_at, addresses);
    }

    /// Returns the location of a process that offers a connection from `source`, or `None` if its server can be dialed.
    pub fn location(&self, peer: &Myself, source: IpAddr) -> Option<Location> {
        // Several ensembles may share a host. An uninitialized server knows only the port that it listens on.
        let line = peer.cluster_id.and_then(|_| ostler_node::own_line(&peer.members));
        let is_listed = |address: &SocketAddr| {
            address.ip().to_canonical() == source
                && line.iter().all(|line| line.addresses.iter().any(|own| own.quorum_port == address.port()))
        };
        let is_listed = self.by_server.borrow().get(&peer.server_id)?.addresses.iter().any(is_listed);
        Some(if is_listed { Location::Listed } else { Location::Elsewhere })
    }

    /// Forgets a server that has answered at its address or is no longer dialed, and closes its offer.
    pub fn forget(&self, server_id: ServerId) {
        self.by_server.borrow_mut().remove(&server_id);
    }

    /// Records a link on an offered connection.
    pub fn linked(&self, peer: &Myself, source: IpAddr, is_proven: bool) {
        if let Some(server) = self.by_server.borrow_mut().get_mut(&peer.server_id) {
            server.last_link = Some(OfferedLink { source, incarnation: peer.incarnation, is_proven });
        }
    }

    /// Whether the secret may be sent to the process `to` on a connection from `origin`.
    pub fn allow_secret(&self, origin: &Origin, to: &Myself, is_linked: bool) -> bool {
        origin.continues(self.by_server.borrow().get(&to.server_id), to, is_linked)
    }

    pub fn are_wanted(&self, server_id: ServerId) -> bool {
        self.by_server.borrow().contains_key(&server_id)
    }

    pub fn has_failed_recently(&self, server_id: ServerId) -> bool {
        let by_server = self.by_server.borrow();
        by_server.get(&server_id).is_some_and(|server| server.failed_at.elapsed() < RECENT_FAILURE)
    }

    /// Keeps an offer in place of the server's previous one, if it is wanted.
    pub fn put(&self, server_id: ServerId, offer: Offer) {
        if let Some(server) = self.by_server.borrow_mut().get_mut(&server_id) {
            server.spare = Some(offer);
            self.arrived.notify_waiters();
        }
    }

    /// Waits for an offer. The server makes the next one as soon as this one is used.
    pub async fn take(&self, server_id: ServerId) -> Offer {
        loop {
            let spare =
                self.by_server.borrow_mut().get_mut(&server_id).and_then(|server| server.spare.take());
            if let Some(mut offer) = spare
                && offer.is_open()
            {
                return offer;
            }
            self.arrived.notified().await;
        }
    }
}

/// Returns the refusal for a server that lacks the secret and may not receive it on an offered connection.
pub(crate) fn secret_refusal(server_id: ServerId) -> Refusal {
    let reason = format!(
        "server {server_id} lacks the quorum secret, and the other servers cannot connect to its quorum port to send \
         it; remedy: check that server {server_id} listens on the address in its server.N line and that no firewall \
         blocks it, or set its quorum.secretFile to a file with the first word of another server's \
         dataDir/ostler/{SECRET_FILE}"
    );
    Refusal { code: RefusalCode::Unreachable, reason }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::myself;

    const STRANGER: Origin = Origin {
        address: SocketAddr::new(IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1),
        is_at_home: false,
        is_certified: false,
        is_member: true,
    };
    const AT_HOME: Origin = Origin { is_at_home: true, ..STRANGER };
    const CERTIFIED: Origin = Origin { is_certified: true, ..STRANGER };

    fn linked_from(source: IpAddr, is_proven: bool) -> Unreachable {
        let last_link = Some(OfferedLink { source, incarnation: myself(2).incarnation, is_proven });
        Unreachable { failed_at: Instant::now(), addresses: Vec::new(), spare: None, last_link }
    }

    #[test]
    fn only_a_certificate_or_an_earlier_offered_link_earns_the_secret() {
        let (same, restarted) = (myself(2), Myself { incarnation: 9, ..myself(2) });
        let [unproven, proven] = [false, true].map(|is_proven| linked_from(STRANGER.address.ip(), is_proven));
        let elsewhere = linked_from([127, 0, 0, 2].into(), false);
        // For a stranger, a connection from the server's address, and one with its certificate.
        for (case, server, to, is_linked, expected) in [
            ("the server used to be dialed", None, &same, false, [false, false, true]),
            ("it is dialed", None, &same, true, [false; 3]),
            ("its link predates the secret", Some(&unproven), &same, true, [true; 3]),
            ("another process", Some(&unproven), &restarted, false, [false, true, true]),
            ("another source", Some(&elsewhere), &same, false, [false, false, true]),
            ("it has lost the secret", Some(&proven), &same, false, [false, true, true]),
            ("it is linked and has the secret", Some(&proven), &restarted, true, [false; 3]),
        ] {
            let found = [STRANGER, AT_HOME, CERTIFIED].map(|origin| origin.continues(server, to, is_linked));
            assert_eq!(found, expected, "{case}");
        }
        assert!(!Origin { is_member: false, ..CERTIFIED }.continues(Some(&unproven), &same, false));
    }
}
