//! `removewatches`.

use clap::Args;
use ostler_client::{ErrorCode, WatcherKind};

use crate::shell::failure::{At, Failure, Result};
use crate::shell::session::Session;

/// Remove the watches on a znode
#[derive(Args, Debug)]
#[command(group = clap::ArgGroup::new("kind").args(["children", "data", "persistent", "recursive", "any"]))]
pub(crate) struct RemoveWatches {
    path: String,
    /// Only child watches (`ls -w`)
    #[arg(short)]
    children: bool,
    /// Only data watches (`get -w`, `stat -w`)
    #[arg(short)]
    data: bool,
    /// Only persistent watches (`addWatch -m PERSISTENT`)
    #[arg(short)]
    persistent: bool,
    /// Only recursive watches (`addWatch -m PERSISTENT_RECURSIVE`)
    #[arg(short)]
    recursive: bool,
    /// All watches (the default)
    #[arg(short)]
    any: bool,
    /// Accepted for zkCli compatibility; while disconnected, watches are always removed locally
    #[arg(short, hide = true)]
    local: bool,
}

impl RemoveWatches {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        let kind = match (self.children, self.data, self.persistent, self.recursive) {
            (true, ..) => WatcherKind::Children,
            (_, true, ..) => WatcherKind::Data,
            (_, _, true, _) => WatcherKind::Persistent,
            (.., true) => WatcherKind::PersistentRecursive,
            _ => WatcherKind::Any,
        };
        match session.client()?.remove_watches(&self.path, kind).await.at(&self.path)? {
            true => Ok(()),
            false => Err(Failure::Refused { code: ErrorCode::NoWatcher, path: self.path.clone() }),
        }
    }
}
