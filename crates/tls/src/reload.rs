//! New keys and certificates without a restart.
//!
//! Contents are compared, not names or times: Kubernetes changes a link two directories up, and some file systems report nothing.

use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash, Hasher};

use rustls::{ClientConfig, ServerConfig};

use crate::config::{Loaded, TlsSettings};
use crate::error::TlsError;
use crate::store::read_file;
use crate::verify::ClientTrust;

/// Notices when the files of a configuration have changed.
#[derive(Debug)]
pub struct Reloader<C> {
    settings: TlsSettings,
    load: fn(&TlsSettings) -> Result<Loaded<C>, TlsError>,
    /// Contents that the newest configuration, or failure to make one, came from.
    judged: u64,
    /// Contents at the last look.
    seen: u64,
}

impl Reloader<ServerConfig> {
    /// Makes a server's first configuration, and what watches its files.
    pub fn server(settings: TlsSettings) -> Result<(Loaded<ServerConfig>, Self), TlsError> {
        Self::start(settings, TlsSettings::server)
    }
}

impl Reloader<ClientConfig> {
    /// Makes a client's first configuration, and what watches its files.
    pub fn client(settings: TlsSettings) -> Result<(Loaded<ClientConfig>, Self), TlsError> {
        Self::start(settings, TlsSettings::client)
    }
}

impl Reloader<ClientTrust> {
    /// Loads the check that a server with these settings applies to client certificates, and watches its files.
    pub fn client_trust(settings: TlsSettings) -> Result<(Loaded<ClientTrust>, Self), TlsError> {
        Self::start(settings, TlsSettings::client_trust)
    }
}

impl<C> Reloader<C> {
    fn start(
        settings: TlsSettings,
        load: fn(&TlsSettings) -> Result<Loaded<C>, TlsError>,
    ) -> Result<(Loaded<C>, Self), TlsError> {
        let contents = contents(&settings);
        let loaded = load(&settings)?;
        Ok((loaded, Self { settings, load, judged: contents, seen: contents }))
    }

    /// Looks at the files: to be called every few seconds. Files count once they are the same at two looks, so that one that is being
    /// written is not taken for broken. An error means: go on with the old configuration, and say why. It comes once for each change.
    pub fn check(&mut self) -> Option<Result<Loaded<C>, TlsError>> {
        let contents = contents(&self.settings);
        let settled = contents == self.seen;
        self.seen = contents;
        if !settled || contents == self.judged {
            return None;
        }
        self.judged = contents;
        Some((self.load)(&self.settings))
    }
}

/// A hash of the content of all files. A file that cannot be read counts as such.
fn contents(settings: &TlsSettings) -> u64 {
    let mut hasher = DefaultHasher::new();
    for path in settings.files() {
        read_file(&path).ok().hash(&mut hasher);
    }
    hasher.finish()
}
