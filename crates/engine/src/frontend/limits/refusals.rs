//! Decides what a client sees of a request that is refused for lack of disk space or memory, or at a tenant's limit
//! (decision 5).
//!
//! Ostler's client and ClickHouse get an error. ZooKeeper's client libraries have no code for this that they all survive, so their
//! request is *delayed*: it stays at the front of the deferred queue and is tried again. If that is not possible, or takes too long,
//! the client loses its connection, as it does when a ZooKeeper server fails.

use std::sync::Arc;

use ostler_tree::{State, Tenant};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{ErrorCode, Xid, Zxid};
use ostler_wire::{OpCode, ReplyWriter, keeper};

use crate::ConnId;
use crate::frontend::Frontend;
use crate::frontend::connection::{Connection, ConnectionEnd, Pause};
use crate::frontend::extensions::tenants::write_rate::RateWait;
use crate::frontend::request::operation::Kind;
use crate::frontend::request::{ClientRequest, RequestContext};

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
    /// Set by the handshake.
    pub(in crate::frontend) wants_exact_errors: bool,
    delay: Delay,
    /// Set when a refusal costs the client its connection.
    pub(in crate::frontend) has_failed: bool,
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
    /// These tenants have no place for the session. The server sets no deadline, because no request of the session can free one.
    ForPlace(Vec<Arc<Tenant>>),
    /// The first of them is being tried again.
    Retry,
}

