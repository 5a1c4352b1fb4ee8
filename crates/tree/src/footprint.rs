//! Estimates of the memory that the state takes, in bytes. Servers use them to admit writes; apply never reads them.

use ostler_types::{Acl, AuthId, Perms};

use crate::command::AclEntry;
use crate::{State, acl};

/// A znode without its name and data.
pub const ZNODE: u64 = 180;

/// An entry of an ACL: its fields, the allocations of its two strings, and the parsed network in the index of a long list.
pub fn of_acl_entry(scheme: &str, id: &str) -> u64 {
    let network = if scheme == "ip" { size_of::<(acl::Network, Perms)>() } else { 0 };
    (size_of::<Acl>() + network + scheme.len().next_multiple_of(16) + id.len().next_multiple_of(16)) as u64
}

pub(crate) fn of_acl(list: &[Acl]) -> u64 {
    list.iter().map(|entry| of_acl_entry(&entry.id.scheme, &entry.id.id)).sum()
}

impl State {
    /// Estimated memory of the znodes and their ACLs.
    pub fn footprint(&self) -> u64 {
        self.tree.znodes.len() as u64 * ZNODE + self.tree.data_size() + self.tree.acls.bytes()
    }

    /// The memory that storing this ACL for a client would add: none if the list is stored already or is invalid.
    pub fn footprint_of_new_acl(&self, entries: Option<&[AclEntry<'_>]>, auth: &[AuthId]) -> u64 {
        let level = self.settings.feature_level;
        let list = acl::fix_up(entries, &acl::known(auth, level), level);
        list.ok().filter(|list| !self.tree.acls.contains(list)).map_or(0, |list| of_acl(&list))
    }

    /// Counts the znode at `path` and those below it, up to `most`.
    pub fn subtree_size(&self, path: &str, most: usize) -> usize {
        let znodes = &self.tree.znodes;
        let Some(top) = znodes.lookup(path) else { return 0 };
        std::iter::successors(Some(top), |&id| znodes.next_below(top, id)).take(most).count()
    }
}
