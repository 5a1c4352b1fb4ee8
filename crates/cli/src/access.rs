//! The way from a command to a server. `target` resolves the options, and [`Access`] has the transport and the credentials.

mod client_addresses;
mod client_configuration;
pub(crate) mod endpoint;
mod listeners;
pub(crate) mod local;
mod login;
mod ports;
mod relay;
mod server_list;
mod target;

pub(crate) use client_addresses::{MemberAddress, configured_members};
pub(crate) use server_list::ServerList;
pub(crate) use target::{Choice, Session, Target, TargetArgs, TargetError};

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};

use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser as _};
pub use ostler_client::ConnectString;
use ostler_client::connection::net::timeout;
use ostler_client::connection::{self, Client, ConnectError, ConnectOptions, Event};
use ostler_client::sasl::JaasFileError;
use ostler_client::tls::{Tls, TlsError, TlsSettings};
use ostler_client::{AttemptError, Options, ServerAddress, Stream, Tcp, Transport};
use ostler_tls::rustls::ClientConfig;
use ostler_types::ErrorCode;
use ostler_values::jvm_flags::JvmFlags;
use tokio::sync::mpsc::UnboundedReceiver;

use self::client_configuration::Defaults;
use self::ports::{Redirected, Redirects};
use self::relay::Relay;
use crate::four_letter::NOT_ALLOWED;

/// The longest frame of the protocol. Commands leave the limits of requests and replies to the servers.
pub(crate) const MAX_FRAME_BYTES: usize = i32::MAX as usize;

/// Timeout for opening the session of an administrative command.
const CONNECT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);
/// Timeout for closing a session. Without confirmation, the session expires instead.
pub(crate) const CLOSE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

/// The option for TLS and SASL.
#[derive(Args, Clone, Debug, Default)]
pub struct AccessArgs {
    /// ZooKeeper client configuration file for TLS and SASL (zookeeper.client.secure, zookeeper.ssl.trustStore.location
    /// and so on). `ostler tls create` generates one
    // An empty value overrides the environment variable and selects no file.
    #[arg(
        long,
        value_name = "FILE",
        env = "OSTLER_CLIENT_CONFIGURATION",
        value_parser = OsStringValueParser::new().try_map(|name| match name.is_empty() {
            true => Ok(ClientFile::Unread(PathBuf::new())),
            false => Access::read(Some(Path::new(&name)), &jvm_flags(&[])).map(|access| ClientFile::Read(Box::new(access))),
        }),
        global = true
    )]
    client_configuration: Option<ClientFile>,
}

#[derive(Clone, Debug)]
enum ClientFile {
    Read(Box<Access>),
    /// The empty path stands for no file.
    Unread(PathBuf),
}

impl AccessArgs {
    /// Returns the configured connection settings, or the default.
    pub fn get(&self) -> Access {
        match &self.client_configuration {
            Some(ClientFile::Read(access)) => Access::clone(access),
            Some(ClientFile::Unread(_)) | None => Access::default(),
        }
    }

    /// Leaves the file to [`read_with`](Self::read_with), because it may be incomplete without the command's `-D` options.
    pub(crate) fn deferred(option: clap::Arg) -> clap::Arg {
        option.value_parser(OsStringValueParser::new().map(|name| ClientFile::Unread(name.into())))
    }

    pub(crate) fn read_with(&mut self, flags: &JvmFlags) -> Result<(), AccessError> {
        let path = match &self.client_configuration {
            Some(ClientFile::Read(_)) => return Ok(()),
            Some(ClientFile::Unread(path)) if !path.as_os_str().is_empty() => Some(path.as_path()),
            Some(ClientFile::Unread(_)) | None => None,
        };
        self.client_configuration = Some(ClientFile::Read(Box::new(Access::read(path, flags)?)));
        Ok(())
    }
}

/// Returns the options from ZooKeeper's scripts, followed by the `-D` options `defined`.
pub(crate) fn jvm_flags(defined: &[String]) -> JvmFlags {
    JvmFlags::from_variable("OSTLER_CLIENT_JVMFLAGS", defined)
}

/// Error from loading a client configuration file.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    /// The file is unreadable or not UTF-8.
    #[error("cannot read {}: {source}", path.display())]
    File {
        /// The configuration file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// Invalid settings, each with its place.
    #[error("{}", .0.join("\n"))]
    Content(Vec<String>),
    /// A key store or trust store referenced by the file is unusable.
    #[error("{}: {source}", path.display())]
    Tls {
        /// The configuration file.
        path: PathBuf,
        /// The underlying error, which includes the store's path.
        source: TlsError,
    },
    /// The JAAS file referenced by the file is unusable.
    #[error("{}: {source}", path.display())]
    Login {
        /// The configuration file.
        path: PathBuf,
        /// The underlying error, which includes the JAAS file's path.
        source: JaasFileError,
    },
}

