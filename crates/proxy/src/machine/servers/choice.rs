//! The choice of a server for a connection, and the decision to rebalance a session.

use std::collections::BTreeMap;

use ostler_types::ServerId;
use ostler_types::time::{Millis, MonoTime};

use super::nearness::{Nearness, is_clearly_longer};
use super::{CONFIRMATION, Health, Server, ServerKey, Servers};

/// A server receives sessions from working ones only after it has served for this long.
const SETTLING: Millis = Millis(3_000);
/// A server keeps its sessions unless it has this much more than the average, in percent.
const TOLERANCE_PERCENT: u64 = 10;
/// Sessions return to a server only this long after it was degraded, because it may have recovered only for lack of them.
const RECOVERY: Millis = Millis(30_000);
/// A server that is degraded, remote or in another zone loses half of its sessions in each round, and all once it has at most this many.
const FEW_SESSIONS: u64 = 16;
/// Sessions are not rebalanced for this long after a request was slow, because a move would wait as long.
const SLOW_PAUSE: Millis = Millis(30_000);

/// The use of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A client's own handshake or four-letter word.
    Connect,
    /// A session that has lost its server.
    Resume,
    /// A session whose server appears to have failed.
    Escape,
    /// A session that leaves a working server.
    Rebalance,
}

/// The part of a server's rank that depends on the proxy's zone, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ZoneRank {
    Inside,
    Outside,
    /// It is inside, but has not answered a poll that others have. The servers of a zone tend to fail together.
    Overdue,
}

impl Server {
    fn load(&self) -> u64 {
        self.status
            .as_ref()
            .map_or(0, |status| u64::from(status.sessions))
            .saturating_add_signed(self.assigned)
    }

    fn answers_inquiries(&self) -> bool {
        self.details.is_some()
    }

    fn spare_connections(&self) -> Option<u32> {
        self.details.filter(|_| self.health == Health::Serving)?.spare_connections
    }

    /// Whether it refuses new sessions of this proxy because of `maxClientCnxns`.
    pub fn is_at_limit(&self) -> bool {
        self.spare_connections() == Some(0)
    }

    /// Whether another session fits into `maxClientCnxns`, after those that were added since the last status.
    fn has_room(&self) -> bool {
        self.spare_connections().is_none_or(|spare| self.assigned < spare.into())
    }

    /// Whether it serves, but asks its clients to use another server.
    pub fn is_degraded(&self) -> bool {
        self.health == Health::Serving && self.details.is_some_and(|details| details.is_degraded)
    }

    fn is_settled(&self) -> bool {
        self.health == Health::Serving && self.answered.since(self.since) >= SETTLING
    }

    /// Whether a session may move here from a working server. Any sound server is better than a degraded one.
    fn takes_sessions_of(&self, source: &Server) -> bool {
        let is_better = if source.is_degraded() {
            // Both must have confirmed their state, because servers may become degraded together.
            source
                .degraded_changed
                .is_some_and(|since| self.answered.min(source.answered) >= since + CONFIRMATION)
        } else {
            let has_recovered =
                self.degraded_changed.is_none_or(|since| self.answered.since(since) >= RECOVERY);
            let is_well_placed = if self.is_in_zone == source.is_in_zone {
                self.nearness == Nearness::Near
            } else {
                self.is_in_zone
            };
            is_well_placed && self.has_room() && has_recovered
        };
        self.is_settled() && !self.is_degraded() && is_better
    }
}

