//! `stat`.

use clap::Args;
use ostler_client::ErrorCode;

use super::old_forms::TrailingWatch;
use crate::shell::failure::{At, Failure, Result};
use crate::shell::session::Session;
use crate::shell::stat::StatOutput;

/// Print the stat of a znode
#[derive(Args, Debug)]
pub(crate) struct StatOf {
    /// Watch for creation, modification or deletion
    #[arg(short)]
    watch: bool,
    path: String,
    #[command(flatten)]
    trailing: TrailingWatch,
}

impl StatOf {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        let (client, path) = (session.client()?, self.path.as_str());
        let stat = if self.watch || self.trailing.is_given() {
            let (stat, watch) = client.exists_and_watch(path).await.at(path)?;
            session.events.on_data(path, watch);
            stat
        } else {
            client.exists(path).await.at(path)?
        };
        let stat = stat.ok_or_else(|| Failure::Refused { code: ErrorCode::NoNode, path: path.to_owned() })?;
        Ok(session.out.show(&StatOutput::from(stat))?)
    }
}
