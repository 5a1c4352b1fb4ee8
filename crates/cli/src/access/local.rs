//! Finds and uses the Unix socket of a server on this machine, which admits root and the owner of the data directory as
//! the super user (docs/reference/security.md, "The local socket").
//!
//! A socket stands for an address only if its server listens there: the server must report that address, and the kernel
//! must report the same user for both sockets. Any user can create a socket or a symbolic link with a fitting name.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::Once;
use std::time::Duration;

use hyper::{Method, StatusCode};
use ostler_client::connection::net;
use ostler_client::{AttemptError, Connecting, ServerAddress, Stream, Transport};
use ostler_platform::tcp_table::{self, TcpSocket};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

use super::{Access, Choice, listeners};
use crate::http::{self, ApiError};

/// The client address of commands that are given no server.
pub(super) const DEFAULT_SERVER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 2181);
/// Timeout for a server's description of itself.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The remedy that needs no credentials.
pub(crate) const AS_OWNER: &str = "On a server's machine, run this command without credentials, as root (sudo) or as \
    the owner of the data directory; --data-dir selects the server.";

/// Error from looking for a local server.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LocalError {
    #[error("--data-dir cannot be combined with a server address or --auth-file")]
    Conflict,
    #[error("Permission denied: only root and the owner of {} may use its server without credentials. Run this command with sudo, or use --server and --auth-file", .0.display())]
    Denied(PathBuf),
    #[error(
        "no server is running on {}: {cause}. If one is, its log names the directory of its local socket: pass that \
         directory", dir.display()
    )]
    NotRunning { dir: PathBuf, cause: String },
    #[error("several servers are running on this machine: choose one of {} with --server", .0.join(", "))]
    Several(Vec<String>),
}

/// The result of a search for a local server.
#[derive(Debug)]
pub(crate) enum Found {
    Server(LocalServer),
    /// The socket in this directory does not admit this user.
    Denied(PathBuf),
    /// The same, for a server that is not at the default address.
    DeniedElsewhere(PathBuf),
    Nothing,
}

/// A server that admits this user on its socket.
#[derive(Clone, Debug)]
pub(crate) struct LocalServer {
    path: PathBuf,
    /// The user that runs the server.
    uid: u32,
    /// Empty until [`describe`](Self::describe) has returned.
    description: Description,
}

/// The response to `/local`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Description {
    /// Its id. Releases before 0.5.0 omit it.
    server: Option<i64>,
    /// Those of the client ports.
    addresses: Vec<SocketAddr>,
    /// The path at which the server has created its socket.
    path: PathBuf,
    is_tls_only: bool,
    /// `enforce.auth.schemes`.
    required_schemes: Vec<String>,
}

/// Looks for one of `servers` on this machine. Without any, that is the default server or, if its port is closed, the one of `choice`.
pub(super) async fn find(servers: &[ServerAddress], choice: Choice) -> Result<Found, LocalError> {
    let sockets: Vec<PathBuf> = listeners::unix().into_iter().filter(|path| ports(path).is_some()).collect();
    let tcp = if sockets.is_empty() { Vec::new() } else { listeners::tcp() };
    if servers.is_empty() && tcp_table::accepting(&tcp, DEFAULT_SERVER).is_none() {
        return only_server(&sockets, &tcp, choice).await;
    }
    let (mut found, default) = (Found::Nothing, [DEFAULT_SERVER.into()]);
    for server in if servers.is_empty() { &default } else { servers } {
        for path in
            sockets.iter().filter(|path| ports(path).is_some_and(|ports| ports.contains(&server.port)))
        {
            let targets = resolve(&server.host).await.into_iter().map(|ip| SocketAddr::new(ip, server.port));
            let wanted: Vec<_> = targets.filter_map(|target| tcp_table::accepting(&tcp, target)).collect();
            match open_if_owner(path, &wanted).await {
                Found::Nothing => {}
                denied @ (Found::Denied(_) | Found::DeniedElsewhere(_)) => found = denied,
                server @ Found::Server(_) => return Ok(server),
            }
        }
    }
    Ok(found)
}

/// Returns the addresses of a host, or none if the lookup fails.
pub(super) async fn resolve(host: &str) -> Vec<IpAddr> {
    if host.is_empty() {
        return Vec::new();
    }
    net::resolve(host, 0).await.into_iter().flatten().map(|address| address.ip()).collect()
}

