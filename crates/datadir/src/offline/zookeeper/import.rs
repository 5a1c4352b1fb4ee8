//! `ostler import-zookeeper`: from the files of a stopped server of ZooKeeper or ClickHouse Keeper to a data directory
//! that a server starts from.
//!
//! The files are only read.

use std::fmt;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use ostler_tree::{Imported, State};
use ostler_zkfiles::Compression;
use serde::Serialize;

use super::client_export::{self, SeenZnode};
use super::files::{Files, refuse_misplaced};
use super::keeper::{self, KeeperFiles};
use super::replay::{self, Replayed};
use super::{Tell, VERSION_2, footprint};
use crate::error::MigrationError;
use crate::offline::new_data::NewData;
use crate::recovery::MemoryCheck;

#[derive(Clone, Debug)]
pub struct ImportOptions {
    /// ZooKeeper's dataDir, or the directory with Keeper's `snapshots` and `log`.
    pub data_dir: PathBuf,
    /// The directory of the log, if it is another one.
    pub log_dir: Option<PathBuf>,
    /// The new dataDir.
    pub into: PathBuf,
    /// The new dataLogDir, if it is to be another directory.
    pub into_log_dir: Option<PathBuf>,
    /// Whether to continue although transactions are missing.
    pub accept_loss: bool,
}

/// The source of imported data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Origin {
    ZooKeeper,
    Keeper,
    /// An export made through the client protocol.
    Export,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Origin::ZooKeeper => "ZooKeeper",
            Origin::Keeper => "Keeper",
            Origin::Export => "the export",
        })
    }
}

/// The result of an import. `Display` prints the text report.
#[derive(Clone, Debug, Serialize)]
pub struct ImportReport {
    /// The source of the data.
    pub origin: Origin,
    /// The new dataDir.
    pub data_dir: PathBuf,
    /// The new cluster, in hex.
    pub cluster_id: String,
    /// Name of the base snapshot, if there was one.
    pub snapshot: Option<String>,
    /// Number of transactions, or Keeper log entries, replayed on the snapshot.
    pub transactions: u64,
    /// The last entry of Keeper's log, and its term.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_end: Option<(u64, u64)>,
    /// The last transaction, in hex.
    pub zxid: String,
    /// Znodes, the built-in ones included; ZooKeeper's `mntr` and `srvr` count the root twice.
    pub znodes: usize,
    /// Number of ephemeral znodes.
    pub ephemerals: usize,
    pub containers: usize,
    /// Znodes with a time to live.
    pub ttls: usize,
    /// Subtrees with a quota.
    pub quotas: usize,
    /// Number of sessions that clients can resume.
    pub sessions: usize,
    /// Bytes of paths and data, as reported by `mntr` (`zk_approximate_data_size`).
    pub data_bytes: u64,
    /// ZooKeeper's digest of the tree after the last transaction, in hex.
    pub tree_digest: String,
    /// Whether the digest matches the one that the old server recorded; `None` if it recorded none.
    pub tree_digest_matches: Option<bool>,
    /// Warnings for the user.
    pub notes: Vec<String>,
}

/// The files of one server.
enum Source {
    ZooKeeper(Files),
    Keeper(KeeperFiles),
}

impl Source {
    fn find(data_dir: &Path, log_dir: &Path) -> Result<Source, MigrationError> {
        match (Files::find(data_dir, log_dir)?, KeeperFiles::find(data_dir, log_dir)) {
            (Some(_), Ok(Some(_))) => Err(MigrationError::BothKinds(data_dir.to_owned())),
            // With ZooKeeper's files found, an error while searching for Keeper's is irrelevant.
            (Some(files), _) => Ok(Source::ZooKeeper(files)),
            (None, files) => match files? {
                Some(files) => Ok(Source::Keeper(files)),
                None => Err(MigrationError::NoFiles(data_dir.to_owned())),
            },
        }
    }

    fn origin(&self) -> Origin {
        match self {
            Source::ZooKeeper(_) => Origin::ZooKeeper,
            Source::Keeper(_) => Origin::Keeper,
        }
    }

