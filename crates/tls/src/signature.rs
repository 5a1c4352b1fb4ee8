//! Verification of handshake and certificate signatures.
//!
//! rustls's helper functions parse the peer's certificate with `webpki`, which rejects X.509 version 1. This module
//! extracts the public key first, so it works for all versions.

use std::borrow::Cow;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use rustls::{CertificateError, DigitallySignedStruct, Error, PeerMisbehaved};
use webpki::RawPublicKeyEntity;
use x509_parser::certificate::X509Certificate;
use x509_parser::revocation_list::CertificateRevocationList;

use crate::certificate;
use crate::der::{inside, values, wrap};
use crate::trust::{refusal, unsupported};

const OBJECT_IDENTIFIER: u8 = 0x06;
const RSA_PSS: [u8; 11] = [OBJECT_IDENTIFIER, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 10];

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
    Signed::certificate(certificate).check(issuer, algorithms)
}

/// The signed part of a certificate or a revocation list, and its signature.
#[derive(Debug)]
pub(crate) struct Signed<'a> {
    /// The object identifier, with its tag and length.
    algorithm: Vec<u8>,
    message: Cow<'a, [u8]>,
    signature: Cow<'a, [u8]>,
}

impl<'a> Signed<'a> {
    pub(crate) fn certificate(certificate: &'a X509Certificate<'_>) -> Self {
        Signed {
            algorithm: wrap(OBJECT_IDENTIFIER, &[certificate.signature_algorithm.algorithm.as_bytes()]),
            message: certificate.tbs_certificate.as_ref().into(),
            signature: Cow::Borrowed(&certificate.signature_value.data),
        }
    }

    pub(crate) fn list(list: &CertificateRevocationList<'_>) -> Signed<'static> {
        Signed {
            algorithm: wrap(OBJECT_IDENTIFIER, &[list.signature_algorithm.algorithm.as_bytes()]),
            message: list.tbs_cert_list.as_ref().to_vec().into(),
            signature: list.signature_value.data.to_vec().into(),
        }
    }

    fn candidates(
        &self,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Vec<&'static dyn SignatureVerificationAlgorithm> {
        algorithms
            .all
            .iter()
            .filter(|it| it.signature_alg_id().starts_with(&self.algorithm))
            .copied()
            .collect()
    }

    pub(crate) fn is_supported(&self, algorithms: &WebPkiSupportedAlgorithms) -> bool {
        !self.candidates(algorithms).is_empty()
    }

    fn check(
        &self,
        key: &SubjectPublicKeyInfoDer<'_>,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), Error> {
        let candidates = self.candidates(algorithms);
        if candidates.is_empty() {
            return Err(unsupported(inside(&self.algorithm).unwrap_or_default().to_vec()).into());
        }
        // The hashes of RSA-PSS share one identifier.
        let mut results = candidates.iter().map(|&it| check(key, &[it], &self.message, &self.signature));
        let mut errors = Vec::new();
        if results.any(|result| result.map_err(|error| errors.push(error)).is_ok()) {
            return Ok(());
        }
        let invalid = Error::from(CertificateError::BadSignature);
        Err(if errors.contains(&invalid) { invalid } else { errors.swap_remove(0) })
    }

    /// Whether this key has made the signature. Returns `None` if that cannot be checked.
    pub(crate) fn is_by(
        &self,
        key: &SubjectPublicKeyInfoDer<'_>,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Option<bool> {
        let kind =
            inside(key).and_then(inside).and_then(|algorithm| values(algorithm).next()).unwrap_or_default();
        let fits = |it: &&dyn SignatureVerificationAlgorithm| it.public_key_alg_id().starts_with(kind);
        match self.check(key, algorithms) {
            Err(_) if self.is_supported(algorithms) && !self.candidates(algorithms).iter().any(fits) => {
                Some(false)
            }
            Ok(()) => Some(true),
            // RSA-PSS has parameters that `ring` does not support, such as another length of the salt.
            Err(Error::InvalidCertificate(CertificateError::BadSignature)) if self.algorithm != RSA_PSS => {
                Some(false)
            }
            Err(_) => None,
        }
    }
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