/// Whether `ip` belongs to this machine: it is then its own source address. Connecting a UDP socket sends nothing.
pub(super) fn is_own(ip: IpAddr) -> bool {
    let source = || {
        let socket = UdpSocket::bind(if ip.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
        socket.connect((ip, DEFAULT_SERVER.port()))?;
        socket.local_addr()
    };
    ip.is_loopback() || ip.is_unspecified() || source().is_ok_and(|source| source.ip() == ip)
}

/// Returns the client ports in the name of a server's socket.
fn ports(path: &Path) -> Option<Vec<u16>> {
    let ports = path.file_name()?.to_str()?.strip_prefix("ostler-")?.strip_suffix(".sock")?;
    ports.split('-').map(|port| port.parse().ok()).collect()
}

fn is_denial(error: &ApiError) -> bool {
    matches!(error, ApiError::Connect(error) if error.kind() == io::ErrorKind::PermissionDenied)
        || error.status() == Some(StatusCode::FORBIDDEN)
}

/// Returns the server of the socket at `path`, if it holds one of the `wanted` listeners.
async fn open_if_owner(path: &Path, wanted: &[TcpSocket]) -> Found {
    if wanted.is_empty() {
        return Found::Nothing;
    }
    let open = async {
        let mut server = LocalServer::at(path).await?;
        let uid = server.uid;
        let mut owned = wanted.iter().filter(|listener| listener.uid == uid).peekable();
        // Another user's socket gets no request, because it could delay the command.
        if owned.peek().is_none() {
            return Ok(None);
        }
        server.describe().await?;
        // A link could later be pointed at another server.
        let is_link = server.description.path != path;
        let listens = owned.any(|listener| server.description.addresses.contains(&listener.local));
        Ok((listens && !is_link).then_some(server))
    };
    match open.await {
        Ok(Some(server)) => Found::Server(server),
        Err(error) if is_denial(&error) => Found::Denied(path.parent().unwrap_or(path).to_owned()),
        Ok(None) | Err(_) => Found::Nothing,
    }
}

async fn only_server(sockets: &[PathBuf], tcp: &[TcpSocket], choice: Choice) -> Result<Found, LocalError> {
    let (mut servers, mut otherwise) = (Vec::new(), Found::Nothing);
    for path in sockets {
        match open_if_owner(path, tcp).await {
            Found::Server(server) if choice == Choice::AnyServer || server.may_be_default() => {
                servers.push(server)
            }
            Found::Denied(dir) if choice == Choice::AnyServer => otherwise = Found::DeniedElsewhere(dir),
            _ => {}
        }
    }
    if servers.len() > 1 {
        servers.sort_by_key(|server| server.description.addresses[0]);
        return Err(LocalError::Several(servers.iter().map(LocalServer::address).collect()));
    }
    let Some(server) = servers.pop() else { return Ok(otherwise) };
    // A command that waits looks for its server many times.
    static NOTE: Once = Once::new();
    NOTE.call_once(|| eprintln!("note: using the server on this machine at {}", server.address()));
    Ok(Found::Server(server))
}

pub(super) async fn in_directory(dir: &Path) -> Result<LocalServer, LocalError> {
    let opened = async {
        let mut paths = std::fs::read_dir(dir)?.flatten().map(|entry| entry.path());
        let path =
            paths.find(|path| ports(path).is_some()).ok_or_else(|| io::Error::other("it has no socket"))?;
        let mut server = LocalServer::at(&path).await?;
        server.describe().await.map(|()| server)
    };
    opened.await.map_err(|error| match is_denial(&error) {
        true => LocalError::Denied(dir.to_owned()),
        false => LocalError::NotRunning { dir: dir.to_owned(), cause: error.to_string() },
    })
}

impl LocalServer {
    async fn at(path: &Path) -> io::Result<LocalServer> {
        // This does not wait: a full backlog is an error.
        let uid = UnixStream::connect(path).await?.peer_cred()?.uid();
        Ok(LocalServer { path: path.to_owned(), uid, description: Description::default() })
    }

    async fn describe(&mut self) -> Result<(), ApiError> {
        self.description = timeout(DESCRIBE_TIMEOUT, self.get("/local")).await.map_err(io::Error::from)??;
        if self.description.addresses.is_empty() {
            return Err(io::Error::other("the server has no client port").into());
        }
        Ok(())
    }

    fn may_be_default(&self) -> bool {
        self.is_tls_only()
            || self.description.addresses.iter().any(|address| address.port() == DEFAULT_SERVER.port())
    }

    pub(crate) fn is_tls_only(&self) -> bool {
        self.description.is_tls_only
    }

    /// Whether a session on its client ports needs a certificate or a login.
    pub(crate) fn is_secured(&self) -> bool {
        self.is_tls_only() || !self.description.required_schemes.is_empty()
    }

    /// Like [`is_secured`](Self::is_secured), if `addauth` or an address cannot satisfy it.
    pub(super) fn needs_client_configuration(&self) -> bool {
        let is_in_band = |scheme: &String| ["digest", "ip"].contains(&scheme.as_str());
        self.is_tls_only() || self.is_secured() && !self.description.required_schemes.iter().any(is_in_band)
    }

    /// Returns the server's id if it listens at `address`.
    pub(super) async fn id_at(&self, address: &ServerAddress) -> Option<i64> {
        for own in self.description.addresses.iter().filter(|own| own.port() == address.port) {
            if resolve(&address.host)
                .await
                .into_iter()
                .any(|ip| own.ip() == ip || own.ip().is_unspecified() && is_own(ip))
            {
                return self.description.server;
            }
        }
        None
    }

    /// Returns an address at which this machine reaches the server's first client port.
    pub(crate) fn address(&self) -> String {
        let address = self.description.addresses[0];
        match address.ip().is_unspecified() {
            true => format!("{}:{}", Ipv4Addr::LOCALHOST, address.port()),
            false => address.to_string(),
        }
    }

    /// Returns settings that open every client connection on this socket.
    pub(crate) fn access(&self) -> Access {
        Access { transport: Arc::new(self.clone()), ..Access::default() }
    }

    /// Reads the JSON at `target`.
    pub(crate) async fn get<T: DeserializeOwned>(&self, target: &str) -> Result<T, ApiError> {
        self.call(Method::GET, target, None).await
    }

    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        target: &str,
        body: Option<&serde_json::Value>,
    ) -> Result<T, ApiError> {
        let host = ServerAddress { host: "localhost".to_owned(), port: 80 };
        http::call(method, self.dial(), &host, target, None, body).await
    }

    async fn dial(&self) -> io::Result<UnixStream> {
        let stream = UnixStream::connect(&self.path).await?;
        if stream.peer_cred()?.uid() != self.uid {
            return Err(io::Error::other("another user has replaced the server's socket"));
        }
        Ok(stream)
    }
}

