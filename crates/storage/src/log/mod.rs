//! The write-ahead log: Raft's durable state, stored in segment files.
//!
//! [`Log::append`] writes any number of batches with at most one `fdatasync`. The bytes are
//! described in `docs/reference/log-and-snapshot.md`.

mod growth;
mod reader;
mod record;
mod record_stream;
mod replay;
mod segment;
mod spare;
mod types;

use std::collections::VecDeque;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use growth::Growth;
pub use reader::{LogReadError, LogReader};
pub use record::MAX_ENTRY_BYTES;
use record::{ChecksumSeed, Encoder, Uncopied};
pub use replay::EntrySink;
pub(crate) use replay::{Scan, has_segments, scan, scan_valid_prefix};
use segment::{SEGMENT_HEADER, SegmentHeader, Spare};
pub use spare::SegmentAllocator;
pub use types::{Batch, Entry, HardState, LogOptions, LogStart, Recovered, Space, TornTail};

use crate::disk::{Disk, DiskFile, OpenMode};
use crate::error::{AppendError, DiskError, IoContext, OpenError};
use crate::{ExpectIdentity, Identity, WriteFailure, WriteFailureKind};

/// An open log. Owned by one thread; the only part that may run elsewhere is [`SegmentAllocator`].
pub struct Log {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    identity: Identity,
    options: LogOptions,
    spares: SegmentAllocator,
    /// Full segments, oldest first: number, largest index and file size.
    closed: VecDeque<(u64, u64, u64)>,
    growth: Growth,
    current: Current,
    first_index: u64,
    last_index: u64,
    last_term: u64,
    hard_state: Option<HardState>,
    /// Leftover bytes of a failed append, which must be zeroed before the next write.
    failed_append: Option<FailedAppend>,
    /// Set by the first failure that leaves the durable state unknown.
    fatal: Option<String>,
    syncs: u64,
    /// Moving average of the bytes in an append.
    append_bytes: u64,
    /// Set while large appends outrun the writing of zeros. Segments are then only allocated.
    is_bulk: bool,
    buffer: Vec<u8>,
}

/// The segment being written.
struct Current {
    seq: u64,
    file: Arc<dyn DiskFile>,
    /// Preallocated size. The file exceeds it after [`Log::extend`], or an append that is larger than a whole segment.
    limit: u64,
    end: u64,
    synced: u64,
    /// See [`Spare::filled`].
    filled: u64,
    max_index: u64,
}

struct FailedAppend {
    range: Range<u64>,
    /// The spare segment that contains the range, if it is not in the current segment.
    spare: Option<Spare>,
    /// Cause of the failed append.
    shortage: WriteFailure,
}

/// The write buffer is shrunk to this size after each append.
const KEEP_BUFFER: usize = 1 << 20;
/// Written zeros spare each sync an update of the file's metadata, but double the bytes that the disk writes. Appends
/// of this average size do without them if the disk cannot keep up.
const LARGE_APPEND: u64 = 96 << 10;
/// Bytes of zeros that are written at once ahead of small appends, in a segment that was only allocated.
const FILL_AHEAD: u64 = 256 << 10;
/// Offsets are 32-bit; see [`segment::MAX_SEGMENT_FILE`].
const MAX_APPEND: u64 = 1 << 30;
/// A segment is not extended once it has this many times its size, because disk space is freed in whole segments.
const MAX_EXTENSION: u64 = 4;

impl Log {
    /// Opens the log in the existing directory `dir`, or creates a new log if there are no segments.
    ///
    /// `first_needed_index` is the first index that no snapshot covers (1 without a snapshot). The log must reach back
    /// to it. All data in the returned [`Recovered`] is made durable first, because a process that was killed before
    /// its sync leaves bytes that are only in the page cache.
    ///
    /// The older committed entries are passed to `sink` instead of being returned.
    ///
    /// # Errors
    /// See [`OpenError`]. No file is changed until the whole log has been validated.
    pub fn open_into(
        disk: Arc<dyn Disk>,
        dir: &Path,
        identity: ExpectIdentity,
        options: LogOptions,
        first_needed_index: u64,
        sink: EntrySink<'_>,
    ) -> Result<(Log, Recovered), OpenError> {
        options.check()?;
        let needed = first_needed_index.max(1);
        let mut growth = Growth::new(options.segment_bytes / 16);
        let take = &mut |entry: Entry| {
            growth.count(&entry);
            (sink.take)(entry);
        };
        let counting = EntrySink { retained_bytes: sink.retained_bytes, take };
        let found = scan(&*disk, dir, identity.required(), needed, counting)?;
        let created = found.is_none();
        let mut scan = match found {
            Some(scan) => scan,
            None => Log::create(&*disk, dir, identity, options, needed)?,
        };
        let recovered = Recovered {
            identity: scan.identity,
            created,
            hard_state: scan.hard_state,
            entries: std::mem::take(&mut scan.entries),
            first_index: scan.base + 1,
            last_index: scan.last_index,
            term_before: scan.term_before,
            cut: scan.cut.clone(),
        };
        recovered.entries.iter().for_each(|entry| growth.count(entry));
        Ok((Log::resume(disk, dir, options, scan, growth)?, recovered))
    }

