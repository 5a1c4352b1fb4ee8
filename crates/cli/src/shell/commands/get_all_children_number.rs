//! `getAllChildrenNumber`.

use std::io::{self, Write};

use clap::Args;
use serde::Serialize;

use crate::shell::failure::{At, Result};
use crate::shell::output::{Report, Text};
use crate::shell::session::Session;

/// Count the descendants of a znode
#[derive(Args, Debug)]
pub(crate) struct GetAllChildrenNumber {
    path: String,
}

#[derive(Serialize)]
struct Count<'a> {
    path: &'a str,
    all_children_number: i32,
}

impl GetAllChildrenNumber {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        let path = self.path.as_str();
        let all_children_number = session.client()?.get_all_children_number(path).await.at(path)?;
        Ok(session.out.show(&Count { path, all_children_number })?)
    }
}

impl Report for Count<'_> {
    fn text(&self, out: &mut Text<'_>) -> io::Result<()> {
        writeln!(out, "{}", self.all_children_number)
    }
}
