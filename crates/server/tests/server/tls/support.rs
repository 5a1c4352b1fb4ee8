//! A server with certificates from a test CA, and a minimal client.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ostler_server::Server;
use ostler_server::config::{self, Overrides};
use ostler_testkit::wait::{WAIT_TIMEOUT, wait_for};
use ostler_testkit::words::four_letter_word;
use ostler_tls::rustls::{ClientConfig, ClientConnection, StreamOwned};
use ostler_tls::{Authority, StoreFile, TlsSettings};
use ostler_types::{SessionId, Xid, Zxid};
use ostler_wire::{ConnectRequest, ConnectResponse, ReplyHeader, Request};

const DAY: Duration = Duration::from_secs(86_400);

pub struct Secured {
    pub server: Server,
    pub authority: Authority,
    pub files: tempfile::TempDir,
}

impl Secured {
    /// Starts a server with plaintext and TLS ports and these additional settings.
    pub fn start(settings: &str) -> Secured {
        let files = tempfile::tempdir().unwrap();
        let authority = Authority::new("Test's authority", DAY).unwrap();
        let path = |name: &str| files.path().join(name);
        let keys = authority.server(&["localhost".to_owned(), "127.0.0.1".to_owned()], DAY).unwrap();
        std::fs::write(path("server.pem"), keys.pem().reveal()).unwrap();
        std::fs::write(path("trust.pem"), authority.trust_pem()).unwrap();
        let text = format!(
            "dataDir={}\nadmin.enableServer=false\nclientPort=0\nclientPortAddress=127.0.0.1\nsecureClientPort=0\n\
             secureClientPortAddress=127.0.0.1\nssl.keyStore.location={}\nssl.trustStore.location={}\n\
             preAllocSize=1024\n4lw.commands.whitelist=*\n{settings}",
            path("data").display(),
            path("server.pem").display(),
            path("trust.pem").display()
        );
        let loaded = config::parse("zoo.cfg", text.as_bytes(), &Overrides::default()).unwrap();
        Secured { server: Server::start(loaded.config).unwrap(), authority, files }
    }

    pub fn address(&self) -> SocketAddr {
        self.server.secure_address().unwrap()
    }

    /// Returns the configuration of a client with a certificate for this name.
    pub fn client(&self, name: &str) -> Arc<ClientConfig> {
        client(&self.authority, Some(name), &self.files.path().join("trust.pem"))
    }

    /// The configuration of a client without a certificate.
    pub fn anonymous(&self) -> Arc<ClientConfig> {
        client(&self.authority, None, &self.files.path().join("trust.pem"))
    }

    /// Sends a four-letter word in plaintext and returns the reply.
    pub fn word(&self, word: &str) -> String {
        // Connections of earlier words count against the limit until the server notices that they are closed.
        wait_for(&format!("a reply to {word}"), || {
            four_letter_word(self.server.address(), word).ok().filter(|reply| !reply.is_empty())
        })
    }

    /// Returns a metric from `mntr`.
    pub fn figure(&self, name: &str) -> i64 {
        let text = self.word("mntr");
        let value = text.lines().find_map(|line| line.strip_prefix(&format!("zk_{name}\t")));
        value.unwrap_or_else(|| panic!("no {name} in {text}")).parse().unwrap()
    }

    /// Waits until a metric from `mntr` has this value.
    pub fn await_figure(&self, name: &str, value: i64) {
        wait_for(&format!("{name} to be {value}"), || self.figure(name) == value);
    }
}

/// Returns the configuration of a client with a certificate from `authority` and the trust store `trust`.
pub fn client(authority: &Authority, name: Option<&str>, trust: &Path) -> Arc<ClientConfig> {
    let directory = tempfile::tempdir().unwrap();
    let key_store = name.map(|name| {
        let file = directory.path().join("client.pem");
        std::fs::write(&file, authority.client(name, DAY).unwrap().pem().reveal()).unwrap();
        StoreFile::new(file)
    });
    let trust_store = Some(StoreFile::new(trust));
    TlsSettings { key_store, trust_store, ..TlsSettings::default() }.client().unwrap().config
}

pub fn tcp(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    stream.set_nodelay(true).unwrap();
    stream
}

/// A stream with TLS; the handshake begins with the first byte that is sent or read.
pub type Stream = StreamOwned<ClientConnection, TcpStream>;

pub fn encrypted(address: SocketAddr, config: &Arc<ClientConfig>) -> Stream {
    let name = "localhost".try_into().unwrap();
    StreamOwned::new(ClientConnection::new(config.clone(), name).unwrap(), tcp(address))
}

/// A session over any stream.
pub struct Client<S> {
    pub stream: S,
    pub session: SessionId,
    password: Vec<u8>,
    xid: i32,
}

impl<S: Read + Write> Client<S> {
    /// Opens a session.
    pub fn open(stream: S) -> Client<S> {
        Client::attach(stream, SessionId::NONE, &[0; 16])
    }

    /// Resumes this session on another stream.
    pub fn moves_to<T: Read + Write>(&self, stream: T) -> Client<T> {
        Client::attach(stream, self.session, &self.password)
    }

    fn attach(mut stream: S, session: SessionId, password: &[u8]) -> Client<S> {
        let mut bytes = Vec::new();
        ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid::ZERO,
            timeout_ms: 30_000,
            session,
            password: Some(password),
            read_only: None,
        }
        .encode(&mut bytes);
        stream.write_all(&bytes).unwrap();
        let frame = read_frame(&mut stream);
        let answer = ConnectResponse::decode(&frame).unwrap();
        assert!(!answer.is_expired());
        let password = answer.password.unwrap_or_default().to_vec();
        Client { session: answer.session, password, stream, xid: 0 }
    }

    pub fn send(&mut self, request: &Request<'_>) {
        self.xid += 1;
        let mut bytes = Vec::new();
        request.encode(Xid(self.xid), &mut bytes);
        self.stream.write_all(&bytes).unwrap();
    }

    /// The next reply: its error and its body.
    pub fn receive(&mut self) -> (i32, Vec<u8>) {
        let frame = read_frame(&mut self.stream);
        let (header, body) = ReplyHeader::decode(&frame).unwrap();
        (header.err, body.to_vec())
    }

    pub fn ask(&mut self, request: &Request<'_>) -> (i32, Vec<u8>) {
        self.send(request);
        self.receive()
    }
}

fn read_frame(stream: &mut impl Read) -> Vec<u8> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame).unwrap();
    frame
}
