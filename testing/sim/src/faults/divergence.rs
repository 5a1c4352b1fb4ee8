//! State divergence of one server, and its checker: that server must discard its data, and no other server may
//! (invariant 4).
//!
//! The injected change is a boot registration for a nonexistent server. The agreement digest covers it and snapshots
//! carry it, but no client can see it, so the other checkers are unaffected.

use std::collections::BTreeSet;

use ostler_tree::{Command, State};
use ostler_types::{LogIndex, NodeId, Slot};

use crate::promises::{CheckResult, violation};
use crate::server::Server;
use crate::world::World;

/// The slot of the registration. No simulated server has it.
pub(crate) const DIVERGED_SLOT: Slot = Slot(200);
/// Servers compare their digests after entries whose index is a multiple of this.
const CHECKPOINT_ENTRIES: u64 = 64;

/// The divergence of a run; there is at most one.
#[derive(Debug)]
pub(crate) struct Divergence {
    /// The last entry applied before the divergence.
    after: u64,
    /// Nodes that have had the wrong state. Snapshots spread it.
    nodes: BTreeSet<NodeId>,
}

pub(crate) fn has_diverged(state: &State) -> bool {
    state.lane(DIVERGED_SLOT).is_some()
}

fn runs_diverged(server: &Server) -> bool {
    server.process.as_ref().is_some_and(|process| has_diverged(&process.state.read()))
}

impl World {
    pub(super) fn inject_divergence(&mut self) -> bool {
        let server = self.some_server();
        if self.faults.divergence.is_some() || !self.may_lose_disk(server) {
            return false;
        }
        let machine = &self.servers[server];
        let is_between_entries = |process: &&crate::server::Process| {
            process.writing.is_none() && process.fetch.is_none() && !process.core.has_backlog()
        };
        let Some(process) = machine.process.as_ref().filter(is_between_entries) else { return false };
        process
            .state
            .write()
            .apply(&Command::RegisterBoot { server: DIVERGED_SLOT, boot: 1, nonce: 0 }, None);
        self.faults.divergence =
            Some(Divergence { after: process.core.applied().0, nodes: [machine.node].into() });
        self.note(format_args!("the state of s{} diverges", server + 1));
        true
    }

    /// Records that the wrong state has reached this server, if it has.
    pub(crate) fn track_divergence(&mut self, server: usize) {
        if let Some(divergence) = &mut self.faults.divergence
            && runs_diverged(&self.servers[server])
        {
            divergence.nodes.insert(self.servers[server].node);
        }
    }

    /// Returns whether a disk may still hold the wrong state. Its server may discard its data at any time.
    pub(crate) fn may_hold_divergence(&self) -> bool {
        let holds =
            |divergence: &Divergence| self.servers.iter().any(|it| divergence.nodes.contains(&it.node));
        self.faults.divergence.as_ref().is_some_and(holds)
    }

    /// Checks a server's decision to discard its data. A correct server is outvoted only if the wrong state has reached
    /// a majority.
    pub(crate) fn check_discard(&mut self, server: usize, index: LogIndex) -> CheckResult {
        self.track_divergence(server);
        let (node, voters) = (self.servers[server].node, usize::from(self.options.servers));
        match &self.faults.divergence {
            Some(Divergence { nodes, .. }) if nodes.contains(&node) || nodes.len() > voters / 2 => Ok(()),
            _ => violation!(
                Agreement,
                "server {} has the correct state after entry {index}, but discards it",
                server + 1
            ),
        }
    }

    /// Returns a server that runs with the wrong state although a majority computed another digest at the last
    /// checkpoint.
    pub(crate) fn undetected_divergence(&self) -> Option<u8> {
        let divergence = self.faults.divergence.as_ref()?;
        let wrong = self.servers.iter().find(|server| runs_diverged(server))?;
        let checkpoint = wrong.process.as_ref()?.core.applied().0 / CHECKPOINT_ENTRIES * CHECKPOINT_ENTRIES;
        let has_computed = |server: &Server| {
            let restored_at =
                |process: &crate::server::Process| process.started_on.2.max(server.installed.unwrap_or(0));
            server.process.as_ref().is_some_and(|process| restored_at(process) < checkpoint)
        };
        let correct = self.servers.iter().filter(|server| has_computed(server) && !runs_diverged(server));
        let is_due = checkpoint > divergence.after && has_computed(wrong);
        (is_due && correct.count() > usize::from(self.options.servers) / 2).then_some(wrong.id)
    }
}
