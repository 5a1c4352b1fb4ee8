//! The place of a request in the hierarchy of shares.

use std::net::IpAddr;

/// Capacity is divided among groups by weight, then equally among the members of a group, then equally among a member's
/// sessions. Servers exchange classes, so the hashes are part of the peer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Class {
    /// Hash of a tenant's name, or of a client address outside any tenant.
    pub group: u64,
    /// Hash of a client address within a tenant, or of a top-level znode within an address.
    pub member: u64,
    /// The group's weight, at least 1.
    pub weight: u32,
}

impl Class {
    pub fn of_tenant(name: &str, weight: u32, address: IpAddr) -> Class {
        Class { group: hash(name.as_bytes()), member: hash_address(address), weight }
    }

    pub fn of_address(address: IpAddr, namespace: &[u8]) -> Class {
        Class { group: hash_address(address), member: hash(namespace), weight: 1 }
    }
}

pub(crate) fn hash(bytes: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(bytes)
}

fn hash_address(address: IpAddr) -> u64 {
    match address {
        IpAddr::V4(address) => hash(&address.to_ipv6_mapped().octets()),
        IpAddr::V6(address) => hash(&address.octets()),
    }
}
