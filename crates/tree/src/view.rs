//! Reads the znodes of the present state, or of a [pinned](crate::Pin) one.

use std::sync::MutexGuard;

use ostler_types::{AuthId, Perms, Stat};

use crate::acl::AclList;
use crate::pin::{ChildLinks, Pin, Saved, SavedSlot};
use crate::state::State;
use crate::tree::Tree;
use crate::znodes::{Owner, Znode, ZnodeId};

/// A znode of a [`View`]. It is valid in that view, and in all views of the same pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ZnodeKey(ZnodeId);

/// The znodes of one state. All views of a pin list children in the same order.
pub struct View<'s> {
    tree: &'s Tree,
    saved: Option<MutexGuard<'s, Saved>>,
}

impl State {
    /// The present znodes.
    pub fn view(&self) -> View<'_> {
        View { tree: &self.tree, saved: None }
    }

    /// Pins the present znodes. Only those that are [settled](Self::is_settled_at) now may be read through the pin. If the old
    /// versions for all pins exceed `limit` bytes, the pin that holds the most is revoked.
    pub fn pin(&self, limit: usize) -> Pin {
        self.tree.znodes.pins.add(limit)
    }

    /// The znodes as they were when the pin was made. `None` if it was revoked, or if a snapshot has replaced the state.
    pub fn view_at<'s>(&'s self, pin: &'s Pin) -> Option<View<'s>> {
        self.tree.znodes.pins.has(pin).then(|| View { tree: &self.tree, saved: Some(pin.saved()) })
    }
}

