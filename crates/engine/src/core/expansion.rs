//! The expansion of a single server whose `server.N` lines list other voters (decision 26).
//!
//! Such a server is the only voter of its own cluster, and the listed servers may each have another. So no server of that cluster
//! serves until its voters are a majority of the listed ones. A disk belongs to one cluster, so at most one cluster gets there.

use ostler_tree::{Membership, ServerLines};
use ostler_types::ServerId;
use ostler_types::time::{Millis, MonoTime};

use super::Core;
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
    pub(super) is_complete: bool,
    conflicts: Conflicts,
}

impl ExpansionProgress {
    pub(super) fn new(now: MonoTime) -> ExpansionProgress {
        ExpansionProgress { started: now, is_complete: false, conflicts: Conflicts::new() }
    }

    /// The server is uninitialized, or has joined this cluster. An old copy of this server's data remains one.
    pub(super) fn forget(&mut self, server: ServerId) {
        self.conflicts
            .retain(|&other, &mut conflict| other != server || conflict == Conflict::NewerMembership);
    }
}

impl Core {
    /// Handles the refusal of a server of another cluster. One without a leader does not stop a server that already serves.
    pub fn peer_in_other_cluster(&mut self, server: ServerId, has_leader: bool, now: MonoTime) {
        let is_alone = self.replicator.is_alone();
        if !self.expansion.is_complete || has_leader && is_alone {
            self.record_conflict(server, Conflict::OtherCluster, now);
        }
    }

    /// Stops serving, if the conflict applies.
    pub fn record_conflict(&mut self, server: ServerId, conflict: Conflict, now: MonoTime) {
        if !self.yields_to(server, conflict, self.replica.state().read().membership()) {
            return;
        }
        self.expansion.forget(server);
        self.expansion.conflicts.entry(server).or_insert(conflict);
        if std::mem::take(&mut self.expansion.is_complete) {
            self.lease.end();
        }
        self.observe_expansion(now);
    }

    /// Records that the process at the address of `server` belongs to no cluster.
    pub fn peer_without_cluster(&mut self, server: ServerId) {
        self.expansion.forget(server);
    }

    /// Returns the conflicts, which the caller must store and [record](Self::record_conflict) again after a restart.
    pub fn conflicts(&self) -> &Conflicts {
        &self.expansion.conflicts
    }

    fn yields_to(&self, server: ServerId, conflict: Conflict, members: &Membership) -> bool {
        // A server that has just joined has no members yet.
        self.is_node()
            && identity::yields_to(conflict, members, self.listed_voters().any(|listed| listed == server))
    }

    /// Returns whether this server may serve. The state must have everything that was committed before the server started.
    pub(super) fn complete_expansion(&mut self, now: MonoTime) -> bool {
        if !self.expansion.is_complete {
            self.observe_expansion(now);
            if self.status.expansion.is_none() {
                self.expansion.is_complete = true;
                self.expansion.conflicts.clear();
            }
        }
        self.expansion.is_complete
    }

    pub(super) fn observe_expansion(&mut self, now: MonoTime) {
        if !self.expansion.is_complete {
            self.status.expansion = self.expansion_obstacle(self.replica.state().read().membership(), now);
            // The data may not be the ensemble's, so it is not served read-only either.
            self.lease.set_node(self.is_node() && self.status.expansion.is_none());
        }
    }

    fn expansion_obstacle(&self, members: &Membership, now: MonoTime) -> Option<Expansion> {
        if self.settings.is_standalone {
            return None;
        }
        if let Some(conflict) = self.conflict(members) {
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
        if !self.replicator.is_alone() || self.listed_voters().next().is_none() {
            return None;
        }
        if self.settings.own_members.values().any(|member| member.node.is_some() && !member.spec.votes()) {
            return Some(Expansion::Observer);
        }
        // The listed members are about to be adopted, or else `reconfig` has removed them.
        self.discovery(now).or(self.settings.adopts_all_lines.then_some(Expansion::Discovering))
    }

    fn conflict(&self, members: &Membership) -> Option<Expansion> {
        let servers = |kind| {
            let all = self.expansion.conflicts.iter();
            let found = all.filter(|&(&server, &it)| it == kind && self.yields_to(server, it, members));
            Some(found.map(|(&server, _)| server).collect::<Vec<_>>()).filter(|found| !found.is_empty())
        };
        (servers(Conflict::NewerMembership).map(Expansion::Outdated))
            .or_else(|| servers(Conflict::OtherCluster).map(Expansion::OtherCluster))
    }

    fn discovery(&self, now: MonoTime) -> Option<Expansion> {
        (now.since(self.expansion.started) < DISCOVERY_MS).then_some(Expansion::Discovering)
    }

    /// Whether the leader must add no server yet. It would take an empty server from the ensemble that the server belongs to, or
    /// give a vote to a server without which it could not go back to standing alone.
    pub(super) fn must_delay_expansion(&self, members: &Membership, now: MonoTime) -> bool {
        let is_running = |slot| {
            let server = members.id_of(slot);
            self.is_reachable(members, server, now) || self.node_of(server, now).is_some()
        };
        !self.expansion.is_complete
            && (self.conflict(members).or(self.discovery(now)).is_some()
                || !members.has_target_quorum(is_running)
                || self.corrected_lines(members).is_some())
    }

    /// Returns this server's lines if they must replace those that it has adopted. No client can change the members yet.
    pub(super) fn corrected_lines(&self, members: &Membership) -> Option<ServerLines> {
        let own = self.replicator.node_id();
        if !members.voters.iter().eq([&own]) || members.members.len() < 2 || members.pending.is_some() {
            return None;
        }
        let server = members.id_of(members.server_of(own)?);
        if self.settings.is_standalone {
            return Some(members.lines().into_iter().filter(|&(id, _)| id == server).collect());
        }
        let lines: ServerLines =
            self.settings.own_members.iter().map(|(&id, member)| (id, member.spec.clone())).collect();
        members.difference(server, &lines).filter(|_| !self.expansion.is_complete).map(|_| lines)
    }

    /// Whether the pending change follows lines that this sole voter's file no longer has.
    pub(super) fn follows_outdated_lines(&self, members: &Membership) -> bool {
        let is_listed = |lines: &ServerLines| {
            let listed = self.settings.own_members.iter().map(|(&id, member)| (id, member.spec.role));
            lines.iter().map(|(&id, line)| (id, line.role)).eq(listed)
        };
        !self.expansion.is_complete
            && !self.settings.is_standalone
            && members.voters.iter().eq([&self.replicator.node_id()])
            && members.pending_lines().is_some_and(|lines| !is_listed(&lines))
    }

    /// Returns the other voters in this server's lines.
    fn listed_voters(&self) -> impl Iterator<Item = ServerId> {
        let others = self.settings.own_members.iter().filter(|(_, member)| member.node.is_none());
        others.filter(|(_, member)| member.spec.votes()).map(|(&server, _)| server)
    }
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
                 cluster; on each server whose data is not wanted, {DISCARD}. If those servers are gone for good, \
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
