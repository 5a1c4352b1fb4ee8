//! Loopback ports for servers that a test starts, stops and restarts.
//!
//! A kernel-assigned port can be taken as soon as its listener closes, by an outgoing connection or by another test.
//! These ports are below the ephemeral range and are reserved across all tests on the machine.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::{Deref, Range};

/// Above the ports of well-known services, and below the range that Linux uses for outgoing connections.
const RANGE: Range<u16> = 10_240..32_000;

/// Free TCP ports of 127.0.0.1, reserved against other [`Ports`] until this value is dropped.
#[derive(Debug)]
pub struct Ports {
    ports: Vec<u16>,
    /// Holding a UDP port reserves the TCP port of the same number. The tests use no UDP otherwise, and the kernel
    /// releases the reservation if a test is killed.
    _reservations: Vec<UdpSocket>,
}

impl Ports {
    /// Reserves `count` ports, starting the search at a random port.
    ///
    /// # Errors
    ///
    /// `AddrNotAvailable` if fewer than `count` ports are free.
    pub fn reserve(count: usize) -> io::Result<Ports> {
        Ports::reserve_in(RANGE, count)
    }

    fn reserve_in(range: Range<u16>, count: usize) -> io::Result<Ports> {
        let width = range.end - range.start;
        let first = (RandomState::new().build_hasher().finish() % u64::from(width)) as u16;
        let (ports, reservations): (Vec<_>, Vec<_>) = (0..width)
            .map(|step| range.start + (first + step) % width)
            .filter_map(|port| {
                let reservation = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
                TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
                Some((port, reservation))
            })
            .take(count)
            .unzip();
        if ports.len() < count {
            let message = format!("{} of {count} ports of 127.0.0.1 in {range:?} are free", ports.len());
            return Err(io::Error::new(io::ErrorKind::AddrNotAvailable, message));
        }
        Ok(Ports { ports, _reservations: reservations })
    }
}

impl Deref for Ports {
    type Target = [u16];

    fn deref(&self) -> &[u16] {
        &self.ports
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn reserved_ports_are_distinct_and_bindable() {
        let some: Vec<Ports> = (0..50).map(|_| Ports::reserve(20).unwrap()).collect();
        let distinct: BTreeSet<u16> = some.iter().flat_map(|ports| ports.iter().copied()).collect();
        assert_eq!(distinct.len(), 1_000);
        for &port in &distinct {
            TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        }
    }

    #[test]
    fn more_than_there_are_is_an_error_that_says_how_many_there_are() {
        // A search of the whole range would take every port from the tests that run beside this one.
        let taken = Ports::reserve(1).unwrap();
        let range = taken[0]..taken[0] + 1;
        let error = Ports::reserve_in(range.clone(), 2).unwrap_err();
        assert_eq!(error.to_string(), format!("0 of 2 ports of 127.0.0.1 in {range:?} are free"));
    }
}
