//! Certificate revocation lists (CRLs), read from a file that the operator provides (decision 29).
//!
//! ZooKeeper has no such setting: Java fetches CRLs from the URLs in certificates. This module fetches nothing and
//! accepts any certificate that is not listed. A CRL whose update is overdue still applies, with a warning.
//!
//! Invariant: a listed serial number revokes a certificate, unless signatures or names show that the list is another issuer's.

mod list;

use std::collections::BTreeSet;
use std::path::Path;

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;

pub(crate) use self::list::Lists;
use self::list::{List, serial};
use crate::certificate::{self, Signer};
use crate::error::{Problem, TlsError};
use crate::store::read_file;

/// The lists of a file, matched with the authorities of a trust store.
#[derive(Debug)]
pub(crate) struct Revoked {
    /// Each with the authority whose key has signed it, if that is known.
    lists: Vec<(List, Option<Signer>)>,
    /// The trusted authorities, and the intermediate ones in the file.
    known: Vec<Signer>,
    /// The number of the former, which come first.
    trusted: usize,
    /// Trusted authorities that are revoked themselves.
    withdrawn: Vec<Signer>,
}

impl Revoked {
    pub(crate) fn read(
        path: Option<&Path>,
        trusted: &[&CertificateDer<'_>],
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<Self, TlsError> {
        let Some(path) = path else {
            let known = Vec::from_iter(
                trusted.iter().filter_map(|der| Some(Signer::of(&certificate::parse(der).ok()?))),
            );
            return Ok(Revoked { lists: Vec::new(), trusted: known.len(), known, withdrawn: Vec::new() });
        };
        let lists = Lists::parse(&read_file(path)?);
        lists.and_then(|lists| Self::new(lists, trusted, algorithms)).map_err(|problem| problem.at(path))
    }

    /// `trusted` has the certificates of the trust store that may sign others.
    pub(crate) fn new(
        Lists { lists, certificates }: Lists,
        trusted: &[&CertificateDer<'_>],
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<Self, Problem> {
        let trusted = Vec::from_iter(trusted.iter().filter_map(|der| certificate::parse(der).ok()));
        let mut known = Vec::from_iter(trusted.iter().map(Signer::of));
        let mut others = Vec::from_iter(certificates.iter().filter_map(|der| certificate::parse(der).ok()));
        while let Some(at) = others.iter().position(|it| it.is_ca() && is_signed_by(it, &known, algorithms)) {
            known.push(Signer::of(&others.swap_remove(at)));
        }
        // An authority may sign its lists with a second key under the same name.
        let principal = |certificate: &X509Certificate<'_>| {
            let mut named = known.iter().filter(|it| it.is_named(certificate.subject()));
            Some((
                Signer::of(certificate),
                named.find(|it| it.has_signed(certificate, algorithms) == Some(true))?.clone(),
            ))
        };
        let (delegates, principals): (Vec<_>, Vec<_>) = others.iter().filter_map(principal).unzip();
        let (keys, owners) = ([&known[..], &delegates].concat(), [&known[..], &principals].concat());
        let attribute = |(mut list, signed): (List, _)| {
            list.find_signer(&signed, &keys, algorithms).map(|at| (list, at.map(|at| owners[at].clone())))
        };
        let lists = lists.into_iter().map(attribute).collect::<Result<_, _>>()?;
        let mut revoked = Revoked { lists, known, trusted: trusted.len(), withdrawn: Vec::new() };
        let mut valid = trusted;
        while let Some(at) = valid.iter().position(|it| revoked.contains(it, algorithms)) {
            let signer = Signer::of(&valid.swap_remove(at));
            // An authority may have got a new certificate for the same key.
            if valid.iter().all(|other| certificate::public_key(other) != signer.key) {
                revoked.withdrawn.push(signer);
            }
        }
        Ok(revoked)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lists.is_empty()
    }

    /// Whether a certificate is listed, or comes from a trusted authority that is.
    pub(crate) fn contains(
        &self,
        certificate: &X509Certificate<'_>,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> bool {
        let serial = serial(certificate.raw_serial());
        let applies = |(list, signer): &(List, Option<Signer>)| {
            let has_issuer = || list.issuer == certificate::comparable_name(certificate.issuer());
            match signer {
                Some(signer) => signer.has_signed(certificate, algorithms).unwrap_or_else(has_issuer),
                // No known authority has signed a checked list, so it is not about their certificates.
                None => {
                    has_issuer() && !(list.is_checked && is_signed_by(certificate, &self.known, algorithms))
                }
            }
        };
        self.lists.iter().filter(|(list, _)| list.serials.contains(serial)).any(applies)
            || is_signed_by(certificate, &self.withdrawn, algorithms)
    }

    /// Describes the lists that are overdue or may not apply, and the revoked authorities.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let unverified =
            self.lists.iter().filter(|(_, signer)| signer.is_none()).map(|(list, _)| list.unverified());
        let withdrawn = self.withdrawn.iter().map(|it| {
            format!("the trusted authority {} is revoked, and so are its certificates; remove it from the trust store", it.subject)
        });
        self.lists.iter().filter_map(|(list, _)| list.overdue()).chain(unverified).chain(withdrawn).collect()
    }

    /// Returns the issuer of a list in `old` that has no successor, unless it is no longer trusted. Also returns whether a list that
    /// cannot be verified has taken its place.
    pub(crate) fn lacks_list_of<'a>(&self, old: &'a Revoked) -> Option<(&'a str, bool)> {
        let has = |signers: &[Signer], signer: &Signer| signers.iter().any(|it| it.key == signer.key);
        let unverified =
            |revoked: &Revoked| revoked.lists.iter().filter(|(_, signer)| signer.is_none()).count();
        let is_missing = |(list, signer): &&(List, Option<Signer>)| {
            let succeeds = |(new, its): &(List, Option<Signer>)| match (signer, its) {
                (Some(signer), Some(its)) => signer.key == its.key,
                (Some(signer), None) if new.is_checked && has(&self.known, signer) => false,
                _ => new.issuer == list.issuer,
            };
            let is_distrusted =
                signer.as_ref().is_some_and(|it| has(&old.known[..old.trusted], it) && !has(&self.known, it));
            !is_distrusted && !self.lists.iter().any(succeeds)
        };
        let (list, signer) =
            old.lists.iter().filter(is_missing).max_by_key(|(_, signer)| signer.is_some())?;
        Some((&list.subject, signer.is_some() && unverified(self) > unverified(old)))
    }

    /// Returns a value that differs if other certificates are listed, but not if a list was only issued again.
    pub(crate) fn fingerprint(&self) -> String {
        let entries =
            self.lists.iter().flat_map(|(list, _)| list.serials.iter().map(|serial| (&list.issuer, serial)));
        let entries = BTreeSet::from_iter(entries);
        certificate::fingerprint(entries.into_iter().flat_map(|(issuer, serial)| [issuer.as_bytes(), serial]))
    }
}

fn is_signed_by(
    certificate: &X509Certificate<'_>,
    signers: &[Signer],
    algorithms: &WebPkiSupportedAlgorithms,
) -> bool {
    let mut named = signers.iter().filter(|signer| signer.is_named(certificate.issuer()));
    named.any(|signer| signer.has_signed(certificate, algorithms) == Some(true))
}
