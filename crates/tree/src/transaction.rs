//! The operations of writes. Each is validated completely, in ZooKeeper's order (semantics, "Per-operation validation
//! order"), before it changes anything. A multi applies one operation after the other, and is rolled back as a whole
//! when one fails.

use std::borrow::Cow;
use std::sync::Arc;

use ostler_types::{
    Acl, AuthId, CreateMode, ErrorCode, EventType, NodeKind, Perms, SessionId, Stat, ZnodePath, Zxid,
};

use crate::Settings;
use crate::acl::{self, AclId};
use crate::change_log::{ChangeKind, ChangeLog, EXAMINED_ANCESTORS, Subject, recorded_ancestors};
use crate::command::{AclEntry, Operation};
use crate::outcome::{Change, MultiResult, OpResult, QuotaExceeded, QuotaResource};
use crate::quota::{QuotaNode, QuotaText, stats_path};
use crate::tenants::{Edit, definition_acl};
use crate::tree::Tree;
use crate::znodes::{Meta, Owner, ZnodeId, ZnodeStore};

/// Largest TTL in milliseconds: ZooKeeper keeps 40 bits for it.
const MAX_TTL_MS: i64 = (1 << 40) - 1;

/// The znode that shows the membership.
pub(crate) const CONFIG_PATH: &str = "/zookeeper/config";

/// Paths that cannot be deleted. (Nor can "", which has no slash.)
const SPECIAL_PATHS: [&str; 4] = ["/", "/zookeeper", "/zookeeper/quota", CONFIG_PATH];

/// A transaction that changes the tree.
pub(crate) struct Transaction<'t, 'c> {
    pub(crate) tree: &'t mut Tree,
    pub(crate) change_log: &'t mut ChangeLog,
    pub(crate) settings: &'t Settings,
    pub(crate) zxid: Zxid,
    /// The log's clock, Unix milliseconds.
    pub(crate) time_ms: i64,
    /// Collects changes, if there are watches.
    pub(crate) changes: Option<&'c mut Vec<Change>>,
    pub(crate) over_quota: Vec<QuotaExceeded>,
    /// Number of znodes that recursive deletes in this transaction may still delete.
    pub(crate) removable: u32,
}

/// The session and identities of the requesting client.
#[derive(Clone, Copy)]
pub(crate) struct Requester<'a> {
    pub(crate) session: SessionId,
    pub(crate) auth: &'a [AuthId],
}

impl Requester<'_> {
    pub(crate) fn is_super(self) -> bool {
        self.auth.iter().any(|id| id.scheme == "super")
    }
}

impl Transaction<'_, '_> {
    /// Performs an operation.
    pub(crate) fn run(
        &mut self,
        requester: Requester<'_>,
        operation: &Operation<'_>,
    ) -> Result<OpResult, ErrorCode> {
        match operation {
            Operation::Create { path, data, acl, flags, kind, want_stat } => {
                let created = self.create(requester, path, *data, acl.as_deref(), *flags, *kind)?;
                Ok(OpResult::Created { path: created.path, stat: want_stat.then_some(created.stat) })
            }
            Operation::Delete { path, version } => self.delete(requester, path, *version),
            Operation::SetData { path, data, version } => self.set_data(requester, path, *data, *version),
            Operation::SetAcl { path, acl, version } => {
                self.set_acl(requester, path, acl.as_deref(), *version)
            }
            Operation::Check { path, version } => self.check(requester, path, *version),
            Operation::Keeper(operation) => self.run_keeper(requester, operation),
            Operation::RestoreStep(step) => self.restore_subtree(requester, step),
            Operation::Multi(operations) => Ok(OpResult::Multi(self.multi(requester, operations))),
            // `State` handles reconfigs, so this one is nested in a multi.
            Operation::Reconfig(_) => Err(ErrorCode::MarshallingError),
        }
    }

    /// Deletes a znode after validation, and updates its parent, quotas and watch events.
    pub(crate) fn delete_node(&mut self, path: &str, id: ZnodeId) {
        if let Some(parent) = self.delete_quietly(path, id) {
            self.note_children_changed(path, parent);
        }
    }

    /// Like [`delete_node`](Self::delete_node), without the parent's event. Returns the parent.
    pub(crate) fn delete_quietly(&mut self, path: &str, id: ZnodeId) -> Option<ZnodeId> {
        let znode = self.tree.znodes.get(id);
        let bytes = znode.data_len() as i64;
        let parent = znode.parent()?;
        self.note(ChangeKind::Event(EventType::NodeDeleted), path, id);
        self.tree.remove(path, id);
        let zxid = self.zxid;
        self.tree.set_meta(parent, |meta| meta.pzxid = meta.pzxid.max(zxid));
        match QuotaNode::at(path) {
            Some(QuotaNode::Limits(subtree)) => self.tree.remove_quota(subtree),
            Some(QuotaNode::Stats(_)) | None => {}
        }
        self.charge(path, -1, -bytes);
        Some(parent)
    }

