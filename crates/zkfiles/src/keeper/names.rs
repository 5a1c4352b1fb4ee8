//! Keeper's file names. Both snapshot and log names contain entry indexes.

/// The name of a snapshot. The greatest one is the newest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotName {
    /// Index of the last entry included in the snapshot.
    pub index: u64,
    /// Number of times Keeper has repaired the snapshot. Older copies may still exist.
    pub repairs: u64,
}

impl SnapshotName {
    /// Parses `snapshot_INDEX.bin`, which has more components since 26.6 and an optional `.zstd` extension.
    pub fn parse(name: &str) -> Option<SnapshotName> {
        let mut parts = numbers(name, "snapshot_")?.split('_');
        let index = number(parts.next()?)?;
        let repairs = if parts.next() == Some("recovered") { number(parts.next()?)? } else { 0 };
        Some(SnapshotName { index, repairs })
    }
}

/// The name of a file of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogName {
    /// Index of the first entry.
    pub first: u64,
    /// Whether it is compressed, with zstd.
    pub is_compressed: bool,
}

impl LogName {
    /// Parses `changelog_FIRST_LAST.bin` with an optional `.zstd` extension. `LAST` is only the planned rotation point.
    pub fn parse(name: &str) -> Option<LogName> {
        let (first, last) = numbers(name, "changelog_")?.split_once('_')?;
        number(last)?;
        Some(LogName { first: number(first)?, is_compressed: name.ends_with(".zstd") })
    }
}

/// Returns the text between the prefix and the extensions.
fn numbers<'n>(name: &'n str, prefix: &str) -> Option<&'n str> {
    name.strip_suffix(".zstd").unwrap_or(name).strip_suffix(".bin")?.strip_prefix(prefix)
}

fn number(text: &str) -> Option<u64> {
    // The standard library's parser would accept a sign.
    text.parse().ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_carry_numbers_of_entries() {
        for (name, expected) in [
            ("snapshot_50.bin", Some((50, 0))),
            ("snapshot_50.bin.zstd", Some((50, 0))),
            ("snapshot_50_00ab34ff00ab34ff.bin.zstd", Some((50, 0))),
            ("snapshot_50_recovered_2_00ab34ff00ab34ff.bin", Some((50, 2))),
            ("tmp_snapshot_50.bin", None),
            ("orphaned_snapshot_50.bin", None),
            ("snapshot_50.bin.gz", None),
            ("snapshot_+50.bin", None),
            ("snapshot_.bin", None),
            ("snapshot.50", None),
        ] {
            let expected = expected.map(|(index, repairs)| SnapshotName { index, repairs });
            assert_eq!(SnapshotName::parse(name), expected, "{name}");
        }
        let log = |first, is_compressed| Some(LogName { first, is_compressed });
        assert_eq!(LogName::parse("changelog_1_100000.bin"), log(1, false));
        assert_eq!(LogName::parse("changelog_7_9.bin.zstd"), log(7, true));
        assert_eq!(LogName::parse("changelog_7.bin"), None);
        assert_eq!(LogName::parse("tmp_changelog_1_100000.bin"), None);
    }
}
