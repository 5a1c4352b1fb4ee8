//! Saves the journal (docs/reference/log-and-snapshot.md, "The history files"). No failure here stops the server.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ostler_config::DataConfig;
use ostler_diagnosis::events::{Journal, Update};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{checked_file, session_records};

const VERSION: u32 = 1;
/// Minimum interval between synced writes of the whole journal.
const SYNC_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum interval. If a power failure corrupts the recent file, the time of that failure is early by up to this much.
const MAX_SYNC_INTERVAL: Duration = Duration::from_secs(600);
/// The first byte of the session records of releases without a history.
const OLDER_RECORDS: u8 = 1;
/// A full journal is less than half as large.
const MAX_FILE_BYTES: u64 = 16 << 20;

#[derive(Deserialize, Serialize)]
struct Contents {
    version: u32,
    #[serde(default)]
    journal: Update,
}

pub struct HistoryFiles {
    /// The journal without samples.
    whole: PathBuf,
    /// The samples, and the changes since `whole` was written.
    recent: PathBuf,
    /// The journal's number of changes when `whole` was written.
    saved: u64,
    attempted: Instant,
}

impl HistoryFiles {
    pub fn new(config: &DataConfig) -> HistoryFiles {
        HistoryFiles::within(&ostler_datadir::recovery::directories(config).0)
    }

    fn within(dir: &Path) -> HistoryFiles {
        HistoryFiles {
            whole: dir.join(ostler_node::HISTORY_FILE),
            recent: dir.join(ostler_node::RECENT_HISTORY_FILE),
            saved: 0,
            attempted: Instant::now(),
        }
    }

    /// Whether the last server that used the directory kept no history.
    pub fn has_older_data(&self) -> bool {
        let (records, mut version) = (self.whole.with_file_name(session_records::FILE), [0]);
        let modified = |file: &Path| fs::metadata(file).and_then(|file| file.modified()).ok();
        File::open(&records).and_then(|mut file| file.read_exact(&mut version)).is_ok()
            && version == [OLDER_RECORDS]
            && modified(&records) > modified(&self.whole).max(modified(&self.recent))
    }

    pub fn load(&self, journal: &Mutex<Journal>) {
        for file in [&self.whole, &self.recent] {
            match read(file) {
                Ok(update) => journal.lock().merge(update),
                Err(why) => tracing::warn!(
                    file = %file.display(),
                    "discarding an unreadable file of the event history, which other servers may supply again: {why}"
                ),
            }
        }
    }

    /// Writes the recent changes, and the whole journal if it is due.
    pub fn save(&mut self, journal: &Mutex<Journal>, now: Instant) {
        let interval = if self.save_recent(journal) { SYNC_INTERVAL } else { MAX_SYNC_INTERVAL };
        if now.duration_since(self.attempted) >= interval {
            self.save_all(journal, now);
        }
    }

    /// Writes both files.
    pub fn save_all(&mut self, journal: &Mutex<Journal>, now: Instant) {
        self.attempted = now;
        let (mut whole, changes) = {
            let journal = journal.lock();
            (journal.since(0), journal.changes())
        };
        whole.samples.clear();
        self.save_recent(journal);
        if is_written(&self.whole, checked_file::replace(&self.whole, encode(whole), true)) {
            self.saved = changes;
        }
    }

    /// Returns whether the recent changes include an event.
    fn save_recent(&self, journal: &Mutex<Journal>) -> bool {
        let recent = {
            let journal = journal.lock();
            let mut update = journal.since(self.saved);
            update.samples = journal.samples().collect();
            update
        };
        let has_events = recent.has_events();
        is_written(&self.recent, checked_file::overwrite(&self.recent, encode(recent)));
        has_events
    }
}

fn encode(journal: Update) -> Vec<u8> {
    serde_json::to_vec(&Contents { version: VERSION, journal }).expect("journals always serialize")
}

fn read(file: &Path) -> Result<Update, String> {
    let Some(bytes) = checked_file::read(file, MAX_FILE_BYTES)? else { return Ok(Update::default()) };
    match serde_json::from_slice(&bytes).map_err(|error| error.to_string())? {
        Contents { version: VERSION, journal } => Ok(journal),
        Contents { version, .. } => Err(format!("it has version {version}, from a later release")),
    }
}

