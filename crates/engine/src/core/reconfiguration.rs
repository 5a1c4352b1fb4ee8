//! Chooses the leader's next step toward the target membership, from the members, this server's lines, its peers and the time.
//!
//! Invariants:
//! * A step is proposed only after the previous one is applied or has timed out.
//! * No step leaves the connected voters without a majority. For a `reconfig`, only those count whose files have its lines.
//! * As in ZooKeeper, a change is refused before it begins if half of its voters are not connected. An expansion waits instead.

mod prospective;

use std::collections::{BTreeMap, BTreeSet};

use ostler_replication::MembershipEntry;
use ostler_tree::{
    Command, Membership, MembershipChange, PendingChange, ServerLines, Settings, Step, placeholder,
};
use ostler_types::member::ServerSpec;
use ostler_types::quorum::Quorum;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{LogIndex, NodeId, ServerId, Slot};

use super::edited_lines::EditedLines;
use super::expansion::ExpansionProgress;
use super::peers::Peers;
use super::pending_change::abandon_pending;
use super::settings::CoreSettings;
use crate::address_book::SharedAddressBook;
use crate::codec::command::membership_context;
use crate::identity::share_address;

/// Maximum lag, in entries, at which a learner may be promoted to voter.
const CAUGHT_UP_ENTRIES: u64 = 1_024;
/// Time that a reconfig waits for missing servers before it is abandoned.
const RECONFIG_TIMEOUT_MS: Millis = Millis(30_000);
/// Time after an election during which the leader may not have links to all running servers yet.
const NEW_LEADER_MS: Millis = Millis(2_000);
/// Time that a reconfig waits for servers that are running but have not joined. After that, a majority of its servers is enough.
const AWAIT_ABSENT_MS: Millis = Millis(5_000);
/// Time for which a server's old disk must be disconnected before an empty disk may replace it.
const REPLACE_AFTER_MS: Millis = Millis(5_000);
/// Time for which a member must have been linked with other voters, and not with the leader, before one of those gets leadership.
const HAND_OVER_AFTER_MS: Millis = Millis(5_000);
/// Interval between checks for pending membership changes.
const CHECK_INTERVAL_MS: Millis = Millis(50);
/// A proposed step of membership that has not applied after this time is proposed again.
const STEP_TIMEOUT_MS: Millis = Millis(2_000);

/// The progress of membership changes under one leader.
#[derive(Debug, Default)]
pub(super) struct Reconfiguration {
    leading_since: MonoTime,
    /// When the last step was proposed, and the log index that must be passed before the next one.
    proposed: Option<(MonoTime, LogIndex)>,
    /// Time since which servers have been missing.
    waiting_since: Option<MonoTime>,
    /// Time since which a member has been linked only with other voters.
    unreached_since: Option<MonoTime>,
    /// The pending change, if enough of its servers were connected when it began.
    accepted: Option<LogIndex>,
    accepted_at: MonoTime,
    /// The pending change, if a server that it lacks has been seen running.
    awaited: Option<LogIndex>,
    /// Time of the next periodic check, and the applied index at the last check.
    next_check: MonoTime,
    seen: LogIndex,
    /// Whether the last check found work. If so, the next applied entry triggers another check.
    is_in_progress: bool,
}

pub(super) struct Inputs<'a> {
    pub(super) settings: &'a CoreSettings,
    /// The settings in the state.
    pub(super) logged: &'a Settings,
    pub(super) members: &'a Membership,
    pub(super) peers: &'a Peers,
    pub(super) expansion: &'a ExpansionProgress,
    /// The end of the leader's log.
    pub(super) last: LogIndex,
    /// The match index of each other node.
    pub(super) matched: BTreeMap<NodeId, LogIndex>,
    pub(super) now: MonoTime,
}

#[derive(Debug, PartialEq)]
pub(super) enum Action {
    Propose(Command<'static>),
    /// Propose this entry, and call [`Reconfiguration::proposed`] if Raft takes it.
    Change(MembershipEntry),
    TransferTo(NodeId),
    /// Transfer leadership to the best voter in these lines.
    TransferToListed(ServerLines),
    /// Transfer leadership to the best of these voters, which reach a member that the leader does not.
    TransferToReach(ServerId, Vec<NodeId>),
}

impl Inputs<'_> {
    /// Returns the entry that began the pending change.
    fn begun(&self) -> Option<LogIndex> {
        self.members.pending.as_ref().map(|pending| pending.begun)
    }

    fn is_confirmed(&self, server: ServerId, node: NodeId) -> bool {
        self.settings.address_book.as_ref().is_none_or(|book| book.lock().confirms(server, node))
    }