impl Refusals {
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

fn next_attempt(since: MonoTime, now: MonoTime) -> MonoTime {
    now + (now.since(since) / 8).clamp(RETRY_MS.0, RETRY_MS.1)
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

    fn deferred_close(&self) -> Option<&ClientRequest<'static>> {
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

    /// Appends an error reply. If the error must be hidden, [`Frontend::answered`] closes the connection instead.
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

impl Frontend {
    /// Whether the request that is being served is delayed instead of being answered with `error`.
    pub(in crate::frontend) fn may_delay(&self, cx: &RequestContext<'_>, error: ErrorCode) -> bool {
        let is_brief = error == RESOURCES_EXHAUSTED && self.settings.admission.awaits_space_reports();
        (is_brief || self.connections[cx.id].must_hide(error)) && cx.pin.is_none()
    }

    /// Schedules the next attempt of the request that is being served.
    pub(in crate::frontend) fn delay(&mut self, cx: &RequestContext<'_>, error: ErrorCode) {
        let connection = &self.connections[cx.id];
        if connection.must_hide(error) && !connection.refusals.is_retry() {
            self.report_delay(cx.id, connection.tenant().filter(|_| error == LIMIT_REACHED).cloned());
        }
        let retry_at = next_attempt(cx.received, cx.now);
        self.delay_until(cx.id, Delay::Refused { since: cx.received, retry_at }, retry_at);
    }

    pub(in crate::frontend) fn delay_until(&mut self, id: ConnId, delay: Delay, at: MonoTime) {
        self.connections[id].refusals.delay = delay;
        self.wake_at(id, at);
    }

    /// Counts a request that is refused or delayed for lack of a resource, once for all its attempts.
    pub(in crate::frontend) fn count_shortage(
        &mut self,
        id: ConnId,
        request: &ClientRequest<'_>,
        error: ErrorCode,
    ) {
        let connection = &mut self.connections[id];
        if error == LIMIT_REACHED {
            self.count_refusal(id);
        } else if error == RESOURCES_EXHAUSTED
            && request.kind() == Kind::Write
            && !connection.refusals.is_retry()
        {
            self.stats.refused_full.add(1);
            connection.throttled = connection.throttled.saturating_add(1);
            connection.record_refused_if_doubled(connection.throttled, &self.settings.recorder);
        }
    }

    /// Delays a stock client's requests until `tenant` has a place for its session. Returns `false` for other clients.
    pub(in crate::frontend) fn delay_for_place(
        &mut self,
        id: ConnId,
        tenant: &Arc<Tenant>,
        now: MonoTime,
    ) -> bool {
        let connection = &mut self.connections[id];
        if !connection.is_stock() {
            return false;
        }
        match &mut connection.refusals.delay {
            Delay::ForPlace(tenants) if tenants.iter().any(|it| it.name == tenant.name) => return true,
            Delay::ForPlace(tenants) => tenants.push(tenant.clone()),
            delay => {
                *delay = Delay::ForPlace(vec![tenant.clone()]);
                self.wake_at(id, now + RETRY_MS.1);
            }
        }
        self.count_refusal(id);
        self.report_delay(id, Some(tenant.clone()));
        true
    }

    fn report_delay(&mut self, id: ConnId, tenant: Option<Arc<Tenant>>) {
        let (peer, session) = (self.connections[id].peer, self.connections[id].session.id());
        self.effects.push(crate::frontend::Effect::Delayed(
            peer,
            session,
            tenant.map(|tenant| tenant.name.clone()),
        ));
    }

    /// Lets the deferred requests of a connection proceed if their next attempt is due, or gives them up.
    pub(super) fn retry_delayed(&mut self, id: ConnId, now: MonoTime) {
        let connection = &self.connections[id];
        if !connection.refusals.is_delayed() {
            return;
        }
        if let Some(Pause::Closing(end)) = connection.flow.paused()
            && connection.is_stock()
            && !connection.queue().has_writes()
        {
            // The client, or its proxy, repeats them on another server.
            return self.close(id, end);
        }
        let is_stock = connection.is_stock();
        if is_stock && (self.must_give_up(connection, now) || self.has_overdue_delete(connection, now)) {
            return self.give_up(id, now);
        }
        // Other shortages depend on the state, so only an attempt shows whether they last.
        let lacks_log = connection.queue().blocked().next().is_some_and(|first| {
            first.kind() == Kind::Write && !self.has_log_space(|| first.only_deletes(self.settings.limits))
        });
        self.connections[id].refusals.delay = match std::mem::take(&mut self.connections[id].refusals.delay) {
            Delay::Refused { since, retry_at } if retry_at <= now && is_stock && lacks_log => {
                let retry_at = next_attempt(since, now);
                self.wake_at(id, retry_at);
                Delay::Refused { since, retry_at }
            }
            Delay::Refused { retry_at, .. } if retry_at <= now => Delay::Retry,
            Delay::ForRate(wait) => self.continue_rate_wait(id, wait, now),
            Delay::ForPlace(tenants) => {
                // A limit may have been changed or removed.
                let tenants: Vec<_> =
                    tenants.iter().filter_map(|tenant| self.tenants.current(tenant)).collect();
                if tenants.iter().all(|tenant| self.join_tenant(id, tenant, now)) {
                    Delay::None
                } else {
                    self.wake_at(id, now + RETRY_MS.1);
                    Delay::ForPlace(tenants)
                }
            }
            unchanged => unchanged,
        };
    }

    fn must_give_up(&self, connection: &Connection, now: MonoTime) -> bool {
        let timeout = connection.session.timeout();
        // A socket that is not read keeps its session alive, even if the client has died.
        let is_unread =
            connection.flow.paused().is_some() && now.since(connection.activity.last_heard()) > timeout;
        let is_closing = connection.deferred_close().is_some();
        is_unread
            || self.flow.has_parked_too_much(&connection.flow, &self.settings)
            || match connection.refusals.delay {
                Delay::Refused { since, .. } => is_closing || now.since(since) >= timeout * MAX_TIMEOUTS,
                Delay::ForPlace(_) => is_closing,
                Delay::None | Delay::Retry | Delay::ForRate(_) => false,
            }
    }

    /// Whether a delete has waited behind a refused request for a timeout. It may be the remedy, and after a reconnect it can come first.
    fn has_overdue_delete(&self, connection: &Connection, now: MonoTime) -> bool {
        let is_overdue =
            |request: &&ClientRequest<'_>| now.since(request.received) >= connection.session.timeout();
        let mut overdue = connection.queue().blocked().take_while(is_overdue);
        matches!(connection.refusals.delay, Delay::Refused { .. })
            && overdue.any(|request| request.only_deletes(self.settings.limits))
    }

    /// Closes the connection. If the client has asked to close its session, that is done without a reply.
    fn give_up(&mut self, id: ConnId, now: MonoTime) {
        let connection = &self.connections[id];
        // A read-only session has nothing in the log.
        let close = connection.deferred_close().filter(|_| connection.session.is_attached());
        if let Some(close) = close.map(|close| close.released(0)) {
            self.with_state(|frontend, state| frontend.submit_close(id, &close, state, now));
        }
        self.connections[id].refusals.has_failed = true;
        self.close(id, ConnectionEnd::Throttled);
    }
}
