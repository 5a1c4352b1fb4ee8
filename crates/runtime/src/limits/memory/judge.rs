//! Decides whether the tree may grow.

use ostler_tree::footprint;

use super::bounds::Room;

/// How much memory there is for a larger tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Supply {
    #[default]
    Enough,
    /// People should know.
    Low,
    /// The tree must not grow.
    Short,
}

/// Remembers what was decided, so that a decision at the limit does not change all the time.
///
/// Deletes return little memory to the system: the allocator keeps it for the next znodes. So the tree may grow back to its largest
/// size although the process is inside the reserve.
#[derive(Debug, Default)]
pub(super) struct Judge {
    supply: Supply,
    /// The largest size of the tree since memory was last plentiful.
    peak: u64,
    /// The size of the tree when memory became short.
    short_at: u64,
    is_overdrawn: bool,
}

/// The memory of a tree with so many znodes and bytes of paths and data.
pub(crate) fn tree_bytes(znodes: u64, data_bytes: u64) -> u64 {
    znodes * footprint::ZNODE + data_bytes
}

impl Judge {
    /// `tree` returns the size of the tree; it is not called while memory is plentiful.
    pub(super) fn judge(&mut self, room: &Room, tree: impl FnOnce() -> u64) -> Supply {
        let (left, reserve) = (room.left(), room.reserve());
        let enough = if self.supply > Supply::Enough { reserve * 5 / 2 } else { reserve * 2 };
        if left >= reserve * 3 {
            *self = Judge::default();
            return self.supply;
        }
        let tree = tree();
        self.peak = self.peak.max(tree);
        let was_short = self.supply == Supply::Short;
        // Leaving a shortage takes more than avoiding one.
        let is_short = if was_short {
            left < reserve * 5 / 8 || left < reserve * 3 / 2 && tree + reserve / 16 >= self.peak
        } else {
            left < reserve / 2 || left < reserve && tree >= self.peak
        };
        if !was_short {
            self.short_at = tree;
        }
        self.is_overdrawn = left < reserve / 2 && tree > self.short_at + reserve / 4;
        self.supply = match left {
            _ if is_short => Supply::Short,
            left if left < enough => Supply::Low,
            _ => Supply::Enough,
        };
        self.supply
    }

    /// Whether the tree has gone on growing during a shortage until half of the reserve is gone. Writes are judged against the state
    /// before the writes in flight, so a sequence of them can grow the tree although none seems to. From here on no write may store
    /// anything.
    pub(super) fn is_overdrawn(&self) -> bool {
        self.is_overdrawn
    }
}

#[cfg(test)]
mod tests {
    use super::super::bounds::Whose;
    use super::*;

    const MIB: u64 = 1 << 20;

    /// With 100 MiB the reserve is 12.5.
    fn judge(judge: &mut Judge, used_mib: u64, tree_mib: u64) -> Supply {
        let room = Room { limit: 100 * MIB, used: used_mib * MIB, whose: Whose::Container };
        judge.judge(&room, || tree_mib * MIB)
    }

    #[test]
    fn people_hear_early_and_growth_ends_before_the_limit() {
        let mut all = Judge::default();
        let supplies = [(20, 10), (74, 50), (76, 51), (80, 55), (87, 60), (88, 61)]
            .map(|(used, tree)| judge(&mut all, used, tree));
        assert_eq!(
            supplies,
            [Supply::Enough, Supply::Enough, Supply::Low, Supply::Low, Supply::Low, Supply::Short]
        );
    }

    #[test]
    fn a_decision_at_the_limit_stays() {
        let mut all = Judge::default();
        assert_eq!(judge(&mut all, 88, 61), Supply::Short);
        for used in [87, 88, 86, 82] {
            assert_eq!(judge(&mut all, used, 61), Supply::Short, "{used}");
        }
        assert_eq!(judge(&mut all, 81, 61), Supply::Low);
        assert_eq!(judge(&mut all, 84, 61), Supply::Low, "only the reserve counts again");
        assert_eq!(judge(&mut all, 70, 61), Supply::Low);
        assert_eq!(judge(&mut all, 68, 61), Supply::Enough);
    }

    #[test]
    fn what_is_deleted_can_be_created_again_although_the_system_gets_nothing_back() {
        let mut all = Judge::default();
        assert_eq!(judge(&mut all, 88, 61), Supply::Short);
        assert_eq!(judge(&mut all, 88, 60), Supply::Low);
        assert_eq!(judge(&mut all, 88, 60), Supply::Low);
        assert_eq!(judge(&mut all, 88, 61), Supply::Short);
        assert_eq!(judge(&mut all, 88, 50), Supply::Low);
        // Other data does not fit into the freed memory, or buffers are large for a moment.
        assert_eq!(judge(&mut all, 94, 55), Supply::Short);
        assert_eq!(judge(&mut all, 93, 55), Supply::Short);
        assert_eq!(judge(&mut all, 90, 55), Supply::Low);
        assert_eq!(judge(&mut all, 90, 61), Supply::Short);
    }

    #[test]
    fn deletes_count_although_memory_was_not_short_since_the_start() {
        let mut all = Judge::default();
        assert_eq!(judge(&mut all, 78, 61), Supply::Low);
        assert_eq!(judge(&mut all, 89, 30), Supply::Low, "the buffers for the deletes are in use now");
        assert_eq!(judge(&mut all, 89, 60), Supply::Low);
        assert_eq!(judge(&mut all, 89, 61), Supply::Short);
        // The memory goes back to the system, and something else takes it.
        assert_eq!(judge(&mut all, 20, 5), Supply::Enough);
        assert_eq!(judge(&mut all, 89, 5), Supply::Short);
    }

    #[test]
    fn a_tree_that_grows_far_into_the_reserve_while_memory_is_short_is_overdrawn() {
        let mut all = Judge::default();
        let overdrawn = [(88, 61), (96, 61), (90, 63), (94, 66), (94, 61)].map(|(used, tree)| {
            assert_eq!(judge(&mut all, used, tree), Supply::Short);
            all.is_overdrawn()
        });
        assert_eq!(overdrawn, [false, false, false, true, false]);
    }
}
