//! HTTPS on the admin port, with the key of `ssl.quorum.*`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ostler_config::{AdminTls, ClientTls};
use ostler_platform::tls::{Audience, Certificates, FIRST_BYTE, Keys, log_loaded};
use ostler_runtime::client_io::tls::identities_of;
use ostler_tls::rustls::pki_types::CertificateDer;
use ostler_tls::{ClientAuth, Side, TlsError, is_for_client, x509_id};
use ostler_types::AuthId;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

const REVOCATION_POLL: Duration = Duration::from_secs(1);

pub struct Https {
    keys: Arc<Keys>,
    /// `admin.forceHttps`: whether plain HTTP is refused.
    pub(super) is_forced: bool,
    /// The settings of the client ports, which decide on the identities of a certificate.
    clients: Option<ClientTls>,
    certificates: Arc<Certificates>,
}

impl Https {
    /// Loads the keys, and adds them to `certificates`.
    pub fn load(
        config: &AdminTls,
        clients: Option<&ClientTls>,
        certificates: Arc<Certificates>,
    ) -> Result<Https, TlsError> {
        let keys = certificates.load(Audience::Https, &config.settings)?;
        log_loaded(&keys.current().accepting, "admin HTTPS enabled");
        Ok(Https { keys, is_forced: config.is_forced, clients: clients.cloned(), certificates })
    }

    /// Whether the client's first byte starts a TLS handshake.
    pub(super) async fn starts_handshake(stream: &TcpStream) -> bool {
        let mut first = [0];
        stream.peek(&mut first).await.is_ok_and(|count| count > 0) && first[0] == FIRST_BYTE
    }

    /// Performs the TLS handshake. Returns the stream, the identities of the client's certificate, and a future that completes when
    /// that is revoked. There are no identities if the client ports would reject it.
    pub(super) async fn accept<S>(
        &self,
        stream: S,
        peer: SocketAddr,
    ) -> std::io::Result<(TlsStream<S>, Arc<[AuthId]>, impl Future<Output = ()> + use<S>)>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let stream = TlsAcceptor::from(self.keys.current().accepting.config.clone()).accept(stream).await?;
        let chain = stream.get_ref().1.peer_certificates();
        let accepted = chain.filter(|chain| self.is_accepted_as_client(chain, peer));
        let super_user = self.clients.as_ref().and_then(|tls| tls.super_user.as_deref());
        let identities =
            accepted.and_then(|chain| x509_id(chain.first()?)).map(|name| identities_of(name, super_user));
        let as_client =
            self.certificates.get(Audience::Clients).and_then(|keys| keys.register(accepted, peer));
        let presented = [self.keys.register(chain, peer), as_client];
        let revoked = async move {
            while !presented.iter().flatten().any(|certificate| certificate.is_revoked()) {
                tokio::time::sleep(REVOCATION_POLL).await;
            }
        };
        Ok((stream, identities.unwrap_or_default().into(), revoked))
    }

    fn is_accepted_as_client(&self, chain: &[CertificateDer<'_>], peer: SocketAddr) -> bool {
        let Some(tls) = self.clients.as_ref().filter(|tls| tls.settings.client_auth != ClientAuth::None)
        else {
            return true;
        };
        let has_name = || chain.first().is_some_and(|own| is_for_client(own, peer.ip().to_canonical(), None));
        let is_trusted = |keys: Arc<Keys>| keys.current().stores.refusal(chain, Side::Server).is_none();
        self.certificates.get(Audience::Clients).is_some_and(is_trusted)
            && (!tls.checks_client_names || has_name())
    }
}
