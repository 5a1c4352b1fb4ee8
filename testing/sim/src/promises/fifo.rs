//! A session's requests take effect, and are answered, in the order in which they were sent (invariant 7; ZooKeeper:
//! FIFO client order).

use std::collections::BTreeMap;

use ostler_types::SessionId;

use super::{Verdict, broken};
use crate::client::Mark;

#[derive(Debug, Default)]
pub(crate) struct Fifo {
    last: BTreeMap<SessionId, Mark>,
    pub(crate) judged: u64,
}

impl Fifo {
    /// Checks a request that appears in the history.
    pub(crate) fn applied(&mut self, session: SessionId, mark: Mark) -> Verdict {
        self.judged += 1;
        match self.last.insert(session, mark) {
            Some(last) if last.connection > mark.connection => broken!(
                Moved,
                "session {session}: {mark:?} is applied after {last:?}, which came on a later connection"
            ),
            Some(last) if last.connection == mark.connection && last.number >= mark.number => {
                broken!(Fifo, "session {session}: {mark:?} is applied after {last:?}, which was sent later")
            }
            _ => Ok(()),
        }
    }

    /// Checks that a response belongs to the oldest pending request, whose xid is `expected`.
    pub(crate) fn answered(&mut self, client: usize, xid: i32, expected: Option<i32>) -> Verdict {
        self.judged += 1;
        match expected {
            Some(expected) if expected == xid => Ok(()),
            Some(expected) => broken!(Fifo, "client {client} gets response {xid} before {expected}"),
            None => broken!(Fifo, "client {client} gets response {xid} without a request"),
        }
    }
}
