//! `diff`.

use std::collections::BTreeMap;
use std::io::{self, Write};

use clap::Args;
use ostler_client::Client;
use ostler_client::pipeline::WINDOW;
use serde::Serialize;

use crate::shell::contents::{self, Content, Source};
use crate::shell::failure::{Failure, Result};
use crate::shell::output::{BAD, GOOD, ODD, Output, Report, Text};
use crate::shell::session::Session;
use crate::shell::subtree::{Subtree, Znode, absolute};

/// Compare a subtree with the same path on another ensemble: names, data and ACLs
///
/// Prints the differences and exits with status 1 if there are any. Ephemeral znodes are skipped. To compare different
/// paths, use a chroot: `ostler shell zk1:2181/a diff zk2:2181/b`.
#[derive(Args, Debug)]
pub(crate) struct Diff {
    /// The other ensemble as HOST:PORT,..., optionally followed by a chroot /PATH
    connect: String,
    #[arg(default_value = "/")]
    path: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Difference {
    OnlyHere,
    OnlyThere,
    Data,
    Acl,
}

#[derive(Serialize)]
struct DiffLine<'a> {
    path: &'a str,
    difference: Difference,
}

impl Diff {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        let here = session.client()?;
        let there = session.open(&self.connect).await?;
        let found = self.compare(&here, &there, &mut session.out).await;
        // If closing fails, the session expires.
        let _ = there.close().await;
        if found? { Err(Failure::No) } else { Ok(()) }
    }

    /// Returns whether anything differs.
    async fn compare(&self, here: &Client, there: &Client, out: &mut Output) -> Result<bool> {
        let (ours, theirs) = (self.read(here).await?, self.read(there).await?);
        let (ours, theirs) = (by_path(&ours), by_path(&theirs));
        let mut differs = false;
        let mut show = |path: &str, difference| {
            differs = true;
            out.show(&DiffLine { path, difference })
        };
        for path in ours.keys().filter(|path| !theirs.contains_key(*path)) {
            show(path, Difference::OnlyHere)?;
        }
        for path in theirs.keys().filter(|path| !ours.contains_key(*path)) {
            show(path, Difference::OnlyThere)?;
        }
        let pairs = ours.iter().filter_map(|(path, znode)| Some((*znode, *theirs.get(path)?)));
        let (ours, theirs): (Vec<_>, Vec<_>) = pairs.unzip();
        let (mut here, mut there) = (Source::new(here, &self.path), Source::new(there, &self.path));
        for (ours, theirs) in ours.chunks(WINDOW).zip(theirs.chunks(WINDOW)) {
            let (ours, theirs) = (here.read(ours).await?, there.read(theirs).await?);
            let mut theirs: BTreeMap<&str, &Content> =
                theirs.iter().map(|znode| (&*znode.path, znode)).collect();
            for ours in &ours {
                let path = absolute(&ours.path, &self.path);
                let Some(theirs) = theirs.remove(&*ours.path) else {
                    show(&path, Difference::OnlyHere)?;
                    continue;
                };
                if ours.data != theirs.data {
                    show(&path, Difference::Data)?;
                }
                if ours.acl != theirs.acl {
                    show(&path, Difference::Acl)?;
                }
            }
            for path in theirs.keys() {
                show(&absolute(path, &self.path), Difference::OnlyThere)?;
            }
        }
        Ok(differs)
    }

    async fn read(&self, client: &Client) -> Result<Subtree> {
        Ok(Subtree::read(client, &self.path, usize::MAX).await?.without_system_znodes())
    }
}

fn by_path(subtree: &Subtree) -> BTreeMap<&str, &Znode> {
    contents::non_ephemeral(subtree).0.into_iter().map(|znode| (&*znode.path, znode)).collect()
}

impl Report for DiffLine<'_> {
    fn text(&self, out: &mut Text<'_>) -> io::Result<()> {
        let (style, difference) = match self.difference {
            Difference::OnlyHere => (BAD, "only here "),
            Difference::OnlyThere => (GOOD, "only there"),
            Difference::Data => (ODD, "data      "),
            Difference::Acl => (ODD, "acl       "),
        };
        out.paint(style, difference)?;
        writeln!(out, " {}", self.path)
    }
}