    /// Creates the first segment of a new log.
    fn create(
        disk: &dyn Disk,
        dir: &Path,
        identity: ExpectIdentity,
        options: LogOptions,
        needed: u64,
    ) -> Result<Scan, OpenError> {
        let Some(identity) = identity.for_empty() else {
            return Err(OpenError::NoLog { dir: dir.to_owned() });
        };
        remove_leftovers(disk, dir)?;
        let header = SegmentHeader {
            seq: 1,
            identity,
            first_index: 1,
            previous_term: 0,
            previous_end: 0,
            hard_state: None,
            segment_bytes: options.segment_bytes,
        };
        segment::make(disk, dir, 1, options.segment_bytes, None, Some(&header), (None, &|| false))?;
        let sink = EntrySink { retained_bytes: usize::MAX, take: &mut drop };
        scan(disk, dir, Some(identity), needed, sink)?.ok_or_else(|| OpenError::NoLog { dir: dir.to_owned() })
    }

    /// Durably applies the repairs that [`scan`] found necessary, and opens the log for appending.
    fn resume(
        disk: Arc<dyn Disk>,
        dir: &Path,
        options: LogOptions,
        scan: Scan,
        growth: Growth,
    ) -> Result<Log, OpenError> {
        for path in &scan.leftovers {
            disk.remove(path).on("remove", path)?;
        }
        let last = scan.segments.last().expect("a scan has at least one segment");
        let file: Arc<dyn DiskFile> = disk.open(&last.path, OpenMode::Write).on("open", &last.path)?.into();
        // Data written after the last known sync may be only in the page cache, and after a failed sync its pages may
        // even be marked clean. Rewriting it ensures that the sync below flushes it.
        let (from, bytes) = &scan.in_doubt;
        file.write_all_at(bytes, *from).on("write", &last.path)?;
        if let Some(cut) = &scan.cut {
            segment::clear(&*file, cut.offset..cut.offset + cut.bytes).on("cut", &last.path)?;
        }
        file.sync_data().on("sync", &last.path)?;

        let spares = SegmentAllocator::new(Arc::clone(&disk), dir.to_owned(), options.segment_bytes);
        if let Some(spare) = &scan.spare {
            if spare.len == options.segment_bytes {
                let file: Arc<dyn DiskFile> =
                    disk.open(&spare.path, OpenMode::Write).on("open", &spare.path)?.into();
                segment::clear(&*file, 0..spare.dirty).on("clear", &spare.path)?;
                file.sync_data().on("sync", &spare.path)?;
                spares.put(Spare { seq: spare.seq, file, filled: spare.len });
            } else {
                disk.remove(&spare.path).on("remove", &spare.path)?;
            }
        }
        disk.sync_dir(dir).on("sync", dir)?;

        let closed = scan.segments[..scan.segments.len() - 1].iter();
        let closed = closed.map(|s| (s.seq, s.max_index, s.end.max(s.header.segment_bytes))).collect();
        let log = Log {
            current: Current {
                seq: last.seq,
                file,
                limit: last.header.segment_bytes,
                end: last.end,
                synced: last.end,
                filled: last.header.segment_bytes,
                max_index: last.max_index,
            },
            disk,
            dir: dir.to_owned(),
            identity: scan.identity,
            options,
            spares,
            closed,
            growth,
            first_index: scan.base + 1,
            last_index: scan.last_index,
            last_term: scan.last_term,
            hard_state: scan.hard_state,
            failed_append: None,
            fatal: None,
            syncs: 0,
            append_bytes: 0,
            is_bulk: false,
            buffer: Vec::new(),
        };
        log.request_spare();
        Ok(log)
    }

