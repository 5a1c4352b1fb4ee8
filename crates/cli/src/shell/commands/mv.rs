//! `mv`.

use clap::Args;
use ostler_client::{CreateMode, CreateOptions, Error, ErrorCode, Version};

use crate::shell::contents::{self, Content};
use crate::shell::failure::{At, Failure, Result};
use crate::shell::sequence_numbers::{CounterArgs, SequenceNumbers};
use crate::shell::session::Session;
use crate::shell::subtree::{Subtree, absolute};

/// Size limit for a move, which is a single request. Servers accept up to 1 MiB.
const MAX_BYTES: usize = 1_000 << 10;
/// Bytes of a check (85), a create (25) and a delete (17) in a multi, without paths, data and ACL.
const BYTES_PER_ZNODE: usize = 127;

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
        let prefixes = 2 * session.path_there(from).len() + session.path_there(to).len();
        self.limit(contents.iter().map(|content| prefixes + Self::bytes(content)).sum())?;
        let mut numbers = SequenceNumbers::new(self.counters);
        contents.iter().for_each(|content| numbers.add(&absolute(&content.path, to), content.stat.as_ref()));
        numbers.check()?;

        let mut multi = client.multi();
        for Content { path, data, acl, .. } in &contents {
            let options = CreateOptions::new(CreateMode::Persistent).acl(acl.clone());
            multi = multi.create(&absolute(path, to), data, options);
        }
        // The version of a delete would also match a znode that was created again with other data.
        for Content { path, stat, .. } in contents.iter().rev() {
            let (path, stat) = (absolute(path, from), stat.expect("a server's znodes have stats"));
            multi = multi.check_unchanged(&path, &stat).delete(&path, Version::Any);
        }
        match multi.commit().await {
            Err(Error::Multi { index, code, .. }) if index < contents.len() => {
                let path = absolute(&contents[index].path, to);
                Err(contents::name_missing_parent(&client, Failure::Refused { code, path }).await)
            }
            Err(Error::Multi { index, code, .. }) => {
                let content = contents.iter().nth_back((index - contents.len()) / 2);
                let path = absolute(content.map_or("/", |content| &content.path), from);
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
        3 * content.path.len() + content.data.len() + acl + BYTES_PER_ZNODE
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
