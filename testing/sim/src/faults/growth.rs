//! An operator turns a standalone server into an ensemble, host by host and in any order.
//!
//! The other hosts may have run standalone before, as after the installation of a package. Clients may have written to the last one.
//! The checkers follow one cluster, so that host gets its lines only when it can no longer win a majority.

use ostler_tree::ServerLines;

use super::SECOND;
use super::edits::FOLLOW_US;
use crate::promises::CheckResult;
use crate::server::Server;
use crate::world::World;
use crate::{Options, Trace};

/// The server that runs standalone at first.
const FIRST: usize = 0;

impl World {
    /// Starts the first server without lines, and prepares the disks of the others.
    pub(crate) fn begin_standalone(&mut self) {
        self.promises.model.is_from_empty = true;
        let cluster = self.random.number() | 1;
        self.writing = Some(cluster);
        for server in 0..self.servers.len() {
            let machine = &mut self.servers[server];
            machine.lines.clear();
            (machine.is_installed, machine.is_uninitialized) = (server == FIRST, server != FIRST);
            if server == FIRST {
                machine.create_standalone(cluster).expect("a new disk can be used");
            } else if self.random.chance(60) {
                let has_clients = server + 1 == self.servers.len() && self.random.chance(60);
                self.run_alone_before(server, has_clients);
            }
        }
        self.plant();
        self.start(FIRST);
    }

    /// Gives a server the disk that a short run of a standalone server leaves.
    fn run_alone_before(&mut self, server: usize, has_clients: bool) {
        let (seed, clients, idlers) =
            (self.random.number(), 2 * usize::from(has_clients), self.random.pick(&[0, 2]));
        let options =
            Options { seed, servers: 1, clients, idlers, greedy: 0, programs: 0, ..self.options.clone() };
        let mut earlier = World::new(options, Trace::new(false, false));
        // A restless idler writes after it has closed its session.
        earlier.is_calm = !has_clients;
        // Its first start may crash.
        earlier.eventually(FOLLOW_US, |world| world.leader().is_some());
        earlier.run_until(earlier.now + 4 * SECOND);
        earlier.die(FIRST, self.random.chance(50));
        if let Some(violation) = earlier.failure.take() {
            self.fail(violation);
        }
        self.note(format_args!("s{} has run standalone, with {clients} clients that write", server + 1));
        self.servers[server].take_disk(earlier.servers.swap_remove(FIRST));
        self.servers[server].may_have_own_data = has_clients;
    }

    /// Gives one more server its lines, takes them from the first one again, or applies the remedy to a server with its own data.
    pub(super) fn inject_growth(&mut self) -> bool {
        let server = self.some_server();
        if self.is_foreign(server) {
            self.wipe(server);
        } else if self.may_get_lines(server) {
            self.edit_file(server, self.faults.edits[0].clone());
        } else if server == FIRST
            && !self.servers[FIRST].is_standalone()
            && !self.servers[1..].iter().any(|it| it.is_installed)
        {
            self.edit_file(FIRST, ServerLines::new());
        } else {
            return false;
        }
        true
    }

    fn may_get_lines(&self, server: usize) -> bool {
        let (machine, model) = (&self.servers[server], &self.promises.model);
        // Otherwise the first server would discard its data, and the checkers would lose their cluster.
        let is_written = machine.process.as_ref().is_some_and(|process| !process.state.read().is_unwritten());
        machine.is_standalone()
            && (server != FIRST || is_written)
            && (!machine.may_have_own_data || model.members.voters.len() > self.servers.len() / 2)
    }

    /// Gives all servers their lines, and empties the disk of a server that has its own data.
    pub(super) fn finish_growth(&mut self) -> ServerLines {
        let lines = self.faults.edits[0].clone();
        for server in 0..self.servers.len() {
            if self.servers[server].is_standalone()
                && self.eventually(FOLLOW_US, |world| world.may_get_lines(server))
            {
                self.edit_file(server, lines.clone());
            }
        }
        let last = self.servers.len() - 1;
        if self.servers[last].may_have_own_data {
            self.run_until(self.now + 5 * SECOND);
            if self.is_foreign(last) {
                self.wipe(last);
            }
        }
        lines
    }

    /// Whether a server runs with the data that it had as another standalone server. The checkers ignore its log.
    pub(crate) fn is_foreign(&self, server: usize) -> bool {
        let machine = &self.servers[server];
        machine.may_have_own_data
            && machine.process.is_some()
            && machine.cluster != self.servers[FIRST].cluster
    }

    /// Checks that a server of a growing ensemble serves only with a majority of its file.
    pub(crate) fn check_growth(&mut self, server: usize) -> CheckResult {
        let machine = &self.servers[server];
        if machine.is_standalone()
            || !machine.process.as_ref().is_some_and(|process| process.core.is_serving())
        {
            return Ok(());
        }
        let has_joined = |other: &&Server| !other.is_uninitialized && other.cluster == machine.cluster;
        self.promises.lines.serves(
            machine.id,
            self.servers.iter().filter(has_joined).count(),
            machine.lines.len(),
        )
    }
}
