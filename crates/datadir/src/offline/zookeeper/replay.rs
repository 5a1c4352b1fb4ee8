//! Reads ZooKeeper's files into a state.

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use ostler_engine::hash_secret;
use ostler_platform::clock;
use ostler_tree::{Importer, NewZnode, Stamp};
use ostler_types::{SessionId, Zxid};
use ostler_zkfiles::{
    Change, Compression, Entry, LogReader, SnapshotReader, Transaction, TreeDigest, decompress,
    session_password,
};

use super::files::Files;
use super::{PROGRESS_INTERVAL, Tell, footprint};
use crate::error::{MigrationError, SnapshotProblem};
use crate::offline::new_data::io_error;
use crate::recovery::MemoryCheck;

/// The result of replaying a snapshot and its log.
pub(super) struct Replayed {
    pub(super) importer: Importer,
    /// The last transaction.
    pub(super) last: Stamp,
    /// File name of the base snapshot, if there was one.
    pub(super) snapshot: Option<String>,
    /// Number of transactions replayed on the snapshot.
    pub(super) transactions: u64,
    /// Whether the tree matches the last digest that the old server recorded, if it kept digests.
    pub(super) digest_matches: Option<bool>,
    /// Number and term of the last entry, if the log has them.
    pub(super) log_end: Option<(u64, u64)>,
    /// Warnings about non-fatal problems.
    pub(super) notes: Vec<String>,
}

/// Reads the newest intact snapshot and the log after it.
pub(super) fn replay(
    files: &Files,
    accept_loss: bool,
    memory: MemoryCheck<'_>,
    progress: Tell<'_>,
) -> Result<Replayed, MigrationError> {
    let (mut replay, written_until) = Replay::begin(files, accept_loss, memory, progress)?;
    let zxid = replay.from;
    match files.logs.first() {
        // `snapshot.0` is the only snapshot until the first restart or `snapCount` transactions.
        None if zxid > Zxid::ZERO || !files.has_own_log_dir() => {
            replay.gap(MigrationError::NoLog(files.log_dir.clone()))?;
        }
        Some(&(first, _)) if replay.replayed.snapshot.is_none() && !FIRST.contains(&first) => {
            replay.gap(MigrationError::NoBeginning { first })?;
            replay.from = Zxid(first.0 - 1);
            replay.replayed.last.zxid = replay.from;
        }
        _ => {}
    }
    for (_, file) in files.logs_after(zxid) {
        replay.log(file, memory, &mut *progress)?;
    }
    let log_end = replay.log_end;
    if log_end < zxid && is_transaction(zxid) && files.logs.last().is_some_and(|&(first, _)| first <= zxid) {
        replay.replayed.notes.push(format!(
            "the log ends with transaction {log_end}, before the snapshot was made: unless the server had \
             just received that snapshot from another one, this is an old log, and the new one is missing \
             (dataLogDir of zoo.cfg, --log-dir)"
        ));
    }
    let last = replay.replayed.last.zxid;
    // Even a corrupt snapshot has its last zxid in its name.
    let named = files.snapshots.iter().map(|(name, _)| name.zxid).filter(|&zxid| is_transaction(zxid));
    let written_until = written_until.map_or(Zxid::ZERO, |digest| digest.zxid);
    let needed = named.fold(written_until, Zxid::max);
    if needed > last {
        replay.gap(MigrationError::LogTooShort { last, needed })?;
    }
    if written_until > last {
        // The tree has some of the later transactions.
        replay.digest = None;
    }
    Ok(replay.compared())
}

/// Reads a snapshot that comes without its log, as the admin command `snapshot` sends it.
pub(super) fn snapshot_alone(
    path: &Path,
    compression: Compression,
    progress: Tell<'_>,
) -> Result<Replayed, MigrationError> {
    let loaded = load(path, compression, &|_| true, progress)?;
    let Loaded { importer, written_until, newest } =
        loaded.map_err(|problem| MigrationError::NoUsableSnapshot(vec![(path.to_owned(), problem)]))?;
    let last =
        Stamp { zxid: written_until.map_or(newest, |it| it.zxid.max(newest)), time_ms: clock::wall_ms() };
    let notes = vec![
        "ZooKeeper writes a snapshot while it serves, so it may have only a part of the writes of that time"
            .to_owned(),
    ];
    Ok(Replayed {
        importer,
        last,
        snapshot: None,
        transactions: 0,
        digest_matches: None,
        log_end: None,
        notes,
    })
}

/// Whether a transaction has this number. A new leader writes a snapshot before the first one of its epoch.
fn is_transaction(zxid: Zxid) -> bool {
    zxid.0.trailing_zeros() < 32
}

/// The first zxid of a standalone server and of an ensemble.
pub(super) const FIRST: [Zxid; 2] = [Zxid(1), Zxid(0x1_0000_0001)];

