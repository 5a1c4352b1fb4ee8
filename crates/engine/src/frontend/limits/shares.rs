//! Attributes requests to clients, and shares the frontend's time among them (decision 20).

use std::collections::BTreeMap;

use ostler_fairness::{Accounts, FairQueue, FanOut, HeldBack, Ticket, Turns, Waited, cost};
use ostler_recorder::Recorder;
use ostler_types::time::{Millis, MonoTime};
use ostler_wire::OpCode;

use super::growth::Cost;
use super::handle::ConnectionMut;
use crate::frontend::FrontendSettings;
use crate::frontend::connection::connections::Connections;
use crate::frontend::connection::heartbeats::REPORT_MS as SAMPLE_MS;
use crate::frontend::connection::{Connection, Pause};
use crate::{ConnId, ConnToken, FrontendId};

/// Interval of the load reports.
const REPORT_MS: Millis = Millis(1_000);

/// The schedule of a frontend's reads, and the waits and refusals of its connections since the last report.
///
/// `waits` and `refused` contain no removed connection. `wake_ups` may.
#[derive(Default)]
pub(in crate::frontend) struct Shares {
    turns: Turns<ConnToken>,
    waits: BTreeMap<ConnId, Waited>,
    /// The number of requests that were refused at a limit since the last report. 0 if only earlier ones were refused again.
    refused: BTreeMap<ConnId, u32>,
    held_back: HeldBack,
    next_report: MonoTime,
    fan_out: FanOut,
    /// Connections that wait for their tenant's rate or for the retry of a delayed request, by time and serial number.
    wake_ups: BTreeMap<(MonoTime, u64), ConnId>,
}

/// Turns and wake-ups.
impl Shares {
    #[inline]
    pub(in crate::frontend) fn turns(&self) -> &Turns<ConnToken> {
        &self.turns
    }

    /// Starts an iteration's budget.
    pub(in crate::frontend) fn begin_iteration(&mut self, now: MonoTime) {
        self.turns.begin_iteration(now);
    }

    /// Returns the connection whose turn it is, with the start and the length of its wait.
    pub(in crate::frontend) fn next_turn(&mut self, now: MonoTime) -> Option<(ConnToken, MonoTime, Millis)> {
        self.turns.next(now)
    }

    /// Queues a connection for a turn unless it may be served a read now. Returns whether it must wait.
    #[inline]
    pub(in crate::frontend) fn wait_for_turn(&mut self, connection: &Connection, now: MonoTime) -> bool {
        let Connection { token, turn, holder, .. } = connection;
        let must_wait = !self.turns.may_read(token.serial, turn);
        if must_wait {
            self.turns.wait(token.serial, turn, holder.class(), *token, now);
        }
        must_wait
    }

    /// Like [`wait_for_turn`](Self::wait_for_turn), for a request that is still in the input.
    #[inline(always)]
    pub(in crate::frontend) fn pause_for_turn(
        &mut self,
        connection: &mut ConnectionMut<'_>,
        now: MonoTime,
    ) -> bool {
        let must_wait = self.wait_for_turn(connection, now);
        if must_wait {
            connection.pause(Pause::Share);
        }
        must_wait
    }

    /// Like [`pause_for_turn`](Self::pause_for_turn), for a ping, an authentication or a close. They wait only if they are large or many.
    #[inline(always)]
    pub(in crate::frontend) fn pause_control(
        &mut self,
        connection: &mut ConnectionMut<'_>,
        bytes: usize,
        now: MonoTime,
    ) -> bool {
        if let Some(cost) = self.turns.count_control(connection.token.serial, cost::of_control(bytes)) {
            connection.select_account(b"");
            if self.pause_for_turn(connection, now) {
                return true;
            }
            self.charge_read(connection, cost, now);
        }
        false
    }

    pub(in crate::frontend) fn wake_at(&mut self, token: ConnToken, at: MonoTime) {
        self.wake_ups.insert((at, token.serial), token.id);
    }

    pub(in crate::frontend) fn next_wake_up(&self) -> MonoTime {
        self.wake_ups.first_key_value().map_or(MonoTime::MAX, |(&(at, _), _)| at)
    }

