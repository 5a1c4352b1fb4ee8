//! A local port through which one client reaches the servers in a fixed order.
//!
//! `zookeeper-client` picks servers at random, but a comparison needs the same placement on each system. The route also adds
//! TLS, for which that crate would bring a second cryptography library into the workspace.

use std::cell::Cell;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;

use tokio::io::copy_bidirectional_with_sizes as copy;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;

/// Bytes per read: the size of a loopback packet.
const BUFFER: usize = 64 << 10;

/// The addresses that clients connect to: the leader and then the followers, or the proxy.
pub struct Endpoints {
    pub addresses: Vec<SocketAddr>,
    pub tls: Option<TlsConnector>,
}

/// Dropping a route closes its connections, as the death of the client's process would.
pub struct Route {
    /// Names the port once for each server, because the client backs off after each pass through its list.
    pub connect_string: String,
    next: Rc<Cell<usize>>,
    _task: JoinSet<()>,
}

impl Route {
    pub async fn open(endpoints: &Endpoints) -> io::Result<Route> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let (addresses, tls) = (endpoints.addresses.clone(), endpoints.tls.clone());
        let connect_string = vec![listener.local_addr()?.to_string(); addresses.len()].join(",");
        let next = Rc::new(Cell::new(0));
        let (mut task, position) = (JoinSet::new(), next.clone());
        task.spawn_local(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                let address = addresses[position.replace(position.get() + 1) % addresses.len()];
                connections.spawn_local(forward(client, address, tls.clone()));
            }
        });
        Ok(Route { connect_string, next, _task: task })
    }

    /// Sends the next connection to the endpoint at `index`, and each later one to the following endpoint.
    pub fn start_at(&self, index: usize) {
        self.next.set(index);
    }

    /// Whether exactly one connection was made since `start_at(index)`.
    pub fn is_at(&self, index: usize) -> bool {
        self.next.get() == index + 1
    }
}

async fn forward(
    mut client: TcpStream,
    address: SocketAddr,
    tls: Option<TlsConnector>,
) -> io::Result<(u64, u64)> {
    let mut server = TcpStream::connect(address).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    match tls {
        Some(tls) => {
            copy(&mut client, &mut tls.connect(address.ip().into(), server).await?, BUFFER, BUFFER).await
        }
        None => copy(&mut client, &mut server, BUFFER, BUFFER).await,
    }
}
