//! Archive file of committed log entries, as stored in backups. It is self-contained and immutable.
//!
//! ```text
//!  0  magic        "OSTLRARC"
//!  8  version      u32   1
//! 12  entries      u32   how many
//! 16  cluster_id   u64
//! 24  node_id      u64   of the disk whose log it was
//! 32  first_index  u64
//! 40  raw_len      u64   bytes of the entries before compression
//! 48  one zstd frame; in it for each entry: length of the data u32, term u64, index u64, kind u8, data
//!     hash         u64   XXH3-64 of everything before
//! ```
//!
//! Integers are little-endian.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use crate::bytes_at::{u32_at, u64_at};
use crate::{Entry, Identity, MAX_ENTRY_BYTES};

const MAGIC: &[u8; 8] = b"OSTLRARC";
const VERSION: u32 = 1;
const HEADER: usize = 48;
const HASH: usize = 8;
/// Size of an entry's header.
const ENTRY_HEADER: usize = 4 + 8 + 8 + 1;
/// The same level as for snapshots.
const ZSTD_LEVEL: i32 = 1;
/// Maximum uncompressed size of a file: one entry of the largest size, plus the entries collected before it.
const MAX_RAW: u64 = 2 * MAX_ENTRY_BYTES as u64;

/// A contiguous sequence of committed entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchivedLog {
    /// The cluster and node whose log the entries come from.
    pub identity: Identity,
    /// Never empty.
    pub entries: Vec<Entry>,
}

/// An archive file that cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArchivedLogError {
    /// The file is corrupt.
    #[error("it is corrupt: {0}")]
    Damaged(&'static str),
    /// The file was written by a later release.
    #[error("it was written by a newer Ostler (archive version {0})")]
    Newer(u32),
}

impl ArchivedLog {
    /// Encodes the file.
    ///
    /// # Panics
    /// If there are no entries, or their total size exceeds twice [`MAX_ENTRY_BYTES`].
    pub fn encode(&self) -> Vec<u8> {
        let first = self.entries.first().expect("a file has entries");
        let raw_len: usize = self.entries.iter().map(|entry| ENTRY_HEADER + entry.data.len()).sum();
        assert!(raw_len as u64 <= MAX_RAW, "the caller limits the size of a file");
        let mut raw = Vec::with_capacity(raw_len);
        for entry in &self.entries {
            raw.extend_from_slice(&(entry.data.len() as u32).to_le_bytes());
            raw.extend_from_slice(&entry.term.to_le_bytes());
            raw.extend_from_slice(&entry.index.to_le_bytes());
            raw.push(entry.kind);
            raw.extend_from_slice(&entry.data);
        }
        let stored = zstd::bulk::compress(&raw, ZSTD_LEVEL).expect("in-memory compression does not fail");
        let mut file = Vec::with_capacity(HEADER + stored.len() + HASH);
        file.extend_from_slice(MAGIC);
        file.extend_from_slice(&VERSION.to_le_bytes());
        file.extend_from_slice(&(self.entries.len() as u32).to_le_bytes());
        for word in [self.identity.cluster_id, self.identity.node_id, first.index, raw_len as u64] {
            file.extend_from_slice(&word.to_le_bytes());
        }
        file.extend_from_slice(&stored);
        file.extend_from_slice(&xxh3_64(&file).to_le_bytes());
        file
    }

    /// Returns the hash with which a file ends, given the file or its last 8 bytes; 0 if there are fewer.
    pub fn hash_of(file: &[u8]) -> u64 {
        file.last_chunk().map_or(0, |hash| u64::from_le_bytes(*hash))
    }

    /// Decodes a complete file and verifies its hash.
    ///
    /// # Errors
    /// Fails if the file is corrupt or has a newer version.
    pub fn decode(file: &[u8]) -> Result<ArchivedLog, ArchivedLogError> {
        use ArchivedLogError::{Damaged, Newer};
        if file.len() < HEADER + HASH || &file[..8] != MAGIC {
            return Err(Damaged("it is not a log archive, or is truncated"));
        }
        let (content, hash) = file.split_at(file.len() - HASH);
        let version = u32_at(file, 8);
        if version != VERSION {
            return Err(Newer(version));
        }
        if u64_at(hash, 0) != xxh3_64(content) {
            return Err(Damaged("it does not match its hash"));
        }
        let raw_len = u64_at(file, 40);
        if raw_len > MAX_RAW {
            return Err(Damaged("its declared size exceeds the maximum"));
        }
        let raw = zstd::bulk::decompress(&content[HEADER..], raw_len as usize);
        let raw = raw.ok().filter(|raw| raw.len() as u64 == raw_len);
        let entries = raw.and_then(|raw| read_entries(raw.into(), u64_at(file, 32)));
        let entries = entries.filter(|entries| entries.len() == u32_at(file, 12) as usize);
        let identity = Identity { cluster_id: u64_at(file, 16), node_id: u64_at(file, 24) };
        let entries = entries.ok_or(Damaged("its entries are invalid"))?;
        Ok(ArchivedLog { identity, entries })
    }
}

