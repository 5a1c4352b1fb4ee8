//! TLS for clients: keys and handshake threads.

use std::sync::Arc;

use ostler_config::ServerConfig;
use ostler_platform::tls::{Audience, Keys, log_loaded};
use ostler_runtime::client_io::tls::{HandshakeThread, Handshakes, NameLookup};

use super::StartError;
use super::shared::Access;

/// The TLS components, not yet started.
pub(super) struct TlsParts {
    pub(super) handshakes: Arc<Handshakes>,
    pub(super) threads: Vec<HandshakeThread>,
    /// Reverse DNS lookup of clients, if enabled.
    pub(super) lookup: Option<NameLookup>,
    pub(super) keys: Arc<Keys>,
    /// Whether the plaintext port also accepts TLS.
    pub(super) is_unified: bool,
    /// Whether TLS connections are closed before the handshake while the server is not serving.
    pub(super) drops_early: bool,
}

impl TlsParts {
    /// Returns the keys for handshakes while the server is not serving; `None` if such connections are dropped.
    pub(super) fn early_keys(&self) -> Option<Arc<Keys>> {
        (!self.drops_early).then(|| self.keys.clone())
    }

    /// `None` if the configuration has no TLS for clients.
    pub(super) fn new(
        config: &ServerConfig,
        threads: usize,
        access: &Access,
    ) -> Result<Option<TlsParts>, StartError> {
        let Some(tls) = &config.tls else { return Ok(None) };
        let keys = access.certificates.load(Audience::Clients, &tls.settings)?;
        log_loaded(&keys.current().accepting, "client TLS enabled");
        let timeout = config.listen.sessionless_timeout;
        let (handshakes, threads, lookup) =
            Handshakes::new(tls, &keys, timeout, threads, access.audit.as_ref())?;
        Ok(Some(TlsParts {
            handshakes,
            threads,
            lookup,
            keys,
            is_unified: tls.is_unified,
            drops_early: tls.drops_early,
        }))
    }
}
