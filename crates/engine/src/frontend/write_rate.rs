//! Meters the writes of tenants.
//!
//! A write is metered when it is next in its connection's order. Above the rate it is [delayed](super::refusals), so it waits
//! outside the input, where it holds up no ping.

use std::sync::Arc;

use ostler_fairness::Backlog;
use ostler_tree::Tenant;
use ostler_types::time::{Millis, MonoTime};

use super::Frontend;
use super::connection::DeferredKind;
use super::growth::WriteRequest;
use super::refusals::{Delay, RETRY_MS};
use super::request::RequestContext;
use super::tenants::Charges;
use crate::ConnId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Metered {
    Granted,
    /// The write is at the front of the deferred queue.
    Deferred,
    Refused,
}

/// The wait of a write that exceeds the rate.
#[derive(Debug)]
pub(super) struct RateWait {
    until: MonoTime,
    /// The verdict at that time.
    then: Metered,
    next_check: MonoTime,
    /// The definitions under which the write was metered.
    tenants: Vec<Arc<Tenant>>,
}

impl Frontend {
    /// Charges the write that is being served to its tenants, if the client has the permission for it. `request` builds the queue entry.
    pub(super) fn meter_write(
        &mut self,
        cx: RequestContext<'_>,
        (write, bytes): (WriteRequest<'_>, usize),
        request: impl FnOnce() -> DeferredKind,
    ) -> Metered {
        if let Some(verdict) = self.connections[cx.id].refusals.resume_write() {
            return verdict;
        }
        let requested = self.charges(cx.id, write);
        if requested.is_empty() {
            return Metered::Granted;
        }
        let charges = self.permitted_write_charges(cx.id, write, cx.state);
        // An earlier write may grant the permission, which would let this one past the rate.
        if operations(&charges) < operations(&requested)
            && has_rate(&requested)
            && !self.connections[cx.id].flow.in_flight().is_empty()
        {
            self.defer_behind_writes(cx, request());
            return Metered::Deferred;
        }
        // The reads ahead of a write must not share its delay.
        if !self.connections[cx.id].flow.pipelined().is_empty() {
            if self.reserve(cx.id, &charges, cx.now, cx.now).is_some() {
                return Metered::Granted;
            }
            self.defer_behind_writes(cx, request());
            return Metered::Deferred;
        }
        let connection = &self.connections[cx.id];
        let is_pipelined = connection.flow.outstanding() > 0 || cx.received < cx.now;
        let backlog = connection.backlog().filter(|it| is_pipelined || it.is_overdue());
        let backlog = Backlog::of_write(backlog, connection.timeout_ms.into(), cx.received, cx.now);
        let latest = if connection.is_stock() {
            // A refusal would cost it its connection. Reservations are made in order, however distant, so no connection starves.
            MonoTime::MAX
        } else if self.flow.can_park(bytes, &self.settings) {
            cx.now.max(backlog.deadline)
        } else {
            cx.now
        };
        let (until, then) = match self.reserve(cx.id, &charges, latest, cx.now) {
            Some(at) if at == cx.now => return Metered::Granted,
            Some(at) => (at, Metered::Granted),
            None => (latest, Metered::Refused),
        };
        self.connections[cx.id].set_backlog(backlog, until);
        if then == Metered::Refused {
            self.count_refusal(cx.id);
        }
        if until == cx.now {
            return then;
        }
        let next_check = self.begin_rate_interval(cx.id, until, cx.now);
        let tenants = charges.into_values().map(|(tenant, _)| tenant).collect();
        let wait = Box::new(RateWait { until, then, next_check, tenants });
        self.delay_until(cx, (Delay::ForRate(wait), next_check), request);
        Metered::Deferred
    }

    /// Counts a write on the fast path. Returns `false` if a rate applies, so that it needs [`meter_write`](Self::meter_write).
    #[inline]
    pub(super) fn count_unlimited_write(
        &mut self,
        id: ConnId,
        write: WriteRequest<'_>,
        now: MonoTime,
    ) -> bool {
        self.connections[id].tenancy.is_none() || {
            let charges = self.charges(id, write);
            !has_rate(&charges) && self.reserve(id, &charges, now, now).is_some()
        }
    }

    /// Returns the state that follows a wait for the rate at `now`.
    pub(super) fn continue_rate_wait(&mut self, id: ConnId, mut wait: Box<RateWait>, now: MonoTime) -> Delay {
        let is_changed = |tenant: &Arc<Tenant>| {
            self.tenants.current(tenant).and_then(|it| it.max_writes_per_second)
                != tenant.max_writes_per_second
        };
        if wait.tenants.iter().any(is_changed) {
            return Delay::None;
        }
        if now >= wait.until {
            self.connections[id].refusals.metered = Some(wait.then);
            return Delay::None;
        }
        if now >= wait.next_check {
            wait.next_check = self.begin_rate_interval(id, wait.until, now);
            self.wake_at(id, wait.next_check);
        }
        Delay::ForRate(wait)
    }

    /// Counts the next part of a wait, and returns its end. A wait has parts because the limit may be raised meanwhile.
    fn begin_rate_interval(&mut self, id: ConnId, until: MonoTime, now: MonoTime) -> MonoTime {
        let end = until.min(now + RETRY_MS.1);
        self.count_wait(id, Millis::ZERO, end - now);
        end
    }

    /// Returns the time at which all tenants allow a write, unless that is after `latest`.
    fn reserve(
        &mut self,
        id: ConnId,
        charges: &Charges,
        latest: MonoTime,
        now: MonoTime,
    ) -> Option<MonoTime> {
        let (connection, meters) = (&mut self.connections[id], &self.settings.lease.sharing().meters);
        let is_super = connection.is_super();
        let tenancy = connection.tenancy.get_or_insert_default();
        charges.values().try_fold(now, |at, (tenant, operations)| {
            let rate = tenant.max_writes_per_second.filter(|_| !is_super);
            Some(at.max(tenancy.membership(&tenant.name, meters).reserve(*operations, rate, latest, now)?))
        })
    }
}

fn operations(charges: &Charges) -> u64 {
    charges.values().map(|(_, operations)| operations).sum()
}

fn has_rate(charges: &Charges) -> bool {
    charges.values().any(|(tenant, _)| tenant.max_writes_per_second.is_some())
}
