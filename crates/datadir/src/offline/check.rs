//! `ostler check`: reports the contents of a data directory, and whether a server could start from it.

use std::fmt;
use std::path::Path;

use ostler_diagnosis::counted;
use ostler_storage::RealDisk;
use ostler_tree::State;
use ostler_types::Zxid;
use serde::Serialize;

use crate::recovery;

/// The result of [`check`]. `Display` prints the text report.
#[derive(Debug, Serialize)]
pub struct CheckReport {
    /// Whether a server could start from this data.
    pub good: bool,
    #[serde(flatten)]
    pub files: ostler_storage::Report,
    /// Summary of the newest usable snapshot.
    pub newest_snapshot: Option<StateSummary>,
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
    CheckReport { good: files.is_good(), files, newest_snapshot }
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
        Ok(())
    }
}
