//! Decides what a client sees of a request that is refused for lack of disk space or memory, or at a tenant's limit
//! (decision 5).
//!
//! Ostler's client and ClickHouse get an error. ZooKeeper's client libraries have no code for this that they all survive, so their
//! request is *delayed*: it stays at the front of the deferred queue and is tried again. If that is not possible, or takes too long,
//! the client loses its connection, as it does when a ZooKeeper server fails.

use std::sync::Arc;

use ostler_recorder::Recorder;
use ostler_tree::{State, Tenant};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{ErrorCode, Xid, Zxid};
use ostler_wire::{OpCode, ReplyWriter, keeper};

use super::handle::ConnectionMut;
use super::shares::Shares;
use crate::frontend::connection::{Connection, ConnectionEnd};
use crate::frontend::request::operation::Kind;
use crate::frontend::request::{ClientRequest, Progress};
use crate::frontend::{Effect, FrontendSettings, FrontendStats};

/// The refusal for lack of disk space or memory. The request was not executed and may be retried.
pub(in crate::frontend) const RESOURCES_EXHAUSTED: ErrorCode = ErrorCode::ThrottledOp;
/// The refusal at a tenant's limit.
pub(in crate::frontend) const LIMIT_REACHED: ErrorCode = ErrorCode::QuotaExceeded;
/// Bounds of the interval between two attempts, which is an eighth of the delay so far.
pub(in crate::frontend) const RETRY_MS: (Millis, Millis) = (Millis(20), Millis(250));
/// The longest delay, in session timeouts. Most libraries give up their connection long before.
const MAX_TIMEOUTS: u64 = 10;

/// The error codes that a client understands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::frontend) enum ErrorCodes {
    All,
    /// ClickHouse's.
    Keeper,
    /// Those of ZooKeeper 3.4.
    Stock,
}

/// The body of an error reply. The C client parses that of a multi whatever the header says. It aborts if there is none, or if there
/// are more results than operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::frontend) enum ErrorBody {
    None,
    NoResults,
    OneResult,
}

impl ErrorBody {
    /// `request` is the request's body, or empty if that is no longer known.
    pub(in crate::frontend) fn of(op: OpCode, request: &[u8]) -> ErrorBody {
        match (op, request) {
            // The first header, after its type, has the flag of the last.
            (OpCode::Multi, [_, _, _, _, 1, _, _, _, _, ..]) => ErrorBody::NoResults,
            (OpCode::Multi, _) => ErrorBody::OneResult,
            _ => ErrorBody::None,
        }
    }
}

/// The refusal state of one connection.
#[derive(Debug, Default)]
pub(in crate::frontend) struct Refusals {
    wants_exact_errors: bool,
    delay: Delay,
    /// Set when a refusal costs the client its connection.
    has_failed: bool,
}

/// The reason why the deferred requests of a connection wait.
#[derive(Debug, Default)]
pub(in crate::frontend) enum Delay {
    #[default]
    None,
    /// The first of them, which arrived at `since`, was refused.
    Refused { since: MonoTime, retry_at: MonoTime },
    /// The first of them exceeds its tenant's write rate.
    ForRate(Box<RateWait>),
    /// These tenants have no slot for the session. The server sets no deadline, because no request of the session can free one.
    ForSlot { tenants: Vec<Arc<Tenant>>, retry_at: MonoTime },
    /// The first of them is being tried again.
    Retry,
}

/// The wait of a write that exceeds the rate.
#[derive(Debug)]
pub(in crate::frontend) struct RateWait {
    pub(in crate::frontend) until: MonoTime,
    /// The verdict at that time.
    pub(in crate::frontend) then: Progress,
    pub(in crate::frontend) next_check: MonoTime,
    /// The definitions under which the write was metered.
    pub(in crate::frontend) tenants: Vec<Arc<Tenant>>,
}

impl Delay {
    /// The interval until the next attempt grows with the delay so far.
    pub(in crate::frontend) fn refused(since: MonoTime, now: MonoTime) -> Delay {
        Delay::Refused { since, retry_at: now + (now.since(since) / 8).clamp(RETRY_MS.0, RETRY_MS.1) }
    }

    pub(in crate::frontend) fn for_slot(tenants: Vec<Arc<Tenant>>, now: MonoTime) -> Delay {
        Delay::ForSlot { tenants, retry_at: now + RETRY_MS.1 }
    }
}

