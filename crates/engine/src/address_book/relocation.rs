//! Finds the lines that a leader must store, from the addresses of its links.

use ostler_tree::{ServerLines, has_address, placeholder};
use ostler_types::member::ServerSpec;
use ostler_types::quorum::Quorum;
use ostler_types::{NodeId, ServerId};

use super::{AddressBook, QuorumAddress};
use crate::identity::share_address;

/// The next step of a new leader that does not serve yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Serve,
    /// More servers may link.
    Wait,
    Relocate(ServerLines),
}

impl AddressBook {
    /// Decides for a leader that has applied the first entry of its term. `has_waited` means that the running members have had time to
    /// link.
    pub(crate) fn judge_election(&mut self, has_waited: bool) -> Verdict {
        // An only member has no other server's address, and decides alone which ones it gets.
        if self.stored.lines.len() <= 1 {
            self.accept();
            return Verdict::Serve;
        }
        if self.confirm() {
            return Verdict::Serve;
        }
        let is_linked = |server: &ServerId| *server == self.own || self.links.dialed(*server).is_some();
        if !Quorum::holds(&self.stored.voters, is_linked) {
            return Verdict::Wait;
        }

        if !has_waited && !self.stored.lines.keys().all(is_linked) {
            return Verdict::Wait;
        }
        // A line that no link confirms may be a typing error that names the original.
        let line = |(&server, stored): (&ServerId, &ServerSpec)| {
            (
                server,
                self.line_in_use(server)
                    .filter(has_address)
                    .unwrap_or_else(|| placeholder(server, stored.role)),
            )
        };
        Verdict::Relocate(self.stored.lines.iter().map(line).collect())
    }

    /// Returns the line of the only member, if its file has given it another address.
    pub(crate) fn moved_alone(&self) -> Option<ServerLines> {
        let (line, stored) = (&self.file[&self.own], self.stored.lines.get(&self.own)?);
        let has_moved = self.stored.lines.len() == 1
            && !self.is_confirmed()
            && line.votes()
            && has_address(line)
            && !share_address(line, stored);
        has_moved.then(|| [(self.own, line.clone())].into())
    }

    /// Returns the line of the only voter, if the other servers reach it only at another address. It may be a clone with an unchanged file.
    pub(crate) fn reached_elsewhere(&self) -> Option<ServerLines> {
        let has_moved = self.stored.voters.iter().eq([&self.own])
            && self.links.callers().next().is_some()
            && !self.is_reached_at_stored_address();
        Some([(self.own, self.line_in_use(self.own).filter(|_| has_moved)?)].into())
    }

    /// Returns the stored lines, if links have supplied an address for a placeholder, for 0.0.0.0, or for a member that has moved.
    pub(crate) fn completed_lines(&self) -> Option<ServerLines> {
        let incomplete = self
            .stored
            .lines
            .iter()
            .filter(|&(&server, stored)| !has_address(stored) || self.has_moved(server, stored));
        let found = incomplete.filter_map(|(&server, stored)| {
            let line = self.line_in_use(server).filter(has_address)?;
            let client =
                if has_address(stored) { line.client } else { stored.client.clone().or(line.client) };
            Some((server, ServerSpec { addresses: line.addresses, role: stored.role, client }))
        });
        // The member that has this address must move first.
        let is_free = |(_, line): &(ServerId, ServerSpec)| {
            !self.stored.lines.values().any(|other| share_address(line, other))
        };
        let found = Vec::from_iter(found.filter(is_free));
        (!found.is_empty()).then(|| self.stored.lines.clone().into_iter().chain(found).collect())
    }

    /// Whether a member answers only at the address that its own file and this one give it.
    fn has_moved(&self, server: ServerId, stored: &ServerSpec) -> bool {
        let lines = [self.file.get(&server), self.links.caller(server).and_then(|it| it.own_line())];
        let is_new = |it: &QuorumAddress| {
            !it.is_in(stored) && lines.iter().all(|line| line.is_some_and(|line| it.is_in(line)))
        };
        self.follows_edits && self.links.outbound(server).is_some_and(is_new)
    }

    /// Whether a node may become that of a server. One that does not call back may belong to another deployment. The first node of a
    /// server must have answered at its address, because others with its id may call: a removed one, or one with a wrong line.
    pub(crate) fn confirms(&self, server: ServerId, node: NodeId) -> bool {
        let caller = self.links.caller(server);
        if caller.is_none() && self.links.outbound(server).is_some() {
            return false;
        }
        // Without trust, the stored address is not dialed.
        let is_dialed = self.is_trusted() && self.stored.lines_of(server).next().is_some_and(has_address);
        if !is_dialed || self.stored.has_node(server) {
            return caller.is_none_or(|caller| caller.node == node);
        }
        let is_its_address =
            |address| self.stored.leads_to(server, address, &self.file, |_| self.follows_edits);
        let answer = self.links.last_answer(server);
        answer.is_some_and(|(found, address)| *found == node && address.as_ref().is_none_or(is_its_address))
    }

    /// Returns a line with the address at which a link has reached this server, or the other one.
    fn line_in_use(&self, server: ServerId) -> Option<ServerSpec> {
        let listed = self.file.get(&server);
        let (addresses, announced) = if server == self.own {
            let addresses = Vec::from_iter(self.links.callers().flat_map(|it| it.addresses_for(server)));
            if addresses.is_empty() {
                return listed.cloned();
            }
            (addresses, Vec::from_iter(self.links.callers().filter_map(|it| it.lines.get(&server))))
        } else {
            let announced = self.links.caller(server).and_then(|it| it.lines.get(&server));
            (vec![self.links.dialed(server)?.clone()], Vec::from_iter(announced))
        };
        let known = || listed.into_iter().chain(announced.iter().copied());
        let line = match known().chain(self.stored.lines.get(&server)).find(|it| addresses[0].is_in(it)) {
            Some(line) => line.clone(),
            None => addresses[0].replace_in(known().chain(self.stored.lines.get(&server)).next()?),
        };
        let client = line.client.clone().or_else(|| known().find_map(|it| it.client.clone()));
        Some(ServerSpec { client, ..line })
    }
}