    /// Writes the batches, in order, and syncs once if any of them asks for it. When this returns `Ok`, every
    /// batch up to the last one with `must_sync` is durable.
    ///
    /// All records of one call go to the same segment. If they do not fit, the log rolls over to the next segment,
    /// which costs only one extra sync if [`SegmentAllocator`] has preallocated it. While the allocator's thread is still at
    /// that, the current segment is extended instead. A call that is larger than a segment also extends its segment.
    ///
    /// # Errors
    /// After [`AppendError::Full`] the log is unchanged and the call can be retried. (If the process crashes first,
    /// recovery may find part of the failed append, as after any interrupted append.) After [`AppendError::Fatal`] the
    /// process must stop.
    pub fn append(&mut self, batches: &[Batch]) -> Result<(), AppendError> {
        if let Some(cause) = &self.fatal {
            return Err(AppendError::Fatal { cause: cause.clone() });
        }
        let size = self.check_batches(batches)?;
        let must_sync = batches.iter().any(|b| b.must_sync);
        if size == 0 {
            return if must_sync { self.sync() } else { Ok(()) };
        }
        self.clear_failed_append()?;
        self.append_bytes = (15 * self.append_bytes + size.min(4 * LARGE_APPEND)) / 16;
        self.is_bulk &= self.has_large_appends();
        let has_records = self.current.end > SEGMENT_HEADER as u64;
        if has_records && self.current.end + size > self.current.limit && !self.extend(size) {
            self.append_to_next(batches, size)?;
        } else {
            self.append_to_current(batches, size)?;
            if must_sync {
                self.sync()?;
            }
        }
        if self.is_bulk {
            // The next write reuses these pages, which is several times as fast as filling the cache.
            self.current.file.evict(self.current.synced);
        }
        self.note_appended(batches);
        self.spares.pacer().count_append(size);
        self.request_spare();
        Ok(())
    }

    /// Makes everything appended so far durable.
    ///
    /// # Errors
    /// Only [`AppendError::Fatal`].
    pub fn sync(&mut self) -> Result<(), AppendError> {
        if let Some(cause) = &self.fatal {
            return Err(AppendError::Fatal { cause: cause.clone() });
        }
        if self.current.synced < self.current.end {
            if let Err(e) = self.current.file.sync_data() {
                return Err(self.fail("sync", self.current.seq, e));
            }
            self.current.synced = self.current.end;
            self.syncs += 1;
        }
        Ok(())
    }

    /// Recycles or removes all segments whose entries are at or before `up_to_index`, and returns their number. The
    /// caller must have a durable snapshot at or after that index. The log's last segment always stays.
    ///
    /// # Errors
    /// The log stays usable. The remaining segments are purged by a later call or at the next start.
    pub fn purge(&mut self, up_to_index: u64) -> Result<usize, DiskError> {
        self.spares.remove_discarded();
        self.remove_segments(up_to_index, false)
    }

    /// Like [`Log::purge`], but leaves the slow part, which frees the space, to the thread in [`SegmentAllocator::run`].
    /// If the disk has less free space than the log takes, the space is freed at once.
    ///
    /// # Errors
    /// See [`Log::purge`].
    pub fn purge_in_background(&mut self, up_to_index: u64) -> Result<usize, DiskError> {
        if self.spares.allocation_failure().is_none()
            && self.free_bytes().is_ok_and(|free| free > self.file_bytes())
        {
            self.remove_segments(up_to_index, true)
        } else {
            self.purge(up_to_index)
        }
    }

    fn remove_segments(&mut self, up_to_index: u64, in_background: bool) -> Result<usize, DiskError> {
        self.growth.purge(up_to_index);
        let mut freed = Vec::new();
        let mut purged = 0;
        while let Some(&(seq, max_index, _)) = self.closed.front() {
            if max_index > up_to_index {
                break;
            }
            let path = segment::path(&self.dir, seq, "wal");
            if in_background || freed.is_empty() && self.spares.can_recycle() {
                let free = segment::path(&self.dir, seq, segment::FREE);
                self.disk.rename(&path, &free).on("rename", &path)?;
                freed.push(free);
            } else {
                self.disk.remove(&path).on("remove", &path)?;
            }
            self.closed.pop_front();
            self.first_index = self.first_index.max(max_index + 1);
            purged += 1;
        }
        if purged > 0 {
            self.disk.sync_dir(&self.dir).on("sync", &self.dir)?;
        }
        // Recycle only after the rename is durable: a zeroed file under the old name would be reported as corrupt.
        freed.into_iter().for_each(|free| self.spares.recycle(free));
        Ok(purged)
    }

