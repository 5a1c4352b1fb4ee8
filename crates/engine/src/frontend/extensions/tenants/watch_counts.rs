//! Counts each connection's watches for their tenants, and enforces the limit.

use std::sync::Arc;

use ostler_fairness::Membership;
use ostler_tree::{State, Tenant, Tenants};
use ostler_types::threshold::scaled;
use ostler_types::{Perms, WatcherKind};
use ostler_watches::WatchTable;

use super::rights::Rights;
use super::{Tenancy, TenantView, is_system_path};
use crate::frontend::connection::Connection;
use crate::frontend::connection::connections::Connections;
use crate::frontend::request::RequestContext;

/// Number of watches that are counted anew in one step.
const RECOUNT_STEP: usize = 4_096;

impl Tenancy {
    fn tenant_of_watch<'t>(&'t self, path: &str, tenants: &'t Tenants) -> Option<&'t Arc<Tenant>> {
        self.tenant_of(path, tenants).filter(|_| !is_system_path(path.as_bytes()))
    }

    fn clear_watches(&mut self) {
        self.memberships.values_mut().for_each(Membership::clear_watches);
        self.watched = 0;
    }
}

/// Whether each watch belongs to the same tenant under both sets of definitions.
pub(super) fn have_same_scopes(one: &Tenants, other: &Tenants) -> bool {
    fn scope(tenant: &Arc<Tenant>) -> impl PartialEq {
        (&tenant.name, &tenant.subtree, &tenant.identities, &tenant.networks)
    }
    one.iter().map(scope).eq(other.iter().map(scope))
}

impl TenantView {
    /// Starts to count all watches anew, because they may belong to other tenants.
    #[cold]
    pub(in crate::frontend) fn begin_recount(
        &self,
        connections: &mut Connections,
        watches: &mut WatchTable,
        state: &State,
    ) {
        watches.begin_rescan();
        for connection in connections.iter_mut() {
            connection.tenancy.iter_mut().for_each(|tenancy| tenancy.clear_watches());
            if watches.paths_of(connection.token.id) > 0 {
                self.refresh_tenancy(connection, watches, Some(state));
            }
        }
        self.continue_recount(connections, watches, state);
    }

    pub(in crate::frontend) fn continue_recount(
        &self,
        connections: &mut Connections,
        watches: &mut WatchTable,
        state: &State,
    ) {
        watches.continue_rescan(scaled(RECOUNT_STEP), |id, path| {
            if let Some(Connection { tenancy: Some(tenancy), auth, .. }) = connections.get_mut(id) {
                tenancy.watched += 1;
                self.add_watches(tenancy, path, 1, Rights { state, auth });
            }
        });
    }

    /// Counts the watches of one connection anew.
    pub(super) fn recount_watches_of(
        &self,
        connection: &mut Connection,
        watches: &WatchTable,
        state: &State,
    ) {
        let Connection { tenancy: Some(tenancy), auth, token, .. } = connection else { return };
        tenancy.clear_watches();
        tenancy.watched = watches.scanned_count(token.id);
        for path in watches.scanned_paths(token.id) {
            self.add_watches(tenancy, &path, 1, Rights { state, auth });
        }
    }

    /// Whether a watch at `path` would exceed the limit of its tenant. `new` counts the limited watches of the same request.
    pub(in crate::frontend) fn exceeds_watch_limit(
        &self,
        connection: &Connection,
        watches: &WatchTable,
        path: &str,
        new: &mut u64,
        cx: &RequestContext<'_>,
    ) -> bool {
        let Some(tenancy) = &connection.tenancy else { return false };
        let tenant = tenancy.tenant_of_watch(path, &self.tenants);
        let Some((tenant, limit)) = tenant.and_then(|tenant| Some((tenant, tenant.max_watches?))) else {
            return false;
        };
        if connection.is_super()
            || connection.is_proxied() && connection.is_replaying()
            || watches.holds(cx.id, path, WatcherKind::Any)
            || !tenancy.memberships.get(&tenant.name).is_some_and(Membership::counts_watches)
                && !(Rights { state: cx.state, auth: &connection.auth }).permits(path, Perms::READ)
        {
            return false;
        }
        *new += 1;
        self.ensemble.sharing().tenant_use(&tenant.name, cx.now).watches + *new > limit
    }

    /// Updates the tenant's count after a connection's watch at `path` may have been set or removed.
    #[inline]
    pub(in crate::frontend) fn count_watch(
        &self,
        connection: &mut Connection,
        watches: &WatchTable,
        path: &str,
        state: &State,
    ) {
        let Connection { tenancy: Some(tenancy), auth, token, .. } = connection else { return };
        let watched = watches.scanned_count(token.id);
        let change = watched as i64 - std::mem::replace(&mut tenancy.watched, watched) as i64;
        if change != 0 {
            self.add_watches(tenancy, path, change, Rights { state, auth });
        }
    }

    fn add_watches(&self, tenancy: &mut Tenancy, path: &str, change: i64, rights: Rights<'_>) {
        if let Some(name) = tenancy.tenant_of_watch(path, &self.tenants).map(|tenant| tenant.name.clone()) {
            tenancy
                .membership(&name, self.meters())
                .add_watches(change, || rights.permits(path, Perms::READ));
        }
    }
}
