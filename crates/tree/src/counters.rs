//! The 32-bit counters of a znode, and their behaviour at the end of their range (semantics, "Counters").
//!
//! A negative stored cversion means that the sequence numbers are used up. It still counts, so that every change of the children
//! changes the Stat. Below [`Settings::BOUNDED_COUNTERS`], all counters simply wrap.

use ostler_types::CreateMode;

use crate::znodes::Meta;
use crate::{KeeperOperation, Operation, Settings, State};

/// The first sequence number that is reported. The remaining ones last 17 days at 100 creates a second.
const HIGH_SEQUENCE_NUMBER: u32 = 2_000_000_000;
/// The first block number that ClickHouse before 26.4 mishandles (`MAX_BLOCK_NUMBER`, ClickHouse #102243).
const END_OF_BLOCK_NUMBERS: u32 = 1_000_000_000;
/// The first block number that is reported. The remaining ones last 11 days at 100 inserts a second.
const HIGH_BLOCK_NUMBER: u32 = 900_000_000;
/// More changes of one counter than can be logged and not yet applied: their commands would take over a gigabyte of memory.
const MAX_UNAPPLIED_CHANGES: i32 = 50_000_000;
/// The expected version that matches every version.
const ANY_VERSION: i32 = -1;

impl State {
    /// Whether a counter is so far advanced that the state needs [`Settings::BOUNDED_COUNTERS`].
    pub fn has_high_counters(&self) -> bool {
        self.tree.with_high_counters().next().is_some()
    }

    /// Whether an operation that is logged now may take a sequence number after the last, or produce version -1, unless counters
    /// are bounded.
    pub fn may_wrap(&self, operation: &Operation<'_>) -> bool {
        let meta = |path| self.tree.znodes.lookup(path).map(|id| self.tree.znodes.get(id).meta());
        let is_late = |version| (-MAX_UNAPPLIED_CHANGES..ANY_VERSION).contains(&version);
        match *operation {
            Operation::Create { path, flags, .. }
            | Operation::Keeper(KeeperOperation::CreateIfNotExists { path, flags, .. }) => {
                let parent = path.rsplit_once('/').and_then(|(parent, _)| meta(parent));
                CreateMode::from_flags(flags).is_some_and(CreateMode::is_sequential)
                    && parent.is_some_and(|it| !(0..=i32::MAX - MAX_UNAPPLIED_CHANGES).contains(&it.cversion))
            }
            Operation::SetData { path, .. } => meta(path).is_some_and(|it| is_late(it.version)),
            Operation::SetAcl { path, .. } => meta(path).is_some_and(|it| is_late(it.aversion)),
            Operation::Multi(ref operations) => operations.iter().any(|it| self.may_wrap(it)),
            _ => false,
        }
    }

    /// Returns the parents that have few sequence numbers left, each with that count.
    pub fn sequence_shortages(&self) -> impl Iterator<Item = (String, u32)> {
        self.tree.with_high_counters().filter_map(|id| {
            let next = self.tree.znodes.get(id).meta().cversion.cast_unsigned();
            let path = (next >= HIGH_SEQUENCE_NUMBER).then(|| self.tree.znodes.path(id))?;
            Some((if path.is_empty() { "/".to_owned() } else { path }, (1_u32 << 31).saturating_sub(next)))
        })
    }

    /// Returns the partitions of ClickHouse tables that have few block numbers left, each with that count.
    pub fn block_shortages(&self) -> impl Iterator<Item = (String, u32)> {
        self.tree.with_notable_counters().filter_map(|id| {
            let next = self.tree.znodes.get(id).meta().cversion.cast_unsigned();
            let path = (next >= HIGH_BLOCK_NUMBER).then(|| self.tree.znodes.path(id))?;
            path.contains("/block_numbers/").then(|| (path, END_OF_BLOCK_NUMBERS.saturating_sub(next)))
        })
    }
}

impl Meta {
    /// Whether a counter is high, or would be as a block number.
    #[inline]
    pub(crate) fn has_notable_counter(&self) -> bool {
        self.cversion.cast_unsigned() >= HIGH_BLOCK_NUMBER || self.version.min(self.aversion) < ANY_VERSION
    }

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
