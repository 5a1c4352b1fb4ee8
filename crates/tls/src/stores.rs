//! Reads the files of the settings, and builds rustls configurations from them.

mod checks;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::SystemTime;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};

use crate::certificate::{self, CertificateInfo};
use crate::config::{ClientAuth, Loaded, TlsSettings};
use crate::error::{Problem, TlsError, one_line};
use crate::hello::ClientHello;
use crate::p521::any_signing_key;
use crate::resumption;
use crate::revoked::Revoked;
use crate::secret::{Password, exposed};
use crate::store::{StoreFile, pem, read_file};
use crate::suites;
use crate::trust::Trust;
use crate::verify::{ClientTrust, ClientVerifier, ServerVerifier};

/// The contents of the files at one time, so that a server uses exactly what it has checked.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct Stores {
    settings: TlsSettings,
    provider: Arc<CryptoProvider>,
    versions: Vec<&'static SupportedProtocolVersion>,
    own: Option<OwnKey>,
    trust: Option<Arc<Trust>>,
    warnings: Vec<String>,
    /// Made on first use.
    hello: Arc<OnceLock<ClientHello>>,
    fingerprints: Arc<OnceLock<[String; 2]>>,
    /// By the offer of a ClientHello. Each answer costs a signature, and the same ones are tried every few seconds.
    answers: Arc<Mutex<BTreeMap<u64, bool>>>,
}

#[derive(Clone, Debug)]
struct OwnKey {
    key: Arc<CertifiedKey>,
    certificate: CertificateInfo,
    ends: SystemTime,
}

impl TlsSettings {
    /// Reads the files and builds a server configuration. Session tickets are valid only for this configuration, so a
    /// session that an earlier one admitted, perhaps with a since-revoked certificate, is not resumed.
    pub fn server(&self) -> Result<Loaded<ServerConfig>, TlsError> {
        self.server_stores()?.server()
    }

    pub(crate) fn server_stores(&self) -> Result<Stores, TlsError> {
        self.key_store.as_ref().ok_or_else(no_key_store)?;
        Stores::read(self, false)
    }

    /// Reads the files and builds a client configuration.
    pub fn client(&self) -> Result<Loaded<ClientConfig>, TlsError> {
        Stores::read(self, true)?.client()
    }

    fn trust(&self, provider: &CryptoProvider, warnings: &mut Vec<String>) -> Result<Arc<Trust>, TlsError> {
        let store = self.trust_store.as_ref().ok_or_else(no_trust_store)?;
        if let Password::File(path) = &store.password {
            warn_if_exposed(path, "the password of the trust store", warnings);
        }
        let (trusted, mut ignored) = store.trusted()?;
        ignored.retain(|part| {
            *part != pem::Ignored::RevocationList || self.revoked.as_ref() != Some(&store.path)
        });
        warnings.extend(ignored.iter().map(|part| format!("{}: {part}", store.path.display())));
        load_trust(trusted, self.revoked.as_deref(), provider)
    }
}