impl Transport for LocalServer {
    fn connect(&self, server: &ServerAddress) -> Connecting {
        let (local, server) = (self.clone(), server.clone());
        Box::pin(async move {
            // `Stream` only reads and writes, which is the same for all stream sockets.
            let stream = local
                .dial()
                .await
                .and_then(|unix| TcpStream::from_std(OwnedFd::from(unix.into_std()?).into()));
            match stream {
                Ok(stream) => Ok(Box::new(stream) as Box<dyn Stream>),
                Err(error) => Err(AttemptError::Connect { server, error }),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::UnixListener;

    use super::*;

    #[tokio::test]
    async fn a_socket_stands_only_for_the_listeners_of_its_server() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ostler-7-8.sock");
        assert_eq!(ports(&path), Some(vec![7, 8]));
        let mock = UnixListener::bind(&path).unwrap();
        let description = serde_json::json!({ "addresses": ["127.0.0.1:7"], "path": path });
        let requests = Arc::new(AtomicUsize::new(0));
        let counter = requests.clone();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = mock.accept().await {
                if stream.read(&mut [0; 1024]).await.unwrap() > 0 {
                    counter.fetch_add(1, Ordering::Relaxed);
                    stream
                        .write_all(format!("HTTP/1.0 200 OK\r\n\r\n{description}").as_bytes())
                        .await
                        .unwrap();
                }
            }
        });
        let own = rustix::process::geteuid().as_raw();
        let link = dir.path().join("ostler-7.sock");
        std::os::unix::fs::symlink(&path, &link).unwrap();
        for (path, address, uid, expected) in [
            (&path, "127.0.0.1:7", own, true),
            (&path, "127.0.0.2:7", own, false),
            (&path, "127.0.0.1:7", own + 1, false),
            (&link, "127.0.0.1:7", own, false),
        ] {
            let found = open_if_owner(path, &[TcpSocket::listening(address, uid)]).await;
            assert_eq!(matches!(found, Found::Server(_)), expected, "{path:?} {address} {uid}");
            assert_eq!(requests.swap(0, Ordering::Relaxed), usize::from(uid == own));
        }
    }
}
