//! The options with which every command names its servers and its credentials, and the connection that they select.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use ostler_client::connection::net::timeout;
use ostler_client::connection::{Client, ConnectError};
use ostler_client::{Chroot, ConnectString};

use super::endpoint::{Endpoint, EndpointError};
use super::local::{self, Found, LocalError, LocalServer};
use super::relay::Relay;
use super::server_list::NamedServer;
use super::{Access, AccessArgs, ServerErrors, ServerList};
use crate::auth_file::{self, AuthFileError, SuperUserDenial};

const SERVER_VARIABLE: &str = "OSTLER_SERVER";
const AUTH_FILE_VARIABLE: &str = "OSTLER_AUTH_FILE";
const NO_SERVER: &str = "no server found: give a running server with --server, or its data directory with --data-dir and \
                         without --auth-file";

// clap does not read the variables: they would take precedence over the servers in a command's last argument.
#[derive(Args, Clone, Debug)]
pub(crate) struct TargetArgs {
    /// Client ports or HTTP ports of members [env: OSTLER_SERVER] [default: the server on this machine]
    #[arg(long, value_name = "HOST:PORT,...", global = true)]
    pub(crate) server: Vec<ServerList>,
    /// File whose first line holds digest credentials as USER:PASSWORD [env: OSTLER_AUTH_FILE]
    #[arg(long, value_name = "FILE", global = true)]
    auth_file: Option<PathBuf>,
    /// Use the local socket of the server on this machine that has this dataDir
    #[arg(long, value_name = "DIR", global = true)]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) access: AccessArgs,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum TargetError {
    #[error("no server accepted a session:{}", ServerErrors(.0))]
    Unreachable(Vec<(String, ConnectError)>),
    #[error("{SERVER_VARIABLE}: {0}")]
    Variable(String),
    #[error(transparent)]
    AuthFile(#[from] AuthFileError),
    #[error(transparent)]
    Local(#[from] LocalError),
}

/// The server that a command uses if it is given none, and 127.0.0.1:2181 is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Choice {
    /// The only server on this machine.
    AnyServer,
    /// The same if it has port 2181 or only TLS. Any other may belong to another ensemble, and a health check or a scheduled backup
    /// must fail while its own server is down.
    DefaultServer,
}

/// The options, with their defaults from the environment and the client configuration.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    lists: Vec<ServerList>,
    data_dir: Option<PathBuf>,
    pub(crate) access: Access,
}

/// An open session, and the way to open another on its server.
pub(crate) struct Session {
    pub(crate) client: Client,
    pub(crate) address: String,
    pub(crate) access: Access,
}

impl TargetArgs {
    pub(crate) fn resolve(&self) -> Result<Target, TargetError> {
        self.resolve_with(|name| std::env::var_os(name))
    }

    /// Like [`resolve`](Self::resolve), for a command about one particular server: a default list does not say which.
    pub(crate) fn resolve_one(&self) -> Result<Target, TargetError> {
        Ok(Target { lists: self.server.clone(), ..self.resolve()? })
    }

    fn resolve_with(
        &self,
        variable: impl Fn(&str) -> Option<std::ffi::OsString>,
    ) -> Result<Target, TargetError> {
        let (mut access, mut lists, mut auth_file) =
            (self.access.get(), self.server.clone(), self.auth_file.clone());
        // An empty variable also overrides the file.
        if lists.is_empty() && self.data_dir.is_none() {
            lists.extend(match variable(SERVER_VARIABLE) {
                Some(text) if text.is_empty() => None,
                Some(text) => Some(text.to_string_lossy().parse().map_err(TargetError::Variable)?),
                None => access.defaults.servers.clone(),
            });
            // One list serves all commands, so a host stands for the same port in each.
            lists.iter_mut().for_each(ServerList::fix_ports);
        }
        if auth_file.is_none() && self.data_dir.is_none() {
            let default =
                variable(AUTH_FILE_VARIABLE).map(PathBuf::from).or(access.defaults.auth_file.clone());
            auth_file = default.filter(|file| !file.as_os_str().is_empty());
        }
        access.identities.extend(auth_file::identity(auth_file.as_deref())?);
        if self.data_dir.is_some() && !(lists.is_empty() && auth_file.is_none()) {
            return Err(LocalError::Conflict.into());
        }
        Ok(Target { lists, data_dir: self.data_dir.clone(), access })
    }
}

