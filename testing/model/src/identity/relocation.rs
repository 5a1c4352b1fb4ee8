//! A copy of an ensemble stores its own addresses before it serves (decision 28).
//!
//! Any subset of three disks is copied to three other hosts, and the rest of those start empty. One file on either side may have a wrong
//! line. Any dial may never happen, so every partition is covered. Raft is reduced to its result: an entry reaches a majority at once, and
//! each server applies it later, and again after a restart.
//!
//! Not modelled: changes of members, and trust that comes from links instead of the file.

use std::fmt;

use crate::search::Model;

const SERVERS: usize = 3;
/// The server whose file may be wrong, and the line in question. The other choices are symmetric.
const MISTAKEN: usize = 0;
const MISTYPED: usize = 1;

/// The safeguards of the decision.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// Stored addresses are dialed only while they are trusted.
    pub dials_need_trust: bool,
    /// They are written to the file only while they are trusted.
    pub rewrites_need_trust: bool,
    /// The record that a server has served counts only with the same file.
    pub record_has_lines: bool,
    /// That record does not count for a membership from before the relocation.
    pub record_has_relocation: bool,
    /// A caller is dialed back only if its trusted membership has the dialed address.
    pub callers_need_membership: bool,
    /// Messages are read only if each server has reached the other.
    pub links_are_mutual: bool,
    /// A leader without trust commits a relocation before it serves.
    pub relocates: bool,
    /// A relocation has only the addresses of links.
    pub stores_only_links: bool,
    /// A later link supplies a missing address.
    pub completes_lines: bool,
}

impl Rules {
    pub const ALL: Rules = Rules {
        dials_need_trust: true,
        rewrites_need_trust: true,
        record_has_lines: true,
        record_has_relocation: true,
        callers_need_membership: true,
        links_are_mutual: true,
        relocates: true,
        stores_only_links: true,
        completes_lines: true,
    };
}

/// The model.
#[derive(Clone, Copy, Debug)]
pub struct Relocations {
    pub rules: Rules,
}

/// Properties that must hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    DialsOwnSite,
    WritesOwnSite,
    ServesOwnSite,
    NotMixed,
}

impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Property::DialsOwnSite => "a server dials the other site, although its file does not name it",
            Property::WritesOwnSite => "a server writes an address of the other site to its file",
            Property::ServesOwnSite => "the copy serves an address of the original",
            Property::NotMixed => "a server reads the messages of the other site",
        })
    }
}

/// An ensemble. With a server's id, it is an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Site {
    Original,
    Copy,
}

/// The address of each server, unless it is unknown.
type Lines = [Option<Site>; SERVERS];
/// A site and a server's id.
type Address = (Site, usize);

