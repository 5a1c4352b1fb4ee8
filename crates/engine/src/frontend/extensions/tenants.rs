//! Enforces the limits of tenants that apply cannot check: sessions and the share of memory. The others are in
//! [`write_rate`] and [`watch_counts`].

mod rights;
mod size_limits;
mod watch_counts;
pub(in crate::frontend) mod write_rate;

use std::collections::BTreeMap;
use std::sync::Arc;

use ostler_fairness::{Applicant, Backlog, Membership, MemoryShares, Meters};
use ostler_tree::{State, Tenant, Tenants};
use ostler_types::Perms;
use ostler_types::time::{Millis, MonoTime};
use ostler_wire::frame::LENGTH_BYTES;
use ostler_wire::{Limits, OpCode, first_path};

use crate::ConnId;
use crate::frontend::connection::Connection;
use crate::frontend::connection::session_state::Connecting;
use crate::frontend::limits::flow_control::LARGE_REQUEST;
use crate::frontend::limits::refusals::LIMIT_REACHED;
use crate::frontend::limits::shares::Clearance;
use crate::frontend::request::operation::{Kind, Operation};
use crate::frontend::request::write_request::WriteRequest;
use crate::frontend::request::{Stop, require};
use crate::frontend::{Admission, Effect, Frontend};

use rights::Rights;
use size_limits::NearLimits;

/// After a change, the tenants are not fetched again for one millisecond per this many. Each fetch makes apply copy them.
const TENANTS_PER_MS: usize = 50;

/// The tenants of a request by name, each with its number of operations.
pub(in crate::frontend) type Charges = BTreeMap<Arc<str>, (Arc<Tenant>, u64)>;

/// A frontend's copy of the tenants, for the writes that take no lock.
#[derive(Default)]
pub(in crate::frontend) struct TenantView {
    tenants: Arc<Tenants>,
    version: u64,
    next_refresh: MonoTime,
    /// The version since which each tenant has had a limit on sessions.
    limited_since: BTreeMap<Arc<str>, u64>,
    memory: MemoryShares,
    near_limits: NearLimits,
}

/// A version of a frontend's copy of the tenants.
#[derive(Debug, Default)]
pub(in crate::frontend) struct TenantsVersion(u64);

/// A connection's relation to the tenants.
#[derive(Debug, Default)]
pub(in crate::frontend) struct Tenancy {
    /// The version of the tenants and the number of identities for which `own` was determined.
    checked: (u64, usize),
    /// The tenant of the client's identities or address.
    own: Option<Arc<Tenant>>,
    /// The tenant of the latest request.
    current: Option<Arc<Tenant>>,
    memberships: BTreeMap<Arc<str>, Membership>,
    /// Number of scanned paths among the watched ones at the last count.
    watched: usize,
    backlog: Option<Backlog>,
}

impl Tenancy {
    fn tenant_of<'t>(&'t self, path: &str, tenants: &'t Tenants) -> Option<&'t Arc<Tenant>> {
        self.own.as_ref().or_else(|| tenants.of_path(path))
    }

    fn charge(&self, charges: &mut Charges, path: &str, tenants: &Tenants) {
        if let Some(tenant) = self.tenant_of(path, tenants) {
            match charges.get_mut(&tenant.name) {
                Some((_, operations)) => *operations += 1,
                None => drop(charges.insert(tenant.name.clone(), (tenant.clone(), 1))),
            }
        }
    }

    fn membership(&mut self, name: &Arc<str>, meters: &Meters) -> &mut Membership {
        self.memberships.entry(name.clone()).or_insert_with(|| meters.open(name))
    }

