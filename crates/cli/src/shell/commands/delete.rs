//! `delete`.

use clap::Args;
use ostler_client::Version;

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
        session
            .client()?
            .delete(&self.path, version(self.version.or(self.trailing.last_version)))
            .await
            .at(&self.path)
    }
}

/// Converts a version argument. Both no value and -1 match any version.
pub(super) fn version(typed: Option<i32>) -> Version {
    typed.filter(|&version| version != -1).map_or(Version::Any, Version::Exactly)
}
