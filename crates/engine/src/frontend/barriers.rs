//! Connections that wait for the state to advance: for a barrier, or for a partially applied command to complete.
//!
//! A barrier passes when this server has applied every entry that was committed anywhere at the time of the request.

use std::collections::VecDeque;

use super::connection::{Connection, DeferredKind};
use super::connections::Connections;
use crate::ConnToken;

/// The wait state of a connection's first deferred read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Wait {
    #[default]
    None,
    /// The read waits for a barrier.
    Barrier,
    /// The read's barrier has passed.
    Passed,
    /// The read waits for a partially applied command.
    Blocked,
}

/// The barrier state of one connection.
#[derive(Debug, Default)]
pub(super) struct ConnectionBarrier {
    wait: Wait,
    /// Number of following reads that arrived before the first read's barrier was requested, and so share that barrier.
    covered: usize,
}

impl ConnectionBarrier {
    /// Whether the first deferred read cannot be served yet.
    pub(super) fn is_waiting(&self) -> bool {
        matches!(self.wait, Wait::Barrier | Wait::Blocked)
    }

    /// Uses a passed barrier for the next read. Returns `false` if none covers that read. A `sync` never shares a barrier.
    pub(super) fn use_passed(&mut self, is_sync: bool) -> bool {
        if self.wait == Wait::Passed {
            self.wait = Wait::None;
            return true;
        }
        let is_covered = !is_sync && self.covered > 0;
        if is_covered {
            self.covered -= 1;
        }
        is_covered
    }

    pub(super) fn set_passed(&mut self) {
        self.wait = Wait::Passed;
    }

    /// Ends the wait for a partially applied command. If the read needs a barrier, that had passed before it was blocked.
    pub(super) fn unblock(&mut self, needs_barrier: bool) {
        if self.wait == Wait::Blocked {
            self.wait = if needs_barrier { Wait::Passed } else { Wait::None };
        }
    }
}

/// The pending barriers and blocked reads of a frontend.
///
/// # Invariants
///
/// * The numbers in `pending` increase, and none exceeds `last_number`.
/// * An open connection whose read waits has that read at the front of its deferred requests, and has an entry in `pending`
///   or `blocked`. Entries of removed connections stay until their wait is over.
#[derive(Debug, Default)]
pub(super) struct Barriers {
    /// Barrier numbers with the connections that wait for them.
    pending: VecDeque<(u64, ConnToken)>,
    last_number: u64,
    /// Number of newest barriers that have not been requested from the core yet.
    unrequested: usize,
    /// Connections that wait for a partially applied command.
    blocked: Vec<ConnToken>,
}

impl Barriers {
    /// Number of barriers that have not passed.
    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    /// Adds a barrier for a connection's first deferred read.
    pub(super) fn add_for_read(&mut self, connection: &mut Connection) {
        debug_assert!(!connection.barrier.is_waiting(), "only one read of a connection waits");
        connection.barrier.wait = Wait::Barrier;
        self.add(connection.token);
    }

    /// Adds a barrier without marking a read, for a handshake.
    pub(super) fn add(&mut self, token: ConnToken) {
        self.last_number += 1;
        self.unrequested += 1;
        self.pending.push_back((self.last_number, token));
    }

    pub(super) fn has_unrequested(&self) -> bool {
        self.unrequested > 0
    }

    /// Returns the newest barrier if it has not been requested from the core yet. That barrier covers all reads that have
    /// arrived so far and that `can_share` accepts.
    pub(super) fn take_request(
        &mut self,
        connections: &mut Connections,
        can_share: impl Fn(&DeferredKind) -> bool,
    ) -> Option<u64> {
        let new = std::mem::take(&mut self.unrequested);
        for &(_, token) in self.pending.iter().rev().take(new) {
            if let Some(connection) = connections.by_token_mut(token) {
                // The first request is the read that added the barrier.
                let others = connection.flow.deferred().iter().skip(1);
                connection.barrier.covered = others.filter(|other| can_share(&other.kind)).count();
            }
        }
        (new > 0).then_some(self.last_number)
    }

    /// Dequeues the next connection whose barrier number is at most `passed`.
    pub(super) fn pop_passed(&mut self, passed: u64) -> Option<ConnToken> {
        self.pending.pop_front_if(|&mut (number, _)| number <= passed).map(|(_, token)| token)
    }

    /// Blocks a connection's first deferred read until the partially applied command is complete.
    pub(super) fn block_read(&mut self, connection: &mut Connection) {
        connection.barrier.wait = Wait::Blocked;
        self.block(connection.token);
    }

    /// Registers a connection to be woken when that command is complete, without marking a read.
    pub(super) fn block(&mut self, token: ConnToken) {
        self.blocked.push(token);
    }

    pub(super) fn take_blocked(&mut self) -> Vec<ConnToken> {
        std::mem::take(&mut self.blocked)
    }

    /// Asserts the invariants. Takes time linear in the number of connections and barriers.
    pub(super) fn check_invariants(&self, connections: &Connections) {
        let numbers = self.pending.iter().map(|&(number, _)| number);
        debug_assert!(numbers.chain([self.last_number + 1]).is_sorted_by(|a, b| a < b));
        let open = || connections.iter().filter(|connection| connection.end.is_none());
        let count = |wait| open().filter(|connection| connection.barrier.wait == wait).count();
        debug_assert!(count(Wait::Barrier) <= self.pending.len());
        debug_assert!(count(Wait::Blocked) <= self.blocked.len());
        debug_assert!(open().all(|c| !c.barrier.is_waiting() || !c.flow.deferred().is_empty()));
    }

    #[cfg(any(test, feature = "simulation"))]
    pub(super) fn leak_check(&self) -> [(&'static str, usize); 2] {
        let Barriers { pending, last_number: _, unrequested, blocked } = self;
        [("barriers", pending.len() + unrequested), ("reads that wait for a long command", blocked.len())]
    }
}
