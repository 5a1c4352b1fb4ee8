//! Imports a state from Apache ZooKeeper's files, and exports a state in their form.
//!
//! ZooKeeper's snapshots are fuzzy: they are written while transactions are applied, so they contain some but not all
//! changes after their zxid. When the log is replayed on top, a znode may already exist, be missing, or be newer than
//! the transaction. Each transaction applies the changes that are possible and leaves the rest to later ones. At the
//! end of the log the tree equals the server's, which the digests in the log verify.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ostler_types::{Acl, Generation, LogIndex, Perms, Sequence, SessionId, StoredStat, Term, Zxid, open_acl};

use crate::acl::{self, AclId, AclList};
use crate::digest;
use crate::quota::{QUOTA_ROOT, QuotaNode, STATS};
use crate::session::{Lane, NextSecret, Session};
use crate::session_ids::{free_boots, server_of};
use crate::state::{MAX_BOOTSTRAP_ZXID, Position, State};
use crate::tree::Tree;
use crate::znodes::{Meta, Owner, PathCursor, ZnodeId};

/// Ostler serves this path virtually (protocol, "Session records"), so a stored znode there could not be read or
/// deleted.
const HIDDEN: &str = "/zookeeper/ostler";

/// The number of the open list, which ZooKeeper does not store.
const OPEN_ACL: i64 = -1;

/// Builds a state: first sessions, lists and znodes as a snapshot has them, then the changes of the transactions after
/// it. The changes never fail.
pub struct Importer {
    state: State,
    /// Maps ZooKeeper's ACL ids to ours. Holds one reference to each until the import finishes.
    acls: BTreeMap<i64, AclId>,
    /// Cache of the last parent, since siblings usually arrive together.
    parent: Option<(String, ZnodeId)>,
}

/// An error from building a tree out of ZooKeeper's files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImportError {
    /// A znode precedes its parent, or has none.
    NoParent(String),
    /// A znode appears twice.
    Twice(String),
    /// A path is invalid.
    Path(String),
    /// The root znode is missing.
    NoRoot,
    /// An ephemeral znode has children.
    EphemeralParent(String),
    /// The last zxid is too close to overflow.
    Zxid(Zxid),
}

impl fmt::Display for ImportError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ImportError::NoParent(path) => write!(f, "znode {path:?} has no parent"),
            ImportError::Twice(path) => write!(f, "znode {path:?} appears twice"),
            ImportError::Path(path) => write!(f, "{path:?} is not a valid znode path"),
            ImportError::NoRoot => f.write_str("there is no root znode"),
            ImportError::EphemeralParent(path) => write!(f, "the ephemeral znode {path:?} has children"),
            ImportError::Zxid(zxid) => write!(f, "zxid {zxid} is too large to continue from"),
        }
    }
}

impl std::error::Error for ImportError {}

/// An imported state, with statistics about the import.
pub struct Imported {
    /// The state, for a standalone server.
    pub state: State,
    /// Ephemeral znodes that were removed because their sessions had ended.
    pub orphans: usize,
    /// Number of znodes omitted because they would be unreachable: `/zookeeper/ostler` and its descendants.
    pub hidden: usize,
    /// Number of znodes whose ACL was missing. Only the super user can access them.
    pub locked: usize,
    /// Containers.
    pub containers: usize,
    /// Znodes with a time to live.
    pub ttls: usize,
    /// ACL schemes that Ostler does not support, so that no client can match them.
    pub unknown_schemes: BTreeSet<String>,
}

/// The zxid and time of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The transaction's zxid.
    pub zxid: Zxid,
    /// The leader's clock, Unix milliseconds.
    pub time_ms: i64,
}

/// A znode that a transaction creates.
#[derive(Clone, Debug, PartialEq)]
pub struct NewZnode<'a> {
    pub path: &'a str,
    /// Null is not the same as empty.
    pub data: Option<&'a [u8]>,
    /// The ACL; `None` means the open ACL.
    pub acl: Option<Vec<Acl>>,
    /// As [`StoredStat::ephemeral_owner`].
    pub ephemeral_owner: i64,
    /// The parent's new cversion; `None` increments it by one.
    pub parent_cversion: Option<i32>,
}

