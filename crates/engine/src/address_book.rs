//! The addresses at which a server looks for the others (decision 28).
//!
//! A copy of a disk has its original's addresses in its membership. So a server dials only its *table*, which starts as the lines of its
//! file. It changes when the file is [edited](AddressBook::edit), when a server without a leader [borrows](AddressBook::borrow) a line, and when
//! the server [follows](AddressBook::follow) a leader, which has [stored](store) the addresses in use before.
//!
//! Invariant: stored data and callers can make a server refuse a peer. They never add a member's address to the table.

mod handshakes;
mod introduction;
mod links;
mod store;
mod stored;
mod table;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ostler_tree::{Membership, ServerLines, has_address, is_placeholder, missing_lines};
use ostler_types::member::ServerSpec;
use ostler_types::quorum::Quorum;
use ostler_types::{LogIndex, NodeId, ServerId, Zxid};
use parking_lot::Mutex;

pub use self::handshakes::Objection;
pub use self::introduction::{Introduction, QuorumAddress};
use self::links::Links;
pub use self::links::{Place, TableReport};
pub(crate) use self::store::Correction;
use self::stored::Stored;
use self::table::Table;
pub use self::table::Target;
use crate::identity::{Conflict, Location, SoleVoter, share_address};

/// The core and the transport share the book. Lock the state first.
pub type SharedAddressBook = Arc<Mutex<AddressBook>>;
pub type Targets = BTreeMap<ServerId, Target>;

/// The facts, other than the lines, that decide which peers count.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    pub has_reconfig: bool,
    /// Whether a server that is no member yet may receive data.
    pub admits_prospects: bool,
    /// `quorum.acceptFromAnyAddress`
    pub from_any_address: Vec<ServerId>,
    /// Set if this server was the only voter when it started.
    pub sole_voter: Option<SoleVoter>,
}

/// The lines that the configuration files must have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rewrite {
    pub lines: ServerLines,
    pub version: Zxid,
    /// The change whose new lines are included. It waits until [`AddressBook::rewritten`] is called.
    pub pending: Option<LogIndex>,
}

/// A reason for a missing quorum that is not the network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// The table names too few of the stored voters. These are the stored lines that it lacks.
    OtherHosts(ServerLines),
    /// These voters answer with disks that have no vote.
    OtherDisks(Vec<ServerId>),
}

#[derive(Debug)]
pub struct AddressBook {
    own: ServerId,
    policy: Policy,
    file: ServerLines,
    table: Table,
    /// The addresses that prospective members have announced.
    prospects: ServerLines,
    links: Links,
    /// The applied membership.
    stored: Stored,
    /// The last membership that the table has followed.
    followed: Stored,
    /// Whether the table and the membership are as the last call of `follow` has left them.
    is_following: bool,
    /// Whether a followed membership has had another server.
    has_had_others: bool,
    /// The voters that the files have lacked since the start. An operator may have deleted their lines, so only a link or a `reconfig`
    /// brings those back.
    missing_voters: BTreeSet<ServerId>,
    rewrite: Option<Rewrite>,
    /// The last pending change whose lines are in the files.
    rewritten: LogIndex,
    /// The last report that was sent to all linked servers.
    reported: TableReport,
    /// The members for which this process has handed leadership over.
    handed_over: BTreeSet<ServerId>,
    /// Whether the targets or this server's introduction may have changed since they were taken.
    is_stale: bool,
    /// The conflicts that the core has not taken yet.
    conflicts: Vec<(ServerId, Conflict)>,
    /// The last boot of this server that its disk has.
    boot: u32,
    /// The id of the deployment until the first relocation.
    first_deployment: u64,
}

