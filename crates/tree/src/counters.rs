//! The 32-bit counters of a znode, and their behaviour at the end of their range (semantics, "Counters").
//!
//! A negative stored cversion means that the sequence numbers are used up. It still counts, so that every change of the children
//! changes the Stat. Below [`Settings::BOUNDED_COUNTERS`], all counters simply wrap.

use crate::znodes::Meta;
use crate::{Settings, State};

/// The first sequence number that is reported. The remaining ones last 17 days at 100 creates a second.
const HIGH_SEQUENCE_NUMBER: u32 = 2_000_000_000;
/// The expected version that matches every version.
const ANY_VERSION: i32 = -1;

impl State {
    /// Whether a counter is so far advanced that the state needs [`Settings::BOUNDED_COUNTERS`].
    pub fn has_high_counters(&self) -> bool {
        self.tree.with_high_counters().next().is_some()
    }

    /// Returns the parents that have few sequence numbers left, each with that count.
    pub fn sequence_shortages(&self) -> impl Iterator<Item = (String, u32)> {
        self.tree.with_high_counters().filter_map(|id| {
            let next = self.tree.znodes.get(id).meta().cversion.cast_unsigned();
            let path = (next >= HIGH_SEQUENCE_NUMBER).then(|| self.tree.znodes.path(id))?;
            Some((if path.is_empty() { "/".to_owned() } else { path }, (1_u32 << 31).saturating_sub(next)))
        })
    }
}

impl Meta {
    /// Versions of -1 do not count, since `/zookeeper/config` has them.
    #[inline]
    pub(crate) fn has_high_counter(&self) -> bool {
        self.cversion.cast_unsigned() >= HIGH_SEQUENCE_NUMBER || self.version.min(self.aversion) < ANY_VERSION
    }
}

impl Settings {
    pub fn has_bounded_counters(&self) -> bool {
        self.feature_level >= Settings::BOUNDED_COUNTERS
    }

    /// Returns the data version or ACL version after a change.
    pub(crate) fn next_version(&self, version: i32) -> i32 {
        self.usable_version(version.wrapping_add(1))
    }

    /// Skips the version on which a write cannot be conditional.
    pub(crate) fn usable_version(&self, version: i32) -> i32 {
        if version == ANY_VERSION && self.has_bounded_counters() { 0 } else { version }
    }

    /// Returns the stored cversion after a create. The Stat shows twice that value, and so not its sign.
    pub(crate) fn next_cversion(&self, cversion: i32) -> i32 {
        if cversion == -1 && self.has_bounded_counters() { i32::MIN } else { cversion.wrapping_add(1) }
    }

    pub(crate) fn later_cversion(&self, one: i32, other: i32) -> i32 {
        if self.has_bounded_counters() {
            one.cast_unsigned().max(other.cast_unsigned()).cast_signed()
        } else {
            later(one, other)
        }
    }
}

/// The later of two numbers that wrap.
pub(crate) fn later(one: i32, other: i32) -> i32 {
    if other.wrapping_sub(one) > 0 { other } else { one }
}
