//! Scans a log: finds its files, reads their contents, and classifies an invalid tail as a torn write or as corruption.
//! The scan is read-only. [`super::Log::open_into`] acts on the result, and `ostler check` prints it.
//!
//! Only a write after the last sync can be incomplete. Every record stores the offset up to which its segment was
//! durable at the time, and every segment header stores where the previous segment ended. An invalid record is
//! therefore *corrupt* if later data proves that it was once durable, or if all its sectors were written. It is a *torn
//! tail*, and is truncated, if there is no such proof and some of its sectors still hold the preallocated zeros.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use super::record::{self, ChecksumSeed, Payload, Slot};
use super::record_stream::RecordStream;
use super::segment::{self, HeaderSlot, MAX_SEGMENT_FILE, SEGMENT_HEADER, SEGMENT_STEP, SegmentHeader};
use super::{Entry, HardState, TornTail};
use crate::Identity;
use crate::disk::{Disk, DiskFile, OpenMode, read_full};
use crate::error::{Damage, IoContext, OpenError};

/// Bytes of a segment that are read at a time.
const READ_STEP: usize = 64 << 10;

/// Approximate memory of an entry without its data, here and in the consensus module.
const ENTRY_BYTES: usize = 256;

/// Takes committed entries as soon as they are read, so that a long log is never in memory at once.
pub struct EntrySink<'a> {
    /// Memory for the newest entries, which are not passed to `take`. Uncommitted entries may exceed it.
    pub retained_bytes: usize,
    /// Receives consecutive entries from the first needed index on. They must be discarded if the log turns out to be invalid.
    pub take: &'a mut dyn FnMut(Entry),
}

/// One segment that belongs to the log.
#[derive(Clone, Debug)]
pub(crate) struct ScannedSegment {
    pub(crate) seq: u64,
    pub(crate) path: PathBuf,
    pub(crate) header: SegmentHeader,
    /// Bytes used.
    pub(crate) end: u64,
    /// The largest index in it, 0 if none.
    pub(crate) max_index: u64,
    /// The smallest index in it, 0 if none.
    pub(crate) min_index: u64,
}

/// The next segment, preallocated but not yet in use.
#[derive(Debug)]
pub(crate) struct ScannedSpare {
    pub(crate) seq: u64,
    pub(crate) path: PathBuf,
    pub(crate) len: u64,
    /// Length up to the last non-zero byte. Such bytes remain from a torn first write.
    pub(crate) dirty: u64,
}

/// The content of a log's files.
pub(crate) struct Scan {
    pub(crate) identity: Identity,
    /// Oldest first, never empty; the last one is being written.
    pub(crate) segments: Vec<ScannedSegment>,
    pub(crate) spare: Option<ScannedSpare>,
    /// Files to remove: leftovers of interrupted operations, and unneeded segments before a gap.
    pub(crate) leftovers: Vec<PathBuf>,
    /// Offset and contents of the part of the last segment after its last known sync.
    pub(crate) in_doubt: (u64, Vec<u8>),
    pub(crate) cut: Option<TornTail>,
    pub(crate) hard_state: Option<HardState>,
    /// From the first needed index on, or from the last that a sink has taken, without gaps.
    pub(crate) entries: Vec<Entry>,
    /// The index before the first one that this log can hold.
    pub(crate) base: u64,
    pub(crate) last_index: u64,
    pub(crate) last_term: u64,
    /// The term at the index before the first needed index, if the log records it.
    pub(crate) term_before: Option<u64>,
}

/// The valid prefix of a corrupt log.
pub(crate) struct ValidPrefix {
    pub(crate) identity: Option<Identity>,
    pub(crate) hard_state: Option<HardState>,
    /// Contiguous entries up to the corruption, from the first needed index or from the last that the sink has taken.
    pub(crate) entries: Vec<Entry>,
}

