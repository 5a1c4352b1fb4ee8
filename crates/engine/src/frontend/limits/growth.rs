//! Estimates the memory that a write needs before it enters the log. Once it is committed, every server must apply it,
//! and again at each restart.
//!
//! Freed memory is credited only where the request fails as a whole unless it frees that memory.

use std::collections::{BTreeMap, BTreeSet};

use ostler_fairness::FanOut;
use ostler_tree::{MAX_UNDOABLE_REMOVALS, State, enclosing_subtree, footprint};
use ostler_types::{AuthId, CreateMode, Perms};
use ostler_wire::{AclEntry, Create};

use crate::codec::operation::to_acl;
use crate::frontend::request::write_request::{Step, WriteRequest};

/// Quotas may be set while memory is short, because they stop an application from growing further.
const QUOTAS: &str = "/zookeeper/quota/";
/// Maximum data size of a quota znode for this exemption, in bytes.
const QUOTA_BYTES: i64 = 256;
/// Bytes that an operation takes while it is applied: its decoded forms, undo records, result and events.
const OPERATION_BYTES: u64 = 800;
/// Bytes needed temporarily for each znode of a recursive delete that may have to be rolled back.
const REMOVAL_BYTES: u64 = 500;
/// Copies of the data that a leader holds at once: the entry, the log's buffer, and a message for each of two followers.
const COPIES: u64 = 4;
/// Maximum number of znodes that are visited to estimate the work of the recursive deletes of one request.
const ESTIMATED_REMOVALS: u64 = 4_096;

/// Upper bounds for the memory of a write, in bytes, and an estimate of its work.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::frontend) struct Cost {
    /// Memory that stays in the tree.
    pub(in crate::frontend) kept: u64,
    /// Additional memory that is needed while the write is applied.
    pub(in crate::frontend) transient: u64,
    /// The part of `kept` for ACLs.
    pub(in crate::frontend) acls: u64,
    /// Number of znodes that the write changes or checks.
    pub(in crate::frontend) znodes: u64,
    /// Number of watch events on one I/O thread.
    pub(in crate::frontend) events: u64,
}