impl Importer {
    /// An empty importer, to which a snapshot must be added. `index_seed` is as for [`State::with_index_seed`].
    pub fn new(index_seed: u64) -> Importer {
        Importer { state: State::without_znodes(index_seed), acls: BTreeMap::new(), parent: None }
    }

    /// The tree of a new server, for a log without a snapshot.
    pub fn of_new_server(index_seed: u64) -> Importer {
        Importer { state: State::with_index_seed(index_seed), acls: BTreeMap::new(), parent: None }
    }

    /// Adds a session, whose secret can be computed from its id.
    pub fn open_session(&mut self, id: SessionId, timeout_ms: u32, secret_hash: [u8; 32]) {
        let row = Session {
            timeout_ms,
            secret_hash,
            server: server_of(id),
            generation: Generation(1),
            sequence: Sequence(0),
            in_doubt: None,
            next_secret: NextSecret::Due,
            program: None,
        };
        self.state.sessions.put(id, row);
    }

    /// Ends a session. This deletes its ephemerals and the znodes in `ephemerals`. Another session may have created one
    /// of these later; then a later transaction creates it again.
    pub fn close_session<'p>(
        &mut self,
        id: SessionId,
        ephemerals: impl IntoIterator<Item = &'p str>,
        zxid: Zxid,
    ) {
        self.state.sessions.remove(id);
        for path in ephemerals {
            self.delete(path, zxid);
        }
        self.delete_owned(id, zxid);
    }

    /// Adds an ACL that znodes of the snapshot refer to by `id`.
    pub fn acl(&mut self, id: i64, list: Vec<Acl>) {
        let known = self.state.tree.acls.intern(list);
        if let Some(before) = self.acls.insert(id, known) {
            self.state.tree.acls.release(before);
        }
    }

    /// Adds a znode of the snapshot, after its parent. The root's path is empty.
    ///
    /// # Errors
    /// The path is invalid or a duplicate, or the parent is missing.
    /// It has no place in the tree.
    pub fn znode(
        &mut self,
        path: &str,
        data: Option<&[u8]>,
        acl: i64,
        stat: &StoredStat,
    ) -> Result<(), ImportError> {
        if path.is_empty() {
            if self.state.tree.znodes.len() > 0 {
                return Err(ImportError::Twice("/".to_owned()));
            }
            let meta = self.meta(acl, stat);
            self.state.tree.insert("", None, "", meta, data);
            return Ok(());
        }
        let (parent_path, name) = split(path).ok_or_else(|| ImportError::Path(path.to_owned()))?;
        let parent = match &self.parent {
            Some((known, id)) if known == parent_path => *id,
            _ => {
                let found = self.find(parent_path).ok_or_else(|| ImportError::NoParent(path.to_owned()))?;
                self.parent = Some((parent_path.to_owned(), found));
                found
            }
        };
        if self.state.tree.znodes.child(parent, name).is_some() {
            return Err(ImportError::Twice(path.to_owned()));
        }
        let meta = self.meta(acl, stat);
        insert(&mut self.state.tree, path, parent, name, meta, data);
        Ok(())
    }

    /// Replays a create. If the znode exists, it was recreated later, and takes this ACL until then. The parent's
    /// cversion is updated whether or not the snapshot has the znode. (If the znode exists, Apache ZooKeeper updates it
    /// only for the oldest kind of create, and then diverges from the server that wrote the files.)
    pub fn create(&mut self, new: NewZnode<'_>, Stamp { zxid, time_ms }: Stamp) {
        let NewZnode { path, data, acl, ephemeral_owner, parent_cversion } = new;
        let Some((parent, name)) = split(path) else { return };
        let Some(parent) = self.find(parent) else { return };
        let tree = &mut self.state.tree;
        let acl = tree.acls.intern(acl.unwrap_or_else(open_acl));
        if let Some(id) = tree.znodes.child(parent, name) {
            let aversion = tree.znodes.get(id).meta().aversion;
            tree.set_acl(id, acl, aversion);
        } else {
            let meta = Meta {
                czxid: zxid,
                mzxid: zxid,
                pzxid: zxid,
                ctime: time_ms,
                mtime: time_ms,
                version: 0,
                cversion: 0,
                aversion: 0,
                owner: owner(ephemeral_owner),
                acl,
            };
            insert(tree, path, parent, name, meta, data);
        }
        let current = tree.znodes.get(parent).meta().cversion;
        let cversion = parent_cversion.unwrap_or(current.wrapping_add(1));
        // The snapshot may have captured the parent after later children were created.
        if cversion > current {
            tree.set_meta(parent, |meta| {
                meta.cversion = cversion;
                meta.pzxid = zxid;
            });
        }
    }

    /// Replays a delete, including any descendants: those were created after the znode was recreated, and later
    /// transactions create them again. The parent's pzxid is updated even if the znode is missing.
    pub fn delete(&mut self, path: &str, zxid: Zxid) {
        let Some((parent, name)) = split(path) else { return };
        let Some(parent) = self.find(parent) else { return };
        let tree = &mut self.state.tree;
        if zxid > tree.znodes.get(parent).meta().pzxid {
            tree.set_meta(parent, |meta| meta.pzxid = zxid);
        }
        let Some(top) = tree.znodes.child(parent, name) else { return };
        let mut below = vec![top];
        while let Some(next) = tree.znodes.next_below(top, *below.last().expect("the top is in it")) {
            below.push(next);
        }
        for id in below.into_iter().rev() {
            let path = tree.znodes.path(id);
            tree.remove(&path, id);
            if let Some(QuotaNode::Limits(subtree)) = QuotaNode::at(&path) {
                tree.remove_quota(subtree);
            }
        }
    }

    /// Replays a setData. If the snapshot's data is newer, a later transaction restores it.
    pub fn set_data(&mut self, path: &str, data: Option<&[u8]>, version: i32, stamp: Stamp) {
        let Some(id) = self.find(path) else { return };
        self.state.tree.set_data(path, id, data, |meta| {
            meta.version = version;
            meta.mzxid = stamp.zxid;
            meta.mtime = stamp.time_ms;
        });
    }

    /// Replays a setACL. `None` means the open ACL.
    pub fn set_acl(&mut self, path: &str, acl: Option<Vec<Acl>>, version: i32) {
        let Some(id) = self.find(path) else { return };
        let acl = self.state.tree.acls.intern(acl.unwrap_or_else(open_acl));
        self.state.tree.set_acl(id, acl, version);
    }

    /// Sets the [next sequence number](crate::ZnodeRef::next_number) of a znode.
    pub fn set_next_number(&mut self, path: &str, next: i32) {
        let Some(id) = self.find(path) else { return };
        self.state.tree.set_meta(id, |meta| meta.cversion = next);
    }

    /// ZooKeeper's digest of the tree as it is now.
    pub fn tree_digest(&self) -> u64 {
        self.state.tree_digest()
    }

    /// Whether ZooKeeper could have computed `digest` for this tree, in any of the usual charsets.
    pub fn matches_digest(&self, digest: u64) -> bool {
        digest == self.tree_digest() || self.legacy_tree_digests().contains(&digest)
    }

    /// The digests of a JVM whose charset is ASCII or ISO-8859-1. ZooKeeper hashes paths in that charset, with `?` for other characters.
    pub fn legacy_tree_digests(&self) -> [u64; 2] {
        let (tree, mut digests, mut cursor) =
            (&self.state.tree, [self.tree_digest(); 2], PathCursor::at_root());
        loop {
            let (id, path) = cursor.znode();
            if !path.is_ascii() {
                let znode = tree.znodes.get(id);
                let sum = |path: &[u8]| {
                    digest::of_znode(&znode.meta(), digest::of_content(path, znode.data()), 0).tree
                };
                for (digest, last) in digests.iter_mut().zip([0x7f, 0xff]) {
                    let encoded = path
                        .chars()
                        .map(|c| u8::try_from(c).ok().filter(|&byte| byte <= last).unwrap_or(b'?'));
                    *digest =
                        digest.wrapping_sub(sum(path.as_bytes())).wrapping_add(sum(&Vec::from_iter(encoded)));
                }
            }
            if !cursor.advance(&tree.znodes) {
                return digests;
            }
        }
    }

    /// The znodes and sessions so far.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// A digest of znodes, ACLs and sessions that is equal on all ZooKeeper servers after the same transaction. It omits
    /// the descendants of `/zookeeper`, which each server updates outside the log.
    pub fn replica_digest(&self) -> u64 {
        let tree = &self.state.tree;
        let local = self.subtree(self.find("/zookeeper")).skip(1);
        let local = local.map(|id| tree.recompute_sums(id, &tree.znodes.path(id)).agreement);
        local.fold(tree.sums().agreement, u64::wrapping_sub).wrapping_add(self.state.sessions.digest())
    }

    /// A digest of what [`replica_digest`](Self::replica_digest) omits, except for the data that
    /// [`recount_all_quotas`](Self::recount_all_quotas) and [`finish`](Self::finish) replace.
    pub fn built_in_digest(&self) -> u64 {
        let tree = &self.state.tree;
        let of_znode = |id| {
            let (znode, path) = (tree.znodes.get(id), tree.znodes.path(id));
            let data = znode.data().filter(|_| counted_subtree(&path).is_none());
            let sums = digest::of_znode(
                &znode.meta(),
                digest::of_content(&path, data),
                digest::of_acl(tree.acl(id)),
            );
            // ZooKeeper 3.4 lacks this znode.
            if path == "/zookeeper/config" { 0 } else { sums.agreement }
        };
        self.subtree(self.find("/zookeeper")).skip(1).map(of_znode).fold(0, u64::wrapping_add)
    }

    /// Recounts the usage of quotas, also where the limits were deleted. ZooKeeper does not log usage, so there each
    /// server's snapshot has the count of a different time.
    pub fn recount_all_quotas(&mut self) {
        let paths: Vec<String> =
            self.subtree(self.find(QUOTA_ROOT)).map(|id| self.state.tree.znodes.path(id)).collect();
        for subtree in paths.iter().filter_map(|path| counted_subtree(path)) {
            self.state.tree.recount(subtree);
        }
    }

    /// Returns the error that [`finish`](Self::finish) would.
    ///
    /// # Errors
    /// The tree is not a valid server state.
    pub fn check(&self, last: Zxid) -> Result<(), ImportError> {
        if last < Zxid::ZERO || last > MAX_BOOTSTRAP_ZXID {
            return Err(ImportError::Zxid(last));
        }
        let tree = &self.state.tree;
        if tree.znodes.len() == 0 {
            return Err(ImportError::NoRoot);
        }
        let owners = tree.ephemeral_owners().filter(|&owner| self.state.sessions.get(owner).is_some());
        match owners
            .flat_map(|owner| tree.ephemerals(owner))
            .copied()
            .find(|&id| tree.znodes.get(id).child_count() > 0)
        {
            Some(id) => Err(ImportError::EphemeralParent(tree.znodes.path(id))),
            None => Ok(()),
        }
    }

    /// Returns the state of a standalone server that continues after the transaction `last`. Like ZooKeeper at startup,
    /// removes ephemerals without a session and recounts quotas.
    ///
    /// # Errors
    /// The tree is not a valid server state.
    /// It is not the tree of a server that could go on.
    pub fn finish(mut self, last: Stamp) -> Result<Imported, ImportError> {
        self.check(last.zxid)?;
        let before = self.state.tree.ephemeral_count();
        let dead: Vec<SessionId> =
            self.state.ephemeral_owners().filter(|&owner| self.state.sessions.get(owner).is_none()).collect();
        for owner in dead {
            self.delete_owned(owner, last.zxid);
        }
        let orphans = before - self.state.tree.ephemeral_count();
        let before = self.state.tree.znodes.len();
        // Leave the parent's Stat as ZooKeeper's clients last saw it.
        self.delete(HIDDEN, Zxid::ZERO);
        let hidden = before - self.state.tree.znodes.len();
        for acl in std::mem::take(&mut self.acls).into_values() {
            self.state.tree.acls.release(acl);
        }
        self.end_stopped_counters();
        let count_znodes = self.count_znodes();

        let mut state = self.state;
        state.tree.add_missing_built_in();
        for subtree in state.tree.quotas.after("").map(str::to_owned).collect::<Vec<_>>() {
            state.tree.recount(&subtree);
        }
        for (server, (boot, _)) in free_boots(state.sessions.iter().map(|(id, _)| id)) {
            if boot > 0 {
                state.lanes.put(server, Lane { boot, last: 0 });
            }
        }
        state.position =
            Position { term: Term(1), index: LogIndex(1), zxid: last.zxid, time_ms: last.time_ms };
        // ZooKeeper's membership is not carried over.
        state.reset_membership(BTreeMap::new());
        let ZnodeCounts { locked, containers, ttls } = count_znodes;
        let unknown_schemes = state.unknown_acl_schemes();
        Ok(Imported { state, orphans, hidden, locked, containers, ttls, unknown_schemes })
    }

    /// ZooKeeper's counter stays at the last number after using it. Only a child's name shows that it has.
    fn end_stopped_counters(&mut self) {
        let (tree, last) = (&mut self.state.tree, i32::MAX.to_string());
        for id in Vec::from_iter(tree.with_high_counters()) {
            let has_last = |child| tree.znodes.get(child).name_bytes().ends_with(last.as_bytes());
            if tree.znodes.get(id).meta().cversion == i32::MAX
                && tree.znodes.children_from(id, None).any(has_last)
            {
                tree.set_meta(id, |meta| meta.cversion = i32::MIN);
            }
        }
    }

    /// Counts the special znodes. Uses the indexes, because a live migration runs this while clients wait.
    fn count_znodes(&self) -> ZnodeCounts {
        let tree = &self.state.tree;
        let (containers, ttls) = self.state.container_and_ttl_counts();
        let has_locked = self.state.acl_lists().any(|(_, list)| is_deny_all_acl(list));
        let candidates = self.subtree(has_locked.then_some(ZnodeId::ROOT));
        let locked = candidates.filter(|&id| is_deny_all_acl(tree.acl(id))).count();
        ZnodeCounts { locked, containers, ttls }
    }

    /// Returns `top` and its descendants.
    fn subtree(&self, top: Option<ZnodeId>) -> impl Iterator<Item = ZnodeId> {
        std::iter::successors(top, move |&id| self.state.tree.znodes.next_below(top?, id))
    }

    fn find(&self, path: &str) -> Option<ZnodeId> {
        // The store has no slots until the root is added.
        (self.state.tree.znodes.len() > 0).then(|| self.state.tree.znodes.lookup(path)).flatten()
    }

    fn delete_owned(&mut self, owner: SessionId, zxid: Zxid) {
        let owned: Vec<ZnodeId> = self.state.tree.ephemerals(owner).iter().copied().collect();
        for id in owned {
            // In a fuzzy snapshot, an ephemeral may already have been deleted along with an ancestor.
            if self.state.tree.znodes.slot(id).is_some() {
                let path = self.state.tree.znodes.path(id);
                self.delete(&path, zxid);
            }
        }
    }

    fn meta(&mut self, acl: i64, stat: &StoredStat) -> Meta {
        let acls = &mut self.state.tree.acls;
        let acl = match self.acls.get(&acl) {
            Some(&known) => {
                acls.share(known);
                known
            }
            None if acl == OPEN_ACL => acls.intern(open_acl()),
            None => acls.intern(deny_all_acl()),
        };
        let &StoredStat { czxid, mzxid, ctime, mtime, version, cversion, aversion, ephemeral_owner, pzxid } =
            stat;
        let owner = owner(ephemeral_owner);
        Meta { czxid, mzxid, pzxid, ctime, mtime, version, cversion, aversion, owner, acl }
    }
}

