//! In-memory handshakes between a client and a server, and their files.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ostler_tls::rustls::pki_types::ServerName;
use ostler_tls::rustls::{
    ClientConfig, ClientConnection, ConnectionCommon, Error, ServerConfig, ServerConnection,
};
use ostler_tls::{Authority, Issued, Password, Secret, Side, StoreFile, TlsSettings, explain};
use tempfile::TempDir;

pub const DAY: Duration = Duration::from_secs(86_400);

/// A file of `tests/stores`, all of which have this password.
pub fn store(name: &str) -> StoreFile {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/stores").join(name);
    StoreFile::new(path).with_password(Password::Text(Secret::new("password")))
}

/// Settings with these two stores.
pub fn settings(key_store: &StoreFile, trust_store: &StoreFile) -> TlsSettings {
    TlsSettings {
        key_store: Some(key_store.clone()),
        trust_store: Some(trust_store.clone()),
        ..TlsSettings::default()
    }
}

/// An authority and a directory for the certificates that it issues.
pub struct TestAuthority {
    directory: TempDir,
    pub authority: Authority,
}

impl TestAuthority {
    pub fn new() -> Self {
        let authority = Authority::new("Test authority", DAY).unwrap();
        Self { directory: tempfile::tempdir().unwrap(), authority }
    }

    pub fn write(&self, name: &str, content: &str) -> StoreFile {
        let path = self.directory.path().join(name);
        std::fs::write(&path, content).unwrap();
        StoreFile::new(path)
    }

    pub fn keys(&self, name: &str, issued: &Issued) -> StoreFile {
        self.write(name, issued.pem().reveal())
    }

    pub fn trust(&self) -> StoreFile {
        self.write("trust.pem", &self.authority.trust_pem())
    }

    /// A server called zk1.example.com and 10.0.0.1.
    pub fn server(&self) -> TlsSettings {
        let names = ["zk1.example.com".to_owned(), "10.0.0.1".to_owned()];
        settings(&self.keys("server.pem", &self.authority.server(&names, DAY).unwrap()), &self.trust())
    }

    /// A client called app.
    pub fn client(&self) -> TlsSettings {
        settings(&self.keys("client.pem", &self.authority.client("app", DAY).unwrap()), &self.trust())
    }
}

/// A successful handshake.
#[derive(Debug)]
pub struct Connected {
    pub server: ServerConnection,
}

/// A failed handshake: the rejecting side, its error, and the peer's error from the alert.
#[derive(Debug)]
pub struct Refused {
    pub side: Side,
    pub error: Error,
    pub peer_error: Option<Error>,
}

impl Refused {
    pub fn reason(&self) -> String {
        explain(&self.error, self.side, "trust.pem")
    }

    pub fn peer_reason(&self) -> String {
        let other = if self.side == Side::Server { Side::Client } else { Side::Server };
        explain(self.peer_error.as_ref().expect("an alert"), other, "trust.pem")
    }
}

/// Asserts that `side` rejected the handshake for this reason.
pub fn refused(result: Result<Connected, Box<Refused>>, side: Side, reason: &str) {
    let refused = result.expect_err("a refusal");
    assert_eq!(refused.side, side, "{refused:?}");
    assert!(refused.reason().contains(reason), "{}", refused.reason());
}

/// A handshake between configurations made from these settings.
pub fn connect(server: &TlsSettings, client: &TlsSettings, name: &str) -> Result<Connected, Box<Refused>> {
    handshake(&server.server().unwrap().config, &client.client().unwrap().config, name)
}

pub fn handshake(
    server: &Arc<ServerConfig>,
    client: &Arc<ClientConfig>,
    name: &str,
) -> Result<Connected, Box<Refused>> {
    let name = ServerName::try_from(name.to_owned()).unwrap();
    let mut client = ClientConnection::new(client.clone(), name).unwrap();
    let mut server = ServerConnection::new(server.clone()).unwrap();
    while client.wants_write() || server.wants_write() {
        if let Err(error) = pass(&mut client, &mut server) {
            return Err(Box::new(Refused {
                side: Side::Server,
                error,
                peer_error: pass(&mut server, &mut client).err(),
            }));
        }
        if let Err(error) = pass(&mut server, &mut client) {
            return Err(Box::new(Refused {
                side: Side::Client,
                error,
                peer_error: pass(&mut client, &mut server).err(),
            }));
        }
    }
    assert!(!client.is_handshaking() && !server.is_handshaking());
    Ok(Connected { server })
}

/// Transfers all pending TLS data from `from` to `to`.
fn pass<A, B>(from: &mut ConnectionCommon<A>, to: &mut ConnectionCommon<B>) -> Result<(), Error> {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).unwrap();
    }
    let mut rest = &bytes[..];
    while !rest.is_empty() {
        to.read_tls(&mut rest).unwrap();
        to.process_new_packets()?;
    }
    Ok(())
}
