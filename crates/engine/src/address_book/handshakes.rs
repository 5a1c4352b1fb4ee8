//! Decides which peers are refused, and which callers are dialed back.

use ostler_tree::{ServerLines, State, has_address};
use ostler_types::member::ServerSpec;
use ostler_types::{ServerId, Zxid};

use super::{AddressBook, Announcement, Introduction, QuorumAddress};
use crate::identity::{self, Conflict};

/// The reason for refusing a peer of the same cluster. Both sides keep their data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Objection {
    /// This server is the only voter by its own data, and the peer has a membership that it has never decided.
    OldCopy,
    /// The two have copies of the same data, and have committed different entries since.
    OtherHistory,
    /// The member has moved away from this address, and the process there has missed that.
    FormerHost(QuorumAddress),
}

impl AddressBook {
    /// Checks a peer of this cluster, or an empty one, whichever side has dialed.
    ///
    /// # Errors
    /// The peer must be refused.
    pub fn check_peer(&mut self, peer: &Introduction, state: &State) -> Result<(), Objection> {
        if self.is_outdated_by(peer, state) {
            // Any other caller may be a copy with a wrong line.
            return Err(if peer.is_listed {
                self.yield_to(peer, Conflict::NewerMembership)
            } else {
                Objection::OtherHistory
            });
        }
        let (ours, theirs) = (state.membership().deployment, peer.deployment);
        // This server has applied the entry of the peer's relocation, and has found another.
        if ours != theirs && ours.since <= theirs.since && theirs.since <= state.applied_index() {
            self.has_other_history = true;
            return Err(Objection::OtherHistory);
        }
        Ok(())
    }

    /// Checks the answer of a server of this cluster, before [`check_peer`](Self::check_peer). `address` is `None` if the peer has offered
    /// the connection.
    ///
    /// # Errors
    /// The peer must be refused.
    pub fn check_answer(
        &mut self,
        peer: &Introduction,
        address: Option<&QuorumAddress>,
        state: &State,
    ) -> Result<(), Objection> {
        if self.is_outdated_by(peer, state) {
            return Err(self.yield_to(peer, self.conflict_with(peer)));
        }
        address
            .filter(|it| self.is_former_host(peer, it))
            .cloned()
            .map_or(Ok(()), |it| Err(Objection::FormerHost(it)))
    }

    fn is_outdated_by(&self, peer: &Introduction, state: &State) -> bool {
        let Some((own, claim)) = self.sole_voter.zip(peer.claim) else { return false };
        own.is_outdated(state, (peer.server, peer.node), (claim, peer.deployment))
    }

    /// Judges a server that has answered this only voter with a later membership. Unless both are in one deployment, a wrong line
    /// may have led there, and its correction must end the conflict.
    fn conflict_with(&self, peer: &Introduction) -> Conflict {
        let is_own =
            |line: &ServerSpec| has_address(line) && identity::share_address(line, &self.file[&self.own]);
        let is_together = self.is_trusted() && peer.deployment == self.stored.deployment()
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

    /// Whether this server has refused one that has relocated without it.
    pub fn has_other_history(&self) -> bool {
        self.has_other_history
    }

    /// Records an outbound link. `address` is `None` if the peer has offered the connection.
    pub fn reached(&mut self, peer: &Introduction, address: Option<QuorumAddress>) {
        let is_offered = address.is_none();
        self.links.answered(peer, address.clone());
        if let Some(address) = address.or_else(|| self.targets.get(&peer.server)?.first().cloned()) {
            self.links.reached(peer, address, is_offered);
        }
    }

    /// Records the answer of an empty server, like [`reached`](Self::reached).
    pub fn reached_empty(&mut self, peer: &Introduction, address: Option<QuorumAddress>) {
        self.links.answered(peer, address);
    }

    /// Records an inbound link from the process that was reached.
    pub fn called(&mut self, peer: Introduction) {
        self.links.called(peer);
    }

    /// Records the end of an outbound link.
    pub fn lost(&mut self, server: ServerId) {
        self.links.lost(server);
    }

    /// Forgets the announcement of a process that has exited. The server announces itself again after a restart.
    pub fn exited(&mut self, server: ServerId) {
        self.is_stale |= self.announced.remove(&server).is_some();
    }

    /// Handles the handshake of a server of this cluster. Its own address is dialed only if it is a prospective member.
    pub fn met(&mut self, peer: &Introduction) {
        let Some(line) = peer.own_line().filter(|line| peer.server != self.own && has_address(line)) else {
            return;
        };
        let addresses = Vec::from_iter(QuorumAddress::all(line));
        let dialed = self.targets.get(&peer.server);
        let is_dialed = dialed.is_some_and(|dialed| addresses.iter().all(|it| dialed.contains(it)));
        if !is_dialed && self.is_prospect(peer) {
            let version = peer.claim.map(|claim| claim.version);
            self.announced.insert(peer.server, Announcement { addresses, version });
            self.is_stale = true;
        }
    }

    /// Whether a caller is a learner that waits for its `reconfig`. It gets the log, and has no vote.
    fn is_prospect(&self, peer: &Introduction) -> bool {
        self.is_trusted()
            && !self.stored.has(peer.server)
            && self.stored.membership.learners.contains(&peer.node)
            && peer.claim.is_some_and(|claim| !claim.is_voter)
    }

    /// Whether a peer with these lines belongs to an ensemble that shares only the address of `dialed` with this one.
    pub fn is_stranger(&self, theirs: &ServerLines, dialed: ServerId) -> bool {
        let stored = self.is_trusted().then_some(&self.stored.lines);
        // A single line cannot tell another ensemble from the one that has grown out of it.
        let mut ours = stored.into_iter().chain([&self.file]).filter(|it| it.len() > 1).peekable();
        ours.peek().is_some() && ours.all(|ours| identity::is_stranger(dialed, theirs.clone(), ours))
    }

    /// Whether the server that has answered at `address` is what a member has left behind there.
    fn is_former_host(&self, peer: &Introduction, address: &QuorumAddress) -> bool {
        let stored = Vec::from_iter(self.stored.addresses(peer.server));
        let is_older =
            peer.claim.is_some_and(|it| Zxid::ZERO < it.version && it.version < self.stored.version());
        self.is_trusted()
            && peer.is_trusted
            && is_older
            && self.stored.lines.get(&peer.server).is_some_and(has_address)
            && !address.has_host_of(&stored)
            && peer.own_line().is_some_and(|line| address.is_in(line))
    }
}
