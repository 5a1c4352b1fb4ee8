//! Reads committed entries from a log that another thread is writing.
//!
//! An uncommitted entry may be replaced by a later record with the same index. An entry is therefore returned only if
//! the log or the caller reports a commit index that covers it, and that was reached after its record was written.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::record::{self, ChecksumSeed, HEADER, Payload, Slot};
use super::segment::{self, HeaderSlot, SEGMENT_HEADER, SegmentHeader};
use super::{Entry, Log};
use crate::Identity;
use crate::disk::{Disk, DiskFile, OpenMode, read_full};
use crate::error::{Damage, DiskError, IoContext};

/// Bounds for the size of a read, unless a record is larger. Within them, a read is two to four times as large as the used part of the
/// one before, so that a reader at the end of the log has a small buffer.
const MIN_READ_BYTES: usize = 16 << 10;
const MAX_READ_BYTES: usize = 1 << 20;

/// An error from reading the log.
#[derive(Debug, thiserror::Error)]
pub enum LogReadError {
    /// A file operation failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The entry has been purged from the log because a snapshot covers it.
    #[error("entry {needed} is no longer in the log")]
    Gone {
        /// Index of the missing entry.
        needed: u64,
    },
    /// The log is corrupt at this position. The next call searches for its position again.
    #[error(transparent)]
    Damage(#[from] Damage),
}

/// A cursor that reads committed entries from the log.
pub struct LogReader {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    identity: Identity,
    /// Index of the next entry to return.
    next: u64,
    /// Term of the entry before `next`, as far as the log has been read.
    previous_term: u64,
    segment: Option<Segment>,
    /// Entries read but not yet returned, starting at `next`.
    read: VecDeque<Entry>,
    /// The commit index read from the log so far.
    committed: u64,
}

/// Returns the size of an entry for the memory limit.
fn size(entry: &Entry) -> usize {
    entry.data.len() + size_of::<Entry>()
}

struct Segment {
    seq: u64,
    path: PathBuf,
    file: Box<dyn DiskFile>,
    stamp: ChecksumSeed,
    /// Offset of the next record.
    at: u64,
    /// Buffered file contents, starting at offset `buffer_at`.
    buffer: Vec<u8>,
    buffer_at: u64,
}

impl Log {
    /// Creates a reader of this log that starts at index `next`.
    pub fn reader(&self, next: u64) -> LogReader {
        LogReader::new(Arc::clone(&self.disk), &self.dir, self.identity, next)
    }
}

impl LogReader {
    /// Creates a reader that starts at index `next` of the log in `dir`. The log need not exist yet.
    pub fn new(disk: Arc<dyn Disk>, dir: &Path, identity: Identity, next: u64) -> LogReader {
        let (dir, read) = (dir.to_owned(), VecDeque::new());
        LogReader {
            disk,
            dir,
            identity,
            next: next.max(1),
            previous_term: 0,
            segment: None,
            read,
            committed: 0,
        }
    }

    /// Creates another reader of the same log that starts at index `next`.
    pub fn starting_at(&self, next: u64) -> LogReader {
        LogReader::new(Arc::clone(&self.disk), &self.dir, self.identity, next)
    }

    /// Returns the index of the next entry.
    pub fn next_index(&self) -> u64 {
        self.next
    }

    /// Returns the index at which the oldest segment begins, or `None` if there is no log.
    ///
    /// # Errors
    /// See [`LogReadError`].
    pub fn oldest_index(&self) -> Result<Option<u64>, LogReadError> {
        let names = self.disk.list(&self.dir).on("list", &self.dir)?;
        let mut numbers: Vec<u64> = names.iter().filter_map(|name| segment::parse_name(name)).collect();
        numbers.sort_unstable();
        let oldest = numbers.into_iter().find_map(|seq| self.open(seq).transpose()).transpose()?;
        Ok(oldest.map(|(_, header)| header.first_index))
    }

