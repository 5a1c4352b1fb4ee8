//! The backups of one cluster, derived from the file names in the store.

use crate::{SavedLog, SavedSnapshot};

/// The backups of one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    pub cluster_id: u64,
    /// Oldest first.
    pub snapshots: Vec<SavedSnapshot>,
    /// Sorted by first entry. Overlapping files agree, unless two copies of the cluster wrote at the same moment.
    pub log: Vec<SavedLog>,
}

/// A gap in the archived log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Hole {
    /// Index of the last entry before the gap.
    pub after: u64,
    /// Index of the first entry after the gap.
    pub next: u64,
}

impl Contents {
    /// Sorts the listed files.
    pub fn new(cluster_id: u64, mut snapshots: Vec<SavedSnapshot>, mut log: Vec<SavedLog>) -> Contents {
        snapshots.sort_unstable();
        log.sort_unstable();
        Contents { cluster_id, snapshots, log }
    }

    /// Returns the last index reachable by replaying the archived log after entry `index`.
    pub fn reach(&self, index: u64) -> u64 {
        let follows =
            |end: u64, file: &SavedLog| if file.first <= end + 1 { end.max(file.last) } else { end };
        self.log.iter().fold(index, follows)
    }

    /// Returns the highest index in any file.
    pub fn end(&self) -> u64 {
        let snapshots = self.snapshots.iter().map(|snapshot| snapshot.index);
        snapshots.chain(self.log.iter().map(|file| file.last)).max().unwrap_or(0)
    }

    /// Returns the gaps in the log after the oldest snapshot.
    pub fn holes(&self) -> Vec<Hole> {
        let Some(oldest) = self.snapshots.first() else { return Vec::new() };
        let mut holes = Vec::new();
        let mut end = oldest.index;
        // A later snapshot includes the effects of the missing entries, but the states in between cannot be restored.
        for file in self.log.iter().filter(|file| file.last > oldest.index) {
            if file.first > end + 1 {
                holes.push(Hole { after: end, next: file.first });
            }
            end = end.max(file.last);
        }
        holes
    }

    /// Whether the newest snapshot and the log can restore the state up to [`end`](Self::end).
    pub fn is_whole(&self) -> bool {
        self.snapshots.last().is_some_and(|newest| self.reach(newest.index) >= self.end())
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Builds contents from snapshots as (index, second) and log files as (first, last).
    pub(crate) fn contents(snapshots: &[(u64, u64)], log: &[(u64, u64)]) -> Contents {
        let snapshot = |&(index, second): &(u64, u64)| SavedSnapshot {
            cluster_id: 1,
            index,
            created_ms: second * 1_000,
            bytes: 10,
            is_checked: true,
        };
        let file =
            |&(first, last): &(u64, u64)| SavedLog { cluster_id: 1, first, last, read_ms: 0, bytes: 1 };
        Contents::new(1, snapshots.iter().map(snapshot).collect(), log.iter().map(file).collect())
    }

    #[test]
    fn overlapping_files_make_one_log_and_holes_are_found() {
        let whole = contents(&[(10, 1)], &[(11, 20), (5, 12), (15, 30), (31, 31)]);
        assert_eq!((whole.reach(10), whole.end(), whole.holes(), whole.is_whole()), (31, 31, vec![], true));

        let with_hole = contents(&[(10, 1)], &[(11, 20), (23, 30)]);
        assert_eq!((with_hole.reach(10), with_hole.reach(22)), (20, 30));
        assert_eq!(with_hole.holes(), [Hole { after: 20, next: 23 }]);
        assert!(!with_hole.is_whole());

        let closed = contents(&[(10, 1), (25, 2)], &[(11, 20), (23, 30)]);
        assert!(closed.is_whole(), "every moment from entry 25 on can be brought back");
        assert_eq!(closed.holes().len(), 1, "those between still cannot");
    }

    #[test]
    fn a_log_without_a_snapshot_is_not_restorable() {
        assert!(!contents(&[], &[(1, 9)]).is_whole() && !contents(&[], &[]).is_whole());
        assert!(contents(&[(9, 1)], &[]).is_whole());
        assert!(!contents(&[(9, 1)], &[(11, 12)]).is_whole());
    }
}
