//! Reads one file of ZooKeeper's log while it grows.

use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::PathBuf;

use ostler_datadir::offline::MigrationError;
use ostler_datadir::offline::new_data::io_error;
use ostler_zkfiles::{LiveRecord, LogReader, Transaction};

use crate::error::{Result, bail};

const HEADER_BYTES: u64 = 16;
/// Bytes read at a time, unless a record is longer.
const CHUNK_BYTES: usize = 32 << 10;
/// This many zeros count as the end of the log. Scanning all of ZooKeeper's 64 MiB of padding would prolong a cut.
const PADDING_BYTES: usize = 256 << 10;
/// A record begins with its checksum, length, session, cxid, zxid and time, which identify it.
const IDENTITY_BYTES: usize = 8 + 4 + 8 + 4 + 8 + 8;

pub struct LogCursor {
    pub path: PathBuf,
    /// The start of the next record.
    offset: u64,
    /// The start and the first bytes of the previous record.
    previous: Option<(u64, [u8; IDENTITY_BYTES])>,
}

impl LogCursor {
    pub fn new(path: PathBuf) -> LogCursor {
        LogCursor { path, offset: HEADER_BYTES, previous: None }
    }

    /// Passes each new complete record and its bytes to `apply`. Returns whether there were any.
    pub fn read(&mut self, mut apply: impl FnMut(Transaction<'_>, &[u8]) -> Result<()>) -> Result<bool> {
        self.check_previous()?;
        let (start, mut wanted) = (self.offset, CHUNK_BYTES);
        loop {
            let bytes = self.peek(self.offset, wanted)?;
            let mut rest = &bytes[..];
            wanted = loop {
                match LiveRecord::parse(rest) {
                    LiveRecord::Complete(transaction, length) => {
                        apply(transaction, &rest[..length])?;
                        self.previous = rest.first_chunk().map(|&identity| (self.offset, identity));
                        rest = &rest[length..];
                        self.offset += length as u64;
                    }
                    LiveRecord::Longer(length) if bytes.len() == wanted => break length.max(CHUNK_BYTES),
                    LiveRecord::Longer(_) | LiveRecord::Pending => return Ok(self.offset > start),
                }
            };
        }
    }

    /// Fails if the file is corrupt at the cursor. A concurrent write can cause a false error, in which case the next
    /// [`read`](Self::read) finds a record.
    pub fn check_end(&self) -> Result<()> {
        if vec![0; PADDING_BYTES].starts_with(&self.peek(self.offset, PADDING_BYTES)?) {
            return Ok(());
        }
        let next = LogReader::resume(self.open(self.offset)?, self.offset).next_transaction().map(drop);
        Ok(next.map_err(|source| MigrationError::Log { file: self.path.clone(), source })?)
    }

    /// M2: after a restore, a standalone server reuses zxids without a new epoch, and the copy would skip them.
    fn check_previous(&self) -> Result<()> {
        if let Some((offset, identity)) = self.previous
            && self.peek(offset, IDENTITY_BYTES)? != identity
        {
            bail!(
                "{} was truncated or replaced, by an election or a restore; repeat the command",
                self.path.display()
            );
        }
        Ok(())
    }

    fn peek(&self, offset: u64, length: usize) -> Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(length.min(PADDING_BYTES));
        self.open(offset)?
            .take(length as u64)
            .read_to_end(&mut bytes)
            .map_err(io_error("read", &self.path))?;
        Ok(bytes)
    }

    /// Opens the file anew, so that its removal is noticed.
    fn open(&self, offset: u64) -> Result<File> {
        if matches!(self.path.try_exists(), Ok(false)) {
            bail!("{} was purged while it was being read; repeat the command", self.path.display());
        }
        let mut file = File::open(&self.path).map_err(io_error("open", &self.path))?;
        file.seek(SeekFrom::Start(offset)).map_err(io_error("read", &self.path))?;
        Ok(file)
    }
}
