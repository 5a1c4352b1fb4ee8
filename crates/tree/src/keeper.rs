//! The writes that ClickHouse Keeper has beside ZooKeeper's (semantics, "ClickHouse Keeper's writes").

use std::sync::Arc;

use ostler_types::{CreateMode, ErrorCode, NodeKind, Perms, Stat};

use crate::command::{AclEntry, Operation};
use crate::outcome::OpResult;
use crate::settings::Settings;
use crate::transaction::{Requester, Transaction, expect_version, last_slash};
use crate::znodes::ZnodeId;

/// A write of Keeper's clients. The log has them since feature level [2](crate::Settings::KEEPER).
#[derive(Clone, Debug, PartialEq)]
pub enum KeeperOperation<'a> {
    /// Fails if there is such a znode.
    CheckNotExists {
        /// As sent.
        path: &'a str,
        /// Only a znode of this data version counts, -1 for any.
        version: i32,
    },
    /// create, which also succeeds if there is such a znode.
    CreateIfNotExists {
        /// As sent.
        path: &'a str,
        /// Null is not the same as empty.
        data: Option<&'a [u8]>,
        /// The list as sent; `None` is a null vector.
        acl: Option<Vec<AclEntry<'a>>>,
        /// CreateMode value as sent, unchecked.
        flags: i32,
    },
    /// Deletes a znode with everything below it.
    RemoveRecursive {
        /// As sent.
        path: &'a str,
        /// Most znodes that may be deleted.
        limit: u32,
    },
    /// Fails unless the znode's Stat is as expected.
    CheckStat {
        /// As sent.
        path: &'a str,
        /// Expected data version, -1 for any.
        version: i32,
        /// Expected fields, -1 for any.
        stat: Stat,
    },
    /// delete, which also succeeds if there is nothing that it can delete.
    TryRemove {
        /// As sent.
        path: &'a str,
        /// Expected data version, -1 for any.
        version: i32,
    },
}

/// The successful answer to a [`KeeperOperation`].
#[derive(Clone, Debug, PartialEq)]
pub enum KeeperResult {
    /// Of [`KeeperOperation::CheckNotExists`].
    CheckedNotExists,
    /// Of [`KeeperOperation::CreateIfNotExists`]: the path.
    Exists(Arc<str>),
    /// Of [`KeeperOperation::RemoveRecursive`].
    RemovedRecursive,
    /// Of [`KeeperOperation::CheckStat`].
    CheckedStat,
    /// Of [`KeeperOperation::TryRemove`].
    TriedRemove,
}

/// Most znodes that the recursive deletes of one request may delete if they may have to be undone. Their undo records take more
/// memory than the znodes.
pub const MOST_REMOVED: u32 = 50_000;

