//! A power cut in the middle of the write with which a server catches up on a change of two voters.
//!
//! The log records the commit index after the entries, so the server may restart with both membership entries, and without the
//! record that they are committed. It is then cut off together with a majority of the old voters, while the other servers are a
//! majority of the new ones. Independent faults would hardly ever meet in this way.

use std::sync::Arc;

use ostler_replication::EntryKind;
use ostler_storage::{LogReader, SUBDIRECTORY, SimDisk};

use super::{Fault, SECOND};
use crate::Micros;
use crate::server::Server;
use crate::world::{Event, World};

const POLL_US: Micros = 10_000;
/// Time limits for the change, and for the write that follows the restart.
const CHANGE_US: Micros = 8 * SECOND;
const CATCH_UP_US: Micros = 3 * SECOND;
/// Long enough for several elections.
const PARTITION_US: Micros = 6 * SECOND;
/// Number of random outcomes of the power cut that are searched for a harmful one.
const OUTCOMES: usize = 8;

#[derive(Debug)]
pub(super) struct TornChange {
    /// The server that misses the change.
    lagging: usize,
    /// The servers that form a majority of the old voters with it.
    companions: Vec<usize>,
    /// The number of voters after the change, until it is complete.
    awaited_voters: Option<usize>,
    until: Micros,
}

impl World {
    /// Stops a follower, and promotes two observers or demotes two voters.
    pub(super) fn inject_torn_change(&mut self) -> bool {
        let (Some(leader), None) = (self.leader(), &self.faults.torn_change) else { return false };
        let Some(client) = self.some_stock_client().filter(|&client| self.clients[client].may_reconfigure())
        else {
            return false;
        };
        let members = &self.promises.model.members;
        let running = |nodes: &std::collections::BTreeSet<u64>| -> Vec<usize> {
            let is_one = |machine: &Server| machine.process.is_some() && nodes.contains(&machine.node.0);
            (0..self.servers.len())
                .filter(|&server| server != leader && is_one(&self.servers[server]))
                .collect()
        };
        let (mut followers, observers, voters) =
            (running(&members.voters), running(&members.learners), members.voters.len());
        if members.pending.is_some() || followers.len() <= voters / 2 || observers.len() < 2 && voters < 5 {
            return false;
        }
        let mut companions: Vec<usize> = (0..=voters / 2)
            .map(|_| followers.swap_remove(self.faults.random.below(followers.len() as u64) as usize))
            .collect();
        let lagging = companions.swap_remove(0);
        let promotes = observers.len() >= 2;
        let changed = if promotes { &observers[..2] } else { &companions[..2] };
        self.die(lagging, false);
        self.change_roles(client, changed, promotes);
        let (awaited_voters, until) =
            (Some(if promotes { voters + 2 } else { voters - 2 }), self.now + CHANGE_US);
        self.faults.torn_change = Some(TornChange { lagging, companions, awaited_voters, until });
        (self.faults.last_reconfig, self.faults.hit) = (self.now, Some(lagging));
        self.poll_torn_change();
        true
    }

    /// Restarts the lagging server once the change is complete, and gives up if a step takes too long.
    pub(super) fn poll_torn_change(&mut self) {
        let Some(mut change) = self.faults.torn_change.take() else { return };
        if self.is_calm || self.now >= change.until {
            return change
                .companions
                .into_iter()
                .chain([change.lagging])
                .for_each(|server| self.start(server));
        }
        let voters = self.promises.model.members.voters.len();
        if change.awaited_voters.take_if(|awaited| *awaited == voters).is_some() {
            // They vote only for a log that is at least as long as theirs, so they must miss the next writes.
            let lead = self.faults.between(100_000, SECOND);
            change.companions.iter().for_each(|&server| self.die(server, false));
            change.until = self.now + lead + CATCH_UP_US;
            self.at(lead, Event::Fault(Fault::Start { server: change.lagging }));
        }
        self.faults.torn_change = Some(change);
        self.trouble(self.now + POLL_US);
        self.at(POLL_US, Event::Fault(Fault::PollTornChange));
    }

    /// Cuts the power during a server's next write, if that is the awaited one. Returns whether it did.
    pub(crate) fn tears_write(&mut self, server: usize) -> bool {
        let is_awaited = |change: &TornChange| change.lagging == server && change.awaited_voters.is_none();
        if self.is_calm || !self.faults.torn_change.as_ref().is_some_and(is_awaited) {
            return false;
        }
        let Server { disk, process: Some(process), .. } = &mut self.servers[server] else { return false };
        let entries = process.rounds.next_batches().flat_map(|batch| &batch.entries);
        let changes = entries.filter(|entry| entry.kind == EntryKind::Membership as u8);
        let changes: Vec<u64> = changes.map(|entry| entry.index).collect();
        if changes.is_empty() {
            return false;
        }
        disk.fail_at(0, ostler_storage::Fault::Crash);
        // The process is dead in any case, so the result does not matter.
        let _ = process.rounds.write(&mut process.log);
        process.is_writing = false;
        let machine = &self.servers[server];
        let harmful = (0..OUTCOMES).map(|_| self.faults.random.number()).find(|&seed| {
            let copy = machine.disk.fork();
            copy.power_cut(seed);
            has_changes_without_commit(machine, copy, &changes)
        });
        if let Some(seed) = harmful {
            machine.disk.power_cut(seed);
            self.rare("torn writes that kept two membership entries without their commit index");
        }
        self.note(format_args!(
            "s{} is in the middle of writing the membership entries {changes:?}",
            server + 1
        ));
        self.die(server, true);
        self.cut_off_old_majority();
        true
    }

    fn cut_off_old_majority(&mut self) {
        let Some(change) = &mut self.faults.torn_change else { return };
        // The next poll restarts them.
        change.until = self.now;
        let side: Vec<usize> = change.companions.iter().copied().chain([change.lagging]).collect();
        let ids: Vec<usize> = side.iter().map(|server| server + 1).collect();
        self.note(format_args!("servers {ids:?} are cut off for {} ms", PARTITION_US / 1_000));
        let until = self.now + PARTITION_US;
        for other in (0..self.servers.len()).filter(|other| !side.contains(other)) {
            side.iter().for_each(|&server| self.block_both(server, other, until));
        }
        self.trouble(until);
    }
}

/// Whether the log on `disk` has two of the entries `changes`, and records no commit index that covers the first.
fn has_changes_without_commit(machine: &Server, disk: SimDisk, changes: &[u64]) -> bool {
    let [first, second, ..] = *changes else { return false };
    let directory = machine.home().data_log_dir.join(SUBDIRECTORY);
    let mut reader = LogReader::new(Arc::new(disk), &directory, machine.identity(), first);
    reader.read(0, 1).is_ok_and(|committed| committed.is_empty())
        && reader
            .read(second, usize::MAX)
            .is_ok_and(|kept| kept.last().is_some_and(|last| last.index == second))
}