    /// Whether a server that is no member has answered at its line. A leader whose own lines lack it must rely on its call.
    fn has_found(&self, server: ServerId) -> bool {
        let is_listed =
            self.settings.address_book.as_ref().is_some_and(|it| it.lock().table().contains_key(&server));
        match self.peers.node_of(server, self.now) {
            Some(node) if is_listed => self.is_confirmed(server, node),
            _ => !is_listed && self.peers.is_reachable(server, self.members, self.now),
        }
    }

    /// Returns the address book if the pending change waits for the files. They have the lines of a change that has come from them.
    fn book_of_reconfig(&self) -> Option<&SharedAddressBook> {
        let is_reconfig = matches!(self.members.pending.as_ref()?.change, PendingChange::Reconfig { .. });
        self.settings
            .address_book
            .as_ref()
            .filter(|_| is_reconfig && self.members.pending_lines().is_none())
            .inspect(|book| book.lock().observe(self.members))
    }

    /// Whether a node is connected, and would find the servers of the pending change after a crash.
    fn is_ready(&self, node: NodeId) -> bool {
        let server = self.members.server_of(node).map(|slot| self.members.id_of(slot));
        let has_rewritten =
            |book: &SharedAddressBook| server.is_some_and(|it| book.lock().rewritten_by().contains(&it));
        self.peers.is_own_or_up(node) && self.book_of_reconfig().is_none_or(has_rewritten)
    }

    fn is_reachable(&self, slot: Slot) -> bool {
        self.peers.is_reachable(self.members.id_of(slot), self.members, self.now)
    }
}

impl Reconfiguration {
    pub(super) fn new(leading_since: MonoTime) -> Reconfiguration {
        Reconfiguration { leading_since, ..Reconfiguration::default() }
    }

    pub(super) fn leading_since(&self) -> MonoTime {
        self.leading_since
    }

    pub(super) fn is_in_progress(&self) -> bool {
        self.is_in_progress
    }

    /// Returns whether to [check](Self::check) now: the last step is complete, and new entries were applied or the interval has passed.
    pub(super) fn take_due(&mut self, applied: LogIndex, now: MonoTime) -> bool {
        self.proposed.take_if(|(since, last)| applied > *last || now.since(*since) >= STEP_TIMEOUT_MS);
        // Ordinary writes must not trigger checks while no change is in progress.
        let has_applied_more = self.is_in_progress && self.seen != applied;
        let is_due = self.proposed.is_none() && (now >= self.next_check || has_applied_more);
        if is_due {
            (self.next_check, self.seen) = (now + CHECK_INTERVAL_MS, applied);
        }
        is_due
    }

    /// Records a step, which is complete when an entry after `last` is applied.
    pub(super) fn proposed(&mut self, last: LogIndex, now: MonoTime) {
        assert!(self.proposed.replace((now, last)).is_none(), "one step is proposed at a time");
    }

    /// Returns the actions of the next step, in order.
    pub(super) fn check(&mut self, inputs: &Inputs<'_>, edits: &mut EditedLines) -> Vec<Action> {
        let &Inputs { settings, members, peers, expansion, now, .. } = inputs;
        if members.members.is_empty() {
            return Vec::new();
        }
        if expansion.follows_outdated_lines(members, settings, peers) {
            return self.abandon(inputs);
        }
        let mut actions = if inputs.begun().is_none() { follow_edits(inputs, edits) } else { Vec::new() };
        if !expansion.must_delay(members, settings, peers, now) {
            actions.extend(self.advance(inputs));
        }
        actions.extend(self.reach_all(inputs));
        actions
    }

    /// Asks for another leader if this server [cannot reach](crate::address_book::AddressBook::unreached_member) a member.
    fn reach_all(&mut self, inputs: &Inputs<'_>) -> Option<Action> {
        let (book, since) = (inputs.settings.address_book.as_ref()?.lock(), self.unreached_since.take());
        let (member, voters) = book.unreached_member().filter(|_| inputs.begun().is_none())?;
        let since = *self.unreached_since.insert(since.unwrap_or(inputs.now));
        (inputs.now.since(since) >= HAND_OVER_AFTER_MS).then_some(Action::TransferToReach(member, voters))
    }

