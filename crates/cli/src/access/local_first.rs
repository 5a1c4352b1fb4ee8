//! Opens the session of an administrative command: on the local socket if there is one, and otherwise on a client port.

use ostler_client::connection::{Client, ConnectError};

use super::local::{LocalArgs, LocalError};
use super::{Access, ServerErrors};

/// Error from opening the session.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OpenError {
    #[error("no server accepted a session:{}", ServerErrors(.0))]
    Unreachable(Vec<(String, ConnectError)>),
    #[error(transparent)]
    Local(#[from] LocalError),
}

impl LocalArgs {
    /// Returns the client and the address of its server. Without `servers` or `--data-dir`, that is the default server: a command
    /// that changes an ensemble must not choose another one because the default is down.
    pub(crate) async fn open(
        &self,
        servers: &[String],
        has_auth_file: bool,
        access: &Access,
    ) -> Result<(Client, String), OpenError> {
        let (mut servers, mut failed) = (self.or_default(servers), Vec::new());
        if let Some(local) = self.for_clients(&servers, has_auth_file, access).await? {
            let address = local.address();
            match local.access().connect_any(std::slice::from_ref(&address)).await {
                Ok((client, _)) => return Ok((client, address)),
                Err(errors) => failed = errors,
            }
            // Another server may have a quorum, and an ACL or a certificate may admit this user there.
            servers.retain(|server| *server != address);
        }
        match access.connect_any(&servers).await {
            Ok((client, server)) => Ok((client, server.to_owned())),
            Err(errors) => Err(OpenError::Unreachable(failed.into_iter().chain(errors).collect())),
        }
    }
}
