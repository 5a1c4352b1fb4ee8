//! What a store has of a cluster, by the names of its files.

use crate::{SavedLog, SavedSnapshot};

/// The backups of one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    pub cluster_id: u64,
    /// Oldest first.
    pub snapshots: Vec<SavedSnapshot>,
    /// By the first entry. Files may overlap: then they have the same entries.
    pub log: Vec<SavedLog>,
}

/// Entries that are missing between two files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Hole {
    /// The last entry before it.
    pub after: u64,
    /// The first entry behind it.
    pub next: u64,
}

impl Contents {
    /// Sorts what was listed.
    pub fn new(cluster_id: u64, mut snapshots: Vec<SavedSnapshot>, mut log: Vec<SavedLog>) -> Contents {
        snapshots.sort_unstable();
        log.sort_unstable();
        Contents { cluster_id, snapshots, log }
    }

    /// The last entry that can be reached from the state after the entry `index`.
    pub fn reach(&self, index: u64) -> u64 {
        let follows =
            |end: u64, file: &SavedLog| if file.first <= end + 1 { end.max(file.last) } else { end };
        self.log.iter().fold(index, follows)
    }

    /// The newest snapshot that a server has read back and found good.
    pub fn newest_checked(&self) -> Option<&SavedSnapshot> {
        self.snapshots.iter().rev().find(|snapshot| snapshot.is_checked)
    }

    /// The last entry in any file.
    pub fn end(&self) -> u64 {
        let snapshots = self.snapshots.iter().map(|snapshot| snapshot.index);
        snapshots.chain(self.log.iter().map(|file| file.last)).max().unwrap_or(0)
    }

    /// The entries that cannot be brought back, between the oldest snapshot and the end.
    pub fn holes(&self) -> Vec<Hole> {
        let Some(oldest) = self.snapshots.first() else { return Vec::new() };
        let mut holes = Vec::new();
        let mut end = oldest.index;
        // A snapshot behind a hole has what it left out, and nobody can see the states between.
        for file in self.log.iter().filter(|file| file.last > oldest.index) {
            if file.first > end + 1 {
                holes.push(Hole { after: end, next: file.first });
            }
            end = end.max(file.last);
        }
        holes
    }

    /// Whether the newest snapshot and the log bring back everything up to the end.
    pub fn is_whole(&self) -> bool {
        self.snapshots.last().is_some_and(|newest| self.reach(newest.index) >= self.end())
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Snapshots by index and second, files of the log by first and last entry.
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
    fn a_log_without_a_snapshot_brings_nothing_back() {
        assert!(!contents(&[], &[(1, 9)]).is_whole() && !contents(&[], &[]).is_whole());
        assert!(contents(&[(9, 1)], &[]).is_whole());
        assert!(!contents(&[(9, 1)], &[(11, 12)]).is_whole());
    }
}
