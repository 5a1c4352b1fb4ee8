//! Commands and membership entries that change the membership. They also update `/zookeeper/config` and answer the
//! client.

use std::collections::{BTreeMap, BTreeSet};

use ostler_types::member::ServerSpec;
use ostler_types::{
    AuthId, ErrorCode, Generation, LogIndex, NodeId, Perms, Sequence, ServerId, SessionId, Slot, Stat,
    WriteId, Zxid,
};

use super::{
    Member, Membership, MembershipChange, PendingChange, PendingReconfig, ReconfigRequest, ServerLines, Slots,
};
use crate::outcome::{Change, Ignored, OpResult, Outcome};
use crate::state::State;
use crate::transaction::CONFIG_PATH;

impl State {
    /// The members of the ensemble and the nodes of its log.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Applies a membership entry, after [`begin_entry`](State::begin_entry). It consumes no zxid. `server` is the slot
    /// in its context. Returns whether the entry took effect: raft ignores node 0 and refuses to remove the last voter.
    ///
    /// A standalone server must adopt members before its first membership entry, because its own node is not among the
    /// voters before.
    pub fn apply_membership(&mut self, change: MembershipChange, server: Option<Slot>) -> bool {
        self.membership.apply(change, server)
    }

    /// Validates a reconfig (semantics, "reconfig") and makes it pending.
    pub(crate) fn begin_reconfig(
        &mut self,
        id: WriteId,
        auth: &[AuthId],
        request: &ReconfigRequest<'_>,
    ) -> Result<(), ErrorCode> {
        if !self.settings.reconfig_enabled {
            return Err(ErrorCode::ReconfigDisabled);
        }
        let min_voters = if self.settings.standalone_enabled { 2 } else { 1 };
        let (slots, target) = self.membership.target(request, min_voters)?;
        let config = self.lookup(CONFIG_PATH).ok_or(ErrorCode::NoNode)?;
        if !self.is_allowed(&config, Perms::WRITE, auth) {
            return Err(ErrorCode::NoAuth);
        }
        let change = PendingChange::Reconfig { id, target };
        self.membership.slots = slots;
        self.membership.pending = Some(PendingReconfig { begun: self.position.index, change });
        self.consume(id);
        Ok(())
    }

    pub(crate) fn follow_lines(&mut self, version: Zxid, lines: &ServerLines) -> Outcome {
        let membership = &mut self.membership;
        let is_valid = !membership.members.is_empty()
            && membership.pending.is_none()
            && membership.version == version
            && lines.values().any(ServerSpec::votes);
        let Some((slots, target)) = membership.place(lines.clone()).filter(|_| is_valid) else {
            return Outcome::Ignored(Ignored::NotFollowed);
        };
        let id = WriteId { session: SessionId::NONE, generation: Generation(0), sequence: Sequence(0) };
        membership.slots = slots;
        membership.pending = Some(PendingReconfig {
            begun: self.position.index,
            change: PendingChange::Reconfig { id, target },
        });
        Outcome::ReconfigBegun
    }

    pub(crate) fn finish_reconfig(&mut self, begun: LogIndex, changes: Option<&mut Vec<Change>>) -> Outcome {
        if !self.is_pending(begun) {
            return Outcome::Ignored(Ignored::NoSuchReconfig);
        }
        if !self.membership.may_finish() {
            return Outcome::Ignored(Ignored::NotComplete);
        }
        match self.take_pending() {
            Some(PendingChange::Reconfig { id, target }) => {
                let zxid = self.position.zxid.next();
                self.membership.members = target;
                let (data, stat) = self.put_config(zxid, changes);
                self.commit(zxid);
                let result = Ok(OpResult::Config { data: data.into(), stat });
                Outcome::Reconfigured { id, zxid, result }
            }
            Some(PendingChange::Replace { server, node }) => {
                Outcome::ReplaceEnded { server, node, is_done: true }
            }
            None => Outcome::Ignored(Ignored::NoSuchReconfig),
        }
    }

