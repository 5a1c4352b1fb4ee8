//! Errors of startup, recovery and migration. These types contain each other: startup may import ZooKeeper's data, and
//! an import opens the new directory as a server would.

mod keeper;
mod migration;
mod offline;
mod recovery;

pub use keeper::KeeperError;
pub use migration::{MigrationError, SnapshotProblem};
pub use offline::{NewDataError, RecoverError};
pub use recovery::RecoveryError;
