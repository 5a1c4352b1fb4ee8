//! Reads the znodes of the current state, or of a [pinned](crate::Pin) one.

use std::cmp::Ordering;

use ostler_types::{Acl, AuthId, Perms, SessionId, Stat, Zxid};

use crate::acl::AclList;
use crate::history::{ChildLinks, History, OldZnode, PinNumber};
use crate::pin::Pin;
use crate::scan::ScanCursor;
use crate::state::State;
use crate::tenants::hides_networks;
use crate::tree::Tree;
use crate::znodes::{Meta, Owner, Znode, ZnodeId, compare_paths};

/// A znode of a [`View`]. It is valid in that view, and in all views of the same pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ZnodeKey(pub(crate) ZnodeId);

/// The znodes of one state. All views of a pin list children in the same order.
#[derive(Clone, Copy)]
pub struct View<'s> {
    tree: &'s Tree,
    pin: Option<PinNumber>,
    zxid: Zxid,
    skips_acl: bool,
}

impl State {
    /// Visits the current znodes in `count` slots from `cursor` on, in no particular order. Returns the next cursor, or `None` at the end.
    pub fn scan_znodes(&self, cursor: u32, count: u32, visit: impl FnMut(ZnodeKey)) -> Option<u32> {
        let (znodes, next) = (&self.tree.znodes, cursor.saturating_add(count));
        (cursor..next.min(znodes.slots()))
            .map(ZnodeId)
            .filter(|&id| znodes.slot(id).is_some())
            .map(ZnodeKey)
            .for_each(visit);
        (next < znodes.slots()).then_some(next)
    }

    /// The current znodes.
    #[inline]
    pub fn view(&self) -> View<'_> {
        View { tree: &self.tree, pin: None, zxid: self.position.zxid, skips_acl: self.settings.skip_acl }
    }

    /// Whether `auth` may read all znodes that exist on the way from `top` to `path`, which is at or below it. A walk from `top` would
    /// then show the name, if it existed.
    pub fn may_reach(&self, top: &str, path: &str, auth: &[AuthId]) -> bool {
        let (view, znodes) = (self.view(), &self.tree.znodes);
        let mut names = path[top.len()..].split('/').filter(|name| !name.is_empty());
        let mut way =
            std::iter::successors(znodes.lookup(top), |&parent| znodes.child(parent, names.next()?));
        way.all(|znode| view.allows(ZnodeKey(znode), Perms::READ, auth))
    }

    /// The znodes as they were when the pin was made. `None` if it was revoked, or if a snapshot has replaced the state.
    pub fn view_at(&self, pin: &Pin) -> Option<View<'_>> {
        let (number, zxid, skips_acl) = (pin.0.number, pin.0.zxid, pin.0.skips_acl);
        self.tree.znodes.pins.has(pin).then_some(View {
            tree: &self.tree,
            pin: Some(number),
            zxid,
            skips_acl,
        })
    }
}

impl<'s> View<'s> {
    /// The zxid of the last transaction that the view reflects.
    pub fn zxid(&self) -> Zxid {
        self.zxid
    }

    /// Whether the view is that of a pin.
    #[inline]
    pub fn is_pinned(&self) -> bool {
        self.pin.is_some()
    }

    /// The znode at `path`, or its nearest ancestor. The view must not be pinned.
    pub(crate) fn nearest(&self, path: &str) -> Option<ZnodeKey> {
        debug_assert!(!self.is_pinned());
        self.tree.znodes.nearest(path).map(ZnodeKey)
    }

    /// The znode at `path`, by the rules of [`State::lookup`].
    #[inline]
    pub fn lookup(&self, path: &str) -> Option<ZnodeKey> {
        let znodes = &self.tree.znodes;
        let Some(pin) = self.pin.filter(|_| path != "/" && !path.is_empty()) else {
            return znodes.lookup(path).map(ZnodeKey);
        };
        let child = |parent, name| self.history().child(parent, name, znodes.child(parent, name), pin);
        path.strip_prefix('/')?.split('/').try_fold(ZnodeId::ROOT, child).map(ZnodeKey)
    }