    /// The directories of the snapshots and of the log.
    fn dirs(&self) -> [&Path; 2] {
        match self {
            Source::ZooKeeper(files) => [&files.snapshot_dir, &files.log_dir],
            Source::Keeper(files) => [&files.snapshot_dir, &files.log_dir],
        }
    }

    fn last_log(&self) -> Option<&Path> {
        match self {
            Source::ZooKeeper(files) => files.logs.last().map(|(_, path)| &**path),
            Source::Keeper(files) => files.logs.last().map(|(_, path)| &**path),
        }
    }

    /// Whether a process that this one may inspect has the log open for writing.
    fn has_writer(&self) -> bool {
        let Some(log) = self.last_log().and_then(|path| path.canonicalize().ok()) else { return false };
        let entries = |dir: PathBuf| std::fs::read_dir(dir).into_iter().flatten().flatten();
        // The link of a descriptor has the permissions with which the file was opened.
        entries("/proc".into()).flat_map(|process| entries(process.path().join("fd"))).any(|link| {
            link.path().read_link().is_ok_and(|file| file == log)
                && link.metadata().is_ok_and(|link| !link.permissions().readonly())
        })
    }

    /// Whether the log has grown, or has another file. An idle server cannot be noticed this way.
    fn was_written_since(&self, time: SystemTime) -> bool {
        let [_, log_dir] = self.dirs();
        std::iter::once(log_dir)
            .chain(self.last_log())
            .any(|path| path.metadata().and_then(|file| file.modified()).is_ok_and(|written| written > time))
    }

    fn replay(&self, accept_loss: bool, progress: Tell<'_>) -> Result<Replayed, MigrationError> {
        match self {
            Source::ZooKeeper(files) => replay::replay(files, accept_loss, &|_| true, progress),
            Source::Keeper(files) => keeper::replay(files, accept_loss, progress),
        }
    }
}

/// Creates a data directory from the files of a stopped server.
///
/// # Errors
/// The files are unusable, or the new directory cannot be written. Existing files are unchanged.
pub fn import_zookeeper(options: &ImportOptions, progress: Tell<'_>) -> Result<ImportReport, MigrationError> {
    let source = Source::find(&options.data_dir, options.log_dir.as_ref().unwrap_or(&options.data_dir))?;
    let into_log_dir = options.into_log_dir.as_ref().unwrap_or(&options.into);
    for dir in [into_log_dir, &options.into] {
        refuse_source(dir, &source)?;
    }
    let target = NewData::begin(&options.into, into_log_dir)?;
    let (origin, began) = (source.origin(), SystemTime::now());
    let running = || MigrationError::StillRunning(origin.to_string());
    let mut notes = Vec::new();
    let mut accept = |loss: Option<MigrationError>| match loss {
        Some(loss) if !options.accept_loss => Err(loss),
        loss => {
            notes.extend(loss.map(|loss| format!("ignored: {loss}")));
            Ok(())
        }
    };
    accept(
        source.dirs().iter().any(|dir| dir.join(super::FENCE).exists()).then_some(MigrationError::Fenced),
    )?;
    let has_writer = source.has_writer();
    accept(has_writer.then(running))?;
    let mut replayed = source.replay(options.accept_loss, &mut *progress)?;
    accept((!has_writer && source.was_written_since(began)).then(running))?;
    replayed.notes.extend(notes);
    fill(target, origin, replayed, options, progress)
}

/// Makes a data directory of znodes that a client has read, parents first.
///
/// # Errors
/// As those of [`import_zookeeper`].
pub fn import_seen(
    options: &ImportOptions,
    znodes: impl Iterator<Item = Result<SeenZnode, String>>,
    progress: Tell<'_>,
) -> Result<ImportReport, MigrationError> {
    let target = NewData::begin(&options.into, options.into_log_dir.as_ref().unwrap_or(&options.into))?;
    let replayed = client_export::build_state(znodes, &mut *progress)?;
    fill(target, Origin::Export, replayed, options, progress)
}

