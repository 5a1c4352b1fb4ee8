//! A local port through which one client reaches the servers in a fixed order.
//!
//! `zookeeper-client` picks servers at random, but a comparison needs the same placement on each system. The route also adds
//! TLS, for which that crate would bring a second cryptography library into the workspace.

use std::cell::Cell;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;

use tokio::io::copy_bidirectional_with_sizes as copy;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;

use crate::network;

/// Bytes per read: the size of a loopback packet.
const BUFFER: usize = 64 << 10;

/// The addresses that clients connect to: the leader and then the followers, or the proxy.
#[derive(Clone)]
pub struct Endpoints {
    pub addresses: Vec<SocketAddr>,
    pub tls: Option<TlsConnector>,
    /// The host from which they are reached, if it is not that of this program.
    pub host: Option<u8>,
}

/// Dropping a route closes its connections, as the death of the client's process would.
pub struct Route {
    pub address: SocketAddr,
    /// Names the port once for each server, because the client backs off after each pass through its list.
    pub connect_string: String,
    next: Rc<Cell<usize>>,
    _task: JoinSet<()>,
}

impl Route {
    pub async fn open(endpoints: &Endpoints) -> io::Result<Route> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let (address, Endpoints { addresses, tls, host }) = (listener.local_addr()?, endpoints.clone());
        let connect_string = vec![address.to_string(); addresses.len()].join(",");
        let next = Rc::new(Cell::new(0));
        let (mut task, position) = (JoinSet::new(), next.clone());
        task.spawn_local(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                let address = addresses[position.replace(position.get() + 1) % addresses.len()];
                connections.spawn_local(forward(client, address, tls.clone(), host));
            }
        });
        Ok(Route { address, connect_string, next, _task: task })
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
    host: Option<u8>,
) -> io::Result<(u64, u64)> {
    let socket = host.map_or_else(TcpSocket::new_v4, |host| network::within(host, TcpSocket::new_v4))?;
    let mut server = socket.connect(address).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    match tls {
        Some(tls) => {
            copy(&mut client, &mut tls.connect(address.ip().into(), server).await?, BUFFER, BUFFER).await
        }
        None => copy(&mut client, &mut server, BUFFER, BUFFER).await,
    }
}
