//! Meters the writes of tenants.
//!
//! A write is metered when it is next in its connection's order. Above the rate it is [delayed](crate::frontend::limits::refusals), so it waits
//! outside the input, where it does not keep pings from being read.

use std::sync::Arc;

use ostler_fairness::Backlog;
use ostler_tree::{State, Tenant};
use ostler_types::time::{Millis, MonoTime};

use super::{Charges, TenantView};
use crate::frontend::FrontendSettings;
use crate::frontend::connection::Connection;
use crate::frontend::limits::handle::ConnectionMut;
use crate::frontend::limits::refusals::{Delay, LIMIT_REACHED, RETRY_MS, RateWait};
use crate::frontend::limits::shares::Shares;
use crate::frontend::request::request_queue::Wait;
use crate::frontend::request::write_request::WriteRequest;
use crate::frontend::request::{ClientRequest, Progress, Stop, require};

/// The relation of a write to the rates of its tenants.
pub(in crate::frontend) enum Metering {
    /// The write has no tenants, or has been charged already.
    Done,
    /// No tenant has a rate. The charges are [counted](TenantView::count_unlimited) once the write is admitted.
    Unlimited(Charges),
    /// The rate must be [reserved](TenantView::reserve_rate) first.
    Limited(Charges),
}

impl TenantView {
    /// Classifies the write that is next in order.
    #[inline]
    pub(in crate::frontend) fn meter_write(
        &self,
        connection: &Connection,
        request: &ClientRequest<'_>,
        write: &WriteRequest<'_>,
        state: Option<&State>,
    ) -> Result<Metering, Stop> {
        if connection.tenancy.is_none() {
            return Ok(Metering::Done);
        }
        let requested = self.charges(connection, write);
        match request.progress {
            _ if !has_rate(&requested) => return Ok(Metering::Unlimited(requested)),
            Progress::WithinRate => return Ok(Metering::Done),
            Progress::OverRate => return Err(Stop::Refuse(LIMIT_REACHED)),
            _ => {}
        }
        let charges = self.permitted_write_charges(connection, write, require(state)?);
        // An earlier write may grant the permission, which would let this one past the rate.
        if operations(&charges) < operations(&requested) && connection.queue().has_writes() {
            return Err(Stop::Wait(Wait::EarlierReplies));
        }
        Ok(Metering::Limited(charges))
    }

    pub(in crate::frontend) fn count_unlimited(
        &self,
        connection: &mut Connection,
        charges: &Charges,
        now: MonoTime,
    ) {
        self.reserve(connection, charges, now, now);
    }

    /// Reserves the rate for a write, and delays the write until the time of its reservation or of its refusal.
    pub(in crate::frontend) fn reserve_rate(
        &self,
        connection: &mut ConnectionMut<'_>,
        request: &ClientRequest<'_>,
        charges: Charges,
        shares: &mut Shares,
        settings: &FrontendSettings,
        now: MonoTime,
    ) -> Result<(), Stop> {
        // The reads ahead of a write must not share its delay.
        if connection.queue().has_pipelined() {
            return self
                .reserve(connection, &charges, now, now)
                .map(drop)
                .ok_or(Stop::Wait(Wait::EarlierReplies));
        }
        let is_pipelined = !connection.queue().is_empty() || request.received < now;
        let backlog = connection.backlog().filter(|it| is_pipelined || it.is_overdue());
        let backlog = Backlog::of_write(backlog, connection.session.timeout(), request.received, now);
        let latest = if connection.is_stock() {
            // A refusal would cost it its connection. Reservations are made in order, however distant, so no connection starves.
            MonoTime::MAX
        } else if connection.flow_control.can_park(request.body.len(), settings) {
            now.max(backlog.deadline)
        } else {
            now
        };
        let (until, then) = match self.reserve(connection, &charges, latest, now) {
            Some(at) if at == now => return Ok(()),
            Some(at) => (at, Progress::WithinRate),
            None => (latest, Progress::OverRate),
        };
        connection.set_backlog(backlog, until);
        if until == now {
            return Err(Stop::Refuse(LIMIT_REACHED));
        }
        let tenants = charges.into_values().map(|(tenant, _)| tenant).collect();
        begin_interval(connection, Box::new(RateWait { until, then, next_check: now, tenants }), shares, now);
        Err(Stop::Wait(Wait::Order))
    }

    /// Delays a connection again, unless its wait for the rate is over.
    pub(in crate::frontend) fn continue_rate_wait(
        &self,
        connection: &mut ConnectionMut<'_>,
        wait: Box<RateWait>,
        shares: &mut Shares,
        now: MonoTime,
    ) {
        let is_changed = |tenant: &Arc<Tenant>| {
            self.current(tenant).and_then(|it| it.max_writes_per_second) != tenant.max_writes_per_second
        };
        if wait.tenants.iter().any(is_changed) {
            return;
        }
        if now >= wait.until {
            connection.update_queue(|queue| queue.set_progress(wait.then));
        } else if now >= wait.next_check {
            begin_interval(connection, wait, shares, now);
        } else {
            connection.keep_delay(Delay::ForRate(wait));
        }
    }

    /// Returns the time at which all tenants allow a write, unless that is after `latest`.
    fn reserve(
        &self,
        connection: &mut Connection,
        charges: &Charges,
        latest: MonoTime,
        now: MonoTime,
    ) -> Option<MonoTime> {
        let (is_super, meters) = (connection.is_super(), self.meters());
        let tenancy = connection.tenancy.get_or_insert_default();
        charges.values().try_fold(now, |at, (tenant, operations)| {
            let rate = tenant.max_writes_per_second.filter(|_| !is_super);
            Some(at.max(tenancy.membership(&tenant.name, meters).reserve(*operations, rate, latest, now)?))
        })
    }
}

/// Starts and counts the next part of a wait. A wait has parts because the limit may be raised meanwhile.
fn begin_interval(
    connection: &mut ConnectionMut<'_>,
    mut wait: Box<RateWait>,
    shares: &mut Shares,
    now: MonoTime,
) {
    wait.next_check = wait.until.min(now + RETRY_MS.1);
    shares.count_wait(connection, Millis::ZERO, wait.next_check - now);
    connection.delay_until(Delay::ForRate(wait), shares);
}

fn operations(charges: &Charges) -> u64 {
    charges.values().map(|(_, operations)| operations).sum()
}

fn has_rate(charges: &Charges) -> bool {
    charges.values().any(|(tenant, _)| tenant.max_writes_per_second.is_some())
}
