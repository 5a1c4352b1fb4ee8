//! The key and trust stores of a running server (docs/reference/security.md, "Reloading").

mod hosts;
mod keys;
mod presented;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use ostler_tls::{Loaded, Stores, TlsError, TlsSettings};
use parking_lot::Mutex;

pub use self::hosts::fits_hosts;
pub use self::keys::{KeySet, Keys};
pub use self::presented::{Assessment, PeerCertificate};

/// Interval between checks of the files.
pub const RELOAD_INTERVAL: Duration = Duration::from_secs(3);

/// The peers to which a certificate is presented.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Audience {
    Servers,
    Clients,
    Https,
}

/// All stores of a server.
#[derive(Debug, Default)]
pub struct Certificates {
    all: Mutex<BTreeMap<Audience, Arc<Keys>>>,
    /// The hosts in the server's own line.
    hosts: Vec<String>,
    is_started: AtomicBool,
}

impl Certificates {
    pub fn for_hosts(hosts: Vec<String>) -> Certificates {
        Certificates { hosts, ..Certificates::default() }
    }

    pub fn load(&self, audience: Audience, settings: &TlsSettings) -> Result<Arc<Keys>, TlsError> {
        let keys = Arc::new(Keys::load(audience, settings)?);
        self.all.lock().insert(audience, keys.clone());
        Ok(keys)
    }

    pub fn get(&self, audience: Audience) -> Option<Arc<Keys>> {
        self.all.lock().get(&audience).cloned()
    }

    pub fn all(&self) -> Vec<Arc<Keys>> {
        self.all.lock().values().cloned().collect()
    }

    /// Ends the effect of [`reload_during_start`](Self::reload_during_start).
    pub fn mark_started(&self) {
        self.is_started.store(true, Ordering::Relaxed);
    }

    /// Like [`reload`](Self::reload), while the server cannot ask the other members yet.
    pub fn reload_during_start(&self) {
        if !self.is_started.load(Ordering::Relaxed) {
            self.reload(|audience, new, old| audience.regression(new, old, &self.hosts));
        }
    }

    /// Uses changed files, unless `refusal` objects to the new stores, given those in use. Returns the causes for which files are
    /// not in use.
    pub fn reload(&self, refusal: impl Fn(Audience, &Stores, &Stores) -> Option<String>) -> Vec<String> {
        let (mut causes, mut refused): (Vec<String>, Vec<(Arc<KeySet>, String)>) = Default::default();
        for keys in self.all() {
            let cause = keys.reload(|new, old| {
                // A store that serves several ports is replaced on all of them, or on none.
                let is_same = |set: &KeySet| {
                    set.stores.chain() == new.chain() && new.chain() != old.chain()
                        || set.stores.trusted() == new.trusted() && new.trusted() != old.trusted()
                };
                let earlier = refused.iter().find(|(set, _)| is_same(set)).map(|(_, cause)| cause.clone());
                earlier.or_else(|| refusal(keys.audience, new, old))
            });
            refused.extend(keys.pending().zip(cause.clone()));
            causes.extend(cause.filter(|cause| !causes.contains(cause)));
        }
        causes
    }

    /// Returns the seconds until one of the server's certificates or of their authorities expires, negative if one has.
    pub fn seconds_left(&self, now: SystemTime) -> Option<i64> {
        let ends =
            self.all().iter().filter_map(|keys| keys.current().path.iter().map(|it| it.ends).min()).min()?;
        let seconds = |duration: Duration| i64::try_from(duration.as_secs()).unwrap_or(i64::MAX);
        Some(ends.duration_since(now).map_or_else(|over| -seconds(over.duration()).max(1), seconds))
    }
}

impl Audience {
    /// Describes a [regression](Stores::regression) for these peers.
    pub fn regression(self, new: &Stores, old: &Stores, hosts: &[String]) -> Option<String> {
        if let Some(cause) = new.refusal_of_all().filter(|_| old.refusal_of_all().is_none()) {
            return Some(cause);
        }
        if self != Audience::Servers && new.has_unrelated_trust(old) {
            let remedy = "add the new authority first, and remove the old one afterwards";
            return Some(format!(
                "{} has none of the authorities of its {self}; {remedy}",
                new.trust_store()
            ));
        }
        let cause = new.regression(old, hosts, self == Audience::Servers)?;
        Some(format!(
            "{self} may refuse the certificate in {}: {cause}",
            new.settings().key_store.as_ref()?.path.display()
        ))
    }
}

impl fmt::Display for Audience {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Audience::Servers => "other servers",
            Audience::Clients => "clients",
            Audience::Https => "HTTPS clients",
        })
    }
}

/// Logs the certificate and the warnings of a loaded TLS configuration.
pub fn log_loaded<C>(loaded: &Loaded<C>, what: &str) {
    if let Some(certificate) = &loaded.certificate {
        tracing::info!(certificate = certificate.subject, "{what}");
    }
    for warning in &loaded.warnings {
        tracing::warn!("{warning}");
    }
}

/// The first byte of every TLS connection. A plaintext connection starts with a small length or a four-letter word
/// instead.
pub const FIRST_BYTE: u8 = 0x16;
