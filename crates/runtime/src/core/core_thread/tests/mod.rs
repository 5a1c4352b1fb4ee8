//! Core tests, in which the test drives iterations, ticks, the log and snapshots. Ensembles use loopback sockets.

mod ensemble;
mod fatal_errors;
mod snapshots;
mod standalone;

use std::net::TcpListener;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{channel, sync_channel};
use std::time::Instant;

use ostler_config::{Overrides, ServerConfig, standalone_default};
use ostler_datadir::testing::store_on;
use ostler_engine::{
    ConnId, ConnToken, CoreSettings, FrontendId, FrontendRequests, Handshake, Inbox, Lease, PEER_VERSION,
    PeerFrame, RecorderSettings, Replica, ReplicaSettings,
};
use ostler_node::{Recovered, StateLoader};
use ostler_peers::testing::hello;
use ostler_peers::{Myself, PeerSettings};
use ostler_platform::testing::{Log, TEST_TIMEOUT};
use ostler_replication::{Nodes, Replicator, Settings};
use ostler_storage::{DataDir, ExpectIdentity, Identity, LogOptions, SimDisk};
use ostler_tree::{Command, EndCondition, Member, State};
use ostler_types::member::ServerSpec;
use ostler_types::{SessionId, Slot};
use tempfile::TempDir;

use super::*;
use crate::combiner::CoreSender;
use crate::core::peer_addresses::tests::config_of;
use crate::disk::log_writer::{InlineLogWriter, LogWriter};
use crate::disk::session_records::SessionRecords;
use crate::disk::snapshots::SnapshotWriter;

/// Longer than any test, in milliseconds or in ticks.
const NEVER: u64 = 1_000_000;
const TIMEOUT_MS: u32 = 600_000;
const CLUSTER: u64 = 0xc07e;
pub(crate) const CONNECTION: ConnToken = ConnToken { id: ConnId(0), serial: 1 };

/// A core, and the other ends of its channels.
pub(crate) struct Server {
    pub(crate) core: CoreThread,
    pub(crate) sender: CoreSender,
    pub(crate) log_writer: Option<LogWriter>,
    pub(crate) serving: Receiver<()>,
    /// The thread on whose behalf [`settle`](Server::settle) runs the core.
    by: RunBy,
    identity: Identity,
    config: ServerConfig,
    pub(crate) log_disk: SimDisk,
    snapshot_disk: SimDisk,
    jobs: Receiver<SnapshotJob>,
    archive: Receiver<DownloadEvent>,
    /// Inbox of frontend 0.
    inbox: Arc<Inbox>,
    /// Polls of the two workers.
    polls: [mio::Poll; 2],
    _data_dir: TempDir,
}

/// Servers 1 to 3, at indexes 0 to 2.
struct Ensemble {
    servers: Vec<Server>,
    /// Receives a message for each peer event of any server.
    wakeups: Receiver<()>,
}

fn node(server: u8) -> NodeId {
    NodeId(100 + u64::from(server))
}

/// Returns an empty batch from frontend 0.
fn no_requests() -> FrontendRequests {
    FrontendRequests {
        frontend: FrontendId(0),
        commands: Default::default(),
        handshakes: Vec::new(),
        touches: Vec::new(),
        heard_through: clock::now(),
        barrier: None,
        installs: 0,
    }
}

/// Returns a request for a new session from a client of frontend 0.
pub(crate) fn new_session() -> CoreEvent {
    let (connection, received) = (CONNECTION, clock::now());
    let create =
        Handshake::Create { connection, timeout_ms: TIMEOUT_MS, secret_hash: Some([1; 32]), received };
    CoreEvent::Frontend(FrontendRequests { handshakes: vec![create], ..no_requests() })
}

fn link_to_leader(link: u64, standing: PeerStatus) -> CoreEvent {
    CoreEvent::Peer(PeerEvent::Up { hello: hello(1, ""), version: PEER_VERSION, standing, link })
}

/// Returns a batch from frontend 0 that closes a session of server 2.
fn end(session: SessionId, cause: EndCause) -> FrontendRequests {
    let (mut requests, condition, owner) = (no_requests(), EndCondition::Always, Slot(2));
    requests.commands.push_command(&Command::EndSession {
        session,
        condition,
        cause,
        last_heard_ms: 0,
        owner,
    });
    requests
}

