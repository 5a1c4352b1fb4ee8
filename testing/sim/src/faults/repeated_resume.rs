//! A client resumes twice on a leader that cannot commit, and a third time on a new majority that has lost both attaches.
//!
//! The old leader then returns, and forwards them again. It still has the second connection, and the requests that were sent there.

use super::{Fault, SECOND};
use crate::Micros;
use crate::world::{Event, World};

/// The time for which the client waits on each of its first two connections.
const WAIT_US: Micros = 600_000;
/// The time until the client opens its next connection.
const RETRY_US: Micros = 20_000;
/// With a shorter timeout, the old leader closes the second connection before it returns.
const SHORTEST_TIMEOUT_US: Micros = 4 * SECOND;

impl World {
    pub(super) fn inject_repeated_resume(&mut self) -> bool {
        let (Some(client), Some(leader)) = (self.some_stock_client(), self.leader()) else { return false };
        let state = &self.clients[client];
        if !state.is_up() || state.is_away() || state.has_role() || state.timeout_us() < SHORTEST_TIMEOUT_US {
            return false;
        }
        self.stall_commits(client, leader, self.now + 2 * WAIT_US);
        self.at(WAIT_US, Event::Fault(Fault::ResumeAgain { client }));
        self.at(2 * WAIT_US, Event::Fault(Fault::ResumeElsewhere { client, leader }));
        self.vanish(client, RETRY_US, true)
    }

    pub(super) fn resume_again(&mut self, client: usize) {
        if !self.is_calm {
            self.vanish(client, RETRY_US, true);
        }
    }

    /// The leader does not learn that the client has left.
    pub(super) fn resume_elsewhere(&mut self, client: usize, leader: usize) {
        let absence = self.faults.between(SECOND, 3 * SECOND);
        self.lose_resume(client, leader, absence);
        if !self.is_calm {
            self.vanish(client, RETRY_US, false);
        }
    }
}
