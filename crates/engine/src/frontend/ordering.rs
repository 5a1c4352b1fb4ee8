//! The order in which the requests of one connection are served.
//!
//! Replies are sent in request order; only pings and authentication bypass it. A connection has three queues: the writes in
//! flight, the [pipelined reads](super::pipelined_reads) between them, and behind both the deferred requests. The rules are:
//!
//! 1. A request waits behind deferred requests.
//! 2. A read, or a rejection, waits for the earlier writes in flight. So a session reads its own writes. The read is pipelined
//!    if a pinned state can serve it and the output has capacity for its reply. Otherwise it is deferred.
//! 3. Every request waits for a reconfig in flight, whose reply comes later than the replies to writes that are applied after
//!    it (invariant 15).
//! 4. A `sync`, or a read on a linearizable connection, then waits for a barrier.
//! 5. A request that was next and cannot complete returns to the front of the deferred queue: for the output budget, a barrier,
//!    a partially applied command, a snapshot file, a long reply, the end of a [refusal](super::refusals), or a tenant's
//!    [rate](super::write_rate).

use ostler_tree::State;
use ostler_types::Xid;
use ostler_types::time::MonoTime;
use ostler_wire::OpCode;
use ostler_wire::proxy::PROXY_XID;

use super::Frontend;
use super::connection::{Connection, Deferred, DeferredKind, Pause};
use super::request::{RequestContext, is_read};
use crate::ConnId;

impl Connection {
    /// Whether a request that has just arrived must be deferred (rules 1 to 3).
    pub(super) fn must_defer(&self, is_read: bool) -> bool {
        !self.flow.deferred().is_empty() || self.must_wait_for_writes(is_read) || self.refusals.is_delayed()
    }

    /// Whether the first deferred request must keep waiting (rules 2 to 5).
    fn must_keep_waiting(&self, first: &DeferredKind) -> bool {
        let is_answered_locally = match first {
            DeferredKind::Request(op, _) => is_read(*op),
            DeferredKind::Keeper(op, _) => !op.is_write(),
            DeferredKind::Refused(..)
            | DeferredKind::Unknown
            | DeferredKind::AfterReads(..)
            | DeferredKind::Snapshot(Some(_))
            | DeferredKind::LongRead(_) => true,
            DeferredKind::Snapshot(None) | DeferredKind::LongReply(_) => return true,
        };
        self.must_wait_for_writes(is_answered_locally)
            || self.flow.waits_for_output_budget()
            || self.barrier.is_waiting()
            || self.refusals.is_delayed()
    }

    /// Rules 2 and 3.
    fn must_wait_for_writes(&self, is_answered_locally: bool) -> bool {
        self.flow.in_flight().back().is_some_and(|newest| {
            is_answered_locally || newest.op == OpCode::Reconfig || self.refusals.awaits_writes
        })
    }
}

/// Whether a deferred request is a read that can use the barrier of an earlier read. A `sync` needs its own.
pub(super) fn can_share_barrier(kind: &DeferredKind) -> bool {
    match kind {
        DeferredKind::Request(op, _) => is_read(*op) && *op != OpCode::Sync,
        DeferredKind::Keeper(op, _) => !op.is_write(),
        DeferredKind::LongRead(_) => true,
        DeferredKind::Refused(..)
        | DeferredKind::Unknown
        | DeferredKind::AfterReads(..)
        | DeferredKind::Snapshot(_)
        | DeferredKind::LongReply(_) => false,
    }
}

impl Frontend {
    /// Queues a request that has just arrived.
    pub(super) fn defer(&mut self, id: ConnId, xid: Xid, kind: DeferredKind, now: MonoTime) {
        self.flow.push_deferred(&mut self.connections[id], Deferred { xid, received: now, kind });
    }

    /// Queues a request that has just arrived, as a pipelined read if possible (rule 2).
    pub(super) fn pipeline_or_defer(&mut self, cx: RequestContext<'_>, kind: DeferredKind) {
        let RequestContext { id, xid, received, view, .. } = cx;
        if self.connections[id].flow.deferred().is_empty()
            && let Some(estimate) = self.admit_pipelined(id, &kind, view)
        {
            self.pipeline_read(id, Deferred { xid, received, kind }, estimate);
        } else {
            self.defer(id, xid, kind, received);
        }
    }

    /// Returns the request that is being served to the front of the queue (rule 5).
    pub(super) fn defer_at_front(&mut self, cx: RequestContext<'_>, kind: DeferredKind) {
        let deferred = Deferred { xid: cx.xid, received: cx.received, kind };
        self.flow.push_deferred_front(&mut self.connections[cx.id], deferred);
    }

    /// Rejects a request that has just arrived. The reply keeps its position in the order.
    pub(super) fn refuse_received(&mut self, cx: RequestContext<'_>, kind: DeferredKind) {
        if self.connections[cx.id].flow.deferred().is_empty() {
            self.refuse(cx, kind);
        } else {
            self.defer(cx.id, cx.xid, kind, cx.now);
        }
    }

    /// Rejects the request that is being served, after the replies to the writes in flight (rule 2).
    pub(super) fn refuse(&mut self, cx: RequestContext<'_>, kind: DeferredKind) {
        if self.connections[cx.id].must_wait_for_writes(true) {
            self.charge_refusal(cx.id, cx.now);
            self.defer_at_front(cx, kind);
        } else {
            self.answer_refused(cx, &kind);
        }
    }

    /// Defers the write that is being served if reads are pipelined. Returns whether it was deferred.
    pub(super) fn wait_for_reads(&mut self, cx: RequestContext<'_>, op: OpCode, body: &[u8]) -> bool {
        !self.connections[cx.id].flow.pipelined().is_empty() && self.wait_for_writes(cx, op, body)
    }

