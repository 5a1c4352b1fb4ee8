//! `find`.

use std::io::{self, Write};

use clap::Args;
use glob::Pattern;
use ostler_values::Unit;
use serde::Serialize;

use crate::shell::contents;
use crate::shell::failure::Result;
use crate::shell::output::{Report, Text};
use crate::shell::session::Session;
use crate::shell::subtree::{Subtree, Znode};

/// Find the znodes in a subtree that match all given conditions
#[derive(Args, Debug)]
pub(crate) struct Find {
    /// Name matches this glob pattern (*, ? and [...])
    #[arg(short, long, value_name = "PATTERN")]
    name: Option<Pattern>,
    /// Data contains this text
    #[arg(short, long, value_name = "TEXT")]
    data: Option<String>,
    /// Data is larger than this many bytes
    #[arg(short, long, value_name = "BYTES", value_parser = Unit::Bytes.within(i32::MIN..=i32::MAX))]
    larger: Option<i32>,
    /// Ephemeral znodes only
    #[arg(short, long)]
    ephemeral: bool,
    #[arg(default_value = "/")]
    path: String,
}

#[derive(Serialize)]
struct Match<'a> {
    path: &'a str,
}

impl Find {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        let client = session.client()?;
        let subtree = Subtree::read(&client, &self.path, usize::MAX).await?;
        let fitting = subtree.depth_first().map(|(znode, _)| znode).filter(|znode| self.fits(znode));
        let Some(text) = &self.data else {
            return Ok(fitting
                .map(|znode| Match { path: &znode.path })
                .try_for_each(|f| session.out.show(&f))?);
        };
        let with_data = fitting.filter(|znode| znode.stat.data_length > 0);
        contents::each_data(&client, with_data, |znode, data, _| {
            if contains(&data, text.as_bytes()) {
                session.out.show(&Match { path: &znode.path })?;
            }
            Ok(())
        })
        .await
    }

    /// Checks the conditions that need only the name and the stat.
    fn fits(&self, znode: &Znode) -> bool {
        self.name.as_ref().is_none_or(|pattern| pattern.matches(znode.name()))
            && self.larger.is_none_or(|bytes| znode.stat.data_length > bytes)
            && (!self.ephemeral || znode.is_ephemeral())
    }
}

fn contains(data: &[u8], text: &[u8]) -> bool {
    text.is_empty() || data.windows(text.len()).any(|window| window == text)
}

impl Report for Match<'_> {
    fn text(&self, out: &mut Text<'_>) -> io::Result<()> {
        writeln!(out, "{}", self.path)
    }
}
