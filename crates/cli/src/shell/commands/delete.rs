//! `delete`.

use clap::Args;

use super::old_forms::TrailingVersion;
use crate::shell::failure::{At, Result};
use crate::shell::session::Session;

/// Delete a znode without children
#[derive(Args, Debug)]
pub(crate) struct Delete {
    /// Delete only if the data version matches
    #[arg(short, value_name = "VERSION", allow_negative_numbers = true)]
    version: Option<i32>,
    path: String,
    #[command(flatten)]
    trailing: TrailingVersion,
}

impl Delete {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        session.client()?.delete(&self.path, self.trailing.or(self.version)).await.at(&self.path)
    }
}
