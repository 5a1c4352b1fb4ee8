//! Startup of the proxy, and its threads.

mod client;
mod event_loop;
mod http;
mod lookup;
mod monitors;
mod owner;
mod socket;

use std::io;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mio::{Poll, Waker};
use ostler_platform::listen::{self, ListenError, PortUse};
use ostler_tls::{Reloader, TlsError};

use crate::Settings;
use crate::metrics::Metrics;
use event_loop::{EventLoop, Source};

/// Pending connections per port. The system may lower this.
const BACKLOG: i32 = 4_096;

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error("cannot connect to servers with TLS: {0}")]
    Tls(#[from] TlsError),
    #[error(
        "{0} is the proxy's own address; remedy: list the servers, or choose another address with --listen"
    )]
    OwnAddress(SocketAddr),
    /// The operating system refused a thread or a descriptor.
    #[error("cannot start: {0}")]
    System(#[from] io::Error),
}

/// A proxy whose ports are open.
pub struct Proxy {
    event_loop: EventLoop,
    address: SocketAddr,
    http_address: Option<SocketAddr>,
    stopper: Stopper,
}

/// Stops a proxy from another thread.
#[derive(Clone)]
pub struct Stopper {
    is_requested: Arc<AtomicBool>,
    waker: Arc<Waker>,
}

impl Stopper {
    /// Makes [`Proxy::run`] finish the requests in flight, close all connections and return. Sessions stay open.
    pub fn stop(&self) {
        self.is_requested.store(true, Ordering::Relaxed);
        // The event loop also wakes by its timer.
        let _ = self.waker.wake();
    }
}

impl Proxy {
    /// # Errors
    /// See [`StartError`].
    pub fn open(settings: Settings) -> Result<Proxy, StartError> {
        let (tls, reloader) = settings.tls.clone().map(Reloader::client).transpose()?.unzip();
        let once = NonZeroU32::new(1);
        let listeners = listen::bind(PortUse::Proxy, &settings.listen, BACKLOG, once)?;
        let address = listeners[0].local_addr()?;
        let own = listeners.iter().map(std::net::TcpListener::local_addr).collect::<io::Result<Vec<_>>>()?;
        let literals = settings
            .servers
            .iter()
            .filter_map(|name| Some(SocketAddr::new(name.host.parse().ok()?, name.port)));
        if let Some(server) = literals.into_iter().find(|&server| lookup::is_own(server, &own)) {
            return Err(StartError::OwnAddress(server));
        }
        if own.iter().any(|local| !local.ip().is_loopback()) {
            tracing::warn!(
                %address,
                "listening beyond loopback: every client that reaches this port has the proxy's IP address and certificate \
                 towards the servers, and its traffic to the proxy is not encrypted"
            );
        }
        let metrics = Arc::new(Metrics::new());
        let http = settings
            .http
            .as_ref()
            .map(|address| listen::bind(PortUse::ProxyHttp, address, BACKLOG, once))
            .transpose()?;
        let http_address = http.as_ref().map(|listeners| listeners[0].local_addr()).transpose()?;
        if let Some(listeners) = http {
            http::start(listeners, metrics.clone())?;
        }
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), Source::Waker.token())?);
        let lookups = lookup::Lookups::new(waker.clone(), reloader, own)?;
        let programs = Some(settings.close_on_exit.clone()).filter(|programs| !programs.is_empty());
        let owners = programs.map(|programs| owner::Owners::start(programs, waker.clone())).transpose()?;
        let stopper = Stopper { is_requested: Arc::default(), waker };
        let event_loop = EventLoop::new(
            settings,
            (poll, listeners),
            (lookups, owners),
            tls.map(|tls| tls.config),
            metrics,
        )?;
        Ok(Proxy { event_loop, address, http_address, stopper })
    }

    /// The address for clients.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http_address
    }

    pub fn stopper(&self) -> Stopper {
        self.stopper.clone()
    }

    /// Serves clients until the proxy is stopped.
    ///
    /// # Errors
    /// Polling has failed.
    pub fn run(mut self) -> io::Result<()> {
        self.event_loop.run(&self.stopper.is_requested)
    }
}
