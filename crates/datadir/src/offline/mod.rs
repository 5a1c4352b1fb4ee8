//! Commands on the data directory of a server that does not run: check it, recover it after the loss of others, restore a
//! snapshot or a moment of the past, and move data from and to Apache ZooKeeper, and from ClickHouse Keeper.

mod check;
pub(crate) mod new_data;
pub mod point_in_time;
pub mod recover;
mod restore;
pub mod zookeeper;

pub use check::{CheckReport, StateSummary, check};
pub use new_data::NewDataError;
pub use recover::{
    NewCluster, RecoverError, RecoverReport, Survivor, examine, examine_damaged, finish_interrupted,
};
pub use restore::{
    RestoreError, RestoreOptions, RestoreReport, restore_past, restore_snapshot, verify_snapshot,
};
pub use zookeeper::{
    ExportReport, ImportOptions, ImportReport, KeeperError, MigrationError, Origin, SeenZnode, Tell,
    export_zookeeper, import_seen, import_zookeeper,
};
