//! Examines a data directory without changing it, for `ostler check DATADIR`.

use std::fmt;
use std::path::{Path, PathBuf};

use crate::Identity;
use crate::data_dir::{identity_path, in_use_by, read_identity, subdirectories};
use crate::disk::Disk;
use crate::error::OpenError;
use crate::log::{EntrySink, HardState, Scan, TornTail, has_segments, scan};
use crate::snapshot::{Origin, SnapshotInfo, SnapshotReader, files};

/// The contents of a server's directories, and any problems found.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Report {
    /// `<dataDir>/ostler`.
    pub snapshot_dir: PathBuf,
    /// `<dataLogDir>/ostler`.
    pub log_dir: PathBuf,
    /// The identity of the data, if any file has one.
    pub identity: Option<Identity>,
    /// `None` if the log is missing or unreadable; `problems` then has the reason.
    pub log: Option<LogReport>,
    /// The snapshot files, newest first.
    pub snapshots: Vec<SnapshotReport>,
    /// Whether a server holds the lock.
    #[serde(skip)]
    pub is_in_use: bool,
    /// Problems that would prevent a server from starting.
    pub problems: Vec<String>,
    /// Findings that do not prevent a server from starting.
    pub warnings: Vec<String>,
}

/// Summary of the log.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct LogReport {
    /// Its segments, oldest first.
    pub segments: Vec<SegmentReport>,
    /// First index of the log, or the next index if the log is empty.
    pub first_index: u64,
    /// Last index of the log.
    pub last_index: u64,
    /// The term at `last_index`.
    pub last_term: u64,
    /// The newest hard state.
    pub hard_state: Option<HardState>,
    /// An interrupted last write, which the next startup removes. It contains no acknowledged data.
    pub torn_tail: Option<TornTail>,
    /// True if the next segment is prepared.
    pub spare: bool,
}

/// One segment of the log.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct SegmentReport {
    pub file: PathBuf,
    /// The smallest index in it; `None` if it holds no entry.
    pub first_index: Option<u64>,
    /// The largest index in it; `None` if it holds no entry.
    pub last_index: Option<u64>,
    /// Bytes used.
    pub used_bytes: u64,
    /// Preallocated size in bytes.
    pub segment_bytes: u64,
}

/// One snapshot file.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct SnapshotReport {
    pub file: PathBuf,
    /// The snapshot's metadata, if the whole file is valid.
    pub info: Option<SnapshotInfo>,
    /// The error, if the file is invalid.
    pub problem: Option<String>,
}

impl Report {
    /// Whether a server can start from this data.
    pub fn is_good(&self) -> bool {
        self.problems.is_empty()
    }
}

/// Reads all files under `data_dir` and `data_log_dir` that a server would read, and validates them like
/// [`crate::DataDir::recover`]. Changes nothing and takes no lock. If a server is running, the result may be stale and
/// includes a warning.
pub fn check(disk: &dyn Disk, data_dir: &Path, data_log_dir: &Path) -> Report {
    let (snapshot_dir, log_dir) = subdirectories(data_dir, data_log_dir);
    let mut report = Report {
        snapshot_dir,
        log_dir,
        identity: None,
        log: None,
        snapshots: Vec::new(),
        is_in_use: false,
        problems: Vec::new(),
        warnings: Vec::new(),
    };
    report.check_lock(disk);
    report.check_snapshots(disk);
    let marker = report.check_identity(disk);
    report.check_log(disk, marker);
    report
}

impl Report {
    fn check_lock(&mut self, disk: &dyn Disk) {
        match in_use_by(disk, &self.snapshot_dir, &self.log_dir) {
            Ok(None) => {}
            Ok(Some(holder)) => {
                self.is_in_use = true;
                self.warnings.push(format!(
                    "a server ({holder}) is running on this data, which may have changed during the check"
                ));
            }
            Err(e) => self.warnings.push(e.to_string()),
        }
    }

    fn check_identity(&mut self, disk: &dyn Disk) -> Option<Identity> {
        let path = identity_path(&self.snapshot_dir);
        match read_identity(disk, &path) {
            Ok(None) => None,
            Ok(Some(Some(identity))) => {
                self.identity = Some(identity);
                Some(identity)
            }
            Ok(Some(None)) => {
                let has_log = has_segments(disk, &self.log_dir).unwrap_or(false);
                let has_snapshot = self.snapshots.iter().any(|snapshot| snapshot.info.is_some());
                let text = format!("{} is corrupt", path.display());
                if has_log && (has_snapshot || self.snapshot_dir == self.log_dir) {
                    self.warnings.push(format!("{text}; the next start rewrites it"));
                } else {
                    self.problems.push(text);
                }
                None
            }
            Err(e) => {
                self.problems.push(e.to_string());
                None
            }
        }
    }

    fn check_snapshots(&mut self, disk: &dyn Disk) {
        let found = match files(disk, &self.snapshot_dir) {
            Ok(found) => found,
            Err(e) => return self.problems.push(e.to_string()),
        };
        for file in found {
            let read = || {
                let mut reader = SnapshotReader::open(disk, &file)?;
                while !reader.next_block()?.is_empty() {}
                Ok(reader.info())
            };
            let result: Result<SnapshotInfo, crate::SnapshotError> = read();
            let (info, problem) = match result {
                Ok(info) => (Some(info), None),
                Err(e) => (None, Some(e.to_string())),
            };
            self.snapshots.push(SnapshotReport { file, info, problem });
        }
        let newest_good =
            self.snapshots.iter().position(|s| s.info.is_some()).unwrap_or(self.snapshots.len());
        for bad in self.snapshots.iter().filter_map(|s| s.problem.as_ref()) {
            self.warnings.push(bad.clone());
        }
        if newest_good > 0 {
            let from = self
                .snapshots
                .get(newest_good)
                .map_or("the log alone".to_owned(), |s| s.file.display().to_string());
            self.warnings.push(format!("the newest snapshot is not usable; recovery will use {from}"));
        }
    }

