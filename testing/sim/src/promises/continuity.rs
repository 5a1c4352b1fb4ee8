//! A successor session owns everything that it reports as taken over: registered ephemerals exist as long as their
//! program has a session (`docs/reference/client.md`, "A session's successor").

use std::collections::BTreeMap;

use ostler_client::{ErrorCode, Recreated, Succession};
use ostler_types::SessionId;

use super::model::Model;
use super::{CheckResult, violation};

#[derive(Debug, Default)]
pub(crate) struct Continuity {
    /// The registered ephemeral of each client; none if another session has that znode.
    registered: BTreeMap<usize, Option<String>>,
    pub(crate) checks: u64,
}

impl Continuity {
    /// Records an ephemeral that exists, and must exist in all later sessions.
    pub(crate) fn registered(&mut self, client: usize, path: String) {
        self.registered.insert(client, Some(path));
    }

    /// Removes the expectations for a client that restarts.
    pub(crate) fn forget(&mut self, client: usize) {
        self.registered.remove(&client);
    }

    /// Checks a client's report of the ephemerals that its successor session has taken over.
    pub(crate) fn succeeded(&mut self, client: usize, succession: &Succession, model: &Model) -> CheckResult {
        self.checks += 1;
        let session = succession.session.id;
        let Some(registered) = self.registered.get_mut(&client) else { return Ok(()) };
        let Some(path) = registered.take() else { return Ok(()) };
        let told = succession.ephemerals.iter().find(|(told, _)| *told == path);
        match told {
            None => violation!(Continuity, "client {client} gets no outcome for {path}: {succession:?}"),
            Some((_, Recreated::Yes(stat))) => {
                let there = model.znodes.at(&path, stat.czxid.0);
                if there.is_none_or(|there| there.stat.ephemeral_owner != session) {
                    return violation!(
                        Continuity,
                        "client {client} receives the result that {path} is there for {session}: it is {there:?}"
                    );
                }
                *registered = Some(path);
                Ok(())
            }
            // A server whose disk is full creates nothing.
            Some((_, Recreated::Refused(ErrorCode::ThrottledOp))) => Ok(()),
            // No other client creates it, and its parent always exists.
            Some((_, other)) => {
                violation!(Continuity, "client {client} has not taken {path} over into {session}: {other:?}")
            }
        }
    }

    /// Checks at the end that the client's session owns its registered ephemeral.
    pub(crate) fn finish(&self, client: usize, session: SessionId, model: &Model) -> CheckResult {
        let Some(Some(path)) = self.registered.get(&client) else { return Ok(()) };
        let there = model.znodes.at(path, model.zxid);
        if there.is_none_or(|there| there.stat.ephemeral_owner != session) {
            return violation!(
                Continuity,
                "at the end {path} is not client {client}'s in {session}, but {there:?}"
            );
        }
        Ok(())
    }
}
