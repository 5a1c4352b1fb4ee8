//! Computes the multi with which the super user adds, changes or removes a tenant.

use super::definition::invalid;
use super::rules::check_conflicts;
use super::{TENANTS_ROOT, Tenant, TenantError, prefixes};
use crate::quota::{QUOTA_ROOT, limits_path, stats_path};
use crate::state::State;
use crate::znodes::Owner;

/// The hard limits of a tenant's quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SizeLimits {
    pub znodes: Option<u64>,
    pub bytes: Option<u64>,
}

/// An operation of the multi. The versions make it fail after a concurrent change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TenantWrite {
    /// Creates a persistent znode with the open ACL.
    Create {
        path: String,
        data: String,
    },
    SetData {
        path: String,
        data: String,
        version: i32,
    },
    Delete {
        path: String,
        version: i32,
    },
}

impl State {
    /// Returns the writes that add `tenant`, or replace the tenant of its name. Soft limits of its quota are kept.
    pub fn plan_tenant(&self, tenant: &Tenant, limits: SizeLimits) -> Result<Vec<TenantWrite>, TenantError> {
        if !self.settings.has_tenants() {
            return Err(TenantError::Unsupported);
        }
        tenant.validate()?;
        check_conflicts(&self.tree, tenant)?;
        if self.tenants().get(&tenant.name).is_none() && self.lookup(&tenant.path()).is_some() {
            return Err(TenantError::Occupied(tenant.path()));
        }
        let signed = |limit: u64| i64::try_from(limit).map_err(|_| invalid("limit", limit, "less than 2^63"));
        let (znodes, bytes) = (limits.znodes.map(signed).transpose()?, limits.bytes.map(signed).transpose()?);
        let mut writes = Vec::new();
        for path in prefixes(&stats_path(&tenant.subtree)).chain([TENANTS_ROOT]) {
            match self.lookup(path).map(|znode| znode.owner()) {
                None => writes.push(self.put(path.to_owned(), String::new())),
                Some(Owner::Ephemeral(_)) => return Err(TenantError::Occupied(path.to_owned())),
                Some(_) => {}
            }
        }
        let limits = self.quota_limits(&tenant.subtree).with_hard_limits(znodes, bytes);
        writes.push(self.put(limits_path(&tenant.subtree), limits.format()));
        writes.push(self.put(tenant.path(), tenant.text()));
        Ok(writes)
    }

    /// Returns the writes that remove `tenant` and its hard limits. The quota stays if it has soft limits.
    pub fn plan_tenant_removal(&self, tenant: &Tenant) -> Vec<TenantWrite> {
        let delete_if_children = |path: &str, children: i32| {
            let stat = self.lookup(path)?.stat();
            (stat.num_children == children)
                .then(|| TenantWrite::Delete { path: path.into(), version: stat.version })
        };
        let version = self.lookup(&tenant.path()).map_or(-1, |znode| znode.stat().version);
        let mut writes = vec![TenantWrite::Delete { path: tenant.path(), version }];
        writes.extend(delete_if_children(TENANTS_ROOT, 1));
        let subtree = &tenant.subtree;
        let soft = self.quota_limits(subtree).with_hard_limits(None, None);
        match [limits_path(subtree), stats_path(subtree)].map(|path| delete_if_children(&path, 0)) {
            [Some(limits), Some(stats)] if soft.count < 0 && soft.bytes < 0 => {
                writes.extend([limits, stats]);
                let emptied = |top: &str| {
                    delete_if_children(&format!("{QUOTA_ROOT}{top}"), if top == &**subtree { 2 } else { 1 })
                };
                writes.extend(prefixes(subtree).rev().map_while(emptied));
            }
            _ if self.lookup(&limits_path(subtree)).is_none() => {}
            _ => writes.push(self.put(limits_path(subtree), soft.format())),
        }
        writes
    }

    fn put(&self, path: String, data: String) -> TenantWrite {
        match self.lookup(&path) {
            Some(znode) => TenantWrite::SetData { path, data, version: znode.stat().version },
            None => TenantWrite::Create { path, data },
        }
    }
}
