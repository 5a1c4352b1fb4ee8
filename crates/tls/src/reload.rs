//! Reloads keys and certificates without a restart.
//!
//! Changes are detected by content, not by name or modification time: Kubernetes swaps a symlink two directories up,
//! and some file systems report no events.

use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash, Hasher};
use std::path::PathBuf;

use rustls::{ClientConfig, ServerConfig};

use crate::config::{Loaded, TlsSettings};
use crate::error::TlsError;
use crate::store::read_file;
use crate::stores::Stores;
use crate::verify::ClientTrust;

/// Detects changes to the files of a configuration.
#[derive(Debug)]
pub struct Reloader<C> {
    /// The stores in use.
    stores: Stores,
    read: fn(&TlsSettings) -> Result<Stores, TlsError>,
    build: fn(&Stores) -> Result<Loaded<C>, TlsError>,
    /// Hash of the file contents at the last load attempt, successful or not.
    last_loaded: u64,
    /// Hash of the file contents at the last poll.
    seen: u64,
}

impl Reloader<ServerConfig> {
    /// Loads the initial server configuration and returns it with a reloader for its files.
    pub fn server(settings: TlsSettings) -> Result<(Loaded<ServerConfig>, Self), TlsError> {
        Self::start(&settings, TlsSettings::server_stores, Stores::server)
    }
}

impl Reloader<ClientConfig> {
    /// Loads the initial client configuration and returns it with a reloader for its files.
    pub fn client(settings: TlsSettings) -> Result<(Loaded<ClientConfig>, Self), TlsError> {
        Self::start(&settings, |settings| Stores::read(settings, true), Stores::client)
    }
}

impl Reloader<ClientTrust> {
    /// Loads the check that a server with these settings applies to client certificates, and watches its files.
    pub fn client_trust(settings: TlsSettings) -> Result<(Loaded<ClientTrust>, Self), TlsError> {
        Self::start(
            &TlsSettings { key_store: None, ..settings },
            |settings| Stores::read(settings, true),
            Stores::client_trust,
        )
    }
}

impl<C> Reloader<C> {
    fn start(
        settings: &TlsSettings,
        read: fn(&TlsSettings) -> Result<Stores, TlsError>,
        build: fn(&Stores) -> Result<Loaded<C>, TlsError>,
    ) -> Result<(Loaded<C>, Self), TlsError> {
        let contents = hash_files(&settings.files());
        let stores = read(settings)?;
        Ok((build(&stores)?, Self { stores, read, build, last_loaded: contents, seen: contents }))
    }

    /// Polls the files; call this every few seconds. Changed files are loaded once they are identical in two
    /// consecutive polls, so a partially written file is not reported as corrupt. On an error, log it and keep the old
    /// configuration. Each change yields at most one error. The loss of a revocation list is an error, and so is an older list.
    pub fn check(&mut self) -> Option<Result<Loaded<C>, TlsError>> {
        let contents = hash_files(&self.stores.settings().files());
        let settled = contents == self.seen;
        self.seen = contents;
        if !settled || contents == self.last_loaded {
            return None;
        }
        self.last_loaded = contents;
        Some(self.load())
    }

    fn load(&mut self) -> Result<Loaded<C>, TlsError> {
        let stores = (self.read)(self.stores.settings())?;
        if let Some(loss) = stores.missing_revocations(&self.stores) {
            return Err(TlsError::Setting(loss));
        }
        (self.build)(&stores).inspect(|_| self.stores = stores)
    }
}

/// Hashes the names and contents of files. A pipe is not opened, because that could block.
#[doc(hidden)]
pub fn hash_files(files: &[PathBuf]) -> u64 {
    let mut hasher = DefaultHasher::new();
    for path in files {
        (path, path.is_file().then(|| read_file(path).ok())).hash(&mut hasher);
    }
    hasher.finish()
}
