//! HTTPS on the admin port, with the key of `ssl.quorum.*`.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use ostler_config::{AdminTls, ClientTls};
use ostler_platform::tls::{CertificateExpiry, FIRST_BYTE, log_loaded};
use ostler_runtime::client_io::tls::identities_of;
use ostler_tls::rustls::ServerConfig;
use ostler_tls::rustls::pki_types::CertificateDer;
use ostler_tls::{ClientAuth, ClientTrust, Reloader, TlsError, is_for_client, x509_id};
use ostler_types::AuthId;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// Interval for polling the key and trust store files. A change takes effect at the second poll.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);
/// Names the audience of this certificate in expiry warnings.
const SHOWN_TO: &str = "operators";

pub struct Https {
    /// The TLS configuration for new connections.
    current: Mutex<Arc<ServerConfig>>,
    reloader: Mutex<Reloader<ServerConfig>>,
    /// `admin.forceHttps`: whether plain HTTP is refused.
    pub(super) is_forced: bool,
    /// `X509AuthenticationProvider.superUser`.
    super_user: Option<String>,
    /// `None` if the client ports do not request certificates.
    clients: Option<ClientCheck>,
    ends: Arc<CertificateExpiry>,
}

/// The certificate validation of the client ports. The HTTPS handshake itself uses a different trust store,
/// `ssl.quorum.*`.
struct ClientCheck {
    trust: Mutex<Arc<ClientTrust>>,
    reloader: Mutex<Reloader<ClientTrust>>,
    /// `ssl.clientHostnameVerification`.
    checks_names: bool,
}

impl ClientCheck {
    fn load(config: &ClientTls) -> Result<ClientCheck, TlsError> {
        let (loaded, reloader) = Reloader::client_trust(config.settings.clone())?;
        let (trust, reloader) = (Mutex::new(loaded.config), Mutex::new(reloader));
        Ok(ClientCheck { trust, reloader, checks_names: config.checks_client_names })
    }

    fn reload(&self) {
        // The client ports read the same files and log the errors.
        if let Some(Ok(loaded)) = self.reloader.lock().check() {
            *self.trust.lock() = loaded.config;
        }
    }

    fn accepts(&self, chain: &[CertificateDer<'_>], peer: IpAddr) -> bool {
        let trust = self.trust.lock().clone();
        let has_name = || chain.first().is_some_and(|own| is_for_client(own, peer.to_canonical(), None));
        trust.accepts(chain) && (!self.checks_names || has_name())
    }
}

impl Https {
    /// Loads the keys, and registers the certificates with `ends` for expiry warnings.
    pub fn load(
        config: &AdminTls,
        clients: Option<&ClientTls>,
        ends: Arc<CertificateExpiry>,
    ) -> Result<Https, TlsError> {
        let (loaded, reloader) = Reloader::server(config.settings.clone())?;
        log_loaded(&loaded, "admin HTTPS enabled");
        ends.track(SHOWN_TO, &loaded);
        Ok(Https {
            current: Mutex::new(loaded.config),
            reloader: Mutex::new(reloader),
            is_forced: config.is_forced,
            super_user: clients.and_then(|tls| tls.super_user.clone()),
            clients: clients
                .filter(|tls| tls.settings.client_auth != ClientAuth::None)
                .map(ClientCheck::load)
                .transpose()?,
            ends,
        })
    }

    /// Reloads the key and trust stores whenever their files change. Never returns.
    pub(super) async fn watch(self: Arc<Self>) {
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let https = self.clone();
            // This fails only when the runtime shuts down.
            let _ = tokio::task::spawn_blocking(move || https.reload()).await;
        }
    }

    fn reload(&self) {
        match self.reloader.lock().check() {
            Some(Ok(loaded)) => {
                log_loaded(&loaded, "new HTTPS connections use the new key and trust stores");
                self.ends.track(SHOWN_TO, &loaded);
                *self.current.lock() = loaded.config;
            }
            Some(Err(error)) => {
                tracing::error!(
                    "failed to reload the key and trust stores for HTTPS, keeping the old ones: {error}"
                );
            }
            None => {}
        }
        self.clients.iter().for_each(ClientCheck::reload);
        self.ends.warn(SystemTime::now());
    }

    /// Whether the client's first byte starts a TLS handshake.
    pub(super) async fn starts_handshake(stream: &TcpStream) -> bool {
        let mut first = [0];
        stream.peek(&mut first).await.is_ok_and(|count| count > 0) && first[0] == FIRST_BYTE
    }

    /// Performs the TLS handshake. Returns the stream and the identities of the client's certificate, which are empty
    /// if the client ports would reject it.
    pub(super) async fn accept<S>(
        &self,
        stream: S,
        peer: IpAddr,
    ) -> std::io::Result<(TlsStream<S>, Arc<[AuthId]>)>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let config = self.current.lock().clone();
        let stream = TlsAcceptor::from(config).accept(stream).await?;
        let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let is_accepted = self.clients.as_ref().is_none_or(|check| check.accepts(certificates, peer));
        let name = certificates.first().filter(|_| is_accepted).and_then(x509_id);
        let identities = name.map(|name| identities_of(name, self.super_user.as_deref())).unwrap_or_default();
        Ok((stream, identities.into()))
    }
}
