//! Decides which writes a server accepts while its log, or that of another voter, is short of disk space.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8};

use ostler_engine::SpaceElsewhere;
use ostler_storage::Space;

/// The disk space of the ensemble's logs as one server knows it. Read for every write.
#[derive(Debug)]
pub struct LogSpace {
    /// A [`Space`].
    local: AtomicU8,
    /// A [`SpaceElsewhere`].
    elsewhere: AtomicU8,
    is_quorum_full: AtomicBool,
}

impl Default for LogSpace {
    fn default() -> Self {
        LogSpace {
            local: AtomicU8::new(Space::Ok as u8),
            elsewhere: AtomicU8::new(SpaceElsewhere::No as u8),
            is_quorum_full: AtomicBool::new(false),
        }
    }
}

impl LogSpace {
    /// Records the space of this server's log. Returns whether it had space for ordinary writes before.
    pub fn set_local(&self, space: Space) -> bool {
        self.local.swap(space as u8, Relaxed) == Space::Ok as u8
    }

    pub fn set_elsewhere(&self, space: SpaceElsewhere) {
        self.elsewhere.store(space as u8, Relaxed);
    }

    /// Records whether too few voters have disk space to form a quorum.
    pub fn set_quorum_full(&self, is_full: bool) {
        self.is_quorum_full.store(is_full, Relaxed);
    }

    /// Whether this server's log has space for ordinary writes.
    #[inline]
    pub fn has_local(&self) -> bool {
        self.local.load(Relaxed) == Space::Ok as u8
    }

    #[inline]
    pub fn writes_allowed(&self) -> bool {
        (self.has_local() || self.elsewhere.load(Relaxed) == SpaceElsewhere::Confirmed as u8)
            && !self.is_quorum_full.load(Relaxed)
    }

    pub fn deletes_allowed(&self) -> bool {
        [Space::Ok as u8, Space::Scarce as u8].contains(&self.local.load(Relaxed))
    }

    pub fn awaits_space_reports(&self) -> bool {
        !self.has_local() && self.elsewhere.load(Relaxed) == SpaceElsewhere::Presumed as u8
    }
}
