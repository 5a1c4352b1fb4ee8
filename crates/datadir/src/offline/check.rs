//! `ostler check`: reports the contents of a data directory, and whether a server could start from it.

use std::fmt;
use std::fs::File;
use std::io::{BufReader, Read as _};
use std::path::Path;

use ostler_diagnosis::counted;
use ostler_storage::{DiskError, RealDisk, SUBDIRECTORY};
use ostler_tree::State;
use ostler_types::Zxid;
use serde::{Deserialize, Serialize};

use crate::completeness::{Completeness, DirStatus, LogEnd};
use crate::running_marker::RunningMarker;
use crate::{lost_data, recovery};

/// Limit on the size of a saved report, which has about 300 bytes per file.
const MAX_REPORT_BYTES: u64 = 16 << 20;

/// The result of [`check`]. `Display` prints the text report.
#[derive(Debug, Serialize)]
pub struct CheckReport {
    /// Whether a server could start from this data.
    pub good: bool,
    #[serde(flatten)]
    pub files: ostler_storage::Report,
    /// Summary of the newest usable snapshot.
    pub newest_snapshot: Option<StateSummary>,
    /// `None` unless the data is good.
    pub log_end: Option<LogEnd>,
    pub completeness: Option<Completeness>,
}

/// Summary of a snapshot's contents.
#[derive(Debug, Serialize)]
pub struct StateSummary {
    /// The last zxid, in hex.
    pub zxid: String,
    /// The last applied log index.
    pub index: u64,
    /// Znodes, the built-in ones included.
    pub znodes: usize,
    /// Ephemeral znodes.
    pub ephemerals: usize,
    pub sessions: usize,
    /// Bytes of paths and data.
    pub data_bytes: u64,
    /// The digest that equal states share, in hex; recomputed from the contents.
    pub agreement_digest: String,
}

/// Reads and validates everything that a server reads at startup, without changing it.
pub fn check(data_dir: &Path, data_log_dir: &Path) -> CheckReport {
    let mut files = ostler_storage::check(&RealDisk, data_dir, data_log_dir);
    let mut newest_snapshot = None;
    if let Some(info) = files.snapshots.iter().find_map(|snapshot| snapshot.info.clone()) {
        match recovery::read_snapshot(&info) {
            Ok(state) => newest_snapshot = Some(StateSummary::of(&state)),
            Err(error) => files.problems.push(error.to_string()),
        }
    }
    let status = if files.is_in_use { Ok(DirStatus::Running) } else { status_of_stopped(data_dir) };
    let status = status.map_err(|error| files.warnings.push(error.to_string())).ok();
    let log_end = status.filter(|_| files.is_good()).and_then(|status| log_end(&files, status));
    let completeness = log_end.as_ref().map(LogEnd::alone);
    CheckReport { good: files.is_good(), files, newest_snapshot, log_end, completeness }
}

/// Reads the end of a stopped server's log from its dataDir, or from a file with the output of `ostler check --json`. An
/// error has the cause and the remedy.
pub(crate) fn read_log_end(path: &Path) -> Result<LogEnd, String> {
    #[derive(Deserialize)]
    struct Saved {
        log_end: Option<LogEnd>,
    }

    let end = if path.is_dir() {
        let report = check(path, path);
        report.log_end.ok_or_else(|| [report.files.problems, report.files.warnings].concat().join("; "))?
    } else {
        let file = File::open(path).map_err(|error| error.to_string())?;
        let saved = serde_json::from_reader::<_, Saved>(BufReader::new(file.take(MAX_REPORT_BYTES)));
        saved.ok().and_then(|saved| saved.log_end).ok_or(
            "it is not the output of a successful `ostler check DATADIR --json`; run that with release 0.5.0 or later",
        )?
    };
    if end.status == DirStatus::Running {
        return Err("its server was still running; stop it, and check its directory again".to_owned());
    }
    Ok(end)
}

/// Reads the markers of a directory that no server uses.
pub(super) fn status_of_stopped(data_dir: &Path) -> Result<DirStatus, DiskError> {
    Ok(if lost_data::find(data_dir)?.is_some() {
        DirStatus::Lost
    } else if RunningMarker::exists(&data_dir.join(SUBDIRECTORY))? {
        DirStatus::Interrupted
    } else {
        DirStatus::Stopped
    })
}

fn log_end(files: &ostler_storage::Report, status: DirStatus) -> Option<LogEnd> {
    let log = files.log.as_ref()?;
    // A received snapshot may be ahead of the log.
    let snapshot = files.snapshots.iter().find_map(|snapshot| snapshot.info.as_ref());
    let snapshot = snapshot.map_or((0, 0), |info| (info.meta.term, info.meta.index));
    Some(LogEnd::new(files.identity?, snapshot.max((log.last_term, log.last_index)), status))
}

impl StateSummary {
    fn of(state: &State) -> StateSummary {
        let zxid: Zxid = state.last_zxid();
        StateSummary {
            zxid: zxid.to_string(),
            index: state.applied_index().0,
            znodes: state.node_count() - 1,
            ephemerals: state.ephemeral_count(),
            sessions: state.sessions().len(),
            data_bytes: state.approximate_data_size(),
            agreement_digest: format!("{:016x}", state.agreement_digest()),
        }
    }
}

impl CheckReport {
    /// As JSON, for scripts.
    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("a report is plain data")
    }
}

impl fmt::Display for CheckReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.files)?;
        if let Some(state) = &self.newest_snapshot {
            let StateSummary { zxid, index, znodes, ephemerals, sessions, data_bytes, agreement_digest } =
                state;
            writeln!(
                f,
                "newest snapshot: zxid {zxid}, index {index}, {znodes} znodes ({ephemerals} ephemeral), {}, \
                 {data_bytes} bytes of paths and data, digest {agreement_digest}",
                counted(*sessions, "session")
            )?;
        }
        if let Some((end, completeness)) = self.log_end.as_ref().zip(self.completeness.as_ref()) {
            writeln!(f, "last entry: term {}, index {}\nnote: {completeness}", end.term, end.index)?;
        }
        Ok(())
    }
}
