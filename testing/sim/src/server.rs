//! A simulated server: the equivalent of `ostler-server`'s runtime around the core and the frontends, on a simulated
//! disk.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;

use ostler_engine::{
    AuthSettings, CleanerSettings, Core, CoreSettings, EnsembleView, Frontend, FrontendId, FrontendRequests,
    FrontendSettings, FrontendStats, Inbox, Lease, PlacementSettings, ProxySupport, Recorder,
    RecorderSettings, Replica, ReplicaSettings, SharedState,
};
use ostler_node::{
    AppendQueue, ArchiveCursor, CoreSchedule, DataPaths, LinesWatch, LogCursors, LogPurge, LostData,
    Recovered, Rejoin, SnapshotInProgress,
};
use ostler_replication::{
    EntryKind, LogEntry, LogRead, LogReadOutcome, Nodes, Recovered as LogTail, Replicator, SnapshotOffer,
};
use ostler_storage::{
    DataDir, ExpectIdentity, HardState, Identity, IncomingSnapshot, Log, LogOptions, LogReader, SimDisk,
    SnapshotStore, SnapshotTicket,
};
use ostler_tree::{Member, ServerLines, Settings, State};
use ostler_types::member::ServerSpec;
use ostler_types::threshold::scaled;
use ostler_types::time::Millis;
use ostler_types::{LogIndex, NodeId, ServerId};
use ostler_wire::Limits;

use crate::admission::AdmissionGate;
use crate::backups::Archiver;
use crate::bootstrap::Discovering;
use crate::client::SUPER;
use crate::faults::slow_minority::SlowDisk;
use crate::interleaving::CoreSlot;
use crate::limits::ServerLimits;
use crate::promises::watches::Unannounced;
use crate::trace::hashed;
use crate::wakeup::NextTurn;
use crate::{Clock, Micros, Random};

/// Length of a consensus tick, as in a real server.
const TICK_MS: Millis = Millis(50);
/// Longest election timeout, as in a real server with 8 ticks of 50 ms.
pub(crate) const ELECTION_MS: Millis = Millis(800);
/// The default of syncLimit times tickTime.
const SYNC_LIMIT_MS: Millis = Millis(10_000);

/// Returns the serving lease H of a session when elections are slowed by the factor `slowness` (invariant 8b).
pub(crate) fn lease_us(timeout_ms: u32, slowness: u64) -> Micros {
    let longest = (SYNC_LIMIT_MS + ELECTION_MS).max(3 * ELECTION_MS * slowness);
    (Millis::from(timeout_ms) / 3).clamp(ELECTION_MS, longest).get() * 1_000
}
/// Small, so that segments change often.
const SEGMENT_BYTES: u64 = 64 << 10;
/// A message has room for a few entries, even with scaled thresholds.
const MIN_MESSAGE_BYTES: usize = 256;
/// Id of the cluster that exists from the start.
pub(crate) const CLUSTER: u64 = 0xc1;
/// The log's clock at bootstrap, in Unix milliseconds.
pub(crate) const BOOTSTRAP_MS: i64 = 1_699_999_999_000;

/// Interval of the cleaner's scans for containers and TTL znodes, in milliseconds.
pub(crate) const CLEANER_MS: u64 = 1_500;

/// Range of session timeouts that a server accepts, in milliseconds.
pub(crate) const SESSION_TIMEOUT_MS: std::ops::RangeInclusive<u32> = 2_000..=40_000;

