//! Recovery at startup: loads the newest usable snapshot, then the log after it.

mod loader;
mod shortage;

use std::path::PathBuf;

use ostler_engine::{Replayed, parse_membership_context};
use ostler_replication::{
    EntryKind, HardState, LogEntry, MembershipEntry, Nodes, Recovered as LogTail, Replicator, Settings,
    SnapshotOffer, Step,
};
use ostler_storage::{
    DataDir, DataDirError, DiskError, Entry, Identity, Log, RecoverError, RecoveredData, SnapshotError,
    SnapshotInfo, SnapshotReader, SnapshotStore, StoredBlock,
};
use ostler_tree::State;
use ostler_tree::snapshot::{Executor, Footprint, Job, RestoreError, Restorer, Sequential};
use ostler_types::{LogIndex, NodeId, ServerId, Term};

use crate::snapshots;
pub use loader::StateLoader;
pub use shortage::Compaction;

/// Bytes of a snapshot that are decompressed at a time, per thread.
const BATCH_BYTES_PER_THREAD: u64 = 4 << 20;
/// A batch is at most this fraction of the snapshot, or one block, so that it adds little to the state's memory.
const MIN_BATCHES: u64 = 64;

/// An error that prevents a server from starting with its data. The data is left unchanged.
#[derive(Debug, thiserror::Error)]
pub enum DataError {
    /// The directory is in use or contains foreign files.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The log or the snapshots are corrupt or do not match.
    #[error(transparent)]
    Damaged(#[from] RecoverError),
    /// The snapshot has valid checksums but cannot be decoded.
    #[error("{}: {source}", file.display())]
    Snapshot { file: PathBuf, source: RestoreError },
    /// The [`Executor`] has no memory for the state, which has about this [footprint](State::footprint) if that is known.
    #[error("not enough memory for the data")]
    NoMemory { footprint: Option<u64> },
    /// The snapshot could not be read.
    #[error(transparent)]
    Read(#[from] SnapshotError),
    /// The disk could not be read or written.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The log and the state are both intact but contradict each other.
    #[error("{0}; restore dataDir and dataLogDir from the same point in time")]
    Inconsistent(String),
    /// A committed entry cannot be applied, for example because a newer release wrote it.
    #[error(transparent)]
    Replay(#[from] ostler_engine::CoreError),
    /// The data directory belongs to another member, or is a copy of that member's.
    #[error(
        "the data directory belongs to server {owner}, but myid is {server}. If myid or the volume is \
         wrong, stop the server and correct it; otherwise the directory is a copy"
    )]
    OtherServer { owner: ServerId, server: ServerId },
}

/// State recovered from the log and snapshots at startup.
pub struct Recovered {
    /// Holds the directories' locks.
    pub data_dir: DataDir,
    pub identity: Identity,
    pub state: State,
    pub log: Log,
    /// The entries after the state, which may be later than the snapshot.
    pub log_tail: LogTail,
    /// The entries between the snapshot and the state.
    pub replayed: Replayed,
    pub snapshots: SnapshotStore,
    /// The snapshot from which the state was restored.
    pub snapshot: Option<SnapshotInfo>,
    /// That snapshot as it is offered to other servers, with the membership at its own index.
    pub offer: Option<SnapshotOffer>,
}

/// The entries after the snapshot that were applied during recovery.
struct Replay {
    nodes_at_snapshot: Nodes,
    /// Index and term of the last.
    last: (u64, u64),
    replayed: Replayed,
}

impl Recovered {
    fn new(
        data_dir: DataDir,
        data: RecoveredData,
        state: State,
        replay: Option<Replay>,
    ) -> Result<Recovered, DataError> {
        let RecoveredData { log, recovered, snapshots, snapshot, .. } = data;
        let at_snapshot = match &snapshot {
            Some(info) => (info.meta.index, info.meta.term),
            None => (state.applied_index().0, state.applied_term().0),
        };
        let Replay { mut nodes_at_snapshot, last, replayed } = replay.unwrap_or_else(|| Replay {
            nodes_at_snapshot: nodes(&state),
            last: at_snapshot,
            replayed: Replayed::default(),
        });
        if nodes_at_snapshot.voters.is_empty() {
            nodes_at_snapshot = standalone(recovered.identity);
        }
        let offer = snapshot.as_ref().map(|info| snapshots::offer(&info.ticket(), nodes_at_snapshot));
        let hard_state = recovered.hard_state.unwrap_or_default();
        let log_tail = LogTail {
            applied: last,
            hard_state: HardState {
                term: hard_state.term,
                vote: NodeId(hard_state.vote),
                commit: hard_state.commit,
            },
            entries: log_entries(recovered.entries)?,
        };
        Ok(Recovered {
            data_dir,
            identity: recovered.identity,
            state,
            log,
            log_tail,
            replayed,
            snapshots,
            snapshot,
            offer,
        })
    }

