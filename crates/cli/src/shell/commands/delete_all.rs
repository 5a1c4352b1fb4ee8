//! `deleteall`.

use clap::Args;
use ostler_client::{Client, Error, ErrorCode, Version, pipeline};

use crate::progress::Progress;
use crate::shell::failure::{At, Failure, Result};
use crate::shell::session::Session;
use crate::shell::subtree::{Subtree, Znode};

/// Maximum number of passes of single deletes. Other clients may never stop creating znodes.
const PASSES: usize = 10;

/// Delete a znode and all its descendants
#[derive(Args, Debug)]
pub(crate) struct DeleteAll {
    /// Number of znodes to delete per atomic request [default: the server's maximum]
    #[arg(short, value_name = "BATCH", value_parser = clap::value_parser!(u32).range(1..))]
    batch: Option<u32>,
    path: String,
}

impl DeleteAll {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        if self.path == "/" && session.chroot().is_none() {
            return Err(Failure::Message("/ cannot be deleted: delete its children instead".to_owned()));
        }
        session.refuse_records(&self.path)?;
        let client = session.client()?;
        let mut progress = Progress::new();
        let report = move |deleted, found| {
            progress.at(|| match deleted {
                0 => format!("{found} znodes found"),
                _ => format!("{deleted} of {found} znodes deleted"),
            });
        };
        let deleted = client.delete_with_progress(&self.path, self.batch, report).await;
        let refused = match &deleted {
            Err(Error::Server { request, .. }) => {
                request.path().map(|path| session.path_here(path).to_owned())
            }
            _ => None,
        };
        match deleted.at(refused.as_deref().unwrap_or(&self.path)) {
            Err(Failure::Refused { code: ErrorCode::NotEmpty, .. }) => self.delete_singly(&client).await,
            Err(Failure::Refused { code: ErrorCode::NoNode, path }) if path != self.path => {
                self.delete_singly(&client).await
            }
            deleted => deleted,
        }
    }

    /// A batch fails as a whole if one of its znodes has vanished, which in a busy subtree can happen every time.
    async fn delete_singly(&self, client: &Client) -> Result<()> {
        let mut in_use = None;
        for _ in 0..PASSES {
            let subtree = match Subtree::read(client, &self.path, usize::MAX).await {
                Err(Failure::Refused { code: ErrorCode::NoNode, .. }) => return Ok(()),
                subtree => subtree?,
            };
            in_use = None;
            let delete = |znode: &&Znode| client.delete(&znode.path, Version::Any);
            pipeline::each(subtree.by_level().rev(), delete, |znode, deleted| {
                match deleted.unless_deleted(&znode.path) {
                    Err(failure @ Failure::Refused { code: ErrorCode::NotEmpty, .. }) => {
                        in_use.get_or_insert(failure);
                        Ok(())
                    }
                    deleted => deleted.map(drop),
                }
            })
            .await?;
            if in_use.is_none() {
                break;
            }
        }
        in_use.map_or(Ok(()), Err)
    }
}
