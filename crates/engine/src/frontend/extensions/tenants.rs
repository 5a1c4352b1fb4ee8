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
use ostler_watches::WatchTable;
use ostler_wire::frame::LENGTH_BYTES;
use ostler_wire::{Limits, OpCode, first_path};

use crate::EnsembleView;
use crate::frontend::connection::Connection;
use crate::frontend::connection::session_state::Connecting;
use crate::frontend::limits::flow_control::LARGE_REQUEST;
use crate::frontend::limits::handle::ConnectionMut;
use crate::frontend::limits::refusals::LIMIT_REACHED;
use crate::frontend::request::operation::{Kind, Operation};
use crate::frontend::request::write_request::WriteRequest;
use crate::frontend::request::{Stop, require};
use crate::frontend::{Admission, Effect};

use rights::Rights;
use size_limits::NearLimits;

/// After a change, the tenants are not fetched again for one millisecond per this many. Each fetch makes apply copy them.
const TENANTS_PER_MS: usize = 50;

/// The tenants of a request by name, each with its number of operations.
pub(in crate::frontend) type Charges = BTreeMap<Arc<str>, (Arc<Tenant>, u64)>;

/// A frontend's copy of the tenants, for the writes that take no lock.
#[derive(Default)]
pub(in crate::frontend) struct TenantView {
    /// Has the meters that all frontends share.
    ensemble: Arc<EnsembleView>,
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

