//! `mv`.

use clap::Args;
use ostler_client::{CreateMode, CreateOptions, Error, ErrorCode, Version};

use crate::shell::contents::{self, Content};
use crate::shell::failure::{At, Failure, Result};
use crate::shell::sequence_numbers::{CounterArgs, SequenceNumbers};
use crate::shell::session::Session;
use crate::shell::subtree::{Subtree, absolute, relative};

/// Size limit for a move, which is a single request. Servers accept up to 1 MiB.
const MAX_BYTES: usize = 1_000 << 10;
/// Bytes of a create (25) and a delete (17) in a multi, without paths, data and ACL.
const BYTES_PER_ZNODE: usize = 42;
/// Bytes of a check, without its path.
const BYTES_PER_CHECK: usize = 85;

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
        let contents = contents::Source::new(&client, from).read(&znodes).await?;
        // The version of a delete would also match a znode that was created again with other data. Its parent's Stat from the
        // listing shows that.
        let checked = Vec::from_iter(znodes.iter().filter(|it| it.path == from || it.stat.num_children > 0));
        let [source, target] = [from, to].map(|path| session.path_there(path).len());
        let check_bytes: usize =
            checked.iter().map(|it| BYTES_PER_CHECK + source + relative(&it.path, from).len()).sum();
        self.limit(
            check_bytes
                + contents.iter().map(|content| source + target + Self::bytes(content)).sum::<usize>(),
        )?;
        let mut numbers = SequenceNumbers::new(self.counters);
        contents.iter().for_each(|content| numbers.add(&absolute(&content.path, to), content.stat.as_ref()));
        numbers.check()?;

        let mut multi = client.multi();
        for Content { path, data, acl, .. } in &contents {
            let options = CreateOptions::new(CreateMode::Persistent).acl(acl.clone());
            multi = multi.create(&absolute(path, to), data, options);
        }
        let stat = |content: &Content| content.stat.expect("a server's znodes have stats");
        for znode in &checked {
            multi = multi.check_stat(&znode.path, znode.stat);
        }
        for content in contents.iter().rev() {
            multi = multi.delete(&absolute(&content.path, from), Version::Exactly(stat(content).version));
        }
        match multi.commit().await {
            Err(Error::Multi { index, code, .. }) if index < contents.len() => {
                let path = absolute(&contents[index].path, to);
                Err(contents::name_missing_parent(&client, Failure::Refused { code, path }).await)
            }
            Err(Error::Multi { index, code, .. }) => {
                let deleted = contents.iter().rev().map(|content| absolute(&content.path, from));
                let mut paths = checked.iter().map(|znode| znode.path.clone()).chain(deleted);
                let path = paths.nth(index - contents.len()).unwrap_or_else(|| from.to_owned());
                Err(match code {
                    ErrorCode::BadVersion | ErrorCode::NotEmpty | ErrorCode::NoNode => {
                        Failure::Message(format!("{path} was modified concurrently; nothing was moved"))
                    }
                    _ => Failure::Refused { code, path },
                })
            }
            done => {
                done.at(from)?;
                numbers.advance(&client).await
            }
        }
    }

    fn bytes(content: &Content) -> usize {
        let acl: usize = content.acl.iter().map(|acl| acl.id.scheme.len() + acl.id.id.len() + 12).sum();
        2 * content.path.len() + content.data.len() + acl + BYTES_PER_ZNODE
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
