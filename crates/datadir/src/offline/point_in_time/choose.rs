//! Selects the cluster and the log entries for a point in time.

use std::collections::BTreeSet;
use std::fmt;

use ostler_backup::{Contents, FolderOrigin, Heartbeat, OriginKind};

use super::PastError;
use super::times::Utc;

/// Tolerance for backward clock corrections. Entry times follow the servers' clocks; corrections up to this size do not
/// affect which entry is the last before a point in time.
pub(super) const CLOCK_CORRECTION_MS: i64 = 60_000;

/// The time range that a backup store covers for one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    pub cluster_id: u64,
    /// The earliest restorable time, in Unix milliseconds.
    pub from_ms: i64,
    /// Time of the newest snapshot or log file.
    pub to_ms: i64,
    pub last_index: u64,
    pub heartbeat: Option<Heartbeat>,
}

impl Range {
    /// Returns `None` if there is no snapshot to restore from.
    pub(super) fn of(contents: &Contents, heartbeat: Option<Heartbeat>) -> Option<Range> {
        let from_ms = contents.snapshots.iter().map(|saved| saved.created_ms as i64).min()?;
        let snapshots = contents.snapshots.iter().map(|saved| saved.created_ms as i64);
        let log = contents.log.iter().map(|saved| saved.read_ms as i64);
        let (cluster_id, last_index) = (contents.cluster_id, contents.end());
        Some(Range { cluster_id, from_ms, to_ms: snapshots.chain(log).max()?, last_index, heartbeat })
    }

    /// Whether this cluster took over from `old`: that one had stopped by then, and would have shown itself since if it still ran.
    /// Without a heartbeat, an idle cluster cannot be told from a stopped one.
    fn has_replaced(&self, old: &Range, all: &[Range]) -> bool {
        let (Some(own), Some(last)) = (&self.heartbeat, &old.heartbeat) else { return false };
        let Some(origin) = own.origin.filter(|_| self.cluster_id != old.cluster_id) else { return false };
        let is_successor = match origin.kind {
            OriginKind::Relocated => origin.from == old.cluster_id,
            // The operator has chosen it over the other states of that data, such as an earlier attempt to restore it.
            OriginKind::Restored => relatives(self.cluster_id, all).contains(&old.cluster_id),
            OriginKind::Diverged => false,
        };
        is_successor
            && last.time_ms.max(old.to_ms as u64) <= origin.since_ms
            && last.expires_ms <= own.time_ms
    }
}

/// Returns the ids of the folders and clusters that restores, relocations and copies connect with this folder.
fn relatives(folder: u64, all: &[Range]) -> BTreeSet<u64> {
    let links = |range: &Range| {
        let heartbeat = range.heartbeat.as_ref()?;
        // Data of ZooKeeper has no cluster id.
        let from = heartbeat.origin.map(|origin| origin.from).filter(|&from| from != 0);
        Some([range.cluster_id, heartbeat.cluster_id, from.unwrap_or(range.cluster_id)])
    };
    let (mut found, mut rest) = (BTreeSet::from([folder]), Vec::from_iter(all.iter().filter_map(links)));
    while let Some(at) = rest.iter().position(|ids| ids.iter().any(|id| found.contains(id))) {
        found.extend(rest.swap_remove(at));
    }
    found
}

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Range { cluster_id, from_ms, to_ms, last_index, heartbeat } = self;
        write!(
            f,
            "cluster {cluster_id:016x}: {} to {}, up to log entry {last_index}",
            Utc(*from_ms),
            Utc(*to_ms)
        )?;
        heartbeat.iter().try_for_each(|heartbeat| write!(f, "\n    {heartbeat}"))
    }
}

