//! Fuzzing entry points, which take file contents and peer certificates as bytes.

use std::net::IpAddr;

use rustls::pki_types::{CertificateDer, UnixTime};

use crate::p521::any_signing_key;
use crate::revoked::{Lists, Revoked};
use crate::store::Contents;
use crate::trust::{Purpose, Trust};
use crate::{CertificateInfo, is_for_client, suites, x509_id};

/// Parses a store and verifies its certificates against itself, as if a peer had presented them.
pub fn store(bytes: &[u8], password: &str) {
    let Ok(contents) = Contents::parse(bytes, password) else { return };
    let Ok(trusted) = contents.trusted() else { return };
    for certificate in &trusted {
        peer(certificate, &trusted, &[]);
    }
    if let Ok((key, chain)) = contents.own_key() {
        assert!(any_signing_key(&key).is_ok() && CertificateInfo::read(&chain[0]).is_ok());
    }
}

/// Verifies a peer's certificate against this trust store and these revocation lists.
pub fn peer(certificate: &[u8], trusted: &[CertificateDer<'static>], revoked: &[u8]) {
    let certificate = CertificateDer::from(certificate);
    let algorithms = suites::cryptography().signature_verification_algorithms;
    let lists = Lists::parse(revoked).unwrap_or_default();
    let revoked = |signers: &[&CertificateDer<'_>]| Revoked::new(lists, signers, &algorithms);
    let Ok(trust) = Trust::new(trusted.to_vec(), revoked, algorithms) else { return };
    let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs(1_800_000_000));
    for purpose in [Purpose::CLIENT, Purpose::SERVER] {
        if trust.check(&certificate, trusted, purpose, now).is_ok() {
            assert!(x509_id(&certificate).is_some());
        }
    }
    is_for_client(&certificate, IpAddr::from([127, 0, 0, 1]), Some("localhost"));
}
