//! Whether the ensemble verifies its peers' host names by default. Only one that was bootstrapped empty, by release 0.5.0 or later,
//! does (`docs/internals/decisions/0014-peer-hostname-verification.md`). Its members tell the servers that join.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ostler_config::NameCheck;

use crate::hello::Myself;
use crate::tls::PeerTls;

/// An empty file, next to the generated secret.
const FILE: &str = "verifies-peer-names";
/// The last item of the members in a Hello.
const ITEM: &str = ",verifies-names";

#[derive(Debug, Default)]
pub struct NameDefault {
    file: Option<PathBuf>,
    is_on: AtomicBool,
    is_stored: AtomicBool,
    has_warned: AtomicBool,
}

impl NameDefault {
    pub fn load(directory: &Path) -> NameDefault {
        let file = directory.join(FILE);
        let is_on = file.exists();
        NameDefault {
            file: Some(file),
            is_on: is_on.into(),
            is_stored: is_on.into(),
            ..NameDefault::default()
        }
    }

    /// Makes verification the default for good. The directory must exist. Blocks on the disk.
    pub fn enable(&self) {
        self.is_on.store(true, Ordering::Relaxed);
        let Some(file) = self.file.as_ref().filter(|_| !self.is_stored.swap(true, Ordering::Relaxed)) else {
            return;
        };
        let stored = std::fs::write(file, "")
            .and_then(|()| file.parent().map_or(Ok(()), ostler_storage::sync_directory));
        if let Err(error) = stored {
            tracing::warn!(file = %file.display(), %error, "cannot store the ensemble's default for host name verification");
        }
    }

    fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Returns the policy for a configured one.
    pub fn apply(&self, check: NameCheck) -> NameCheck {
        if check == NameCheck::Told && self.is_on() { NameCheck::Required } else { check }
    }

    pub(crate) fn announce(&self, myself: &mut Myself) {
        if self.is_on() && myself.cluster_id.is_some() {
            myself.members += ITEM;
        }
    }

    /// Adopts the default of a trusted server that has completed a handshake.
    pub(crate) fn learn(self: &Arc<Self>, peer: &Myself, is_member: bool, tls: Option<&PeerTls>) {
        if peer.members.ends_with(ITEM) {
            self.is_on.store(true, Ordering::Relaxed);
        }
        if peer.cluster_id.is_none() || !is_member || self.is_stored.load(Ordering::Relaxed) {
            return;
        }
        let is_optional = |tls: &PeerTls| tls.connects && tls.names.connecting == NameCheck::Told;
        if self.is_on() {
            let names = self.clone();
            tokio::task::spawn_blocking(move || names.enable());
        } else if tls.is_some_and(is_optional) && !self.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "any certificate of a trusted authority is accepted from another server, because this ensemble or its data was \
                 not created by release 0.5.0 or later; set ssl.quorum.hostnameVerification=true, or false to keep this behaviour"
            );
        }
    }
}
