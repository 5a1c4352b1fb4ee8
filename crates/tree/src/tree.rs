//! The znodes and all data derived from them: ACL reference counts, digests, sizes, ephemerals and quotas. Every change
//! is composed of the primitives here, each of which can be undone exactly.

mod bulk;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ostler_types::{Acl, Perms, SessionId, Zxid};

use crate::acl::{AclCache, AclId, AclList};
use crate::digest::{self, ContentHash, Sums};
use crate::quota::QuotaPaths;
use crate::tenants::{Tenant, Tenants};
use crate::transaction::CONFIG_PATH;
use crate::znodes::{Meta, Owner, Znode, ZnodeId, ZnodeStore};

pub(crate) struct Tree {
    pub(crate) znodes: ZnodeStore,
    pub(crate) acls: AclCache,
    sums: Sums,
    last_altered: digest::LastNode,
    /// Bytes of all paths and data.
    data_size: u64,
    ephemerals: BTreeMap<SessionId, BTreeSet<ZnodeId>>,
    ephemeral_count: usize,
    /// Containers and TTL znodes.
    cleanable: BTreeSet<ZnodeId>,
    pub(crate) quotas: QuotaPaths,
    pub(crate) tenants: Arc<Tenants>,
    /// Undo records since [`Tree::begin_undoable`], newest last.
    undo: Vec<Undo>,
    undoable: bool,
}

/// The inverse of one primitive.
enum Undo {
    Insert { id: ZnodeId, path_len: usize },
    Remove { id: ZnodeId, parent: Option<ZnodeId>, znode: Box<Znode>, path_len: usize },
    Meta { id: ZnodeId, meta: Meta },
    Acl { id: ZnodeId, aversion: i32, acl: AclId },
    Data { id: ZnodeId, meta: Meta, data: Option<Box<[u8]>>, content: ContentHash },
    QuotaAdded(Box<str>),
    QuotaRemoved(Box<str>),
    Tenant { name: Box<str>, before: Option<Arc<Tenant>> },
    Tenants(Arc<Tenants>),
}

/// The undo records of a transaction, oldest first.
pub(crate) struct UndoSteps(std::vec::IntoIter<Undo>);

impl Tree {
    /// A tree without even a root.
    pub(crate) fn empty(index_seed: u64) -> Self {
        Tree {
            znodes: ZnodeStore::new(index_seed),
            acls: AclCache::new(),
            sums: Sums::default(),
            last_altered: digest::LastNode::default(),
            data_size: 0,
            ephemerals: BTreeMap::new(),
            ephemeral_count: 0,
            cleanable: BTreeSet::new(),
            quotas: QuotaPaths::default(),
            tenants: Arc::default(),
            undo: Vec::new(),
            undoable: false,
        }
    }

    /// The tree of a fresh server (semantics, "Built-in tree"), as a standalone server has it: all Stats zero,
    /// `/zookeeper/config` empty.
    pub(crate) fn built_in(index_seed: u64) -> Self {
        let mut tree = Tree::empty(index_seed);
        tree.insert("", None, "", built_in_meta(AclId::OPEN, 0), Some(Box::default()));
        tree.add_missing_built_in();
        tree
    }

    /// Adds any missing built-in znodes. Servers before 3.5 had no `/zookeeper/config`.
    pub(crate) fn add_missing_built_in(&mut self) {
        for (path, parent, name) in [
            ("/zookeeper", "", "zookeeper"),
            ("/zookeeper/quota", "/zookeeper", "quota"),
            (CONFIG_PATH, "/zookeeper", "config"),
        ] {
            let Some(parent) = self.znodes.lookup(parent).filter(|_| self.znodes.lookup(path).is_none())
            else {
                continue;
            };
            let meta = if path == CONFIG_PATH {
                built_in_meta(self.acls.intern(vec![Acl::new(Perms::READ, "world", "anyone")]), -1)
            } else {
                self.acls.share(AclId::OPEN);
                built_in_meta(AclId::OPEN, 0)
            };
            self.insert(path, Some(parent), name, meta, Some(Box::default()));
        }
    }

