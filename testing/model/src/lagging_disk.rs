//! Servers that apply entries ahead of their own disks (invariants 1 and 1a).
//!
//! Each server has its log twice: in memory, and as of its last fsync. A power cut takes it back to the second, plus
//! any prefix of the write in progress, whose commit index comes last. Messages arrive at once or never, so that the disks are the
//! only source of delay.

use std::fmt;

use crate::search::Model;

const SERVERS: usize = 4;
const ENTRIES: usize = 3;
/// The voters, as bit sets, after none, one and both of the membership changes. Majorities of the first and the last
/// need not overlap.
const VOTERS: [u8; 3] = [0b0111, 0b1111, 0b1110];

/// The rules, each of which can be switched off.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// Only durable entries count for a commit, also on the leader.
    pub commit_counts_disks: bool,
    /// Recovery treats all membership entries but the last as committed, so a restart undoes at most one change in the log.
    pub changes_imply_commit: bool,
    /// Recovery continues from a snapshot that was written ahead of the log.
    pub snapshot_may_lead_log: bool,
    /// A restarted server serves only after it has applied a leader's commit index.
    pub serves_after_contact: bool,
    /// A backup reads the log only as far as it is both applied and durable.
    pub backup_waits_for_disk: bool,
}

impl Rules {
    /// The design: every rule.
    pub const ALL: Rules = Rules {
        commit_counts_disks: true,
        changes_imply_commit: true,
        snapshot_may_lead_log: true,
        serves_after_contact: true,
        backup_waits_for_disk: true,
    };
}

/// The model.
#[derive(Clone, Copy, Debug)]
pub struct LaggingDisk {
    pub rules: Rules,
    /// Whether the first two entries replace server 0 by server 3. Otherwise server 0 writes snapshots.
    pub replaces_a_voter: bool,
    pub power_cuts: u8,
    pub terms: u8,
}

/// Properties that must hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    AppliedSurvives,
    Recovers,
    NeverGoesBack,
    BackupIsCommitted,
}

impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Property::AppliedSurvives => "a later leader lacks an entry that was applied",
            Property::Recovers => "a server cannot start from its own disk",
            Property::NeverGoesBack => "a server serves an older state than before its restart",
            Property::BackupIsCommitted => "a backup has an entry that was never committed",
        })
    }
}

/// One step. Numbers are servers, and `voters` is a bit set.
#[derive(Clone, Copy, Debug)]
pub enum Action {
    Elect {
        candidate: usize,
        voters: u8,
    },
    Propose(usize),
    Replicate {
        leader: usize,
        to: usize,
    },
    Fsync(usize),
    Commit(usize),
    Snapshot,
    PowerCut(usize),
    /// A power cut that keeps the first `entries` of the log in memory, but not its commit index.
    TornWrite {
        server: usize,
        entries: usize,
    },
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Log {
    term: u8,
    /// The term of each entry, and 0 after the last.
    entries: [u8; ENTRIES],
    applied: usize,
}

impl Log {
    fn len(&self) -> usize {
        self.entries.iter().take_while(|&&term| term > 0).count()
    }

    fn last(&self) -> (Option<u8>, usize) {
        (self.entries.into_iter().max(), self.len())
    }

    /// Returns the number of entries that both logs have.
    fn shared(&self, other: &Log) -> usize {
        (0..self.len()).take_while(|&at| self.entries[at] == other.entries[at]).count()
    }
}

#[derive(Clone, Copy, Default, Hash)]
struct Server {
    memory: Log,
    disk: Log,
    leads: bool,
}

/// The complete state of the model.
#[derive(Clone, Copy, Default, Hash)]
pub struct State {
    servers: [Server; SERVERS],
    /// The log of the leader that has committed the most.
    committed: Log,
    /// The number of entries in the snapshot of server 0.
    snapshot: usize,
    power_cuts: u8,
}

fn members(set: u8) -> impl Iterator<Item = usize> {
    (0..SERVERS).filter(move |server| set >> server & 1 == 1)
}

impl LaggingDisk {
    fn voters(&self, log: &Log) -> u8 {
        VOTERS[if self.replaces_a_voter { log.applied.min(2) } else { 0 }]
    }

    fn is_majority(&self, log: &Log, agrees: impl Fn(usize) -> bool) -> bool {
        let voters = self.voters(log);
        2 * members(voters).filter(|&voter| agrees(voter)).count() > members(voters).count()
    }

    fn elections(&self, state: &State, candidate: usize, actions: &mut Vec<Action>) {
        let own = &state.servers[candidate].memory;
        let grants = |voter: usize| {
            let log = &state.servers[voter].memory;
            log.term <= own.term && log.last() <= own.last()
        };
        let sets = (0..1 << SERVERS).filter(|&set| set & !self.voters(own) == 0 && set >> candidate & 1 == 1);
        let won = sets
            .filter(|&set| members(set).all(grants) && self.is_majority(own, |voter| set >> voter & 1 == 1));
        actions.extend(won.map(|voters| Action::Elect { candidate, voters }));
    }

