//! The transitions between the Rust client's states, and between its sessions, are as documented
//! (`docs/manual/client.md`, "Sessions and their states").

use std::collections::BTreeMap;

use ostler_client::{State, Status};

use super::{Verdict, broken};

/// The state that a client has reported last.
#[derive(Clone, Copy, Debug)]
struct Said {
    state: State,
    /// The number of its session, or of the last one.
    session: Option<u64>,
    is_final: bool,
}

#[derive(Debug, Default)]
pub(crate) struct ClientStates {
    said: BTreeMap<usize, Said>,
    pub(crate) judged: u64,
}

impl ClientStates {
    /// Records the start of a new client, which has not reported a state yet.
    pub(crate) fn begins(&mut self, client: usize) {
        self.said.insert(client, Said { state: State::Connecting, session: None, is_final: false });
    }

    /// Returns whether `state` differs from the client's previous state.
    pub(crate) fn is_news(&self, client: usize, state: State) -> bool {
        self.said.get(&client).is_none_or(|said| said.state != state)
    }

    /// Returns whether a client reports being connected.
    pub(crate) fn is_connected(&self, client: usize) -> bool {
        self.said.get(&client).is_some_and(|said| said.state == State::Connected)
    }

    /// Checks a status that a client publishes.
    pub(crate) fn told(&mut self, client: usize, status: &Status) -> Verdict {
        use State::{AuthFailed, Closed, Connected, ConnectedReadOnly, Connecting, Disconnected, Expired};
        self.judged += 1;
        let Some(before) = self.said.get_mut(&client) else {
            return broken!(ClientStates, "client {client} reports a status before its start");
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
            return broken!(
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
            return broken!(
                ClientStates,
                "client {client} is {now:?} in its session number {session:?}, where that is {due:?}"
            );
        }
        *before = Said { state: now, session: due, is_final: status.is_final };
        Ok(())
    }
}
