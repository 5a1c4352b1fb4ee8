//! Where a store's files are: a directory, or a bucket.

use std::io::Read;
use std::ops::Range;

use bytes::Bytes;

/// A file in a folder.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listed {
    pub name: String,
    pub bytes: u64,
}

/// Why a store cannot be used. The text names the place.
#[derive(Debug, thiserror::Error)]
pub enum PlaceError {
    #[error("{0} not found")]
    Missing(String),
    #[error("{place}: {source}")]
    Failed { place: String, source: Box<dyn std::error::Error + Send + Sync> },
    /// An answer that did not come.
    #[error("{place}: request timed out after {seconds} s")]
    Slow { place: String, seconds: u64 },
}

pub type Result<T, E = PlaceError> = std::result::Result<T, E>;

/// Names have `/` between their parts. Every method may take long, and fails after a time that is limited for each megabyte. None
/// may be called on a task of tokio.
pub trait Place: Send + Sync {
    /// The names of the folders in the store.
    fn folders(&self) -> Result<Vec<String>>;
    /// The files in a folder, in order, whose names come behind `after`; none if there is no such folder.
    fn list(&self, folder: &str, after: &str) -> Result<Vec<Listed>>;
    /// Bytes of a file; fewer if it ends before.
    fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes>;
    /// Makes a file durable. It appears complete or not at all.
    fn write(&self, name: &str, content: &mut dyn Read) -> Result<()>;
    /// Removes a file, if it is there.
    fn remove(&self, name: &str) -> Result<()>;
    /// Removes from a folder what servers that have died could not complete, if it can be seen.
    fn tidy(&self, _folder: &str) {}
}

impl PlaceError {
    pub fn failed(place: &str, source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> PlaceError {
        PlaceError::Failed { place: place.to_owned(), source: source.into() }
    }
}
