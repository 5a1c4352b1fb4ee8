//! The settings of a proxy.

use ostler_platform::address::ListenAddress;
use ostler_tls::TlsSettings;

use crate::machine::{Name, RelayOptions};

#[derive(Clone, Debug)]
pub struct Settings {
    pub listen: ListenAddress,
    pub servers: Vec<Name>,
    /// Whether other members of the servers' ensemble are used too.
    pub follows_members: bool,
    /// The availability zone whose servers are preferred.
    pub zone: Option<String>,
    /// Whether sessions move from servers that are degraded, remote or in another zone, or have more than their share.
    pub rebalances: bool,
    /// TLS towards the servers.
    pub tls: Option<TlsSettings>,
    /// The address for `/livez`, `/readyz` and `/metrics`.
    pub http: Option<ListenAddress>,
    /// Limit for the resident memory, in bytes.
    pub max_memory: usize,
    /// The programs whose sessions are closed when their process exits.
    pub close_on_exit: Vec<String>,
    pub relay: RelayOptions,
}
