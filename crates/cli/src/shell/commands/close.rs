//! `close`.

use clap::Args;

use crate::shell::failure::Result;
use crate::shell::session::Session;

/// Close the session, removing its ephemeral znodes and watches
#[derive(Args, Debug)]
pub(crate) struct Close {}

impl Close {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        session.close().await;
        Ok(())
    }
}
