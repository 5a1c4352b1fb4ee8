//! The servers that a proxy knows: their addresses, health and load.
//!
//! Each address has a *monitor*, a connection without a session on which the proxy polls the server's [`Status`].

mod choice;
mod ensemble;
mod nearness;
mod reload;
mod round_trips;
mod zone;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;

use ostler_types::ServerId;
use ostler_types::member::host_port;
use ostler_types::text::mask_controls;
use ostler_types::time::{Millis, MonoTime};
use ostler_wire::frame;
use ostler_wire::proxy::{MemberAddress, MoveReason, Status, StatusDetails};

pub use choice::Purpose;
use nearness::Nearness;
use round_trips::RoundTrips;
pub use zone::ZoneSearch;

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
        f.write_str(&host_port(&self.host, self.port))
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

/// The way in which a monitor's connection has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MonitorEnd {
    /// The server has closed it, or has sent something other than a status.
    Closed,
    /// It was established, and then failed.
    Reset,
    Refused,
    /// It could not be established for another reason.
    Failed,
}

/// One address of a server.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
pub struct Server {
    pub name: Name,
    pub address: SocketAddr,
    pub health: Health,
    /// The last status. It stays while the server is down.
    pub status: Option<Status>,
    details: Option<StatusDetails>,
    #[serde(default)]
    zone: Option<String>,
    /// Whether `zone` is the proxy's.
    #[serde(skip)]
    is_in_zone: bool,
    /// The time at which the server last became degraded, or ceased to be.
    degraded_changed: Option<MonoTime>,
    round_trips: RoundTrips,
    nearness: Nearness,
    /// Set from the end of the server's process, for as long as its host shows that no other has taken its place.
    has_exited: bool,
    /// Set if a connection was refused since the last status. A load balancer accepts them, whatever has become of its server.
    #[serde(default)]
    has_refused: bool,
    /// Set if it has accepted a session since it stopped sending a status.
    has_relayed: bool,
    /// Number of this proxy's clients that use the address.
    pub clients: usize,
    /// The start of the current health, and the time of the last response to a poll.
    since: MonoTime,
    answered: MonoTime,
    /// Sessions that this proxy has added since the last status, less those that it has removed.
    assigned: i64,
    is_open: bool,
    has_answered: bool,
    /// Set while a request is unanswered.
    asked: Option<MonoTime>,
    /// The time of the last request. Unlike `asked`, a pause of the proxy does not advance it.
    sent: MonoTime,
    retry_at: MonoTime,
    failures: u32,
    input: Vec<u8>,
}

impl Server {
    pub fn id(&self) -> Option<ServerId> {
        self.status.as_ref().map(|status| status.server)
    }

    pub fn takes_host_reports(&self) -> bool {
        self.details.is_some_and(|details| details.takes_host_reports)
    }

    pub fn takes_xid_reports(&self) -> bool {
        self.details.is_some_and(|details| details.takes_xid_reports)
    }

    /// Whether it is likely to accept a session.
    fn is_usable(&self) -> bool {
        match self.health {
            Health::Serving => true,
            Health::Unsupported => self.is_plain(),
            _ => false,
        }
    }

    /// Whether it is not expected to send a status. A member sends none while it starts, or after ZooKeeper has replaced it.
    fn is_plain(&self) -> bool {
        self.status.is_none()
            || self.has_relayed
            || self.health == Health::Unsupported && self.answered.since(self.since) > UNSUPPORTED_RETRY
    }

    fn set_health(&mut self, health: Health, since: MonoTime) {
        if self.health != health {
            (self.health, self.since) = (health, since);
        }
    }

    /// Whether sessions may soon have to leave it.
    fn is_suspect(&self, now: MonoTime) -> bool {
        self.health != Health::Serving
            || self.clients > 0 && self.is_degraded()
            || self.asked.is_some_and(|asked| now.since(asked) >= CONFIRMATION)
    }
}

/// See the module documentation.
#[derive(serde::Serialize, serde::Deserialize)]
pub struct Servers {
    seeds: Vec<Name>,
    follows_members: bool,
    /// The proxy's own zone.
    #[serde(skip)]
    zone: Option<String>,
    /// The addresses of the ensemble's members, from the newest status of a serving one.
    members: Vec<(ServerId, Name)>,
    servers: BTreeMap<ServerKey, Server>,
    removed: Vec<ServerKey>,
    last_key: usize,
    ensemble: Option<u64>,
    /// Set once most seeds have belonged to `ensemble`, or it has had a session.
    is_confirmed: bool,
    /// Number of this proxy's sessions.
    sessions: usize,
    rebalances_from: MonoTime,
    #[serde(skip, default = "reload::unseeded")]
    random: fastrand::Rng,
}

