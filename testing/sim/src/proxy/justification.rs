//! Collects the facts with which the checkers judge a proxy's decisions.

use ostler_engine::Admission;
use ostler_types::SessionId;

use crate::Micros;
use crate::network::{Route, Socket};
use crate::promises::proxy_moves::Circumstances;
use crate::world::World;

/// A move in progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct Move {
    from: usize,
    began: Micros,
    /// The time since which all other servers could have accepted the session, the client has been active, and no connection has failed.
    possible_since: Option<Micros>,
    /// The last server that was tried.
    last: usize,
    /// Whether a server that was tried earlier lacked the history.
    lacked_history: bool,
}

impl Move {
    /// Records the failure of another connection.
    pub(super) fn interrupt(&mut self) {
        self.possible_since = None;
    }
}

impl World {
    /// Records that a proxy has left a server.
    pub(super) fn begin_move(&mut self, local: usize, server: usize) {
        let began = self.now;
        let lacks_history = self.lacks_history(server, self.proxies[&local].client) == Some(true);
        let proxy = self.proxy(local);
        if let Some(moving) = &mut proxy.moving {
            moving.lacked_history |= lacks_history;
        }
        if proxy.relay.session().is_some() {
            let first =
                Move { from: server, began, possible_since: None, last: server, lacked_history: false };
            proxy.moving.get_or_insert(first).last = server;
        }
    }

    /// Whether a server's history starts after the last zxid that a client has seen. `None` if the server is down.
    fn lacks_history(&self, server: usize, client: usize) -> Option<bool> {
        let floor = self.servers[server].process.as_ref()?.state.read().history_floor();
        Some(floor.0 > self.clients[client].shown())
    }

    /// Whether the client is connected through a proxy that has lost a server connection.
    pub(crate) fn has_proxy_lost_server(&self, client: usize) -> bool {
        let proxy = self.clients[client].socket().and_then(|local| self.proxies.get(&local));
        proxy.is_some_and(|proxy| proxy.losses > 0)
    }

    pub(super) fn track_move(&mut self, local: usize) {
        let (now, proxy) = (self.now, &self.proxies[&local]);
        let Some(Move { from, .. }) = proxy.moving else { return };
        let others: Vec<usize> = (0..self.servers.len()).filter(|&server| server != from).collect();
        let leader = self.leader().filter(|&leader| leader != from || self.is_steady());
        let is_well = |&server: &usize| {
            let machine = &self.servers[server];
            let until =
                machine.paused_until.max(machine.stalled_until).max(self.cut_from(proxy.client, server));
            until <= now
                && machine.slow_disk.until <= now
                && !machine.is_drained
                && machine.process.as_ref().is_some_and(|process| {
                    process.core.is_serving()
                        && !process.stopping
                        && process.gate.has_capacity()
                        && process.gate.writes_allowed()
                })
        };
        let is_possible = leader.is_some()
            && others.len() > 1
            && others.iter().all(is_well)
            && self.links.is_whole(now, &others)
            && proxy.upstream.as_ref().is_none_or(|upstream| upstream.fails_at.is_none())
            && now - proxy.client_heard < self.timeouts(local).0 * 2 / 5;
        if let Some(moving) = &mut self.proxy(local).moving {
            moving.possible_since = is_possible.then(|| moving.possible_since.unwrap_or(now));
        }
    }

    /// The shorter and the longer of the session's timeout and the one that the client of this proxy has last read.
    fn timeouts(&self, local: usize) -> (Micros, Micros) {
        let proxy = &self.proxies[&local];
        let row = proxy.relay.session().and_then(|session| self.promises.model.sessions.get(&session));
        let read = self.clients[proxy.client].timeout_us();
        let granted = row.map_or(read, |row| Micros::from(row.timeout_ms) * 1_000);
        (read.min(granted), read.max(granted))
    }

    /// Returns the time for which a proxy's client has sent nothing. One whose input waits in the socket is not silent.
    fn client_silence(&self, local: usize) -> Micros {
        if self.sockets[local].received.is_empty() { self.now - self.proxies[&local].client_heard } else { 0 }
    }

    pub(super) fn check_attach(&mut self, local: usize) {
        let (client, silence) = (self.proxies[&local].client, self.client_silence(local));
        if self.clients[client].socket() == Some(local) {
            let result = self.promises.proxy_silence.attaches(client, silence, self.timeouts(local).1);
            self.check(result);
        }
    }

