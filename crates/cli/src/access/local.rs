//! Finds and uses the Unix socket of a server on this machine, which admits root and the owner of the data directory as
//! the super user (docs/reference/security.md, "The local socket").
//!
//! A socket stands for an address only if its server listens there: the server must report that address, and the kernel
//! must report the same user for both sockets. Any user can create a socket or a symbolic link with a fitting name.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use hyper::{Method, StatusCode};
use ostler_client::{AttemptError, ConnectString, Connecting, ServerAddress, Stream, Transport};
use ostler_platform::tcp_table::{self, TcpSocket, TcpState};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::net::{TcpStream, UnixStream, lookup_host};
use tokio::time::timeout;

use super::{Access, listeners};
use crate::http::{self, ApiError};

/// The client address of commands that are given no server.
const DEFAULT_SERVER: (Ipv4Addr, u16) = (Ipv4Addr::LOCALHOST, 2181);
/// Timeout for a server's description of itself.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The remedy that needs no credentials.
pub(crate) const AS_OWNER: &str = "On a server's machine, run this command without credentials, as root (sudo) or as \
    the owner of the data directory; --data-dir selects the server.";

/// The option that selects a local server by its directory.
#[derive(Args, Clone, Debug)]
pub(crate) struct LocalArgs {
    /// Use the server on this machine that has this dataDir. On Linux, the server is also found by its client address
    #[arg(long, value_name = "DIR", global = true)]
    data_dir: Option<PathBuf>,
}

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
    /// The addresses of its client ports. Empty until [`describe`](Self::describe) has returned.
    addresses: Vec<SocketAddr>,
}

/// Returns `servers`, or the default if it is empty.
pub(crate) fn or_default(servers: &[String]) -> Vec<String> {
    if servers.is_empty() { vec![SocketAddr::from(DEFAULT_SERVER).to_string()] } else { servers.to_vec() }
}

impl LocalArgs {
    pub(crate) fn has_directory(&self) -> bool {
        self.data_dir.is_some()
    }

    /// Returns `servers` or the default, for a command that must never choose the only local server instead.
    pub(crate) fn or_default(&self, servers: &[String]) -> Vec<String> {
        if self.data_dir.is_some() { servers.to_vec() } else { or_default(servers) }
    }

    /// Like [`find`](Self::find), for a command that otherwise connects to the client ports with `access`.
    pub(crate) async fn for_clients(
        &self,
        servers: &[String],
        has_auth_file: bool,
        access: &Access,
    ) -> Result<Option<LocalServer>, LocalError> {
        // A certificate may be the super user's, and is then also valid on the other servers if the local one fails.
        let has_credentials = access.logs_in() || (access.is_encrypted() && servers.len() > 1);
        if has_credentials && self.data_dir.is_none() {
            return Ok(None);
        }
        match self.find(servers, has_auth_file).await? {
            Found::Server(server) => Ok(Some(server)),
            // The client port may admit this user by its address or certificate.
            Found::Denied(_) | Found::Nothing => Ok(None),
            Found::DeniedElsewhere(dir) => Err(LocalError::Denied(dir)),
        }
    }

