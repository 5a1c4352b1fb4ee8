//! The right to contact others, vote and serve (invariant 4e, decision 28).
//!
//! Three hosts have files that list all three. A fourth, at another address, may get a copy of the third. Any contact may never
//! happen, so every partition is covered. Raft is reduced to one election: a process votes once, and a majority of nodes makes a
//! leader. A disk that an operator replaces takes the leadership that rested on it along.

pub mod copy;
pub mod moved;

use std::fmt;

use crate::search::Model;

const LISTED: usize = 3;
/// The host of the copy, and that of its original.
const COPY: usize = 3;
const ORIGINAL: usize = 2;

/// The rows of the decision's table.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// A server dials only the lines of its file.
    pub file_leads_there: bool,
    /// Row 4: only the process at a server's address counts as that server.
    pub address_identifies: bool,
    /// Row 5: a single or restored server needs a majority of the listed voters.
    pub needs_majority: bool,
    /// Row 6: a later membership of the server's own cluster is a conflict.
    pub newer_is_conflict: bool,
    /// Row 7: a listed voter of another cluster is a conflict.
    pub other_is_conflict: bool,
    /// Neither silence nor a restart ends a conflict.
    pub conflict_is_stored: bool,
}

impl Rules {
    pub const ALL: Rules = Rules {
        file_leads_there: true,
        address_identifies: true,
        needs_majority: true,
        newer_is_conflict: true,
        other_is_conflict: true,
        conflict_is_stored: true,
    };
}

/// The model.
#[derive(Clone, Copy, Debug)]
pub struct Copies {
    pub rules: Rules,
    /// Number of disks that the operator copies or replaces.
    pub operations: u8,
}

/// Properties that must hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    Isolated,
    OneLeader,
    Yields,
}

impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Property::Isolated => "a copy whose file names other hosts reaches the original's ensemble",
            Property::OneLeader => "two servers lead",
            Property::Yields => {
                "a single server may start a cluster although it has found a server with other data"
            }
        })
    }
}

/// The contents of a data directory. Numbers are cluster ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Disk {
    Empty,
    /// A backup, with the id of the cluster that it would start.
    Restored(u8),
    /// One of three voters.
    Member(u8),
    /// The data of a single server: recovered, imported, or rolled back to before its cluster grew.
    Single(u8),
}

