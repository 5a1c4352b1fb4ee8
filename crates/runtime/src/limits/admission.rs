//! Admission control for connections, sessions and writes.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use ostler_config::{ConnectionThrottle, ListenConfig};
use ostler_diagnosis::events::BurstKind;
use ostler_engine::{Admission, SpaceElsewhere};
use ostler_node::LogSpace;
use ostler_platform::log_rate_limit::{self, Line};
use ostler_storage::{Space, WriteFailureKind};
use ostler_types::ServerId;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::token_bucket::TokenBucket;

use crate::faults::Faults;
use crate::limits::memory::Memory;

/// An address with a proxy may have this many times `maxClientCnxns`, so that one server can take its sessions from all others.
const SURPLUS_FACTOR: usize = 8;
/// More addresses of proxies are forgotten all at once. Those that still run poll again within seconds.
const MAX_PROXY_HOSTS: usize = 1 << 16;

/// Server-wide limits on connections and handshakes, and the disk and memory state that decides whether writes are
/// accepted.
#[derive(Debug)]
pub struct ResourceLimits {
    max_per_address: Option<usize>,
    max_total: Option<usize>,
    /// Number of connections for which file descriptors are available.
    descriptors: Option<usize>,
    /// Indexed by [`PortKind`]. The limits apply to each kind separately, as in ZooKeeper.
    connections: [Connections; 3],
    proxy_hosts: parking_lot::Mutex<HashSet<IpAddr>>,
    throttle: Option<(ConnectionThrottle, Mutex<TokenBucket>)>,
    log_space: LogSpace,
    /// The reason why the log cannot grow.
    log_obstacle: Mutex<Option<WriteFailureKind>>,
    /// Another server whose log cannot grow, while there is no quorum without it.
    log_full_elsewhere: parking_lot::Mutex<Option<ServerId>>,
    sends_exact_errors: bool,
    memory: Memory,
    /// `globalOutstandingLimit`, and the sum of the outstanding requests that the workers have reported.
    max_outstanding: usize,
    outstanding: AtomicUsize,
    /// Number of rejected connections and throttled handshakes, for the metrics.
    rejected: AtomicU64,
    throttled: AtomicU64,
    faults: Faults,
}

/// Ports whose connections are counted together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortKind {
    /// `clientPort` and `linearizableClientPort`.
    Plain,
    /// `secureClientPort`.
    Secure,
    /// Writes over HTTP, each of which uses a short-lived session.
    Http,
}

#[derive(Debug, Default)]
struct Connections {
    total: AtomicUsize,
    by_address: Mutex<HashMap<IpAddr, AddressUse>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct AddressUse {
    connections: usize,
    has_proxy: bool,
}

impl AddressUse {
    /// The connection on which a proxy polls the status does not take the place of a client.
    fn spare(self, limit: usize) -> usize {
        (limit + usize::from(self.has_proxy)).saturating_sub(self.connections)
    }

    fn has_reached(self, limit: usize) -> bool {
        self.spare(limit) == 0
    }
}

/// Counts an admitted connection against the limits until dropped.
#[derive(Debug)]
pub struct ConnectionPermit {
    resources: Arc<ResourceLimits>,
    kind: PortKind,
    address: IpAddr,
    /// Set if the connection exceeds `maxClientCnxns`, and may only carry a session that a proxy moves.
    pub(crate) is_surplus: bool,
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.resources.release(self.kind, self.address);
    }
}

/// The limit that caused a connection to be rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// `maxClientCnxns`.
    PerAddress(usize),
    /// `maxCnxns`.
    Total(usize),
    /// The open file limit, minus the descriptors reserved for the log, snapshots and peers.
    Descriptors(usize),
}

impl Refusal {
    /// Logs the rejection, subject to the rate limit.
    pub fn log(self, peer: SocketAddr) {
        let (limit, text) = match self {
            Refusal::PerAddress(limit) => (limit, "too many connections from one address (maxClientCnxns)"),
            Refusal::Total(limit) => (limit, "too many connections (maxCnxns)"),
            Refusal::Descriptors(limit) => (
                limit,
                "too many connections for the limit on open files, part of which is reserved for the log, \
                 snapshots and peers; raise it (ulimit -n, LimitNOFILE= of a systemd unit)",
            ),
        };
        if let Some(text) = log_rate_limit::due(Line::warning(text)) {
            tracing::warn!(%peer, limit, "{text}");
        }
    }
}