    /// Writes the membership to `/zookeeper/config`. As in ZooKeeper, the znode's version stays -1.
    pub(crate) fn set_config(&mut self, text: &str) -> Stat {
        let Some(id) = self.tree.znodes.lookup(CONFIG_PATH) else { return Stat::default() };
        let (zxid, time_ms) = (self.zxid, self.time_ms);
        self.tree.set_data(CONFIG_PATH, id, Some(text.as_bytes()), |meta| {
            meta.version = -1;
            meta.mzxid = zxid;
            meta.mtime = time_ms;
        });
        self.note(ChangeKind::Event(EventType::NodeDataChanged), CONFIG_PATH, id);
        self.tree.znodes.get(id).stat()
    }

    pub(crate) fn create(
        &mut self,
        requester: Requester<'_>,
        path: &str,
        data: Option<&[u8]>,
        acl: Option<&[AclEntry<'_>]>,
        flags: i32,
        kind: NodeKind,
    ) -> Result<CreatedNode, ErrorCode> {
        let mode = CreateMode::from_flags(flags).ok_or(ErrorCode::BadArguments)?;
        if mode.is_ttl() && !self.settings.extended_types_enabled {
            return Err(ErrorCode::Unimplemented);
        }
        let owner = owner(mode, kind, requester.session)?;
        let slash = last_slash(path)?;
        let acl = acl::fix_up(acl, requester.auth, self.settings.feature_level)?;
        let parent = self.tree.znodes.lookup(&path[..slash]).ok_or(ErrorCode::NoNode)?;
        self.permit(parent, Perms::CREATE, requester)?;
        let path = if mode.is_sequential() {
            Cow::Owned(format!("{path}{}", self.next_suffix(parent)?))
        } else {
            Cow::Borrowed(path)
        };
        let path = path.as_ref();
        ZnodePath::parse(path).map_err(|_| ErrorCode::BadArguments)?;
        let name = &path[slash + 1..];
        // "/" is the root's own path, not a child with an empty name.
        if name.is_empty() || self.tree.znodes.child(parent, name).is_some() {
            return Err(ErrorCode::NodeExists);
        }
        if let Owner::Ephemeral(_) = self.tree.znodes.get(parent).owner() {
            return Err(ErrorCode::NoChildrenForEphemerals);
        }
        let tenant = self.check_tenants(requester, path, Edit::Create(owner, data))?;
        self.check_quota(path, 1, data.map_or(0, <[u8]>::len) as i64)?;
        let acl = tenant.as_ref().map_or(acl, definition_acl);
        let created = self.insert(path, parent, owner, acl, data);
        self.index_tenant(path, tenant);
        Ok(created)
    }

    /// The number that the next sequential child of `parent` gets.
    fn next_suffix(&self, parent: ZnodeId) -> Result<SequenceSuffix, ErrorCode> {
        match self.tree.znodes.get(parent).meta().cversion {
            // Every library knows this code. Callers may take NodeExists for success, or retry it for ever.
            ..0 if self.settings.has_bounded_counters() => Err(ErrorCode::BadArguments),
            next => Ok(SequenceSuffix(next)),
        }
    }

    /// Adds a znode after validation, and updates its parent, quotas and watch events.
    pub(crate) fn insert(
        &mut self,
        path: &str,
        parent: ZnodeId,
        owner: Owner,
        acl: Vec<Acl>,
        data: Option<&[u8]>,
    ) -> CreatedNode {
        let meta = Meta {
            czxid: self.zxid,
            mzxid: self.zxid,
            pzxid: self.zxid,
            ctime: self.time_ms,
            mtime: self.time_ms,
            version: 0,
            cversion: 0,
            aversion: 0,
            owner,
            acl: self.tree.acls.intern(acl),
        };
        let name = path.rsplit_once('/').map_or(path, |(_, name)| name);
        let id = self.tree.insert(path, Some(parent), name, meta, data);
        let stat = meta.stat(data.map_or(0, <[u8]>::len), 0);
        self.tree.set_meta(parent, |parent| {
            parent.cversion = self.settings.next_cversion(parent.cversion);
            parent.pzxid = meta.pzxid;
        });
        match QuotaNode::at(path) {
            Some(QuotaNode::Limits(subtree)) => self.tree.add_quota(subtree),
            Some(QuotaNode::Stats(subtree)) => self.tree.recount(subtree),
            None => {}
        }
        self.charge(path, 1, data.map_or(0, <[u8]>::len) as i64);
        self.note(ChangeKind::Event(EventType::NodeCreated), path, id);
        self.note_children_changed(path, parent);
        CreatedNode { path: path.into(), stat }
    }

    pub(crate) fn delete(
        &mut self,
        requester: Requester<'_>,
        path: &str,
        version: i32,
    ) -> Result<OpResult, ErrorCode> {
        let slash = last_slash(path)?;
        if SPECIAL_PATHS.contains(&path) {
            return Err(ErrorCode::BadArguments);
        }
        let parent = self.tree.znodes.lookup(&path[..slash]).ok_or(ErrorCode::NoNode)?;
        self.permit(parent, Perms::DELETE, requester)?;
        // The whole path is looked up, not the name in the parent: the parent of "//a" is the root, but "//a" is not
        // "/a".
        let id = self.tree.znodes.lookup(path).ok_or(ErrorCode::NoNode)?;
        let znode = self.tree.znodes.get(id);
        expect_version(znode.meta().version, version)?;
        if znode.child_count() > 0 {
            return Err(ErrorCode::NotEmpty);
        }
        self.check_tenants(requester, path, Edit::Delete)?;
        self.delete_node(path, id);
        self.index_tenant(path, None);
        Ok(OpResult::Deleted)
    }

    pub(crate) fn set_data(
        &mut self,
        requester: Requester<'_>,
        path: &str,
        data: Option<&[u8]>,
        version: i32,
    ) -> Result<OpResult, ErrorCode> {
        let id = self.valid(path)?;
        self.permit(id, Perms::WRITE, requester)?;
        let znode = self.tree.znodes.get(id);
        let (current, old_len) = (znode.meta().version, znode.data_len());
        let growth = data.map_or(0, <[u8]>::len) as i64 - old_len as i64;
        self.check_quota(path, 0, growth)?;
        expect_version(current, version)?;
        let tenant = self.check_tenants(requester, path, Edit::SetData(id, data))?;
        if let Some(acl) = tenant.as_ref().map(definition_acl).filter(|acl| self.tree.acl(id)[..] != *acl) {
            let acl = self.tree.acls.intern(acl);
            self.tree.set_acl(id, acl, self.settings.next_version(self.tree.znodes.get(id).meta().aversion));
        }

        let (zxid, time_ms) = (self.zxid, self.time_ms);
        self.tree.set_data(path, id, data, |meta| {
            meta.version = self.settings.next_version(meta.version);
            meta.mzxid = zxid;
            meta.mtime = time_ms;
        });
        let stat = self.tree.znodes.get(id).stat();
        self.charge(path, 0, growth);
        self.index_tenant(path, tenant);
        self.note(ChangeKind::Event(EventType::NodeDataChanged), path, id);
        Ok(OpResult::DataSet(stat))
    }

    fn set_acl(
        &mut self,
        requester: Requester<'_>,
        path: &str,
        acl: Option<&[AclEntry<'_>]>,
        version: i32,
    ) -> Result<OpResult, ErrorCode> {
        ZnodePath::parse(path).map_err(|_| ErrorCode::BadArguments)?;
        let acl = acl::fix_up(acl, requester.auth, self.settings.feature_level)?;
        let id = self.tree.znodes.lookup(path).ok_or(ErrorCode::NoNode)?;
        self.permit(id, Perms::ADMIN, requester)?;
        let aversion = self.tree.znodes.get(id).meta().aversion;
        expect_version(aversion, version)?;
        self.check_tenants(requester, path, Edit::SetAcl)?;

        let acl = self.tree.acls.intern(acl);
        self.tree.set_acl(id, acl, self.settings.next_version(aversion));
        self.note(ChangeKind::AclChanged, path, id);
        Ok(OpResult::AclSet(self.tree.znodes.get(id).stat()))
    }

    pub(crate) fn check(
        &mut self,
        requester: Requester<'_>,
        path: &str,
        version: i32,
    ) -> Result<OpResult, ErrorCode> {
        let id = self.valid(path)?;
        self.permit(id, Perms::READ, requester)?;
        expect_version(self.tree.znodes.get(id).meta().version, version)?;
        Ok(OpResult::Checked)
    }

    fn multi(&mut self, requester: Requester<'_>, operations: &[Operation<'_>]) -> Vec<MultiResult> {
        let noted = self.changes.as_ref().map_or(0, |changes| changes.len());
        self.tree.begin_undoable();
        self.removable = crate::keeper::removal_limit(operations, self.settings);
        let mut results = Vec::with_capacity(operations.len());
        let Err(error) = self.run_all(requester, operations, &mut results) else {
            self.tree.keep();
            return results;
        };
        self.tree.roll_back();
        self.change_log.roll_back();
        if let Some(changes) = &mut self.changes {
            changes.truncate(noted);
        }
        failed_multi(operations.len(), results.len(), error)
    }

    /// Runs operations of a multi up to the first that fails.
    pub(crate) fn run_all(
        &mut self,
        requester: Requester<'_>,
        operations: &[Operation<'_>],
        results: &mut Vec<MultiResult>,
    ) -> Result<(), ErrorCode> {
        for operation in operations {
            let result = match operation {
                Operation::Multi(_) => Err(ErrorCode::MarshallingError),
                operation => self.run(requester, operation),
            };
            results.push(MultiResult::Done(result?));
        }
        Ok(())
    }

    /// Validates the path and looks up its znode.
    pub(crate) fn valid(&self, path: &str) -> Result<ZnodeId, ErrorCode> {
        ZnodePath::parse(path).map_err(|_| ErrorCode::BadArguments)?;
        self.tree.znodes.lookup(path).ok_or(ErrorCode::NoNode)
    }

    pub(crate) fn permit(
        &self,
        id: ZnodeId,
        wanted: Perms,
        requester: Requester<'_>,
    ) -> Result<(), ErrorCode> {
        let allowed = self.settings.skip_acl || self.tree.acl(id).allows(wanted, requester.auth);
        if allowed { Ok(()) } else { Err(ErrorCode::NoAuth) }
    }

    /// Checks a write against the quota on its path; a hard limit counts before a soft one. An exceeded limit is added
    /// to `over_quota`, and fails the write if it is hard and enforced. Within a multi earlier operations count.
    /// (Apache ZooKeeper checks the state before the multi.)
    pub(crate) fn check_quota(&mut self, path: &str, count: i64, bytes: i64) -> Result<(), ErrorCode> {
        let Some(subtree) = self.tree.quotas.governing(path) else { return Ok(()) };
        // A tenant that is above a limit must be able to shrink.
        let is_tenant = self.tree.tenants.of_path(subtree).is_some();
        let (count, bytes) = if is_tenant { (count.max(0), bytes.max(0)) } else { (count, bytes) };
        if (count, bytes) == (0, 0) {
            return Ok(());
        }
        let znodes @ [Some(_), Some(_)] = self.tree.quota_znodes(subtree) else { return Ok(()) };
        let [limits, used] = znodes.map(|id| self.tree.quota_text(id));
        for (resource, change, used, soft, hard) in [
            (QuotaResource::Count, count, used.count, limits.count, limits.count_hard_limit()),
            (QuotaResource::Bytes, bytes, used.bytes, limits.bytes, limits.byte_hard_limit()),
        ] {
            let (limit, hard) = if hard > -1 { (hard, true) } else { (soft, false) };
            let value = used.saturating_add(change);
            if change != 0 && limit > -1 && value > limit {
                self.over_quota.push(QuotaExceeded { path: subtree.into(), resource, hard, limit, value });
                if hard && (is_tenant || self.settings.enforce_quota) {
                    return Err(ErrorCode::QuotaExceeded);
                }
            }
        }
        Ok(())
    }

    /// Updates the usage of the governing quota. The data is edited in place, without changing zxids or versions.
    fn charge(&mut self, path: &str, count: i64, bytes: i64) {
        let Some(subtree) = self.tree.quotas.governing(path) else { return };
        // Other statistics may hold a client's text, which even this write normalizes on servers of every release.
        if (count, bytes) == (0, 0) && self.tree.tenants.of_path(subtree).is_some() {
            return;
        }
        let stats_path = stats_path(subtree);
        let Some(id) = self.tree.znodes.lookup(&stats_path) else { return };
        let mut used = QuotaText::parse(self.tree.znodes.get(id).data());
        used.count = used.count.saturating_add(count);
        used.bytes = used.bytes.saturating_add(bytes);
        self.tree.set_data(&stats_path, id, Some(used.format().as_bytes()), |_| {});
    }

    /// Adds a change of the znode `id` to the history, and to the events if there are watches.
    pub(crate) fn note(&mut self, kind: ChangeKind, path: &str, id: ZnodeId) {
        let tree = &*self.tree;
        let (znode, acl) = (tree.znodes.get(id), tree.acl(id));
        // Queries omit changes of children, so their ancestors are not needed.
        let parent = znode.parent().filter(|_| kind != ChangeKind::Event(EventType::NodeChildrenChanged));
        let parent = parent.filter(|&parent| !is_open_to_root(&tree.znodes, parent));
        let ancestors = std::iter::successors(parent, |&id| tree.znodes.get(id).parent());
        let ancestors = recorded_ancestors(
            ancestors.map(|id| (tree.znodes.get(id).acl() != AclId::OPEN).then(|| tree.acl(id))),
        );
        let is_ephemeral = matches!(znode.owner(), Owner::Ephemeral(_));
        // skipACL does not apply here, because the history outlasts it.
        self.change_log.push(kind, path, Subject { acl, ancestors, is_ephemeral });
        if kind == ChangeKind::AclChanged {
            self.change_log.note_unmarked(self.zxid);
        }
        if let (Some(changes), ChangeKind::Event(event)) = (&mut self.changes, kind) {
            let acl = if self.settings.skip_acl { self.tree.acls.list(AclId::OPEN) } else { acl };
            changes.push(Change { event, path: path.into(), zxid: self.zxid, acl: acl.clone() });
        }
    }

    pub(crate) fn note_children_changed(&mut self, child_path: &str, parent: ZnodeId) {
        let path = match child_path.rfind('/') {
            Some(slash) if slash > 0 => &child_path[..slash],
            _ => "/",
        };
        self.note(ChangeKind::Event(EventType::NodeChildrenChanged), path, parent);
    }
}

/// Whether a znode and all its ancestors have the open ACL, as in most trees. This is several times as cheap as recording them.
fn is_open_to_root(znodes: &ZnodeStore, mut id: ZnodeId) -> bool {
    for _ in 0..EXAMINED_ANCESTORS {
        let znode = znodes.get(id);
        match znode.parent() {
            _ if znode.acl() != AclId::OPEN => return false,
            Some(parent) => id = parent,
            None => return true,
        }
    }
    false
}

pub(crate) struct CreatedNode {
    pub(crate) path: Arc<str>,
    /// As it was created, before quota statistics are filled in.
    stat: Stat,
}

/// `%010d` of the parent's counter.
struct SequenceSuffix(i32);

impl std::fmt::Display for SequenceSuffix {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:010}", self.0)
    }
}

