//! Becoming leader, stepping down, and driving membership changes.

use std::collections::{BTreeMap, BTreeSet};

use ostler_replication::{MembershipEntry, Nodes};
use ostler_tree::{Command, Membership, MembershipChange, Settings, Step as NextStep};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{ErrorCode, LogIndex, NodeId, ServerId, Slot};

use super::Core;
use crate::command::{CommandBuffer, membership_context};
use crate::expiry::Leases;
use crate::leader::{EXPIRIES, Leader};
use crate::peer::feature_level_of;

/// Maximum lag, in entries, at which a learner may be promoted to voter.
const CAUGHT_UP_ENTRIES: u64 = 1_024;
/// Time that a reconfig waits for missing servers before it is abandoned.
const RECONFIG_TIMEOUT_MS: Millis = Millis(30_000);
/// Time after an election during which the leader may not have links to all running servers yet.
const NEW_LEADER_MS: Millis = Millis(2_000);
/// Time that a reconfig waits for servers that are running but have not joined. After that, a majority of its servers is enough.
const AWAIT_ABSENT_MS: Millis = Millis(5_000);
/// Validity period of an uninitialized server's announcement.
pub(super) const ANNOUNCEMENT_TTL_MS: Millis = Millis(5_000);
/// Time for which a server's old disk must be disconnected before an empty disk may replace it.
const REPLACE_AFTER_MS: Millis = Millis(5_000);
/// Interval between checks for pending membership changes.
const CHECK_INTERVAL_MS: Millis = Millis(50);
/// A proposed step of membership that has not applied after this time is proposed again.
const STEP_TIMEOUT_MS: Millis = Millis(2_000);

/// The leader's progress with a membership change.
#[derive(Debug, Default)]
pub(super) struct ReconfigProgress {
    /// When the last step was proposed, and the log index that must be passed before the next one.
    proposed: Option<(MonoTime, LogIndex)>,
    /// Time since which servers have been missing.
    waiting_since: Option<MonoTime>,
    /// Time at which this server became leader.
    pub(super) since: MonoTime,
    /// The pending change, if enough of its servers were connected when it began.
    accepted: Option<LogIndex>,
    accepted_at: MonoTime,
    /// Time of the next periodic check, and the applied index at the last check.
    next_check: MonoTime,
    seen: LogIndex,
    /// Whether the last check found work. If so, the next applied entry triggers another check.
    pub(super) is_in_progress: bool,
}

impl Core {
    /// Returns the configured feature level, capped at the level that every member supports. The level never decreases,
    /// because its features may be in use.
    fn feature_level(&self) -> u32 {
        let own = self.replicator.node_id();
        let Nodes { voters, learners } = &self.membership;
        let level_of = |node: &NodeId| self.links.get(node).map_or(1, |link| feature_level_of(link.version));
        let others = voters.iter().chain(learners).filter(|&&node| node != own);
        let possible = others.map(level_of).fold(self.settings.replicated.feature_level, u32::min);
        let needs_precise_ages =
            self.settings.replicated.extended_types_enabled && self.settings.cleaner.is_frequent();
        // The level of edited lines is set by the first command that needs it.
        let wanted = match possible {
            Settings::BOUNDED_COUNTERS.. if self.must_bound_counters() => Settings::BOUNDED_COUNTERS,
            Settings::PRECISE_AGES.. if needs_precise_ages => Settings::PRECISE_AGES,
            _ => possible.min(Settings::TENANTS),
        };
        self.replica.state().read().settings().feature_level.max(wanted)
    }

    /// Whether a counter may soon wrap.
    fn must_bound_counters(&self) -> bool {
        let state = self.replica.state().read();
        !state.settings().has_bounded_counters()
            && (state.has_high_counters() || self.batch.restores_high_counters())
    }