    /// Whether the cluster has other nodes, taking unapplied membership entries into account.
    ///
    /// # Errors
    /// Fails if the log contains an invalid entry.
    pub fn has_others(&self) -> Result<bool, DataError> {
        let Nodes { voters, learners } = nodes(&self.state);
        let mut nodes: Vec<NodeId> = voters.into_iter().chain(learners).collect();
        for change in self.membership_entries()? {
            nodes.retain(|&node| node != change.node);
            if change.step != Step::Remove {
                nodes.push(change.node);
            }
        }
        Ok(nodes.iter().any(|&node| node != NodeId(self.identity.node_id)))
    }

    /// Whether this node is the only voter, with no change of the nodes left to apply.
    pub fn is_sole_voter(&self) -> bool {
        self.membership(true).voters == [NodeId(self.identity.node_id)]
            && self.log_tail.entries.iter().all(|entry| entry.kind != EntryKind::Membership)
    }

    /// Checks that the data does not belong to another member. Two processes with the same node id would vote twice.
    ///
    /// # Errors
    /// The membership assigns this disk's node id to another server than `server`, or the log has an invalid entry.
    pub fn check_owner(&self, server: ServerId) -> Result<(), DataError> {
        let (node, membership) = (NodeId(self.identity.node_id), self.state.membership());
        let slot = match self.membership_entries()?.iter().rfind(|change| change.node == node) {
            None => membership.server_of(node),
            // A server id above 254 may have been given its slot after the snapshot.
            Some(change) if change.step == Step::Remove || membership.slot_of(server).is_none() => None,
            Some(change) => parse_membership_context(&change.context),
        };
        match slot.map(|slot| membership.id_of(slot)) {
            Some(owner) if owner != server => Err(DataError::OtherServer { owner, server }),
            _ => Ok(()),
        }
    }

    /// The membership entries in the log after the state.
    fn membership_entries(&self) -> Result<Vec<MembershipEntry>, DataError> {
        let entries = self.log_tail.entries.iter().filter(|entry| entry.kind == EntryKind::Membership);
        let decode = |entry: &LogEntry| {
            MembershipEntry::decode(&entry.data)
                .map_err(|error| DataError::Inconsistent(format!("log entry {}: {error}", entry.index)))
        };
        entries.map(decode).collect()
    }

    /// Index and term of the last entry.
    pub fn last(&self) -> (u64, u64) {
        let tail = &self.log_tail;
        tail.entries.last().map_or(tail.applied, |entry| (entry.index.0, entry.term.0))
    }

