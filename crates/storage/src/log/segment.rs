//! Segment files: header format, naming and creation.
//!
//! ```text
//!   0  magic           "OSTLRWAL"
//!   8  version         u32   1
//!  12  has_hard_state  u32   0 or 1
//!  16  segment_seq     u64   as in the file's name
//!  24  cluster_id      u64
//!  32  node_id         u64
//!  40  first_index     u64   last index of the log when this segment began, plus 1
//!  48  previous_term   u64   term of that last index (0 if the log is empty)
//!  56  previous_end    u64   bytes used of the segment before this one; 0 in the first segment of a log
//!  64  term, vote, commit  3 x u64  the newest hard state when this segment began
//!  88  segment_bytes   u64   preallocated size; the file is never shorter
//!  96  zeros
//! 120  header_crc      u32   CRC-32C of bytes 0..120, no seed: the identity must be readable to be compared
//! 124  zeros
//! 127  end mark        u8    0xa5
//! 128  records
//! ```

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::HardState;
use super::record::SECTOR;
use crate::Identity;
use crate::bytes_at::{u32_at, u64_at};
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::error::{DiskError, IoContext};
use crate::pacer::{Pacer, Pieces};

/// Size of the header, which precedes the first record. It is less than a sector, so the header is written atomically.
pub(crate) const SEGMENT_HEADER: usize = 128;
/// Maximum size of a segment file. Records store offsets as 32-bit numbers.
pub(crate) const MAX_SEGMENT_FILE: u64 = 2 << 30;
/// Segment sizes are multiples of this. A segment gets its final name only once it has its full size.
pub(crate) const SEGMENT_STEP: u64 = 4096;
const MAGIC: &[u8; 8] = b"OSTLRWAL";
const VERSION: u32 = 1;
const CRC_AT: usize = SEGMENT_HEADER - 8;
const END_MARK: [u8; 4] = [0, 0, 0, 0xa5];

/// Extension of a segment under construction. Such files are removed at startup.
pub(crate) const TMP: &str = "wal.tmp";
/// Extension of a purged segment that is kept for recycling. Such files are removed at startup.
pub(crate) const FREE: &str = "wal.free";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    pub(crate) seq: u64,
    pub(crate) identity: Identity,
    pub(crate) first_index: u64,
    pub(crate) previous_term: u64,
    pub(crate) previous_end: u64,
    pub(crate) hard_state: Option<HardState>,
    pub(crate) segment_bytes: u64,
}

/// A segment of durable zeros with its final name.
pub(crate) struct Spare {
    pub(crate) seq: u64,
    pub(crate) file: Arc<dyn DiskFile>,
    /// The zeros are written up to this offset, and the rest is only [allocated](DiskFile::allocate). This affects only
    /// the speed, so a file that is found at startup counts as written.
    pub(crate) filled: u64,
}

/// The result of reading a segment's header.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum HeaderSlot {
    Whole(SegmentHeader),
    /// The header was never completely written: it is all zeros, or partial and followed only by zeros.
    Absent,
    Newer(u32),
    Damaged(&'static str),
}

impl SegmentHeader {
    pub(crate) fn encode(&self) -> [u8; SEGMENT_HEADER] {
        let mut out = [0; SEGMENT_HEADER];
        let state = self.hard_state.unwrap_or_default();
        out[0..8].copy_from_slice(MAGIC);
        out[8..12].copy_from_slice(&VERSION.to_le_bytes());
        out[12..16].copy_from_slice(&u32::from(self.hard_state.is_some()).to_le_bytes());
        let words = [
            self.seq,
            self.identity.cluster_id,
            self.identity.node_id,
            self.first_index,
            self.previous_term,
            self.previous_end,
            state.term,
            state.vote,
            state.commit,
            self.segment_bytes,
        ];
        for (i, word) in words.iter().enumerate() {
            out[16 + i * 8..24 + i * 8].copy_from_slice(&word.to_le_bytes());
        }
        let crc = crc32c::crc32c(&out[..CRC_AT]);
        out[CRC_AT..CRC_AT + 4].copy_from_slice(&crc.to_le_bytes());
        out[CRC_AT + 4..].copy_from_slice(&END_MARK);
        out
    }