    pub(crate) fn abandon_reconfig(&mut self, begun: LogIndex, error: ErrorCode) -> Outcome {
        if !self.is_pending(begun) {
            return Outcome::Ignored(Ignored::NoSuchReconfig);
        }
        match self.take_pending() {
            Some(PendingChange::Reconfig { id, .. }) => {
                let zxid = self.position.zxid.next();
                self.commit(zxid);
                Outcome::Reconfigured { id, zxid, result: Err(error) }
            }
            Some(PendingChange::Replace { server, node }) => {
                Outcome::ReplaceEnded { server, node, is_done: false }
            }
            None => Outcome::Ignored(Ignored::NoSuchReconfig),
        }
    }

    pub(crate) fn begin_replace(&mut self, server: Slot, node: NodeId) -> Outcome {
        if !self.membership.may_replace(server, node) {
            return Outcome::Ignored(Ignored::NotReplaceable);
        }
        let change = PendingChange::Replace { server, node };
        self.membership.pending = Some(PendingReconfig { begun: self.position.index, change });
        Outcome::ReplaceBegun { server, node }
    }

    pub(crate) fn adopt_members(
        &mut self,
        members: &BTreeMap<ServerId, Member>,
        changes: Option<&mut Vec<Change>>,
    ) -> Outcome {
        let adopted = Membership::initial(Zxid::ZERO, Slots::default(), members.clone(), voters(members));
        let is_possible =
            |adopted: &Membership| self.membership.members.is_empty() && !adopted.voters.is_empty();
        let Some(adopted) = adopted.filter(is_possible) else {
            return Outcome::Ignored(Ignored::NotAdopted);
        };
        let zxid = self.position.zxid.next();
        self.membership = Membership { deployment: self.membership.deployment, ..adopted };
        self.put_config(zxid, changes);
        self.commit(zxid);
        Outcome::MembersAdopted { zxid }
    }

    /// Makes this the state of a standalone server.
    pub(crate) fn forget_members(&mut self, changes: Option<&mut Vec<Change>>) -> Outcome {
        let Membership { members, voters, learners, pending, .. } = &self.membership;
        let is_alone = members.len() == 1 && voters.len() == 1 && learners.is_empty();
        if !is_alone || pending.is_some() {
            return Outcome::Ignored(Ignored::NotForgotten);
        }
        let zxid = self.position.zxid.next();
        self.membership = Membership { deployment: self.membership.deployment, ..Membership::default() };
        let mut transaction = self.transaction(changes);
        transaction.zxid = zxid;
        transaction.set_config("");
        self.commit(zxid);
        Outcome::MembersForgotten { zxid }
    }

    /// Sets the version of a new ensemble's members when its first epoch begins.
    pub(crate) fn set_initial_version(&mut self) {
        if !self.membership.members.is_empty() && self.membership.version == Zxid::ZERO {
            self.put_config(self.position.zxid, None);
        }
    }

    /// Sets the version of the membership and writes `/zookeeper/config`. Returns that znode's data and Stat.
    pub(crate) fn put_config(&mut self, version: Zxid, changes: Option<&mut Vec<Change>>) -> (String, Stat) {
        (self.membership.version, self.membership.relocated_from) = (version, None);
        let text = self.membership.config_text();
        let mut transaction = self.transaction(changes);
        transaction.zxid = version;
        let stat = transaction.set_config(&text);
        (text, stat)
    }

    fn is_pending(&self, begun: LogIndex) -> bool {
        self.membership.pending.as_ref().is_some_and(|pending| pending.begun == begun)
    }

    fn take_pending(&mut self) -> Option<PendingChange> {
        self.membership.pending.take().map(|pending| pending.change)
    }
}

/// The nodes of the voting members.
pub(crate) fn voters(members: &BTreeMap<ServerId, Member>) -> BTreeSet<NodeId> {
    members.values().filter(|member| member.spec.votes()).filter_map(|member| member.node).collect()
}