    /// Raises the feature level ahead of the commands that are about to be proposed, if they may wrap a counter.
    pub(super) fn bound_counters(&mut self) {
        if !self.must_bound_counters() {
            return;
        }
        let settings = Settings { feature_level: self.feature_level(), ..self.settings.replicated };
        if settings.has_bounded_counters() {
            let mut command = CommandBuffer::default();
            command.push_command(&Command::Configure(settings));
            self.batch.prepend(&command.take_bytes());
        }
    }

    /// Raises the feature level if that has become possible.
    pub(super) fn raise_feature_level(&mut self) {
        let feature_level = self.feature_level();
        let Some(leader) = &mut self.leader else { return };
        if self.replica.state().read().settings().feature_level < feature_level {
            // Use the leader's own settings: the state may still hold those of an earlier term.
            leader.propose(&Command::Configure(Settings { feature_level, ..self.settings.replicated }));
        }
    }

    /// Starts the leader's tasks. Called when the first entry of the term is applied.
    pub(super) fn become_leader(&mut self, now: MonoTime) {
        self.start_leader_tasks(now);
        // The new tracker of expiries does not know that these clients are back.
        self.schedule.release_resumes(now, |commands| self.batch.append(&commands));
        self.reconfiguring = ReconfigProgress { since: now, ..ReconfigProgress::default() };
        let is_starting = !self.expansion.is_complete;
        let may_serve = self.complete_expansion(now);
        if self.replicator.is_alone() {
            self.adopt_own_lines(is_starting);
            if may_serve {
                self.replica.register();
            }
        }
    }

    /// Starts session expiry and the cleaner. Every session gets a full timeout.
    fn start_leader_tasks(&mut self, now: MonoTime) {
        let is_standalone = self.settings.is_standalone && self.replicator.is_alone();
        let leader = Leader::new(
            self.replica.slot(),
            &Settings { feature_level: self.feature_level(), ..self.settings.replicated },
            self.settings.cleaner.clone(),
            &self.settings.expiry,
            Leases { shortest: self.lease.shortest(), is_standalone },
            &self.replica.state().read(),
            now,
        );
        self.leader = Some(leader);
        self.has_leader_work = true;
    }

    /// Makes the membership of a single server match its configuration.
    fn adopt_own_lines(&mut self, is_starting: bool) {
        let state = self.replica.state().read();
        let count = state.membership().members.len();
        let pending = state.membership().pending.as_ref().map(|pending| pending.begun);
        // A copy must not pass its original's address on to the servers that `reconfig` adds. The new version would hide a
        // rollback from listed servers, so a file that has any keeps the stored line.
        let has_moved = is_starting
            && self.settings.own_members.len() == 1
            && self.settings.replicated.reconfig_enabled
            && state.membership().lines().iter().any(|(server, stored)| {
                let own = self
                    .settings
                    .own_members
                    .get(server)
                    .filter(|own| own.node.is_some() && own.spec.votes());
                own.is_some_and(|own| {
                    !own.spec.has_wildcard() && !crate::identity::share_address(&own.spec, stored)
                })
            });
        drop(state);
        let mut members = self.settings.own_members.clone();
        members.retain(|_, member| self.settings.adopts_all_lines || member.node.is_some());
        let differs = count == 1 && (members.len() > 1 || has_moved);
        if count > 0 && self.settings.is_standalone || differs {
            // The client of the pending reconfig is still waiting for a reply.
            if let Some(begun) = pending {
                self.own_command(&Command::AbandonReconfig { begun, error: ErrorCode::NewConfigNoQuorum });
            }
            self.own_command(&Command::ForgetMembers);
        }
        if differs || count == 0 && !members.is_empty() {
            self.own_command(&Command::AdoptMembers { members });
        }
    }

    /// Stops the leader's tasks. Unproposed client commands are forwarded again by the servers that received them.
    pub(super) fn step_down(&mut self) {
        if let Some(leader) = self.leader.take() {
            self.status.stalled_ms = leader.expiry.stalled_ms();
        }
    }