    fn advance(&mut self, inputs: &Inputs<'_>) -> Vec<Action> {
        let (&Inputs { members, peers, now, .. }, begun) = (inputs, inputs.begun());
        // The replacement may be that of an earlier leader, which had no quorum to commit it.
        let replaced = members.replaced_node().map(|(_, old)| old);
        match replaced {
            Some(old) if peers.is_own_or_up(old) => return self.abandon(inputs),
            Some(old) if !self.is_gone(old, peers, now) => return Vec::new(),
            _ => {}
        }
        let step = match self.next_step(&prospective::hide(members, peers, now), inputs) {
            Step::Idle => prospective::next_step(members, peers, now).unwrap_or(Step::Idle),
            step => step,
        };
        self.is_in_progress = begun.is_some() || step != Step::Idle;
        if begun.is_some() && begun != self.accepted {
            // Its member counts as unreachable, but the replacement of a learner costs no vote.
            let replaces_learner = replaced.is_some_and(|old| members.learners.contains(&old));
            if inputs.expansion.is_complete()
                && !replaces_learner
                && !members.has_target_quorum(|slot| inputs.is_reachable(slot))
            {
                return if now.since(self.leading_since) >= NEW_LEADER_MS {
                    self.abandon(inputs)
                } else {
                    Vec::new()
                };
            }
            self.accepted_at = now;
        }
        self.accepted = begun;
        if let Some(actions) = self.take_step(step, inputs) {
            self.waiting_since = None;
            return actions;
        }
        let waited = now.since(*self.waiting_since.get_or_insert(now));
        if waited > RECONFIG_TIMEOUT_MS { self.abandon(inputs) } else { Vec::new() }
    }

    fn next_step(&mut self, members: &Membership, inputs: &Inputs<'_>) -> Step {
        let &Inputs { peers, last, now, .. } = inputs;
        let node_of = |slot| {
            let server = members.id_of(slot);
            peers.node_of(server, now).filter(|&node| inputs.is_confirmed(server, node))
        };
        // A node with an empty log is never caught up, however short the leader's log is.
        let is_caught_up = |node| {
            let matched = inputs.matched.get(&node).map_or(0, |matched| matched.0);
            matched > 0 && matched + CAUGHT_UP_ENTRIES >= last.0
        };
        let is_responsive = |node| peers.is_heard(node, now);
        let step = |awaits_absent| {
            members.next_step(peers.own(), node_of, is_caught_up, is_responsive, awaits_absent)
        };
        let is_early = self.accepted != inputs.begun() || now.since(self.accepted_at) < AWAIT_ABSENT_MS;
        let next = step(is_early);
        let Step::Wait { absent, .. } = &next else { return next };
        // A running server can be unreachable for a moment, as when it takes over the id of a removed one.
        if absent.iter().any(|&slot| inputs.is_reachable(slot)) {
            self.awaited = inputs.begun();
        }
        if is_early && self.awaited != inputs.begun() { step(false) } else { next }
    }

    /// Returns `None` if servers must connect first.
    fn take_step(&mut self, step: Step, inputs: &Inputs<'_>) -> Option<Vec<Action>> {
        let peers = inputs.peers;
        let is_up = |node: &NodeId| peers.is_up(*node);
        match step {
            Step::Idle => Some(self.replacements(inputs)),
            // The node that a member waits for may never arrive.
            Step::Wait { .. } if inputs.begun().is_none() => Some(self.replacements(inputs)),
            Step::Change { change, server } => keeps_quorum(change, peers, |node| inputs.is_ready(node))
                .then(|| vec![Action::Change(to_entry(change, server))]),
            Step::HandOver { to } => {
                let best = to.into_iter().filter(is_up).max_by_key(|node| inputs.matched.get(node).copied());
                Some(vec![Action::TransferTo(best?)])
            }
            Step::Finish => inputs
                .book_of_reconfig()
                .is_none_or(|book| book.lock().may_finish())
                .then(|| self.finish(inputs)),
            // Connected servers that lag are catching up. There is no timeout, because the time depends on the snapshot's size.
            Step::Wait { absent, behind } => (absent.is_empty() && behind.iter().all(is_up)).then(Vec::new),
        }
    }

    fn finish(&mut self, inputs: &Inputs<'_>) -> Vec<Action> {
        let Some(begun) = inputs.begun() else { return Vec::new() };
        self.proposed(inputs.last, inputs.now);
        let mut actions = vec![Action::Propose(Command::FinishReconfig { begun })];
        actions.extend(inputs.settings.is_standalone.then_some(Action::Propose(Command::ForgetMembers)));
        actions
    }

    fn abandon(&mut self, inputs: &Inputs<'_>) -> Vec<Action> {
        let Some(command) = abandon_pending(inputs.members) else { return Vec::new() };
        self.proposed(inputs.last, inputs.now);
        self.waiting_since = None;
        vec![Action::Propose(command)]
    }

    /// Proposes linked nodes in place of absent ones. A node that joined in an abandoned change no longer announces itself as uninitialized.
    fn replacements(&self, inputs: &Inputs<'_>) -> Vec<Action> {
        let &Inputs { members, peers, now, .. } = inputs;
        let linked = peers.links_up().filter(|&(node, link)| inputs.is_confirmed(link.server, node));
        let commands =
            linked.filter_map(|(node, link)| self.replacement(link.server, node, members, peers, now));
        commands.map(Action::Propose).collect()
    }