/// The state before the log.
struct BaseState {
    importer: Importer,
    zxid: Zxid,
    snapshot: Option<String>,
    /// The last transaction that may be in the snapshot, and the digest then.
    written_until: Option<TreeDigest>,
    notes: Vec<String>,
}

impl BaseState {
    /// Loads the newest intact snapshot. ZooKeeper 3.4 writes no initial snapshot; until its first one, the log has
    /// everything.
    fn find(files: &Files, memory: MemoryCheck<'_>, progress: Tell<'_>) -> Result<BaseState, MigrationError> {
        let mut unusable = Vec::new();
        for (name, path) in &files.snapshots {
            match load(path, name.compression, memory, &mut *progress)? {
                Ok(Loaded { importer, written_until, .. }) => {
                    let skipped = |(file, problem): &(PathBuf, SnapshotProblem)| {
                        format!("skipped {}: {problem}", file.display())
                    };
                    return Ok(BaseState {
                        importer,
                        zxid: name.zxid,
                        snapshot: path.file_name().map(|name| name.to_string_lossy().into_owned()),
                        written_until,
                        notes: unusable.iter().map(skipped).collect(),
                    });
                }
                Err(problem) => unusable.push((path.clone(), problem)),
            }
        }
        if !unusable.is_empty() {
            return Err(MigrationError::NoUsableSnapshot(unusable));
        }
        let importer = Importer::of_new_server(ostler_platform::random::random_id());
        Ok(BaseState { importer, zxid: Zxid::ZERO, snapshot: None, written_until: None, notes: Vec::new() })
    }
}

struct Loaded {
    importer: Importer,
    written_until: Option<TreeDigest>,
    /// The highest zxid in a Stat.
    newest: Zxid,
}

/// Reads a snapshot. Corruption is the inner error, which callers skip; failure to open the file or a lack of
/// memory is the outer one.
fn load(
    path: &Path,
    compression: Compression,
    memory: MemoryCheck<'_>,
    progress: Tell<'_>,
) -> Result<Result<Loaded, SnapshotProblem>, MigrationError> {
    let file = File::open(path).map_err(io_error("open", path))?;
    let input = decompress(compression, BufReader::with_capacity(1 << 20, file));
    let mut importer = Importer::new(ostler_platform::random::random_id());
    let (mut admitted, mut newest) = (Ok(()), Zxid::ZERO);
    let read = || -> Result<Option<TreeDigest>, SnapshotProblem> {
        let mut reader = SnapshotReader::open(input)?;
        let mut entries = 0;
        loop {
            if entries % PROGRESS_INTERVAL == 0 {
                let mib = reader.offset() >> 20;
                progress(format_args!("reading {}: {mib} MiB, {entries} entries", path.display()));
            }
            entries += 1;
            let entry = reader.next_entry()?;
            admitted = admit(entry.as_ref().map_or(0, footprint::of_entry), &importer, memory);
            match entry.filter(|_| admitted.is_ok()) {
                Some(Entry::Session { id, timeout_ms }) => open_session(&mut importer, id, timeout_ms),
                Some(Entry::Acl { id, list }) => importer.acl(id, list),
                Some(Entry::Znode(znode)) => {
                    newest = newest.max(znode.stat.czxid).max(znode.stat.mzxid).max(znode.stat.pzxid);
                    importer.znode(&znode.path, znode.data, znode.acl, &znode.stat)?;
                }
                None => return Ok(reader.digest()),
            }
        }
    };
    let read = read();
    admitted.map(|()| read.map(|written_until| Loaded { importer, written_until, newest }))
}

/// Asks for the memory to add this footprint, and as much again for the overhead of the allocator and the indexes.
fn admit(bytes: u64, importer: &Importer, memory: MemoryCheck<'_>) -> Result<(), MigrationError> {
    match memory(2 * bytes) {
        true => Ok(()),
        false => Err(MigrationError::NoMemory { footprint: importer.state().footprint() }),
    }
}

/// A log being applied to a state.
pub(super) struct Replay {
    /// The snapshot's transaction: it and all before it are applied.
    from: Zxid,
    /// The last transaction that the log has, applied or not.
    log_end: Zxid,
    accept_loss: bool,
    /// ZooKeeper's digest of the tree after the last transaction, if it kept digests.
    pub(super) digest: Option<u64>,
    pub(super) replayed: Replayed,
}

impl Replay {
    /// Loads the base state. Also returns the last transaction that may be in it.
    pub(super) fn begin(
        files: &Files,
        accept_loss: bool,
        memory: MemoryCheck<'_>,
        progress: Tell<'_>,
    ) -> Result<(Replay, Option<TreeDigest>), MigrationError> {
        let BaseState { importer, zxid, snapshot, written_until, notes } =
            BaseState::find(files, memory, progress)?;
        let replay = Replay {
            from: zxid,
            log_end: Zxid::ZERO,
            accept_loss,
            digest: written_until.filter(|digest| digest.zxid == zxid).map(|digest| digest.digest),
            replayed: Replayed {
                importer,
                // Fallback if the log has no transaction with a timestamp.
                last: Stamp { zxid, time_ms: clock::wall_ms() },
                snapshot,
                transactions: 0,
                digest_matches: None,
                log_end: None,
                notes,
            },
        };
        Ok((replay, written_until))
    }

