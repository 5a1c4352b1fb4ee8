//! Backup status, for metrics and reports.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use ostler_backup::SavedSnapshot;
use ostler_platform::clock;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Failures are reported only after this time, because shorter ones may be transient.
const REPORT_AFTER_MS: i64 = 300_000;

/// Error messages are truncated to this many characters.
const MAX_ERROR_CHARS: usize = 400;

/// This server's view of the backup store.
#[derive(Debug)]
pub struct BackupStats {
    /// `ostler.backup.interval`.
    interval: Duration,
    started_ms: i64,
    /// Start time of the newest verified snapshot; 0 if there is none.
    newest_ms: AtomicI64,
    newest_bytes: AtomicU64,
    /// Upload and verification time of this server's last snapshot, in milliseconds.
    copy_ms: AtomicU64,
    check_ms: AtomicU64,
    /// Everything committed before this time is in the store; 0 until that is known.
    archived_ms: AtomicI64,
    archived_index: AtomicU64,
    failures: AtomicU64,
    snapshot_failure: Mutex<Option<OngoingFailure>>,
    log_failure: Mutex<Option<OngoingFailure>>,
    /// Cause and remedy, while the store has folders of other copies of this cluster.
    shared_store: Mutex<Option<String>>,
}

#[derive(Clone, Debug)]
struct OngoingFailure {
    since_ms: i64,
    text: String,
}

/// The state of backups, as `/api/v1` shows it.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct BackupState {
    /// Start time of the newest verified snapshot, if any.
    pub snapshot_ms: Option<i64>,
    pub snapshot_bytes: u64,
    /// Everything committed before this time can be restored. 0 until the server has read the store.
    pub archived_ms: i64,
}

impl BackupStats {
    pub fn new(interval: Duration) -> BackupStats {
        let started_ms = clock::wall_ms();
        BackupStats {
            interval,
            started_ms,
            newest_ms: AtomicI64::new(0),
            newest_bytes: AtomicU64::new(0),
            copy_ms: AtomicU64::new(0),
            check_ms: AtomicU64::new(0),
            archived_ms: AtomicI64::new(0),
            archived_index: AtomicU64::new(0),
            failures: AtomicU64::new(0),
            snapshot_failure: Mutex::new(None),
            log_failure: Mutex::new(None),
            shared_store: Mutex::new(None),
        }
    }

    /// Records a verified snapshot found in the store.
    pub(super) fn seen(&self, snapshot: &SavedSnapshot) {
        self.newest_ms.store(snapshot.created_ms as i64, Ordering::Relaxed);
        self.newest_bytes.store(snapshot.bytes, Ordering::Relaxed);
    }

    pub(super) fn saved(&self, snapshot: &SavedSnapshot, copied: Duration, checked: Duration) {
        self.seen(snapshot);
        self.copy_ms.store(copied.as_millis() as u64, Ordering::Relaxed);
        self.check_ms.store(checked.as_millis() as u64, Ordering::Relaxed);
    }

    /// Records that the store has everything committed before this time, up to this index.
    pub(super) fn archived(&self, before_ms: i64, index: u64) {
        self.archived_ms.fetch_max(before_ms, Ordering::Relaxed);
        self.archived_index.fetch_max(index, Ordering::Relaxed);
    }

    /// Records this server's folder, and those of other copies of its cluster.
    pub(super) fn selected(&self, folder: u64, rivals: &[u64]) {
        let rivals: Vec<String> = rivals.iter().map(|rival| format!("{rival:016x}")).collect();
        let text = (!rivals.is_empty()).then(|| {
            format!(
                "another copy of this cluster has used the backup store: this one backs up to the folder {folder:016x}, and a \
                 restore needs --cluster to tell it from {}; give the copy another ostler.backup.to, and move its folder out of \
                 the store. `ostler snapshot list` shows the host that last wrote to each folder. If that is one of this \
                 cluster, the folder may have its own older backups, which no server's log continues",
                rivals.join(", ")
            )
        });
        let mut known = self.shared_store.lock();
        if let Some(text) = text.as_ref().filter(|_| *known != text) {
            tracing::warn!("{text}");
        }
        *known = text;
    }

    /// Returns cause and remedy, separated by a semicolon, if another copy of this cluster has a folder in the store.
    pub fn shared_store(&self) -> Option<String> {
        self.shared_store.lock().clone()
    }

    pub(super) fn snapshot_failed(&self, text: &str) {
        self.failed(&self.snapshot_failure, "backup failed; will retry", text);
    }

    pub(super) fn log_failed(&self, text: &str) {
        self.failed(&self.log_failure, "failed to archive the log; will retry", text);
    }

