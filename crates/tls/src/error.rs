//! Errors in TLS files and settings, worded for the operator.

use std::io;
use std::path::{Path, PathBuf};

/// A configuration error, with cause and remedy. It never contains a password or a key.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file is missing, corrupt or unusable.
    #[error("{}: {problem}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The problem with the file.
        problem: Problem,
    },
    /// A setting is invalid or missing.
    #[error("{0}")]
    Setting(String),
    /// An error from the TLS library. No file or setting is known to cause one.
    #[error("TLS library error: {0}")]
    Library(#[from] rustls::Error),
}

/// A problem with a file.
#[derive(Debug, thiserror::Error)]
pub enum Problem {
    /// The file cannot be read.
    #[error("{0}")]
    Unreadable(io::Error),
    /// The file exceeds the size limit.
    #[error("is larger than {} MiB; is this the right file?", crate::store::MAX_FILE_BYTES >> 20)]
    TooLarge,
    /// The file's checksum does not match the password.
    #[error("wrong password, or the file is corrupt")]
    WrongPassword,
    /// The file is encrypted and no password is set.
    #[error("the file is encrypted, but no password is set")]
    PasswordMissing,
    /// A key store without a key.
    #[error("has no private key; a key store holds the key and its certificates")]
    NoKey,
    /// A key store whose key belongs to none of its certificates.
    #[error(
        "has no certificate that matches its private key; put both into one file, the key's own certificate first"
    )]
    KeyWithoutCertificate,
    /// A trust store without trusted certificates.
    #[error("has no certificate to trust; import the authority's, or the peers' own")]
    NothingTrusted,
    /// A recognized but unsupported format, key type or encryption.
    #[error("{what}; {remedy}")]
    Unsupported {
        /// Description of the unsupported feature.
        what: &'static str,
        remedy: &'static str,
    },
    /// The file cannot be parsed.
    #[error("invalid content: {0}")]
    Damaged(String),
}

impl Problem {
    pub(crate) fn at(self, path: &Path) -> TlsError {
        TlsError::File { path: path.to_owned(), problem: self }
    }
}

/// Sanitizes text from a file or peer into one line, to prevent forged log lines and terminal escape sequences.
pub(crate) fn one_line(text: &str) -> String {
    text.chars().fold(String::with_capacity(text.len()), |mut line, c| {
        if c.is_control() {
            line.extend(c.escape_default())
        } else {
            line.push(c)
        }
        line
    })
}
