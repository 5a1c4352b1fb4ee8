//! Enforces the limits of tenants that apply cannot check: sessions, watches, the write rate and the share of memory.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ostler_fairness::{Backlog, Membership, MemoryShares, Meters};
use ostler_tree::{State, Tenant, Tenants};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{WatcherKind, Xid};
use ostler_wire::frame::LENGTH_BYTES;
use ostler_wire::keeper::{KeeperOp, Writes};
use ostler_wire::{OpCode, first_path};

use super::Frontend;
use super::connection::{Connection, DeferredKind, Pause};
use super::flow_control::LARGE_REQUEST;
use super::growth::WriteRequest;
use super::refusals::{Delay, LIMIT_REACHED, RETRY_MS};
use super::request::{RequestContext, is_read};
use super::shares::Clearance;
use super::size_limits::NearLimits;
use crate::ConnId;

/// After a change, the tenants are not fetched again for one millisecond per this many. Each fetch makes apply copy them.
const TENANTS_PER_MS: usize = 50;

/// A frontend's copy of the tenants, for the writes that take no lock.
#[derive(Default)]
pub(super) struct TenantView {
    tenants: Arc<Tenants>,
    pub(super) version: u64,
    next_refresh: MonoTime,
    /// The version since which each tenant has had a limit on sessions.
    limited_since: BTreeMap<Arc<str>, u64>,
    /// Whether a tenant has a limit on sessions or on its write rate.
    has_limits: bool,
    pub(super) memory: MemoryShares,
    near_limits: NearLimits,
}

/// A connection's relation to the tenants.
#[derive(Debug, Default)]
pub(super) struct Tenancy {
    /// The version of the tenants and the number of identities for which `own` was determined.
    checked: (u64, usize),
    /// The tenant of the client's identities or address.
    own: Option<Arc<Tenant>>,
    /// The tenant of the latest request.
    current: Option<Arc<Tenant>>,
    memberships: BTreeMap<Arc<str>, Membership>,
    /// Number of watched paths at the last count.
    watched: usize,
    /// The time at which the write at the front of the input proceeds, and whether it is served or refused then.
    reservation: Option<(MonoTime, bool)>,
    backlog: Option<Backlog>,
    /// Oldest first.
    unmetered: VecDeque<UnmeteredWrite>,
}

/// A stock client's write that was taken from the input although it exceeded its tenant's rate.
#[derive(Debug)]
struct UnmeteredWrite {
    xid: Xid,
    tenant: Arc<Tenant>,
    operations: u64,
    /// The time of its reservation once it has one, and the rate at which that was made.
    reserved: Option<(MonoTime, Option<u64>)>,
}

impl Tenancy {
    fn tenant_of<'t>(&'t self, path: &str, tenants: &'t Tenants) -> Option<&'t Arc<Tenant>> {
        self.own.as_ref().or_else(|| tenants.of_path(path))
    }

    fn tenant_of_watch<'t>(&'t self, path: &str, tenants: &'t Tenants) -> Option<&'t Arc<Tenant>> {
        self.tenant_of(path, tenants).filter(|_| !is_system_path(path.as_bytes()))
    }

    fn membership(&mut self, name: &Arc<str>, meters: &Meters) -> &mut Membership {
        self.memberships.entry(name.clone()).or_insert_with(|| meters.open(name))
    }

    fn add_watches(&mut self, path: &str, change: i64, tenants: &Tenants, meters: &Meters) {
        if let Some(name) = self.tenant_of_watch(path, tenants).map(|tenant| tenant.name.clone()) {
            self.membership(&name, meters).add_watches(change);
        }
    }
}

/// Client libraries read and watch these paths to start or continue a session, so no limit applies.
fn is_system_path(path: &[u8]) -> bool {
    path.starts_with(b"/zookeeper/") || path.starts_with(b"/keeper/")
}

impl Connection {
    /// Records a read from the socket. If it is short or ends with its only request, no older request waits there, so a new backlog
    /// begins.
    #[inline]
    pub(super) fn record_socket_read(&mut self, bytes: &[u8]) {
        let Some(tenancy) = &mut self.tenancy else { return };
        let length = self.input.first_chunk().or(bytes.first_chunk()).map_or(0, |it| u32::from_be_bytes(*it));
        if bytes.len() < LARGE_REQUEST || self.input.len() + bytes.len() == LENGTH_BYTES + length as usize {
            tenancy.backlog = None;
        }
    }

