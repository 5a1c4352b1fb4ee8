//! Process faults (crashes, pauses, handovers) and clock faults.

use super::{Fault, SECOND, Trigger};
use crate::Micros;
use crate::server::CoreMessage;
use crate::world::{Event, World};

/// Maximum injected clock drift, in parts per billion. Leader and client measure the session timeout on different
/// clocks.
pub(crate) const FASTEST_PPB: u64 = 2_000_000;

impl World {
    pub(super) fn inject_crash(&mut self) -> bool {
        let server = self.some_server();
        if self.servers[server].process.is_none() {
            return false;
        }
        let loses_power = self.faults.chance(50);
        self.crash_as(server, loses_power);
        true
    }

    pub(super) fn inject_power_cut(&mut self) -> bool {
        self.note(format_args!("all machines lose power"));
        for server in 0..self.servers.len() {
            if !self.servers[server].is_down() {
                self.die(server, true);
                let down = self.faults.span(100_000, 3 * SECOND);
                self.trouble(self.now + down);
                self.at(down, Event::Fault(Fault::Start { server }));
            }
        }
        true
    }

    pub(super) fn inject_crash_at_effect(&mut self) -> bool {
        let server = self.some_server();
        let left = self.faults.random.below(40);
        self.servers[server].dies_after = Some(left);
        self.note_armed_fault();
        self.servers[server].process.is_some()
    }

    pub(super) fn inject_crash_at_disk(&mut self) -> bool {
        let server = self.some_server();
        if self.servers[server].process.is_none() {
            return false;
        }
        // After a few operations, or after enough for a snapshot to be written in between.
        let most = self.faults.random.pick(&[5, 40, 300]);
        let operation = self.faults.random.below(most);
        self.servers[server].disk.fail_at(operation, ostler_storage::Fault::Crash);
        self.note_armed_fault();
        true
    }

    pub(super) fn inject_pause(&mut self, is_long: bool) -> bool {
        let server = self.some_server();
        let mut length = self.faults.length();
        if is_long {
            length = self.faults.span(5 * SECOND, 40 * SECOND);
        } else if self.faults.chance(20) {
            length *= 3;
        }
        self.pause(server, length)
    }

    /// Pauses a server. Returns `false` if it is down, or already paused for longer.
    pub(crate) fn pause(&mut self, server: usize, length: Micros) -> bool {
        self.note(format_args!("s{} pauses for {} ms", server + 1, length / 1_000));
        let (from, until) = (self.servers[server].paused_until.max(self.now), self.now + length);
        if from >= until || self.servers[server].is_down() {
            return false;
        }
        self.servers[server].paused_until = until;
        self.promises.expiry.pauses(server, from, until);
        self.promises.diagnosis.paused(server, from, until);
        self.trouble(self.now + length);
        true
    }

    pub(super) fn inject_hand_over(&mut self) -> bool {
        let Some(leader) = self.leader() else { return false };
        self.note(format_args!("s{} hands over", leader + 1));
        self.trouble(self.now + SECOND);
        self.send_to_core(leader, CoreMessage::HandOver);
        self.trigger(leader, Trigger::HandOver);
        true
    }

    /// Terminates the leader's process, with or without a handover. Nothing else fails.
    pub(super) fn inject_leader_end(&mut self) -> bool {
        let Some(server) = self.leader() else { return false };
        if self.servers.iter().any(|server| server.process.is_none() && !server.is_spare) {
            return false;
        }
        if self.faults.chance(50) {
            self.end_process(server);
        } else {
            self.note(format_args!("s{} hands over and ends", server + 1));
            self.send_to_core(server, CoreMessage::HandOver);
            self.at(200_000, Event::Fault(Fault::StopGracefully { server }));
        }
        true
    }

    pub(super) fn end_process(&mut self, server: usize) {
        self.die(server, false);
        let down = self.faults.between(50_000, 2 * SECOND);
        self.trouble(self.now + down);
        self.at(down, Event::Fault(Fault::Start { server }));
    }

    pub(super) fn inject_wall_jump(&mut self) -> bool {
        let server = self.some_server();
        let most = self.faults.random.pick(&[500, 60_000, 86_400_000]);
        let jump = self.faults.between(0, 2 * most) as i64 - most as i64;
        self.note(format_args!("wall clock of s{} jumps by {jump} ms", server + 1));
        self.servers[server].clock.jump(jump);
        // In most cases an operator corrects the clock eventually.
        if self.faults.chance(80) {
            let length = self.faults.length();
            self.at(length, Event::Fault(Fault::CorrectClock { server }));
        }
        true
    }

    pub(super) fn inject_clock_rate(&mut self) -> bool {
        let server = self.some_server();
        let ppb = self.faults.between(0, 2 * FASTEST_PPB) as i64 - FASTEST_PPB as i64;
        self.note(format_args!("clock of s{} runs {} ppm off", server + 1, ppb / 1_000));
        let now = self.now;
        self.servers[server].clock.change_rate(now, ppb);
        true
    }
}
