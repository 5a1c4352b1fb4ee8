//! `ostler export-zookeeper`: a snapshot that Apache ZooKeeper starts from.

use std::io::{self, BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::{fmt, fs};

use ostler_engine::hash_secret;
use ostler_tree::{NextSecret, Session, State};
use ostler_types::{SessionId, session_password};
use ostler_zkfiles::{SnapshotWriter, TreeDigest};
use serde::Serialize;

use super::{PROGRESS_INTERVAL, Tell, VERSION_2};
use crate::completeness::{Completeness, LogEnd};
use crate::error::MigrationError;
use crate::offline::check::read_log_end;
use crate::offline::new_data::{NewDataError, io_error, remove, sync};
use crate::offline::recover;

/// Temporary name of the output directory until the export is complete.
const WORK: &str = "version-2.exporting";

#[derive(Clone, Debug)]
pub struct ExportOptions {
    pub data_dir: PathBuf,
    pub data_log_dir: PathBuf,
    /// ZooKeeper's new dataDir.
    pub into: PathBuf,
    /// Data directories of other members, or their reports from `ostler check --json`.
    pub compare: Vec<PathBuf>,
    /// Whether to export a directory that may lack acknowledged writes.
    pub accept_loss: bool,
}

/// The result of an export. `Display` prints the text report.
#[derive(Clone, Debug, Serialize)]
pub struct ExportReport {
    pub snapshot: PathBuf,
    /// The last transaction, in hex.
    pub zxid: String,
    /// Znodes, the built-in ones included; ZooKeeper's `mntr` and `srvr` count the root twice.
    pub znodes: usize,
    /// Number of ephemeral znodes.
    pub ephemerals: usize,
    pub sessions: usize,
    /// Number of sessions whose latest password is one that ZooKeeper accepts. A proxy may have withheld it from its client.
    pub resumable_sessions: usize,
    /// ZooKeeper's digest of the tree, in hex.
    pub tree_digest: String,
    pub completeness: Completeness,
    /// For standard error.
    #[serde(skip)]
    pub warnings: Vec<String>,
}

/// Writes the state of a stopped server, up to its last log entry, as a ZooKeeper dataDir.
///
/// # Errors
/// The data directory is unusable or may lack acknowledged writes, or the new directory cannot be written.
pub fn export_zookeeper(options: &ExportOptions, progress: Tell<'_>) -> Result<ExportReport, MigrationError> {
    let ExportOptions { data_dir, data_log_dir, into, compare, accept_loss } = options;
    let last_name = into.join(VERSION_2);
    if last_name.exists() {
        return Err(NewDataError::Exists(last_name).into());
    }
    // Before the lock is taken, because the exported directory may be among them.
    let mut others: Vec<(PathBuf, LogEnd)> = Vec::new();
    for path in compare {
        progress(format_args!("reading {}", path.display()));
        let end = read_log_end(path).map_err(|cause| MigrationError::Compare(path.clone(), cause))?;
        others.push((path.clone(), end));
    }
    progress(format_args!("reading {}", data_dir.display()));
    let source = recover::examine(data_dir, data_log_dir)?;
    if let Some((path, other)) =
        others.iter().find(|(_, other)| other.cluster_id != source.report().cluster_id)
    {
        let cause = format!("it belongs to another cluster, {}; omit it", other.cluster_id);
        return Err(MigrationError::Compare(path.clone(), cause));
    }
    let completeness = source.completeness(&others);
    if completeness != Completeness::Proven && !accept_loss {
        return Err(MigrationError::Incomplete(data_dir.clone(), completeness));
    }
    let mut warnings = Vec::from_iter(source.lock_warning().map(str::to_owned));
    if completeness != Completeness::Proven {
        warnings.push(format!("{completeness}. To be certain, {}", completeness.remedy()));
    }
    let state = source.state().read();

    let work = into.join(WORK);
    // An export that was interrupted may have left another snapshot, and ZooKeeper starts from the highest.
    remove(&work)?;
    fs::create_dir_all(&work).map_err(io_error("create", &work))?;
    let name = format!("snapshot.{:x}", state.last_zxid().0);
    let file = work.join(&name);
    write_snapshot(&state, &file, progress).map_err(io_error("write", &file))?;
    sync(&work)?;
    fs::rename(&work, &last_name).map_err(io_error("rename to", &last_name))?;
    sync(into)?;
    Ok(ExportReport {
        snapshot: last_name.join(name),
        zxid: state.last_zxid().to_string(),
        znodes: state.node_count() - 1,
        ephemerals: state.ephemeral_count(),
        sessions: state.sessions().len(),
        resumable_sessions: state.sessions().filter(|&(id, row)| is_resumable(id, row)).count(),
        tree_digest: format!("{:016x}", state.stored_tree_digest()),
        completeness,
        warnings,
    })
}

/// Whether the last password that was sent to the client is the one that ZooKeeper derives.
fn is_resumable(id: SessionId, session: &Session) -> bool {
    let last = match &session.next_secret {
        NextSecret::Offered(offered) => offered.newest,
        NextSecret::None | NextSecret::Due => session.secret_hash,
    };
    last == hash_secret(&session_password(id))
}

/// Durably writes `state` to a new file, as a ZooKeeper snapshot.
pub fn write_snapshot(state: &State, path: &Path, progress: Tell<'_>) -> io::Result<()> {
    let timeout = |timeout_ms| i32::try_from(timeout_ms).unwrap_or(i32::MAX);
    let sessions: Vec<(SessionId, i32)> =
        state.sessions().map(|(id, row)| (id, timeout(row.timeout_ms))).collect();
    // ZooKeeper numbers ACLs from 1.
    let number = |acl: u32| i64::from(acl) + 1;
    let acls = state.acl_lists().map(|(id, list)| (number(id), &list[..]));
    let file = ostler_storage::private_file().write(true).create_new(true).open(path)?;
    let mut writer = SnapshotWriter::new(BufWriter::new(file), &sessions, acls)?;
    let (mut written, all) = (0, state.node_count() as u64 - 1);
    state.for_each_stored_znode(|znode| {
        if written % PROGRESS_INTERVAL == 0 {
            progress(format_args!("writing {}: {written} of {all} znodes", path.display()));
        }
        written += 1;
        writer.znode(znode.path, znode.data, number(znode.acl), &znode.stat)
    })?;
    let mut file =
        writer.finish(TreeDigest { zxid: state.last_zxid(), digest: state.stored_tree_digest() })?;
    file.flush()?;
    file.get_ref().sync_all()
}

impl ExportReport {
    /// As a line of JSON, for scripts.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a report is plain data")
    }
}

impl fmt::Display for ExportReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ExportReport {
            snapshot,
            zxid,
            znodes,
            ephemerals,
            sessions,
            resumable_sessions,
            tree_digest,
            ..
        } = self;
        writeln!(f, "{}: up to zxid {zxid}, tree digest {tree_digest}", snapshot.display())?;
        writeln!(f, "  {znodes} znodes ({ephemerals} ephemeral), {sessions} sessions")?;
        if self.completeness == Completeness::Proven {
            writeln!(f, "  {}", self.completeness)?;
        }
        if resumable_sessions < sessions {
            writeln!(
                f,
                "  note: ZooKeeper will reject the passwords of {} of these sessions. To keep them, restart Ostler \
                 with ostler.migrationTrial=true, wait until the clients have reconnected, and export again",
                sessions - resumable_sessions
            )?;
        }
        write!(
            f,
            "Start ZooKeeper with a dataDir that holds this version-2 directory; every server of an \
             ensemble needs a copy."
        )
    }
}
