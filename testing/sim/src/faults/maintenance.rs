//! An operator drains servers and moves the leader, at any moment.

use ostler_types::ServerId;

use super::{Fault, SECOND, Trigger};
use crate::server::CoreMessage;
use crate::world::{Event, World};

/// Percentage of drains that outlast the faults.
const LASTING_PERCENT: u64 = 30;

impl World {
    pub(super) fn inject_drain(&mut self) -> bool {
        let server = self.some_server();
        if self.servers[server].process.is_none() {
            return false;
        }
        self.send_to_core(server, CoreMessage::SetDrained(true));
        if !self.faults.chance(LASTING_PERCENT) {
            let length = self.faults.span(SECOND, 12 * SECOND);
            self.at(length, Event::Fault(Fault::Undrain { server }));
        }
        true
    }

    pub(super) fn inject_move_leader(&mut self) -> bool {
        let Some(leader) = self.leader() else { return false };
        let to = self.faults.chance(70).then(|| self.some_server());
        self.send_to_core(leader, CoreMessage::MoveLeader(to.map(|to| self.servers[to].id.into())));
        self.trigger(leader, Trigger::HandOver);
        true
    }

    /// Executes `ostler drain` or `ostler undrain` on the core's thread, and saves the result.
    pub(crate) fn set_drained(&mut self, server: usize, is_drained: bool) {
        let machine = &mut self.servers[server];
        let (home, now) = (machine.home(), machine.clock.now(self.now));
        let process = machine.process.as_mut().expect("the process is running");
        let is_accepted = process.core.set_drained(is_drained, now);
        let word = if is_drained { "drain" } else { "undrain" };
        self.note(format_args!(
            "s{} {} to {word}",
            server + 1,
            if is_accepted { "agrees" } else { "refuses" }
        ));
        if !is_accepted {
            return self.rare("drains refused");
        }
        self.servers[server].is_drained = is_drained;
        self.promises.diagnosis.set_drained(server, is_drained, self.now);
        // A drained leader hands over.
        self.trouble(self.now + 2 * SECOND);
        // A real server only warns, and a restart may then undo the command.
        if home.set_drained(is_drained).is_err() && self.servers[server].disk.crashed() {
            self.disk_failed(server, "saving a drain");
        }
    }

    /// Executes `ostler leader move` on the core's thread.
    pub(crate) fn move_leader(&mut self, server: usize, to: Option<ServerId>) {
        let machine = &mut self.servers[server];
        let process = machine.process.as_mut().expect("the process is running");
        let result = process.core.move_leader(to, machine.clock.now(self.now));
        self.note(format_args!("s{} is told to move the leader to {to:?}: {result:?}", server + 1));
        self.rare(if result.is_ok() { "leader moves accepted" } else { "leader moves refused" });
        self.promises.placement.accepted_move = result.ok().map(|it| it.server);
        self.trouble(self.now + SECOND);
    }
}