    fn has_slot(&self, tenant: &Tenant) -> bool {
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
    pub(in crate::frontend) fn new(ensemble: Arc<EnsembleView>) -> TenantView {
        TenantView { ensemble, ..TenantView::default() }
    }

    fn meters(&self) -> &Meters {
        &self.ensemble.sharing().meters
    }

    #[inline]
    pub(in crate::frontend) fn applies_to(&self, connection: &Connection) -> bool {
        connection.tenancy.is_some() || !self.tenants.is_empty()
    }

    /// Returns the present definition of a tenant, unless it has been removed.
    pub(in crate::frontend) fn current(&self, tenant: &Tenant) -> Option<Arc<Tenant>> {
        self.tenants.get(&tenant.name).cloned()
    }

    /// Returns whether watches may now belong to other tenants.
    #[inline]
    pub(in crate::frontend) fn refresh(
        &mut self,
        state: &State,
        admission: &dyn Admission,
        now: MonoTime,
    ) -> bool {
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
        let mut lacks_slot = tenant.is_some_and(|tenant| !tenancy.has_slot(tenant));
        if operation.is(OpCode::Multi)
            && (!limited_since.is_empty() || tenant.is_none() && !tenants.is_empty())
            && let Ok(write) = WriteRequest::decode(operation, body, limits)
        {
            write.for_each(|step| {
                if let Some(other) = tenancy.tenant_of(step.path(), tenants) {
                    lacks_slot |= !tenancy.has_slot(other);
                    tenant = tenant.or(Some(other));
                }
            });
        }
        (tenant.cloned(), lacks_slot)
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

    /// Moves a connection to the account of its next request. Returns the tenants in which the session needs a slot first, or `None` if
    /// that depends on the missing state.
    pub(in crate::frontend) fn assign(
        &self,
        connection: &mut ConnectionMut<'_>,
        operation: Operation,
        body: &[u8],
        limits: Limits,
        state: Option<&State>,
    ) -> Option<Charges> {
        let path = first_path(operation.code(), body);
        let is_single_read = operation.kind() == Kind::Read && !operation.is_multi_read();
        let is_exempt = is_single_read && (path.is_empty() || is_system_path(path));
        let (mut tenant, lacks_slot) = self.classify(connection, operation, body, limits);
        let mut charges = Charges::new();
        if lacks_slot && !is_exempt {
            charges = self.permitted_charges(connection, operation, body, limits, state?);
            tenant = tenant.filter(|_| !charges.is_empty());
        }
        let (Connection { tenancy, holder, peer, .. }, accounts) =
            (&mut *connection.inner, &mut connection.flow_control.accounts);
        let current = &mut tenancy.get_or_insert_default().current;
        let is_same = tenant.as_ref().map(Arc::as_ptr) == current.as_ref().map(Arc::as_ptr);
        let applies = tenant.is_some() && !is_exempt;
        if !accounts.covers(holder, path) || !is_same && (applies || !path.is_empty()) {
            accounts.assign(holder, tenant.as_deref(), peer.ip(), path);
            *current = tenant;
        }
        Some(charges)
    }

    /// Follows a change of the tenants or of the connection's identities. Returns `false` if that needs the missing state.
    pub(in crate::frontend) fn refresh_tenancy(
        &self,
        connection: &mut Connection,
        watches: &WatchTable,
        state: Option<&State>,
    ) -> bool {
        let (tenancy, auth) = (connection.tenancy.get_or_insert_default(), &connection.auth);
        if tenancy.checked == (self.version, auth.len()) {
            return true;
        }
        let Some(state) = state else { return false };
        let has_new_identity =
            std::mem::replace(&mut tenancy.checked, (self.version, auth.len())).1 != auth.len();
        let own = self.tenants.of_client(auth, connection.peer.ip());
        let has_same_own = own.map(|own| &own.name) == tenancy.own.as_ref().map(|own| &own.name);
        tenancy.own = own.cloned();
        tenancy.memberships.retain(|name, _| self.tenants.get(name).is_some());
        let may_gain_access =
            has_new_identity && tenancy.memberships.values().any(Membership::has_uncounted_watches);
        if !has_same_own || may_gain_access || tenancy.watched != watches.scanned_count(connection.token.id) {
            self.recount_watches_of(connection, watches, state);
        }
        true
    }

    /// Takes a slot of a tenant for a session. Returns `false` if there is none.
    ///
    /// With `state`, a session that has an ephemeral znode in the tenant gets one beyond the limit. Another server has admitted it then,
    /// and the sessions that have the slots may be waiting for its lock.
    pub(in crate::frontend) fn join(
        &self,
        connection: &mut Connection,
        tenant: &Tenant,
        state: Option<&State>,
        now: MonoTime,
    ) -> bool {
        let created = connection.tenants_at_creation.0;
        let may_be_member = self.limited_since.get(&tenant.name).is_some_and(|&since| created < since);
        let (session, timeout) = (connection.session.id(), connection.session.timeout());
        let limit = tenant.max_sessions.filter(|_| !connection.is_super());
        let admit = |tenancy: &mut Tenancy, limit| {
            let applicant = Applicant { session, timeout, may_be_member };
            tenancy.membership(&tenant.name, self.meters()).admit(applicant, limit, now)
        };
        let tenancy = connection.tenancy.get_or_insert_default();
        if admit(tenancy, limit) {
            return true;
        }
        let is_inside =
            |path: &String| tenancy.tenant_of(path, &self.tenants).is_some_and(|it| it.name == tenant.name);
        state.is_some_and(|state| state.ephemerals_of(session).iter().any(is_inside)) && admit(tenancy, None)
    }

    /// Checks the tenants' shares of scarce memory, and for a stock client also their size limits.
    #[inline]
    pub(in crate::frontend) fn check_size(
        &self,
        connection: &mut ConnectionMut<'_>,
        write: &WriteRequest<'_>,
        state: Option<&State>,
    ) -> Result<(), Stop> {
        if self.memory.is_scarce()
            && let Some(tenant) = self.over_memory_share(write, require(state)?)
            && write.grows(&connection.auth, require(state)?)
        {
            connection.effects.push(Effect::OverMemoryShare(tenant));
            return Err(Stop::Refuse(LIMIT_REACHED));
        }
        let is_exceeded = self.near_limits.concerns(write, &self.tenants)
            && connection.is_stock()
            && !require(state)?.settings().enforce_quota
            && size_limits::would_exceed(write, &connection.auth, require(state)?);
        if is_exceeded { Err(Stop::Refuse(LIMIT_REACHED)) } else { Ok(()) }
    }
}