impl Target {
    /// Returns the server on this machine that has this dataDir.
    pub(crate) fn of_data_dir(data_dir: PathBuf) -> Target {
        Target { lists: Vec::new(), data_dir: Some(data_dir), access: Access::default() }
    }

    fn given(&self) -> impl Iterator<Item = &NamedServer> {
        self.lists.iter().flat_map(|list| &list.servers)
    }

    pub(crate) fn has_servers(&self) -> bool {
        !self.lists.is_empty()
    }

    /// Returns the given servers, or the default client address.
    pub(crate) fn addresses(&self) -> Vec<String> {
        match self.has_servers() {
            true => self.lists.iter().flat_map(ServerList::addresses).collect(),
            false => vec![local::DEFAULT_SERVER.to_string()],
        }
    }

    /// Returns the given servers with their chroot, or the default client address.
    pub(crate) fn connect_string(&self) -> String {
        match &self.lists[..] {
            [list] => list.connect_string(),
            _ => self.addresses().join(",") + &self.chroot().map(Chroot::to_string).unwrap_or_default(),
        }
    }

    pub(crate) fn chroot(&self) -> Option<&Chroot> {
        self.lists.iter().map(|list| &list.chroot).find(|chroot| **chroot != Chroot::default())
    }

    pub(crate) fn denial(&self) -> SuperUserDenial {
        SuperUserDenial::with(&self.access.identities)
    }

    /// Looks for the server on this machine. A user who has given a password wants to use it, and gets none.
    pub(crate) async fn find(&self, choice: Choice) -> Result<Found, LocalError> {
        match &self.data_dir {
            Some(dir) => local::in_directory(dir).await.map(Found::Server),
            None if !self.access.identities.is_empty() => Ok(Found::Nothing),
            None => {
                local::find(&Vec::from_iter(self.given().map(|server| server.address.clone())), choice).await
            }
        }
    }

    /// Like [`find`](Self::find), for a command that otherwise connects to the client ports.
    pub(crate) async fn local(&self, choice: Choice) -> Result<Option<LocalServer>, LocalError> {
        // A certificate may be the super user's, and is then also valid on the other servers if the local one fails.
        let has_credentials =
            self.access.logs_in() || (self.access.is_encrypted() && self.given().count() > 1);
        if has_credentials && self.data_dir.is_none() {
            return Ok(None);
        }
        match self.find(choice).await? {
            Found::Server(server) => Ok(Some(server)),
            // The client port may admit this user by its address or certificate.
            Found::Denied(_) | Found::Nothing => Ok(None),
            Found::DeniedElsewhere(dir) => Err(LocalError::Denied(dir)),
        }
    }

    /// Returns the local server for the shell, whose scripts rely on ACLs. Without `--data-dir`, that is only a default server that
    /// would serve no request otherwise.
    pub(crate) async fn local_for_shell(&self) -> Result<Option<LocalServer>, LocalError> {
        if self.data_dir.is_some() {
            return self.local(Choice::DefaultServer).await;
        }
        if self.has_servers() || self.access.is_encrypted() {
            return Ok(None);
        }
        let server = self.local(Choice::DefaultServer).await?.filter(LocalServer::needs_client_configuration);
        Ok(server.inspect(|_| eprintln!("note: connecting as the super user, through the local socket")))
    }

    /// Opens a session on the local socket, or on the first client port that accepts one.
    pub(crate) async fn session(&self) -> Result<Session, TargetError> {
        let local =
            self.local(Choice::DefaultServer).await?.map(|server| (server.address(), server.access()));
        // Another server may have a quorum, and an ACL or a certificate may admit this user there.
        let others = if local.is_some() && !self.has_servers() { Vec::new() } else { self.addresses() };
        let own = local.as_ref().map(|(address, _)| address.clone());
        let others = others.into_iter().filter(|address| Some(address) != own.as_ref());
        let mut failed = Vec::new();
        for (address, access) in local.into_iter().chain(others.map(|address| (address, self.access.clone())))
        {
            match access.open(&address).await {
                Ok(client) => return Ok(Session { client, address, access }),
                Err(error) => failed.push((address, error)),
            }
        }
        Err(TargetError::Unreachable(failed))
    }

