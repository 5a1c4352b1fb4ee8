//! Attributes requests to clients, and shares the frontend's time among them (decision 20).

use std::collections::BTreeMap;

use ostler_fairness::{FanOut, HeldBack, MAX_WATCHED_PATHS, Ticket, Turns, Waited, WatchedPath, cost};
use ostler_tree::State;
use ostler_types::time::{Millis, MonoTime};
use ostler_wire::{OpCode, first_path};

use super::growth::Cost;
use crate::frontend::Frontend;
use crate::frontend::connection::heartbeats::REPORT_MS as SAMPLE_MS;
use crate::frontend::connection::{Connection, Pause};
use crate::frontend::request::operation::{Kind, Operation};
use crate::{ConnId, ConnToken};

/// Interval of the load reports.
const REPORT_MS: Millis = Millis(1_000);

/// The decision about a request that has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::frontend) enum Clearance {
    Serve,
    /// The request stays in the input, and the connection is paused.
    Wait,
    /// The session has no place in the request's tenant.
    Refuse,
}

#[derive(Default)]
pub(in crate::frontend) struct Shares {
    pub(in crate::frontend) turns: Turns<ConnToken>,
    waits: BTreeMap<ConnId, Waited>,
    /// The number of requests that were refused at a limit since the last report. 0 if only earlier ones were refused again.
    refused: BTreeMap<ConnId, u32>,
    pub(in crate::frontend) held_back: HeldBack,
    next_report: MonoTime,
    pub(in crate::frontend) fan_out: FanOut,
    /// Connections that wait for their tenant's rate or for the retry of a delayed request, by time and serial number.
    pub(in crate::frontend) wake_ups: BTreeMap<(MonoTime, u64), ConnId>,
}

impl Shares {
    pub(in crate::frontend) fn connection_removed(&mut self, id: ConnId) {
        self.waits.remove(&id);
    }

    pub(in crate::frontend) fn next_wake_up(&self) -> MonoTime {
        self.wake_ups.first_key_value().map_or(MonoTime::MAX, |(&(at, _), _)| at)
    }
}

impl Frontend {
    /// The schedule of reads, which also determines how many sockets an iteration should serve.
    #[inline]
    pub fn turns(&self) -> &Turns<ConnToken> {
        &self.shares.turns
    }

    /// Returns a hash of the class of a connection's latest request.
    #[inline]
    pub fn client_hash(&self, id: ConnId) -> u64 {
        self.connections.get(id).map(|it| it.holder.class()).map_or(0, |class| class.group ^ class.member)
    }

    /// Classifies the request at the front of a connection's input, and decides whether it is handled now. Every request
    /// passes here, a streamed one with the start of its body. Without `state`, a request that depends on it gets
    /// [`Clearance::Wait`], and must be cleared again with it.
    #[inline(always)]
    pub(in crate::frontend) fn clear_request(
        &mut self,
        id: ConnId,
        operation: Operation,
        body: &[u8],
        state: Option<&State>,
        now: MonoTime,
    ) -> Clearance {
        let writes = match operation.kind() {
            Kind::Read => false,
            Kind::Write => true,
            _ => return self.clear_control(id, cost::of_control(body.len()), now),
        };
        if self.connections[id].turn.follows_refusal() && self.pause_for_turn(id, now) {
            return Clearance::Wait;
        }
        self.connections[id].turn.begin_request(body.len());
        if self.tenants.applies_to(&self.connections[id]) {
            let clearance = self.clear_for_tenant(id, operation, body, state, now);
            if clearance != Clearance::Serve {
                return clearance;
            }
        } else {
            self.select_account(id, first_path(operation.code(), body));
        }
        if !writes && !self.connections[id].must_defer(operation, Kind::Read) && self.pause_for_turn(id, now)
        {
            return Clearance::Wait;
        }
        if !writes && cost::of_paths(body.len()) > 0 {
            self.charge_read(id, cost::of_paths(body.len()), now);
        }
        Clearance::Serve
    }

    /// Moves a connection to the account of its address and a path, unless its current account covers the path.
    #[inline]
    fn select_account(&mut self, id: ConnId, path: &[u8]) {
        let Connection { holder, peer, .. } = &mut self.connections[id];
        if !self.flow.accounts.covers(holder, path) {
            self.flow.accounts.assign(holder, None, peer.ip(), path);
        }
    }