/// Most znodes that the recursive deletes among the operations of one request may delete. A recursive delete that comes last
/// is never undone. If it is the only one, the client's limit alone counts: ClickHouse drops an S3Queue table so.
pub(crate) fn most_removed(operations: &[Operation<'_>], settings: &Settings) -> u32 {
    let may_be_undone = operations.iter().rev().skip(1).any(is_removal);
    if may_be_undone || settings.feature_level < Settings::LARGE_REMOVALS { MOST_REMOVED } else { u32::MAX }
}

pub(crate) fn is_removal(operation: &Operation<'_>) -> bool {
    matches!(operation, Operation::Keeper(KeeperOperation::RemoveRecursive { .. }))
}

/// Progress of a recursive delete. All its znodes are found and judged before the first is deleted, one level after the other.
#[derive(Debug)]
pub(crate) struct Removal {
    top: ZnodeId,
    /// Parents before their children.
    found: Vec<ZnodeId>,
    /// Where the newest level that is complete ends.
    level_end: usize,
    /// How many znodes are judged, and how many have their children among those found.
    judged: usize,
    expanded: usize,
    /// The next znode to be found, if it is a sibling of the last one.
    sibling: Option<ZnodeId>,
    /// The number of znodes judged and of their children.
    counted: usize,
    is_allowed: bool,
}

impl Removal {
    fn new(top: ZnodeId) -> Removal {
        Removal {
            top,
            found: vec![top],
            level_end: 1,
            judged: 0,
            expanded: 0,
            sibling: None,
            counted: 1,
            is_allowed: true,
        }
    }

    /// Number of znodes found.
    pub(crate) fn len(&self) -> u32 {
        self.found.len() as u32
    }
}

impl Transaction<'_, '_> {
    pub(crate) fn run_keeper(
        &mut self,
        who: Requester<'_>,
        operation: &KeeperOperation<'_>,
    ) -> Result<OpResult, ErrorCode> {
        let result = match operation {
            KeeperOperation::CheckNotExists { path, version } => {
                self.check_not_exists(who, path, *version)?;
                KeeperResult::CheckedNotExists
            }
            KeeperOperation::CreateIfNotExists { path, data, acl, flags } => {
                let mode = CreateMode::from_flags(*flags);
                if !matches!(mode, Some(CreateMode::Persistent | CreateMode::Ephemeral)) {
                    return Err(ErrorCode::BadArguments);
                }
                match self.create(who, path, *data, acl.as_deref(), *flags, NodeKind::Plain) {
                    Ok(created) => KeeperResult::Exists(created.path),
                    Err(ErrorCode::NodeExists) => KeeperResult::Exists((*path).into()),
                    Err(error) => return Err(error),
                }
            }
            KeeperOperation::RemoveRecursive { path, limit } => {
                if let Some(mut removal) = self.begin_removal(who, path)? {
                    let limit = self.removable.min(*limit);
                    while self.find_some(who, &mut removal, limit, usize::MAX)? {}
                    self.removable -= removal.len();
                    while self.remove_some(&mut removal, usize::MAX) {}
                }
                KeeperResult::RemovedRecursive
            }
            KeeperOperation::CheckStat { path, version, stat } => {
                self.check(who, path, *version)?;
                let actual = self.tree.znodes.get(self.valid(path)?).stat();
                if !is_as_expected(&actual, stat) {
                    return Err(ErrorCode::BadVersion);
                }
                KeeperResult::CheckedStat
            }
            KeeperOperation::TryRemove { path, version } => match self.delete(who, path, *version) {
                Ok(_) | Err(ErrorCode::NoNode | ErrorCode::BadVersion | ErrorCode::NotEmpty) => {
                    KeeperResult::TriedRemove
                }
                Err(error) => return Err(error),
            },
        };
        Ok(OpResult::Keeper(result))
    }

    fn check_not_exists(&self, who: Requester<'_>, path: &str, version: i32) -> Result<(), ErrorCode> {
        let id = match self.valid(path) {
            Err(ErrorCode::NoNode) => return Ok(()),
            found => found?,
        };
        self.permit(id, Perms::READ, who)?;
        match expect_version(self.tree.znodes.get(id).meta.version, version) {
            Ok(()) => Err(ErrorCode::NodeExists),
            Err(_) => Ok(()),
        }
    }

    /// Begins a recursive delete, unless there is no such znode. The znodes of the server itself are not deleted so.
    pub(crate) fn begin_removal(&self, who: Requester<'_>, path: &str) -> Result<Option<Removal>, ErrorCode> {
        let slash = last_slash(path)?;
        if path == "/" || path == "/zookeeper" || path.starts_with("/zookeeper/") {
            return Err(ErrorCode::BadArguments);
        }
        let Some(parent) = self.tree.znodes.lookup(&path[..slash]) else { return Ok(None) };
        self.permit(parent, Perms::DELETE, who)?;
        Ok(self.tree.znodes.lookup(path).map(Removal::new))
    }

    /// Takes up to `most` steps towards finding all znodes. Returns whether there are more steps to take.
    ///
    /// As in Keeper, the limit is judged for a znode and its children before the rights on the znode, and both before what is below.
    /// The order within a level differs from server to server, so a whole level is judged before it has an error: all servers must
    /// answer alike.
    pub(crate) fn find_some(
        &self,
        who: Requester<'_>,
        removal: &mut Removal,
        limit: u32,
        most: usize,
    ) -> Result<bool, ErrorCode> {
        let znodes = &self.tree.znodes;
        for _ in 0..most {
            if removal.judged < removal.level_end {
                let id = removal.found[removal.judged];
                removal.judged += 1;
                removal.counted += znodes.get(id).child_count() as usize;
                removal.is_allowed &= self.permit(id, Perms::DELETE, who).is_ok();
                if removal.counted > limit as usize {
                    return Err(ErrorCode::NotEmpty);
                }
            } else if !removal.is_allowed {
                return Err(ErrorCode::NoAuth);
            } else if let Some(child) = removal.sibling {
                removal.found.push(child);
                let parent = removal.found[removal.expanded - 1];
                removal.sibling = znodes.children_from(parent, Some(child)).nth(1);
            } else if removal.expanded < removal.level_end {
                removal.sibling = znodes.children_from(removal.found[removal.expanded], None).next();
                removal.expanded += 1;
            } else if removal.level_end < removal.found.len() {
                removal.level_end = removal.found.len();
            } else {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Deletes up to `most` of the znodes found, children before their parents. Returns whether there are others.
    pub(crate) fn remove_some(&mut self, removal: &mut Removal, most: usize) -> bool {
        let left = removal.found.len().saturating_sub(most);
        for id in removal.found.drain(left..).rev() {
            let path = self.tree.znodes.path(id);
            let watched_parent = self.delete_quietly(&path, id);
            // Only the parent of the whole subtree stays, and can tell of its children.
            if let Some(parent) = watched_parent.filter(|_| id == removal.top) {
                self.note_children_changed(&path, parent);
            }
        }
        left > 0
    }
}

/// Whether each expected field that is not -1 is the actual one.
fn is_as_expected(actual: &Stat, expected: &Stat) -> bool {
    let fields = |stat: &Stat| {
        [
            stat.czxid.0,
            stat.mzxid.0,
            stat.ctime,
            stat.mtime,
            stat.version.into(),
            stat.cversion.into(),
            stat.aversion.into(),
            stat.ephemeral_owner.0,
            stat.data_length.into(),
            stat.num_children.into(),
            stat.pzxid.0,
        ]
    };
    fields(actual)
        .iter()
        .zip(fields(expected))
        .all(|(&actual, expected)| expected == -1 || expected == actual)
}