/// The owner of a new znode. The opcode decides the kind, and the flags decide whether a session owns it. Only
/// createTTL brings a TTL; the others count as -1.
///
/// createTTL without a TTL flag fails with BadArguments. Apache ZooKeeper accepts it with TTL -1 and then cannot apply
/// it, now or after a restart.
pub(crate) fn owner(mode: CreateMode, kind: NodeKind, session: SessionId) -> Result<Owner, ErrorCode> {
    match kind {
        NodeKind::Ttl(ttl_ms) if mode.is_ttl() && (1..=MAX_TTL_MS).contains(&ttl_ms) => {
            Ok(Owner::Ttl(ttl_ms))
        }
        NodeKind::Ttl(_) => Err(ErrorCode::BadArguments),
        NodeKind::Plain | NodeKind::Container if mode.is_ttl() => Err(ErrorCode::BadArguments),
        NodeKind::Container => Ok(Owner::Container),
        NodeKind::Plain if mode.is_ephemeral() => Ok(Owner::Ephemeral(session)),
        NodeKind::Plain => Ok(Owner::Persistent),
    }
}

/// Returns the index of the last slash. Create and delete validate nothing else before they look up the parent.
pub(crate) fn last_slash(path: &str) -> Result<usize, ErrorCode> {
    path.rfind('/').filter(|_| !path.contains('\0')).ok_or(ErrorCode::BadArguments)
}

pub(crate) fn expect_version(current: i32, expected: i32) -> Result<(), ErrorCode> {
    if expected == -1 || expected == current { Ok(()) } else { Err(ErrorCode::BadVersion) }
}

/// Code 0 before the operation that failed, its error, and "not tried" after it.
pub(crate) fn failed_multi(count: usize, failed: usize, error: ErrorCode) -> Vec<MultiResult> {
    (0..count)
        .map(|at| match at.cmp(&failed) {
            std::cmp::Ordering::Less => MultiResult::RolledBack,
            std::cmp::Ordering::Equal => MultiResult::Failed(error),
            std::cmp::Ordering::Greater => MultiResult::Failed(ErrorCode::RuntimeInconsistency),
        })
        .collect()
}
