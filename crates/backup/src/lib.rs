//! The backup store: snapshots and archived log entries in a directory or an S3 bucket.
//!
//! [`Store`] reads and writes the files, [`Contents`] describes the backups of one cluster, and [`retention`] selects the expired
//! ones. [`FolderSelector`] keeps copies of a cluster apart. `docs/reference/log-and-snapshot.md` describes the layout.

mod address;
pub mod backend;
mod contents;
pub mod directory;
mod display_time;
mod heartbeat;
mod listing;
mod names;
mod position;
pub mod retention;
mod s3;
mod selector;
mod store;

pub use address::StoreAddress;
pub use backend::PlaceError;
pub use contents::{Contents, Hole};
pub use heartbeat::{FolderOrigin, Heartbeat, OriginKind};
pub use listing::{ClusterListing, Listing, SnapshotListing};
pub use names::{SavedLog, SavedSnapshot};
pub use position::BackupPosition;
pub use s3::StoreSettings;
pub use selector::{
    Authority, FolderSelector, OwnEntry, OwnLog, Selected, SelectorConfig, ServerView, first_to_archive,
};
pub use store::{Entries, Store, StoreError};
