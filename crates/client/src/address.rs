//! Addresses of servers: connection strings, and other sources.

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::str::FromStr;
use std::sync::Arc;

use ostler_types::member::host_port;
use ostler_types::{PathError, ZnodePath};

/// ZooKeeper's default client port, used for addresses that do not specify one.
pub const DEFAULT_PORT: u16 = 2181;

/// The prefixes of connection strings in Mesos and in Dubbo.
const SCHEMES: [&str; 2] = ["zk://", "zookeeper://"];

/// A server address: a host name or IP address, and a port. A host name is resolved again on every connection attempt
/// and may resolve to several addresses.
///
/// ```
/// use ostler_client::{DEFAULT_PORT, ServerAddress};
///
/// let server: ServerAddress = "zk1".parse()?;
/// assert_eq!((server.host.as_str(), server.port), ("zk1", DEFAULT_PORT));
/// let server: ServerAddress = "[fd00::3]:2182".parse()?;
/// assert_eq!((server.host.as_str(), server.port), ("fd00::3", 2182));
/// # Ok::<_, ostler_client::AddressError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServerAddress {
    /// Name or IP address, without brackets.
    pub host: String,
    /// TCP port.
    pub port: u16,
}

impl fmt::Display for ServerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&host_port(&self.host, self.port))
    }
}

impl FromStr for ServerAddress {
    type Err = AddressError;

    /// `host`, `host:port`, `[ipv6]`, `[ipv6]:port`.
    fn from_str(text: &str) -> Result<Self, AddressError> {
        let wrong = || AddressError::Server(text.to_owned());
        let (host, port) = match text.strip_prefix('[') {
            Some(rest) => {
                let (host, rest) = rest.split_once(']').ok_or_else(wrong)?;
                let _: std::net::Ipv6Addr =
                    host.split('%').next().unwrap_or(host).parse().map_err(|_| wrong())?;
                match rest {
                    "" => (host, None),
                    _ => (host, Some(rest.strip_prefix(':').ok_or_else(wrong)?)),
                }
            }
            // More than one colon: an IPv6 address needs brackets, or its end would be taken for a port.
            None if text.matches(':').count() > 1 => return Err(wrong()),
            None => text.split_once(':').map_or((text, None), |(host, port)| (host, Some(port))),
        };
        if host.is_empty() || host.contains(char::is_whitespace) {
            return Err(wrong());
        }
        let port = port.map_or(Ok(DEFAULT_PORT), str::parse).map_err(|_| wrong())?;
        if port == 0 {
            return Err(wrong());
        }
        Ok(ServerAddress { host: host.to_owned(), port })
    }
}

impl From<std::net::SocketAddr> for ServerAddress {
    fn from(address: std::net::SocketAddr) -> Self {
        ServerAddress { host: address.ip().to_string(), port: address.port() }
    }
}

/// An error from parsing a connection string.
///
/// ```
/// use ostler_client::ConnectString;
///
/// let error = "zk1:2181,::1".parse::<ConnectString>().unwrap_err();
/// assert_eq!(error.to_string(), r#""::1" is not a valid server address (host:port, or [ipv6]:port)"#);
/// ```
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// A server address is invalid.
    #[error("{0:?} is not a valid server address (host:port, or [ipv6]:port)")]
    Server(String),
    /// The connection string contains no servers.
    #[error("the connection string names no server")]
    NoServers,
    /// The chroot suffix is not a valid path.
    #[error("chroot {chroot:?}: {error}")]
    Chroot {
        /// The chroot as given.
        chroot: String,
        /// The reason the path is invalid.
        error: PathError,
    },
}

/// A connection string, `host1:port,host2:port,[::1]:port/chroot`, as for all ZooKeeper clients. Spaces around a
/// server, and the prefix `zk://` or `zookeeper://`, are ignored.
///
/// ```
/// use ostler_client::ConnectString;
///
/// let string: ConnectString = "zk1,zk2:2182,[fd00::3]:2181/app".parse().unwrap();
/// assert_eq!(string.servers.len(), 3);
/// assert_eq!(string.servers[2].to_string(), "[fd00::3]:2181");
/// assert_eq!(string.chroot.to_string(), "/app");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectString {
    /// The servers in the order written; at least one.
    pub servers: Vec<ServerAddress>,
    /// The client's root.
    pub chroot: Chroot,
}

impl FromStr for ConnectString {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let (mut servers, mut rest) = (Vec::new(), text);
        let chroot = loop {
            rest = rest.trim_start();
            rest = SCHEMES.iter().find_map(|scheme| rest.strip_prefix(scheme)).unwrap_or(rest);
            let (server, after) = rest.split_at(rest.find([',', '/']).unwrap_or(rest.len()));
            servers.extend(Some(server.trim_end()).filter(|server| !server.is_empty()));
            match after.strip_prefix(',') {
                Some(others) => rest = others,
                None if after.is_empty() => break Chroot::default(),
                None => break Chroot::new(after.trim_end())?,
            }
        };
        let servers = servers.into_iter().map(str::parse).collect::<Result<Vec<_>, _>>()?;
        if servers.is_empty() {
            return Err(AddressError::NoServers);
        }
        Ok(ConnectString { servers, chroot })
    }
}

/// The znode that a client sees as `/`. The default is the real root.
///
/// ```
/// # ostler_doctest::serve(async |servers| {
/// use ostler_client::{Chroot, Options, ServerAddress};
///
/// let registry: Vec<ServerAddress> = vec![servers.parse()?];
/// let client = Options::new().connect_with(registry, Chroot::new("/app")?).await?;
/// client.ensure_path("/").await?;
/// # Ok(()) });
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Chroot(Option<Arc<str>>);

