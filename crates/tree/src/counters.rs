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

/// The parents that have few sequence numbers left, or none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SequenceShortage {
    /// Whether they have none.
    pub is_exhausted: bool,
    /// Sorted.
    pub parents: Vec<String>,
}

impl State {
    /// Whether a counter is so far advanced that the state needs [`Settings::BOUNDED_COUNTERS`].
    pub fn has_high_counters(&self) -> bool {
        self.tree.with_high_counters().next().is_some()
    }

    /// Returns the exhausted parents and then the nearly exhausted ones, omitting empty groups.
    pub fn sequence_shortages(&self) -> Vec<SequenceShortage> {
        let mut groups =
            [true, false].map(|is_exhausted| SequenceShortage { is_exhausted, parents: Vec::new() });
        for id in self.tree.with_high_counters() {
            let next = self.tree.znodes.get(id).meta().cversion;
            if next.cast_unsigned() >= HIGH_SEQUENCE_NUMBER {
                let path = self.tree.znodes.path(id);
                groups[usize::from(next >= 0)].parents.push(if path.is_empty() {
                    "/".to_owned()
                } else {
                    path
                });
            }
        }
        groups.iter_mut().for_each(|group| group.parents.sort_unstable());
        groups.into_iter().filter(|group| !group.parents.is_empty()).collect()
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