    /// Returns the log's free-space level; see [`Space`]. This call is cheap.
    pub fn space(&self) -> Space {
        if self.failed_append.is_some() {
            return Space::Full;
        }
        let left = self.current.limit.saturating_sub(self.current.end);
        let reserve = self.options.reserve_bytes;
        if left > reserve || self.spares.allocation_failure().is_none() {
            Space::Ok
        } else if left > reserve / 2 {
            Space::Scarce
        } else if left > reserve / 8 {
            Space::Low
        } else {
            Space::Full
        }
    }

    /// Returns the cause if [`Log::space`] is not [`Space::Ok`].
    pub fn shortage(&self) -> Option<WriteFailure> {
        match &self.failed_append {
            Some(failed_append) => Some(failed_append.shortage.clone()),
            None if self.space() == Space::Ok => None,
            None => self.spares.allocation_failure(),
        }
    }

    /// Tries to return to [`Space::Ok`]: zeroes the bytes of a failed append, and preallocates the next segment if
    /// needed. Call this about once a second while space is short. On a real disk, a thread in [`SegmentAllocator::run`]
    /// preallocates segments, and this call returns immediately.
    ///
    /// # Errors
    /// [`AppendError::Full`] if the log still cannot grow.
    pub fn prepare_spare(&mut self) -> Result<(), AppendError> {
        self.clear_failed_append()?;
        self.spares.prepare().map(drop).map_err(|e| AppendError::Full(e.shortage()))
    }

    /// The handle for the thread that prepares segments.
    pub fn segment_allocator(&self) -> SegmentAllocator {
        self.spares.clone()
    }

    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// Returns the first index of the log, or the next index if the log is empty.
    pub fn first_index(&self) -> u64 {
        self.first_index
    }

    /// The last index appended (not necessarily synced).
    pub fn last_index(&self) -> u64 {
        self.last_index
    }

    /// The term at [`Log::last_index`], 0 in an empty log.
    pub fn last_term(&self) -> u64 {
        self.last_term
    }

    /// Number of syncs that have made appended records durable since the log was opened.
    pub fn syncs(&self) -> u64 {
        self.syncs
    }

    /// Returns the number of segments, including the current segment and excluding spares.
    pub fn segments(&self) -> usize {
        self.closed.len() + 1
    }

    /// Returns the total size of the segments, including the current segment and excluding spares.
    pub fn file_bytes(&self) -> u64 {
        self.closed.iter().map(|&(.., bytes)| bytes).sum::<u64>() + self.current.end.max(self.current.limit)
    }

    /// Returns the size of the entries after a snapshot's index, overestimated by at most a sixteenth of a segment. The
    /// snapshot must not be older than the snapshot that the log was opened with.
    pub fn bytes_after(&self, index: u64) -> u64 {
        self.growth.after(index)
    }

    /// Free bytes on the log's disk.
    ///
    /// # Errors
    /// Fails if the file system does not report free space.
    pub fn free_bytes(&self) -> Result<u64, DiskError> {
        self.disk.free_bytes(&self.dir).on("examine", &self.dir)
    }

    /// Checks that the batches continue the log. Returns the size of their records in bytes.
    fn check_batches(&self, batches: &[Batch]) -> Result<u64, AppendError> {
        let (mut first, mut last) = (self.first_index, self.last_index);
        let mut size = 0;
        for batch in batches {
            if let Some(start) = batch.log_start {
                (first, last) = (start.index + 1, start.index);
                size += record::log_start_size() as u64;
            }
            for entry in &batch.entries {
                if entry.index < first || entry.index > last + 1 {
                    return Err(AppendError::NotContiguous { got: entry.index, first, last });
                }
                if entry.data.len() > MAX_ENTRY_BYTES {
                    return Err(AppendError::TooLarge { what: "an entry", bytes: entry.data.len() as u64 });
                }
                last = entry.index;
                size += record::entry_size(entry.data.len()) as u64;
            }
            if batch.hard_state.is_some() {
                size += record::hard_state_size() as u64;
            }
        }
        if size > MAX_APPEND {
            return Err(AppendError::TooLarge { what: "one append", bytes: size });
        }
        Ok(size)
    }