impl ResourceLimits {
    /// `descriptors` is the number of file descriptors available for connections, if limited.
    pub fn new(config: &ListenConfig, descriptors: Option<usize>, now: MonoTime) -> ResourceLimits {
        let throttle = config.throttle.map(|throttle| (throttle, Mutex::new(TokenBucket::full_at(now))));
        ResourceLimits {
            max_per_address: config.max_connections_per_address.map(|n| n.get() as usize),
            max_total: config.max_connections.map(|n| n.get() as usize),
            descriptors,
            connections: Default::default(),
            proxy_hosts: Default::default(),
            throttle,
            log_space: LogSpace::default(),
            log_obstacle: Mutex::new(None),
            log_full_elsewhere: Default::default(),
            sends_exact_errors: false,
            memory: Memory::default(),
            max_outstanding: 0,
            outstanding: AtomicUsize::new(0),
            rejected: AtomicU64::new(0),
            throttled: AtomicU64::new(0),
            faults: Faults::default(),
        }
    }

    /// Sets the number of outstanding requests that the workers share.
    pub fn with_max_outstanding(self, max_outstanding: usize) -> ResourceLimits {
        ResourceLimits { max_outstanding, ..self }
    }

    /// Sets `ostler.exactErrors`.
    pub fn with_exact_errors(self, sends_exact_errors: bool) -> ResourceLimits {
        ResourceLimits { sends_exact_errors, ..self }
    }

    /// Admits a connection, unless it would exceed a limit.
    pub fn admit(self: &Arc<Self>, kind: PortKind, address: IpAddr) -> Result<ConnectionPermit, Refusal> {
        let is_surplus =
            self.try_acquire(kind, address).inspect_err(|&refusal| self.count(refusal, address))?;
        Ok(ConnectionPermit { resources: self.clone(), kind, address, is_surplus })
    }

    fn count(&self, refusal: Refusal, address: IpAddr) {
        self.rejected.fetch_add(1, Ordering::Relaxed);
        let (kind, limit) = match refusal {
            Refusal::PerAddress(limit) => (BurstKind::TooManyFromAddress, limit),
            Refusal::Total(limit) => (BurstKind::TooManyConnections, limit),
            Refusal::Descriptors(limit) => (BurstKind::TooManyFiles, limit),
        };
        self.faults.count(kind, limit as u64, Some(address));
    }

    /// Returns whether the connection is a surplus one.
    fn try_acquire(&self, kind: PortKind, address: IpAddr) -> Result<bool, Refusal> {
        let Connections { total, by_address } = &self.connections[kind as usize];
        if let Some(max) = self.max_total.filter(|&max| total.load(Ordering::Relaxed) >= max) {
            return Err(Refusal::Total(max));
        }
        let all = || self.connections.iter().map(|kind| kind.total.load(Ordering::Relaxed)).sum::<usize>();
        if let Some(descriptors) = self.descriptors.filter(|&descriptors| all() >= descriptors) {
            return Err(Refusal::Descriptors(descriptors));
        }
        let mut is_surplus = false;
        if let Some(max) = self.max_per_address {
            let mut by_address = by_address.lock().expect("the lock is not poisoned");
            let used = by_address.entry(address).or_default();
            if used.has_reached(if used.has_proxy { max * SURPLUS_FACTOR } else { max }) {
                return Err(Refusal::PerAddress(max));
            }
            is_surplus = used.has_reached(max);
            used.connections += 1;
        }
        total.fetch_add(1, Ordering::Relaxed);
        Ok(is_surplus)
    }

    pub fn has_had_proxy(&self, address: IpAddr) -> bool {
        self.proxy_hosts.lock().contains(&address.to_canonical())
    }

    fn release(&self, kind: PortKind, address: IpAddr) {
        let Connections { total, by_address } = &self.connections[kind as usize];
        total.fetch_sub(1, Ordering::Relaxed);
        if self.max_per_address.is_some() {
            let mut by_address = by_address.lock().expect("the lock is not poisoned");
            if let Some(used) = by_address.get_mut(&address) {
                used.connections -= 1;
                if used.connections == 0 {
                    by_address.remove(&address);
                }
            }
        }
    }

    /// Returns whether the log has disk space for ordinary writes.
    pub fn has_log_space(&self) -> bool {
        self.log_space.has_local()
    }

