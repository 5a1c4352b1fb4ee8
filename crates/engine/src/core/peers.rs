//! The table of the other servers: which nodes vote, the links to them, and the announcements of those that have not joined.
//!
//! Invariants:
//! * No node is both a voter and a learner.
//! * A link stays in the table when it goes down, so that its node's server id remains known.
//! * A new link ends its server's announcement as uninitialized.

use std::collections::BTreeMap;

use ostler_replication::Nodes;
use ostler_tree::Membership;
use ostler_types::quorum::Quorum;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{NodeId, ServerId, Slot};

use super::announcements::{Announcements, TTL_MS};

/// A prospective member that has been silent for this long is removed. It is added again when it returns.
const PROSPECTIVE_TTL_MS: u64 = 30_000;
const MAX_UNAUTHENTICATED: usize = 254;
/// A follower that has sent nothing for this long may have stopped. It reports every 100 ms.
const RESPONSIVE_MS: Millis = Millis(500);
/// A linked server that has sent nothing for this long is shown as unreachable.
const SILENT_MS: Millis = Millis(3_000);

/// The last link to another node. Only [`Peers`] can change it.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) server: ServerId,
    /// The negotiated version of the peer protocol.
    pub(super) version: u16,
    pub(super) is_up: bool,
    /// Arrival time of the last frame.
    pub(super) heard: MonoTime,
    /// The time at which the link was last reported as up or down.
    pub(super) changed: MonoTime,
    /// Whether the node's port has refused a connection since the link was last up.
    has_stopped: bool,
}

impl Link {
    pub(super) fn is_responsive(&self, now: MonoTime) -> bool {
        now.since(self.heard) < RESPONSIVE_MS
    }
}

#[derive(Debug, Default)]
pub(super) struct Peers {
    own: NodeId,
    /// The voters and learners, according to the applied entries.
    nodes: Nodes,
    links: BTreeMap<NodeId, Link>,
    uninitialized: Announcements<ServerId, NodeId>,
    /// The servers that an unauthenticated peer has claimed to be, uninitialized.
    unauthenticated: Announcements<ServerId, ()>,
    /// The authenticated servers that have never been members.
    prospective: Announcements<ServerId, NodeId, PROSPECTIVE_TTL_MS>,
}

impl Peers {
    pub(super) fn new(own: NodeId) -> Peers {
        Peers { own, ..Peers::default() }
    }

    pub(super) fn own(&self) -> NodeId {
        self.own
    }

    pub(super) fn set_nodes(&mut self, nodes: Nodes) {
        assert!(!nodes.learners.iter().any(|node| nodes.voters.contains(node)), "a learner has no vote");
        self.nodes = nodes;
    }

    pub(super) fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    pub(super) fn voters(&self) -> &[NodeId] {
        &self.nodes.voters
    }