/// A machine with a disk and a clock; the process may be running or not.
pub(crate) struct Server {
    /// myid.
    pub(crate) id: u8,
    /// The `server.N` lines of its configuration file.
    pub(crate) lines: ServerLines,
    /// Whether the core gets these lines.
    pub(crate) follows_lines: bool,
    /// Unset until an operator first starts the server.
    pub(crate) is_installed: bool,
    /// Set if clients may have written to it while it was another standalone server.
    pub(crate) may_have_own_data: bool,
    /// `ostler.leaderPriority`.
    pub(crate) priority: u32,
    /// Whether the last process was drained.
    pub(crate) is_drained: bool,
    /// The disk's identity; a new disk has a new one.
    pub(crate) node: NodeId,
    /// Set if the disk is empty except for `node`, and belongs to no cluster yet.
    pub(crate) is_uninitialized: bool,
    /// Set if the server is not an initial member.
    pub(crate) is_spare: bool,
    /// Set while the server runs uninitialized, in discovery.
    pub(crate) discovering: Option<Discovering>,
    /// The id of the server's cluster, if it has one.
    pub(crate) cluster: u64,
    /// The machine is on.
    pub(crate) is_powered: bool,
    pub(crate) disk: SimDisk,
    /// The log has a directory of its own.
    has_log_dir: bool,
    pub(crate) clock: Clock,
    /// Incarnation number of the process. Events for an earlier process are dropped.
    pub(crate) incarnation: u64,
    pub(crate) process: Option<Process>,
    /// When the process was started last.
    pub(crate) started: Micros,
    /// The process is paused until this time.
    pub(crate) paused_until: Micros,
    pub(crate) slow_disk: SlowDisk,
    /// The disk is stalled until this time.
    pub(crate) stalled_until: Micros,
    /// Set if a disk fault is armed.
    pub(crate) may_fail: bool,
    /// The server is too short of memory to grow the tree until this time.
    pub(crate) short_until: Micros,
    /// The last time at which the server or its disk was far behind.
    pub(crate) lagged_at: Option<Micros>,
    /// Set if the disk may be corrupt, or lack entries that this server has acknowledged.
    pub(crate) is_suspect: bool,
    /// Set if a snapshot was corrupted while the server ran. The server may detect that at its next start.
    pub(crate) has_corrupt_snapshot: bool,
    /// The node id whose data was outdated, corrupt or discarded, until the server runs with a new node id.
    pub(crate) damaged: Option<NodeId>,
    /// The last entry of the most recently installed snapshot.
    pub(crate) installed: Option<u64>,
    /// An old copy of the disk, and the node it belonged to.
    pub(crate) copy: Option<(SimDisk, NodeId)>,
    /// The longest election timeout, from which the serving lease is computed.
    pub(crate) lease_ms: Millis,
    pub(crate) bounds: ServerLimits,
    /// A planted bug: a new process has forgotten the vote of the last one.
    pub(crate) forgets_votes: bool,
    /// Set if the server keeps enough log that a slightly lagging follower needs no snapshot.
    pub(crate) remembers_log: bool,
    /// Number of further effects after which the process crashes.
    pub(crate) dies_after: Option<u64>,
    /// The session records that were last saved, and the disk that holds them.
    pub(crate) saved_records: Option<(NodeId, Vec<u8>)>,
}

/// A message to the core.
pub(crate) enum CoreMessage {
    Frontend(FrontendRequests),
    Persisted(u64),
    LogRead(LogRead, LogReadOutcome),
    Frame {
        node: NodeId,
        bytes: bytes::Bytes,
    },
    /// A part of a frame has arrived.
    Receiving {
        node: NodeId,
    },
    LinkUp {
        peer: usize,
        node: NodeId,
        link: u64,
        not_member: Option<LogIndex>,
    },
    LinkDown {
        peer: usize,
    },
    /// No process listens at the peer's address any more.
    Gone {
        node: NodeId,
    },
    /// An uninitialized server has sent its Hello.
    Uninitialized {
        server: u8,
        node: NodeId,
    },
    /// A server of another cluster has connected.
    Elsewhere {
        server: u8,
        cluster: u64,
    },
    /// A server of another cluster has refused a connection.
    OtherCluster {
        server: u8,
    },
    Unreachable {
        node: NodeId,
    },
    SnapshotWritten(SnapshotOffer),
    SnapshotFailed,
    Fetched {
        index: LogIndex,
        state: Box<State>,
    },
    FetchFailed(LogIndex),
    HandOver,
    MoveLeader(Option<ServerId>),
    SetDrained(bool),
}

/// An I/O worker thread.
pub(crate) struct Worker {
    pub(crate) frontend: Frontend,
    /// The simulated socket of each connection.
    pub(crate) sockets: BTreeMap<u32, usize>,
    pub(crate) ready: Vec<usize>,
    /// Sockets that have become writable.
    pub(crate) writable: Vec<usize>,
    pub(crate) next_turn: NextTurn,
    pub(crate) unannounced: Unannounced,
}

/// A snapshot that is being written.
pub(crate) struct Writing {
    pub(crate) snapshot: SnapshotInProgress,
    /// Number of remaining slices that are small and far apart. `None` for a fast snapshot.
    pub(crate) slow_slices: Option<u64>,
    /// Digest of the state when the snapshot began.
    pub(crate) digest: u64,
}

