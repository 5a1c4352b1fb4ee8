//! After a session has moved to another connection, requests on the old one are not applied, and the old one shows no
//! later state (invariants 5a and 6; ZooKeeper: SESSIONMOVED).

use std::collections::BTreeSet;

use super::model::Session;
use super::{CheckResult, violation};
use crate::client::RequestTag;

#[derive(Debug, Default)]
pub(crate) struct Moved {
    /// Requests sent on an old connection after the session had moved.
    forbidden: BTreeSet<RequestTag>,
    pub(crate) checks: u64,
    /// Number of logged writes from an old connection.
    pub(crate) voids: u64,
}

impl Moved {
    /// Records a request that a client sends on the old connection of its moved session.
    pub(crate) fn sent_too_late(&mut self, mark: RequestTag) {
        self.forbidden.insert(mark);
        self.checks += 1;
    }

    /// Checks a request that appears in the history.
    pub(crate) fn applied(&mut self, mark: RequestTag, zxid: i64) -> CheckResult {
        if self.forbidden.contains(&mark) {
            return violation!(
                Moved,
                "request {mark:?} was sent on a connection whose session had moved, and is applied with {zxid:#x}"
            );
        }
        Ok(())
    }

    /// Records that a server has closed the connection of a session's attach number `attaches`.
    pub(crate) fn closed(&mut self, attaches: usize, session: Option<&Session>) {
        if session.is_some_and(|session| session.attached.len() > attaches) {
            self.checks += 1;
        }
    }

    /// Checks data received on the connection of a session's attach number `attaches`.
    pub(crate) fn received(
        &mut self,
        client: usize,
        zxid: i64,
        attaches: usize,
        session: Option<&Session>,
    ) -> CheckResult {
        let Some(&moved) = session.and_then(|session| session.attached.get(attaches)) else { return Ok(()) };
        self.checks += 1;
        if zxid > moved {
            return violation!(
                Moved,
                "client {client} receives {zxid:#x} on a connection that had lost its session by {moved:#x}"
            );
        }
        Ok(())
    }
}
