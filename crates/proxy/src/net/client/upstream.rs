//! Opens, replaces and closes the server connections of one client.

use ostler_platform::log_rate_limit::{self, Line};
use ostler_types::ServerId;
use ostler_types::time::MonoTime;
use ostler_wire::proxy::MoveReason;

use super::Client;
use crate::machine::{CloseReason, Purpose, ServerKey};
use crate::net::event_loop::{Context, Source};
use crate::net::socket::Socket;

impl Client {
    /// Leaves the server if it is among the `failed` ones. Returns whether it was.
    pub(in crate::net) fn leave_if_failed(
        &mut self,
        failed: &[(ServerKey, Option<ServerId>, MoveReason)],
        now: MonoTime,
    ) -> bool {
        let Some((used, _)) = self.server else { return false };
        if self.candidate.as_ref().is_some_and(|(other, _)| failed.iter().any(|(key, ..)| key == other)) {
            self.relay.candidate_closed(now);
            return true;
        }
        // Behind a load balancer, the monitor of an address may have reached another server than this session.
        let is_own =
            |id: Option<ServerId>| self.relay.server().zip(id).is_none_or(|(own, failed)| own == failed);
        let reason =
            failed.iter().find(|&&(key, id, _)| key == used && is_own(id)).map(|&(.., reason)| reason);
        reason.inspect(|&reason| self.relay.leave_server(reason, now)).is_some()
    }

    pub(super) fn promote_candidate(&mut self, cx: &mut Context) {
        if self.relay.take_promotion() {
            self.disconnect(cx);
            self.server = self.candidate.take();
        }
    }

    /// Closes the server connection that the relay has given up, and opens the next.
    pub(super) fn update_server(&mut self, cx: &mut Context, now: MonoTime) {
        if !self.relay.has_server() {
            self.disconnect(cx);
        }
        while self.relay.wants_server(now)
            && !self.search_process(cx)
            && cx.handshakes.admit(self.index, &mut self.handshakes)
        {
            let purpose = if self.relay.session().is_some() { Purpose::Resume } else { Purpose::Connect };
            let Some(key) = cx.servers.acquire(&self.tried, purpose) else {
                self.end_round(cx, now);
                continue;
            };
            let ensemble = cx.servers.ensemble().or((!self.omits_hello).then_some(0));
            self.relay.connecting(ensemble, now);
            self.server = self.connect(key, cx);
            if self.server.is_none() {
                self.relay.server_closed(now);
                self.tried.push(key);
            }
        }
        if self.relay.is_detached() && cx.servers.is_cut_off() {
            self.relay.cut_off(now);
        }
    }

    /// Closes the candidate that the relay has given up, and opens the next.
    pub(super) fn update_candidate(&mut self, cx: &mut Context, now: MonoTime) {
        if !self.relay.has_candidate() || self.relay.close_reason().is_some() {
            self.close_candidate(cx);
        }
        let Some(reason) = self.relay.wants_candidate() else { return };
        if !cx.handshakes.admit(self.index, &mut self.handshakes) {
            return;
        }
        let current: Vec<_> = self.server.iter().map(|&(key, _)| key).collect();
        let key = if reason == MoveReason::Rebalanced {
            cx.servers.acquire(&current, Purpose::Rebalance)
        } else {
            // If only the connection has failed, its server can take the session again.
            cx.servers.acquire(&current, Purpose::Escape).or_else(|| cx.servers.acquire(&[], Purpose::Escape))
        };
        self.candidate = key.and_then(|key| self.connect(key, cx));
        match self.candidate {
            Some(_) => self.relay.candidate_connecting(now),
            None => self.relay.candidate_closed(now),
        }
    }

    /// Opens a connection to an address that has been acquired, or releases it.
    fn connect(&self, key: ServerKey, cx: &mut Context) -> Option<(ServerKey, Socket)> {
        let socket = cx.connect(key, Source::Server(self.index)).inspect_err(|error| {
            if let Some(text) = log_rate_limit::due(Line::warning("cannot open a connection to a server")) {
                tracing::warn!(server = cx.servers.get(key).map(|server| display(server.address)), %error, "{text}");
            }
            cx.servers.release(key);
        });
        Some((key, socket.ok()?))
    }

    /// Handles the failure of all servers. ClickHouse Keeper rejects the proxy's handshake, and gets a second chance without it.
    fn end_round(&mut self, cx: &Context, now: MonoTime) {
        let has_session = self.relay.session().is_some();
        let may_be_keeper = cx.servers.ensemble().is_none() && !has_session && !self.tried.is_empty();
        self.tried.clear();
        if !has_session && cx.servers.iter().any(|(_, server)| server.is_at_limit()) {
            self.relay.close(CloseReason::ConnectionLimit);
        } else if !may_be_keeper || std::mem::replace(&mut self.omits_hello, true) {
            self.relay.no_server(now);
        }
    }

    pub(in crate::net) fn close_candidate(&mut self, cx: &mut Context) {
        if let Some((key, _)) = self.candidate.take() {
            cx.servers.release(key);
        }
    }

    /// Closes the server connection.
    pub(in crate::net) fn disconnect(&mut self, cx: &mut Context) {
        if let Some((key, _)) = self.server.take() {
            cx.servers.release(key);
            self.tried.push(key);
        }
    }
}