impl Server {
    /// Returns a standalone server that has not run yet.
    pub(crate) fn alone() -> Server {
        Server::new(1, State::new(), vec![node(1)], CoreSender::new(), None)
    }

    /// Returns a standalone server that has restarted with this log and replayed it.
    pub(crate) fn replaying(log_disk: &SimDisk) -> Server {
        let mut server = Server::on(log_disk.fork(), 1, State::new(), vec![node(1)], CoreSender::new(), None);
        server.settle();
        while server.core.core.has_backlog() {
            server.settle();
        }
        assert!(server.status().serving);
        server
    }

    /// A standalone server that serves.
    pub(crate) fn serving() -> Server {
        let mut server = Server::alone();
        server.settle();
        server
    }

    /// Starts from `state`. Server 1 campaigns at once; the other servers never time out.
    fn new(
        id: u8,
        state: State,
        voters: Vec<NodeId>,
        channel: (CoreSender, Receiver<CoreEvent>),
        peers: Option<(Arc<Peers>, Arc<PeerAddressBook>)>,
    ) -> Server {
        Server::on(SimDisk::new(1), id, state, voters, channel, peers)
    }

    fn on(
        log_disk: SimDisk,
        id: u8,
        state: State,
        voters: Vec<NodeId>,
        (sender, events): (CoreSender, Receiver<CoreEvent>),
        peers: Option<(Arc<Peers>, Arc<PeerAddressBook>)>,
    ) -> Server {
        let data_dir = tempfile::tempdir().unwrap();
        let overrides = Overrides { data_dir: Some(data_dir.path().to_owned()), ..Overrides::default() };
        let config = standalone_default(&overrides).unwrap().config;
        let identity = Identity { cluster_id: CLUSTER, node_id: node(id).0 };
        let is_standalone = peers.is_none() && state.membership().members.is_empty();

        let snapshot_disk = SimDisk::new(1);
        let dir = DataDir::open(Arc::new(log_disk.clone()), Path::new("/d"), Path::new("/d")).unwrap();
        let options = LogOptions::with_segment_bytes(64 << 10);
        let mut state = state;
        if state.applied_index() > LogIndex(0) {
            ostler_node::write_initial_state(&dir, identity, &mut state, options, 1).unwrap();
        }
        let on_restored = &mut || {};
        let mut loader = StateLoader::new(7, options, &ostler_tree::snapshot::Sequential, on_restored);
        let data = dir.recover_into(ExpectIdentity::OrCreate(identity), options, &mut loader).unwrap();
        let Recovered { log, mut log_tail, snapshots, .. } = loader.finish(dir, data).unwrap();
        if peers.is_some() && !voters.is_empty() {
            // In the first term every voter would campaign.
            log_tail.hard_state.term = 2;
        }
        let resources = Arc::new(ResourceLimits::new(&config.listen, None, MonoTime::ZERO));
        let links = peers.as_ref().map(|(peers, _)| peers.clone());
        let budget = crate::disk::disk_budget::tests::budget(&log, snapshots);
        let (log_writer, log) = LogWriter::new(
            log,
            budget,
            sender.clone(),
            links,
            resources.clone(),
            Arc::default(),
            TEST_TIMEOUT,
        );

        let (state, store): (SharedState, _) = (Arc::new(state.into()), store_on(&snapshot_disk));
        if let Some((peers, address_book)) = &peers {
            address_book.set_state(state.clone());
            peers.serve_snapshots(store.clone());
        }
        let recorder =
            Arc::new(Recorder::new(RecorderSettings { server: id.into(), ended: 10, ended_ms: 60_000 }));
        let replica = ReplicaSettings {
            server: id.into(),
            nonce: id.into(),
            snap_count: NEVER,
            snap_bytes: None,
            recorder: recorder.clone(),
            audit: None,
        };
        let inbox = Arc::<Inbox>::default();
        let replica = Replica::new(replica, state.clone(), vec![inbox.clone(), Arc::default()]);
        let settings =
            Settings { election_ticks: NEVER as usize, heartbeat_ticks: 1, ..Settings::new(node(id)) };
        let mut replicator =
            Replicator::new(settings, log_tail, &Nodes { voters, learners: Vec::new() }).unwrap();
        if id == 1 && peers.is_some() {
            replicator.campaign();
        }
        let settings = CoreSettings {
            address_book: None,
            placement: Default::default(),
            replicated: ostler_tree::Settings { enforce_quota: true, ..Default::default() },
            cleaner: Default::default(),
            expiry: Default::default(),
            own_members: BTreeMap::new(),
            adopts_all_lines: false,
            is_standalone,
            queue_bytes: 1 << 20,
            ensemble: Arc::default(),
        };
        // The lease outlasts a test. A longer one would also extend sessions.
        let lease = Arc::new(Lease::new(Millis::from(TIMEOUT_MS) / 3));
        let core = Core::new(settings, replicator, replica, lease, 2, clock::now());

        let ((snapshots, jobs), (to_archive, archive)) = (channel(), channel());
        let (to_serving, serving) = sync_channel(1);
        let polls = [(); 2].map(|()| mio::Poll::new().unwrap());
        let core = CoreThread::new(CoreParts {
            events,
            status: Arc::new(Mutex::new(core.status())),
            core,
            log,
            snapshots,
            downloads: to_archive,
            store,
            state,
            resources,
            workers: polls.iter().map(|poll| WorkerHandle::waking(poll).0).collect(),
            peers,
            membership: crate::disk::membership_writer::watch(&config, id.into()).0,
            stats: Arc::default(),
            recorder,
            tick_ms: Millis(NEVER),
            serving: to_serving,
            rejoin: Rejoin::new(&config).unwrap(),
        });
        Server {
            core,
            sender,
            log_writer: Some(log_writer),
            serving,
            by: RunBy::OwnThread,
            identity,
            config,
            log_disk,
            snapshot_disk,
            jobs,
            archive,
            inbox,
            polls,
            _data_dir: data_dir,
        }
    }

