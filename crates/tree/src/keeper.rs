//! ClickHouse Keeper's additional write operations (semantics, "ClickHouse Keeper's writes").

use std::sync::Arc;

use ostler_types::{CreateMode, ErrorCode, NodeKind, Perms, Stat};

use crate::command::{AclEntry, Operation};
use crate::outcome::OpResult;
use crate::settings::Settings;
use crate::transaction::{Requester, Transaction, expect_version, last_slash};
use crate::znodes::ZnodeId;

/// A Keeper-specific write. Supported from feature level [2](crate::Settings::KEEPER).
#[derive(Clone, Debug, PartialEq)]
pub enum KeeperOperation<'a> {
    /// Fails if the znode exists.
    CheckNotExists {
        /// As sent.
        path: &'a str,
        /// Only a znode of this data version counts, -1 for any.
        version: i32,
    },
    /// Like create, but also succeeds if the znode exists.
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
    /// Like delete, but also succeeds if nothing can be deleted.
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
    /// Result of [`KeeperOperation::CheckNotExists`].
    CheckedNotExists,
    /// Result of [`KeeperOperation::CreateIfNotExists`]: the path.
    Exists(Arc<str>),
    /// Result of [`KeeperOperation::RemoveRecursive`].
    RemovedRecursive,
    /// Result of [`KeeperOperation::CheckStat`].
    CheckedStat,
    /// Result of [`KeeperOperation::TryRemove`].
    TriedRemove,
}

/// Maximum znodes that one request may delete recursively if the deletes may need to be undone. Undo records use more
/// memory than the znodes.
pub const MAX_UNDOABLE_REMOVALS: u32 = 50_000;