/// Reads the log in `dir`; `None` if there is no segment at all. `needed` is the first index that no snapshot
/// covers.
pub(crate) fn scan(
    disk: &dyn Disk,
    dir: &Path,
    expected: Option<Identity>,
    needed: u64,
    sink: EntrySink<'_>,
) -> Result<Option<Scan>, OpenError> {
    let mut scanner = Scanner::new(dir, expected, needed, sink);
    match read_all(&mut scanner, disk)? {
        Some((spare, leftovers)) => scanner.finish(spare, leftovers).map(Some),
        None => Ok(None),
    }
}

/// Like [`scan`], but returns the data before the first corruption instead of failing.
pub(crate) fn scan_valid_prefix(
    disk: &dyn Disk,
    dir: &Path,
    expected: Option<Identity>,
    needed: u64,
    sink: EntrySink<'_>,
) -> Result<ValidPrefix, OpenError> {
    let mut scanner = Scanner::new(dir, expected, needed, sink);
    // For all other errors, keep the data read so far.
    if let Err(error @ (OpenError::Disk(_) | OpenError::WrongIdentity { .. } | OpenError::Newer { .. })) =
        read_all(&mut scanner, disk)
    {
        return Err(error);
    }
    let is_continued = scanner.base < needed;
    let Scanner { identity, hard_state, entries, .. } = scanner;
    Ok(ValidPrefix { identity, hard_state, entries: if is_continued { entries.into() } else { Vec::new() } })
}

type SpareAndLeftovers = (Option<ScannedSpare>, Vec<PathBuf>);

/// Reads all segments. The final consistency checks are in [`Scanner::finish`].
fn read_all(scanner: &mut Scanner<'_, '_>, disk: &dyn Disk) -> Result<Option<SpareAndLeftovers>, OpenError> {
    let dir = scanner.dir;
    let names = disk.list(dir).on("list", dir)?;
    let mut leftovers: Vec<PathBuf> =
        names.iter().filter(|n| segment::is_leftover(n)).map(|n| dir.join(n)).collect();
    let mut seqs: Vec<u64> = names.iter().filter_map(|n| segment::parse_name(n)).collect();
    seqs.sort_unstable();
    let Some(&newest) = seqs.last() else { return Ok(None) };

    let chain_from = seqs.windows(2).rposition(|w| w[0] + 1 != w[1]).map_or(0, |i| i + 1);
    let (before_gap, chain) = seqs.split_at(chain_from);
    let mut pending: Option<(ScannedSegment, OpenSegment)> = None;
    let mut spare = None;
    for &seq in chain {
        let path = segment::path(dir, seq, "wal");
        let (file, len) = open_file(disk, &path)?;
        let mut bytes = read_file(&*file, &path, 0, len.min(SEGMENT_HEADER as u64))?;
        if !matches!(SegmentHeader::read(&bytes), HeaderSlot::Whole(_)) {
            bytes = read_file(&*file, &path, 0, len)?;
        }
        match scanner.header(seq, &path, &bytes, len)? {
            Some(header) => {
                match pending.take() {
                    Some((previous, file)) => scanner.closed_segment(previous, &file, &header, &path)?,
                    None => scanner.begin(&header),
                }
                let segment = ScannedSegment { seq, path, header, end: 0, max_index: 0, min_index: 0 };
                pending = Some((segment, (file, len)));
            }
            None if seq == newest && pending.is_some() => {
                if (bytes.len() as u64) < SEGMENT_STEP {
                    let found =
                        format!("the segment has only {} bytes, less than the minimum size", bytes.len());
                    return Err(Damage::new(&path, bytes.len() as u64, found).into());
                }
                let dirty = written(&bytes) as u64;
                if let Some(at) = record::proof_that_durable(&bytes, 0, scanner.stamp(seq)) {
                    let found = format!(
                        "the segment's header is missing, but the record at {at} proves it was there"
                    );
                    return Err(Damage::new(&path, 0, found).into());
                }
                spare = Some(ScannedSpare { seq, path, len: bytes.len() as u64, dirty });
            }
            None => {
                return Err(Damage::new(&path, 0, "the segment has no header and is not a spare").into());
            }
        }
    }
    let (last, file) = pending.expect("a file without header is only accepted after one with");
    if !before_gap.is_empty() {
        scanner.missing = Some(segment::path(dir, chain[0] - 1, "wal"));
        leftovers.extend(before_gap.iter().map(|&seq| segment::path(dir, seq, "wal")));
    }
    let spare_begun = spare.as_ref().is_some_and(|s| s.dirty > 0);
    scanner.last_segment(last, &file, spare_begun)?;
    Ok(Some((spare, leftovers)))
}

