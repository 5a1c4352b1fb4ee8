//! `setAcl`.

use clap::Args;
use ostler_client::pipeline;

use super::delete::version;
use super::old_forms::TrailingVersion;
use crate::shell::acl::AclList;
use crate::shell::failure::{At, Result};
use crate::shell::session::Session;
use crate::shell::stat::StatOutput;
use crate::shell::subtree::Subtree;

/// Set the ACL of a znode
#[derive(Args, Debug)]
pub(crate) struct SetAcl {
    /// Print the new stat
    #[arg(short)]
    stat: bool,
    /// Apply only if the ACL version (aclVersion) matches
    #[arg(short, value_name = "VERSION", allow_negative_numbers = true)]
    version: Option<i32>,
    /// Apply to all descendants too
    #[arg(short = 'R')]
    recursive: bool,
    path: String,
    /// SCHEME:ID:PERMISSIONS,... with permissions from "cdrwa"
    acl: AclList,
    #[command(flatten)]
    trailing: TrailingVersion,
}

impl SetAcl {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        self.trailing.warn();
        let (client, AclList(acl), version) = (session.client()?, &self.acl, version(self.version));
        let paths = match self.recursive {
            true => {
                let subtree = Subtree::read(&client, &self.path, usize::MAX).await?;
                subtree.by_level().map(|znode| znode.path.clone()).collect()
            }
            false => vec![self.path.clone()],
        };
        // Only the stat of the topmost znode is printed.
        let mut shown = None;
        let set = |path: &String| client.set_acl(path, acl, version);
        pipeline::each(paths, set, |path, stat| -> Result<()> {
            let stat = stat.at(&path)?;
            shown.get_or_insert(StatOutput::from(stat));
            Ok(())
        })
        .await?;
        Ok(shown.filter(|_| self.stat).map_or(Ok(()), |stat| session.out.show(&stat))?)
    }
}