    pub(crate) fn read(file: &[u8]) -> HeaderSlot {
        let mut head = [0; SEGMENT_HEADER];
        let present = SEGMENT_HEADER.min(file.len());
        head[..present].copy_from_slice(&file[..present]);
        let cut_off = head[SEGMENT_HEADER - 1] == 0 && file[present..].iter().all(|b| *b == 0);
        if cut_off || head == [0; SEGMENT_HEADER] {
            return HeaderSlot::Absent;
        }
        if &head[..8] != MAGIC {
            return HeaderSlot::Damaged("this is not an Ostler log segment");
        }
        if u32_at(&head, CRC_AT) != crc32c::crc32c(&head[..CRC_AT]) || head[CRC_AT + 4..] != END_MARK {
            return HeaderSlot::Damaged("the segment's header does not match its checksum");
        }
        let version = u32_at(&head, 8);
        if version != VERSION {
            return HeaderSlot::Newer(version);
        }
        let word = |i: usize| u64_at(&head, 16 + i * 8);
        let state = HardState { term: word(6), vote: word(7), commit: word(8) };
        HeaderSlot::Whole(SegmentHeader {
            seq: word(0),
            identity: Identity { cluster_id: word(1), node_id: word(2) },
            first_index: word(3),
            previous_term: word(4),
            previous_end: word(5),
            hard_state: (u32_at(&head, 12) != 0).then_some(state),
            segment_bytes: word(9),
        })
    }
}

/// The path of segment `seq`: 16 hexadecimal digits and `.wal`, so that names sort as numbers do.
pub(crate) fn path(dir: &Path, seq: u64, extension: &str) -> PathBuf {
    dir.join(format!("{seq:016x}.{extension}"))
}

/// The number in a segment's file name; `None` for any other file.
pub(crate) fn parse_name(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(".wal")?;
    let plain = digits.len() == 16 && digits.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
    if plain { u64::from_str_radix(digits, 16).ok() } else { None }
}

/// Whether the file is a leftover of an interrupted create, recycle or purge.
pub(crate) fn is_leftover(name: &str) -> bool {
    name.ends_with(TMP) || name.ends_with(FREE)
}

/// Zeros are written and synced in steps of at most this many bytes, so that preallocation does not saturate the disk and delay
/// the next log sync.
const ZERO_STEP: usize = 1 << 20;

/// Fills `range` of the file with zeros and syncs it.
pub(crate) fn zero_fill(file: &dyn DiskFile, range: std::ops::Range<u64>) -> io::Result<()> {
    let mut at = range.start;
    while at < range.end {
        let step = at..range.end.min(at + ZERO_STEP as u64);
        at = step.end;
        write_zeros(file, step)?;
        file.sync_data()?;
    }
    Ok(())
}

/// Makes the file `bytes` durable zeros. They are written until `is_hurried`, and the rest is only
/// [allocated](DiskFile::allocate). Returns the number of bytes written.
fn preallocate(
    file: &dyn DiskFile,
    bytes: u64,
    pacer: Option<Arc<Pacer>>,
    is_hurried: &dyn Fn() -> bool,
) -> io::Result<u64> {
    // Pacing must not delay the discovery of an exhausted quota until the log has used its reserve.
    let mut pieces =
        Pieces::new(ZERO_STEP as u64, pacer.filter(|_| !is_hurried() && file.allocate(bytes).is_ok()));
    let mut filled = 0;
    while filled < bytes && !is_hurried() {
        let step = filled..bytes.min(filled + pieces.next_bytes());
        filled = step.end;
        write_zeros(file, step)?;
        pieces.sync(file, &|| filled == bytes || is_hurried())?;
    }
    if filled == bytes {
        return Ok(bytes);
    }
    // A recycled file still has its old records. It gives up their blocks only if the file system can allocate new ones.
    match file.allocate(bytes).and_then(|()| file.set_len(filled)).and_then(|()| file.allocate(bytes)) {
        Ok(()) => file.sync_data().map(|()| filled),
        // If the cause is more than a lack of support, the writes fail too.
        Err(_) => zero_fill(file, filled..bytes).map(|()| bytes),
    }
}

/// Writes zeros without syncing them.
pub(crate) fn write_zeros(file: &dyn DiskFile, range: std::ops::Range<u64>) -> io::Result<()> {
    let zeros = vec![0; ZERO_STEP.min(range.end.saturating_sub(range.start) as usize)];
    let mut at = range.start;
    while at < range.end {
        let step = (range.end - at).min(ZERO_STEP as u64);
        file.prepare_at(&zeros[..step as usize], at)?;
        at += step;
    }
    Ok(())
}