    fn encode(&mut self, batches: &[Batch], seq: u64, offset: u64, synced_to: u64) -> Vec<Uncopied> {
        let mut encoder = Encoder {
            buffer: &mut self.buffer,
            uncopied: Vec::new(),
            offset,
            stamp: ChecksumSeed::new(self.identity, seq),
            synced_to: u32::try_from(synced_to).expect("segments are shorter than 4 GiB"),
        };
        for batch in batches {
            if let Some(start) = &batch.log_start {
                encoder.log_start(start);
            }
            for entry in &batch.entries {
                encoder.entry(entry);
            }
            if let Some(state) = &batch.hard_state {
                encoder.hard_state(state);
            }
        }
        encoder.uncopied
    }

    /// Writes the encoded records in file order.
    fn write(&self, file: &dyn DiskFile, uncopied: &[Uncopied], mut offset: u64) -> std::io::Result<()> {
        let mut from = 0;
        for Uncopied { at, bytes } in uncopied {
            for piece in [&self.buffer[from..*at], bytes] {
                file.write_all_at(piece, offset)?;
                offset += piece.len() as u64;
            }
            from = *at;
        }
        file.write_all_at(&self.buffer[from..], offset)
    }

    /// Allocates space for `size` more bytes in the current segment if the next one is not ready. Waiting for it would take
    /// up to three syncs. Returns whether the space was allocated.
    fn extend(&self, size: u64) -> bool {
        let Current { seq, ref file, limit, end, .. } = self.current;
        let len = end.max(limit);
        if end >= MAX_EXTENSION * self.options.segment_bytes
            || end + size > segment::MAX_SEGMENT_FILE
            || !self.spares.defer(seq + 1, end + size - len)
        {
            return false;
        }
        // Recovery relies on unwritten sectors reading as zeros. A failure may have allocated a part, which only wastes space.
        file.allocate(end + size).inspect_err(|_| _ = file.set_len(len)).is_ok()
    }

    fn append_to_current(&mut self, batches: &[Batch], size: u64) -> Result<(), AppendError> {
        let Current { seq, end, synced, .. } = self.current;
        self.buffer.clear();
        let uncopied = self.encode(batches, seq, end, synced);
        let range = end..end + size;
        match self.fill_ahead(range.end).and_then(|()| self.write(&*self.current.file, &uncopied, end)) {
            Ok(()) => {
                self.current.end = range.end;
                Ok(())
            }
            Err(e) if WriteFailureKind::of(&e).is_space() => {
                let shortage = self.describe("write", seq, e).shortage();
                self.failed_append = Some(FailedAppend { range, spare: None, shortage: shortage.clone() });
                Err(AppendError::Full(shortage))
            }
            Err(e) => Err(self.fail("write", seq, e)),
        }
    }

    /// Writes the zeros after a small append that ends at `end`, unless they are written already.
    fn fill_ahead(&mut self, end: u64) -> std::io::Result<()> {
        if end <= self.current.filled || self.has_large_appends() {
            return Ok(());
        }
        self.current.filled = (end + FILL_AHEAD).next_multiple_of(FILL_AHEAD).min(self.current.limit);
        segment::write_zeros(&*self.current.file, end..self.current.filled)
    }

    fn has_large_appends(&self) -> bool {
        self.append_bytes >= LARGE_APPEND
    }

