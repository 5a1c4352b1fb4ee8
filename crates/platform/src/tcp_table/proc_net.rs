//! Reads `/proc/net/tcp`. This is slow, because the kernel walks and prints all sockets, whatever their state.

use std::fs;
use std::net::{IpAddr, SocketAddr};

use super::{TcpSocket, TcpState};
use crate::address::canonical;

pub(super) fn sockets(states: &[TcpState]) -> Vec<TcpSocket> {
    let tables =
        ["/proc/net/tcp", "/proc/net/tcp6"].map(|table| fs::read_to_string(table).unwrap_or_default());
    tables.iter().flat_map(|table| table.lines()).filter_map(|line| row(line, states)).collect()
}

fn row(line: &str, states: &[TcpState]) -> Option<TcpSocket> {
    let mut columns = line.split_ascii_whitespace().skip(1);
    let (local, remote) = (columns.next()?, columns.next()?);
    // A busy server has tens of thousands of rows, so the state is checked first.
    let code = u8::from_str_radix(columns.next()?, 16).ok()?;
    let state = *states.iter().find(|&&state| state as u8 == code)?;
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
    Some(canonical(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?)))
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
}
