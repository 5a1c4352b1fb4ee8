//! The states of the Rust client follow each other as documented, and so do its sessions (`docs/manual/client.md`, "Sessions and
//! their states").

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
    /// A program begins, perhaps anew, with a client that has said nothing.
    pub(crate) fn begins(&mut self, client: usize) {
        self.said.insert(client, Said { state: State::Connecting, session: None, is_final: false });
    }

    /// Whether a client was in another state before.
    pub(crate) fn is_news(&self, client: usize, state: State) -> bool {
        self.said.get(&client).is_none_or(|said| said.state != state)
    }

    /// Whether a client is in touch with a server, by its own account.
    pub(crate) fn is_connected(&self, client: usize) -> bool {
        self.said.get(&client).is_some_and(|said| said.state == State::Connected)
    }

    /// A client publishes its status.
    pub(crate) fn told(&mut self, client: usize, status: &Status) -> Verdict {
        use State::{AuthFailed, Closed, Connected, ConnectedReadOnly, Connecting, Disconnected, Expired};
        self.judged += 1;
        let Some(before) = self.said.get_mut(&client) else {
            return broken!(ClientStates, "client {client} speaks before it begins");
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
