//! The ensemble that a proxy serves, and what the polls prove about its quorum.

use std::collections::BTreeSet;

use ostler_types::quorum::Quorum;
use ostler_types::time::{Millis, MonoTime};

use super::{Health, Server, Servers};

/// A proxy without sessions may adopt another ensemble after no member of its own has answered for this long.
const ABSENCE: Millis = Millis(30_000);

impl Server {
    pub(super) fn ensemble(&self) -> Option<u64> {
        self.status.as_ref().map(|status| status.ensemble)
    }

    /// Number of voters in its ensemble. Ostler 0.3 reports only the members, and not even those if clients must authenticate.
    fn voters(&self) -> usize {
        let members = self.status.as_ref().map_or(0, |status| status.members.len());
        self.details.map_or(members.max(1), |details| details.voters.into())
    }
}

impl Servers {
    /// Chooses the ensemble that most seeds last belonged to. On a tie that is the largest, and then that of the first seed.
    pub(super) fn elect_ensemble(&mut self, now: MonoTime) {
        let seeds = self
            .seeds
            .iter()
            .flat_map(|seed| self.servers.values().filter(move |server| server.name == *seed));
        let seeds: Vec<&Server> = seeds.collect();
        let votes = |ensemble| seeds.iter().filter(|seed| seed.ensemble() == ensemble).count();
        // A host that was reinstalled as a standalone server must not take the clients of a ZooKeeper ensemble.
        let plain =
            seeds.iter().filter(|seed| seed.health == Health::Unsupported && seed.status.is_none()).count();
        let is_eligible = |seed: &&&Server| {
            seed.status.is_some() && (seed.voters() > 1 || !Quorum::of(seeds.len()).is_met_by(plain))
        };
        let answered = seeds.iter().rev().filter(is_eligible);
        let elected = answered
            .max_by_key(|seed| (votes(seed.ensemble()), seed.voters()))
            .and_then(|seed| seed.ensemble());
        if elected != self.ensemble && !self.is_bound(now) {
            (self.ensemble, self.is_confirmed) = (elected, false);
            self.members.clear();
        }
        self.is_confirmed |= self.ensemble.is_some()
            && Quorum::of(seeds.len().max(self.seeds.len())).is_met_by(votes(self.ensemble));
    }

    /// Whether a change of the ensemble could give two clients the same lock.
    fn is_bound(&self, now: MonoTime) -> bool {
        let is_present = |server: &Server| server.has_answered || now.since(server.answered) < ABSENCE;
        let has_member =
            self.servers.values().any(|server| server.ensemble() == self.ensemble && is_present(server));
        let has_clients = self.servers.values().any(|server| server.clients > 0);
        self.ensemble.is_some() && (self.sessions > 0 || (self.is_confirmed || has_clients) && has_member)
    }

    /// Whether a server of this ensemble could serve the proxy's clients.
    pub fn may_use(&self, ensemble: u64) -> bool {
        self.sessions == 0 || self.ensemble == Some(ensemble)
    }

    /// Sets the number of this proxy's sessions.
    pub fn set_sessions(&mut self, sessions: usize) {
        self.sessions = sessions;
        self.is_confirmed |= self.ensemble.is_some() && sessions > 0;
    }

    /// Whether a quorum that this proxy cannot reach may be expiring its sessions.
    ///
    /// That is ruled out by a server that serves, since sessions can move there, or by enough voters that have no quorum or do not run.
    pub fn is_cut_off(&self) -> bool {
        let members = || self.servers.values().filter(|server| server.ensemble() == self.ensemble);
        let Some(newest) =
            members().filter(|server| server.status.is_some()).max_by_key(|server| server.answered)
        else {
            return false;
        };
        let is_gone = |server: &Server| {
            server.has_exited && (server.has_refused || server.health != Health::Unsupported)
        };
        let is_idle = |server: &&Server| server.health == Health::NotServing || is_gone(server);
        let is_voter = |server: &&Server| server.details.is_none_or(|details| details.is_voter);
        let idle: BTreeSet<_> = members().filter(is_idle).filter(is_voter).map(Server::id).collect();
        Quorum::of(newest.voters()).is_met_without(idle.len())
            && members().all(|server| server.health != Health::Serving)
    }
}
