//! Persists the session records across restarts.
//!
//! ```text
//! <dataDir>/ostler/sessions    the recorder's bytes, and the CRC-32C of them
//! ```
//!
//! The records are diagnostic only. So the file is not synced, which would delay the log, and an unreadable file does
//! not prevent startup.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use ostler_config::DataConfig;
use ostler_engine::Recorder;
use ostler_platform::clock;
use parking_lot::Mutex;

use super::checked_file;

/// Interval between saves. A killed server loses up to this much, except for session closes, which are also in the log.
const SAVE_EVERY: Duration = Duration::from_secs(60);
/// New findings are saved after this time, or later if the file would be written faster than [`BYTES_PER_SECOND`].
const FINDINGS_EVERY: Duration = Duration::from_secs(1);
const BYTES_PER_SECOND: u64 = 200_000;
/// Name of the file.
pub const FILE: &str = ostler_node::SESSIONS_FILE;
/// Size limit for reading the file, in bytes. The configurable maximum of 100,000 closed sessions takes at most 130 MB,
/// and half a million live sessions fit into the rest. A larger file was not written by the server and must not exhaust
/// its memory.
const MAX_FILE_BYTES: u64 = 256 << 20;

/// Loads and saves the file of session records.
pub struct SessionRecords {
    recorder: Arc<Recorder>,
    file: PathBuf,
    /// The recorder's count of changes at the last save.
    saved: Mutex<Option<u64>>,
}

impl SessionRecords {
    /// Loads the file, if it exists.
    pub fn open(recorder: Arc<Recorder>, config: &DataConfig) -> SessionRecords {
        let file = ostler_datadir::recovery::directories(config).0.join(FILE);
        let records = SessionRecords { recorder, file, saved: Mutex::default() };
        if let Err(why) = records.load() {
            tracing::warn!(
                file = %records.file.display(),
                "discarding the unreadable records of earlier sessions: {why}"
            );
        }
        records
    }

    fn load(&self) -> Result<(), String> {
        let Some(bytes) = checked_file::read(&self.file, MAX_FILE_BYTES)? else { return Ok(()) };
        self.recorder.load(&bytes).map_err(|error| error.to_string())
    }

    /// Writes the file if the records have changed.
    pub(crate) fn save(&self) {
        let mut saved = self.saved.lock();
        let changes = self.recorder.changes();
        if *saved == Some(changes) {
            return;
        }
        match checked_file::replace(&self.file, self.recorder.save(clock::now()), false) {
            Ok(()) => *saved = Some(changes),
            // The log reports a full disk, and the next save tries again.
            Err(error) => {
                tracing::debug!(file = %self.file.display(), %error, "failed to save the session records")
            }
        }
    }

    /// Saves every minute, soon after new findings, and when the sender of `stop` is dropped. Also calls `meanwhile` every minute.
    pub fn run(&self, stop: &Receiver<()>, meanwhile: impl Fn()) {
        let (mut since_minute, mut since_findings) = (Duration::ZERO, Duration::ZERO);
        while stop.recv_timeout(FINDINGS_EVERY) == Err(RecvTimeoutError::Timeout) {
            since_minute += FINDINGS_EVERY;
            since_findings += FINDINGS_EVERY;
            let bytes = || std::fs::metadata(&self.file).map_or(0, |file| file.len());
            if since_minute >= SAVE_EVERY {
                since_minute = Duration::ZERO;
                self.save();
                meanwhile();
            } else if self.recorder.has_unsaved_findings()
                && since_findings.as_secs() >= bytes() / BYTES_PER_SECOND
            {
                since_findings = Duration::ZERO;
                self.save();
            }
        }
        self.save();
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    impl SessionRecords {
        pub(crate) fn at(file: &std::path::Path) -> SessionRecords {
            SessionRecords { recorder: Arc::default(), file: file.to_owned(), saved: Mutex::default() }
        }
    }

    #[test]
    fn the_file_is_written_at_the_end_and_only_if_there_is_something_new() {
        let dir = tempfile::tempdir().unwrap();
        let records = SessionRecords::at(&dir.path().join(FILE));
        let (_, stop) = std::sync::mpsc::channel();
        records.run(&stop, || panic!("no minute has passed"));
        fs::remove_file(&records.file).unwrap();
        records.save();
        assert!(!records.file.exists());
    }

    #[test]
    fn an_unusable_file_is_logged_and_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let records = SessionRecords::at(&dir.path().join(FILE));
        fs::create_dir(&records.file).unwrap();
        records.save();
        assert!(records.load().is_err() && fs::read_dir(&dir).unwrap().count() == 1);
    }

    #[test]
    fn a_file_that_is_not_the_servers_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let records = SessionRecords::at(&dir.path().join(FILE));
        assert_eq!(records.load(), Ok(()), "there is none");
        records.save();
        assert_eq!(records.load(), Ok(()));
        let saved = fs::read(&records.file).unwrap();
        let mut other_checksum = saved.clone();
        *other_checksum.last_mut().unwrap() ^= 1;
        for wrong in [&other_checksum, &saved[1..], &saved[..saved.len() - 1], &[]] {
            fs::write(&records.file, wrong).unwrap();
            assert!(records.load().is_err(), "{wrong:?}");
        }
        // A sparse file, which would still be read into memory.
        fs::File::create(&records.file).unwrap().set_len(MAX_FILE_BYTES + 1).unwrap();
        assert!(records.load().unwrap_err().contains("too large"));
    }
}
