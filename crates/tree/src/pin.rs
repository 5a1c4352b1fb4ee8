//! Pins: copy-on-write views of the znodes at one point in the log, for reads that are served after later writes.
//!
//! A pin copies nothing when it is made. The first change of a znode after the newest pin saves the old version in the
//! [`History`], so the cost of a write does not depend on the number of pins. A version is freed when no pin needs it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ostler_types::Zxid;
use ostler_types::threshold::scaled;

use crate::acl::AclCache;
use crate::history::{History, Newest, PinNumber, VersionKey};
use crate::state::State;
use crate::znodes::{Znode, ZnodeId};

/// Versions that are checked for each one that is saved, so that unused versions do not accumulate.
const CHECKED_PER_SAVE: usize = 2;
/// Versions that are checked or freed in one step. This takes a fraction of a millisecond.
const CHECKED_PER_STEP: usize = 2_048;
/// Approximate memory of a pin without its versions, in bytes.
const PIN_BYTES: usize = 256;

/// Keeps one state of the znodes readable through [`State::view_at`] until its last clone is dropped.
#[derive(Clone)]
pub struct Pin(pub(crate) Arc<PinnedState>);

pub(crate) struct PinnedState {
    pub(crate) number: PinNumber,
    pub(crate) zxid: Zxid,
    pub(crate) skips_acl: bool,
    events: Arc<Events>,
}

impl Pin {
    /// The zxid of the pinned state.
    pub fn zxid(&self) -> Zxid {
        self.0.zxid
    }

    /// Makes the pin revocable. While the old versions for all revocable pins exceed `limit` bytes, the one that holds
    /// the most is revoked. Any pin whose lifetime depends on a client must be revocable.
    pub fn set_limit(&self, limit: usize) {
        self.0.events.lock().list.push(Event::Limited(self.0.number, limit));
    }
}

impl fmt::Debug for Pin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Pin").field(&self.0.zxid).finish()
    }
}

impl Drop for PinnedState {
    fn drop(&mut self) {
        self.events.lock().list.push(Event::Dropped(self.number));
    }
}

impl State {
    /// Pins the current znodes. Only those that are [settled](Self::is_settled_at) now may be read through the pin.
    pub fn pin(&self) -> Pin {
        self.pin_as_of(self.last_zxid())
    }

    /// Like [`pin`](Self::pin), with an earlier zxid. Only znodes that are [unchanged](Self::unchanged_since) may be read through it.
    pub fn pin_as_of(&self, zxid: Zxid) -> Pin {
        let events = self.tree.znodes.pins.events.clone();
        let mut queue = events.lock();
        queue.last_number += 1;
        let number = queue.last_number;
        queue.list.push(Event::Added(number));
        drop(queue);
        Pin(Arc::new(PinnedState { number, zxid, skips_acl: self.settings.skip_acl, events }))
    }

    /// Like [`pin`](Self::pin), for a pin that is unlikely to be read. While all such pins hold more than `limit` bytes, the oldest
    /// is revoked.
    pub(crate) fn expendable_pin(&mut self, limit: usize) -> Pin {
        let pin = self.pin();
        let pins = &mut self.tree.znodes.pins;
        pins.handle_events();
        let holdings = pins.live.get_mut(&pin.0.number).expect("the pin was just added");
        holdings.is_expendable = true;
        pins.expendable_bytes += PIN_BYTES;
        pins.expendable_limit = limit;
        pin
    }

    /// Whether a [pin before a write](Self::pin_before_write) stays valid while old versions grow by a quarter of their limit.
    pub fn has_pin_reserve(&self, pin: &Pin) -> bool {
        let pins = &self.tree.znodes.pins;
        let mut older = pins.live.range(..pin.0.number).filter(|(_, holdings)| holdings.is_expendable);
        let mut held = pins.expendable_bytes;
        while held > pins.expendable_limit / 4 * 3 {
            let Some((_, holdings)) = older.next() else { return false };
            held -= PIN_BYTES + holdings.bytes;
        }
        pins.has(pin)
    }

