//! Settings of scheduled backups.

use std::time::Duration;

use ostler_backup::{StoreAddress, StoreSettings};

/// Destination and schedule of backups.
#[derive(Clone, Debug, PartialEq)]
pub struct BackupConfig {
    /// `ostler.backup.to`.
    pub to: StoreAddress,
    /// S3 credentials and options, from the environment.
    pub settings: StoreSettings,
    /// `ostler.backup.interval`: interval between snapshots. At least a second.
    pub interval: Duration,
    /// `ostler.backup.keep`: retention period for point-in-time restore.
    pub keep: Duration,
    /// `ostler.backup.logSeconds`: interval at which the log is archived. At least a second.
    pub log_interval: Duration,
}