    /// Keeps a backlog whose writes are being refused from ending while the connection waits for its turn.
    pub(super) fn continue_backlog(&mut self, since: MonoTime, now: MonoTime) {
        let backlog = self.tenancy.as_mut().and_then(|tenancy| tenancy.backlog.as_mut());
        if let Some(backlog) = backlog.filter(|_| self.turn.follows_refusal()) {
            backlog.extend_over_wait(since, now);
        }
    }

    #[inline]
    pub(super) fn has_unmetered_writes(&self) -> bool {
        self.tenancy.as_ref().is_some_and(|tenancy| !tenancy.unmetered.is_empty())
    }

    /// Returns whether the request that was just cleared must wait after all. It then stays in the input, and is not charged again.
    #[inline]
    pub(super) fn keep_clearance_if_delayed(&mut self, now: MonoTime) -> bool {
        let is_delayed = self.refusals.is_delayed() || self.has_unmetered_writes();
        if let Some(tenancy) = self.tenancy.as_mut().filter(|_| is_delayed) {
            tenancy.reservation = Some((now, true));
        }
        is_delayed
    }

    pub(super) fn tenant(&self) -> Option<&Arc<Tenant>> {
        self.tenancy.as_ref()?.current.as_ref()
    }
}

impl TenantView {
    #[inline]
    pub(super) fn applies_to(&self, connection: &Connection) -> bool {
        connection.tenancy.is_some() || !self.tenants.is_empty()
    }

    /// Returns the present definition of a tenant, unless it has been removed.
    pub(super) fn current(&self, tenant: &Tenant) -> Option<Arc<Tenant>> {
        self.tenants.get(&tenant.name).cloned()
    }

    /// Whether a write stores something in a tenant that is near a size limit.
    #[inline]
    pub(super) fn is_near_size_limit(&self, write: WriteRequest<'_>) -> bool {
        self.near_limits.concerns(write, &self.tenants)
    }

    #[inline]
    pub(super) fn refresh(&mut self, state: &State, headroom: impl FnOnce() -> u64, now: MonoTime) {
        if !Arc::ptr_eq(&self.tenants, state.tenants()) && now >= self.next_refresh && state.is_settled() {
            self.replace(state.tenants().clone(), now);
        }
        self.memory.refresh(&self.tenants, state, headroom);
        self.near_limits.refresh(&self.tenants, state, now);
    }

    fn replace(&mut self, tenants: Arc<Tenants>, now: MonoTime) {
        self.version += 1;
        self.near_limits.invalidate();
        self.has_limits = tenants.iter().any(|it| it.max_sessions.or(it.max_writes_per_second).is_some());
        let since = |name: &Arc<str>| (name.clone(), *self.limited_since.get(name).unwrap_or(&self.version));
        self.limited_since =
            tenants.iter().filter(|it| it.max_sessions.is_some()).map(|it| since(&it.name)).collect();
        self.next_refresh = now + Millis((tenants.len() / TENANTS_PER_MS) as u64);
        self.tenants = tenants;
    }

    /// While memory is scarce, returns a tenant above its share in which a write stores data.
    pub(super) fn over_memory_share(&self, write: WriteRequest<'_>, state: &State) -> Option<Arc<str>> {
        if !self.memory.is_scarce() {
            return None;
        }
        let mut checked = None;
        write.find_stored(|path| {
            let tenant = self.tenants.of_path(path).filter(|it| checked.replace(&it.name) != Some(&it.name));
            tenant.filter(|it| self.memory.is_exceeded_by(it, state)).map(|tenant| tenant.name.clone())
        })
    }
}

