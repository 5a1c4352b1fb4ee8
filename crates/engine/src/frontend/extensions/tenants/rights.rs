//! Predicts whether a client has the permission for a request. A tenant is charged only for such requests: otherwise any client
//! could use up its limits.

use std::collections::BTreeSet;

use ostler_tree::{State, enclosing_subtree};
use ostler_types::{AuthId, Perms};

use crate::frontend::request::write_request::{Step, WriteRequest};

/// The permissions of one client in the current state.
#[derive(Clone, Copy)]
pub(super) struct Rights<'s> {
    pub(super) state: &'s State,
    pub(super) auth: &'s [AuthId],
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Permitted,
    Denied,
    /// The znode does not exist, and the client has neither the permission nor CREATE on its nearest ancestor.
    Missing,
}

impl Rights<'_> {
    /// Whether the client has one of the permissions `wanted` at `path`.
    pub(super) fn permits(self, path: &str, wanted: Perms) -> bool {
        self.access(path, wanted) == Access::Permitted
    }

    /// Returns the paths of the operations that the client is permitted. There are none if the whole write fails for lack of a permission.
    pub(super) fn permitted_paths<'r>(self, write: &'r WriteRequest<'_>) -> Vec<&'r str> {
        let (mut must_fail, mut is_empty, mut permitted) = (false, true, Vec::new());
        // These znodes may be created again with other ACLs.
        let mut removed = BTreeSet::new();
        write.for_each(|step| {
            is_empty = false;
            let path = step.path();
            let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
            let (znode, wanted, needs_znode) = match step {
                _ if must_fail => return,
                Step::Create(_) => (parent, Perms::CREATE, true),
                Step::SetData { .. } => (path, Perms::WRITE, true),
                Step::SetAcl { .. } => (path, Perms::ADMIN, true),
                Step::Delete { .. } => (parent, Perms::DELETE, true),
                Step::TryDelete { .. } | Step::DeleteSubtree { .. } => (parent, Perms::DELETE, false),
                Step::Check { needs_znode, .. } => (path, Perms::READ, needs_znode),
            };
            let is_replaced = |path| enclosing_subtree(&removed, path).is_some();
            match self.access(znode, wanted) {
                Access::Permitted if !is_replaced(path) && self.is_out_of_reach(path, wanted) => {}
                access if access == Access::Permitted || is_replaced(znode) => {
                    permitted.push(path);
                    if wanted == Perms::DELETE {
                        removed.insert(path);
                    }
                }
                Access::Missing if !needs_znode => {}
                _ => must_fail = true,
            }
        });
        match (must_fail, is_empty) {
            (true, _) => Vec::new(),
            (false, true) => vec![""],
            (false, false) => permitted,
        }
    }

    /// Whether a create or delete that the parent permits can have no effect on a znode of others. The parent of a tenant's subtree
    /// is often open to all.
    fn is_out_of_reach(self, path: &str, wanted: Perms) -> bool {
        let lacks = |znode, perms| !self.state.is_allowed(&znode, perms, self.auth);
        match wanted {
            Perms::CREATE => self.state.lookup(path).is_some_and(|it| lacks(it, Perms::ALL)),
            Perms::DELETE => {
                self.state.lookup(path).is_some_and(|it| it.children().len() > 0 && lacks(it, Perms::DELETE))
            }
            _ => false,
        }
    }

    fn access(self, path: &str, wanted: Perms) -> Access {
        let allows = |znode, wanted| self.state.is_allowed(&znode, wanted, self.auth);
        match self.state.lookup(path) {
            Some(znode) => {
                if allows(znode, wanted) {
                    Access::Permitted
                } else {
                    Access::Denied
                }
            }
            None if self
                .state
                .lookup(self.nearest_ancestor(path))
                .is_some_and(|it| allows(it, wanted | Perms::CREATE)) =>
            {
                Access::Permitted
            }
            None => Access::Missing,
        }
    }

    /// Searches by bisection, because a path may have half a million levels. The root is "".
    fn nearest_ancestor(self, path: &str) -> &str {
        let ancestor =
            |end: usize| &path[..path.as_bytes()[..end].iter().rposition(|&byte| byte == b'/').unwrap_or(0)];
        let (mut present, mut absent) = (0, path.len() + 1);
        while absent - present > 1 {
            let middle = present.midpoint(absent);
            if self.state.lookup(ancestor(middle)).is_some() {
                present = middle;
            } else {
                absent = middle;
            }
        }
        ancestor(present)
    }
}
