//! Verification of handshake and certificate signatures.
//!
//! rustls's helper functions parse the peer's certificate with `webpki`, which rejects X.509 version 1. This module
//! extracts the public key first, so it works for all versions.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use rustls::{CertificateError, DigitallySignedStruct, Error, PeerMisbehaved};
use webpki::RawPublicKeyEntity;
use x509_parser::certificate::X509Certificate;

use crate::certificate;
use crate::der::inside;
use crate::trust::{refusal, unsupported};

pub(crate) fn check_tls13(
    message: &[u8],
    der: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let key = certificate::public_key(&certificate::parse(der)?);
    verify_tls13_signature_with_raw_key(message, &key, signed, algorithms)
}

/// A TLS 1.2 scheme can match several algorithms: ECDSA with SHA-256 applies to every curve.
pub(crate) fn check_tls12(
    message: &[u8],
    der: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let key = certificate::public_key(&certificate::parse(der)?);
    let Some((_, candidates)) = algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme) else {
        return Err(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme.into());
    };
    check(&key, candidates, message, signed.signature())?;
    Ok(HandshakeSignatureValid::assertion())
}

/// Verifies that `issuer` signed this certificate with one of the algorithms that `webpki` accepts.
pub(crate) fn check_certificate(
    certificate: &X509Certificate<'_>,
    issuer: &SubjectPublicKeyInfoDer<'_>,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<(), Error> {
    // The algorithm appears both outside and inside the signed part.
    if certificate.signature_algorithm != certificate.tbs_certificate.signature {
        return Err(CertificateError::BadEncoding.into());
    }
    let named = certificate.signature_algorithm.algorithm.as_bytes();
    let has_name = |algorithm: &&&'static dyn SignatureVerificationAlgorithm| {
        inside(algorithm.signature_alg_id().as_ref()).is_some_and(|id| id.starts_with(named))
    };
    let candidates: Vec<_> = algorithms.all.iter().filter(has_name).copied().collect();
    if candidates.is_empty() {
        return Err(unsupported(named.to_vec()).into());
    }
    check(issuer, &candidates, certificate.tbs_certificate.as_ref(), &certificate.signature_value.data)
}

/// Verifies with the first candidate algorithm that matches the key.
fn check(
    key: &SubjectPublicKeyInfoDer<'_>,
    candidates: &[&'static dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> Result<(), Error> {
    let key = RawPublicKeyEntity::try_from(key).map_err(refusal)?;
    let mut unsuitable = webpki::Error::InvalidSignatureForPublicKey;
    for algorithm in candidates {
        match key.verify_signature(*algorithm, message, signature) {
            Err(error @ webpki::Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_)) => {
                unsuitable = error;
            }
            result => return result.map_err(refusal),
        }
    }
    Err(refusal(unsuitable))
}