impl Frontend {
    /// The part of [`clear_request`](Self::clear_request) for ensembles with tenants. If it returns [`Clearance::Wait`], it is
    /// called again for the same request.
    pub(super) fn clear_for_tenant(
        &mut self,
        id: ConnId,
        (xid, op, writes): (Xid, OpCode, bool),
        body: &[u8],
        now: MonoTime,
    ) -> Clearance {
        let reserved = self.connections[id].tenancy.as_mut().and_then(|tenancy| tenancy.reservation.take());
        let (at, is_served) = reserved.unwrap_or_else(|| {
            let (mut at, mut is_served) = (now, true);
            for (tenant, operations) in self.classify(id, op, body) {
                is_served = is_served
                    && (self.join_tenant(id, &tenant, now) || self.delay_for_place(id, &tenant, now));
                if is_served && writes {
                    let reserved = self.reserve_rate(id, &tenant, (xid, operations, body.len()), now);
                    (at, is_served) = (at.max(reserved.0), reserved.1);
                }
            }
            self.count_wait(id, Millis::ZERO, at.since(now));
            (at, is_served)
        });
        let connection = &mut self.connections[id];
        if at > now {
            connection.tenancy.get_or_insert_default().reservation = Some((at, is_served));
            self.wake_at(id, at);
            self.pause(id, Pause::Share);
            return Clearance::Wait;
        }
        if is_served { Clearance::Serve } else { Clearance::Refuse(op, LIMIT_REACHED) }
    }

    /// Assigns a connection to the account of a request. Returns the tenants whose limits apply, each with its number of operations.
    fn classify(
        &mut self,
        id: ConnId,
        op: OpCode,
        body: &[u8],
    ) -> impl Iterator<Item = (Arc<Tenant>, u64)> + use<> {
        let (connection, TenantView { tenants, version, .. }) = (&mut self.connections[id], &self.tenants);
        let (tenancy, address) = (connection.tenancy.get_or_insert_default(), connection.peer.ip());
        if tenancy.checked != (*version, connection.auth.len()) {
            tenancy.checked = (*version, connection.auth.len());
            tenancy.own = tenants.of_client(&connection.auth, address).cloned();
            tenancy.memberships.retain(|name, _| tenants.get(name).is_some());
            // The watches may now belong to other tenants.
            tenancy.memberships.values_mut().for_each(Membership::clear_watches);
            tenancy.watched = self.watches.paths_of(id);
            let meters = &self.settings.lease.sharing().meters;
            self.watches.watched_by(id).for_each(|path| tenancy.add_watches(&path, 1, tenants, meters));
        }
        let path = first_path(op.code(), body);
        let is_exempt = is_read(op) && op != OpCode::MultiRead && (path.is_empty() || is_system_path(path));
        let mut tenant = tenancy.tenant_of(&String::from_utf8_lossy(path), tenants);
        let mut of_multi = BTreeMap::new();
        if op == OpCode::Multi
            && (self.tenants.has_limits || tenant.is_none() && !tenants.is_empty())
            && let Ok(writes) = Writes::decode(KeeperOp::Multi, body, self.settings.limits)
        {
            for other in writes.paths().filter_map(|path| tenancy.tenant_of(path, tenants)) {
                of_multi.entry(&*other.name).or_insert((other, 0)).1 += 1;
                tenant = tenant.or(Some(other));
            }
        }
        let of_multi: Vec<_> = of_multi.into_values().map(|(it, count)| (it.clone(), count)).collect();
        let is_same = tenant.map(Arc::as_ptr) == tenancy.current.as_ref().map(Arc::as_ptr);
        let applies = tenant.is_some() && !is_exempt;
        let only = tenant.filter(|_| applies && of_multi.is_empty()).map(|it| (it.clone(), 1));
        if !self.flow.accounts.covers(&connection.holder, path) || !is_same && (applies || !path.is_empty()) {
            self.flow.accounts.assign(&mut connection.holder, tenant.map(|it| &**it), address, path);
            tenancy.current = tenant.cloned();
        }
        only.into_iter().chain(of_multi)
    }

    /// Counts a session for a tenant. Returns `false` if the tenant has too many.
    pub(super) fn join_tenant(&mut self, id: ConnId, tenant: &Tenant, now: MonoTime) -> bool {
        let connection = &mut self.connections[id];
        let (is_super, created) = (connection.is_super(), connection.tenants_at_creation);
        // A session that may already own znodes there keeps its access.
        let is_older = || self.tenants.limited_since.get(&tenant.name).is_some_and(|&since| created < since);
        let limit = || tenant.max_sessions.filter(|_| !is_super && !is_older());
        let meters = &self.settings.lease.sharing().meters;
        connection.tenancy.get_or_insert_default().membership(&tenant.name, meters).admit(limit, now)
    }

