//! Decides whether the tree may grow.

use super::bounds::MemoryUsage;

/// Level of memory pressure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemoryPressure {
    #[default]
    Enough,
    /// Memory is low enough to warn operators.
    Low,
    /// The tree must not grow.
    Short,
}

/// Derives the pressure level with hysteresis, so that it does not flap at the limit.
///
/// Deletes return little memory to the system: the allocator keeps it for the next znodes. So the tree may grow back to its largest
/// size although the process is inside the reserve, down to its [floor](MemoryUsage::floor).
#[derive(Debug, Default)]
pub(super) struct PressureDetector {
    supply: MemoryPressure,
    /// The largest size of the tree since memory was last plentiful.
    peak: u64,
    /// The size of the tree when memory became short.
    short_at: u64,
    is_overdrawn: bool,
}

impl PressureDetector {
    /// `tree` returns the size of the tree; it is not called while memory is plentiful.
    pub(super) fn update(&mut self, room: &MemoryUsage, tree: impl FnOnce() -> u64) -> MemoryPressure {
        let (left, reserve, floor) = (room.left(), room.reserve(), room.floor());
        let enough = if self.supply > MemoryPressure::Enough { reserve * 5 / 2 } else { reserve * 2 };
        if left >= reserve * 3 {
            *self = PressureDetector::default();
            return self.supply;
        }
        let tree = tree();
        self.peak = self.peak.max(tree);
        let was_short = self.supply == MemoryPressure::Short;
        // Leaving a shortage takes more than avoiding one.
        let is_short = if was_short {
            left < floor + reserve / 8 || left < reserve * 3 / 2 && tree + reserve / 16 >= self.peak
        } else {
            left < floor || left < reserve && tree >= self.peak
        };
        if !was_short {
            self.short_at = tree;
        }
        self.is_overdrawn = left < reserve / 2 && tree > self.short_at + reserve / 4;
        self.supply = match left {
            _ if is_short => MemoryPressure::Short,
            left if left < enough => MemoryPressure::Low,
            _ => MemoryPressure::Enough,
        };
        self.supply
    }

    /// Returns whether the tree has kept growing during a shortage until half of the reserve is used. Writes are
    /// checked against the state before the writes in flight, so a sequence of them can grow the tree although none
    /// seems to. While this is set, no write may store data.
    pub(super) fn is_overdrawn(&self) -> bool {
        self.is_overdrawn
    }
}

#[cfg(test)]
mod tests {
    use super::super::bounds::LimitSource;
    use super::*;

    const MIB: u64 = 1 << 20;

    /// With 100 MiB the reserve is 12.5.
    fn pressure(detector: &mut PressureDetector, used_mib: u64, tree_mib: u64) -> MemoryPressure {
        let room =
            MemoryUsage { limit: 100 * MIB, used: used_mib * MIB, sockets: 0, whose: LimitSource::Container };
        detector.update(&room, || tree_mib * MIB)
    }

    #[test]
    fn warns_early_and_stops_growth_before_the_limit() {
        let mut all = PressureDetector::default();
        let supplies = [(20, 10), (74, 50), (76, 51), (80, 55), (87, 60), (88, 61)]
            .map(|(used, tree)| pressure(&mut all, used, tree));
        assert_eq!(
            supplies,
            [
                MemoryPressure::Enough,
                MemoryPressure::Enough,
                MemoryPressure::Low,
                MemoryPressure::Low,
                MemoryPressure::Low,
                MemoryPressure::Short
            ]
        );
    }

    #[test]
    fn the_level_does_not_flap_at_the_limit() {
        let mut all = PressureDetector::default();
        assert_eq!(pressure(&mut all, 88, 61), MemoryPressure::Short);
        for used in [87, 88, 86, 82] {
            assert_eq!(pressure(&mut all, used, 61), MemoryPressure::Short, "{used}");
        }
        assert_eq!(pressure(&mut all, 81, 61), MemoryPressure::Low);
        assert_eq!(pressure(&mut all, 84, 61), MemoryPressure::Low, "only the reserve counts again");
        assert_eq!(pressure(&mut all, 70, 61), MemoryPressure::Low);
        assert_eq!(pressure(&mut all, 68, 61), MemoryPressure::Enough);
    }

    #[test]
    fn deleted_data_can_be_recreated_although_usage_does_not_drop() {
        let mut all = PressureDetector::default();
        assert_eq!(pressure(&mut all, 88, 61), MemoryPressure::Short);
        assert_eq!(pressure(&mut all, 88, 60), MemoryPressure::Low);
        assert_eq!(pressure(&mut all, 88, 60), MemoryPressure::Low);
        assert_eq!(pressure(&mut all, 88, 61), MemoryPressure::Short);
        assert_eq!(pressure(&mut all, 88, 50), MemoryPressure::Low);
        // Other data does not fit into the freed memory, or buffers are large for a moment.
        assert_eq!(pressure(&mut all, 91, 55), MemoryPressure::Short);
        assert_eq!(pressure(&mut all, 90, 55), MemoryPressure::Short);
        assert_eq!(pressure(&mut all, 89, 55), MemoryPressure::Low);
        assert_eq!(pressure(&mut all, 89, 61), MemoryPressure::Short);
    }

    #[test]
    fn deletes_count_although_memory_was_not_short_since_the_start() {
        let mut all = PressureDetector::default();
        assert_eq!(pressure(&mut all, 78, 61), MemoryPressure::Low);
        assert_eq!(
            pressure(&mut all, 89, 30),
            MemoryPressure::Low,
            "the buffers for the deletes are in use now"
        );
        assert_eq!(pressure(&mut all, 89, 60), MemoryPressure::Low);
        assert_eq!(pressure(&mut all, 89, 61), MemoryPressure::Short);
        // The memory is returned to the system, and then used for something else.
        assert_eq!(pressure(&mut all, 20, 5), MemoryPressure::Enough);
        assert_eq!(pressure(&mut all, 89, 5), MemoryPressure::Short);
    }

    #[test]
    fn a_tree_that_grows_far_into_the_reserve_while_memory_is_short_is_overdrawn() {
        let mut all = PressureDetector::default();
        let overdrawn = [(88, 61), (96, 61), (90, 63), (94, 66), (94, 61)].map(|(used, tree)| {
            assert_eq!(pressure(&mut all, used, tree), MemoryPressure::Short);
            all.is_overdrawn()
        });
        assert_eq!(overdrawn, [false, false, false, true, false]);
    }
}
