//! The options with which a command that changes the ensemble finds a server.

use std::path::PathBuf;

use clap::Args;

use super::AccessArgs;
use super::endpoint::{Endpoint, EndpointError};
use super::local::{Found, LocalArgs, LocalError};

const NO_SERVER: &str = "no server found: give the HTTP port of a running server with --server, or its data directory \
                         with --data-dir and without --auth-file";

#[derive(Args, Clone, Debug)]
pub(crate) struct AdminArgs {
    /// HTTP ports of members, optionally after http:// or https://, or the client port of a server on this machine
    /// [default: the server on this machine]
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', global = true)]
    server: Vec<String>,
    /// File whose first line holds digest credentials as USER:PASSWORD
    #[arg(long, value_name = "FILE", global = true)]
    auth_file: Option<PathBuf>,
    #[command(flatten)]
    local: LocalArgs,
    #[command(flatten)]
    access: AccessArgs,
}

impl AdminArgs {
    /// The default HTTP port is not tried, because it may belong to another ensemble.
    pub(crate) async fn find(&self) -> Result<Endpoint, EndpointError> {
        match self.local.find(&self.server, self.auth_file.is_some()).await? {
            Found::Server(server) => Ok(Endpoint::Local(server)),
            Found::Denied(dir) | Found::DeniedElsewhere(dir) => Err(LocalError::Denied(dir).into()),
            Found::Nothing if self.server.is_empty() => Err(EndpointError::Invalid(NO_SERVER.to_owned())),
            Found::Nothing => {
                Endpoint::http(&self.server, self.auth_file.as_deref(), &self.access.get(), None)
            }
        }
    }
}
