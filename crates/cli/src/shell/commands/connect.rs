//! `connect`.

use clap::Args;

use crate::shell::failure::Result;
use crate::shell::session::Session;

/// Close the session and open a new one
#[derive(Args, Debug)]
pub(crate) struct Connect {
    /// Servers as HOST:PORT,..., optionally followed by a chroot /PATH [default: the current servers]
    connect: Option<String>,
}

impl Connect {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        if let Some(servers) = &self.connect {
            // Validate the address before closing the current session.
            servers.parse::<ostler_client::ConnectString>()?;
            session.servers.clone_from(servers);
        }
        session.connect().await
    }
}
