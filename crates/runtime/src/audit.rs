//! The audit log (`audit.enable`): records each change with its user and result, in files of limited size.
//!
//! Threads that serve clients only queue entries. A dedicated thread writes them, so a slow disk delays no client.
//! Entries are lost if the queue is full or a write fails. Lost lines are counted, and the count is written to the log.

mod files;
mod line;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use ostler_config::{AuditConfig, DataConfig};
use ostler_engine::{Audit, AuditEntry, AuditResult, AuditedAct};
use ostler_platform::clock;
use ostler_platform::log_rate_limit::{self, Line};
use parking_lot::Mutex;

use self::files::{LostLines, RotatingFile};
use self::line::LineFormatter;

/// Memory of an `AuditedAct` without its strings, in bytes.
const ACT_BYTES: usize = size_of::<AuditedAct>() + 32;
/// Maximum number of failed logins written per minute; the rest are only counted. Unauthenticated clients can cause
/// them, and they must not rotate all other entries out of the files.
const LOGINS_PER_MINUTE: u64 = 100;
const MINUTE_MS: i64 = 60_000;
/// Timeout for writing the remaining entries at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// The audit log could not be opened.
#[derive(Debug, thiserror::Error)]
#[error(
    "the audit log {} cannot be written: {source}; create its directory, grant this user write permission, \
     or set ostler.audit.file to another path", file.display()
)]
pub struct AuditError {
    file: PathBuf,
    source: std::io::Error,
}

/// Counters shared between the writer thread and the other threads.
#[derive(Debug, Default)]
pub struct AuditStats {
    /// Bytes of queued entries.
    queued_bytes: AtomicUsize,
    lost: AtomicU64,
}

impl AuditStats {
    /// Lines lost since the start.
    pub fn lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }
}

/// Queues entries for the writer thread.
#[derive(Debug)]
pub struct AuditLog {
    messages: Sender<Message>,
    stats: Arc<AuditStats>,
    /// Memory limit for queued entries, in bytes.
    max_queued_bytes: usize,
    authors: Arc<std::sync::OnceLock<ostler_engine::Authors>>,
}

enum Message {
    Entry(Queued),
    End,
}

struct Queued {
    /// Unix time.
    at_ms: i64,
    entries: Box<dyn Iterator<Item = AuditEntry> + Send>,
    bytes: usize,
}

impl AuditLog {
    /// Makes the fingerprints of later lines equal to those in the change history. Only the first call has an effect.
    pub fn set_authors(&self, authors: ostler_engine::Authors) {
        let _ = self.authors.set(authors);
    }

    pub fn stats(&self) -> Arc<AuditStats> {
        self.stats.clone()
    }
}

impl Audit for AuditLog {
    fn record(&self, entry: AuditEntry) {
        let bytes = bytes_of(&entry);
        self.record_many(Box::new(std::iter::once(entry)), bytes);
    }

    fn record_many(&self, entries: Box<dyn Iterator<Item = AuditEntry> + Send>, bytes: usize) {
        let before = self.stats.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
        // A single entry may exceed the limit, such as the close of a session with very many ephemerals.
        if before > 0 && before + bytes > self.max_queued_bytes {
            self.stats.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
            self.stats.lost.fetch_add(entries.map(|entry| entry.acts.len() as u64).sum(), Ordering::Relaxed);
            return;
        }
        // The writer thread outlives all senders.
        let _ = self.messages.send(Message::Entry(Queued { at_ms: clock::wall_ms(), entries, bytes }));
    }
}

/// Estimates the memory of an entry. Identities are shared with the connection and not counted.
fn bytes_of(entry: &AuditEntry) -> usize {
    let texts = |act: &AuditedAct| {
        act.znode.as_ref().map_or(0, |path| path.len()) + act.acl.as_ref().map_or(0, |acl| acl.len())
    };
    let reason = if let AuditResult::Failure(reason) = &entry.result { reason.len() } else { 0 };
    size_of::<Queued>()
        + size_of::<AuditEntry>()
        + reason
        + entry.acts.iter().map(|act| ACT_BYTES + texts(act)).sum::<usize>()
}

/// Handle to the writer thread. Dropping it flushes the remaining entries.
pub struct AuditThread {
    log: Arc<AuditLog>,
    /// Receives nothing, and disconnects when the thread exits. The mutex makes the server `Sync`.
    ended: Mutex<Receiver<()>>,
}