/// Splits a path into parent path and name. The root's path is empty, never "/".
fn split(path: &str) -> Option<(&str, &str)> {
    path.rsplit_once('/').filter(|&(parent, name)| parent != "/" && !name.is_empty())
}

/// The subtree whose usage the znode at `path` holds, if any.
fn counted_subtree(path: &str) -> Option<&str> {
    path.strip_prefix(QUOTA_ROOT)?.strip_suffix(STATS)?.strip_suffix('/')
}

/// Counts of znodes that the state does not track.
struct ZnodeCounts {
    locked: usize,
    containers: usize,
    ttls: usize,
}

/// The ACL for a znode whose own ACL is missing. An empty ACL would grant all access.
fn deny_all_acl() -> Vec<Acl> {
    vec![Acl::new(Perms(0), "world", "anyone")]
}

fn is_deny_all_acl(list: &[Acl]) -> bool {
    matches!(list, [only] if only.perms == Perms(0) && only.id.scheme == "world")
}

fn insert(tree: &mut Tree, path: &str, parent: ZnodeId, name: &str, meta: Meta, data: Option<&[u8]>) {
    tree.insert(path, Some(parent), name, meta, data);
    if let Some(QuotaNode::Limits(subtree)) = QuotaNode::at(path) {
        tree.add_quota(subtree);
    }
}

