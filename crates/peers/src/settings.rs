//! Settings of the peer transport.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use crate::hello::{PROTOCOL, Versions};
use crate::tls::PeerTls;
use crate::trust::Secrets;

/// Settings of the peer transport.
#[derive(Clone, Debug)]
pub struct PeerSettings {
    /// The protocol versions to offer. Default: [`PROTOCOL`]. Other values are for upgrade tests: a later version
    /// behaves like the newest one of this release, and no link has an earlier one.
    pub versions: Versions,
    /// Size of the send queue per link and class; frames beyond it are not sent. The receive buffer is twice as large.
    /// Default: 64 MiB.
    pub queue_bytes: usize,
    /// Timeout for connecting. Default: 1 s.
    pub connect_timeout: Duration,
    /// Combined rate limit for outgoing snapshots. Default: 100 MiB/s.
    pub snapshot_bytes_per_second: Option<NonZeroU64>,
    /// The secrets that authenticate servers. Default: none, so every server is trusted.
    pub secrets: Secrets,
    /// TLS configuration for connections between servers. Default: none.
    pub tls: Option<Arc<PeerTls>>,
}

impl Default for PeerSettings {
    fn default() -> PeerSettings {
        PeerSettings {
            versions: PROTOCOL,
            queue_bytes: 64 << 20,
            connect_timeout: Duration::from_secs(1),
            snapshot_bytes_per_second: NonZeroU64::new(100 << 20),
            secrets: Secrets::default(),
            tls: None,
        }
    }
}
