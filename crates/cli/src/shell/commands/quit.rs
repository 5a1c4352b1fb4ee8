//! `quit`.

use clap::Args;

use crate::shell::failure::Result;
use crate::shell::session::Session;

/// Close the session and exit the shell
#[derive(Args, Debug)]
pub(crate) struct Quit {}

impl Quit {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        session.should_exit = true;
        Ok(())
    }
}