/// Decodes ZooKeeper's `ephemeralOwner`, assuming extended types are enabled. Without them, sessions of server 255 may
/// resemble TTLs, but most of those have nonzero bits 40 to 55.
fn owner(ephemeral_owner: i64) -> Owner {
    match ephemeral_owner {
        0 => Owner::Persistent,
        i64::MIN => Owner::Container,
        owner if owner >> 40 == -1 << 16 && owner & 0xff_ffff_ffff != 0 => Owner::Ttl(owner & 0xff_ffff_ffff),
        owner => Owner::Ephemeral(SessionId(owner)),
    }
}

/// ZooKeeper's counter stops at the last number. From a negative one, it would hand out negative names.
fn as_in_zookeeper(meta: Meta) -> Meta {
    if meta.cversion < 0 { Meta { cversion: i32::MAX, ..meta } } else { meta }
}

/// A znode as ZooKeeper stores it.
#[derive(Clone, Copy, Debug)]
pub struct StoredZnode<'s> {
    /// Its path; the root's is empty.
    pub path: &'s str,
    /// Null is not the same as empty.
    pub data: Option<&'s [u8]>,
    /// Id in [`State::acl_lists`].
    pub acl: u32,
    /// Its metadata.
    pub stat: StoredStat,
}

impl State {
    /// ZooKeeper's digest of the [stored znodes](Self::for_each_stored_znode).
    pub fn stored_tree_digest(&self) -> u64 {
        self.tree.with_high_counters().fold(self.tree_digest(), |sum, id| {
            let (meta, content) = (self.tree.znodes.get(id).meta(), self.tree.znodes.content(id));
            let [own, stored] =
                [meta, as_in_zookeeper(meta)].map(|meta| digest::of_znode(&meta, content, 0).tree);
            sum.wrapping_sub(own).wrapping_add(stored)
        })
    }

