//! The order in which the requests of one connection are served.
//!
//! Replies are sent in request order; only pings and authentication bypass it. A connection has two queues: the writes in
//! flight, and behind them the deferred requests. The rules are:
//!
//! 1. A request waits behind deferred requests. So a write is not applied before an earlier read is served.
//! 2. A read, or a rejection, waits for the writes in flight. So a session reads its own writes.
//! 3. Every request waits for a reconfig in flight, whose reply comes later than the replies to writes that are applied after
//!    it (invariant 15).
//! 4. A `sync`, or a read on a linearizable connection, then waits for a barrier.
//! 5. A request that was next and cannot complete returns to the front of the deferred queue: for a barrier, a partially
//!    applied command, a snapshot file or a long reply.

use ostler_tree::State;
use ostler_types::Xid;
use ostler_wire::OpCode;

use super::Frontend;
use super::connection::{Connection, ConnectionEnd, Deferred, Pause, Waiting};
use super::flow_control::OUTPUT_HIGH_WATER;
use super::request::{RequestContext, is_read};
use crate::{ConnId, Millis};

impl Connection {
    /// Whether a request that has just arrived must be deferred (rules 1 to 3).
    pub(super) fn must_defer(&self, is_read: bool) -> bool {
        !self.flow.deferred().is_empty() || self.must_wait_for_writes(is_read)
    }

    /// Whether the first deferred request must keep waiting (rules 2 to 5).
    fn must_keep_waiting(&self, first: &Waiting) -> bool {
        let is_answered_locally = match first {
            Waiting::Request(op, _) => is_read(*op),
            Waiting::Keeper(op, _) => !op.is_write(),
            Waiting::Refused(..) | Waiting::Unknown | Waiting::Snapshot(Some(_)) | Waiting::LongRead(_) => {
                true
            }
            Waiting::Snapshot(None) | Waiting::Reading(_) => return true,
        };
        self.must_wait_for_writes(is_answered_locally) || self.barrier.is_waiting()
    }

    /// Rules 2 and 3.
    fn must_wait_for_writes(&self, is_answered_locally: bool) -> bool {
        self.flow
            .in_flight()
            .back()
            .is_some_and(|newest| is_answered_locally || newest.op == OpCode::Reconfig)
    }
}

/// Whether a deferred request is a read that can use the barrier of an earlier read. A `sync` needs its own.
pub(super) fn can_share_barrier(what: &Waiting) -> bool {
    match what {
        Waiting::Request(op, _) => is_read(*op) && *op != OpCode::Sync,
        Waiting::Keeper(op, _) => !op.is_write(),
        Waiting::LongRead(_) => true,
        Waiting::Refused(..) | Waiting::Unknown | Waiting::Snapshot(_) | Waiting::Reading(_) => false,
    }
}

impl Frontend {
    /// Queues a request that has just arrived.
    pub(super) fn defer(&mut self, id: ConnId, xid: Xid, what: Waiting, now: Millis) {
        self.flow.push_deferred(&mut self.connections[id], Deferred { xid, received: now, what });
    }

    /// Returns the request that is being served to the front of the queue (rule 5).
    pub(super) fn defer_at_front(&mut self, cx: RequestContext<'_>, what: Waiting) {
        let deferred = Deferred { xid: cx.xid, received: cx.received, what };
        self.flow.push_deferred_front(&mut self.connections[cx.id], deferred);
    }

    /// Rejects a request that has just arrived. The reply keeps its position in the order.
    pub(super) fn refuse_received(&mut self, cx: RequestContext<'_>, what: Waiting) {
        if self.connections[cx.id].flow.deferred().is_empty() {
            self.refuse(cx, what);
        } else {
            self.defer(cx.id, cx.xid, what, cx.now);
        }
    }

    /// Rejects the request that is being served, after the replies to the writes in flight (rule 2).
    pub(super) fn refuse(&mut self, cx: RequestContext<'_>, what: Waiting) {
        if self.connections[cx.id].must_wait_for_writes(true) {
            self.defer_at_front(cx, what);
        } else {
            self.answer_refused(cx, &what);
        }
    }

    /// Defers the read that is being served if it needs a barrier (rule 4). Returns whether it was deferred.
    pub(super) fn wait_for_barrier(
        &mut self,
        cx: RequestContext<'_>,
        is_sync: bool,
        what: impl FnOnce() -> Waiting,
    ) -> bool {
        let connection = &mut self.connections[cx.id];
        debug_assert!(connection.flow.in_flight().is_empty(), "a read is served after the writes before it");
        if connection.barrier.use_passed(is_sync) {
            return false;
        }
        let needs_barrier = is_sync || connection.is_linearizable;
        if !needs_barrier || self.settings.lease.is_alone() {
            return false;
        }
        self.barriers.add_for_read(connection);
        self.stats.barriers.set(self.barriers.len() as u64);
        self.defer_at_front(cx, what());
        true
    }

    /// Serves a connection's deferred requests, up to the first that has to wait.
    pub(super) fn run_deferred(&mut self, id: ConnId, state: &State, now: Millis) {
        if !self.lease_holds(id, now) {
            return self.close(id, ConnectionEnd::LeaseOver);
        }
        loop {
            let connection = &mut self.connections[id];
            if connection.end.is_some() {
                return;
            }
            // A deferred read takes little memory, but its reply may take a lot. So replies are produced only as fast as the
            // client reads them.
            if connection.output.len() > OUTPUT_HIGH_WATER {
                return self.flow.wait_for_own_output(connection);
            }
            let Some(first) = connection.flow.deferred().front() else { break };
            if self.flow.is_over_output_limit(&self.settings) {
                return self.flow.wait_for_shared_output(connection);
            }
            if connection.must_keep_waiting(&first.what) {
                // A pause for output is over. A pause for capacity is not: other connections have waited longer.
                if matches!(connection.flow.paused(), Some(Pause::Output | Pause::SharedOutput)) {
                    self.go_on(id, state, now);
                }
                return;
            }
            let Deferred { xid, received, what } = self.flow.pop_deferred(connection).expect("checked above");
            self.serve_deferred(RequestContext { id, xid, received, state, now }, what);
        }
        self.close_if_stopped(id);
        // A connection that waits for capacity keeps its position in the queue, unless it has no outstanding requests.
        let flow = &self.connections[id].flow;
        if flow.paused() != Some(Pause::Room) || flow.outstanding() == 0 {
            self.go_on(id, state, now);
        }
    }

    fn serve_deferred(&mut self, cx: RequestContext<'_>, what: Waiting) {
        match what {
            Waiting::Request(op, body) => self.serve(cx, op, &body),
            Waiting::Keeper(op, body) => self.serve_keeper(cx, op, &body),
            Waiting::LongRead(request) => self.serve_long_request(cx, request),
            Waiting::Refused(..) | Waiting::Unknown => self.answer_refused(cx, &what),
            Waiting::Snapshot(Some(answer)) => self.tell_snapshot(cx, &answer),
            Waiting::Snapshot(None) | Waiting::Reading(_) => unreachable!("these requests keep waiting"),
        }
    }
}
