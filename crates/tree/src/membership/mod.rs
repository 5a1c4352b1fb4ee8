//! The ensemble's membership and its pending change. Users identify a server by its [`ServerId`]. The log identifies it
//! by its [`Slot`], and its disk by its [`NodeId`].
//!
//! A change begins as a command, which is validated and kept as [`PendingReconfig`]. The leader then takes
//! [steps](Membership::next_step), one node at a time, until [`Membership::may_finish`] holds. It ends the change with
//! [`Command::FinishReconfig`](crate::Command::FinishReconfig).

mod apply;
mod lines;
mod relocation;
mod request;
mod slots;
mod steps;

use std::collections::{BTreeMap, BTreeSet};

use ostler_types::member::{ServerSpec, config_text};
use ostler_types::quorum::Quorum;
use ostler_types::{LogIndex, NodeId, ServerId, Slot, WriteId, Zxid};

pub(crate) use apply::voters;
pub use lines::{LinesDifference, ServerLines, is_moved, missing_lines};
pub use relocation::{Deployment, has_address, is_placeholder, placeholder};
pub use request::ReconfigRequest;
pub use slots::Slots;
pub use steps::Step;

/// The members of the ensemble and the nodes of its log. Without members this is a standalone server, whose own node is
/// the only voter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// The value of `version=`: the zxid of the reconfig that made this membership. It is zero until the first epoch of
    /// the ensemble begins, and then the zxid before that epoch's first transaction, as in ZooKeeper.
    pub version: Zxid,
    /// By slot, 1 to 254.
    pub members: BTreeMap<Slot, Member>,
    /// The slots of the servers.
    pub slots: Slots,
    /// Nodes that vote.
    pub voters: BTreeSet<NodeId>,
    /// Nodes that receive the log and do not vote.
    pub learners: BTreeSet<NodeId>,
    /// The change in progress; at most one at a time.
    pub pending: Option<PendingReconfig>,
    pub deployment: Deployment,
    /// The version before the relocations that have followed the last other change, if there were any.
    pub relocated_from: Option<Zxid>,
}

/// One server of the ensemble.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The server's node, once one has joined.
    pub node: Option<NodeId>,
    /// Its addresses and role.
    pub spec: ServerSpec,
}

/// A membership change in progress, driven by the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingReconfig {
    /// Index of the entry that started the change. The commands that end the change refer to it.
    pub begun: LogIndex,
    /// The target membership.
    pub change: PendingChange,
}

/// The target of a membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PendingChange {
    /// A client's reconfig, or edited `server.N` lines.
    Reconfig {
        /// The request that waits for the answer. Its session is 0 if there is none.
        id: WriteId,
        /// The requested members.
        target: BTreeMap<Slot, Member>,
    },
    /// A member has rejoined with an empty disk, and therefore with a new node id.
    Replace {
        /// Slot of the member.
        server: Slot,
        /// The member's new node.
        node: NodeId,
    },
}

/// One membership entry of the log (raft's conf change): a single node, without joint consensus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipChange {
    /// The node votes from now on.
    AddVoter { node: NodeId },
    /// The node receives the log and does not vote; a voter loses its vote.
    AddLearner { node: NodeId },
    /// The node is removed.
    Remove { node: NodeId },
}

impl Membership {
    /// The data of `/zookeeper/config`: empty without members.
    pub fn config_text(&self) -> String {
        if self.members.is_empty() {
            return String::new();
        }
        let members = self.by_id(&self.members);
        config_text(members.into_iter().map(|(id, member)| (id, &member.spec)), self.version.0)
    }

    pub fn id_of(&self, slot: Slot) -> ServerId {
        self.slots.id_of(slot)
    }

    /// The slot of a server. A server that is no member has the slot of its own number, unless another server has that.
    /// A standalone server has the slot that it would get as the first member.
    pub fn slot_of(&self, id: ServerId) -> Option<Slot> {
        let alone = || Slots::default().assign([(id, ())].into(), |_| false)?.into_keys().next();
        self.slots.slot_of(id).or_else(|| alone().filter(|_| self.members.is_empty()))
    }