    /// Looks for one of `servers` on this machine. Without any, that is the default server or, if its port is closed,
    /// the only one. A user who has given credentials wants to use them, and gets no local server.
    pub(crate) async fn find(&self, servers: &[String], has_auth_file: bool) -> Result<Found, LocalError> {
        match &self.data_dir {
            Some(_) if has_auth_file || !servers.is_empty() => return Err(LocalError::Conflict),
            Some(dir) => return in_directory(dir).await.map(Found::Server),
            None if has_auth_file => return Ok(Found::Nothing),
            None => {}
        }
        let sockets: Vec<PathBuf> = listeners::unix().filter(|path| ports(path).is_some()).collect();
        let tcp = if sockets.is_empty() { Vec::new() } else { tcp_table::sockets(&[TcpState::Listen]) };
        if servers.is_empty() && tcp_table::accepting(&tcp, DEFAULT_SERVER.into()).is_none() {
            return only_server(&sockets, &tcp).await;
        }
        let mut found = Found::Nothing;
        let lists = or_default(servers).into_iter().filter_map(|server| server.parse::<ConnectString>().ok());
        for server in lists.flat_map(|list| list.servers) {
            for path in
                sockets.iter().filter(|path| ports(path).is_some_and(|ports| ports.contains(&server.port)))
            {
                let targets = lookup_host((&*server.host, server.port)).await.into_iter().flatten();
                let wanted: Vec<_> =
                    targets.filter_map(|target| tcp_table::accepting(&tcp, target)).collect();
                match open_if_owner(path, &wanted).await {
                    Found::Nothing => {}
                    denied @ (Found::Denied(_) | Found::DeniedElsewhere(_)) => found = denied,
                    server @ Found::Server(_) => return Ok(server),
                }
            }
        }
        Ok(found)
    }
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
        // A link could later be pointed at another server.
        let is_link = server.describe().await? != path;
        let listens = owned.any(|listener| server.addresses.contains(&listener.local));
        Ok((listens && !is_link).then_some(server))
    };
    match open.await {
        Ok(Some(server)) => Found::Server(server),
        Err(error) if is_denial(&error) => Found::Denied(path.parent().unwrap_or(path).to_owned()),
        Ok(None) | Err(_) => Found::Nothing,
    }
}

async fn only_server(sockets: &[PathBuf], tcp: &[TcpSocket]) -> Result<Found, LocalError> {
    let (mut servers, mut otherwise) = (Vec::new(), Found::Nothing);
    for path in sockets {
        match open_if_owner(path, tcp).await {
            Found::Server(server) => servers.push(server),
            Found::Denied(dir) | Found::DeniedElsewhere(dir) => otherwise = Found::DeniedElsewhere(dir),
            Found::Nothing => {}
        }
    }
    if servers.len() > 1 {
        servers.sort_by_key(|server| server.addresses[0]);
        return Err(LocalError::Several(servers.iter().map(LocalServer::address).collect()));
    }
    let Some(server) = servers.pop() else { return Ok(otherwise) };
    eprintln!("note: using the server on this machine at {}", server.address());
    Ok(Found::Server(server))
}

pub(crate) async fn in_directory(dir: &Path) -> Result<LocalServer, LocalError> {
    let opened = async {
        let mut paths = std::fs::read_dir(dir)?.flatten().map(|entry| entry.path());
        let path =
            paths.find(|path| ports(path).is_some()).ok_or_else(|| io::Error::other("it has no socket"))?;
        let mut server = LocalServer::at(&path).await?;
        server.describe().await.map(|_| server)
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
        Ok(LocalServer { path: path.to_owned(), uid, addresses: Vec::new() })
    }

    /// Asks the server for its addresses. Returns the path at which it has created its socket.
    async fn describe(&mut self) -> Result<PathBuf, ApiError> {
        #[derive(Deserialize)]
        struct Description {
            addresses: Vec<SocketAddr>,
            path: PathBuf,
        }
        let Description { addresses, path } =
            timeout(DESCRIBE_TIMEOUT, self.get("/local")).await.map_err(io::Error::from)??;
        if addresses.is_empty() {
            return Err(io::Error::other("the server has no client port").into());
        }
        self.addresses = addresses;
        Ok(path)
    }

    /// Returns an address at which this machine reaches the server's first client port.
    pub(crate) fn address(&self) -> String {
        let address = self.addresses[0];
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

    #[test]
    fn the_default_address_applies_unless_a_directory_is_given() {
        assert_eq!(LocalArgs { data_dir: None }.or_default(&[]), ["127.0.0.1:2181"]);
        assert_eq!(LocalArgs { data_dir: Some("data".into()) }.or_default(&[]), [""; 0]);
    }
}
