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

use ostler_tree::State;
use ostler_types::Xid;
use ostler_wire::keeper::KeeperOp;

use super::Frontend;
use super::connection::Waiting;
use crate::{ConnId, Millis};

impl Frontend {
    /// The operation of a request in Keeper's form. A multiRead is in this form if its client is known to be Keeper's.
    #[inline]
    pub(super) fn keeper_op(&self, id: ConnId, code: i32) -> Option<KeeperOp> {
        let is_multi_read = code == KeeperOp::MultiRead.code() && self.connections[id.0 as usize].is_keeper;
        if is_multi_read { Some(KeeperOp::MultiRead) } else { KeeperOp::from_code(code) }
    }

    /// Handles a request in Keeper's form.
    pub(super) fn handle_keeper_request(
        &mut self,
        id: ConnId,
        xid: Xid,
        op: KeeperOp,
        body: &[u8],
        state: &State,
        now: Millis,
    ) {
        self.connections[id.0 as usize].is_keeper = true;
        self.samples.arrived(id, xid, op.nearest(), body, now);
        if self.refuse_read_only(id, xid, op.nearest(), op.is_write(), state, now) {
            return;
        }
        if self.must_wait(id, !op.is_write()) {
            self.defer(id, xid, Waiting::Keeper(op, body.into()), now);
        } else {
            self.serve_keeper(id, xid, op, body, now, state, now);
        }
    }

    /// Serves a request whose turn has come.
    #[expect(clippy::too_many_arguments, reason = "one request's facts")]
    pub(super) fn serve_keeper(
        &mut self,
        id: ConnId,
        xid: Xid,
        op: KeeperOp,
        body: &[u8],
        received: Millis,
        state: &State,
        now: Millis,
    ) {
        if op.is_write() {
            return self.number_keeper_write(id, xid, op, body, received, state, now);
        }
        let what = || Waiting::Keeper(op, body.into());
        if self.wait_for_barrier(id, xid, false, received, what) {
            return;
        }
        self.serve_reads(id, xid, (op.nearest(), op.code(), true), body, what, received, state, now);
    }
}
