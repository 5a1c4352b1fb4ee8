//! Scans all znodes incrementally, for operators' queries about the whole tree. Writers can run between the parts.
//!
//! The queries are in this crate because it is optimised for speed, and `ostler-admin` for size.

pub(crate) mod child_page;
pub(crate) mod search;
pub(crate) mod subtree_sizes;

use ostler_types::{AuthId, SessionId};

use crate::read::ZnodeRef;
use crate::state::State;
use crate::znodes::ZnodeId;

/// A part of a list of ephemerals ends with the path that reaches this total length.
const PATH_BYTES_PER_PART: usize = 256 << 10;

/// The position at which a scan resumes.
///
/// Znodes never change slots, so a scan visits each znode that exists throughout exactly once. It may also visit znodes
/// that are created or deleted during the scan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScanCursor(u32);

impl ScanCursor {
    /// Creates a cursor at this slot index.
    pub fn at(place: u32) -> ScanCursor {
        ScanCursor(place)
    }

    /// Returns the slot index, which increases as the scan proceeds.
    pub fn place(self) -> u32 {
        self.0
    }
}

impl State {
    /// Calls `visit` with the znodes in the next `most` slots from `cursor` on, in no particular order. If `visit`
    /// returns false, the rest is left for the next call. Returns the next cursor, or `None` at the end.
    pub fn scan(
        &self,
        cursor: ScanCursor,
        most: u32,
        mut visit: impl FnMut(ZnodeRef<'_>) -> bool,
    ) -> Option<ScanCursor> {
        let places = self.tree.znodes.slots();
        for place in cursor.0..places.min(cursor.0.saturating_add(most)) {
            if self.znode_at(place).is_some_and(|znode| !visit(znode)) {
                return Some(ScanCursor(place + 1));
            }
        }
        let next = cursor.0.saturating_add(most);
        (next < places).then_some(ScanCursor(next))
    }

    /// Adds the paths of up to `most` ephemerals of a session from `cursor` on to `paths`, in no particular order. Returns the next
    /// cursor, or `None` at the end.
    pub fn scan_ephemerals(
        &self,
        session: SessionId,
        cursor: ScanCursor,
        most: usize,
        paths: &mut Vec<String>,
    ) -> Option<ScanCursor> {
        let mut ids = self.tree.ephemerals(session).range(ZnodeId(cursor.0)..).copied();
        let mut bytes = 0;
        for path in ids.by_ref().take(most).map(|id| self.tree.znodes.path(id)) {
            bytes += path.len();
            paths.push(path);
            if bytes >= PATH_BYTES_PER_PART {
                break;
            }
        }
        ids.next().map(|id| ScanCursor(id.0))
    }

    /// Returns the znode in a slot. Slots are reused, so it may differ from an earlier call.
    pub fn znode_at(&self, place: u32) -> Option<ZnodeRef<'_>> {
        let id = ZnodeId(place);
        self.tree.znodes.slot(id).map(|_| ZnodeRef { tree: &self.tree, id })
    }

    /// Scans `most` ACLs from `cursor` on for users of the digest scheme, and calls `found` with each identity,
    /// `user:hash`. Returns the next cursor, or `None` at the end.
    pub fn digest_users(&self, cursor: u32, most: u32, mut found: impl FnMut(&AuthId)) -> Option<u32> {
        let lists = self.tree.acls.lists_from(cursor as usize).take(most as usize);
        let users = lists.flat_map(|list| list.iter()).filter(|entry| entry.id.scheme == "digest");
        users.for_each(|entry| found(&entry.id));
        let next = cursor.saturating_add(most);
        ((next as usize) < self.tree.acls.places()).then_some(next)
    }
}