/// Transport and credentials for connecting to servers. Clones share the transport.
#[derive(Clone)]
pub struct Access {
    transport: Arc<dyn Transport>,
    tls: Option<Tls>,
    tls_settings: Option<Arc<TlsSettings>>,
    logs_in: bool,
    /// USER:PASSWORD of the digest scheme.
    pub(crate) identities: Vec<String>,
    defaults: Defaults,
    redirects: Redirects,
    /// The server on this machine, for the words that a client port does not answer.
    relay: Option<Arc<Relay>>,
}

impl Default for Access {
    /// Plain TCP without authentication.
    fn default() -> Self {
        Access {
            transport: Arc::new(Tcp),
            tls: None,
            tls_settings: None,
            logs_in: false,
            identities: Vec::new(),
            defaults: Defaults::default(),
            redirects: Redirects::default(),
            relay: None,
        }
    }
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access").field("tls", &self.tls).finish_non_exhaustive()
    }
}

impl Access {
    pub(crate) fn read(path: Option<&Path>, flags: &JvmFlags) -> Result<Access, AccessError> {
        let wanted = client_configuration::read(path, flags)?;
        for warning in &wanted.warnings {
            eprintln!("warning: {warning}");
        }
        let path = path.unwrap_or(Path::new(ostler_values::jvm_flags::SOURCE));
        let tls = wanted.tls.as_ref().map(Tls::new).transpose();
        let tls = tls.map_err(|source| AccessError::Tls { path: path.to_owned(), source })?;
        let transport: Arc<dyn Transport> = match &tls {
            Some(tls) => Arc::new(tls.clone()),
            None => Arc::new(Tcp),
        };
        let login = wanted
            .login
            .over(&transport)
            .map_err(|source| AccessError::Login { path: path.to_owned(), source })?;
        let (tls_settings, defaults, logs_in) = (wanted.tls.map(Arc::new), wanted.defaults, login.is_some());
        let transport = login.unwrap_or(transport);
        Ok(Access { transport, tls, tls_settings, logs_in, defaults, ..Access::default() })
    }

    /// Returns the TLS settings, if any. Used by load generators, which open their own sockets.
    pub fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    /// Returns the files and options of TLS, if any. Used by the proxy, which reloads the files.
    pub fn tls_settings(&self) -> Option<&TlsSettings> {
        self.tls_settings.as_deref()
    }

    /// Returns the same TLS settings for a connection to an HTTP port.
    pub(crate) fn https(&self) -> Result<Option<Arc<ClientConfig>>, TlsError> {
        self.tls_settings.as_ref().map(|settings| Ok(settings.client()?.config)).transpose()
    }

    /// Whether connections authenticate with SASL.
    pub fn logs_in(&self) -> bool {
        self.logs_in
    }

    /// Returns client options that use this transport.
    pub fn options(&self) -> Options {
        let options = Options::new().transport(self.transport());
        self.identities
            .iter()
            .fold(options, |options, identity| options.identity("digest", identity.as_bytes()))
    }

    fn transport(&self) -> Redirected {
        Redirected { transport: self.transport.clone(), redirects: self.redirects.clone() }
    }

    /// Opens a single connection with a session to the server at `address` (HOST:PORT).
    ///
    /// # Errors
    /// [`ConnectError`]
    pub async fn connect(
        &self,
        address: &str,
        options: &ConnectOptions,
    ) -> Result<(Client, UnboundedReceiver<Event>), ConnectError> {
        let limit = options.connect_timeout;
        let open = async || -> Result<_, ConnectError> {
            let stream =
                timeout(limit, self.dial(address)).await.map_err(|_| ConnectError::TimedOut(limit))??;
            Client::over(stream, options).await
        };
        let (client, events) = match open().await {
            Err(error) if ports::may_be_http(&error) && self.redirect(address).await? => open().await?,
            opened => opened?,
        };
        self.warn_of_plaintext(address.parse().ok().as_slice()).await;
        for identity in &self.identities {
            let refused = |error| io::Error::other(format!("authentication failed: {error}"));
            client.add_auth("digest", identity.as_bytes()).await.map_err(refused)?;
        }
        Ok((client, events))
    }

    /// Opens the session of an administrative command.
    pub(crate) async fn open(&self, address: &str) -> Result<Client, ConnectError> {
        let options = ConnectOptions {
            connect_timeout: CONNECT_TIMEOUT,
            max_frame_bytes: MAX_FRAME_BYTES,
            ..ConnectOptions::default()
        };
        Ok(self.connect(address, &options).await?.0)
    }

    /// Warns if a password would go to a client port of another machine without TLS.
    pub(crate) async fn warn_of_plaintext(&self, servers: &[ServerAddress]) {
        for server in servers.iter().filter(|_| !self.identities.is_empty() && !self.is_encrypted()) {
            warn_if_remote(server).await;
        }
    }

