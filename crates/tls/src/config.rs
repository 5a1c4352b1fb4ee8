//! Builds rustls configurations from settings.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig};

use crate::certificate::{self, CertificateInfo};
use crate::error::{TlsError, one_line};
use crate::resumption;
use crate::revoked::Revoked;
use crate::secret::{Password, exposed};
use crate::store::StoreFile;
use crate::suites;
use crate::trust::Trust;
use crate::verify::{ClientTrust, ClientVerifier, ServerVerifier};

/// Whether clients need a certificate: ZooKeeper's `clientAuth`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// Client certificates are not requested.
    None,
    /// A certificate is optional, but must be valid if presented.
    Want,
    /// Every client must present a valid certificate.
    #[default]
    Need,
}

impl std::str::FromStr for ClientAuth {
    type Err = TlsError;

    fn from_str(text: &str) -> Result<Self, TlsError> {
        match text.to_ascii_lowercase().as_str() {
            "none" => Ok(Self::None),
            "want" => Ok(Self::Want),
            "need" => Ok(Self::Need),
            _ => Err(TlsError::Setting(format!("{text:?} is not one of none, want and need"))),
        }
    }
}

/// All TLS settings, as plain data. No file is read until [`TlsSettings::server`] or [`TlsSettings::client`] is called.
#[derive(Clone, Debug, PartialEq)]
pub struct TlsSettings {
    /// This side's key and certificates. A server must have one.
    pub key_store: Option<StoreFile>,
    /// The authorities and certificates that this side trusts. Necessary unless `client_auth` is `None` on a server.
    pub trust_store: Option<StoreFile>,
    /// A file of certificate revocation lists, in PEM or DER.
    pub revoked: Option<PathBuf>,
    /// Protocols by their Java names, `TLSv1.2` and `TLSv1.3`. Empty enables both.
    pub protocols: Vec<String>,
    /// Cipher suites by their Java names, in order of preference. Empty enables all that rustls supports.
    pub cipher_suites: Vec<String>,
    /// Whether a server requires client certificates.
    pub client_auth: ClientAuth,
    /// Whether a client verifies the host name in the server's certificate: ZooKeeper's `hostnameVerification`.
    pub verify_server_name: bool,
}

impl Default for TlsSettings {
    fn default() -> Self {
        Self {
            key_store: None,
            trust_store: None,
            revoked: None,
            protocols: Vec::new(),
            cipher_suites: Vec::new(),
            client_auth: ClientAuth::Need,
            verify_server_name: true,
        }
    }
}

/// A configuration loaded from files, with certificate details and warnings.
#[derive(Debug)]
pub struct Loaded<C> {
    /// Configuration for new connections. Existing connections keep their old one.
    pub config: Arc<C>,
    /// The certificate presented to peers, if any.
    pub certificate: Option<CertificateInfo>,
    /// Earliest expiry in the certificate's chain, after which peers reject it.
    pub ends: Option<SystemTime>,
    /// Non-fatal problems that should be logged.
    pub warnings: Vec<String>,
}

