//! Reads between the writes of one connection (decision 4).
//!
//! A read that waits for a write in flight does not delay the writes behind it. The replica pins the state before it applies
//! the first of those, and publishes the pin ahead of that write's events. So the read is served from the state at its place in
//! the session's order, and the watch that it sets receives every later change.

mod admission;

use ostler_tree::{Pin, State};
use ostler_types::WriteId;
use ostler_types::time::MonoTime;

use crate::ConnId;
use crate::frontend::connection::ConnectionEnd;
use crate::frontend::request::ClientRequest;
use crate::frontend::request::request_queue::{ReadEstimate, RequestQueue};
use crate::frontend::{Drained, Frontend};

impl Frontend {
    /// Queues a read behind the newest write in flight.
    pub(in crate::frontend) fn pipeline_read(
        &mut self,
        id: ConnId,
        read: ClientRequest<'_>,
        estimate: ReadEstimate,
    ) {
        handle!(self, id).update_queue(|queue| queue.pipeline(read, estimate));
        if estimate.watching > 0 {
            self.watching_changed();
        }
    }

    /// Serves the reads that precede a write from the state before that write. They need no barrier: the write was submitted
    /// after they arrived, so it follows everything that was committed by then.
    pub(in crate::frontend) fn serve_reads_before(
        &mut self,
        write: WriteId,
        pin: &Pin,
        state: &State,
        now: MonoTime,
    ) {
        let Some(id) = self.awaiting_connection(write) else { return };
        if handle!(self, id).close_if_lease_ended(&self.settings.lease, now) {
            return;
        }
        while self.connections[id].due_read().is_some() {
            self.serve_due_read(id, pin, state, now);
        }
    }

    /// Serves the reads whose preceding writes are answered, if the current state will do. Otherwise they wait for the next
    /// write to be applied.
    pub(in crate::frontend) fn serve_due_reads_early(
        &mut self,
        id: ConnId,
        state: Drained<'_>,
        now: MonoTime,
    ) {
        let mut pin = None;
        while let Some(read) = self.connections[id].due_read()
            && state.is_settled()
            && self.can_reply_at_once(id)
            && !self.needs_barrier(id, read)
        {
            self.serve_due_read(id, pin.get_or_insert_with(|| state.pin()), &state, now);
        }
    }

    fn serve_due_read(&mut self, id: ConnId, pin: &Pin, state: &State, now: MonoTime) {
        let may_watch = self.flow.has_watching_reads();
        let read = handle!(self, id).update_queue(RequestQueue::pop_due_read).expect("a read is due");
        self.serve_pinned(id, read, pin, ConnectionEnd::SnapshotInstalled, state, now);
        if may_watch {
            self.watching_changed();
        }
    }

    /// Whether the reply to a pipelined read may be added to the output now. After one long reply, no work is spent on finding
    /// out whether the next is long too.
    pub(super) fn can_reply_at_once(&self, id: ConnId) -> bool {
        let connection = &self.connections[id];
        connection.output.reserved() == 0 && self.flow.can_answer_pipelined(connection, &self.settings)
    }
}