/// True if there is any segment in `dir`, which need not exist.
pub(crate) fn has_segments(disk: &dyn Disk, dir: &Path) -> std::io::Result<bool> {
    match disk.list(dir) {
        Ok(names) => Ok(names.iter().any(|name| segment::parse_name(name).is_some())),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(false),
        Err(e) => Err(e),
    }
}

/// The length of `bytes` without trailing zeros.
fn written(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|b| *b != 0).map_or(0, |last| last + 1)
}

fn check_length(header: &SegmentHeader, path: &Path, len: u64) -> Result<(), OpenError> {
    if header.first_index == 0 || header.segment_bytes > len {
        let found =
            format!("the segment was created with {} bytes but the file has {len}", header.segment_bytes);
        return Err(Damage::new(path, len, found).into());
    }
    Ok(())
}

/// A segment's file and its length.
type OpenSegment = (Box<dyn DiskFile>, u64);

fn open_file(disk: &dyn Disk, path: &Path) -> Result<OpenSegment, OpenError> {
    let file = disk.open(path, OpenMode::Read).on("open", path)?;
    let len = file.len().on("examine", path)?;
    if len > MAX_SEGMENT_FILE {
        return Err(Damage::new(
            path,
            MAX_SEGMENT_FILE,
            format!("the file has {len} bytes, too many for a segment"),
        )
        .into());
    }
    Ok((file, len))
}

/// Returns the first `len` bytes, with zeros in place of those before `from`.
fn read_file(file: &dyn DiskFile, path: &Path, from: usize, len: u64) -> Result<Vec<u8>, OpenError> {
    let mut bytes = vec![0; len as usize];
    let mut part = vec![0; READ_STEP.min(bytes.len())];
    let mut read = from;
    while read < bytes.len() {
        let wanted = part.len().min(bytes.len() - read);
        let count = read_full(file, &mut part[..wanted], read as u64).on("read", path)?;
        // The OS allocates memory only for pages that are written to, and most of a new segment is zeros.
        if !is_zero(&part[..count]) {
            bytes[read..read + count].copy_from_slice(&part[..count]);
        }
        read += count;
        if count < wanted {
            break;
        }
    }
    bytes.truncate(read);
    Ok(bytes)
}

/// Whether all bytes are 0, tested as: the first byte is 0 and every byte equals its predecessor.
fn is_zero(bytes: &[u8]) -> bool {
    bytes.split_first().is_none_or(|(first, rest)| *first == 0 && *rest == bytes[..rest.len()])
}

struct Scanner<'a, 's> {
    dir: &'a Path,
    expected: Option<Identity>,
    needed: u64,
    identity: Option<Identity>,
    segments: Vec<ScannedSegment>,
    /// The missing segment, if a gap separates the oldest scanned segment from still older segments.
    missing: Option<PathBuf>,
    in_doubt: (u64, Vec<u8>),
    cut: Option<TornTail>,
    hard_state: Option<HardState>,
    entries: VecDeque<Entry>,
    /// Memory of `entries`.
    bytes: usize,
    sink: EntrySink<'s>,
    /// The last index that the sink has taken, or 0.
    taken: u64,
    base: u64,
    /// Whether `base` still comes from the oldest header, because no [`super::LogStart`] was read yet.
    base_is_from_header: bool,
    last_index: u64,
    last_term: u64,
    term_before: Option<u64>,
}

