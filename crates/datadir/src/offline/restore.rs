//! `ostler snapshot restore`: creates the data directory of a new cluster's first server from a saved snapshot, or from
//! a point in time in a backup store.
//!
//! Clients may have seen writes after the snapshot, which are now lost. Zxids therefore continue above any that the old
//! cluster can have issued, and its sessions cannot be resumed: no watch reports the lost writes, so a client that resumed its
//! session would keep stale data.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use ostler_diagnosis::counted;
use ostler_node::DataError;
use ostler_platform::clock;
use ostler_platform::random::random_id;
use ostler_storage::{RealDisk, SnapshotError, SnapshotInfo, SnapshotReader};
use ostler_tree::{Command, Outcome, State};
use ostler_types::Zxid;
use serde::Serialize;

use crate::completeness::OF_A_BACKUP;
use crate::offline::new_data::{NewData, NewDataError};
use crate::offline::point_in_time::{Past, PastError, PastOptions, PastReport, read_past};
use crate::offline::zookeeper::{ImportedState, MigrationError, Tell, read_snapshot};
use crate::recovery;

/// Margin for clock skew, in epochs. Each leader starts a new zxid epoch, and an ensemble averages less than one
/// election per second, so a restore skips one epoch per second since the snapshot.
///
/// The new epoch is also at least the number of seconds since 2020 plus this margin. A later restore therefore always
/// exceeds an earlier one, whichever snapshots they use.
const CLOCK_SKEW_EPOCHS: u64 = 3_600;
/// 2020 in Unix seconds.
const EPOCH_ORIGIN_SECONDS: u64 = 1_577_836_800;

#[derive(Clone, Debug)]
pub struct RestoreOptions {
    /// The snapshot, or the store.
    pub file: PathBuf,
    /// The new dataDir.
    pub into: PathBuf,
    /// The new dataLogDir, if it is to be another directory.
    pub into_log_dir: Option<PathBuf>,
    /// Whether to keep the sessions. Safe only if nothing was written after the snapshot.
    pub keep_sessions: bool,
}

impl RestoreOptions {
    fn log_dir(&self) -> &Path {
        self.into_log_dir.as_ref().unwrap_or(&self.into)
    }
}

