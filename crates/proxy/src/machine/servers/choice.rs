//! The choice of a server for a connection, and the decision to rebalance a session.

use std::collections::BTreeMap;

use ostler_types::ServerId;
use ostler_types::time::{Millis, MonoTime};

use super::{Health, Server, ServerKey, Servers};

/// A server receives sessions from working ones only after it has served for this long.
const SETTLING: Millis = Millis(3_000);
/// A server keeps its sessions unless it has this much more than the average, in percent.
const TOLERANCE_PERCENT: u64 = 10;
/// A discovered server is remote if its round trip exceeds twice that of the slowest listed one by more than this.
const NEAR: Millis = Millis(3);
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
    Rebalance,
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

    /// Whether it refuses new sessions of this proxy because of `maxClientCnxns`.
    pub fn is_at_limit(&self) -> bool {
        self.health == Health::Serving
            && self.details.is_some_and(|details| details.spare_connections == Some(0))
    }
}

impl Servers {
    /// Returns a test for remote servers, which are used only while no other serves.
    fn remoteness(&self) -> impl Fn(&Server) -> bool + use<> {
        let listed = self.servers.values().filter(|server| self.seeds.contains(&server.name));
        let slowest = listed.filter_map(|server| server.round_trip).max();
        move |server| server.round_trip.zip(slowest).is_some_and(|(own, slowest)| own > slowest * 2 + NEAR)
    }

    /// Chooses an address that is not in `tried`: the healthiest and nearest, and among those at random with a bias towards low load.
    /// [`release`](Self::release) must follow.
    pub fn acquire(&mut self, tried: &[ServerKey], purpose: Purpose) -> Option<ServerKey> {
        let worst = match purpose {
            Purpose::Escape | Purpose::Rebalance => Health::Serving,
            // An attempt at a silent server takes long, and is made only if no other is left.
            _ if self.servers.values().any(|server| server.health < Health::Unreachable) => {
                Health::Unreachable
            }
            _ => Health::Silent,
        };
        let (is_remote, is_rebalancing) = (self.remoteness(), purpose == Purpose::Rebalance);
        let is_usable = |server: &Server| server.health <= worst && !(is_rebalancing && is_remote(server));
        let is_hindered = |server: &Server| match purpose {
            Purpose::Connect => server.is_at_limit(),
            Purpose::Escape => !server.answers_inquiries(),
            Purpose::Resume | Purpose::Rebalance => false,
        };
        let rank = |server: &Server| (server.health, is_hindered(server), is_remote(server));
        let candidates =
            || self.servers.iter().filter(|(key, server)| !tried.contains(key) && is_usable(server));
        let best = candidates().map(|(_, server)| rank(server)).min()?;
        let loads: Vec<_> = candidates()
            .filter(|(_, server)| rank(server) == best)
            .map(|(&key, server)| (key, server.load()))
            .collect();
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
    /// that proxies need not know of each other. All leave a remote server.
    pub fn should_rebalance(&mut self, server: ServerId, now: MonoTime) -> bool {
        let serving = || self.servers.values().filter(|server| server.health == Health::Serving);
        let lacks_history =
            |server: &Server| server.status.as_ref().is_some_and(|status| !status.has_history);
        let is_upgrading =
            serving().any(Server::answers_inquiries) && !serving().all(Server::answers_inquiries);
        if now < self.rebalances_from || is_upgrading || serving().any(lacks_history) {
            return false;
        }
        let is_remote = self.remoteness();
        let settled = serving().filter(|server| now.since(server.since) >= SETTLING && !is_remote(server));
        let loads: BTreeMap<_, _> =
            settled.filter_map(|server| Some((server.id()?, server.load()))).collect();
        let Some(&least) = loads.values().min() else { return false };
        let Some(&own) = loads.get(&server) else {
            return serving().any(|own| own.id() == Some(server) && is_remote(own));
        };
        let (scaled, total) = (own * loads.len() as u64, loads.values().sum::<u64>());
        own >= least + 2
            && scaled * 100 > total * (100 + TOLERANCE_PERCENT)
            && self.random.u64(..scaled) >= total
    }
}