/// An imported state with its report. The state does not belong to a cluster yet.
pub(crate) struct ImportedState {
    pub state: State,
    pub report: ImportReport,
}

/// Reads the files that ZooKeeper has in the directories of this server, if there are any.
///
/// # Errors
/// The files are unusable or do not fit into memory, or ZooKeeper is writing to them.
pub(crate) fn read_in_place(
    data_dir: &Path,
    log_dir: &Path,
    memory: MemoryCheck<'_>,
    progress: Tell<'_>,
) -> Result<Option<ImportedState>, MigrationError> {
    refuse_misplaced(data_dir, log_dir)?;
    let Some(files) = Files::find(data_dir, log_dir)? else { return Ok(None) };
    let began = SystemTime::now();
    let replayed = replay::replay(&files, false, memory, progress).map_err(|error| match error {
        MigrationError::NoLog(dir) => MigrationError::NoLogToTakeOver(dir),
        MigrationError::NoMemory { footprint: loaded } => {
            MigrationError::NoMemory { footprint: footprint::of_files(&files).max(loaded) }
        }
        error => error,
    })?;
    let source = Source::ZooKeeper(files);
    if source.was_written_since(began) {
        return Err(MigrationError::Running(source.dirs()[1].to_owned()));
    }
    build_state(Origin::ZooKeeper, replayed, data_dir).map(Some)
}

/// Reads a file if it is a snapshot of ZooKeeper, whatever its name.
///
/// # Errors
/// It is one, but unusable.
pub(crate) fn read_snapshot(
    path: &Path,
    progress: Tell<'_>,
) -> Result<Option<ImportedState>, MigrationError> {
    let mut magic = [0; 4];
    let compression = match File::open(path).and_then(|mut file| file.read_exact(&mut magic)).map(|()| magic)
    {
        Ok([b'Z', b'K', b'S', b'N']) => Compression::None,
        Ok([0x1f, 0x8b, ..]) => Compression::Gzip,
        Ok([0x82, b'S', b'N', b'A']) => Compression::Snappy,
        Ok(_) | Err(_) => return Ok(None),
    };
    build_state(Origin::ZooKeeper, replay::snapshot_alone(path, compression, progress)?, path).map(Some)
}

/// Writes the replayed state to `target`.
fn fill(
    target: NewData,
    origin: Origin,
    replayed: Replayed,
    options: &ImportOptions,
    progress: Tell<'_>,
) -> Result<ImportReport, MigrationError> {
    let ImportedState { state, mut report } = build_state(origin, replayed, &options.into)?;
    let znodes = report.znodes;
    progress(format_args!("writing {znodes} znodes to {} and verifying them", options.into.display()));
    report.cluster_id = format!("{:016x}", target.fill(state)?.cluster_id);
    Ok(report)
}

