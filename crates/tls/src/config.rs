//! From settings to configurations of rustls.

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
    /// Clients are not asked for one.
    None,
    /// A client may have none. One that it has must be good.
    Want,
    /// Every client must have a good one.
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

/// All there is to set, as plain data. Nothing is read before [`TlsSettings::server`] or [`TlsSettings::client`].
#[derive(Clone, Debug, PartialEq)]
pub struct TlsSettings {
    /// This side's key and certificates. A server must have one.
    pub key_store: Option<StoreFile>,
    /// The authorities and certificates that this side trusts. Necessary unless `client_auth` is `None` on a server.
    pub trust_store: Option<StoreFile>,
    /// A file of certificate revocation lists, in PEM or DER.
    pub revoked: Option<PathBuf>,
    /// Names as in Java, `TLSv1.2` and `TLSv1.3`; both if empty.
    pub protocols: Vec<String>,
    /// Names as in Java, the preferred first; all that rustls has if empty.
    pub cipher_suites: Vec<String>,
    /// What a server asks of its clients.
    pub client_auth: ClientAuth,
    /// Whether a client checks that the server's certificate is for the host it means: ZooKeeper's `hostnameVerification`.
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

/// A configuration made from files, and what there is to say about them.
#[derive(Debug)]
pub struct Loaded<C> {
    /// For each new connection. Existing ones keep theirs.
    pub config: Arc<C>,
    /// The certificate that peers are shown, if any.
    pub certificate: Option<CertificateInfo>,
    /// When peers stop accepting that certificate: it or one that vouches for it has ended.
    pub ends: Option<SystemTime>,
    /// What works, but deserves a line in the log.
    pub warnings: Vec<String>,
}

impl TlsSettings {
    /// Reads the files and makes what a server needs. Tickets for resumed sessions are good with this very configuration only: a
    /// session that another one admitted, perhaps by a certificate revoked since, is not resumed.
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

    /// Reads the files and makes what a client needs.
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

    /// Reads the trust store and the revocation lists, to check certificates that clients have shown on another port.
    pub(crate) fn client_trust(&self) -> Result<Loaded<ClientTrust>, TlsError> {
        let mut warnings = Vec::new();
        let provider = suites::provider(&self.cipher_suites, &mut warnings)?;
        let config = Arc::new(ClientTrust(self.trust(&provider, &mut warnings)?));
        Ok(Loaded { config, certificate: None, ends: None, warnings })
    }

    fn trust(&self, provider: &CryptoProvider, warnings: &mut Vec<String>) -> Result<Arc<Trust>, TlsError> {
        let Some(store) = &self.trust_store else {
            let missing = "peers' certificates are to be checked, and no trust store is set";
            return Err(TlsError::Setting(missing.to_owned()));
        };
        let mut revoked = Revoked::default();
        if let Some(path) = &self.revoked {
            revoked = Revoked::read(path)?;
            if let Some(due) = revoked.due.filter(|due| *due < SystemTime::now()) {
                warnings.push(format!(
                    "{}: newer lists of revoked certificates were due on {}",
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

    /// Every file that the configuration is made from.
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

/// The one reason for which rustls refuses protocols.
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