    /// Returns the next committed entries in order: about `max_bytes` of them, and at least one if any is available.
    /// The caller guarantees that entries up to `committed` are committed and in the log.
    ///
    /// # Errors
    /// See [`LogReadError`]. A later call may succeed.
    pub fn read(&mut self, committed: u64, max_bytes: usize) -> Result<Vec<Entry>, LogReadError> {
        self.fill(committed, max_bytes).inspect_err(|_| self.reset())?;
        Ok(self.take_committed(max_bytes))
    }

    /// Like [`read`](Self::read), but returns at least one entry, and the term of the entry before the first. The
    /// caller guarantees that the entry with the index and term `committed` is committed, is in the log, and has not
    /// been returned yet.
    ///
    /// A corrupt record in the last segment looks like the end of the log, and may hide the replacements of the entries
    /// before it. The term tells these entries from the committed ones.
    ///
    /// # Errors
    /// See [`LogReadError`]. A log that ends before that entry is corrupt.
    pub fn read_towards(
        &mut self,
        committed: (u64, u64),
        max_bytes: usize,
    ) -> Result<(u64, Vec<Entry>), LogReadError> {
        self.fill(0, max_bytes).inspect_err(|_| self.reset())?;
        if self.read.iter().any(|entry| (entry.index, entry.term) == committed) {
            self.committed = self.committed.max(committed.0);
        }
        let (previous_term, entries) = (self.previous_term, self.take_committed(max_bytes));
        if entries.is_empty() {
            let (path, at) = self.segment.as_ref().map_or((&self.dir, 0), |last| (&last.path, last.at));
            let damage = Damage::new(path, at, format!("the log ends before entry {}", committed.0));
            self.reset();
            return Err(damage.into());
        }
        Ok((previous_term, entries))
    }

    /// Makes the next read search for its position.
    fn reset(&mut self) {
        self.segment = None;
        self.read.clear();
    }

    /// Buffers about `max_bytes` of entries, and further ones until the first is committed or the log ends.
    fn fill(&mut self, committed: u64, max_bytes: usize) -> Result<(), LogReadError> {
        let mut bytes: usize = self.read.iter().map(size).sum();
        while bytes < max_bytes || self.read.front().is_none_or(|entry| entry.index > self.committed) {
            match self.record()? {
                Some(Payload::Entry(entry)) => {
                    // Entries before the cursor are not buffered.
                    bytes += if entry.index >= self.next { size(&entry) } else { 0 };
                    self.take(entry)?;
                }
                Some(Payload::HardState(state)) => self.committed = self.committed.max(state.commit),
                Some(Payload::LogStart(start)) => {
                    self.read.clear();
                    if start.index >= self.next {
                        return Err(LogReadError::Gone { needed: self.next });
                    }
                    self.previous_term = start.term;
                }
                None => {
                    self.committed = self.committed.max(committed);
                    break;
                }
            }
        }
        Ok(())
    }

    fn take_committed(&mut self, max_bytes: usize) -> Vec<Entry> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        while bytes < max_bytes
            && let Some(entry) = self.read.pop_front_if(|entry| entry.index <= self.committed)
        {
            bytes += size(&entry);
            (self.next, self.previous_term) = (entry.index + 1, entry.term);
            entries.push(entry);
        }
        entries
    }

    /// Buffers an entry, discarding the entries that it replaces.
    fn take(&mut self, entry: Entry) -> Result<(), LogReadError> {
        while self.read.back().is_some_and(|last| last.index >= entry.index) {
            self.read.pop_back();
        }
        let expected = self.next + self.read.len() as u64;
        if entry.index > expected {
            return Err(LogReadError::Gone { needed: expected });
        }
        if entry.index == expected {
            self.read.push_back(entry);
        } else {
            self.previous_term = entry.term;
        }
        Ok(())
    }