impl Refusals {
    pub(in crate::frontend) fn new(wants_exact_errors: bool) -> Refusals {
        Refusals { wants_exact_errors, ..Refusals::default() }
    }

    #[inline]
    pub(in crate::frontend) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Ends the delay, and returns it.
    pub(in crate::frontend) fn take_delay(&mut self) -> Delay {
        std::mem::take(&mut self.delay)
    }

    #[inline]
    pub(in crate::frontend) fn is_delayed(&self) -> bool {
        !matches!(self.delay, Delay::None | Delay::Retry)
    }

    /// Whether the refusal of the request that is being served has been counted already.
    pub(super) fn is_retry(&self) -> bool {
        matches!(self.delay, Delay::Retry)
    }

    pub(in crate::frontend) fn end_retry(&mut self) {
        if self.is_retry() {
            self.delay = Delay::None;
        }
    }
}

fn is_refusal(error: ErrorCode) -> bool {
    matches!(error, RESOURCES_EXHAUSTED | LIMIT_REACHED)
}

impl Connection {
    pub(in crate::frontend) fn error_codes(&self) -> ErrorCodes {
        if self.keeper.is_recognised() && !self.retains_outcomes {
            ErrorCodes::Keeper
        } else if self.retains_outcomes || self.refusals.wants_exact_errors {
            ErrorCodes::All
        } else {
            ErrorCodes::Stock
        }
    }

    pub(in crate::frontend) fn is_stock(&self) -> bool {
        self.error_codes() == ErrorCodes::Stock
    }

    pub(in crate::frontend) fn deferred_close(&self) -> Option<&ClientRequest<'static>> {
        self.queue().blocked().rfind(|it| it.kind() != Kind::Ping).filter(|last| last.kind() == Kind::Close)
    }

    /// Whether this error must reach the client as the loss of its connection.
    pub(in crate::frontend) fn must_hide(&self, error: ErrorCode) -> bool {
        is_refusal(error) && self.is_stock()
    }

    /// Like [`must_hide`](Self::must_hide), for the outcome of an applied write. With `enforceQuota`, ZooKeeper sends that error too.
    pub(in crate::frontend) fn must_hide_outcome(&self, error: ErrorCode, state: &State) -> bool {
        self.must_hide(error) && !state.settings().enforce_quota
    }

    /// Returns the code of an error in the header of a reply to this client.
    pub(in crate::frontend) fn error_code(&self, error: ErrorCode) -> i32 {
        match self.error_codes() {
            ErrorCodes::All | ErrorCodes::Stock => error.code(),
            // ClickHouse ends its session if a header reports a lack of memory.
            ErrorCodes::Keeper if error == LIMIT_REACHED && self.tenancy.is_some() => {
                ErrorCode::BadArguments.code()
            }
            ErrorCodes::Keeper => keeper::error_code(error),
        }
    }

    /// Appends an error reply. If the error must be hidden, the connection is closed when the reply is counted.
    pub(in crate::frontend) fn reply_error(
        &mut self,
        body: ErrorBody,
        xid: Xid,
        zxid: Zxid,
        error: ErrorCode,
    ) {
        if self.must_hide(error) {
            self.refusals.has_failed = true;
            return;
        }
        self.write_error(body, xid, zxid, error);
    }

    /// Appends an error reply that is not hidden.
    pub(in crate::frontend) fn write_error(
        &mut self,
        body: ErrorBody,
        xid: Xid,
        zxid: Zxid,
        error: ErrorCode,
    ) {
        let err = self.error_code(error);
        let mut reply = ReplyWriter::begin_with_code(self.output.bytes(), xid, zxid, err);
        match body {
            // ClickHouse requires an error without a body.
            _ if self.keeper.is_recognised() => {}
            ErrorBody::None => {}
            ErrorBody::NoResults => reply.multi(|_| {}),
            ErrorBody::OneResult => reply.multi(|results| results.error_code(err)),
        }
    }
}

