//! Support for ClickHouse Keeper clients (protocol, "ClickHouse Keeper's requests").
//!
//! These clients read a few virtual znodes (`znodes`) to discover which additional requests they may send. `long_reply`
//! serves the reads among these, and `writes` submits the writes. A connection that has read the feature flags or has
//! sent such a request is treated as a Keeper client, and from then on gets replies in Keeper's format. `handshake`
//! implements Keeper's handshake, and `restart_detection` detects ClickHouse servers that have restarted.

mod handshake;
mod restart_detection;
mod writes;
pub(super) mod znodes;

use ostler_wire::keeper::KeeperOp;

use super::Frontend;
use super::connection::DeferredKind;
use super::request::RequestContext;
use crate::ConnId;

impl Frontend {
    /// Returns the Keeper operation for an opcode. A multiRead is a Keeper request if it is from a known Keeper client.
    #[inline]
    pub(super) fn keeper_op(&self, id: ConnId, code: i32) -> Option<KeeperOp> {
        let is_multi_read = code == KeeperOp::MultiRead.code() && self.connections[id].is_keeper;
        if is_multi_read { Some(KeeperOp::MultiRead) } else { KeeperOp::from_code(code) }
    }

    /// Handles a Keeper request that has just arrived.
    pub(super) fn handle_keeper_request(&mut self, cx: RequestContext<'_>, op: KeeperOp, body: &[u8]) {
        let RequestContext { id, xid, now, .. } = cx;
        self.connections[id].is_keeper = true;
        self.path_sampler.arrived(id, xid, op.nearest(), body, now);
        if self.refuse_read_only(cx, op.nearest(), op.is_write()) {
            return;
        }
        if self.connections[id].must_defer(!op.is_write()) {
            self.pipeline_or_defer(cx, DeferredKind::Keeper(op, body.into()));
        } else {
            self.serve_keeper(cx, op, body);
        }
    }

    /// Serves a Keeper request that is next in order.
    pub(super) fn serve_keeper(&mut self, cx: RequestContext<'_>, op: KeeperOp, body: &[u8]) {
        if op.is_write() {
            return self.submit_keeper_write(cx, op, body);
        }
        let kind = || DeferredKind::Keeper(op, body.into());
        if self.wait_for_output_budget(cx, (op.code(), body), kind) {
            return;
        }
        if let Some(pin) = self.connections[cx.id].replay_pin() {
            return self.serve_replayed_read(cx, &pin, kind());
        }
        if self.wait_for_barrier(cx, false, kind) {
            return;
        }
        self.serve_reads(cx, (op.nearest(), op.code(), true), body, kind);
    }
}
