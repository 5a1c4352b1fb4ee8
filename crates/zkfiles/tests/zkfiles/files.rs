//! Files from real servers, intact and corrupted.

use std::cmp::Ordering;
use std::fs;
use std::io::{BufReader, Read as _};
use std::path::{Path, PathBuf};

use ostler_types::{Acl, Perms, SessionId, StoredStat, Zxid, open_acl};
use ostler_zkfiles::{
    Change, Compression, Entry, FileError, LiveRecord, LogEnd, LogReader, SnapshotName, SnapshotReader,
    SnapshotWriter, TreeDigest, decompress, session_password,
};
use proptest::prelude::*;

fn golden(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name)
}

/// The number of sessions, ACLs and znodes of a snapshot, and its digest.
fn count(bytes: &[u8]) -> Result<([usize; 3], Option<TreeDigest>), FileError> {
    let mut reader = SnapshotReader::open(bytes)?;
    let mut counts = [0; 3];
    while let Some(entry) = reader.next_entry()? {
        let kind = match entry {
            Entry::Session { .. } => 0,
            Entry::Acl { .. } => 1,
            Entry::Znode(_) => 2,
        };
        counts[kind] += 1;
    }
    assert!(reader.next_entry()?.is_none(), "it stays at the end");
    Ok((counts, reader.digest()))
}

/// The number of transactions in a log, the last one, and how the log ends.
fn transactions(bytes: &[u8]) -> Result<(usize, Zxid, LogEnd), FileError> {
    let mut reader = LogReader::open(bytes)?;
    let (mut count, mut last) = (0, Zxid::ZERO);
    while let Some(transaction) = reader.next_transaction()? {
        (count, last) = (count + 1, transaction.zxid);
    }
    Ok((count, last, reader.end().expect("it has ended")))
}

#[test]
fn a_record_of_a_growing_log_is_complete_only_with_its_last_byte() {
    let log = fs::read(golden("stopped/version-2/log.1")).unwrap();
    let mut reader = LogReader::open(&log[..]).unwrap();
    let mut rest = &log[reader.offset() as usize..];
    while let Some(expected) = reader.next_transaction().unwrap() {
        let LiveRecord::Complete(found, length) = LiveRecord::parse(rest) else { panic!("{expected:?}") };
        assert_eq!(found, expected);
        for written in 0..length {
            assert!(
                matches!(LiveRecord::parse(&rest[..written]), LiveRecord::Longer(more) if more > written)
            );
            let padded = [&rest[..written], &vec![0; length]].concat();
            assert_eq!(LiveRecord::parse(&padded), LiveRecord::Pending);
        }
        rest = &rest[length..];
    }
    assert!(rest.iter().all(|&byte| byte == 0));
}

#[test]
fn snapshots_of_every_kind_are_read() {
    for (name, has_digest) in
        [("stopped", true), ("killed", true), ("gzip", false), ("snappy", true), ("old", false)]
    {
        let files = fs::read_dir(golden(name).join("version-2")).unwrap().map(|file| file.unwrap());
        let snapshots = files
            .filter_map(|file| Some((SnapshotName::parse(file.file_name().to_str().unwrap())?, file.path())));
        let (parsed, path) = snapshots.max_by_key(|(name, _)| name.zxid).unwrap();
        let mut bytes = Vec::new();
        let file = BufReader::new(fs::File::open(&path).unwrap());
        decompress(parsed.compression, file).read_to_end(&mut bytes).unwrap();
        let (counts, digest) = count(&bytes).unwrap();
        assert!(counts.iter().all(|&count| count > 1), "{name}: {counts:?}");
        // Transactions were applied while the snapshot of `killed` was written.
        let reaches = digest.map(|digest| digest.zxid.cmp(&parsed.zxid));
        let expected = if name == "killed" { Ordering::Greater } else { Ordering::Equal };
        assert_eq!(reaches, has_digest.then_some(expected), "{name}");
    }
}

#[test]
fn no_changed_or_missing_byte_of_a_snapshot_goes_unnoticed() {
    let good = fs::read(golden("stopped/version-2/snapshot.25")).unwrap();
    count(&good).unwrap();
    for at in (0..good.len()).step_by(7) {
        let mut bad = good.clone();
        bad[at] ^= 0x10;
        // Every byte is covered by a checksum, even the unused fields.
        assert!(count(&bad).is_err(), "byte {at} of {}", good.len());
    }
    let seals = [good.len() - 54 - 13 + 13, good.len() - 21];
    for length in 0..good.len() {
        // Older servers end the file after the first checksum, or after the digest.
        let may_end = seals.contains(&length);
        assert_eq!(count(&good[..length]).is_ok(), may_end, "cut at {length} of {}", good.len());
    }
}

#[test]
fn logs_are_read_up_to_their_padding() {
    let log = fs::read(golden("stopped/version-2/log.1")).unwrap();
    let (count, last, end) = transactions(&log).unwrap();
    assert_eq!((count, last, end.is_torn), (0x25, Zxid(0x25), false));
    let used = &log[..usize::try_from(end.offset).unwrap()];
    assert_eq!(transactions(used).unwrap(), (count, last, end), "with or without padding");
    assert_eq!(transactions(&[]).unwrap().0, 0, "made, and not begun");

    for cut in 1..12 {
        let (fewer, _, end) = transactions(&used[..used.len() - cut]).unwrap();
        assert_eq!((fewer, end.is_torn), (count - 1, true), "{cut} bytes less");
    }
}

