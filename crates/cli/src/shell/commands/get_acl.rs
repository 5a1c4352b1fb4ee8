//! `getAcl`.

use std::io;

use clap::Args;
use serde::Serialize;

use crate::shell::acl::AclOutput;
use crate::shell::failure::{At, Result};
use crate::shell::output::{Report, Text};
use crate::shell::session::Session;
use crate::shell::stat::StatOutput;

/// Print the ACL of a znode
#[derive(Args, Debug)]
pub(crate) struct GetAcl {
    /// Print its stat too
    #[arg(short)]
    stat: bool,
    path: String,
}

#[derive(Serialize)]
struct GetAclOutput<'a> {
    path: &'a str,
    #[serde(flatten)]
    acl: AclOutput,
    #[serde(skip_serializing_if = "Option::is_none")]
    stat: Option<StatOutput>,
}

impl GetAcl {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        let path = self.path.as_str();
        let (acl, stat) = session.client()?.get_acl(path).await.at(path)?;
        let stat = self.stat.then_some(stat.into());
        Ok(session.out.show(&GetAclOutput { path, acl: acl.into(), stat })?)
    }
}

impl Report for GetAclOutput<'_> {
    fn text(&self, out: &mut Text<'_>) -> io::Result<()> {
        self.acl.text(out)?;
        self.stat.map_or(Ok(()), |stat| stat.text(out))
    }
}
