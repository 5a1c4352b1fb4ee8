//! Availability check: injects a single failure into a healthy ensemble and measures the downtime.

use crate::faults::Fault;
use crate::promises::available::Loss;
use crate::server::CoreMessage;
use crate::world::{Event, World};
use crate::{Micros, Scenario};

const SECOND: Micros = 1_000_000;
/// Interval for polling whether writes are accepted.
const POLL_US: Micros = 5_000;
/// Downtime of the failed server.
const AWAY: Micros = 3 * SECOND;
/// A backoff is counted in ticks, which may be late by one part in this many.
const DRIFT_PART: Micros = 50;
/// A backoff lasts for up to two more election timeouts.
const BACKOFF_SLACK_US: Micros = 2 * SECOND;

impl World {
    /// Fails one server, if the ensemble is healthy, and checks how long writes are unavailable.
    pub(crate) fn lose_one(&mut self) {
        for _ in 0..5 {
            if self.is_well() {
                break;
            }
            self.run_until(self.now + SECOND);
        }
        if !self.is_well() {
            return;
        }
        // In this scenario a server may close connections only when it exits.
        let is_gentle = self.options.scenario == Scenario::LeaderChanges;
        let losses: &[Loss] = if is_gentle { &[Loss::Process, Loss::Stop] } else { Loss::ALL };
        let loss = self.random.pick(losses);
        if matches!(loss, Loss::Host | Loss::Pause | Loss::Links) {
            self.outlast_backoff();
        }
        let Some(leader) = self.leader().filter(|_| self.is_well()) else { return };
        self.note(format_args!("{loss:?} of s{} is lost", leader + 1));
        let lost = self.lose(loss, leader);
        if loss == Loss::All {
            self.run_until(self.now + SECOND);
        }
        let (mut gap, mut longest, end) = (0, 0, self.now + AWAY);
        while self.failure.is_none() && self.now < end {
            gap = if self.takes_writes(lost) { 0 } else { gap + POLL_US };
            longest = gap.max(longest);
            self.run_until(self.now + POLL_US);
        }
        let result = self.promises.available.check(loss, self.options.servers, longest);
        self.check(result);
    }

    /// Waits without load for as long as the manual lets the backoff of earlier elections last.
    fn outlast_backoff(&mut self) {
        let Some(timeout) = self.backoff_timeout else { return };
        let duration = timeout * u64::from(200 + self.servers[0].bounds.expiry.jitter_percent) / 100;
        let since = self.steady_since().max(self.promises.expiry.led_since());
        self.is_quiet = true;
        self.run_until(self.now.max(since + duration + duration / DRIFT_PART + BACKOFF_SLACK_US));
        self.is_quiet = false;
        self.run_until(self.now + SECOND);
    }

    /// Returns whether there has been no fault for a while, and every server has the normal election timeout.
    pub(crate) fn is_well(&self) -> bool {
        let servers = usize::from(self.options.servers);
        let mut processes = self.servers[..servers].iter().filter_map(|server| server.process.as_ref());
        servers > 2
            && self.options.scenario.slack_us() == 0
            && !self.faults.mix.reconfigures()
            && self.options.scenario != Scenario::EditedLines
            && self.steady_since() + 3 * SECOND < self.now
            && self.leader().is_some()
            && !self.may_hold_divergence()
            && processes.all(|process| process.core.is_serving() && process.core.status().slowness == 1)
    }

    /// Returns whether a server other than the failed one is leader and has applied all earlier entries.
    fn takes_writes(&self, lost: Option<usize>) -> bool {
        self.servers.iter().enumerate().any(|(server, machine)| {
            machine.process.as_ref().is_some_and(|process| {
                Some(server) != lost
                    && process.core.is_leader()
                    && process.state.read().applied_term() == process.core.status().term
            })
        })
    }

    /// Injects the failure. Returns the server that no longer counts as leader.
    fn lose(&mut self, loss: Loss, leader: usize) -> Option<usize> {
        let (servers, until) = (usize::from(self.options.servers), self.now + AWAY);
        self.trouble(until);
        match loss {
            Loss::Process | Loss::Host => self.lose_process(leader, loss == Loss::Host),
            Loss::Follower => {
                self.lose_process((leader + 1) % servers, false);
                return None;
            }
            Loss::All => {
                for server in 0..servers {
                    self.die(server, false);
                    self.at(SECOND, Event::Fault(Fault::Start { server }));
                }
                return None;
            }
            Loss::Pause => {
                self.servers[leader].paused_until = until;
                self.promises.expiry.pauses(leader, self.now, until);
            }
            Loss::Links => self.isolate(leader, until),
            Loss::Stop => {
                self.send_to_core(leader, CoreMessage::HandOver);
                return None;
            }
        }
        Some(leader)
    }

    fn lose_process(&mut self, server: usize, loses_power: bool) {
        self.die(server, loses_power);
        self.at(AWAY, Event::Fault(Fault::Start { server }));
    }
}