#[test]
fn damage_inside_a_log_is_not_its_end() {
    let log = fs::read(golden("stopped/version-2/log.1")).unwrap();
    let refused = |at: usize, bad: &[u8]| {
        let error = transactions(bad).expect_err("the rest would be lost unnoticed");
        assert!(error.offset() <= at as u64, "byte {at}: {error}");
    };
    for at in 16..1_000 {
        // Lengths beyond the end of the file are included. They look like an interrupted write.
        let mut bad = log.clone();
        bad[at] ^= 0x10;
        refused(at, &bad);
        // A lost disk block is indistinguishable from padding.
        let mut bad = log.clone();
        bad[at..at + 512].fill(0);
        refused(at, &bad);
    }
}

#[test]
fn a_failed_multi_changes_nothing() {
    let log = fs::read(golden("stopped/version-2/log.1")).unwrap();
    let mut reader = LogReader::open(&log[..]).unwrap();
    let mut multis = Vec::new();
    while let Some(transaction) = reader.next_transaction().unwrap() {
        let creates = |path: &str| {
            transaction
                .changes
                .iter()
                .any(|change| matches!(change, Change::Create { path: at, .. } if at == path))
        };
        if creates("/multi") {
            multis.push((transaction.changes.len(), transaction.digest.is_some()));
        }
        assert!(!creates("/multi/b"), "its multi failed");
    }
    assert_eq!(multis, [(3, true)]);
}

#[test]
fn passwords_are_those_of_zookeeper() {
    let expected = fs::read_to_string(golden("stopped/expected.txt")).unwrap();
    let mut sessions = 0;
    for line in expected.lines().filter_map(|line| line.strip_prefix("session ")) {
        let fields: Vec<&str> = line.split(' ').collect();
        let password: String = session_password(SessionId(fields[0].parse().unwrap()))
            .iter()
            .map(|b| format!("{b:02x}"))
            .collect();
        assert_eq!(password, fields[2]);
        sessions += 1;
    }
    assert_eq!(sessions, 4);
}

proptest! {
    #[test]
    fn written_snapshots_are_read_back(
        znodes in prop::collection::vec(("/[a-z]{1,9}", prop::option::of(prop::collection::vec(any::<u8>(), 0..40)), any::<[i64; 7]>(), any::<[i32; 3]>()), 0..20),
        sessions in prop::collection::vec((any::<i64>(), any::<i32>()), 0..5),
    ) {
        let sessions: Vec<_> = sessions.into_iter().map(|(id, timeout)| (SessionId(id), timeout)).collect();
        let lists = [(1, open_acl()), (5, vec![Acl::new(Perms(7), "digest", "u:\u{e4}"), Acl::new(Perms::READ, "ip", "::1")])];
        let digest = TreeDigest { zxid: Zxid(9), digest: u64::MAX };
        let mut file = Vec::new();
        let mut writer = SnapshotWriter::new(&mut file, &sessions, lists.iter().map(|(id, list)| (*id, &list[..]))).unwrap();
        let stat = |longs: [i64; 7], ints: [i32; 3]| StoredStat {
            czxid: Zxid(longs[0]), mzxid: Zxid(longs[1]), ctime: longs[2], mtime: longs[3], version: ints[0],
            cversion: ints[1], aversion: ints[2], ephemeral_owner: longs[4], pzxid: Zxid(longs[5]),
        };
        for (path, data, longs, ints) in &znodes {
            writer.znode(path, data.as_deref(), longs[6], &stat(*longs, *ints)).unwrap();
        }
        writer.finish(digest).unwrap();

        let mut reader = SnapshotReader::open(&file[..]).unwrap();
        for (id, timeout_ms) in sessions {
            prop_assert_eq!(reader.next_entry().unwrap(), Some(Entry::Session { id, timeout_ms }));
        }
        for (id, list) in lists {
            prop_assert_eq!(reader.next_entry().unwrap(), Some(Entry::Acl { id, list }));
        }
        for (path, data, longs, ints) in &znodes {
            let Some(Entry::Znode(znode)) = reader.next_entry().unwrap() else { panic!("a znode is missing") };
            prop_assert_eq!((&*znode.path, znode.data, znode.acl), (path.as_str(), data.as_deref(), longs[6]));
            prop_assert_eq!(znode.stat, stat(*longs, *ints));
        }
        prop_assert_eq!(reader.next_entry().unwrap(), None);
        prop_assert_eq!(reader.digest(), Some(digest));
    }

    #[test]
    fn any_bytes_are_read_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..400), length in 0..200i32) {
        let behind = |magic: &[u8]| [magic, &[0, 0, 0, 2], &[0; 8], &bytes].concat();
        let _ = (count(&bytes), transactions(&bytes), count(&behind(b"ZKSN")), transactions(&behind(b"ZKLG")));
        // A complete record with arbitrary content.
        let mut sum = adler2::Adler32::new();
        let payload = &bytes[..bytes.len().min(length as usize)];
        sum.write_slice(payload);
        let record = [&u64::from(sum.checksum()).to_be_bytes()[..], &(payload.len() as i32).to_be_bytes(), payload, b"B"];
        let _ = transactions(&[&behind(b"ZKLG")[..16], &record.concat()].concat());
        for compression in [Compression::Gzip, Compression::Snappy] {
            let _ = decompress(compression, &bytes[..]).read_to_end(&mut Vec::new());
        }
        let snappy = [b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01", &bytes[..]].concat();
        let _ = decompress(Compression::Snappy, &snappy[..]).read_to_end(&mut Vec::new());
    }
}
