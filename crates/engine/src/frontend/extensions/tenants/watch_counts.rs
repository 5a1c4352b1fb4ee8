//! Counts each connection's watches for their tenants, and enforces the limit.

use std::sync::Arc;

use ostler_fairness::{Membership, Meters};
use ostler_tree::{State, Tenant, Tenants};
use ostler_types::threshold::scaled;
use ostler_types::time::MonoTime;
use ostler_types::{AuthId, Perms, WatcherKind};

use super::rights::Rights;
use super::{Tenancy, is_system_path};
use crate::ConnId;
use crate::frontend::Frontend;
use crate::frontend::connection::Connection;

/// Number of watches that are counted anew in one step.
const RECOUNT_STEP: usize = 4_096;

impl Tenancy {
    fn tenant_of_watch<'t>(&'t self, path: &str, tenants: &'t Tenants) -> Option<&'t Arc<Tenant>> {
        self.tenant_of(path, tenants).filter(|_| !is_system_path(path.as_bytes()))
    }

    fn add_watches(
        &mut self,
        (path, change): (&str, i64),
        (tenants, meters): (&Tenants, &Meters),
        is_permitted: impl FnOnce() -> bool,
    ) {
        if let Some(name) = self.tenant_of_watch(path, tenants).map(|tenant| tenant.name.clone()) {
            self.membership(&name, meters).add_watches(change, is_permitted);
        }
    }

    fn clear_watches(&mut self) {
        self.memberships.values_mut().for_each(Membership::clear_watches);
        self.watched = 0;
    }
}

/// Whether a client would get the events of a watch at `path`.
fn may_watch(state: &State, auth: &[AuthId], path: &str) -> bool {
    Rights { state, auth }.permits(path, Perms::READ)
}

/// Whether each watch belongs to the same tenant under both sets of definitions.
pub(super) fn have_same_scopes(one: &Tenants, other: &Tenants) -> bool {
    fn scope(tenant: &Arc<Tenant>) -> impl PartialEq {
        (&tenant.name, &tenant.subtree, &tenant.identities, &tenant.networks)
    }
    one.iter().map(scope).eq(other.iter().map(scope))
}

impl Frontend {
    /// Starts to count all watches anew, because they may belong to other tenants.
    #[cold]
    pub(in crate::frontend) fn begin_watch_recount(&mut self, state: &State) {
        self.watches.begin_rescan();
        for id in self.connection_ids() {
            self.connections[id].tenancy.iter_mut().for_each(|tenancy| tenancy.clear_watches());
            if self.watches.paths_of(id) > 0 {
                self.refresh_tenancy(id, Some(state));
            }
        }
        self.continue_watch_recount(state);
    }

    pub(in crate::frontend) fn continue_watch_recount(&mut self, state: &State) {
        let tenants = (&*self.tenants.tenants, &self.settings.ensemble.sharing().meters);
        self.watches.continue_rescan(scaled(RECOUNT_STEP), |id, path| {
            if let Some(Connection { tenancy: Some(tenancy), auth, .. }) = self.connections.get_mut(id) {
                tenancy.watched += 1;
                tenancy.add_watches((path, 1), tenants, || may_watch(state, auth, path));
            }
        });
    }

    /// Counts the watches of one connection anew.
    pub(super) fn recount_watches_of(&mut self, id: ConnId, state: &State) {
        let Connection { tenancy: Some(tenancy), auth, .. } = &mut self.connections[id] else { return };
        let tenants = (&*self.tenants.tenants, &self.settings.ensemble.sharing().meters);
        tenancy.clear_watches();
        tenancy.watched = self.watches.scanned_count(id);
        for path in self.watches.scanned_paths(id) {
            tenancy.add_watches((&path, 1), tenants, || may_watch(state, auth, &path));
        }
    }

    /// Whether a watch at `path` would exceed the limit of its tenant. `new` counts the limited watches of the same request.
    pub(in crate::frontend) fn exceeds_watch_limit(
        &self,
        id: ConnId,
        path: &str,
        new: &mut u64,
        state: &State,
        now: MonoTime,
    ) -> bool {
        let connection = &self.connections[id];
        let Some(tenancy) = &connection.tenancy else { return false };
        let tenant = tenancy.tenant_of_watch(path, &self.tenants.tenants);
        let Some((tenant, limit)) = tenant.and_then(|tenant| Some((tenant, tenant.max_watches?))) else {
            return false;
        };
        if connection.is_super()
            || connection.is_proxied() && connection.is_replaying()
            || self.watches.holds(id, path, WatcherKind::Any)
            || !tenancy.memberships.get(&tenant.name).is_some_and(Membership::counts_watches)
                && !may_watch(state, &connection.auth, path)
        {
            return false;
        }
        *new += 1;
        self.settings.ensemble.sharing().tenant_use(&tenant.name, now).watches + *new > limit
    }

    /// Updates the tenant's count after a connection's watch at `path` may have been set or removed.
    #[inline]
    pub(in crate::frontend) fn count_watch(&mut self, id: ConnId, path: &str, state: &State) {
        let Some(Connection { tenancy: Some(tenancy), auth, .. }) = self.connections.get_mut(id) else {
            return;
        };
        let watched = self.watches.scanned_count(id);
        let change = watched as i64 - std::mem::replace(&mut tenancy.watched, watched) as i64;
        if change != 0 {
            let tenants = (&*self.tenants.tenants, &self.settings.ensemble.sharing().meters);
            tenancy.add_watches((path, change), tenants, || may_watch(state, auth, path));
        }
    }
}
