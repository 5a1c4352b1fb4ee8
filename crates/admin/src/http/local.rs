//! The Unix socket in the data directory (docs/reference/security.md, "The local socket"). It admits root, the server's
//! user and the directory's owner as the super user, because they control the data anyway.
//!
//! The first byte of a connection selects the protocol: HTTP for `/api/v1`, which needs no quorum, or the client
//! protocol.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hyper::{Method, StatusCode};
use ostler_engine::{AuditEntry, AuthSettings};
use ostler_types::AuthId;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixListener, UnixStream};

use super::activity::{Activity, TrackedStream};
use super::port::Port;
use super::server::Listener;
use super::{Client, Context, ContextSlot, HttpServer, LOCAL_LIMITS, Routes, api, connection, reply};

/// The client ports stand between these two, so that a command finds the socket of the server that it was given.
const PREFIX: &str = "ostler-";
const SUFFIX: &str = ".sock";
/// The address under which local callers appear in session lists and in the audit log.
const PEER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
const REFUSAL: &str = "HTTP/1.1 403 Forbidden\r\nConnection: close\r\n\r\n\
                       Permission denied: only root and the owner of the data directory may use this socket.\n";
/// The user id that Linux reports for all users that a user namespace does not map.
const UNMAPPED: u32 = 65_534;

/// The socket's file, which is removed when this value is dropped.
pub struct LocalSocket {
    path: PathBuf,
    _temporary: Option<TempDir>,
}

