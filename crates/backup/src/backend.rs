//! The storage backend of a store: a directory or an S3 bucket.

use std::io::Read;
use std::ops::Range;

use bytes::Bytes;

/// A file in a folder listing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileInfo {
    pub name: String,
    pub bytes: u64,
}

/// An error of the storage backend. The message includes the location.
#[derive(Debug, thiserror::Error)]
pub enum PlaceError {
    #[error("{0} not found")]
    Missing(String),
    #[error("{place}: {source}")]
    Failed { place: String, source: Box<dyn std::error::Error + Send + Sync> },
    /// A request timed out.
    #[error("{place}: request timed out after {seconds} s")]
    Slow { place: String, seconds: u64 },
}

pub type Result<T, E = PlaceError> = std::result::Result<T, E>;

/// File operations of a storage backend. Paths are separated by `/`. Every method may block, with a timeout
/// proportional to the amount of data, and must not be called from a tokio task.
pub trait StorageBackend: Send + Sync {
    /// The names of the folders in the store.
    fn folders(&self) -> Result<Vec<String>>;
    /// Lists the files in a folder whose names sort after `after`, in order. A missing folder is empty.
    fn list(&self, folder: &str, after: &str) -> Result<Vec<FileInfo>>;
    /// Reads a byte range, or less at the end of the file.
    fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes>;
    /// Writes a file atomically and durably.
    fn write(&self, name: &str, content: &mut dyn Read) -> Result<()>;
    /// Like [`write`](Self::write), but returns `false` if the file exists. A backend that cannot tell replaces it.
    fn create(&self, name: &str, content: &[u8]) -> Result<bool>;
    /// Removes a file if it exists.
    fn remove(&self, name: &str) -> Result<()>;
    /// Removes incomplete files left in a folder by crashed servers, if the backend can list them.
    fn remove_incomplete(&self, _folder: &str) {}
}

impl PlaceError {
    pub fn failed(place: &str, source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> PlaceError {
        PlaceError::Failed { place: place.to_owned(), source: source.into() }
    }
}