impl AddressBook {
    pub fn new(own: ServerId, file: ServerLines, policy: Policy) -> AddressBook {
        AddressBook {
            own,
            policy,
            table: Table::new(file.clone()),
            file,
            prospects: ServerLines::new(),
            links: Links::default(),
            stored: Stored::default(),
            followed: Stored::default(),
            is_following: false,
            has_had_others: false,
            missing_voters: BTreeSet::new(),
            rewrite: None,
            rewritten: LogIndex(0),
            reported: TableReport::default(),
            handed_over: BTreeSet::new(),
            is_stale: true,
            conflicts: Vec::new(),
            boot: 0,
            first_deployment: 1,
        }
    }

    /// Sets the id that a cluster keeps if it stores addresses before it has ever relocated.
    pub fn set_first_deployment(&mut self, id: u64) {
        self.first_deployment = id;
    }

    /// Records the [last boot](crate::last_boot) of this server that its disk has.
    pub fn observe_boot(&mut self, boot: u32) {
        self.is_stale |= boot > self.boot;
        self.boot = self.boot.max(boot);
    }

    pub fn boot(&self) -> u32 {
        self.boot
    }

    /// Records the applied membership. The table stays as it is.
    pub fn observe(&mut self, membership: &Membership) {
        if self.stored.membership != *membership {
            self.stored = Stored::of(membership);
            self.changed();
        }
    }

    fn changed(&mut self) {
        (self.is_following, self.is_stale) = (false, true);
    }

    /// Takes the lines that have changed in the file. This server's own line changes only at a restart.
    ///
    /// A linked process stays linked until the new address answers, because an edit may come long before the move, or be a typing error.
    pub fn edit(&mut self, mut file: ServerLines) {
        file.insert(self.own, self.file[&self.own].clone());
        let before = std::mem::replace(&mut self.file, file);
        for server in BTreeSet::from_iter(before.keys().chain(self.file.keys()).copied()) {
            if before.get(&server) == self.file.get(&server) {
                continue;
            }
            let followed = self.followed.newest(server).filter(|line| has_address(line));
            match self.file.get(&server).or(followed) {
                Some(line) => self.table.edit(server, line.clone(), self.links.process(server)),
                None => self.table.retain(|other| other != server),
            }
            self.changed();
        }
    }

    /// Takes the lines that the table lacks from the linked servers. Call this only while no leader serves: the leader may be among them.
    pub(crate) fn borrow(&mut self) {
        let offered = self.linked().flat_map(|server| self.links.lines_of(server));
        let lacking = offered.filter(|(server, line)| has_address(line) && !self.table.has(**server));
        for (server, line) in Vec::from_iter(lacking.map(|(&server, line)| (server, line.clone()))) {
            self.table.follow(server, line);
            self.changed();
        }
    }

    /// Takes the stored lines into the table. The membership must have everything that a serving leader has committed.
    pub fn follow(&mut self, membership: &Membership) {
        self.observe(membership);
        if !self.is_member() {
            return;
        }
        let has_found_voter = self.update_missing_voters();
        if self.is_following && !has_found_voter {
            return;
        }
        let (stored, has_reconfig) = (&self.stored, self.policy.has_reconfig);
        for (server, line) in stored.newest_lines() {
            let listed = self.table.get(server);
            // An edit of a line stays until the stored line changes.
            let is_news = self.followed.newest(server) != Some(line) || listed.is_none();
            let is_usable = has_address(line) || line.has_wildcard() && !listed.is_some_and(has_address);
            if is_news && is_usable && (has_reconfig || !self.file.contains_key(&server)) {
                self.table.follow(server, line.clone());
            }
            self.table.set_moving(server, stored.leaves(server).filter(|_| has_reconfig));
            self.table.found(server, self.links.dialed(server));
        }
        // A single server needs the other lines of its file, to find out whether those servers belong to another cluster.
        self.has_had_others |= stored.newest_lines().any(|(server, _)| server != self.own);
        let replaces_file = has_reconfig && (self.has_had_others || self.file.len() == 1);
        self.table.retain(|server| stored.has(server) || !replaces_file && self.file.contains_key(&server));
        if has_found_voter
            || (stored.version(), stored.begun()) != (self.followed.version(), self.followed.begun())
        {
            if replaces_file {
                self.rewrite = Some(self.lines_for_files());
            } else {
                self.rewritten = stored.begun().unwrap_or_default();
            }
        }
        (self.followed, self.is_following, self.is_stale) = (self.stored.clone(), true, true);
    }

