//! The HTTP ports and the local socket. The admin port is served before recovery, so that a slowly starting server
//! passes liveness probes.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use ostler_admin::http::{self, Context, ContextSlot, HttpServer, Https, LocalSocket, SessionApi};
use ostler_config::ServerConfig;
use ostler_platform::startup::StartupStatus;
use ostler_platform::tls::Certificates;
use ostler_runtime::limits::memory::Sizes;

use super::ports::Ports;

pub(super) struct HttpPorts {
    server: HttpServer,
    context: ContextSlot,
    /// Listeners of the metrics port, until it is served.
    scrapers: Vec<TcpListener>,
    /// The addresses of the client ports, which identify the local socket.
    clients: Vec<SocketAddr>,
    local: Option<LocalSocket>,
}

impl HttpPorts {
    /// Starts serving the admin port, if there is one.
    pub(super) fn start(
        config: &ServerConfig,
        ports: &mut Ports,
        certificates: &Arc<Certificates>,
        waits_for: &StartupStatus,
    ) -> std::io::Result<HttpPorts> {
        let https = https(config, ports, certificates);
        let (admin, scrapers) = (std::mem::take(&mut ports.admin), std::mem::take(&mut ports.metrics));
        let clients =
            ports.clients.ports()?.iter().map(|(port, _)| port.local_addr()).collect::<Result<_, _>>()?;
        let (server, context) = (HttpServer::start(Sizes::new(config).bodies)?, ContextSlot::default());
        if let Some((config, address)) = config.admin.as_ref().zip(ports.addresses.admin) {
            tracing::info!(%address, "admin HTTP server listening");
            let routes = http::admin_routes(config, context.clone(), waits_for);
            server.serve(admin, routes, http::admin_limits(config), https)?;
        }
        Ok(HttpPorts { server, context, scrapers, clients, local: None })
    }

    #[cfg(test)]
    pub(super) fn context(&self) -> ContextSlot {
        self.context.clone()
    }

    /// Enables the routes that need the recovered data, the local socket and the metrics port. Returns the API for the client ports.
    pub(super) fn attach(&mut self, context: &Arc<Context>) -> std::io::Result<SessionApi> {
        // This is only called once.
        let _ = self.context.set(context.clone());
        match LocalSocket::serve(&self.server, context, &self.clients) {
            Ok(socket) => {
                tracing::info!(path = %socket.path().display(), "local socket listening");
                self.local = Some(socket);
            }
            Err(error) => tracing::warn!(
                %error,
                "cannot create the local socket, so commands on this machine need credentials; set TMPDIR to a \
                 writable directory"
            ),
        }
        let process =
            context.server.config.metrics.prometheus.as_ref().is_some_and(|endpoint| endpoint.process);
        let routes = http::metrics_routes(self.context.clone(), process);
        self.server.serve(std::mem::take(&mut self.scrapers), routes, http::SCRAPER_LIMITS, None)?;
        Ok(SessionApi::new(&self.server, context.clone()))
    }
}

/// Loads HTTPS for the admin port, if configured. Closes the port if HTTPS is forced and the key cannot be loaded.
fn https(config: &ServerConfig, ports: &mut Ports, certificates: &Arc<Certificates>) -> Option<Arc<Https>> {
    let tls = config.admin.as_ref()?.tls.as_ref().filter(|_| !ports.admin.is_empty())?;
    let error = match Https::load(tls, config.tls.as_ref(), certificates.clone()) {
        Ok(https) => return Some(Arc::new(https)),
        Err(error) => error,
    };
    if tls.is_forced {
        tracing::warn!("the admin HTTP server is disabled because its key cannot be loaded: {error}");
        (ports.admin, ports.addresses.admin) = (Vec::new(), None);
    } else {
        tracing::warn!(
            "the admin HTTP server does not accept HTTPS because its key cannot be loaded: {error}"
        );
    }
    None
}
