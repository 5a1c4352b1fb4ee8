//! The first message of a handshake, which can be replayed to other stores without the key of its sender.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::server::{Accepted, Acceptor};
use rustls::{ClientConfig, ClientConnection, Error, RootCertStore, ServerConfig, SupportedProtocolVersion};

/// A ClientHello as it is sent.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientHello(pub Vec<u8>);

impl ClientHello {
    /// Returns the message of a client with this provider and these protocols.
    pub(crate) fn of(
        provider: Arc<rustls::crypto::CryptoProvider>,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Result<ClientHello, Error> {
        let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(versions)?;
        let config = builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth();
        let (name, mut bytes) = (ServerName::from(std::net::Ipv4Addr::LOCALHOST), Vec::new());
        let written = ClientConnection::new(Arc::new(config), name)?.write_tls(&mut bytes);
        written.map(|_| ClientHello(bytes)).map_err(|error| Error::General(error.to_string()))
    }

    /// Returns a hash of what the message in `bytes` offers, unless it is incomplete or invalid.
    pub fn offer_in(bytes: &[u8]) -> Option<u64> {
        let (accepted, mut hasher) = (read(bytes)?, DefaultHasher::new());
        let hello = accepted.client_hello();
        let suites = hello.cipher_suites().iter().map(|&it| u16::from(it));
        let schemes = hello.signature_schemes().iter().map(|&it| u16::from(it));
        let groups = hello.named_groups().into_iter().flatten().map(|&it| u16::from(it));
        suites.chain(schemes).chain(groups).for_each(|code| code.hash(&mut hasher));
        // rustls does not show the protocols. They change the length, unless padding hides that, and then also the cipher suites.
        bytes.len().hash(&mut hasher);
        Some(hasher.finish())
    }

    /// Lets a server answer: it selects the protocol and the cipher suite, and signs with its key.
    pub(crate) fn is_answered_by(&self, server: Arc<ServerConfig>) -> bool {
        read(&self.0).is_some_and(|accepted| accepted.into_connection(server).is_ok())
    }
}

fn read(mut bytes: &[u8]) -> Option<Accepted> {
    let mut acceptor = Acceptor::default();
    while acceptor.read_tls(&mut bytes).ok()? > 0 {
        if let Some(accepted) = acceptor.accept().ok()? {
            return Some(accepted);
        }
    }
    None
}
