//! The place of a request in the hierarchy of shares.

use std::net::IpAddr;

use ostler_types::Slot;

use crate::{Ticket, cost};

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

/// The kinds of commands that change sessions. Each kind is one group, so that a storm from many addresses gets no more than a flood
/// from one. The numbers are part of the peer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionWork {
    Open = 1,
    Resume = 2,
    Close = 3,
    Expire = 4,
}

impl SessionWork {
    pub(crate) const ALL: [SessionWork; 4] = [Self::Open, Self::Resume, Self::Close, Self::Expire];
    /// The weight of the work that has a deadline: a late resume loses its session, and a late expiry keeps a lock.
    const DEADLINE_WEIGHT: u32 = 8;

    /// Returns the stream in which one server's commands of this kind keep their order.
    pub const fn stream(self, server: Slot) -> u64 {
        (self as u64) << 8 | server.0 as u64
    }

    /// Returns the ticket of a command in `stream` that deletes this many ephemeral znodes.
    pub fn ticket(self, stream: u64, ephemerals: usize) -> Ticket {
        let weight =
            if matches!(self, SessionWork::Resume | SessionWork::Expire) { Self::DEADLINE_WEIGHT } else { 1 };
        let cost = cost::of_session(ephemerals as u64).try_into().unwrap_or(u32::MAX);
        Ticket::new(stream, Class { group: self.group(), member: 0, weight }, cost)
    }

    /// The position in [`ALL`](Self::ALL).
    pub(crate) fn index(self) -> usize {
        self as usize - 1
    }

    pub(crate) fn group(self) -> u64 {
        (self as u64).wrapping_neg()
    }

    pub fn of(class: Class) -> Option<SessionWork> {
        Self::ALL.into_iter().find(|work| work.group() == class.group)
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
