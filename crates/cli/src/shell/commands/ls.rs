//! `ls`.

use std::io::{self, Write};

use clap::Args;
use serde::Serialize;

use super::old_forms::TrailingWatch;
use crate::shell::failure::{At, Result};
use crate::shell::output::{PATH, Report, Text};
use crate::shell::session::Session;
use crate::shell::stat::StatOutput;
use crate::shell::subtree::{Subtree, child};

/// List the children of a znode
#[derive(Args, Debug)]
pub(crate) struct Ls {
    /// Print its stat too
    #[arg(short)]
    stat: bool,
    /// Watch for changes to the list of children
    #[arg(short)]
    watch: bool,
    /// List all descendants, one path per line
    #[arg(short = 'R')]
    recursive: bool,
    path: String,
    #[command(flatten)]
    trailing: TrailingWatch,
}

#[derive(Serialize)]
struct Children<'a> {
    path: &'a str,
    children: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stat: Option<StatOutput>,
}

#[derive(Serialize)]
struct PathLine<'a> {
    path: &'a str,
}

impl Ls {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        let (client, path) = (session.client()?, self.path.as_str());
        let watches = self.watch || self.trailing.is_given();
        if self.recursive && watches {
            return self.watch_subtree(session).await;
        }
        if self.recursive {
            let subtree = Subtree::read(&client, path, usize::MAX).await?;
            for znode in subtree.children_first() {
                session.out.show(&PathLine { path: &znode.path })?;
            }
            return Ok(());
        }
        let (mut children, stat) = if watches {
            let (children, stat, watch) = client.get_children_and_watch(path).await.at(path)?;
            session.events.on_children(path, watch);
            (children, stat)
        } else {
            client.get_children(path).await.at(path)?
        };
        children.sort();
        let stat = self.stat.then_some(stat.into());
        Ok(session.out.show(&Children { path, children, stat })?)
    }

    /// Prints the lists that set the watches, so that a new znode is either printed or fires a watch.
    async fn watch_subtree(&self, session: &mut Session) -> Result<()> {
        let client = session.client()?;
        let mut unvisited = vec![self.path.clone()];
        while let Some(path) = unvisited.pop() {
            let (is_top, listed) = (path == self.path, client.get_children_and_watch(&path).await);
            let listed = if is_top { Some(listed.at(&path)?) } else { listed.unless_deleted(&path)? };
            let Some((mut names, _, watch)) = listed else { continue };
            session.events.on_children(&path, watch);
            names.sort();
            let children: Vec<_> = names.iter().map(|name| child(&path, name)).collect();
            for path in is_top.then_some(&path).into_iter().chain(&children) {
                session.out.show(&PathLine { path })?;
            }
            unvisited.extend(children.into_iter().rev());
        }
        Ok(())
    }
}

impl Report for Children<'_> {
    fn text(&self, out: &mut Text<'_>) -> io::Result<()> {
        write!(out, "[")?;
        for (index, name) in self.children.iter().enumerate() {
            write!(out, "{}", if index == 0 { "" } else { ", " })?;
            out.paint(PATH, name)?;
        }
        writeln!(out, "]")?;
        self.stat.map_or(Ok(()), |stat| stat.text(out))
    }
}

impl Report for PathLine<'_> {
    fn text(&self, out: &mut Text<'_>) -> io::Result<()> {
        writeln!(out, "{}", self.path)
    }
}