    /// Removes and returns a connection whose wake-up is due.
    #[inline]
    pub(in crate::frontend) fn pop_due(&mut self, now: MonoTime) -> Option<ConnToken> {
        let ((_, serial), id) = self.wake_ups.first_entry().filter(|it| it.key().0 <= now)?.remove_entry();
        Some(ConnToken { id, serial })
    }

    #[cfg(any(test, feature = "simulation"))]
    pub(in crate::frontend) fn leak_check(&self) -> [(&'static str, usize); 2] {
        [
            ("connections that wait for a turn", usize::from(self.turns.has_waiting())),
            ("connections that wait for a rate or a retry", self.wake_ups.len()),
        ]
    }
}

impl ConnectionMut<'_> {
    /// Moves the connection to the account of its address and a path, unless its current account covers the path.
    #[inline(always)]
    pub(in crate::frontend) fn select_account(&mut self, path: &[u8]) {
        let Connection { holder, peer, .. } = self.inner;
        if !self.flow_control.accounts.covers(holder, path) {
            self.flow_control.accounts.assign(holder, None, peer.ip(), path);
        }
    }
}

/// Charges.
impl Shares {
    /// The watchers of popular paths, from which the events of a write are estimated.
    #[inline]
    pub(in crate::frontend) fn fan_out(&self) -> &FanOut {
        &self.fan_out
    }

    #[inline]
    pub(in crate::frontend) fn refresh_fan_out(&mut self, settings: &FrontendSettings) {
        settings.ensemble.sharing().fan_out.refresh(&mut self.fan_out);
    }

    /// Charges a connection for deciding or answering a refusal.
    pub(in crate::frontend) fn charge_refusal(&mut self, connection: &mut ConnectionMut<'_>, now: MonoTime) {
        if let Some(cost) = self.turns.count_refusal(connection.token.serial, &mut connection.turn) {
            self.charge_read(connection, cost, now);
        }
    }

    /// Charges a connection for the reply to a read.
    #[inline]
    pub(in crate::frontend) fn charge_reply(
        &mut self,
        connection: &mut ConnectionMut<'_>,
        op: OpCode,
        bytes: usize,
        now: MonoTime,
    ) {
        connection.flow_control.accounts.count(&connection.inner.holder, |load| {
            load.reads += 1;
            load.read_bytes += bytes as u64;
        });
        self.charge_read(connection, cost::of_read(bytes, op != OpCode::GetData), now);
    }

    /// Charges a connection for the znodes that a read has counted.
    #[inline(always)]
    pub(in crate::frontend) fn charge_visits(
        &mut self,
        connection: &mut ConnectionMut<'_>,
        znodes: usize,
        now: MonoTime,
    ) {
        if znodes > 0 {
            self.charge_read(connection, cost::of_visits(znodes), now);
        }
    }

    #[inline(always)]
    pub(in crate::frontend) fn charge_read(
        &mut self,
        connection: &mut ConnectionMut<'_>,
        cost: u64,
        now: MonoTime,
    ) {
        let Connection { holder, turn, .. } = connection.inner;
        connection.flow_control.accounts.count(holder, |load| load.read_cost += cost);
        self.turns.charge(turn, holder.class(), cost, now);
    }

    /// Charges a connection for a command of `bytes`, and returns its ticket for the leader's schedule.
    #[inline]
    pub(in crate::frontend) fn charge_write(
        &mut self,
        connection: &mut ConnectionMut<'_>,
        bytes: usize,
        Cost { znodes, acls, events, .. }: Cost,
        now: MonoTime,
    ) -> Ticket {
        let Connection { holder, turn, session, .. } = connection.inner;
        let cost = cost::of_write(bytes, znodes) + cost::of_acls(acls) + cost::of_events(events);
        connection.flow_control.accounts.count(holder, |load| {
            load.writes += 1;
            load.write_bytes += bytes as u64;
            load.write_cost += cost;
        });
        let (stream, class) = (session.id().0.cast_unsigned(), holder.class());
        self.turns.charge(turn, class, 0, now);
        let [cost, event_cost] = [cost, cost::of_events(events)].map(|it| it.try_into().unwrap_or(u32::MAX));
        Ticket { stream, class, cost, event_cost }
    }
}