    /// Returns whether one of them has been linked, so that its line must be written.
    fn update_missing_voters(&mut self) -> bool {
        let has_found = self.missing_voters.iter().any(|&server| self.is_linked_at_line(server));
        let candidates = if self.has_followed() { &self.missing_voters } else { &self.stored.voters };
        let is_missing = |server: &ServerId| {
            self.stored.begun().is_none()
                && !self.file.contains_key(server)
                && !self.is_linked_at_line(*server)
        };
        self.missing_voters = candidates.iter().copied().filter(is_missing).collect();
        has_found
    }

    fn lines_for_files(&self) -> Rewrite {
        let line = |(server, stored): (ServerId, &ServerSpec)| {
            Some((server, ServerSpec { role: stored.role, ..self.table.get(server)?.clone() }))
        };
        let listed = self.stored.newest_lines().filter(|(server, _)| !self.missing_voters.contains(server));
        let lines = listed.filter_map(line).collect();
        Rewrite { lines, version: self.stored.version(), pending: self.stored.begun() }
    }

    /// Takes the lines that must be written to the configuration files. Those of a pending change wait until a majority answers there,
    /// or a restart would use a typing error.
    pub fn take_rewrite(&mut self) -> Option<Rewrite> {
        let is_due = self.rewrite.as_ref()?.pending.is_none() || self.answers_at_pending_lines(|_| true);
        self.rewrite.take_if(|_| is_due)
    }

    /// Records that the files have the lines of a pending change, or cannot be written.
    pub fn rewritten(&mut self, pending: LogIndex) {
        self.rewritten = pending;
    }

    /// Returns the servers to dial, if they or this server's own lines may have changed since the last call.
    pub fn take_targets(&mut self) -> Option<Targets> {
        if !std::mem::take(&mut self.is_stale) {
            return None;
        }
        self.prospects.retain(|&server, _| !self.table.has(server) && !self.stored.has(server));
        let prospects = self.prospects.iter().map(|(&server, line)| (server, Target::of(line)));
        Some(self.table.targets().chain(prospects).filter(|(server, _)| *server != self.own).collect())
    }

    /// Whether a node is read without having been found at an address of the table. It may receive the log, but has no say.
    pub fn is_guest(&self, node: NodeId) -> bool {
        self.links.server_of(node).is_some_and(|server| !self.is_found(server))
    }

    /// Whether the last process that has answered as this server is the one that the table names.
    fn is_found(&self, server: ServerId) -> bool {
        match self.links.place(server) {
            Some(Place::Dialed(address)) => self.table.leads_to(server, address),
            Some(Place::ListedHost) => self.table.has(server),
            Some(Place::Elsewhere) => {
                self.table.has(server) && self.policy.from_any_address.contains(&server)
            }
            None => false,
        }
    }

    /// Returns the servers that have found this one, and that this one has found.
    fn linked(&self) -> impl Iterator<Item = ServerId> {
        self.links.mutual().filter(|&server| self.is_found(server))
    }

    /// Whether a server is linked at its line in the table, and not at a former one.
    fn is_linked_at_line(&self, server: ServerId) -> bool {
        self.linked().any(|other| other == server) && !self.table.is_former(server, self.links.dialed(server))
    }

    /// Returns what this server reports to the linked ones.
    pub(crate) fn report(&self) -> TableReport {
        let linked = self.linked().filter(|&server| self.is_linked_at_line(server)).collect();
        TableReport { lines: self.table.lines().clone(), linked, rewritten: self.rewritten }
    }

    /// Returns the report if it has changed since the last call.
    pub(crate) fn take_report(&mut self) -> Option<TableReport> {
        let report = self.report();
        (std::mem::replace(&mut self.reported, report.clone()) != report).then_some(report)
    }