    /// Returns the servers for four-letter words, and the settings with which to send them.
    pub(crate) async fn words(&self, time_limit: Duration) -> Result<(ConnectString, Access), TargetError> {
        // A frozen server does not respond on its socket.
        let local = match timeout(time_limit, self.local(Choice::DefaultServer)).await {
            Ok(local) => local?,
            Err(late) => match self.data_dir.clone() {
                Some(dir) => return Err(LocalError::NotRunning { dir, cause: late.to_string() }.into()),
                None => None,
            },
        };
        let addresses = match &local {
            Some(server) if !self.has_servers() => vec![server.address()],
            _ => self.addresses(),
        };
        let servers = addresses.iter().filter_map(|address| address.parse().ok()).collect();
        let access =
            Access { relay: local.map(|server| Arc::new(Relay::new(server))), ..self.access.clone() };
        Ok((ConnectString { servers, chroot: Chroot::default() }, access))
    }

    /// Returns the way to the API on the servers that [`words`](Self::words) uses, if the options can lead there.
    pub(crate) fn remote_api(&self) -> Result<Option<Endpoint>, EndpointError> {
        let mut lists = self.lists.clone();
        if lists.is_empty() && (self.access.logs_in() || !self.access.identities.is_empty()) {
            lists.push(local::DEFAULT_SERVER.to_string().parse().expect("an address is a list of servers"));
        }
        lists.iter_mut().for_each(ServerList::fix_ports);
        (!lists.is_empty()).then(|| Endpoint::remote(&lists, &self.access, None)).transpose()
    }

    /// Returns the way to the API. Without any server, the default HTTP port is tried only for a command that `only_reads`, because
    /// it may belong to another ensemble.
    pub(crate) async fn api(&self, only_reads: bool) -> Result<Endpoint, EndpointError> {
        let has_credentials = self.access.logs_in() || self.access.is_encrypted();
        let denied = match self.find(Choice::AnyServer).await.map_err(TargetError::from)? {
            Found::Server(server) => return Ok(Endpoint::Local(server)),
            Found::Denied(dir) if has_credentials => Some(dir),
            Found::Denied(dir) | Found::DeniedElsewhere(dir) if !only_reads => {
                return Err(TargetError::from(LocalError::Denied(dir)).into());
            }
            Found::Denied(dir) | Found::DeniedElsewhere(dir) => Some(dir),
            Found::Nothing => None,
        };
        let default =
            [local::DEFAULT_SERVER.ip().to_string().parse().expect("an address is a list of servers")];
        match self.has_servers() {
            true => Endpoint::remote(&self.lists, &self.access, denied),
            false if only_reads => Endpoint::remote(&default, &self.access, denied),
            false => Err(EndpointError::Invalid(NO_SERVER.to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Program {
        #[command(flatten)]
        target: TargetArgs,
    }

    #[test]
    fn an_option_precedes_its_variable_and_that_precedes_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
        std::fs::write(path("client"), "ostler.server=file\nostler.authFile=file").unwrap();
        for name in ["file", "variable", "option"] {
            std::fs::write(path(name), format!("{name}:secret")).unwrap();
        }
        let (option, both) = (path("option"), ["variable".to_owned(), path("variable")]);
        for (options, variables, server, user) in [
            (&[][..], None, "file:2181", Some("file")),
            (&[], Some(&both), "variable:2181", Some("variable")),
            (&[], Some(&Default::default()), "127.0.0.1:2181", None),
            (&["--server", "option", "--auth-file", &option], Some(&both), "option:2181", Some("option")),
            (&["--data-dir", "data"], Some(&both), "127.0.0.1:2181", None),
        ] {
            let program = Program::parse_from(
                [&["ostler", "--client-configuration", &path("client")], options].concat(),
            );
            let variable =
                |name: &str| Some(variables?[usize::from(name == AUTH_FILE_VARIABLE)].clone().into());
            let target = program.target.resolve_with(variable).unwrap();
            assert_eq!(target.addresses(), [server]);
            assert_eq!(target.access.identities, Vec::from_iter(user.map(|user| format!("{user}:secret"))));
        }
    }
}