/// A state transition. Numbers are the ids of the copy's servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Copy {
        disks: [bool; SERVERS],
        mistaken: Option<Site>,
    },
    /// The operator corrects the wrong line, and restarts that server.
    Correct(Site),
    Restart(Address),
    Dial(Address, Address),
    Rewrite(Address),
    /// The first server leads with the vote of the second, and takes its next step.
    Lead(usize, usize),
    /// The first server sends its log to the second.
    Replicate(usize, usize),
    Apply(usize),
    Serve(usize),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Host {
    file: Lines,
    /// The last entry in its log, and the last applied one. `None` on an empty disk.
    logged: Option<usize>,
    applied: usize,
    /// The file with which it has served, and whether that was after the relocation.
    record: Option<(Lines, bool)>,
    /// The process that has answered for each server, and the address that a caller has announced.
    reached: Lines,
    announced: Lines,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub struct State {
    /// By site and id.
    hosts: [[Host; SERVERS]; 2],
    /// The memberships that the copy has committed. The first is the original's.
    entries: Vec<Lines>,
    /// The number of copied disks, once there is a copy.
    copied: Option<usize>,
    /// Whether a leader of the copy has begun to serve.
    is_open: bool,
}

fn lines_at(site: Site) -> Lines {
    [Some(site); SERVERS]
}

impl State {
    fn host(&self, (site, id): Address) -> &Host {
        &self.hosts[site as usize][id]
    }

    fn host_mut(&mut self, (site, id): Address) -> &mut Host {
        &mut self.hosts[site as usize][id]
    }

    fn copy(&self, id: usize) -> &Host {
        self.host((Site::Copy, id))
    }

    fn stored(&self, host: &Host) -> Lines {
        host.logged.map_or([None; SERVERS], |_| self.entries[host.applied])
    }

    fn are_linked(&self, a: usize, b: usize) -> bool {
        self.copy(a).reached[b] == Some(Site::Copy) && self.copy(b).reached[a] == Some(Site::Copy)
    }

    fn is_current(&self, id: usize) -> bool {
        self.copy(id).logged.is_some() && self.copy(id).applied + 1 == self.entries.len()
    }

    fn restart(&mut self, (site, id): Address) {
        let host = self.host_mut((site, id));
        (host.applied, host.reached, host.announced) = (0, [None; SERVERS], [None; SERVERS]);
        for other in self.hosts.iter_mut().flatten() {
            other.reached[id].take_if(|reached| *reached == site);
        }
    }

    fn commit(&mut self, lines: Lines, quorum: [usize; 2]) {
        for id in quorum {
            self.host_mut((Site::Copy, id)).logged = Some(self.entries.len());
        }
        self.entries.push(lines);
    }
}

impl Relocations {
    fn is_trusted(&self, state: &State, host: &Host) -> bool {
        let has_served = host.record.is_some_and(|(lines, is_relocated)| {
            (lines == host.file || !self.rules.record_has_lines)
                && (host.applied > 0 || !is_relocated || !self.rules.record_has_relocation)
        });
        let agrees = state.stored(host).iter().zip(host.file).all(|(&it, line)| it.is_none() || it == line);
        host.logged.is_some() && (has_served || agrees)
    }

    fn dial(&self, state: &mut State, from: Address, to: Address) -> Result<(), Property> {
        let caller = *state.host(from);
        if to.0 != from.0 && caller.file[to.1] != Some(to.0) {
            return Err(Property::DialsOwnSite);
        }
        state.host_mut(from).reached[to.1] = Some(to.0);
        let is_listed = self.is_trusted(state, &caller) && state.stored(&caller)[to.1] == Some(to.0);
        let called = state.host_mut(to);
        if (is_listed || !self.rules.callers_need_membership) && called.file[from.1] != Some(from.0) {
            called.announced[from.1] = Some(from.0);
        }
        if to.0 != from.0 {
            let is_read = called.reached[from.1] == Some(from.0) || !self.rules.links_are_mutual;
            return if is_read { Err(Property::NotMixed) } else { Ok(()) };
        }
        // Within a site, half of a link enables nothing, so the dial back is the same step.
        if self.dials(state, to, from) {
            state.host_mut(to).reached[from.1] = Some(from.0);
        }
        Ok(())
    }

    fn dials(&self, state: &State, from: Address, (site, id): Address) -> bool {
        let host = state.host(from);
        let uses_stored = || self.is_trusted(state, host) || !self.rules.dials_need_trust;
        [host.file[id], host.announced[id]].contains(&Some(site))
            || state.stored(host)[id] == Some(site) && uses_stored()
    }

    fn lead(&self, state: &mut State, leader: usize, voter: usize) {
        let (host, stored) = (*state.copy(leader), state.entries[state.entries.len() - 1]);
        let in_use = |id: usize| (id == leader || state.are_linked(leader, id)).then_some(Site::Copy);
        let is_relocated = state.entries.len() > 1;
        let lines = if is_relocated && self.rules.completes_lines {
            std::array::from_fn(|id| stored[id].or(in_use(id)))
        } else if is_relocated || !self.rules.relocates || self.is_trusted(state, &host) {
            stored
        } else if self.rules.stores_only_links {
            std::array::from_fn(in_use)
        } else {
            host.file
        };
        if lines == stored {
            state.is_open = true;
        } else {
            state.commit(lines, [leader, voter]);
        }
    }

    fn serve(&self, state: &mut State, id: usize) -> Result<(), Property> {
        let host = *state.copy(id);
        if state.stored(&host).contains(&Some(Site::Original)) {
            return Err(Property::ServesOwnSite);
        }
        state.host_mut((Site::Copy, id)).record = Some((host.file, true));
        Ok(())
    }

    fn transport_actions(&self, state: &State, from: Address, actions: &mut Vec<Action>) {
        for id in (0..SERVERS).filter(|&id| id != from.1) {
            // The links within the original do not matter.
            let sites = [Site::Original, Site::Copy]
                .into_iter()
                .filter(|&it| it == Site::Copy || from.0 == Site::Copy);
            let targets = sites.map(|site| (site, id)).filter(|&to| self.dials(state, from, to));
            actions.extend(targets.map(|to| Action::Dial(from, to)));
        }
        let is_trusted = self.is_trusted(state, state.host(from));
        actions.push(Action::Restart(from));
        actions.extend((is_trusted || !self.rules.rewrites_need_trust).then_some(Action::Rewrite(from)));
    }
}

impl Model for Relocations {
    type State = State;
    type Action = Action;
    type Property = Property;

    fn initial(&self) -> State {
        let (file, none) = (lines_at(Site::Original), [None; SERVERS]);
        let host = Host {
            file,
            logged: Some(0),
            applied: 0,
            record: Some((file, false)),
            reached: none,
            announced: none,
        };
        State { hosts: [[host; SERVERS]; 2], entries: vec![file], copied: None, is_open: false }
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.copied.is_none() {
            for subset in 1..1 << SERVERS {
                let disks = std::array::from_fn(|id| subset >> id & 1 == 1);
                let mistakes = [None, Some(Site::Original), Some(Site::Copy)];
                actions.extend(mistakes.map(|mistaken| Action::Copy { disks, mistaken }));
            }
            return;
        }
        for site in [Site::Original, Site::Copy] {
            let is_mistaken = state.host((site, MISTAKEN)).file != lines_at(site);
            actions.extend(is_mistaken.then_some(Action::Correct(site)));
            (0..SERVERS).for_each(|id| self.transport_actions(state, (site, id), actions));
        }
        for id in 0..SERVERS {
            let host = state.copy(id);
            actions.extend((Some(host.applied) < host.logged).then_some(Action::Apply(id)));
            if !state.is_current(id) {
                continue;
            }
            actions.extend(state.is_open.then_some(Action::Serve(id)));
            for other in (0..SERVERS).filter(|&other| other != id && state.are_linked(id, other)) {
                actions.extend(state.copy(other).logged.map(|_| Action::Lead(id, other)));
                // Only a leader that serves replaces a disk.
                actions.extend(state.is_open.then_some(Action::Replicate(id, other)));
            }
        }
    }

    fn step(&self, state: &State, action: Action) -> Result<State, Property> {
        let mut next = state.clone();
        match action {
            Action::Copy { disks, mistaken } => {
                next.copied = Some(disks.into_iter().filter(|&it| it).count());
                for (host, has_disk) in next.hosts[Site::Copy as usize].iter_mut().zip(disks) {
                    host.file = lines_at(Site::Copy);
                    (host.logged, host.record) =
                        (host.logged.filter(|_| has_disk), host.record.filter(|_| has_disk));
                }
                if let Some(site) = mistaken {
                    let other = if site == Site::Copy { Site::Original } else { Site::Copy };
                    next.host_mut((site, MISTAKEN)).file[MISTYPED] = Some(other);
                }
            }
            Action::Correct(site) => {
                next.host_mut((site, MISTAKEN)).file = lines_at(site);
                next.restart((site, MISTAKEN));
            }
            Action::Restart(host) => next.restart(host),
            Action::Dial(from, to) => self.dial(&mut next, from, to)?,
            Action::Rewrite(host) => {
                let lines = state.stored(state.host(host)).into_iter().zip(&mut next.host_mut(host).file);
                for (stored, line) in lines.filter(|(stored, line)| stored.is_some() && *stored != **line) {
                    *line = Some(stored.filter(|&site| site == host.0).ok_or(Property::WritesOwnSite)?);
                }
            }
            Action::Lead(leader, voter) => self.lead(&mut next, leader, voter),
            Action::Replicate(from, to) => next.host_mut((Site::Copy, to)).logged = state.copy(from).logged,
            Action::Apply(id) => next.host_mut((Site::Copy, id)).applied += 1,
            Action::Serve(id) => self.serve(&mut next, id)?,
        }
        Ok(next)
    }

    fn is_fault(&self, action: Action) -> bool {
        matches!(action, Action::Copy { .. } | Action::Restart(_))
    }

    /// A copy of a majority must come to serve on all its hosts, with all their addresses.
    fn is_settled(&self, state: &State) -> bool {
        let is_complete = |id| state.is_current(id) && state.stored(state.copy(id)) == lines_at(Site::Copy);
        state.copied.is_none_or(|disks| disks <= SERVERS / 2)
            || state.is_open && (0..SERVERS).all(is_complete)
    }

    fn describe(&self, _: &State, action: Action) -> String {
        let name = |(site, id): Address| match site {
            Site::Original => format!("the original's server {id}"),
            Site::Copy => format!("server {id}"),
        };
        match action {
            Action::Copy { disks, mistaken: None } => format!("the disks {disks:?} are copied"),
            Action::Copy { disks, mistaken: Some(site) } => {
                format!(
                    "the disks {disks:?} are copied, and {} gets a wrong line for {MISTYPED}",
                    name((site, MISTAKEN))
                )
            }
            Action::Correct(site) => format!("{} restarts with correct lines", name((site, MISTAKEN))),
            Action::Restart(host) => format!("{} restarts", name(host)),
            Action::Dial(from, to) => format!("{} reaches {}", name(from), name(to)),
            Action::Rewrite(host) => format!("{} rewrites its file", name(host)),
            Action::Lead(leader, voter) => format!("server {leader} leads with the vote of server {voter}"),
            Action::Replicate(from, to) => format!("server {from} sends its log to server {to}"),
            Action::Apply(id) => format!("server {id} applies an entry"),
            Action::Serve(id) => format!("server {id} serves"),
        }
    }
}
