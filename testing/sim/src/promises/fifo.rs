//! A session's requests take effect, and are answered, in the order in which they were sent (invariant 7; ZooKeeper:
//! FIFO client order).

use std::collections::BTreeMap;

use ostler_types::SessionId;

use super::{CheckResult, violation};
use crate::client::RequestTag;

#[derive(Debug, Default)]
pub(crate) struct Fifo {
    last: BTreeMap<SessionId, RequestTag>,
    pub(crate) checks: u64,
}

impl Fifo {
    /// Checks a request that appears in the history.
    pub(crate) fn applied(&mut self, session: SessionId, mark: RequestTag) -> CheckResult {
        self.checks += 1;
        match self.last.insert(session, mark) {
            Some(last) if last.connection > mark.connection => violation!(
                Moved,
                "session {session}: {mark:?} is applied after {last:?}, which came on a later connection"
            ),
            Some(last) if last.connection == mark.connection && last.number >= mark.number => {
                violation!(
                    Fifo,
                    "session {session}: {mark:?} is applied after {last:?}, which was sent later"
                )
            }
            _ => Ok(()),
        }
    }

    /// Checks the zxid of an applied write against that of the client's previous response. Responses show the state at their
    /// zxid, so an equal one means that an earlier read has shown this write.
    pub(crate) fn placed(&mut self, client: usize, zxid: i64, previous: i64) -> CheckResult {
        self.checks += 1;
        if zxid <= previous {
            return violation!(
                Fifo,
                "client {client} is shown {previous:#x} ahead of its own write {zxid:#x}"
            );
        }
        Ok(())
    }

    /// Checks that a response belongs to the oldest pending request, whose xid is `expected`.
    pub(crate) fn answered(&mut self, client: usize, xid: i32, expected: Option<i32>) -> CheckResult {
        self.checks += 1;
        match expected {
            Some(expected) if expected == xid => Ok(()),
            Some(expected) => violation!(Fifo, "client {client} gets response {xid} before {expected}"),
            None => violation!(Fifo, "client {client} gets response {xid} without a request"),
        }
    }
}
