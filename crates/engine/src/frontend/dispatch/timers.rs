//! The work that time causes, in the order in which it is done.

use ostler_types::time::{Millis, MonoTime};

use crate::ConnId;
use crate::frontend::connection::{Connection, ConnectionEnd, Pause};
use crate::frontend::{Effect, Frontend};

impl Frontend {
    /// Enforces timeouts and advances incremental work, such as long replies. Call this after reading all available input, so
    /// that it counts as heartbeats.
    pub fn tick(&mut self, now: MonoTime) {
        if self.lease_checks.begin(&self.settings.lease, now) {
            self.check_leases(now);
        }
        if !self.read_only.is_empty() {
            for (id, end) in self.read_only.take_expired(&self.connections, &self.settings.lease, now) {
                self.close(id, end);
            }
        }
        self.serve_turns(now);
        self.wake_due(now);
        if self.large_multis.len() > 0 {
            self.large_multis.release_answered(&self.connections);
        }
        self.evict_stalled(now);
        if !self.watches.is_swept() {
            self.watches.sweep();
            self.watching_changed();
        }
        if self.long_replies.has_work(&self.connections, self.flow.unsent(), &self.settings) {
            self.serve_locked(now, |frontend, state| frontend.advance_long_replies(state, now));
        }
        self.resume_long_requests(now);
        if self.history_budget.begin_iteration() {
            self.wake_blocked_reads();
            self.resume(now);
        }
        if self.watches.is_rescanning() {
            self.with_state(|it, state| {
                it.tenants.continue_recount(&mut it.connections, &mut it.watches, state)
            });
        }
        self.send_notices(now);
        for &(token, deadline) in self.disconnects.open(&self.connections) {
            handle!(self, token.id).stop_reading(ConnectionEnd::Rebalanced);
            if now >= deadline {
                handle!(self, token.id).close(ConnectionEnd::Rebalanced);
            }
        }
        while let Some(id) = self.connections.pop_handshake_timeout(self.settings.sessionless_timeout_ms, now)
        {
            let end = self.connections[id].end_unless_polling(ConnectionEnd::NoSession);
            self.stats.sessionless_closed.add((end == ConnectionEnd::NoSession).into());
            self.close(id, end);
        }
    }

    /// Returns the time at which [`tick`](Self::tick) or [`take_requests`](Self::take_requests) next has work.
    pub fn next_deadline(&self) -> MonoTime {
        if !self.watches.is_swept()
            || self.watches.is_rescanning()
            || self.long_replies.has_work(&self.connections, self.flow.unsent(), &self.settings)
            || self.history_budget.is_paused()
            || self.turns().has_waiting()
        {
            return MonoTime::ZERO;
        }
        let report = self.heartbeats.next_report().min(self.shares.next_wake_up());
        self.connections.next_handshake_deadline().map_or(report, |deadline| deadline.min(report))
    }

    #[cold]
    fn check_leases(&mut self, now: MonoTime) {
        for id in self.connection_ids() {
            self.lease_checks.check(handle!(self, id), &self.settings.lease, now);
        }
        self.resume_if_ready(now);
    }

    /// Starts an iteration's budget, and serves the connections whose turn it is.
    fn serve_turns(&mut self, now: MonoTime) {
        self.shares.begin_iteration(now);
        while let Some((token, since, waited)) = self.shares.next_turn(now) {
            if self.connections.is_open(token) {
                self.shares.count_wait(handle!(self, token.id), waited, Millis::ZERO);
                self.connections[token.id].continue_backlog(since, now);
                self.connections[token.id].turn.grant();
                handle!(self, token.id).make_runnable();
                self.resume(now);
                if let Some(Connection { turn, flow, .. }) = self.connections.get_mut(token.id)
                    && flow.paused() != Some(Pause::Capacity)
                {
                    turn.revoke();
                }
            }
        }
    }

    /// Lets connections that have long waited for capacity be read once more, for the pings that may overtake.
    pub(in crate::frontend) fn poll_for_pings(&mut self, now: MonoTime) {
        let is_due = |&id: &ConnId| {
            let connection = &self.connections[id];
            connection.flow.paused() == Some(Pause::Capacity)
                && connection.buffered() == 0
                && now.since(connection.activity.last_heard()) > connection.session.timeout() / 6
        };
        for id in self.flow.paused().iter().copied().filter(is_due).collect::<Vec<_>>() {
            self.flow.resume(&mut self.connections, id, now);
            self.effects.push(Effect::Resume(id));
        }
    }
}