    /// Re-keys `members`, which are current or pending members, by server id.
    pub fn by_id<'m>(&self, members: &'m BTreeMap<Slot, Member>) -> BTreeMap<ServerId, &'m Member> {
        members.iter().map(|(&slot, member)| (self.id_of(slot), member)).collect()
    }

    /// The first members of an ensemble. `slots` are their earlier slots. `None` if there are more members than slots.
    pub(crate) fn initial(
        version: Zxid,
        mut slots: Slots,
        members: BTreeMap<ServerId, Member>,
        voters: BTreeSet<NodeId>,
    ) -> Option<Membership> {
        let members = slots.assign(members, |_| false)?;
        let nodes: BTreeSet<NodeId> = members.values().filter_map(|member| member.node).collect();
        let learners = nodes.difference(&voters).copied().collect();
        Some(Membership { version, members, slots, voters, learners, ..Membership::default() })
    }

    /// The slot of the member with this node.
    pub fn server_of(&self, node: NodeId) -> Option<Slot> {
        let target = match self.pending.as_ref().map(|pending| &pending.change) {
            Some(PendingChange::Reconfig { target, .. }) => Some(target),
            Some(&PendingChange::Replace { server, node: new }) if new == node => return Some(server),
            Some(PendingChange::Replace { .. }) | None => None,
        };
        let of = |members: &BTreeMap<Slot, Member>| {
            members.iter().find(|(_, member)| member.node == Some(node)).map(|(&server, _)| server)
        };
        of(&self.members).or_else(|| target.and_then(of))
    }

    /// Whether the pending change may be finished. Every target server that has a node must have its role, no other
    /// node may vote, and the voters must be a majority of the target voters. A target server that has not connected
    /// yet joins later.
    pub fn may_finish(&self) -> bool {
        if self.pending.is_none() {
            return false;
        }
        let wanted = self.wanted();
        let mut voters = 0;
        for member in wanted.values() {
            let Some(node) = member.node else { continue };
            let list = if member.spec.votes() { &self.voters } else { &self.learners };
            if !list.contains(&node) {
                return false;
            }
            voters += usize::from(member.spec.votes());
        }
        voters == self.voters.len() && self.is_quorum(&wanted)
    }

    /// Whether a majority of the target voters is connected. If not for some time, the leader abandons a client's
    /// reconfig with [`NewConfigNoQuorum`](ostler_types::ErrorCode::NewConfigNoQuorum).
    pub fn has_target_quorum(&self, is_connected: impl Fn(Slot) -> bool) -> bool {
        let wanted = self.wanted();
        let voters = wanted.iter().filter(|(_, member)| member.spec.votes());
        Quorum::holds(voters, |(&server, _)| is_connected(server))
    }

    /// Returns how many more nodes must vote before they are as many as a majority of the voting members, or of the target of the
    /// pending change. This is 0 except while a single server expands, or a member's disk is replaced. The lines of a sole voter
    /// count only once they are in effect, because its file may have changed again.
    pub fn voters_short_of_majority(&self) -> usize {
        let short = |members: &BTreeMap<Slot, Member>| {
            let majority = Quorum::of(members.values().filter(|member| member.spec.votes()).count()).size();
            majority.saturating_sub(self.voters.len())
        };
        if self.voters.len() == 1 && self.pending_lines().is_some() {
            return short(&self.members);
        }
        short(&self.members).min(short(&self.wanted()))
    }

    /// Whether the present voters include a majority of the voters in `wanted`.
    fn is_quorum(&self, wanted: &BTreeMap<Slot, Member>) -> bool {
        let voters = wanted.values().filter(|member| member.spec.votes());
        Quorum::holds(voters, |member| member.node.is_some_and(|node| self.voters.contains(&node)))
    }

    /// The members after the pending change; without one, the present members.
    fn wanted(&self) -> BTreeMap<Slot, Member> {
        match self.pending.as_ref().map(|pending| &pending.change) {
            None => self.members.clone(),
            Some(PendingChange::Reconfig { target, .. }) => target.clone(),
            Some(&PendingChange::Replace { server, node }) => {
                let mut members = self.members.clone();
                if let Some(member) = members.get_mut(&server) {
                    member.node = Some(node);
                }
                members
            }
        }
    }

    /// Applies a membership entry as raft does, and notes whose node it is. Returns whether the entry took effect: raft
    /// ignores node 0 and refuses to remove the last voter.
    pub(crate) fn apply(&mut self, change: MembershipChange, server: Option<Slot>) -> bool {
        let (MembershipChange::AddVoter { node }
        | MembershipChange::AddLearner { node }
        | MembershipChange::Remove { node }) = change;
        let last_voter = self.voters.len() == 1 && self.voters.contains(&node);
        let votes = matches!(change, MembershipChange::AddVoter { .. });
        if node == NodeId::NONE || (last_voter && !votes) {
            return false;
        }
        let is_added = !matches!(change, MembershipChange::Remove { .. });
        set(&mut self.voters, node, votes);
        set(&mut self.learners, node, is_added && !votes);
        match server {
            Some(server) if is_added => self.bind(server, node),
            Some(server) => self.forget_replaced(server, node),
            None => {}
        }
        true
    }

    /// Notes that `node` is the disk of `server` and of no other member.
    fn bind(&mut self, server: Slot, node: NodeId) {
        let target = match self.pending.as_mut().map(|pending| &mut pending.change) {
            Some(PendingChange::Reconfig { target, .. }) => Some(target),
            Some(PendingChange::Replace { .. }) | None => None,
        };
        for members in [Some(&mut self.members), target].into_iter().flatten() {
            for (&other, member) in members.iter_mut() {
                if other == server {
                    member.node = Some(node);
                } else if member.node == Some(node) {
                    member.node = None;
                }
            }
        }
    }

    /// Forgets the old node of a member that has returned with a new disk.
    fn forget_replaced(&mut self, server: Slot, removed: NodeId) {
        let is_replaced = self.pending.as_ref().is_some_and(|pending| {
            matches!(pending.change, PendingChange::Replace { server: of, node } if of == server && node != removed)
        });
        if let Some(member) = self.members.get_mut(&server)
            && is_replaced
            && member.node == Some(removed)
        {
            member.node = None;
        }
    }

    /// Whether [`Command::BeginReplace`](crate::Command::BeginReplace) would be accepted: no change is pending,
    /// `server` is a member with another node or none, and `node` belongs to no member.
    pub fn may_replace(&self, server: Slot, node: NodeId) -> bool {
        let has_other = self.members.get(&server).is_some_and(|member| member.node != Some(node));
        let is_new = node != NodeId::NONE
            && !self.voters.contains(&node)
            && !self.learners.contains(&node)
            && self.server_of(node).is_none();
        self.pending.is_none() && has_other && is_new
    }
}

