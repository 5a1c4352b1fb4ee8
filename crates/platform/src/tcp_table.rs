//! The TCP sockets of this network namespace, from Linux's `/proc/net`. Other systems appear to have none.

#[cfg(target_os = "linux")]
pub mod sock_diag;

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// The states that the commands look for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TcpState {
    /// The socket has a connection.
    Established,
    /// The socket accepts connections.
    Listen,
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

/// Returns the sockets that are in one of `states`.
pub fn sockets(states: &[TcpState]) -> Vec<TcpSocket> {
    let tables =
        ["/proc/net/tcp", "/proc/net/tcp6"].map(|table| fs::read_to_string(table).unwrap_or_default());
    tables.iter().flat_map(|table| table.lines()).filter_map(|line| row(line, states)).collect()
}

/// Returns the listener that would accept a connection to `target`.
pub fn accepting(listeners: &[TcpSocket], target: SocketAddr) -> Option<TcpSocket> {
    let ip = target.ip().to_canonical();
    let bound_to =
        |ip: IpAddr| listeners.iter().find(|it| it.local == SocketAddr::new(ip, target.port())).copied();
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

fn row(line: &str, states: &[TcpState]) -> Option<TcpSocket> {
    let mut columns = line.split_ascii_whitespace().skip(1);
    let (local, remote) = (columns.next()?, columns.next()?);
    // A busy server has tens of thousands of rows, so the state is checked first.
    let state = match columns.next()? {
        "01" => TcpState::Established,
        "0A" => TcpState::Listen,
        _ => return None,
    };
    if !states.contains(&state) {
        return None;
    }
    let (uid, inode) = (columns.nth(3)?.parse().ok()?, columns.nth(1)?.parse().ok()?);
    Some(TcpSocket { state, local: address(local)?, remote: address(remote)?, uid, inode })
}

/// The kernel prints an address as 32-bit words in the byte order of the machine.
fn address(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;
    let word = |at: usize| Some(u32::from_str_radix(words.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    let bytes = (0..words.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    let v4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
    let ip = v4.or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from)).ok()?;
    Some(SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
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
    #[cfg(target_endian = "little")]
    fn rows_are_selected_by_state_and_have_canonical_addresses() {
        let line = |ip: &str, state: &str| {
            format!(
                "  0: {ip}:0885 0200007F:0001 {state} 00000000:00000000 00:00000000 00000000  1000  0 4711 1"
            )
        };
        for (ip, local) in [
            ("0100007F", "127.0.0.1:2181"),
            ("00000000", "0.0.0.0:2181"),
            ("00000000000000000000000000000000", "[::]:2181"),
            ("0000000000000000FFFF00000100007F", "127.0.0.1:2181"),
        ] {
            let (local, remote) = (local.parse().unwrap(), "127.0.0.2:1".parse().unwrap());
            let socket = |state| Some(TcpSocket { state, local, remote, uid: 1000, inode: 4711 });
            let both = [TcpState::Listen, TcpState::Established];
            assert_eq!(row(&line(ip, "0A"), &both), socket(TcpState::Listen));
            assert_eq!(row(&line(ip, "01"), &both), socket(TcpState::Established));
            assert_eq!(row(&line(ip, "06"), &both), None);
            assert_eq!(row(&line(ip, "01"), &[TcpState::Listen]), None);
        }
        let head = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode";
        for other in [head, "", &line("xx", "0A"), &line("0100007F00", "0A")] {
            assert_eq!(row(other, &[TcpState::Listen]), None);
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_listening_socket_is_found_with_its_owner() {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, uid) = (socket.local_addr().unwrap(), rustix::process::geteuid().as_raw());
        let found = accepting(&sockets(&[TcpState::Listen]), address).unwrap();
        assert_eq!((found.local, found.uid), (address, uid));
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