impl Chroot {
    /// A chroot at `path`. `/` means none.
    ///
    /// ```
    /// use ostler_client::Chroot;
    ///
    /// assert_eq!(Chroot::new("/")?, Chroot::default());
    /// assert!(Chroot::new("/app/").is_err());
    /// # Ok::<_, ostler_client::AddressError>(())
    /// ```
    ///
    /// # Errors
    /// [`AddressError::Chroot`]
    pub fn new(path: &str) -> Result<Chroot, AddressError> {
        match ZnodePath::parse(path) {
            Ok(path) if path.is_root() => Ok(Chroot(None)),
            Ok(path) => Ok(Chroot(Some(path.as_str().into()))),
            Err(error) => Err(AddressError::Chroot { chroot: path.to_owned(), error }),
        }
    }

    /// Converts a client's path to the path at the server.
    pub(crate) fn to_server(&self, path: &str) -> String {
        match &self.0 {
            None => path.to_owned(),
            Some(chroot) if path == "/" => chroot.to_string(),
            Some(chroot) => format!("{chroot}{path}"),
        }
    }

    /// Converts a path at the server to the client's. A path outside the chroot, which a server does not send, stays as
    /// it is.
    pub(crate) fn to_client(&self, path: String) -> String {
        match self.0.as_deref().and_then(|chroot| path.strip_prefix(chroot)) {
            None => path,
            Some("") => "/".to_owned(),
            Some(rest) if rest.starts_with('/') => rest.to_owned(),
            Some(_) => path,
        }
    }
}

impl fmt::Display for Chroot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.as_deref().unwrap_or("/"))
    }
}

/// A source of server addresses other than a connection string: a registry, a file that changes, DNS SRV records.
///
/// ```
/// # ostler_doctest::serve(async |servers| {
/// use std::io;
/// use std::pin::Pin;
///
/// use ostler_client::{Chroot, Options, ServerAddress, Servers};
///
/// /// A registry with one server.
/// struct Registry(String);
///
/// impl Servers for Registry {
///     fn servers(&self) -> Pin<Box<dyn Future<Output = io::Result<Vec<ServerAddress>>> + Send + '_>> {
///         Box::pin(async { Ok(vec![self.0.parse().map_err(io::Error::other)?]) })
///     }
/// }
///
/// let client = Options::new().connect_with(Registry(servers.to_owned()), Chroot::default()).await?;
/// # Ok(()) });
/// ```
pub trait Servers: Send + Sync + 'static {
    /// Returns the current list of servers. Called before the first attempt, and again whenever every server of the
    /// previous list has been tried. An error, an empty list, or no result within 10 s
    /// ([`Options::attempt_timeout`](crate::Options::attempt_timeout)) counts as a failed attempt, and the call is
    /// repeated after a backoff.
    fn servers(&self) -> Pin<Box<dyn Future<Output = io::Result<Vec<ServerAddress>>> + Send + '_>>;
}

impl Servers for Vec<ServerAddress> {
    fn servers(&self) -> Pin<Box<dyn Future<Output = io::Result<Vec<ServerAddress>>> + Send + '_>> {
        let servers = self.clone();
        Box::pin(async move { Ok(servers) })
    }
}

impl<S: Servers + ?Sized> Servers for Arc<S> {
    fn servers(&self) -> Pin<Box<dyn Future<Output = io::Result<Vec<ServerAddress>>> + Send + '_>> {
        (**self).servers()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_strings() {
        let parse = |text: &str| text.parse::<ConnectString>();
        let shown = |text: &str| {
            let string = parse(text).unwrap();
            let servers: Vec<String> = string.servers.iter().map(ToString::to_string).collect();
            format!("{} {}", servers.join(" "), string.chroot)
        };
        assert_eq!(shown("a"), "a:2181 /");
        assert_eq!(shown(" a:1 , b "), "a:1 b:2181 /");
        assert_eq!(shown("a,b:3/"), "a:2181 b:3 /");
        assert_eq!(shown("[::1],[fe80::1%eth0]:5/x/y"), "[::1]:2181 [fe80::1%eth0]:5 /x/y");
        assert_eq!(shown("zk://a:1, b:2,/x,y "), "a:1 b:2 /x,y");
        assert_eq!(shown(" zookeeper://a,zk://[::1]:2/x"), "a:2181 [::1]:2 /x");
        for server in ["::1", "a:b", "a:0", "a:65536", ":1", "[::1", "[::1]2", "[x]:1", "a b"] {
            assert_eq!(parse(server), Err(AddressError::Server(server.to_owned())));
        }
        for none in ["", ",", "/a"] {
            assert_eq!(parse(none), Err(AddressError::NoServers));
        }
        for chroot in ["/a/", "//", "/a/../b"] {
            assert!(matches!(parse(&format!("a{chroot}")), Err(AddressError::Chroot { .. })), "{chroot}");
        }
    }

    #[test]
    fn paths_in_a_chroot_and_back() {
        let chroot = Chroot::new("/app").unwrap();
        for (client, server) in [("/", "/app"), ("/a/b", "/app/a/b")] {
            assert_eq!(chroot.to_server(client), server);
            assert_eq!(chroot.to_client(server.to_owned()), client);
        }
        assert_eq!(chroot.to_client("/apple".to_owned()), "/apple");
        let none = Chroot::default();
        assert_eq!(
            (none.to_server("/a"), none.to_client("/a".to_owned())),
            ("/a".to_owned(), "/a".to_owned())
        );
    }
}