    fn has_place(&self, tenant: &Tenant) -> bool {
        self.memberships.get(&tenant.name).is_some_and(Membership::is_admitted)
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
    pub(in crate::frontend) fn record_socket_read(&mut self, bytes: &[u8]) {
        let Some(tenancy) = &mut self.tenancy else { return };
        let input = self.decoder.buffer();
        let length = input.first_chunk().or(bytes.first_chunk()).map_or(0, |it| u32::from_be_bytes(*it));
        if bytes.len() < LARGE_REQUEST || input.len() + bytes.len() == LENGTH_BYTES + length as usize {
            tenancy.backlog = None;
        }
    }

    /// Keeps a backlog whose writes are being refused from ending while the connection waits for its turn.
    pub(in crate::frontend) fn continue_backlog(&mut self, since: MonoTime, now: MonoTime) {
        let backlog = self.tenancy.as_mut().and_then(|tenancy| tenancy.backlog.as_mut());
        if let Some(backlog) = backlog.filter(|_| self.turn.follows_refusal()) {
            backlog.extend_over_wait(since, now);
        }
    }

    fn backlog(&self) -> Option<Backlog> {
        self.tenancy.as_ref()?.backlog
    }

    fn set_backlog(&mut self, backlog: Backlog, end: MonoTime) {
        self.tenancy.get_or_insert_default().backlog.insert(backlog).extend_to(end);
    }

    pub(in crate::frontend) fn tenant(&self) -> Option<&Arc<Tenant>> {
        self.tenancy.as_ref()?.current.as_ref()
    }
}

impl TenantView {
    #[inline]
    pub(in crate::frontend) fn applies_to(&self, connection: &Connection) -> bool {
        connection.tenancy.is_some() || !self.tenants.is_empty()
    }

    /// Returns the present definition of a tenant, unless it has been removed.
    pub(in crate::frontend) fn current(&self, tenant: &Tenant) -> Option<Arc<Tenant>> {
        self.tenants.get(&tenant.name).cloned()
    }

    /// Whether a write stores something in a tenant that is near a size limit.
    #[inline]
    fn is_near_size_limit(&self, write: &WriteRequest<'_>) -> bool {
        self.near_limits.concerns(write, &self.tenants)
    }

    /// Returns whether watches may now belong to other tenants.
    #[inline]
    pub(super) fn refresh(&mut self, state: &State, admission: &dyn Admission, now: MonoTime) -> bool {
        let mut has_new_scopes = false;
        if !Arc::ptr_eq(&self.tenants, state.tenants()) && now >= self.next_refresh && state.is_settled() {
            has_new_scopes = !watch_counts::have_same_scopes(&self.tenants, state.tenants());
            self.replace(state.tenants().clone(), now);
        }
        self.memory.refresh(&self.tenants, state, || admission.headroom());
        // Only the writes of stock clients are predicted, and with `enforceQuota` those get the error too.
        if self.tenants.is_empty() || admission.sends_exact_errors() || state.settings().enforce_quota {
            self.near_limits.clear();
        } else {
            self.near_limits.refresh(&self.tenants, state, now);
        }
        has_new_scopes
    }

    fn replace(&mut self, tenants: Arc<Tenants>, now: MonoTime) {
        self.version += 1;
        self.near_limits.invalidate();
        let since = |name: &Arc<str>| (name.clone(), *self.limited_since.get(name).unwrap_or(&self.version));
        self.limited_since =
            tenants.iter().filter(|it| it.max_sessions.is_some()).map(|it| since(&it.name)).collect();
        self.next_refresh = now + Millis((tenants.len() / TENANTS_PER_MS) as u64);
        self.tenants = tenants;
    }

    /// Returns a tenant above its share of scarce memory in which a write stores data.
    fn over_memory_share(&self, write: &WriteRequest<'_>, state: &State) -> Option<Arc<str>> {
        let mut checked = None;
        write.find_stored(|path| {
            let tenant = self.tenants.of_path(path).filter(|it| checked.replace(&it.name) != Some(&it.name));
            tenant.filter(|it| self.memory.is_exceeded_by(it, state)).map(|tenant| tenant.name.clone())
        })
    }

    /// Returns the version that a connection keeps once its session is established.
    pub(in crate::frontend) fn version_at_creation(&self, connecting: &Connecting) -> TenantsVersion {
        TenantsVersion(if connecting.is_resume() { 0 } else { self.version })
    }

