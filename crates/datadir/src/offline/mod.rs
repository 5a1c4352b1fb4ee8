//! Commands on the data directory of a stopped server: check, disaster recovery, restore of a snapshot or point in
//! time, import from Apache ZooKeeper or ClickHouse Keeper, and export to ZooKeeper.

mod check;
pub mod new_data;
mod owner;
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
    ExportOptions, ExportReport, ImportOptions, ImportReport, KeeperError, MigrationError, Origin, SeenZnode,
    Tell, export_zookeeper, import_seen, import_zookeeper,
};
