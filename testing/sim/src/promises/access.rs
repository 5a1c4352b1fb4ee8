//! No client reads, changes or receives events for a znode without permission, and no client with permission is
//! refused, on any server or connection (ZooKeeper: access control; `docs/reference/semantics.md`, "ACLs").

use ostler_types::AuthId;

use super::model::{Answer, NO_AUTH};
use super::{CheckResult, violation};

#[derive(Debug, Default)]
pub(crate) struct Access {
    pub(crate) checks: u64,
    /// Requests that were refused for lack of permission.
    pub(crate) refused: u64,
}

impl Access {
    /// Compares the response to a request on a znode with a restrictive ACL with `expected`.
    pub(crate) fn answered(
        &mut self,
        answer: &Answer,
        expected: &Answer,
        what: impl Fn() -> String,
    ) -> CheckResult {
        self.checks += 1;
        self.refused += u64::from(*answer == Err(NO_AUTH));
        if (*answer == Err(NO_AUTH)) != (*expected == Err(NO_AUTH)) {
            return violation!(Access, "{}", what());
        }
        Ok(())
    }

    /// Checks that the identities logged with a write are its client's `own`.
    pub(crate) fn asked_by(
        &mut self,
        client: usize,
        zxid: i64,
        logged: &[AuthId],
        own: &[AuthId],
    ) -> CheckResult {
        self.checks += 1;
        let is_same = logged.len() == own.len() && own.iter().all(|identity| logged.contains(identity));
        if !is_same {
            return violation!(
                Access,
                "client {client}, which is {own:?}, wrote {zxid:#x}, which is in the log as a write of {logged:?}"
            );
        }
        Ok(())
    }
}