    /// Installs the core for inline runs only. Returns the parts that the worker of frontend 0 needs.
    pub(crate) fn for_a_worker(self) -> ((CoreSender, InlineLogWriter), SharedState, Arc<Inbox>) {
        let (log, state) = (self.core.log.inline_writer(), self.core.state.clone());
        self.sender.install_core(self.core);
        ((self.sender, log), state, self.inbox)
    }

    fn enqueue(&self, event: CoreEvent) {
        self.sender.enqueue(event).unwrap();
    }

    /// Queues an event and runs one iteration as the core thread.
    pub(crate) fn deliver(&mut self, event: CoreEvent) {
        self.enqueue(event);
        self.core.iterate(RunBy::OwnThread);
    }

    /// Runs an iteration with a Raft tick.
    fn tick(&mut self) {
        self.core.schedule = CoreSchedule::new(Millis::ZERO, MonoTime::ZERO);
        self.core.iterate(self.by);
        self.core.schedule = CoreSchedule::new(Millis(NEVER), clock::now());
    }

    pub(crate) fn write_log(&self) {
        self.core.log.inline_writer().begin().unwrap().write();
    }

    /// Iterates and writes the log until everything is durable.
    fn settle(&mut self) {
        loop {
            self.write_log();
            if !self.core.iterate(self.by).has_rounds {
                return;
            }
        }
    }

    /// Runs a job in place of the snapshot thread.
    fn work(&self, job: SnapshotJob) {
        let (core, data) = (&self.core, &self.config.data);
        let records = Arc::new(SessionRecords::open(core.recorder.clone(), data));
        let (store, state, sender) = (core.store.clone(), core.state.clone(), self.sender.clone());
        let (to_jobs, jobs) = channel();
        to_jobs.send(job).unwrap();
        drop(to_jobs);
        SnapshotWriter::new(store, self.identity, state, sender, Arc::default(), records, data).run(jobs);
    }

    /// Returns the current status, which may not be published yet.
    fn status(&self) -> CoreStatus {
        self.core.core.status()
    }

    pub(crate) fn stats(&self) -> Arc<CoreStats> {
        self.core.stats.clone()
    }