    pub(super) fn snapshot_succeeded(&self) {
        if self.snapshot_failure.lock().take().is_some() {
            tracing::info!("backups have resumed");
        }
    }

    pub(super) fn log_succeeded(&self) {
        if self.log_failure.lock().take().is_some() {
            tracing::info!("log archiving has resumed");
        }
    }

    fn failed(&self, trouble: &Mutex<Option<OngoingFailure>>, what: &str, text: &str) {
        self.failures.fetch_add(1, Ordering::Relaxed);
        // Errors from stores may span lines, but reports have one line per item.
        let text: String =
            text.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(MAX_ERROR_CHARS).collect();
        let mut trouble = trouble.lock();
        if let Some(known) = &mut *trouble {
            // Warn once per outage. Reports show the latest cause.
            tracing::debug!(error = text, "{what}");
            known.text = text;
            return;
        }
        tracing::warn!(error = text, "{what}");
        *trouble = Some(OngoingFailure { since_ms: clock::wall_ms(), text });
    }

    /// Returns the age of the newest verified snapshot in seconds, or the uptime if there is none.
    pub fn age_seconds(&self) -> i64 {
        let newest_ms = self.newest_ms.load(Ordering::Relaxed);
        seconds_since(if newest_ms == 0 { self.started_ms } else { newest_ms })
    }

    /// Returns the seconds of changes that would be lost if all servers were destroyed.
    pub fn log_age_seconds(&self) -> i64 {
        seconds_since(match self.archived_ms.load(Ordering::Relaxed) {
            0 => self.started_ms,
            archived_ms => archived_ms,
        })
    }

    pub fn interval(&self) -> Duration {
        self.interval
    }

    pub fn bytes(&self) -> u64 {
        self.newest_bytes.load(Ordering::Relaxed)
    }

    /// Returns the upload and verification time of the last snapshot, in milliseconds.
    pub fn took_ms(&self) -> [u64; 2] {
        [&self.copy_ms, &self.check_ms].map(|took| took.load(Ordering::Relaxed))
    }

    pub fn failures(&self) -> u64 {
        self.failures.load(Ordering::Relaxed)
    }

    pub fn reset(&self) {
        self.failures.store(0, Ordering::Relaxed);
    }

    /// Describes the current failure, however short.
    pub fn failure(&self) -> Option<String> {
        let describe = |trouble: &Mutex<Option<OngoingFailure>>, what: &str| {
            trouble.lock().as_ref().map(|trouble| format!("{what}: {}", trouble.text))
        };
        describe(&self.snapshot_failure, "a backup failed")
            .or_else(|| describe(&self.log_failure, "the log could not be archived"))
    }

    /// Describes a failure that has lasted for at least `REPORT_AFTER_MS`.
    pub fn lasting_failure(&self) -> Option<String> {
        let now_ms = clock::wall_ms();
        let lasts = |trouble: &OngoingFailure| now_ms - trouble.since_ms >= REPORT_AFTER_MS;
        let describe = |trouble: &Mutex<Option<OngoingFailure>>, what: &str| {
            let trouble = trouble.lock().clone().filter(lasts)?;
            let minutes = (now_ms - trouble.since_ms) / 60_000;
            Some(format!("{what} for {minutes} minutes: {}", trouble.text))
        };
        describe(&self.snapshot_failure, "backups have failed")
            .or_else(|| describe(&self.log_failure, "the log could not be archived"))
    }

    pub fn state(&self) -> BackupState {
        let newest_ms = self.newest_ms.load(Ordering::Relaxed);
        BackupState {
            snapshot_ms: (newest_ms > 0).then_some(newest_ms),
            snapshot_bytes: self.bytes(),
            archived_ms: self.archived_ms.load(Ordering::Relaxed),
        }
    }
}

fn seconds_since(at_ms: i64) -> i64 {
    (clock::wall_ms().saturating_sub(at_ms) / 1_000).max(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lasting_failure_is_reported_until_the_next_success() {
        let stats = BackupStats::new(Duration::from_secs(60));
        stats.log_failed("no such host");
        stats.log_failed("no such host");
        assert_eq!((stats.failures(), stats.lasting_failure()), (2, None));
        stats.log_failure.lock().as_mut().unwrap().since_ms -= 2 * REPORT_AFTER_MS;
        let describe = "the log could not be archived for 10 minutes: no such host";
        assert_eq!(stats.lasting_failure().as_deref(), Some(describe));
        stats.log_succeeded();
        assert_eq!(stats.lasting_failure(), None);
    }
}
