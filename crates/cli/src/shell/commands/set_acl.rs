//! `setAcl`.

use clap::Args;
use ostler_client::{Client, Error, ErrorCode, Stat, pipeline};
use ostler_diagnosis::counted;

use super::old_forms::TrailingVersion;
use crate::progress::Progress;
use crate::shell::acl::AclList;
use crate::shell::failure::{At, Failure, Result};
use crate::shell::sequence_numbers::next_number;
use crate::shell::session::Session;
use crate::shell::stat::StatOutput;
use crate::shell::subtree::child;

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

/// The replies for one znode of a subtree.
struct Visit {
    set: Result<Stat, Error>,
    children: Result<Vec<String>, Error>,
    /// Whether a child was created just before the new ACL made the znode unreadable.
    has_unknown_child: bool,
}

impl SetAcl {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        let client = session.client()?;
        let stat = match self.recursive {
            true => self.set_subtree(&client).await?,
            false => Some(
                client
                    .set_acl(&self.path, &self.acl.0, self.trailing.or(self.version))
                    .await
                    .at(&self.path)?,
            ),
        };
        Ok(stat.filter(|_| self.stat).map_or(Ok(()), |stat| session.out.show(&StatOutput::from(stat)))?)
    }

    /// Returns the stat of the topmost znode. Parents come first, so that the walk finds the children that their old ACL
    /// has admitted in the meantime.
    async fn set_subtree(&self, client: &Client) -> Result<Option<Stat>> {
        let (mut top, mut refusals, mut progress) = (None, Vec::new(), Progress::new());
        let (mut changed, mut unchanged, mut unlisted) = (0_usize, 0_usize, 0_usize);
        let mut level = vec![self.path.clone()];
        while !level.is_empty() {
            let ask = |path: &String| self.visit(client, path);
            pipeline::each(std::mem::take(&mut level), ask, |path, visit| {
                let Visit { set, children, has_unknown_child } = visit.at(&path)?;
                let (is_top, mut refusal) = (path == self.path, None);
                match set.at(&path) {
                    Ok(stat) => {
                        top.get_or_insert(stat);
                        changed += 1;
                    }
                    Err(Failure::Refused { code: ErrorCode::NoNode, .. }) if !is_top => return Ok(()),
                    // A denied top may be the result of an interrupted run, which this one completes.
                    Err(Failure::Refused { code, .. }) if !is_top || code == ErrorCode::NoAuth => {
                        refusal = Some(code);
                        unchanged += 1;
                    }
                    Err(failure) => return Err(failure),
                }
                match children.unless_deleted(&path) {
                    Ok(names) => level.extend(names.iter().flatten().map(|name| child(&path, name))),
                    Err(Failure::Refused { code, .. }) => {
                        refusal.get_or_insert(code);
                        unlisted += 1;
                    }
                    Err(failure) => return Err(failure),
                }
                if has_unknown_child {
                    eprintln!(
                        "warning: a new child of {path} may keep its ACL, because you can no longer list it"
                    );
                }
                refusals.extend(refusal.map(|code| (code, path)));
                progress.at(|| format!("{changed} ACLs set"));
                Ok(())
            })
            .await?;
        }
        if refusals.is_empty() {
            return Ok(top);
        }
        refusals.sort_by(|(_, one), (_, other)| one.cmp(other));
        let below = match unlisted {
            0 => String::new(),
            _ => format!(", and not below {}", counted(unlisted, "unreadable znode")),
        };
        let summary =
            format!("the ACL was set on {changed} of {}{below}", counted(changed + unchanged, "znode"));
        Err(Failure::Incomplete { refusals, summary })
    }

    /// Sets one ACL. Lists the children before that and, if necessary, after it, because either ACL may forbid the listing.
    fn visit(&self, client: &Client, path: &str) -> impl Future<Output = Result<Visit, Error>> + use<> {
        let before = client.get_children(path);
        let set = client.set_acl(path, &self.acl.0, self.trailing.or(self.version));
        let (client, path) = (client.clone(), path.to_owned());
        async move {
            let mut has_unknown_child = false;
            let (before, set) = (before.await, set.await);
            let children = match (before, &set) {
                (_, Ok(stat)) if stat.num_children == 0 => Ok((Vec::new(), *stat)),
                (Err(_), Ok(_)) => client.get_children(&path).await,
                (Ok((names, listed)), Ok(stat)) if listed.pzxid != stat.pzxid => {
                    match client.get_children(&path).await {
                        Err(Error::Server { code: ErrorCode::NoAuth, .. }) => {
                            has_unknown_child = next_number(&listed) != next_number(stat);
                            Ok((names, listed))
                        }
                        after => after,
                    }
                }
                (before, _) => before,
            };
            Ok(Visit { set, children: children.map(|(names, _)| names), has_unknown_child })
        }
    }
}