impl<'a, 's> Scanner<'a, 's> {
    fn new(dir: &'a Path, expected: Option<Identity>, needed: u64, sink: EntrySink<'s>) -> Scanner<'a, 's> {
        Scanner {
            dir,
            expected,
            needed,
            identity: None,
            segments: Vec::new(),
            missing: None,
            in_doubt: (0, Vec::new()),
            cut: None,
            hard_state: None,
            entries: VecDeque::new(),
            bytes: 0,
            sink,
            taken: 0,
            base: 0,
            base_is_from_header: true,
            last_index: 0,
            last_term: 0,
            term_before: None,
        }
    }

    fn stamp(&self, seq: u64) -> ChecksumSeed {
        ChecksumSeed::new(self.identity.expect("the first header was read"), seq)
    }

    fn header(
        &mut self,
        seq: u64,
        path: &Path,
        bytes: &[u8],
        len: u64,
    ) -> Result<Option<SegmentHeader>, OpenError> {
        let header = match SegmentHeader::read(bytes) {
            HeaderSlot::Whole(header) => header,
            HeaderSlot::Absent => return Ok(None),
            HeaderSlot::Newer(version) => {
                let what = format!("segment version {version}");
                return Err(OpenError::Newer { file: path.to_owned(), offset: 8, what });
            }
            HeaderSlot::Damaged(found) => return Err(Damage::new(path, 0, found).into()),
        };
        let expected = self.identity.or(self.expected).unwrap_or(header.identity);
        if header.identity != expected {
            return Err(OpenError::WrongIdentity { file: path.to_owned(), found: header.identity, expected });
        }
        self.identity = Some(header.identity);
        if header.seq != seq {
            let found = format!("the file name does not match segment number {:016x}", header.seq);
            return Err(Damage::new(path, 16, found).into());
        }
        check_length(&header, path, len)?;
        Ok(Some(header))
    }

    /// Starts from the oldest segment's header.
    fn begin(&mut self, header: &SegmentHeader) {
        self.base = header.first_index - 1;
        self.last_index = self.base;
        self.last_term = header.previous_term;
        self.hard_state = header.hard_state;
        self.term_before = (self.base + 1 == self.needed).then_some(header.previous_term);
    }

    /// Reads a closed segment, whose end is recorded in the header `next` of its successor.
    fn closed_segment(
        &mut self,
        mut segment: ScannedSegment,
        (file, len): &OpenSegment,
        next: &SegmentHeader,
        next_path: &Path,
    ) -> Result<(), OpenError> {
        let stamp = self.stamp(segment.seq);
        let (at, _) =
            self.apply_valid(&mut segment, RecordStream::new(&**file, *len, stamp), next.previous_end)?;
        if (at as u64) < next.previous_end {
            let found = record::read(&read_file(&**file, &segment.path, at, *len)?, at, stamp);
            let proof = format!("and {} proves that it was durable", next_path.display());
            return Err(bad_record(&segment.path, at, &found, &proof));
        }
        let header_fits = at as u64 == next.previous_end
            && next.first_index == self.last_index + 1
            && next.previous_term == self.last_term
            && next.hard_state == self.hard_state;
        if !header_fits {
            let found = format!(
                "the segment continues a log that ends at offset {} with index {} term {}, but the one before ends \
                 at offset {at} with index {} term {}",
                next.previous_end,
                next.first_index - 1,
                next.previous_term,
                self.last_index,
                self.last_term
            );
            return Err(Damage::new(next_path, 40, found).into());
        }
        segment.end = at as u64;
        self.segments.push(segment);
        Ok(())
    }

