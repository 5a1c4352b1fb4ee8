//! Read access to znodes, sessions and statistics.

use ostler_types::{Acl, AuthId, LogIndex, Perms, SessionId, Slot, Stat, Term, Zxid};

use crate::acl::AclList;
use crate::session::Session;
use crate::settings::Settings;
use crate::state::{State, TreeDigest};
use crate::tree::Tree;
use crate::view::ZnodeKey;
use crate::znodes::{Owner, ZnodeId};

/// A znode of a [`State`].
#[derive(Clone, Copy)]
pub struct ZnodeRef<'s> {
    pub(crate) tree: &'s Tree,
    pub(crate) id: ZnodeId,
}

impl<'s> ZnodeRef<'s> {
    /// Returns the data; null is distinct from empty.
    pub fn data(&self) -> Option<&'s [u8]> {
        self.tree.znodes.get(self.id).data()
    }

    /// Returns the Stat.
    pub fn stat(&self) -> Stat {
        self.tree.znodes.get(self.id).stat()
    }

    /// Returns the owner, which determines the znode's lifetime.
    pub fn owner(&self) -> Owner {
        self.tree.znodes.get(self.id).owner()
    }

    /// Returns the ACL.
    pub fn acl(&self) -> &'s AclList {
        self.tree.acl(self.id)
    }

    /// The number that the next sequential child gets. Negative if the numbers are used up.
    pub fn next_number(&self) -> i32 {
        self.tree.znodes.get(self.id).meta().cversion
    }

    /// The names of its children, in no particular order.
    pub fn children(&self) -> impl ExactSizeIterator<Item = &'s str> + use<'s> {
        let znodes = &self.tree.znodes;
        znodes.children(self.id).map(|id| znodes.get(id).name())
    }
}

/// A container or TTL znode that [`Command::Clean`](crate::Command::Clean) would delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CleanerCandidate {
    /// Path of the znode.
    pub path: String,
    /// zxid of its creation.
    pub czxid: Zxid,
    /// zxid of its last modification.
    pub mzxid: Zxid,
}

/// The limits and current usage of a subtree. -1 means unset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quota<'s> {
    /// Path of the top of the subtree.
    pub subtree: &'s str,
    /// Maximum number of znodes: the hard limit if set, otherwise the soft limit.
    pub count_limit: i64,
    /// Maximum bytes: the hard limit if set, otherwise the soft limit.
    pub byte_limit: i64,
    /// Znodes charged.
    pub count: i64,
    /// Bytes charged.
    pub bytes: i64,
}

/// A time, by the two clocks of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// Wall time in Unix milliseconds, used for znode timestamps.
    pub time_ms: i64,
    /// Witnessed time: elapsed milliseconds accumulated by all leaders since they started counting. Used to measure
    /// ages, and an upper bound on the age of any znode.
    pub witnessed_ms: i64,
}

/// The position at which the cleaner's scan resumes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleanerCursor(Option<ZnodeId>);

