//! The server's key and trusted certificates, reloaded when their files change.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, SystemTime};

use ostler_platform::tls::{CertificateExpiry, log_loaded};
use ostler_tls::rustls::ServerConfig;
use ostler_tls::{Reloader, TlsError, TlsSettings};
use parking_lot::Mutex;

/// Interval between checks of the files. A change takes effect at the second check.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// TLS configuration for new handshakes. Existing connections keep theirs.
pub struct Keys {
    current: Mutex<Arc<ServerConfig>>,
    /// Path of the trust store, for error messages.
    trust_store: String,
}

/// Reloads the key and trust stores when they change.
pub struct KeyWatch {
    keys: Arc<Keys>,
    reloader: Reloader<ServerConfig>,
    ends: Arc<CertificateExpiry>,
}

impl Keys {
    /// Loads the stores, and registers the server's certificates with `ends` for expiry warnings.
    pub fn load(
        settings: &TlsSettings,
        ends: Arc<CertificateExpiry>,
    ) -> Result<(Arc<Keys>, KeyWatch), TlsError> {
        let (loaded, reloader) = Reloader::server(settings.clone())?;
        log_loaded(&loaded, "client TLS enabled");
        ends.track("clients", &loaded);
        let trust_store = settings.trust_store.as_ref().map(|store| store.path.display().to_string());
        let keys = Arc::new(Keys {
            current: Mutex::new(loaded.config),
            trust_store: trust_store.unwrap_or_else(|| "(none)".to_owned()),
        });
        Ok((keys.clone(), KeyWatch { keys, reloader, ends }))
    }

    pub fn current(&self) -> Arc<ServerConfig> {
        self.current.lock().clone()
    }

    pub(crate) fn trust_store(&self) -> &str {
        &self.trust_store
    }
}

impl KeyWatch {
    /// Polls the files until the sender of `stop` is dropped.
    pub fn run(&mut self, stop: &Receiver<()>) {
        while stop.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            self.reload();
            self.ends.warn(SystemTime::now());
        }
    }

    fn reload(&mut self) {
        match self.reloader.check() {
            Some(Ok(loaded)) => {
                log_loaded(&loaded, "new connections use the new key and trust stores");
                self.ends.track("clients", &loaded);
                *self.keys.current.lock() = loaded.config;
            }
            Some(Err(error)) => {
                tracing::error!("the new key and trust stores cannot be used, keeping the old ones: {error}");
            }
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use ostler_tls::{Authority, ClientAuth, StoreFile};

    use super::*;

    #[test]
    fn new_stores_apply_to_new_connections_and_invalid_ones_are_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("server.pem");
        let authority = Authority::new("Test", Duration::from_secs(3_600)).unwrap();
        let write = |name: &str| {
            let issued = authority.server(&[name.to_owned()], Duration::from_secs(3_600)).unwrap();
            std::fs::write(&file, issued.pem().reveal()).unwrap();
        };
        write("a");
        let settings = TlsSettings {
            key_store: Some(StoreFile::new(&file)),
            client_auth: ClientAuth::None,
            ..TlsSettings::default()
        };
        let (keys, mut watch) = Keys::load(&settings, Arc::default()).unwrap();
        let first = keys.current();
        watch.reload();
        assert!(Arc::ptr_eq(&first, &keys.current()), "nothing has changed");
        let left = watch.ends.seconds_left(SystemTime::now()).unwrap();
        assert!((3_000..=3_600).contains(&left), "{left}");
        write("b");
        watch.reload();
        watch.reload();
        let second = keys.current();
        assert!(!Arc::ptr_eq(&first, &second));
        std::fs::write(&file, "half a fi").unwrap();
        watch.reload();
        watch.reload();
        assert!(Arc::ptr_eq(&second, &keys.current()));
    }
}
