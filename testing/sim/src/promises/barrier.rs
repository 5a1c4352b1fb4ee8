//! When a `sync` or a linearizable read is answered, its server has applied every entry that was committed when the
//! client sent the request (invariant 13; ZooKeeper's sync). [`order`](super::order) compares with the states that
//! clients have seen; this checker also covers entries that no client has seen yet.

use super::{CheckResult, violation};

#[derive(Debug, Default)]
pub(crate) struct Barrier {
    pub(crate) checks: u64,
}

impl Barrier {
    /// Checks the `zxid` of a response that waited for a barrier. `due` was the last committed zxid when the request
    /// was sent.
    pub(crate) fn passed(&mut self, client: usize, zxid: i64, due: i64) -> CheckResult {
        self.checks += 1;
        if zxid < due {
            return violation!(
                Barrier,
                "client {client}'s sync or linearizable read shows {zxid:#x}, and {due:#x} was committed when it was sent"
            );
        }
        Ok(())
    }
}