/// A snapshot download in progress.
pub(crate) struct Fetch {
    pub(crate) from: NodeId,
    pub(crate) offer: SnapshotOffer,
    pub(crate) ticket: SnapshotTicket,
    pub(crate) file: IncomingSnapshot,
    /// Number of steps without progress.
    pub(crate) stalled_steps: u32,
}

pub(crate) fn snapshot_index(recovered: &Recovered) -> u64 {
    recovered.snapshot.as_ref().map_or(0, |info| info.meta.index)
}

/// Returns all entries after the snapshot, so that the checkers also see those that recovery has applied.
pub(crate) fn log_after_snapshot(recovered: &Recovered, disk: &SimDisk) -> Result<Mirror, String> {
    let (first, applied) = (snapshot_index(recovered) + 1, recovered.log_tail.applied.0);
    let mut entries = Vec::new();
    if first <= applied {
        let copy = disk.fork();
        copy.clear_faults();
        let mut reader =
            LogReader::new(Arc::new(copy), recovered.data_dir.log_dir(), recovered.identity, first);
        let read = reader.read(applied, usize::MAX).map_err(|error| error.to_string())?;
        entries = ostler_node::log_entries(read).map_err(|error| error.to_string())?;
        entries.retain(|entry| entry.index.0 <= applied);
    }
    Ok(entries.iter().chain(&recovered.log_tail.entries).map(known).collect())
}

/// Returns the checkers' record of an entry: its index, its term, and a hash.
pub(crate) fn known(entry: &LogEntry) -> (u64, (u64, u64)) {
    (entry.index.0, (entry.term.0, hash_entry(entry.kind, &entry.data)))
}

/// A term and a hash of each entry of a log, by index.
pub(crate) type Mirror = BTreeMap<u64, (u64, u64)>;

/// A running server.
pub(crate) struct Process {
    pub(crate) core: CoreSlot,
    pub(crate) state: SharedState,
    pub(crate) lease: Arc<Lease>,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) workers: Vec<Worker>,
    pub(crate) messages: VecDeque<CoreMessage>,
    pub(crate) next_turn: NextTurn,
    pub(crate) turns: CoreSchedule,
    pub(crate) log: Log,
    pub(crate) cursors: LogCursors,
    pub(crate) archiver: Archiver,
    pub(crate) lines: Option<LinesWatch>,
    /// Reads for lagging followers, each with the time at which the disk performs it.
    pub(crate) log_reads: VecDeque<(Micros, LogRead)>,
    pub(crate) purge: LogPurge,
    pub(crate) store: SnapshotStore,
    /// Rounds that the core has handed over to be made durable.
    pub(crate) rounds: AppendQueue,
    /// Set while the disk is writing the first round.
    pub(crate) is_writing: bool,
    /// Set once the disk has written a round since the start.
    pub(crate) has_written: bool,
    /// Terms and votes that were written and that a power cut could still lose.
    pub(crate) unsynced: Vec<HardState>,
    pub(crate) writing: Option<Writing>,
    /// The current snapshot download, and the number of downloads so far.
    pub(crate) fetch: Option<Fetch>,
    pub(crate) fetches: u64,
    /// The links that the core knows to be up, by node: the peer's index and the link's number.
    pub(crate) links: BTreeMap<NodeId, (usize, u64)>,
    /// The membership may have changed.
    pub(crate) is_membership_stale: bool,
    /// The membership change that was pending at the previous tick.
    pub(crate) pending: Option<LogIndex>,
    /// The term and vote last handed to the log.
    pub(crate) voted: (u64, u64),
    /// Set once the server has sent a report to a leader.
    pub(crate) has_reported: bool,
    /// Set once the server has received a snapshot to install.
    pub(crate) has_installed: bool,
    /// Admission control for writes.
    pub(crate) gate: Arc<AdmissionGate>,
    /// The log as it was handed to the disk.
    pub(crate) mirror: Mirror,
    /// Data recovered at the start: term, vote, and the last entry of the snapshot.
    pub(crate) started_on: (u64, u64, u64),
    /// The voters at the core's last iteration.
    pub(crate) voters: Vec<u64>,
    /// Time at which the voters last changed.
    pub(crate) voters_since: Micros,
    /// Entries up to here have been compared with the other servers'.
    pub(crate) compared: u64,
    /// The last entry after which the state's digest was compared.
    pub(crate) digested: Option<u64>,
    pub(crate) stopping: bool,
    /// Decides when the server must discard its data.
    pub(crate) rejoin: Rejoin,
    _data_dir: DataDir,
}

