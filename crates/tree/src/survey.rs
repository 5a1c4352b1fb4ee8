//! A look at all znodes in parts, for people's questions about the whole tree. Writers have their turn in between.

use ostler_types::AuthId;

use crate::read::ZnodeRef;
use crate::state::State;
use crate::znodes::ZnodeId;

/// The place where a survey goes on.
///
/// Znodes stay in their places. So a survey sees each znode that is there all the time exactly once, and perhaps some that
/// come or go meanwhile.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SurveyCursor(u32);

impl SurveyCursor {
    /// The cursor with this number.
    pub fn at(place: u32) -> SurveyCursor {
        SurveyCursor(place)
    }

    /// Its number. A greater one is nearer to the end.
    pub fn place(self) -> u32 {
        self.0
    }
}

impl State {
    /// Looks at the next `most` places from `cursor` on, in no particular order, and calls `visit` with the znodes there.
    /// If it returns false, the rest is left for the next call. Returns the place to go on from, or `None` at the end.
    pub fn survey(
        &self,
        cursor: SurveyCursor,
        most: u32,
        mut visit: impl FnMut(ZnodeRef<'_>) -> bool,
    ) -> Option<SurveyCursor> {
        let places = self.tree.znodes.slots();
        for place in cursor.0..places.min(cursor.0.saturating_add(most)) {
            if self.znode_at(place).is_some_and(|znode| !visit(znode)) {
                return Some(SurveyCursor(place + 1));
            }
        }
        let next = cursor.0.saturating_add(most);
        (next < places).then_some(SurveyCursor(next))
    }

    /// The znode in a [place](ZnodeRef::place), which may be another one than before.
    pub fn znode_at(&self, place: u32) -> Option<ZnodeRef<'_>> {
        let id = ZnodeId(place);
        self.tree.znodes.slot(id).map(|_| ZnodeRef { tree: &self.tree, id })
    }

    /// Looks for users of the digest scheme in `most` access control lists from `cursor` on. Calls `found` with each
    /// identity, `user:hash`. Returns the place to go on from, or `None` at the end.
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
        &self.tree.znodes.get(self.id).name
    }

    pub fn path(&self) -> String {
        self.tree.znodes.path(self.id)
    }

    /// Its parent; the root has none.
    pub fn parent(&self) -> Option<ZnodeRef<'s>> {
        let id = self.tree.znodes.get(self.id).parent()?;
        Some(ZnodeRef { tree: self.tree, id })
    }

    /// A number that no other znode has at the same time.
    pub fn place(&self) -> u32 {
        self.id.0
    }

    /// Whether it is `top`, or below it.
    pub fn is_in(&self, top: &ZnodeRef<'_>) -> bool {
        std::iter::successors(Some(*self), ZnodeRef::parent).any(|znode| znode.id == top.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::listing::tests::Writer;
    use crate::{AclEntry, Operation};
    use ostler_types::{NodeKind, Perms};

    #[test]
    fn a_survey_sees_each_znode_that_stays_once() {
        let mut writer = Writer::new();
        writer.create("/p");
        (0..20).for_each(|child| writer.create(&format!("/p/{child}")));
        let (mut cursor, mut seen) = (SurveyCursor::default(), Vec::new());
        for part in 0.. {
            // The znode that is created gets the place of the one that has gone.
            writer.write(Operation::Delete { path: "/p/5", version: -1 });
            writer.create(&format!("/p/new{part}"));
            let next = writer.state.survey(cursor, 7, |znode| {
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
        assert_eq!(state.znode_at(child.place()).unwrap().path(), "/p/1");
    }

    #[test]
    fn a_survey_that_is_stopped_goes_on_from_the_number_of_its_cursor() {
        let mut writer = Writer::new();
        for path in ["/a", "/b", "/c"] {
            writer.create(path);
        }
        let stopped = writer.state.survey(SurveyCursor::default(), u32::MAX, |znode| znode.name() != "a");
        let mut rest = Vec::new();
        let end = writer.state.survey(SurveyCursor::at(stopped.unwrap().place()), u32::MAX, |znode| {
            rest.push(znode.path());
            true
        });
        assert_eq!(rest, ["/b", "/c"]);
        assert_eq!(end, None);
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