    pub(super) fn own_command(&mut self, command: &Command<'_>) {
        if let Some(leader) = &mut self.leader {
            leader.propose(command);
        }
    }

    /// Whether an expiry that is decided now would be proposed soon. No client can renew its session during an expansion.
    pub(super) fn may_expire(&self) -> bool {
        self.may_propose() && self.expansion.is_complete && !self.schedule.is_queued(EXPIRIES)
    }

    /// Runs one iteration of the leader's tasks: session expiry, the cleaner and membership changes.
    pub(super) fn run_leader_tasks(&mut self, now: MonoTime, wall_ms: i64) {
        let state = self.replica.state().clone();
        let may_propose = self.may_expire();
        if self.leader.is_none() {
            return;
        }
        let time = self.log_time(now, wall_ms);
        let Some(leader) = &mut self.leader else { return };
        leader.tick(&state, self.findings.is_logged.then_some(&self.findings.all), may_propose, now, time);
        if let Some(gap_ms) = leader.expiry.take_long_stall() {
            self.effects.push(super::CoreEffect::Notice(super::CoreNotice::Stalled(gap_ms)));
        }
        if let Some(alarm) = leader.expiry.take_alarm(now) {
            self.effects.push(super::CoreEffect::Notice(super::CoreNotice::ExpiryAlarm(alarm)));
        }
        leader.collect_own(&mut self.batch);
        for expiries in leader.take_expiries(&state) {
            self.schedule(expiries, now);
            // Proposing these as a second round fills the disk queue, which blocks further expiries while the disk is stalled.
            self.batch.mark_urgent();
        }
        if !self.expansion.is_complete && self.complete_expansion(now) {
            self.start_leader_tasks(now);
        }
        self.change_membership(now);
    }

    /// Takes the next step toward the target membership, one step at a time.
    fn change_membership(&mut self, now: MonoTime) {
        if !self.is_membership_due(now) {
            return;
        }
        let shared = self.replica.state().clone();
        let state = shared.read();
        let members = state.membership();
        if members.members.is_empty() {
            return;
        }
        let begun = members.pending.as_ref().map(|pending| pending.begun);
        if self.follows_outdated_lines(members) {
            drop(state);
            return self.abandon(begun, now);
        }
        if self.must_delay_expansion(members, now) {
            drop(state);
            if begun.is_none() {
                self.follow_edited_lines(now);
            }
            return;
        }
        let step = match self.next_step(&self.prospects.hide(members, now), now) {
            NextStep::Idle => self.prospects.next_step(members, now).unwrap_or(NextStep::Idle),
            step => step,
        };
        // As in ZooKeeper: a change is refused before it begins if half of its voters are not connected.
        let is_new_change = begun.is_some() && begun != self.reconfiguring.accepted;
        let has_quorum = !is_new_change
            || !self.expansion.is_complete
            || members.has_target_quorum(|slot| self.is_reachable(members, members.id_of(slot), now));
        drop(state);
        if begun.is_none() {
            self.follow_edited_lines(now);
        }
        self.reconfiguring.is_in_progress = begun.is_some() || step != NextStep::Idle;
        if is_new_change && !has_quorum {
            if now.since(self.reconfiguring.since) >= NEW_LEADER_MS {
                self.abandon(begun, now);
            }
            return;
        }
        if is_new_change {
            self.reconfiguring.accepted_at = now;
        }
        self.reconfiguring.accepted = begun;
        if self.take_step(step, begun, now) {
            self.reconfiguring.waiting_since = None;
        } else {
            self.wait_for_servers(begun, now);
        }
    }

