//! Admission control: reports a simulated server's disk space and memory to its frontends, as a real server does.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use ostler_engine::Admission;
use ostler_storage::Space;
use ostler_types::time::MonoTime;

#[derive(Debug)]
pub(crate) struct AdmissionGate {
    /// A [`Space`].
    log: AtomicU8,
    has_memory: AtomicBool,
    is_quorum_full: AtomicBool,
}

impl Default for AdmissionGate {
    fn default() -> Self {
        AdmissionGate {
            log: AtomicU8::new(Space::Ok as u8),
            has_memory: AtomicBool::new(true),
            is_quorum_full: AtomicBool::new(false),
        }
    }
}

impl AdmissionGate {
    /// Sets the state of the log's disk. Returns whether ordinary writes had space before.
    pub(crate) fn set_space(&self, space: Space) -> bool {
        self.log.swap(space as u8, Ordering::Relaxed) == Space::Ok as u8
    }

    /// Returns whether there is disk space for ordinary writes.
    pub(crate) fn has_capacity(&self) -> bool {
        self.log.load(Ordering::Relaxed) == Space::Ok as u8
    }

    /// Records whether too few voters have disk space to form a quorum.
    pub(crate) fn set_quorum_full(&self, is_full: bool) {
        self.is_quorum_full.store(is_full, Ordering::Relaxed);
    }

    /// Records whether there is memory for the tree to grow.
    pub(crate) fn set_memory(&self, has_memory: bool) {
        self.has_memory.store(has_memory, Ordering::Relaxed);
    }
}

impl Admission for AdmissionGate {
    fn writes_allowed(&self) -> bool {
        self.has_capacity() && !self.is_quorum_full.load(Ordering::Relaxed)
    }

    fn deletes_allowed(&self) -> bool {
        self.has_capacity() || self.log.load(Ordering::Relaxed) == Space::Scarce as u8
    }

    fn growth_allowed(&self) -> bool {
        self.has_memory.load(Ordering::Relaxed)
    }

    fn connect_allowed(&self, renew: bool, _now: MonoTime) -> bool {
        renew || self.deletes_allowed()
    }
}