/// The input of a monitor.
pub(crate) enum StatusScan {
    Partial,
    /// With the zone, which is safe to print.
    Whole(Status, Option<StatusDetails>, Option<String>),
    Invalid,
}

pub(crate) fn scan_status(input: &[u8]) -> StatusScan {
    match frame::scan(input, MAX_STATUS_BYTES) {
        frame::Scan::NeedMore(_) => StatusScan::Partial,
        frame::Scan::Frame(payload) => {
            let payload = &input[payload];
            let zone = ostler_wire::zone::find(payload).as_deref().map(mask_controls);
            Status::decode_with_details(payload)
                .map_or(StatusScan::Invalid, |(status, details)| StatusScan::Whole(status, details, zone))
        }
        frame::Scan::Negative(_) | frame::Scan::TooLong { .. } => StatusScan::Invalid,
    }
}

impl Servers {
    /// `seeds` are the servers on the command line. They are never forgotten.
    pub fn new(seeds: Vec<Name>, follows_members: bool, seed: u64) -> Servers {
        Servers {
            seeds,
            follows_members,
            zone: None,
            members: Vec::new(),
            servers: BTreeMap::new(),
            removed: Vec::new(),
            last_key: 0,
            ensemble: None,
            is_confirmed: false,
            sessions: 0,
            rebalances_from: MonoTime::ZERO,
            random: fastrand::Rng::with_seed(seed),
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (ServerKey, &Server)> {
        self.servers.iter().map(|(&key, server)| (key, server))
    }

    fn serving(&self) -> impl Iterator<Item = &Server> {
        self.servers.values().filter(|server| server.health == Health::Serving)
    }

    pub fn get(&self, key: ServerKey) -> Option<&Server> {
        self.servers.get(&key)
    }

    /// The ensemble that the proxy serves, once a seed has sent a status.
    pub fn ensemble(&self) -> Option<u64> {
        self.ensemble
    }

    /// Whether a new client can expect a session.
    pub fn is_ready(&self) -> bool {
        self.servers.values().any(Server::is_usable)
    }

    /// Records that a server has accepted a client's handshake. `is_plain` is set if that session cannot move.
    pub fn note_session(&mut self, key: ServerKey, is_plain: bool) {
        let Some(server) = self.servers.get_mut(&key).filter(|server| !server.has_answered) else { return };
        server.has_relayed = is_plain;
        if !is_plain {
            server.retry_at = MonoTime::ZERO;
        }
    }

    /// Whether clients use a server that sends no status, and is therefore polled only by [`probe`](Self::probe).
    pub fn has_plain_clients(&self) -> bool {
        self.servers.values().any(|server| server.clients > 0 && server.is_plain())
    }

    /// Polls the servers without a status soon, because a client waits for one of them. They log each attempt.
    pub fn probe(&mut self) {
        for server in self.servers.values_mut().filter(|server| server.health == Health::Unsupported) {
            server.retry_at = server.retry_at.min(server.answered + SILENCE);
        }
    }

    /// The names to resolve: the seeds, and the members that no seed reaches.
    pub fn names(&self) -> BTreeSet<Name> {
        let is_reached = |id| self.answering(id).any(|server| self.seeds.contains(&server.name));
        let others = self.members.iter().filter(|(id, _)| !is_reached(*id)).map(|(_, name)| name);
        self.seeds.iter().chain(others).cloned().collect()
    }

    /// The addresses at which a member answers polls.
    fn answering(&self, id: ServerId) -> impl Iterator<Item = &Server> {
        let own = self.servers.values().filter(move |server| server.id() == Some(id));
        own.filter(|server| server.has_answered && server.health != Health::Foreign)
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
                    details: None,
                    zone: None,
                    is_in_zone: false,
                    degraded_changed: None,
                    round_trips: RoundTrips::default(),
                    nearness: Nearness::Near,
                    has_exited: false,
                    has_refused: false,
                    has_relayed: false,
                    clients: 0,
                    since: MonoTime::ZERO,
                    answered: MonoTime::ZERO,
                    assigned: 0,
                    is_open: false,
                    has_answered: false,
                    asked: None,
                    sent: MonoTime::ZERO,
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
        let is_alarmed = self
            .servers
            .values()
            .any(|server| (server.clients > 0 || self.sessions > 0) && server.is_suspect(now));
        for (&key, server) in &mut self.servers {
            let is_urgent = is_alarmed || server.clients > 0 || server.health == Health::NotServing;
            let interval = match server.round_trips.estimate() {
                // The choice of a server waits for its distance.
                None => Millis(1),
                Some(_) if is_urgent => POLL.0,
                Some(_) => POLL.1,
            };
            // After a reload, the first poll competes with the handshakes of all TLS sessions.
            let patience =
                if server.health == Health::Serving && !server.has_answered { REOPEN } else { SILENCE };
            if let Some(asked) = server.asked.filter(|&asked| now.since(asked) >= patience)
                && server.health != Health::Foreign
            {
                server.set_health(Health::Silent, asked);
                server.has_exited = false;
            }
            let action = match server.asked {
                Some(asked) if now.since(asked) >= REOPEN => MonitorAction::Open,
                Some(_) => continue,
                None if !server.is_open && now >= server.retry_at => MonitorAction::Open,
                None if server.is_open && now.since(server.answered) >= interval => MonitorAction::Poll,
                None => continue,
            };
            if action == MonitorAction::Open {
                (server.is_open, server.has_answered, server.input) = (true, false, Vec::new());
            }
            (server.asked, server.sent) = (Some(now), now);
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
        let (status, details, zone) = match scan_status(&server.input) {
            StatusScan::Partial => return true,
            StatusScan::Whole(status, details, zone) => (status, details, zone),
            StatusScan::Invalid => return false,
        };
        let details = details.map(|details| self.weigh_link_delay(key, details));
        let Some(server) = self.servers.get_mut(&key) else { return false };
        let is_degraded = |details: Option<StatusDetails>| details.is_some_and(|details| details.is_degraded);
        if is_degraded(details) != is_degraded(server.details) {
            server.degraded_changed = Some(now);
        }
        (server.details, server.has_exited, server.has_refused, server.has_relayed) =
            (details, false, false, false);
        if server.asked.is_some() {
            server.round_trips.record(now.since(server.sent), now);
        }
        server.is_in_zone = zone.is_some() && zone == self.zone;
        (server.status, server.zone, server.answered, server.input) = (Some(status), zone, now, Vec::new());
        (server.asked, server.has_answered, server.failures, server.assigned) = (None, true, 0, 0);
        self.elect_ensemble(now);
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
        self.update_nearness();
        true
    }

    pub fn monitor_closed(&mut self, key: ServerKey, end: MonitorEnd, now: MonoTime) {
        let Some(server) = self.servers.get_mut(&key) else { return };
        let is_unsupported = matches!(end, MonitorEnd::Closed | MonitorEnd::Reset) && !server.has_answered;
        // A firewall can reset and refuse connections, but it closes none in order.
        let has_seen_exit =
            end == MonitorEnd::Closed && server.has_answered || server.address.ip().is_loopback();
        server.has_exited =
            end != MonitorEnd::Failed && (server.has_exited || has_seen_exit) && !server.has_relayed;
        server.has_refused |= end == MonitorEnd::Refused;
        if is_unsupported {
            server.answered = now;
        } else {
            server.has_relayed = false;
        }
        // A server that was an Ostler server a moment ago is most likely restarting.
        let longest = if is_unsupported && (self.ensemble.is_none() || server.has_relayed) {
            UNSUPPORTED_RETRY
        } else {
            RETRY.1
        };
        server.set_health(if is_unsupported { Health::Unsupported } else { Health::Unreachable }, now);
        // The first attempt is made at once, to find the port closed even if the server restarts quickly.
        if !server.has_answered {
            server.retry_at = now + (RETRY.0 * (1 << server.failures.min(8))).min(longest);
            server.failures += 1;
        }
        (server.is_open, server.has_answered, server.asked) = (false, false, None);
    }

    fn learn_members(&mut self, key: ServerKey) {
        let server = &self.servers[&key];
        let Some(status) =
            server.status.as_ref().filter(|_| self.follows_members && server.health == Health::Serving)
        else {
            return;
        };
        // A server may report its own removal before it stops serving. Its port then says nothing about those of the members.
        let Some(own) = status.members.iter().find(|member| member.server == status.server) else { return };
        // The membership lists only the plaintext port. If the proxy uses another one here, it uses that on every member.
        let port = server.address.port();
        let name = |member: &MemberAddress| {
            let assumed = if own.port == port && member.port != 0 { member.port } else { port };
            // An assumption must not replace a port that works.
            let known = self.answering(member.server).find(|server| server.name.host == member.host);
            Name { host: member.host.clone(), port: known.map_or(assumed, |server| server.name.port) }
        };
        self.members = status.members.iter().map(|member| (member.server, name(member))).collect();
    }

    /// The addresses in use whose sessions should move, with the server that last answered there.
    pub fn failed(&self) -> Vec<(ServerKey, Option<ServerId>, MoveReason)> {
        let serving = || self.servers.values().filter(|server| server.is_usable());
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
}

#[cfg(test)]
mod tests;