    /// Returns the voters and learners, without this server.
    pub(super) fn other_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.voters.iter().chain(&self.nodes.learners).copied().filter(|&node| node != self.own)
    }

    /// Whether a node is a voter or a learner.
    pub(super) fn has_node(&self, node: NodeId) -> bool {
        self.nodes.voters.contains(&node) || self.nodes.learners.contains(&node)
    }

    pub(super) fn has_own_node(&self) -> bool {
        self.has_node(self.own)
    }

    pub(super) fn link_up(&mut self, node: NodeId, server: ServerId, version: u16, now: MonoTime) {
        self.links.insert(
            node,
            Link { server, version, is_up: true, heard: now, changed: now, has_stopped: false },
        );
        self.uninitialized.remove(server);
    }

    pub(super) fn link_down(&mut self, node: NodeId, has_stopped: bool, now: MonoTime) {
        if let Some(link) = self.links.get_mut(&node) {
            (link.is_up, link.changed) = (false, now);
            link.has_stopped |= has_stopped;
        }
    }

    pub(super) fn heard_from(&mut self, node: NodeId, now: MonoTime) {
        if let Some(link) = self.links.get_mut(&node) {
            link.heard = now;
        }
    }

    pub(super) fn link(&self, node: NodeId) -> Option<&Link> {
        self.links.get(&node)
    }

    /// Returns all links, also those that are down.
    pub(super) fn links(&self) -> impl Iterator<Item = (NodeId, &Link)> {
        self.links.iter().map(|(&node, link)| (node, link))
    }

    pub(super) fn links_up(&self) -> impl Iterator<Item = (NodeId, &Link)> {
        self.links().filter(|(_, link)| link.is_up)
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        self.link(node).is_some_and(|link| link.is_up)
    }

    pub(super) fn is_own_or_up(&self, node: NodeId) -> bool {
        node == self.own || self.is_up(node)
    }

    /// Whether the link to a node is up, and has recently delivered something.
    pub(super) fn is_heard(&self, node: NodeId, now: MonoTime) -> bool {
        self.link(node).is_some_and(|link| link.is_up && now.since(link.heard) < SILENT_MS)
    }

    /// Whether this process has had a link to a node, which may be down now.
    pub(super) fn has_linked(&self, node: NodeId) -> bool {
        self.links.contains_key(&node)
    }

    pub(super) fn nodes_up(&self) -> impl Iterator<Item = NodeId> {
        self.links_up().map(|(node, _)| node)
    }

    /// Whether so many voters have exited that the others form no quorum.
    pub(super) fn is_quorum_stopped(&self) -> bool {
        !Quorum::holds(self.voters(), |&node| self.link(node).is_none_or(|link| !link.has_stopped))
    }

    pub(super) fn slot_of(&self, node: NodeId, members: &Membership) -> Option<Slot> {
        members.server_of(node).or_else(|| members.slot_of(self.link(node)?.server))
    }

    pub(super) fn announce_uninitialized(&mut self, server: ServerId, node: NodeId, now: MonoTime) {
        self.uninitialized.record(server, node, now);
    }

    pub(super) fn announce_unauthenticated(&mut self, server: ServerId, now: MonoTime) {
        if self.unauthenticated.iter(now).count() < MAX_UNAUTHENTICATED {
            self.unauthenticated.record(server, (), now);
        }
    }

    /// Of two running servers with the same id, the first one stays.
    pub(super) fn announce_prospective(&mut self, server: ServerId, node: NodeId, now: MonoTime) {
        if !self.prospective.get(server, now).is_some_and(|&other| other != node && self.is_up(other)) {
            self.prospective.record(server, node, now);
        }
    }

    pub(super) fn prospective(&self, now: MonoTime) -> impl Iterator<Item = (ServerId, NodeId)> {
        self.prospective.iter(now).map(|(server, &node)| (server, node))
    }

    /// Forgets the prospective members that have been added. They must stop serving if they are removed later.
    pub(super) fn forget_added(&mut self, members: &Membership) {
        self.prospective.remove_if(|&node| members.members.values().any(|member| member.node == Some(node)));
    }

    /// Returns the node id of a server that is connected, or that has recently announced itself as uninitialized.
    pub(super) fn node_of(&self, server: ServerId, now: MonoTime) -> Option<NodeId> {
        let linked = self.links_up().find(|(_, link)| link.server == server);
        linked.map(|(node, _)| node).or(self.uninitialized.get(server, now).copied())
    }

    /// Whether a member is connected with the disk that holds its vote. An empty disk with the same server id cannot vote. A server
    /// without a node only has to be running.
    pub(super) fn is_reachable(&self, server: ServerId, members: &Membership, now: MonoTime) -> bool {
        match members.slot_of(server).and_then(|slot| members.members.get(&slot)?.node) {
            Some(node) => self.is_own_or_up(node),
            None => {
                self.unauthenticated.get(server, now).is_some()
                    || self.prospective.get_within(server, Millis(TTL_MS), now).is_some()
                    || self.node_of(server, now).is_some()
            }
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    const NOW: MonoTime = MonoTime(1_000);

    /// Returns the table of node 1, which is linked to the other voters.
    pub(in crate::core) fn linked(voters: u8) -> Peers {
        let mut peers = Peers::new(NodeId(1));
        peers.set_nodes(Nodes { voters: (1..=voters.into()).map(NodeId).collect(), learners: Vec::new() });
        (2..=voters).for_each(|id| peers.link_up(NodeId(id.into()), id.into(), crate::peer::VERSION, NOW));
        peers
    }

    #[test]
    fn a_node_stays_known_after_its_link_is_lost() {
        let mut peers = linked(3);
        peers.link_down(NodeId(3), false, NOW);
        assert_eq!([2, 3, 4].map(|node| peers.has_linked(NodeId(node))), [true, true, false]);
        assert_eq!(Vec::from_iter(peers.nodes_up()), [NodeId(2)]);
    }

    #[test]
    fn only_exits_of_half_the_voters_stop_the_quorum() {
        let mut peers = linked(4);
        let after = [(2, true), (3, false), (3, true), (3, false)].map(|(node, has_stopped)| {
            peers.link_down(NodeId(node), has_stopped, NOW);
            peers.is_quorum_stopped()
        });
        assert_eq!(after, [false, false, true, true]);
        peers.link_up(NodeId(3), 3.into(), crate::peer::VERSION, NOW);
        assert!(!peers.is_quorum_stopped());
    }

    #[test]
    fn a_link_ends_the_announcement_as_uninitialized() {
        let mut peers = linked(1);
        peers.announce_uninitialized(2.into(), NodeId(20), NOW);
        assert_eq!(peers.node_of(2.into(), NOW), Some(NodeId(20)));
        peers.link_up(NodeId(2), 2.into(), crate::peer::VERSION, NOW);
        peers.link_down(NodeId(2), false, NOW);
        assert_eq!(peers.node_of(2.into(), NOW), None);
    }
}
