//! A short pause that repeats until the faults end, while clients die for good.
//!
//! The quorum is available for most of the time, but never for long. Each pause can cause an election, which restarts all timeouts.

use super::{Fault, SECOND};
use crate::Micros;
use crate::world::{Event, World};

const PERIODS_US: (Micros, Micros) = (4 * SECOND, 10 * SECOND);
/// The longest pause takes this part of the period.
const LONGEST_PART: Micros = 4;
/// The shortest pause is too short for an election.
const SHORTEST_US: Micros = 300_000;
/// The number of clients that never die, and keep the other checkers busy.
const SURVIVORS: usize = 2;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Periodic {
    period: Micros,
    length: Micros,
    subject: Subject,
}

/// The servers or links that a periodic fault pauses.
#[derive(Clone, Copy, Debug)]
enum Subject {
    Leader,
    LinksOfLeader,
    AllLinks,
    AllServers,
    Server(usize),
}

impl World {
    pub(super) fn inject_periodic(&mut self) -> bool {
        if self.promises.expiry.has_periodic_faults() {
            return false;
        }
        let period = self.faults.between(PERIODS_US.0, PERIODS_US.1);
        let length = self.faults.between(SHORTEST_US, period / LONGEST_PART);
        let server = Subject::Server(self.some_server());
        let subjects =
            [Subject::Leader, Subject::LinksOfLeader, Subject::AllLinks, Subject::AllServers, server];
        let subject = self.faults.random.pick(&subjects);
        self.promises.expiry.periodic_faults_begin(period, self.now);
        self.repeat(Periodic { period, length, subject });
        true
    }

    pub(super) fn repeat(&mut self, periodic @ Periodic { period, length, subject }: Periodic) {
        if self.is_calm {
            return;
        }
        self.note(format_args!("{subject:?} pauses for {} of {} ms", length / 1_000, period / 1_000));
        let servers: Vec<usize> = match subject {
            Subject::Leader | Subject::LinksOfLeader => self.leader().into_iter().collect(),
            Subject::AllLinks | Subject::AllServers => (0..self.servers.len()).collect(),
            Subject::Server(server) => vec![server],
        };
        for server in servers {
            match subject {
                Subject::LinksOfLeader | Subject::AllLinks => self.isolate(server, self.now + length),
                _ => _ = self.pause(server, length),
            }
        }
        let death = self.faults.between(0, period);
        self.at(death, Event::Fault(Fault::ClientDies));
        self.at(period, Event::Fault(Fault::Repeat(periodic)));
    }

    /// Ends a client, which stays away until the faults end.
    pub(super) fn client_dies(&mut self) {
        let (left, is_process_only) =
            ((self.options.faults_ms * 1_000).saturating_sub(self.now), self.faults.chance(50));
        if let Some(client) = self.some_stock_client()
            && client >= SURVIVORS
            && !self.clients[client].has_role()
            && !self.is_calm
        {
            self.vanish(client, left, is_process_only);
        }
    }
}
