//! A copy of an ensemble stores its own addresses before it serves, and leaves its original alone (decision 28).
//!
//! Three disks are copied to other hosts. Each file has the right lines, one of the original's, or all of them, and may be corrected at any
//! time. Any link may be missing, so every partition is covered. Raft is reduced to its result: an entry reaches a majority at once, and the
//! third server gets it later, from the log or in a snapshot.
//!
//! Not modelled: changes of members, and borrowed lines.

use std::fmt;

use crate::search::Model;

const SERVERS: usize = 3;

/// The safeguards of the decision.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// A table starts as the file, and not as the stored lines.
    pub starts_from_file: bool,
    /// Messages are read only if each server has found the other.
    pub links_are_mutual: bool,
    /// A leader stores the addresses in use before it serves.
    pub stores_first: bool,
    /// Only a leader that serves is followed.
    pub follows_serving_leader: bool,
    /// The stored line of a linked member stays only if a link uses it.
    pub links_confirm: bool,
    /// A relocation gives a placeholder to each member that is not linked.
    pub hides_absent: bool,
    /// A later link supplies the address.
    pub completes_lines: bool,
}

impl Rules {
    pub const ALL: Rules = Rules {
        starts_from_file: true,
        links_are_mutual: true,
        stores_first: true,
        follows_serving_leader: true,
        links_confirm: true,
        hides_absent: true,
        completes_lines: true,
    };
}

/// The model.
#[derive(Clone, Copy, Debug)]
pub struct Copied {
    pub rules: Rules,
}

/// Properties that must hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    DialsOwnSite,
    ServesOwnSite,
    NotMixed,
}

impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Property::DialsOwnSite => "a server dials the original, although its file does not name it",
            Property::ServesOwnSite => "the copy serves an address of the original",
            Property::NotMixed => "the original reads the messages of the copy",
        })
    }
}

/// An ensemble. With a server's id, it is an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Site {
    Original,
    Copy,
}

type Lines = [Site; SERVERS];
/// `None` is a placeholder.
type StoredLines = [Option<Site>; SERVERS];