/// Builds the state and its report for the data directory `into`.
fn build_state(origin: Origin, replayed: Replayed, into: &Path) -> Result<ImportedState, MigrationError> {
    let Replayed { importer, last, snapshot, transactions, digest_matches, log_end, mut notes } = replayed;
    let tree_digest = importer.tree_digest();
    let Imported { mut state, orphans, hidden, locked, containers, ttls, unknown_schemes } =
        importer.finish(last)?;
    state.renew_boots(ostler_platform::random::random_id() as u32);
    let mut exhausted: Vec<_> =
        state.sequence_shortages().filter_map(|(path, left)| (left == 0).then_some(path)).collect();
    if !exhausted.is_empty() {
        exhausted.sort_unstable();
        let parents = exhausted.join(", ");
        notes.push(format!(
            "the sequence numbers of {parents} are used up: sequential creates there will fail"
        ));
    }
    if orphans > 0 {
        notes.push(format!(
            "removed {orphans} ephemeral znodes of sessions that had ended, as {origin} does when it starts"
        ));
    }
    if hidden > 0 {
        notes.push(format!(
            "skipped the subtree /zookeeper/ostler ({hidden} znodes): Ostler reserves that path \
             for its own use"
        ));
    }
    if locked > 0 {
        notes.push(format!(
            "{locked} znodes have no access control list in these files: only the super user can use them, \
             or give them one"
        ));
    }
    for scheme in unknown_schemes {
        notes.push(format!(
            "access control lists name identities of scheme {scheme}, which no client can have here: \
             operations granted only to them require the super user"
        ));
    }
    let (znodes, ephemerals) = (state.node_count() - 1, state.ephemeral_count());
    let (sessions, data_bytes) = (state.sessions().len(), state.approximate_data_size());
    let quotas = state.quotas_after("").count();
    let report = ImportReport {
        origin,
        data_dir: into.to_owned(),
        cluster_id: String::new(),
        snapshot,
        transactions,
        log_end,
        zxid: last.zxid.to_string(),
        znodes,
        ephemerals,
        containers,
        ttls,
        quotas,
        sessions,
        data_bytes,
        tree_digest: format!("{tree_digest:016x}"),
        tree_digest_matches: digest_matches,
        notes,
    };
    Ok(ImportedState { state, report })
}

/// Refuses to write into the old server's own directory.
fn refuse_source(dir: &Path, source: &Source) -> Result<(), MigrationError> {
    let is_inside =
        |source: &Path| source.canonicalize().is_ok_and(|source| existing(dir).starts_with(source));
    if dir.join(VERSION_2).exists() || source.dirs().into_iter().any(is_inside) {
        return Err(MigrationError::Source(dir.to_owned()));
    }
    Ok(())
}

/// The existing part of a path, without links.
fn existing(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    path.ancestors().find_map(|part| part.canonicalize().ok()).unwrap_or_default()
}

impl ImportReport {
    /// As a line of JSON, for scripts.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a report is plain data")
    }
}

impl fmt::Display for ImportReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ImportReport { origin, snapshot, transactions, zxid, znodes, ephemerals, sessions, .. } = self;
        writeln!(f, "{}: cluster {}", self.data_dir.display(), self.cluster_id)?;
        if *origin == Origin::Export {
            writeln!(f, "  from an export; new zxids start after {zxid}, above any that clients have seen")?;
        } else {
            let snapshot = snapshot.as_deref().unwrap_or("an empty server");
            writeln!(f, "  from {snapshot} and {transactions} transactions after it, up to zxid {zxid}")?;
        }
        writeln!(
            f,
            "  {znodes} znodes ({ephemerals} ephemeral, {} containers, {} with a time to live), {} quotas, \
             {sessions} sessions",
            self.containers, self.ttls, self.quotas
        )?;
        let digest = match self.tree_digest_matches {
            Some(true) => "matches the digest",
            Some(false) => "DOES NOT match the digest",
            None => "not verified, no digest was",
        };
        writeln!(f, "  tree digest {}: {digest} recorded by {origin}", self.tree_digest)?;
        match origin {
            Origin::ZooKeeper => writeln!(
                f,
                "  to compare with ZooKeeper's `mntr`: zk_znode_count {}, zk_ephemerals_count {ephemerals}, \
                 zk_approximate_data_size {}",
                znodes + 1,
                self.data_bytes
            )?,
            Origin::Keeper => {
                writeln!(f, "  to compare with Keeper's `mntr`: zk_ephemerals_count {ephemerals}")?;
            }
            Origin::Export => {}
        }
        if let Some((index, term)) = self.log_end {
            writeln!(
                f,
                "  the log ends with entry {index} of term {term}: in an ensemble, import from the server \
                 with the highest \
                 term, and then the highest entry"
            )?;
        }
        for note in &self.notes {
            writeln!(f, "  note: {note}")?;
        }
        write!(f, "Start a server with this dataDir. Never run the old server at the same time.")?;
        if *sessions > 0 {
            write!(f, " Sessions are kept if their clients reconnect within their timeouts.")?;
        }
        Ok(())
    }
}