    /// Returns the time at which a write proceeds under its tenant's rate, and whether it is served or refused then.
    fn reserve_rate(
        &mut self,
        id: ConnId,
        tenant: &Arc<Tenant>,
        (xid, operations, bytes): (Xid, u64, usize),
        now: MonoTime,
    ) -> (MonoTime, bool) {
        let connection = &mut self.connections[id];
        let (is_super, is_stock) = (connection.is_super(), connection.is_stock());
        let Tenancy { memberships, backlog, unmetered, .. } =
            &mut **connection.tenancy.get_or_insert_default();
        let is_pipelined = connection.flow.outstanding() > 0;
        let current = Backlog::of_write(*backlog, is_pipelined, connection.timeout_ms.into(), now);
        // A large write would wait with a reservation that other clients need.
        let may_wait = bytes <= LARGE_REQUEST || !self.flow.is_input_scarce();
        let latest = if may_wait { now.max(current.deadline) } else { now };
        let rate = tenant.max_writes_per_second.filter(|_| !is_super);
        let reserve = || memberships[&tenant.name].reserve(operations, rate, latest, now);
        let granted = unmetered.is_empty().then(reserve).flatten();
        // A refusal would cost a stock client its connection. Its write waits outside the input, where it delays no ping.
        if granted.is_none() && is_stock {
            unmetered.push_back(UnmeteredWrite { xid, tenant: tenant.clone(), operations, reserved: None });
            return (now, true);
        }
        let at = granted.unwrap_or(latest);
        if granted != Some(now) {
            backlog.insert(current).extend_to(at);
        }
        (at, granted.is_some())
    }

    /// Delays the write that is being served until its tenants' rates allow it, if it is unmetered. Returns whether it was delayed.
    pub(super) fn delay_for_rate(
        &mut self,
        cx: RequestContext<'_>,
        request: impl FnOnce() -> DeferredKind,
    ) -> bool {
        let Some(tenancy) = &mut self.connections[cx.id].tenancy else {
            return false;
        };
        while let Some(index) = tenancy.unmetered.iter().position(|write| write.xid == cx.xid) {
            let mut write = tenancy.unmetered.drain(..=index).next_back().expect("found above");
            let rate = self.tenants.current(&write.tenant).and_then(|it| it.max_writes_per_second);
            // Reservations are made in order of arrival, however distant, so that no connection starves.
            let reserved = write.reserved.filter(|&(_, then)| then == rate).map(|(at, _)| at).or_else(|| {
                let membership =
                    tenancy.membership(&write.tenant.name, &self.settings.lease.sharing().meters);
                membership.reserve(write.operations, rate, MonoTime::MAX, cx.now)
            });
            write.reserved = reserved.map(|at| (at, rate));
            // The limit may be raised meanwhile.
            let at = reserved.unwrap_or(MonoTime::MAX).min(cx.now + RETRY_MS.1);
            if at > cx.now {
                tenancy.unmetered.push_front(write);
                self.count_wait(cx.id, Millis::ZERO, at - cx.now);
                self.delay_until(cx, (Delay::ForRate(at), at), request());
                return true;
            }
        }
        false
    }

    /// Whether a watch at `path` would exceed the limit of its tenant. `new` counts the limited watches of the same request.
    pub(super) fn exceeds_watch_limit(&self, id: ConnId, path: &str, new: &mut u64, now: MonoTime) -> bool {
        let connection = &self.connections[id];
        let tenant =
            connection.tenancy.as_ref().and_then(|it| it.tenant_of_watch(path, &self.tenants.tenants));
        let Some((tenant, limit)) = tenant.and_then(|tenant| Some((tenant, tenant.max_watches?))) else {
            return false;
        };
        if connection.is_super()
            || connection.is_proxied() && connection.replay().is_some()
            || self.watches.holds(id, path, WatcherKind::Any)
        {
            return false;
        }
        *new += 1;
        self.settings.lease.sharing().tenant_use(&tenant.name, now).watches + *new > limit
    }

    /// Updates the tenant's count after a connection's watch at `path` may have been set or removed.
    #[inline]
    pub(super) fn count_watch(&mut self, id: ConnId, path: &str) {
        let Some(tenancy) = self.connections.get_mut(id).and_then(|it| it.tenancy.as_mut()) else { return };
        let watched = self.watches.paths_of(id);
        let change = watched as i64 - std::mem::replace(&mut tenancy.watched, watched) as i64;
        if change != 0 {
            tenancy.add_watches(path, change, &self.tenants.tenants, &self.settings.lease.sharing().meters);
        }
    }
}
