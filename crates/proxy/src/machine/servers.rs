//! The servers that a proxy knows: their addresses, health and load, and the choice among them.
//!
//! Each address has a *monitor*, a connection without a session on which the proxy polls the server's [`Status`].

mod reload;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;

use ostler_types::ServerId;
use ostler_types::time::{Millis, MonoTime};
use ostler_wire::frame;
use ostler_wire::proxy::{MemberAddress, MoveReason, Status};

/// Intervals between polls: of a server with sessions of this proxy or while another has failed, and otherwise.
const POLL: (Millis, Millis) = (Millis(200), Millis(2_000));
/// A server is silent if a poll is unanswered for this long.
const SILENCE: Millis = Millis(800);
/// The monitor of a silent server is reopened after this long.
const REOPEN: Millis = Millis(3_000);
/// Sessions leave a failed server only if another one has reported a quorum at least this long after the failure began. During an
/// election all servers fail briefly, and moving would not help.
const CONFIRMATION: Millis = Millis(300);
/// First and longest delay before a monitor is reopened.
const RETRY: (Millis, Millis) = (Millis(250), Millis(1_000));
/// The longest delay for a server without a status, which may log every attempt.
const UNSUPPORTED_RETRY: Millis = Millis(30_000);
/// A server receives sessions from working ones only after it has served for this long.
const SETTLING: Millis = Millis(3_000);
/// A server keeps its sessions unless it has this much more than the average, in percent.
const TOLERANCE_PERCENT: u64 = 10;
/// Largest status frame: 254 members with names of the maximum length.
const MAX_STATUS_BYTES: usize = 128 << 10;

/// A host name and port, from the command line or the membership.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub struct Name {
    pub host: String,
    pub port: u16,
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Name { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// Identifies one address of a server. Keys are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub struct ServerKey(pub usize);

/// The result of the last poll, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub enum Health {
    Serving,
    Unknown,
    /// It accepts connections but sends no status: ZooKeeper, ClickHouse Keeper, an older release, or a server that is starting.
    Unsupported,
    /// It has no contact with a quorum.
    NotServing,
    Unreachable,
    Silent,
    /// It belongs to another ensemble, and is never used.
    Foreign,
}

impl Health {
    pub const ALL: [Health; 7] = [
        Health::Serving,
        Health::Unknown,
        Health::Unsupported,
        Health::NotServing,
        Health::Unreachable,
        Health::Silent,
        Health::Foreign,
    ];

    /// The name in logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Health::Serving => "serving",
            Health::Unknown => "unknown",
            Health::Unsupported => "unsupported",
            Health::NotServing => "not_serving",
            Health::Unreachable => "unreachable",
            Health::Silent => "silent",
            Health::Foreign => "other_ensemble",
        }
    }
}

/// A task for the owner of the monitors' sockets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MonitorAction {
    /// Replace the monitor's connection, and send a status request on the new one.
    Open,
    Poll,
    /// The address is no longer in use.
    Close,
}

/// One address of a server.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
pub struct Server {
    pub name: Name,
    pub address: SocketAddr,
    pub health: Health,
    /// The last status. It stays while the server is down.
    pub status: Option<Status>,
    /// Number of this proxy's clients that use the address.
    pub clients: usize,
    /// The start of the current health, and the time of the last status.
    since: MonoTime,
    answered: MonoTime,
    /// Sessions that this proxy has added since the last status, less those that it has removed.
    assigned: i64,
    is_open: bool,
    has_answered: bool,
    /// Set while a request is unanswered.
    asked: Option<MonoTime>,
    retry_at: MonoTime,
    failures: u32,
    input: Vec<u8>,
}

impl Server {
    pub fn id(&self) -> Option<ServerId> {
        self.status.as_ref().map(|status| status.server)
    }

    fn load(&self) -> u64 {
        self.status
            .as_ref()
            .map_or(0, |status| u64::from(status.sessions))
            .saturating_add_signed(self.assigned)
    }