/// The log reports a full or failing disk, and the next save tries again.
fn is_written(file: &Path, result: std::io::Result<()>) -> bool {
    result
        .inspect_err(|error| tracing::debug!(file = %file.display(), %error, "failed to save the history"))
        .is_ok()
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use ostler_diagnosis::events::{Observer, Reading, timeline};
    use ostler_platform::testing::Log;

    use super::*;

    fn start(journal: &Mutex<Journal>, server: i64) {
        let reading = Reading { now_ms: 1_000, ..Reading::default() };
        Observer::new(server, 1_000, "0.3.0", false).observe(&mut journal.lock(), &reading);
    }

    /// Returns the number of events in the files, and the number of files that were discarded.
    fn loaded(files: &HistoryFiles) -> (usize, usize) {
        let (journal, log) = (Mutex::default(), Log::start());
        files.load(&journal);
        (timeline(&journal.lock(), 1_000).len(), log.count("discarding"))
    }

    #[test]
    fn changes_survive_a_crash_and_an_unreadable_file_loses_only_its_own_part() {
        let dir = tempfile::tempdir().unwrap();
        let (mut files, journal) = (HistoryFiles::within(dir.path()), Mutex::default());
        assert_eq!(loaded(&files), (0, 0));
        start(&journal, 1);
        files.save_all(&journal, Instant::now());
        start(&journal, 2);
        files.save(&journal, Instant::now());
        assert_eq!(loaded(&files), (2, 0));

        let saved = fs::read(&files.whole).unwrap();
        for corrupt in [&saved[1..], &saved[..saved.len() - 1], &[]] {
            fs::write(&files.whole, corrupt).unwrap();
            assert_eq!(loaded(&files), (1, 1));
        }
        for foreign in [r#"{"version":2}"#, r#"{"version":1,"journal":{"losses":[7]}}"#, "[[[["] {
            checked_file::replace(&files.whole, foreign.into(), false).unwrap();
            assert_eq!(loaded(&files), (1, 1), "{foreign}");
        }
    }

    #[test]
    fn the_recent_file_keeps_everything_while_the_whole_journal_cannot_be_written() {
        let dir = tempfile::tempdir().unwrap();
        let (mut files, journal) = (HistoryFiles::within(dir.path()), Mutex::default());
        fs::create_dir(&files.whole).unwrap();
        for server in [1, 2] {
            start(&journal, server);
            files.save_all(&journal, Instant::now());
        }
        files.save(&journal, Instant::now());
        assert_eq!(loaded(&files), (2, 1));
    }

    #[test]
    fn signs_of_life_are_synced_too_but_seldom() {
        let dir = tempfile::tempdir().unwrap();
        let (mut files, journal, began) =
            (HistoryFiles::within(dir.path()), Mutex::default(), Instant::now());
        files.save_all(&journal, began);
        start(&journal, 1);
        for (elapsed, synced) in [(SYNC_INTERVAL, 0), (MAX_SYNC_INTERVAL, 1)] {
            files.save(&journal, began + elapsed);
            fs::write(&files.recent, "torn by a power failure").unwrap();
            assert_eq!(loaded(&files), (synced, 1));
        }
    }

    #[test]
    fn an_older_release_is_recognized_by_session_records_that_are_newer_than_the_history() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = HistoryFiles::within(dir.path());
        assert!(!files.has_older_data());
        let write_records = |first: u8, at: SystemTime| {
            let records = dir.path().join(session_records::FILE);
            fs::write(&records, [first]).unwrap();
            File::options().write(true).open(records).unwrap().set_modified(at).unwrap();
        };
        write_records(OLDER_RECORDS, SystemTime::UNIX_EPOCH);
        assert!(files.has_older_data());
        files.save_all(&Mutex::default(), Instant::now());
        assert!(!files.has_older_data());
        let later = SystemTime::now() + Duration::from_secs(3_600);
        write_records(OLDER_RECORDS, later);
        assert!(files.has_older_data());
        write_records(ostler_engine::Recorder::default().save(ostler_platform::clock::now())[0], later);
        assert!(!files.has_older_data());
    }
}
