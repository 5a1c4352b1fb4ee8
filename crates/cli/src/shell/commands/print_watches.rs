//! `printwatches`.

use std::io::{self, Write};

use clap::{Args, ValueEnum};
use serde::Serialize;

use crate::shell::failure::Result;
use crate::shell::output::{Report, Text};
use crate::shell::session::Session;

/// Show or set whether watch events are printed
#[derive(Args, Debug)]
pub(crate) struct PrintWatches {
    switch: Option<Switch>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Switch {
    On,
    Off,
}

#[derive(Serialize)]
struct State {
    printwatches: bool,
}

impl PrintWatches {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        match self.switch {
            Some(switch) => session.events.show(switch == Switch::On),
            None => session.out.show(&State { printwatches: session.events.are_shown() })?,
        }
        Ok(())
    }
}

impl Report for State {
    fn text(&self, out: &mut Text<'_>) -> io::Result<()> {
        writeln!(out, "printwatches is {}", if self.printwatches { "on" } else { "off" })
    }
}
