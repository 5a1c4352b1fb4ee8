//! The names of the files. Both kinds contain a zxid in hexadecimal.

use ostler_types::Zxid;

/// The compression of a snapshot, indicated by its extension (`snapshot.compression.method`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// Not compressed, the default.
    None,
    /// `.gz`
    Gzip,
    /// `.snappy`, in the stream format of the Java library of that name.
    Snappy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotName {
    /// The last transaction guaranteed to be in the snapshot. Later ones may be included if they were applied while it
    /// was written.
    pub zxid: Zxid,
    pub compression: Compression,
}

impl SnapshotName {
    /// Parses the name of a complete snapshot. An incomplete one may end in `.tmp`.
    pub fn parse(name: &str) -> Option<SnapshotName> {
        let rest = name.strip_prefix("snapshot.")?;
        let (zxid, compression) = match rest.split_once('.') {
            None => (rest, Compression::None),
            Some((zxid, "gz")) => (zxid, Compression::Gzip),
            Some((zxid, "snappy")) => (zxid, Compression::Snappy),
            Some(_) => return None,
        };
        Some(SnapshotName { zxid: hex(zxid)?, compression })
    }
}

/// The first transaction of a log file, from the file's name.
pub fn log_zxid(name: &str) -> Option<Zxid> {
    hex(name.strip_prefix("log.")?)
}

/// Selects the log files that can hold a transaction after `zxid`: the last one that begins at or before the next
/// transaction, and all later ones. `first_zxids` are the files' first transactions, in ascending order.
pub fn logs_after(first_zxids: &[Zxid], zxid: Zxid) -> &[Zxid] {
    let next = Zxid(zxid.0.saturating_add(1));
    let later = first_zxids.partition_point(|&first| first <= next);
    &first_zxids[later.saturating_sub(1)..]
}

fn hex(text: &str) -> Option<Zxid> {
    // The standard library's parser would accept a sign.
    let is_hex = text.bytes().all(|byte| byte.is_ascii_hexdigit());
    i64::from_str_radix(text, 16).ok().filter(|_| is_hex).map(Zxid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_carry_a_zxid_and_the_compression() {
        for (name, expected) in [
            ("snapshot.0", Some((0, Compression::None))),
            ("snapshot.1f00000002", Some((0x1f_0000_0002, Compression::None))),
            ("snapshot.2.gz", Some((2, Compression::Gzip))),
            ("snapshot.2.snappy", Some((2, Compression::Snappy))),
            ("snapshot.2.tmp", None),
            ("snapshot.", None),
            ("snapshot.+2", None),
            ("snapshot.-2", None),
            ("snapshot.xyz", None),
            ("snapshot.ffffffffffffffff", None),
            ("log.2", None),
        ] {
            let expected = expected.map(|(zxid, compression)| SnapshotName { zxid: Zxid(zxid), compression });
            assert_eq!(SnapshotName::parse(name), expected, "{name}");
        }
        assert_eq!(log_zxid("log.100000001"), Some(Zxid(0x1_0000_0001)));
        assert_eq!(log_zxid("log.1.gz"), None);
    }

    #[test]
    fn later_transactions_begin_in_the_last_log_that_starts_early_enough() {
        let logs = [1, 5, 9].map(Zxid);
        for (zxid, expected) in [(0, &[1, 5, 9][..]), (3, &[1, 5, 9]), (4, &[5, 9]), (7, &[5, 9]), (20, &[9])]
        {
            assert_eq!(logs_after(&logs, Zxid(zxid)), expected.iter().map(|&z| Zxid(z)).collect::<Vec<_>>());
        }
        assert_eq!(
            logs_after(&logs[1..], Zxid(0)),
            [Zxid(5), Zxid(9)],
            "all files are selected if all begin too late"
        );
        assert_eq!(logs_after(&[], Zxid(3)), []);
    }
}