    /// Pings, authentication and closes wait only if they are large or many.
    fn clear_control(&mut self, id: ConnId, cost: u64, now: MonoTime) -> Clearance {
        if let Some(cost) = self.shares.turns.count_control(self.connections[id].token.serial, cost) {
            self.select_account(id, b"");
            if self.pause_for_turn(id, now) {
                return Clearance::Wait;
            }
            self.charge_read(id, cost, now);
        }
        Clearance::Serve
    }

    /// Charges a connection for deciding or answering a refusal.
    pub(in crate::frontend) fn charge_refusal(&mut self, id: ConnId, now: MonoTime) {
        let Connection { token, turn, .. } = &mut self.connections[id];
        if let Some(cost) = self.shares.turns.count_refusal(token.serial, turn) {
            self.charge_read(id, cost, now);
        }
    }

    /// Like [`wait_for_turn`](Self::wait_for_turn), for a request that is still in the input.
    #[inline]
    fn pause_for_turn(&mut self, id: ConnId, now: MonoTime) -> bool {
        let must_wait = self.wait_for_turn(id, now);
        if must_wait {
            handle!(self, id).pause(Pause::Share);
        }
        must_wait
    }

    /// Queues a connection for a turn unless it may be served a read now. Returns whether it must wait.
    #[inline]
    pub(in crate::frontend) fn wait_for_turn(&mut self, id: ConnId, now: MonoTime) -> bool {
        let Connection { token, turn, holder, .. } = &self.connections[id];
        let must_wait = !self.shares.turns.may_read(token.serial, turn);
        if must_wait {
            self.shares.turns.wait(token.serial, turn, holder.class(), *token, now);
        }
        must_wait
    }