/// Delays.
impl ConnectionMut<'_> {
    /// Whether a request is delayed instead of being answered with `error`.
    pub(in crate::frontend) fn may_delay(&self, error: ErrorCode, settings: &FrontendSettings) -> bool {
        let is_brief = error == RESOURCES_EXHAUSTED && settings.admission.awaits_space_reports();
        is_brief || self.must_hide(error)
    }

    /// Schedules the next attempt of the request that is being served, which arrived at `since`.
    pub(in crate::frontend) fn delay(
        &mut self,
        error: ErrorCode,
        since: MonoTime,
        shares: &mut Shares,
        now: MonoTime,
    ) {
        if self.must_hide(error) && !self.refusals.is_retry() {
            self.report_delay(self.tenant().filter(|_| error == LIMIT_REACHED).cloned());
        }
        self.delay_until(Delay::refused(since, now), shares);
    }

    /// Continues a delay whose check is still scheduled.
    pub(in crate::frontend) fn keep_delay(&mut self, delay: Delay) {
        self.refusals.delay = delay;
    }

    /// Delays the deferred requests, and schedules the check of that delay.
    pub(in crate::frontend) fn delay_until(&mut self, delay: Delay, shares: &mut Shares) {
        match &delay {
            Delay::Refused { retry_at: at, .. } | Delay::ForSlot { retry_at: at, .. } => {
                shares.wake_at(self.token, *at)
            }
            Delay::ForRate(wait) => shares.wake_at(self.token, wait.next_check),
            Delay::None | Delay::Retry => {}
        }
        self.refusals.delay = delay;
    }

    /// Delays a stock client's requests until `tenant` has a slot for its session. Returns `false` for other clients.
    pub(in crate::frontend) fn delay_for_slot(
        &mut self,
        tenant: &Arc<Tenant>,
        shares: &mut Shares,
        now: MonoTime,
    ) -> bool {
        if !self.is_stock() {
            return false;
        }
        match &mut self.refusals.delay {
            Delay::ForSlot { tenants, .. } if tenants.iter().any(|it| it.name == tenant.name) => return true,
            Delay::ForSlot { tenants, .. } => tenants.push(tenant.clone()),
            _ => self.delay_until(Delay::for_slot(vec![tenant.clone()], now), shares),
        }
        shares.count_refusal(self);
        self.report_delay(Some(tenant.clone()));
        true
    }

    fn report_delay(&mut self, tenant: Option<Arc<Tenant>>) {
        let name = tenant.map(|tenant| tenant.name.clone());
        self.effects.push(Effect::Delayed(self.inner.peer, self.inner.session.id(), name));
    }

    /// Counts a request that is refused or delayed for lack of a resource, once for all its attempts.
    pub(in crate::frontend) fn count_shortage(
        &mut self,
        kind: Kind,
        error: ErrorCode,
        shares: &mut Shares,
        stats: &FrontendStats,
        recorder: &Recorder,
    ) {
        if error == LIMIT_REACHED {
            shares.count_refusal(self);
        } else if error == RESOURCES_EXHAUSTED && kind == Kind::Write && !self.refusals.is_retry() {
            stats.refused_full.add(1);
            self.throttled = self.throttled.saturating_add(1);
            self.record_refused_if_doubled(self.throttled, recorder);
        }
    }

    /// Closes the connection in place of a refusal.
    pub(in crate::frontend) fn give_up(&mut self) {
        self.refusals.has_failed = true;
        self.close(ConnectionEnd::Throttled);
    }

    /// Whether a stock client must lose its connection, because its delayed requests cannot wait any longer.
    pub(in crate::frontend) fn must_give_up(&self, settings: &FrontendSettings, now: MonoTime) -> bool {
        let timeout = self.session.timeout();
        // A socket that is not read keeps its session alive, even if the client has died.
        let is_unread = self.flow.paused().is_some() && now.since(self.activity.last_heard()) > timeout;
        let is_closing = self.deferred_close().is_some();
        is_unread
            || self.has_overdue_delete(settings, now)
            || self.flow_control.has_parked_too_much(&self.flow, settings)
            || match self.refusals.delay {
                Delay::Refused { since, .. } => is_closing || now.since(since) >= timeout * MAX_TIMEOUTS,
                Delay::ForSlot { .. } => is_closing,
                Delay::None | Delay::Retry | Delay::ForRate(_) => false,
            }
    }

    /// Whether a delete has waited behind a refused request for a timeout. It may be the remedy, and after a reconnect it can come first.
    fn has_overdue_delete(&self, settings: &FrontendSettings, now: MonoTime) -> bool {
        let is_overdue = |request: &&ClientRequest<'_>| now.since(request.received) >= self.session.timeout();
        let mut overdue = self.queue().blocked().take_while(is_overdue);
        matches!(self.refusals.delay, Delay::Refused { .. })
            && overdue.any(|request| request.only_deletes(settings))
    }
}