    #[inline]
    pub fn first_child(&self, znode: ZnodeKey) -> Option<ZnodeKey> {
        self.family(znode).first_child.map(ZnodeKey)
    }

    #[inline]
    pub fn next_sibling(&self, znode: ZnodeKey) -> Option<ZnodeKey> {
        self.family(znode).next_sibling.map(ZnodeKey)
    }

    #[inline]
    pub fn child_count(&self, znode: ZnodeKey) -> u32 {
        self.family(znode).child_count
    }

    /// The bytes of the names of the children, in no particular order.
    pub fn child_names(&self, znode: ZnodeKey) -> impl ExactSizeIterator<Item = &'s [u8]> + use<'s> {
        let (view, links) = (*self, self.family(znode));
        let mut next = links.first_child.map(ZnodeKey);
        (0..links.child_count).map(move |_| {
            let child = next.expect("the count is that of the linked children");
            next = view.next_sibling(child);
            view.name_bytes(child)
        })
    }

    /// The last component of the path.
    #[inline]
    pub fn name(&self, znode: ZnodeKey) -> &'s str {
        self.identity(znode).name()
    }

    /// The bytes of the [name](Self::name), which are cheaper to get.
    #[inline]
    pub fn name_bytes(&self, znode: ZnodeKey) -> &'s [u8] {
        self.identity(znode).name_bytes()
    }

    pub fn parent(&self, znode: ZnodeKey) -> Option<ZnodeKey> {
        self.identity(znode).parent().map(ZnodeKey)
    }

    /// The path. That of the root is empty.
    pub fn path(&self, znode: ZnodeKey) -> String {
        let line = std::iter::successors(Some(znode), |&at| self.parent(at));
        let mut names: Vec<&str> = line.map(|at| self.name(at)).collect();
        names.reverse();
        names.join("/")
    }

    /// Compares two znodes as their paths compare, without building the paths. Also returns the number of ancestors visited.
    pub fn compare_paths(&self, a: ZnodeKey, b: ZnodeKey) -> (Ordering, usize) {
        compare_paths(a.0, b.0, |id| self.identity(ZnodeKey(id)))
    }

    /// Examines the next slot that may have an ephemeral of `session`, and advances `cursor`. Yields that ephemeral, if the slot has
    /// one. Returns `None` at the end.
    ///
    /// The index of ephemerals has no old versions. A pin also examines the removed znodes, and so finds those that have left it.
    pub fn scan_ephemerals(&self, session: SessionId, cursor: &mut ScanCursor) -> Option<Option<ZnodeKey>> {
        let (first, history) = (ZnodeId(cursor.place()), self.history());
        let current = self.tree.ephemerals(session).range(first..).next().copied();
        let id = current.into_iter().chain(self.pin.and_then(|_| history.next_removed(first))).min()?;
        *cursor = ScanCursor::at(id.0 + 1);
        let exists =
            self.pin.is_none_or(|pin| history.contains(id, self.tree.znodes.slot(id).is_some(), pin));
        Some(Some(ZnodeKey(id)).filter(|&znode| exists && self.owner(znode) == Owner::Ephemeral(session)))
    }

    /// The data. Null is not the same as empty.
    #[inline(always)]
    pub fn data(&self, znode: ZnodeKey) -> Option<&'s [u8]> {
        if self.is_pinned() { self.pinned_data(znode) } else { self.tree.znodes.get(znode.0).data() }
    }

    #[inline(never)]
    fn pinned_data(&self, znode: ZnodeKey) -> Option<&'s [u8]> {
        self.old(znode).and_then(OldZnode::data).unwrap_or_else(|| self.tree.znodes.get(znode.0).data())
    }

    #[inline(always)]
    pub fn stat(&self, znode: ZnodeKey) -> Stat {
        if self.is_pinned() { self.pinned_stat(znode) } else { self.tree.znodes.get(znode.0).stat() }
    }

    #[inline(never)]
    fn pinned_stat(&self, znode: ZnodeKey) -> Stat {
        self.meta(znode).stat(self.data(znode).map_or(0, <[u8]>::len), self.child_count(znode))
    }

    pub fn owner(&self, znode: ZnodeKey) -> Owner {
        self.meta(znode).owner
    }

    /// Whether `auth` has any of the permissions `wanted` on the znode, or ACLs are not checked (`skipACL`).
    #[inline]
    pub fn allows(&self, znode: ZnodeKey, wanted: Perms, auth: &[AuthId]) -> bool {
        let acl = self.acl(znode);
        self.skips_acl || acl.allows(wanted, auth) && !hides_networks(acl, || self.data(znode), auth)
    }

    /// The ACL as getACL shows it to `auth`: without ADMIN the hashes of `digest` ids read `x`.
    pub fn acl_shown_to(&self, znode: ZnodeKey, auth: &[AuthId]) -> Vec<Acl> {
        self.acl(znode).shown_to(auth, self.skips_acl)
    }

    #[inline(always)]
    fn acl(&self, znode: ZnodeKey) -> &'s AclList {
        match self.old(znode).and_then(OldZnode::meta) {
            Some((_, acl)) => acl,
            None => self.tree.acl(znode.0),
        }
    }

    fn meta(&self, znode: ZnodeKey) -> Meta {
        match self.old(znode).and_then(OldZnode::meta) {
            Some((meta, _)) => meta,
            None => self.tree.znodes.get(znode.0).meta(),
        }
    }

    /// Only the name and parent of the result belong to this view.
    #[inline]
    fn identity(&self, znode: ZnodeKey) -> &'s Znode {
        self.old(znode).and_then(OldZnode::removed).unwrap_or_else(|| self.tree.znodes.get(znode.0))
    }

    #[inline]
    fn family(&self, znode: ZnodeKey) -> ChildLinks {
        self.old(znode).and_then(OldZnode::links).unwrap_or_else(|| self.tree.znodes.get(znode.0).family())
    }

    #[inline]
    fn old(&self, znode: ZnodeKey) -> Option<OldZnode<'s>> {
        Some(self.history().znode(znode.0, self.pin?))
    }

    fn history(&self) -> &'s History {
        &self.tree.znodes.pins.history
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::NodeKind;
    use proptest::prelude::*;

    use super::*;
    use crate::test_writer::Writer;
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
        let (session, mut cursor) = (crate::session_id(ostler_types::Slot(1), 1, 1), ScanCursor::default());
        let mut ephemerals: Vec<_> =
            std::iter::from_fn(|| view.scan_ephemerals(session, &mut cursor)).flatten().collect();
        ephemerals.sort_by(|&a, &b| view.compare_paths(a, b).0);
        let mut existing: Vec<_> = PATHS.iter().filter_map(|path| view.lookup(path)).collect();
        existing.retain(|&znode| view.owner(znode) != Owner::Persistent);
        existing.sort_by_key(|&znode| view.path(znode));
        assert_eq!(ephemerals, existing);
        lines
    }

    fn operation() -> impl Strategy<Value = Operation<'static>> + Clone {
        (0..11, proptest::sample::select(&PATHS[..])).prop_map(|(kind, path)| {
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
                    let flags = i32::from(kind >= 9);
                    let (acl, kind) = (Some(AclEntry::open()), NodeKind::Plain);
                    Operation::Create { path, data, acl, flags, kind, want_stat: false }
                }
            }
        })
    }

    proptest! {
        /// Pins are made and dropped in any order. Many of the multis fail and are undone, which changes the order of children.
        #[test]
        fn a_pin_shows_its_state_whatever_is_written_later(
            steps in prop::collection::vec(
                (prop::collection::vec(operation(), 1..4), 0..3, prop::option::weighted(0.4, 0..8usize)),
                40,
            ),
        ) {
            let mut writer = Writer::new();
            PATHS.into_iter().for_each(|path| writer.create(path));
            let mut pins = Vec::new();
            for (operations, action, dropped) in steps {
                if action > 0 {
                    pins.push((writer.state.pin(), shown(&writer.state.view())));
                }
                if let Some(dropped) = dropped.filter(|_| !pins.is_empty()) {
                    let (pin, expected) = pins.remove(dropped % pins.len());
                    prop_assert_eq!(shown(&writer.state.view_at(&pin).unwrap()), expected);
                }
                if action == 2 {
                    writer.state.free_old_versions();
                }
                writer.write(Operation::Multi(operations));
            }
            for (pin, expected) in pins {
                prop_assert_eq!(shown(&writer.state.view_at(&pin).unwrap()), expected);
                drop(pin);
                writer.state.free_old_versions();
            }
            writer.state.free_old_versions();
            prop_assert_eq!(writer.state.retained_for_pins(), 0);
        }
    }

    const LARGE: [u8; 10_000] = [7; 10_000];

    fn set(path: &str) -> Operation<'_> {
        Operation::SetData { path, data: Some(&LARGE), version: -1 }
    }

    fn with_large_znodes(paths: &[&str]) -> Writer {
        let mut writer = Writer::new();
        for path in paths {
            writer.create(path);
            writer.write(set(path));
        }
        writer
    }

    fn revocable_pin(writer: &Writer, limit: usize) -> Pin {
        let pin = writer.state.pin();
        pin.set_limit(limit);
        pin
    }

    #[test]
    fn beyond_the_limit_the_revocable_pin_that_holds_the_most_is_revoked() {
        let mut writer = with_large_znodes(&["/a", "/b"]);
        let irrevocable = writer.state.pin();
        let older = revocable_pin(&writer, 25_000);
        (0..5).for_each(|_| writer.write(set("/a")));
        let newer = revocable_pin(&writer, 25_000);
        writer.write(set("/b"));
        assert!(writer.state.view_at(&older).is_some(), "a znode is saved once for both pins");
        writer.write(set("/a"));
        assert!(writer.state.view_at(&older).is_some() && writer.state.view_at(&newer).is_none());
        writer.state.free_old_versions();
        let view = writer.state.view_at(&irrevocable).unwrap();
        assert_eq!(view.stat(view.lookup("/a").unwrap()).version, 1);
        assert!(Writer::new().state.view_at(&older).is_none(), "it belongs to another tree");
    }

    #[test]
    fn a_long_lived_pin_does_not_retain_the_versions_of_later_pins() {
        let mut writer = with_large_znodes(&["/a"]);
        let old = revocable_pin(&writer, 15_000);
        for number in 0..1_000 {
            let (_pin, path) = (writer.state.pin(), format!("/a/{number}"));
            writer.write(set("/a"));
            writer.create(&path);
            writer.write(Operation::Delete { path: &path, version: -1 });
            assert!(writer.state.retained_for_pins() < 30);
        }
        assert!(writer.state.view_at(&old).is_some());
    }

    #[test]
    fn new_children_do_not_copy_the_data_of_their_parent() {
        let mut writer = with_large_znodes(&["/a"]);
        let pins: Vec<Pin> = (0..5)
            .map(|number| {
                let pin = revocable_pin(&writer, LARGE.len());
                writer.create(&format!("/a/{number}"));
                pin
            })
            .collect();
        for (children, pin) in pins.iter().enumerate() {
            let view = writer.state.view_at(pin).unwrap();
            assert_eq!(view.child_names(view.lookup("/a").unwrap()).count(), children);
        }
    }
}