/// Selects the cluster that had begun by `at_ms`, or at all, and has replaced all earlier ones. If there is none, the user must choose.
pub(super) fn cluster(
    ranges: &[Range],
    wanted: Option<u64>,
    at_ms: Option<i64>,
) -> Result<&Range, PastError> {
    let known = || ranges.to_vec();
    if ranges.is_empty() {
        return Err(PastError::Empty);
    }
    if let Some(wanted) = wanted {
        let found = ranges.iter().find(|range| range.cluster_id == wanted);
        let found = found.ok_or_else(|| PastError::NoCluster { wanted, known: known() })?;
        return match at_ms {
            Some(at_ms) if at_ms < found.from_ms => {
                Err(PastError::TooEarly { at_ms, known: vec![found.clone()] })
            }
            _ => Ok(found),
        };
    }
    // Retention may have deleted the snapshots of that time. An origin still shows that both of its folders existed.
    let had_begun = |range: &Range, at_ms: i64| {
        range.from_ms <= at_ms
            || ranges.iter().any(|other| {
                let origin = other.heartbeat.as_ref().and_then(|heartbeat| heartbeat.origin);
                origin.is_some_and(|origin| {
                    origin.since_ms as i64 <= at_ms
                        && [other.cluster_id, origin.from].contains(&range.cluster_id)
                })
            })
    };
    let begun =
        Vec::from_iter(ranges.iter().filter(|range| at_ms.is_none_or(|at_ms| had_begun(range, at_ms))));
    if begun.is_empty() {
        return Err(PastError::TooEarly { at_ms: at_ms.unwrap_or(i64::MIN), known: known() });
    }
    let is_current = |old: &&Range| !begun.iter().any(|new| new.has_replaced(old, ranges));
    match Vec::from_iter(begun.iter().copied().filter(is_current))[..] {
        [only] => cluster(ranges, Some(only.cluster_id), at_ms),
        _ => Err(PastError::SeveralClusters(known())),
    }
}

/// Fails if a folder without a snapshot had continued the chosen one by `at_ms`. Its later state would be missing.
pub(super) fn check_successors(
    chosen: u64,
    unfinished: &[(u64, Heartbeat)],
    at_ms: Option<i64>,
) -> Result<(), PastError> {
    let continues = |origin: FolderOrigin| {
        origin.from == chosen && at_ms.is_none_or(|at_ms| origin.since_ms as i64 <= at_ms)
    };
    match unfinished.iter().find(|(_, heartbeat)| heartbeat.origin.is_some_and(continues)) {
        Some(&(successor, _)) => Err(PastError::Continued { chosen, successor }),
        None => Ok(()),
    }
}

/// The index of the last entry that is not later than `at_ms`. `times` has the entries in order, with their times if they have one.
pub(super) fn last_not_later<E>(
    times: impl Iterator<Item = Result<(u64, Option<i64>), E>>,
    at_ms: i64,
) -> Result<Option<u64>, E> {
    let mut last = None;
    for entry in times {
        match entry? {
            (index, Some(time_ms)) if time_ms <= at_ms => last = Some(index),
            (_, Some(time_ms)) if time_ms > at_ms.saturating_add(CLOCK_CORRECTION_MS) => break,
            _ => {}
        }
    }
    Ok(last)
}

#[cfg(test)]
mod tests {
    use OriginKind::{Diverged, Relocated, Restored};

    use super::*;

    /// A cluster that ran in this period. Its heartbeats last 20 ms.
    fn range(cluster_id: u64, from_ms: i64, to_ms: i64, origin: Option<(OriginKind, u64)>) -> Range {
        let heartbeat = Heartbeat {
            cluster_id,
            base_folder: cluster_id,
            node_id: 1,
            writer: format!("host{cluster_id}:/data"),
            time_ms: to_ms as u64,
            expires_ms: to_ms as u64 + 20,
            index: 9,
            znodes: 5,
            keep_ms: 0,
            origin: origin.map(|(kind, from)| FolderOrigin { kind, from, since_ms: from_ms as u64 }),
        };
        // It was idle.
        Range { cluster_id, from_ms, to_ms: from_ms, last_index: 9, heartbeat: Some(heartbeat) }
    }

    fn chosen(ranges: &[Range], wanted: Option<u64>, at_ms: Option<i64>) -> Result<u64, String> {
        cluster(ranges, wanted, at_ms).map(|range| range.cluster_id).map_err(|error| error.to_string())
    }

    #[test]
    fn a_moment_belongs_to_the_cluster_that_was_there() {
        for kind in [Restored, Relocated] {
            let replaced = [range(1, 100, 500, None), range(2, 600, 900, Some((kind, 1)))];
            assert_eq!(chosen(&replaced, None, None), Ok(2));
            assert_eq!(chosen(&replaced, None, Some(700)), Ok(2));
            assert_eq!(chosen(&replaced, None, Some(599)), Ok(1));
            assert_eq!(chosen(&replaced, Some(1), Some(700)), Ok(1), "its last state");
            assert!(chosen(&replaced, None, Some(99)).unwrap_err().contains("1970-01-01T00:00:00.100Z"));
            assert!(chosen(&replaced, Some(2), Some(500)).unwrap_err().contains("0.600Z"));
            assert!(chosen(&replaced, Some(3), None).unwrap_err().contains("0000000000000001"));
        }
        assert!(chosen(&[], None, None).is_err());
    }

