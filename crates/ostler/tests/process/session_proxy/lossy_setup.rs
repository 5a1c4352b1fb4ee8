//! A faulty network between the proxy and a server.

use super::SessionProxy;
use crate::relay::Relay;
use crate::server::Server;

/// A proxy that reaches a standalone server through a [`Relay`].
pub(super) struct LossySetup {
    pub(super) proxy: SessionProxy,
    pub(super) link: Relay,
    pub(super) server: Server,
    _dir: tempfile::TempDir,
}

impl LossySetup {
    pub(super) fn start(server_settings: &str, proxy_options: &[&str]) -> LossySetup {
        let dir = tempfile::tempdir().unwrap();
        let server = Server::start(dir.path(), server_settings);
        let link = Relay::start(server.address);
        LossySetup { proxy: SessionProxy::ready(&[link.address], proxy_options), link, server, _dir: dir }
    }
}
