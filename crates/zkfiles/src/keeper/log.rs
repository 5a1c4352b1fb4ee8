//! Reader for Keeper's log.

use std::io::Read;

use super::digest::hash;
use super::{Position, compressed};
use crate::source::{CHUNK, Source};
use crate::{FileError, LIMITS, LogEnd};

/// Size of a record header: checksum, version, index, term, type and payload length.
const HEAD: usize = 8 + 1 + 8 + 8 + 4 + 8;
/// The newest version of a record.
const NEWEST: u8 = 2;
/// Type of entries that contain requests. Other types concern Keeper's membership.
const REQUESTS: i32 = 1;
/// Maximum plausible distance between entry indexes in one file.
const MAX_INDEX_DISTANCE: u64 = 1 << 24;

/// An entry of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEntry<'a> {
    pub position: Position,
    /// The entry's requests, for [`Storage::apply`](super::Storage::apply). `None` for membership entries.
    pub requests: Option<&'a [u8]>,
}

/// Reads a log file entry by entry. An entry may reuse the index of an earlier one; the earlier entry and all after it
/// were then never committed.
pub struct LogReader<'r> {
    source: Source<Box<dyn Read + 'r>>,
    last: Option<Position>,
    end: Option<LogEnd>,
}

impl<'r> LogReader<'r> {
    /// Opens a log file. The file name determines `is_compressed`.
    ///
    /// # Errors
    /// On an I/O error.
    pub fn open(input: impl Read + 'r, is_compressed: bool) -> Result<Self, FileError> {
        let input = if is_compressed { compressed::log(input)? } else { Box::new(input) };
        Ok(LogReader { source: Source::new(input), last: None, end: None })
    }

    /// Returns the next entry, or `None` after the last. [`LogReader::end`] then reports how the file ends.
    ///
    /// # Errors
    /// If the file is corrupt or has a newer format.
    pub fn next_entry(&mut self) -> Result<Option<LogEntry<'_>>, FileError> {
        if self.end.is_some() {
            return Ok(None);
        }
        let offset = self.source.offset();
        let Some(head) = self.head_here()? else {
            let there = self.source.peek(HEAD)?;
            let (is_torn, version) = (!there.is_empty(), there.get(8).copied().unwrap_or_default());
            if offset == 0 && version > NEWEST {
                return Err(newer(version));
            }
            // A torn write leaves an incomplete record, but never a complete one after it.
            if self.is_record_ahead()? {
                return Err(FileError::Damaged {
                    offset,
                    what: "an invalid record is followed by valid records",
                });
            }
            self.end = Some(LogEnd { offset, is_torn });
            return Ok(None);
        };
        if head.version > NEWEST {
            return Err(newer(head.version));
        }
        self.last = Some(head.position);
        let record = self.source.skip(HEAD + head.length);
        let payload = &self.source.bytes(record)[HEAD..];
        Ok(Some(LogEntry { position: head.position, requests: (head.kind == REQUESTS).then_some(payload) }))
    }

    /// The position of the next entry in the stream, decompressed.
    pub fn offset(&self) -> u64 {
        self.source.offset()
    }

    /// Returns the end of the file, once it has been reached.
    pub fn end(&self) -> Option<LogEnd> {
        self.end
    }

    /// Returns the header of the next record, if the record is complete.
    fn head_here(&mut self) -> Result<Option<Head>, FileError> {
        let Some(head) = Head::read(self.source.peek(HEAD)?, self.last) else { return Ok(None) };
        let is_whole = head.is_of(self.source.peek(HEAD + head.length)?);
        Ok(is_whole.then_some(head))
    }

    /// Scans ahead for a complete record, skipping the bytes before it.
    fn is_record_ahead(&mut self) -> Result<bool, FileError> {
        loop {
            let there = self.source.peek(CHUNK)?;
            if there.len() <= HEAD {
                return Ok(false);
            }
            // Nearly all offsets hold no plausible header, so few checksums are computed.
            let last = there.len() - HEAD;
            let possible = (1..=last).find(|&at| Head::read(&there[at..], self.last).is_some());
            self.source.skip(possible.unwrap_or(last));
            if possible.is_some() && self.head_here()?.is_some() {
                return Ok(true);
            }
        }
    }
}

fn newer(version: u8) -> FileError {
    FileError::Version { found: version.into(), known: "0 to 2" }
}

/// The header of a log record.
struct Head {
    checksum: u64,
    version: u8,
    position: Position,
    kind: i32,
    length: usize,
}

impl Head {
    /// Parses a header, if it is plausible as a successor of the entry `last`.
    fn read(bytes: &[u8], last: Option<Position>) -> Option<Head> {
        let (head, _) = bytes.split_first_chunk::<HEAD>()?;
        let number = |at: usize| u64::from_le_bytes(std::array::from_fn(|byte| head[at + byte]));
        let kind = i32::from_le_bytes(std::array::from_fn(|byte| head[25 + byte]));
        let length = usize::try_from(number(29)).ok().filter(|&length| length <= LIMITS.max_field_bytes)?;
        let position = Position { index: number(9), term: number(17) };
        let is_near = last.is_none_or(|last| {
            position.term >= last.term && position.index.abs_diff(last.index) < MAX_INDEX_DISTANCE
        });
        // Entry types fit in one byte.
        let is_possible = position.index > 0 && is_near && (0..256).contains(&kind);
        is_possible.then_some(Head { checksum: number(0), version: head[8], position, kind, length })
    }

    /// Whether `record` is complete and matches this header's checksum.
    fn is_of(&self, record: &[u8]) -> bool {
        record.len() == HEAD + self.length && hash(&[&record[8..]]) == self.checksum
    }
}
