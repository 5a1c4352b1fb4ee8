//! Lets an authenticated server that is no member yet serve as a learner, as ZooKeeper does until the `reconfig` that adds it.
//!
//! The membership does not distinguish such a learner from one that was just removed. So the server itself announces that it has
//! never been a member, and stays a learner as long as it does.

use std::borrow::Cow;

use ostler_tree::{Membership, MembershipChange, Step};
use ostler_types::time::MonoTime;
use ostler_types::{NodeId, Slot};

use crate::core::peers::Peers;

/// Returns the prospective members that are still no members, each with the slot of its own number.
fn waiting(members: &Membership, peers: &Peers, now: MonoTime) -> impl Iterator<Item = (Slot, NodeId)> {
    peers.prospective(now).filter_map(|(server, node)| {
        let slot = members.slot_of(server).filter(|slot| !members.members.contains_key(slot))?;
        members.server_of(node).is_none().then_some((slot, node))
    })
}

/// Returns the membership without their nodes, so that no step removes those.
pub(super) fn hide<'m>(members: &'m Membership, peers: &Peers, now: MonoTime) -> Cow<'m, Membership> {
    let mut shown = Cow::Borrowed(members);
    for (_, node) in waiting(members, peers, now).filter(|_| members.pending.is_none()) {
        shown.to_mut().learners.remove(&node);
    }
    shown
}

/// Returns the step that adds the next of them.
pub(super) fn next_step(members: &Membership, peers: &Peers, now: MonoTime) -> Option<Step> {
    let is_new = |node: &NodeId| !members.learners.contains(node) && !members.voters.contains(node);
    let (slot, node) = waiting(members, peers, now).find(|(_, node)| is_new(node))?;
    Some(Step::Change { change: MembershipChange::AddLearner { node }, server: Some(slot) })
}
