//! TLS for clients: keys, and the threads that do handshakes.

use std::sync::Arc;

use ostler_config::ServerConfig;
use ostler_runtime::client_io::tls::{HandshakeThread, Handshakes, KeyWatch, Keys, NameLookup};

use super::StartError;
use super::shared::Access;

/// Not yet running.
pub(super) struct Secure {
    pub(super) handshakes: Arc<Handshakes>,
    pub(super) threads: Vec<HandshakeThread>,
    /// What looks up the names of clients, if that is allowed.
    pub(super) lookup: Option<NameLookup>,
    pub(super) keys: Arc<Keys>,
    pub(super) watch: KeyWatch,
    /// Whether the plain port takes TLS too.
    pub(super) is_unified: bool,
    /// Whether nobody gets in who speaks TLS while this server does not serve.
    pub(super) drops_early: bool,
}

impl Secure {
    /// What connections get while this server does not serve, if they get in.
    pub(super) fn early_keys(&self) -> Option<Arc<Keys>> {
        (!self.drops_early).then(|| self.keys.clone())
    }

    /// `None` if the configuration has no TLS for clients.
    pub(super) fn new(
        config: &ServerConfig,
        threads: usize,
        access: &Access,
    ) -> Result<Option<Secure>, StartError> {
        let Some(tls) = &config.tls else { return Ok(None) };
        let (keys, watch) = Keys::load(&tls.settings, access.certificates.clone())?;
        let timeout = config.listen.sessionless_timeout;
        let (handshakes, threads, lookup) =
            Handshakes::new(tls, &keys, timeout, threads, access.audit.as_ref())?;
        Ok(Some(Secure {
            handshakes,
            threads,
            lookup,
            keys,
            watch,
            is_unified: tls.is_unified,
            drops_early: tls.drops_early,
        }))
    }
}
