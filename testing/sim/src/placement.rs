//! Placement check: drains the voters of a healthy ensemble one after another, and then moves its leader.

use ostler_types::SessionId;

use crate::Micros;
use crate::faults::Fault;
use crate::promises::CheckResult;
use crate::server::CoreMessage;
use crate::world::{Event, World};

const SECOND: Micros = 1_000_000;
const POLL_US: Micros = 100_000;
/// Time for a measurement interval, the reports that follow it, and a transfer of leadership.
const REACTION_US: Micros = 4 * SECOND;
/// Time for the 3 s after which a drained server serves again, an election, and the clients' next attempts.
const LAST_RESORT_US: Micros = 12 * SECOND;
/// Time for an ensemble to become healthy after the faults.
const RECOVERY_US: Micros = 12 * SECOND;
/// Longer than the 5 s after which a server of higher priority would take over.
const PLACED_US: Micros = 8 * SECOND;

impl World {
    /// Ends all drains, and checks drains and moves once the ensemble is healthy.
    pub(crate) fn judge_placement(&mut self) {
        if !self.options.judges_placement() {
            return;
        }
        self.undrain_all();
        if self.eventually(RECOVERY_US, |world| world.is_well()) {
            let result = self.drain_in_turn().and_then(|()| self.place_leader());
            self.check(result);
        }
    }

    fn drain_in_turn(&mut self) -> CheckResult {
        let (voters, first) =
            (usize::from(self.options.servers), self.leader().expect("the ensemble is healthy"));
        let last = (first + voters - 1) % voters;
        // An observer would keep all the clients.
        for server in
            (first..first + voters - 1).map(|server| server % voters).chain(voters..self.servers.len())
        {
            self.request_drain(server);
            self.expect(
                server,
                self.servers[server].is_drained,
                "agree to a drain while another voter serves",
            )?;
            let is_empty = self.eventually(REACTION_US, |world| !world.has_clients(server));
            self.expect(server, is_empty, "close its clients' connections when it is drained")?;
            // A server of priority 0 is no successor.
            if self.servers[last].priority > 0 {
                let has_left =
                    self.eventually(REACTION_US, |world| world.leader().is_some_and(|it| it != server));
                self.expect(server, has_left, "give up leadership when it is drained")?;
            }
        }
        self.die(first, false);
        self.start(first);
        self.run_until(self.now + REACTION_US);
        self.expect(first, !self.has_clients(first), "stay drained after a restart")?;
        self.request_drain(last);
        self.expect(last, !self.servers[last].is_drained, "refuse a drain as the last voter that serves")?;

        self.die(last, false);
        let serves = self.eventually(LAST_RESORT_US, |world| {
            (0..world.servers.len()).any(|server| world.has_clients(server))
        });
        self.trouble(self.now);
        self.at(0, Event::Fault(Fault::Start { server: last }));
        self.expect(
            last,
            serves,
            "be replaced by a drained server when it stops as the last one that serves",
        )?;
        self.undrain_all();
        Ok(())
    }

    fn place_leader(&mut self) -> CheckResult {
        // Priorities take effect first.
        self.run_until(self.now + PLACED_US);
        let Some(leader) = self.leader().filter(|_| self.is_well()) else { return Ok(()) };
        let others = self.servers.len() as u64 - 1;
        let to = (leader + 1 + self.random.below(others) as usize) % self.servers.len();
        let may_lead = to < self.options.servers.into() && self.servers[to].priority > 0;
        let is_accepted = self.eventually(REACTION_US, |world| {
            let Some(leader) = world.leader() else { return false };
            world.send_to_core(leader, CoreMessage::MoveLeader(Some(world.servers[to].id.into())));
            world.promises.placement.accepted_move = None;
            world.run_until(world.now + POLL_US);
            world.promises.placement.accepted_move.is_some()
        });
        if !may_lead {
            return self.expect(
                to,
                !is_accepted,
                "be refused as the leader without a vote or with priority 0",
            );
        }
        self.expect(to, is_accepted, "be accepted as the leader")?;
        let leads = self.eventually(REACTION_US, |world| world.leader() == Some(to));
        self.expect(to, leads, "lead after a move to it")?;
        let is_reversed = self.eventually(PLACED_US, |world| world.leader() != Some(to));
        self.expect(to, !is_reversed, "remain the leader after a move to it, whatever its priority")
    }

    fn request_drain(&mut self, server: usize) {
        self.send_to_core(server, CoreMessage::SetDrained(true));
        self.run_until(self.now + POLL_US);
    }

    fn undrain_all(&mut self) {
        (0..self.servers.len()).for_each(|server| self.send_to_core(server, CoreMessage::SetDrained(false)));
        self.run_until(self.now + POLL_US);
    }

    /// Whether a server has the connection of a session that it has not decided to close.
    fn has_clients(&self, server: usize) -> bool {
        let Some(process) = &self.servers[server].process else { return false };
        let mut sockets = process.workers.iter().flat_map(|worker| worker.sockets.values());
        sockets.any(|&socket| {
            self.sockets[socket].session != SessionId::NONE && self.sockets[socket].closing.is_none()
        })
    }

    fn expect(&mut self, server: usize, is_met: bool, expectation: &str) -> CheckResult {
        self.promises.placement.expect(self.servers[server].id, is_met, expectation)
    }
}
