//! Settings of the audit log.

use std::num::{NonZeroU32, NonZeroU64};
use std::path::PathBuf;

/// Minimum size of an audit file in bytes, enough for the longest line.
pub const AUDIT_FILE_LEAST: u64 = 1 << 20;

/// Settings of the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditConfig {
    /// `ostler.audit.file`: the current file. Rotated files are in the same directory.
    pub file: PathBuf,
    /// `ostler.audit.fileBytes`: maximum file size, at least 1 MiB.
    pub file_bytes: NonZeroU64,
    /// `ostler.audit.files`: number of files, including the current one.
    pub files: NonZeroU32,
    /// `ostler.audit.format`.
    pub format: AuditFormat,
}

/// Line format of the audit log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditFormat {
    /// ZooKeeper's format.
    Text,
    /// One JSON object per line.
    Json,
}

impl AuditFormat {
    pub fn name(self) -> &'static str {
        match self {
            AuditFormat::Text => "text",
            AuditFormat::Json => "json",
        }
    }
}