    /// Returns the first tenant of a request, and whether the session has yet to join any of its tenants.
    #[inline]
    fn classify(
        &self,
        connection: &Connection,
        operation: Operation,
        body: &[u8],
        limits: Limits,
    ) -> (Option<Arc<Tenant>>, bool) {
        let Some(tenancy) = &connection.tenancy else { return (None, false) };
        let TenantView { tenants, limited_since, .. } = self;
        let mut tenant =
            tenancy.tenant_of(&String::from_utf8_lossy(first_path(operation.code(), body)), tenants);
        let mut lacks_place = tenant.is_some_and(|tenant| !tenancy.has_place(tenant));
        if operation.is(OpCode::Multi)
            && (!limited_since.is_empty() || tenant.is_none() && !tenants.is_empty())
            && let Ok(write) = WriteRequest::decode(operation, body, limits)
        {
            write.for_each(|step| {
                if let Some(other) = tenancy.tenant_of(step.path(), tenants) {
                    lacks_place |= !tenancy.has_place(other);
                    tenant = tenant.or(Some(other));
                }
            });
        }
        (tenant.cloned(), lacks_place)
    }

    /// Returns the tenants of a request, or none if the client lacks the permission for it.
    fn permitted_charges(
        &self,
        connection: &Connection,
        operation: Operation,
        body: &[u8],
        limits: Limits,
        state: &State,
    ) -> Charges {
        let rights = Rights { state, auth: &connection.auth };
        let charges = if operation.kind() == Kind::Write {
            let write = WriteRequest::decode(operation, body, limits).ok();
            write.map(|write| self.permitted_write_charges(connection, &write, state))
        } else {
            let path = String::from_utf8_lossy(first_path(operation.code(), body));
            let wanted = if operation.is(OpCode::GetAcl) { Perms::READ | Perms::ADMIN } else { Perms::READ };
            connection.tenancy.as_ref().filter(|_| rights.permits(&path, wanted)).map(|tenancy| {
                let mut charges = Charges::new();
                tenancy.charge(&mut charges, &path, &self.tenants);
                charges
            })
        };
        charges.unwrap_or_default()
    }

    /// Like [`charges`](Self::charges), for the operations that the client is permitted.
    fn permitted_write_charges(
        &self,
        connection: &Connection,
        write: &WriteRequest<'_>,
        state: &State,
    ) -> Charges {
        let (Connection { tenancy, auth, .. }, mut charges) = (connection, Charges::new());
        if let Some(tenancy) = tenancy {
            for path in (Rights { state, auth }).permitted_paths(write) {
                tenancy.charge(&mut charges, path, &self.tenants);
            }
        }
        charges
    }

    /// Returns the tenants of a write.
    #[inline]
    fn charges(&self, connection: &Connection, write: &WriteRequest<'_>) -> Charges {
        let mut charges = Charges::new();
        if let Some(tenancy) = &connection.tenancy {
            write.for_each_path(|path| tenancy.charge(&mut charges, path, &self.tenants));
        }
        charges
    }

    fn join(
        &self,
        connection: &mut Connection,
        tenant: &Tenant,
        is_exempt: bool,
        meters: &Meters,
        now: MonoTime,
    ) -> bool {
        let created = connection.tenants_at_creation.0;
        let may_be_member = self.limited_since.get(&tenant.name).is_some_and(|&since| created < since);
        let applicant = Applicant {
            session: connection.session.id(),
            timeout: connection.session.timeout(),
            may_be_member,
        };
        let limit = tenant.max_sessions.filter(|_| !is_exempt && !connection.is_super());
        connection
            .tenancy
            .get_or_insert_default()
            .membership(&tenant.name, meters)
            .admit(applicant, limit, now)
    }
}

impl Frontend {
    /// The part of [`clear_request`](Self::clear_request) for ensembles with tenants.
    pub(in crate::frontend) fn clear_for_tenant(
        &mut self,
        id: ConnId,
        operation: Operation,
        body: &[u8],
        state: Option<&State>,
        now: MonoTime,
    ) -> Clearance {
        if !self.refresh_tenancy(id, state) {
            return Clearance::Wait;
        }
        let path = first_path(operation.code(), body);
        let is_single_read = operation.kind() == Kind::Read && !operation.is_multi_read();
        let is_exempt = is_single_read && (path.is_empty() || is_system_path(path));
        let (connection, limits) = (&self.connections[id], self.settings.limits);
        let (mut tenant, lacks_place) = self.tenants.classify(connection, operation, body, limits);
        let mut charges = Charges::new();
        if lacks_place && !is_exempt {
            let Some(state) = state else { return Clearance::Wait };
            charges = self.tenants.permitted_charges(connection, operation, body, limits, state);
            tenant = tenant.filter(|_| !charges.is_empty());
        }
        let connection = &mut self.connections[id];
        let current = &mut connection.tenancy.get_or_insert_default().current;
        let is_same = tenant.as_ref().map(Arc::as_ptr) == current.as_ref().map(Arc::as_ptr);
        let applies = tenant.is_some() && !is_exempt;
        if !self.flow.accounts.covers(&connection.holder, path) || !is_same && (applies || !path.is_empty()) {
            self.flow.accounts.assign(&mut connection.holder, tenant.as_deref(), connection.peer.ip(), path);
            *current = tenant;
        }
        let has_places = charges.values().all(|(tenant, _)| {
            self.join_tenant(id, tenant, now)
                || state.is_some_and(|state| self.join_as_owner(id, tenant, state, now))
                || self.delay_for_place(id, tenant, now)
        });
        if has_places { Clearance::Serve } else { Clearance::Refuse }
    }