impl LocalSocket {
    /// Starts serving the socket of the server that listens on the client `addresses`. The caller holds the lock of the
    /// data directory until it has dropped the result.
    ///
    /// # Errors
    /// Neither the data directory nor the temporary directory can hold a socket.
    pub fn serve(
        http: &HttpServer,
        context: &Arc<Context>,
        addresses: &[SocketAddr],
    ) -> io::Result<LocalSocket> {
        let data_dir = std::path::absolute(&context.server.config.data.data_dir)?;
        let uid_map = std::fs::read_to_string("/proc/self/uid_map").ok();
        let owner = Some(data_dir.metadata()?.uid()).filter(|&uid| is_one_user(uid, uid_map.as_deref()));
        let ports: BTreeSet<u16> = addresses.iter().map(SocketAddr::port).collect();
        let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
        let (listener, socket) = bind(&data_dir, &format!("{PREFIX}{}{SUFFIX}", ports.join("-")))?;
        let user = rustix::process::geteuid();
        if user.is_root() {
            // If this fails, root can still connect.
            let _ = std::os::unix::fs::lchown(&socket.path, owner, None);
        }
        listener.set_nonblocking(true)?;
        let description = serde_json::json!({
            "server": context.server.server_id(),
            "addresses": addresses,
            "path": socket.path.to_string_lossy(),
            "is_tls_only": context.server.client_port.is_none(),
            "required_schemes": context.credentials.settings().required,
        })
        .to_string();
        let routes = local_routes(ContextSlot::new(context.clone().into()), description);
        let _runtime = http.enter();
        let listener = LocalListener {
            listener: UnixListener::from_std(listener)?,
            users: [0, user.as_raw()].into_iter().chain(owner).collect(),
            context: context.clone(),
        };
        http.listen(vec![listener], routes, LOCAL_LIMITS, None);
        Ok(socket)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for LocalSocket {
    fn drop(&mut self) {
        // If this fails, the next start removes the file.
        let _ = std::fs::remove_file(&self.path);
    }
}

/// Returns the routes of the socket. `description` is the JSON of `/local`.
pub fn local_routes(context: ContextSlot, description: String) -> Routes {
    let mut routes = Routes::new(context);
    api::add(&mut routes);
    api::relay::add(&mut routes);
    routes.add(Method::GET, "/local", move |_| {
        std::future::ready(reply(StatusCode::OK, "application/json", description.clone()))
    });
    routes
}

/// Whether `uid` identifies a single user, given the user namespace of this process.
fn is_one_user(uid: u32, uid_map: Option<&str>) -> bool {
    uid != UNMAPPED || uid_map.is_none_or(|map| map.split_whitespace().eq(["0", "0", "4294967295"]))
}

/// Creates the socket in `data_dir`, or in a temporary directory if the path is too long for a socket or the file
/// system has no sockets.
fn bind(data_dir: &Path, name: &str) -> io::Result<(std::os::unix::net::UnixListener, LocalSocket)> {
    let bind_in = |dir: &Path| std::os::unix::net::UnixListener::bind(dir.join(name));
    match remove_stale(data_dir).and_then(|()| bind_in(data_dir)) {
        Ok(listener) => Ok((listener, LocalSocket { path: data_dir.join(name), _temporary: None })),
        Err(error) => {
            tracing::info!(%error, "cannot create a socket in the data directory; using a temporary directory");
            let dir = tempfile::Builder::new().prefix(PREFIX).tempdir()?;
            Ok((bind_in(dir.path())?, LocalSocket { path: dir.path().join(name), _temporary: Some(dir) }))
        }
    }
}

/// Removes the sockets of killed servers, which may have had other ports.
fn remove_stale(data_dir: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(data_dir)? {
        let entry = entry?;
        let is_ours = |name: &str| name.starts_with(PREFIX) && name.ends_with(SUFFIX);
        if entry.file_name().to_str().is_some_and(is_ours) && entry.file_type()?.is_socket() {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

struct LocalListener {
    listener: UnixListener,
    /// The admitted user ids.
    users: Vec<u32>,
    context: Arc<Context>,
}

impl Listener for LocalListener {
    type Accepted = UnixStream;

    async fn accept(&self) -> io::Result<UnixStream> {
        Ok(self.listener.accept().await?.0)
    }

    async fn serve(&self, stream: UnixStream, activity: Arc<Activity>, port: Arc<Port>) {
        if let Err(error) = self.admit(stream, activity, port).await {
            tracing::debug!(%error, "a connection to the local socket failed");
        }
    }
}

impl LocalListener {
    /// Checks the peer's user id and serves the connection. The file's mode is not relied on: it depends on the umask.
    async fn admit(
        &self,
        mut stream: UnixStream,
        activity: Arc<Activity>,
        port: Arc<Port>,
    ) -> io::Result<()> {
        let uid = stream.peer_cred()?.uid();
        if !self.users.contains(&uid) {
            if let Some(audit) = &self.context.server.audit {
                let reason = format!("on the local socket: uid {uid} does not own the data directory");
                audit.record(AuditEntry::sessionless_login(PEER.ip(), reason));
            }
            // A response that precedes the request is a protocol error to HTTP clients.
            stream.read_u8().await?;
            stream.write_all(REFUSAL.as_bytes()).await?;
            connection::close(stream).await;
            return Ok(());
        }
        let identities =
            vec![AuthId::new("super", ""), AuthId::new(AuthSettings::LOCAL_SCHEME, format!("uid={uid}"))];
        // Only this type can peek, and workers take no other. Both use only calls that all stream sockets support.
        let stream = TcpStream::from_std(OwnedFd::from(stream.into_std()?).into())?;
        let mut first = [0];
        // A connect request begins with the high byte of its length.
        if stream.peek(&mut first).await? == 1 && first == [0] {
            if let Err(refusal) = self.context.server.serve_client(stream.into_std()?, PEER, identities) {
                refusal.log(PEER);
            }
            return Ok(());
        }
        let client =
            Client { address: PEER, local: PEER.ip(), is_encrypted: false, identities: identities.into() };
        let stream = TrackedStream { stream, activity: activity.clone() };
        connection::serve_requests(stream, client, activity, port).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_owner_outside_the_user_namespace_is_not_admitted() {
        let rootless = Some("0 1000 1\n1 100000 65536\n");
        assert!(!is_one_user(UNMAPPED, rootless));
        assert!(is_one_user(1_001, rootless));
        assert!(is_one_user(UNMAPPED, Some("         0          0 4294967295\n")));
    }
}
