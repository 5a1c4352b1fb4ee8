//! Tells an HTTP port from a client port, so that every command accepts either.
//!
//! A command tries its own protocol first. Only a response in another protocol causes a probe, so the right port costs nothing.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ostler_client::connection::ConnectError;
use ostler_client::connection::net::timeout;
use ostler_client::{AttemptError, Client, Connecting, ServerAddress, Transport};
use ostler_tls::rustls;
use serde::Deserialize;
use tokio::task::JoinSet;

use super::Access;
use crate::http::{self, ApiError};

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The client port for each address that has turned out to be an HTTP port.
#[derive(Clone, Debug, Default)]
pub(super) struct Redirects(Arc<Mutex<HashMap<ServerAddress, u16>>>);

impl Redirects {
    pub(super) fn apply(&self, server: &ServerAddress) -> ServerAddress {
        let port = self.0.lock().unwrap_or_else(PoisonError::into_inner).get(server).copied();
        ServerAddress { port: port.unwrap_or(server.port), ..server.clone() }
    }
}

pub(super) struct Redirected {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) redirects: Redirects,
}

impl Transport for Redirected {
    fn connect(&self, server: &ServerAddress) -> Connecting {
        self.transport.connect(&self.redirects.apply(server))
    }
}

/// The result of a probe.
#[derive(Clone, Copy, Debug)]
pub(super) enum PortKind {
    Http {
        is_encrypted: bool,
        /// The server's client port that suits the command's options. Releases before 0.5.0 report none.
        client_port: Option<u16>,
    },
    /// The port does not respond with HTTP.
    Other,
}

/// Whether the peer has responded in another protocol.
pub(super) fn is_garbled(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData
}

pub(super) fn may_be_http(error: &ConnectError) -> bool {
    match error {
        ConnectError::Io(error) => is_garbled(error),
        ConnectError::Protocol(_) => true,
        ConnectError::TimedOut(_) | ConnectError::Refused | ConnectError::SessionExpired => false,
    }
}

impl Access {
    /// Probes a port without credentials, by TLS if that is configured and the port has it.
    pub(super) async fn identify(&self, server: &ServerAddress) -> Result<PortKind, ApiError> {
        #[derive(Default, Deserialize)]
        struct Ports {
            client_port: Option<u16>,
            secure_client_port: Option<u16>,
        }
        let mut tls = self.https().map_err(io::Error::other)?;
        loop {
            let connecting = http::connect(&server.host, server.port, tls.as_ref());
            let ports = match http::get(connecting, server, "/api/v1/whoami", None).await {
                Ok(ports) => ports,
                Err(ApiError::Refused { .. } | ApiError::Unreadable(_)) => Ports::default(),
                Err(ApiError::NoResponse(_)) => return Ok(PortKind::Other),
                Err(ApiError::Connect(error)) if is_plaintext(&error) && tls.take().is_some() => continue,
                Err(error) => return Err(error),
            };
            let client_port = match self.is_encrypted() {
                // The only port may accept both.
                true => ports.secure_client_port.or(ports.client_port),
                false => ports.client_port.or(ports.secure_client_port),
            };
            return Ok(PortKind::Http { is_encrypted: tls.is_some(), client_port });
        }
    }

    /// Sends later connections to the client port, if `address` is an HTTP port. Returns whether it is.
    pub(super) async fn redirect(&self, address: &str) -> io::Result<bool> {
        let Ok(server) = address.parse::<ServerAddress>() else { return Ok(false) };
        // Boxed, because this is rare and would enlarge the future of every connection.
        match timeout(PROBE_TIMEOUT, Box::pin(self.identify(&server))).await {
            Ok(Ok(PortKind::Http { client_port: Some(port), .. })) => {
                self.redirects.0.lock().unwrap_or_else(PoisonError::into_inner).insert(server, port);
                Ok(true)
            }
            Ok(Ok(PortKind::Http { client_port: None, .. })) => {
                Err(io::Error::other("this is an HTTP port: give the client port, which is 2181 by default"))
            }
            _ => Ok(false),
        }
    }

    /// Waits until a client that reconnects by itself is connected or has ended, and redirects its `servers` meanwhile.
    pub(crate) async fn connected(&self, client: &Client, servers: &[ServerAddress]) {
        let (mut status, mut probes) = (client.status(), JoinSet::new());
        loop {
            let current = status.borrow_and_update().clone();
            let is_suspect = match current.problem.as_deref() {
                _ if current.state.is_connected() || current.is_final => return,
                Some(AttemptError::Protocol { .. }) => true,
                Some(AttemptError::Connect { error, .. }) => is_garbled(error),
                _ => false,
            };
            // All at once, because the client's backoff doubles with each HTTP port that it tries.
            if is_suspect && probes.is_empty() {
                for server in servers {
                    let (access, server) = (self.clone(), server.to_string());
                    probes.spawn(async move {
                        if let Err(error) = access.redirect(&server).await {
                            eprintln!("{server}: {error}");
                        }
                    });
                }
            }
            // A failed attempt wakes no receiver.
            if let Ok(Err(_)) = timeout(POLL_INTERVAL, status.changed()).await {
                return;
            }
        }
    }
}

/// Whether the response to a TLS handshake was not TLS.
fn is_plaintext(error: &io::Error) -> bool {
    matches!(error.get_ref().and_then(|cause| cause.downcast_ref()), Some(rustls::Error::InvalidMessage(_)))
}
