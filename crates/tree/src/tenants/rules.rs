//! The rules that apply enforces on the definitions and quotas of tenants.

use std::sync::Arc;

use ostler_types::ErrorCode;

use super::{TENANTS_ROOT, Tenant, TenantError, Tenants, is_definition, name_at};
use crate::quota::{QUOTA_ROOT, QuotaNode};
use crate::transaction::{Requester, Transaction};
use crate::tree::Tree;
use crate::znodes::{Owner, ZnodeId};

/// The change that an operation makes to a znode.
#[derive(Clone, Copy)]
pub(crate) enum Edit<'a> {
    Create(Owner, Option<&'a [u8]>),
    SetData(ZnodeId, Option<&'a [u8]>),
    SetAcl,
    Delete,
}

impl Transaction<'_, '_> {
    /// Checks an edit of the znode at `path`, and returns the tenant that it defines. Recursive deletes and subtree
    /// restores need no check, because they refuse all of `/zookeeper`.
    pub(crate) fn check_tenants(
        &self,
        requester: Requester<'_>,
        path: &str,
        edit: Edit<'_>,
    ) -> Result<Option<Tenant>, ErrorCode> {
        if !path.starts_with("/zookeeper/") || !self.settings.has_tenants() {
            return Ok(None);
        }
        let name = name_at(path);
        let is_quota =
            path.strip_prefix(QUOTA_ROOT).is_some_and(|path| self.tree.tenants.of_path(path).is_some());
        if !is_quota && name.is_none() && path != TENANTS_ROOT {
            return Ok(None);
        }
        if !requester.is_super() {
            return Err(ErrorCode::NoAuth);
        }
        match (name, edit) {
            (Some(name), Edit::Create(Owner::Persistent, data)) => self.valid_tenant(name, data).map(Some),
            (Some(name), Edit::SetData(id, data)) if is_definition(self.tree, id) => {
                self.valid_tenant(name, data).map(Some)
            }
            (Some(_), Edit::Delete) | (None, Edit::SetAcl) => Ok(None),
            (Some(_), _) => Err(ErrorCode::BadArguments),
            (None, _) => match (QuotaNode::at(path), edit) {
                (None, _) | (Some(QuotaNode::Limits(_)), Edit::SetData(..)) => Ok(None),
                // The tenant's statistics would be wrong afterwards.
                (Some(_), _) => Err(ErrorCode::BadArguments),
            },
        }
    }

    /// Updates the index after the znode at `path` was written or deleted. `tenant` is what it defines now.
    pub(crate) fn index_tenant(&mut self, path: &str, tenant: Option<Tenant>) {
        let Some(name) = name_at(path) else { return };
        let before = self.tree.tenants.get(name).map(|before| before.subtree.clone());
        if let Some(Tenant { subtree, .. }) =
            tenant.as_ref().filter(|new| Some(&new.subtree) != before.as_ref())
        {
            // Any client could edit the statistics of an adopted quota. New ones have just been counted.
            let [_, stats] = self.tree.quota_znodes(subtree);
            if stats.is_some_and(|id| self.tree.znodes.get(id).meta().czxid != self.zxid) {
                self.tree.recount(subtree);
            }
        }
        if self.tree.tenants.is_partial {
            // The change may have resolved a conflict.
            self.tree.set_tenants(Tenants::derive(self.tree));
        } else if before.is_some() || tenant.is_some() {
            self.tree.set_tenant(name, tenant.map(Arc::new));
        }
    }

    fn valid_tenant(&self, name: &str, data: Option<&[u8]>) -> Result<Tenant, ErrorCode> {
        let is_valid = |tenant: &Tenant| {
            check_conflicts(self.tree, tenant).is_ok()
                && !self.tree.quota_znodes(&tenant.subtree).contains(&None)
        };
        Tenant::parse(name, data.unwrap_or_default()).ok().filter(is_valid).ok_or(ErrorCode::BadArguments)
    }
}

/// Checks `tenant` against the other tenants and the existing quotas.
pub(super) fn check_conflicts(tree: &Tree, tenant: &Tenant) -> Result<(), TenantError> {
    tree.tenants.check(tenant)?;
    let subtree = &*tenant.subtree;
    // A quota that a client has since put above the tenant must not block changes.
    if tree.tenants.get(&tenant.name).is_some_and(|before| before.subtree == tenant.subtree) {
        return Ok(());
    }
    let inside = format!("{subtree}/");
    let above = subtree.rsplit_once('/').and_then(|(parent, _)| tree.quotas.governing(parent));
    let below = tree.quotas.after(&inside).next().filter(|next| next.starts_with(&inside));
    if let Some(other) = above.or(below) {
        return Err(TenantError::NestedQuota(other.to_owned()));
    }
    let mut quota = tree.quota_znodes(subtree).into_iter().flatten();
    match quota.find(|&id| tree.znodes.get(id).owner() != Owner::Persistent) {
        Some(id) => Err(TenantError::Occupied(tree.znodes.path(id))),
        None => Ok(()),
    }
}
