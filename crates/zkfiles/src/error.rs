//! Errors in files.

use std::io;

use ostler_wire::jute::DecodeError;

/// Why a file cannot be read any further. Offsets count the bytes of the stream; for a compressed file, those of the
/// decompressed stream.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The file is of another kind.
    #[error("it does not begin like a {expected}")]
    Foreign {
        /// The expected kind.
        expected: &'static str,
    },
    /// The file has a version of the format that is not known here.
    #[error(
        "it has version {found} of the format, and known are {known}: a newer server has written it; what a client \
         exports from that server can be imported (docs/manual/migration.md, \"Through the protocol\")"
    )]
    Version {
        /// The version of the file.
        found: i32,
        /// Those that are known.
        known: &'static str,
    },
    /// The file ends before it is complete.
    #[error("it ends at byte {offset}, before it is complete")]
    Incomplete {
        /// The length of the file.
        offset: u64,
    },
    /// A record has invalid fields.
    #[error("the record at byte {offset} is damaged: {source}")]
    Record {
        /// The beginning of the record.
        offset: u64,
        /// The error in the record.
        source: DecodeError,
    },
    /// A checksum or a mark is wrong.
    #[error("it is damaged at byte {offset}: {what}")]
    Damaged {
        /// The position where the damage was noticed.
        offset: u64,
        /// The kind of damage.
        what: &'static str,
    },
    /// The system cannot read the file, or it cannot be decompressed.
    #[error("it cannot be read on at byte {offset}: {source}")]
    Read {
        /// The position up to which it could be read.
        offset: u64,
        source: io::Error,
    },
}

impl FileError {
    /// The position in the stream.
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
