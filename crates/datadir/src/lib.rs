//! The data directory of a server: recovery at startup, and the commands that work on the data of a stopped server.

pub mod autocreate;
mod before_load;
pub mod completeness;
pub mod deferred_snapshot;
mod error;
pub mod lost_data;
pub mod member;
pub mod new_tree;
pub mod offline;
pub mod recovery;
pub mod running_marker;
pub mod snapshot_purge;
pub mod take_over;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod threads;

pub use before_load::{before_load, remove_temporary_files};

/// Work directory in which `new_data` builds [`SUBDIRECTORY`](ostler_storage::SUBDIRECTORY).
const IMPORT_WORK_DIR: &str = "ostler.importing";