    /// Sends a four-letter word to the server at `address` and returns up to `max_bytes` of the response.
    ///
    /// # Errors
    /// The server is unreachable.
    pub async fn ask(&self, address: &str, word: &[u8; 4], max_bytes: usize) -> io::Result<Vec<u8>> {
        if let Some(answer) = self.relayed(address, word, None).await {
            return answer;
        }
        let ask = async || connection::ask(&*self.dial(address).await?, word, max_bytes).await;
        let mut answer = ask().await;
        let may_be_http =
            answer.as_ref().map_or_else(ports::is_garbled, |answer| answer.starts_with(b"HTTP/"));
        if may_be_http && self.redirect(address).await? {
            answer = ask().await;
        }
        let answer = answer?;
        self.relayed(address, word, Some(&answer)).await.unwrap_or(Ok(answer))
    }

    /// Sends a word through the server on this machine, if the member at `address` has only a TLS port, or if `direct`, the beginning
    /// of the response on its client port, is a refusal.
    pub(crate) async fn relayed(
        &self,
        address: &str,
        word: &[u8; 4],
        direct: Option<&[u8]>,
    ) -> Option<io::Result<Vec<u8>>> {
        let (relay, address) = (self.relay.as_ref()?, address.parse().ok()?);
        match direct {
            None if self.is_encrypted() => None,
            None => Some(relay.ask(relay.tls_only_member(&address).await?, word).await),
            Some(text) if text.starts_with(word) && String::from_utf8_lossy(text).contains(NOT_ALLOWED) => {
                Some(relay.ask(relay.member(&address).await?, word).await)
            }
            Some(_) => None,
        }
    }

    /// Sends a word to an Ostler server with the rights of an administrator: through the server on this machine, or with the
    /// credentials. Returns `None` if there are neither.
    pub(crate) async fn ask_as_admin(
        &self,
        address: &ServerAddress,
        word: &[u8; 4],
        time_limit: std::time::Duration,
    ) -> Option<Result<String, String>> {
        let relayed =
            async { Some(self.relay.as_ref()?.ask(self.relay.as_ref()?.member(address).await?, word).await) };
        if let Some(answer) = timeout(time_limit, relayed).await.ok()? {
            return Some(
                answer
                    .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
                    .map_err(|error| error.to_string()),
            );
        }
        if !self.logs_in && !self.is_encrypted() && self.identities.is_empty() {
            return None;
        }
        let api = endpoint::Endpoint::remote(&[address.to_string().parse().ok()?], self, None).ok()?;
        let answer = api
            .get(
                "response",
                &crate::http::target(&format!("words/{}", String::from_utf8_lossy(word)), &[]),
                time_limit,
            )
            .await;
        api.close().await;
        Some(answer.map_err(|error| error.to_string()))
    }

    /// Returns the server on this machine, for a command that sends words.
    pub(crate) fn relay(&self) -> Option<&Relay> {
        self.relay.as_deref()
    }

    pub(crate) async fn dial(&self, address: &str) -> io::Result<Box<dyn Stream>> {
        let server = address.parse::<ServerAddress>();
        let server = server.map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        // Strip the address from the error: the caller reports it.
        self.transport().connect(&server).await.map_err(|error| match error {
            AttemptError::Servers(error)
            | AttemptError::Lookup { error, .. }
            | AttemptError::Connect { error, .. } => error,
            other => io::Error::other(other.to_string()),
        })
    }

    /// Whether TLS is in use. Secure client ports are not listed in `/zookeeper/config`.
    pub(crate) fn is_encrypted(&self) -> bool {
        self.tls.is_some()
    }
}

/// Closes the session of an administrative command. If that fails, the session expires.
pub(crate) async fn close(client: &Client) {
    let _ = timeout(CLOSE_TIMEOUT, client.close()).await;
}

/// Warns, once in a process, that a password is sent in clear to `server`.
async fn warn_if_remote(server: &ServerAddress) {
    static WARNING: Once = Once::new();
    if !WARNING.is_completed() && !local::resolve(&server.host).await.into_iter().all(local::is_own) {
        WARNING.call_once(|| {
            eprintln!(
                "warning: the password is sent unencrypted to {server}; use --client-configuration with a TLS port, or run this \
                 command as root on a server's machine"
            );
        });
    }
}

/// Formats per-server errors, one per line.
pub(crate) struct ServerErrors<'a, E>(pub(crate) &'a [(String, E)]);

impl<E: fmt::Display> fmt::Display for ServerErrors<'_, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(server, why)| write!(f, "\n  {server}: {why}"))
    }
}

/// Returns the servers of a repeatable option as HOST:PORT, without their chroots.
pub fn addresses<'a>(lists: impl IntoIterator<Item = &'a ConnectString>) -> Vec<String> {
    lists.into_iter().flat_map(|list| &list.servers).map(ToString::to_string).collect()
}

/// Returns a hint to append to the message for this error code, or an empty string.
pub(crate) fn remedy(code: Option<ErrorCode>) -> &'static str {
    match code {
        Some(ErrorCode::SessionClosedRequireSaslAuth) => {
            "; use --client-configuration to supply a SASL login or a client certificate"
        }
        _ => "",
    }
}
