//! Reads while a command is applied in steps ([`ostler_tree::long`]). Reads that show nothing of the command are
//! served. The others wait until it is complete.

use ostler_tree::State;
use ostler_wire::Request;

use super::Frontend;
use super::connection::{Barrier, Deferred};
use crate::{ConnId, ConnToken};

/// Whether a read shows only complete commands, and misses no event if it sets a watch.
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
    pub(super) fn token(&self, id: ConnId) -> ConnToken {
        ConnToken { id, serial: self.connections[id.0 as usize].serial }
    }

    /// Makes a read wait until the command is complete.
    pub(super) fn await_settled(&mut self, id: ConnId, read: Deferred) {
        self.outstanding += 1;
        self.held_bytes += read.bytes();
        self.unsettled.push(self.token(id));
        let connection = &mut self.connections[id.0 as usize];
        connection.barrier = Barrier::Unsettled;
        connection.deferred.push_front(read);
    }

    /// The command is complete.
    pub(super) fn settled(&mut self) {
        self.readings.is_unsettled = false;
        for token in std::mem::take(&mut self.unsettled) {
            if !self.is_current(token) {
                continue;
            }
            let has_passed = !self.settings.lease.is_alone();
            let connection = &mut self.connections[token.id.0 as usize];
            if connection.barrier == Barrier::Unsettled {
                // If the read needed a barrier, this had passed already.
                let has_passed = has_passed && connection.is_linearizable;
                connection.barrier = if has_passed { Barrier::Passed } else { Barrier::None };
            }
            self.make_runnable(token.id);
        }
    }
}
