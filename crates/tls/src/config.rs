//! The settings from which configurations are loaded.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use crate::certificate::CertificateInfo;
use crate::error::TlsError;
use crate::secret::Password;
use crate::store::StoreFile;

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
    /// Returns all files that the configuration is loaded from.
    #[doc(hidden)]
    pub fn files(&self) -> Vec<PathBuf> {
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