impl Servers {
    /// Chooses an address that is not in `tried`: by health, zone and distance, and then at random with a bias towards low load.
    /// For [`Purpose::Rebalance`], `tried` is the session's current address. [`release`](Self::release) must follow.
    pub fn acquire(&mut self, tried: &[ServerKey], purpose: Purpose) -> Option<ServerKey> {
        let worst = match purpose {
            Purpose::Escape | Purpose::Rebalance => Health::Serving,
            // An attempt at a silent server takes long, and is made only if no other is left.
            _ if self.servers.values().any(|server| server.health < Health::Unreachable) => {
                Health::Unreachable
            }
            _ => Health::Silent,
        };
        let is_rebalancing = purpose == Purpose::Rebalance;
        let source = tried.first().filter(|_| is_rebalancing).and_then(|&key| self.get(key));
        let is_usable = |server: &Server| {
            server.health <= worst && source.is_none_or(|source| server.takes_sessions_of(source))
        };
        let is_hindered = |server: &Server| match purpose {
            Purpose::Connect => !server.has_room(),
            Purpose::Escape => !server.answers_inquiries(),
            Purpose::Resume | Purpose::Rebalance => false,
        };
        let is_near = |server: &Server| server.nearness == Nearness::Near;
        let has_failure = matches!(purpose, Purpose::Resume | Purpose::Escape);
        let last_answer = self.serving().map(|server| server.answered).max().filter(|_| has_failure);
        let zone_rank = |server: &Server| match server.asked.zip(last_answer) {
            _ if !server.is_in_zone => ZoneRank::Outside,
            Some((asked, answered)) if answered >= asked + CONFIRMATION => ZoneRank::Overdue,
            _ => ZoneRank::Inside,
        };
        let rank = |server: &Server| {
            let fitness = (server.health, is_hindered(server), server.is_degraded(), !server.has_room());
            (fitness, zone_rank(server), !is_near(server))
        };
        let mut candidates: Vec<_> =
            self.iter().filter(|(key, server)| !tried.contains(key) && is_usable(server)).collect();
        let best = candidates.iter().map(|(_, server)| rank(server)).min()?;
        candidates.retain(|(_, server)| rank(server) == best);
        // Remote servers differ among themselves.
        let delay =
            |server: &Server| Some(server.round_trips.estimate().filter(|_| !is_near(server))?.typical);
        if let Some(least) = candidates.iter().filter_map(|(_, server)| delay(server)).min() {
            candidates.retain(|(_, server)| delay(server).is_none_or(|own| !is_clearly_longer(own, least)));
        }
        let loads: Vec<_> = candidates.into_iter().map(|(key, server)| (key, server.load())).collect();
        let (least, most) =
            (loads.iter().map(|&(_, load)| load).min()?, loads.iter().map(|&(_, load)| load).max()?);
        // Many proxies choose at the same time with the same figures, so they must not all take the least loaded.
        let weight =
            |load| if is_rebalancing { u64::from(load == least) } else { most - load + 1 + least / 4 };
        let mut ticket = self.random.u64(..loads.iter().map(|&(_, load)| weight(load)).sum::<u64>());
        let &(key, _) = loads
            .iter()
            .find(|&&(_, load)| ticket.checked_sub(weight(load)).map(|rest| ticket = rest).is_none())?;
        let server = self.servers.get_mut(&key)?;
        server.clients += 1;
        server.assigned += 1;
        Some(key)
    }

    pub fn release(&mut self, key: ServerKey) {
        if let Some(server) = self.servers.get_mut(&key) {
            server.clients -= 1;
            server.assigned -= 1;
        }
    }

    /// Records that a server is slow to answer a request.
    pub fn note_slow(&mut self, now: MonoTime) {
        self.rebalances_from = now + SLOW_PAUSE;
    }

    /// Decides whether one session should leave `server`. Each does so with the probability that removes the server's surplus, so
    /// that proxies need not know of each other. A server that is degraded, remote or in another zone loses all its sessions, over
    /// several rounds.
    pub fn should_rebalance(&mut self, server: ServerId, now: MonoTime) -> bool {
        let Some((leaving, of)) = self.surplus(server, now) else { return false };
        self.random.u64(..of) < leaving
    }

    /// The fraction of the server's sessions that should leave it in this round.
    fn surplus(&self, id: ServerId, now: MonoTime) -> Option<(u64, u64)> {
        let lacks_history =
            |server: &Server| server.status.as_ref().is_some_and(|status| !status.has_history);
        let is_upgrading =
            self.serving().any(Server::answers_inquiries) && !self.serving().all(Server::answers_inquiries);
        let own = self
            .serving()
            .filter(|server| server.id() == Some(id))
            .min_by_key(|server| server.is_remote())?;
        // Slow requests are expected of a degraded server, and the move is their remedy.
        let is_paused = !own.is_degraded() && (now < self.rebalances_from || !own.is_settled());
        if is_paused || is_upgrading || self.serving().any(lacks_history) {
            return None;
        }
        let targets =
            || self.serving().filter(|server| server.id() != Some(id) && server.takes_sessions_of(own));
        let loads: BTreeMap<_, _> = targets().map(|server| (server.id(), server.load())).collect();
        let (&least, load) = (loads.values().min()?, own.load());
        let may_return = !own.is_in_zone && targets().any(|server| server.is_in_zone);
        if own.is_degraded() || own.is_remote() || may_return {
            return Some((1, if load <= FEW_SESSIONS { 1 } else { 2 }));
        }
        let (scaled, total) = (load * (loads.len() as u64 + 1), load + loads.values().sum::<u64>());
        (load >= least + 2 && scaled * 100 > total * (100 + TOLERANCE_PERCENT))
            .then(|| (scaled - total, scaled))
    }
}
