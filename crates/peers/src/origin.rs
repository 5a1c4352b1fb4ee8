//! Compares the origin of an offered connection with the membership and the links.

use std::net::SocketAddr;

use ostler_tls::host_names;
use ostler_types::ServerId;

use crate::hello::Myself;
use crate::membership::PeerAddress;
use crate::offers::Origin;
use crate::shared::Shared;
use crate::socket::Stream;

impl Origin {
    pub fn of(shared: &Shared, stream: &Stream, address: SocketAddr, server_id: ServerId) -> Origin {
        let mut homes = shared.membership.homes(server_id);
        let is_member = homes.iter().any(|home| shared.is_home(server_id, home));
        homes.retain(|home| !is_member || shared.is_home(server_id, home));
        let certificate = match stream {
            Stream::Plain(_) => None,
            Stream::Tls(encrypted) => encrypted.certificate(),
        };
        let needs_certificate = shared.settings.tls.as_ref().is_some_and(|tls| tls.connects);
        let names = certificate.map(host_names).unwrap_or_default();
        // The failing dials keep these results current, so a connection from a stranger causes no lookup.
        let is_source = |home: &PeerAddress| {
            let found = shared.resolver.current(home);
            found.iter().any(|found| found.ip().to_canonical() == address.ip().to_canonical())
        };
        Origin {
            address,
            is_at_home: homes.iter().any(is_source) && (certificate.is_some() || !needs_certificate),
            is_certified: homes
                .iter()
                .any(|home| names.iter().any(|name| name.eq_ignore_ascii_case(&home.host))),
            is_member,
        }
    }

    /// Whether the secret may be sent to the process `to` on this connection.
    pub fn may_receive_secret(&self, shared: &Shared, to: &Myself) -> bool {
        let is_linked = shared.links.linked.lock().contains_key(&to.server_id);
        shared.offers.allow_secret(self, to, is_linked)
    }
}
