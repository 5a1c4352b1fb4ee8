//! Builds the certificate chain for a private key.

use std::sync::Arc;

use rustls::pki_types::{CertificateDer, PrivateKeyDer, SubjectPublicKeyInfoDer};
use rustls::sign::SigningKey;
use x509_parser::prelude::FromDer;
use x509_parser::x509::SubjectPublicKeyInfo;

use super::{Contents, ec_key};
use crate::certificate;
use crate::error::Problem;
use crate::p521::any_signing_key;

/// A private key and its certificates: its own, the issuer's, and so on.
pub(crate) type KeyAndChain = (PrivateKeyDer<'static>, Vec<CertificateDer<'static>>);

/// Returns the first key that has a certificate, with its chain. Stores with several keys are rare, and Java's choice
/// among them is undefined.
pub(super) fn own_key(contents: Contents) -> Result<KeyAndChain, Problem> {
    if contents.keys.is_empty() {
        return Err(Problem::NoKey);
    }
    for key in contents.keys {
        let (key, signing) = usable(key, &contents.certificates).ok_or_else(unsupported_key)?;
        let public = signing.public_key().ok_or_else(unsupported_key)?;
        if let Some(leaf) = own_certificate(&public, &contents.certificates) {
            return Ok((key, chain(leaf, &contents.certificates)));
        }
    }
    Err(Problem::KeyWithoutCertificate)
}

/// Returns the key and its signer. Java omits the public key from EC private keys and ring requires it, so it is copied
/// from the certificate.
fn usable(
    key: PrivateKeyDer<'static>,
    certificates: &[CertificateDer<'static>],
) -> Option<(PrivateKeyDer<'static>, Arc<dyn SigningKey>)> {
    if let Ok(signing) = any_signing_key(&key) {
        return Some((key, signing));
    }
    let PrivateKeyDer::Pkcs8(pkcs8) = &key else { return None };
    certificates.iter().find_map(|der| {
        let certificate = certificate::parse(der).ok()?;
        let point = &certificate.public_key().subject_public_key.data;
        let completed = ec_key::with_public_key(pkcs8.secret_pkcs8_der(), point)?;
        let key = PrivateKeyDer::Pkcs8(completed.into());
        // ring checks that the private and public key match.
        let signing = any_signing_key(&key).ok()?;
        Some((key, signing))
    })
}

fn unsupported_key() -> Problem {
    Problem::Unsupported {
        what: "its private key is corrupt or of an unsupported type",
        // ring verifies RSA signatures of up to 8,192 bits, but signs only with these sizes (`rsa/keypair.rs`).
        remedy: "use RSA with 2048, 3072 or 4096 bits and the exponent 65537, ECDSA with P-256, P-384 or P-521, or Ed25519",
    }
}

/// Finds the certificate for this key. If there are several, as after a renewal with the same key, picks the one that
/// expires last.
fn own_certificate<'a>(
    public: &SubjectPublicKeyInfoDer<'_>,
    certificates: &'a [CertificateDer<'static>],
) -> Option<&'a CertificateDer<'static>> {
    let belongs = |der: &&CertificateDer<'_>| {
        certificate::parse(der).is_ok_and(|it| is_same_key(public, it.public_key()))
    };
    let end = |der: &&CertificateDer<'_>| {
        certificate::parse(der).map_or(0, |it| it.validity().not_after.timestamp())
    };
    // `max_by_key` returns the last of equal elements; reverse so that the first in the file wins.
    certificates.iter().filter(belongs).rev().max_by_key(end)
}

/// Compares the keys without the algorithm's parameters, which some programs leave out.
fn is_same_key(public: &SubjectPublicKeyInfoDer<'_>, other: &SubjectPublicKeyInfo<'_>) -> bool {
    SubjectPublicKeyInfo::from_der(public)
        .is_ok_and(|(_, public)| public.subject_public_key.data == other.subject_public_key.data)
}

/// Orders the chain from the leaf upwards. A self-signed root is omitted: the peer either has it or does not trust it.
fn chain(
    leaf: &CertificateDer<'static>,
    certificates: &[CertificateDer<'static>],
) -> Vec<CertificateDer<'static>> {
    let mut chain = vec![leaf.clone()];
    while let Some(next) = issuer(&chain[chain.len() - 1], certificates) {
        if chain.contains(next) {
            break;
        }
        chain.push(next.clone());
    }
    chain
}

fn issuer<'a>(
    of: &CertificateDer<'_>,
    certificates: &'a [CertificateDer<'static>],
) -> Option<&'a CertificateDer<'static>> {
    let child = certificate::parse(of).ok()?;
    certificates.iter().find(|der| {
        certificate::parse(der).is_ok_and(|it| {
            it.subject().as_raw() == child.issuer().as_raw() && it.subject().as_raw() != it.issuer().as_raw()
        })
    })
}