/// Returns the maximum number of znodes that a request's operations may delete recursively. A recursive delete in last
/// position is never undone. If it is the only one, only the client's limit applies: ClickHouse drops S3Queue tables
/// this way.
pub(crate) fn removal_limit(operations: &[Operation<'_>], settings: &Settings) -> u32 {
    let may_be_undone = operations.iter().rev().skip(1).any(is_removal);
    if may_be_undone || settings.feature_level < Settings::LARGE_REMOVALS {
        MAX_UNDOABLE_REMOVALS
    } else {
        u32::MAX
    }
}

pub(crate) fn is_removal(operation: &Operation<'_>) -> bool {
    matches!(operation, Operation::Keeper(KeeperOperation::RemoveRecursive { .. }))
}

/// Progress of a recursive delete. All znodes are collected and validated, level by level, before the first is deleted.
#[derive(Debug)]
pub(crate) struct Removal {
    top: ZnodeId,
    /// Parents before their children.
    found: Vec<ZnodeId>,
    /// Index in `found` at which the last complete level ends.
    level_end: usize,
    /// Numbers of znodes that have been validated, and whose children have been collected.
    validated: usize,
    expanded: usize,
    /// The next znode to be found, if it is a sibling of the last one.
    sibling: Option<ZnodeId>,
    /// Number of validated znodes and their children.
    counted: usize,
    is_allowed: bool,
    is_collected: bool,
}

impl Removal {
    fn new(top: ZnodeId) -> Removal {
        Removal {
            top,
            found: vec![top],
            level_end: 1,
            validated: 0,
            expanded: 0,
            sibling: None,
            counted: 1,
            is_allowed: true,
            is_collected: false,
        }
    }

    /// Whether all its znodes are found and may be deleted.
    pub(crate) fn is_collected(&self) -> bool {
        self.is_collected
    }

    /// Number of znodes found.
    pub(crate) fn len(&self) -> u32 {
        self.found.len() as u32
    }
}

impl Transaction<'_, '_> {
    pub(crate) fn run_keeper(
        &mut self,
        requester: Requester<'_>,
        operation: &KeeperOperation<'_>,
    ) -> Result<OpResult, ErrorCode> {
        let result = match operation {
            KeeperOperation::CheckNotExists { path, version } => {
                self.check_not_exists(requester, path, *version)?;
                KeeperResult::CheckedNotExists
            }
            KeeperOperation::CreateIfNotExists { path, data, acl, flags } => {
                let mode = CreateMode::from_flags(*flags);
                if !matches!(mode, Some(CreateMode::Persistent | CreateMode::Ephemeral)) {
                    return Err(ErrorCode::BadArguments);
                }
                match self.create(requester, path, *data, acl.as_deref(), *flags, NodeKind::Plain) {
                    Ok(created) => KeeperResult::Exists(created.path),
                    Err(ErrorCode::NodeExists) => KeeperResult::Exists((*path).into()),
                    Err(error) => return Err(error),
                }
            }
            KeeperOperation::RemoveRecursive { path, limit } => {
                if let Some(mut removal) = self.begin_removal(requester, path)? {
                    let limit = self.removable.min(*limit);
                    while self.find_some(requester, &mut removal, limit, usize::MAX)? {}
                    self.removable -= removal.len();
                    self.remove_some(&mut removal, usize::MAX);
                }
                KeeperResult::RemovedRecursive
            }
            KeeperOperation::CheckStat { path, version, stat } => {
                self.check(requester, path, *version)?;
                let actual = self.tree.znodes.get(self.valid(path)?).stat();
                if !is_as_expected(&actual, stat) {
                    return Err(ErrorCode::BadVersion);
                }
                KeeperResult::CheckedStat
            }
            KeeperOperation::TryRemove { path, version } => match self.delete(requester, path, *version) {
                Ok(_) | Err(ErrorCode::NoNode | ErrorCode::BadVersion | ErrorCode::NotEmpty) => {
                    KeeperResult::TriedRemove
                }
                Err(error) => return Err(error),
            },
        };
        Ok(OpResult::Keeper(result))
    }

    fn check_not_exists(&self, requester: Requester<'_>, path: &str, version: i32) -> Result<(), ErrorCode> {
        let id = match self.valid(path) {
            Err(ErrorCode::NoNode) => return Ok(()),
            found => found?,
        };
        self.permit(id, Perms::READ, requester)?;
        match expect_version(self.tree.znodes.get(id).meta().version, version) {
            Ok(()) => Err(ErrorCode::NodeExists),
            Err(_) => Ok(()),
        }
    }

    /// Starts a recursive delete; `None` if the znode does not exist. Built-in znodes cannot be deleted this way.
    pub(crate) fn begin_removal(
        &self,
        requester: Requester<'_>,
        path: &str,
    ) -> Result<Option<Removal>, ErrorCode> {
        let slash = last_slash(path)?;
        if path == "/" || path == "/zookeeper" || path.starts_with("/zookeeper/") {
            return Err(ErrorCode::BadArguments);
        }
        let Some(parent) = self.tree.znodes.lookup(&path[..slash]) else { return Ok(None) };
        self.permit(parent, Perms::DELETE, requester)?;
        Ok(self.tree.znodes.lookup(path).map(Removal::new))
    }

    /// Performs up to `most` steps of collecting the znodes. Returns whether steps remain.
    ///
    /// As in Keeper, the limit is checked for a znode and its children before the znode's permissions, and both before
    /// its descendants. The order within a level differs between servers, so a whole level is validated before an error
    /// is chosen: all servers must return the same error.
    pub(crate) fn find_some(
        &self,
        requester: Requester<'_>,
        removal: &mut Removal,
        limit: u32,
        most: usize,
    ) -> Result<bool, ErrorCode> {
        let znodes = &self.tree.znodes;
        for _ in 0..most {
            if removal.validated < removal.level_end {
                let id = removal.found[removal.validated];
                removal.validated += 1;
                removal.counted += znodes.get(id).child_count() as usize;
                removal.is_allowed &= self.permit(id, Perms::DELETE, requester).is_ok();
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
                removal.is_collected = true;
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Deletes znodes that were found, children before their parents, until the work has reached `budget`. Returns that work if
    /// there are others.
    pub(crate) fn remove_some(&mut self, removal: &mut Removal, budget: usize) -> Option<usize> {
        let mut work = 0;
        while work < budget
            && let Some(id) = removal.found.pop()
        {
            let path = self.tree.znodes.path(id);
            work += crate::incremental_apply::work_of_deleting(path.len());
            let parent = self.delete_quietly(&path, id);
            // Only the parent of the whole subtree survives, so only it gets a child event.
            if let Some(parent) = parent.filter(|_| id == removal.top) {
                self.note_children_changed(&path, parent);
            }
        }
        (!removal.found.is_empty()).then_some(work)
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
