//! A `reconfig` moves one of three members to a new host, and a copy of its disk stays on the old one (decision 28).
//!
//! The files are writable or read-only. Any server may crash at any time, before it has rewritten its files, and the old disk may start. If that
//! disk links with a member after the move, the two are a second majority. Raft is reduced as in [`copy`](super::copy).

use std::fmt;

use crate::search::Model;

const SERVERS: usize = 3;
/// The member that moves. Its process on the new host stands for it.
const MOVED: usize = 2;

/// The safeguards of the decision.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// The change ends only when the other members have rewritten their files, or have found them read-only.
    pub waits_for_files: bool,
    /// The files of the moved member do not count for that.
    pub skips_moved_member: bool,
    /// A server that has applied the end of the move refuses the old disk.
    pub refuses_after_move: bool,
    /// So does one that starts with the change pending.
    pub refuses_during_move: bool,
}

impl Rules {
    pub const ALL: Rules = Rules {
        waits_for_files: true,
        skips_moved_member: true,
        refuses_after_move: true,
        refuses_during_move: true,
    };
}

/// The model.
#[derive(Clone, Copy, Debug)]
pub struct Moved {
    pub rules: Rules,
    pub are_files_writable: bool,
}

/// Properties that must hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    OneMajority,
    NotUndone,
}

impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Property::OneMajority => "the old disk links with a member after the move",
            Property::NotUndone => "a leader finds the new address in no table after the move",
        })
    }
}

/// The entries of the change, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Phase {
    Before,
    Pending,
    Done,
}

/// A state transition. Numbers are servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// The first server leads, and commits the next entry with the second.
    Commit(usize, usize),
    /// The first server leads with the vote of the second, and reads both tables.
    Review(usize, usize),
    /// The second server applies the log of the first, which serves, and follows it.
    Follow(usize, usize),
    Rewrite(usize),
    Restart(usize),
    /// The old disk starts, and dials this server.
    StartOldDisk(usize),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Host {
    applied: Phase,
    /// Whether the file and the table have the new address.
    file: bool,
    table: bool,
    /// Whether it has followed the change since its start, and whether it has tried to write its files since.
    has_followed: bool,
    has_rewritten: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct State {
    hosts: [Host; SERVERS],
    committed: Phase,
}

impl State {
    fn are_linked(&self, a: usize, b: usize) -> bool {
        a != b && (a != MOVED && b != MOVED || self.hosts[a.min(b)].table)
    }
}

impl Moved {
    fn may_finish(&self, state: &State) -> bool {
        let counted = if self.rules.skips_moved_member { &state.hosts[..MOVED] } else { &state.hosts };
        !self.rules.waits_for_files || counted.iter().filter(|host| host.has_rewritten).count() > SERVERS / 2
    }

    fn refuses_old_disk(&self, host: &Host) -> bool {
        match host.applied {
            Phase::Before => false,
            Phase::Pending => self.rules.refuses_during_move,
            Phase::Done => self.rules.refuses_after_move,
        }
    }
}

impl Model for Moved {
    type State = State;
    type Action = Action;
    type Property = Property;

    fn initial(&self) -> State {
        let host = Host {
            applied: Phase::Before,
            file: false,
            table: false,
            has_followed: false,
            has_rewritten: false,
        };
        State { hosts: [host; SERVERS], committed: Phase::Before }
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (server, host) in state.hosts.iter().enumerate() {
            actions.push(Action::Restart(server));
            actions.extend(host.has_followed.then_some(Action::Rewrite(server)));
            actions.extend((server != MOVED).then_some(Action::StartOldDisk(server)));
            for other in
                (0..SERVERS).filter(|&it| host.applied == state.committed && state.are_linked(server, it))
            {
                actions.extend([
                    Action::Review(server, other),
                    Action::Follow(server, other),
                    Action::Follow(server, server),
                ]);
                let may_commit = state.committed == Phase::Before
                    || state.committed == Phase::Pending && self.may_finish(state);
                actions.extend(may_commit.then_some(Action::Commit(server, other)));
            }
        }
    }

    fn step(&self, state: &State, action: Action) -> Result<State, Property> {
        let (mut next, is_done) = (*state, state.committed == Phase::Done);
        match action {
            Action::Commit(leader, other) => {
                next.committed = if state.committed == Phase::Before { Phase::Pending } else { Phase::Done };
                (next.hosts[leader].applied, next.hosts[other].applied) = (next.committed, next.committed);
            }
            Action::Review(leader, other) => {
                let is_listed = [leader, other].iter().any(|&it| it != MOVED && state.hosts[it].table);
                if is_done && self.are_files_writable && !is_listed {
                    return Err(Property::NotUndone);
                }
            }
            Action::Follow(_, server) => {
                let (host, has_begun) = (&mut next.hosts[server], state.committed > Phase::Before);
                (host.applied, host.table, host.has_followed) = (state.committed, has_begun, has_begun);
            }
            Action::Rewrite(server) => {
                (next.hosts[server].file, next.hosts[server].has_rewritten) = (self.are_files_writable, true);
            }
            Action::Restart(server) => {
                let host = &mut next.hosts[server];
                (host.table, host.has_followed, host.has_rewritten) = (host.file, false, false);
            }
            Action::StartOldDisk(server) => {
                let host = &state.hosts[server];
                if is_done && !host.table && !self.refuses_old_disk(host) {
                    return Err(Property::OneMajority);
                }
            }
        }
        Ok(next)
    }

    fn is_fault(&self, action: Action) -> bool {
        matches!(action, Action::Restart(_) | Action::StartOldDisk(_))
    }

    fn is_settled(&self, state: &State) -> bool {
        state.hosts.iter().all(|host| host.applied == Phase::Done && host.table)
    }

    fn describe(&self, state: &State, action: Action) -> String {
        match action {
            Action::Commit(leader, other) => {
                format!("servers {leader} and {other} commit the entry after {:?}", state.committed)
            }
            Action::Review(leader, other) => format!("server {leader} is elected by server {other}"),
            Action::Follow(leader, server) => format!("server {server} follows server {leader}"),
            Action::Rewrite(server) => format!("server {server} rewrites its files"),
            Action::Restart(server) => format!("server {server} restarts"),
            Action::StartOldDisk(server) => format!("the old disk dials server {server}"),
        }
    }
}
