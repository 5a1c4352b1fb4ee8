//! `delquota`.

use clap::Args;
use ostler_client::{Error, ErrorCode, Version};

use super::quota::{self, Quota};
use crate::shell::failure::{At, Result};
use crate::shell::session::Session;

/// Remove the quota of a znode, or one of its limits
#[derive(Args, Debug)]
pub(crate) struct DeleteQuota {
    /// Only the limit of `setquota -n`
    #[arg(short = 'n')]
    count: bool,
    /// Only the limit of `setquota -b`
    #[arg(short = 'b')]
    bytes: bool,
    /// Only the limit of `setquota -N`
    #[arg(short = 'N')]
    count_hard_limit: bool,
    /// Only the limit of `setquota -B`
    #[arg(short = 'B')]
    bytes_hard_limit: bool,
    path: String,
}

impl DeleteQuota {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        let (client, path) = (quota::client(session)?, self.path.as_str());
        let (limits, version) = quota::read_limits(&client, path).await?.ok_or_else(|| quota::none(path))?;
        if self.count || self.bytes || self.count_hard_limit || self.bytes_hard_limit {
            let left = |limit: Option<i64>, goes: bool| limit.filter(|_| !goes);
            let limits = Quota {
                count: left(limits.count, self.count),
                bytes: left(limits.bytes, self.bytes),
                count_hard_limit: left(limits.count_hard_limit, self.count_hard_limit),
                bytes_hard_limit: left(limits.bytes_hard_limit, self.bytes_hard_limit),
                is_usage: false,
            };
            client.set_data(&quota::limits(path), limits.to_string().as_bytes(), version).await.at(path)?;
            return Ok(());
        }
        for place in [quota::limits(path), quota::stats(path)] {
            match client.delete(&place, Version::Any).await {
                Ok(()) | Err(Error::Server { code: ErrorCode::NoNode, .. }) => {}
                Err(error) => return Err(error).at(&place),
            }
        }
        // Also delete ancestors that existed only for this quota.
        let mut place = quota::place(path);
        while place != quota::place("/") {
            match client.delete(&place, Version::Any).await {
                Ok(()) => {}
                Err(Error::Server { code: ErrorCode::NotEmpty | ErrorCode::NoNode, .. }) => break,
                Err(error) => return Err(error).at(&place),
            }
            place.truncate(place.rfind('/').unwrap_or(0));
        }
        Ok(())
    }
}
