//! The listening sockets of this network namespace, from Linux's `/proc/net`. Other systems appear to have none.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::PathBuf;

use crate::tcp_table::{self, TcpState};

/// A listening TCP socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TcpListener {
    pub(super) address: SocketAddr,
    pub(super) uid: u32,
}

/// Returns the paths of the listening Unix sockets.
pub(super) fn unix() -> impl Iterator<Item = PathBuf> {
    let file = File::open("/proc/net/unix").map(BufReader::new);
    let lines = file.into_iter().flat_map(|file| file.split(b'\n').map_while(Result::ok));
    lines.filter_map(|line| {
        let line = String::from_utf8(line).ok()?;
        let (fields, path) = line.split_at(line.find(" /")?);
        (fields.split_whitespace().nth(3)? == "00010000").then(|| path[1..].into())
    })
}

pub(super) fn tcp() -> Vec<TcpListener> {
    let sockets = tcp_table::sockets(TcpState::Listen).into_iter();
    sockets.map(|socket| TcpListener { address: socket.local, uid: socket.uid }).collect()
}

/// Returns the listener that would accept a connection to `target`.
pub(super) fn accepting(listeners: &[TcpListener], target: SocketAddr) -> Option<TcpListener> {
    let ip = target.ip().to_canonical();
    let bound_to =
        |ip: IpAddr| listeners.iter().find(|it| it.address == SocketAddr::new(ip, target.port())).copied();
    let any_v4 = || bound_to(Ipv4Addr::UNSPECIFIED.into()).filter(|_| ip.is_ipv4());
    let listener = bound_to(ip).or_else(any_v4).or_else(|| bound_to(Ipv6Addr::UNSPECIFIED.into()))?;
    is_own(SocketAddr::new(ip, target.port())).then_some(listener)
}

/// Whether an address belongs to this machine. A successful `bind` does not prove that under `ip_nonlocal_bind`.
fn is_own(target: SocketAddr) -> bool {
    let source = || {
        let any: IpAddr =
            if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0))?;
        // This only selects a route, and sends nothing.
        socket.connect(target)?;
        socket.local_addr()
    };
    target.ip().is_loopback() || source().is_ok_and(|source| source.ip() == target.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn listening_sockets_are_found() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a b.sock");
        let _unix = std::os::unix::net::UnixListener::bind(&path).unwrap();
        let _client = std::os::unix::net::UnixStream::connect(&path).unwrap();
        assert_eq!(unix().filter(|found| *found == path).count(), 1);
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, uid) = (socket.local_addr().unwrap(), rustix::process::geteuid().as_raw());
        assert_eq!(accepting(&tcp(), address), Some(TcpListener { address, uid }));
    }

    #[test]
    fn the_most_specific_listener_accepts() {
        let listeners = [("[::]:2181", 1), ("0.0.0.0:2181", 2), ("127.0.0.2:2181", 3)]
            .map(|(address, uid)| TcpListener { address: address.parse().unwrap(), uid });
        let uid = |target: &str| accepting(&listeners, target.parse().unwrap()).map(|listener| listener.uid);
        let targets = ["[::1]:2181", "127.0.0.1:2181", "127.0.0.2:2181", "127.0.0.1:2182"];
        assert_eq!(targets.map(uid), [Some(1), Some(2), Some(3), None]);
    }
}
