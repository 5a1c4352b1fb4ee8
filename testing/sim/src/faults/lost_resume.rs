//! A client resumes its session shortly before the timeout, and the ensemble forgets that.
//!
//! Only the leader and followers with stalled disks hear of the resume. Those followers then lose power, and the leader is cut off.
//! Or the client keeps its connection, and pings just after its timeout while all disks stall. Independent faults would hardly ever meet
//! in these ways.

use super::{Fault, SECOND};
use crate::Micros;
use crate::world::{Event, World};

/// The time by which the stall precedes the client's return.
const LEAD_US: Micros = 20_000;
/// Clients with a longer timeout would return after the end of most runs.
const LONGEST_TIMEOUT_US: Micros = 10 * SECOND;

impl World {
    pub(super) fn inject_lost_resume(&mut self) -> bool {
        let Some(client) = self.some_stock_client() else { return false };
        let state = &self.clients[client];
        let (timeout, deadline) = (state.timeout_us(), state.times_out_at());
        if !state.is_up() || state.is_away() || state.has_role() || timeout > LONGEST_TIMEOUT_US {
            return false;
        }
        if self.faults.chance(25)
            && let Some(socket) = state.socket()
        {
            let late = deadline.max(self.now) + self.faults.between(0, SECOND);
            self.stall(client, late + LEAD_US - self.now);
            self.servers
                .iter_mut()
                .for_each(|server| server.stalled_until = server.stalled_until.max(late + LEAD_US));
            self.trouble(late + LEAD_US);
            self.at_time(late, Event::Fault(Fault::Flood { client, socket }));
            return true;
        }
        let away = deadline.saturating_sub(self.now + self.faults.between(0, timeout / 3));
        self.at(away, Event::Fault(Fault::StallResume { client }));
        self.vanish(client, away + LEAD_US, true)
    }

    pub(super) fn stall_resume(&mut self, client: usize) {
        let Some(leader) = self.leader().filter(|_| !self.is_calm) else { return };
        let until = self.now + self.faults.between(SECOND / 5, 2 * SECOND);
        self.stall_commits(client, leader, until);
        self.at_time(until, Event::Fault(Fault::LoseResume { client, leader }));
    }

    /// Sends the client to the leader, leaves that the smallest majority, and stalls the disks of those followers.
    pub(super) fn stall_commits(&mut self, client: usize, leader: usize, until: Micros) {
        self.note(format_args!("s{} can commit nothing until {} ms", leader + 1, until / 1_000));
        self.clients[client].restrict_to(&[leader]);
        for server in (0..self.servers.len()).filter(|&server| server != leader) {
            if self.hears_of_resume(leader, server) {
                self.servers[server].stalled_until = until + LEAD_US;
            } else {
                self.block_both(leader, server, until + LEAD_US);
            }
        }
        self.trouble(until + LEAD_US);
    }

    /// Cuts the leader off for `absence`, and restarts the followers that have heard of the resume.
    pub(super) fn lose_resume(&mut self, client: usize, leader: usize, absence: Micros) {
        self.clients[client].restrict_to(&[]);
        if self.is_calm {
            return;
        }
        self.isolate(leader, self.now + absence);
        for server in 0..self.servers.len() {
            if self.hears_of_resume(leader, server) && self.servers[server].process.is_some() {
                self.die(server, true);
                self.at(LEAD_US, Event::Fault(Fault::Start { server }));
            }
        }
    }

    fn hears_of_resume(&self, leader: usize, server: usize) -> bool {
        let count = self.servers.len();
        (1..=count / 2).contains(&((server + count - leader) % count))
    }
}