    /// Returns the voters and learners of the state. A state without members belongs to a standalone server,
    /// whose own node is the only voter. The exception is a server that is configured with peers and has no data yet:
    /// it has just joined.
    pub fn membership(&self, is_configured_with_others: bool) -> Nodes {
        let nodes = nodes(&self.state);
        let is_new = self.log_tail.applied.0 == 0 && self.log_tail.entries.is_empty();
        if nodes.voters.is_empty() && !(is_configured_with_others && is_new) {
            return standalone(self.identity);
        }
        nodes
    }
}

fn standalone(identity: Identity) -> Nodes {
    Nodes { voters: vec![NodeId(identity.node_id)], learners: Vec::new() }
}

fn nodes(state: &State) -> Nodes {
    let membership = state.membership();
    Nodes {
        voters: membership.voters.iter().copied().collect(),
        learners: membership.learners.iter().copied().collect(),
    }
}

/// Creates the replicator from the recovered log.
///
/// # Errors
/// Fails if the log is inconsistent.
pub fn replicator(
    settings: Settings,
    log_tail: LogTail,
    offer: Option<SnapshotOffer>,
    membership: Nodes,
) -> Result<Replicator, DataError> {
    let mut replicator = Replicator::new(settings, log_tail, &membership)
        .map_err(|error| DataError::Inconsistent(error.to_string()))?;
    replicator.set_log_start(offer.as_ref().map_or(LogIndex(0), |offer| offer.index));
    if let Some(offer) = offer {
        replicator.offer_snapshot(offer);
    }
    Ok(replicator)
}

/// Restores the state from a snapshot. `on_progress` receives the number of uncompressed bytes read so far.
///
/// # Errors
/// Fails if the snapshot is unreadable or does not match its header.
pub fn restore(
    reader: SnapshotReader,
    info: &SnapshotInfo,
    hash_seed: u64,
    on_progress: &mut dyn FnMut(u64),
) -> Result<State, DataError> {
    restore_on(reader, info, hash_seed, &Sequential, on_progress)
}

/// Like [`restore`], with the threads of `executor`.
///
/// # Errors
/// As [`restore`].
pub fn restore_on(
    mut reader: SnapshotReader,
    info: &SnapshotInfo,
    hash_seed: u64,
    executor: &dyn Executor,
    on_progress: &mut dyn FnMut(u64),
) -> Result<State, DataError> {
    restore_from(&mut reader, info, hash_seed, executor, on_progress)
}

/// Returns the [footprint](State::footprint) of a snapshot's state. Reads and verifies the whole file, in little memory.
///
/// # Errors
/// Fails if the snapshot is unreadable.
pub fn footprint_of(mut reader: SnapshotReader) -> Result<u64, SnapshotError> {
    let mut footprint = Footprint::default();
    while let block @ [_, ..] = reader.next_block()? {
        footprint.feed(block);
    }
    Ok(footprint.bytes())
}

fn restore_from(
    reader: &mut SnapshotReader,
    info: &SnapshotInfo,
    hash_seed: u64,
    executor: &dyn Executor,
    on_progress: &mut dyn FnMut(u64),
) -> Result<State, DataError> {
    let wrap = |source| match source {
        RestoreError::NoMemory => DataError::NoMemory { footprint: None },
        source => DataError::Snapshot { file: info.path.clone(), source },
    };
    let mut restorer = Restorer::new(hash_seed);
    let batch_bytes = (info.raw_bytes / MIN_BATCHES).min(BATCH_BYTES_PER_THREAD * executor.threads() as u64);
    let (mut batch, mut next, mut bytes) = (Vec::new(), Vec::new(), 0);
    let mut has_more = read_batch(reader, batch_bytes, executor, &mut batch);
    loop {
        if !batch.is_empty() {
            bytes += batch.len() as u64;
            on_progress(bytes);
        }
        // Both jobs have a sequential part, during which the other keeps the cores busy.
        let (mut fed, mut read) = (Ok(()), Ok(false));
        let mut jobs: Vec<Job<'_>> = vec![Box::new(|| fed = restorer.feed_on(&batch, executor))];
        if matches!(has_more, Ok(true)) {
            jobs.push(Box::new(|| read = read_batch(reader, batch_bytes, executor, &mut next)));
        }
        executor.run(jobs);
        fed.map_err(wrap)?;
        if !has_more? {
            break;
        }
        has_more = read;
        std::mem::swap(&mut batch, &mut next);
    }
    drop((batch, next));
    let state = restorer.finish_on(executor).map_err(wrap)?;
    if state.applied_index().0 != info.meta.index {
        return Err(DataError::Inconsistent(format!(
            "snapshot {} has index {} in its header but contains index {}",
            info.path.display(),
            info.meta.index,
            state.applied_index()
        )));
    }
    Ok(state)
}

/// Replaces `batch` with the next blocks, until it has `bytes` bytes. Returns whether the file may have more. After an
/// error, `batch` has the blocks before the defect.
fn read_batch(
    reader: &mut SnapshotReader,
    bytes: u64,
    executor: &dyn Executor,
    batch: &mut Vec<u8>,
) -> Result<bool, SnapshotError> {
    let (mut blocks, mut length) = (Vec::new(), 0);
    let mut has_more = loop {
        match reader.next_stored_block() {
            Ok(Some(block)) => {
                length += block.raw_len();
                blocks.push(block);
            }
            end => break end.map(|_| false),
        }
        if length as u64 >= bytes {
            break Ok(true);
        }
    };
    batch.resize(length, 0);
    let mut rest = &mut batch[..];
    let parts =
        blocks.iter().map(|block| (block, rest.split_off_mut(..block.raw_len()).expect("it was counted")));
    let results = executor.map(parts, |(block, part)| block.decompress(part));
    if let Some((at, Err(error))) = results.into_iter().enumerate().find(|(_, result)| result.is_err()) {
        batch.truncate(blocks[..at].iter().map(StoredBlock::raw_len).sum());
        has_more = Err(error);
    }
    has_more
}

/// Converts storage entries to replication entries.
///
/// # Errors
/// Fails if an entry has an unknown kind.
pub fn log_entries(entries: Vec<Entry>) -> Result<Vec<LogEntry>, DataError> {
    entries.into_iter().map(log_entry).collect()
}

fn log_entry(entry: Entry) -> Result<LogEntry, DataError> {
    let kind = EntryKind::from_code(entry.kind)
        .map_err(|error| DataError::Inconsistent(format!("log entry {}: {error}", entry.index)))?;
    Ok(LogEntry { term: Term(entry.term), index: LogIndex(entry.index), kind, data: entry.data })
}

/// Recovers a data directory, and leaves all entries after the snapshot in the log's tail.
#[cfg(test)]
pub(crate) fn recover_unapplied(
    data_dir: DataDir,
    identity: ostler_storage::ExpectIdentity,
    options: ostler_storage::LogOptions,
) -> Result<Recovered, DataError> {
    let (unlimited, on_restored) =
        (ostler_storage::LogOptions { segment_bytes: u64::MAX, ..options }, &mut || {});
    let mut loader = StateLoader::new(7, unlimited, &Sequential, on_restored);
    let data = data_dir.recover_into(identity, options, &mut loader)?;
    loader.finish(data_dir, data)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::Path;
    use std::sync::Arc;

    use ostler_storage::{Batch, ExpectIdentity, HardState as Written, LogOptions, SimDisk};
    use ostler_tree::Member;
    use ostler_types::member::ServerSpec;

    use super::*;

    const ME: Identity = Identity { cluster_id: 9, node_id: 1 };

    fn open(disk: &SimDisk) -> DataDir {
        DataDir::open(Arc::new(disk.clone()), Path::new("/d"), Path::new("/d")).unwrap()
    }

    fn options() -> LogOptions {
        LogOptions::with_segment_bytes(64 << 10)
    }

    fn start(disk: &SimDisk) -> Recovered {
        recover_unapplied(open(disk), ExpectIdentity::OrCreate(ME), options()).unwrap()
    }

    /// Like [`start`], but applies the older entries while they are read.
    fn start_streaming(disk: &SimDisk) -> Result<Recovered, DataError> {
        let (data_dir, on_restored) = (open(disk), &mut || {});
        let mut loader = StateLoader::new(7, options(), &Sequential, on_restored);
        let data = data_dir.recover_into(ExpectIdentity::OrCreate(ME), options(), &mut loader)?;
        loader.finish(data_dir, data)
    }

    /// Appends entries without commands, and then the commit index.
    fn append(disk: &SimDisk, term: u64, indexes: std::ops::RangeInclusive<u64>, commit: u64) {
        let entries = indexes.map(|index| Entry { term, index, ..Entry::default() }).collect();
        let hard_state = Some(Written { term, vote: 0, commit });
        start(disk)
            .log
            .append(&[Batch { entries, hard_state, must_sync: true, ..Batch::default() }])
            .unwrap();
    }

    #[test]
    fn only_committed_entries_are_applied_while_a_long_log_is_read() {
        let disk = SimDisk::new(1);
        // Half a segment holds 128 of these entries.
        for (term, indexes, commit, applied) in [
            (1, 1..=128, 128, (0, 0)),
            (1, 129..=1_000, 300, (300, 1)),
            (2, 400..=500, 300, (300, 1)),
            (2, 501..=1_000, 1_000, (872, 2)),
        ] {
            append(&disk, term, indexes, commit);
            let (whole, bytes) = {
                let whole = start(&disk);
                (whole.log_tail, whole.log.bytes_after(0))
            };
            let Recovered { log, log_tail, state, .. } = start_streaming(&disk).unwrap();
            assert_eq!([log_tail.applied, (state.applied_index().0, state.applied_term().0)], [applied; 2]);
            assert_eq!(log_tail.entries, whole.entries[applied.0 as usize..]);
            assert_eq!((log_tail.hard_state, log.bytes_after(0)), (whole.hard_state, bytes));
        }
        append(&disk, 3, 800..=1_000, 1_000);
        let error = start_streaming(&disk).err().unwrap().to_string();
        assert!(error.contains("replaces entry 800, which was committed"), "{error}");
    }

    /// Grants this many requests for memory.
    struct Scarce(std::sync::atomic::AtomicI32);

    impl Executor for Scarce {
        fn threads(&self) -> usize {
            1
        }

        fn run(&self, jobs: Vec<Job<'_>>) {
            Sequential.run(jobs);
        }

        fn has_memory_for(&self, _: u64) -> bool {
            self.0.fetch_sub(1, std::sync::atomic::Ordering::Relaxed) > 0
        }
    }

    #[test]
    fn a_replay_without_memory_continues_from_a_snapshot_or_reports_the_footprint() {
        let disk = SimDisk::new(1);
        append(&disk, 1, 1..=500, 500);
        let attempt = |granted: i32, compaction| {
            let (data_dir, on_restored, executor) = (open(&disk), &mut || {}, Scarce(granted.into()));
            let mut loader =
                StateLoader::new(7, options(), &executor, on_restored).with_compaction(compaction);
            let data = data_dir.recover_into(ExpectIdentity::OrCreate(ME), options(), &mut loader).unwrap();
            (loader.repeat(&data, 0).unwrap(), loader.finish(data_dir, data))
        };
        let mut compaction = None;
        // The first attempt verifies the log, the second writes a snapshot, and the third cannot even load that.
        for (granted, is_repeated) in [(100, true), (100, true), (0, false)] {
            let (repeat, result) = attempt(granted, compaction);
            assert!(matches!(result, Err(DataError::NoMemory { footprint: Some(1..) })));
            assert_eq!(repeat.is_some(), is_repeated);
            compaction = repeat;
        }
        let data = attempt(1_000, None).1.unwrap();
        let meta = &data.snapshot.as_ref().unwrap().meta;
        // Otherwise a log that ends before it would pass for an interrupted installation.
        assert_eq!((data.last(), meta.index, meta.origin), ((500, 1), 100, ostler_storage::Origin::Local));
    }

    #[test]
    fn a_long_log_is_applied_while_it_is_salvaged() {
        let disk = SimDisk::new(1);
        append(&disk, 1, 1..=500, 500);
        append(&disk, 1, 501..=600, 550);
        let last = Entry { term: 1, index: 601, data: vec![0xab; 64].into(), ..Entry::default() };
        start(&disk)
            .log
            .append(&[Batch { entries: vec![last], must_sync: true, ..Batch::default() }])
            .unwrap();
        append(&disk, 1, 602..=610, 610);
        let (data_dir, on_restored) = (open(&disk), &mut || {});
        disk.damage(&data_dir.log_dir().join("0000000000000001.wal"), |bytes| {
            let at = bytes.windows(64).position(|data| data == [0xab; 64]).unwrap();
            bytes[at] ^= 1;
        });
        let mut loader = StateLoader::new(7, options(), &Sequential, on_restored);
        let salvaged = data_dir.salvage_into(&mut loader).unwrap().unwrap();
        assert_eq!((loader.into_state().unwrap().applied_index().0, salvaged.commit), (472, 550));
        assert!(salvaged.entries.iter().map(|entry| entry.index).eq(473..=600));
    }

    #[test]
    fn a_long_log_without_a_snapshot_is_applied_to_the_given_state_while_it_is_read() {
        for (last, applied) in [(1, 1), (500, 372)] {
            let disk = SimDisk::new(1);
            append(&disk, 1, 1..=last, last);
            let paths = crate::DataPaths {
                disk: Arc::new(disk.clone()),
                data_dir: "/d".into(),
                data_log_dir: "/d".into(),
                log: options(),
            };
            let (state, on_restored) = (crate::initial_state(BTreeMap::new(), 7, 77), &mut || {});
            let loader = StateLoader::new(7, options(), &Sequential, on_restored);
            let data = loader.continue_from(state, (open(&disk), &paths), ME).unwrap();
            assert_eq!((data.state.applied_index().0, data.state.time_ms()), (applied, 77));
            assert_eq!((data.log_tail.applied, data.last()), ((applied, 1), (last, 1)));
        }
    }

    #[test]
    fn the_snapshot_is_offered_with_its_own_membership() {
        let disk = SimDisk::new(1);
        let mut data = bootstrapped(&disk, &[2]);
        let add_voter_9 = vec![1, 0, 0, 0, 0, 0, 0, 0, 0, 9].into();
        let entries = vec![Entry { term: 1, index: 2, kind: EntryKind::Membership as u8, data: add_voter_9 }];
        data.log.append(&[Batch { entries, must_sync: true, ..Batch::default() }]).unwrap();
        drop(data);
        append(&disk, 1, 3..=500, 500);
        let data = start_streaming(&disk).unwrap();
        assert_eq!(data.membership(true).voters, [1, 2, 9].map(NodeId));
        assert_eq!(data.offer.unwrap().voters, [1, 2].map(NodeId));
    }

    #[test]
    fn an_entry_that_cannot_be_applied_stops_the_start() {
        let disk = SimDisk::new(1);
        let entries = vec![Entry { term: 1, index: 1, data: vec![0xff].into(), ..Entry::default() }];
        start(&disk).log.append(&[Batch { entries, must_sync: true, ..Batch::default() }]).unwrap();
        append(&disk, 1, 2..=500, 500);
        assert!(matches!(start_streaming(&disk), Err(DataError::Replay(_))));
    }

    #[test]
    fn a_snapshot_whose_end_is_corrupt_leaves_nothing_in_the_state() {
        let disk = SimDisk::new(1);
        append(&disk, 1, 1..=1, 1);
        let mut state = crate::initial_state(BTreeMap::new(), 7, 1);
        crate::write_initial_snapshot(&start(&disk).snapshots, ME, &mut state, 1).unwrap();
        let path = start_streaming(&disk).unwrap().snapshot.unwrap().path;
        // Every block is intact.
        disk.damage(&path, |bytes| {
            let footer = bytes.split_off(bytes.len() - 64);
            bytes.extend([&footer[..], &footer].concat());
        });
        let recovered = start_streaming(&disk).unwrap();
        assert_eq!(
            (recovered.state.applied_index().0, recovered.last(), recovered.snapshot),
            (0, (1, 1), None)
        );
    }

    #[test]
    fn startup_recovers_term_vote_and_entries() {
        let disk = SimDisk::new(1);
        let mut first = start(&disk);
        let entries = vec![Entry { term: 3, index: 1, ..Entry::default() }];
        let hard_state = Some(Written { term: 4, vote: 9, commit: 1 });
        first.log.append(&[Batch { entries, hard_state, must_sync: true, ..Batch::default() }]).unwrap();
        drop(first);
        disk.power_cut(1);
        let second = start(&disk);
        assert_eq!((second.identity, second.last()), (ME, (1, 3)));
        let tail = second.log_tail;
        assert_eq!(tail.hard_state, HardState { term: 4, vote: NodeId(9), commit: 1 });
        assert_eq!(
            tail.entries.iter().map(|entry| (entry.term, entry.index)).collect::<Vec<_>>(),
            [(Term(3), LogIndex(1))]
        );
    }

    #[test]
    fn other_nodes_are_detected_from_the_data() {
        let spec = ServerSpec::parse("a:1:2").unwrap();
        let member = |id: u8| (id.into(), Member { node: Some(NodeId(id.into())), spec: spec.clone() });
        for (ids, others) in [(1..=1, false), (1..=3, true)] {
            let disk = SimDisk::new(1);
            let members: BTreeMap<ServerId, Member> = ids.clone().map(member).collect();
            let mut state = crate::initial_state(members, 7, 1);
            crate::write_initial_state(&open(&disk), ME, &mut state, options(), 1).unwrap();
            let founded = start(&disk);
            assert_eq!(founded.has_others().unwrap(), others);
            let voters: Vec<NodeId> = ids.map(|id| NodeId(id.into())).collect();
            assert_eq!(founded.membership(true), Nodes { voters, learners: vec![] });
        }
        let empty = start(&SimDisk::new(1));
        assert_eq!(empty.membership(false).voters, [NodeId(1)], "it is alone");
        assert_eq!(
            empty.membership(true),
            Nodes::default(),
            "it has joined, and the leader tells it the rest"
        );
    }

    /// Returns a server that has bootstrapped a cluster with the servers `others`.
    fn bootstrapped(disk: &SimDisk, others: &[u8]) -> Recovered {
        let spec = ServerSpec::parse("a:1:2").unwrap();
        let member = |&id: &u8| (id.into(), Member { node: Some(NodeId(id.into())), spec: spec.clone() });
        let mut state = crate::initial_state([1].iter().chain(others).map(member).collect(), 7, 1);
        crate::write_initial_state(&open(disk), ME, &mut state, options(), 1).unwrap();
        start(disk)
    }

    /// Returns a membership entry. `step` is 0 to add a voter, 1 to remove a node, and 2 to add a learner.
    fn step(step: u8, node: u8) -> LogEntry {
        let data = vec![1, step, 0, 0, 0, 0, 0, 0, 0, node].into();
        LogEntry { kind: EntryKind::Membership, data, ..LogEntry::default() }
    }

    #[test]
    fn unapplied_entries_add_and_remove_other_nodes() {
        let has_others = |others: &[u8], entries: &[LogEntry]| {
            let mut data = bootstrapped(&SimDisk::new(1), others);
            data.log_tail.entries = entries.to_vec();
            data.has_others()
        };
        assert!(has_others(&[], &[LogEntry::default(), step(0, 2)]).unwrap());
        assert!(has_others(&[], &[step(2, 2)]).unwrap());
        assert!(has_others(&[2, 3], &[step(1, 2)]).unwrap());
        assert!(!has_others(&[2], &[step(1, 2)]).unwrap());
        assert!(matches!(has_others(&[], &[step(9, 2)]), Err(DataError::Inconsistent(_))));
    }

    #[test]
    fn the_owner_of_the_data_is_the_server_that_the_end_of_the_log_assigns_its_node_to() {
        let owner = |server: i64, entries: &[LogEntry]| {
            let mut data = bootstrapped(&SimDisk::new(1), &[2, 3]);
            data.log_tail.entries = entries.to_vec();
            match data.check_owner(server.to_string().parse().unwrap()) {
                Ok(()) => server,
                Err(DataError::OtherServer { owner, .. }) if owner.get() != server => owner.get(),
                Err(error) => panic!("{error}"),
            }
        };
        let added_as = |slot: u8| {
            let entry = step(2, 1);
            LogEntry { data: [&entry.data[..], &[1, slot]].concat().into(), ..entry }
        };
        assert_eq!([1, 2, 4, 1_000].map(|server| owner(server, &[step(0, 2)])), [1; 4]);
        assert_eq!(owner(4, &[step(1, 1)]), 4, "a removed server may take another id");
        assert_eq!([1, 4].map(|server| owner(server, &[step(1, 1), added_as(4)])), [4; 2]);
        assert_eq!(owner(1_000, &[step(1, 1), added_as(254)]), 1_000);
    }

    #[test]
    fn a_server_that_has_written_alone_stays_its_own_voter_whatever_is_configured() {
        let mut with_entry = start(&SimDisk::new(1));
        with_entry.log_tail.entries.push(LogEntry::default());
        assert_eq!(with_entry.membership(true).voters, [NodeId(1)]);
        let mut with_snapshot = start(&SimDisk::new(1));
        with_snapshot.log_tail.applied = (5, 1);
        assert_eq!(with_snapshot.membership(true).voters, [NodeId(1)]);
        let with_others = bootstrapped(&SimDisk::new(1), &[2]);
        assert_eq!(with_others.membership(false).voters, [NodeId(1), NodeId(2)], "the data decides");
    }

    #[test]
    fn recovered_snapshot_is_offered_to_an_empty_node() {
        let data = bootstrapped(&SimDisk::new(1), &[2]);
        assert_eq!(data.last(), (1, 1));
        let (nodes, info) = (data.membership(true), data.snapshot.unwrap());
        let mut leader = replicator(Settings::new(NodeId(1)), data.log_tail, data.offer, nodes).unwrap();
        let mut empty =
            replicator(Settings::new(NodeId(2)), LogTail::default(), None, Nodes::default()).unwrap();
        leader.campaign();
        let mut offered = None;
        let mut carry = |from: &mut Replicator, to: &mut Replicator| {
            while let Some(round) = from.poll() {
                from.persisted(round.number);
                for message in round.messages.into_iter().chain(round.persisted_messages) {
                    offered = offered.take().or(message.snapshot());
                    to.receive(message).unwrap();
                }
            }
        };
        for _ in 0..5 {
            carry(&mut leader, &mut empty);
            carry(&mut empty, &mut leader);
        }
        assert_eq!(snapshots::ticket_from(&offered.unwrap()), Some(info.ticket()));
    }

    #[test]
    fn restore_reports_progress_and_rejects_an_index_mismatch() {
        let data = bootstrapped(&SimDisk::new(1), &[]);
        let mut info = data.snapshot.unwrap();
        let mut progress = 0;
        restore(data.snapshots.read(&info).unwrap(), &info, 7, &mut |bytes| progress = bytes).unwrap();
        assert_eq!(progress, info.raw_bytes);
        let reader = data.snapshots.read(&info).unwrap();
        info.meta.index += 1;
        assert!(matches!(restore(reader, &info, 7, &mut |_| {}), Err(DataError::Inconsistent(_))));
    }

    #[test]
    fn entries_keep_their_kind_and_one_of_no_kind_is_refused() {
        let entry = |kind| Entry { term: 2, index: 3, kind, data: step(0, 2).data };
        let expected = LogEntry { term: Term(2), index: LogIndex(3), ..step(0, 2) };
        assert_eq!(log_entries(vec![entry(1)]).unwrap(), [expected]);
        assert!(matches!(log_entries(vec![entry(2)]), Err(DataError::Inconsistent(_))));
    }
}
