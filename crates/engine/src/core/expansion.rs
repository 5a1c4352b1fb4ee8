//! The expansion of a single server whose `server.N` lines list other voters (decision 26).
//!
//! Such a server is the only voter of its own cluster, and the listed servers may each have another. So no server of that cluster
//! serves until its voters are a majority of the listed ones. A disk belongs to one cluster, so at most one cluster gets there.
//!
//! Invariant: the expansion is complete only without an obstacle or a conflict.

use ostler_tree::{Command, Membership, ServerLines};
use ostler_types::ServerId;
use ostler_types::time::{Millis, MonoTime};

use super::peers::Peers;
use super::pending_change::abandon_pending;
use super::settings::CoreSettings;
use crate::identity::{self, Conflict, Conflicts, DISCARD};

/// Time that a server waits for evidence of a conflict before it adds servers or serves alone.
const DISCOVERY_MS: Millis = Millis(1_000);
const FORGET: &str = "stop this server, delete ostler/conflicts in dataDir, and start it again";

/// The reason why a server does not serve yet, although its cluster may have a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expansion {
    /// The listed voters have not had the time to answer.
    Discovering,
    /// These listed voters belong to other clusters, or have copies of this server's data.
    OtherCluster(Vec<ServerId>),
    /// These servers show that this server's data is an old copy.
    Outdated(Vec<ServerId>),
    /// The cluster's only voter is listed as an observer.
    Observer,
    /// `needed` of these listed voters have to join.
    Waiting { needed: usize, missing: Vec<ServerId>, is_sole_voter: bool },
}

#[derive(Debug)]
pub(super) struct ExpansionProgress {
    started: MonoTime,
    /// Set once this server may serve. Only a conflict resets it, and no later change of the members.
    is_complete: bool,
    obstacle: Option<Expansion>,
    conflicts: Conflicts,
}

impl ExpansionProgress {
    pub(super) fn new(now: MonoTime) -> ExpansionProgress {
        ExpansionProgress { started: now, is_complete: false, obstacle: None, conflicts: Conflicts::new() }
    }

    /// The server is uninitialized, or has joined this cluster. An old copy of this server's data remains one.
    pub(super) fn forget(&mut self, server: ServerId) {
        self.conflicts
            .retain(|&other, &mut conflict| other != server || conflict == Conflict::NewerMembership);
    }

    /// Whether this server may serve.
    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Returns the obstacle as of the last [observation](Self::observe).
    pub(super) fn obstacle(&self) -> Option<&Expansion> {
        self.obstacle.as_ref()
    }

    pub(super) fn conflicts(&self) -> &Conflicts {
        &self.conflicts
    }

    /// Records a conflict to which this server [yields](yields_to).
    pub(super) fn record_conflict(&mut self, server: ServerId, conflict: Conflict) {
        self.forget(server);
        self.conflicts.entry(server).or_insert(conflict);
        self.is_complete = false;
    }

    /// Completes the expansion, unless the last observation found an obstacle.
    pub(super) fn try_complete(&mut self) {
        if !self.is_complete && self.obstacle.is_none() {
            self.is_complete = true;
            self.conflicts.clear();
        }
    }

    /// Looks for an obstacle. `is_alone` means that Raft has no other node.
    pub(super) fn observe(
        &mut self,
        members: &Membership,
        settings: &CoreSettings,
        peers: &Peers,
        is_alone: bool,
        now: MonoTime,
    ) {
        assert!(!self.is_complete, "only a conflict reopens an expansion");
        self.obstacle = self.find_obstacle(members, settings, peers, is_alone, now);
    }

    fn find_obstacle(
        &self,
        members: &Membership,
        settings: &CoreSettings,
        peers: &Peers,
        is_alone: bool,
        now: MonoTime,
    ) -> Option<Expansion> {
        if settings.is_standalone {
            return None;
        }
        if let Some(conflict) = self.conflict(members, settings, peers) {
            return Some(conflict);
        }
        if members.members.len() > 1 {
            let missing = || {
                let voters = members.members.iter().filter(|(_, member)| member.spec.votes());
                let missing =
                    voters.filter(|(_, it)| !it.node.is_some_and(|node| members.voters.contains(&node)));
                missing.map(|(&slot, _)| members.id_of(slot)).collect()
            };
            let needed = members.voters_short_of_majority();
            return (needed > 0).then(|| {
                self.discovery(now).unwrap_or_else(|| Expansion::Waiting {
                    needed,
                    missing: missing(),
                    is_sole_voter: members.voters.len() == 1,
                })
            });
        }
        if !is_alone || listed_voters(settings).next().is_none() {
            return None;
        }
        if settings.own_members.values().any(|member| member.node.is_some() && !member.spec.votes()) {
            return Some(Expansion::Observer);
        }
        // The listed members are about to be adopted, or else `reconfig` has removed them.
        self.discovery(now).or(settings.adopts_all_lines.then_some(Expansion::Discovering))
    }

    fn conflict(&self, members: &Membership, settings: &CoreSettings, peers: &Peers) -> Option<Expansion> {
        let servers = |kinds: &[Conflict]| {
            let all = self.conflicts.iter();
            let found = all.filter(|&(&server, &it)| {
                kinds.contains(&it) && yields_to(server, it, members, settings, peers)
            });
            Some(found.map(|(&server, _)| server).collect::<Vec<_>>()).filter(|found| !found.is_empty())
        };
        (servers(&[Conflict::NewerMembership]).map(Expansion::Outdated)).or_else(|| {
            servers(&[Conflict::OtherCluster, Conflict::OtherDeployment]).map(Expansion::OtherCluster)
        })
    }