    /// Sums over all znodes.
    pub(crate) fn sums(&self) -> Sums {
        self.sums
    }

    /// Bytes of all paths and data, as ZooKeeper estimates the size of its tree: the root counts its path as
    /// "/" once more.
    pub(crate) fn data_size(&self) -> u64 {
        self.data_size + 1
    }

    /// Znodes owned by sessions.
    pub(crate) fn ephemeral_count(&self) -> usize {
        self.ephemeral_count
    }

    /// The ephemerals of a session, unordered.
    pub(crate) fn ephemerals(&self, session: SessionId) -> impl ExactSizeIterator<Item = ZnodeId> {
        self.ephemerals.get(&session).map(BTreeSet::iter).unwrap_or_default().copied()
    }

    /// Sessions that own ephemerals, in the order of their ids.
    pub(crate) fn ephemeral_owners(&self) -> impl Iterator<Item = SessionId> {
        self.ephemerals.keys().copied()
    }

    /// Containers and TTL znodes after `after`.
    pub(crate) fn cleanable_after(&self, after: Option<ZnodeId>) -> impl Iterator<Item = ZnodeId> {
        let from = after.map_or(ZnodeId::ROOT, |id| ZnodeId(id.0.saturating_add(1)));
        self.cleanable.range(from..).copied()
    }

    #[inline]
    pub(crate) fn acl(&self, id: ZnodeId) -> &AclList {
        self.acls.list(self.znodes.get(id).meta.acl)
    }

    /// Recomputes a znode's contribution to the digests from its path, data and Stat.
    pub(crate) fn recompute_sums(&self, id: ZnodeId, path: &str) -> Sums {
        let znode = self.znodes.get(id);
        let content = digest::of_content(path, znode.data.as_deref());
        let acl = digest::of_acl(self.acls.list(znode.meta.acl));
        digest::of_znode(&znode.meta, content, acl)
    }

    /// Adds a znode as a child of `parent`, which must exist and have no child of that name. Takes over one reference
    /// to `meta.acl`.
    pub(crate) fn insert(
        &mut self,
        path: &str,
        parent: Option<ZnodeId>,
        name: &str,
        meta: Meta,
        data: Option<Box<[u8]>>,
    ) -> ZnodeId {
        let content = digest::of_content(path, data.as_deref());
        let id = self.znodes.insert(parent, Znode::new(meta, name, data, content));
        self.derive(id, path.len());
        self.remember(Undo::Insert { id, path_len: path.len() });
        id
    }

    /// Removes a znode that has no children.
    pub(crate) fn remove(&mut self, path: &str, id: ZnodeId) {
        self.underive(id, path.len());
        let znode = self.znodes.remove(id, &self.acls);
        self.remember(Undo::Remove {
            id,
            parent: znode.parent(),
            znode: Box::new(znode),
            path_len: path.len(),
        });
    }

    /// Changes a znode's Stat, owner and ACL excepted.
    pub(crate) fn set_meta(&mut self, id: ZnodeId, change: impl FnOnce(&mut Meta)) {
        let before = self.znodes.get(id).meta;
        self.alter(id, |znode| change(&mut znode.meta));
        // Of all the children that one transaction deletes, only the first changes their parent.
        if self.znodes.get(id).meta != before {
            self.remember(Undo::Meta { id, meta: before });
        }
    }

    /// Changes a znode's ACL. Takes over one reference to `acl`.
    pub(crate) fn set_acl(&mut self, id: ZnodeId, acl: AclId, aversion: i32) {
        let before = self.znodes.get(id).meta;
        self.alter(id, |znode| {
            znode.meta.acl = acl;
            znode.meta.aversion = aversion;
        });
        self.remember(Undo::Acl { id, aversion: before.aversion, acl: before.acl });
    }

