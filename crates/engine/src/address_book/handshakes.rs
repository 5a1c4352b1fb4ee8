//! Decides which peers are refused, and records the outcomes of handshakes.

use ostler_tree::{ServerLines, State, has_address, is_placeholder};
use ostler_types::ServerId;
use ostler_types::member::ServerSpec;
use ostler_types::quorum::Quorum;

use super::{AddressBook, Introduction, Place, QuorumAddress};
use crate::identity::{self, Conflict, Location, share_address};

/// The reason for refusing a peer of the same cluster. Both sides keep their data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Objection {
    /// This server is the only voter by its own data, and the peer has a membership that it has never decided.
    OldCopy,
    /// The two have copies of the same data, and have committed different entries since.
    OtherHistory,
    /// The member has moved away from this address, and the process there has missed that.
    FormerHost(QuorumAddress),
    /// The process has answered at an address that an edit has taken from its server.
    EditedLine(QuorumAddress),
}

impl AddressBook {
    /// Checks a peer of this cluster, or an empty one, whichever side has dialed.
    ///
    /// # Errors
    /// The peer must be refused.
    pub fn check_peer(&mut self, peer: &Introduction, state: &State) -> Result<(), Objection> {
        self.observe(state.membership());
        if self.is_outdated_by(peer, state) {
            // Any other caller may be a copy with a wrong line.
            return Err(if peer.is_listed {
                self.yield_to(peer, Conflict::NewerMembership)
            } else {
                Objection::OtherHistory
            });
        }
        self.objection(peer, 0, None, state).map_or(Ok(()), Err)
    }

    /// Checks the answer of a server of this cluster, or of an empty one, before [`check_peer`](Self::check_peer). `address` is `None` if the
    /// peer has offered the connection.
    ///
    /// # Errors
    /// The peer must be refused.
    pub fn check_answer(
        &mut self,
        peer: &Introduction,
        address: Option<&QuorumAddress>,
        state: &State,
    ) -> Result<(), Objection> {
        self.observe(state.membership());
        if let Some(address) =
            address.filter(|it| self.table.drop_successor(peer.server, it, peer.incarnation))
        {
            self.changed();
            return Err(Objection::EditedLine(address.clone()));
        }
        if self.is_outdated_by(peer, state) && self.table.has(peer.server) {
            return Err(self.yield_to(peer, self.conflict_with(peer)));
        }
        self.objection(peer, 0, address, state).map_or(Ok(()), Err)
    }

    /// Returns the servers whose links must end, because this one has learned what a handshake would refuse them for.
    pub fn outdated_links(&self, state: &State) -> Vec<ServerId> {
        let is_outdated = |(peer, place): &(&Introduction, &Place)| {
            // The linked process may have registered its own boot since the handshake.
            **place == Place::Elsewhere && !self.admits(peer.server, Location::Elsewhere)
                || self.objection(peer, 1, self.links.dialed(peer.server), state).is_some()
        };
        self.links.up().filter(is_outdated).map(|(peer, _)| peer.server).collect()
    }

    fn objection(
        &self,
        peer: &Introduction,
        later_boots: u32,
        dialed: Option<&QuorumAddress>,
        state: &State,
    ) -> Option<Objection> {
        let (ours, theirs) = (self.stored.deployment(), peer.deployment);
        // This server has applied the entry of the peer's relocation, and has found another.
        let has_other_entry = ours.since <= theirs.since && theirs.since <= state.applied_index();
        // The peer has relocated, and would win an election with a log that lacks this server's relocation.
        let (last_index, last_term) = peer.last_entry;
        let has_other_term = theirs.id != 0 && last_index < ours.since && last_term > state.applied_term();
        if ours != theirs && (has_other_entry || has_other_term) {
            return Some(Objection::OtherHistory);
        }
        let listed = self.addresses(peer.server);
        let mut addresses = dialed.into_iter().chain(listed.iter().filter(|_| dialed.is_none()));
        // A new disk has no boot yet.
        let has_missed_boot = peer
            .boot
            .filter(|&boot| boot > 0)
            .map(|boot| boot.saturating_add(later_boots) < crate::last_boot(peer.server, state, &[]));
        addresses
            .find(|it| self.is_left_behind(peer, has_missed_boot, it))
            .cloned()
            .map(Objection::FormerHost)
    }

