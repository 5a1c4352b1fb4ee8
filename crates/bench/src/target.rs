//! The servers that are measured.

use ostler_cli::access::Access;
use ostler_client::connection::{Client, ConnectError, ConnectOptions};

/// Server addresses and connection settings.
#[derive(Clone, Debug)]
pub(super) struct Target {
    /// HOST:PORT, separated by commas.
    pub(super) servers: String,
    pub(super) access: Access,
}

impl Target {
    /// Returns one target per server.
    pub(super) fn each(&self) -> impl Iterator<Item = Target> {
        self.servers
            .split(',')
            .map(|server| Target { servers: server.to_owned(), access: self.access.clone() })
    }

    /// Opens a session on the first server.
    pub(super) async fn connect(&self, options: &ConnectOptions) -> Result<Client, ConnectError> {
        let first = self.servers.split(',').next().unwrap_or_default();
        Ok(self.access.connect(first, options).await?.0)
    }
}

#[cfg(test)]
impl From<&str> for Target {
    fn from(servers: &str) -> Target {
        Target { servers: servers.to_owned(), access: Access::default() }
    }
}