    /// Reads the next record. Returns `None` at the end of the log.
    fn record(&mut self) -> Result<Option<Payload>, LogReadError> {
        loop {
            let mut segment = match self.segment.take() {
                Some(segment) => segment,
                None => {
                    // Rereading returns replaced entries before their replacements.
                    self.committed = 0;
                    self.read.clear();
                    let Some((segment, header)) = self.find()? else { return Ok(None) };
                    self.previous_term = header.previous_term;
                    segment
                }
            };
            if let Some(payload) = segment.record()? {
                self.segment = Some(segment);
                return Ok(Some(payload));
            }
            let Some((next, header)) = self.open(segment.seq + 1)? else {
                // A purged segment has no successor and its name no longer exists. Its file may have been recycled.
                if self.open(segment.seq)?.is_none() {
                    continue;
                }
                self.segment = Some(segment);
                return Ok(None);
            };
            // More records may have been written in the meantime.
            if let Some(payload) = segment.record()? {
                self.segment = Some(segment);
                return Ok(Some(payload));
            }
            if header.previous_end != segment.at {
                // The segment was purged and recycled while it was read.
                if self.open(segment.seq)?.is_none() {
                    continue;
                }
                let found = format!("the next segment expects this one to end at {}", header.previous_end);
                return Err(Damage::new(&segment.path, segment.at, found).into());
            }
            self.committed = self.committed.max(header.hard_state.map_or(0, |state| state.commit));
            self.segment = Some(next);
        }
    }

    /// Finds the segment that contains or precedes the next entry. Returns `None` if there is no log yet.
    fn find(&self) -> Result<Option<(Segment, SegmentHeader)>, LogReadError> {
        let names = self.disk.list(&self.dir).on("list", &self.dir)?;
        let mut numbers: Vec<u64> = names.iter().filter_map(|name| segment::parse_name(name)).collect();
        numbers.sort_unstable();
        let mut after = None;
        for &seq in numbers.iter().rev() {
            if after.is_some_and(|after| seq + 1 != after) {
                break;
            }
            after = Some(seq);
            if let Some((segment, header)) = self.open(seq)?
                && header.first_index <= self.next
            {
                return Ok(Some((segment, header)));
            }
        }
        if numbers.is_empty() { Ok(None) } else { Err(LogReadError::Gone { needed: self.next }) }
    }

    /// Opens a segment. Returns `None` if it does not exist or has no header yet.
    fn open(&self, seq: u64) -> Result<Option<(Segment, SegmentHeader)>, LogReadError> {
        let path = segment::path(&self.dir, seq, "wal");
        let file = match self.disk.open(&path, OpenMode::Read) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            file => file.on("open", &path)?,
        };
        let mut head = [0; SEGMENT_HEADER];
        read_full(&*file, &mut head, 0).on("read", &path)?;
        let header = match SegmentHeader::read(&head) {
            HeaderSlot::Whole(header) if header.seq == seq && header.identity == self.identity => header,
            HeaderSlot::Absent => return Ok(None),
            _ => return Err(Damage::new(&path, 0, "the segment's header is invalid or foreign").into()),
        };
        let stamp = ChecksumSeed::new(self.identity, seq);
        let at = SEGMENT_HEADER as u64;
        Ok(Some((Segment { seq, path, file, stamp, at, buffer: Vec::new(), buffer_at: at }, header)))
    }
}

impl Segment {
    /// Reads the next record of this segment. Returns `None` if it has not been written yet.
    fn record(&mut self) -> Result<Option<Payload>, DiskError> {
        let mut is_fresh = false;
        loop {
            let from = (self.at - self.buffer_at) as usize;
            let rest = self.buffer.get(from..).unwrap_or_default();
            let wanted = record::size_of(rest, self.stamp);
            if wanted.is_some_and(|size| size <= rest.len())
                && let Slot::Record { payload, next, .. } = record::read(rest, 0, self.stamp)
            {
                self.at += next as u64;
                return Ok(Some(payload));
            }
            // The buffer may predate the completion of the record.
            if is_fresh && wanted.is_none_or(|size| size <= rest.len()) {
                return Ok(None);
            }
            let read_ahead = (2 * from).next_power_of_two().clamp(MIN_READ_BYTES, MAX_READ_BYTES);
            self.buffer.resize(wanted.unwrap_or(HEADER).max(read_ahead), 0);
            self.buffer.shrink_to_fit();
            let read = read_full(&*self.file, &mut self.buffer, self.at).on("read", &self.path)?;
            // Bytes beyond the end of the file count as zeros.
            self.buffer[read..].fill(0);
            self.buffer_at = self.at;
            is_fresh = true;
        }
    }
}