    /// Defers the write that is being served until all earlier requests are answered. Returns whether it was deferred.
    pub(super) fn wait_for_writes(&mut self, cx: RequestContext<'_>, op: OpCode, body: &[u8]) -> bool {
        let must_wait = self.connections[cx.id].must_wait_for_writes(true);
        if must_wait {
            self.defer_at_front(cx, DeferredKind::AfterReads(op, body.into()));
        }
        must_wait
    }

    /// Defers the read that is being served if the output budget is exhausted and its reply may be large (rule 5). Returns whether
    /// it was deferred.
    #[inline]
    pub(super) fn wait_for_output_budget(
        &mut self,
        cx: RequestContext<'_>,
        (code, body): (i32, &[u8]),
        kind: impl FnOnce() -> DeferredKind,
    ) -> bool {
        let must_wait =
            self.flow.is_over_output_limit(&self.settings) && !self.has_small_reply(code, body, cx.view);
        if must_wait {
            self.defer_at_front(cx, kind());
            self.flow.wait_for_output_budget(&mut self.connections[cx.id]);
        }
        must_wait
    }

    pub(super) fn needs_barrier(&self, id: ConnId, is_sync: bool) -> bool {
        (is_sync || self.connections[id].is_linearizable) && !self.settings.lease.is_alone()
    }

    /// Defers the read that is being served if it needs a barrier (rule 4). Returns whether it was deferred.
    pub(super) fn wait_for_barrier(
        &mut self,
        cx: RequestContext<'_>,
        is_sync: bool,
        kind: impl FnOnce() -> DeferredKind,
    ) -> bool {
        let connection = &mut self.connections[cx.id];
        debug_assert!(connection.flow.in_flight().is_empty(), "a read is served after the writes before it");
        // The steps of a proxy's replay follow its attach, and are no reads of the client.
        let is_replay_step = cx.xid == PROXY_XID && connection.is_proxied();
        if connection.barrier.use_passed(is_sync) || is_replay_step || !self.needs_barrier(cx.id, is_sync) {
            return false;
        }
        self.barriers.add_for_read(&mut self.connections[cx.id]);
        self.stats.barriers.set(self.barriers.len() as u64);
        self.defer_at_front(cx, kind());
        true
    }

    /// Serves a connection's deferred requests, up to the first that has to wait.
    pub(super) fn run_deferred(&mut self, id: ConnId, state: &State, now: MonoTime) {
        if self.close_if_lease_ended(id, now) {
            return;
        }
        self.serve_due_reads_early(id, state, now);
        loop {
            let first = self.connections[id].flow.deferred().front();
            let estimate = first.and_then(|first| self.admit_pipelined(id, &first.kind, state.view()));
            let connection = &mut self.connections[id];
            if connection.end.is_some() {
                return;
            }
            // A deferred read takes little memory, but its reply may take a lot. So replies are produced only as fast as the
            // client reads them.
            if self.flow.is_output_full(connection, &self.settings) {
                return self.flow.wait_for_own_output(connection);
            }
            let Some(first) = connection.flow.deferred().front() else { break };
            if estimate.is_none() && connection.must_keep_waiting(&first.kind) {
                // Other pauses may be over. A pause for capacity is not: other connections have waited longer.
                if matches!(connection.flow.paused(), Some(Pause::Output | Pause::Share | Pause::Lease)) {
                    self.resume_input(id, state, now);
                }
                return;
            }
            let needs_turn = can_share_barrier(&first.kind) || connection.turn.follows_refusal();
            if estimate.is_none() && needs_turn && self.wait_for_turn(id, now) {
                return;
            }
            let request = self.flow.pop_deferred(&mut self.connections[id]).expect("checked above");
            if let Some(estimate) = estimate {
                self.pipeline_read(id, request, estimate);
            } else {
                self.connections[id].turn.resume_request(request.bytes());
                let Deferred { xid, received, kind } = request;
                self.serve_deferred(
                    RequestContext { received, ..RequestContext::new(id, xid, state, now) },
                    kind,
                );
                self.connections[id].refusals.end_retry();
            }
        }
        self.close_if_stopped(id);
        // A connection that waits for capacity keeps its position in the queue, unless it has no outstanding requests or
        // is within its share.
        let connection @ Connection { flow, .. } = &self.connections[id];
        if flow.paused() != Some(Pause::Capacity)
            || flow.outstanding() == 0
            || self.flow.is_within_share(connection, 0, &self.settings)
        {
            self.resume_input(id, state, now);
        }
    }

    fn serve_deferred(&mut self, cx: RequestContext<'_>, kind: DeferredKind) {
        let with_entry = RequestContext { has_entry: true, ..cx };
        match kind {
            DeferredKind::Request(op, ref body) | DeferredKind::AfterReads(op, ref body) => {
                self.serve(with_entry, op, body);
                self.park_if_delayed(cx, kind);
            }
            DeferredKind::Keeper(op, ref body) => {
                self.serve_keeper(with_entry, op, body);
                self.park_if_delayed(cx, kind);
            }
            DeferredKind::LongRead(request) => self.serve_long_request(cx, request),
            DeferredKind::Refused(..) | DeferredKind::Unknown => self.answer_refused(cx, &kind),
            DeferredKind::Snapshot(Some(answer)) => self.reply_with_snapshot(cx, &answer),
            DeferredKind::Snapshot(None) | DeferredKind::LongReply(_) => {
                unreachable!("these requests keep waiting")
            }
        }
    }
}