    /// Follows a change of the tenants or of the connection's identities. Returns `false` if that needs the state.
    fn refresh_tenancy(&mut self, id: ConnId, state: Option<&State>) -> bool {
        let (connection, TenantView { tenants, version, .. }) = (&mut self.connections[id], &self.tenants);
        let (tenancy, auth) = (connection.tenancy.get_or_insert_default(), &connection.auth);
        if tenancy.checked == (*version, auth.len()) {
            return true;
        }
        if let Some(state) = state {
            let has_new_identity =
                std::mem::replace(&mut tenancy.checked, (*version, auth.len())).1 != auth.len();
            let own = tenants.of_client(auth, connection.peer.ip());
            let has_same_own = own.map(|own| &own.name) == tenancy.own.as_ref().map(|own| &own.name);
            tenancy.own = own.cloned();
            tenancy.memberships.retain(|name, _| tenants.get(name).is_some());
            let may_gain_access =
                has_new_identity && tenancy.memberships.values().any(Membership::has_uncounted_watches);
            if !has_same_own || may_gain_access || tenancy.watched != self.watches.scanned_count(id) {
                self.recount_watches_of(id, state);
            }
        }
        state.is_some()
    }

    /// Counts a session for a tenant. Returns `false` if the tenant has too many.
    pub(in crate::frontend) fn join_tenant(&mut self, id: ConnId, tenant: &Tenant, now: MonoTime) -> bool {
        self.tenants.join(
            &mut self.connections[id],
            tenant,
            false,
            &self.settings.ensemble.sharing().meters,
            now,
        )
    }

    /// Counts a session beyond the limit if it has an ephemeral znode in the tenant. Another server has admitted it then, and
    /// the sessions that have the places may be waiting for its lock.
    fn join_as_owner(&mut self, id: ConnId, tenant: &Tenant, state: &State, now: MonoTime) -> bool {
        let connection = &mut self.connections[id];
        let is_inside = |path: &String| {
            let found = connection
                .tenancy
                .as_ref()
                .and_then(|tenancy| tenancy.tenant_of(path, &self.tenants.tenants));
            found.is_some_and(|found| found.name == tenant.name)
        };
        state.ephemerals_of(connection.session.id()).iter().any(is_inside)
            && self.tenants.join(connection, tenant, true, &self.settings.ensemble.sharing().meters, now)
    }

    /// Checks the tenants' shares of scarce memory, and for a stock client also their size limits.
    #[inline]
    pub(in crate::frontend) fn check_tenant_size(
        &mut self,
        id: ConnId,
        write: &WriteRequest<'_>,
        state: Option<&State>,
    ) -> Result<(), Stop> {
        let connection = &self.connections[id];
        if self.tenants.memory.is_scarce()
            && let Some(tenant) = self.tenants.over_memory_share(write, require(state)?)
            && write.grows(&connection.auth, require(state)?)
        {
            self.effects.push(Effect::OverMemoryShare(tenant));
            return Err(Stop::Refuse(LIMIT_REACHED));
        }
        let is_exceeded = self.tenants.is_near_size_limit(write)
            && connection.is_stock()
            && !require(state)?.settings().enforce_quota
            && size_limits::would_exceed(write, &connection.auth, require(state)?);
        if is_exceeded { Err(Stop::Refuse(LIMIT_REACHED)) } else { Ok(()) }
    }
}
