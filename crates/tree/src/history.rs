//! Old versions of znodes, for the [pins](crate::pin) of a tree.
//!
//! Pins are numbered in the order of their creation. A version is valid for a range of these numbers, so pins share it. The
//! parts of a znode have separate versions: a new child does not copy the data of its parent or of its siblings.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use compact_str::CompactString;

use crate::acl::AclList;
use crate::footprint;
use crate::znodes::{Meta, Znode, ZnodeId};

/// The number of a pin. The first is 1.
pub(crate) type PinNumber = u64;

/// The pins at the time of a change.
#[derive(Clone, Copy)]
pub(crate) struct Newest {
    /// The newest pin that is still in use. A version that is newer need not be saved.
    pub(crate) live: PinNumber,
    /// The newest pin that was made. It never decreases, so it orders the versions of a slot.
    pub(crate) made: PinNumber,
}

/// Memory of an entry in a `BTreeMap` or `Vec` relative to its size: both may be half empty.
const OVERHEAD: usize = 2;

/// The links that a walk follows from a znode.
#[derive(Clone, Copy)]
pub(crate) struct ChildLinks {
    pub(crate) first_child: Option<ZnodeId>,
    pub(crate) next_sibling: Option<ZnodeId>,
    pub(crate) child_count: u32,
}

/// Identifies a version in the [`History`].
pub(crate) struct VersionKey {
    part: Part,
    id: ZnodeId,
    /// The version is valid for the pins after `after`, up to and including `until`.
    after: PinNumber,
    until: PinNumber,
    /// Memory of the version and of this key.
    pub(crate) bytes: usize,
}

#[derive(Clone, Copy)]
enum Part {
    Filled,
    Links,
    Meta,
    Data,
    Removed,
}

/// The versions of one part of all znodes, by slot and by the last pin for which they are valid.
struct Versions<T>(BTreeMap<(ZnodeId, PinNumber), T>);

impl<T> Default for Versions<T> {
    fn default() -> Self {
        Versions(BTreeMap::new())
    }
}

impl<T> Versions<T> {
    /// The oldest version of a slot whose last pin is within `pins`, with that pin.
    fn first(&self, id: ZnodeId, pins: RangeInclusive<PinNumber>) -> Option<(PinNumber, &T)> {
        let (&(slot, until), version) = self.0.range((id, *pins.start())..).next()?;
        (slot == id && until <= *pins.end()).then_some((until, version))
    }

    /// Saves the current value of a part, unless it is newer than every pin. `filled` is the slot's entry in
    /// [`History::filled`], and `make` returns the value with the bytes that it owns.
    fn save(
        &mut self,
        (part, id): (Part, ZnodeId),
        (filled, Newest { live, made: until }): (PinNumber, Newest),
        make: impl FnOnce() -> (T, usize),
    ) -> Option<VersionKey> {
        let previous = self.0.range(..=(id, PinNumber::MAX)).next_back().filter(|((slot, _), _)| *slot == id);
        let after = previous.map_or(0, |(&(_, until), _)| until).max(filled);
        (after < live).then(|| {
            let (version, owned) = make();
            self.0.insert((id, until), version);
            VersionKey { part, id, after, until, bytes: entry_bytes::<((ZnodeId, PinNumber), T)>() + owned }
        })
    }
}

fn entry_bytes<E>() -> usize {
    OVERHEAD * (size_of::<E>() + size_of::<VersionKey>())
}

/// A removed child: its parent, its name, and the last pin that contains it.
type NameKey = (ZnodeId, CompactString, PinNumber);

/// The old versions of one tree. The methods that save return the key of the new version, if one was needed.
#[derive(Default)]
pub(crate) struct History {
    /// For each slot that has received a znode, the newest pin at the time. Pins up to that one do not contain the znode.
    filled: BTreeMap<ZnodeId, PinNumber>,
    links: Versions<ChildLinks>,
    metas: Versions<(Meta, AclList)>,
    data: Versions<Option<Box<[u8]>>>,
    /// Znodes as they were when they were removed.
    removed: Versions<Box<(Znode, AclList)>>,
    /// The index of `removed` by name: the slot, and its entry in `filled` at the time.
    names: BTreeMap<NameKey, (ZnodeId, PinNumber)>,
}

/// The versions of one znode for one pin. Each method returns `None` if the current znode has that part.
#[derive(Clone, Copy)]
pub(crate) struct OldZnode<'h> {
    history: &'h History,
    id: ZnodeId,
    pin: PinNumber,
    /// The last pin that contains the znode. Later versions of the slot belong to other znodes.
    until: PinNumber,
    removed: Option<&'h (Znode, AclList)>,
}

impl<'h> OldZnode<'h> {
    /// The znode if it has been removed. Only its name and parent are valid for the pin.
    pub(crate) fn removed(self) -> Option<&'h Znode> {
        self.removed.map(|(znode, _)| znode)
    }

    pub(crate) fn links(self) -> Option<ChildLinks> {
        self.part(&self.history.links).copied().or_else(|| self.removed().map(Znode::family))
    }

    pub(crate) fn meta(self) -> Option<(Meta, &'h AclList)> {
        let changed = self.part(&self.history.metas).map(|(meta, acl)| (*meta, acl));
        changed.or(self.removed.map(|(znode, acl)| (znode.meta(), acl)))
    }

    pub(crate) fn data(self) -> Option<Option<&'h [u8]>> {
        self.part(&self.history.data).map(Option::as_deref).or(self.removed().map(Znode::data))
    }

    fn part<T>(self, versions: &'h Versions<T>) -> Option<&'h T> {
        versions.first(self.id, self.pin..=self.until).map(|(_, version)| version)
    }
}