    pub(crate) fn record_report(&mut self, node: NodeId, report: &TableReport) {
        self.links.reported(node, report.clone());
    }

    /// Whether a node may become that of a server: it has answered at that server's address. One that belongs to a cluster must also have called
    /// back, or it may be that of another deployment.
    pub(crate) fn confirms(&self, server: ServerId, node: NodeId) -> bool {
        let is_elsewhere = self.links.place(server) == Some(&Place::Elsewhere);
        let may_join = self.is_found(server) || is_elsewhere && self.admits(server, Location::Elsewhere);
        may_join && self.table.has(server) && self.links.has_confirmed(server, node)
    }

    /// Whether this process has followed a leader. Its disk has then not been copied since the stored addresses were checked.
    pub(crate) fn has_followed(&self) -> bool {
        self.followed.has(self.own)
    }

    pub(crate) fn is_member(&self) -> bool {
        self.stored.has(self.own)
    }

    pub fn file(&self) -> &ServerLines {
        &self.file
    }

    pub fn table(&self) -> &ServerLines {
        self.table.lines()
    }

    pub fn membership(&self) -> &Membership {
        &self.stored.membership
    }

    /// Whether the stored addresses are known not to be those of another ensemble: this server has followed a leader, or its table gives no
    /// member another address, and names another member if there is one.
    pub fn is_at_home(&self) -> bool {
        self.has_followed() || self.stored.agrees_with(self.own, self.table.lines())
    }

    /// Returns the stored lines of this server on which it must listen.
    pub fn own_lines(&self) -> Vec<ServerSpec> {
        self.followed.lines_of(self.own).filter(|line| !is_placeholder(line)).cloned().collect()
    }

    /// Returns the line that this server announces as its own.
    pub fn announced_line(&self) -> &ServerSpec {
        let stored = self.stored.newest(self.own).filter(|line| has_address(line) && self.is_at_home());
        stored.unwrap_or(&self.file[&self.own])
    }

    /// Whether this address is the server's in the membership, or takes the place of one that the membership lacks.
    pub fn is_member_at(&self, server: ServerId, address: &QuorumAddress) -> bool {
        let stands_in =
            |line| !has_address(line) && self.is_at_home() && self.table.leads_to(server, address);
        self.stored.lines_of(server).any(|line| address.is_in(line) || stands_in(line))
    }

    /// Whether this address is a member's in the data, which is [known](Self::is_at_home) to be in use. A wrong line never is.
    pub fn is_listed(&self, server: ServerId, address: &QuorumAddress) -> bool {
        self.is_at_home() && self.stored.lines.get(&server).is_some_and(|line| address.is_in(line))
    }

    /// Returns the addresses of a server in the table.
    pub fn addresses(&self, server: ServerId) -> Vec<QuorumAddress> {
        self.table
            .get(server)
            .filter(|line| has_address(line))
            .into_iter()
            .flat_map(QuorumAddress::all)
            .collect()
    }

    /// Explains a missing quorum, if the lines or the disks are the cause.
    pub fn isolation(&self) -> Option<Isolation> {
        let Stored { voters, lines, membership, .. } = &self.stored;
        let has_other_disk = |server: &ServerId| {
            self.links.node(*server).is_some_and(|node| membership.server_of(node).is_none())
        };
        if !voters.is_empty() && !Quorum::holds(voters, |server| !has_other_disk(server)) {
            return Some(Isolation::OtherDisks(voters.iter().copied().filter(has_other_disk).collect()));
        }
        let is_named = |server: &ServerId| {
            let (listed, stored) = (self.table.get(*server), lines.get(server));
            self.linked().any(|other| other == *server)
                || listed.zip(stored).is_some_and(|(line, stored)| {
                    *server == self.own || !has_address(stored) || share_address(line, stored)
                })
        };
        (lines.len() > 1 && !Quorum::holds(voters, is_named))
            .then(|| Isolation::OtherHosts(missing_lines(lines.clone(), self.own, self.table.lines())))
    }
}