/// A failed restore. Existing files are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The file is not a snapshot, is corrupt, or comes from a newer release.
    #[error("{0}; nothing was written: {remedy}", remedy = remedy(.0))]
    File(#[from] SnapshotError),
    /// The file has valid checksums but invalid contents.
    #[error("{0}; nothing was written: use another snapshot, or an older one")]
    Content(DataError),
    /// The file is a snapshot of ZooKeeper, and unusable.
    #[error("{0}")]
    ZooKeeper(#[from] MigrationError),
    /// The point in time cannot be read from the store.
    #[error("{0}; nothing was written")]
    Past(#[from] PastError),
    /// The zxid space is exhausted.
    #[error("zxid {0} of the snapshot is too large: no zxids remain above those that clients have seen")]
    Zxid(Zxid),
    /// The new directory cannot be made.
    #[error(transparent)]
    NewData(#[from] NewDataError),
}

pub(super) fn remedy(error: &SnapshotError) -> &'static str {
    match error {
        SnapshotError::Disk(_) => "specify a readable file",
        SnapshotError::Damage(_) => "take another copy of the snapshot, or an older one",
        SnapshotError::Newer { .. } => "use the release that wrote it, or a later one",
    }
}

/// The result of a restore. `Display` prints the text report.
#[derive(Clone, Debug, Serialize)]
pub struct RestoreReport {
    /// The new dataDir.
    pub data_dir: PathBuf,
    /// The new cluster, in hex.
    pub cluster_id: String,
    /// The file.
    pub snapshot: PathBuf,
    /// The point in time, for a restore from a store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moment: Option<PastReport>,
    /// Start time of the snapshot, in Unix milliseconds.
    pub created_ms: u64,
    /// The snapshot's last zxid, in hex.
    pub snapshot_zxid: String,
    /// The zxid after which the new cluster continues, in hex.
    pub zxid: String,
    /// Znodes, the built-in ones included.
    pub znodes: usize,
    /// Number of sessions kept.
    pub sessions: usize,
    /// Number of sessions that cannot be resumed.
    pub ended_sessions: usize,
    /// Number of their ephemeral znodes, which stay for the sessions' timeouts.
    pub ended_ephemerals: usize,
    /// Warnings about a snapshot of ZooKeeper.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// Reads and verifies a whole snapshot file.
///
/// # Errors
/// The file is unreadable or corrupt.
pub fn verify_snapshot(file: &Path) -> Result<SnapshotInfo, SnapshotError> {
    SnapshotReader::open(&RealDisk, file)?.verify()
}

/// Makes a data directory from a snapshot.
///
/// # Errors
/// The file or the new directory cannot be used.
pub fn restore_snapshot(options: &RestoreOptions, progress: Tell<'_>) -> Result<RestoreReport, RestoreError> {
    refuse_existing(options)?;
    if let Some(ImportedState { state, report }) = read_snapshot(&options.file, progress)? {
        let written = options.file.metadata().and_then(|file| file.modified()).ok();
        let created_ms = written
            .and_then(|time| time.duration_since(UNIX_EPOCH).ok())
            .map_or(0, |it| it.as_millis() as u64);
        let source = Source { cluster_id: 0, snapshot: options.file.clone(), created_ms, moment: None };
        return Ok(RestoreReport {
            notes: report.notes,
            ..create_data_dir(state, source, options, progress)?
        });
    }
    let reader = SnapshotReader::open(&RealDisk, &options.file)?;
    let info = reader.info();
    let percent = |read: u64| read * 100 / info.raw_bytes.max(1);
    let mut report_reading =
        |read| progress(format_args!("reading {}: {} %", options.file.display(), percent(read)));
    let state =
        recovery::restore_with_progress(reader, &info, &mut report_reading).map_err(|error| match error {
            DataError::Read(error) => RestoreError::File(error),
            error => RestoreError::Content(error),
        })?;
    let (cluster_id, created_ms) = (info.meta.identity.cluster_id, info.meta.created_ms);
    let source = Source { cluster_id, snapshot: options.file.clone(), created_ms, moment: None };
    create_data_dir(state, source, options, progress)
}

/// Creates a data directory from a point in time in a store.
///
/// # Errors
/// The store or the new directory cannot be used.
pub fn restore_past(
    past: &PastOptions,
    options: &RestoreOptions,
    progress: Tell<'_>,
) -> Result<RestoreReport, RestoreError> {
    refuse_existing(options)?;
    let Past { state, told } = read_past(past, progress)?;
    let (snapshot, created_ms) = (options.file.join(&told.snapshot), told.snapshot_ms as u64);
    let cluster_id = u64::from_str_radix(&told.cluster_id, 16).expect("reports have the id in hexadecimal");
    create_data_dir(state, Source { cluster_id, snapshot, created_ms, moment: Some(told) }, options, progress)
}

fn refuse_existing(options: &RestoreOptions) -> Result<(), NewDataError> {
    NewData::refuse_existing([&options.into, options.log_dir()])
}

/// The origin of a restored state.
struct Source {
    cluster_id: u64,
    snapshot: PathBuf,
    /// Start time of the snapshot, in Unix milliseconds.
    created_ms: u64,
    moment: Option<PastReport>,
}

fn create_data_dir(
    mut state: State,
    Source { cluster_id, snapshot, created_ms, moment }: Source,
    options: &RestoreOptions,
    progress: Tell<'_>,
) -> Result<RestoreReport, RestoreError> {
    let snapshot_zxid = state.last_zxid();
    if !skip_lost_zxids(&mut state, created_ms) {
        return Err(RestoreError::Zxid(snapshot_zxid));
    }
    state.renew_boots(random_id() as u32);
    let (mut sessions, mut ended_sessions, mut ended_ephemerals) = (state.sessions().len(), 0, 0);
    if !options.keep_sessions {
        end_sessions(&mut state);
        (sessions, ended_sessions, ended_ephemerals) = (0, sessions, state.ephemeral_count());
    }
    // Drop the old cluster's members.
    state.reset_membership(Default::default());
    let (zxid, znodes) = (state.last_zxid(), state.node_count() - 1);
    progress(format_args!("writing {znodes} znodes to {} and verifying them", options.into.display()));
    let identity = crate::recovery::new_identity();
    NewData::begin(&options.into, options.log_dir())?.fill_as(
        identity,
        state,
        Some((snapshot_zxid, cluster_id)),
    )?;
    Ok(RestoreReport {
        data_dir: options.into.clone(),
        cluster_id: format!("{:016x}", identity.cluster_id),
        snapshot,
        moment,
        created_ms,
        snapshot_zxid: snapshot_zxid.to_string(),
        zxid: zxid.to_string(),
        znodes,
        sessions,
        ended_sessions,
        ended_ephemerals,
        notes: Vec::new(),
    })
}

/// The beginning of an epoch that no client of the old cluster has seen; `None` if there is none.
pub(crate) fn first_unused_zxid(zxid: Zxid, created_ms: u64, now_ms: u64) -> Option<Zxid> {
    let epoch = u64::try_from(zxid.0 >> 32).ok()?;
    let passed = now_ms.saturating_sub(created_ms) / 1000;
    let by_clock = (now_ms / 1000).saturating_sub(EPOCH_ORIGIN_SECONDS).checked_add(CLOCK_SKEW_EPOCHS)?;
    let epoch = epoch.checked_add(passed)?.checked_add(1)?.max(by_clock);
    i64::try_from(epoch).ok()?.checked_mul(1 << 32).map(Zxid)
}

/// Continues above every zxid that the old cluster can have issued since `saved_ms`. Returns `false` if none remains.
pub(super) fn skip_lost_zxids(state: &mut State, saved_ms: u64) -> bool {
    // A state without transactions has no time.
    let saved_ms = saved_ms.max(EPOCH_ORIGIN_SECONDS * 1000);
    let zxid = first_unused_zxid(state.last_zxid(), saved_ms, clock::wall_ms() as u64);
    let raised = zxid.map(|zxid| state.apply(&Command::Bootstrap { zxid }, None));
    matches!(raised, Some(Outcome::Bootstrapped { .. }))
}

/// Makes the clients of all sessions find them expired. A client may rely on its locks for another timeout, so the sessions stay until the new
/// leader expires them.
pub(super) fn end_sessions(state: &mut State) {
    for session in Vec::from_iter(state.sessions().map(|(id, _)| id)) {
        state.lock_out(session);
    }
}

impl RestoreReport {
    /// As a line of JSON, for scripts.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a report is plain data")
    }
}

impl fmt::Display for RestoreReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RestoreReport { data_dir, cluster_id, snapshot, snapshot_zxid, zxid, znodes, .. } = self;
        writeln!(f, "{}: cluster {cluster_id}", data_dir.display())?;
        if let Some(moment) = &self.moment {
            writeln!(f, "  {moment}; {znodes} znodes")?;
        } else {
            let ago = (clock::wall_ms() as u64).saturating_sub(self.created_ms) / 1000;
            writeln!(
                f,
                "  from {} (taken {ago} s ago, last zxid {snapshot_zxid}); {znodes} znodes",
                snapshot.display()
            )?;
        }
        writeln!(f, "  new zxids start after {zxid}, above any that clients have seen")?;
        self.notes.iter().try_for_each(|note| writeln!(f, "  note: {note}"))?;
        if self.ended_sessions > 0 {
            writeln!(
                f,
                "  expired {}: clients must open new ones. The servers delete {} after the sessions' timeouts",
                counted(self.ended_sessions, "session"),
                counted(self.ended_ephemerals, "ephemeral znode")
            )?;
        }
        if self.sessions > 0 {
            writeln!(
                f,
                "  kept {} for clients that reconnect within their timeouts",
                counted(self.sessions, "session")
            )?;
        }
        write!(
            f,
            "{OF_A_BACKUP}.\n\
             Start a server with this dataDir. If its server.N lines list other voters, start them too, with empty \
             data directories or the same backup: the ensemble serves once a majority runs."
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zxids_skip_one_epoch_per_second() {
        let epoch = |number: i64| Zxid(number << 32 | 77);
        let saved = epoch(10_000);
        assert_eq!(first_unused_zxid(saved, 1_000, 61_000), Some(Zxid(10_061 << 32)));
        assert_eq!(first_unused_zxid(saved, 61_000, 1_000), Some(Zxid(10_001 << 32)), "a clock was wrong");
        assert_eq!(first_unused_zxid(Zxid(i64::MAX), 0, 1_000), None);
        assert_eq!(first_unused_zxid(saved, 0, u64::MAX), None);
    }

    #[test]
    fn a_later_restore_goes_beyond_an_earlier_one() {
        let at = |second: u64| (EPOCH_ORIGIN_SECONDS + 200_000_000 + second) * 1000;
        let saved = Zxid(5 << 32 | 77);
        let restored = first_unused_zxid(saved, at(0), at(10)).unwrap();
        let restored_again = first_unused_zxid(restored, at(20), at(30)).unwrap();
        let first_one_again = first_unused_zxid(saved, at(0), at(60)).unwrap();
        assert!(restored < restored_again && restored_again < first_one_again);
    }

    #[test]
    fn a_report_uses_singular_and_plural() {
        let report = |sessions, ended_sessions| RestoreReport {
            notes: Vec::new(),
            data_dir: "/new".into(),
            cluster_id: String::new(),
            snapshot: "/s".into(),
            moment: None,
            created_ms: 0,
            snapshot_zxid: String::new(),
            zxid: String::new(),
            znodes: 5,
            sessions,
            ended_sessions,
            ended_ephemerals: ended_sessions,
        };
        let one = report(0, 1).to_string();
        assert!(
            one.contains(
                "expired 1 session: clients must open new ones. The servers delete 1 ephemeral znode after"
            ),
            "{one}"
        );
        let several = report(2, 3).to_string();
        assert!(several.contains("kept 2 sessions") && several.contains("expired 3 sessions"), "{several}");
    }
}