    /// Reads the segment that was being written. `spare_begun` is set if a write to the next segment had started, which
    /// implies that this segment was synced.
    fn last_segment(
        &mut self,
        mut segment: ScannedSegment,
        (file, len): &OpenSegment,
        spare_begun: bool,
    ) -> Result<(), OpenError> {
        let stamp = self.stamp(segment.seq);
        let (mut at, mut synced_to) =
            self.apply_valid(&mut segment, RecordStream::new(&**file, *len, stamp), *len)?;
        let content = &read_file(&**file, &segment.path, synced_to.min(at), *len)?[..];
        // A running server may have recycled the file meanwhile, or appended to it.
        check_length(&segment.header, &segment.path, content.len() as u64)?;
        let stopped_at = loop {
            match record::read(content, at, stamp) {
                Slot::Record { payload, synced_to: synced, next } => {
                    self.apply(payload, &mut segment, at)?;
                    synced_to = synced as usize;
                    at = next;
                }
                Slot::Unknown { kind, version } => {
                    let what = format!("record kind {kind} version {version}");
                    return Err(OpenError::Newer { file: segment.path, offset: at as u64, what });
                }
                other => break other,
            }
        };
        let behind = written(content).saturating_sub(at);
        if behind > 0 {
            if let Some(proof) = record::proof_that_durable(content, at, stamp) {
                let proof = format!("and the record at {proof} proves that it was durable");
                return Err(bad_record(&segment.path, at, &stopped_at, &proof));
            }
            if spare_begun {
                let proof = "and the next segment, already begun, proves that it was durable";
                return Err(bad_record(&segment.path, at, &stopped_at, proof));
            }
            if let Slot::Damaged(_) = stopped_at {
                return Err(bad_record(
                    &segment.path,
                    at,
                    &stopped_at,
                    "though all its sectors were written",
                ));
            }
            self.cut = Some(TornTail { file: segment.path.clone(), offset: at as u64, bytes: behind as u64 });
        }
        segment.end = at as u64;
        let from = synced_to.min(at);
        // A write that made the file longer may have been cut short within the padding of a complete record.
        let mut in_doubt = content[from.min(content.len())..at.min(content.len())].to_vec();
        in_doubt.resize(at - from, 0);
        self.in_doubt = (from as u64, in_doubt);
        self.segments.push(segment);
        Ok(())
    }

    /// Applies the valid records before `end`. Returns the offset after them, and that up to which the segment was durable then.
    fn apply_valid(
        &mut self,
        segment: &mut ScannedSegment,
        mut records: RecordStream<'_>,
        end: u64,
    ) -> Result<(usize, usize), OpenError> {
        while let at = records.at
            && (at as u64) < end
            && let Some(payload) = records.next().on("read", &segment.path)?
        {
            self.apply(payload, segment, at)?;
        }
        Ok((records.at, records.synced_to))
    }

    fn apply(&mut self, payload: Payload, segment: &mut ScannedSegment, at: usize) -> Result<(), OpenError> {
        match payload {
            Payload::Entry(entry) => {
                if self.base_is_from_header && (1..=self.base).contains(&entry.index) {
                    // This entry replaced the tail of a segment that has been purged since.
                    self.base = entry.index - 1;
                }
                if entry.index <= self.base || entry.index > self.last_index + 1 {
                    let found = format!(
                        "entry {} cannot follow a log that reaches from {} to {}",
                        entry.index,
                        self.base + 1,
                        self.last_index
                    );
                    return Err(Damage::new(&segment.path, at as u64, found).into());
                }
                segment.note_index(entry.index);
                self.last_index = entry.index;
                self.last_term = entry.term;
                self.note_term(entry.index, entry.term);
                self.check_uncommitted(entry.index, segment, at)?;
                while let Some(replaced) = self.entries.pop_back_if(|e| e.index >= entry.index) {
                    self.bytes -= memory_of(&replaced);
                }
                if entry.index >= self.needed {
                    self.bytes += memory_of(&entry);
                    self.entries.push_back(entry);
                }
            }
            Payload::HardState(state) => {
                self.hard_state = Some(state);
                self.stream(state.commit);
            }
            Payload::LogStart(start) => {
                self.check_uncommitted(start.index + 1, segment, at)?;
                self.base_is_from_header = false;
                segment.note_index(start.index);
                self.entries.clear();
                self.bytes = 0;
                self.base = start.index;
                self.last_index = start.index;
                self.last_term = start.term;
                self.note_term(start.index, start.term);
            }
        }
        Ok(())
    }

