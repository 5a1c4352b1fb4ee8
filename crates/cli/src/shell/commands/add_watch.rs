//! `addWatch`.

use clap::{Args, ValueEnum};
use ostler_client::AddWatchMode;

use crate::shell::failure::{At, Result};
use crate::shell::session::Session;

/// Add a persistent watch on a znode, which need not exist; `removewatches` removes it
#[derive(Args, Debug)]
pub(crate) struct AddWatch {
    /// Watch mode
    #[arg(short, value_enum, ignore_case = true, default_value = "PERSISTENT_RECURSIVE")]
    mode: Mode,
    path: String,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
#[value(rename_all = "SCREAMING_SNAKE_CASE")]
enum Mode {
    /// Watch the znode's data and its list of children
    Persistent,
    /// Watch the data of the znode and all its descendants
    PersistentRecursive,
}

impl AddWatch {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        let mode = match self.mode {
            Mode::Persistent => AddWatchMode::Persistent,
            Mode::PersistentRecursive => AddWatchMode::PersistentRecursive,
        };
        let watcher = session.client()?.add_watch(&self.path, mode).await.at(&self.path)?;
        session.events.on_all(&self.path, watcher);
        Ok(())
    }
}
