//! The TCP sockets of this network namespace, from Linux's `/proc/net`. Other systems appear to have none.

use std::fs;
use std::net::{IpAddr, SocketAddr};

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
    /// The address that the socket is bound to.
    pub local: SocketAddr,
    /// The address of the peer, if there is one.
    pub remote: SocketAddr,
    /// The owner.
    pub uid: u32,
    /// Identifies the socket in `/proc/PID/fd`.
    pub inode: u64,
}

/// Returns the sockets that are in `state`.
pub fn sockets(state: TcpState) -> Vec<TcpSocket> {
    let tables =
        ["/proc/net/tcp", "/proc/net/tcp6"].map(|table| fs::read_to_string(table).unwrap_or_default());
    tables.iter().flat_map(|table| table.lines()).filter_map(|line| row(line, state)).collect()
}

fn row(line: &str, state: TcpState) -> Option<TcpSocket> {
    let code = match state {
        TcpState::Established => "01",
        TcpState::Listen => "0A",
    };
    let mut columns = line.split_ascii_whitespace().skip(1);
    let (local, remote) = (columns.next()?, columns.next()?);
    // A busy server has tens of thousands of rows, so the state is checked first.
    columns.next().filter(|found| *found == code)?;
    let (uid, inode) = (columns.nth(3)?.parse().ok()?, columns.nth(1)?.parse().ok()?);
    Some(TcpSocket { local: address(local)?, remote: address(remote)?, uid, inode })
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
            let socket = Some(TcpSocket { local, remote, uid: 1000, inode: 4711 });
            assert_eq!(row(&line(ip, "0A"), TcpState::Listen), socket);
            assert_eq!(row(&line(ip, "01"), TcpState::Established), socket);
            assert_eq!(row(&line(ip, "01"), TcpState::Listen), None);
        }
        let head = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode";
        for other in [head, "", &line("xx", "0A"), &line("0100007F00", "0A")] {
            assert_eq!(row(other, TcpState::Listen), None);
        }
    }
}