    /// Whether a disk has been disconnected long enough to be replaced. The delay keeps a restarting server from being replaced by an empty
    /// one that has the same server id by mistake.
    fn is_gone(&self, node: NodeId, peers: &Peers, now: MonoTime) -> bool {
        let absent_since =
            peers.link(node).map_or(self.leading_since, |link| link.changed.max(self.leading_since));
        !peers.is_own_or_up(node) && now.since(absent_since) >= REPLACE_AFTER_MS
    }

    /// Returns the command with which `node` replaces the old disk of `server`, if that disk [is gone](Self::is_gone).
    pub(super) fn replacement(
        &self,
        server: ServerId,
        node: NodeId,
        members: &Membership,
        peers: &Peers,
        now: MonoTime,
    ) -> Option<Command<'static>> {
        let server = members.slot_of(server)?;
        let old = members.members.get(&server)?.node?;
        (self.is_gone(old, peers, now) && members.may_replace(server, node))
            .then_some(Command::BeginReplace { server, node })
    }
}

/// Begins the change to the edited lines of a majority, if it can succeed. No change may be pending.
fn follow_edits(inputs: &Inputs<'_>, edits: &mut EditedLines) -> Vec<Action> {
    let &Inputs { settings, logged, members, peers, now, .. } = inputs;
    let corrected = inputs.expansion.corrected_lines(members, settings, peers);
    let is_expanding = corrected.is_some();
    if let Some(lines) = corrected {
        edits.record(peers.own(), lines, now);
    }
    let Some(mut lines) =
        edits.poll_agreed(members, now).filter(|_| is_expanding || !logged.reconfig_enabled)
    else {
        return Vec::new();
    };
    if !is_expanding && settings.address_book.is_some() {
        // A server gets an address only from a link, because the lines of a copy may still name its original.
        let stored = members.lines();
        for (&server, line) in &mut lines {
            match stored.get(&server) {
                Some(stored) if share_address(line, stored) => {}
                Some(stored) => *line = ServerSpec { role: line.role, ..stored.clone() },
                None if inputs.has_found(server) => {}
                None => *line = placeholder(server, line.role),
            }
        }
        if lines == stored {
            return Vec::new();
        }
    }
    let voters = lines.iter().filter(|(_, line)| line.votes());
    if !Quorum::holds(voters, |(&server, _)| peers.is_reachable(server, members, now)) {
        // New servers contact only the servers in their lines, so a leader that is about to leave cannot see them.
        let is_leaving =
            members.server_of(peers.own()).is_some_and(|own| !lines.contains_key(&members.id_of(own)));
        return Vec::from_iter(is_leaving.then_some(Action::TransferToListed(lines)));
    }
    let mut actions = Vec::new();
    if logged.feature_level < Settings::EDITED_LINES {
        let settings = Settings { feature_level: Settings::EDITED_LINES, ..settings.replicated };
        actions.push(Action::Propose(Command::Configure(settings)));
    }
    actions.push(Action::Propose(Command::FollowLines { version: members.version, lines }));
    actions
}

/// Whether the ready voters still form a majority after this change. Otherwise a permanently lost voter could
/// leave the ensemble without a quorum, unable to commit even a replacement.
pub(super) fn keeps_quorum(
    change: MembershipChange,
    peers: &Peers,
    is_ready: impl Fn(NodeId) -> bool,
) -> bool {
    let (leaving, joining) = match change {
        MembershipChange::AddVoter { node } => (None, Some(node)),
        MembershipChange::AddLearner { node } | MembershipChange::Remove { node } => (Some(node), None),
    };
    let voters = peers.voters().iter().copied().filter(|&node| Some(node) != leaving);
    let voters: BTreeSet<NodeId> = voters.chain(joining).collect();
    // A change that leaves the voters as they are cannot lose the majority.
    voters.len() == peers.voters().len() || Quorum::holds(voters, is_ready)
}

fn to_entry(change: MembershipChange, server: Option<Slot>) -> MembershipEntry {
    use ostler_replication::Step;
    let (step, node) = match change {
        MembershipChange::AddVoter { node } => (Step::AddVoter, node),
        MembershipChange::AddLearner { node } => (Step::AddLearner, node),
        MembershipChange::Remove { node } => (Step::Remove, node),
    };
    let context = server
        .map_or_else(Default::default, |server| bytes::Bytes::copy_from_slice(&membership_context(server)));
    MembershipEntry { step, node, context }
}

#[cfg(test)]
mod tests;
