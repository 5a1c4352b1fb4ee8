//! Parses a file of revocation lists. Every part of it is used, or the file is refused.

use std::cmp::Ordering;
use std::collections::HashSet;
use std::time::SystemTime;

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::CertificateDer;
use x509_parser::extensions::ParsedExtension;
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::FromDer;
use x509_parser::revocation_list::CertificateRevocationList;

use crate::certificate::{self, Signer};
use crate::error::{Problem, one_line};
use crate::signature::Signed;
use crate::store::pem;
use crate::{der, identity};

/// The contents of a file.
#[derive(Debug, Default)]
pub(crate) struct Lists {
    /// Each with its signature, which is dropped once it is checked.
    pub(super) lists: Vec<(List, Signed<'static>)>,
    /// Those of the lists' issuers, for authorities that are not in the trust store themselves.
    pub(super) certificates: Vec<CertificateDer<'static>>,
}

#[derive(Debug)]
pub(super) struct List {
    /// Its position in the file.
    number: usize,
    /// Its issuer, for messages.
    pub(super) subject: String,
    /// As [`certificate::comparable_name`] gives it.
    pub(super) issuer: String,
    pub(super) key_id: Option<Vec<u8>>,
    /// Its issuing distribution point. An authority may spread its certificates over several lists.
    pub(super) scope: Option<Vec<u8>>,
    /// Its CRL number.
    sequence: Option<BigUint>,
    issued: SystemTime,
    pub(super) serials: HashSet<Box<[u8]>>,
    due: Option<SystemTime>,
    /// Whether its signature could be checked with the keys of the known authorities that have its issuer's name.
    is_checked: bool,
}

impl Lists {
    /// Parses one list in DER, or any number in PEM.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Lists, Problem> {
        let mut file = Lists::default();
        if bytes.first() == Some(&der::SEQUENCE) {
            file.lists.push(List::parse(bytes, 1)?);
            return Ok(file);
        }
        if let Some(skipped) = pem::skipped(bytes).first() {
            return Err(Problem::Damaged(skipped.to_string()));
        }
        for (number, section) in (1..).zip(pem::sections(bytes)?) {
            match section.tag() {
                pem::REVOCATION_LIST => {
                    file.lists.push(List::parse(section.contents(), file.lists.len() + 1)?)
                }
                tag if pem::CERTIFICATE.contains(&tag)
                    && certificate::parse(&section.contents().into()).is_ok() =>
                {
                    file.certificates.push(section.into_contents().into());
                }
                "TRUSTED CERTIFICATE" => {}
                tag if tag.ends_with(" KEY") || tag.ends_with(" PARAMETERS") => {}
                _ => {
                    return Err(Problem::Damaged(format!(
                        "section {number} is neither a revocation list nor a certificate; remove it, or convert it with `openssl crl`"
                    )));
                }
            }
        }
        if file.lists.is_empty() {
            return Err(Problem::Damaged("no certificate revocation list found".to_owned()));
        }
        Ok(file)
    }

    pub(crate) fn serial_numbers(self) -> impl Iterator<Item = Vec<u8>> {
        self.lists.into_iter().flat_map(|(list, _)| list.serials).map(Vec::from)
    }
}

