//! `history`.

use std::io::{self, Write};

use clap::Args;
use serde::Serialize;

use crate::shell::failure::Result;
use crate::shell::output::{Report, Text};
use crate::shell::session::Session;

/// Number of earlier commands to list, as in zkCli.
const LISTED: usize = 10;

/// List the last commands, with their numbers for `redo`
#[derive(Args, Debug)]
pub(crate) struct History {}

#[derive(Serialize)]
struct HistoryEntry<'a> {
    number: usize,
    line: &'a str,
}

impl History {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        let first = session.history.len().saturating_sub(LISTED + 1);
        for (number, line) in session.history.iter().enumerate().skip(first) {
            session.out.show(&HistoryEntry { number, line })?;
        }
        Ok(())
    }
}

impl Report for HistoryEntry<'_> {
    fn text(&self, out: &mut Text<'_>) -> io::Result<()> {
        writeln!(out, "{} - {}", self.number, self.line)
    }
}
