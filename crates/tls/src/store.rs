//! Key stores and trust stores. The format is detected from the first bytes of the file.
//!
//! File extensions are unreliable: most `.jks` files are PKCS#12, which `keytool` writes since Java 9.

mod chain;
mod ec_key;
mod jks;
pub(crate) mod pem;
mod pkcs12;

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

pub(crate) use chain::KeyAndChain;

use crate::certificate::{self, CertificateInfo};
use crate::der::inside;
use crate::error::{Problem, TlsError};
use crate::secret::{Password, Secret};

/// Maximum file size. All public authorities together take 0.25 MB; a list of 100,000 revoked certificates takes 4 MB.
pub(crate) const MAX_FILE_BYTES: u64 = 16 << 20;

/// A key store or a trust store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreFile {
    /// PEM, PKCS#12 or JKS.
    pub path: PathBuf,
    /// Password of both the store and its key.
    pub password: Password,
}

impl StoreFile {
    /// A store without a password.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into(), password: Password::Empty }
    }

    /// Adds the password of the store.
    pub fn with_password(self, password: Password) -> Self {
        Self { password, ..self }
    }

    /// Returns a summary of each certificate, in file order.
    pub fn certificates(&self) -> Result<Vec<CertificateInfo>, TlsError> {
        let certificates = self.contents()?.certificates;
        Ok(certificates.iter().filter_map(|der| CertificateInfo::read(der).ok()).collect())
    }

    /// Returns the private key and its certificate chain, leaf first.
    pub(crate) fn own_key(&self) -> Result<KeyAndChain, TlsError> {
        let mut contents = self.contents()?;
        if let Some(path) = self.key_beside().filter(|_| contents.keys.is_empty()) {
            contents.keys = StoreFile { path, password: self.password.clone() }.contents()?.keys;
        }
        contents.own_key().map_err(|problem| problem.at(&self.path))
    }

    /// Returns the path of `tls.key` if the store is `tls.crt`, the layout of Kubernetes and cert-manager.
    pub(crate) fn key_beside(&self) -> Option<PathBuf> {
        let beside = self.path.with_extension("key");
        (self.path.extension()? == "crt" && beside.exists()).then_some(beside)
    }

    /// Returns the certificates to trust, at least one, and the parts that are not used.
    pub(crate) fn trusted(&self) -> Result<(Vec<CertificateDer<'static>>, Vec<pem::Ignored>), TlsError> {
        let mut contents = self.contents()?;
        contents.ignored.dedup();
        Ok((contents.trusted().map_err(|problem| problem.at(&self.path))?, contents.ignored))
    }

    fn contents(&self) -> Result<Contents, TlsError> {
        let (password, bytes) = (self.password.read()?, read_file(&self.path)?);
        let trimmed = password.reveal().trim();
        Contents::parse(&bytes, password.reveal()).map_err(|problem| match (problem, &self.password) {
            (Problem::WrongPassword, _) if password == Secret::default() => {
                Problem::PasswordMissing.at(&self.path)
            }
            (Problem::WrongPassword, Password::File(file))
                if trimmed != password.reveal() && Contents::parse(&bytes, trimmed).is_ok() =>
            {
                let remedy = "remove the spaces and empty lines around it";
                Problem::Unsupported {
                    what: "wrong password, because white space counts as a part of it",
                    remedy,
                }
                .at(file)
            }
            (other, _) => other.at(&self.path),
        })
    }
}

/// The contents of a store, independent of its format.
#[derive(Default)]
pub(crate) struct Contents {
    keys: Vec<PrivateKeyDer<'static>>,
    /// All certificates, including the trusted ones.
    certificates: Vec<CertificateDer<'static>>,
    trusted: Vec<CertificateDer<'static>>,
    ignored: Vec<pem::Ignored>,
}

impl Contents {
    pub(crate) fn own_key(self) -> Result<KeyAndChain, Problem> {
        chain::own_key(self)
    }

    pub(crate) fn trusted(&self) -> Result<Vec<CertificateDer<'static>>, Problem> {
        if self.trusted.is_empty() { Err(Problem::NothingTrusted) } else { Ok(self.trusted.clone()) }
    }

    /// Parses a store of any format and checks that all its certificates are well-formed.
    pub(crate) fn parse(bytes: &[u8], password: &str) -> Result<Self, Problem> {
        let contents = Self::parse_format(bytes, password)?;
        match contents.certificates.iter().position(|der| certificate::parse(der).is_err()) {
            Some(at) => Err(Problem::Damaged(format!("certificate {} is corrupt", at + 1))),
            None => Ok(contents),
        }
    }

    fn parse_format(bytes: &[u8], password: &str) -> Result<Self, Problem> {
        match bytes {
            [0xfe, 0xed, 0xfe, 0xed, ..] => jks::parse(bytes, password),
            [0xce, 0xce, 0xce, 0xce, ..] => Err(Problem::Unsupported {
                what: "is a JCEKS store, which only Java reads",
                remedy: "convert it: keytool -importkeystore -srcstoretype JCEKS -srckeystore FILE \
                         -deststoretype PKCS12 -destkeystore NEW.p12",
            }),
            [0x30, ..] => Self::parse_der(bytes, password),
            _ => pem::parse(bytes, password),
        }
    }

    /// PKCS#12 begins with a number, a certificate with a sequence that begins with a number or a tag, BCFKS with two sequences.
    fn parse_der(bytes: &[u8], password: &str) -> Result<Self, Problem> {
        let first = inside(bytes);
        match (first, first.and_then(inside)) {
            (Some([0x02, ..]), _) => pkcs12::parse(bytes, password),
            (_, Some([0x30, ..])) => Err(Problem::Unsupported {
                what: "is a BCFKS store, which only Bouncy Castle reads",
                remedy: "convert it with Bouncy Castle's provider: keytool -importkeystore -srcstoretype BCFKS \
                         -srckeystore FILE -deststoretype PKCS12 -destkeystore NEW.p12",
            }),
            _ => {
                let all = vec![CertificateDer::from(bytes.to_vec())];
                certificate::parse(&all[0]).map_err(|_| unknown_format())?;
                Ok(Self { certificates: all.clone(), trusted: all, ..Self::default() })
            }
        }
    }
}

fn unknown_format() -> Problem {
    Problem::Damaged("not a PEM, PKCS#12 or JKS file".to_owned())
}

/// Reads a file, enforcing the size limit.
pub(crate) fn read_file(path: &Path) -> Result<Vec<u8>, TlsError> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes))
        .map_err(|error| Problem::Unreadable(error).at(path))?;
    if bytes.len() as u64 > MAX_FILE_BYTES { Err(Problem::TooLarge.at(path)) } else { Ok(bytes) }
}
