//! Once a resume is answered, no request of an earlier connection is applied, whenever it was sent. The old connection shows no
//! later state (invariants 5a and 6; ZooKeeper: SESSIONMOVED).

use std::collections::{BTreeMap, BTreeSet};

use ostler_types::SessionId;

use super::model::Session;
use super::{CheckResult, violation};
use crate::client::RequestTag;

#[derive(Debug, Default)]
pub(crate) struct Moved {
    /// Requests sent on an old connection after the session had moved.
    forbidden: BTreeSet<RequestTag>,
    /// The newest connection on which each client has received a ConnectResponse for a session.
    answered: BTreeMap<(usize, SessionId), u32>,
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

    /// Records the response to the handshake of the connection that `mark` names.
    pub(crate) fn answered(&mut self, session: SessionId, mark: RequestTag) {
        self.answered.insert((mark.client, session), mark.connection);
    }

    /// Checks a request that the first server has just applied.
    pub(crate) fn applied(&mut self, session: SessionId, mark: RequestTag, zxid: i64) -> CheckResult {
        if let Some(newest) = self.answered.get(&(mark.client, session)).filter(|&&it| it > mark.connection) {
            return violation!(
                Moved,
                "request {mark:?} is applied with {zxid:#x} after the resume on connection {newest} was answered"
            );
        }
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