impl WriteRequest<'_> {
    /// Returns the cost for a client with the identities `auth`, without the [removals](Self::add_removals) of recursive deletes.
    #[inline]
    pub(in crate::frontend) fn cost(&self, auth: &[AuthId], fan_out: &FanOut) -> Cost {
        let mut cost = Cost { events: self.events(fan_out), ..Cost::default() };
        self.for_each(|step| {
            let (znode, data, acl) = match step {
                // Both the znode and its parent may be unpacked.
                Step::Create(Create { path, data, acl, .. }) => (
                    footprint::ZNODE + 2 * footprint::UNPACKED + path.len() as u64,
                    taken(*data) as u64,
                    acl.as_deref(),
                ),
                Step::SetData { data, .. } => (footprint::UNPACKED, taken(data) as u64, None),
                Step::SetAcl { acl, .. } => (footprint::UNPACKED, 0, acl),
                Step::Delete { .. }
                | Step::TryDelete { .. }
                | Step::DeleteSubtree { .. }
                | Step::Check { .. } => (0, 0, None),
            };
            let acl = acl.map_or(0, |entries| of_acl(entries, auth));
            cost.znodes += 1;
            cost.acls += acl;
            cost.kept += znode + data + acl;
            cost.transient += OPERATION_BYTES + acl + COPIES * data;
        });
        cost
    }

    /// Estimates the watch events, without those for the descendants in a recursive delete.
    #[inline]
    fn events(&self, fan_out: &FanOut) -> u64 {
        let mut events = 0;
        if !fan_out.is_empty() {
            self.for_each(|step| {
                events += match step {
                    Step::Create(create) => fan_out.events(&create.path, true),
                    Step::Delete { path } | Step::TryDelete { path } | Step::DeleteSubtree { path, .. } => {
                        fan_out.events(path, true)
                    }
                    Step::SetData { path, .. } => fan_out.events(path, false),
                    Step::SetAcl { .. } | Step::Check { .. } => 0,
                };
            });
        }
        events
    }

    /// Adds an estimate of the znodes that recursive deletes remove, and of their memory and events. If `may_appear` is set, writes in flight may
    /// still create a missing subtree.
    pub(in crate::frontend) fn add_removals(
        &self,
        cost: &mut Cost,
        state: &State,
        fan_out: &FanOut,
        may_appear: bool,
    ) {
        let (mut znodes, mut removable, mut last_removal) = (0, MAX_UNDOABLE_REMOVALS, None);
        self.for_each(|step| {
            // A recursive delete needs undo records only if another operation follows it.
            if let Some((path, limit)) = last_removal.take() {
                let undoable = state.subtree_size(path, removable.min(limit) as usize) as u32;
                removable -= undoable;
                cost.transient += u64::from(undoable) * REMOVAL_BYTES;
            }
            if let Step::DeleteSubtree { path, limit } = step {
                last_removal = Some((path, limit));
                let most = ESTIMATED_REMOVALS.saturating_sub(znodes).min(limit.into());
                let children = state.lookup(path).map(|top| top.children().len() as u64);
                let removed = match children {
                    Some(children) if children >= most => children.min(limit.into()),
                    None | Some(0) if may_appear => most,
                    _ => state.subtree_size(path, most as usize) as u64,
                };
                znodes += removed;
                cost.events += removed * fan_out.events(path, false);
            }
        });
        cost.znodes += znodes;
    }

    /// Reports the change in znodes and in bytes of data by each operation. Stops at the first that lacks its permission or its
    /// znode, so that the client gets that error.
    pub(in crate::frontend) fn for_each_size_change(
        &self,
        auth: &[AuthId],
        state: &State,
        mut visit: impl FnMut(&str, i64, i64),
    ) {
        let len = |data: Option<&[u8]>| data.map_or(0, <[u8]>::len) as i64;
        let permits =
            |path, wanted| state.lookup(path).is_none_or(|znode| state.is_allowed(&znode, wanted, auth));
        // The length of each znode that an earlier operation has changed, or `None` if it has deleted it.
        let (mut changed, mut is_valid) = (BTreeMap::new(), true);
        self.for_each(|step| {
            let stored =
                |path| changed.get(path).copied().unwrap_or_else(|| Some(len(state.lookup(path)?.data())));
            let (path, old, new, is_possible) = match step {
                Step::Create(Create { path, data, flags, .. }) => {
                    let parent = path.rfind('/').map_or("", |at| &path[..at.max(1)]);
                    let is_new = CreateMode::from_flags(*flags).is_some_and(CreateMode::is_sequential)
                        || stored(path).is_none();
                    (
                        &**path,
                        None,
                        Some(len(*data)),
                        is_new && stored(parent).is_some() && permits(parent, Perms::CREATE),
                    )
                }
                Step::SetData { path, data } => (
                    path,
                    stored(path),
                    Some(len(data)),
                    stored(path).is_some() && permits(path, Perms::WRITE),
                ),
                Step::Delete { path } => (path, stored(path), None, stored(path).is_some()),
                Step::SetAcl { .. }
                | Step::TryDelete { .. }
                | Step::DeleteSubtree { .. }
                | Step::Check { .. } => {
                    return;
                }
            };
            is_valid &= is_possible;
            if is_valid {
                changed.insert(path, new);
                visit(
                    path,
                    i64::from(new.is_some()) - i64::from(old.is_some()),
                    new.unwrap_or(0) - old.unwrap_or(0),
                );
            }
        });
    }

    /// Whether the write may make the tree larger. This expands ACLs, so check the [cost](Self::cost) first.
    pub(in crate::frontend) fn grows(&self, auth: &[AuthId], state: &State) -> bool {
        let mut growth = Growth {
            state,
            auth,
            changed: BTreeMap::new(),
            cleared: BTreeSet::new(),
            has_sequential: false,
            bytes: 0,
        };
        self.for_each(|step| growth.take(step));
        growth.bytes > 0
    }
}

/// Each entry of the scheme `auth` becomes one entry for each identity of the client.
fn of_acl(entries: &[AclEntry<'_>], auth: &[AuthId]) -> u64 {
    let mut of_identities = None;
    let of_entry = |entry: &AclEntry<'_>| match entry.scheme.as_deref().unwrap_or_default() {
        "auth" => *of_identities.get_or_insert_with(|| {
            auth.iter().map(|id| footprint::of_acl_entry(&id.scheme, &id.id)).sum::<u64>()
        }),
        scheme => footprint::of_acl_entry(scheme, entry.id.as_deref().unwrap_or_default()),
    };
    footprint::ACL + entries.iter().map(of_entry).sum::<u64>()
}

/// The existence of a znode after the earlier operations of a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    Absent,
    Unknown,
    Present(Stored),
}

/// The properties of a znode that determine its memory.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Stored {
    data_len: usize,
    /// Memory of the data.
    data: i64,
    is_packed: bool,
}

impl Stored {
    fn new(path: &str, data: Option<&[u8]>) -> Stored {
        let data_len = data.map_or(0, <[u8]>::len);
        Stored {
            data_len,
            data: taken(data),
            is_packed: footprint::is_packable(name_of(path).len(), data_len),
        }
    }
}

/// The net growth of the tree by one request. An operation that will fail adds nothing, so that its client gets the usual error.
struct Growth<'r, 's> {
    state: &'s State,
    auth: &'s [AuthId],
    changed: BTreeMap<&'r str, Presence>,
    /// Roots of recursive deletes.
    cleared: BTreeSet<&'r str>,
    /// Whether the request has created a znode whose name is not known yet.
    has_sequential: bool,
    bytes: i64,
}

