//! Selects the cluster and the log entries for a point in time.

use std::fmt;

use ostler_backup::Contents;

use super::PastError;
use super::times::Utc;

/// Tolerance for backward clock corrections. Entry times follow the servers' clocks; corrections up to this size do not
/// affect which entry is the last before a point in time.
pub(super) const CLOCK_CORRECTION_MS: i64 = 60_000;

/// The time range that a backup store covers for one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    pub cluster_id: u64,
    /// The earliest restorable time, in Unix milliseconds.
    pub from_ms: i64,
    /// Time of the newest snapshot or log file.
    pub to_ms: i64,
}

impl Range {
    /// Returns `None` if there is no snapshot to restore from.
    pub(super) fn of(cluster_id: u64, contents: &Contents) -> Option<Range> {
        let from_ms = contents.snapshots.iter().map(|saved| saved.created_ms as i64).min()?;
        let snapshots = contents.snapshots.iter().map(|saved| saved.created_ms as i64);
        let log = contents.log.iter().map(|saved| saved.read_ms as i64);
        Some(Range { cluster_id, from_ms, to_ms: snapshots.chain(log).max()? })
    }
}

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Range { cluster_id, from_ms, to_ms } = self;
        write!(f, "cluster {cluster_id:016x}: {} to {}", Utc(*from_ms), Utc(*to_ms))
    }
}

/// Selects the cluster that was active at `at_ms`, or the newest one. A restore starts a new cluster. If clusters
/// overlap in time, the user must choose one.
pub(super) fn cluster(ranges: &[Range], wanted: Option<u64>, at_ms: Option<i64>) -> Result<Range, PastError> {
    let known = || ranges.to_vec();
    if ranges.is_empty() {
        return Err(PastError::Empty);
    }
    if let Some(wanted) = wanted {
        let found = ranges.iter().find(|range| range.cluster_id == wanted).copied();
        let found = found.ok_or_else(|| PastError::NoCluster { wanted, known: known() })?;
        return match at_ms {
            Some(at_ms) if at_ms < found.from_ms => Err(PastError::TooEarly { at_ms, known: vec![found] }),
            _ => Ok(found),
        };
    }
    let begun = ranges.iter().filter(|range| at_ms.is_none_or(|at_ms| range.from_ms <= at_ms));
    let Some(newest) = begun.clone().max_by_key(|range| range.from_ms) else {
        return Err(PastError::TooEarly { at_ms: at_ms.unwrap_or(i64::MIN), known: known() });
    };
    let is_beside = |range: &&Range| range.cluster_id != newest.cluster_id && range.to_ms > newest.from_ms;
    if begun.clone().any(|range| is_beside(&range)) {
        return Err(PastError::SeveralClusters(known()));
    }
    Ok(*newest)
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
    use super::*;

    fn range(cluster_id: u64, from_ms: i64, to_ms: i64) -> Range {
        Range { cluster_id, from_ms, to_ms }
    }

    #[test]
    fn a_moment_belongs_to_the_cluster_that_was_there() {
        let restored = [range(1, 100, 500), range(2, 600, 900)];
        let chosen = |ranges: &[Range], wanted, at_ms| {
            cluster(ranges, wanted, at_ms).map(|range| range.cluster_id).map_err(|error| error.to_string())
        };
        assert_eq!(chosen(&restored, None, None), Ok(2));
        assert_eq!(chosen(&restored, None, Some(700)), Ok(2));
        assert_eq!(chosen(&restored, None, Some(599)), Ok(1));
        assert_eq!(chosen(&restored, Some(1), Some(700)), Ok(1), "its last state");
        assert!(chosen(&restored, None, Some(99)).unwrap_err().contains("1970-01-01T00:00:00.100Z"));
        assert!(chosen(&restored, Some(2), Some(500)).unwrap_err().contains("0.600Z"));
        assert!(chosen(&restored, Some(3), None).unwrap_err().contains("0000000000000001"));
        assert!(chosen(&[], None, None).is_err());

        let beside = [range(1, 100, 700), range(2, 600, 900)];
        assert!(chosen(&beside, None, None).unwrap_err().contains("--cluster"));
        assert_eq!(chosen(&beside, None, Some(599)), Ok(1), "there was no other one yet");
        assert_eq!(chosen(&beside, Some(1), None), Ok(1));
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