/// A state transition. Numbers are the copy's servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// The operator gives the next server this file.
    SetUp(Lines),
    Correct(usize),
    Restart(usize),
    Dial(usize, usize),
    /// The first server is elected with the vote of the second.
    Elect(usize, usize),
    /// The leader compares the membership with its table and those of the servers that are set here.
    Review([bool; SERVERS]),
    Replicate(usize),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Host {
    file: Lines,
    table: Lines,
    stored: StoredLines,
    /// Whether it has the last committed entry.
    is_current: bool,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub struct State {
    hosts: Vec<Host>,
    /// The leader, and whether it serves.
    leader: Option<(usize, bool)>,
}

impl State {
    fn are_linked(&self, a: usize, b: usize) -> bool {
        a != b && [self.hosts[a].table[b], self.hosts[b].table[a]] == [Site::Copy; 2]
    }

    fn follow(&mut self, server: usize) {
        let Host { table, stored, .. } = &mut self.hosts[server];
        table.iter_mut().zip(stored).for_each(|(line, stored)| *line = stored.unwrap_or(*line));
    }
}

impl Copied {
    fn start(&self, host: &mut Host) {
        host.table = host.file;
        if !self.rules.starts_from_file {
            host.table = std::array::from_fn(|server| host.stored[server].unwrap_or(host.file[server]));
        }
    }

    /// Returns the lines that a leader stores, given the servers that are `present`.
    fn lines_in_use(&self, state: &State, stored: StoredLines, present: [bool; SERVERS]) -> StoredLines {
        let mut lines: StoredLines = std::array::from_fn(|server| {
            let mut others = (0..SERVERS).filter(|&other| other != server && present[other]);
            let is_listed = others.any(|other| Some(state.hosts[other].table[server]) == stored[server]);
            match (present[server], stored[server]) {
                (true, None) if !self.rules.completes_lines => None,
                (true, _) if self.rules.links_confirm || !is_listed => Some(Site::Copy),
                (_, line) => line.filter(|_| is_listed),
            }
        });
        let moved = (0..SERVERS).filter(|&server| lines[server] != stored[server]).count();
        if moved > SERVERS / 2 && self.rules.hides_absent {
            (0..SERVERS).filter(|&server| !present[server]).for_each(|server| lines[server] = None);
        }
        lines
    }

    fn review(&self, state: &mut State, present: [bool; SERVERS]) {
        let Some((leader, _)) = state.leader else { return };
        let stored = state.hosts[leader].stored;
        let lines = if self.rules.stores_first { self.lines_in_use(state, stored, present) } else { stored };
        if lines == stored {
            state.leader = Some((leader, true));
            return;
        }
        for (host, is_present) in state.hosts.iter_mut().zip(present) {
            host.is_current = is_present;
            host.stored = if is_present { lines } else { host.stored };
        }
    }
}

impl Model for Copied {
    type State = State;
    type Action = Action;
    type Property = Property;

    fn initial(&self) -> State {
        State { hosts: Vec::new(), leader: None }
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.hosts.len() < SERVERS {
            let site =
                |wrong: usize, server| if wrong >> server & 1 == 1 { Site::Original } else { Site::Copy };
            let files = (0..1 << SERVERS).filter(|wrong| wrong >> state.hosts.len() & 1 == 0);
            actions
                .extend(files.map(|wrong| Action::SetUp(std::array::from_fn(|server| site(wrong, server)))));
            return;
        }
        for server in 0..SERVERS {
            actions.extend([Action::Correct(server), Action::Restart(server)]);
            for other in (0..SERVERS).filter(|&other| other != server) {
                actions.push(Action::Dial(server, other));
                if state.are_linked(server, other) && state.hosts[server].is_current {
                    actions.push(Action::Elect(server, other));
                }
            }
        }
        let Some((leader, _)) = state.leader else { return };
        let linked = Vec::from_iter((0..SERVERS).filter(|&other| state.are_linked(leader, other)));
        actions.extend(
            linked.iter().map(|&other| Action::Review(std::array::from_fn(|it| it == leader || it == other))),
        );
        actions.extend((linked.len() == SERVERS - 1).then_some(Action::Review([true; SERVERS])));
        actions.extend(linked.into_iter().chain([leader]).map(Action::Replicate));
    }

    fn step(&self, state: &State, action: Action) -> Result<State, Property> {
        let mut next = state.clone();
        match action {
            Action::SetUp(file) => {
                let mut host =
                    Host { file, table: file, stored: [Some(Site::Original); SERVERS], is_current: true };
                self.start(&mut host);
                next.hosts.push(host);
            }
            Action::Correct(server) => {
                (next.hosts[server].file, next.hosts[server].table) =
                    ([Site::Copy; SERVERS], [Site::Copy; SERVERS]);
            }
            Action::Restart(server) => {
                self.start(&mut next.hosts[server]);
                next.leader.take_if(|(leader, _)| *leader == server);
            }
            Action::Dial(from, to) => match (state.hosts[from].table[to], state.hosts[from].file[to]) {
                (Site::Original, Site::Copy) => return Err(Property::DialsOwnSite),
                (Site::Original, _) if !self.rules.links_are_mutual => return Err(Property::NotMixed),
                _ => {}
            },
            Action::Elect(leader, _) => next.leader = Some((leader, false)),
            Action::Review(present) => self.review(&mut next, present),
            Action::Replicate(server) => {
                let (leader, serves) = state.leader.expect("only a leader replicates");
                (next.hosts[server].stored, next.hosts[server].is_current) =
                    (state.hosts[leader].stored, true);
                if serves || !self.rules.follows_serving_leader {
                    next.follow(server);
                }
            }
        }
        match next.leader {
            Some((leader, true)) if next.hosts[leader].stored.contains(&Some(Site::Original)) => {
                Err(Property::ServesOwnSite)
            }
            _ => Ok(next),
        }
    }

    fn is_fault(&self, action: Action) -> bool {
        matches!(action, Action::Restart(_))
    }

    /// With the right lines, the copy must serve with all its addresses.
    fn is_settled(&self, state: &State) -> bool {
        matches!(state.leader, Some((_, true)))
            && state.hosts.iter().all(|host| host.stored == [Some(Site::Copy); SERVERS])
    }

    fn describe(&self, state: &State, action: Action) -> String {
        match action {
            Action::SetUp(file) => format!("server {} starts with the lines {file:?}", state.hosts.len()),
            Action::Correct(server) => format!("server {server} gets the right lines"),
            Action::Restart(server) => format!("server {server} restarts"),
            Action::Dial(from, to) => format!("server {from} dials server {to}"),
            Action::Elect(leader, voter) => format!("server {leader} is elected by server {voter}"),
            Action::Review(present) => format!("the leader reads the tables of {present:?}"),
            Action::Replicate(server) => format!("server {server} applies the leader's log"),
        }
    }
}
