//! A server and a small HTTP client.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use ostler_server::Server;
use ostler_server::config::{self, Overrides};
use ostler_testkit::wait::WAIT_TIMEOUT;
use serde_json::Value;

/// `super:secret`.
const SUPER_DIGEST: &str = "super:lK75jTNcA+U9vtVEw5vB51mj/w4=";
/// Authorization header of the super user.
pub const SUPER: (&str, &str) = ("Authorization", "digest super:secret");

pub struct World {
    pub server: Server,
    pub http: SocketAddr,
    _dir: tempfile::TempDir,
}

/// An HTTP response. Its body is null unless it is JSON.
#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    /// In lower case.
    pub head: String,
    pub json: Value,
    pub body: Vec<u8>,
}

impl Reply {
    pub fn read(mut stream: TcpStream) -> Reply {
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).unwrap();
        let end = answer.windows(4).position(|four| four == b"\r\n\r\n").expect("a head");
        let (head, body) = (String::from_utf8(answer[..end].to_vec()).unwrap(), answer[end + 4..].to_vec());
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        Reply {
            status,
            head: head.to_ascii_lowercase(),
            json: serde_json::from_slice(&body).unwrap_or_default(),
            body,
        }
    }
}

impl World {
    pub fn new(settings: &str) -> World {
        World::numbered(1, &format!("clientPort=0\nclientPortAddress=127.0.0.1\n{settings}"))
    }

    /// A server with this `myid`.
    pub fn numbered(id: i64, settings: &str) -> World {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("myid"), id.to_string()).unwrap();
        let text = format!(
            "dataDir={}\npreAllocSize=1024\ntickTime=200\nadmin.serverAddress=127.0.0.1\nadmin.serverPort=0\n\
             extendedTypesEnabled=true\nDigestAuthenticationProvider.superDigest={SUPER_DIGEST}\n{settings}\n",
            dir.path().display()
        );
        let config = dir.path().join("zoo.cfg");
        std::fs::write(&config, &text).unwrap();
        let name = config.to_str().unwrap();
        let loaded = config::parse(name, text.as_bytes(), &Overrides::default()).unwrap();
        let server = Server::start(loaded.config).unwrap();
        let http = server.admin_address().expect("the port is free");
        World { server, http, _dir: dir }
    }

    /// Sends a request with exactly these headers besides the length.
    pub fn send(&self, method: &str, target: &str, headers: &[(&str, &str)], body: &str) -> Reply {
        Reply::read(self.begin(method, target, headers, body))
    }

    /// Like [`send`](Self::send), but leaves the response unread.
    pub fn begin(&self, method: &str, target: &str, headers: &[(&str, &str)], body: &str) -> TcpStream {
        let mut stream = TcpStream::connect(self.http).unwrap();
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let length = body.len();
        let head = format!(
            "{method} /api/v1/{target} HTTP/1.1\r\nConnection: close\r\nContent-Length: {length}\r\n"
        );
        stream.write_all(format!("{head}{headers}\r\n{body}").as_bytes()).unwrap();
        stream
    }

    /// Sends a request as an API client does, with optional extra headers.
    pub fn ask(&self, method: &str, target: &str, more: &[(&str, &str)], body: &Value) -> Reply {
        let host = self.http.to_string();
        let mut headers = vec![("Host", &*host)];
        let body = if body.is_null() { String::new() } else { body.to_string() };
        if method != "GET" {
            headers.push(("Content-Type", "application/json"));
        }
        headers.extend(more);
        self.send(method, target, &headers, &body)
    }

    #[track_caller]
    pub fn get(&self, target: &str, more: &[(&str, &str)]) -> Value {
        let reply = self.ask("GET", target, more, &Value::Null);
        assert_eq!(reply.status, 200, "{target}: {reply:?}");
        reply.json
    }

    /// Returns the status and error code of a failed request.
    #[track_caller]
    pub fn refusal(&self, method: &str, target: &str, more: &[(&str, &str)], body: &Value) -> (u16, String) {
        let reply = self.ask(method, target, more, body);
        let error = &reply.json["error"];
        for part in ["message", "remedy"] {
            assert!(
                error[part].as_str().is_some_and(|text| !text.is_empty()),
                "{method} {target}: {reply:?}"
            );
        }
        (reply.status, error["code"].as_str().unwrap().to_owned())
    }
}

/// Percent-encodes text for a URL.
pub fn encoded(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02x}")).collect()
}

pub fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work)
}
