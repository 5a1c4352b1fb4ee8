//! File names in a store. A name encodes the file's indexes and time.
//!
//! ```text
//!  <cluster>/snapshots/<index>-<time>.snap     the state after the log entry `index`
//!  <cluster>/snapshots/<index>-<time>.checked  marker: the snapshot was read back and verified
//!  <cluster>/log/<first>-<last>-<time>.log     the committed log entries from `first` to `last`
//!  <cluster>/state/heartbeat.json              the last report of a running server
//! ```
//!
//! Numbers have 16 hexadecimal digits, so names sort as numbers do. Times are UTC, as `20261224T180000Z`.

use std::fmt;

use time::{Date, Month, OffsetDateTime, Time};

pub const SNAPSHOTS: &str = "snapshots";
pub const LOG: &str = "log";
pub const STATE: &str = "state";
const SNAPSHOT: &str = ".snap";
const CHECKED: &str = ".checked";
const LOG_PART: &str = ".log";
/// Maximum expected clock skew between servers.
const MAX_CLOCK_SKEW_MS: u64 = 60_000;

/// A snapshot in a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SavedSnapshot {
    pub cluster_id: u64,
    /// Index of the last log entry included.
    pub index: u64,
    /// Start time of the snapshot in Unix milliseconds, truncated to seconds.
    pub created_ms: u64,
    /// File size.
    pub bytes: u64,
    /// Whether a server has read the snapshot back and verified it.
    pub is_checked: bool,
}

/// A file of log entries in a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SavedLog {
    pub cluster_id: u64,
    pub first: u64,
    pub last: u64,
    /// Time at which the committed entries were read from the log, in Unix milliseconds, truncated to seconds.
    pub read_ms: u64,
    /// File size.
    pub bytes: u64,
}

/// The folder of a cluster's backups.
pub fn cluster(id: u64) -> String {
    format!("{id:016x}")
}

pub(crate) fn heartbeat(id: u64) -> String {
    format!("{id:016x}/{STATE}/heartbeat.json")
}

pub(crate) fn parse_cluster(name: &str) -> Option<u64> {
    number(name)
}

impl SavedSnapshot {
    /// Returns the path within the store.
    pub fn name(&self) -> String {
        self.with_ending(SNAPSHOT)
    }

    /// Returns the path of the marker file that records a successful verification.
    pub fn checked_name(&self) -> String {
        self.with_ending(CHECKED)
    }

    /// Whether the timestamp is not in the future. A future timestamp means that a clock was or is wrong.
    pub fn is_dated_by(&self, now_ms: u64) -> bool {
        self.created_ms <= now_ms.saturating_add(MAX_CLOCK_SKEW_MS)
    }

    fn with_ending(&self, ending: &str) -> String {
        let SavedSnapshot { cluster_id, index, created_ms, .. } = self;
        format!("{cluster_id:016x}/{SNAPSHOTS}/{index:016x}-{}{ending}", FileTimestamp(*created_ms))
    }

    /// Parses the name of a snapshot or of its marker file. The flag is set for a marker file.
    pub fn parse(cluster_id: u64, name: &str, bytes: u64) -> Option<(SavedSnapshot, bool)> {
        let (stem, is_marker) = match name.strip_suffix(SNAPSHOT) {
            Some(stem) => (stem, false),
            None => (name.strip_suffix(CHECKED)?, true),
        };
        let (index, time) = stem.split_once('-')?;
        let (index, created_ms) = (number(index)?, parse_time(time)?);
        Some((SavedSnapshot { cluster_id, index, created_ms, bytes, is_checked: false }, is_marker))
    }
}

impl SavedLog {
    /// Returns the path within the store.
    pub fn name(&self) -> String {
        let SavedLog { cluster_id, first, last, read_ms, .. } = self;
        format!("{cluster_id:016x}/{LOG}/{first:016x}-{last:016x}-{}{LOG_PART}", FileTimestamp(*read_ms))
    }