impl<'r> Growth<'r, '_> {
    fn take(&mut self, step: Step<'r>) {
        match step {
            Step::Create(Create { path, data, acl, flags, .. }) => {
                if CreateMode::from_flags(*flags).is_some_and(CreateMode::is_sequential) {
                    self.has_sequential = true;
                    self.bytes += of_znode(path, Presence::Present(Stored::new(path, *data)));
                } else if let Presence::Present(_) = self.presence(path) {
                    return;
                } else {
                    self.put(path, Presence::Present(Stored::new(path, *data)));
                }
                self.unpack_parent(path);
                self.add_acl(acl.as_deref());
            }
            Step::SetData { path, data } if self.presence(path) != Presence::Absent => {
                let mut stored = Stored::new(path, data);
                // A high version or age also unpacks a znode. That is not counted, or it could never be updated during a shortage.
                if let Presence::Present(old) = self.presence(path) {
                    stored.is_packed = old.is_packed && (stored.is_packed || stored.data_len <= old.data_len);
                }
                self.put(path, Presence::Present(stored));
            }
            Step::SetAcl { path, acl } if self.presence(path) != Presence::Absent => self.add_acl(acl),
            Step::Delete { path } => self.put(path, Presence::Absent),
            Step::TryDelete { path } => {
                self.changed.insert(path, Presence::Unknown);
            }
            Step::DeleteSubtree { path, .. } => {
                self.changed.insert(path, Presence::Unknown);
                self.cleared.insert(path);
            }
            Step::SetData { .. } | Step::SetAcl { .. } | Step::Check { .. } => {}
        }
    }

    /// The first child unpacks its parent, which stays so when the child is deleted.
    fn unpack_parent(&mut self, path: &'r str) {
        let Some((parent, _)) = path.rsplit_once('/').filter(|_| !path.starts_with(QUOTAS)) else { return };
        match self.presence(parent) {
            Presence::Present(stored) => {
                self.put(parent, Presence::Present(Stored { is_packed: false, ..stored }))
            }
            Presence::Unknown => self.bytes += footprint::UNPACKED as i64,
            Presence::Absent => {}
        }
    }

    fn add_acl(&mut self, acl: Option<&[AclEntry<'_>]>) {
        self.bytes += self.state.footprint_of_new_acl(to_acl(acl).as_deref(), self.auth) as i64;
    }

    fn put(&mut self, path: &'r str, presence: Presence) {
        self.bytes += of_znode(path, presence) - of_znode(path, self.presence(path));
        self.changed.insert(path, presence);
    }

    fn presence(&self, path: &str) -> Presence {
        if path.rsplit_once('/').is_some_and(|(parent, _)| enclosing_subtree(&self.cleared, parent).is_some())
        {
            return Presence::Unknown;
        }
        match (self.changed.get(path), self.state.lookup(path)) {
            (Some(&presence), _) => presence,
            (None, Some(znode)) => {
                Presence::Present(Stored { is_packed: znode.is_packed(), ..Stored::new(path, znode.data()) })
            }
            (None, None) if self.has_sequential => Presence::Unknown,
            (None, None) => Presence::Absent,
        }
    }
}

/// The memory of a znode that is known to exist. It stores its name, not its path.
fn of_znode(path: &str, presence: Presence) -> i64 {
    match presence {
        Presence::Present(Stored { data, is_packed, .. })
            if data > QUOTA_BYTES || !path.starts_with(QUOTAS) =>
        {
            let unpacked = if is_packed { 0 } else { footprint::UNPACKED };
            (footprint::ZNODE + unpacked) as i64 + name_of(path).len() as i64 + data
        }
        Presence::Present(_) | Presence::Absent | Presence::Unknown => 0,
    }
}

fn name_of(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

/// Returns the memory that data occupies. The allocator has four size classes per doubling, so a slightly longer value
/// often takes no more.
fn taken(data: Option<&[u8]>) -> i64 {
    let bytes = data.map_or(0, <[u8]>::len).max(1);
    let step = (bytes.next_power_of_two() / 8).max(16);
    bytes.next_multiple_of(step) as i64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_changes_its_length_a_little_stays_as_large() {
        let taken = |bytes: usize| taken(Some(&vec![0; bytes]));
        assert_eq!([1, 9, 16, 17, 100, 112, 113, 1_000].map(taken), [16, 16, 16, 32, 112, 112, 128, 1_024]);
        for bytes in 0..5_000 {
            let least = taken(bytes);
            // Otherwise a value could grow for ever in small steps.
            assert!(least >= bytes as i64 && taken(least as usize) == least, "{bytes}");
        }
    }
}