    /// Returns the reason why the log cannot grow, while writes are refused.
    pub fn log_obstacle(&self) -> Option<WriteFailureKind> {
        *self.log_obstacle.lock().expect("the lock is not poisoned")
    }

    /// The server whose full log makes this one refuse writes.
    pub fn log_full_elsewhere(&self) -> Option<ServerId> {
        *self.log_full_elsewhere.lock()
    }

    pub(crate) fn set_log_full_elsewhere(&self, server: Option<ServerId>) {
        *self.log_full_elsewhere.lock() = server;
        self.log_space.set_quorum_full(server.is_some());
    }

    pub(crate) fn set_space_elsewhere(&self, space: SpaceElsewhere) {
        self.log_space.set_elsewhere(space);
    }

    /// Returns the memory state.
    pub fn memory(&self) -> &Memory {
        &self.memory
    }

    /// Returns the refusals, and the faults that other threads have reported.
    pub fn faults(&self) -> &Faults {
        &self.faults
    }

    /// Returns the number of connections that [`admit`](Self::admit) rejected.
    pub fn rejected(&self) -> u64 {
        self.rejected.load(Ordering::Relaxed)
    }

    /// Returns the number of handshakes that the connection throttle rejected.
    pub fn throttled(&self) -> u64 {
        self.throttled.load(Ordering::Relaxed)
    }

    /// Resets both counters.
    pub fn reset_counters(&self) {
        self.rejected.store(0, Ordering::Relaxed);
        self.throttled.store(0, Ordering::Relaxed);
    }

    /// Updates the log's space and the reason for any shortage. Returns whether writes changed between accepted and
    /// refused, or the reason changed.
    pub fn set_log_space(&self, space: Space, obstacle: Option<WriteFailureKind>) -> bool {
        let obstacle = obstacle.filter(|_| space != Space::Ok);
        let had_space = self.log_space.set_local(space);
        let old =
            std::mem::replace(&mut *self.log_obstacle.lock().expect("the lock is not poisoned"), obstacle);
        old != obstacle || had_space != (space == Space::Ok)
    }
}

impl Admission for ResourceLimits {
    fn writes_allowed(&self) -> bool {
        self.log_space.writes_allowed()
    }

    fn note_proxy(&self, address: IpAddr) -> Option<usize> {
        let mut hosts = self.proxy_hosts.lock();
        if hosts.insert(address.to_canonical()) && hosts.len() > MAX_PROXY_HOSTS {
            hosts.clear();
        }
        drop(hosts);
        let max = self.max_per_address?;
        let mut spare = max;
        for kind in [PortKind::Plain, PortKind::Secure] {
            let mut by_address =
                self.connections[kind as usize].by_address.lock().expect("the lock is not poisoned");
            if let Some(used) = by_address.get_mut(&address) {
                used.has_proxy = true;
                spare = spare.min(used.spare(max));
            }
        }
        Some(spare)
    }

    fn surplus_refused(&self, peer: SocketAddr) {
        let refusal = Refusal::PerAddress(self.max_per_address.unwrap_or(0));
        self.count(refusal, peer.ip());
        refusal.log(peer);
    }

    fn awaits_space_reports(&self) -> bool {
        self.log_space.awaits_space_reports()
    }

    fn sends_exact_errors(&self) -> bool {
        self.sends_exact_errors
    }

    fn deletes_allowed(&self) -> bool {
        self.log_space.deletes_allowed()
    }

    fn growth_allowed(&self) -> bool {
        self.memory.growth_allowed()
    }

    fn memory_left(&self) -> u64 {
        self.memory.second_tree_limit()
    }

    fn headroom(&self) -> u64 {
        self.memory.headroom()
    }

    fn can_apply(&self, kept: u64, transient: u64) -> bool {
        self.memory.can_apply(kept, transient)
    }

    fn spare_requests(&self, reported: usize, outstanding: usize) -> usize {
        // Without a change, a load keeps the cache line shared between the workers.
        let total = if outstanding == reported {
            self.outstanding.load(Ordering::Relaxed)
        } else {
            self.outstanding.fetch_add(outstanding.wrapping_sub(reported), Ordering::Relaxed)
        };
        self.max_outstanding.saturating_sub(total - reported)
    }

