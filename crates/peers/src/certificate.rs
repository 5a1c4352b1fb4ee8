//! Checks a connection's encryption and certificate against the server id in its handshake.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use ostler_tls::{Side, host_names, is_for_host, may_be_server};
use ostler_types::ServerId;
use tokio::time::timeout;

use crate::hello::{Refusal, RefusalCode};
use crate::membership::PeerAddress;
use crate::resolver::{Resolved, Resolver};
use crate::shared::Shared;
use crate::socket::Stream;
use crate::tls::TlsHandshaker;

/// Timeout for resolving a certificate's names while the peer waits for an answer. A later result serves its next attempt.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of a certificate's names that are resolved.
const MAX_NAMES: usize = 8;

/// Checks that the encryption and certificate of `stream` are acceptable for server `server_id`.
///
/// # Errors
/// The connection should be encrypted, or has the certificate of another server.
pub async fn check(
    shared: &Shared,
    stream: &Stream,
    address: SocketAddr,
    server_id: ServerId,
) -> Result<(), Refusal> {
    let Some(TlsHandshaker { tls, .. }) = &shared.tls_handshaker else { return Ok(()) };
    let Stream::Tls(encrypted) = stream else {
        if tls.accepts_plaintext {
            return Ok(());
        }
        let me = shared.server_id();
        let reason = format!(
            "server {server_id} uses plaintext, but server {me} requires TLS; remedy: set sslQuorum=true on server \
             {server_id}, or portUnification=true on server {me} until that is done"
        );
        return Err(Refusal { code: RefusalCode::Tls, reason });
    };
    let Some(certificate) = encrypted.certificate() else { return Ok(()) };
    if !may_be_server(certificate) {
        let reason = format!(
            "the certificate of server {server_id} is a client certificate: its extended key usage lacks \
             server authentication; remedy: issue another"
        );
        return Err(Refusal { code: RefusalCode::Tls, reason });
    }
    let verifies = match encrypted.side {
        Side::Server => tls.names.accepting,
        Side::Client => tls.names.connecting,
    };
    if !verifies {
        return Ok(());
    }
    let homes = shared.membership.homes(server_id);
    // An unknown server has no expected host name. It does not become a member either.
    if homes.is_empty() || homes.iter().any(|home| is_for_host(certificate, &home.host)) {
        return Ok(());
    }
    let names = host_names(certificate);
    let is_same = timeout(LOOKUP_TIMEOUT, is_same_host(&shared.resolver, &names, &homes, address.ip()));
    if tls.names.looks_up && is_same.await == Ok(true) {
        return Ok(());
    }
    let reason =
        format!("{}, or set ssl.quorum.hostnameVerification=false", mismatch(server_id, &names, &homes));
    Err(Refusal { code: RefusalCode::Tls, reason })
}

fn mismatch(server_id: ServerId, names: &[String], homes: &[PeerAddress]) -> String {
    let shown: Vec<_> = names.iter().take(MAX_NAMES).map(|name| name.escape_debug().to_string()).collect();
    let hosts: Vec<_> = homes.iter().map(|home| home.host.as_str()).collect();
    format!(
        "the certificate of server {server_id} is for {}, but its address in the membership is {}; remedy: \
         issue one for \
         that host",
        if shown.is_empty() { "no host".to_owned() } else { shown.join(", ") },
        hosts.join(", ")
    )
}

/// Returns whether both a name in the certificate and a membership address resolve to `ip`. This lets a certificate for
/// a host name match a `server.N` line with an IP address, and vice versa.
async fn is_same_host(resolver: &Resolver, names: &[String], homes: &[PeerAddress], ip: IpAddr) -> bool {
    let names = names.iter().filter(|name| !name.contains('*'));
    let names = names.map(|name| PeerAddress { host: name.clone(), port: 0 });
    resolves_to(resolver, ip, homes.iter().cloned()).await && resolves_to(resolver, ip, names).await
}

async fn resolves_to(resolver: &Resolver, ip: IpAddr, hosts: impl Iterator<Item = PeerAddress>) -> bool {
    for host in hosts.take(MAX_NAMES) {
        let found = resolver.resolve(&host).await.ok().filter(Resolved::is_current);
        if found
            .iter()
            .flat_map(|found| &found.addresses)
            .any(|address| address.ip().to_canonical() == ip.to_canonical())
        {
            return true;
        }
    }
    false
}
