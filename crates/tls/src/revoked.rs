//! Certificate revocation lists (CRLs), read from a file that the operator provides (decision 29).
//!
//! ZooKeeper has no such setting: Java fetches CRLs from the URLs in certificates. This module fetches nothing and
//! accepts any certificate that is not listed. A CRL whose update is overdue still applies, with a warning.
//!
//! Invariant: a serial number that is listed under a certificate's issuer revokes it, unless the key that has signed it has a verified list.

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
    /// For each of those, the position of the trusted authority from which it descends.
    roots: Vec<usize>,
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
            return Ok(Revoked {
                lists: Vec::new(),
                roots: Vec::from_iter(0..known.len()),
                known,
                withdrawn: Vec::new(),
            });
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
        let mut roots = Vec::from_iter(0..known.len());
        while let Some((at, issuer)) = others
            .iter()
            .enumerate()
            .filter(|(_, it)| it.is_ca())
            .find_map(|(at, it)| Some((at, signer_of(it, &known, algorithms)?)))
        {
            known.push(Signer::of(&others.swap_remove(at)));
            roots.push(roots[issuer]);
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
        let mut revoked = Revoked { lists, known, roots, withdrawn: Vec::new() };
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
        let is_of_its_key = |signer: &Option<Signer>| {
            signer.as_ref().is_some_and(|it| it.has_signed(certificate, algorithms) == Some(true))
        };
        let applies = |(list, signer): &(List, Option<Signer>)| {
            is_of_its_key(signer)
                || list.issuer == certificate::comparable_name(certificate.issuer())
                    && !self.lists.iter().any(|(_, signer)| is_of_its_key(signer))
        };
        self.lists.iter().filter(|(list, _)| list.serials.contains(serial)).any(applies)
            || signer_of(certificate, &self.withdrawn, algorithms).is_some()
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

    /// Describes a list in `old` that is missing, or that an older one has replaced. Those of authorities that are no longer trusted may go.
    pub(crate) fn loss_since(&self, old: &Revoked) -> Option<String> {
        let is_gone = |signer: &Signer| self.known.iter().all(|it| it.key != signer.key);
        let is_distrusted = |signer: &Signer| {
            let mut roots = old.known.iter().zip(&old.roots).filter(|(it, _)| it.key == signer.key);
            is_gone(signer) && roots.all(|(_, &root)| is_gone(&old.known[root]))
        };
        old.lists.iter().filter(|(_, signer)| !signer.as_ref().is_some_and(is_distrusted)).find_map(
            |(list, signer)| {
                let has_same_key =
                    |(new, its): &&(List, Option<Signer>)| match signer.as_ref().zip(its.as_ref()) {
                        Some((signer, its)) => signer.key == its.key,
                        None => (&new.issuer, &new.key_id) == (&list.issuer, &list.key_id),
                    };
                let mut issues = self
                    .lists
                    .iter()
                    .filter(has_same_key)
                    .filter(|(new, _)| new.scope == list.scope)
                    .peekable();
                if issues.peek().is_some() {
                    return issues
                        .all(|(new, _)| new.is_older_than(list))
                        .then(|| format!("has an older list of {} than the one in use", list.subject));
                }
                // An authority with a new key may have taken over the entries.
                let covers = |(new, _): &(List, _)| {
                    new.issuer == list.issuer && new.serials.is_superset(&list.serials)
                };
                (!self.lists.iter().any(covers))
                    .then(|| format!("no longer has a valid list of {}", list.subject))
            },
        )
    }

    /// Returns a value that differs if other certificates are listed, but not if a list was only issued again.
    pub(crate) fn fingerprint(&self) -> String {
        let entries =
            self.lists.iter().flat_map(|(list, _)| list.serials.iter().map(|serial| (&list.issuer, serial)));
        let entries = BTreeSet::from_iter(entries);
        certificate::fingerprint(entries.into_iter().flat_map(|(issuer, serial)| [issuer.as_bytes(), serial]))
    }
}

fn signer_of(
    certificate: &X509Certificate<'_>,
    signers: &[Signer],
    algorithms: &WebPkiSupportedAlgorithms,
) -> Option<usize> {
    signers.iter().position(|it| {
        it.is_named(certificate.issuer()) && it.has_signed(certificate, algorithms) == Some(true)
    })
}
