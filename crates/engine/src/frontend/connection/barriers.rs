//! Connections that wait for the state to advance: for a barrier, or for a partially applied command to complete.
//!
//! A barrier passes when this server has applied every entry that was committed anywhere at the time of the request.

use std::collections::VecDeque;

use super::connections::Connections;
use crate::ConnToken;
use crate::frontend::request::request_queue::Wait;

/// The pending barriers and blocked reads of a frontend.
///
/// # Invariants
///
/// * The numbers in `pending` increase, and none exceeds `last_number`.
/// * An open connection whose read waits has an entry in `pending` or `blocked`. Entries of removed connections stay until their
///   wait is over.
#[derive(Debug, Default)]
pub(in crate::frontend) struct Barriers {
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
    pub(in crate::frontend) fn len(&self) -> usize {
        self.pending.len()
    }

    /// Adds a barrier for a read or a handshake.
    pub(in crate::frontend) fn add(&mut self, token: ConnToken) {
        self.last_number += 1;
        self.unrequested += 1;
        self.pending.push_back((self.last_number, token));
    }

    pub(in crate::frontend) fn has_unrequested(&self) -> bool {
        self.unrequested > 0
    }

    /// Returns the newest barrier if it has not been requested from the core yet, with the connections that have added one since.
    pub(in crate::frontend) fn take_request(&mut self) -> Option<(u64, impl Iterator<Item = ConnToken>)> {
        let new = std::mem::take(&mut self.unrequested);
        (new > 0).then(|| (self.last_number, self.pending.iter().rev().take(new).map(|&(_, token)| token)))
    }

    /// Dequeues the next connection whose barrier number is at most `passed`.
    pub(in crate::frontend) fn pop_passed(&mut self, passed: u64) -> Option<ConnToken> {
        self.pending.pop_front_if(|&mut (number, _)| number <= passed).map(|(_, token)| token)
    }

    /// Registers a connection to be woken when the partially applied command is complete.
    pub(in crate::frontend) fn block(&mut self, token: ConnToken) {
        self.blocked.push(token);
    }

    pub(in crate::frontend) fn take_blocked(&mut self) -> Vec<ConnToken> {
        std::mem::take(&mut self.blocked)
    }

    /// Asserts the invariants. Takes time linear in the number of connections and barriers.
    pub(in crate::frontend) fn check_invariants(&self, connections: &Connections) {
        let numbers = self.pending.iter().map(|&(number, _)| number);
        debug_assert!(numbers.chain([self.last_number + 1]).is_sorted_by(|a, b| a < b));
        let open = || connections.iter().filter(|connection| connection.end.is_none());
        let count = |wait| open().filter(|connection| connection.queue().waits_for(wait)).count();
        debug_assert!(count(Wait::Barrier) <= self.pending.len());
        debug_assert!(count(Wait::Command) <= self.blocked.len());
    }

    #[cfg(any(test, feature = "simulation"))]
    pub(in crate::frontend) fn leak_check(&self) -> [(&'static str, usize); 2] {
        let Barriers { pending, last_number: _, unrequested, blocked } = self;
        [("barriers", pending.len() + unrequested), ("reads that wait for a long command", blocked.len())]
    }
}
