//! The files of ClickHouse Keeper: snapshots of versions 0 to 9, and its log.
//!
//! The log stores requests, not their results, so [`Storage`] replays them as Keeper does: it checks permissions and
//! versions, names sequential znodes and maintains the Stats. Keeper's digests verify the result.
//!
//! ```
//! use ostler_zkfiles::Entry;
//! use ostler_zkfiles::keeper::Storage;
//!
//! let mut paths = Vec::new();
//! Storage::new().show(|entry| {
//!     if let Entry::Znode(znode) = entry {
//!         paths.push(znode.path.into_owned());
//!     }
//!     Ok::<(), ()>(())
//! });
//! assert_eq!(paths, [""], "a new server has only a root");
//! ```

mod apply;
mod compressed;
mod digest;
mod fields;
mod log;
mod names;
mod request;
mod snapshot;
mod storage;
mod znodes;

pub use log::{LogEntry, LogReader};
pub use names::{LogName, SnapshotName};
pub use snapshot::read_snapshot;
pub use storage::Storage;

/// The position of an entry in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The entry's Raft index.
    pub index: u64,
    /// The term of the leader that wrote it.
    pub term: u64,
}
