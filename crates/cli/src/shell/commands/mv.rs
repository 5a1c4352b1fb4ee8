//! `mv`.

use clap::Args;
use ostler_client::{CreateMode, CreateOptions, Error, ErrorCode, Feature, Version};

use crate::shell::contents::{self, Content};
use crate::shell::failure::{At, Failure, Result};
use crate::shell::sequence_numbers::{CounterArgs, SequenceNumbers};
use crate::shell::session::Session;
use crate::shell::subtree::{Subtree, absolute};

/// Size limit for a move, which is a single request. Servers accept up to 1 MiB.
const MAX_BYTES: usize = 1_000 << 10;
/// Bytes of the operations of a multi, without paths, data and ACL. A check of the version is as long as a delete.
const BYTES_PER_CREATE: usize = 25;
const BYTES_PER_DELETE: usize = 17;
const BYTES_PER_STAT_CHECK: usize = 85;

/// Move a subtree atomically
///
/// The move is a single request, so it is limited to slightly less than 1 MiB. Ephemeral znodes cannot be moved;
/// container and TTL znodes become persistent.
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
        self.limit(data_bytes.sum::<usize>() + znodes.len() * BYTES_PER_CREATE)?;
        let contents = contents::Source::new(&client, from).read(&znodes).await?;
        // Each znode is checked, because a delete would not notice a new ACL, or another znode with the same version.
        let has = async |feature| client.has_feature(feature).await.at(from);
        let check = if has(Feature::CheckStat).await? { BYTES_PER_STAT_CHECK } else { BYTES_PER_DELETE };
        let [source, target] = [from, to].map(|path| session.path_there(path).len());
        let bytes = |content: &Content| {
            let (path, acl) = (content.path.len(), &content.acl);
            let acl: usize = acl.iter().map(|acl| acl.id.scheme.len() + acl.id.id.len() + 12).sum();
            BYTES_PER_CREATE + target + path + content.data.len() + acl + check + source + path
        };
        let bytes: usize = contents.iter().map(bytes).sum();
        let deletes: usize =
            contents.iter().map(|content| BYTES_PER_DELETE + source + content.path.len()).sum();
        // One short operation can delete the subtree, but it needs the permission DELETE also on the leaves.
        let is_whole = bytes + deletes > MAX_BYTES && has(Feature::RemoveRecursive).await?;
        self.limit(if is_whole { bytes } else { bytes + deletes })?;
        let mut numbers = SequenceNumbers::new(self.counters);
        contents.iter().for_each(|content| numbers.add(&absolute(&content.path, to), content.stat.as_ref()));
        numbers.check()?;

        let mut multi = client.multi();
        for Content { path, data, acl, .. } in &contents {
            let options = CreateOptions::new(CreateMode::Persistent).acl(acl.clone());
            multi = multi.create(&absolute(path, to), data, options);
        }
        let stat = |content: &Content| content.stat.expect("a server's znodes have stats");
        let sources =
            Vec::from_iter(contents.iter().map(|content| (absolute(&content.path, from), stat(content))));
        for (path, stat) in &sources {
            multi = multi.check_unchanged_with_acl(path, stat);
        }
        multi = match is_whole {
            true => multi.delete_subtree(from, u32::try_from(sources.len()).expect("the size is limited")),
            false => sources
                .iter()
                .rev()
                .fold(multi, |multi, (path, stat)| multi.delete(path, Version::Exactly(stat.version))),
        };
        match multi.commit().await {
            Err(Error::Multi { index, code, .. }) if index < contents.len() => {
                let path = absolute(&contents[index].path, to);
                Err(contents::name_missing_parent(&client, Failure::Refused { code, path }).await)
            }
            Err(Error::Multi { index, code, .. }) => {
                let mut paths = sources.iter().chain(sources.iter().rev().filter(|_| !is_whole));
                let path = paths.nth(index - contents.len()).map_or(from, |(path, _)| path).to_owned();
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
