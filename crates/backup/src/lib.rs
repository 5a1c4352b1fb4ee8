//! The backup store: snapshots and archived log entries in a directory or an S3 bucket.
//!
//! [`Store`] reads and writes the files, [`Contents`] describes the backups of one cluster, and [`retention`] selects the expired
//! ones. `docs/reference/log-and-snapshot.md` describes the layout.

mod address;
pub mod backend;
mod contents;
pub mod directory;
mod listing;
mod names;
pub mod retention;
mod s3;
mod store;

pub use address::StoreAddress;
pub use backend::PlaceError;
pub use contents::{Contents, Hole};
pub use listing::{ClusterListing, Listing, SnapshotListing};
pub use names::{SavedLog, SavedSnapshot};
pub use s3::StoreSettings;
pub use store::{Entries, Store, StoreError};
