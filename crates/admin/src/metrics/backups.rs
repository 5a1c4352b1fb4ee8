//! Backup metrics.

use std::sync::Arc;

use ostler_runtime::backups::BackupStats;
use ostler_runtime::stats::Metric;

use super::Metrics;

impl Metrics {
    /// None without `ostler.backup.to`.
    pub fn backups(&self) -> Option<Arc<BackupStats>> {
        self.sources.backups.clone()
    }
}

pub(super) fn rows(backups: &BackupStats) -> [Metric; 7] {
    let [copy_ms, check_ms] = backups.took_ms();
    [
        Metric::gauge(
            "ostler_backup_age_seconds",
            "Age of the newest valid snapshot in the backup store, or time since startup if there is none",
            backups.age_seconds(),
        ),
        Metric::gauge(
            "ostler_backup_interval_seconds",
            "Interval between backup snapshots (ostler.backup.interval)",
            backups.interval().as_secs(),
        ),
        Metric::gauge(
            "ostler_backup_log_age_seconds",
            "Time span of the changes that are not yet in the backup store",
            backups.log_age_seconds(),
        ),
        Metric::gauge(
            "ostler_backup_bytes",
            "Size of the newest valid snapshot in the backup store",
            backups.bytes(),
        ),
        Metric::gauge(
            "ostler_backup_copy_time",
            "Time to create and upload this server's last backup snapshot, milliseconds",
            copy_ms,
        ),
        Metric::gauge(
            "ostler_backup_check_time",
            "Time to verify the last backup snapshot by downloading and restoring it, milliseconds",
            check_ms,
        ),
        Metric::counter(
            "ostler_backup_failures_total",
            "Failed writes to the backup store",
            backups.failures(),
        ),
    ]
}
