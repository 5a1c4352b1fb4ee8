//! Figures of backups.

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
            "Time since the newest good snapshot in the store was begun, or since the start if there is none",
            backups.age_seconds(),
        ),
        Metric::gauge(
            "ostler_backup_interval_seconds",
            "Time between two snapshots (ostler.backup.interval)",
            backups.interval().as_secs(),
        ),
        Metric::gauge(
            "ostler_backup_log_age_seconds",
            "Time of which the changes are not in the store yet",
            backups.log_age_seconds(),
        ),
        Metric::gauge(
            "ostler_backup_bytes",
            "Size of the newest good snapshot in the store",
            backups.bytes(),
        ),
        Metric::gauge(
            "ostler_backup_copy_time",
            "Making the last snapshot of this server for the store and copying it, milliseconds",
            copy_ms,
        ),
        Metric::gauge(
            "ostler_backup_check_time",
            "Reading that snapshot back and restoring it, milliseconds",
            check_ms,
        ),
        Metric::counter(
            "ostler_backup_failures_total",
            "Attempts to write to the store that failed",
            backups.failures(),
        ),
    ]
}