    /// Returns the result, with a warning if the digest differs from the recorded one.
    fn compared(self) -> Replayed {
        let Replay { digest, mut replayed, .. } = self;
        let found = replayed.importer.tree_digest();
        replayed.digest_matches = digest.map(|expected| replayed.importer.matches_digest(expected));
        if let Some(expected) = digest.filter(|_| replayed.digest_matches == Some(false)) {
            replayed.notes.push(format!(
                "the tree has digest {found:016x}, but ZooKeeper recorded {expected:016x} after this \
                 transaction: compare \
                 with another server of the ensemble before you use it"
            ));
        }
        replayed
    }

    fn log(
        &mut self,
        path: &Path,
        memory: MemoryCheck<'_>,
        progress: Tell<'_>,
    ) -> Result<(), MigrationError> {
        let damaged = |source| MigrationError::Log { file: path.to_owned(), source };
        let file = File::open(path).map_err(io_error("open", path))?;
        let mut reader = LogReader::open(file).map_err(damaged)?;
        while let Some(transaction) = reader.next_transaction().map_err(damaged)? {
            self.log_end = transaction.zxid;
            if transaction.zxid <= self.from {
                continue;
            }
            let last = self.replayed.last.zxid;
            let next = transaction.zxid;
            if !follows(last, next) {
                self.gap(MigrationError::Gap { file: path.to_owned(), last, next })?;
            }
            admit(
                transaction.changes.iter().map(footprint::of_change).sum(),
                &self.replayed.importer,
                memory,
            )?;
            self.apply(transaction);
            if self.replayed.transactions.is_multiple_of(PROGRESS_INTERVAL) {
                let count = self.replayed.transactions;
                progress(format_args!("applying {}: {count} transactions", path.display()));
            }
        }
        if let Some(end) = reader.end().filter(|end| end.is_torn) {
            self.replayed.notes.push(format!(
                "{} ends with an interrupted write at byte {}; that write was never acknowledged",
                path.display(),
                end.offset
            ));
        }
        Ok(())
    }

    pub(super) fn apply(&mut self, transaction: Transaction<'_>) {
        let Transaction { zxid, session, time_ms, changes, digest } = transaction;
        let stamp = Stamp { zxid, time_ms };
        // A failed request leaves the tree, and its digest, as they were.
        if digest.is_some() || !changes.is_empty() {
            self.digest = digest;
        }
        let importer = &mut self.replayed.importer;
        for change in changes {
            match change {
                Change::OpenSession { timeout_ms } => open_session(importer, session, timeout_ms),
                Change::CloseSession { ephemerals } => {
                    importer.close_session(session, ephemerals.iter().map(AsRef::as_ref), zxid);
                }
                Change::Create { path, data, acl, ephemeral_owner, parent_cversion } => {
                    let path = path.as_ref();
                    importer.create(NewZnode { path, data, acl, ephemeral_owner, parent_cversion }, stamp);
                }
                Change::Delete { path } => importer.delete(&path, zxid),
                Change::SetData { path, data, version } => importer.set_data(&path, data, version, stamp),
                Change::SetAcl { path, acl, version } => importer.set_acl(&path, acl, version),
            }
        }
        self.replayed.last = Stamp { zxid: zxid.max(self.replayed.last.zxid), time_ms };
        self.replayed.transactions += 1;
    }

    /// Returns the error for missing transactions, or records a note if gaps are ignored.
    fn gap(&mut self, error: MigrationError) -> Result<(), MigrationError> {
        if !self.accept_loss {
            return Err(error);
        }
        self.replayed.notes.push(format!("ignored: {error}"));
        Ok(())
    }
}

/// Returns whether there is no gap between two zxids: every write request takes the next number, and a new leader
/// starts at 1 in a new epoch. Duplicates are accepted.
pub(super) fn follows(last: Zxid, next: Zxid) -> bool {
    let epoch = |zxid: Zxid| zxid.0 >> 32;
    // Subtract from `next`, because `last + 1` may overflow.
    next.0 - 1 <= last.0 || (epoch(next) > epoch(last) && next.0.cast_unsigned() as u32 == 1)
}

/// Opens a session with the password that ZooKeeper derives from its id, which its client already has.
fn open_session(importer: &mut Importer, id: SessionId, timeout_ms: i32) {
    importer.open_session(id, u32::try_from(timeout_ms).unwrap_or(0), hash_secret(&session_password(id)));
}