    /// Returns the initial state of a cluster bootstrapped by these members.
    fn bootstrapped_by(&self, servers: &[u8]) -> State {
        let state = self.core.state.read();
        let member = |&id: &u8| (id.into(), state.membership().members[&Slot(id)].clone());
        ostler_node::initial_state(servers.iter().map(member).collect(), 7, 1)
    }

    pub(crate) fn sessions(&self) -> Vec<SessionId> {
        self.core.state.read().sessions().map(|(session, _)| session).collect()
    }
}

impl Ensemble {
    /// Three voters, with the first as leader. Servers after the first `bootstrapping` have joined and have no data
    /// yet.
    fn new(bootstrapping: u8) -> Ensemble {
        let listeners = [1, 2, 3].map(|id: u8| (id, TcpListener::bind("127.0.0.1:0").unwrap()));
        let lines = listeners.each_ref().map(|(_, listener)| format!("{}:9", listener.local_addr().unwrap()));
        let member = |(id, line): (u8, &String)| {
            (id.into(), Member { node: Some(node(id)), spec: ServerSpec::parse(line).unwrap() })
        };
        let members: BTreeMap<ServerId, Member> = (1..=3).zip(&lines).map(member).collect();
        let ((wake, wakeups), links) = (channel(), Arc::new(AtomicUsize::new(0)));
        let start = |(id, listener): (u8, TcpListener)| {
            let (sender, events) = CoreSender::new();
            let (to_core, wake, links) = (sender.clone(), wake.clone(), links.clone());
            let on_event = move |event| {
                let is_up = matches!(event, PeerEvent::Up { .. });
                // The test may be over.
                let _ = to_core.enqueue(CoreEvent::Peer(event));
                links.fetch_add(is_up.into(), Ordering::SeqCst);
                let _ = wake.send(());
            };
            let address_book = Arc::new(PeerAddressBook::new(config_of(id, &lines), Default::default()));
            let myself = Myself { cluster_id: Some(CLUSTER), ..hello(id, "").from };
            let peers =
                Peers::start(PeerSettings::default(), vec![listener], myself, address_book.clone(), on_event);
            let (state, voters) = if id <= bootstrapping {
                (ostler_node::initial_state(members.clone(), 7, 1), (1..=3).map(node).collect())
            } else {
                (State::new(), Vec::new())
            };
            Server::new(id, state, voters, (sender, events), Some((Arc::new(peers.unwrap()), address_book)))
        };
        let mut ensemble = Ensemble { servers: listeners.map(start).into(), wakeups };
        // The single vote request needs the links to be up.
        for (peers, address_book) in ensemble.servers.iter().flat_map(|server| &server.core.peers) {
            address_book.update_peers(peers);
        }
        while links.load(Ordering::SeqCst) < 6 {
            ensemble.wakeups.recv_timeout(TEST_TIMEOUT).unwrap();
        }
        ensemble.until("a leader", |servers| servers[0].core.core.is_serving());
        ensemble
    }

    /// Three voters that serve.
    fn serving() -> Ensemble {
        let mut ensemble = Ensemble::new(3);
        ensemble.until("all to serve", |servers| servers.iter().all(|server| server.core.core.is_serving()));
        ensemble
    }

    /// Runs the servers until the condition holds. Their clocks tick while no messages arrive.
    fn until(&mut self, what: &str, mut holds: impl FnMut(&[Server]) -> bool) {
        let since = Instant::now();
        loop {
            self.wakeups.try_iter().for_each(drop);
            self.servers.iter_mut().for_each(Server::settle);
            if holds(&self.servers) {
                return;
            }
            assert!(since.elapsed() < TEST_TIMEOUT, "waited for {what}");
            if self.wakeups.recv_timeout(Duration::from_millis(20)).is_err() {
                self.servers.iter_mut().for_each(Server::tick);
            }
        }
    }

    /// Waits for the next snapshot job of the server at this index.
    fn job(&mut self, at: usize) -> SnapshotJob {
        let mut job = None;
        self.until("a job", |servers| {
            job = servers[at].jobs.try_recv().ok();
            job.is_some()
        });
        job.unwrap()
    }
}
