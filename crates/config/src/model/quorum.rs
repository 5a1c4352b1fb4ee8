//! Settings for authentication and TLS between servers.

use std::path::PathBuf;

use ostler_tls::TlsSettings;
use ostler_types::ServerId;
use ostler_values::jvm_flags::JvmFlags;

/// Security settings for connections between servers.
#[derive(Clone, Debug, PartialEq)]
pub struct QuorumSecurity {
    /// `quorum.secretFile`: file with the shared secret that authenticates servers. If unset, the servers agree on a
    /// secret automatically.
    pub secret_file: Option<PathBuf>,
    /// `quorum.auth.*`: user names and passwords that authenticate servers if there is no `secret_file`.
    pub logins: Option<QuorumLogins>,
    /// The same while `quorum.auth.serverRequireSasl` is off. They link this server with those on which it is still on.
    pub optional_logins: Option<QuorumLogins>,
    /// `sslQuorum`: connect to peers with TLS, and refuse plaintext unless `is_unified`. Implies a key store.
    pub has_tls: bool,
    /// `portUnification`: accept both TLS and plaintext from peers, regardless of `has_tls`.
    pub is_unified: bool,
    /// The `ssl.quorum.*` stores and protocols, if a key store is configured.
    pub tls: Option<TlsSettings>,
    /// Hostname verification of peer certificates.
    pub names: NameChecks,
    /// `quorum.acceptFromAnyAddress`: voters that cannot be dialed, and connect from other addresses than those of their lines.
    pub from_any_address: Vec<ServerId>,
}

/// Location of the servers' user names and passwords.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumLogins {
    /// `ostler.jaasFile`.
    pub jaas_file: PathBuf,
    /// The properties to which that file may refer.
    pub jvm_flags: JvmFlags,
    /// JAAS section with this server's credentials.
    pub learner: String,
    /// JAAS section with the credentials of all servers that may connect.
    pub server: String,
}

/// Hostname verification of peer certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NameChecks {
    /// Whether outbound connections are verified.
    pub connecting: bool,
    /// Whether inbound connections are verified.
    pub accepting: bool,
    /// `ssl.quorum.allowReverseDnsLookup`: whether DNS may be used to match a name to an address.
    pub looks_up: bool,
}

impl QuorumSecurity {
    /// Returns the stores, unless only HTTPS uses them.
    pub fn tls_in_use(&self) -> Option<&TlsSettings> {
        self.tls.as_ref().filter(|_| self.has_tls || self.is_unified)
    }
}
