//! `tree`.

use std::io::{self, Write};

use clap::Args;
use serde::Serialize;

use crate::shell::failure::Result;
use crate::shell::output::{FAINT, ODD, PATH, Report, Text};
use crate::shell::session::Session;
use crate::shell::subtree::Subtree;

/// Print a subtree as a tree diagram
#[derive(Args, Debug)]
pub(crate) struct Tree {
    /// Maximum depth
    #[arg(short = 'L', long, value_name = "LEVELS")]
    depth: Option<usize>,
    #[arg(default_value = "/")]
    path: String,
}

#[derive(Serialize)]
struct Branch<'a> {
    path: &'a str,
    data_length: i32,
    num_children: i32,
    ephemeral: bool,
    #[serde(skip)]
    name: &'a str,
    /// Box-drawing prefix of the line.
    #[serde(skip)]
    lines: String,
}

impl Tree {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        let client = session.client()?;
        let subtree = Subtree::read(&client, &self.path, self.depth.unwrap_or(usize::MAX)).await?;
        // For each level above, whether the znode there is the last of its siblings.
        let mut above = Vec::new();
        for (znode, is_last) in subtree.depth_first() {
            above.truncate(znode.depth);
            above.push(is_last);
            session.out.show(&Branch {
                path: &znode.path,
                data_length: znode.stat.data_length,
                num_children: znode.stat.num_children,
                ephemeral: znode.is_ephemeral(),
                name: if znode.depth == 0 { &znode.path } else { znode.name() },
                lines: lines(&above[1..]),
            })?;
        }
        Ok(())
    }
}

fn lines(above: &[bool]) -> String {
    let Some((is_last, above)) = above.split_last() else { return String::new() };
    let passing = above.iter().map(|is_last| if *is_last { "    " } else { "│   " });
    passing.chain([if *is_last { "└── " } else { "├── " }]).collect()
}

impl Report for Branch<'_> {
    fn text(&self, out: &mut Text<'_>) -> io::Result<()> {
        out.paint(FAINT, &self.lines)?;
        out.paint(if self.ephemeral { ODD } else { PATH }, self.name)?;
        let mut notes = String::new();
        if self.data_length > 0 {
            notes += &format!("  {} B", self.data_length);
        }
        if self.ephemeral {
            notes += "  ephemeral";
        }
        if !notes.is_empty() {
            out.paint(FAINT, notes)?;
        }
        writeln!(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_lead_to_every_znode() {
        assert_eq!(lines(&[]), "");
        assert_eq!(lines(&[false]), "├── ");
        assert_eq!(lines(&[false, true]), "│   └── ");
        assert_eq!(lines(&[true, false]), "    ├── ");
    }
}
