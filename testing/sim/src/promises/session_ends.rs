//! Every session ends by a command in the log, which names the true cause (invariants 5 and 11).

use std::collections::BTreeSet;

use ostler_types::SessionId;

use super::model::{End, Model, Session};
use super::{CheckResult, violation};

/// Causes, as in the log.
const CLOSED: u8 = 1;
pub(crate) const EXPIRED: u8 = 2;
const KILLED: u8 = 3;
const REPLACED: u8 = 4;

#[derive(Debug, Default)]
pub(crate) struct SessionEnds {
    /// Sessions that their clients have asked to close, or the super user to kill.
    asked: BTreeSet<SessionId>,
    /// Sessions of newly started clients, until they have registered their name.
    newcomers: BTreeSet<SessionId>,
    /// Sessions with the name of a program that has started since.
    former: BTreeSet<SessionId>,
    pub(crate) checks: u64,
}

impl SessionEnds {
    /// Records a request to end a session.
    pub(crate) fn asked(&mut self, session: SessionId) {
        self.asked.insert(session);
    }

    /// Records the session of a client that has not seen any transaction.
    pub(crate) fn has_just_started(&mut self, session: SessionId) {
        self.newcomers.insert(session);
    }

    /// Handles a logged write of a session, which may register its program's name.
    pub(crate) fn wrote(&mut self, session: SessionId, model: &Model) {
        let name = &model.sessions[&session].program;
        if name.is_some() && self.newcomers.remove(&session) {
            let alike = model.sessions.iter().filter(|&(&id, row)| id != session && row.program == *name);
            self.former.extend(alike.map(|(&id, _)| id));
        }
    }

    /// Checks that a session replaced by its restarted program has no connection. If it has one, a different program
    /// uses the same name.
    pub(crate) fn may_be_replaced(
        session: SessionId,
        end: End,
        is_connected: impl Fn() -> bool,
    ) -> CheckResult {
        if end.cause == REPLACED && is_connected() {
            return violation!(
                SessionEnds,
                "session {session} was replaced, and its client has a connection"
            );
        }
        Ok(())
    }

    /// Checks the end of a session in the log. `owners` is the number of servers.
    pub(crate) fn ended(&mut self, session: SessionId, end: End, row: &Session, owners: u8) -> CheckResult {
        self.checks += 1;
        let timeout_ms = row.timeout_ms;
        let End { cause, owner, silent_ms, by_client, .. } = end;
        if !(1..=owners).contains(&owner) {
            return violation!(
                SessionEnds,
                "session {session} ended on server {owner}, which does not exist"
            );
        }
        match (cause, by_client) {
            (CLOSED, true) | (KILLED, false) if self.asked.contains(&session) => Ok(()),
            // Both times are of one clock, which may have been corrected.
            (EXPIRED, false) if silent_ms * 100 >= i64::from(timeout_ms) * 99 => Ok(()),
            (EXPIRED, false) => violation!(
                SessionEnds,
                "session {session} of {timeout_ms} ms expired, according to the log, after only {silent_ms} ms of silence"
            ),
            (REPLACED, false) if self.former.contains(&session) => Ok(()),
            _ => violation!(
                SessionEnds,
                "session {session} ended, and the cause is given as {cause} (asked for by its client: {by_client})"
            ),
        }
    }

    /// Compares the sessions of a server that has applied everything with the model's.
    pub(crate) fn compare(&self, there: &BTreeSet<SessionId>, model: &Model) -> CheckResult {
        for (session, row) in &model.sessions {
            if row.end.is_none() != there.contains(session) {
                let what = if row.end.is_none() {
                    "is gone without an end in the log"
                } else {
                    "has ended but still exists"
                };
                return violation!(SessionEnds, "session {session} {what}");
            }
        }
        match there.iter().find(|session| !model.sessions.contains_key(session)) {
            Some(session) => violation!(SessionEnds, "session {session} exists but was never created"),
            None => Ok(()),
        }
    }
}
