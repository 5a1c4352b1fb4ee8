//! The TCP sockets of this network namespace, which ZooKeeper shares.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};

use ostler_config::ListenAddress;
use ostler_platform::tcp_table::{self, TcpSocket, TcpState};

#[derive(Debug, Default, PartialEq, Eq)]
pub struct PortUsers {
    pub has_listener: bool,
    /// The remote address of each connection.
    pub connected: Vec<IpAddr>,
}

/// Returns the sockets at local addresses. There are none on systems other than Linux.
pub fn at(addresses: &[ListenAddress]) -> PortUsers {
    let resolve = |ListenAddress { host, port }: &ListenAddress| {
        (host.as_deref().unwrap_or("0.0.0.0"), *port).to_socket_addrs().into_iter().flatten()
    };
    let wanted: Vec<SocketAddr> = addresses.iter().flat_map(resolve).collect();
    let overlaps = |one: &SocketAddr, other: SocketAddr| {
        one.port() == other.port()
            && (one.ip() == other.ip() || one.ip().is_unspecified() || other.ip().is_unspecified())
    };
    let is_wanted = |socket: &TcpSocket| wanted.iter().any(|address| overlaps(address, socket.local));
    let sockets = tcp_table::sockets(&[TcpState::Listen, TcpState::Established]);
    let found = |state| sockets.iter().filter(move |socket| socket.state == state && is_wanted(socket));
    PortUsers {
        has_listener: found(TcpState::Listen).next().is_some(),
        connected: found(TcpState::Established).map(|socket| socket.remote.ip()).collect(),
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn connections_are_counted_at_their_own_address_only() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let _connections =
            [(); 2].map(|()| (TcpStream::connect(address).unwrap(), listener.accept().unwrap()));
        let users =
            |host: Option<&str>| at(&[ListenAddress { host: host.map(String::from), port: address.port() }]);
        for host in [Some("127.0.0.1"), None] {
            assert_eq!(users(host), PortUsers { has_listener: true, connected: vec![address.ip(); 2] });
        }
        assert_eq!(users(Some("127.0.0.2")), PortUsers::default());
    }
}
