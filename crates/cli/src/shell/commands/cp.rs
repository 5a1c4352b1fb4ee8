//! `cp`.

use clap::Args;
use ostler_client::open_acl;

use crate::progress::Progress;
use crate::shell::failure::{At, Failure, Result};
use crate::shell::sequence_numbers::{CounterArgs, SequenceNumbers};
use crate::shell::session::Session;
use crate::shell::subtree::{Subtree, absolute, relative};
use crate::shell::{contents, request_size};

/// Copy a znode, with its data and its ACL
///
/// Ephemeral znodes are skipped; container and TTL znodes are copied as persistent znodes.
#[derive(Args, Debug)]
pub(crate) struct Cp {
    /// Copy the whole subtree
    #[arg(short)]
    recursive: bool,
    #[command(flatten)]
    counters: CounterArgs,
    from: String,
    /// Destination path; must not exist
    to: String,
}

impl Cp {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        contents::reject_nested_destination(&self.from, &self.to)?;
        let client = session.client()?;
        if !self.recursive && client.get_children(&self.from).await.at(&self.from)?.1.num_children > 0 {
            return Err(Failure::Usage(format!("{} has children: use cp -r", self.from)));
        }
        let depth = if self.recursive { usize::MAX } else { 0 };
        let subtree = Subtree::read(&client, &self.from, depth).await?.without_system_znodes();
        let (znodes, ephemerals) = contents::non_ephemeral(&subtree);
        let requests = znodes.iter().map(|znode| {
            let path = absolute(relative(&znode.path, &self.from), &self.to);
            (
                request_size::of_create(&path, znode.stat.data_length.unsigned_abs() as usize, &open_acl()),
                path,
            )
        });
        if let Some((bytes, path)) = requests.max() {
            request_size::check(&client, &path, bytes).await?;
        }
        let mut numbers = SequenceNumbers::new(self.counters);
        for znode in &znodes {
            numbers.add(&absolute(relative(&znode.path, &self.from), &self.to), Some(&znode.stat));
        }
        numbers.check()?;
        // A child that vanishes before it is copied does not advance the counter of the copy.
        let mut numbers = SequenceNumbers::new(self.counters);
        let mut source = contents::Source::new(&client, &self.from);
        let mut progress = Progress::new();
        let mut copied = 0;
        let destination =
            contents::Destination::new((&client, session.chroot()), &self.to, false, znodes.len()).await;
        for part in contents::in_parts(znodes.iter().copied(), |znode| contents::data_bytes(znode)) {
            let contents = source.read(&part).await.inspect_err(|_| {
                if copied > 0 {
                    eprintln!("the copy is incomplete: remove it with `deleteall {}`", self.to);
                }
            })?;
            for content in &contents {
                numbers.add(&absolute(&content.path, &self.to), content.stat.as_ref());
            }
            destination.write(&contents).await?;
            copied += part.len();
            progress.at(|| format!("{copied} of {} znodes copied", znodes.len()));
        }
        if ephemerals > 0 {
            eprintln!("ephemeral znodes skipped: {ephemerals}");
        }
        numbers.advance(&client).await
    }
}
