//! Scheme `ip`: an address, or in ACLs a network as `address/bits`.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ostler_types::{AuthId, java};

/// The identity every connection from `address` starts with, as `whoAmI` shows it. An IPv4 address inside IPv6 is that IPv4
/// address.
pub fn ip_auth_id(address: IpAddr) -> AuthId {
    let id = match address.to_canonical() {
        IpAddr::V4(v4) => v4.to_string(),
        IpAddr::V6(v6) => java::ipv6(v6),
    };
    AuthId::new("ip", id)
}

/// An IP network: its first address and a prefix length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Network(IpAddr, u32);

impl Network {
    /// Reads `address/bits`, or one address.
    pub fn parse(id: &str) -> Option<Network> {
        let (text, bits) = match id.split_once('/') {
            Some((text, bits)) => (text, Some(bits.parse::<u32>().ok()?)),
            None => (id, None),
        };
        let address = address(text)?;
        Network::around(address, bits.unwrap_or(if address.is_ipv4() { 32 } else { 128 }))
    }

    /// Whether the network contains `address`. An IPv6 network never contains an IPv4 address.
    pub fn has(self, address: IpAddr) -> bool {
        Network::around(address, self.bits()) == Some(self)
    }

    /// The network of the first `bits` bits of `address`, if it has that many.
    pub(crate) fn around(address: IpAddr, bits: u32) -> Option<Network> {
        let mask = |width: u32| Some(u128::MAX.checked_shl(width.checked_sub(bits)?).unwrap_or(0));
        let first = match address.to_canonical() {
            IpAddr::V4(v4) => Ipv4Addr::from_bits(v4.to_bits() & mask(32)? as u32).into(),
            IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() & mask(128)?).into(),
        };
        Some(Network(first, bits))
    }

    pub(crate) fn bits(self) -> u32 {
        self.1
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.0, self.1)
    }
}

pub(super) fn accepts(id: &str) -> bool {
    Network::parse(id).is_some()
}

/// Whether `identity` lies in the network `id`.
pub(super) fn matches(identity: &str, id: &str) -> bool {
    address(identity).zip(Network::parse(id)).is_some_and(|(own, network)| network.has(own))
}

/// IPv4 with decimal parts, leading zeros allowed as in ZooKeeper, or IPv6.
pub(super) fn address(text: &str) -> Option<IpAddr> {
    if text.contains(':') {
        return text.parse::<Ipv6Addr>().ok().map(|address| IpAddr::from(address).to_canonical());
    }
    let mut octets = [0; 4];
    let mut parts = text.split('.');
    for octet in &mut octets {
        *octet = parts.next()?.parse::<u8>().ok()?;
    }
    parts.next().is_none().then_some(IpAddr::V4(Ipv4Addr::from(octets)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_match_by_prefix_within_one_family() {
        for (identity, id, expected) in [
            ("10.1.2.3", "10.1.2.3", true),
            ("10.1.2.3", "010.001.2.3", true),
            ("10.1.2.3", "10.0.0.0/8", true),
            ("10.1.2.3", "10.1.2.2/31", true),
            ("10.1.2.4", "10.1.2.2/31", false),
            ("11.1.2.3", "0.0.0.0/0", true),
            ("::1", "0.0.0.0/0", false),
            ("127.0.0.1", "::/0", false),
            ("2001:db8::5", "2001:db8::/32", true),
            ("2001:db9::5", "2001:db8::/32", false),
            ("2001:db9::5", "::/0", true),
            ("fe80::1", "fe80:0:0:0:0:0:0:1/128", true),
        ] {
            assert_eq!(matches(identity, id), expected, "{identity} in {id}");
        }
    }

    #[test]
    fn malformed_networks_are_rejected() {
        for id in [
            "",
            "10.1.2",
            "10.1.2.3.4",
            "10.1.2.256",
            "10.1.2.3/33",
            "10.1.2.3/-1",
            "10.1.2.3/",
            "::/129",
            "a.b.c.d",
            "host",
            "1.2.3.4/8/8",
        ] {
            assert!(!accepts(id), "{id:?}");
        }
    }

    #[test]
    fn mapped_addresses_are_ipv4() {
        let id = ip_auth_id("::ffff:10.1.2.3".parse().unwrap());
        assert_eq!(id, AuthId::new("ip", "10.1.2.3"));
        let id = ip_auth_id("2001:db8::5".parse().unwrap());
        assert_eq!(id, AuthId::new("ip", "2001:db8:0:0:0:0:0:5"));
        assert!(matches(&id.id, "2001:db8::/32"));
    }
}