/// A hash of an entry.
pub(crate) fn hash_entry(kind: EntryKind, data: &[u8]) -> u64 {
    hashed(1 + kind as u64, data)
}

impl Server {
    pub(crate) fn new(id: u8, bounds: ServerLimits, random: &mut Random) -> Server {
        Server {
            id,
            lines: ServerLines::new(),
            follows_lines: false,
            is_installed: true,
            may_have_own_data: false,
            priority: PlacementSettings::default().priority,
            is_drained: false,
            node: NodeId(random.number() | 1),
            disk: SimDisk::new(random.number()),
            has_log_dir: random.chance(30),
            clock: Clock::new(random),
            incarnation: 0,
            process: None,
            is_uninitialized: false,
            is_spare: false,
            discovering: None,
            cluster: 0,
            is_powered: true,
            started: 0,
            paused_until: 0,
            slow_disk: SlowDisk::default(),
            stalled_until: 0,
            may_fail: false,
            short_until: 0,
            lagged_at: None,
            is_suspect: false,
            has_corrupt_snapshot: false,
            damaged: None,
            installed: None,
            copy: None,
            lease_ms: ELECTION_MS,
            bounds,
            forgets_votes: false,
            remembers_log: false,
            dies_after: None,
            saved_records: None,
        }
    }

    pub(crate) fn identity(&self) -> Identity {
        Identity { cluster_id: self.cluster, node_id: self.node.0 }
    }

    /// Writes the data directory of an initial member.
    ///
    /// # Errors
    /// The disk fails.
    pub(crate) fn found(&mut self, cluster: u64, nodes: &BTreeMap<ServerId, NodeId>) -> Result<(), String> {
        self.cluster = cluster;
        let home = self.home();
        let member = |(&id, spec): (&ServerId, &ServerSpec)| {
            (id, Member { node: nodes.get(&id).copied(), spec: spec.clone() })
        };
        let mut state = ostler_node::initial_state(self.lines.iter().map(member).collect(), 7, BOOTSTRAP_MS);
        let data_dir = home.open().map_err(|error| error.to_string())?;
        ostler_node::write_initial_state(&data_dir, self.identity(), &mut state, home.log, 0)
            .map_err(|error| error.to_string())
    }

    /// Writes the data directory of a new standalone server.
    ///
    /// # Errors
    /// The disk fails.
    pub(crate) fn create_standalone(&mut self, cluster: u64) -> Result<(), String> {
        self.cluster = cluster;
        let home = self.home();
        let data_dir = home.open().map_err(|error| error.to_string())?;
        let created = data_dir.recover(ExpectIdentity::OrCreate(self.identity()), home.log);
        created.map(drop).map_err(|error| error.to_string())
    }

    /// Replaces the disk with that of a stopped server.
    pub(crate) fn take_disk(&mut self, other: Server) {
        (self.disk, self.has_log_dir, self.node) = (other.disk, other.has_log_dir, other.node);
    }

    /// Replaces the disk with an empty one that belongs to no cluster.
    pub(crate) fn wipe(&mut self, random: &mut Random) {
        self.disk = SimDisk::new(random.number());
        self.node = NodeId(random.number() | 1);
        (self.is_uninitialized, self.is_suspect, self.has_corrupt_snapshot, self.may_fail) =
            (true, false, false, false);
        self.damaged = None;
    }

    /// Returns whether no process is running.
    pub(crate) fn is_down(&self) -> bool {
        self.process.is_none() && self.discovering.is_none()
    }

    pub(crate) fn has_slow_disk(&self, now: Micros) -> bool {
        self.slow_disk.until.max(self.stalled_until) > now
    }

    /// Returns the server's data paths.
    pub(crate) fn home(&self) -> DataPaths {
        // As in a real server, half a segment is reserved for entries that are in flight when the disk fills up.
        let log = LogOptions { segment_bytes: SEGMENT_BYTES, reserve_bytes: SEGMENT_BYTES / 2 };
        let data_log_dir = if self.has_log_dir { "/log" } else { "/data" };
        DataPaths {
            disk: Arc::new(self.disk.clone()),
            data_dir: "/data".into(),
            data_log_dir: data_log_dir.into(),
            log,
        }
    }

