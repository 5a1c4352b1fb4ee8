//! Meters the writes of tenants.
//!
//! A write is metered when it is next in its connection's order. Above the rate it is [delayed](crate::frontend::limits::refusals), so it waits
//! outside the input, where it does not keep pings from being read.

use std::sync::Arc;

use ostler_fairness::Backlog;
use ostler_tree::{State, Tenant};
use ostler_types::time::{Millis, MonoTime};

use super::Charges;
use crate::ConnId;
use crate::frontend::Frontend;
use crate::frontend::limits::refusals::{Delay, LIMIT_REACHED, RETRY_MS};
use crate::frontend::request::request_queue::Wait;
use crate::frontend::request::write_request::WriteRequest;
use crate::frontend::request::{ClientRequest, Progress, Stop, require};

/// The wait of a write that exceeds the rate.
#[derive(Debug)]
pub(in crate::frontend) struct RateWait {
    until: MonoTime,
    /// The verdict at that time.
    then: Progress,
    next_check: MonoTime,
    /// The definitions under which the write was metered.
    tenants: Vec<Arc<Tenant>>,
}

impl Frontend {
    /// Charges the write that is next in order to the rates of its tenants. If none has a rate, returns the charges instead, which are
    /// [counted](Self::count_unlimited) once the write is admitted.
    #[inline]
    pub(in crate::frontend) fn meter_write(
        &mut self,
        id: ConnId,
        request: &ClientRequest<'_>,
        write: &WriteRequest<'_>,
        state: Option<&State>,
        now: MonoTime,
    ) -> Result<Option<Charges>, Stop> {
        if self.connections[id].tenancy.is_none() {
            return Ok(None);
        }
        let requested = self.tenants.charges(&self.connections[id], write);
        match request.progress {
            _ if !has_rate(&requested) => return Ok(Some(requested)),
            Progress::WithinRate => return Ok(None),
            Progress::OverRate => return Err(Stop::Refuse(LIMIT_REACHED)),
            _ => {}
        }
        let charges = self.tenants.permitted_write_charges(&self.connections[id], write, require(state)?);
        // An earlier write may grant the permission, which would let this one past the rate.
        if operations(&charges) < operations(&requested) && self.connections[id].queue().has_writes() {
            return Err(Stop::Wait(Wait::EarlierReplies));
        }
        self.reserve_rate(id, request, charges, now).map(|()| None)
    }

    pub(in crate::frontend) fn count_unlimited(&mut self, id: ConnId, charges: &Charges, now: MonoTime) {
        self.reserve(id, charges, now, now);
    }

    /// Reserves the rate for a write, and delays the write until the time of its reservation or of its refusal.
    fn reserve_rate(
        &mut self,
        id: ConnId,
        request: &ClientRequest<'_>,
        charges: Charges,
        now: MonoTime,
    ) -> Result<(), Stop> {
        let connection = &self.connections[id];
        // The reads ahead of a write must not share its delay.
        if connection.queue().has_pipelined() {
            return self.reserve(id, &charges, now, now).map(drop).ok_or(Stop::Wait(Wait::EarlierReplies));
        }
        let is_pipelined = !connection.queue().is_empty() || request.received < now;
        let backlog = connection.backlog().filter(|it| is_pipelined || it.is_overdue());
        let backlog = Backlog::of_write(backlog, connection.session.timeout(), request.received, now);
        let latest = if connection.is_stock() {
            // A refusal would cost it its connection. Reservations are made in order, however distant, so no connection starves.
            MonoTime::MAX
        } else if self.flow.can_park(request.body.len(), &self.settings) {
            now.max(backlog.deadline)
        } else {
            now
        };
        let (until, then) = match self.reserve(id, &charges, latest, now) {
            Some(at) if at == now => return Ok(()),
            Some(at) => (at, Progress::WithinRate),
            None => (latest, Progress::OverRate),
        };
        self.connections[id].set_backlog(backlog, until);
        if until == now {
            return Err(Stop::Refuse(LIMIT_REACHED));
        }
        let next_check = self.begin_rate_interval(id, until, now);
        let tenants = charges.into_values().map(|(tenant, _)| tenant).collect();
        self.delay_until(
            id,
            Delay::ForRate(Box::new(RateWait { until, then, next_check, tenants })),
            next_check,
        );
        Err(Stop::Wait(Wait::Order))
    }

    /// Returns the state that follows a wait for the rate at `now`.
    pub(in crate::frontend) fn continue_rate_wait(
        &mut self,
        id: ConnId,
        mut wait: Box<RateWait>,
        now: MonoTime,
    ) -> Delay {
        let is_changed = |tenant: &Arc<Tenant>| {
            self.tenants.current(tenant).and_then(|it| it.max_writes_per_second)
                != tenant.max_writes_per_second
        };
        if wait.tenants.iter().any(is_changed) {
            return Delay::None;
        }
        if now >= wait.until {
            handle!(self, id).update_queue(|queue| queue.set_progress(wait.then));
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
        let (connection, meters) = (&mut self.connections[id], &self.settings.ensemble.sharing().meters);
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