    /// Whether to check the membership now: the last step is complete, and new entries were applied or the interval has
    /// passed.
    fn is_membership_due(&mut self, now: MonoTime) -> bool {
        let applied = self.applied();
        if let Some((since, at)) = self.reconfiguring.proposed {
            if applied <= at && now.since(since) < STEP_TIMEOUT_MS {
                return false;
            }
            self.reconfiguring.proposed = None;
        }
        // Ordinary writes must not trigger checks while no change is in progress.
        let has_applied_more = self.reconfiguring.is_in_progress && self.reconfiguring.seen != applied;
        if self.reconfiguring.next_check > now && !has_applied_more {
            return false;
        }
        (self.reconfiguring.next_check, self.reconfiguring.seen) = (now + CHECK_INTERVAL_MS, applied);
        true
    }

    fn next_step(&self, members: &Membership, now: MonoTime) -> NextStep {
        let last = self.replicator.last().0;
        let matched = self.matched();
        let step = |await_absent| {
            members.next_step(
                self.replicator.node_id(),
                |slot| self.node_of(members.id_of(slot), now),
                // A node with an empty log is never caught up, however short the leader's log is.
                |node| {
                    let matched = matched.get(&node).map_or(0, |matched| matched.0);
                    matched > 0 && matched + CAUGHT_UP_ENTRIES >= last.0
                },
                await_absent,
            )
        };
        let ReconfigProgress { accepted, accepted_at, .. } = self.reconfiguring;
        let is_early = accepted != members.pending.as_ref().map(|pending| pending.begun)
            || now.since(accepted_at) < AWAIT_ABSENT_MS;
        let is_running = |&slot: &Slot| self.is_reachable(members, members.id_of(slot), now);
        match step(is_early) {
            NextStep::Wait { absent, .. } if is_early && !absent.iter().any(is_running) => step(false),
            step => step,
        }
    }

    /// Returns the match index of each other node.
    fn matched(&self) -> BTreeMap<NodeId, LogIndex> {
        self.replicator.progress().iter().map(|peer| (peer.node, peer.matched)).collect()
    }

    /// Performs one step of a membership change. Returns `false` if servers must connect first.
    fn take_step(&mut self, step: NextStep, begun: Option<LogIndex>, now: MonoTime) -> bool {
        let is_up = |node: &NodeId| self.links.get(node).is_some_and(|link| link.up);
        match step {
            NextStep::Idle => self.replace_by_linked(now),
            NextStep::Change { change, .. } if !self.keeps_quorum(change) => return false,
            NextStep::Change { change, server } => {
                let last = self.replicator.last().0;
                let entry = to_entry(change, server);
                if self.replicator.may_propose() && self.replicator.propose_membership(&entry).is_ok() {
                    // The step is complete when an entry after the current last one is applied.
                    self.reconfiguring.proposed = Some((now, last));
                }
            }
            NextStep::HandOver { to } => {
                let matched = self.matched();
                let best = to.into_iter().filter(is_up).max_by_key(|node| matched.get(node).copied());
                let Some(node) = best else { return false };
                if self.replicator.may_propose() {
                    self.replicator.transfer_leadership(node);
                }
            }
            NextStep::Finish => {
                if let Some(begun) = begun {
                    self.own_command(&Command::FinishReconfig { begun });
                    if self.settings.is_standalone {
                        self.own_command(&Command::ForgetMembers);
                    }
                    self.reconfiguring.proposed = Some((now, self.replicator.last().0));
                }
            }
            // Connected servers that lag are catching up. There is no timeout, because the time depends on the
            // snapshot's size.
            NextStep::Wait { absent, behind } => return absent.is_empty() && behind.iter().all(is_up),
        }
        true
    }

    /// Returns the node id of a server that is connected, or that has recently announced itself as uninitialized.
    pub(super) fn node_of(&self, server: ServerId, now: MonoTime) -> Option<NodeId> {
        let linked = self.links.iter().find(|(_, link)| link.up && link.server == server);
        let unborn = self.unborn.get(&server);
        let unborn = unborn.filter(|(_, heard)| now.since(*heard) < ANNOUNCEMENT_TTL_MS);
        linked.map(|(&node, _)| node).or(unborn.map(|&(node, _)| node))
    }

