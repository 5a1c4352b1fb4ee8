//! `listquota`.

use std::io::{self, Write};

use clap::Args;
use serde::Serialize;

use super::quota::{self, Quota};
use crate::shell::failure::{At, Result};
use crate::shell::output::{Report, Text};
use crate::shell::session::Session;

/// Print the quota and current usage of a znode
#[derive(Args, Debug)]
pub(crate) struct ListQuota {
    path: String,
}

#[derive(Serialize)]
struct QuotaOutput<'a> {
    path: &'a str,
    limits: Quota,
    usage: Quota,
}

impl ListQuota {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        let (client, path) = (quota::client(session)?, self.path.as_str());
        let (limits, _) = quota::read_limits(&client, path).await?.ok_or_else(|| quota::none(path))?;
        let (usage, _) = client.get_data(&quota::stats(path)).await.at(path)?;
        Ok(session.out.show(&QuotaOutput { path, limits, usage: Quota::read(&usage) })?)
    }
}

impl Report for QuotaOutput<'_> {
    fn text(&self, out: &mut Text<'_>) -> io::Result<()> {
        writeln!(out, "Output quota for {} {}", self.path, self.limits)?;
        writeln!(out, "Output stat for {} {}", self.path, self.usage)
    }
}
