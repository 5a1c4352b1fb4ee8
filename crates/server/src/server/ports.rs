//! The ports that clients, Prometheus and operators connect to.

use std::net::{SocketAddr, TcpListener};
use std::num::NonZeroU32;

use ostler_config::{AdminConfig, ListenAddress, ServerConfig};
use ostler_platform::listen::{self, PortUse};
use ostler_runtime::client_io::acceptor::Listener;
use ostler_runtime::limits::memory::Sizes;

use super::StartError;

/// Listen backlog of the HTTP ports.
const HTTP_BACKLOG: i32 = 128;

/// Listening sockets, before any connection is accepted.
pub(super) struct Ports {
    pub(super) clients: Listener,
    /// One for each address; none if metrics are not published.
    pub(super) metrics: Vec<TcpListener>,
    /// One for each address of the admin HTTP server; none without it.
    pub(super) admin: Vec<TcpListener>,
    pub(super) addresses: Addresses,
}

/// The bound addresses.
#[derive(Clone, Copy)]
pub(super) struct Addresses {
    pub(super) clients: Option<SocketAddr>,
    pub(super) linearizable: Option<SocketAddr>,
    pub(super) secure: Option<SocketAddr>,
    pub(super) metrics: Option<SocketAddr>,
    pub(super) admin: Option<SocketAddr>,
}

impl Ports {
    pub(super) fn open(config: &ServerConfig) -> Result<Ports, StartError> {
        let mut clients = Listener::bind(&config.listen)?;
        if let Some(bytes) = Sizes::new(config).socket_buffer {
            clients.limit_buffers(bytes)?;
        }
        let metrics = match &config.metrics.prometheus {
            Some(endpoint) => {
                let attempts = config.listen.bind_attempts;
                listen::bind(PortUse::Metrics, &endpoint.listen, HTTP_BACKLOG, attempts)?
            }
            None => Vec::new(),
        };
        let admin = config.admin.as_ref().map(admin).unwrap_or_default();
        let first = |listeners: &[TcpListener]| listeners.first().map(TcpListener::local_addr).transpose();
        let addresses = Addresses {
            clients: clients.address()?,
            linearizable: clients.linearizable_address()?,
            secure: clients.secure_address()?,
            metrics: first(&metrics)?,
            admin: first(&admin)?,
        };
        Ok(Ports { clients, metrics, admin, addresses })
    }
}

/// Opens the admin port if it is free. A failure is not fatal: clients do not need the port, and many programs use
/// 8080. There is one attempt, so that a restarting program finds its port free.
fn admin(config: &AdminConfig) -> Vec<TcpListener> {
    let bind =
        |address: &ListenAddress| listen::bind(PortUse::Admin, address, HTTP_BACKLOG, Some(NonZeroU32::MIN));
    let any_port = || bind(&ListenAddress { port: 0, ..config.listen.clone() });
    let bound = bind(&config.listen);
    bound.or_else(|error| if config.or_any_port { any_port() } else { Err(error) }).unwrap_or_else(|error| {
        tracing::warn!("{error}. The admin HTTP server is disabled until the next start");
        Vec::new()
    })
}
