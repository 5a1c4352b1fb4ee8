//! Errors from reading a file.

use std::io;

use ostler_wire::jute::DecodeError;

/// An error that stops the reading of a file. Offsets are in bytes; for a compressed file they refer to the
/// decompressed stream.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The file is not of the expected type.
    #[error("not a {expected}")]
    Foreign {
        /// The expected file type.
        expected: &'static str,
    },
    /// The file has an unsupported format version.
    #[error(
        "unsupported format version {found} (supported: {known}): a newer server wrote the file; export the data \
         from that server with a client and import it (docs/manual/migration.md, \"Through the protocol\")"
    )]
    Version {
        /// The version of the file.
        found: i32,
        /// The supported versions.
        known: &'static str,
    },
    /// The file is truncated.
    #[error("the file is truncated at byte {offset}")]
    Incomplete {
        /// The length of the file.
        offset: u64,
    },
    /// A record has invalid fields.
    #[error("the record at byte {offset} is corrupt: {source}")]
    Record {
        /// Offset of the record.
        offset: u64,
        /// The error in the record.
        source: DecodeError,
    },
    /// A checksum or marker is wrong.
    #[error("the file is corrupt at byte {offset}: {what}")]
    Damaged {
        /// Offset at which the corruption was detected.
        offset: u64,
        /// Description of the corruption.
        what: &'static str,
    },
    /// An I/O or decompression error.
    #[error("read failed at byte {offset}: {source}")]
    Read {
        /// Offset up to which the file was read.
        offset: u64,
        source: io::Error,
    },
}

impl FileError {
    /// Returns the offset of the error in the stream.
    pub fn offset(&self) -> u64 {
        match self {
            FileError::Foreign { .. } | FileError::Version { .. } => 0,
            FileError::Incomplete { offset }
            | FileError::Record { offset, .. }
            | FileError::Damaged { offset, .. }
            | FileError::Read { offset, .. } => *offset,
        }
    }
}
