//! ClickHouse's field encoding: little-endian integers, and length-prefixed strings and buffers.

use std::io::Read;

use crate::source::Source;
use crate::{FileError, LIMITS};

/// Reads fields from a stream.
pub(super) struct Fields<R>(Source<R>);

impl<R: Read> Fields<R> {
    pub(super) fn new(input: R) -> Self {
        Fields(Source::new(input))
    }

    /// The position of the next field in the stream.
    pub(super) fn offset(&self) -> u64 {
        self.0.offset()
    }

    pub(super) fn is_at_end(&mut self) -> Result<bool, FileError> {
        Ok(self.0.peek(1)?.is_empty())
    }

    fn take(&mut self, length: usize) -> Result<&[u8], FileError> {
        let there = self.0.peek(length)?.len();
        if there < length {
            return Err(FileError::Incomplete { offset: self.0.offset() + there as u64 });
        }
        let range = self.0.skip(length);
        Ok(self.0.bytes(range))
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], FileError> {
        let mut bytes = [0; N];
        bytes.copy_from_slice(self.take(N)?);
        Ok(bytes)
    }

    pub(super) fn byte(&mut self) -> Result<u8, FileError> {
        self.array().map(|[byte]| byte)
    }

    pub(super) fn flag(&mut self) -> Result<bool, FileError> {
        Ok(self.byte()? != 0)
    }

    pub(super) fn int(&mut self) -> Result<i32, FileError> {
        self.array().map(i32::from_le_bytes)
    }

    pub(super) fn long(&mut self) -> Result<i64, FileError> {
        self.array().map(i64::from_le_bytes)
    }

    /// Reads an element count or an entry index.
    pub(super) fn count(&mut self) -> Result<u64, FileError> {
        self.array().map(u64::from_le_bytes)
    }

    /// Reads a buffer with a varint length prefix (seven bits per byte, least significant first).
    pub(super) fn buffer(&mut self) -> Result<&[u8], FileError> {
        let offset = self.offset();
        let mut length = 0;
        for shift in (0..).step_by(7) {
            let byte = self.byte()?;
            length |= usize::from(byte & 0x7f).checked_shl(shift).unwrap_or(usize::MAX);
            if length > LIMITS.max_field_bytes {
                return Err(FileError::Damaged { offset, what: "a field has an invalid length" });
            }
            if byte < 0x80 {
                break;
            }
        }
        self.take(length)
    }

    pub(super) fn text(&mut self) -> Result<String, FileError> {
        self.buffer().map(|bytes| String::from_utf8_lossy(bytes).into_owned())
    }

    /// Reads a count followed by that many elements.
    pub(super) fn elements<T>(
        &mut self,
        mut element: impl FnMut(&mut Self) -> Result<T, FileError>,
    ) -> Result<Vec<T>, FileError> {
        // Do not preallocate from the count: each element consumes at least one byte, which bounds memory.
        let mut elements = Vec::new();
        for _ in 0..self.count()? {
            elements.push(element(self)?);
        }
        Ok(elements)
    }
}