/// Reading.
impl History {
    /// The versions of a znode that a pin contains.
    pub(crate) fn znode(&self, id: ZnodeId, pin: PinNumber) -> OldZnode<'_> {
        let (until, removed) = self.removed.first(id, pin..=PinNumber::MAX).unzip();
        OldZnode {
            history: self,
            id,
            pin,
            until: until.unwrap_or(PinNumber::MAX),
            removed: removed.map(Box::as_ref),
        }
    }

    /// The child of `parent` that had this name for a pin. `current` is the child that has it now.
    pub(crate) fn child(
        &self,
        parent: ZnodeId,
        name: &str,
        current: Option<ZnodeId>,
        pin: PinNumber,
    ) -> Option<ZnodeId> {
        if let Some(id) = current.filter(|&id| self.filled_at(id) < pin) {
            return Some(id);
        }
        let ((other_parent, other_name, _), &(id, filled)) =
            self.names.range((parent, CompactString::new(name), pin)..).next()?;
        (*other_parent == parent && other_name == name && filled < pin).then_some(id)
    }

    /// The first slot from `first` on that has lost a znode.
    pub(crate) fn next_removed(&self, first: ZnodeId) -> Option<ZnodeId> {
        self.removed.0.range((first, 0)..).next().map(|(&(id, _), _)| id)
    }

    /// Whether a pin contains a znode in this slot. `is_filled` tells whether the slot has one now.
    pub(crate) fn contains(&self, id: ZnodeId, is_filled: bool, pin: PinNumber) -> bool {
        let Some(removed) = self.znode(id, pin).removed() else {
            return is_filled && self.filled_at(id) < pin;
        };
        // It may have been created after this pin, and saved for a later one.
        removed.parent().is_some_and(|parent| self.child(parent, removed.name(), None, pin) == Some(id))
    }

    /// Number of versions.
    pub(crate) fn len(&self) -> usize {
        self.filled.len() + self.links.0.len() + self.metas.0.len() + self.data.0.len() + self.removed.0.len()
    }

    fn filled_at(&self, id: ZnodeId) -> PinNumber {
        self.filled.get(&id).copied().unwrap_or(0)
    }
}

/// Saving and freeing.
impl History {
    pub(crate) fn save_filled(&mut self, id: ZnodeId, newest: Newest) -> Option<VersionKey> {
        let bytes = entry_bytes::<(ZnodeId, PinNumber)>();
        let key = VersionKey { part: Part::Filled, id, after: 0, until: newest.made, bytes };
        self.filled.insert(id, newest.made).is_none().then_some(key)
    }

    pub(crate) fn save_links(&mut self, id: ZnodeId, znode: &Znode, newest: Newest) -> Option<VersionKey> {
        self.links.save((Part::Links, id), (self.filled_at(id), newest), || (znode.family(), 0))
    }

    pub(crate) fn save_meta(
        &mut self,
        id: ZnodeId,
        meta: &Meta,
        acl: &AclList,
        newest: Newest,
    ) -> Option<VersionKey> {
        self.metas.save((Part::Meta, id), (self.filled_at(id), newest), || ((*meta, acl.clone()), 0))
    }

    pub(crate) fn save_data(&mut self, id: ZnodeId, znode: &Znode, newest: Newest) -> Option<VersionKey> {
        self.data.save((Part::Data, id), (self.filled_at(id), newest), || {
            (znode.data().map(Into::into), znode.data_len())
        })
    }

    pub(crate) fn save_removed(
        &mut self,
        id: ZnodeId,
        znode: &Znode,
        acl: &AclList,
        newest: Newest,
    ) -> Option<VersionKey> {
        let indexed = OVERHEAD * (size_of::<(NameKey, (ZnodeId, PinNumber))>() + znode.name_bytes().len());
        let bytes = size_of::<AclList>() + footprint::of_znode(znode) as usize + indexed;
        let copy = || (Box::new((znode.clone(), acl.clone())), bytes);
        let key = self.removed.save((Part::Removed, id), (self.filled_at(id), newest), copy)?;
        if let Some(parent) = znode.parent() {
            self.names.insert((parent, znode.name().into(), key.until), (id, key.after));
        }
        Some(key)
    }

    /// The numbers of the pins that need a version.
    pub(crate) fn needed_by(&self, key: &VersionKey) -> RangeInclusive<PinNumber> {
        match key.part {
            // The slot may have been filled again since the key was made.
            Part::Filled => 1..=self.filled_at(key.id),
            _ => key.after + 1..=key.until,
        }
    }

    pub(crate) fn free(&mut self, VersionKey { part, id, until, .. }: VersionKey) {
        let was_present = match part {
            Part::Filled => self.filled.remove(&id).is_some(),
            Part::Links => self.links.0.remove(&(id, until)).is_some(),
            Part::Meta => self.metas.0.remove(&(id, until)).is_some(),
            Part::Data => self.data.0.remove(&(id, until)).is_some(),
            Part::Removed => self.removed.0.remove(&(id, until)).is_some_and(|removed| {
                let (znode, _) = *removed;
                znode
                    .parent()
                    .is_none_or(|parent| self.names.remove(&(parent, znode.name().into(), until)).is_some())
            }),
        };
        debug_assert!(was_present, "each version has one key");
    }
}