fn set(nodes: &mut BTreeSet<NodeId>, node: NodeId, is_in: bool) {
    if is_in {
        nodes.insert(node);
    } else {
        nodes.remove(&node);
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::{Generation, Sequence, SessionId};

    use super::*;

    fn membership() -> Membership {
        let member = |number: u8, line: &str| {
            let spec = ServerSpec::parse(line).unwrap();
            (Slot(number), Member { node: Some(NodeId(number.into())), spec })
        };
        let members = [member(1, "a:1:2"), member(2, "b:1:2"), member(3, "c:1:2:observer")];
        Membership {
            version: Zxid(0xab),
            members: members.into(),
            voters: [NodeId(1), NodeId(2)].into(),
            learners: [NodeId(3)].into(),
            ..Membership::default()
        }
    }

    #[test]
    fn a_quorum_is_one_of_the_wanted_voters() {
        let mut membership = membership();
        assert!(membership.has_target_quorum(|server| server <= Slot(2)));
        assert!(!membership.has_target_quorum(|server| server != Slot(2)), "observers do not count");
        let target = membership.members.iter().filter(|(server, _)| **server != Slot(2));
        let target = target.map(|(&server, member)| (server, member.clone())).collect();
        let id = WriteId { session: SessionId(1), generation: Generation(1), sequence: Sequence(1) };
        let change = PendingChange::Reconfig { id, target };
        membership.pending = Some(PendingReconfig { begun: LogIndex(1), change });
        assert!(membership.has_target_quorum(|server| server == Slot(1)));
        assert!(!membership.has_target_quorum(|server| server == Slot(2)));
    }

    #[test]
    fn nodes_are_known_by_their_servers() {
        let mut membership = membership();
        assert_eq!(
            [1, 3, 9].map(|node| membership.server_of(NodeId(node))),
            [Some(Slot(1)), Some(Slot(3)), None]
        );
        let change = PendingChange::Replace { server: Slot(2), node: NodeId(9) };
        membership.pending = Some(PendingReconfig { begun: LogIndex(1), change });
        assert_eq!([2, 9].map(|node| membership.server_of(NodeId(node))), [Some(Slot(2)); 2]);
        assert_eq!([1, 8].map(|node| membership.server_of(NodeId(node))), [Some(Slot(1)), None]);
        assert_eq!(Membership::default().config_text(), "");
        assert!(membership.config_text().ends_with("server.3=c:1:2:observer\nversion=ab"));
    }

    #[test]
    fn a_server_with_a_large_number_has_a_slot_only_as_a_member_or_alone() {
        let slots =
            |membership: Membership| [3, 7, 1001].map(|id| membership.slot_of(ServerId::new(id).unwrap()));
        assert_eq!(slots(membership()), [Some(Slot(3)), Some(Slot(7)), None]);
        assert_eq!(slots(Membership::default()), [3, 7, 254].map(|slot| Some(Slot(slot))));
    }

    #[test]
    fn a_server_does_not_join_with_the_node_of_another_or_with_none() {
        let mut membership = membership();
        membership.members.insert(Slot(4), Member { node: None, spec: ServerSpec::parse("d:1:2").unwrap() });
        let step = |node| membership.next_step(NodeId(1), |_| Some(node), |_| true, |_| true, false);
        assert_eq!([NodeId(2), NodeId::NONE].map(step), [Step::Idle, Step::Idle]);
        let change = MembershipChange::AddLearner { node: NodeId(4) };
        assert_eq!(step(NodeId(4)), Step::Change { change, server: Some(Slot(4)) });
    }

    #[test]
    fn a_node_that_has_joined_without_a_server_is_named_before_it_votes() {
        let mut membership = membership();
        membership.members.insert(Slot(4), Member { node: None, spec: ServerSpec::parse("d:1:2").unwrap() });
        let change = MembershipChange::AddLearner { node: NodeId(4) };
        membership.apply(change, None);
        let step = membership.next_step(NodeId(1), |_| Some(NodeId(4)), |_| true, |_| true, false);
        assert_eq!(step, Step::Change { change, server: Some(Slot(4)) });
    }

    #[test]
    fn a_standalone_server_has_no_step_to_take() {
        assert_eq!(
            Membership::default().next_step(NodeId(1), |_| None, |_| true, |_| true, false),
            Step::Idle
        );
    }

    #[test]
    fn a_node_is_the_disk_of_one_server() {
        let mut membership = membership();
        membership.apply(MembershipChange::AddVoter { node: NodeId(2) }, Some(Slot(3)));
        let nodes = membership.members.values().map(|member| member.node);
        assert_eq!(Vec::from_iter(nodes), [Some(NodeId(1)), None, Some(NodeId(2))]);
    }

    #[test]
    fn the_change_of_an_observers_disk_may_finish_when_the_new_node_learns() {
        let mut membership = membership();
        assert!(!membership.may_finish(), "nothing is pending");
        let change = PendingChange::Replace { server: Slot(3), node: NodeId(9) };
        membership.pending = Some(PendingReconfig { begun: LogIndex(1), change });
        assert!(!membership.may_finish());
        membership.apply(MembershipChange::AddLearner { node: NodeId(9) }, Some(Slot(3)));
        assert!(membership.may_finish());
    }
}
