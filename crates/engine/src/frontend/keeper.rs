//! Clients of ClickHouse Keeper (protocol, "ClickHouse Keeper's requests").
//!
//! They see a few znodes that nobody else asks for (`znodes`). From these they learn which further requests they may
//! send; `frontend::reading` answers the reads among them, and `writing` numbers the writes. A connection that has read the
//! flags, or has sent such a request, is known to be theirs. From then on it gets answers in the form that only they
//! understand. `greeting` has their handshake, and `program` tells which of them have started again.

mod greeting;
mod program;
mod writing;
pub(super) mod znodes;

use ostler_wire::keeper::KeeperOp;

use super::Frontend;
use super::connection::Waiting;
use super::request::RequestContext;
use crate::ConnId;

impl Frontend {
    /// The operation of a request in Keeper's form. A multiRead is in this form if its client is known to be Keeper's.
    #[inline]
    pub(super) fn keeper_op(&self, id: ConnId, code: i32) -> Option<KeeperOp> {
        let is_multi_read = code == KeeperOp::MultiRead.code() && self.connections[id].is_keeper;
        if is_multi_read { Some(KeeperOp::MultiRead) } else { KeeperOp::from_code(code) }
    }

    /// Handles a request in Keeper's form.
    pub(super) fn handle_keeper_request(&mut self, cx: RequestContext<'_>, op: KeeperOp, body: &[u8]) {
        let RequestContext { id, xid, now, .. } = cx;
        self.connections[id].is_keeper = true;
        self.samples.arrived(id, xid, op.nearest(), body, now);
        if self.refuse_read_only(cx, op.nearest(), op.is_write()) {
            return;
        }
        if self.connections[id].must_defer(!op.is_write()) {
            self.defer(id, xid, Waiting::Keeper(op, body.into()), now);
        } else {
            self.serve_keeper(cx, op, body);
        }
    }

    /// Serves a request whose turn has come.
    pub(super) fn serve_keeper(&mut self, cx: RequestContext<'_>, op: KeeperOp, body: &[u8]) {
        if op.is_write() {
            return self.number_keeper_write(cx, op, body);
        }
        let what = || Waiting::Keeper(op, body.into());
        if self.wait_for_barrier(cx, false, what) {
            return;
        }
        self.serve_reads(cx, (op.nearest(), op.code(), true), body, what);
    }
}