    fn connect_allowed(&self, renew: bool, now: MonoTime) -> bool {
        // The last of the space is reserved for reattaching and closing existing sessions.
        if !renew && !self.deletes_allowed() {
            return false;
        }
        let Some((throttle, bucket)) = &self.throttle else { return true };
        let mut bucket = bucket.lock().expect("the lock is not poisoned");
        let interval = Millis::from_duration(throttle.fill_interval);
        if now.since(bucket.filled_at()) > interval {
            bucket.refill(throttle.filled_each_time(), interval, now);
        }
        let cost = if renew { throttle.renew_session_cost } else { throttle.new_session_cost };
        let is_allowed = throttle.capacity() - bucket.missing() >= u64::from(cost.get());
        if is_allowed {
            bucket.take(cost.get().into());
        } else {
            self.throttled.fetch_add(1, Ordering::Relaxed);
            self.faults.count(BurstKind::Throttled, throttle.capacity(), None);
        }
        is_allowed
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::num::NonZeroU32;
    use std::time::Duration;

    use super::*;

    pub(crate) fn listen() -> ListenConfig {
        let loaded = ostler_config::standalone_default(&ostler_config::Overrides::default()).unwrap();
        loaded.config.listen
    }

    #[test]
    fn only_the_address_of_a_proxy_gets_surplus_connections_and_their_number_is_bounded() {
        let config = ListenConfig { max_connections_per_address: NonZeroU32::new(2), ..listen() };
        let resources = Arc::new(ResourceLimits::new(&config, None, MonoTime::ZERO));
        let address: IpAddr = "10.0.0.1".parse().unwrap();
        let admit_all =
            || std::iter::from_fn(|| resources.admit(PortKind::Plain, address).ok()).collect::<Vec<_>>();
        let first = admit_all();
        assert_eq!((first.len(), resources.note_proxy(address)), (2, Some(1)));
        let later = admit_all();
        assert_eq!((later.len(), resources.note_proxy(address)), (2 * SURPLUS_FACTOR - 1, Some(0)));
        assert_eq!(later.iter().filter(|permit| !permit.is_surplus).count(), 1);
        drop((first, later));
        assert_eq!(admit_all().len(), 2);
    }

    #[test]
    fn connections_are_counted_per_address_and_in_all() {
        let config = ListenConfig {
            max_connections_per_address: NonZeroU32::new(2),
            max_connections: NonZeroU32::new(3),
            ..listen()
        };
        let resources = Arc::new(ResourceLimits::new(&config, None, MonoTime::ZERO));
        let (a, b): (IpAddr, IpAddr) = ("10.0.0.1".parse().unwrap(), "10.0.0.2".parse().unwrap());
        let admit = |address| resources.admit(PortKind::Plain, address);
        let descriptors = [a, a].map(|address| admit(address).unwrap());
        assert_eq!(admit(a).unwrap_err(), Refusal::PerAddress(2));
        let _other = admit(b).unwrap();
        assert_eq!(admit(b).unwrap_err(), Refusal::Total(3));
        let _secure = [a, a, b].map(|address| resources.admit(PortKind::Secure, address).unwrap());
        assert_eq!(resources.admit(PortKind::Secure, b).unwrap_err(), Refusal::Total(3));
        let [first, second] = descriptors;
        drop(first);
        assert_eq!(
            resources.connections[PortKind::Plain as usize].by_address.lock().unwrap()[&a].connections,
            1
        );
        drop(second);
        drop([a, a].map(|address| admit(address).unwrap()));
        assert_eq!(
            *resources.connections[PortKind::Plain as usize].by_address.lock().unwrap(),
            [(b, AddressUse { connections: 1, has_proxy: false })].into()
        );
        assert_eq!(resources.rejected(), 3);
        resources.reset_counters();
        assert_eq!(resources.rejected(), 0);
        let few = Arc::new(ResourceLimits::new(&config, Some(1), MonoTime::ZERO));
        let _first = few.admit(PortKind::Plain, a).unwrap();
        assert_eq!(few.admit(PortKind::Secure, b).unwrap_err(), Refusal::Descriptors(1));
    }

    #[test]
    fn handshakes_take_tokens_that_refill_over_time() {
        let one = NonZeroU32::MIN;
        let throttle = ConnectionThrottle {
            tokens: one,
            fill_interval: Duration::from_millis(10),
            fill_count: one,
            new_session_cost: NonZeroU32::new(2).unwrap(),
            renew_session_cost: one,
        };
        let resources =
            ResourceLimits::new(&ListenConfig { throttle: Some(throttle), ..listen() }, None, MonoTime::ZERO);
        assert!(resources.connect_allowed(true, MonoTime::ZERO));
        assert!(!resources.connect_allowed(false, MonoTime::ZERO));
        assert!(resources.connect_allowed(true, MonoTime::ZERO));
        assert!(!resources.connect_allowed(true, MonoTime(10)));
        assert!(resources.connect_allowed(true, MonoTime(11)));
        assert!(resources.connect_allowed(false, MonoTime(1_000)));
        assert_eq!(resources.throttled(), 2);
        resources.reset_counters();
        assert_eq!(resources.throttled(), 0);
    }

    #[test]
    fn weights_leave_as_many_new_sessions_as_there_are_tokens() {
        let weight = |number| NonZeroU32::new(number).unwrap();
        let throttle = ConnectionThrottle {
            tokens: weight(10),
            fill_interval: Duration::from_millis(100),
            fill_count: weight(2),
            new_session_cost: weight(3),
            renew_session_cost: weight(2),
        };
        let resources = || {
            ResourceLimits::new(&ListenConfig { throttle: Some(throttle), ..listen() }, None, MonoTime::ZERO)
        };
        let admitted = |resources: &ResourceLimits, renew, now| {
            (0..100).filter(|_| resources.connect_allowed(renew, now)).count()
        };
        let new = resources();
        assert_eq!([0, 101, 1_000_000].map(|now| admitted(&new, false, MonoTime(now))), [10, 2, 10]);
        assert_eq!(admitted(&resources(), true, MonoTime::ZERO), 15);
        // 110 ms make six tokens, and 10 ms are left over for the next.
        let new = resources();
        assert_eq!([0, 110, 200, 201].map(|now| admitted(&new, false, MonoTime(now))), [10, 2, 0, 2]);
    }

    #[test]
    fn time_that_makes_no_whole_token_yet_is_not_lost() {
        let (one, ten) = (NonZeroU32::MIN, NonZeroU32::new(10).unwrap());
        let throttle = ConnectionThrottle {
            tokens: one,
            fill_interval: Duration::from_millis(ten.get().into()),
            fill_count: one,
            new_session_cost: one,
            renew_session_cost: one,
        };
        let resources =
            ResourceLimits::new(&ListenConfig { throttle: Some(throttle), ..listen() }, None, MonoTime::ZERO);
        assert!(resources.connect_allowed(false, MonoTime::ZERO));
        assert!(resources.connect_allowed(false, MonoTime(19)));
        assert!(!resources.connect_allowed(false, MonoTime(20)));
        assert!(resources.connect_allowed(false, MonoTime(21)), "one for 0 to 10, one for 10 to 20");
    }

    #[test]
    fn less_log_space_admits_fewer_operations() {
        let resources =
            ResourceLimits::new(&ListenConfig { throttle: None, ..listen() }, None, MonoTime::ZERO);
        let allowed = |space, obstacle| {
            let is_news = resources.set_log_space(space, obstacle);
            let [new, renewed] = [false, true].map(|renew| resources.connect_allowed(renew, MonoTime::ZERO));
            (is_news, [resources.writes_allowed(), resources.deletes_allowed(), new, renewed])
        };
        let full = Some(WriteFailureKind::Full);
        assert_eq!(allowed(Space::Ok, None), (false, [true; 4]));
        assert_eq!(allowed(Space::Scarce, full), (true, [false, true, true, true]));
        assert_eq!(allowed(Space::Low, full), (false, [false, false, false, true]));
        assert_eq!(
            allowed(Space::Full, Some(WriteFailureKind::ReadOnly)),
            (true, [false, false, false, true])
        );
        assert_eq!(resources.log_obstacle(), Some(WriteFailureKind::ReadOnly));
        assert_eq!(allowed(Space::Ok, full), (true, [true; 4]));
        assert_eq!(resources.log_obstacle(), None);
    }

    #[test]
    fn the_tree_does_not_grow_while_another_server_is_short_of_memory() {
        let resources = ResourceLimits::new(&listen(), None, MonoTime::ZERO);
        assert!(resources.growth_allowed() && resources.memory_left() == u64::MAX);
        resources.memory().set_short_peer(Some(2.into()));
        assert!(!resources.growth_allowed());
    }
}
