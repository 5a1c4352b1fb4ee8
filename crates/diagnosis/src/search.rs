//! Finds sessions by their client's address or by one of their ephemeral znodes.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::record::{End, Listed};

/// A client's IP address, its address and port, or its network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAddress {
    Socket(SocketAddr),
    /// An address and the length of the prefix.
    Network(IpAddr, u32),
}

/// Returns the bits of an address, left-aligned, and their number.
fn bits(address: IpAddr) -> (u128, u32) {
    match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()) << 96, 32),
        IpAddr::V6(address) => (address.to_bits(), 128),
    }
}

impl ClientAddress {
    /// Whether the last connection of the session came from this address.
    pub fn matches(self, listed: &Listed) -> bool {
        let Some(peer) = peer(listed) else { return false };
        match self {
            ClientAddress::Socket(address) => address == peer,
            ClientAddress::Network(network, prefix) => {
                let differing = bits(network).0 ^ bits(peer.ip()).0;
                network.is_ipv4() == peer.is_ipv4() && differing.leading_zeros() >= prefix
            }
        }
    }
}

impl FromStr for ClientAddress {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<ClientAddress, &'static str> {
        // Java prints addresses with a leading slash.
        let text = text.strip_prefix('/').unwrap_or(text);
        if let Ok(address) = text.parse() {
            return Ok(ClientAddress::Socket(canonical(address)));
        }
        let network = || {
            let (address, prefix) = text.split_once('/').map_or((text, None), |(ip, bits)| (ip, Some(bits)));
            let address = address.trim_matches(['[', ']']).parse::<IpAddr>().ok()?.to_canonical();
            let width = bits(address).1;
            let prefix = prefix.map_or(Ok(width), str::parse).ok().filter(|&prefix| prefix <= width)?;
            Some(ClientAddress::Network(address, prefix))
        };
        network().ok_or(
            "expected an IP address such as 10.1.7.4 or 10.1.7.4:51234, or a network such as 10.1.7.0/24",
        )
    }
}

impl fmt::Display for ClientAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            ClientAddress::Socket(address) => address.fmt(f),
            ClientAddress::Network(address, prefix) if prefix == bits(address).1 => address.fmt(f),
            ClientAddress::Network(address, prefix) => write!(f, "{address}/{prefix}"),
        }
    }
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Returns the address of the session's last connection.
pub(crate) fn peer(listed: &Listed) -> Option<SocketAddr> {
    listed.peer.as_ref()?.parse().ok().map(canonical)
}

/// The reason why a search by path has found a session.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub struct PathMatch {
    /// An ephemeral znode of the session, or its parent if the record lacks the name.
    pub matched_path: String,
    /// The session had more ephemerals next to this path than its record names, so it may have owned the path.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_possible_match: bool,
}

impl PathMatch {
    /// Returns the first of `paths` that is `top` or below it.
    pub fn among<'p>(paths: impl IntoIterator<Item = &'p String>, top: &str) -> Option<PathMatch> {
        let is_below = |path: &&String| {
            top == "/" || path.strip_prefix(top).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        let matched_path = paths.into_iter().find(is_below)?.clone();
        Some(PathMatch { matched_path, is_possible_match: false })
    }

    /// Checks whether the end of a session deleted the znode `top` or one below it.
    pub fn deleted_by(end: &End, top: &str) -> Option<PathMatch> {
        let parents = end.parents.iter().map(|parent| &parent.path);
        PathMatch::among(end.ephemeral_paths.iter().chain(parents), top).or_else(|| {
            let siblings = end.parents.iter().find(|known| known.path == parent(top))?;
            let named = end.ephemeral_paths.iter().filter(|path| parent(path) == siblings.path).count();
            // The recorded paths are the first in sorted order.
            let is_later = end.ephemeral_paths.last().is_none_or(|last| **last < *top);
            (siblings.deleted as usize > named && is_later)
                .then(|| PathMatch { matched_path: top.to_owned(), is_possible_match: true })
        })
    }
}

fn parent(path: &str) -> &str {
    path.rfind('/').map_or("", |slash| &path[..slash.max(1)])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn addresses_match_by_host_port_or_network() {
        for (wanted, peer, expected) in [
            ("10.1.7.4", "10.1.7.4:5", true),
            ("10.1.7.4", "10.1.7.40:5", false),
            ("/10.1.7.4:5", "10.1.7.4:5", true),
            ("10.1.7.4:5", "10.1.7.4:50", false),
            ("10.1.6.0/23", "10.1.7.4:5", true),
            ("10.1.6.0/24", "10.1.7.4:5", false),
            ("::ffff:10.1.7.4", "10.1.7.4:5", true),
            ("0.0.0.0/0", "[::1]:5", false),
            ("/[0:0:0:0:0:0:0:1]:5", "[::1]:5", true),
            ("2001:db8::/32", "[2001:db8::7]:5", true),
        ] {
            let listed =
                json!({ "session": "0x1", "state": "live", "owner": 1, "timeout_ms": 1, "peer": peer });
            let address: ClientAddress = wanted.parse().unwrap();
            assert_eq!(
                address.matches(&serde_json::from_value(listed).unwrap()),
                expected,
                "{wanted} {peer}"
            );
            assert_eq!(address.to_string().parse(), Ok(address));
        }
        for wrong in ["", "app1", "10.1.7", "10.1.7.0/33", "10.1.7.4:x", "/brokers"] {
            assert!(wrong.parse::<ClientAddress>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_deleted_path_is_found_by_name_by_ancestor_or_as_a_possibility() {
        let end: End = serde_json::from_value(json!({
            "cause": "expired", "at_ms": 1, "ephemerals": 5, "ephemeral_paths": ["/a/b/1", "/c/1"],
            "parents": [
                { "path": "/a/b", "deleted": 1, "children": 9 }, { "path": "/c", "deleted": 2, "children": 9 },
                { "path": "/d/e", "deleted": 2, "children": 9 },
            ],
        }))
        .unwrap();
        for (top, expected) in [
            ("/a/b/1", Some(("/a/b/1", false))),
            ("/a", Some(("/a/b/1", false))),
            ("/", Some(("/a/b/1", false))),
            ("/d", Some(("/d/e", false))),
            ("/c/2", Some(("/c/2", true))),
            ("/a/b/10", None),
            ("/c/0", None),
        ] {
            let found = PathMatch::deleted_by(&end, top);
            assert_eq!(found.as_ref().map(|it| (&*it.matched_path, it.is_possible_match)), expected, "{top}");
        }
    }
}