/// Reports.
impl Shares {
    pub(in crate::frontend) fn count_wait(
        &mut self,
        connection: &mut ConnectionMut<'_>,
        for_share: Millis,
        for_limit: Millis,
    ) {
        if for_share + for_limit > Millis::ZERO {
            let waits = self.waits.entry(connection.token.id).or_default();
            waits.for_share += for_share;
            waits.for_limit += for_limit;
            connection.flow_control.accounts.count(&connection.inner.holder, |load| {
                load.share_wait_ms += for_share.get();
                load.limit_wait_ms += for_limit.get();
            });
        }
    }

    /// Counts the wait of a connection's write in the leader's schedule.
    pub(in crate::frontend) fn count_held_back(
        &mut self,
        connection: &mut ConnectionMut<'_>,
        waited: Millis,
        now: MonoTime,
    ) {
        self.held_back.record(connection.holder.class(), waited, now);
        self.count_wait(connection, waited, Millis::ZERO);
    }

    pub(in crate::frontend) fn count_refusal(&mut self, connection: &mut ConnectionMut<'_>) {
        let Connection { holder, refusals, token, .. } = connection.inner;
        connection
            .flow_control
            .accounts
            .count(holder, |load| load.refused += u64::from(!refusals.is_retry()));
        *self.refused.entry(token.id).or_default() += u32::from(!refusals.is_retry());
    }

    /// Counts one interval of waiting for the connections with a backlog. `long_reads` are the long replies that have not started.
    pub(in crate::frontend) fn sample_backlogs<T>(
        &mut self,
        connections: &Connections,
        long_reads: &FairQueue<T>,
        now: MonoTime,
    ) {
        let reads = Some(long_reads).filter(|it| self.turns.is_contended() && !it.is_empty());
        if !self.held_back.refresh(now) && reads.is_none() {
            return;
        }
        for Connection { flow, token, holder, .. } in connections.iter() {
            let has_writes = matches!(flow.paused(), Some(Pause::Capacity | Pause::Input))
                || flow.queue().oldest_write().is_some_and(|(_, write)| now >= write.received + SAMPLE_MS);
            let has_read = reads.is_some_and(|reads| reads.has_stream(token.serial));
            if has_read || has_writes && self.held_back.contains(holder.class()) {
                self.waits.entry(token.id).or_default().backlog += SAMPLE_MS;
            }
        }
    }

    pub(in crate::frontend) fn connection_removed(
        &mut self,
        connection: &Connection,
        recorder: &Recorder,
        now: MonoTime,
    ) {
        self.report_refused(connection, recorder, now);
        self.waits.remove(&connection.token.id);
    }

    /// Tells the flight recorder of a connection's requests that were refused at a limit since the last report.
    fn report_refused(&mut self, connection: &Connection, recorder: &Recorder, now: MonoTime) {
        if let Some(requests) = self.refused.remove(&connection.token.id) {
            let tenant = connection.tenant().map(|tenant| &*tenant.name);
            recorder.limit_reached(connection.session.id(), tenant, requests, now);
        }
    }

    /// Reports the load of the clients, and the sessions that have waited for most of the interval.
    pub(in crate::frontend) fn report_load(
        &mut self,
        frontend: FrontendId,
        connections: &Connections,
        accounts: &mut Accounts,
        settings: &FrontendSettings,
        now: MonoTime,
    ) {
        if now < self.next_report {
            return;
        }
        self.next_report = now + REPORT_MS;
        while let Some((&id, _)) = self.refused.first_key_value() {
            self.report_refused(&connections[id], &settings.recorder, now);
        }
        for (id, waits) in std::mem::take(&mut self.waits) {
            let (connection, waited) = (&connections[id], waits.total());
            accounts.count(&connection.holder, |it| it.share_wait_ms += waits.only_sampled().get());
            if waited >= REPORT_MS / 2 {
                accounts.count_slowed(&connection.holder);
                let tenant = connection.tenant().map(|tenant| &*tenant.name);
                let by_limit = waits.for_limit > waited / 2;
                settings.recorder.slowed(connection.session.id(), tenant, by_limit, waited, now);
            }
        }
        settings.ensemble.sharing().load.record(frontend.0, accounts.take_report(), now);
    }
}
