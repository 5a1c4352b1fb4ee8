//! `setquota`.

use clap::Args;
use ostler_client::{Client, CreateMode, ErrorCode};
use ostler_values::Unit;

use super::quota::{self, Quota};
use crate::shell::failure::{At, Failure, Result};
use crate::shell::session::Session;
use crate::shell::subtree::{self, Subtree};

/// Set a quota on a subtree
#[derive(Args, Debug)]
#[command(group = clap::ArgGroup::new("limit").required(true).multiple(true)
          .args(["count", "bytes", "count_hard_limit", "bytes_hard_limit"]))]
pub(crate) struct SetQuota {
    /// Soft limit on znodes, including this one; the servers log a warning when it is exceeded
    #[arg(short = 'n', allow_negative_numbers = true, value_name = "ZNODES", value_parser = clap::value_parser!(i64).range(1..))]
    count: Option<i64>,
    /// Soft limit on data bytes; the servers log a warning when it is exceeded
    #[arg(short = 'b', allow_negative_numbers = true, value_name = "BYTES", value_parser = Unit::Bytes.within(0..=i64::MAX))]
    bytes: Option<i64>,
    /// Hard limit on znodes, including this one; enforced if the servers set enforceQuota
    #[arg(short = 'N', allow_negative_numbers = true, value_name = "ZNODES", value_parser = clap::value_parser!(i64).range(1..))]
    count_hard_limit: Option<i64>,
    /// Hard limit on data bytes; enforced if the servers set enforceQuota
    #[arg(short = 'B', allow_negative_numbers = true, value_name = "BYTES", value_parser = Unit::Bytes.within(0..=i64::MAX))]
    bytes_hard_limit: Option<i64>,
    path: String,
}

impl SetQuota {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        let (client, path) = (quota::client(session)?, self.path.as_str());
        if client.exists(path).await.at(path)?.is_none() {
            return Err(Failure::Message(format!("{path} does not exist.")));
        }
        reject_nested_quota(&client, path).await?;
        let before = quota::read_limits(&client, path).await?;
        let old = before.map(|(limits, _)| limits).unwrap_or_default();
        let limits = Quota {
            count: self.count.or(old.count),
            bytes: self.bytes.or(old.bytes),
            count_hard_limit: self.count_hard_limit.or(old.count_hard_limit),
            bytes_hard_limit: self.bytes_hard_limit.or(old.bytes_hard_limit),
            is_usage: false,
        };
        let (place, data) = (quota::limits(path), limits.to_string());
        if let Some((_, version)) = before {
            client.set_data(&place, data.as_bytes(), version).await.at(&place)?;
            return Ok(());
        }
        client.ensure_path(&quota::place(path)).await.at(path)?;
        client.create(&place, data.as_bytes(), CreateMode::Persistent).await.at(&place)?;
        // Creating the stats znode makes the server start tracking usage.
        let usage = Quota { count: Some(0), bytes: Some(0), is_usage: true, ..Quota::default() };
        let place = quota::stats(path);
        client.create(&place, usage.to_string().as_bytes(), CreateMode::Persistent).await.at(&place)?;
        Ok(())
    }
}

/// Rejects nested quotas: servers track only one quota on the path from a znode to the root.
async fn reject_nested_quota(client: &Client, path: &str) -> Result<()> {
    let ends = path.match_indices('/').map(|(at, _)| at).skip(1);
    for parent in std::iter::once("/").chain(ends.map(|end| &path[..end])).filter(|parent| *parent != path) {
        if quota::read_limits(client, parent).await?.is_some() {
            return Err(Failure::Message(format!("{path} has a parent {parent} which has a quota")));
        }
    }
    let place = quota::place(path);
    if client.exists(&place).await.at(path)?.is_none() {
        return Ok(());
    }
    let below = match Subtree::read(client, &place, usize::MAX).await {
        // Deleted concurrently.
        Err(Failure::Refused { code: ErrorCode::NoNode, .. }) => return Ok(()),
        below => below?,
    };
    let own = subtree::child(&place, quota::LIMITS);
    let other = below.by_level().find(|znode| znode.name() == quota::LIMITS && znode.path != own);
    match other.and_then(|znode| znode.path.rsplit_once('/')) {
        Some((place, _)) => {
            let child = quota::owner(place);
            Err(Failure::Message(format!("{path} has a child {child} which has a quota")))
        }
        None => Ok(()),
    }
}