fn load_trust(
    trusted: Vec<CertificateDer<'static>>,
    lists: Option<&Path>,
    provider: &CryptoProvider,
) -> Result<Arc<Trust>, TlsError> {
    let algorithms = provider.signature_verification_algorithms;
    let revoked = |signers: &[&CertificateDer<'_>]| Revoked::read(lists, signers, &algorithms);
    Trust::new(trusted, revoked, algorithms).map(Arc::new)
}

impl Stores {
    /// The trust store is required only if clients present certificates, or if this side `connects`.
    pub fn read(settings: &TlsSettings, connects: bool) -> Result<Stores, TlsError> {
        let mut warnings = Vec::new();
        let provider = suites::provider(&settings.cipher_suites, &mut warnings)?;
        let versions = suites::protocols(&settings.protocols, &mut warnings)?;
        let verifies = connects || settings.client_auth != ClientAuth::None;
        let trust = if verifies {
            Some(settings.trust(&provider, &mut warnings)?)
        } else {
            settings.trust(&provider, &mut Vec::new()).ok()
        };
        let own = settings.key_store.as_ref().map(|store| own_key(store, &mut warnings)).transpose()?;
        let (settings, (hello, fingerprints, answers)) = (settings.clone(), Default::default());
        Ok(Stores { settings, provider, versions, own, trust, warnings, hello, fingerprints, answers })
    }

    /// Fails if a PEM file ends inside a section. A start ignores such a rest, but a running server has the complete contents.
    pub fn require_complete(files: &[PathBuf]) -> Result<(), TlsError> {
        let truncation = |file: &PathBuf| {
            let bytes = file.is_file().then(|| read_file(file).ok()).flatten()?;
            let end = pem::skipped(&bytes).into_iter().find(|it| matches!(it, pem::Skipped::Truncated(_)))?;
            Some(Problem::Damaged(end.to_string()).at(file))
        };
        files.iter().find_map(truncation).map_or(Ok(()), Err)
    }

    /// Returns these stores with the revocation lists of another file.
    pub fn with_revocations(&self, file: &Path) -> Result<Stores, TlsError> {
        let trust =
            self.trust.as_ref().map(|_| load_trust(self.trusted().to_vec(), Some(file), &self.provider));
        let settings = TlsSettings { revoked: Some(file.to_owned()), ..self.settings.clone() };
        Ok(Stores { settings, trust: trust.transpose()?, fingerprints: Arc::default(), ..self.clone() })
    }

    /// Describes the revocation lists that are overdue or may not apply.
    pub fn revocation_warnings(&self) -> Vec<String> {
        let Some((trust, file)) = self.trust.as_ref().zip(self.settings.revoked.as_ref()) else {
            return Vec::new();
        };
        trust.revoked.warnings().iter().map(|warning| format!("{}: {warning}", file.display())).collect()
    }

    /// Returns one value for the trusted certificates and one for the revoked ones, with which servers can compare them.
    pub fn fingerprints(&self) -> Option<&[String; 2]> {
        let trust = self.trust.as_ref()?;
        let trusted = || BTreeSet::from_iter(trust.certificates.iter().map(AsRef::as_ref));
        Some(
            self.fingerprints
                .get_or_init(|| [certificate::fingerprint(trusted()), trust.revoked.fingerprint()]),
        )
    }

    pub fn trusted(&self) -> &[CertificateDer<'static>] {
        self.trust.as_ref().map_or(&[], |trust| &trust.certificates)
    }

    pub fn settings(&self) -> &TlsSettings {
        &self.settings
    }

    /// The path of the trust store, for messages.
    pub fn trust_store(&self) -> String {
        self.settings
            .trust_store
            .as_ref()
            .map_or_else(|| "(none)".to_owned(), |store| store.path.display().to_string())
    }

    /// The certificates that this side presents, its own first.
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        self.own.as_ref().map_or(&[], |own| &own.key.cert)
    }

    /// The codes of the cipher suites that belong to an enabled protocol.
    pub fn cipher_suites(&self) -> Vec<u16> {
        let enabled =
            self.provider.cipher_suites.iter().filter(|suite| self.versions.contains(&suite.version()));
        enabled.map(|suite| suite.suite().into()).collect()
    }

    pub fn server(&self) -> Result<Loaded<ServerConfig>, TlsError> {
        let mut loaded = self.loaded(self.server_config()?);
        loaded.warnings.extend(self.refusal_of_all());
        Ok(loaded)
    }

    fn server_config(&self) -> Result<ServerConfig, TlsError> {
        let own = self.own.as_ref().ok_or_else(no_key_store)?;
        let builder = ServerConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&self.versions)
            .map_err(no_suite)?;
        let builder = match self.settings.client_auth {
            ClientAuth::None => builder.with_no_client_auth(),
            asked => builder.with_client_cert_verifier(Arc::new(ClientVerifier {
                trust: self.required_trust()?,
                required: asked == ClientAuth::Need,
            })),
        };
        // A resolver, since `with_single_cert` refuses certificates of version 1.
        let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(own.key.clone())));
        resumption::enable(&mut config, own.ends)?;
        Ok(config)
    }

    pub fn client(&self) -> Result<Loaded<ClientConfig>, TlsError> {
        let verifier =
            ServerVerifier { trust: self.required_trust()?, check_name: self.settings.verify_server_name };
        let builder = ClientConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&self.versions)
            .map_err(no_suite)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        Ok(self.loaded(match &self.own {
            Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own.key.clone()))),
            None => builder.with_no_client_auth(),
        }))
    }

    /// Returns the check of certificates that clients have presented on another port.
    pub(crate) fn client_trust(&self) -> Result<Loaded<ClientTrust>, TlsError> {
        Ok(self.loaded(ClientTrust(self.required_trust()?)))
    }

    fn required_trust(&self) -> Result<Arc<Trust>, TlsError> {
        self.trust.clone().ok_or_else(no_trust_store)
    }

    fn loaded<C>(&self, config: C) -> Loaded<C> {
        let (certificate, ends) = self.own.as_ref().map(|own| (own.certificate.clone(), own.ends)).unzip();
        let warnings = [self.warnings.clone(), self.revocation_warnings()].concat();
        Loaded { config: Arc::new(config), certificate, ends, warnings }
    }
}

fn no_key_store() -> TlsError {
    TlsError::Setting("a server with TLS needs a key store, and none is set".to_owned())
}

fn no_trust_store() -> TlsError {
    TlsError::Setting("peer certificates must be verified, but no trust store is set".to_owned())
}

/// Maps the only error that rustls returns for a protocol selection.
fn no_suite(_: rustls::Error) -> TlsError {
    TlsError::Setting(
        "none of the cipher suites set belongs to an enabled protocol; enable both, or set others".to_owned(),
    )
}

fn own_key(store: &StoreFile, warnings: &mut Vec<String>) -> Result<OwnKey, TlsError> {
    let (key, chain) = store.own_key()?;
    let certificate = CertificateInfo::read(&chain[0]).map_err(rustls::Error::from)?;
    let others = chain.iter().skip(1).filter_map(|certificate| CertificateInfo::read(certificate).ok());
    let ends = others.map(|other| other.ends).fold(certificate.ends, SystemTime::min);
    // `CertifiedKey::from_der` refuses certificates of version 1.
    let key = CertifiedKey::new(chain, any_signing_key(&key)?);
    if let Some(reason) = certificate.out_of_date(SystemTime::now()) {
        warnings.push(format!(
            "{}: the certificate of {} {reason}",
            store.path.display(),
            one_line(&certificate.subject)
        ));
    }
    warn_if_exposed(store.key_beside().as_ref().unwrap_or(&store.path), "the private key", warnings);
    if let Password::File(path) = &store.password {
        warn_if_exposed(path, "the password of the private key", warnings);
    }
    Ok(OwnKey { key: Arc::new(key), certificate, ends })
}

fn warn_if_exposed(file: &Path, what: &str, warnings: &mut Vec<String>) {
    warnings.extend(exposed(file, what).map(|warning| format!("{}: {warning}", file.display())));
}
