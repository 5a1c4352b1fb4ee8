//! Settings of the admin HTTP server.

use std::time::Duration;

use ostler_platform::address::ListenAddress;
use ostler_tls::TlsSettings;

/// Settings of the admin HTTP server.
#[derive(Clone, Debug, PartialEq)]
pub struct AdminConfig {
    /// `admin.serverAddress` and `admin.serverPort`.
    pub listen: ListenAddress,
    /// Whether to fall back to any free port if the port is in use. Set when there is no configuration file to choose a
    /// port in.
    pub or_any_port: bool,
    /// `admin.idleTimeout`: timeout for idle connections. At least 1 ms.
    pub idle_timeout: Duration,
    /// HTTPS settings, if enabled.
    pub tls: Option<AdminTls>,
    /// `admin.commandURL`: begins with `/` and has no trailing `/`, unless it is the root.
    pub command_url: String,
    /// `admin.snapshot.enabled`.
    pub snapshots_enabled: bool,
    /// `admin.rateLimiterIntervalInMS`: minimum interval between snapshots.
    pub snapshot_interval: Duration,
    /// `ostler.http.anonymousZnodes`
    pub anonymous_znodes: bool,
}

impl AdminConfig {
    /// Whether the server listens on a loopback address.
    pub fn is_local(&self) -> bool {
        self.listen.host.as_deref().is_some_and(is_loopback)
    }
}

/// HTTPS on the port of the admin server.
#[derive(Clone, Debug, PartialEq)]
pub struct AdminTls {
    /// `ssl.quorum.*`, and `admin.needClientAuth`.
    pub settings: TlsSettings,
    /// `admin.forceHttps`: plain HTTP is refused. Otherwise the port accepts both (`admin.portUnification`).
    pub is_forced: bool,
}

pub(crate) fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host.parse().is_ok_and(|address: std::net::IpAddr| address.is_loopback())
}
