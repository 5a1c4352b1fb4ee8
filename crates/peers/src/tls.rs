//! TLS between servers: configuration, handshakes and certificate reloading.
//!
//! A handshake costs a millisecond of CPU time, and any unauthenticated client can start one. Handshakes therefore run
//! on their own thread, "ostler-peers-tls", and never delay heartbeats. Established connections are served by the peer
//! thread, like plaintext ones.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ostler_config::{NameChecks, QuorumSecurity};
use ostler_platform::tls::{Audience, Certificates, FIRST_BYTE, Keys, RELOAD_INTERVAL, log_loaded};
use ostler_tls::rustls::{self, InvalidMessage};
use ostler_tls::{ClientAuth, Side, TlsError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::handshake::HandshakeError;
use crate::socket::{Encrypted, Stream};
use crate::tls_error::{between_servers, tls_error};

/// Timeout for a TLS handshake.
const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time that a refused server has to read the TLS alert.
const LINGER: Duration = Duration::from_secs(1);

/// Keys for connections between servers, and which of them must have TLS.
#[derive(Debug)]
pub struct PeerTls {
    /// This server connects with TLS.
    pub(crate) connects: bool,
    /// This server also accepts plaintext.
    pub(crate) accepts_plaintext: bool,
    /// Set if every peer needs a valid certificate.
    pub is_closed: bool,
    pub(crate) names: NameChecks,
    keys: Arc<Keys>,
    /// [`RELOAD_INTERVAL`], except in tests.
    pub(crate) reload_interval: Duration,
    certificates: Arc<Certificates>,
}

impl PeerTls {
    /// Loads the key and trust stores, and adds them to `certificates`. Returns `None` if TLS between servers
    /// is not configured.
    ///
    /// # Errors
    /// The stores are unreadable or invalid.
    pub fn load(
        config: &QuorumSecurity,
        certificates: Arc<Certificates>,
    ) -> Result<Option<Arc<PeerTls>>, TlsError> {
        let QuorumSecurity { has_tls, is_unified, names, .. } = *config;
        let Some(settings) = config.tls_in_use() else { return Ok(None) };
        let keys = certificates.load(Audience::Servers, settings)?;
        log_loaded(
            &keys.current().accepting,
            if has_tls { "quorum TLS enabled" } else { "quorum TLS accepted on incoming connections" },
        );
        if is_unified {
            tracing::warn!(
                "portUnification=true: servers without TLS are accepted too; set it to false when all have \
                 sslQuorum=true"
            );
        }
        Ok(Some(Arc::new(PeerTls {
            connects: has_tls,
            accepts_plaintext: is_unified || !has_tls,
            is_closed: has_tls && !is_unified && settings.client_auth == ClientAuth::Need,
            names,
            keys,
            reload_interval: RELOAD_INTERVAL,
            certificates,
        })))
    }
}

/// Handle to the TLS handshake thread. Dropping it stops the thread.
pub struct TlsHandshaker {
    pub(crate) tls: Arc<PeerTls>,
    thread: Handle,
    /// Never used for sending: the thread exits when this is dropped.
    _stop: oneshot::Sender<()>,
}

impl TlsHandshaker {
    /// `None` without TLS.
    pub fn start(tls: Option<Arc<PeerTls>>) -> io::Result<Option<TlsHandshaker>> {
        let Some(tls) = tls else { return Ok(None) };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        let (stop, stopped) = oneshot::channel::<()>();
        let thread = runtime.handle().clone();
        let log = tracing::dispatcher::get_default(tracing::Dispatch::clone);
        let watched = Arc::clone(&tls);
        std::thread::Builder::new().name("ostler-peers-tls".to_owned()).spawn(move || {
            let _log = tracing::dispatcher::set_default(&log);
            runtime.block_on(async {
                let reloads = async {
                    loop {
                        tokio::time::sleep(watched.reload_interval).await;
                        watched.certificates.reload_during_start();
                    }
                };
                tokio::select! {
                    () = reloads => {}
                    _ = stopped => {}
                }
            });
        })?;
        Ok(Some(TlsHandshaker { tls, thread, _stop: stop }))
    }

    /// Runs a handshake on the thread. Dropping the future cancels it.
    async fn run(
        &self,
        handshake: impl Future<Output = Result<Encrypted, HandshakeError>> + Send + 'static,
    ) -> Result<Stream, HandshakeError> {
        let (mut sender, done) = oneshot::channel();
        self.thread.spawn(async move {
            let result = tokio::select! {
                result = timeout(TLS_HANDSHAKE_TIMEOUT, handshake) => result.unwrap_or(Err(HandshakeError::TlsTimeout)),
                () = sender.closed() => return,
            };
            // The caller may have cancelled.
            let _ = sender.send(result);
        });
        // The thread ends only with the server.
        let encrypted = done.await.map_err(|_| HandshakeError::Closed)??;
        Ok(Stream::Tls(Box::new(encrypted)))
    }
}

/// Detects whether an inbound connection uses TLS, and performs the handshake if so.
pub async fn accept(
    tls_handshaker: Option<&TlsHandshaker>,
    stream: TcpStream,
) -> Result<Stream, HandshakeError> {
    let mut first = [0];
    let peeked =
        timeout(TLS_HANDSHAKE_TIMEOUT, stream.peek(&mut first)).await.map_err(|_| HandshakeError::Timeout)?;
    if peeked? == 0 {
        return Err(HandshakeError::Closed);
    }
    if first != [FIRST_BYTE] {
        // Plaintext is refused only after the Hello, so that the peer receives the reason.
        return Ok(Stream::Plain(stream));
    }
    let tls_handshaker = tls_handshaker.ok_or(HandshakeError::UnexpectedTls)?;
    let (keys, address) = (tls_handshaker.tls.keys.clone(), stream.peer_addr()?);
    let config = keys.current().accepting.config.clone();
    let handshake = async move {
        match TlsAcceptor::from(config).accept(stream).into_fallible().await {
            Ok(stream) => Ok(Encrypted::new(stream.into(), Side::Server, keys, address)),
            Err((error, stream)) => {
                linger(stream).await;
                Err(failed(&error, Side::Server, &keys))
            }
        }
    };
    tls_handshaker.run(handshake).await
}

/// Secures a connection to another server, if this server connects with TLS.
pub async fn connect(
    tls_handshaker: Option<&TlsHandshaker>,
    stream: TcpStream,
    address: SocketAddr,
) -> Result<Stream, HandshakeError> {
    let Some(tls_handshaker) = tls_handshaker.filter(|tls_handshaker| tls_handshaker.tls.connects) else {
        return Ok(Stream::Plain(stream));
    };
    let keys = tls_handshaker.tls.keys.clone();
    let config = keys.current().connecting.clone().expect("servers connect to each other");
    let handshake = async move {
        match TlsConnector::from(config).connect(address.ip().into(), stream).await {
            Ok(stream) => Ok(Encrypted::new(stream.into(), Side::Client, keys, address)),
            Err(error) => Err(failed(&error, Side::Client, &keys)),
        }
    };
    tls_handshaker.run(handshake).await
}

/// Drains and closes the stream. Closing with unread input would discard the TLS alert.
async fn linger(mut stream: TcpStream) {
    if stream.shutdown().await.is_err() {
        return;
    }
    let reads_out = async {
        let mut scratch = [0; 1 << 10];
        while matches!(stream.read(&mut scratch).await, Ok(1..)) {}
    };
    // Close anyway after the timeout.
    let _ = timeout(LINGER, reads_out).await;
}

fn failed(error: &io::Error, side: Side, keys: &Keys) -> HandshakeError {
    match tls_error(error) {
        Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            HandshakeError::TlsRejected
        }
        Some(error) => HandshakeError::Tls(between_servers(error, side, keys)),
        // Only a plaintext port or a stopping server closes without an alert.
        None if side == Side::Client => HandshakeError::TlsRejected,
        None => HandshakeError::Closed,
    }
}