    #[test]
    fn a_moment_that_retention_has_deleted_is_not_taken_from_another_folder() {
        let pruned = |range| Range { from_ms: 800, ..range };
        let moved = [range(1, 100, 500, None), pruned(range(2, 600, 900, Some((Relocated, 1))))];
        assert!(chosen(&moved, None, Some(700)).unwrap_err().contains("no backup from before"));
        let staging = [pruned(range(1, 100, 900, None)), range(2, 300, 400, Some((Restored, 1)))];
        assert!(chosen(&staging, None, Some(700)).unwrap_err().contains("--cluster"));
    }

    #[test]
    fn a_successor_without_a_snapshot_is_named() {
        let unfinished = [(2, range(2, 600, 900, Some((Diverged, 1))).heartbeat.unwrap())];
        let error = check_successors(1, &unfinished, None).unwrap_err().to_string();
        assert!(error.contains("cluster 0000000000000002") && error.contains("--cluster 0000000000000001"));
        assert!(
            check_successors(1, &unfinished, Some(599)).is_ok()
                && check_successors(3, &unfinished, None).is_ok()
        );
    }

    #[test]
    fn the_last_of_several_restores_replaces_the_others() {
        let mut ranges = vec![range(1, 100, 200, None), range(2, 300, 400, Some((Relocated, 1)))];
        for (id, from) in [(3, 2), (4, 3), (5, 1)] {
            ranges.push(range(id, id as i64 * 200, id as i64 * 200 + 100, Some((Restored, from))));
            assert_eq!(chosen(&ranges, None, None), Ok(id));
        }
    }

    #[test]
    fn a_cluster_that_has_not_provably_replaced_another_is_never_chosen() {
        let old = range(1, 100, 500, None);
        for (case, ranges) in [
            (
                "a copy beside an idle original",
                [range(1, 100, 700, None), range(2, 600, 900, Some((Relocated, 1)))],
            ),
            ("a staging restore", [range(1, 100, 700, None), range(2, 600, 900, Some((Restored, 1)))]),
            (
                "the next heartbeat is not due",
                [range(1, 100, 595, None), range(2, 600, 610, Some((Relocated, 1)))],
            ),
            ("a later file", [Range { to_ms: 700, ..old.clone() }, range(2, 600, 900, Some((Relocated, 1)))]),
            ("an empty restart", [old.clone(), range(2, 600, 900, None)]),
            ("a start from an old disk", [old.clone(), range(2, 600, 900, Some((Diverged, 1)))]),
            ("a restore of other data", [old.clone(), range(2, 600, 900, Some((Restored, 7)))]),
            (
                "an earlier release",
                [Range { heartbeat: None, ..old.clone() }, range(2, 600, 900, Some((Restored, 1)))],
            ),
        ] {
            let error = chosen(&ranges, None, None).expect_err(case);
            for part in ["--cluster", "cluster 0000000000000001", "cluster 0000000000000002", "host2:/data"] {
                assert!(error.contains(part), "{case}: {error}");
            }
            assert_eq!(chosen(&ranges, None, Some(599)), Ok(1), "{case}: there was no other one yet");
            assert_eq!(chosen(&ranges, Some(1), None), Ok(1), "{case}");
        }
    }

    #[test]
    fn the_last_entry_before_a_moment_counts() {
        let last = |times: &[Option<i64>], at_ms| {
            let entries = (10..).zip(times).map(|(index, time)| Ok::<_, ()>((index, *time)));
            last_not_later(entries, at_ms).unwrap()
        };
        let times = [None, Some(100), Some(200), None, Some(300)];
        assert_eq!(last(&times, 99), None);
        assert_eq!(last(&times, 200), Some(12));
        assert_eq!(last(&times, 299), Some(12));
        assert_eq!(last(&times, i64::MAX), Some(14));
        // A clock is set back a little, and from a wrong day to the right one.
        assert_eq!(last(&[Some(100), Some(250), Some(190), Some(260)], 200), Some(12));
        let tomorrow = 200 + 2 * CLOCK_CORRECTION_MS;
        assert_eq!(last(&[Some(100), Some(tomorrow), Some(190)], 200), Some(10));
    }

    #[test]
    fn an_error_behind_the_moment_does_not_matter() {
        let entries = [Ok((1, Some(5))), Ok((2, Some(10 + 2 * CLOCK_CORRECTION_MS))), Err("gone")];
        assert_eq!(last_not_later(entries.into_iter(), 10), Ok(Some(1)));
        assert_eq!(last_not_later([Ok((1, Some(5))), Err("gone")].into_iter(), 10), Err("gone"));
    }
}
