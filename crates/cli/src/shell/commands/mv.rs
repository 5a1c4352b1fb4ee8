//! `mv`.

use clap::Args;
use ostler_client::{CreateMode, CreateOptions, Error, ErrorCode, Version};

use crate::shell::contents::{self, Content};
use crate::shell::failure::{At, Failure, Result};
use crate::shell::sequence_numbers::{CounterArgs, SequenceNumbers};
use crate::shell::session::Session;
use crate::shell::subtree::{Subtree, absolute};

/// Size limit for a move, which is a single request. Servers accept up to 1 MiB.
const MAX_BYTES: usize = 900 << 10;
/// A generous estimate of an operation's size without paths, data and ACL.
const BYTES_PER_ZNODE: usize = 100;

/// Move a subtree atomically
///
/// The move is a single request, so it is limited to slightly less than 1 MiB. Ephemeral znodes cannot be moved.
#[derive(Args, Debug)]
pub(crate) struct Mv {
    #[command(flatten)]
    counters: CounterArgs,
    from: String,
    /// Destination path; must not exist
    to: String,
}

impl Mv {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        let (from, to) = (self.from.as_str(), self.to.as_str());
        contents::reject_nested_destination(from, to)?;
        session.refuse_records(from)?;
        let client = session.client()?;
        let subtree = Subtree::read(&client, from, usize::MAX).await?;
        if let Some(znode) = subtree.by_level().find(|znode| znode.is_ephemeral()) {
            let path = &znode.path;
            return Err(Failure::Message(format!("{path} is ephemeral and cannot be moved")));
        }
        let znodes: Vec<_> = subtree.by_level().collect();
        let data_bytes = znodes.iter().map(|znode| usize::try_from(znode.stat.data_length).unwrap_or(0));
        self.limit(data_bytes.sum::<usize>() + znodes.len() * BYTES_PER_ZNODE)?;
        let contents = contents::read(&client, from, &znodes).await?;
        self.limit(contents.iter().map(|content| self.bytes(content)).sum())?;
        let mut numbers = SequenceNumbers::new(self.counters);
        contents.iter().for_each(|content| numbers.add(&absolute(&content.path, to), content.stat.as_ref()));
        numbers.check()?;

        let mut multi = client.multi();
        for Content { path, data, acl, .. } in &contents {
            let options = CreateOptions::new(CreateMode::Persistent).acl(acl.clone());
            multi = multi.create(&absolute(path, to), data, options);
        }
        // If any znode has changed since it was read, nothing is moved.
        for Content { path, stat, .. } in contents.iter().rev() {
            let version = stat.map_or(Version::Any, |stat| Version::Exactly(stat.version));
            multi = multi.delete(&absolute(path, from), version);
        }
        match multi.commit().await {
            Err(Error::Multi { index, code, .. }) => {
                let path = match index.checked_sub(contents.len()) {
                    None => absolute(&contents[index].path, to),
                    Some(deleted) => absolute(&contents[contents.len() - 1 - deleted].path, from),
                };
                let changed = matches!(code, ErrorCode::BadVersion | ErrorCode::NotEmpty | ErrorCode::NoNode);
                Err(match changed && path.starts_with(from) {
                    true => Failure::Message(format!("{path} was modified concurrently; nothing was moved")),
                    false => contents::name_missing_parent(&client, Failure::Refused { code, path }).await,
                })
            }
            done => {
                done.at(from)?;
                numbers.advance(&client).await
            }
        }
    }

    fn bytes(&self, content: &Content) -> usize {
        let acl: usize = content.acl.iter().map(|acl| acl.id.scheme.len() + acl.id.id.len() + 12).sum();
        let paths = 2 * content.path.len() + self.from.len() + self.to.len();
        paths + content.data.len() + acl + BYTES_PER_ZNODE
    }

    fn limit(&self, bytes: usize) -> Result<()> {
        let (from, to) = (&self.from, &self.to);
        match bytes > MAX_BYTES {
            true => Err(Failure::Message(format!(
                "{from} is too large to move atomically: stop its writers, then run `cp -r {from} {to}` and \
                 `deleteall {from}`"
            ))),
            false => Ok(()),
        }
    }
}