    /// Changes a znode's data and the related Stat fields.
    pub(crate) fn set_data(
        &mut self,
        path: &str,
        id: ZnodeId,
        data: Option<Box<[u8]>>,
        change: impl FnOnce(&mut Meta),
    ) {
        let new = digest::of_content(path, data.as_deref());
        let (mut old_data, mut content) = (data, new);
        let meta = self.znodes.get(id).meta;
        self.znodes.save_data(id);
        self.alter(id, |znode| {
            std::mem::swap(&mut znode.data, &mut old_data);
            std::mem::swap(&mut znode.content, &mut content);
            change(&mut znode.meta);
        });
        self.remember(Undo::Data { id, meta, data: old_data, content });
    }

    /// Follows the creation of a limits znode.
    pub(crate) fn add_quota(&mut self, subtree: &str) {
        self.quotas.add(subtree);
        self.remember(Undo::QuotaAdded(subtree.into()));
    }

    /// Follows the deletion of a limits znode.
    pub(crate) fn remove_quota(&mut self, subtree: &str) {
        self.quotas.remove(subtree);
        self.remember(Undo::QuotaRemoved(subtree.into()));
    }

    /// Follows a change of a tenant's definition.
    pub(crate) fn set_tenant(&mut self, name: &str, tenant: Option<Arc<Tenant>>) {
        let before = Arc::make_mut(&mut self.tenants).replace(name, tenant);
        self.remember(Undo::Tenant { name: name.into(), before });
    }

    pub(crate) fn set_tenants(&mut self, tenants: Tenants) {
        let before = std::mem::replace(&mut self.tenants, Arc::new(tenants));
        self.remember(Undo::Tenants(before));
    }

    /// Starts recording undo records.
    pub(crate) fn begin_undoable(&mut self) {
        debug_assert!(!self.undoable && self.undo.is_empty());
        self.undoable = true;
    }

    /// Whether changes are recorded so that they can be undone.
    pub(crate) fn is_undoable(&self) -> bool {
        self.undoable
    }

    /// Commits the changes since [`Tree::begin_undoable`].
    pub(crate) fn keep(&mut self) {
        self.undoable = false;
        let mut undo = std::mem::take(&mut self.undo);
        for step in undo.drain(..) {
            self.forget(step);
        }
        self.undo = undo;
    }

    /// Undoes everything since [`Tree::begin_undoable`], newest first.
    pub(crate) fn roll_back(&mut self) {
        self.undoable = false;
        let mut undo = std::mem::take(&mut self.undo);
        while let Some(step) = undo.pop() {
            self.reverse(step);
        }
        self.undo = undo;
    }

    /// Takes the undo records since [`Tree::begin_undoable`], to be [dropped](Self::forget_some) or
    /// [applied](Self::reverse_some) incrementally.
    pub(crate) fn take_undo(&mut self) -> UndoSteps {
        self.undoable = false;
        UndoSteps(std::mem::take(&mut self.undo).into_iter())
    }

    /// Drops the oldest `most` steps, whose changes stay. Returns whether there are more.
    pub(crate) fn forget_some(&mut self, undo: &mut UndoSteps, most: usize) -> bool {
        undo.0.by_ref().take(most).for_each(|step| self.forget(step));
        undo.0.len() > 0
    }

    /// Undoes the newest `most` steps; returns whether there are more.
    pub(crate) fn reverse_some(&mut self, undo: &mut UndoSteps, most: usize) -> bool {
        undo.0.by_ref().rev().take(most).for_each(|step| self.reverse(step));
        undo.0.len() > 0
    }

    fn remember(&mut self, step: Undo) {
        if self.undoable {
            self.undo.push(step);
        } else {
            self.forget(step);
        }
    }

    /// Drops an undo record, and releases the ACL that it would have restored.
    fn forget(&mut self, step: Undo) {
        match step {
            Undo::Remove { znode, .. } => self.acls.release(znode.meta.acl),
            Undo::Acl { acl, .. } => self.acls.release(acl),
            Undo::Insert { .. }
            | Undo::Meta { .. }
            | Undo::Data { .. }
            | Undo::QuotaAdded(_)
            | Undo::QuotaRemoved(_)
            | Undo::Tenant { .. }
            | Undo::Tenants(_) => {}
        }
    }