impl<'s> ZnodeRef<'s> {
    /// The last component of its path; empty for the root.
    pub fn name(&self) -> &'s str {
        self.tree.znodes.get(self.id).name()
    }

    pub fn path(&self) -> String {
        self.tree.znodes.path(self.id)
    }

    /// Its parent; the root has none.
    pub fn parent(&self) -> Option<ZnodeRef<'s>> {
        let id = self.tree.znodes.get(self.id).parent()?;
        Some(ZnodeRef { tree: self.tree, id })
    }

    /// Whether this znode is `top` or one of its descendants.
    pub fn is_in(&self, top: &ZnodeRef<'_>) -> bool {
        std::iter::successors(Some(*self), ZnodeRef::parent).any(|znode| znode.id == top.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_writer::Writer;
    use crate::{AclEntry, Operation};
    use ostler_types::{NodeKind, Perms};

    #[test]
    fn a_scan_visits_each_surviving_znode_once() {
        let mut writer = Writer::new();
        writer.create("/p");
        (0..20).for_each(|child| writer.create(&format!("/p/{child}")));
        let (mut cursor, mut seen) = (ScanCursor::default(), Vec::new());
        for part in 0.. {
            // The new znode reuses the slot of the deleted one.
            writer.write(Operation::Delete { path: "/p/5", version: -1 });
            writer.create(&format!("/p/new{part}"));
            let next = writer.state.scan(cursor, 7, |znode| {
                seen.push(znode.path());
                !znode.path().ends_with('3')
            });
            match next {
                Some(next) => cursor = next,
                None => break,
            }
        }
        for child in (0..20).filter(|&child| child != 5) {
            let path = format!("/p/{child}");
            assert_eq!(seen.iter().filter(|&seen| *seen == path).count(), 1, "{path}");
        }
        let state = &writer.state;
        let [root, parent, child] = ["/", "/p", "/p/1"].map(|path| state.lookup(path).unwrap());
        assert!(child.is_in(&parent) && child.is_in(&root) && child.is_in(&child) && !parent.is_in(&child));
        assert_eq!((child.name(), root.name(), root.path().as_str()), ("1", "", "/"));
        assert_eq!(state.znode_at(child.id.0).unwrap().path(), "/p/1");
    }

    #[test]
    fn a_stopped_scan_resumes_from_its_cursor() {
        let mut writer = Writer::new();
        for path in ["/a", "/b", "/c"] {
            writer.create(path);
        }
        let stopped = writer.state.scan(ScanCursor::default(), u32::MAX, |znode| znode.name() != "a");
        let mut rest = Vec::new();
        let end = writer.state.scan(ScanCursor::at(stopped.unwrap().place()), u32::MAX, |znode| {
            rest.push(znode.path());
            true
        });
        assert_eq!(rest, ["/b", "/c"]);
        assert_eq!(end, None);
    }

    #[test]
    fn the_ephemerals_of_a_session_are_scanned_in_parts() {
        let mut writer = Writer::new();
        for (path, flags) in [("/c", 1), ("/p", 0), ("/p/a", 1), ("/b", 1)] {
            let (acl, kind) = (Some(AclEntry::open()), NodeKind::Plain);
            writer.write(Operation::Create { path, data: None, acl, flags, kind, want_stat: false });
        }
        let (state, mut paths) = (&writer.state, Vec::new());
        let session = state.ephemeral_owners().next().unwrap();
        let next = state.scan_ephemerals(session, ScanCursor::default(), 2, &mut paths).unwrap();
        assert_eq!(paths.len(), 2);
        assert_eq!(state.scan_ephemerals(session, next, 1, &mut paths), None);
        assert_eq!(paths, ["/c", "/p/a", "/b"]);
        assert_eq!(state.ephemerals_of(session), ["/b", "/c", "/p/a"]);
    }

    #[test]
    fn users_are_found_in_the_lists_that_name_them() {
        let mut writer = Writer::new();
        for user in ["a:x", "b:y"] {
            let acl =
                [AclEntry::new(Perms::ALL, "digest", user), AclEntry::new(Perms::READ, "world", "anyone")];
            let path = format!("/{}", &user[..1]);
            let (flags, kind) = (0, NodeKind::Plain);
            let operation = Operation::Create {
                path: &path,
                data: None,
                acl: Some(acl.into()),
                flags,
                kind,
                want_stat: false,
            };
            writer.write(operation);
        }
        let (mut cursor, mut found) = (Some(0), Vec::new());
        while let Some(from) = cursor {
            cursor = writer.state.digest_users(from, 1, |user| found.push(user.id.clone()));
        }
        assert_eq!(found, ["a:x", "b:y"]);
    }
}