impl State {
    /// Returns the znode at `path`, by ZooKeeper's rules: "" and "/" are the root, and an invalid path matches nothing.
    pub fn lookup(&self, path: &str) -> Option<ZnodeRef<'_>> {
        self.tree.znodes.lookup(path).map(|id| ZnodeRef { tree: &self.tree, id })
    }

    /// Whether `auth` has any of the permissions `wanted` on the znode.
    pub fn is_allowed(&self, znode: &ZnodeRef<'_>, wanted: Perms, auth: &[AuthId]) -> bool {
        self.view().allows(ZnodeKey(znode.id), wanted, auth)
    }

    /// A znode's list as getACL shows it to `auth`: without ADMIN the hashes of `digest` ids read `x`.
    pub fn acl_shown_to(&self, znode: &ZnodeRef<'_>, auth: &[AuthId]) -> Vec<Acl> {
        znode.acl().shown_to(auth, self.settings.skip_acl)
    }

    /// Number of znodes as `srvr` and `mntr` show it, where the root counts twice (as "" and as "/").
    pub fn node_count(&self) -> usize {
        self.tree.znodes.len() + 1
    }

    /// Whether no client has ever changed the tree. A znode that was created and deleted again counts as a change.
    pub fn is_unwritten(&self) -> bool {
        let is_unchanged = |(path, aversion): (&str, i32)| {
            // The server sets the version of `/zookeeper/config` to -1.
            self.lookup(path).is_some_and(|znode| {
                znode.next_number() == 0 && znode.stat().version <= 0 && znode.stat().aversion == aversion
            })
        };
        let built_in = [("/", 0), ("/zookeeper", 0), ("/zookeeper/quota", 0), ("/zookeeper/config", -1)];
        self.tree.znodes.len() == built_in.len() && built_in.into_iter().all(is_unchanged)
    }

    /// Number of znodes owned by sessions.
    pub fn ephemeral_count(&self) -> usize {
        self.tree.ephemeral_count()
    }

    /// Bytes of all paths and data (`zk_approximate_data_size`).
    pub fn approximate_data_size(&self) -> u64 {
        self.tree.data_size()
    }

    /// The quotas on subtrees after the path `after`, in the order of their paths.
    pub fn quotas_after(&self, after: &str) -> impl Iterator<Item = Quota<'_>> {
        self.tree.quotas.after(after).map(|subtree| self.quota_on(subtree))
    }

    /// The quota that the znode at `path` is charged to, if there is one.
    pub fn quota_of<'p>(&self, path: &'p str) -> Option<Quota<'p>> {
        self.tree.quotas.governing(path).map(|subtree| self.quota_on(subtree))
    }

    fn quota_on<'p>(&self, subtree: &'p str) -> Quota<'p> {
        let [limits, stats] = self.tree.quota_znodes(subtree).map(|id| self.tree.quota_text(id));
        let first = |hard: i64, soft: i64| if hard > -1 { hard } else { soft };
        Quota {
            subtree,
            count_limit: first(limits.count_hard_limit(), limits.count),
            byte_limit: first(limits.byte_hard_limit(), limits.bytes),
            count: stats.count,
            bytes: stats.bytes,
        }
    }

    /// Whether the hard limits of the quota on `subtree` refuse writes.
    pub fn enforces_quota(&self, subtree: &str) -> bool {
        self.settings.enforce_quota || self.tree.tenants.of_path(subtree).is_some()
    }

    /// Number of different access control lists in memory, the open one always among them.
    pub fn acl_list_count(&self) -> usize {
        self.tree.acls.len()
    }

    /// Returns the number of descendants of `path`, or `None` if it does not exist (getAllChildrenNumber). Walks the
    /// subtree, except for the root.
    pub fn all_descendants_count(&self, path: &str) -> Option<usize> {
        let znodes = &self.tree.znodes;
        let top = znodes.lookup(path)?;
        if top == ZnodeId::ROOT {
            // ZooKeeper stores the root as both "" and "/", and counts one as a descendant of the other.
            return Some(znodes.len() - usize::from(path == "/"));
        }
        let mut count = 0;
        let mut at = znodes.next_below(top, top);
        while let Some(id) = at {
            count += 1;
            at = znodes.next_below(top, id);
        }
        Some(count)
    }

    /// The zxid of the last transaction.
    pub fn last_zxid(&self) -> Zxid {
        self.position.zxid
    }

    /// The term of the last entry.
    pub fn last_term(&self) -> Term {
        self.position.term
    }

    /// The term of the last entry begun.
    pub fn applied_term(&self) -> Term {
        self.position.term
    }

    /// The last entry begun.
    pub fn applied_index(&self) -> LogIndex {
        self.position.index
    }

    /// The log's clock, Unix milliseconds.
    pub fn time_ms(&self) -> i64 {
        self.position.time_ms
    }

    /// Returns the witnessed time, if the log carries it.
    pub fn witnessed_ms(&self) -> Option<i64> {
        self.witnessed_clock.has_begun().then_some(self.witnessed_clock.now_ms)
    }

    /// Whether any znodes may expire by age.
    pub fn may_have_expiring_znodes(&self) -> bool {
        let can_age = self.settings.extended_types_enabled || self.settings.container_max_never_used_ms > 0;
        can_age && self.tree.cleanable_after(None).next().is_some()
    }

    /// Returns the settings of the last [`Command::Configure`](crate::Command::Configure).
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// A session's row.
    pub fn session(&self, session: SessionId) -> Option<&Session> {
        self.sessions.get(session)
    }

    /// All sessions, in the order of their ids.
    pub fn sessions(&self) -> impl ExactSizeIterator<Item = (SessionId, &Session)> {
        self.sessions.iter()
    }

    /// Sessions from this id on, in the same order.
    pub fn sessions_from(&self, id: SessionId) -> impl Iterator<Item = (SessionId, &Session)> {
        self.sessions.from(id)
    }

    /// Returns the last registered boot of the server in slot `server`, and the number of sessions created in it.
    pub fn lane(&self, server: Slot) -> Option<(u32, u64)> {
        self.lanes.iter().find(|&(other, _)| other == server).map(|(_, lane)| (lane.boot, lane.last))
    }

    /// Paths of a session's ephemerals, sorted.
    pub fn ephemerals_of(&self, session: SessionId) -> Vec<String> {
        let ids = self.tree.ephemerals(session).iter();
        let mut paths: Vec<String> = ids.map(|&id| self.tree.znodes.path(id)).collect();
        paths.sort_unstable();
        paths
    }

    /// The sessions that a [program](Self::set_program) owns, in the order of their ids.
    pub fn sessions_of_program(&self, program: &str) -> impl Iterator<Item = (SessionId, &Session)> {
        self.sessions.of_program(program)
    }

    /// Returns the number of ephemerals that a session owns.
    pub fn ephemeral_count_of(&self, session: SessionId) -> usize {
        self.tree.ephemerals(session).len()
    }

    /// Sessions that own ephemerals, in the order of their ids.
    pub fn ephemeral_owners(&self) -> impl Iterator<Item = SessionId> {
        self.tree.ephemeral_owners()
    }

    /// The same, from the id `first` on.
    pub fn ephemeral_owners_from(&self, first: SessionId) -> impl Iterator<Item = SessionId> {
        self.tree.ephemeral_owners_from(first)
    }

    /// Checks up to `scan` containers and TTL znodes from `cursor` on, and adds idle ones to `found`. Returns the next
    /// cursor, or `None` at the end.
    pub fn cleaner_candidates(
        &self,
        now: Moment,
        cursor: CleanerCursor,
        scan: usize,
        found: &mut Vec<CleanerCandidate>,
    ) -> Option<CleanerCursor> {
        let mut last = None;
        let mut scanned = 0;
        for id in self.tree.cleanable_after(cursor.0).take(scan) {
            scanned += 1;
            last = Some(id);
            if self.is_idle(id, now) {
                let meta = self.tree.znodes.get(id).meta();
                let path = self.tree.znodes.path(id);
                found.push(CleanerCandidate { path, czxid: meta.czxid, mzxid: meta.mzxid });
            }
        }
        (scanned == scan && last.is_some()).then_some(CleanerCursor(last))
    }

    /// ZooKeeper's tree digest at every zxid that is a multiple of 128, oldest first, the newest 1,024.
    pub fn tree_digest_history(&self) -> impl ExactSizeIterator<Item = &TreeDigest> {
        self.tree_digests.iter()
    }
}
