//! Work that may block, and therefore runs outside the event loop: name resolution, and the reloading of certificates.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use mio::Waker;
use ostler_platform::log_rate_limit::{self, Line};
use ostler_tls::Reloader;
use ostler_tls::rustls::ClientConfig;
use ostler_types::time::{Millis, MonoTime};

use crate::machine::{Health, Name, Servers};

/// Intervals between lookups of a name: if one of its addresses serves, and otherwise.
const REFRESH: (Millis, Millis) = (Millis(30_000), Millis(1_000));
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

enum Found {
    Addresses(Name, io::Result<Vec<SocketAddr>>),
    Tls(Arc<ClientConfig>),
}

pub(super) struct Lookups {
    /// The time of each name's last lookup, or `None` while one is in progress.
    names: BTreeMap<Name, Option<MonoTime>>,
    /// The names whose last lookup has failed.
    failing: BTreeSet<Name>,
    /// The addresses on which the proxy listens.
    own: Vec<SocketAddr>,
    sender: Sender<Found>,
    results: Receiver<Found>,
    waker: Arc<Waker>,
}

impl Lookups {
    pub(super) fn new(
        waker: Arc<Waker>,
        reloader: Option<Reloader<ClientConfig>>,
        own: Vec<SocketAddr>,
    ) -> io::Result<Lookups> {
        let (sender, results) = channel();
        if let Some(reloader) = reloader {
            let sender = sender.clone();
            std::thread::Builder::new()
                .name("ostler-keys".to_owned())
                .spawn(move || reload(reloader, &sender))?;
        }
        Ok(Lookups { names: BTreeMap::new(), failing: BTreeSet::new(), own, sender, results, waker })
    }

    /// Whether every name has been looked up.
    pub(super) fn is_idle(&self) -> bool {
        self.names.values().all(Option::is_some)
    }

    /// Applies the finished lookups, and starts those that are due. Returns the TLS configuration if its files have changed.
    pub(super) fn poll(&mut self, servers: &mut Servers, now: MonoTime) -> Option<Arc<ClientConfig>> {
        let (wanted, mut tls) = (servers.names(), None);
        for found in self.results.try_iter() {
            match found {
                Found::Tls(config) => tls = Some(config),
                Found::Addresses(name, result) => {
                    let is_foreign = |addresses: &[SocketAddr]| {
                        !addresses.iter().any(|&address| is_own(address, &self.own))
                    };
                    let own = || io::Error::other("it is the proxy's own address");
                    match result
                        .and_then(|addresses| is_foreign(&addresses).then_some(addresses).ok_or_else(own))
                    {
                        Ok(addresses) => {
                            self.failing.remove(&name);
                            servers.resolved(&name, &addresses);
                        }
                        // The known addresses stay in use.
                        Err(error) if self.failing.insert(name.clone()) => {
                            tracing::warn!(server = %name, %error, "cannot use the name of a server, retrying");
                        }
                        Err(_) => {}
                    }
                    self.names.insert(name, Some(now));
                }
            }
        }
        self.names.retain(|name, last| last.is_none() || wanted.contains(name));
        self.failing.retain(|name| wanted.contains(name));
        for name in wanted {
            let is_serving =
                servers.iter().any(|(_, server)| server.name == name && server.health == Health::Serving);
            let is_due = |last: MonoTime| now.since(last) >= if is_serving { REFRESH.0 } else { REFRESH.1 };
            if let Ok(address) = name.host.parse::<IpAddr>() {
                let address =
                    Some(SocketAddr::new(address, name.port)).filter(|&address| !is_own(address, &self.own));
                servers.resolved(&name, address.as_slice());
            } else if self.names.get(&name).is_none_or(|last| last.is_some_and(is_due)) {
                self.start(name, now);
            }
        }
        tls
    }

    /// Each lookup has its own thread, so that a name whose DNS server is silent delays no other.
    fn start(&mut self, name: Name, now: MonoTime) {
        let (sender, waker, target) = (self.sender.clone(), self.waker.clone(), name.clone());
        let started = std::thread::Builder::new().name("ostler-names".to_owned()).spawn(move || {
            let addresses = (&*target.host, target.port).to_socket_addrs().map(Iterator::collect);
            // Both fail only if the proxy has stopped.
            let _ = sender.send(Found::Addresses(target, addresses));
            let _ = waker.wake();
        });
        if let Err(error) = &started
            && let Some(text) =
                log_rate_limit::due(Line::warning("cannot start a thread to resolve a name, retrying"))
        {
            tracing::warn!(server = %name, %error, "{text}");
        }
        self.names.insert(name, started.is_err().then_some(now));
    }
}

/// Whether a connection to `server` would reach the proxy itself, which would then connect to itself without end.
pub(super) fn is_own(server: SocketAddr, own: &[SocketAddr]) -> bool {
    // Only an address of this host can be bound.
    let is_local = || std::net::UdpSocket::bind((server.ip(), 0)).is_ok();
    own.iter().filter(|own| own.port() == server.port()).any(|own| {
        own.ip() == server.ip() || (own.ip().is_unspecified() || server.ip().is_unspecified()) && is_local()
    })
}

fn reload(mut reloader: Reloader<ClientConfig>, sender: &Sender<Found>) {
    loop {
        std::thread::sleep(RELOAD_INTERVAL);
        match reloader.check() {
            Some(Ok(loaded)) => {
                tracing::info!(
                    "reloaded the key store and trust store; they apply to new server connections"
                );
                if sender.send(Found::Tls(loaded.config)).is_err() {
                    return;
                }
            }
            Some(Err(error)) => {
                tracing::warn!(%error, "cannot reload the key store or trust store; the old ones stay in use")
            }
            None => {}
        }
    }
}
