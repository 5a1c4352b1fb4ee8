//! Interleaves requests with the steps of a long command. In a real server the frontends' threads take the state's lock
//! between steps.

use std::cell::RefCell;
use std::ops::{Deref, DerefMut};

use ostler_engine::{Core, CoreError};
use ostler_node::CoreSchedule;
use ostler_types::time::MonoTime;

use crate::world::World;

/// Percentage of the pauses of a long command in which the frontends run.
const READ_PERCENT: u64 = 40;

/// A server's core. It is moved out during its iteration, so that the frontends can run meanwhile.
pub(crate) struct CoreSlot(Option<Box<Core>>);

impl From<Core> for CoreSlot {
    fn from(core: Core) -> CoreSlot {
        CoreSlot(Some(Box::new(core)))
    }
}

impl Deref for CoreSlot {
    type Target = Core;

    fn deref(&self) -> &Core {
        self.0.as_ref().expect("nothing uses the core between the steps of a command")
    }
}

impl DerefMut for CoreSlot {
    fn deref_mut(&mut self) -> &mut Core {
        self.0.as_mut().expect("nothing uses the core between the steps of a command")
    }
}

impl World {
    /// Advances a server's core.
    pub(crate) fn advance_core(
        &mut self,
        server: usize,
        is_inline: bool,
        now: MonoTime,
        wall_ms: i64,
    ) -> Result<(), CoreError> {
        let mut core = self.core_slot(server).take().expect("turns do not nest");
        let world = RefCell::new(&mut *self);
        let between_steps = || world.borrow_mut().run_frontends(server, now);
        let result = CoreSchedule::advance_with(&mut core, is_inline, now, wall_ms, Some(&between_steps));
        *self.core_slot(server) = Some(core);
        result
    }

    /// Whether a core is in the middle of a long command, so that its status cannot be read.
    pub(crate) fn is_between_steps(&self) -> bool {
        self.servers
            .iter()
            .filter_map(|server| server.process.as_ref())
            .any(|process| process.core.0.is_none())
    }

    fn core_slot(&mut self, server: usize) -> &mut Option<Box<Core>> {
        &mut self.servers[server].process.as_mut().expect("the process is running").core.0
    }

    /// Lets the frontends read their sockets and inboxes. Their next regular iteration writes the replies.
    ///
    /// Virtual time does not advance during an iteration of the core, so one client is made to read now, and requests
    /// are delivered early.
    fn run_frontends(&mut self, server: usize, now: MonoTime) {
        if !self.random.chance(READ_PERCENT) {
            return;
        }
        self.rare("turns of frontends within long commands");
        let workers = &self.servers[server].process.as_ref().expect("the process is running").workers;
        let sockets: Vec<usize> =
            workers.iter().flat_map(|worker| worker.sockets.values().copied()).collect();
        if !sockets.is_empty() {
            let socket = self.random.pick(&sockets);
            self.read_now(socket);
        }
        for socket in sockets {
            self.deliver_early(socket);
        }
        for frontend in 0..self.options.frontends {
            let worker =
                &mut self.servers[server].process.as_mut().expect("the process is running").workers[frontend];
            worker.unannounced.record(&worker.frontend.unannounced_changes());
            for socket in std::mem::take(&mut worker.ready) {
                self.read_socket(socket);
            }
            let worker =
                &mut self.servers[server].process.as_mut().expect("the process is running").workers[frontend];
            worker.frontend.process_inbox(now);
            self.wake_frontend(server, frontend);
        }
    }
}
