//! The quorum port listeners: those opened at startup, and those added by a reconfig.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::rc::Rc;
use std::time::Duration;

use ostler_config::ListenAddress;
use ostler_platform::listen::{self, ListenError, PortUse};
use tokio::net::TcpListener;
use tokio::task::{AbortHandle, spawn_blocking, spawn_local};

use crate::resolver::lookup;
use crate::shared::Shared;
use crate::{PeerAddress, incoming};

/// Listen backlog of the quorum port.
pub const BACKLOG: i32 = 128;
/// Delay before retrying a failed bind. The port may be released, or the host name may start to resolve to this
/// machine.
const RETRY: Duration = Duration::from_secs(1);

/// The open listeners. They stay open until shutdown, because a peer with a stale membership connects to the old ports.
pub(crate) struct Listeners {
    open: Rc<OpenPorts>,
    /// The task that opens additional ports.
    opening: Option<AbortHandle>,
}

struct OpenPorts {
    shared: Rc<Shared>,
    ports: RefCell<Vec<(SocketAddr, AbortHandle)>>,
}

impl Listeners {
    pub fn new(shared: Rc<Shared>, listeners: Vec<std::net::TcpListener>) -> Listeners {
        let open = Rc::new(OpenPorts { shared, ports: RefCell::default() });
        listeners.into_iter().for_each(|listener| open.add(listener));
        let addresses: Vec<_> = open.ports.borrow().iter().map(|&(address, _)| address).collect();
        if addresses.iter().all(|address| address.ip().to_canonical().is_loopback()) {
            open.shared.loopback_listener.set(addresses.first().copied());
        }
        Listeners { open, opening: None }
    }

    /// Listens at these addresses as well, as soon as they can be opened.
    pub(crate) fn also(&mut self, addresses: Vec<ListenAddress>) {
        self.stop_opening();
        let open = Rc::clone(&self.open);
        let addresses = addresses.into_iter().map(|address| (address, false)).collect();
        self.opening = Some(spawn_local(open.open_all(addresses)).abort_handle());
    }

    /// Stops accepting connections.
    pub fn stop(&mut self) {
        self.stop_opening();
        self.open.ports.borrow().iter().for_each(|(_, task)| task.abort());
    }

    fn stop_opening(&mut self) {
        if let Some(opening) = self.opening.take() {
            opening.abort();
        }
    }
}

impl OpenPorts {
    fn add(&self, listener: std::net::TcpListener) {
        let listener =
            TcpListener::from_std(listener).expect("this is a runtime with I/O, and the socket is ready");
        let address = listener.local_addr().expect("a listener has an address");
        let task = spawn_local(incoming::listen(Rc::clone(&self.shared), listener)).abort_handle();
        self.ports.borrow_mut().push((address, task));
    }

    /// Retries until all addresses are open. Each flag is set once the address's failure has been logged.
    async fn open_all(self: Rc<Self>, mut closed: Vec<(ListenAddress, bool)>) {
        loop {
            let mut failed = Vec::new();
            for (address, is_logged) in closed {
                match self.open(address.clone()).await {
                    Ok(false) => {}
                    Ok(true) => tracing::info!(
                        %address,
                        "listening for other servers here as well: this is the server's address in the membership"
                    ),
                    Err(error) => {
                        if !is_logged {
                            tracing::warn!(
                                "{error}. This is the server's address in the membership, so other servers \
                                 will connect to it. Retrying, and still listening on the previous address"
                            );
                        }
                        failed.push((address, true));
                    }
                }
            }
            if failed.is_empty() {
                return;
            }
            closed = failed;
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Opens a port, and returns whether that was necessary.
    async fn open(&self, address: ListenAddress) -> Result<bool, ListenError> {
        let found = match &address.host {
            // If the lookup fails, the bind fails too and reports the error.
            Some(host) => {
                lookup(PeerAddress { host: host.clone(), port: address.port }).await.unwrap_or_default()
            }
            None => Vec::new(),
        };
        let is_open = |(open, _): &(SocketAddr, AbortHandle)| {
            let is_everywhere = open.port() == address.port && open.ip().is_unspecified();
            is_everywhere || found.contains(open)
        };
        if self.ports.borrow().iter().any(is_open) {
            return Ok(false);
        }
        let once = NonZeroU32::new(1);
        let bound = spawn_blocking(move || listen::bind(PortUse::Servers, &address, BACKLOG, once)).await;
        let listeners = bound.expect("the bind task is not aborted and does not panic")?;
        listeners.into_iter().for_each(|listener| self.add(listener));
        Ok(true)
    }
}
