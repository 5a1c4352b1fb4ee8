//! A summary of the ephemerals that the end of a session deletes, for diagnosis. Its size does not depend on their number.

use crate::EndCause;
use crate::znodes::ZnodeStore;

/// Number of paths reported.
const MAX_PATHS: usize = 16;
/// Number of parents reported.
const MAX_PARENTS: usize = 8;
/// Number of parents that are counted. Any further ones are ignored.
const COUNTED_PARENTS: usize = 32;

/// A znode that lost children when a session ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EphemeralParent {
    pub path: String,
    /// Number of the session's ephemerals among its children.
    pub deleted: u32,
    /// Number of its children before the end.
    pub children: u32,
}

#[derive(Default)]
pub(crate) struct DeletedEphemerals {
    count: usize,
    paths: Vec<String>,
    parents: Vec<EphemeralParent>,
}

impl DeletedEphemerals {
    /// Adds a deleted ephemeral. Paths arrive in sorted order, so its parent is usually the last one.
    pub(crate) fn add(&mut self, path: String, cause: EndCause) {
        self.count += 1;
        if cause != EndCause::Closed {
            let parent = &path[..path.rfind('/').unwrap_or(0).max(1)];
            if let Some(known) = self.parents.iter_mut().rfind(|known| known.path == parent) {
                known.deleted += 1;
            } else if self.parents.len() < COUNTED_PARENTS {
                self.parents.push(EphemeralParent { path: parent.to_owned(), deleted: 1, children: 0 });
            }
        }
        if self.paths.len() < MAX_PATHS {
            self.paths.push(path);
        }
    }

    /// Returns the number of ephemerals, the first paths, and the parents. All ephemerals must be deleted.
    pub(crate) fn summarize(mut self, znodes: &ZnodeStore) -> (usize, Vec<String>, Vec<EphemeralParent>) {
        self.parents.sort_by_key(|parent| std::cmp::Reverse(parent.deleted));
        self.parents.truncate(MAX_PARENTS);
        for parent in &mut self.parents {
            parent.children =
                parent.deleted + znodes.lookup(&parent.path).map_or(0, |id| znodes.get(id).child_count());
        }
        (self.count, self.paths, self.parents)
    }
}
