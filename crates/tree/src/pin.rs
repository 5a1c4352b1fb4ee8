//! Pins: copy-on-write views of the znodes at one point in time, for long reads that run concurrently with writes.
//!
//! A pin copies nothing when it is made. Before a slot changes for the first time, its old content is saved for each
//! pin. So a pin needs memory in proportion to the znodes that change during its life, whatever is read through it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use compact_str::CompactString;

use crate::acl::AclList;
use crate::znodes::{Znode, ZnodeId};

/// Memory of an entry in a `BTreeMap` relative to its size: nodes may be half empty.
const MAP_OVERHEAD: usize = 2;

/// Keeps one state of the znodes readable through [`State::view_at`](crate::State::view_at) until it is dropped.
pub struct Pin(Arc<Mutex<Saved>>);

impl Pin {
    pub(crate) fn saved(&self) -> MutexGuard<'_, Saved> {
        lock(&self.0)
    }
}

/// The old versions that one pin needs.
#[derive(Default)]
pub(crate) struct Saved {
    pub(crate) slots: BTreeMap<ZnodeId, SavedSlot>,
    bytes: usize,
}

/// The parts of a slot that have changed since the pin was made.
#[derive(Default)]
pub(crate) struct SavedSlot {
    /// Whether a znode was put into the slot. The slot's present znode is then not part of the pinned state.
    pub(crate) is_refilled: bool,
    pub(crate) family: Option<ChildLinks>,
    /// Saved apart from the family, so that a change of a znode does not copy the data of its siblings.
    pub(crate) content: Option<Box<(Znode, AclList)>>,
    /// Children that the index of names does not find any more.
    pub(crate) removed: BTreeMap<CompactString, ZnodeId>,
}

/// The links that a walk follows from a znode.
#[derive(Clone, Copy)]
pub(crate) struct ChildLinks {
    pub(crate) first_child: Option<ZnodeId>,
    pub(crate) next_sibling: Option<ZnodeId>,
    pub(crate) child_count: u32,
}

impl Saved {
    /// The entry of a slot, unless the slot has a newer znode by now.
    fn entry(&mut self, id: ZnodeId) -> Option<&mut SavedSlot> {
        Some(self.any_entry(id)).filter(|slot| !slot.is_refilled)
    }

    fn any_entry(&mut self, id: ZnodeId) -> &mut SavedSlot {
        self.slots.entry(id).or_insert_with(|| {
            self.bytes += MAP_OVERHEAD * size_of::<(ZnodeId, SavedSlot)>();
            SavedSlot::default()
        })
    }
}

/// The pins of one tree. Readers add pins, so the list has a lock of its own. Apply does not need to take it.
#[derive(Default)]
pub(crate) struct Pins(Mutex<PinList>);

#[derive(Default)]
struct PinList {
    pins: Vec<Weak<Mutex<Saved>>>,
    /// Limit for the old versions of all pins together, bytes.
    limit: usize,
}

impl Pins {
    pub(crate) fn add(&self, limit: usize) -> Pin {
        let pin = Pin(Arc::default());
        let mut list = lock(&self.0);
        list.pins.retain(|pin| pin.strong_count() > 0);
        list.pins.push(Arc::downgrade(&pin.0));
        list.limit = limit;
        pin
    }

    /// Whether the pin belongs to this tree and was not revoked.
    pub(crate) fn has(&self, pin: &Pin) -> bool {
        lock(&self.0).pins.iter().any(|other| other.as_ptr() == Arc::as_ptr(&pin.0))
    }

    /// To be called before a znode is put into a slot.
    pub(crate) fn note_filled(&mut self, id: ZnodeId) {
        self.save(|saved| saved.any_entry(id).is_refilled = true);
    }

    /// To be called before the links of a znode change.
    pub(crate) fn save_family(&mut self, id: ZnodeId, znode: &Znode) {
        self.save(|saved| {
            if let Some(slot) = saved.entry(id) {
                slot.family.get_or_insert_with(|| znode.family());
            }
        });
    }

    /// To be called before the Stat, data or ACL of a znode change, and before it is removed.
    pub(crate) fn save_content<'a>(&mut self, id: ZnodeId, znode: &Znode, acl: impl Fn() -> &'a AclList) {
        self.save(|saved| {
            if let Some(slot) = saved.entry(id).filter(|slot| slot.content.is_none()) {
                slot.content = Some(Box::new((znode.clone(), acl().clone())));
                saved.bytes += size_of::<(Znode, AclList)>() + znode.name.len() + znode.data_len();
            }
        });
    }

    /// To be called before a znode leaves the index of names.
    pub(crate) fn save_name(&mut self, id: ZnodeId, znode: &Znode) {
        self.save(|saved| {
            if let Some(parent) = znode.parent().filter(|_| saved.entry(id).is_some()) {
                saved.any_entry(parent).removed.insert(znode.name.clone(), id);
                saved.bytes += MAP_OVERHEAD * size_of::<(CompactString, ZnodeId)>() + znode.name.len();
            }
        });
    }

    /// Updates every pin. Beyond the limit the pin with the most old versions is revoked: apply never waits for a reader.
    #[inline]
    fn save(&mut self, update: impl Fn(&mut Saved)) {
        let PinList { pins, limit } = self.0.get_mut().unwrap_or_else(PoisonError::into_inner);
        let mut total = 0;
        pins.retain(|pin| {
            let Some(pin) = pin.upgrade() else { return false };
            let mut saved = lock(&pin);
            update(&mut saved);
            total += saved.bytes;
            true
        });
        while total > *limit {
            let bytes = |place: &usize| pins[*place].upgrade().map_or(0, |pin| lock(&pin).bytes);
            let Some(largest) = (0..pins.len()).max_by_key(bytes) else { break };
            if let Some(pin) = pins.remove(largest).upgrade() {
                total -= std::mem::take(&mut *lock(&pin)).bytes;
            }
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
