//! The event loop across a reload.

use std::io;

use ostler_platform::clock;
use ostler_types::time::{Millis, MonoTime};
use serde::{Deserialize, Serialize};

use super::{EventLoop, enqueue};
use crate::machine::{Health, Relay, Servers};
use crate::net::client::reload::ClientState;
use crate::net::port::PortState;
use crate::net::reload::parcel::{Incoming, Outgoing};
use crate::net::reload::{ReloadError, Reloads};

/// Requests in flight on TLS connections get this long before a reload. Later replies are recovered as after the loss of a server.
const REST_TIMEOUT: Millis = Millis(300);

#[derive(Serialize, Deserialize)]
pub(in crate::net) struct LoopState<R = Relay, S = Servers> {
    starting_until: Option<MonoTime>,
    close_on_exit: Vec<String>,
    servers: S,
    /// Each with whether it is the newest client of its session.
    clients: Vec<(ClientState<R>, bool)>,
}

impl LoopState {
    /// Whether a program that reaches no server would be worse than the running one, or would cost a session its connection.
    pub(in crate::net) fn needs_server(&self) -> bool {
        self.servers.iter().any(|(_, server)| server.health == Health::Serving)
            || self.clients.iter().any(|(client, _)| client.loses_server())
    }
}

impl EventLoop {
    pub(in crate::net) fn servers(&self) -> &Servers {
        &self.cx.servers
    }

    /// Continues a reload, if there is one. Does not return from a successful one.
    pub(super) fn advance_reload(&mut self, reloads: &mut Reloads, now: MonoTime) {
        let waiting = reloads.waiting.take().or_else(|| Some((reloads.attempts.try_recv().ok()?, now)));
        let Some((mut attempt, since)) = waiting else { return };
        let (busy, immovable) = self.bring_to_rest();
        let Err(error) = if self.cx.is_stopping {
            Err(ReloadError::Stopping)
        } else if busy + immovable > 0 && now.since(since) < REST_TIMEOUT {
            return reloads.waiting = Some((attempt, since));
        } else if immovable > 0 {
            Err(ReloadError::Immovable(immovable))
        } else {
            reloads.depart(self, &mut attempt)
        };
        attempt.fail(&error);
        self.enqueue_where(|client| {
            client.hold_input(false);
            true
        });
    }

    /// Holds back the input of clients that will lose their server connection, unless they need it to become movable. Returns the
    /// numbers of those that are still busy, and of those that cannot move.
    fn bring_to_rest(&mut self) -> (usize, usize) {
        let (mut busy, mut immovable) = (0, 0);
        for (index, client) in &mut self.clients {
            let needs_connection = client.loses_server() && client.relay.needs_connection();
            let had_input = client.has_input(&self.cx);
            client.hold_input(client.loses_server() && !needs_connection);
            if !had_input && client.has_input(&self.cx) {
                enqueue(&mut self.ready, index, client);
            }
            busy += usize::from(client.loses_server() && !client.relay.is_at_rest());
            immovable += usize::from(needs_connection);
        }
        (busy, immovable)
    }

    pub(in crate::net) fn save_port<'a>(&'a self, descriptors: &mut Outgoing<'a>) -> PortState {
        PortState::new(&self.cx.settings.listen, &self.listeners, descriptors)
    }

    pub(in crate::net) fn save<'a>(
        &'a self,
        descriptors: &mut Outgoing<'a>,
    ) -> LoopState<&'a Relay, &'a Servers> {
        let clients = self.clients.iter().map(|(index, client)| {
            let newest = client.session.and_then(|session| self.sessions.get(&session));
            (client.save(descriptors), newest == Some(&index))
        });
        LoopState {
            starting_until: self.starting_until,
            close_on_exit: self.cx.settings.close_on_exit.clone(),
            servers: &self.cx.servers,
            clients: clients.collect(),
        }
    }

    /// Neither reads nor writes a socket, so that a trial can call it.
    pub(in crate::net) fn restore(
        &mut self,
        state: LoopState,
        descriptors: &mut Incoming,
        now: MonoTime,
    ) -> io::Result<()> {
        self.starting_until = state.starting_until;
        self.cx.servers.continue_from(state.servers);
        // The state does not tell which of the programs a watched process runs.
        let keeps_processes =
            state.close_on_exit.iter().all(|program| self.cx.settings.close_on_exit.contains(program));
        for (mut client, is_newest) in state.clients {
            if !keeps_processes {
                client.forget_process();
            }
            let entry = self.clients.vacant_entry();
            let client = client.restore(entry.key(), descriptors, &mut self.cx, now)?;
            self.sessions.extend(client.session.filter(|_| is_newest).map(|session| (session, entry.key())));
            entry.insert(client);
        }
        self.enqueue_where(|_| true);
        Ok(())
    }

    /// Sets the metrics after [`restore`](Self::restore), so that no probe fails. Returns the number of clients.
    pub(in crate::net) fn resume(&mut self) -> usize {
        self.keep_house(clock::now());
        self.clients.len()
    }
}