impl TlsSettings {
    /// Reads the files and builds a server configuration. Session tickets are valid only for this configuration, so a
    /// session that an earlier one admitted, perhaps with a since-revoked certificate, is not resumed.
    pub fn server(&self) -> Result<Loaded<ServerConfig>, TlsError> {
        let mut warnings = Vec::new();
        let Some(key_store) = &self.key_store else {
            return Err(TlsError::Setting("a server with TLS needs a key store, and none is set".to_owned()));
        };
        let provider = suites::provider(&self.cipher_suites, &mut warnings)?;
        let builder = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&suites::protocols(&self.protocols, &mut warnings)?)
            .map_err(no_suite)?;
        let builder = match self.client_auth {
            ClientAuth::None => builder.with_no_client_auth(),
            asked => builder.with_client_cert_verifier(Arc::new(ClientVerifier {
                trust: self.trust(&provider, &mut warnings)?,
                required: asked == ClientAuth::Need,
            })),
        };
        let (key, certificate, ends) = own_key(key_store, &mut warnings)?;
        // A resolver, since `with_single_cert` refuses certificates of version 1.
        let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        resumption::enable(&mut config, ends)?;
        Ok(Loaded { config: Arc::new(config), certificate: Some(certificate), ends: Some(ends), warnings })
    }

    /// Reads the files and builds a client configuration.
    pub fn client(&self) -> Result<Loaded<ClientConfig>, TlsError> {
        let mut warnings = Vec::new();
        let provider = suites::provider(&self.cipher_suites, &mut warnings)?;
        let verifier = ServerVerifier {
            trust: self.trust(&provider, &mut warnings)?,
            check_name: self.verify_server_name,
        };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&suites::protocols(&self.protocols, &mut warnings)?)
            .map_err(no_suite)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let Some(key_store) = &self.key_store else {
            return Ok(Loaded {
                config: Arc::new(builder.with_no_client_auth()),
                certificate: None,
                ends: None,
                warnings,
            });
        };
        let (key, certificate, ends) = own_key(key_store, &mut warnings)?;
        let config = builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        Ok(Loaded { config: Arc::new(config), certificate: Some(certificate), ends: Some(ends), warnings })
    }

    /// Reads the trust store and the revocation lists, to verify certificates that clients presented on another port.
    pub(crate) fn client_trust(&self) -> Result<Loaded<ClientTrust>, TlsError> {
        let mut warnings = Vec::new();
        let provider = suites::provider(&self.cipher_suites, &mut warnings)?;
        let config = Arc::new(ClientTrust(self.trust(&provider, &mut warnings)?));
        Ok(Loaded { config, certificate: None, ends: None, warnings })
    }

    fn trust(&self, provider: &CryptoProvider, warnings: &mut Vec<String>) -> Result<Arc<Trust>, TlsError> {
        let Some(store) = &self.trust_store else {
            let missing = "peer certificates must be verified, but no trust store is set";
            return Err(TlsError::Setting(missing.to_owned()));
        };
        let mut revoked = Revoked::default();
        if let Some(path) = &self.revoked {
            revoked = Revoked::read(path)?;
            if let Some(due) = revoked.due.filter(|due| *due < SystemTime::now()) {
                warnings.push(format!(
                    "{}: the certificate revocation list is out of date: an update was due on {}",
                    path.display(),
                    certificate::day(due)
                ));
            }
        }
        if let Password::File(path) = &store.password {
            warn_if_exposed(path, "the password of the trust store", warnings);
        }
        Ok(Arc::new(Trust::new(store.trusted()?, revoked, provider.signature_verification_algorithms)))
    }

    /// Returns all files that the configuration is loaded from.
    pub(crate) fn files(&self) -> Vec<PathBuf> {
        let mut files: Vec<PathBuf> = self.revoked.iter().cloned().collect();
        files.extend(self.key_store.as_ref().and_then(StoreFile::key_beside));
        for store in [&self.key_store, &self.trust_store].into_iter().flatten() {
            files.push(store.path.clone());
            if let Password::File(path) = &store.password {
                files.push(path.clone());
            }
        }
        files
    }
}

/// Maps the only error that rustls returns for a protocol selection.
fn no_suite(_: rustls::Error) -> TlsError {
    TlsError::Setting(
        "none of the cipher suites set belongs to an enabled protocol; enable both, or set others".to_owned(),
    )
}

fn own_key(
    store: &StoreFile,
    warnings: &mut Vec<String>,
) -> Result<(CertifiedKey, CertificateInfo, SystemTime), TlsError> {
    let (key, chain) = store.own_key()?;
    let certificate = CertificateInfo::read(&chain[0]).map_err(rustls::Error::from)?;
    let others = chain.iter().skip(1).filter_map(|certificate| CertificateInfo::read(certificate).ok());
    let ends = others.map(|other| other.ends).fold(certificate.ends, SystemTime::min);
    // `CertifiedKey::from_der` refuses certificates of version 1.
    let key = CertifiedKey::new(chain, any_supported_type(&key)?);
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
    Ok((key, certificate, ends))
}

fn warn_if_exposed(file: &Path, what: &str, warnings: &mut Vec<String>) {
    warnings.extend(exposed(file, what).map(|warning| format!("{}: {warning}", file.display())));
}
