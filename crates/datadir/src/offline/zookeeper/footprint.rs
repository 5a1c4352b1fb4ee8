//! Estimates the [footprint](ostler_tree::State::footprint) of ZooKeeper's data without building the tree.

use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use ostler_tree::footprint::{ACL, UNPACKED, ZNODE, is_packable, of_acl_entry};
use ostler_types::{Acl, Zxid};
use ostler_zkfiles::{Change, Compression, Entry, LogReader, SnapshotReader, decompress};

use super::files::Files;

/// Returns the largest footprint during a replay. It counts what can be read: damage is for the replay to report.
pub(super) fn of_files(files: &Files) -> u64 {
    let base = files
        .snapshots
        .iter()
        .find_map(|(name, path)| Some((name.zxid, Tally::of_snapshot(path, name.compression)?)));
    let (from, mut tally) = base.unwrap_or((Zxid::ZERO, Tally::default()));
    let mut peak = tally.bytes;
    for (_, path) in files.logs_after(from) {
        let Ok(Ok(mut reader)) = File::open(path).map(LogReader::open) else { continue };
        while let Ok(Some(transaction)) = reader.next_transaction() {
            if transaction.zxid > from {
                transaction.changes.iter().for_each(|change| tally.apply(change));
                peak = peak.max(tally.bytes);
            }
        }
    }
    peak
}

/// A session takes about as much as an empty znode.
pub(super) fn of_entry(entry: &Entry<'_>) -> u64 {
    match entry {
        Entry::Session { .. } => ZNODE,
        Entry::Acl { list, .. } => of_acl(list),
        Entry::Znode(znode) => of_znode(&znode.path, znode.data),
    }
}

/// Returns the most that a change adds.
pub(super) fn of_change(change: &Change<'_>) -> u64 {
    match change {
        Change::OpenSession { .. } => ZNODE,
        Change::Create { path, data, acl, .. } => of_znode(path, *data) + acl.as_deref().map_or(0, of_acl),
        Change::SetData { path, data, .. } => of_znode(path, *data),
        Change::SetAcl { acl, .. } => acl.as_deref().map_or(0, of_acl),
        Change::CloseSession { .. } | Change::Delete { .. } => 0,
    }
}

fn of_znode(path: &str, data: Option<&[u8]>) -> u64 {
    let (name, data) = (path.rsplit('/').next().map_or(0, str::len), data.map_or(0, <[u8]>::len));
    ZNODE + (name + data) as u64 + if is_packable(name, data) { 0 } else { UNPACKED }
}

fn of_acl(list: &[Acl]) -> u64 {
    ACL + list.iter().map(|entry| of_acl_entry(&entry.id.scheme, &entry.id.id)).sum::<u64>()
}

#[derive(Default)]
struct Tally {
    znodes: u64,
    bytes: u64,
}

impl Tally {
    fn of_snapshot(path: &Path, compression: Compression) -> Option<Tally> {
        let input = decompress(compression, BufReader::new(File::open(path).ok()?));
        let (mut reader, mut tally) = (SnapshotReader::open(input).ok()?, Tally::default());
        while let Some(entry) = reader.next_entry().ok()? {
            tally.znodes += u64::from(matches!(entry, Entry::Znode(_)));
            tally.bytes += of_entry(&entry);
        }
        Some(tally)
    }

    /// The log does not have the size of what a change replaces. Only a znode's first update counts as growth, since
    /// many clients create it empty.
    fn apply(&mut self, change: &Change<'_>) {
        match change {
            Change::Create { path, data, .. } => {
                self.znodes += 1;
                self.bytes += of_znode(path, *data);
            }
            Change::SetData { data: Some(data), version: 1, .. } => self.bytes += data.len() as u64,
            Change::Delete { .. } => self.remove_average(1),
            Change::CloseSession { ephemerals } => self.remove_average(ephemerals.len() as u64),
            Change::OpenSession { .. } | Change::SetData { .. } | Change::SetAcl { .. } => {}
        }
    }

    fn remove_average(&mut self, count: u64) {
        let count = count.min(self.znodes);
        self.bytes -= self.bytes / self.znodes.max(1) * count;
        self.znodes -= count;
    }
}