    fn set_health(&mut self, health: Health, since: MonoTime) {
        if self.health != health {
            (self.health, self.since) = (health, since);
        }
    }

    /// Whether sessions may soon have to leave it.
    fn is_suspect(&self, now: MonoTime) -> bool {
        self.health != Health::Serving || self.asked.is_some_and(|asked| now.since(asked) >= CONFIRMATION)
    }
}

/// See the module documentation.
#[derive(serde::Serialize, serde::Deserialize)]
pub struct Servers {
    seeds: Vec<Name>,
    follows_members: bool,
    /// The addresses of the ensemble's members, from the newest status of a serving one.
    members: Vec<(ServerId, Name)>,
    servers: BTreeMap<ServerKey, Server>,
    removed: Vec<ServerKey>,
    last_key: usize,
    ensemble: Option<u64>,
    #[serde(skip, default = "reload::unseeded")]
    random: fastrand::Rng,
}

impl Servers {
    /// `seeds` are the servers on the command line. They are never forgotten.
    pub fn new(seeds: Vec<Name>, follows_members: bool, seed: u64) -> Servers {
        Servers {
            seeds,
            follows_members,
            members: Vec::new(),
            servers: BTreeMap::new(),
            removed: Vec::new(),
            last_key: 0,
            ensemble: None,
            random: fastrand::Rng::with_seed(seed),
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (ServerKey, &Server)> {
        self.servers.iter().map(|(&key, server)| (key, server))
    }

    pub fn get(&self, key: ServerKey) -> Option<&Server> {
        self.servers.get(&key)
    }

    /// The ensemble of most seeds, once one of them has sent a status.
    pub fn ensemble(&self) -> Option<u64> {
        self.ensemble
    }

    /// Whether a new client can expect a session.
    pub fn is_ready(&self) -> bool {
        let usable = if self.ensemble.is_some() { Health::Serving } else { Health::Unsupported };
        self.servers.values().any(|server| server.health == usable)
    }

    /// The names to resolve: the seeds, and the members that no seed reaches.
    pub fn names(&self) -> BTreeSet<Name> {
        let is_reached = |id: ServerId| {
            let mut answering = self
                .servers
                .values()
                .filter(|server| server.has_answered && server.health != Health::Foreign);
            answering.any(|server| server.id() == Some(id) && self.seeds.contains(&server.name))
        };
        let others = self.members.iter().filter(|(id, _)| !is_reached(*id)).map(|(_, name)| name);
        self.seeds.iter().chain(others).cloned().collect()
    }

    /// Replaces the addresses of a name.
    pub fn resolved(&mut self, name: &Name, addresses: &[SocketAddr]) {
        self.remove(|server| server.name == *name && !addresses.contains(&server.address));
        for &address in addresses {
            if self.servers.values().all(|server| server.address != address) {
                self.last_key += 1;
                let server = Server {
                    name: name.clone(),
                    address,
                    health: Health::Unknown,
                    status: None,
                    clients: 0,
                    since: MonoTime::ZERO,
                    answered: MonoTime::ZERO,
                    assigned: 0,
                    is_open: false,
                    has_answered: false,
                    asked: None,
                    retry_at: MonoTime::ZERO,
                    failures: 0,
                    input: Vec::new(),
                };
                self.servers.insert(ServerKey(self.last_key), server);
            }
        }
    }

    /// An address stays while sessions use it, so that its failure is detected.
    fn remove(&mut self, is_obsolete: impl Fn(&Server) -> bool) {
        let obsolete = self.servers.extract_if(.., |_, server| server.clients == 0 && is_obsolete(server));
        self.removed.extend(obsolete.map(|(key, _)| key));
    }

    /// Detects silent servers, and returns the monitors' due work. Call this several times per [`POLL`] interval, after all input
    /// has been read.
    pub fn tick(&mut self, now: MonoTime) -> Vec<(ServerKey, MonitorAction)> {
        let names = self.names();
        self.remove(|server| !names.contains(&server.name));
        let mut actions: Vec<_> = self.removed.drain(..).map(|key| (key, MonitorAction::Close)).collect();
        let is_alarmed = self.servers.values().any(|server| server.clients > 0 && server.is_suspect(now));
        for (&key, server) in &mut self.servers {
            let is_urgent = is_alarmed || server.clients > 0 || server.health == Health::NotServing;
            let action = match server.asked {
                Some(asked) if now.since(asked) >= REOPEN => MonitorAction::Open,
                Some(asked) => {
                    if now.since(asked) >= SILENCE && server.health != Health::Foreign {
                        server.set_health(Health::Silent, asked);
                    }
                    continue;
                }
                None if !server.is_open && now >= server.retry_at => MonitorAction::Open,
                None if server.is_open
                    && now.since(server.answered) >= if is_urgent { POLL.0 } else { POLL.1 } =>
                {
                    MonitorAction::Poll
                }
                None => continue,
            };
            if action == MonitorAction::Open {
                (server.is_open, server.has_answered, server.input) = (true, false, Vec::new());
            }
            server.asked = Some(now);
            actions.push((key, action));
        }
        actions
    }

    /// Discounts a period in which the proxy itself did not run.
    pub fn resumed(&mut self, now: MonoTime) {
        for server in self.servers.values_mut().filter(|server| server.health != Health::Silent) {
            server.asked = server.asked.map(|_| now);
        }
    }

    /// Handles input on a monitor. Returns `false` if it is no status; the caller must then close the monitor.
    pub fn monitor_received(&mut self, key: ServerKey, bytes: &[u8], now: MonoTime) -> bool {
        let Some(server) = self.servers.get_mut(&key) else { return false };
        server.input.extend_from_slice(bytes);
        let status = match frame::scan(&server.input, MAX_STATUS_BYTES) {
            frame::Scan::NeedMore(_) => return true,
            frame::Scan::Frame(payload) => Status::decode(&server.input[payload]).ok(),
            frame::Scan::Negative(_) | frame::Scan::TooLong { .. } => None,
        };
        let Some(status) = status else { return false };
        (server.status, server.answered, server.input) = (Some(status), now, Vec::new());
        (server.asked, server.has_answered, server.failures, server.assigned) = (None, true, 0, 0);
        self.elect_ensemble();
        for (&other, server) in &mut self.servers {
            let Some(status) = server.status.as_ref().filter(|_| other == key || server.has_answered) else {
                continue;
            };
            if Some(status.ensemble) != self.ensemble {
                server.set_health(Health::Foreign, now);
            } else if other == key || server.health == Health::Foreign {
                server.set_health(if status.is_serving { Health::Serving } else { Health::NotServing }, now);
            }
        }
        self.learn_members(key);
        true
    }

    /// Handles the end of a monitor. `was_connected` is set if the server had accepted the connection.
    pub fn monitor_closed(&mut self, key: ServerKey, was_connected: bool, now: MonoTime) {
        let Some(server) = self.servers.get_mut(&key) else { return };
        let is_unsupported = was_connected && !server.has_answered;
        // A server that was an Ostler server a moment ago is most likely restarting.
        let longest = if is_unsupported && server.status.is_none() && self.ensemble.is_none() {
            UNSUPPORTED_RETRY
        } else {
            RETRY.1
        };
        server.set_health(if is_unsupported { Health::Unsupported } else { Health::Unreachable }, now);
        server.retry_at = now + (RETRY.0 * (1 << server.failures.min(8))).min(longest);
        (server.is_open, server.has_answered, server.asked) = (false, false, None);
        server.failures += 1;
    }

    /// Chooses the ensemble that most seeds last belonged to, and on a tie that of the first. An outage does not change it.
    fn elect_ensemble(&mut self) {
        let of_seed = |seed: &Name| {
            let seed = seed.clone();
            self.servers.values().filter(move |server| server.name == seed)
        };
        let votes: Vec<u64> = self
            .seeds
            .iter()
            .flat_map(of_seed)
            .filter_map(|server| Some(server.status.as_ref()?.ensemble))
            .collect();
        let count = |ensemble: &u64| votes.iter().filter(|&vote| vote == ensemble).count();
        let elected = votes.iter().rev().copied().max_by_key(count).or(self.ensemble);
        if std::mem::replace(&mut self.ensemble, elected) != elected {
            self.members.clear();
        }
    }

    fn learn_members(&mut self, key: ServerKey) {
        let server = &self.servers[&key];
        let Some(status) =
            server.status.as_ref().filter(|_| self.follows_members && server.health == Health::Serving)
        else {
            return;
        };
        // The membership lists only the plaintext port. If the proxy uses another one here, it uses that on every member.
        let port = server.address.port();
        let uses_listed_port =
            status.members.iter().any(|member| member.server == status.server && member.port == port);
        let name = |member: &MemberAddress| Name {
            host: member.host.clone(),
            port: if uses_listed_port && member.port != 0 { member.port } else { port },
        };
        self.members = status.members.iter().map(|member| (member.server, name(member))).collect();
    }

    /// Chooses an address that is not in `tried`: the healthiest, and among those at random with a bias towards low load.
    /// [`release`](Self::release) must follow.
    pub fn acquire(&mut self, tried: &[ServerKey], is_rebalancing: bool) -> Option<ServerKey> {
        // An attempt at a silent server takes long, and is made only if no other is left.
        let is_any_better = self.servers.values().any(|server| server.health < Health::Unreachable);
        let worst = if is_any_better { Health::Unreachable } else { Health::Silent };
        let candidates =
            || self.servers.iter().filter(|(key, server)| !tried.contains(key) && server.health <= worst);
        let best = candidates().map(|(_, server)| server.health).min()?;
        let loads: Vec<_> = candidates()
            .filter(|(_, server)| server.health == best)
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

    /// The addresses in use whose sessions should move, with the server that last answered there.
    pub fn failed(&self) -> Vec<(ServerKey, Option<ServerId>, MoveReason)> {
        let serving = || self.servers.values().filter(|server| server.health == Health::Serving);
        let failed = self.iter().filter(|(_, server)| server.clients > 0).filter_map(|(key, server)| {
            let confirmed_at = server.since + CONFIRMATION;
            let reason = match server.health {
                Health::Silent => MoveReason::ServerSilent,
                Health::NotServing if server.answered >= confirmed_at => MoveReason::ServerNotServing,
                _ => return None,
            };
            serving().any(|other| other.answered >= confirmed_at).then_some((key, server.id(), reason))
        });
        failed.collect()
    }

    /// Decides whether one session should leave `server`. Each does so with the probability that removes the server's surplus, so
    /// that proxies need not know of each other.
    pub fn should_rebalance(&mut self, server: ServerId, now: MonoTime) -> bool {
        let lacks_history =
            |server: &Server| server.status.as_ref().is_some_and(|status| !status.has_history);
        if self.servers.values().any(|server| server.health == Health::Serving && lacks_history(server)) {
            return false;
        }
        let settled = self
            .servers
            .values()
            .filter(|server| server.health == Health::Serving && now.since(server.since) >= SETTLING);
        let loads: BTreeMap<_, _> =
            settled.filter_map(|server| Some((server.id()?, server.load()))).collect();
        let (Some(&own), Some(&least)) = (loads.get(&server), loads.values().min()) else { return false };
        let (scaled, total) = (own * loads.len() as u64, loads.values().sum::<u64>());
        own >= least + 2
            && scaled * 100 > total * (100 + TOLERANCE_PERCENT)
            && self.random.u64(..scaled) >= total
    }
}

#[cfg(test)]
mod tests;