    /// Parses the name of a log file.
    pub fn parse(cluster_id: u64, name: &str, bytes: u64) -> Option<SavedLog> {
        let mut parts = name.strip_suffix(LOG_PART)?.splitn(3, '-');
        let (first, last) = (number(parts.next()?)?, number(parts.next()?)?);
        let read_ms = parse_time(parts.next()?)?;
        (1..=last).contains(&first).then_some(SavedLog { cluster_id, first, last, read_ms, bytes })
    }
}

fn number(digits: &str) -> Option<u64> {
    let is_plain = digits.len() == 16 && digits.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
    if is_plain { u64::from_str_radix(digits, 16).ok() } else { None }
}

/// Displays Unix milliseconds in the format of file names.
struct FileTimestamp(u64);

impl fmt::Display for FileTimestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = i64::try_from(self.0 / 1_000).unwrap_or(i64::MAX);
        let at = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
        let (year, month, day) = (at.year(), u8::from(at.month()), at.day());
        let (hour, minute, second) = at.to_hms();
        write!(f, "{year:04}{month:02}{day:02}T{hour:02}{minute:02}{second:02}Z")
    }
}

fn parse_time(text: &str) -> Option<u64> {
    let text = text.strip_suffix('Z').filter(|text| text.len() == 15 && text.is_ascii())?;
    let part = |range: std::ops::Range<usize>| {
        let digits = &text[range];
        if digits.bytes().all(|b| b.is_ascii_digit()) { digits.parse::<u16>().ok() } else { None }
    };
    let small = |range| u8::try_from(part(range)?).ok();
    let month = Month::try_from(small(4..6)?).ok()?;
    let date = Date::from_calendar_date(part(0..4)?.into(), month, small(6..8)?).ok()?;
    let time = Time::from_hms(small(9..11)?, small(11..13)?, small(13..15)?).ok()?;
    if &text[8..9] != "T" {
        return None;
    }
    u64::try_from(date.with_time(time).assume_utc().unix_timestamp()).ok()?.checked_mul(1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON_MS: u64 = 1_798_113_600_000;

    #[test]
    fn names_round_trip() {
        let snapshot =
            SavedSnapshot { cluster_id: 0xc1, index: 0x2a, created_ms: NOON_MS, bytes: 5, is_checked: false };
        assert_eq!(snapshot.name(), "00000000000000c1/snapshots/000000000000002a-20261224T120000Z.snap");
        for (name, is_marker) in [(snapshot.name(), false), (snapshot.checked_name(), true)] {
            let name = name.rsplit_once('/').unwrap().1;
            assert_eq!(SavedSnapshot::parse(0xc1, name, 5), Some((snapshot, is_marker)));
        }
        let log = SavedLog { cluster_id: 0xc1, first: 1, last: 0x10, read_ms: NOON_MS + 59_000, bytes: 7 };
        let name = log.name();
        assert_eq!(name, "00000000000000c1/log/0000000000000001-0000000000000010-20261224T120059Z.log");
        assert_eq!(SavedLog::parse(0xc1, name.rsplit_once('/').unwrap().1, 7), Some(log));
    }

    #[test]
    fn files_with_other_names_are_none_of_ours() {
        let snapshot = |name: &str| SavedSnapshot::parse(1, name, 0).is_some();
        assert!(snapshot("000000000000002a-20261224T120000Z.snap"));
        for name in [
            "000000000000002a.snap",
            "000000000000002A-20261224T120000Z.snap",
            "2a-20261224T120000Z.snap",
            "000000000000002a-20261324T120000Z.snap",
            "000000000000002a-20261224T120000Z.snap.tmp",
            "000000000000002a-+0261224T120000Z.snap",
            "000000000000002a-20261224 120000Z.snap",
            "000000000000002a-2026122éT20000Z.snap",
            "",
        ] {
            assert!(!snapshot(name), "{name}");
        }
        let log = |name: &str| SavedLog::parse(1, name, 0).is_some();
        assert!(log("0000000000000002-0000000000000002-20261224T120000Z.log"));
        assert!(!log("0000000000000002-0000000000000001-20261224T120000Z.log"), "it would be empty");
        assert!(!log("0000000000000000-0000000000000001-20261224T120000Z.log"), "no log has an entry 0");
        assert!(parse_cluster("snapshots").is_none() && parse_cluster("00000000000000c1") == Some(0xc1));
    }
}