    /// Whether the peer is a disk that its member has left behind at this address. With a server whose file is outdated, it could form a
    /// second majority.
    fn is_left_behind(
        &self,
        peer: &Introduction,
        has_missed_boot: Option<bool>,
        address: &QuorumAddress,
    ) -> bool {
        let stored = &self.stored;
        let (Some(present), Some(own), Some(claim)) =
            (stored.lines.get(&peer.server), stored.lines.get(&self.own), peer.claim)
        else {
            return false;
        };
        // If this server is not at its stored address either, the whole ensemble has moved.
        if [&self.file, &peer.lines]
            .iter()
            .all(|it| it.get(&self.own).is_none_or(|it| !share_address(it, own)))
        {
            return false;
        }
        // A server that starts during a move may have missed its end. The voters that stay can decide without the others.
        let is_moving = !self.has_followed()
            && stored.leaves(peer.server).is_some()
            && Quorum::holds(&stored.voters, |&server| stored.leaves(server).is_none());
        let ours = if is_moving { &stored.pending[&peer.server] } else { present };
        let has_missed_move = peer.stored_line.as_ref().is_some_and(|line| address.is_in(line))
            && (is_moving || claim.version < stored.version());
        if has_address(ours) {
            !address.has_host_of(ours) && (has_missed_move || has_missed_boot == Some(true))
        } else {
            // A leader has found the member at no line. The move may have been called off before it has run elsewhere.
            let may_vote = ours.votes() || claim.is_voter;
            is_placeholder(ours) && may_vote && has_missed_move && has_missed_boot != Some(false)
        }
    }

    fn is_outdated_by(&self, peer: &Introduction, state: &State) -> bool {
        let Some((own, claim)) = self.policy.sole_voter.zip(peer.claim) else { return false };
        own.is_outdated(state, (peer.server, peer.node), (claim, peer.deployment))
    }

    /// Judges a server that has answered this only voter with a later membership. Unless both are in one deployment, a wrong line
    /// may have led there, and its correction must end the conflict.
    fn conflict_with(&self, peer: &Introduction) -> Conflict {
        let is_own = |line: &ServerSpec| has_address(line) && share_address(line, &self.file[&self.own]);
        let is_together = self.is_at_home() && peer.deployment == self.stored.deployment()
            || peer.lines.get(&self.own).is_some_and(is_own);
        if is_together { Conflict::NewerMembership } else { Conflict::OtherDeployment }
    }

    fn yield_to(&mut self, peer: &Introduction, conflict: Conflict) -> Objection {
        self.conflicts.push((peer.server, conflict));
        if conflict == Conflict::NewerMembership { Objection::OldCopy } else { Objection::OtherHistory }
    }

    /// Takes the conflicts that the handshakes have shown. The core must record them.
    pub fn take_conflicts(&mut self) -> Vec<(ServerId, Conflict)> {
        std::mem::take(&mut self.conflicts)
    }

    /// Whether a process that offers a connection from this location may act as the server.
    pub fn admits(&self, server: ServerId, location: Location) -> bool {
        let line = self.followed.lines_of(server).last().or(self.table.get(server));
        let has_no_vote = line.is_some_and(|line| !line.votes());
        identity::admits(location, has_no_vote || self.policy.from_any_address.contains(&server))
    }

    /// Records the process that has answered for a server. Unless it is uninitialized, a link of this protocol `version` is up.
    pub fn reached(&mut self, peer: Introduction, place: Place, version: u16) {
        if let Place::Dialed(address) = &place {
            self.table.found(peer.server, Some(address));
            self.is_stale |= self.links.place(peer.server) != Some(&place);
        }
        self.links.answered(peer, place, version);
    }

    /// Records an inbound link from the process that was reached.
    pub fn called(&mut self, peer: Introduction) {
        self.links.called(peer);
    }

    /// Records the end of an outbound link.
    pub fn lost(&mut self, server: ServerId) {
        self.links.lost(server);
    }

    /// Forgets a prospective member that has exited. It announces itself again after a restart.
    pub fn exited(&mut self, server: ServerId) {
        self.is_stale |= self.prospects.remove(&server).is_some();
    }

    /// Handles a caller of this cluster. It is dialed back as a [guest](Self::is_guest) if it is no member, and its other lines are the table's.
    pub fn met(&mut self, peer: &Introduction) {
        let Some(line) = peer.own_line().filter(|line| has_address(line)) else { return };
        let (same, moved) = identity::compare(&peer.lines, self.table.lines());
        let is_prospect = self.policy.admits_prospects
            && !self.table.has(peer.server)
            && !self.stored.has(peer.server)
            && peer.claim.is_some_and(|claim| !claim.is_voter)
            && moved.iter().all(|&server| server == self.own)
            && (!same.is_empty() || self.table.lines().len() == 1);
        if is_prospect && self.links.node(peer.server).is_none() {
            self.is_stale |= self.prospects.insert(peer.server, line.clone()).as_ref() != Some(line);
        }
    }

    /// Whether a peer with these lines belongs to an ensemble that shares only the address of `dialed` with this one.
    pub fn is_stranger(&self, theirs: &ServerLines, dialed: ServerId) -> bool {
        // A single line cannot tell another ensemble from the one that has grown out of it.
        let mut ours = [self.table.lines(), &self.file].into_iter().filter(|it| it.len() > 1).peekable();
        ours.peek().is_some() && ours.all(|ours| identity::is_stranger(dialed, theirs.clone(), ours))
    }
}
