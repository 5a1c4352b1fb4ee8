//! A stream with one record at a time in memory.

use std::io::Read;
use std::ops::Range;

use adler2::Adler32;
use ostler_wire::jute::{self, DecodeError, Reader};

use crate::{FORMAT_VERSION, FileError, LIMITS};

/// Bytes read from the input at a time.
pub(crate) const CHUNK: usize = 256 << 10;

pub(crate) struct Source<R> {
    input: R,
    buffer: Vec<u8>,
    /// The position of the next record in the buffer.
    next: usize,
    /// The position in the stream.
    offset: u64,
    checksum: Adler32,
    /// Whether the input has ended.
    has_ended: bool,
}

impl<R: Read> Source<R> {
    pub(crate) fn new(input: R) -> Self {
        Source { input, buffer: Vec::new(), next: 0, offset: 0, checksum: Adler32::new(), has_ended: false }
    }

    /// A stream whose first `offset` bytes were skipped.
    pub(crate) fn at(input: R, offset: u64) -> Self {
        Source { offset, ..Source::new(input) }
    }

    /// The position of the next record in the stream.
    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    /// Adler-32 of all bytes consumed so far.
    pub(crate) fn checksum(&self) -> Adler32 {
        self.checksum
    }

    /// Returns up to `wanted` bytes without consuming them; fewer only at the end of the stream.
    pub(crate) fn peek(&mut self, wanted: usize) -> Result<&[u8], FileError> {
        while self.buffer.len() - self.next < wanted {
            let missing = wanted - (self.buffer.len() - self.next);
            if !self.fill(missing)? {
                break;
            }
        }
        let end = self.buffer.len().min(self.next.saturating_add(wanted));
        Ok(&self.buffer[self.next..end])
    }

    /// Consumes the next record, whose length `decode` determines. Its bytes are available from [`Source::bytes`] until
    /// the next record is consumed.
    pub(crate) fn take<T>(
        &mut self,
        decode: impl Fn(&mut Reader<'_>) -> jute::Result<T>,
    ) -> Result<Range<usize>, FileError> {
        loop {
            let there = &self.buffer[self.next..];
            let mut reader = Reader::new(there, LIMITS);
            match decode(&mut reader) {
                Ok(_) => {
                    let length = there.len() - reader.rest().len();
                    return Ok(self.skip(length));
                }
                Err(DecodeError::Truncated { missing }) => {
                    if !self.fill(missing)? {
                        let offset = self.offset + (self.buffer.len() - self.next) as u64;
                        return Err(FileError::Incomplete { offset });
                    }
                }
                Err(source) => return Err(FileError::Record { offset: self.offset, source }),
            }
        }
    }

    /// Consumes the next record and returns its value.
    pub(crate) fn decode<T>(
        &mut self,
        decode: impl Fn(&mut Reader<'_>) -> jute::Result<T>,
    ) -> Result<T, FileError> {
        let offset = self.offset;
        let range = self.take(&decode)?;
        decode(&mut Reader::new(self.bytes(range), LIMITS))
            .map_err(|source| FileError::Record { offset, source })
    }

    /// Consumes the file header: magic, version and the unused dbid.
    pub(crate) fn header(&mut self, magic: i32, expected: &'static str) -> Result<(), FileError> {
        let (found, version) = self.decode(|reader| {
            let header = (reader.int()?, reader.int()?);
            reader.long()?;
            Ok(header)
        })?;
        if found != magic {
            return Err(FileError::Foreign { expected });
        }
        if version != FORMAT_VERSION {
            return Err(FileError::Version { found: version, known: "2" });
        }
        Ok(())
    }

    /// Consumes `length` of the bytes returned by [`Source::peek`].
    pub(crate) fn skip(&mut self, length: usize) -> Range<usize> {
        let range = self.next..self.next + length;
        self.checksum.write_slice(&self.buffer[range.clone()]);
        self.next = range.end;
        self.offset += length as u64;
        range
    }

    /// Returns bytes of the record consumed last.
    pub(crate) fn bytes(&self, range: Range<usize>) -> &[u8] {
        &self.buffer[range]
    }

    /// Reads at least `missing` more bytes, if available, and returns whether any were read. The buffer grows with the
    /// bytes actually read, not with `missing`.
    fn fill(&mut self, missing: usize) -> Result<bool, FileError> {
        if self.has_ended {
            return Ok(false);
        }
        self.buffer.drain(..self.next);
        self.next = 0;
        let wanted = missing.max(CHUNK) as u64;
        let read = self.input.by_ref().take(wanted).read_to_end(&mut self.buffer);
        let read = read
            .map_err(|source| FileError::Read { offset: self.offset + self.buffer.len() as u64, source })?;
        self.has_ended = (read as u64) < wanted;
        Ok(read > 0)
    }
}
