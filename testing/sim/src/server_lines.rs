//! The `server.N` lines in a server's file, and what the server derives from them, as `ostler-server` does.
//!
//! Only scenarios that edit files give them to the core. In the others they serve for discovery alone.

use std::collections::BTreeMap;

use ostler_engine::Core;
use ostler_node::{LinesSettings, LinesWatch};
use ostler_tree::Member;
use ostler_types::ServerId;
use ostler_types::member::ServerSpec;

use crate::Micros;
use crate::server::Server;
use crate::world::World;

/// Returns a server's line in a configuration file.
pub(crate) fn line(id: u8, votes: bool) -> ServerSpec {
    let role = if votes { "" } else { ":observer" };
    ServerSpec::parse(&format!("127.0.0.{id}:2888:3888{role};2181")).expect("is well-formed")
}

impl Server {
    /// Whether its file has no lines. It then has no peer port.
    pub(crate) fn is_standalone(&self) -> bool {
        self.lines.is_empty()
    }

    /// Whether it discards the data of a standalone server if no client has written to that.
    pub(crate) fn discards_unused_data(&self) -> bool {
        self.follows_lines && self.lines.iter().any(|(&id, line)| id != self.id.into() && line.votes())
    }

    pub(crate) fn own_members(&self) -> BTreeMap<ServerId, Member> {
        let member = |(&id, spec): (&ServerId, &ServerSpec)| {
            (id, Member { node: (id == self.id.into()).then_some(self.node), spec: spec.clone() })
        };
        self.lines.iter().filter(|_| self.follows_lines).map(member).collect()
    }

    pub(crate) fn watch_lines(&self, core: &mut Core, at: Micros) -> Option<LinesWatch> {
        (self.follows_lines && !self.is_standalone()).then(|| {
            let (server, lines) = (self.id.into(), self.lines.clone());
            let is_empty = core.status().membership.voters.is_empty();
            let settings =
                LinesSettings { server, lines, follows_edits: true, is_migration_trial: false, is_empty };
            // No simulated server is marked as the only member, so none relies on them to stay out of service.
            let conflicts = self.home().conflicts().unwrap_or_default();
            // A real server only warns.
            LinesWatch::open(settings, core, conflicts, &self.home(), &mut drop, self.clock.now(at))
        })
    }
}

impl World {
    /// Call on every tick of a server.
    pub(crate) fn check_lines(&mut self, server: usize) {
        let machine = &mut self.servers[server];
        let now = machine.clock.now(self.now);
        let Some(process) = &mut machine.process else { return };
        let Some(watch) = process.lines.as_mut().filter(|watch| watch.is_due(&process.core, now)) else {
            return;
        };
        let records = watch.check(&mut process.core, &process.state, now);
        if records.iter().any(|record| record.write(&machine.home()).is_err()) && machine.disk.crashed() {
            self.disk_failed(server, "recording its lines");
        }
    }
}
