//! Reads between the writes of one connection (decision 4).
//!
//! A read that waits for a write in flight does not delay the writes behind it. The replica pins the state before it applies
//! the first of those, and publishes the pin ahead of that write's events. So the read is served from the state at its place in
//! the session's order, and the watch that it sets receives every later change.

use ostler_tree::{Pin, State};
use ostler_types::WriteId;
use ostler_types::time::MonoTime;
use ostler_wire::{OpCode, Request};

use super::Frontend;
use super::connection::{ConnectionEnd, Deferred, DeferredKind, PipelinedRead};
use super::keeper::znodes;
use super::records::record_read;
use super::request::RequestContext;
use crate::ConnId;

/// A read that can be served from a pinned state.
#[derive(Clone, Copy)]
pub(super) struct Pinnable {
    may_watch: bool,
}

impl Frontend {
    /// Returns whether a request that is next behind the writes in flight can be pipelined.
    pub(super) fn as_pinnable(&self, id: ConnId, kind: &DeferredKind) -> Option<Pinnable> {
        let newest = self.connections[id].flow.in_flight().back()?;
        // The old versions for a pin take memory that no limit can reclaim until the read is served.
        if matches!(newest.op, OpCode::Reconfig | OpCode::CloseSession)
            || !self.settings.admission.growth_allowed()
        {
            return None;
        }
        let request = match kind {
            DeferredKind::Keeper(op, _) if !op.is_write() => return Some(Pinnable { may_watch: true }),
            DeferredKind::Request(OpCode::MultiRead, _) => return Some(Pinnable { may_watch: true }),
            DeferredKind::Request(op, body) if reads_only_znodes(*op) => {
                Request::decode(*op, body, self.settings.limits).ok()?
            }
            _ => return None,
        };
        let (path, may_watch) = match &request {
            Request::Exists { path, watch }
            | Request::GetData { path, watch }
            | Request::GetChildren { path, watch }
            | Request::GetChildren2 { path, watch } => (path, *watch),
            Request::GetAcl { path } => (path, false),
            Request::AddWatch { path, .. } => (path, true),
            _ => return Some(Pinnable { may_watch: false }),
        };
        (record_read(&request).is_none() && !znodes::is_virtual(path)).then_some(Pinnable { may_watch })
    }

    /// Queues a read behind the newest write in flight.
    pub(super) fn pipeline_read(&mut self, id: ConnId, request: Deferred, Pinnable { may_watch }: Pinnable) {
        let connection = &mut self.connections[id];
        // A barrier that covers this read must not be used by a read that arrives later.
        connection.barrier.use_passed(request.is_sync());
        let read = PipelinedRead { request, after: connection.sequence, may_watch };
        self.flow.push_pipelined(connection, read);
        if may_watch {
            self.watching_changed();
        }
    }

    /// Serves the reads that precede a write from the state before that write. They need no barrier: the write was submitted
    /// after they arrived, so it follows everything that was committed by then.
    pub(super) fn serve_reads_before(&mut self, write: WriteId, pin: &Pin, state: &State, now: MonoTime) {
        let Some(id) = self.awaiting_connection(write) else { return };
        if !self.lease_holds(id, now) {
            return self.close(id, ConnectionEnd::LeaseOver);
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
            && self.has_output_capacity(id)
            && !self.needs_barrier(id, read.is_sync())
        {
            self.serve_due_read(id, pin.get_or_insert_with(|| state.pin()), state, now);
        }
    }

    fn serve_due_read(&mut self, id: ConnId, pin: &Pin, state: &State, now: MonoTime) {
        let Some(view) = state.view_at(pin) else { return self.close(id, ConnectionEnd::SnapshotInstalled) };
        let read = self.flow.pop_pipelined(&mut self.connections[id]).expect("a read is due");
        let Deferred { xid, received, kind } = read.request;
        let cx = RequestContext { id, xid, received, state, view, now };
        match kind {
            DeferredKind::Keeper(op, body) => {
                self.serve_pinned_reads(cx, pin, (op.nearest(), op.code(), true), body);
            }
            DeferredKind::Request(op, body) if self.may_need_parts(cx, op, &body) => {
                self.serve_pinned_reads(cx, pin, (op, op.code(), false), body);
            }
            DeferredKind::Request(op, body) => self.serve_read(cx, &self.decode_pinnable(op, &body)),
            _ => unreachable!("only pinnable reads are pipelined"),
        }
        if read.may_watch {
            self.watching_changed();
        }
    }

    /// Whether a reply may be too long to add to the output at once.
    fn may_need_parts(&mut self, cx: RequestContext<'_>, op: OpCode, body: &[u8]) -> bool {
        let has_capacity = self.has_output_capacity(cx.id);
        match op {
            OpCode::MultiRead => true,
            OpCode::GetData | OpCode::GetAcl if has_capacity => false,
            OpCode::GetData | OpCode::GetAcl | OpCode::GetChildren | OpCode::GetChildren2 => {
                let request = self.decode_pinnable(op, body);
                (!has_capacity || self.is_long_list(&request, cx.view))
                    && !self.refuses_watch(cx.id, &request)
            }
            // These replies are no longer than a Stat or than their requests.
            _ => false,
        }
    }

    fn decode_pinnable<'b>(&self, op: OpCode, body: &'b [u8]) -> Request<'b> {
        Request::decode(op, body, self.settings.limits).expect("it was decoded before it was pipelined")
    }
}

/// Whether a read depends on nothing but znodes and the connection's watches. A pin does not cover the counts and indexes
/// that the other reads use.
fn reads_only_znodes(op: OpCode) -> bool {
    matches!(
        op,
        OpCode::Exists
            | OpCode::GetData
            | OpCode::GetAcl
            | OpCode::GetChildren
            | OpCode::GetChildren2
            | OpCode::Sync
            | OpCode::AddWatch
            | OpCode::CheckWatches
            | OpCode::RemoveWatches
    )
}