impl AuditThread {
    /// Opens the file and starts the thread. Creates `dataDir` if the file is in it and the configuration allows that.
    pub fn start(
        config: &AuditConfig,
        data: &DataConfig,
        max_queued_bytes: usize,
    ) -> Result<AuditThread, AuditError> {
        if data.create_missing && config.file.parent() == Some(&data.data_dir) {
            // If this fails, opening the file fails too and reports the cause.
            let _ = std::fs::create_dir_all(&data.data_dir);
        }
        let (messages, received) = channel();
        let (alive, ended) = channel();
        let stats = Arc::new(AuditStats::default());
        let error = |source| AuditError { file: config.file.clone(), source };
        let files = RotatingFile::open(config).map_err(error)?;
        let lines = LineFormatter::new(config.format, ostler_platform::process::user_name());
        let authors = lines.authors.clone();
        let mut writer = Writer::new(files, lines, stats.clone());
        let run = move || {
            // Dropped with this closure when the thread exits.
            let _alive = &alive;
            writer.run(&received);
        };
        ostler_platform::side_task::spawn("audit", run).map_err(error)?;
        Ok(AuditThread {
            log: Arc::new(AuditLog { messages, stats, max_queued_bytes, authors }),
            ended: Mutex::new(ended),
        })
    }

    pub fn log(&self) -> Arc<AuditLog> {
        self.log.clone()
    }

    /// Records the start of the server, or the error that prevented it.
    pub fn started(&self, error: Option<String>) {
        let result = error.map_or(AuditResult::Success, |error| AuditResult::Failure(error.into()));
        self.log.record(AuditEntry::of_server("serverStart", result));
    }

    /// Records that the server is about to stop.
    pub fn stopping(&self) {
        self.log.record(AuditEntry::of_server("serverStop", AuditResult::Invoked));
    }
}

impl Drop for AuditThread {
    fn drop(&mut self) {
        // Fails only if the thread has panicked.
        let _ = self.log.messages.send(Message::End);
        if self.ended.get_mut().recv_timeout(FLUSH_TIMEOUT) == Err(RecvTimeoutError::Timeout) {
            tracing::error!("timed out flushing the audit log; its last lines may be lost");
        }
    }
}

/// State of the writer thread.
struct Writer {
    files: RotatingFile,
    lines: LineFormatter,
    stats: Arc<AuditStats>,
    /// Number of lost lines already reported in the audit log.
    reported_lost: u64,
    /// Start of the current minute of failed logins (Unix time), and their count.
    logins_since_ms: i64,
    logins: u64,
}

impl Writer {
    fn new(files: RotatingFile, lines: LineFormatter, stats: Arc<AuditStats>) -> Writer {
        Writer { files, lines, stats, reported_lost: 0, logins_since_ms: 0, logins: 0 }
    }

    fn run(&mut self, messages: &Receiver<Message>) {
        loop {
            let first = match messages.recv_timeout(Duration::from_millis(MINUTE_MS.unsigned_abs())) {
                Ok(first) => first,
                Err(RecvTimeoutError::Timeout) => {
                    self.end_minute(clock::wall_ms());
                    self.flush();
                    continue;
                }
                Err(RecvTimeoutError::Disconnected) => return,
            };
            self.report_lost();
            let mut next = Some(first);
            while let Some(message) = next {
                let Message::Entry(Queued { at_ms, entries, bytes }) = message else {
                    self.end_minute(i64::MAX);
                    return self.flush();
                };
                self.end_minute(at_ms);
                for entry in entries {
                    let is_suppressed = entry.is_login() && {
                        self.logins += 1;
                        self.logins > LOGINS_PER_MINUTE
                    };
                    for act in entry.acts.iter().filter(|_| !is_suppressed) {
                        let line = self.lines.line(at_ms, &entry, act);
                        let written = self.files.push(line);
                        self.count_lost(written);
                    }
                }
                self.stats.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
                next = messages.try_recv().ok();
            }
            self.flush();
        }
    }

    /// If the current minute is over, writes the number of suppressed failed logins.
    fn end_minute(&mut self, now_ms: i64) {
        // A clock that moved backwards also ends the minute.
        if (0..MINUTE_MS).contains(&now_ms.saturating_sub(self.logins_since_ms)) {
            return;
        }
        self.logins_since_ms = now_ms;
        let more = std::mem::take(&mut self.logins).saturating_sub(LOGINS_PER_MINUTE);
        if more > 0 {
            let reason = format!("{more} more in a minute");
            let entry = AuditEntry::of_server("login", AuditResult::Failure(reason.into()));
            let written = self.files.push(self.lines.line(clock::wall_ms(), &entry, &entry.acts[0]));
            self.count_lost(written);
        }
    }

    fn flush(&mut self) {
        let flushed = self.files.flush();
        self.count_lost(flushed);
    }

    /// Counts and logs lines that could not be written.
    fn count_lost(&self, written: Result<(), LostLines>) {
        let Err(LostLines { lines, error }) = written else { return };
        self.stats.lost.fetch_add(lines, Ordering::Relaxed);
        if let Some(text) = log_rate_limit::due(Line::warning("the audit log cannot be written")) {
            tracing::error!(file = %self.files.path().display(), %error, "{text}; lines are dropped until the error is fixed");
        }
    }

