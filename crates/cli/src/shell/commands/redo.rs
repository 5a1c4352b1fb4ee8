//! `redo`.

use clap::Args;

use super::{Command, Line};
use crate::shell::failure::{Failure, Result};
use crate::shell::session::Session;
use crate::shell::words;

/// Repeat a command by its number in `history`
#[derive(Args, Debug)]
pub(crate) struct Redo {
    number: usize,
}

impl Redo {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        // The last history entry is this `redo`.
        let earlier = session.history.len().saturating_sub(1);
        let line = session.history[..earlier].get(self.number).cloned();
        let line = line.ok_or_else(|| Failure::Usage("Command index out of range".to_owned()))?;
        let Line { json, command } = Line::parse(&words::split(&line)?)?;
        if matches!(command, Command::Redo(_)) {
            return Err(Failure::Usage("No redoing redos".to_owned()));
        }
        session.history.pop();
        session.history.push(line);
        session.out.format.json |= json;
        Box::pin(command.run(session)).await
    }
}