    /// Whether [`free_old_versions`](Self::free_old_versions) has work to do.
    pub fn has_old_versions_to_free(&self) -> bool {
        let pins = &self.tree.znodes.pins;
        !pins.unchecked.is_empty() || pins.events.is_pending.load(Ordering::Relaxed)
    }

    /// Frees some of the old versions that dropped pins have left. Writes do this only while other pins exist.
    /// Returns whether versions remain unchecked.
    pub fn free_old_versions(&mut self) -> bool {
        let pins = &mut self.tree.znodes.pins;
        pins.handle_events();
        pins.check_versions(scaled(CHECKED_PER_STEP));
        !pins.unchecked.is_empty()
    }

    /// Number of old versions, and of the pins that had not been dropped at the last write or [`Self::free_old_versions`].
    pub fn retained_for_pins(&self) -> usize {
        let pins = &self.tree.znodes.pins;
        pins.history.len() + pins.live.len() + pins.revoked.len()
    }
}

/// Changes of the set of pins. Readers make them, and the writer handles them before it changes a znode.
#[derive(Default)]
struct Events {
    is_pending: AtomicBool,
    queue: Mutex<EventQueue>,
}

#[derive(Default)]
struct EventQueue {
    last_number: PinNumber,
    list: Vec<Event>,
}

enum Event {
    Added(PinNumber),
    Limited(PinNumber, usize),
    Dropped(PinNumber),
}

impl Events {
    /// Locks the queue for adding an event.
    fn lock(&self) -> MutexGuard<'_, EventQueue> {
        let queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        self.is_pending.store(true, Ordering::Relaxed);
        queue
    }

    fn take(&self) -> Vec<Event> {
        let mut queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        self.is_pending.store(false, Ordering::Relaxed);
        std::mem::take(&mut queue.list)
    }
}

/// The versions for which a pin is the newest that needs them.
#[derive(Default)]
struct Holdings {
    versions: Vec<VersionKey>,
    bytes: usize,
    is_revocable: bool,
    is_expendable: bool,
}

/// The pins of one tree and their old versions.
///
/// # Invariants
///
/// * The key of each version is either in `unchecked`, or in the holdings of a pin that needs the version.
/// * `revocable_bytes` is the sum over the holdings of the revocable pins, and `expendable_bytes` likewise.
#[derive(Default)]
pub(crate) struct Pins {
    pub(crate) history: History,
    events: Arc<Events>,
    live: BTreeMap<PinNumber, Holdings>,
    /// The newest pin that was ever in `live`.
    newest: PinNumber,
    /// Pins that were revoked and have not been dropped.
    revoked: BTreeSet<PinNumber>,
    /// The versions of dropped and revoked pins. Older pins may still need some of them.
    unchecked: Vec<Vec<VersionKey>>,
    revocable_bytes: usize,
    limit: usize,
    expendable_bytes: usize,
    expendable_limit: usize,
}

impl Pins {
    /// Whether the pin belongs to this tree and was not revoked.
    pub(crate) fn has(&self, pin: &Pin) -> bool {
        Arc::ptr_eq(&self.events, &pin.0.events) && !self.revoked.contains(&pin.0.number)
    }

    /// Call this before a znode is put into a slot.
    pub(crate) fn note_filled(&mut self, id: ZnodeId) {
        self.save(|history, newest| history.save_filled(id, newest));
    }

    /// Call this before the links of a znode change.
    pub(crate) fn save_family(&mut self, id: ZnodeId, znode: &Znode) {
        self.save(|history, newest| history.save_links(id, znode, newest));
    }

    /// Call this before the Stat or ACL of a znode change.
    pub(crate) fn save_meta(&mut self, id: ZnodeId, znode: &Znode, acls: &AclCache) {
        self.save(|history, newest| history.save_meta(id, &znode.meta(), acls.list(znode.acl()), newest));
    }

    /// Call this before the data of a znode change.
    pub(crate) fn save_data(&mut self, id: ZnodeId, znode: &Znode) {
        self.save(|history, newest| history.save_data(id, znode, newest));
    }

