//! The retention policy for backups.

use std::time::Duration;

use crate::{Contents, SavedLog, SavedSnapshot};

/// Number of verified snapshots kept regardless of age: one to restore from, and spares in case the store corrupts it.
const ALWAYS_KEPT: usize = 3;

/// Returns the files that are not needed for a point-in-time restore within the last `keep`. Only verified snapshots
/// count as restore points.
///
/// As a guard against wrong clocks, it also keeps as many snapshots as `keep` produces at one per `interval`.
pub fn expired(contents: &Contents, keep: Duration, interval: Duration, now_ms: u64) -> Vec<String> {
    let Contents { snapshots, log, .. } = contents;
    let is_good = |saved: &&SavedSnapshot| saved.is_checked && saved.is_dated_by(now_ms);
    let good: Vec<&SavedSnapshot> = snapshots.iter().filter(is_good).collect();
    let since_ms = now_ms.saturating_sub(keep.as_millis() as u64);
    // Restoring the start of the period needs the preceding snapshot.
    let is_old = |at: usize| good.get(at + 1).is_some_and(|next| next.created_ms <= since_ms);
    let made = keep.as_millis() / interval.as_millis().max(1) + 1;
    let removable = good.len().saturating_sub(ALWAYS_KEPT.max(usize::try_from(made).unwrap_or(usize::MAX)));
    let expiring = (0..removable).take_while(|&at| is_old(at)).count();
    let Some(&oldest_kept) = good.get(expiring) else { return Vec::new() };
    let expiring = if expiring == 0 { 0 } else { snapshots.partition_point(|saved| saved < oldest_kept) };
    let (expiring, left) = snapshots.split_at(expiring);
    // Marker files are removed before their snapshots, so that a crash leaves no orphaned markers.
    let notes = expiring.iter().filter(|snapshot| snapshot.is_checked).map(SavedSnapshot::checked_name);
    let files = expiring.iter().map(SavedSnapshot::name);
    // Servers recognize their history by the last file.
    let end = log.iter().map(|file| file.last).max();
    let log =
        log.iter().filter(|file| file.last <= left[0].index && Some(file.last) != end).map(SavedLog::name);
    notes.chain(files).chain(log).collect()
}

#[cfg(test)]
mod tests {
    use super::super::contents::tests::contents;
    use super::*;

    const HOUR: u64 = 3_600;

    fn left(
        snapshots: &[(u64, u64)],
        log: &[(u64, u64)],
        keep_hours: u64,
        now_hours: u64,
    ) -> (Vec<u64>, Vec<u64>) {
        let contents = contents(snapshots, log);
        let [keep, interval] = [keep_hours, 1].map(|hours| Duration::from_secs(hours * HOUR));
        let expiring = expired(&contents, keep, interval, now_hours * HOUR * 1_000);
        let is_left = |name: &String| !expiring.contains(name);
        let snapshots = contents.snapshots.iter().filter(|file| is_left(&file.name())).map(|file| file.index);
        let log = contents.log.iter().filter(|file| is_left(&file.name())).map(|file| file.first);
        (snapshots.collect(), log.collect())
    }

    #[test]
    fn the_whole_retention_period_stays_restorable() {
        let snapshots: Vec<(u64, u64)> = (0..10).map(|at| (at * 100, at * HOUR)).collect();
        let log: Vec<(u64, u64)> = (0..100).map(|at| (at * 10 + 1, at * 10 + 10)).collect();
        let (kept, log) = left(&snapshots, &log, 5, 9);
        assert_eq!(kept, [400, 500, 600, 700, 800, 900], "from the fourth hour on");
        assert_eq!(log.first(), Some(&401), "a snapshot needs the log behind it");
    }

    #[test]
    fn the_last_snapshots_stay_however_old_they_are() {
        let snapshots = [(100, HOUR), (200, 2 * HOUR), (300, 3 * HOUR), (400, 4 * HOUR)];
        assert_eq!(left(&snapshots, &[(1, 100), (101, 250)], 1, 1_000_000), (vec![200, 300, 400], vec![101]));
        assert_eq!(left(&snapshots[..2], &[(1, 150)], 1, 1_000_000), (vec![100, 200], vec![1]));
        assert_eq!(left(&[], &[(1, 150)], 1, 1_000_000), (vec![], vec![1]), "nobody knows what it is for");
        assert_eq!(left(&snapshots, &[], 1, 0).0.len(), 4, "a clock that is far behind removes nothing");
    }

    #[test]
    fn the_last_log_file_of_an_idle_cluster_stays() {
        let snapshots = [1, 2, 3, 4].map(|hour| (100, hour * HOUR));
        assert_eq!(left(&snapshots, &[(1, 50), (51, 100)], 1, 1_000), (vec![100; 3], vec![51]));
    }

    #[test]
    fn a_clock_that_is_far_ahead_removes_no_more_than_is_made() {
        let snapshots: Vec<(u64, u64)> = (0..10).map(|at| (at * 100, at * HOUR)).collect();
        assert_eq!(left(&snapshots, &[], 9, 1_000_000).0.len(), 10);
        assert_eq!(left(&snapshots, &[], 8, 1_000_000).0.len(), 9);
    }

    #[test]
    fn an_unverified_snapshot_displaces_no_other() {
        let mut contents = contents(&[(1, 1), (2, 2), (3, 3), (4, 4), (5, 5)], &[]);
        let day = Duration::from_secs(24 * HOUR);
        let expiring = |contents: &Contents| expired(contents, day, day, 1_000 * HOUR * 1_000);
        assert_eq!(expiring(&contents).len(), 4, "two, and their notes");
        (1..4).for_each(|at| contents.snapshots[at].is_checked = false);
        assert_eq!(expiring(&contents), Vec::<String>::new());
    }

    #[test]
    fn a_future_timestamp_does_not_block_expiry() {
        let far = 1_000_000 * HOUR;
        let snapshots = [(1, HOUR), (2, 2 * HOUR), (3, far), (4, 4 * HOUR), (5, 5 * HOUR), (6, 6 * HOUR)];
        assert_eq!(left(&snapshots, &[], 1, 1_000).0, [4, 5, 6]);
    }
}