    fn commit(&self, state: &mut State, leader: usize) {
        let own = state.servers[leader].memory;
        let has = |voter: usize, index: usize| {
            let Server { memory, disk, .. } = &state.servers[voter];
            let log = if self.rules.commit_counts_disks { disk } else { memory };
            log.term == own.term && log.shared(&own) >= index
        };
        let is_committed = |&index: &usize| {
            own.entries[index - 1] == own.term && self.is_majority(&own, |voter| has(voter, index))
        };
        if let Some(index) = (own.applied + 1..=own.len()).rfind(is_committed) {
            state.servers[leader].memory.applied = index;
            if index > state.committed.applied {
                state.committed = state.servers[leader].memory;
            }
        }
    }

    fn restart(&self, state: &mut State, server: usize) -> Result<(), Property> {
        let Server { memory, mut disk, .. } = state.servers[server];
        let snapshot = if server == 0 { state.snapshot } else { 0 };
        if disk.shared(&state.committed) < snapshot {
            if !self.rules.snapshot_may_lead_log {
                return Err(Property::Recovers);
            }
            disk.entries = state.committed.entries;
            disk.entries[snapshot..].fill(0);
            disk.term = disk.term.max(disk.entries[snapshot - 1]);
        }
        disk.applied = disk.applied.max(snapshot);
        if self.replaces_a_voter && self.rules.changes_imply_commit {
            disk.applied = disk.applied.max(disk.len().min(2).saturating_sub(1));
        }
        state.servers[server] = Server { memory: disk, disk, leads: false };
        state.power_cuts += 1;
        let first_served =
            if self.rules.serves_after_contact { state.committed.applied } else { disk.applied };
        if first_served < memory.applied { Err(Property::NeverGoesBack) } else { Ok(()) }
    }

    fn check(&self, state: &State) -> Result<(), Property> {
        let committed = &state.committed;
        for Server { memory, disk, leads } in &state.servers {
            let needed =
                if *leads && memory.term >= committed.term { committed.applied } else { memory.applied };
            if memory.shared(committed) < needed {
                return Err(Property::AppliedSurvives);
            }
            let readable = if self.rules.backup_waits_for_disk { disk.shared(memory) } else { disk.len() };
            if disk.shared(committed) < readable.min(memory.applied) {
                return Err(Property::BackupIsCommitted);
            }
        }
        Ok(())
    }
}

impl Model for LaggingDisk {
    type State = State;
    type Action = Action;
    type Property = Property;

    fn initial(&self) -> State {
        let log = Log { term: 1, ..Log::default() };
        let servers = [0, 1, 2, 3].map(|server| Server { memory: log, disk: log, leads: server == 2 });
        State { servers, ..State::default() }
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (server, Server { memory, disk, leads }) in state.servers.iter().enumerate() {
            actions.extend((memory != disk).then_some(Action::Fsync(server)));
            if state.power_cuts < self.power_cuts {
                actions.push(Action::PowerCut(server));
                let unwritten = disk.shared(memory) + 1..=memory.len();
                actions.extend(unwritten.map(|entries| Action::TornWrite { server, entries }));
            }
            if memory.term < self.terms {
                self.elections(state, server, actions);
            }
            if *leads {
                // A membership change is proposed only when the previous one is applied.
                let limit = if self.replaces_a_voter { ENTRIES.min(memory.applied + 1) } else { ENTRIES - 1 };
                actions.extend((memory.len() < limit).then_some(Action::Propose(server)));
                actions.push(Action::Commit(server));
                let follows = |&to: &usize| to != server && state.servers[to].memory.term <= memory.term;
                let followers = members(self.voters(memory)).filter(follows);
                actions.extend(followers.map(|to| Action::Replicate { leader: server, to }));
            }
        }
        actions.extend((!self.replaces_a_voter).then_some(Action::Snapshot));
    }

    fn step(&self, state: &State, action: Action) -> Result<State, Property> {
        let mut next = *state;
        match action {
            Action::Elect { candidate, voters } => {
                let term = state.servers[candidate].memory.term + 1;
                // Votes wait for the disk, and with them all earlier entries.
                for voter in members(voters) {
                    let log = Log { term, ..state.servers[voter].memory };
                    next.servers[voter] = Server { memory: log, disk: log, leads: voter == candidate };
                }
            }
            Action::Propose(leader) => {
                let log = &mut next.servers[leader].memory;
                log.entries[log.len()] = log.term;
            }
            Action::Replicate { leader, to } => {
                let (sent, follower) = (state.servers[leader].memory, &mut next.servers[to]);
                follower.memory = Log { applied: sent.applied.max(follower.memory.applied), ..sent };
                follower.leads = false;
            }
            Action::Fsync(server) => next.servers[server].disk = state.servers[server].memory,
            Action::Commit(leader) => self.commit(&mut next, leader),
            Action::Snapshot => next.snapshot = state.servers[0].memory.applied,
            Action::PowerCut(server) => self.restart(&mut next, server)?,
            Action::TornWrite { server, entries } => {
                let Server { memory, disk, .. } = &mut next.servers[server];
                disk.entries = memory.entries;
                disk.entries[entries..].fill(0);
                disk.term = disk.term.max(disk.entries[entries - 1]);
                self.restart(&mut next, server)?;
            }
        }
        self.check(&next).map(|()| next)
    }

    fn is_fault(&self, action: Action) -> bool {
        matches!(action, Action::PowerCut(_) | Action::TornWrite { .. })
    }

    /// Always true: this model checks safety only.
    fn is_settled(&self, _: &State) -> bool {
        true
    }

    fn describe(&self, _: &State, action: Action) -> String {
        format!("{action:?}")
    }
}
