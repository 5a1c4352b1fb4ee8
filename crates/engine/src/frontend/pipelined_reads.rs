//! Reads between the writes of one connection (decision 4).
//!
//! A read that waits for a write in flight does not delay the writes behind it. The replica pins the state before it applies
//! the first of those, and publishes the pin ahead of that write's events. So the read is served from the state at its place in
//! the session's order, and the watch that it sets receives every later change.

mod admission;

use ostler_tree::{Pin, State};
use ostler_types::time::MonoTime;
use ostler_types::{ErrorCode, WriteId};
use ostler_wire::{OpCode, Request};

use super::Frontend;
use super::connection::{ConnectionEnd, Deferred, DeferredKind, PipelinedRead, ReadEstimate};
use super::request::RequestContext;
use crate::ConnId;

impl Frontend {
    /// Queues a read behind the newest write in flight.
    pub(super) fn pipeline_read(&mut self, id: ConnId, request: Deferred, estimate: ReadEstimate) {
        let connection = &mut self.connections[id];
        // A barrier that covers this read must not be used by a read that arrives later.
        connection.barrier.use_passed(request.is_sync());
        let read = PipelinedRead { request, after: connection.sequence, estimate };
        self.flow.push_pipelined(connection, read);
        if estimate.may_watch {
            self.watching_changed();
        }
    }

    /// Serves the reads that precede a write from the state before that write. They need no barrier: the write was submitted
    /// after they arrived, so it follows everything that was committed by then.
    pub(super) fn serve_reads_before(&mut self, write: WriteId, pin: &Pin, state: &State, now: MonoTime) {
        let Some(id) = self.awaiting_connection(write) else { return };
        if self.close_if_lease_ended(id, now) {
            return;
        }
        while self.connections[id].due_read().is_some() {
            self.serve_due_read(id, pin, state, now);
        }
    }

    /// Serves the reads whose preceding writes are answered, if the current state will do. Otherwise they wait for the next
    /// write to be applied.
    pub(super) fn serve_due_reads_early(&mut self, id: ConnId, state: &State, now: MonoTime) {
        let mut pin = None;
        while let Some(read) = self.connections[id].due_read()
            && state.is_settled()
            && self.can_reply_at_once(id)
            && !self.needs_barrier(id, read.is_sync())
        {
            self.serve_due_read(id, pin.get_or_insert_with(|| state.pin()), state, now);
        }
    }

    fn serve_due_read(&mut self, id: ConnId, pin: &Pin, state: &State, now: MonoTime) {
        let Some(view) = state.view_at(pin) else { return self.close(id, ConnectionEnd::SnapshotInstalled) };
        let read = self.flow.pop_pipelined(&mut self.connections[id]).expect("a read is due");
        let Deferred { xid, received, kind } = read.request;
        self.serve_from_pin(
            RequestContext { received, view, ..RequestContext::new(id, xid, state, now) },
            pin,
            kind,
        );
        if read.estimate.may_watch {
            self.watching_changed();
        }
    }

    /// Serves a read at the position of its connection's replay. It needs no barrier, for the same reason as a pipelined read.
    pub(super) fn serve_replayed_read(&mut self, cx: RequestContext<'_>, pin: &Pin, kind: DeferredKind) {
        let Some(view) = cx.state.view_at(pin) else { return self.close(cx.id, ConnectionEnd::ReadTooLarge) };
        self.connections[cx.id].barrier.use_passed(false);
        self.serve_from_pin(RequestContext { view, ..cx }, pin, kind);
    }

    fn serve_from_pin(&mut self, cx: RequestContext<'_>, pin: &Pin, kind: DeferredKind) {
        match kind {
            DeferredKind::Keeper(op, body) => {
                self.serve_pinned_reads(cx, pin, (op.nearest(), op.code(), true), &body);
            }
            DeferredKind::Request(op @ OpCode::MultiRead, body) => {
                self.serve_pinned_reads(cx, pin, (op, op.code(), false), &body);
            }
            DeferredKind::Request(op, body) => match Request::decode(op, &body, self.settings.limits) {
                Ok(request) if self.must_reserve(cx, &request) => {
                    self.serve_pinned_reads(cx, pin, (op, op.code(), false), &body)
                }
                Ok(request) => self.serve_read(cx, &request),
                Err(_) => self.answer_refused(cx, &DeferredKind::Refused(op, ErrorCode::MarshallingError)),
            },
            _ => unreachable!("only reads are served from a pin"),
        }
    }

    /// Whether a reply cannot be added to the output at once. This happens only if the estimates were wrong, or if other
    /// connections have filled the output since.
    fn must_reserve(&mut self, cx: RequestContext<'_>, request: &Request<'_>) -> bool {
        // The other replies are no longer than a Stat or than their requests.
        let may_be_long = matches!(
            request.op(),
            OpCode::GetData | OpCode::GetAcl | OpCode::GetChildren | OpCode::GetChildren2
        );
        may_be_long
            && (!self.can_reply_at_once(cx.id) || self.is_long_list(request, cx.view))
            && self.watch_refusal(cx, request).is_none()
    }

    /// Whether the reply to a pipelined read may be added to the output now. After one long reply, no work is spent on finding
    /// out whether the next is long too.
    pub(super) fn can_reply_at_once(&self, id: ConnId) -> bool {
        let connection = &self.connections[id];
        connection.output.reserved() == 0 && self.flow.can_answer_pipelined(connection, &self.settings)
    }
}