    /// Call this before a znode is removed.
    pub(crate) fn save_removed(&mut self, id: ZnodeId, znode: &Znode, acls: &AclCache) {
        self.save(|history, newest| history.save_removed(id, znode, acls.list(znode.acl()), newest));
    }

    #[inline]
    fn save(&mut self, save: impl FnOnce(&mut History, Newest) -> Option<VersionKey>) {
        if self.events.is_pending.load(Ordering::Relaxed) {
            self.handle_events();
        }
        if let Some((&live, _)) = self.live.last_key_value()
            && let Some(key) = save(&mut self.history, Newest { live, made: self.newest })
        {
            self.assign(key, live);
            self.check_versions(CHECKED_PER_SAVE);
        }
    }

    fn handle_events(&mut self) {
        for event in self.events.take() {
            match event {
                Event::Added(number) => {
                    self.newest = number;
                    self.live.insert(number, Holdings::default());
                }
                Event::Limited(number, limit) => {
                    self.limit = limit;
                    if let Some(holdings) = self.live.get_mut(&number).filter(|held| !held.is_revocable) {
                        holdings.is_revocable = true;
                        self.revocable_bytes += holdings.bytes;
                    }
                }
                Event::Dropped(number) => {
                    self.revoked.remove(&number);
                    self.release(number);
                }
            }
        }
    }

    /// Adds a version to the holdings of a pin.
    fn assign(&mut self, key: VersionKey, pin: PinNumber) {
        let holdings = self.live.get_mut(&pin).expect("versions are assigned to live pins");
        holdings.bytes += key.bytes;
        if holdings.is_revocable {
            self.revocable_bytes += key.bytes;
        }
        if holdings.is_expendable {
            self.expendable_bytes += key.bytes;
        }
        holdings.versions.push(key);
    }

    fn release(&mut self, pin: PinNumber) {
        let Some(Holdings { versions, bytes, is_revocable, is_expendable }) = self.live.remove(&pin) else {
            return;
        };
        if is_expendable {
            self.expendable_bytes -= PIN_BYTES + bytes;
        }
        if is_revocable {
            self.revocable_bytes -= bytes;
        }
        if self.live.is_empty() && self.history.len() <= scaled(CHECKED_PER_STEP) {
            self.history = History::default();
            self.unchecked.clear();
        } else if !versions.is_empty() {
            self.unchecked.push(versions);
        }
    }

    /// Frees up to `count` unchecked versions, or assigns them to older pins. Then enforces the limit: apply never waits for a
    /// reader.
    fn check_versions(&mut self, count: usize) {
        for _ in 0..count {
            let Some(key) = self.unchecked.last_mut().and_then(Vec::pop) else { break };
            self.unchecked.pop_if(|versions| versions.is_empty());
            match self.live.range(self.history.needed_by(&key)).next_back() {
                Some((&pin, _)) => self.assign(key, pin),
                None => self.history.free(key),
            }
        }
        while self.expendable_bytes > self.expendable_limit {
            let oldest = self.live.iter().find(|(_, holdings)| holdings.is_expendable);
            let (&oldest, _) = oldest.expect("the bytes are those of expendable pins");
            self.revoked.insert(oldest);
            self.release(oldest);
        }
        while self.revocable_bytes > self.limit {
            self.revoke_largest();
        }
    }

    /// Revokes the pin that holds the most, and the others that need its largest version. They would inherit its holdings.
    fn revoke_largest(&mut self) {
        let revocable = self.live.values().filter(|holdings| holdings.is_revocable);
        let versions = revocable.max_by_key(|holdings| holdings.bytes).map(|holdings| &holdings.versions);
        let largest = versions.into_iter().flatten().max_by_key(|key| key.bytes);
        let sharing = self.history.needed_by(largest.expect("the bytes are those of revocable pins"));
        let revocable = self.live.range(sharing).filter(|(_, holdings)| holdings.is_revocable);
        for pin in revocable.map(|(&pin, _)| pin).collect::<Vec<_>>() {
            self.revoked.insert(pin);
            self.release(pin);
        }
    }
}