    /// The files of its data directories.
    pub(crate) fn files(&self) -> Vec<PathBuf> {
        let DataPaths { disk, data_dir, data_log_dir, .. } = self.home();
        let mut directories = vec![data_dir, data_log_dir];
        directories.dedup();
        let below = directories.into_iter().map(|dir| dir.join(ostler_storage::SUBDIRECTORY));
        below
            .flat_map(|dir| disk.list(&dir).unwrap_or_default().into_iter().map(move |name| dir.join(name)))
            .collect()
    }

    /// Completes the start of the process with the data recovered from its disk.
    ///
    /// # Errors
    /// It refuses to start.
    pub(crate) fn run(
        &mut self,
        recovered: Recovered,
        (frontends, voters): (usize, u8),
        replicated: Settings,
        (max_frame, queue_bytes): (usize, usize),
        random: &mut Random,
        at: Micros,
    ) -> Result<(), String> {
        let lost = LostData::find(&self.disk, &self.home().data_dir, &mut || random.number() | 1);
        let lost = lost.map_err(|error| error.to_string())?;
        let rejoin = Rejoin::new((1..=voters).map(Into::into).collect(), lost.map(|lost| lost.why));
        self.is_drained = self.home().is_drained().map_err(|error| error.to_string())?;
        let tail = &recovered.log_tail;
        let started_on = (tail.hard_state.term, tail.hard_state.vote.0, snapshot_index(&recovered));
        let mirror = log_after_snapshot(&recovered, &self.disk)?;
        let compared = snapshot_index(&recovered);
        let membership = recovered.membership(!self.is_standalone());
        let Recovered { data_dir, state, log, log_tail, replayed, snapshots: store, offer, .. } = recovered;
        let replicator = self.replicator(log_tail, offer, membership, queue_bytes, random)?;
        let now = self.clock.now(at);
        let state: SharedState = Arc::new(parking_lot::RwLock::new(state));
        state.write().set_history_limits(self.bounds.history);
        let proxy_support = ProxySupport::new(CLUSTER, None);
        let lease = Arc::new(Lease::new(self.lease_ms));
        let ensemble = Arc::new(EnsembleView::default());
        let recorder =
            Arc::new(Recorder::new(RecorderSettings { server: self.id.into(), ..self.bounds.recorder }));
        if let Some((_, saved)) = self.saved_records.as_ref().filter(|(node, _)| *node == self.node) {
            recorder.load(saved).map_err(|error| error.to_string())?;
        }
        let gate = Arc::new(AdmissionGate::new(!self.bounds.has_stock_clients));
        let (mut workers, mut inboxes) = (Vec::new(), Vec::new());
        for number in 0..frontends {
            let inbox = Arc::new(Inbox::default());
            let settings = self.frontend_settings(
                max_frame,
                gate.clone(),
                lease.clone(),
                ensemble.clone(),
                recorder.clone(),
                random,
            );
            let stats = Arc::new(FrontendStats::default());
            let id = FrontendId(number as u16);
            workers.push(Worker {
                frontend: Frontend::new(id, settings, state.clone(), inbox.clone(), stats, now)
                    .with_proxy_support(proxy_support.clone()),
                sockets: BTreeMap::new(),
                ready: Vec::new(),
                writable: Vec::new(),
                next_turn: NextTurn::default(),
                unannounced: Unannounced::default(),
            });
            inboxes.push(inbox);
        }
        let settings = ReplicaSettings {
            server: self.id.into(),
            nonce: random.number(),
            snap_count: self.bounds.snap_count.unwrap_or_else(|| random.pick(&[60, 200, 100_000])),
            snap_bytes: self.bounds.snap_bytes,
            recorder: recorder.clone(),
            audit: None,
        };
        let replica = Replica::new(settings, state.clone(), inboxes)
            .after_replay(replayed)
            .with_random_first_boot(self.node.0);
        let cleaner = CleanerSettings { interval_ms: Millis(CLEANER_MS), ..CleanerSettings::default() };
        let settings = CoreSettings {
            address_book: None,
            placement: PlacementSettings {
                priority: self.priority,
                is_drained: self.is_drained,
                ..PlacementSettings::default()
            },
            replicated,
            cleaner,
            expiry: self.bounds.expiry.clone(),
            own_members: self.own_members(),
            adopts_all_lines: self.follows_lines,
            is_standalone: self.is_standalone(),
            queue_bytes,
            ensemble,
        };
        let mut core = Core::new(settings, replicator, replica, lease.clone(), frontends, now);
        let lines = self.watch_lines(&mut core, at);
        self.process = Some(Process {
            core: core.into(),
            lease,
            recorder,
            state,
            workers,
            messages: VecDeque::new(),
            next_turn: NextTurn::default(),
            turns: CoreSchedule::new(TICK_MS, now),
            cursors: LogCursors::new(&log),
            archiver: Archiver::new(ArchiveCursor::new(log.reader(1))),
            log_reads: VecDeque::new(),
            lines,
            purge: LogPurge::default(),
            log,
            store,
            rounds: AppendQueue::default(),
            is_writing: false,
            has_written: false,
            unsynced: Vec::new(),
            writing: None,
            fetch: None,
            fetches: 0,
            is_membership_stale: false,
            pending: None,
            voted: (started_on.0, started_on.1),
            has_reported: false,
            has_installed: false,
            gate,
            links: BTreeMap::new(),
            mirror,
            started_on,
            voters: Vec::new(),
            voters_since: at,
            compared,
            digested: None,
            stopping: false,
            rejoin,
            _data_dir: data_dir,
        });
        Ok(())
    }

