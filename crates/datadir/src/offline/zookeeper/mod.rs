//! `ostler import-zookeeper` and `ostler export-zookeeper`: migration from Apache ZooKeeper or ClickHouse Keeper, and
//! back to ZooKeeper.

mod client_export;
mod export;
mod fence;
mod files;
mod footprint;
mod import;
mod keeper;
mod live;
mod replay;
mod sequence_numbers;
#[cfg(test)]
mod tests;

use std::fmt;

pub use crate::error::{KeeperError, MigrationError};
pub use client_export::SeenZnode;
pub use export::{ExportOptions, ExportReport, export_zookeeper, write_snapshot};
pub use fence::{FENCE, write_fence};
pub use import::{ImportOptions, ImportReport, Origin, import_seen, import_zookeeper};
pub(crate) use import::{ImportedState, read_in_place, read_snapshot};
pub use live::LiveImport;

/// Callback that receives progress messages.
pub type Tell<'t> = &'t mut dyn FnMut(fmt::Arguments<'_>);

/// ZooKeeper's subdirectory of dataDir and dataLogDir.
pub const VERSION_2: &str = "version-2";

/// Records between two progress reports.
const PROGRESS_INTERVAL: u64 = 1 << 12;