    /// Returns the numbers of containers and of TTL znodes.
    pub fn container_and_ttl_counts(&self) -> (usize, usize) {
        let owners = || self.tree.cleanable_after(None).map(|id| self.tree.znodes.get(id).owner());
        let containers = owners().filter(|&owner| owner == Owner::Container).count();
        (containers, owners().count() - containers)
    }

    /// Returns the ACL schemes in use that no client can authenticate with.
    pub fn unknown_acl_schemes(&self) -> BTreeSet<String> {
        let entries = self.acl_lists().flat_map(|(_, list)| list.iter());
        entries.filter(|entry| !acl::has_provider(&entry.id)).map(|entry| entry.id.scheme.clone()).collect()
    }

    /// Returns every ACL in use, with the id that [`StoredZnode::acl`] refers to.
    pub fn acl_lists(&self) -> impl Iterator<Item = (u32, &AclList)> {
        self.tree.acls.iter().map(|(id, list)| (id.0, list))
    }

    /// Calls `show` with every znode in ZooKeeper's stored form, parents first, until it fails.
    ///
    /// # Errors
    /// The first error of `show`.
    /// That of `show`.
    pub fn for_each_stored_znode<E>(
        &self,
        mut show: impl FnMut(StoredZnode<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut cursor = PathCursor::at_root();
        loop {
            let (id, path) = cursor.znode();
            let znode = self.tree.znodes.get(id);
            let Meta { czxid, mzxid, pzxid, ctime, mtime, version, cversion, aversion, owner, acl } =
                as_in_zookeeper(znode.meta());
            let ephemeral_owner = owner.internal();
            let stat = StoredStat {
                czxid,
                mzxid,
                ctime,
                mtime,
                version,
                cversion,
                aversion,
                ephemeral_owner,
                pzxid,
            };
            show(StoredZnode { path, data: znode.data(), acl: acl.0, stat })?;
            if !cursor.advance(&self.tree.znodes) {
                return Ok(());
            }
        }
    }
}
