//! `ls`.

use std::io::{self, Write};

use clap::Args;
use serde::Serialize;

use super::old_forms::TrailingWatch;
use crate::shell::failure::{At, Result};
use crate::shell::output::{PATH, Report, Text};
use crate::shell::session::Session;
use crate::shell::stat::StatOutput;
use crate::shell::subtree::Subtree;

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
        if self.recursive {
            let subtree = Subtree::read(&client, path, usize::MAX).await?;
            for znode in subtree.children_first() {
                if self.watch || self.trailing.is_given() {
                    let (.., watch) = client.get_children_and_watch(&znode.path).await.at(&znode.path)?;
                    session.events.on_children(&znode.path, watch);
                }
                session.out.show(&PathLine { path: &znode.path })?;
            }
            return Ok(());
        }
        let (mut children, stat) = if self.watch || self.trailing.is_given() {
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
