//! Finds free TCP ports.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};

use super::{DevError, Result};

/// Start of the search range. Other services use lower ports.
const FIRST: u16 = 10_240;
/// End of the search range: the default start of Linux's ephemeral ports. An outgoing connection could take such a port
/// while its server is down.
const USUAL_EPHEMERAL: u16 = 32_768;

/// A bound UDP port reserves the TCP port of the same number against other ensembles, also while its server is not listening.
#[derive(Debug, Default)]
pub(super) struct Reservations(Vec<UdpSocket>);

/// Returns `count` consecutive ports starting at `base`, if all are free.
pub(super) fn from_base(base: u16, count: usize) -> Result<Vec<u16>> {
    let last = usize::from(base) + count - 1;
    let last = u16::try_from(last).map_err(|_| DevError::PortOverflow { base })?;
    for port in base..=last {
        try_listen(port).map_err(|source| DevError::PortTaken { port, source })?;
    }
    Ok((base..=last).collect())
}

/// Reserves `count` free ports that are not in `taken`. The search starts at a random port.
pub(super) fn any(count: usize, taken: &[u16], reservations: &mut Reservations) -> Result<Vec<u16>> {
    let end =
        ephemeral().filter(|&end| usize::from(end) > usize::from(FIRST) + 1_000).unwrap_or(USUAL_EPHEMERAL);
    let range = end - FIRST;
    let start = (RandomState::new().build_hasher().finish() % u64::from(range)) as u16;
    let around = (0..range).map(|step| FIRST + (start + step) % range);
    let free: Vec<u16> =
        around.filter(|&port| !taken.contains(&port) && reserve(port, reservations)).take(count).collect();
    if free.len() < count {
        return Err(DevError::NoPorts { wanted: count, first: FIRST, last: end - 1 });
    }
    Ok(free)
}

/// Returns the start of Linux's ephemeral port range.
fn ephemeral() -> Option<u16> {
    let text = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").ok()?;
    text.split_ascii_whitespace().next()?.parse().ok()
}

/// Returns whether the port was free. The reservation comes first, because a probe could make another ensemble's server fail to bind.
fn reserve(port: u16, reservations: &mut Reservations) -> bool {
    let reservation = UdpSocket::bind((Ipv4Addr::LOCALHOST, port));
    let is_reserved = reservation.as_ref().is_err_and(|error| error.kind() == ErrorKind::AddrInUse);
    let is_free = !is_reserved && try_listen(port).is_ok();
    if is_free {
        reservations.0.extend(reservation);
    }
    is_free
}

fn try_listen(port: u16) -> std::io::Result<()> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_free_and_different() {
        let mut ports = any(30, &[], &mut Reservations::default()).unwrap();
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), 30);
        assert!(ports.iter().all(|&port| port >= FIRST));
    }

    #[test]
    fn a_reserved_port_is_not_free() {
        let reservation = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        assert!(!reserve(reservation.local_addr().unwrap().port(), &mut Reservations::default()));
    }

    #[test]
    fn a_chosen_port_is_reserved_before_its_server_listens() {
        let (mut ours, mut theirs) = (Reservations::default(), Reservations::default());
        assert!(!any(10, &[], &mut ours).unwrap().into_iter().any(|port| reserve(port, &mut theirs)));
    }

    #[test]
    fn taken_ports_are_not_chosen() {
        let even: Vec<u16> = (FIRST..u16::MAX).step_by(2).collect();
        assert!(any(10, &even, &mut Reservations::default()).unwrap().iter().all(|port| port % 2 == 1));
    }

    #[test]
    fn a_port_in_use_is_named() {
        let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = taken.local_addr().unwrap().port();
        let error = from_base(port, 1).unwrap_err().to_string();
        assert!(error.starts_with(&format!("cannot listen on 127.0.0.1:{port}: ")), "{error}");
        assert!(matches!(from_base(65_535, 2), Err(DevError::PortOverflow { .. })));
    }
}
