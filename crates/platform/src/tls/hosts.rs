//! Predicts whether a server's peers will find its host in its certificate.

use std::net::{IpAddr, ToSocketAddrs as _};

use ostler_tls::rustls::pki_types::CertificateDer;
use ostler_tls::{host_names, is_for_host};

/// Maximum number of a certificate's names that are resolved, as in a handshake.
const MAX_NAMES: usize = 8;

/// Whether a certificate names one of `hosts`, if there are any. If the check `looks_up` names, a common address suffices, and it may block.
pub fn fits_hosts(certificate: &CertificateDer<'_>, hosts: &[String], looks_up: bool) -> bool {
    hosts.is_empty()
        || hosts.iter().any(|host| is_for_host(certificate, host))
        || looks_up
            && resolve(&host_names(certificate)).any(|named| resolve(hosts).any(|listed| listed == named))
}

fn resolve(hosts: &[String]) -> impl Iterator<Item = IpAddr> {
    let names = hosts.iter().filter(|host| !host.contains('*')).take(MAX_NAMES);
    names
        .flat_map(|host| (&**host, 0).to_socket_addrs().into_iter().flatten())
        .map(|address| address.ip().to_canonical())
}