    pub(super) fn check_sign_of_life(&mut self, local: usize) {
        let client = self.proxies[&local].client;
        // Requests may have waited for the reply to an earlier one.
        let silence = self.client_silence(local).min(self.now - self.steady_since());
        let silence = silence.saturating_sub(self.options.scenario.slack_us());
        if self.proxies[&local].relay.session().is_some() && !self.sockets[local].was_choked {
            let result = self.promises.proxy_silence.sends(client, silence, self.timeouts(local).1);
            self.check(result);
        }
    }

    /// Checks that no proxied client relies on a session that has just expired.
    pub(crate) fn check_proxied_expiry(&mut self, session: SessionId) {
        let is_its = |proxy: &&super::Proxy| !proxy.is_closed && proxy.relay.session() == Some(session);
        let Some((&local, proxy)) = self.proxies.iter().rfind(|(_, proxy)| is_its(proxy)) else { return };
        let (number, client) = (proxy.client, &self.clients[proxy.client]);
        // A client that has not read for a while may have just found old replies, with or without a proxy.
        let is_attentive = !client.is_away() && self.deaf_until(number) + client.timeout_us() < self.now;
        if client.is_up() && client.socket() == Some(local) && is_attentive {
            let result = self.promises.proxy_silence.expired(number, client.gives_up_at(), self.now);
            self.check(result);
        }
    }

    pub(super) fn circumstances(&self, local: usize) -> Circumstances {
        let proxy = &self.proxies[&local];
        let client = &self.clients[proxy.client];
        let row = proxy.relay.session().and_then(|session| self.promises.model.sessions.get(&session));
        let last = self.server_side(local).map(|socket| self.sockets[socket].server);
        let last = last.or(proxy.moving.map(|moving| moving.last));
        let process = last.and_then(|server| self.servers[server].process.as_ref());
        let unanswered = client.unanswered(&self.promises.model, self.now);
        // The handshake of an abandoned connection may be delayed for any time.
        let is_rival = |(number, socket): (usize, &Socket)| {
            let is_other = matches!(socket.route, Route::FromProxy { local: other } if other != local);
            let is_recent = socket.at_server.is_some() || socket.held_at >= proxy.opened;
            is_other
                && is_recent
                && socket.client == proxy.client
                && (number > local || socket.session == SessionId::NONE)
        };
        let slack = self.options.scenario.slack_us();
        let possible = proxy.moving.and_then(|moving| Some((moving, moving.possible_since?)));
        Circumstances {
            is_current: client.socket() == Some(local)
                && !client.is_away()
                && !self.sockets[local].has_ended(),
            is_movable: proxy.relay.session().is_some(),
            is_read_only: client.may_read_only() && proxy.generation.is_none(),
            has_ended: row.is_some_and(|row| row.end.is_some())
                || process.is_none_or(|it| it.core.has_backlog()),
            has_rival: self.sockets.iter().enumerate().any(is_rival),
            server_reason: proxy.relay.server_reason().map(str::to_owned),
            losses: proxy.losses,
            is_cut_off: proxy.has_lost_connection && proxy.cut_off.contains(&self.now),
            possible_for: possible.map_or(0, |(_, since)| (self.now - since).saturating_sub(slack)),
            was_always_possible: possible.is_some_and(|(moving, since)| since == moving.began),
            detection_us: proxy.detection_us,
            lacks_history: last.and_then(|server| self.lacks_history(server, proxy.client)) != Some(false)
                || proxy.moving.is_some_and(|moving| moving.lacked_history),
            may_refuse_writes: self.may_refuse_writes(),
            has_small_limits: self.options.is_tight,
            unanswered,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Options, Scenario, Trace};

    #[test]
    fn a_move_is_not_possible_while_its_connection_loses_the_replies() {
        let options = Options { servers: 3, is_proxied: true, scenario: Scenario::Calm, ..Options::new(0) };
        let mut world = World::new(options, Trace::new(false, false));
        world.run_until(5_000_000);
        let is_served = |&local: &usize| {
            let proxy = &world.proxies[&local];
            !proxy.is_closed && proxy.relay.server().is_some() && !world.is_moving(local)
        };
        let local = world.proxies.keys().copied().find(is_served).unwrap();
        let is_possible = |world: &World| world.proxies[&local].moving.unwrap().possible_since.is_some();

        world.proxy_disconnected(local, world.server_side(local).unwrap());
        assert!(is_possible(&world));
        world.proxy(local).upstream.as_mut().unwrap().fails_at = Some(Micros::MAX);
        world.run_proxy(local);
        assert!(!is_possible(&world));
    }
}
