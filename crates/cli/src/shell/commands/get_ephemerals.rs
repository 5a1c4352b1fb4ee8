//! `getEphemerals`.

use std::io::{self, Write};

use clap::Args;
use serde::Serialize;

use crate::shell::failure::{At, Result};
use crate::shell::output::{Report, Text};
use crate::shell::session::Session;

/// List the ephemeral znodes of this session
#[derive(Args, Debug)]
pub(crate) struct GetEphemerals {
    /// Path prefix to filter by
    #[arg(default_value = "/")]
    path: String,
}

#[derive(Serialize)]
struct Ephemerals {
    ephemerals: Vec<String>,
}

impl GetEphemerals {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        let mut ephemerals = session.client()?.get_ephemerals(&self.path).await.at(&self.path)?;
        ephemerals.sort();
        Ok(session.out.show(&Ephemerals { ephemerals })?)
    }
}

impl Report for Ephemerals {
    fn text(&self, out: &mut Text<'_>) -> io::Result<()> {
        writeln!(out, "[{}]", self.ephemerals.join(", "))
    }
}
