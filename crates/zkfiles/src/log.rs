//! Reader for ZooKeeper's transaction log.

use std::io::Read;

use adler2::Adler32;

use crate::FileError;
use crate::source::{CHUNK, Source};
use crate::transaction::Transaction;

/// "ZKLG"
const MAGIC: i32 = 0x5a4b_4c47;
/// Bytes before a payload: its checksum and its length.
const PREFIX: usize = 12;
/// The byte after each payload.
const END_MARK: u8 = b'B';

/// The end of a log file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    /// The end of its last complete record.
    pub offset: u64,
    /// Whether an incomplete record follows: a torn write, which was never acknowledged.
    pub is_torn: bool,
}

/// The bytes at a record boundary of a log that ZooKeeper may still be writing.
#[derive(Debug, PartialEq)]
pub enum LiveRecord<'a> {
    /// A valid record, and its length in bytes.
    Complete(Transaction<'a>, usize),
    /// The record is this many bytes long, which is more than were given.
    Longer(usize),
    /// No valid record is here yet. [`LogReader::resume`] distinguishes the end of a log from corruption.
    Pending,
}

impl LiveRecord<'_> {
    /// Parses the record at the start of `bytes`.
    pub fn parse(bytes: &[u8]) -> LiveRecord<'_> {
        let Some(prefix) = bytes.get(..PREFIX) else { return LiveRecord::Longer(PREFIX) };
        let Prefix::Record { checksum, length } = record(prefix) else { return LiveRecord::Pending };
        let whole = PREFIX + length + 1;
        if bytes.len() < whole {
            return LiveRecord::Longer(whole);
        }
        let payload = whole_payload(bytes, length).filter(|payload| is_sum_of(checksum, payload));
        match payload.map(Transaction::decode) {
            Some(Ok(transaction)) => LiveRecord::Complete(transaction, whole),
            _ => LiveRecord::Pending,
        }
    }
}

/// Reads a log file, transaction by transaction.
pub struct LogReader<R> {
    source: Source<R>,
    end: Option<LogEnd>,
}

impl<R: Read> LogReader<R> {
    /// Reads the header. An empty file is a log without transactions: the server was stopped right after it had created
    /// the file.
    ///
    /// # Errors
    /// If the file is not a transaction log.
    pub fn open(input: R) -> Result<Self, FileError> {
        let mut source = Source::new(input);
        if source.peek(1)?.is_empty() {
            return Ok(LogReader { source, end: Some(LogEnd { offset: 0, is_torn: false }) });
        }
        source.header(MAGIC, "transaction log of ZooKeeper")?;
        Ok(LogReader { source, end: None })
    }

    /// Continues reading a log. `input` starts at a record boundary, `offset` bytes into the file.
    pub fn resume(input: R, offset: u64) -> Self {
        LogReader { source: Source::at(input, offset), end: None }
    }

    /// Returns the next transaction, or `None` after the last. [`LogReader::end`] then reports how the file ends.
    ///
    /// # Errors
    /// If the file is corrupt.
    pub fn next_transaction(&mut self) -> Result<Option<Transaction<'_>>, FileError> {
        if self.end.is_some() {
            return Ok(None);
        }
        let offset = self.source.offset();
        let found = match record(self.source.peek(PREFIX)?) {
            Prefix::End { is_torn } => Found::End { is_torn },
            Prefix::Impossible => Found::Damage("a record has an invalid length"),
            Prefix::Record { checksum, length } => {
                let whole = PREFIX + length + 1;
                let payload = whole_payload(self.source.peek(whole)?, length);
                match payload.map(|payload| is_sum_of(checksum, payload)) {
                    Some(true) => Found::Record(whole),
                    Some(false) => Found::Damage("checksum mismatch in a record"),
                    None => Found::End { is_torn: true },
                }
            }
        };
        // A torn write may be followed by zeros, but never by a complete record.
        let found = match found {
            Found::End { .. } if self.is_record_ahead()? => {
                Found::Damage("the log appears to end here, but valid records follow")
            }
            found => found,
        };
        match found {
            Found::Damage(what) => Err(FileError::Damaged { offset, what }),
            Found::End { is_torn } => {
                self.end = Some(LogEnd { offset, is_torn });
                Ok(None)
            }
            Found::Record(whole) => {
                let record = self.source.skip(whole);
                let payload = self.source.bytes(record.start + PREFIX..record.end - 1);
                let transaction = Transaction::decode(payload);
                transaction.map(Some).map_err(|source| FileError::Record { offset, source })
            }
        }
    }

    /// The position of the next record in the file.
    pub fn offset(&self) -> u64 {
        self.source.offset()
    }

    /// Returns the end of the file, once it has been reached.
    pub fn end(&self) -> Option<LogEnd> {
        self.end
    }

    /// Scans ahead for a complete record, skipping the bytes before it.
    fn is_record_ahead(&mut self) -> Result<bool, FileError> {
        loop {
            let there = self.source.peek(CHUNK)?;
            if there.len() <= PREFIX {
                return Ok(false);
            }
            // The padding is long, so zeros are skipped at once. No record begins with more zeros than its prefix has
            // bytes.
            let zeros = there.iter().take_while(|&&byte| byte == 0).count();
            if zeros > PREFIX {
                self.source.skip(zeros - PREFIX);
            } else if self.is_record_here()? {
                return Ok(true);
            } else {
                self.source.skip(1);
            }
        }
    }

    fn is_record_here(&mut self) -> Result<bool, FileError> {
        let Prefix::Record { checksum, length } = record(self.source.peek(PREFIX)?) else {
            return Ok(false);
        };
        // The checksum has 32 bits in a field of 64. At most positions without a record, the other bits are not zero.
        if u32::try_from(checksum).is_err() {
            return Ok(false);
        }
        let payload = whole_payload(self.source.peek(PREFIX + length + 1)?, length);
        Ok(payload.is_some_and(|payload| is_sum_of(checksum, payload)))
    }
}

enum Found {
    Record(usize),
    End { is_torn: bool },
    Damage(&'static str),
}

enum Prefix {
    Record { checksum: u64, length: usize },
    End { is_torn: bool },
    Impossible,
}

/// Parses a record's prefix. ZooKeeper preallocates its files, so zeros mean the end of the log.
fn record(prefix: &[u8]) -> Prefix {
    let (Some(checksum), Some(length)) =
        (prefix.first_chunk(), prefix.get(8..).and_then(<[u8]>::first_chunk))
    else {
        return Prefix::End { is_torn: prefix.iter().any(|&byte| byte != 0) };
    };
    let checksum = u64::from_be_bytes(*checksum);
    match usize::try_from(i32::from_be_bytes(*length)) {
        Ok(0) => Prefix::End { is_torn: checksum != 0 },
        Ok(length) => Prefix::Record { checksum, length },
        Err(_) => Prefix::Impossible,
    }
}

/// The payload of a record, if the record is complete up to its end mark.
fn whole_payload(record: &[u8], length: usize) -> Option<&[u8]> {
    let (payload, end) = record.get(PREFIX..)?.split_at_checked(length)?;
    (end.first() == Some(&END_MARK)).then_some(payload)
}

fn is_sum_of(checksum: u64, payload: &[u8]) -> bool {
    let mut sum = Adler32::new();
    sum.write_slice(payload);
    checksum == u64::from(sum.checksum())
}