/// A state transition. Numbers are hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Replace(usize, Disk),
    Copy {
        has_own_lines: bool,
    },
    /// The host starts a cluster from its data. Nominations may be outdated, so the model needs none.
    Start(usize),
    /// The first host completes a handshake with the second.
    Dial(usize, usize),
    /// The first host votes for the second.
    Vote(usize, usize),
    /// The host restarts, or hears nothing for long.
    Forget(usize),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Host {
    disk: Disk,
    vote: Option<usize>,
    /// Whether it has started a cluster that needs no other vote.
    leads_alone: bool,
    conflicts: [bool; LISTED],
    /// Whether it has found a later membership of its own cluster. No evidence ends that conflict.
    is_outdated: bool,
    /// The hosts that had other data at the last contact. Only the properties read this.
    rivals: [bool; LISTED],
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct State {
    hosts: [Host; LISTED + 1],
    copy_has_own_lines: bool,
    operations: u8,
}

impl Host {
    fn has_conflict(&self) -> bool {
        self.conflicts.contains(&true) || self.is_outdated
    }

    fn with(disk: Disk) -> Host {
        Host {
            disk,
            vote: None,
            leads_alone: false,
            is_outdated: false,
            conflicts: [false; LISTED],
            rivals: [false; LISTED],
        }
    }
}

impl State {
    fn leads(&self, host: usize) -> bool {
        let votes_as = |node| {
            (0..=COPY).any(|voter| voter.min(ORIGINAL) == node && self.hosts[voter].vote == Some(host))
        };
        self.hosts[host].leads_alone || (0..LISTED).filter(|&node| votes_as(node)).count() > LISTED / 2
    }
}

impl Copies {
    fn dial(&self, host: &mut Host, to: usize, found: Disk) {
        match (host.disk, found) {
            (Disk::Empty | Disk::Restored(_), Disk::Member(cluster)) => host.disk = Disk::Member(cluster),
            (Disk::Single(_), Disk::Empty | Disk::Restored(_)) => {
                (host.conflicts[to], host.rivals[to]) = (false, false)
            }
            (Disk::Single(own), Disk::Member(other) | Disk::Single(other)) => {
                host.rivals[to] = true;
                host.is_outdated |= own == other && self.rules.newer_is_conflict;
                host.conflicts[to] = own != other && self.rules.other_is_conflict;
            }
            _ => {}
        }
    }
}

impl Model for Copies {
    type State = State;
    type Action = Action;
    type Property = Property;

    fn initial(&self) -> State {
        let hosts = [Disk::Member(0), Disk::Member(0), Disk::Member(0), Disk::Empty].map(Host::with);
        State { hosts, copy_has_own_lines: false, operations: 0 }
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.operations < self.operations {
            let new = state.operations + 1;
            for disk in [Disk::Empty, Disk::Restored(new), Disk::Single(new)] {
                actions.extend((0..LISTED).map(|host| Action::Replace(host, disk)));
            }
            // The first cluster has grown from the first host.
            actions.push(Action::Replace(0, Disk::Single(0)));
            if matches!(state.hosts[ORIGINAL].disk, Disk::Member(_)) {
                actions.extend([false, true].map(|has_own_lines| Action::Copy { has_own_lines }));
            }
        }
        for (from, host) in state.hosts.iter().enumerate() {
            let is_cut_off =
                host.disk == Disk::Empty || state.copy_has_own_lines && self.rules.file_leads_there;
            if from == COPY && is_cut_off {
                continue;
            }
            actions.extend((0..LISTED).filter(|&to| to != from).map(|to| Action::Dial(from, to)));
            match host.disk {
                Disk::Restored(_) => actions.push(Action::Start(from)),
                Disk::Single(_) if host.has_conflict() => actions.push(Action::Forget(from)),
                Disk::Single(_) => actions.push(Action::Start(from)),
                Disk::Member(_)
                    if host.vote.is_none() && (from != COPY || !self.rules.address_identifies) =>
                {
                    let is_candidate = |&to: &usize| {
                        to == from || state.hosts[to].disk == host.disk && state.hosts[to].vote == Some(to)
                    };
                    actions.extend((0..LISTED).filter(is_candidate).map(|to| Action::Vote(from, to)));
                }
                Disk::Member(_) | Disk::Empty => {}
            }
        }
    }

    fn step(&self, state: &State, action: Action) -> Result<State, Property> {
        let mut next = *state;
        next.operations += u8::from(self.is_fault(action));
        match action {
            Action::Replace(host, disk) => next.hosts[host] = Host::with(disk),
            Action::Copy { has_own_lines } => {
                (next.hosts[COPY], next.copy_has_own_lines) =
                    (Host::with(state.hosts[ORIGINAL].disk), has_own_lines);
            }
            Action::Start(host) => {
                if let Disk::Restored(cluster) | Disk::Single(cluster) = state.hosts[host].disk {
                    next.hosts[host].disk = Disk::Member(cluster);
                    next.hosts[host].leads_alone = !self.rules.needs_majority;
                }
            }
            Action::Dial(COPY, _) if state.copy_has_own_lines => return Err(Property::Isolated),
            Action::Dial(from, to) => self.dial(&mut next.hosts[from], to, state.hosts[to].disk),
            Action::Vote(from, to) => next.hosts[from].vote = Some(to),
            Action::Forget(_) if self.rules.conflict_is_stored => {}
            Action::Forget(host) => {
                (next.hosts[host].conflicts, next.hosts[host].is_outdated) = ([false; LISTED], false)
            }
        }
        if (0..LISTED).filter(|&host| next.leads(host)).count() > 1 {
            return Err(Property::OneLeader);
        }
        if next.hosts.iter().any(|host| host.rivals.contains(&true) && !host.has_conflict()) {
            return Err(Property::Yields);
        }
        Ok(next)
    }

    fn is_fault(&self, action: Action) -> bool {
        matches!(action, Action::Replace(..) | Action::Copy { .. })
    }

    /// Evidence must be able to end every conflict with a host that has no data any more.
    fn is_settled(&self, state: &State) -> bool {
        let is_obsolete =
            |host: &Host| (0..LISTED).any(|to| host.conflicts[to] && state.hosts[to].disk == Disk::Empty);
        !state.hosts.iter().any(is_obsolete)
    }

    fn describe(&self, _: &State, action: Action) -> String {
        match action {
            Action::Replace(host, disk) => format!("the disk of host {host} becomes {disk:?}"),
            Action::Copy { has_own_lines: true } => {
                format!("host {COPY} gets the disk of host {ORIGINAL}, and lines of its own")
            }
            Action::Copy { has_own_lines: false } => {
                format!("host {COPY} becomes a clone of host {ORIGINAL}")
            }
            Action::Start(host) => format!("host {host} starts a cluster from its data"),
            Action::Dial(from, to) => format!("host {from} reaches host {to}"),
            Action::Vote(from, to) => format!("host {from} votes for host {to}"),
            Action::Forget(host) => format!("host {host} restarts without a network"),
        }
    }
}