    /// Creates the consensus module from the recovered log.
    fn replicator(
        &self,
        mut log_tail: LogTail,
        offer: Option<SnapshotOffer>,
        membership: Nodes,
        queue_bytes: usize,
        random: &mut Random,
    ) -> Result<Replicator, String> {
        if self.forgets_votes {
            log_tail.hard_state.vote = NodeId::NONE;
        }
        let seed = random.number();
        // Small enough that a server that was down for long needs a snapshot.
        let kept = random.pick(&[500, 5_000, 1 << 20]);
        let usual = ostler_replication::Settings::new(self.node);
        let settings = ostler_replication::Settings {
            seed,
            keep_bytes: if self.remembers_log { usual.keep_bytes } else { kept },
            // As on a real server, the send queue holds several messages.
            message_bytes: scaled(usual.message_bytes).clamp(MIN_MESSAGE_BYTES, queue_bytes / 4),
            backlog_bytes: self.bounds.backlog_bytes.unwrap_or(usual.backlog_bytes),
            ..usual
        };
        ostler_node::replicator(settings, log_tail, offer, membership).map_err(|error| error.to_string())
    }

    fn frontend_settings(
        &self,
        max_frame: usize,
        gate: Arc<AdmissionGate>,
        lease: Arc<Lease>,
        ensemble: Arc<EnsembleView>,
        recorder: Arc<Recorder>,
        random: &mut Random,
    ) -> FrontendSettings {
        let mut secrets = Random::new(random.number());
        FrontendSettings {
            server: self.id.into(),
            max_frame,
            max_keeper_multi: 2 * max_frame,
            limits: Limits { max_field_bytes: max_frame },
            session_timeout_ms: SESSION_TIMEOUT_MS,
            outstanding_limit: self.bounds.outstanding,
            held_limit: self.bounds.held_bytes,
            unsent_limit: self.bounds.unsent_bytes + max_frame,
            sessionless_timeout_ms: Millis(10_000),
            auth: AuthSettings { super_digests: vec![SUPER.to_owned()], ..AuthSettings::default() },
            admission: gate,
            lease,
            availability_zone: None,
            detects_clickhouse_restarts: true,
            read_only_mode: true,
            recorder,
            audit: None,
            // Small, because few simulated znodes have more children.
            children_at_once: 3,
            read_memory: ostler_engine::ReadMemory::new(4 << 20, 4 << 20),
            generate_secret: Box::new(move || {
                let (high, low) = (u128::from(secrets.number()), u128::from(secrets.number()));
                (high << 64 | low).to_be_bytes()
            }),
            ensemble,
            migration: Arc::default(),
            takes_trace_mask: true,
        }
    }
}

impl Process {
    /// Blocks writes while only the reserve is left. Returns whether there is disk space.
    pub(crate) fn watch_space(&mut self) -> bool {
        self.gate.set_space(self.log.space());
        // On a real server a thread prepares segments. Here this call does, and it also clears the bytes of a failed
        // append.
        let _ = self.log.prepare_spare();
        self.gate.has_capacity()
    }

    /// Records the entries that the log will hold after a round: its entries, by index, following the snapshot that it
    /// installs.
    pub(crate) fn mirror(&mut self, install: Option<u64>, entries: &[(u64, (u64, u64))]) {
        if let Some(index) = install {
            self.mirror.clear();
            self.compared = self.compared.max(index);
        }
        if let Some((first, _)) = entries.first() {
            self.mirror.split_off(first);
        }
        self.mirror.extend(entries.iter().copied());
    }
}
