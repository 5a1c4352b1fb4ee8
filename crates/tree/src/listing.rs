//! Lists large sets of children incrementally, so that other work can run in between.

use ostler_types::Zxid;

use crate::read::ZnodeRef;
use crate::znodes::ZnodeId;

/// Progress of a list of children.
///
/// New children are appended, so a resumed listing is still complete. If children were removed in the meantime, it may
/// contain stale names and must restart.
#[derive(Debug, Default)]
pub struct ListingCursor(Option<ListingPosition>);

#[derive(Clone, Copy, Debug)]
struct ListingPosition {
    /// The parent's id and czxid. The czxid detects reuse of the slot.
    parent: (ZnodeId, Zxid),
    /// Number of children removed from the parent so far.
    removed: i32,
    /// Number of znodes reinserted by rollbacks anywhere in the tree. A reinserted znode becomes its parent's last
    /// child.
    reinsertions: u64,
    next: ZnodeId,
}

/// The state of a list after a part was added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listed {
    More,
    /// The list is complete, and has the present children.
    All,
    /// The listing is stale, and nothing was added. The next call restarts it.
    Outdated,
}

impl ZnodeRef<'_> {
    /// Continues listing this znode's children: calls `add` with up to `most` more names.
    pub fn list_children(
        &self,
        cursor: &mut ListingCursor,
        most: usize,
        mut add: impl FnMut(&str),
    ) -> Listed {
        let znodes = &self.tree.znodes;
        let znode = znodes.get(self.id);
        let now = ListingPosition {
            parent: (self.id, znode.meta.czxid),
            // The stored cversion counts creations.
            removed: znode.meta.cversion.wrapping_sub(znode.child_count().cast_signed()),
            reinsertions: znodes.reinsertions,
            next: self.id,
        };
        let from = match cursor.0.take() {
            None => None,
            Some(then)
                if (then.parent, then.removed, then.reinsertions)
                    == (now.parent, now.removed, now.reinsertions) =>
            {
                Some(then.next)
            }
            Some(_) => return Listed::Outdated,
        };
        let mut children = znodes.children_from(self.id, from);
        for child in children.by_ref().take(most) {
            add(&znodes.get(child).name);
        }
        match children.next() {
            Some(next) => {
                cursor.0 = Some(ListingPosition { next, ..now });
                Listed::More
            }
            None => Listed::All,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::{AclEntry, Command, Operation, Outcome, State};
    use ostler_types::{Generation, LogIndex, NodeKind, Sequence, SessionId, Slot, Term, WriteId};

    /// A state with one session, which writes.
    pub(crate) struct Writer {
        pub(crate) state: State,
        session: SessionId,
        sequence: Sequence,
    }

    impl Writer {
        pub(crate) fn new() -> Writer {
            let mut state = State::with_index_seed(7);
            state.begin_entry(Term(1), LogIndex(1), 0);
            let (server, boot, number, timeout_ms) = (Slot(1), 1, 1, 10_000);
            state.apply(&Command::RegisterBoot { server, boot, nonce: 1 }, None);
            let create = Command::CreateSession { server, boot, number, timeout_ms, secret_hash: [0; 32] };
            let Outcome::SessionCreated { session, .. } = state.apply(&create, None) else { panic!() };
            Writer { state, session, sequence: Sequence(0) }
        }

        pub(crate) fn write(&mut self, operation: Operation<'_>) {
            self.changes_of(operation);
        }

        pub(crate) fn changes_of(&mut self, operation: Operation<'_>) -> Vec<crate::Change> {
            self.sequence = self.sequence.next();
            let id = WriteId { session: self.session, generation: Generation(1), sequence: self.sequence };
            let mut changes = Vec::new();
            self.state.apply(&Command::Write { id, auth: &[], operation }, Some(&mut changes));
            changes
        }

        pub(crate) fn create(&mut self, path: &str) {
            self.write(create(path));
        }

        fn list(&self, cursor: &mut ListingCursor, names: &mut Vec<String>) -> Listed {
            let znode = self.state.lookup("/p").unwrap();
            znode.list_children(cursor, 2, |name| names.push(name.to_owned()))
        }

        /// Completes the listing from `cursor`.
        fn finish(&self, mut cursor: ListingCursor, mut names: Vec<String>) -> (Vec<String>, usize) {
            let mut beginnings = 0;
            loop {
                match self.list(&mut cursor, &mut names) {
                    Listed::More => {}
                    Listed::All => return (names, beginnings),
                    Listed::Outdated => {
                        names.clear();
                        beginnings += 1;
                    }
                }
            }
        }
    }

    fn create(path: &str) -> Operation<'_> {
        let (acl, kind) = (Some(AclEntry::open()), NodeKind::Plain);
        Operation::Create { path, data: None, acl, flags: 0, kind, want_stat: false }
    }

    #[test]
    fn an_incremental_listing_matches_the_final_children() {
        type Change = fn(&mut Writer);
        let nothing: Change = |_| {};
        let create_one: Change = |writer| writer.create("/p/new");
        let delete_listed: Change = |writer| writer.write(Operation::Delete { path: "/p/0", version: -1 });
        let delete_next: Change = |writer| writer.write(Operation::Delete { path: "/p/2", version: -1 });
        let fail: Change = |writer| {
            let missing = Operation::Delete { path: "/missing", version: -1 };
            writer.write(Operation::Multi(vec![Operation::Delete { path: "/p/0", version: -1 }, missing]));
        };
        let another_parent: Change = |writer| {
            for child in 0..5 {
                writer.write(Operation::Delete { path: &format!("/p/{child}"), version: -1 });
            }
            writer.write(Operation::Delete { path: "/p", version: -1 });
            writer.create("/p");
            writer.create("/p/other");
        };
        let elsewhere: Change = |writer| {
            writer.create("/q");
            writer.write(Operation::Delete { path: "/q", version: -1 });
        };
        for (change, beginnings) in [
            (nothing, 0),
            (create_one, 0),
            (elsewhere, 0),
            (delete_listed, 1),
            (delete_next, 1),
            (fail, 1),
            (another_parent, 1),
        ] {
            let mut writer = Writer::new();
            writer.create("/p");
            (0..5).for_each(|child| writer.create(&format!("/p/{child}")));
            let (mut cursor, mut names) = (ListingCursor::default(), Vec::new());
            assert_eq!(writer.list(&mut cursor, &mut names), Listed::More);
            assert_eq!(names, ["0", "1"]);
            change(&mut writer);
            let (names, begun_again) = writer.finish(cursor, names);
            let children: Vec<&str> = writer.state.lookup("/p").unwrap().children().collect();
            assert_eq!(names, children);
            assert_eq!(begun_again, beginnings);
        }
    }
}
