//! The Ostler server, assembled from the crates for configuration, data, peers, threads and administration.
//!
//! [`Server::start`] runs a server inside any process. [`run`] is the `ostler` binary's use of it: it starts the server, logs its
//! addresses, and stops it gracefully on a signal.

#[doc(hidden)]
pub mod descriptors;
mod quit_signal;
mod run;
mod server;
mod super_user;

pub use ostler_backup as backup;
pub use ostler_config as config;
pub use ostler_datadir::offline::{
    CheckReport, ExportOptions, ExportReport, ImportOptions, ImportReport, KeeperError, MigrationError,
    NewCluster, NewDataError, Origin, RecoverError, RecoverReport, RestoreError, RestoreOptions,
    RestoreReport, SeenZnode, StateSummary, Survivor, Tell, check, examine, examine_damaged,
    export_zookeeper, finish_interrupted, import_seen, import_zookeeper, point_in_time as past, restore_past,
    restore_snapshot, verify_snapshot,
};
pub use ostler_datadir::recovery::RecoveryError;
pub use ostler_node::list_lines;
pub use ostler_peers as peers;
pub use ostler_platform::logging;
pub use ostler_platform::open_files::raise_descriptor_limit;
pub use ostler_platform::process::{EXIT_DATA, EXIT_FAILURE, EXIT_USAGE};
pub use ostler_platform::service_manager;
pub use ostler_platform::side_task::abort_on_panic;
pub use ostler_runtime::audit::AuditError;
pub use ostler_runtime::bootstrap::quorum_logins::QuorumLoginsError;
pub use ostler_runtime::bootstrap::start_files::StartFiles;
pub use ostler_runtime::client_io::logins::{LoginsError, missing_client_environment, missing_environment};
pub use ostler_runtime::limits::memory::{
    Shortage, allocator_environment, guard_command, restrict_huge_pages,
};
pub use ostler_storage::SUBDIRECTORY;
pub use ostler_tree::missing_lines;
pub use quit_signal::log_state_on_quit;
pub use run::{forbid_core_dumps, run, stop_when_input_ends};
pub use server::{Reserved, Server, StartError};

/// Metrics and their values.
pub mod metrics {
    pub use ostler_runtime::stats::{Distribution, Metric, Number, Quantiles, Value};
}