    fn check_log(&mut self, disk: &dyn Disk, marker: Option<Identity>) {
        let newest = self.snapshots.iter().find_map(|s| s.info.clone());
        let Some(scan) = self.scan_log(disk, marker, newest.as_ref()) else { return };
        self.identity = Some(scan.identity);
        if let Some(cut) = &scan.cut {
            self.warnings.push(format!(
                "the last write to {} was interrupted at offset {}; it contains no acknowledged data, and \
                 the next start removes it",
                cut.file.display(),
                cut.offset
            ));
        }
        if let Some(snapshot) = &newest {
            self.compare(&scan, snapshot);
        }
        let segments = scan.segments.iter().map(|s| SegmentReport {
            file: s.path.clone(),
            first_index: (s.min_index > 0).then_some(s.min_index),
            last_index: (s.max_index > 0).then_some(s.max_index),
            used_bytes: s.end,
            segment_bytes: s.header.segment_bytes,
        });
        self.log = Some(LogReport {
            segments: segments.collect(),
            first_index: scan.base + 1,
            last_index: scan.last_index,
            last_term: scan.last_term,
            hard_state: scan.hard_state,
            torn_tail: scan.cut,
            spare: scan.spare.is_some(),
        });
    }

    /// Scans the log as startup from the `newest` snapshot would. If that fails, records a problem and returns `None`.
    fn scan_log(
        &mut self,
        disk: &dyn Disk,
        marker: Option<Identity>,
        newest: Option<&SnapshotInfo>,
    ) -> Option<Scan> {
        let expected = marker.or(newest.map(|s| s.meta.identity));
        let needed = newest.map_or(1, |s| s.meta.index + 1);
        let problem = match has_segments(disk, &self.log_dir) {
            Ok(true) => match scan(
                disk,
                &self.log_dir,
                expected,
                needed,
                EntrySink { retained_bytes: 0, take: &mut drop },
            ) {
                Ok(Some(scan)) => return Some(scan),
                Ok(None) => format!("the log in {} is missing", self.log_dir.display()),
                Err(e) => e.to_string(),
            },
            Ok(false) if expected.is_none() && self.snapshots.is_empty() => {
                format!("no Ostler data found in {}", self.log_dir.display())
            }
            Ok(false) => OpenError::NoLog { dir: self.log_dir.clone() }.to_string(),
            Err(e) => format!("cannot list {}: {e}", self.log_dir.display()),
        };
        self.problems.push(problem);
        None
    }

    /// Checks that the log continues the snapshot.
    fn compare(&mut self, scan: &Scan, snapshot: &SnapshotInfo) {
        if snapshot.meta.identity != scan.identity {
            self.problems.push(format!(
                "{} belongs to {}, the log to {}",
                snapshot.path.display(),
                snapshot.meta.identity,
                scan.identity
            ));
        }
        let behind = scan.last_index < snapshot.meta.index;
        let other = scan.term_before.is_some_and(|term| term != snapshot.meta.term) && !behind;
        if !behind && !other {
            return;
        }
        let what = if behind { "ends before" } else { "disagrees with" };
        let text = format!("the log {what} {} (index {})", snapshot.path.display(), snapshot.meta.index);
        match snapshot.meta.origin {
            Origin::Local => {
                self.problems.push(format!("{text}, which was created from it: entries are lost"));
            }
            Origin::Received => self.warnings.push(format!(
                "{text}, whose last entries came from other servers; the next start completes its installation"
            )),
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.identity {
            Some(identity) => writeln!(f, "identity   {identity}")?,
            None => writeln!(f, "identity   unknown")?,
        }
        writeln!(f, "log        {}", self.log_dir.display())?;
        if let Some(log) = &self.log {
            for segment in &log.segments {
                let name = segment.file.file_name().unwrap_or_default().to_string_lossy();
                match (segment.first_index, segment.last_index) {
                    (Some(first), Some(last)) => write!(f, "  {name}  entries {first} to {last}")?,
                    _ => write!(f, "  {name}  no entries")?,
                }
                writeln!(f, "  {} of {} bytes", segment.used_bytes, segment.segment_bytes)?;
            }
            writeln!(f, "  index {} to {}, last term {}", log.first_index, log.last_index, log.last_term)?;
            if let Some(state) = &log.hard_state {
                writeln!(f, "  term {} vote {:016x} commit {}", state.term, state.vote, state.commit)?;
            }
        }
        writeln!(f, "snapshots  {}", self.snapshot_dir.display())?;
        for snapshot in &self.snapshots {
            let name = snapshot.file.file_name().unwrap_or_default().to_string_lossy();
            match &snapshot.info {
                Some(info) => writeln!(
                    f,
                    "  {name}  index {} term {} zxid {:#x}  {} records  {} bytes  digest {:032x}",
                    info.meta.index,
                    info.meta.term,
                    info.meta.zxid,
                    info.records,
                    info.file_bytes,
                    info.digest
                )?,
                None => writeln!(f, "  {name}  corrupt")?,
            }
        }
        for warning in &self.warnings {
            writeln!(f, "warning: {warning}")?;
        }
        for problem in &self.problems {
            writeln!(f, "problem: {problem}")?;
        }
        let verdict = if self.is_good() {
            "OK: a server can start from this data"
        } else {
            "FAILED: see the problems above"
        };
        writeln!(f, "{verdict}")
    }
}
