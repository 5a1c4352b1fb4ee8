//! Computes the steps from one membership to another, one node at a time.
//!
//! Sets of voters that differ by one node have overlapping majorities, so no joint consensus is needed. Nodes are added
//! before others leave. The leader hands over before it leaves.

use std::collections::{BTreeMap, BTreeSet};

use ostler_types::{NodeId, Slot};

use super::{Member, Membership, MembershipChange, PendingChange};

/// The leader's next step in a membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Do nothing: every member's node has its role.
    Idle,
    /// Propose a membership entry. Ask for the next step when it has been applied.
    Change {
        /// The entry.
        change: MembershipChange,
        /// The server whose node it is, for the entry's context.
        server: Option<Slot>,
    },
    /// Wait for servers. Ask again when one has connected or caught up.
    Wait {
        /// Target servers that have not connected.
        absent: Vec<Slot>,
        /// Nodes that are to vote once they have caught up.
        behind: Vec<NodeId>,
    },
    /// Transfer leadership to one of these voters; the new leader continues the change.
    HandOver {
        /// Target voters, at least one.
        to: Vec<NodeId>,
    },
    /// The target is reached: propose [`Command::FinishReconfig`](crate::Command::FinishReconfig).
    Finish,
}

impl Membership {
    /// Returns the next step of the pending change for the leader, whose node is `leader`. Without a pending change,
    /// reconciles the nodes: adds a member that connects for the first time, and removes nodes left by an abandoned
    /// change.
    ///
    /// `node_of` returns the node of a connected server. `caught_up` returns whether a learner has enough of the log to
    /// vote. Nodes for which `is_responsive` is false leave first. With `await_absent`, no node leaves before every target
    /// server has connected. Otherwise a majority of the target voters is enough, as in ZooKeeper.
    pub fn next_step(
        &self,
        leader: NodeId,
        node_of: impl Fn(Slot) -> Option<NodeId>,
        caught_up: impl Fn(NodeId) -> bool,
        is_responsive: impl Fn(NodeId) -> bool,
        await_absent: bool,
    ) -> Step {
        if self.members.is_empty() {
            return Step::Idle;
        }
        if let Some((server, node)) = self.replaced_node() {
            return Step::Change { change: MembershipChange::Remove { node }, server: Some(server) };
        }
        let mut wanted = self.wanted();
        let arrived = find_nodes(&mut wanted, node_of);
        if let Some(step) =
            self.bind_unnamed_node(&arrived).or_else(|| self.next_addition(&wanted, caught_up))
        {
            return step;
        }
        let absent: Vec<Slot> =
            wanted.iter().filter(|(_, member)| member.node.is_none()).map(|(&server, _)| server).collect();
        let to_vote = wanted.values().filter(|member| member.spec.votes()).filter_map(|member| member.node);
        let behind: Vec<NodeId> = to_vote.filter(|node| self.learners.contains(node)).collect();
        let is_pending = self.pending.is_some();
        let waits = !behind.is_empty() || (is_pending && await_absent && !absent.is_empty());
        if waits || !self.is_quorum(&wanted) {
            return Step::Wait { absent, behind };
        }
        let done = if is_pending { Step::Finish } else { Step::Idle };
        self.next_removal(&wanted, leader, is_responsive).unwrap_or(done)
    }

    /// Finds a participating node that no entry has bound to a server, and repeats its entry with the server.
    fn bind_unnamed_node(&self, arrived: &[(Slot, NodeId)]) -> Option<Step> {
        arrived.iter().find_map(|&(server, node)| {
            let change = if self.voters.contains(&node) {
                MembershipChange::AddVoter { node }
            } else if self.learners.contains(&node) {
                MembershipChange::AddLearner { node }
            } else {
                return None;
            };
            Some(Step::Change { change, server: Some(server) })
        })
    }

    /// Returns the next target node to add: first as a learner, then as a voter once it has caught up.
    fn next_addition(
        &self,
        wanted: &BTreeMap<Slot, Member>,
        caught_up: impl Fn(NodeId) -> bool,
    ) -> Option<Step> {
        wanted.iter().find_map(|(&server, Member { node, spec })| {
            let node = (*node)?;
            let is_learner = self.learners.contains(&node);
            let change = if !is_learner && !self.voters.contains(&node) {
                MembershipChange::AddLearner { node }
            } else if is_learner && spec.votes() && caught_up(node) {
                MembershipChange::AddVoter { node }
            } else {
                return None;
            };
            Some(Step::Change { change, server: Some(server) })
        })
    }

    /// Returns the next node to demote or remove. The leader transfers leadership before it is demoted itself.
    fn next_removal(
        &self,
        wanted: &BTreeMap<Slot, Member>,
        leader: NodeId,
        is_responsive: impl Fn(NodeId) -> bool,
    ) -> Option<Step> {
        let votes =
            |node: NodeId| wanted.values().find(|member| member.node == Some(node)).map(|m| m.spec.votes());
        // The demotion of a responsive voter could otherwise leave the silent ones with half of the votes.
        let (responsive, silent): (Vec<NodeId>, Vec<NodeId>) =
            self.voters.iter().partition(|&&node| is_responsive(node));
        for &node in self.learners.iter().chain(&silent).chain(&responsive).filter(|&&node| node != leader) {
            let change = match votes(node) {
                Some(false) if self.voters.contains(&node) => MembershipChange::AddLearner { node },
                Some(_) => continue,
                // Demote the node now, but remove it only after the change ends, because its clients may be waiting for
                // the result.
                None if self.voters.contains(&node) => MembershipChange::AddLearner { node },
                None if self.pending.is_some() => continue,
                None => MembershipChange::Remove { node },
            };
            return Some(Step::Change { change, server: self.server_of(node) });
        }
        if votes(leader) == Some(true) || !self.voters.contains(&leader) {
            return None;
        }
        let to = self.voters.iter().copied().filter(|&node| votes(node) == Some(true)).collect();
        Some(Step::HandOver { to })
    }

    /// The old node of a member that has returned with a new disk. It leaves first.
    pub fn replaced_node(&self) -> Option<(Slot, NodeId)> {
        let &PendingChange::Replace { server, node } = &self.pending.as_ref()?.change else { return None };
        let old = self.members.get(&server)?.node.filter(|&old| old != node)?;
        let is_there = self.voters.contains(&old) || self.learners.contains(&old);
        is_there.then_some((server, old))
    }
}

/// Gives each wanted server without a node the one it is connected with. Returns these servers.
fn find_nodes(
    wanted: &mut BTreeMap<Slot, Member>,
    node_of: impl Fn(Slot) -> Option<NodeId>,
) -> Vec<(Slot, NodeId)> {
    let taken: BTreeSet<NodeId> = wanted.values().filter_map(|member| member.node).collect();
    let mut arrived = Vec::new();
    for (&server, member) in wanted.iter_mut().filter(|(_, member)| member.node.is_none()) {
        member.node = node_of(server).filter(|node| *node != NodeId::NONE && !taken.contains(node));
        arrived.extend(member.node.map(|node| (server, node)));
    }
    arrived
}