impl List {
    fn parse(der: &[u8], number: usize) -> Result<(List, Signed<'static>), Problem> {
        let damaged = |cause: &str| Problem::Damaged(format!("list {number} {cause}"));
        let list = match CertificateRevocationList::from_der(der) {
            Ok(([], list)) => list,
            Ok(_) => {
                return Err(damaged(
                    "is followed by other data; convert all lists to PEM with `openssl crl`",
                ));
            }
            Err(_) => {
                return Err(damaged("is truncated, or no certificate revocation list; copy the file again"));
            }
        };
        if list.iter_revoked_certificates().count() != count_entries(list.tbs_cert_list.as_ref()) {
            return Err(damaged("has an entry that cannot be read; issue the list again"));
        }
        let extensions = || list.extensions().iter();
        if extensions().any(|it| it.critical && !is_for_one_issuer(it.parsed_extension())) {
            return Err(Problem::Unsupported {
                what: "contains a delta or indirect revocation list",
                remedy: "put each authority's complete list into the file",
            });
        }
        let key_id = extensions().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(it) => Some(it.key_identifier.as_ref()?.0.to_vec()),
            _ => None,
        });
        let parsed = List {
            number,
            subject: one_line(&identity::name(list.issuer())),
            issuer: certificate::comparable_name(list.issuer()),
            key_id,
            scope: extensions()
                .find(|it| matches!(it.parsed_extension(), ParsedExtension::IssuingDistributionPoint(_)))
                .map(|it| it.value.to_vec()),
            sequence: list.crl_number().cloned(),
            issued: list.last_update().to_datetime().into(),
            serials: list.iter_revoked_certificates().map(|it| serial(it.raw_serial()).into()).collect(),
            due: list.next_update().map(|time| SystemTime::from(time.to_datetime())),
            is_checked: false,
        };
        Ok((parsed, Signed::list(&list)))
    }

    fn title(&self) -> String {
        format!("list {}, of {}", self.number, self.subject)
    }

    pub(super) fn is_older_than(&self, other: &List) -> bool {
        let by_number = self
            .sequence
            .as_ref()
            .zip(other.sequence.as_ref())
            .map_or(Ordering::Equal, |(own, its)| own.cmp(its));
        by_number.then(self.issued.cmp(&other.issued)).is_lt()
    }

    /// Returns the index of the key that has signed the list. Tools spell names in different ways, so all keys are tried.
    ///
    /// # Errors
    /// The list is damaged, or cannot be told from a damaged one.
    pub(super) fn find_signer(
        &mut self,
        signed: &Signed<'_>,
        known: &[Signer],
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<Option<usize>, Problem> {
        let (named, others): (Vec<_>, Vec<_>) =
            known.iter().enumerate().partition(|(_, it)| it.name == self.issuer);
        self.is_checked = signed.is_supported(algorithms);
        let mut is_doubtful = false;
        for (at, signer) in named.into_iter().chain(others) {
            match (signed.is_by(&signer.key, algorithms), self.key_id.as_ref().zip(signer.key_id.as_ref())) {
                (Some(true), _) => return Ok(Some(at)),
                (Some(false), Some((own, its))) => is_doubtful |= own == its,
                (Some(false), None) => is_doubtful |= signer.name == self.issuer,
                (None, _) => self.is_checked &= signer.name != self.issuer,
            }
        }
        if is_doubtful && self.is_checked {
            return Err(Problem::Damaged(format!(
                "{}, has an invalid signature; copy the file again, or remove the list if its key is no longer trusted",
                self.title()
            )));
        }
        Ok(None)
    }

    pub(super) fn unverified(&self) -> String {
        if !self.is_checked {
            return format!(
                "{}, has a signature that cannot be checked, and applies by its issuer's name; sign it with SHA-256",
                self.title()
            );
        }
        format!(
            "{}, is signed by no trusted authority, and applies by its issuer's name; append the certificate of its \
             intermediate authority or its signer to the file, or remove it and restart",
            self.title()
        )
    }

    pub(super) fn overdue(&self) -> Option<String> {
        let due = certificate::day(self.due.filter(|due| *due < SystemTime::now())?);
        Some(format!("{}, is out of date: an update was due on {due}; install a newer one", self.title()))
    }
}

/// Returns a serial number without leading zeros, which some tools add or omit.
pub(super) fn serial(raw: &[u8]) -> &[u8] {
    &raw[raw.iter().take_while(|&&byte| byte == 0).count().min(raw.len().saturating_sub(1))..]
}

/// Counts the values in the third sequence of a list's signed part. `x509_parser` drops all entries if it cannot parse one.
fn count_entries(signed: &[u8]) -> usize {
    let fields = der::values(der::inside(signed).unwrap_or_default());
    let entries = fields.filter(|field| field[0] == der::SEQUENCE).nth(2);
    entries.and_then(der::inside).map_or(0, |entries| der::values(entries).count())
}

/// Whether a CRL with this critical extension still covers one issuer only and is complete within its scope.
fn is_for_one_issuer(extension: &ParsedExtension<'_>) -> bool {
    matches!(extension, ParsedExtension::IssuingDistributionPoint(point) if !point.indirect_crl)
}