    /// Marks the gap in the audit log once the file is writable again.
    fn report_lost(&mut self) {
        let lost = self.stats.lost();
        if lost == self.reported_lost {
            return;
        }
        let lines = lost - self.reported_lost;
        let entry = AuditEntry::of_server("linesLost", AuditResult::Failure(format!("{lines} lines").into()));
        let line = self.lines.line(clock::wall_ms(), &entry, &entry.acts[0]);
        if self.files.push(line).and_then(|()| self.files.flush()).is_ok() {
            self.reported_lost = lost;
            let file = self.files.path().display();
            tracing::warn!(%file, lines, "lines of the audit log were lost: its disk was too slow or writes failed");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use super::*;

    const MAX_QUEUED_BYTES: usize = 32 << 20;
    use ostler_config::AuditFormat;

    fn entry(path: &str) -> AuditEntry {
        let act = AuditedAct { operation: "delete", znode: Some(path.into()), ..AuditedAct::default() };
        AuditEntry { acts: vec![act], ..AuditEntry::of_server("", AuditResult::Success) }
    }

    #[test]
    fn a_stalled_disk_loses_lines_without_blocking() {
        let (messages, received) = channel();
        let stats = Arc::<AuditStats>::default();
        let log = AuditLog {
            messages,
            stats: stats.clone(),
            max_queued_bytes: MAX_QUEUED_BYTES,
            authors: Arc::default(),
        };
        let path = "x".repeat(1 << 20);
        // No thread drains the queue.
        for _ in 0..100 {
            log.record(entry(&path));
        }
        let lost = stats.lost();
        assert!((60..75).contains(&lost), "{lost}");
        assert_eq!(received.try_iter().count() as u64, 100 - lost);
    }

    #[test]
    fn failed_logins_are_rate_limited_and_counted() {
        let dir = tempfile::tempdir().unwrap();
        let text = format!("dataDir={}\nclientPort=1\naudit.enable=true", dir.path().display());
        let config = ostler_config::parse("f", text.as_bytes(), &Default::default()).unwrap().config;
        let audit = config.audit.unwrap();
        let thread = AuditThread::start(&audit, &config.data, MAX_QUEUED_BYTES).unwrap();
        for _ in 0..5_000 {
            thread.log().record(AuditEntry::sessionless_login([10, 0, 0, 8].into(), "unknown certificate"));
        }
        thread.log().record(entry("/evidence"));
        drop(thread);
        let text = std::fs::read_to_string(audit.file).unwrap();
        let lines = text.lines().filter(|line| line.contains("unknown certificate")).count() as u64;
        let more =
            text.lines().filter_map(|line| line.split_once("reason=")?.1.strip_suffix(" more in a minute"));
        assert!((LOGINS_PER_MINUTE..=2 * LOGINS_PER_MINUTE).contains(&lines), "{lines}");
        assert_eq!(lines + more.map(|more| more.parse::<u64>().unwrap()).sum::<u64>(), 5_000);
        assert!(text.contains("znode=/evidence"));
    }

    #[test]
    fn lost_lines_are_reported_when_the_log_is_writable_again() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("logs/audit.log");
        let config = AuditConfig {
            file: file.clone(),
            file_bytes: NonZeroU64::new(1 << 20).unwrap(),
            files: 2.try_into().unwrap(),
            format: AuditFormat::Text,
        };
        let data = ostler_config::standalone_default(&Default::default()).unwrap().config.data;
        let error = AuditThread::start(&config, &data, MAX_QUEUED_BYTES).err().unwrap().to_string();
        assert!(error.contains("ostler.audit.file") && error.contains("logs/audit.log"), "{error}");

        std::fs::create_dir(dir.path().join("logs")).unwrap();
        let files = RotatingFile::open(&config).unwrap();
        let stats = Arc::<AuditStats>::default();
        let lines = LineFormatter::new(AuditFormat::Text, "zk".into());
        let mut writer = Writer::new(files, lines, stats.clone());
        let write = |writer: &mut Writer| {
            let entry = entry("/a");
            writer.report_lost();
            let pushed = writer.files.push(writer.lines.line(0, &entry, &entry.acts[0]));
            let written = pushed.and_then(|()| writer.files.flush());
            writer.count_lost(written);
        };
        std::fs::remove_dir_all(dir.path().join("logs")).unwrap();
        write(&mut writer);
        write(&mut writer);
        assert_eq!(stats.lost(), 2);
        std::fs::create_dir(dir.path().join("logs")).unwrap();
        write(&mut writer);
        let text = std::fs::read_to_string(&file).unwrap();
        let lines: Vec<_> = text.lines().map(|line| line.split_once("user=").unwrap().1).collect();
        assert_eq!(
            lines,
            [
                "zk\toperation=linesLost\tresult=failure\treason=2 lines",
                "zk\toperation=delete\tznode=/a\tresult=success"
            ]
        );
    }
}