    /// Passes the oldest entries up to `commit` to the sink. A commit index is written after the entries that it covers.
    fn stream(&mut self, commit: u64) {
        let next = self.needed.max(self.taken + 1);
        if self.entries.front().is_none_or(|first| first.index != next) {
            return;
        }
        while self.bytes > self.sink.retained_bytes
            && let Some(entry) = self.entries.pop_front_if(|entry| entry.index <= commit)
        {
            (self.bytes, self.taken) = (self.bytes - memory_of(&entry), entry.index);
            (self.sink.take)(entry);
        }
    }

    /// Checks that a record that replaces the log from `index` on replaces nothing that the sink has taken.
    fn check_uncommitted(&self, index: u64, segment: &ScannedSegment, at: usize) -> Result<(), OpenError> {
        if index > self.taken {
            return Ok(());
        }
        let found = format!("the record replaces entry {index}, which was committed");
        Err(Damage::new(&segment.path, at as u64, found).into())
    }

    fn note_term(&mut self, index: u64, term: u64) {
        if index < self.needed {
            self.term_before = (index + 1 == self.needed).then_some(term);
        }
    }

    fn finish(self, spare: Option<ScannedSpare>, leftovers: Vec<PathBuf>) -> Result<Scan, OpenError> {
        if self.base >= self.needed {
            if let Some(missing) = self.missing {
                return Err(OpenError::MissingSegment { missing });
            }
            let dir = self.dir.to_owned();
            return Err(OpenError::Gap { dir, first: self.base + 1, needed: self.needed });
        }
        let last = self.segments.last().expect("the last segment was pushed");
        let commit = self.hard_state.map_or(0, |s| s.commit);
        if commit > self.last_index.max(self.needed - 1) {
            let found = format!("the log ends at index {}, but {commit} was committed", self.last_index);
            return Err(Damage::new(&last.path, last.end, found).into());
        }
        Ok(Scan {
            identity: self.identity.expect("the first header was read"),
            segments: self.segments,
            spare,
            leftovers,
            in_doubt: self.in_doubt,
            cut: self.cut,
            hard_state: self.hard_state,
            entries: self.entries.into(),
            base: self.base,
            last_index: self.last_index,
            last_term: self.last_term,
            term_before: self.term_before,
        })
    }
}

impl ScannedSegment {
    fn note_index(&mut self, index: u64) {
        self.max_index = self.max_index.max(index);
        self.min_index = if self.min_index == 0 { index } else { self.min_index.min(index) };
    }
}

fn memory_of(entry: &Entry) -> usize {
    entry.data.len() + ENTRY_BYTES
}

fn bad_record(file: &Path, at: usize, slot: &Slot, proof: &str) -> OpenError {
    let found = match slot {
        Slot::Record { .. } => "a record reaches beyond the end of the segment",
        Slot::Empty => "found zeros instead of a record",
        Slot::TornPayload | Slot::TornHeader => "a part of the record is missing",
        Slot::Damaged(found) => found,
        Slot::Unknown { kind, version } => {
            let what = format!("record kind {kind} version {version}");
            return OpenError::Newer { file: file.to_owned(), offset: at as u64, what };
        }
    };
    Damage::new(file, at as u64, format!("{found}, {proof}")).into()
}
