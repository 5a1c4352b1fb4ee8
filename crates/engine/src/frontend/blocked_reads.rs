//! Reads while a command is applied incrementally ([`ostler_tree::long`]). Reads that the command does not affect are
//! served. The others are blocked until it is complete.

use ostler_tree::State;
use ostler_wire::Request;

use super::Frontend;
use super::connection::DeferredKind;
use super::request::RequestContext;

/// Whether a read reflects only complete commands, and misses no event if it sets a watch.
pub(super) fn is_settled(request: &Request<'_>, state: &State) -> bool {
    if state.is_settled() {
        return true;
    }
    match request {
        Request::Exists { path, .. }
        | Request::GetData { path, .. }
        | Request::GetChildren { path, .. }
        | Request::GetChildren2 { path, .. }
        | Request::GetAcl { path } => state.is_settled_at(path),
        Request::Sync { .. }
        | Request::WhoAmI
        | Request::CheckWatches { .. }
        | Request::RemoveWatches { .. } => true,
        // These requests read many znodes, or set watches, which would get only some of the command's events.
        _ => false,
    }
}

impl Frontend {
    /// Blocks a read until the partially applied command is complete.
    pub(super) fn block_read(&mut self, cx: RequestContext<'_>, read: DeferredKind) {
        self.barriers.block_read(&mut self.connections[cx.id]);
        self.defer_at_front(cx, read);
    }

    /// Wakes the connections that waited for the command to complete.
    pub(super) fn wake_blocked_reads(&mut self) {
        self.long_replies.is_blocked = false;
        for token in self.barriers.take_blocked() {
            let Some(connection) = self.connections.by_token_mut(token) else { continue };
            connection.barrier.unblock(connection.is_linearizable && !self.settings.lease.is_alone());
            self.flow.make_runnable(connection);
        }
    }
}