    fn discovery(&self, now: MonoTime) -> Option<Expansion> {
        (now.since(self.started) < DISCOVERY_MS).then_some(Expansion::Discovering)
    }

    /// Whether the leader must add no server yet. It would take an empty server from the ensemble that the server belongs to, or
    /// give a vote to a server without which it could not go back to standing alone.
    pub(super) fn must_delay(
        &self,
        members: &Membership,
        settings: &CoreSettings,
        peers: &Peers,
        now: MonoTime,
    ) -> bool {
        let is_running = |slot| {
            let server = members.id_of(slot);
            peers.is_reachable(server, members, now) || peers.node_of(server, now).is_some()
        };
        !self.is_complete
            && (self.conflict(members, settings, peers).or(self.discovery(now)).is_some()
                || !members.has_target_quorum(is_running)
                || self.corrected_lines(members, settings, peers).is_some())
    }

    /// Returns this server's lines if they must replace those that it has adopted. No client can change the members yet.
    pub(super) fn corrected_lines(
        &self,
        members: &Membership,
        settings: &CoreSettings,
        peers: &Peers,
    ) -> Option<ServerLines> {
        let own = peers.own();
        if !members.voters.iter().eq([&own]) || members.members.len() < 2 || members.pending.is_some() {
            return None;
        }
        let server = members.id_of(members.server_of(own)?);
        if settings.is_standalone {
            return Some(members.lines().into_iter().filter(|&(id, _)| id == server).collect());
        }
        let lines: ServerLines =
            settings.own_members.iter().map(|(&id, member)| (id, member.spec.clone())).collect();
        members.difference(server, &lines).filter(|_| !self.is_complete).map(|_| lines)
    }

    /// Whether the pending change follows lines that this sole voter's file no longer has.
    pub(super) fn follows_outdated_lines(
        &self,
        members: &Membership,
        settings: &CoreSettings,
        peers: &Peers,
    ) -> bool {
        let is_listed = |lines: &ServerLines| {
            let listed = settings.own_members.iter().map(|(&id, member)| (id, member.spec.role));
            lines.iter().map(|(&id, line)| (id, line.role)).eq(listed)
        };
        !self.is_complete
            && !settings.is_standalone
            && members.voters.iter().eq([&peers.own()])
            && members.pending_lines().is_some_and(|lines| !is_listed(&lines))
    }
}

/// Returns the other voters in this server's lines.
fn listed_voters(settings: &CoreSettings) -> impl Iterator<Item = ServerId> {
    let others = settings.own_members.iter().filter(|(_, member)| member.node.is_none());
    others.filter(|(_, member)| member.spec.votes()).map(|(&server, _)| server)
}

/// Whether a conflict with `server` keeps this one from serving.
pub(super) fn yields_to(
    server: ServerId,
    conflict: Conflict,
    members: &Membership,
    settings: &CoreSettings,
    peers: &Peers,
) -> bool {
    let listed = settings.own_members.get(&server).filter(|member| member.node.is_none());
    // A server that has just joined has no members yet.
    peers.has_own_node() && identity::yields_to(conflict, members, listed.map(|member| &member.spec))
}

/// Returns the commands that make the membership of a single server match its configuration.
pub(super) fn adopt_own_lines(stored: &Membership, settings: &CoreSettings) -> Vec<Command<'static>> {
    let (count, mut members, mut commands) = (stored.members.len(), settings.own_members.clone(), Vec::new());
    members.retain(|_, member| settings.adopts_all_lines || member.node.is_some());
    let differs = count == 1 && members.len() > 1;
    if count > 0 && settings.is_standalone || differs {
        // The client of the pending reconfig is still waiting for a reply.
        commands.extend(abandon_pending(stored));
        commands.push(Command::ForgetMembers);
    }
    if differs || count == 0 && !members.is_empty() {
        commands.push(Command::AdoptMembers { members });
    }
    commands
}

impl Expansion {
    /// Returns the cause, and the remedy after a semicolon. Names servers only with `names_servers`.
    pub fn describe(&self, names_servers: bool) -> String {
        let list = |servers: &[ServerId]| {
            let names = servers.iter().map(|server| format!("server {server}")).collect::<Vec<_>>();
            if names_servers { format!(" ({})", names.join(", ")) } else { String::new() }
        };
        match self {
            Expansion::Discovering => "it is contacting the other voters in its server.N lines".to_owned(),
            Expansion::OtherCluster(servers) => format!(
                "it has data of its own, and voters in its server.N lines{} have a copy of it or belong to another \
                 cluster; to keep this data, on those servers and no others, {DISCARD}. To keep theirs, do that here. \
                 If their lines are wrong, correct those and restart this server instead. If they are gone for good, \
                 {FORGET}",
                list(servers)
            ),
            Expansion::Outdated(servers) => format!(
                "its data is an old copy, from before other servers{} joined its ensemble; give it the server.N lines \
                 of all members, {DISCARD}. If instead they are former members, or this data is wanted, empty them, {FORGET}",
                list(servers)
            ),
            Expansion::Observer => format!(
                "it has data of its own, but its server.N line makes it an observer; to keep the data, make it a \
                 participant. To join another cluster, {DISCARD}"
            ),
            Expansion::Waiting { needed, missing, is_sole_voter } => format!(
                "its ensemble is expanding, and waits for {needed} more of the voters to join{}; start them with the \
                 same server.N lines and without data{}",
                list(missing),
                if *is_sole_voter { ". To serve alone, remove the other servers' lines" } else { "" }
            ),
        }
    }
}
