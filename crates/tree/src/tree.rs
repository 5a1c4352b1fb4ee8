//! The znodes and all data derived from them: ACL reference counts, digests, sizes, ephemerals and quotas. Every change
//! is composed of the primitives here, each of which can be undone exactly.

mod bulk;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ostler_types::{Acl, Perms, SessionId, Zxid};

use crate::acl::{AclCache, AclId, AclList};
use crate::digest::{self, ContentHash, Sums};
use crate::quota::QuotaPaths;
use crate::recount::Recounting;
use crate::tenants::{Tenant, Tenants};
use crate::transaction::CONFIG_PATH;
use crate::znodes::{Meta, OldData, Owner, Znode, ZnodeId, ZnodeStore};

pub(crate) struct Tree {
    pub(crate) znodes: ZnodeStore,
    pub(crate) acls: AclCache,
    totals: TreeSums,
    /// The znode that was changed last, and its contribution to the digests. Consecutive changes often have the same znode, such as the
    /// parent of many creates.
    last_altered: Option<(ZnodeId, Sums)>,
    ephemerals: BTreeMap<SessionId, BTreeSet<ZnodeId>>,
    ephemeral_count: usize,
    /// Containers and TTL znodes.
    cleanable: BTreeSet<ZnodeId>,
    with_notable_counters: BTreeSet<ZnodeId>,
    pub(crate) quotas: QuotaPaths,
    pub(crate) recounting: Recounting,
    pub(crate) tenants: Arc<Tenants>,
    /// Undo records since [`Tree::begin_undoable`], newest last.
    undo: Vec<Undo>,
    /// The totals at [`Tree::begin_undoable`], while changes are recorded.
    undoable: Option<TreeSums>,
}

/// The totals over all znodes.
#[derive(Clone, Copy, Default)]
struct TreeSums {
    sums: Sums,
    /// Bytes of all paths and data.
    data_size: u64,
}

/// The inverse of one primitive, apart from its effect on the [`TreeSums`].
enum Undo {
    Insert { id: ZnodeId },
    Remove { id: ZnodeId, znode: Znode },
    Meta { id: ZnodeId, meta: Meta },
    Acl { id: ZnodeId, meta: Meta },
    Data { id: ZnodeId, meta: Meta, data: OldData },
    QuotaAdded(Box<str>),
    QuotaRemoved(Box<str>),
    Tenant { name: Box<str>, before: Option<Arc<Tenant>> },
    Tenants(Arc<Tenants>),
}

/// The undo records of a transaction, oldest first, and the totals before it.
pub(crate) struct UndoSteps(std::vec::IntoIter<Undo>, TreeSums);

impl Tree {
    /// A tree without even a root.
    pub(crate) fn empty(index_seed: u64) -> Self {
        Tree {
            znodes: ZnodeStore::new(index_seed),
            acls: AclCache::new(),
            totals: TreeSums::default(),
            last_altered: None,
            ephemerals: BTreeMap::new(),
            ephemeral_count: 0,
            cleanable: BTreeSet::new(),
            with_notable_counters: BTreeSet::new(),
            quotas: QuotaPaths::default(),
            recounting: Recounting::default(),
            tenants: Arc::default(),
            undo: Vec::new(),
            undoable: None,
        }
    }

