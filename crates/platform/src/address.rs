//! The address that a port listens on, and the canonical form of socket addresses.

use std::fmt;
use std::net::SocketAddr;

use ostler_types::member::host_port;

/// A dual-stack socket shows IPv4 addresses as IPv6 ones.
pub fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// A host and a port, as the configuration gives them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenAddress {
    /// Host name or address literal (IPv6 without brackets); `None` is every interface.
    pub host: Option<String>,
    /// TCP port; 0 lets the system choose one.
    pub port: u16,
}

impl ListenAddress {
    /// Reads `port`, `host:port` or `[v6]:port`; `*:port` is every interface.
    pub fn parse(text: &str) -> Option<ListenAddress> {
        let (host, port) = match text.rsplit_once(':') {
            None => (None, text),
            Some((host, port)) => {
                let bare = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
                if host.is_empty() || bare == Some("") || (bare.is_none() && host.contains([':', '[', ']'])) {
                    return None;
                }
                (Some(bare.unwrap_or(host)), port)
            }
        };
        if !port.bytes().all(|b| b.is_ascii_digit()) {
            return None;
        }
        let host = host.filter(|&host| host != "*").map(str::to_owned);
        Some(ListenAddress { host, port: port.parse().ok()? })
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&host_port(self.host.as_deref().unwrap_or("*"), self.port))
    }
}
