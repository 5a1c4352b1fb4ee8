//! The addresses in a membership, by server id.

use std::collections::BTreeSet;

use ostler_tree::{Deployment, Membership, PendingChange, ServerLines, has_address};
use ostler_types::member::ServerSpec;
use ostler_types::{LogIndex, ServerId, Zxid};

use crate::identity::share_address;

#[derive(Clone, Debug, Default)]
pub(super) struct Stored {
    pub(super) membership: Membership,
    pub(super) lines: ServerLines,
    /// The target of a pending reconfig.
    pub(super) pending: ServerLines,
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

    pub(super) fn version(&self) -> Zxid {
        self.membership.version
    }

    pub(super) fn deployment(&self) -> Deployment {
        self.membership.deployment
    }

    /// Returns the entry that has begun the pending reconfig.
    pub(super) fn begun(&self) -> Option<LogIndex> {
        self.membership.pending.as_ref().filter(|_| !self.pending.is_empty()).map(|pending| pending.begun)
    }

    /// Whether a server is a member, or about to be one.
    pub(super) fn has(&self, server: ServerId) -> bool {
        self.newest(server).is_some()
    }

    /// Returns the pending line of a server if that is new, and then its present one.
    pub(super) fn lines_of(&self, server: ServerId) -> impl Iterator<Item = &ServerSpec> {
        let present = self.lines.get(&server);
        self.pending.get(&server).filter(|&line| Some(line) != present).into_iter().chain(present)
    }

    pub(super) fn newest(&self, server: ServerId) -> Option<&ServerSpec> {
        self.lines_of(server).next()
    }

    pub(super) fn newest_lines(&self) -> impl Iterator<Item = (ServerId, &ServerSpec)> {
        let leaving = self.lines.iter().filter(|(server, _)| !self.pending.contains_key(server));
        self.pending.iter().chain(leaving).map(|(&server, line)| (server, line))
    }

    pub(super) fn pending_voters(&self) -> impl Iterator<Item = ServerId> {
        self.pending.iter().filter(|(_, line)| line.votes()).map(|(&server, _)| server)
    }

    /// Returns the present line of a server to which the pending change gives another address.
    pub(super) fn leaves(&self, server: ServerId) -> Option<&ServerSpec> {
        let (present, pending) = self.lines.get(&server).zip(self.pending.get(&server))?;
        (has_address(present) && has_address(pending) && !share_address(present, pending)).then_some(present)
    }

    /// Whether the lines of the server `own` give no member another address, and name another member, if there is any.
    pub(super) fn agrees_with(&self, own: ServerId, lines: &ServerLines) -> bool {
        let mut names_another = self.newest_lines().all(|(server, _)| server == own);
        for (&server, line) in lines.iter().filter(|(_, line)| has_address(line)) {
            if self.lines_of(server).any(|stored| share_address(stored, line)) {
                names_another |= server != own;
            } else if self.lines_of(server).any(has_address) {
                return false;
            }
        }
        names_another && !self.lines.is_empty()
    }
}
