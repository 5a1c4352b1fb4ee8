//! Stops session resumption when a certificate expires.
//!
//! rustls verifies no certificate in a resumed handshake and issues a new ticket each time, so a client that keeps
//! reconnecting would never present its certificate again. Withholding the session forces a full handshake, which
//! verifies both certificates.

use std::sync::Arc;
use std::time::SystemTime;

use rustls::ServerConfig;
use rustls::crypto::ring::Ticketer;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{ProducesTickets, StoresServerSessions};

use crate::certificate;

/// Enables resumption until `own_end`, when the server's certificate expires, or until a client's does.
pub(crate) fn enable(config: &mut ServerConfig, own_end: SystemTime) -> Result<(), rustls::Error> {
    config.ticketer = Arc::new(Unexpired { inner: Ticketer::new()?, own_end });
    // TLS 1.2 clients without tickets resume by session id.
    config.session_storage = Arc::new(Unexpired { inner: config.session_storage.clone(), own_end });
    // A ticket holds the client's certificates, and clients need only the newest.
    config.send_tls13_tickets = 1;
    Ok(())
}

/// A source of sessions that withholds those with an expired certificate.
#[derive(Debug)]
struct Unexpired<T: ?Sized> {
    inner: Arc<T>,
    own_end: SystemTime,
}

impl<T: ?Sized> Unexpired<T> {
    fn is_resumable(&self, session: &[u8]) -> bool {
        let now = UnixTime::now();
        let is_valid = |der: &CertificateDer<'_>| {
            certificate::parse(der).and_then(|parsed| certificate::check_dates(&parsed, now)).is_ok()
        };
        SystemTime::now() <= self.own_end
            && client_certificates(session).is_some_and(|chain| chain.iter().all(is_valid))
    }
}

impl ProducesTickets for Unexpired<dyn ProducesTickets> {
    fn enabled(&self) -> bool {
        self.inner.enabled()
    }

    fn lifetime(&self) -> u32 {
        self.inner.lifetime()
    }

    fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        self.inner.encrypt(plain)
    }

    fn decrypt(&self, cipher: &[u8]) -> Option<Vec<u8>> {
        self.inner.decrypt(cipher).filter(|session| self.is_resumable(session))
    }
}

impl StoresServerSessions for Unexpired<dyn StoresServerSessions> {
    fn put(&self, key: Vec<u8>, value: Vec<u8>) -> bool {
        self.inner.put(key, value)
    }

    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.inner.get(key).filter(|session| self.is_resumable(session))
    }

    fn take(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.inner.take(key).filter(|session| self.is_resumable(session))
    }

    fn can_cache(&self) -> bool {
        self.inner.can_cache()
    }
}

/// Reads the client's chain from rustls's encoding of a `ServerSessionValue`, which has no accessor for it. The encoding is not a
/// stable interface: the resumption tests in `tests/tls/handshakes.rs` fail if it changes.
fn client_certificates(mut session: &[u8]) -> Option<Vec<CertificateDer<'_>>> {
    let rest = &mut session;
    if flag(rest)? {
        let _server_name = field(rest, 1)?;
    }
    let _version_and_suite = rest.split_off(..4)?;
    let _secret = field(rest, 1)?;
    let _has_extended_secret = flag(rest)?;
    let mut encoded = if flag(rest)? { field(rest, 3)? } else { &[] };
    let mut chain = Vec::new();
    while !encoded.is_empty() {
        chain.push(field(&mut encoded, 3)?.into());
    }
    Some(chain)
}

fn flag(rest: &mut &[u8]) -> Option<bool> {
    rest.split_off_first().filter(|&&byte| byte <= 1).map(|&byte| byte == 1)
}

/// Takes a field that is preceded by its big-endian length.
fn field<'a>(rest: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let length = rest.split_off(..length_bytes)?.iter().fold(0, |sum, &byte| sum << 8 | usize::from(byte));
    rest.split_off(..length)
}