    /// Rolls over to the next segment and writes the batches there. The new header records where the current segment
    /// ends, so the current segment is synced first. The header is always synced, so only the last segment can lack a
    /// header.
    fn append_to_next(&mut self, batches: &[Batch], size: u64) -> Result<(), AppendError> {
        self.sync()?;
        let is_large = self.has_large_appends();
        let spare =
            self.spares.take(self.current.seq + 1, is_large).map_err(|e| AppendError::Full(e.shortage()))?;
        self.is_bulk = is_large && spare.filled < self.options.segment_bytes;
        let header = SegmentHeader {
            seq: spare.seq,
            identity: self.identity,
            first_index: self.last_index + 1,
            previous_term: self.last_term,
            previous_end: self.current.end,
            hard_state: self.hard_state,
            segment_bytes: self.options.segment_bytes,
        };
        self.buffer.clear();
        self.buffer.extend_from_slice(&header.encode());
        let uncopied = self.encode(batches, spare.seq, 0, 0);
        let end = SEGMENT_HEADER as u64 + size;
        match self.write(&*spare.file, &uncopied, 0) {
            Ok(()) => {}
            Err(e) if WriteFailureKind::of(&e).is_space() => {
                let shortage = self.describe("write", spare.seq, e).shortage();
                self.failed_append =
                    Some(FailedAppend { range: 0..end, spare: Some(spare), shortage: shortage.clone() });
                return Err(AppendError::Full(shortage));
            }
            Err(e) => return Err(self.fail("write", spare.seq, e)),
        }
        if let Err(e) = spare.file.sync_data() {
            return Err(self.fail("sync", spare.seq, e));
        }
        self.syncs += 1;
        let limit = self.options.segment_bytes;
        let Spare { seq, file, filled } = spare;
        let next = Current { seq, file, limit, end, synced: end, filled, max_index: 0 };
        let full = std::mem::replace(&mut self.current, next);
        self.closed.push_back((full.seq, full.max_index, full.end.max(full.limit)));
        Ok(())
    }

    fn note_appended(&mut self, batches: &[Batch]) {
        for batch in batches {
            if let Some(start) = batch.log_start {
                self.first_index = start.index + 1;
                (self.last_index, self.last_term) = (start.index, start.term);
                self.current.max_index = self.current.max_index.max(start.index);
            }
            for entry in &batch.entries {
                self.current.max_index = self.current.max_index.max(entry.index);
                self.growth.count(entry);
            }
            if let Some(entry) = batch.entries.last() {
                (self.last_index, self.last_term) = (entry.index, entry.term);
            }
            self.hard_state = batch.hard_state.or(self.hard_state);
        }
        self.buffer.clear();
        self.buffer.shrink_to(KEEP_BUFFER);
    }

    fn request_spare(&self) {
        if self.current.end > self.current.limit / 2 {
            self.spares.want(self.current.seq + 1, self.is_bulk);
        }
    }

    /// Zeroes the bytes of a failed append. No write may follow until the zeros are durable: a shorter append would
    /// leave complete records of the failed append after it, and crash recovery would treat them as valid.
    fn clear_failed_append(&mut self) -> Result<(), AppendError> {
        let Some(mut failed_append) = self.failed_append.take() else { return Ok(()) };
        // Before the append, the file ended with its preallocated size or with its last record.
        let (file, seq, limit) = match &failed_append.spare {
            Some(spare) => (&spare.file, spare.seq, self.options.segment_bytes),
            None => (&self.current.file, self.current.seq, self.current.limit),
        };
        let Range { start, end } = failed_append.range;
        let mut cleared = if end > limit { file.set_len(start.max(limit)) } else { Ok(()) };
        for step in segment::clearing(start..end.min(limit)) {
            cleared = cleared.and_then(|()| segment::write_zeros(&**file, step));
            if cleared.is_ok()
                && let Err(e) = file.sync_data()
            {
                return Err(self.fail("sync", seq, e));
            }
        }
        match cleared {
            Ok(()) => {}
            Err(e) if WriteFailureKind::of(&e).is_space() => {
                failed_append.shortage = self.describe("write", seq, e).shortage();
                let shortage = failed_append.shortage.clone();
                self.failed_append = Some(failed_append);
                return Err(AppendError::Full(shortage));
            }
            Err(e) => return Err(self.fail("write", seq, e)),
        }
        if let Some(spare) = failed_append.spare {
            self.spares.put(spare);
        }
        Ok(())
    }

    fn describe(&self, op: &'static str, seq: u64, e: std::io::Error) -> DiskError {
        DiskError::new(op, &segment::path(&self.dir, seq, "wal"), e)
    }

    fn fail(&mut self, op: &'static str, seq: u64, e: std::io::Error) -> AppendError {
        let cause = self.describe(op, seq, e).to_string();
        self.fatal = Some(cause.clone());
        AppendError::Fatal { cause }
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.spares.close();
    }
}

fn remove_leftovers(disk: &dyn Disk, dir: &Path) -> Result<(), OpenError> {
    for name in disk.list(dir).on("list", dir)? {
        if segment::is_leftover(&name) {
            let path = dir.join(name);
            disk.remove(&path).on("remove", &path)?;
        }
    }
    Ok(())
}