/// Decodes the entries. Returns `None` if they are truncated or not contiguous.
fn read_entries(mut raw: Bytes, first: u64) -> Option<Vec<Entry>> {
    let mut entries: Vec<Entry> = Vec::new();
    while !raw.is_empty() {
        if raw.len() < ENTRY_HEADER {
            return None;
        }
        let header = raw.split_to(ENTRY_HEADER);
        let length = u32_at(&header, 0) as usize;
        if length > raw.len() {
            return None;
        }
        let (term, index, kind) = (u64_at(&header, 4), u64_at(&header, 12), header[20]);
        let follows = match entries.last() {
            Some(last) => last.index.checked_add(1) == Some(index) && term >= last.term,
            None => index == first,
        };
        if !follows {
            return None;
        }
        entries.push(Entry { term, index, kind, data: raw.split_to(length) });
    }
    (!entries.is_empty()).then_some(entries)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn archived(first: u64, sizes: &[usize]) -> ArchivedLog {
        let entry = |(at, size): (usize, &usize)| Entry {
            term: 3 + at as u64 / 2,
            index: first + at as u64,
            kind: (at % 2) as u8,
            data: vec![at as u8; *size].into(),
        };
        let entries = sizes.iter().enumerate().map(entry).collect();
        ArchivedLog { identity: Identity { cluster_id: 7, node_id: 9 }, entries }
    }

    proptest! {
        #[test]
        fn entries_round_trip_and_any_changed_byte_is_detected(
            first in 1u64..1 << 40, sizes in proptest::collection::vec(0usize..2000, 1..9), at in any::<usize>(),
        ) {
            let log = archived(first, &sizes);
            let mut file = log.encode();
            prop_assert_eq!(ArchivedLog::decode(&file), Ok(log));
            let at = at % file.len();
            prop_assert!(ArchivedLog::decode(&file[..at]).is_err());
            file[at] ^= 1;
            prop_assert!(ArchivedLog::decode(&file).is_err());
        }
    }

    #[test]
    fn entries_that_do_not_follow_each_other_are_refused() {
        for (index, term) in [(12, 3), (10, 3), (11, 2)] {
            let mut log = archived(10, &[5, 5]);
            (log.entries[1].index, log.entries[1].term) = (index, term);
            let found = ArchivedLog::decode(&log.encode());
            assert_eq!(found, Err(ArchivedLogError::Damaged("its entries are invalid")));
        }
    }

    #[test]
    fn entries_beyond_the_last_index_are_refused() {
        let mut log = archived(10, &[5, 5]);
        (log.entries[0].index, log.entries[1].index) = (u64::MAX, 0);
        assert!(ArchivedLog::decode(&log.encode()).is_err());
    }

    #[test]
    fn file_of_a_later_release_is_reported_as_newer() {
        let mut file = archived(1, &[1]).encode();
        file[8] = 2;
        assert_eq!(ArchivedLog::decode(&file), Err(ArchivedLogError::Newer(2)));
    }

    #[test]
    fn a_file_may_end_with_an_entry_without_data() {
        let log = archived(10, &[5, 0]);
        assert_eq!(ArchivedLog::decode(&log.encode()), Ok(log));
    }

    #[test]
    fn an_entry_that_is_not_whole_is_refused_even_with_a_good_hash() {
        let whole = archived(1, &[5]).encode();
        let raw = zstd::bulk::decompress(&whole[HEADER..whole.len() - HASH], 100).unwrap();
        for len in 0..raw.len() {
            let stored = zstd::bulk::compress(&raw[..len], ZSTD_LEVEL).unwrap();
            let mut file = [&whole[..40], &(len as u64).to_le_bytes(), &stored].concat();
            file.extend_from_slice(&xxh3_64(&file).to_le_bytes());
            assert_eq!(ArchivedLog::decode(&file), Err(ArchivedLogError::Damaged("its entries are invalid")));
        }
    }

    #[test]
    fn file_shorter_than_header_and_hash_is_reported_as_truncated() {
        let file = archived(1, &[1]).encode();
        for len in 0..file.len() {
            let message = ArchivedLog::decode(&file[..len]).unwrap_err().to_string();
            assert_eq!(message.contains("truncated"), len < 56, "{len} bytes: {message}");
        }
    }

    #[test]
    fn a_file_that_claims_more_than_128_mib_is_not_unpacked() {
        let most: u64 = 128 << 20;
        for (claim, found) in
            [(most, "its entries are invalid"), (most + 1, "its declared size exceeds the maximum")]
        {
            let mut file = archived(1, &[1]).encode();
            file.truncate(file.len() - HASH);
            file[40..48].copy_from_slice(&claim.to_le_bytes());
            file.extend_from_slice(&xxh3_64(&file).to_le_bytes());
            assert_eq!(ArchivedLog::decode(&file), Err(ArchivedLogError::Damaged(found)));
        }
    }
}