/// Splits `range`, which starts at a record or at 0, into two steps for zeroing. The first step is a short write within
/// one sector that covers the first header. It must be durable before the second starts, so that after a crash a reader
/// finds no record rather than a record with a hole.
pub(crate) fn clearing(range: std::ops::Range<u64>) -> [std::ops::Range<u64>; 2] {
    let sector_end = (range.start + 1).next_multiple_of(SECTOR as u64);
    let head = range.end.min(range.start + SEGMENT_HEADER as u64).min(sector_end);
    [range.start..head, head..range.end]
}

/// Durably zeroes `range`, which starts at a record or at 0.
pub(crate) fn clear(file: &dyn DiskFile, range: std::ops::Range<u64>) -> io::Result<()> {
    clearing(range).into_iter().try_for_each(|step| zero_fill(file, step))
}

/// Creates a zero-filled segment file of size `bytes`, recycling a purged file if one is given. The file gets its final
/// name only once the zeros are durable. On failure the file is removed, if possible.
pub(crate) fn make(
    disk: &dyn Disk,
    dir: &Path,
    seq: u64,
    bytes: u64,
    recycle: Option<PathBuf>,
    header: Option<&SegmentHeader>,
    (pacer, is_hurried): (Option<Arc<Pacer>>, &dyn Fn() -> bool),
) -> Result<Spare, DiskError> {
    let target = path(dir, seq, "wal");
    let (source, mode) = match recycle {
        Some(free) => (free, OpenMode::Write),
        None => (path(dir, seq, TMP), OpenMode::CreateNew),
    };
    let attempt = || -> Result<Spare, DiskError> {
        let file: Arc<dyn DiskFile> = disk.open(&source, mode).on("create", &source)?.into();
        if file.len().on("examine", &source)? > bytes {
            file.set_len(bytes).on("shorten", &source)?;
        }
        let filled = preallocate(&*file, bytes, pacer, is_hurried).on("write zeros to", &source)?;
        if let Some(header) = header {
            file.write_all_at(&header.encode(), 0).on("write", &source)?;
            file.sync_data().on("sync", &source)?;
        }
        disk.rename(&source, &target).on("rename", &source)?;
        disk.sync_dir(dir).on("sync", dir)?;
        Ok(Spare { seq, file, filled })
    };
    attempt().inspect_err(|_| {
        // Files that cannot be removed now are removed at the next start.
        let _ = disk.remove(&source);
        let _ = disk.remove(&target);
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> SegmentHeader {
        SegmentHeader {
            seq: 3,
            identity: Identity { cluster_id: 1, node_id: 2 },
            first_index: 100,
            previous_term: 7,
            previous_end: 4096,
            hard_state: Some(HardState { term: 7, vote: 2, commit: 99 }),
            segment_bytes: 65536,
        }
    }

    #[test]
    fn a_header_reads_back_and_any_flipped_bit_is_noticed() {
        for header in [header(), SegmentHeader { hard_state: None, ..header() }] {
            let bytes = header.encode();
            assert_eq!(SegmentHeader::read(&bytes), HeaderSlot::Whole(header));
            for bit in 0..SEGMENT_HEADER * 8 {
                let mut flipped = bytes;
                flipped[bit / 8] ^= 1 << (bit % 8);
                assert!(matches!(SegmentHeader::read(&flipped), HeaderSlot::Damaged(_)), "bit {bit}");
            }
        }
    }

    #[test]
    fn a_header_that_was_never_completely_written_is_absent() {
        let bytes = header().encode();
        for cut in 0..SEGMENT_HEADER - 1 {
            let mut torn = bytes;
            torn[cut..].fill(0);
            assert_eq!(SegmentHeader::read(&torn), HeaderSlot::Absent, "cut at {cut}");
            assert_eq!(SegmentHeader::read(&bytes[..cut]), HeaderSlot::Absent, "file of {cut} bytes");
        }
    }

    #[test]
    fn a_later_version_is_reported() {
        let mut bytes = header().encode();
        bytes[8] = 2;
        let crc = crc32c::crc32c(&bytes[..CRC_AT]);
        bytes[CRC_AT..CRC_AT + 4].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(SegmentHeader::read(&bytes), HeaderSlot::Newer(2));
    }

    #[test]
    fn names_are_strict() {
        assert_eq!(parse_name("00000000000000ff.wal"), Some(255));
        for other in
            ["ff.wal", "00000000000000FF.wal", "00000000000000ff.wal.tmp", "+0000000000000ff.wal", "lock"]
        {
            assert_eq!(parse_name(other), None, "{other}");
        }
        assert!(is_leftover("00000000000000ff.wal.tmp") && is_leftover("00000000000000ff.wal.free"));
    }
}