    /// Starts an iteration's budget, and serves the connections whose turn it is.
    pub(in crate::frontend) fn serve_turns(&mut self, now: MonoTime) {
        self.shares.turns.begin_iteration(now);
        while let Some((token, since, waited)) = self.shares.turns.next(now) {
            if self.connections.is_open(token) {
                self.count_wait(token.id, waited, Millis::ZERO);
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

    pub(in crate::frontend) fn wake_at(&mut self, id: ConnId, at: MonoTime) {
        self.shares.wake_ups.insert((at, self.connections[id].token.serial), id);
    }

    /// Resumes the connections whose wake-up is due.
    pub(in crate::frontend) fn wake_due(&mut self, now: MonoTime) {
        while self.shares.next_wake_up() <= now
            && let Some(((_, serial), id)) = self.shares.wake_ups.pop_first()
        {
            if self.connections.is_open(ConnToken { id, serial }) {
                self.retry_delayed(id, now);
                handle!(self, id).make_runnable();
                self.resume(now);
            }
        }
    }

    /// Charges a connection for the reply to a read.
    #[inline]
    pub(in crate::frontend) fn charge_reply(&mut self, id: ConnId, op: OpCode, bytes: usize, now: MonoTime) {
        self.flow.accounts.count(&self.connections[id].holder, |load| {
            load.reads += 1;
            load.read_bytes += bytes as u64;
        });
        self.charge_read(id, cost::of_read(bytes, op != OpCode::GetData), now);
    }

    /// Charges a connection for the znodes that a read has counted.
    #[inline(always)]
    pub(in crate::frontend) fn charge_visits(&mut self, id: ConnId, znodes: usize, now: MonoTime) {
        if znodes > 0 {
            self.charge_read(id, cost::of_visits(znodes), now);
        }
    }

    #[inline(always)]
    pub(super) fn charge_read(&mut self, id: ConnId, cost: u64, now: MonoTime) {
        let connection = &mut self.connections[id];
        self.flow.accounts.count(&connection.holder, |load| load.read_cost += cost);
        self.shares.turns.charge(&mut connection.turn, connection.holder.class(), cost, now);
    }

    /// Gives the command at offset `before` a ticket for the leader's schedule.
    pub(in crate::frontend) fn charge_write(
        &mut self,
        id: ConnId,
        before: usize,
        Cost { znodes, acls, events, .. }: Cost,
        now: MonoTime,
    ) {
        let (connection, range) = (&mut self.connections[id], before..self.commands.len());
        let cost = cost::of_write(range.len(), znodes) + cost::of_acls(acls) + cost::of_events(events);
        self.flow.accounts.count(&connection.holder, |load| {
            load.writes += 1;
            load.write_bytes += range.len() as u64;
            load.write_cost += cost;
        });
        let (stream, class) = (connection.session.id().0.cast_unsigned(), connection.holder.class());
        self.shares.turns.charge(&mut connection.turn, class, 0, now);
        let [cost, event_cost] = [cost, cost::of_events(events)].map(|it| it.try_into().unwrap_or(u32::MAX));
        self.commands.tickets.add(range, Ticket { stream, class, cost, event_cost });
    }

    /// Publishes the paths with many persistent watchers.
    #[inline]
    pub(in crate::frontend) fn publish_popular_paths(&mut self, now: MonoTime) {
        if let Some(paths) = self.watches.take_popular(MAX_WATCHED_PATHS, WatchedPath::new, now) {
            self.settings.ensemble.sharing().fan_out.set_local(self.id.0, paths);
        }
    }

    pub(in crate::frontend) fn count_wait(&mut self, id: ConnId, for_share: Millis, for_limit: Millis) {
        if for_share + for_limit > Millis::ZERO {
            let waits = self.shares.waits.entry(id).or_default();
            waits.for_share += for_share;
            waits.for_limit += for_limit;
            self.flow.accounts.count(&self.connections[id].holder, |load| {
                load.share_wait_ms += for_share.get();
                load.limit_wait_ms += for_limit.get();
            });
        }
    }

    pub(in crate::frontend) fn count_refusal(&mut self, id: ConnId) {
        let Connection { holder, refusals, .. } = &self.connections[id];
        self.flow.accounts.count(holder, |load| load.refused += u64::from(!refusals.is_retry()));
        *self.shares.refused.entry(id).or_default() += u32::from(!refusals.is_retry());
    }

    fn sample_backlogs(&mut self, now: MonoTime) {
        let reads =
            Some(&self.long_replies.queued).filter(|it| self.turns().is_contended() && !it.is_empty());
        if !self.shares.held_back.refresh(now) && reads.is_none() {
            return;
        }
        for Connection { flow, token, holder, .. } in self.connections.iter() {
            let has_writes = matches!(flow.paused(), Some(Pause::Capacity | Pause::Input))
                || flow.queue().oldest_write().is_some_and(|(_, write)| now >= write.received + SAMPLE_MS);
            let has_read = reads.is_some_and(|reads| reads.has_stream(token.serial));
            if has_read || has_writes && self.shares.held_back.contains(holder.class()) {
                self.shares.waits.entry(token.id).or_default().backlog += SAMPLE_MS;
            }
        }
    }

    /// Tells the flight recorder of a connection's requests that were refused at a limit since the last report.
    pub(in crate::frontend) fn report_refused(&mut self, id: ConnId, now: MonoTime) {
        if let Some(requests) = self.shares.refused.remove(&id) {
            let connection = &self.connections[id];
            let tenant = connection.tenant().map(|tenant| &*tenant.name);
            self.settings.recorder.limit_reached(connection.session.id(), tenant, requests, now);
        }
    }

    /// Reports the load of the clients, and the sessions that have waited for most of the interval.
    pub(in crate::frontend) fn report_load(&mut self, now: MonoTime) {
        self.sample_backlogs(now);
        if now < self.shares.next_report {
            return;
        }
        self.shares.next_report = now + REPORT_MS;
        while let Some((&id, _)) = self.shares.refused.first_key_value() {
            self.report_refused(id, now);
        }
        for (id, waits) in std::mem::take(&mut self.shares.waits) {
            let (connection, waited) = (&self.connections[id], waits.total());
            self.flow.accounts.count(&connection.holder, |it| it.share_wait_ms += waits.only_sampled().get());
            if waited >= REPORT_MS / 2 {
                self.flow.accounts.count_slowed(&connection.holder);
                let tenant = connection.tenant().map(|tenant| &*tenant.name);
                let by_limit = waits.for_limit > waited / 2;
                self.settings.recorder.slowed(connection.session.id(), tenant, by_limit, waited, now);
            }
        }
        self.settings.ensemble.sharing().load.record(self.id.0, self.flow.accounts.take_report(), now);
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
            self.effects.push(crate::frontend::Effect::Resume(id));
        }
    }
}
