//! The TCP sockets of this network namespace on Linux. Other systems appear to have none.

mod proc_net;
#[cfg(target_os = "linux")]
pub mod sock_diag;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use ostler_types::time::Millis;

use crate::address::canonical;

/// The states of interest, with the kernel's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TcpState {
    /// The socket has a connection.
    Established = 1,
    /// The socket accepts connections.
    Listen = 10,
}

/// A row of the kernel's table. IPv4 addresses of an IPv6 socket are converted to IPv4.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TcpSocket {
    /// Whether it listens or has a connection.
    pub state: TcpState,
    /// The address that the socket is bound to.
    pub local: SocketAddr,
    /// The address of the peer, if there is one.
    pub remote: SocketAddr,
    /// The owner.
    pub uid: u32,
    /// Identifies the socket in `/proc/PID/fd`.
    pub inode: u64,
}

/// The kernel's knowledge of a connection's peer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Contact {
    /// Number of consecutive keepalives, window probes or retransmissions without an acknowledgement.
    pub(crate) unanswered: u8,
    pub(crate) since_ack: Millis,
    pub(crate) since_data: Millis,
    /// Bytes that the peer has acknowledged, and that it has not yet.
    pub(crate) acked: u64,
    pub(crate) queued: u32,
    /// Whether received data waits for an earlier segment.
    pub(crate) has_gap: bool,
}

/// Returns the sockets that are in one of `states`.
pub fn sockets(states: &[TcpState]) -> Vec<TcpSocket> {
    #[cfg(target_os = "linux")]
    if let Ok(sockets) = sock_diag::sockets(states) {
        return sockets;
    }
    // gVisor has no sock_diag, and a seccomp filter may deny it.
    proc_net::sockets(states)
}

/// Returns the listener that would accept a connection to `target`.
pub fn accepting(listeners: &[TcpSocket], target: SocketAddr) -> Option<TcpSocket> {
    let target = canonical(target);
    let ip = target.ip();
    let bound_to =
        |ip: IpAddr| listeners.iter().find(|it| it.local == SocketAddr::new(ip, target.port())).copied();
    let any_v4 = || bound_to(Ipv4Addr::UNSPECIFIED.into()).filter(|_| ip.is_ipv4());
    let listener = bound_to(ip).or_else(any_v4).or_else(|| bound_to(Ipv6Addr::UNSPECIFIED.into()))?;
    is_own(target).then_some(listener)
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

#[cfg(any(test, feature = "testing"))]
impl TcpSocket {
    /// Makes a listener for a test. Panics if `address` is invalid.
    pub fn listening(address: &str, uid: u32) -> TcpSocket {
        let remote = (Ipv4Addr::UNSPECIFIED, 0).into();
        TcpSocket { state: TcpState::Listen, local: address.parse().unwrap(), remote, uid, inode: 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn a_listening_socket_is_found_with_its_owner() {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, uid) = (socket.local_addr().unwrap(), rustix::process::geteuid().as_raw());
        let found = accepting(&sockets(&[TcpState::Listen]), address).unwrap();
        assert_eq!((found.local, found.uid), (address, uid));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn both_sources_agree() {
        // The last two fail without IPv6.
        let ends = ["127.0.0.1:0", "[::ffff:127.0.0.1]:0", "[::1]:0"].map(std::net::TcpListener::bind);
        for listener in ends.iter().flatten() {
            let address = canonical(listener.local_addr().unwrap());
            let _connection = (std::net::TcpStream::connect(address).unwrap(), listener.accept().unwrap());
            let own = |sockets: Vec<TcpSocket>| {
                let mut own: Vec<_> = sockets.into_iter().filter(|socket| socket.local == address).collect();
                own.dedup();
                own
            };
            let (listen, established) = (TcpState::Listen, TcpState::Established);
            for states in [&[listen][..], &[established], &[listen, established]] {
                let printed = own(proc_net::sockets(states));
                assert_eq!(printed.len(), states.len(), "{printed:?}");
                match sock_diag::sockets(states) {
                    Err(error) if error.raw_os_error().is_some() => {
                        ostler_testkit::skip::skip(&format!("sock_diag is unavailable: {error}"))
                    }
                    listed => assert_eq!(own(listed.unwrap()), printed),
                }
            }
        }
    }

    #[test]
    fn listeners_match_by_address_and_port() {
        let locals = ["127.0.0.1:2181", "0.0.0.0:2181", "[::]:2181", "1.1.1.1:2181", "127.0.0.1:2182"];
        let target = "127.0.0.1:2181".parse().unwrap();
        let accepted = locals.map(|local| accepting(&[TcpSocket::listening(local, 0)], target).is_some());
        assert_eq!(accepted, [true, true, true, false, false]);
    }

    #[test]
    fn the_most_specific_listener_accepts() {
        let listeners = [("[::]:2181", 1), ("0.0.0.0:2181", 2), ("127.0.0.2:2181", 3)]
            .map(|(address, uid)| TcpSocket::listening(address, uid));
        let uid = |target: &str| accepting(&listeners, target.parse().unwrap()).map(|listener| listener.uid);
        let targets = ["[::1]:2181", "127.0.0.1:2181", "127.0.0.2:2181", "127.0.0.1:2182"];
        assert_eq!(targets.map(uid), [Some(1), Some(2), Some(3), None]);
    }
}
