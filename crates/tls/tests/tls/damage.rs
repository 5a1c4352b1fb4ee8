//! Truncated or corrupted files and certificates must never cause a panic.

use ostler_tls::fuzz;
use ostler_tls::rustls::pki_types::CertificateDer;
use ostler_tls::rustls::pki_types::pem::PemObject;
use sha1::{Digest, Sha1};

use crate::common::store;

/// Yields every prefix of `bytes`, and a copy with each byte changed.
fn damaged(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> + '_ {
    let cut = (0..bytes.len()).map(|end| bytes[..end].to_vec());
    cut.chain((0..bytes.len()).map(|at| {
        let mut bytes = bytes.to_vec();
        bytes[at] ^= 0x81;
        bytes
    }))
}

#[test]
fn damaged_jks_stores_behind_a_good_checksum() {
    let password: Vec<u8> = "password".encode_utf16().flat_map(u16::to_be_bytes).collect();
    for name in ["zk1-jks.jks", "trust-jks.jks"] {
        let bytes = std::fs::read(store(name).path).unwrap();
        for body in damaged(&bytes[..bytes.len() - 20]) {
            let digest =
                Sha1::new().chain_update(&password).chain_update(b"Mighty Aphrodite").chain_update(&body);
            fuzz::store(&[&body[..], &digest.finalize()[..]].concat(), "password");
        }
    }
}

#[test]
fn damaged_certificates_of_peers_and_revocation_lists() {
    let trusted = vec![CertificateDer::from_pem_file(store("authority.pem").path).unwrap()];
    let revoked = std::fs::read(store("revoked.pem").path).unwrap();
    let list = pem::parse(&revoked).unwrap().into_contents();
    for name in ["version1.pem", "self-signed.pem"] {
        let certificate = CertificateDer::from_pem_file(store(name).path).unwrap();
        damaged(&certificate).for_each(|certificate| fuzz::peer(&certificate, &trusted, &revoked));
        damaged(&list).for_each(|list| fuzz::peer(&certificate, &trusted, &list));
    }
}
