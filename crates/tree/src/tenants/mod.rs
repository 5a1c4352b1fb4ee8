//! Tenants (semantics, "Tenants"). Each is a znode below `/zookeeper/tenants`, together with the quota of its subtree,
//! so the log and snapshots need no format for them.
//!
//! `definition` is the text of that znode, and `index` is derived from all of them. `rules` restricts writes during
//! apply. `plan` computes the writes that change a tenant.

mod definition;
mod error;
mod index;
mod plan;
mod rules;

use std::sync::Arc;

use ostler_types::{Acl, AuthId, Perms};

pub use self::definition::Tenant;
pub use self::error::TenantError;
pub use self::index::Tenants;
pub use self::plan::{SizeLimits, TenantWrite};
pub(crate) use self::rules::Edit;
use crate::quota::QuotaText;
use crate::state::State;
use crate::tree::Tree;
use crate::znodes::{Owner, ZnodeId};

/// Parent of the znodes that define tenants.
pub const TENANTS_ROOT: &str = "/zookeeper/tenants";

impl State {
    /// The tenants. A kept clone is [`Arc::ptr_eq`] to the result until they change.
    pub fn tenants(&self) -> &Arc<Tenants> {
        &self.tree.tenants
    }

    /// The number of znodes in a tenant's subtree, and the bytes of their data.
    pub fn tenant_size(&self, tenant: &Tenant) -> (u64, u64) {
        let [_, stats] = self.tree.quota_znodes(&tenant.subtree);
        let used = self.tree.quota_text(stats);
        (used.count.max(0) as u64, used.bytes.max(0) as u64)
    }

    /// The hard limits of the quota on `subtree`.
    pub fn size_limits(&self, subtree: &str) -> SizeLimits {
        let limits = self.quota_limits(subtree);
        SizeLimits {
            znodes: limits.count_hard_limit().try_into().ok(),
            bytes: limits.byte_hard_limit().try_into().ok(),
        }
    }

    fn quota_limits(&self, subtree: &str) -> QuotaText {
        let [limits, _] = self.tree.quota_znodes(subtree);
        self.tree.quota_text(limits)
    }

    /// Rebuilds the index after a restore, or after a change of the feature level.
    pub(crate) fn derive_tenants(&mut self) {
        let tenants = self.settings.has_tenants().then(|| Tenants::derive(&self.tree));
        self.tree.tenants = Arc::new(tenants.unwrap_or_default());
    }
}

/// The first entry in the ACL of a definition. No request can set it, in any release or in ZooKeeper, so it tells
/// definitions from znodes that clients created before the path was reserved.
fn marker() -> Acl {
    Acl::new(Perms::ALL, "super", "")
}

/// The ACL that apply gives to a definition. Tools that walk the whole tree stop at an unreadable znode, so it hides only
/// the hash of a password. See also [`hides_networks`].
pub(crate) fn definition_acl(tenant: &Tenant) -> Vec<Acl> {
    let is_public = tenant.identities.iter().all(|id| id.scheme != "digest");
    [marker()].into_iter().chain(is_public.then(|| Acl::new(Perms::READ, "world", "anyone"))).collect()
}

/// Whether a znode is a definition with networks, which only the super user may read although its ACL is public. The ACL is
/// replicated state, so it cannot change without a feature level.
#[inline]
pub(crate) fn hides_networks<'d>(
    acl: &[Acl],
    data: impl FnOnce() -> Option<&'d [u8]>,
    auth: &[AuthId],
) -> bool {
    let has_network =
        |data: &[u8]| data.split(|&byte| byte == b'\n').any(|line| line.starts_with(b"network="));
    matches!(acl, [first, _] if first.id.scheme == "super")
        && data().is_some_and(has_network)
        && auth.iter().all(|id| id.scheme != "super")
}

fn is_definition(tree: &Tree, id: ZnodeId) -> bool {
    tree.znodes.get(id).owner() == Owner::Persistent && tree.acl(id).first() == Some(&marker())
}

/// The part of `path` after `/zookeeper/tenants/`.
pub(crate) fn name_at(path: &str) -> Option<&str> {
    path.strip_prefix(TENANTS_ROOT)?.strip_prefix('/')
}

/// `/a`, `/a/b` and `/a/b/c` for `/a/b/c`.
fn prefixes(path: &str) -> impl DoubleEndedIterator<Item = &str> {
    path.match_indices('/').filter(|&(end, _)| end > 0).map(|(end, _)| &path[..end]).chain([path])
}
