//! Certificate validation. Accepts the same certificates as Java does with the same trust store.
//!
//! `webpki` builds paths. It is stricter than Java about the peer's own certificate, so two cases are decided here, in this order:
//!
//! 1. A certificate that is itself in the trust store is accepted as it stands, even if it has expired. Self-signed
//!    certificates in a shared trust store, which ZooKeeper's documentation sets up, depend on that
//!    (`PKIXValidator.java` of OpenJDK, `engineValidate`).
//! 2. A certificate of version 1 has no extensions. `openssl x509 -req` made such for years. It is accepted if an authority in the
//!    trust store has signed it directly.
//!
//! A trusted certificate that is not a CA is valid only for itself, although `webpki` would let it sign others. Java
//! allows that for version 1 certificates, which have no CA flag; here they count as a CA only if self-signed.

use std::sync::Arc;

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use rustls::{CertificateError, Error, OtherError};
use webpki::{
    EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeId, KeyPurposeIdIter, KeyUsage,
    RequiredEkuNotFoundContext, VerifiedPath, anchor_from_trusted_cert, spki_for_anchor,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::x509::X509Version;

use crate::certificate::{self, CertificateInfo};
use crate::der::inside;
use crate::revoked::Revoked;
use crate::signature;

/// A loaded trust store that validates certificates.
#[derive(Debug)]
pub(crate) struct Trust {
    pub(crate) certificates: Vec<CertificateDer<'static>>,
    /// Certificates of the trust store that may sign others.
    authorities: Vec<TrustAnchor<'static>>,
    pub(crate) revoked: Revoked,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    /// `revoked` gets the certificates that may sign others.
    pub(crate) fn new<E>(
        certificates: Vec<CertificateDer<'static>>,
        revoked: impl FnOnce(&[&CertificateDer<'_>]) -> Result<Revoked, E>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<Self, E> {
        let is_authority =
            |der: &&CertificateDer<'_>| certificate::parse(der).is_ok_and(|it| may_sign(&it, &algorithms));
        let signers = Vec::from_iter(certificates.iter().filter(is_authority));
        let revoked = revoked(&signers)?;
        let authorities = signers
            .iter()
            .filter_map(|der| anchor_from_trusted_cert(der).ok().map(|anchor| anchor.to_owned()))
            .collect();
        Ok(Self { certificates, authorities, revoked, algorithms })
    }

    /// Validates a peer's certificate, given the intermediates that it sent.
    pub(crate) fn check(
        &self,
        der: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(), Error> {
        let leaf = certificate::parse(der)?;
        if self.revoked.contains(&leaf, &self.algorithms) {
            return Err(CertificateError::Revoked.into());
        }
        if self.certificates.contains(der) {
            return Ok(());
        }
        if leaf.version() != X509Version::V3 {
            return self.check_old_version(&leaf, now);
        }
        let end_entity = EndEntityCert::try_from(der).map_err(refusal)?;
        let not_revoked = |path: &VerifiedPath<'_>| self.check_authorities(path);
        let (algorithms, authorities) = (self.algorithms.all, &self.authorities);
        let path = end_entity
            .verify_for_usage(algorithms, authorities, others, now, purpose, None, Some(&not_revoked))
            .map_err(refusal)?;
        check_names_are_comparable(&leaf, &path)
    }

    /// Whether a chain has a revoked certificate, without which a handshake would not accept it.
    pub(crate) fn revokes(&self, chain: &[CertificateDer<'_>]) -> bool {
        let is_listed =
            |der| certificate::parse(der).is_ok_and(|it| self.revoked.contains(&it, &self.algorithms));
        let is_refused = |purpose| self.check(&chain[0], &chain[1..], purpose, UnixTime::now()).is_err();
        !self.revoked.is_empty()
            && chain.iter().any(is_listed)
            && [Purpose::CLIENT, Purpose::SERVER].into_iter().all(is_refused)
    }

    /// Returns the trusted authority that has signed a certificate. If it was renewed with the same key, that is the one that ends last.
    pub(crate) fn issuer_of(&self, der: &CertificateDer<'_>) -> Option<CertificateInfo> {
        let issued = certificate::parse(der).ok()?;
        let has_signed = |authority: X509Certificate<'_>| {
            authority.subject().as_raw() == issued.issuer().as_raw()
                && signature::check_certificate(
                    &issued,
                    &certificate::public_key(&authority),
                    &self.algorithms,
                )
                .is_ok()
        };
        let issuers = self.certificates.iter().filter(|der| certificate::parse(der).is_ok_and(has_signed));
        issuers.filter_map(|der| CertificateInfo::read(der).ok()).max_by_key(|authority| authority.ends)
    }

    /// Accepts a version 1 certificate signed directly by a trusted authority. Longer paths are left to `webpki`.
    fn check_old_version(&self, leaf: &X509Certificate<'_>, now: UnixTime) -> Result<(), Error> {
        if !leaf.extensions().is_empty() {
            return Err(CertificateError::BadEncoding.into());
        }
        certificate::check_dates(leaf, now)?;
        let mut refusal = CertificateError::UnknownIssuer.into();
        for authority in &self.authorities {
            // An anchor's subject lacks the DER tag and length. A name-constrained authority cannot vouch for a
            // certificate without alternative names.
            let is_issuer = inside(leaf.issuer().as_raw()) == Some(&authority.subject[..]);
            if !is_issuer || authority.name_constraints.is_some() {
                continue;
            }
            match signature::check_certificate(leaf, &spki_for_anchor(authority), &self.algorithms) {
                Ok(()) => return Ok(()),
                Err(error) => refusal = error,
            }
        }
        Err(refusal)
    }

    fn check_authorities(&self, path: &VerifiedPath<'_>) -> Result<(), webpki::Error> {
        let revoked = path.intermediate_certificates().any(|authority| {
            let der = authority.der();
            certificate::parse(&der).map_or(true, |it| self.revoked.contains(&it, &self.algorithms))
        });
        if revoked { Err(webpki::Error::CertRevoked) } else { Ok(()) }
    }
}

/// Whether a trusted certificate is a CA. A version 3 certificate needs the CA flag, and certificate signing in its key
/// usage if it has that extension.
fn may_sign(certificate: &X509Certificate<'_>, algorithms: &WebPkiSupportedAlgorithms) -> bool {
    if certificate.version() == X509Version::V3 {
        let usage =
            certificate.key_usage().map(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
        return certificate.is_ca() && usage.unwrap_or(false);
    }
    let own_key = certificate::public_key(certificate);
    // The self-signature of an old root may use an obsolete algorithm, which is harmless.
    let by_another = Error::from(CertificateError::BadSignature);
    certificate.subject().as_raw() == certificate.issuer().as_raw()
        && signature::check_certificate(certificate, &own_key, algorithms) != Err(by_another)
}

/// Rejects a certificate without a DNS name under a name-constrained authority. `webpki` applies constraints only to
/// alternative names, but this crate also accepts the Common Name.
fn check_names_are_comparable(leaf: &X509Certificate<'_>, path: &VerifiedPath<'_>) -> Result<(), Error> {
    let constrains = |der: &CertificateDer<'_>| {
        certificate::parse(der).map_or(true, |it| !matches!(it.name_constraints(), Ok(None)))
    };
    let constrained = path.anchor().name_constraints.is_some()
        || path.intermediate_certificates().any(|authority| constrains(&authority.der()));
    if constrained
        && !certificate::alternative_names(leaf).any(|name| matches!(name, GeneralName::DNSName(_)))
    {
        return Err(refusal(webpki::Error::NameConstraintViolation));
    }
    Ok(())
}

/// An extended key usage, as an object identifier without tag and length.
#[derive(Clone, Copy)]
pub(crate) struct Purpose(&'static [u8]);

impl Purpose {
    pub(crate) const SERVER: Self = Self(&[0x2b, 6, 1, 5, 5, 7, 3, 1]);
    pub(crate) const CLIENT: Self = Self(&[0x2b, 6, 1, 5, 5, 7, 3, 2]);
    /// anyExtendedKeyUsage, which Java accepts for every purpose and `webpki`'s `KeyUsage` for none.
    const ANY: Self = Self(&[0x55, 0x1d, 0x25, 0]);
}

impl ExtendedKeyUsageValidator for Purpose {
    fn validate(&self, allowed: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        let mut present = Vec::new();
        for id in allowed {
            let id = id?;
            if [self.0, Self::ANY.0].map(KeyPurposeId::new).contains(&id) {
                return Ok(());
            }
            present.push(id.to_decoded_oid());
        }
        if present.is_empty() {
            return Ok(());
        }
        let required = KeyUsage::required_if_present(self.0);
        Err(webpki::Error::RequiredEkuNotFoundContext(RequiredEkuNotFoundContext { required, present }))
    }
}

/// Converts to a rustls error, which determines the alert sent to the peer.
pub(crate) fn refusal(error: webpki::Error) -> Error {
    use webpki::Error as From;
    let error = match error {
        From::BadDer | From::BadDerTime | From::TrailingData(_) => CertificateError::BadEncoding,
        From::CertExpired { time, not_after } => CertificateError::ExpiredContext { time, not_after },
        From::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        From::UnknownIssuer => CertificateError::UnknownIssuer,
        From::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        From::CertRevoked => CertificateError::Revoked,
        From::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
        From::UnsupportedSignatureAlgorithmContext(context) => unsupported(context.signature_algorithm_id),
        From::UnsupportedSignatureAlgorithmForPublicKeyContext(context) => {
            unsupported(context.signature_algorithm_id)
        }
        other => CertificateError::Other(OtherError(Arc::new(other))),
    };
    error.into()
}

/// Returns the error for a signature that is too weak or unsupported by `ring`.
pub(crate) fn unsupported(signature_algorithm_id: Vec<u8>) -> CertificateError {
    CertificateError::UnsupportedSignatureAlgorithmContext {
        signature_algorithm_id,
        supported_algorithms: Vec::new(),
    }
}
