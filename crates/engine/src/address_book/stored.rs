//! The addresses in a membership, by server id.

use std::collections::BTreeSet;

use ostler_tree::{Deployment, Membership, PendingChange, ServerLines, has_address, is_placeholder};
use ostler_types::member::ServerSpec;
use ostler_types::{ServerId, Zxid};

use super::introduction::QuorumAddress;
use crate::identity::share_address;

#[derive(Debug, Default)]
pub(super) struct Stored {
    pub(super) membership: Membership,
    pub(super) lines: ServerLines,
    /// The target of a pending reconfig.
    pending: ServerLines,
    /// The servers whose nodes vote.
    pub(super) voters: BTreeSet<ServerId>,
}

impl Stored {
    pub(super) fn of(membership: &Membership) -> Stored {
        let pending = match membership.pending.as_ref().map(|pending| &pending.change) {
            Some(PendingChange::Reconfig { target, .. }) => membership.lines_of(target),
            Some(PendingChange::Replace { .. }) | None => ServerLines::new(),
        };
        let slots = membership.voters.iter().filter_map(|&node| membership.server_of(node));
        let voters = slots.map(|slot| membership.id_of(slot)).collect();
        Stored { membership: membership.clone(), lines: membership.lines(), pending, voters }
    }

    pub(super) fn is_of(&self, membership: &Membership) -> bool {
        self.membership == *membership
    }

    pub(super) fn version(&self) -> Zxid {
        self.membership.version
    }

    pub(super) fn deployment(&self) -> Deployment {
        self.membership.deployment
    }

    /// Returns the present and the pending members. One that is both comes twice.
    pub(super) fn servers(&self) -> impl Iterator<Item = ServerId> {
        self.lines.keys().chain(self.pending.keys()).copied()
    }

    pub(super) fn has(&self, server: ServerId) -> bool {
        self.lines_of(server).next().is_some()
    }

    pub(super) fn has_node(&self, server: ServerId) -> bool {
        let member = self.membership.slot_of(server).and_then(|slot| self.membership.members.get(&slot));
        member.is_some_and(|member| member.node.is_some())
    }

    /// Returns the pending line of a server if that is new, and then its present one.
    pub(super) fn lines_of(&self, server: ServerId) -> impl Iterator<Item = &ServerSpec> {
        let present = self.lines.get(&server);
        self.pending.get(&server).filter(|&line| Some(line) != present).into_iter().chain(present)
    }

    pub(super) fn addresses(&self, server: ServerId) -> impl Iterator<Item = QuorumAddress> {
        self.lines_of(server).filter(|line| !is_placeholder(line)).flat_map(QuorumAddress::all)
    }

    /// Whether the present line of a server has this address, or 0.0.0.0.
    pub(super) fn may_be_at(&self, server: ServerId, address: &QuorumAddress) -> bool {
        let line = self.lines.get(&server).or(self.pending.get(&server));
        line.is_some_and(|line| line.has_wildcard() || address.is_in(line))
    }

    /// Whether a line of the server has this address. For a line that is `incomplete`, the one in the file counts too.
    pub(super) fn leads_to(
        &self,
        server: ServerId,
        address: &QuorumAddress,
        file: &ServerLines,
        incomplete: impl Fn(&ServerSpec) -> bool,
    ) -> bool {
        let is_in_file = file.get(&server).is_some_and(|line| address.is_in(line));
        self.lines_of(server).any(|line| address.is_in(line) || is_in_file && incomplete(line))
    }

    /// Whether the file of the server `own` gives no server another address, and names another one, if there is any.
    pub(super) fn agrees_with(&self, own: ServerId, file: &ServerLines) -> bool {
        let mut names_another = self.servers().all(|server| server == own);
        for (&server, line) in file.iter().filter(|(_, line)| has_address(line)) {
            if self.lines_of(server).any(|stored| share_address(stored, line)) {
                names_another |= server != own;
            } else if self.lines_of(server).any(has_address) {
                return false;
            }
        }
        names_another && !self.lines.is_empty()
    }
}