impl View<'_> {
    /// The znode at `path`, by the rules of [`State::lookup`].
    pub fn lookup(&self, path: &str) -> Option<ZnodeKey> {
        if path.is_empty() || path == "/" {
            return Some(ZnodeKey(ZnodeId::ROOT));
        }
        let mut names = path.strip_prefix('/')?.split('/');
        names.try_fold(ZnodeId::ROOT, |parent, name| self.child(parent, name)).map(ZnodeKey)
    }

    pub fn first_child(&self, znode: ZnodeKey) -> Option<ZnodeKey> {
        self.family(znode).first_child.map(ZnodeKey)
    }

    pub fn next_sibling(&self, znode: ZnodeKey) -> Option<ZnodeKey> {
        self.family(znode).next_sibling.map(ZnodeKey)
    }

    pub fn child_count(&self, znode: ZnodeKey) -> u32 {
        self.family(znode).child_count
    }

    /// The last component of the path.
    pub fn name(&self, znode: ZnodeKey) -> &str {
        &self.znode(znode).name
    }

    /// The path. That of the root is empty.
    pub fn path(&self, znode: ZnodeKey) -> String {
        let line = std::iter::successors(Some(znode), |&at| self.znode(at).parent().map(ZnodeKey));
        let mut names: Vec<&str> = line.map(|at| self.name(at)).collect();
        names.reverse();
        names.join("/")
    }

    /// The data. Null is not the same as empty.
    pub fn data(&self, znode: ZnodeKey) -> Option<&[u8]> {
        self.znode(znode).data.as_deref()
    }

    pub fn stat(&self, znode: ZnodeKey) -> Stat {
        self.znode(znode).stat_with(self.child_count(znode))
    }

    pub fn owner(&self, znode: ZnodeKey) -> Owner {
        self.znode(znode).meta.owner
    }

    /// Whether the znode's ACL grants one of `wanted` to `auth`. The setting `skipACL` is left to the caller.
    pub fn allows(&self, znode: ZnodeKey, wanted: Perms, auth: &[AuthId]) -> bool {
        self.content(znode).map_or_else(|| self.tree.acl(znode.0), |(_, acl)| acl).allows(wanted, auth)
    }

    fn child(&self, parent: ZnodeId, name: &str) -> Option<ZnodeId> {
        let removed = self.slot(parent).and_then(|slot| slot.removed.get(name).copied());
        let is_old = |&id: &ZnodeId| self.slot(id).is_none_or(|slot| !slot.is_refilled);
        removed.or_else(|| self.tree.znodes.child(parent, name).filter(is_old))
    }

    fn slot(&self, id: ZnodeId) -> Option<&SavedSlot> {
        self.saved.as_ref()?.slots.get(&id)
    }

    fn content(&self, znode: ZnodeKey) -> Option<&(Znode, AclList)> {
        self.slot(znode.0)?.content.as_deref()
    }

    /// The links of the result may be newer than the view, except for the parent.
    fn znode(&self, znode: ZnodeKey) -> &Znode {
        self.content(znode).map_or_else(|| self.tree.znodes.get(znode.0), |(znode, _)| znode)
    }

    fn family(&self, znode: ZnodeKey) -> ChildLinks {
        let saved = self.slot(znode.0).and_then(|slot| slot.family);
        saved.unwrap_or_else(|| self.tree.znodes.get(znode.0).family())
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::NodeKind;
    use proptest::prelude::*;

    use super::*;
    use crate::listing::tests::Writer;
    use crate::{AclEntry, KeeperOperation, Operation};

    const PATHS: [&str; 9] = ["/a", "/a/a", "/a/b", "/a/c", "/a/a/a", "/a/a/b", "/b", "/b/a", "/c"];

    /// Everything that a view shows, by walking and by lookup.
    fn shown(view: &View<'_>) -> Vec<String> {
        let describe = |znode| {
            let may_read = view.allows(znode, Perms::READ, &[]);
            format!("{} {:?} {:?} {may_read}", view.path(znode), view.data(znode), view.stat(znode))
        };
        let (mut lines, mut stack) = (Vec::new(), Vec::from_iter(view.lookup("/")));
        while let Some(znode) = stack.pop() {
            lines.push(describe(znode));
            stack.extend(std::iter::successors(view.first_child(znode), |&child| view.next_sibling(child)));
        }
        lines.extend(PATHS.map(|path| view.lookup(path).map(describe).unwrap_or_default()));
        lines
    }

    fn operation() -> impl Strategy<Value = Operation<'static>> + Clone {
        (0..9, proptest::sample::select(&PATHS[..])).prop_map(|(kind, path)| {
            let (data, version) = (Some(path.as_bytes()), -1);
            let all_but_read = Perms::CREATE | Perms::DELETE | Perms::WRITE | Perms::ADMIN;
            match kind {
                0 | 1 => Operation::Delete { path, version },
                2 => Operation::SetData { path, data: Some(b"new"), version },
                3 => {
                    let acl = Some(vec![AclEntry::new(all_but_read, "world", "anyone")]);
                    Operation::SetAcl { path, acl, version }
                }
                4 => Operation::Keeper(KeeperOperation::RemoveRecursive { path, limit: 9 }),
                _ => {
                    let (acl, kind) = (Some(AclEntry::open()), NodeKind::Plain);
                    Operation::Create { path, data, acl, flags: 0, kind, want_stat: false }
                }
            }
        })
    }

    proptest! {
        /// Many of the multis fail and are undone, which changes the order of children.
        #[test]
        fn a_pin_shows_its_state_whatever_is_written_later(
            writes in prop::collection::vec(prop::collection::vec(operation(), 1..4), 30),
        ) {
            let mut writer = Writer::new();
            PATHS.into_iter().for_each(|path| writer.create(path));
            let mut pins = Vec::new();
            for (number, operations) in writes.into_iter().enumerate() {
                if number % 10 == 0 {
                    pins.push((writer.state.pin(usize::MAX), shown(&writer.state.view())));
                }
                writer.write(Operation::Multi(operations));
            }
            for (pin, expected) in pins {
                prop_assert_eq!(shown(&writer.state.view_at(&pin).unwrap()), expected);
            }
        }
    }

    #[test]
    fn beyond_the_limit_the_pin_with_the_most_old_versions_is_revoked() {
        let (mut writer, data) = (Writer::new(), vec![7; 10_000]);
        let set = |path| Operation::SetData { path, data: Some(&data), version: -1 };
        for path in ["/a", "/b"] {
            writer.create(path);
            writer.write(set(path));
        }
        let older = writer.state.pin(25_000);
        (0..5).for_each(|_| writer.write(set("/a")));
        assert!(writer.state.view_at(&older).is_some(), "a znode is saved once");
        let newer = writer.state.pin(25_000);
        writer.write(set("/b"));
        assert!(writer.state.view_at(&older).is_none() && older.saved().slots.is_empty());
        assert!(writer.state.view_at(&newer).is_some());
        assert!(Writer::new().state.view_at(&newer).is_none(), "it belongs to another tree");
    }
}
