//! Graceful shutdown on a signal, in the steps of `ostler-server`: hand over, answer pending requests, exit.

use super::Fault;
use crate::Micros;
use crate::server::CoreMessage;
use crate::world::{Event, World};

/// Polling interval for a server that is shutting down.
const POLL_US: Micros = 10_000;
/// Timeouts, as in a real server, for the election of another leader and for flushing responses to clients.
const HAND_OVER_US: Micros = 1_500_000;
const LINGER_US: Micros = 2_000_000;

impl World {
    pub(super) fn inject_stop(&mut self) -> bool {
        let server = self.some_server();
        if self.servers[server].process.is_none() {
            return false;
        }
        self.note(format_args!("s{} is told to stop", server + 1));
        self.poll_shutdown(server, self.servers[server].incarnation, self.now + HAND_OVER_US);
        true
    }

    /// Polls a process that is shutting down. Its current step times out at `until`.
    pub(super) fn poll_shutdown(&mut self, server: usize, incarnation: u64, mut until: Micros) {
        if !self.is_current_process(server, incarnation) {
            return;
        }
        let paused_until = self.servers[server].paused_until;
        if paused_until > self.now {
            self.trouble(paused_until + POLL_US);
            return self.at_time(paused_until, Event::Fault(Fault::Stopping { server, incarnation, until }));
        }
        let is_over = self.now >= until || self.is_calm;
        let process = self.servers[server].process.as_mut().expect("the process is running");
        if process.stopping {
            if is_over || process.workers.iter().all(|worker| worker.sockets.is_empty()) {
                return self.end_process(server);
            }
        } else if process.core.is_leader() && process.voters.len() > 1 && !is_over {
            self.send_to_core(server, CoreMessage::HandOver);
        } else {
            process.stopping = true;
            process.workers.iter_mut().for_each(|worker| worker.frontend.begin_shutdown());
            (0..self.options.frontends).for_each(|frontend| self.wake_frontend(server, frontend));
            self.record_step(Some(server), "stops");
            until = self.now + LINGER_US;
        }
        self.trouble(self.now + POLL_US);
        self.at(POLL_US, Event::Fault(Fault::Stopping { server, incarnation, until }));
    }
}
