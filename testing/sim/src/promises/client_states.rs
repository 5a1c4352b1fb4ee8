//! The transitions between the Rust client's states, and between its sessions, are as documented
//! (`docs/reference/client.md`, "Sessions and their states").

use std::collections::BTreeMap;

use ostler_client::{State, Status};

use super::{CheckResult, violation};

/// The state that a client has reported last.
#[derive(Clone, Copy, Debug)]
struct Reported {
    state: State,
    /// The number of its session, or of the last one.
    session: Option<u64>,
    is_final: bool,
}

#[derive(Debug, Default)]
pub(crate) struct ClientStates {
    reported: BTreeMap<usize, Reported>,
    pub(crate) checks: u64,
}

impl ClientStates {
    /// Records the start of a new client, which has not reported a state yet.
    pub(crate) fn begins(&mut self, client: usize) {
        self.reported.insert(client, Reported { state: State::Connecting, session: None, is_final: false });
    }

    /// Returns whether `state` differs from the client's previous state.
    pub(crate) fn is_news(&self, client: usize, state: State) -> bool {
        self.reported.get(&client).is_none_or(|reported| reported.state != state)
    }

    /// Returns whether a client reports being connected.
    pub(crate) fn is_connected(&self, client: usize) -> bool {
        self.reported.get(&client).is_some_and(|reported| reported.state == State::Connected)
    }

    /// Checks a status that a client publishes.
    pub(crate) fn told(&mut self, client: usize, status: &Status) -> CheckResult {
        use State::{AuthFailed, Closed, Connected, ConnectedReadOnly, Connecting, Disconnected, Expired};
        self.checks += 1;
        let Some(before) = self.reported.get_mut(&client) else {
            return violation!(ClientStates, "client {client} reports a status before its start");
        };
        let now = status.state;
        let is_next = match (before.state, now) {
            (Connecting | Disconnected | Expired, Connected | ConnectedReadOnly)
            | (Connected | ConnectedReadOnly, Disconnected)
            | (Disconnected, Expired)
            | (_, AuthFailed | Closed) => true,
            (before, now) => before == now,
        };
        if !is_next || before.is_final {
            let finally = if before.is_final { ", for good," } else { "" };
            return violation!(
                ClientStates,
                "client {client} is {now:?} after it was{finally} {:?}",
                before.state
            );
        }
        let session = status.session.map(|session| session.number);
        let is_first = matches!(before.state, Connecting | Expired) && now.is_connected();
        let due = if is_first { Some(before.session.map_or(0, |last| last + 1)) } else { before.session };
        let has_one = matches!(now, Connected | ConnectedReadOnly | Disconnected);
        if has_one != session.is_some() || has_one && session != due {
            return violation!(
                ClientStates,
                "client {client} is {now:?} in its session number {session:?}, where that is {due:?}"
            );
        }
        *before = Reported { state: now, session: due, is_final: status.is_final };
        Ok(())
    }
}