    fn reverse(&mut self, step: Undo) {
        match step {
            Undo::Insert { id, path_len } => {
                self.underive(id, path_len);
                let znode = self.znodes.remove(id, &self.acls);
                self.acls.release(znode.meta.acl);
            }
            Undo::Remove { id, parent, znode, path_len } => {
                self.znodes.reinsert(id, parent, *znode);
                self.derive(id, path_len);
            }
            Undo::Meta { id, meta } => self.alter(id, |znode| znode.meta = meta),
            Undo::Acl { id, aversion, acl } => {
                let undone = self.znodes.get(id).meta.acl;
                self.alter(id, |znode| {
                    znode.meta.acl = acl;
                    znode.meta.aversion = aversion;
                });
                self.acls.release(undone);
            }
            Undo::Data { id, meta, data, content } => {
                self.znodes.save_data(id);
                self.alter(id, |znode| {
                    znode.meta = meta;
                    znode.data = data;
                    znode.content = content;
                });
            }
            Undo::QuotaAdded(subtree) => self.quotas.remove(&subtree),
            Undo::QuotaRemoved(subtree) => self.quotas.add(&subtree),
            Undo::Tenant { name, before } => {
                Arc::make_mut(&mut self.tenants).replace(&name, before);
            }
            Undo::Tenants(before) => self.tenants = before,
        }
    }

    /// Applies a change to a znode and to the sums over all znodes.
    fn alter(&mut self, id: ZnodeId, change: impl FnOnce(&mut Znode)) {
        let znode = self.znodes.edit(id, &self.acls);
        let before = self.last_altered.get_or_compute(znode, self.acls.hash(znode.meta.acl));
        let size = znode.data_len();
        change(znode);
        let after = self.last_altered.compute(znode, self.acls.hash(znode.meta.acl));
        self.data_size = self.data_size + znode.data_len() as u64 - size as u64;
        self.sums.subtract(before);
        self.sums.add(after);
    }

    /// Adds a new znode to the derived data.
    fn derive(&mut self, id: ZnodeId, path_len: usize) {
        let znode = self.znodes.get(id);
        self.sums.add(digest::of_node(znode, self.acls.hash(znode.meta.acl)));
        self.data_size += (path_len + znode.data_len()) as u64;
        self.register_owner(id);
    }

    /// Adds a new znode to the ephemerals or to the cleaner's candidates, if it is one.
    fn register_owner(&mut self, id: ZnodeId) {
        match self.znodes.get(id).meta.owner {
            Owner::Persistent => {}
            Owner::Ephemeral(session) => {
                self.ephemeral_count += 1;
                self.ephemerals.entry(session).or_default().insert(id);
            }
            Owner::Container | Owner::Ttl(_) => {
                self.cleanable.insert(id);
            }
        }
    }

    /// Removes a znode from the derived data.
    fn underive(&mut self, id: ZnodeId, path_len: usize) {
        let znode = self.znodes.get(id);
        self.sums.subtract(digest::of_node(znode, self.acls.hash(znode.meta.acl)));
        debug_assert!(
            self.data_size >= (path_len + znode.data_len()) as u64,
            "the data size includes every znode"
        );
        self.data_size -= (path_len + znode.data_len()) as u64;
        match znode.meta.owner {
            Owner::Persistent => {}
            Owner::Ephemeral(session) => {
                debug_assert!(self.ephemeral_count > 0, "the count includes every ephemeral");
                self.ephemeral_count -= 1;
                if let Some(owned) = self.ephemerals.get_mut(&session) {
                    owned.remove(&id);
                    if owned.is_empty() {
                        self.ephemerals.remove(&session);
                    }
                }
            }
            Owner::Container | Owner::Ttl(_) => {
                self.cleanable.remove(&id);
            }
        }
    }
}

/// The Stat of a built-in znode: all zero except for the ACL version.
fn built_in_meta(acl: AclId, aversion: i32) -> Meta {
    Meta {
        czxid: Zxid::ZERO,
        mzxid: Zxid::ZERO,
        pzxid: Zxid::ZERO,
        ctime: 0,
        mtime: 0,
        version: 0,
        cversion: 0,
        aversion,
        owner: Owner::Persistent,
        acl,
    }
}