    /// The tree of a fresh server (semantics, "Built-in tree"), as a standalone server has it: all Stats zero,
    /// `/zookeeper/config` empty.
    pub(crate) fn built_in(index_seed: u64) -> Self {
        let mut tree = Tree::empty(index_seed);
        tree.insert("", None, "", built_in_meta(AclId::OPEN, 0), Some(&[]));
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
            self.insert(path, Some(parent), name, meta, Some(&[]));
        }
    }

    /// Sums over all znodes.
    pub(crate) fn sums(&self) -> Sums {
        self.totals.sums
    }

    /// Bytes of all paths and data, as ZooKeeper estimates the size of its tree: the root counts its path as
    /// "/" once more.
    pub(crate) fn data_size(&self) -> u64 {
        self.totals.data_size + 1
    }

    /// Znodes owned by sessions.
    pub(crate) fn ephemeral_count(&self) -> usize {
        self.ephemeral_count
    }

    /// The ephemerals of a session.
    pub(crate) fn ephemerals(&self, session: SessionId) -> &BTreeSet<ZnodeId> {
        static NONE: BTreeSet<ZnodeId> = BTreeSet::new();
        self.ephemerals.get(&session).unwrap_or(&NONE)
    }

    /// Sessions that own ephemerals, in the order of their ids.
    pub(crate) fn ephemeral_owners(&self) -> impl Iterator<Item = SessionId> {
        self.ephemeral_owners_from(SessionId(i64::MIN))
    }

    pub(crate) fn ephemeral_owners_from(&self, first: SessionId) -> impl Iterator<Item = SessionId> {
        self.ephemerals.range(first..).map(|(&session, _)| session)
    }

    /// Containers and TTL znodes after `after`.
    pub(crate) fn cleanable_after(&self, after: Option<ZnodeId>) -> impl Iterator<Item = ZnodeId> {
        let from = after.map_or(ZnodeId::ROOT, |id| ZnodeId(id.0.saturating_add(1)));
        self.cleanable.range(from..).copied()
    }

    /// The znodes that [have a notable counter](Meta::has_notable_counter).
    pub(crate) fn with_notable_counters(&self) -> impl Iterator<Item = ZnodeId> {
        self.with_notable_counters.iter().copied()
    }

    /// The znodes that [have a high counter](Meta::has_high_counter).
    pub(crate) fn with_high_counters(&self) -> impl Iterator<Item = ZnodeId> {
        self.with_notable_counters().filter(|&id| self.znodes.get(id).meta().has_high_counter())
    }

    #[inline]
    pub(crate) fn acl(&self, id: ZnodeId) -> &AclList {
        self.acls.list(self.znodes.get(id).acl())
    }

    /// Recomputes a znode's contribution to the digests from its path, data and Stat.
    pub(crate) fn recompute_sums(&self, id: ZnodeId, path: &str) -> Sums {
        let znode = self.znodes.get(id);
        let content = digest::of_content(path, znode.data());
        digest::of_znode(&znode.meta(), content, digest::of_acl(self.acl(id)))
    }

    /// Adds a znode as a child of `parent`, which must exist and have no child of that name. Takes over one reference
    /// to `meta.acl`.
    pub(crate) fn insert(
        &mut self,
        path: &str,
        parent: Option<ZnodeId>,
        name: &str,
        meta: Meta,
        data: Option<&[u8]>,
    ) -> ZnodeId {
        let content = digest::of_content(path, data);
        let id = self.znodes.insert(parent, Znode::new(meta, name.as_bytes(), data, content));
        self.totals.sums.add(self.sums_of(&meta, content));
        self.totals.data_size += (path.len() + data.map_or(0, <[u8]>::len)) as u64;
        self.register_owner(id, meta.owner);
        self.track_counters(id, meta.has_notable_counter());
        self.remember(Undo::Insert { id });
        id
    }

    /// Removes a znode that has no children.
    pub(crate) fn remove(&mut self, path: &str, id: ZnodeId) {
        self.totals.sums.subtract(self.current_sums(id, |znode| znode.content(path)));
        let znode = self.take(id);
        self.totals.data_size -= (path.len() + znode.data_len()) as u64;
        self.remember(Undo::Remove { id, znode });
    }

    /// Changes a znode's Stat, owner and ACL excepted.
    pub(crate) fn set_meta(&mut self, id: ZnodeId, change: impl FnOnce(&mut Meta)) {
        let before = self.znodes.get(id).meta();
        let mut meta = before;
        change(&mut meta);
        // Of all the children that one transaction deletes, only the first changes their parent.
        if meta != before {
            self.replace_meta(id, meta);
            self.remember(Undo::Meta { id, meta: before });
        }
    }

    /// Changes a znode's ACL. Takes over one reference to `acl`.
    pub(crate) fn set_acl(&mut self, id: ZnodeId, acl: AclId, aversion: i32) {
        let before = self.znodes.get(id).meta();
        self.replace_meta(id, Meta { acl, aversion, ..before });
        self.remember(Undo::Acl { id, meta: before });
    }

    /// Changes a znode's data and the related Stat fields.
    pub(crate) fn set_data(
        &mut self,
        path: &str,
        id: ZnodeId,
        data: Option<&[u8]>,
        change: impl FnOnce(&mut Meta),
    ) {
        let znode = self.znodes.get(id);
        let (before, old_len) = (znode.meta(), znode.data_len());
        let (mut meta, content) = (before, digest::of_content(path, data));
        change(&mut meta);
        self.replace_sums(
            id,
            self.current_sums(id, |znode| znode.content(path)),
            self.sums_of(&meta, content),
        );
        self.totals.data_size = self.totals.data_size + data.map_or(0, <[u8]>::len) as u64 - old_len as u64;
        self.znodes.save_data(id);
        let data = self.znodes.edit(id, &self.acls, |znode| znode.set_data(meta, data, content));
        self.track_counters(id, meta.has_notable_counter());
        self.remember(Undo::Data { id, meta: before, data });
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
        debug_assert!(!self.is_undoable() && self.undo.is_empty());
        self.undoable = Some(self.totals);
    }

    /// Whether changes are recorded so that they can be undone.
    pub(crate) fn is_undoable(&self) -> bool {
        self.undoable.is_some()
    }

    /// Commits the changes since [`Tree::begin_undoable`].
    pub(crate) fn keep(&mut self) {
        self.undoable = None;
        let mut undo = std::mem::take(&mut self.undo);
        for step in undo.drain(..) {
            self.forget(step);
        }
        self.undo = undo;
    }

    /// Undoes everything since [`Tree::begin_undoable`], newest first.
    pub(crate) fn roll_back(&mut self) {
        let totals = self.undoable.take().expect("changes were recorded");
        self.reset_totals(totals);
        let mut undo = std::mem::take(&mut self.undo);
        while let Some(step) = undo.pop() {
            self.reverse(step);
        }
        self.undo = undo;
    }

    /// Takes the undo records since [`Tree::begin_undoable`], to be [dropped](Self::forget_some) or
    /// [applied](Self::reverse_some) incrementally.
    pub(crate) fn take_undo(&mut self) -> UndoSteps {
        let totals = self.undoable.take().expect("changes were recorded");
        UndoSteps(std::mem::take(&mut self.undo).into_iter(), totals)
    }

    /// Drops the oldest `most` steps, whose changes stay. Returns whether there are more.
    pub(crate) fn forget_some(&mut self, undo: &mut UndoSteps, most: usize) -> bool {
        undo.0.by_ref().take(most).for_each(|step| self.forget(step));
        undo.0.len() > 0
    }

    /// Undoes the newest `most` steps; returns whether there are more.
    pub(crate) fn reverse_some(&mut self, undo: &mut UndoSteps, most: usize) -> bool {
        self.reset_totals(undo.1);
        undo.0.by_ref().rev().take(most).for_each(|step| self.reverse(step));
        undo.0.len() > 0
    }

    #[inline(always)]
    fn remember(&mut self, step: Undo) {
        if self.is_undoable() {
            self.undo.push(step);
        } else {
            self.forget(step);
        }
    }

    /// Drops an undo record, and releases the ACL that it would have restored.
    #[inline(always)]
    fn forget(&mut self, step: Undo) {
        match step {
            Undo::Remove { znode, .. } => self.acls.release(znode.acl()),
            Undo::Acl { meta, .. } => self.acls.release(meta.acl),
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
            Undo::Insert { id } => {
                let znode = self.take(id);
                self.acls.release(znode.acl());
            }
            Undo::Remove { id, znode } => {
                self.register_owner(id, znode.owner());
                self.track_counters(id, znode.meta().has_notable_counter());
                self.znodes.reinsert(id, znode.parent(), znode);
            }
            Undo::Meta { id, meta } => self.restore_meta(id, meta),
            Undo::Acl { id, meta } => {
                let undone = self.znodes.get(id).acl();
                self.restore_meta(id, meta);
                self.acls.release(undone);
            }
            Undo::Data { id, meta, data } => {
                self.track_counters(id, meta.has_notable_counter());
                self.znodes.save_data(id);
                self.znodes.edit(id, &self.acls, |znode| znode.restore_data(meta, data));
            }
            Undo::QuotaAdded(subtree) => self.quotas.remove(&subtree),
            Undo::QuotaRemoved(subtree) => self.quotas.add(&subtree),
            Undo::Tenant { name, before } => {
                Arc::make_mut(&mut self.tenants).replace(&name, before);
            }
            Undo::Tenants(before) => self.tenants = before,
        }
    }

    fn reset_totals(&mut self, totals: TreeSums) {
        (self.totals, self.last_altered) = (totals, None);
    }

    fn restore_meta(&mut self, id: ZnodeId, meta: Meta) {
        self.track_counters(id, meta.has_notable_counter());
        let content = || unreachable!("a znode that is packed now was packed before");
        self.znodes.edit(id, &self.acls, |znode| znode.set_meta(meta, content));
    }

    fn replace_meta(&mut self, id: ZnodeId, meta: Meta) {
        self.track_counters(id, meta.has_notable_counter());
        let content = self.znodes.content(id);
        self.replace_sums(id, self.current_sums(id, |_| content), self.sums_of(&meta, content));
        self.znodes.edit(id, &self.acls, |znode| znode.set_meta(meta, || content));
    }

    fn sums_of(&self, meta: &Meta, content: ContentHash) -> Sums {
        digest::of_znode(meta, content, self.acls.hash(meta.acl))
    }

    /// A znode's contribution to the digests.
    #[inline]
    fn current_sums(&self, id: ZnodeId, content: impl FnOnce(&Znode) -> ContentHash) -> Sums {
        match self.last_altered {
            Some((last, sums)) if last == id => sums,
            _ => self.sums_of(&self.znodes.get(id).meta(), content(self.znodes.get(id))),
        }
    }

    fn replace_sums(&mut self, id: ZnodeId, before: Sums, after: Sums) {
        self.totals.sums.subtract(before);
        self.totals.sums.add(after);
        self.last_altered = Some((id, after));
    }

    #[inline]
    fn track_counters(&mut self, id: ZnodeId, is_notable: bool) {
        if is_notable {
            self.with_notable_counters.insert(id);
        } else if !self.with_notable_counters.is_empty() {
            self.with_notable_counters.remove(&id);
        }
    }

    /// Adds a new znode to the ephemerals or to the cleaner's candidates, if it is one.
    fn register_owner(&mut self, id: ZnodeId, owner: Owner) {
        match owner {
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

    /// Takes a znode out of the store, and out of the ephemerals or the cleaner's candidates.
    fn take(&mut self, id: ZnodeId) -> Znode {
        self.last_altered.take_if(|(last, _)| *last == id);
        self.track_counters(id, false);
        let znode = self.znodes.remove(id, &self.acls);
        match znode.owner() {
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
        znode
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
