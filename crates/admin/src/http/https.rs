//! HTTPS on the admin port, with the key of `ssl.quorum.*`.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use ostler_config::{AdminTls, ClientTls};
use ostler_platform::tls::{CertificateEnds, FIRST_BYTE, tell};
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

/// How often the files are looked at. A change counts at the second look.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// In warnings about the end of a certificate.
const SHOWN_TO: &str = "operators";

pub struct Https {
    /// What the next connection uses.
    current: Mutex<Arc<ServerConfig>>,
    reloader: Mutex<Reloader<ServerConfig>>,
    /// `admin.forceHttps`: whether plain HTTP is refused.
    pub(super) is_forced: bool,
    /// `X509AuthenticationProvider.superUser`.
    super_user: Option<String>,
    /// `None` if the client ports ask for no certificates.
    clients: Option<ClientCheck>,
    ends: Arc<CertificateEnds>,
}

/// The check that the client ports apply to certificates. The handshake of HTTPS uses another trust store, `ssl.quorum.*`.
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
    /// `ends` is told of the certificates that operators are shown.
    pub fn load(
        config: &AdminTls,
        clients: Option<&ClientTls>,
        ends: Arc<CertificateEnds>,
    ) -> Result<Https, TlsError> {
        let (loaded, reloader) = Reloader::server(config.settings.clone())?;
        tell(&loaded, "HTTPS for operators");
        ends.shows(SHOWN_TO, &loaded);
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

    /// Takes up new files for ever.
    pub(super) async fn watch(self: Arc<Self>) {
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let https = self.clone();
            // It can only fail with the runtime.
            let _ = tokio::task::spawn_blocking(move || https.look()).await;
        }
    }

    fn look(&self) {
        match self.reloader.lock().check() {
            Some(Ok(loaded)) => {
                tell(&loaded, "new HTTPS connections use the new key and trust stores");
                self.ends.shows(SHOWN_TO, &loaded);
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

    /// Whether the client begins with a handshake.
    pub(super) async fn is_spoken(stream: &TcpStream) -> bool {
        let mut first = [0];
        stream.peek(&mut first).await.is_ok_and(|count| count > 0) && first[0] == FIRST_BYTE
    }

    /// Shakes hands. Returns the stream, and the identities of the client's certificate, unless the client ports would refuse it.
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
