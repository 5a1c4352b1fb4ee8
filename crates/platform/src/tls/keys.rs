//! The stores for one audience: those in use, and those on the disk.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use ostler_tls::rustls::pki_types::CertificateDer;
use ostler_tls::rustls::{ClientConfig, ServerConfig};
use ostler_tls::{CertificateInfo, ClientHello, Loaded, Stores, TlsError, TlsSettings};
use parking_lot::Mutex;

use super::presented::{PeerCertificate, Presented};
use super::{Audience, log_loaded};
use crate::file_watch::FileWatch;

/// A failed connection is reported for this long, which covers the pause before the next attempt.
const DIAL_FAILURE_SHOWN_FOR: Duration = Duration::from_secs(10);

/// Stores, and the configurations that were built from them.
#[derive(Debug)]
pub struct KeySet {
    pub stores: Arc<Stores>,
    pub accepting: Loaded<ServerConfig>,
    /// Only for [`Audience::Servers`].
    pub connecting: Option<Arc<ClientConfig>>,
    /// The own certificate, and then its authorities.
    pub path: Vec<CertificateInfo>,
}

impl KeySet {
    pub fn read(audience: Audience, settings: &TlsSettings) -> Result<Arc<KeySet>, TlsError> {
        KeySet::new(audience, Stores::read(settings, audience == Audience::Servers)?)
    }

    fn new(audience: Audience, stores: Stores) -> Result<Arc<KeySet>, TlsError> {
        let connecting =
            (audience == Audience::Servers).then(|| stores.client()).transpose()?.map(|loaded| loaded.config);
        Ok(Arc::new(KeySet {
            accepting: stores.server()?,
            connecting,
            path: stores.describe(stores.chain()),
            stores: Arc::new(stores),
        }))
    }
}

#[derive(Debug)]
pub struct Keys {
    pub audience: Audience,
    current: Mutex<Arc<KeySet>>,
    pending: Mutex<Option<Arc<KeySet>>>,
    /// Held throughout a reload, which waits for files and for other servers. No handshake needs it.
    files: Mutex<Files>,
    presented: Presented,
    /// One first message for each different offer among the open connections.
    hellos: Mutex<HashMap<u64, Weak<ClientHello>>>,
    dial_failure: Mutex<Option<(String, Instant)>>,
}

#[derive(Debug)]
struct Files {
    settings: TlsSettings,
    watch: FileWatch,
    /// The reason why they are not in use.
    failure: Option<String>,
}

impl Keys {
    pub(super) fn load(audience: Audience, settings: &TlsSettings) -> Result<Keys, TlsError> {
        let mut watch = FileWatch::default();
        watch.has_changed(&settings.files());
        Ok(Keys {
            audience,
            current: Mutex::new(KeySet::read(audience, settings)?),
            pending: Mutex::default(),
            files: Mutex::new(Files { settings: settings.clone(), watch, failure: None }),
            presented: Presented::default(),
            hellos: Mutex::default(),
            dial_failure: Mutex::default(),
        })
    }

    /// Returns the stores for new handshakes.
    pub fn current(&self) -> Arc<KeySet> {
        self.current.lock().clone()
    }

    /// Returns the stores on the disk, if they are readable but not in use.
    pub fn pending(&self) -> Option<Arc<KeySet>> {
        self.pending.lock().clone()
    }

    /// Changes the file of the revocation lists, from the next reload on. `None` counts only once the old file is gone, because a
    /// truncated configuration must not readmit anyone.
    pub fn set_revocation_file(&self, file: Option<PathBuf>) {
        let current = &mut self.files.lock().settings.revoked;
        *current = file.or(current.take().filter(|old| old.exists()));
    }

    /// Registers the chain of a peer that has completed its handshake. The connection keeps the result.
    pub fn register(
        &self,
        chain: Option<&[CertificateDer<'static>]>,
        peer: SocketAddr,
    ) -> Option<Arc<PeerCertificate>> {
        Some(self.presented.register(chain?, peer))
    }

    /// Returns the certificates of the open connections.
    pub fn presented(&self) -> Vec<Arc<PeerCertificate>> {
        self.presented.all()
    }

    /// Registers the first bytes of a connection, which keeps the result.
    pub fn register_hello(&self, bytes: &[u8]) -> Option<Arc<ClientHello>> {
        let offer = ClientHello::offer_in(bytes)?;
        let mut all = self.hellos.lock();
        all.get(&offer).and_then(Weak::upgrade).or_else(|| {
            let new = Arc::new(ClientHello(bytes.to_vec()));
            all.insert(offer, Arc::downgrade(&new));
            Some(new)
        })
    }

    /// Returns the different first messages of the open connections.
    pub fn hellos(&self) -> Vec<Arc<ClientHello>> {
        self.hellos.lock().values().filter_map(Weak::upgrade).collect()
    }

    pub fn dial_failed(&self, cause: &str) {
        *self.dial_failure.lock() = Some((cause.to_owned(), Instant::now()));
    }

    /// Returns the cause and the remedy if a handshake that this server started has just failed.
    pub fn dial_failure(&self) -> Option<String> {
        self.dial_failure
            .lock()
            .clone()
            .filter(|(_, at)| at.elapsed() < DIAL_FAILURE_SHOWN_FOR)
            .map(|(cause, _)| cause)
    }

    /// Refused stores are tried again at each call, because the peers and the time change.
    pub(super) fn reload(&self, refusal: impl Fn(&Stores, &Stores) -> Option<String>) -> Option<String> {
        let Files { settings, watch, failure } = &mut *self.files.lock();
        let (before, has_changed) = (failure.clone(), watch.has_changed(&settings.files()));
        if has_changed {
            let read = KeySet::read(self.audience, settings)
                .and_then(|set| Stores::require_complete(&settings.files()).map(|()| set));
            *failure = read.as_ref().err().map(ToString::to_string);
            *self.pending.lock() = read.ok();
        }
        if let Some(new) = self.pending() {
            let old = self.current();
            *failure =
                new.stores.missing_revocations(&old.stores).or_else(|| refusal(&new.stores, &old.stores));
            if failure.is_none() {
                log_loaded(&new.accepting, self.reloaded());
                *self.current.lock() = new;
                *self.pending.lock() = None;
            }
        }
        // A bad renewal must not delay a revocation.
        if let Some(file) = settings.revoked.as_ref().filter(|_| has_changed && failure.is_some())
            && let Ok(mixed) =
                self.current().stores.with_revocations(file).and_then(|it| KeySet::new(self.audience, it))
            && mixed.stores.missing_revocations(&self.current().stores).is_none()
        {
            *self.current.lock() = mixed;
        }
        if let Some(cause) = failure.as_ref().filter(|_| *failure != before) {
            tracing::error!(
                "the new key and trust stores for {} cannot be used, keeping the old ones: {cause}",
                self.audience
            );
        }
        self.hellos.lock().retain(|_, hello| hello.strong_count() > 0);
        self.presented.assess(&self.current().stores);
        failure.clone()
    }

    fn reloaded(&self) -> &'static str {
        match self.audience {
            Audience::Servers => "new connections between servers use the new key and trust stores",
            Audience::Clients => "new connections use the new key and trust stores",
            Audience::Https => "new HTTPS connections use the new key and trust stores",
        }
    }
}