    /// Whether a member is connected with the disk that holds its vote. An empty disk with the same server id cannot
    /// vote.
    pub(super) fn is_reachable(&self, members: &Membership, server: ServerId, now: MonoTime) -> bool {
        match members.slot_of(server).and_then(|slot| members.members.get(&slot)?.node) {
            Some(node) => self.is_connected(node),
            None => {
                let claimed_at = self.unauthenticated.get(&server);
                claimed_at.is_some_and(|heard| now.since(*heard) < ANNOUNCEMENT_TTL_MS)
                    || self.prospects.is_running(server, now)
                    || self.node_of(server, now).is_some()
            }
        }
    }

    fn is_connected(&self, node: NodeId) -> bool {
        node == self.replicator.node_id() || self.links.get(&node).is_some_and(|link| link.up)
    }

    /// Whether the connected voters still form a majority after this change. Otherwise a permanently lost voter could
    /// leave the ensemble without a quorum, unable to commit even a replacement.
    pub(super) fn keeps_quorum(&self, change: MembershipChange) -> bool {
        let (leaving, joining) = match change {
            MembershipChange::AddVoter { node } => (None, Some(node)),
            MembershipChange::AddLearner { node } | MembershipChange::Remove { node } => (Some(node), None),
        };
        let voters = self.membership.voters.iter().copied().filter(|&node| Some(node) != leaving);
        let voters: BTreeSet<NodeId> = voters.chain(joining).collect();
        let there = voters.iter().filter(|&&node| self.is_connected(node)).count();
        // A change that leaves the voters as they are cannot lose the majority.
        voters.len() == self.membership.voters.len() || there > voters.len() / 2
    }

    /// Abandons a change if its servers are missing for too long.
    fn wait_for_servers(&mut self, begun: Option<LogIndex>, now: MonoTime) {
        let since = *self.reconfiguring.waiting_since.get_or_insert(now);
        if now.since(since) > RECONFIG_TIMEOUT_MS {
            self.abandon(begun, now);
        }
    }

    fn abandon(&mut self, begun: Option<LogIndex>, now: MonoTime) {
        let Some(begun) = begun else { return };
        self.own_command(&Command::AbandonReconfig { begun, error: ErrorCode::NewConfigNoQuorum });
        self.reconfiguring.proposed = Some((now, self.replicator.last().0));
        self.reconfiguring.waiting_since = None;
    }

    /// Proposes that connected non-member nodes replace their servers' old disks. Such a node joined in a change that
    /// was later abandoned, so it no longer announces itself as uninitialized.
    fn replace_by_linked(&mut self, now: MonoTime) {
        let up = self.links.iter().filter(|(_, link)| link.up);
        for (node, server) in up.map(|(&node, link)| (node, link.server)).collect::<Vec<_>>() {
            self.replace(server, node, now);
        }
    }

    /// Proposes that `node` replaces the old disk of `server`, if that disk has been disconnected long enough. The
    /// delay keeps a restarting server from being replaced by an empty one that has the same server id by mistake.
    pub(super) fn replace(&mut self, server: ServerId, node: NodeId, now: MonoTime) {
        let state = self.replica.state().read();
        let Some(server) = state.membership().slot_of(server) else { return };
        let old = state.membership().members.get(&server).and_then(|member| member.node);
        let may_replace = state.membership().may_replace(server, node);
        drop(state);
        let is_reachable = old.is_some_and(|old| {
            let away_since = self.links.get(&old).map_or(self.reconfiguring.since, |link| {
                if link.up { now } else { link.was_up.max(self.reconfiguring.since) }
            });
            old == self.replicator.node_id() || now.since(away_since) < REPLACE_AFTER_MS
        });
        if old.is_some() && may_replace && !is_reachable {
            self.own_command(&Command::BeginReplace { server, node });
        }
    }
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
