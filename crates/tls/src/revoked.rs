//! Certificate revocation lists (CRLs), read from a file that the operator provides.
//!
//! ZooKeeper has no such setting: Java fetches CRLs from the URLs in certificates. This module fetches nothing and
//! accepts any certificate that is not listed. A CRL whose update is overdue still applies, with a warning.

use std::collections::HashSet;
use std::path::Path;
use std::time::SystemTime;

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::FromDer;
use x509_parser::revocation_list::CertificateRevocationList;

use crate::error::{Problem, TlsError};
use crate::store::read_file;

/// The union of all CRLs in a file.
#[derive(Clone, Debug, Default)]
pub(crate) struct Revoked {
    /// Issuer and serial number of each revoked certificate, in DER.
    certificates: HashSet<(Vec<u8>, Vec<u8>)>,
    /// Earliest time at which one of the CRLs is due for an update.
    pub(crate) due: Option<SystemTime>,
}

impl Revoked {
    /// Reads a file with one list in DER, or with any number in PEM.
    pub(crate) fn read(path: &Path) -> Result<Self, TlsError> {
        Self::parse(&read_file(path)?).map_err(|problem| problem.at(path))
    }

    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, Problem> {
        let mut revoked = Self::default();
        if bytes.first() == Some(&crate::der::SEQUENCE) {
            revoked.add(bytes)?;
            return Ok(revoked);
        }
        let sections = crate::store::pem::sections(bytes)?;
        let lists: Vec<_> = sections.iter().filter(|section| section.tag() == "X509 CRL").collect();
        if lists.is_empty() {
            return Err(Problem::Damaged("no certificate revocation list found".to_owned()));
        }
        lists.iter().try_for_each(|list| revoked.add(list.contents()))?;
        Ok(revoked)
    }

    fn add(&mut self, der: &[u8]) -> Result<(), Problem> {
        let Ok(([], list)) = CertificateRevocationList::from_der(der) else {
            return Err(Problem::Damaged("not a certificate revocation list".to_owned()));
        };
        if list
            .extensions()
            .iter()
            .any(|extension| extension.critical && !is_for_one_issuer(extension.parsed_extension()))
        {
            return Err(Problem::Unsupported {
                what: "contains a delta or indirect revocation list",
                remedy: "put each authority's complete list into the file",
            });
        }
        let due = list.next_update().map(|time| SystemTime::from(time.to_datetime()));
        self.due = self.due.into_iter().chain(due).min();
        let issuer = list.issuer().as_raw();
        let entries = list.iter_revoked_certificates();
        self.certificates.extend(entries.map(|entry| (issuer.to_vec(), entry.raw_serial().to_vec())));
        Ok(())
    }

    pub(crate) fn serial_numbers(&self) -> impl Iterator<Item = Vec<u8>> {
        self.certificates.iter().map(|(_, serial)| serial.clone())
    }

    pub(crate) fn contains(&self, certificate: &X509Certificate<'_>) -> bool {
        !self.certificates.is_empty()
            && self
                .certificates
                .contains(&(certificate.issuer().as_raw().to_vec(), certificate.raw_serial().to_vec()))
    }
}

/// Whether a CRL with this critical extension still covers one issuer only and is complete within its scope.
fn is_for_one_issuer(extension: &ParsedExtension<'_>) -> bool {
    matches!(extension, ParsedExtension::IssuingDistributionPoint(point) if !point.indirect_crl)
}
