//! The Rust client sends no write twice, unless the servers have reported that it was not applied
//! (`docs/reference/client.md`, "When the connection ends", "Exactly once").

use std::collections::BTreeSet;

use super::{CheckResult, violation};
use crate::client::RequestTag;

#[derive(Debug, Default)]
pub(crate) struct SentOnce {
    /// Clients that query the outcomes of writes in doubt.
    asking: BTreeSet<usize>,
    sent: BTreeSet<RequestTag>,
    pub(crate) checks: u64,
    /// Number of writes that were correctly resent.
    pub(crate) repeated: u64,
}

impl SentOnce {
    /// Records the start of a new client, and whether it queries the outcomes of its writes.
    pub(crate) fn begins(&mut self, client: usize, asks: bool) {
        if asks {
            self.asking.insert(client);
        } else {
            self.asking.remove(&client);
        }
    }

    /// Checks a write whose first byte a client sends. `applied` is its zxid if it is already in the log.
    pub(crate) fn sent(&mut self, client: usize, mark: RequestTag, applied: Option<i64>) -> CheckResult {
        self.checks += 1;
        if self.sent.insert(mark) {
            return Ok(());
        }
        if !self.asking.contains(&client) {
            return violation!(SentOnce, "{mark:?} is sent again");
        }
        self.repeated += 1;
        match applied {
            Some(zxid) => violation!(SentOnce, "{mark:?} is sent again, and was carried out with {zxid:#x}"),
            None => Ok(()),
        }
    }
}
