//! The identity of a client by its certificate, and the log lines about refused clients.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ostler_config::ClientTls;
use ostler_engine::{Audit as _, AuditEntry, Millis};
use ostler_platform::log_rate_limit::{self, Line};
use ostler_tls::{Side, explain, explain_closed, is_for_client, rustls, x509_id};
use ostler_types::AuthId;

use super::TlsStats;
use crate::audit::AuditLog;
use crate::tls_stream::Encryption;

/// Judges clients, on any thread.
pub(super) struct Judge {
    checks_names: bool,
    super_user: Option<String>,
    /// For messages.
    trust_store: String,
    stats: Arc<TlsStats>,
    audit: Option<Arc<AuditLog>>,
}

/// Why a handshake comes to nothing.
pub(super) enum Refusal {
    /// The client has gone before its turn came. Whatever looks whether a port is open does that.
    Left,
    /// The client has gone later.
    Gone,
    /// It has said nothing for so many milliseconds.
    Silent(Millis),
    /// The name of its host could not be looked up in time.
    Unnamed,
    /// Its certificate is for somebody else.
    Name(String),
    Tls(rustls::Error),
}

impl Judge {
    pub(super) fn new(
        config: &ClientTls,
        trust_store: &str,
        stats: Arc<TlsStats>,
        audit: Option<Arc<AuditLog>>,
    ) -> Judge {
        Judge {
            checks_names: config.checks_client_names,
            super_user: config.super_user.clone(),
            trust_store: trust_store.to_owned(),
            stats,
            audit,
        }
    }

    /// What the client's certificate proves. `host` is the name that belongs to its address, if that has been looked up.
    pub(super) fn identities(
        &self,
        encryption: Option<&Encryption>,
        peer: IpAddr,
        host: Option<&str>,
    ) -> Result<Vec<AuthId>, Refusal> {
        let certificates = encryption.and_then(|encryption| encryption.facts().peer_certificates());
        let Some([certificate, ..]) = certificates else { return Ok(Vec::new()) };
        let Some(name) = x509_id(certificate) else { return Ok(Vec::new()) };
        if self.checks_names && !is_for_client(certificate, peer, host) {
            return Err(Refusal::Name(name));
        }
        Ok(identities_of(name, self.super_user.as_deref()))
    }

    /// Counts a client that is refused, and tells the logs.
    pub(super) fn refuse(&self, refusal: &Refusal, peer: SocketAddr) {
        let Some(line) = refusal.line() else { return };
        let cause = refusal.cause(&self.trust_store);
        self.stats.failed.fetch_add(1, Ordering::Relaxed);
        if refusal.is_of_certificate() {
            self.stats.refused.fetch_add(1, Ordering::Relaxed);
            if let Some(audit) = &self.audit {
                audit.record(AuditEntry::of_stranger(peer.ip(), &cause));
            }
        }
        if let Some(text) = log_rate_limit::due(Line::warning(line)) {
            tracing::warn!(%peer, "{text}: {cause}");
        }
    }
}

/// What a certificate with this name proves.
pub fn identities_of(name: String, super_user: Option<&str>) -> Vec<AuthId> {
    let is_super = super_user == Some(&*name);
    let super_user = is_super.then(|| AuthId::new("super", name.clone()));
    super_user.into_iter().chain([AuthId::new("x509", name)]).collect()
}

impl Refusal {
    fn is_of_certificate(&self) -> bool {
        let Refusal::Tls(error) = self else { return matches!(self, Refusal::Name(_)) };
        matches!(error, rustls::Error::NoCertificatesPresented | rustls::Error::InvalidCertificate(_))
    }

    /// The lines of each kind are counted apart, so that a crowd of one kind does not hide another.
    fn line(&self) -> Option<&'static str> {
        Some(match self {
            Refusal::Left => return None,
            Refusal::Gone | Refusal::Tls(rustls::Error::AlertReceived(_)) => {
                "a client ended its TLS handshake"
            }
            Refusal::Silent(_) | Refusal::Unnamed => "a TLS handshake took too long",
            Refusal::Tls(rustls::Error::InvalidMessage(_)) => "what a client sends is no TLS",
            _ if self.is_of_certificate() => "a client's certificate is refused",
            _ => "a TLS handshake failed",
        })
    }

    fn cause(&self, trust_store: &str) -> String {
        match self {
            Refusal::Left | Refusal::Gone => explain_closed(Side::Server).to_owned(),
            Refusal::Silent(ms) => format!("the client has said nothing for {ms} ms"),
            Refusal::Unnamed => "the name server does not tell the names of clients in time; look at it, or issue certificates for their \
                                 addresses"
                .to_owned(),
            Refusal::Name(name) => format!(
                "{name} is not for the address that it comes from; issue it for that, or remove \
                 ssl.clientHostnameVerification"
            ),
            Refusal::Tls(error) => explain(error, Side::Server, trust_store),
        }
    }
}
