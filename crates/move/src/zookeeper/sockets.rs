//! The TCP sockets of this network namespace, which ZooKeeper shares.

use std::fs;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};

use ostler_config::ListenAddress;

/// States in the kernel's tables.
const ESTABLISHED: &str = "01";
const LISTEN: &str = "0A";

#[derive(Debug, Default, PartialEq, Eq)]
pub struct PortUsers {
    pub has_listener: bool,
    /// The remote address of each connection.
    pub connected: Vec<IpAddr>,
}

/// Returns the sockets at local addresses. There are none on a system without `/proc`.
pub fn at(addresses: &[ListenAddress]) -> PortUsers {
    let tables =
        ["/proc/net/tcp", "/proc/net/tcp6"].map(|table| fs::read_to_string(table).unwrap_or_default());
    let resolve = |ListenAddress { host, port }: &ListenAddress| {
        (host.as_deref().unwrap_or("0.0.0.0"), *port).to_socket_addrs().into_iter().flatten()
    };
    let wanted: Vec<SocketAddr> = addresses.iter().flat_map(resolve).collect();
    let overlaps = |one: &SocketAddr, other: SocketAddr| {
        one.port() == other.port()
            && (one.ip() == other.ip() || one.ip().is_unspecified() || other.ip().is_unspecified())
    };
    let mut users = PortUsers::default();
    for (local, remote, state) in tables.iter().flat_map(|table| table.lines()).filter_map(row) {
        if wanted.iter().any(|address| overlaps(address, local)) {
            users.has_listener |= state == LISTEN;
            users.connected.extend((state == ESTABLISHED).then_some(remote.ip()));
        }
    }
    users
}

fn row(line: &str) -> Option<(SocketAddr, SocketAddr, &str)> {
    let mut columns = line.split_whitespace().skip(1);
    Some((address(columns.next()?)?, address(columns.next()?)?, columns.next()?))
}

/// The kernel prints an address as 32-bit words in the byte order of the machine.
fn address(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for at in (0..words.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(words.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    }
    let v4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
    let ip = v4.or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from)).ok()?;
    Some(SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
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
