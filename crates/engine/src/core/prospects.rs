//! Lets an authenticated server that is no member yet serve as a learner, as ZooKeeper does until the `reconfig` that adds it.
//!
//! The membership does not distinguish such a learner from one that was just removed. So the server itself announces that it has
//! never been a member, and stays a learner as long as it does.

use std::borrow::Cow;
use std::collections::BTreeMap;

use ostler_tree::{Membership, MembershipChange, Step};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{NodeId, ServerId, Slot};

use super::Core;
use super::reconfiguration::ANNOUNCEMENT_TTL_MS;
use crate::peer::{LINES_VERSION, PeerFrame};

/// A prospective member that has been silent for this long is removed. It is added again when it returns.
const SILENCE_MS: Millis = Millis(30_000);

/// The node of each prospective member, and the time of its last announcement.
#[derive(Debug, Default)]
pub(super) struct Prospects(BTreeMap<ServerId, (NodeId, MonoTime)>);

impl Prospects {
    /// Returns those that are still no members, each with the slot of its own number.
    fn waiting<'p>(
        &'p self,
        members: &'p Membership,
        now: MonoTime,
    ) -> impl Iterator<Item = (Slot, NodeId)> + 'p {
        self.0.iter().filter_map(move |(&server, &(node, heard))| {
            let slot = members.slot_of(server).filter(|slot| !members.members.contains_key(slot))?;
            (now.since(heard) < SILENCE_MS && members.server_of(node).is_none()).then_some((slot, node))
        })
    }

    /// Whether this server is running. It may be reachable only at the address of the change that adds it.
    pub(super) fn is_running(&self, server: ServerId, now: MonoTime) -> bool {
        self.0.get(&server).is_some_and(|&(_, heard)| now.since(heard) < ANNOUNCEMENT_TTL_MS)
    }

    /// Returns the membership without their nodes, so that no step removes those.
    pub(super) fn hide<'m>(&self, members: &'m Membership, now: MonoTime) -> Cow<'m, Membership> {
        let mut shown = Cow::Borrowed(members);
        for (_, node) in self.waiting(members, now).filter(|_| members.pending.is_none()) {
            shown.to_mut().learners.remove(&node);
        }
        shown
    }

    /// Returns the step that adds the next of them.
    pub(super) fn next_step(&self, members: &Membership, now: MonoTime) -> Option<Step> {
        let is_new = |node: &NodeId| !members.learners.contains(node) && !members.voters.contains(node);
        let (slot, node) = self.waiting(members, now).find(|(_, node)| is_new(node))?;
        Some(Step::Change { change: MembershipChange::AddLearner { node }, server: Some(slot) })
    }
}

impl Core {
    /// Announces that this server has never been a member. The announcement expires, so repeat it until it is one.
    pub fn announce_prospective(&mut self, server: ServerId) {
        self.broadcast(LINES_VERSION, &PeerFrame::Prospective(server));
    }

    /// Records the announcement of an authenticated server that has never been a member.
    pub fn prospective_peer(&mut self, server: ServerId, node: NodeId, now: MonoTime) {
        self.prospects.0.retain(|_, (_, heard)| now.since(*heard) < SILENCE_MS);
        // Of two running servers with the same id, the first one stays.
        let is_linked = |other: &NodeId| self.links.get(other).is_some_and(|link| link.up);
        if !self.prospects.0.get(&server).is_some_and(|(other, _)| *other != node && is_linked(other)) {
            self.prospects.0.insert(server, (node, now));
        }
    }

    /// Forgets the servers that have become members. They must stop serving if they are removed later.
    pub(super) fn forget_added_prospects(&mut self) {
        let is_member = |node: NodeId| {
            self.replica.state().read().membership().members.values().any(|it| it.node == Some(node))
        };
        self.prospects.0.retain(|_, (node, _)| !is_member(*node));
    }
}
