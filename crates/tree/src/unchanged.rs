//! Proves from the zxids of znodes that they have not changed, where the change history or a pin no longer reaches (decision 19).

use ostler_types::{AuthId, Perms, Zxid};

use crate::quota::QUOTA_ROOT;
use crate::state::State;
use crate::view::ZnodeKey;

/// The changes at a path that are of interest. Its creation and deletion always are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aspect {
    Data,
    Children,
    /// The data and the children of the znode and of all below it.
    Subtree,
    /// Everything that a read of the znode shows: its data, Stat, ACL and the names of its children.
    Read,
}

/// A series of proofs for one client. It fails for znodes that the client may not read, so it reveals nothing about them.
pub struct Unchanged<'s> {
    state: &'s State,
    since: Zxid,
    auth: &'s [AuthId],
    visits_left: usize,
}

impl State {
    /// Starts to prove that nothing has changed after `since`, by visiting at most `visits` znodes. The state must be settled.
    pub fn unchanged_since<'s>(&'s self, since: Zxid, auth: &'s [AuthId], visits: usize) -> Unchanged<'s> {
        debug_assert!(self.is_settled(), "a partially applied command may be undone");
        Unchanged { state: self, since, auth, visits_left: visits }
    }
}

impl Unchanged<'_> {
    pub fn visits_left(&self) -> usize {
        self.visits_left
    }

    pub fn proves(&mut self, path: &str, aspect: Aspect) -> bool {
        let view = self.state.view();
        // The statistics of quotas change without a zxid.
        let covers_quotas = aspect == Aspect::Subtree && QUOTA_ROOT.starts_with(path);
        if path.starts_with(QUOTA_ROOT) || covers_quotas && self.state.quotas_after("").next().is_some() {
            return false;
        }
        let Some(znode) = view.lookup(path) else {
            // Had the znode existed, its nearest ancestor would have lost a child since, or would be newer.
            return view.nearest(path).is_some_and(|ancestor| self.visit(ancestor, Aspect::Children));
        };
        let mut pending = Vec::new();
        let mut next = Some(znode);
        while let Some(visited) = next {
            if !self.visit(visited, aspect) {
                return false;
            }
            if aspect == Aspect::Subtree {
                pending.extend(view.next_sibling(visited).filter(|_| visited != znode));
                pending.extend(view.first_child(visited));
            }
            next = pending.pop();
        }
        true
    }

    fn visit(&mut self, znode: ZnodeKey, aspect: Aspect) -> bool {
        let Some(left) = self.visits_left.checked_sub(1) else { return false };
        self.visits_left = left;
        let (view, state) = (self.state.view(), self.state);
        let stat = view.stat(znode);
        let changed = match aspect {
            Aspect::Data => stat.mzxid,
            Aspect::Children => stat.pzxid,
            Aspect::Subtree => stat.mzxid.max(stat.pzxid),
            Aspect::Read => stat.mzxid.max(stat.pzxid).max(state.change_log.last_unmarked(state.last_zxid())),
        };
        changed <= self.since && view.allows(znode, Perms::READ, self.auth)
    }
}

#[cfg(test)]
mod tests {
    use super::Aspect::*;
    use super::*;
    use crate::test_writer::{Writer, create};
    use crate::{AclEntry, Operation};

    const ASPECTS: [Aspect; 4] = [Data, Children, Subtree, Read];

    /// Returns the aspects of `path` that are proven after `changes`.
    fn proven(path: &str, changes: Vec<Operation<'_>>) -> Vec<Aspect> {
        let mut writer = Writer::new();
        ["/a", "/a/b", "/a/b/c", "/a/d", "/z"].into_iter().for_each(|path| writer.create(path));
        let since = writer.state.last_zxid();
        changes.into_iter().for_each(|change| writer.write(change));
        let proves = |&aspect: &Aspect| writer.state.unchanged_since(since, &[], 100).proves(path, aspect);
        ASPECTS.into_iter().filter(proves).collect()
    }

    fn set(path: &str) -> Operation<'_> {
        Operation::SetData { path, data: None, version: -1 }
    }

    fn delete(path: &str) -> Operation<'_> {
        Operation::Delete { path, version: -1 }
    }

    #[test]
    fn each_aspect_fails_for_its_own_changes() {
        assert_eq!(proven("/a", vec![set("/z"), set("/"), create("/y", None)]), ASPECTS);
        assert_eq!(proven("/a", vec![set("/a")]), [Children]);
        assert_eq!(proven("/a", vec![create("/a/x", None), delete("/a/x")]), [Data]);
        for below in ["/a/b/c", "/a/d"] {
            assert_eq!(proven("/a", vec![set(below)]), [Data, Children, Read]);
        }
        assert_eq!(proven("/z", vec![delete("/z"), create("/z", None)]), []);
    }

    #[test]
    fn a_missing_znode_is_proven_by_its_nearest_ancestor() {
        assert_eq!(proven("/a/x/y", vec![set("/a"), create("/a/b/e", None)]), ASPECTS);
        assert_eq!(proven("/a/x/y", vec![create("/a/x", None), delete("/a/x")]), []);
        assert_eq!(proven("/z", vec![delete("/z")]), []);
    }

    #[test]
    fn a_change_of_the_acl_spoils_reads_and_an_unreadable_znode_proves_nothing() {
        let set_acl = |acl| vec![Operation::SetAcl { path: "/a", acl: Some(acl), version: -1 }];
        assert_eq!(proven("/a", set_acl(AclEntry::open())), [Data, Children, Subtree]);
        assert_eq!(proven("/a", set_acl(vec![AclEntry::new(Perms::WRITE, "world", "anyone")])), []);
    }

    #[test]
    fn the_work_is_bounded() {
        let mut writer = Writer::new();
        ["/a", "/a/b", "/a/c"].into_iter().for_each(|path| writer.create(path));
        let state = &writer.state;
        let proves = |visits| state.unchanged_since(state.last_zxid(), &[], visits).proves("/a", Subtree);
        assert_eq!([2, 3].map(proves), [false, true]);
    }
}
