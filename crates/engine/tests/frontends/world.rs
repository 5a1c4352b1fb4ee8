//! One server on one thread and in virtual time: a replica, its consensus, several frontends, and clients that exchange
//! raw bytes.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use ostler_engine::{
    Admission, Audit, AuditEntry, AuditResult, AuthSettings, CHILDREN_AT_ONCE, CleanerSettings, ConnId,
    ConnToken, ConnectionEnd, Core, CoreEffect, CoreNotice, CoreSettings, Effect, EnsembleView,
    ExpirySettings, Frontend, FrontendId, FrontendRequests, FrontendSettings, FrontendStats, Inbox, Lease,
    Migration, Recorder, Replica, ReplicaSettings, SessionEnd, SharedState, SnapshotRead,
};
use ostler_replication::{Nodes, Recovered, Replicator, Settings as ConsensusSettings};
use ostler_tree::{Member, Settings, State, acl};
use ostler_types::member::ServerSpec;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{Acl, ErrorCode, EventType, NodeId, Perms, ServerId, SessionId, Xid, Zxid, open_acl};
use ostler_wire::{
    AclEntry, ConnectRequest, ConnectResponse, Create, CreateForm, Limits, OpCode, ReplyHeader, Request,
    Response, WatchEvent, frame,
};

/// Virtual time between two iterations of every loop.
const TURN_MS: Millis = Millis(50);
/// Bytes read from one socket per iteration, as by a worker.
const READ_BYTES: usize = 64 << 10;

/// The audit entries since the last `take`.
#[derive(Debug, Default)]
pub struct Audited(Mutex<Vec<AuditEntry>>);

impl Audit for Audited {
    fn record(&self, entry: AuditEntry) {
        self.0.lock().unwrap().push(entry);
    }
}

impl Audited {
    /// Returns a line for each act: identities, operation, path, znode type and result.
    pub fn take(&self) -> Vec<String> {
        let entries = std::mem::take(&mut *self.0.lock().unwrap());
        let lines = entries.iter().flat_map(|entry| {
            let who: Vec<_> = entry.identities.iter().map(|id| &*id.scheme).collect();
            let result = match &entry.result {
                AuditResult::Success => "success",
                AuditResult::Invoked => "invoked",
                AuditResult::Failure(reason) => reason,
            };
            entry.acts.iter().map(move |act| {
                let what = [Some(act.operation), act.znode.as_deref(), act.znode_type, act.acl.as_deref()];
                let what: Vec<_> = what.into_iter().flatten().collect();
                format!("[{}] {}: {result}", who.join(" "), what.join(" "))
            })
        });
        lines.collect()
    }
}

/// Settings of a world that a test may care about.
pub struct Options {
    pub frontends: usize,
    pub max_frame: usize,
    pub max_keeper_multi: usize,
    pub outstanding_limit: usize,
    pub unsent_limit: usize,
    pub read_memory: Arc<ostler_engine::ReadMemory>,
    /// Whether the server is an ensemble of one that any client may reconfigure.
    pub is_ensemble: bool,
    /// The feature level that every server supports.
    pub feature_level: u32,
    pub enforce_quota: bool,
    pub detects_clickhouse_restarts: bool,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            frontends: 2,
            max_frame: 1 << 20,
            max_keeper_multi: 0,
            outstanding_limit: 1000,
            unsent_limit: 256 << 20,
            read_memory: ostler_engine::ReadMemory::new(4 << 20, 16 << 20),
            is_ensemble: false,
            feature_level: 1,
            enforce_quota: false,
            detects_clickhouse_restarts: false,
        }
    }
}

/// Simulated admission control for disk space and memory.
pub struct Room {
    writes: AtomicBool,
    deletes: AtomicBool,
    memory: AtomicBool,
    memory_left: AtomicU64,
    pub headroom: AtomicU64,
    /// The most memory that one write may need.
    pub largest_write: AtomicU64,
    /// The bound for the growth of the tree by the last write.
    pub last_kept: AtomicU64,
    pub spare_requests: AtomicU64,
    pub sends_exact_errors: AtomicBool,
    pub awaits_space_reports: AtomicBool,
}

impl Admission for Room {
    fn sends_exact_errors(&self) -> bool {
        self.sends_exact_errors.load(Ordering::Relaxed)
    }

    fn awaits_space_reports(&self) -> bool {
        self.awaits_space_reports.load(Ordering::Relaxed)
    }

    fn writes_allowed(&self) -> bool {
        self.writes.load(Ordering::Relaxed)
    }

    fn deletes_allowed(&self) -> bool {
        self.deletes.load(Ordering::Relaxed)
    }

    fn growth_allowed(&self) -> bool {
        self.memory.load(Ordering::Relaxed)
    }

    fn memory_left(&self) -> u64 {
        self.memory_left.load(Ordering::Relaxed)
    }

    fn headroom(&self) -> u64 {
        self.headroom.load(Ordering::Relaxed)
    }

    fn can_apply(&self, kept: u64, transient: u64) -> bool {
        self.last_kept.store(kept, Ordering::Relaxed);
        kept + transient <= self.largest_write.load(Ordering::Relaxed)
    }

    fn spare_requests(&self, _reported: usize, _outstanding: usize) -> usize {
        self.spare_requests.load(Ordering::Relaxed) as usize
    }

    fn connect_allowed(&self, _renew: bool, _now: MonoTime) -> bool {
        true
    }
}

/// A client's end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peer(pub usize);

struct Socket {
    frontend: usize,
    id: ConnId,
    to_server: VecDeque<u8>,
    from_server: Vec<u8>,
    /// Bytes that the client reads in each slice of virtual time, and the remainder for the current slice.
    takes: usize,
    budget: usize,
    closed: Option<ConnectionEnd>,
    /// Set if the socket is polled in the next iteration, because input has arrived or the frontend has resumed it. As
    /// in a worker, a socket that cannot be read then is ignored until one of these happens again.
    ready: bool,
}

/// The client's view of a session.
#[derive(Clone, Copy, Debug)]
pub struct Session {
    pub peer: Peer,
    pub id: SessionId,
    pub password: [u8; 16],
    pub timeout_ms: i32,
}

/// A frame from the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    pub xid: i32,
    pub zxid: i64,
    pub err: i32,
    pub body: Vec<u8>,
}

impl Frame {
    pub fn event(&self) -> Option<(EventType, String)> {
        if self.xid != Xid::NOTIFICATION.0 {
            return None;
        }
        let event = WatchEvent::decode(&self.body).unwrap();
        Some((event.kind, event.path.into_owned()))
    }

    pub fn response(&self, op: OpCode) -> Response {
        assert_eq!(self.err, 0, "{self:?}");
        Response::decode(op, &self.body).unwrap()
    }
}

/// See the module's documentation.
pub struct World {
    pub now: MonoTime,
    pub state: SharedState,
    pub core: Core,
    pub frontends: Vec<Frontend>,
    pub inboxes: Vec<Arc<Inbox>>,
    pub stats: Vec<Arc<FrontendStats>>,
    /// Frontends whose thread does not run.
    pub asleep: Vec<bool>,
    sockets: Vec<Socket>,
    /// While set, nothing becomes durable.
    pub hold_disk: bool,
    at_disk: Vec<u64>,
    mail: Vec<FrontendRequests>,
    pub room: Arc<Room>,
    pub migration: Arc<Migration>,
    pub ensemble: Arc<EnsembleView>,
    pub ended: Vec<SessionEnd>,
    /// Requests for snapshots: frontend, connection and request. The test has to answer them.
    pub snapshot_reads: Vec<(usize, ConnToken, SnapshotRead)>,
    pub audited: Arc<Audited>,
    pub recorder: Arc<Recorder>,
    busy: bool,
}

impl World {
    pub fn new() -> World {
        World::with(&Options::default())
    }

    pub fn with(options: &Options) -> World {
        let now = MonoTime(1_000_000);
        let state: SharedState = Arc::new(parking_lot::RwLock::new(State::with_index_seed(7)));
        let [writes, deletes, memory] = [true; 3].map(AtomicBool::new);
        let [memory_left, headroom, largest_write, last_kept] = [u64::MAX; 4].map(AtomicU64::new);
        let room = Arc::new(Room {
            writes,
            deletes,
            memory,
            memory_left,
            headroom,
            largest_write,
            last_kept,
            spare_requests: AtomicU64::new(0),
            sends_exact_errors: AtomicBool::new(true),
            awaits_space_reports: AtomicBool::new(false),
        });
        let lease = Arc::new(Lease::new(Millis(800)));
        let ensemble = Arc::new(EnsembleView::default());
        let migration = Arc::new(Migration::default());
        let recorder = Arc::new(Recorder::default());
        let audited = Arc::<Audited>::default();
        let (mut frontends, mut inboxes, mut all_stats) = (vec![], vec![], vec![]);
        for index in 0..options.frontends {
            let (inbox, stats) = (Arc::new(Inbox::default()), Arc::new(FrontendStats::default()));
            let mut secrets = 0u128;
            let settings = FrontendSettings {
                server: 1.into(),
                max_frame: options.max_frame,
                max_keeper_multi: options.max_keeper_multi,
                limits: Limits { max_field_bytes: options.max_frame + 1024 },
                session_timeout_ms: 1_000..=40_000,
                outstanding_limit: options.outstanding_limit,
                held_limit: 32 << 20,
                unsent_limit: options.unsent_limit,
                sessionless_timeout_ms: Millis(10_000),
                auth: auth(),
                admission: room.clone(),
                lease: lease.clone(),
                availability_zone: Some("north".into()),
                detects_clickhouse_restarts: options.detects_clickhouse_restarts,
                read_only_mode: false,
                recorder: recorder.clone(),
                audit: Some(audited.clone()),
                children_at_once: CHILDREN_AT_ONCE,
                read_memory: options.read_memory.clone(),
                generate_secret: Box::new(move || {
                    secrets += 1;
                    (secrets << 8 | index as u128).to_be_bytes()
                }),
                ensemble: ensemble.clone(),
                migration: migration.clone(),
                takes_trace_mask: true,
            };
            frontends.push(Frontend::new(
                FrontendId(index as u16),
                settings,
                state.clone(),
                inbox.clone(),
                stats.clone(),
                now,
            ));
            inboxes.push(inbox);
            all_stats.push(stats);
        }
        let settings = ReplicaSettings {
            server: 1.into(),
            nonce: 7,
            snap_count: 100_000,
            snap_bytes: None,
            recorder: recorder.clone(),
            audit: Some(audited.clone()),
        };
        let replica = Replica::new(settings, state.clone(), inboxes.clone());
        let alone = Nodes { voters: vec![NodeId(1)], learners: vec![] };
        let replicator =
            Replicator::new(ConsensusSettings::new(NodeId(1)), Recovered::default(), &alone).unwrap();
        let settings = CoreSettings {
            address_book: None,
            placement: Default::default(),
            replicated: Settings {
                extended_types_enabled: true,
                reconfig_enabled: options.is_ensemble,
                skip_acl: options.is_ensemble,
                standalone_enabled: !options.is_ensemble,
                feature_level: options.feature_level,
                enforce_quota: options.enforce_quota,
                ..Settings::default()
            },
            cleaner: CleanerSettings::default(),
            expiry: ExpirySettings::default(),
            own_members: options.is_ensemble.then(own_member).into_iter().collect(),
            adopts_all_lines: false,
            is_standalone: false,
            queue_bytes: 64 << 20,
            ensemble: ensemble.clone(),
        };
        let core = Core::new(settings, replicator, replica, lease, frontends.len(), now);
        let mut world = World {
            recorder,
            now,
            state,
            core,
            asleep: vec![false; frontends.len()],
            frontends,
            inboxes,
            stats: all_stats,
            sockets: vec![],
            hold_disk: false,
            ensemble,
            at_disk: vec![],
            mail: vec![],
            room,
            migration,
            ended: vec![],
            snapshot_reads: vec![],
            audited,
            busy: false,
        };
        world.settle();
        assert!(world.core.is_serving());
        world
    }

    pub fn set_room(&mut self, has_room: bool) {
        self.room.writes.store(has_room, Ordering::Relaxed);
        self.room.deletes.store(has_room, Ordering::Relaxed);
    }

    /// The log has only its reserve left.
    pub fn leave_room_for_deletes(&mut self) {
        self.set_room(false);
        self.room.deletes.store(true, Ordering::Relaxed);
    }

    /// Whether there is memory for a larger tree.
    pub fn set_memory(&mut self, is_enough: bool) {
        self.room.memory.store(is_enough, Ordering::Relaxed);
    }

    /// By how many bytes the server may still grow.
    pub fn set_memory_left(&mut self, bytes: u64) {
        self.room.memory_left.store(bytes, Ordering::Relaxed);
    }

    /// A new socket to `frontend`.
    pub fn open(&mut self, frontend: usize) -> Peer {
        let id = self.frontends[frontend].open("127.0.0.1:4000".parse().unwrap(), self.now);
        let (to_server, from_server) = (VecDeque::new(), vec![]);
        self.sockets.push(Socket {
            frontend,
            id,
            to_server,
            from_server,
            takes: usize::MAX,
            budget: usize::MAX,
            closed: None,
            ready: false,
        });
        Peer(self.sockets.len() - 1)
    }

    /// Breaks the client's socket: unsent bytes are lost, and nothing more is received.
    pub fn cut(&mut self, peer: Peer) {
        let socket = &mut self.sockets[peer.0];
        if socket.closed.is_none() {
            socket.closed = Some(ConnectionEnd::PeerClosed);
            self.frontends[socket.frontend].remove(socket.id, ConnectionEnd::PeerClosed, self.now);
        }
    }

    /// Lets the frontend read a connection's input and its end in one iteration.
    pub fn cut_after_input(&mut self, peer: Peer) {
        let socket = &mut self.sockets[peer.0];
        self.frontends[socket.frontend].receive(
            socket.id,
            &Vec::from_iter(socket.to_server.drain(..)),
            self.now,
        );
        self.cut(peer);
    }

    pub fn closed(&self, peer: Peer) -> Option<ConnectionEnd> {
        self.sockets[peer.0].closed
    }

    /// Sets the number of bytes that a client reads every 50 ms.
    pub fn takes(&mut self, peer: Peer, bytes: usize) {
        (self.sockets[peer.0].takes, self.sockets[peer.0].budget) = (bytes, bytes);
    }

    /// Bytes the client has sent and the server has not read.
    pub fn unread(&self, peer: Peer) -> usize {
        self.sockets[peer.0].to_server.len()
    }

    /// Bytes the server has for the client and the client has not taken.
    pub fn unsent(&mut self, peer: Peer) -> usize {
        let Socket { frontend, id, .. } = self.sockets[peer.0];
        self.frontends[frontend].output(id).map_or(0, |output| output.unsent_len())
    }

    /// Returns the frontend's id for the connection.
    pub fn conn_id(&self, peer: Peer) -> ConnId {
        self.sockets[peer.0].id
    }

    pub fn send(&mut self, peer: Peer, bytes: &[u8]) {
        self.sockets[peer.0].to_server.extend(bytes);
        self.sockets[peer.0].ready = true;
    }

    pub fn ask(&mut self, peer: Peer, xid: i32, request: &Request<'_>) {
        let mut bytes = vec![];
        request.encode(Xid(xid), &mut bytes);
        self.send(peer, &bytes);
    }

    /// A frame of any opcode and body.
    pub fn ask_raw(&mut self, peer: Peer, xid: i32, op: i32, body: &[u8]) {
        let length = (8 + body.len()) as i32;
        self.send(peer, &[&length.to_be_bytes()[..], &xid.to_be_bytes(), &op.to_be_bytes(), body].concat());
    }

    /// Returns the frames that the client has received since the last call.
    pub fn frames(&mut self, peer: Peer) -> Vec<Frame> {
        let bytes = std::mem::take(&mut self.sockets[peer.0].from_server);
        let (mut at, mut frames) = (0, vec![]);
        while let frame::Scan::Frame(range) = frame::scan(&bytes[at..], usize::MAX) {
            let payload = &bytes[at..][range.clone()];
            let (ReplyHeader { xid, zxid, err }, body) = ReplyHeader::decode(payload).unwrap();
            frames.push(Frame { xid: xid.0, zxid: zxid.0, err, body: body.to_vec() });
            at += range.end;
        }
        self.sockets[peer.0].from_server = bytes[at..].to_vec();
        frames
    }

    /// All bytes that have arrived at the client since the last call.
    pub fn received(&mut self, peer: Peer) -> Vec<u8> {
        std::mem::take(&mut self.sockets[peer.0].from_server)
    }

    /// The payload of the one frame that has arrived: a handshake's answer.
    pub fn handshake_answer(&mut self, peer: Peer) -> Option<(SessionId, i32, Option<Vec<u8>>)> {
        let bytes = &mut self.sockets[peer.0].from_server;
        let frame::Scan::Frame(range) = frame::scan(bytes, usize::MAX) else { return None };
        let end = range.end;
        let answer = ConnectResponse::decode(&bytes[range]).unwrap();
        let answer = (answer.session, answer.timeout_ms, answer.password.map(<[u8]>::to_vec));
        bytes.drain(..end);
        Some(answer)
    }

    pub fn ask_session(&mut self, peer: Peer, timeout_ms: i32, resume: Option<&Session>) {
        let (session, password) = resume.map_or((SessionId::NONE, [0; 16]), |s| (s.id, s.password));
        self.send_handshake(peer, timeout_ms, session, &password);
    }

    fn send_handshake(&mut self, peer: Peer, timeout_ms: i32, session: SessionId, password: &[u8]) {
        let mut bytes = vec![];
        ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid::ZERO,
            timeout_ms,
            session,
            password: Some(password),
            read_only: Some(false),
        }
        .encode(&mut bytes);
        self.send(peer, &bytes);
    }

    /// A new session on `frontend`.
    pub fn connect(&mut self, frontend: usize, timeout_ms: i32) -> Session {
        self.connect_with(frontend, timeout_ms, &[0; 16])
    }

    /// The same for Ostler's client.
    pub fn connect_ostler(&mut self, frontend: usize, timeout_ms: i32) -> Session {
        self.connect_with(frontend, timeout_ms, &ostler_wire::connect::OSTLER_CLIENT)
    }

    fn connect_with(&mut self, frontend: usize, timeout_ms: i32, password: &[u8]) -> Session {
        let peer = self.open(frontend);
        self.send_handshake(peer, timeout_ms, SessionId::NONE, password);
        self.settle();
        let (id, timeout_ms, password) = self.handshake_answer(peer).expect("a handshake is answered");
        assert!(timeout_ms > 0);
        Session { peer, id, password: password.unwrap().try_into().unwrap(), timeout_ms }
    }

    /// The session on a new connection to `frontend`.
    pub fn resume(&mut self, frontend: usize, session: &Session) -> Option<Session> {
        let peer = self.open(frontend);
        self.ask_session(peer, session.timeout_ms, Some(session));
        self.settle();
        let (id, timeout_ms, password) = self.handshake_answer(peer)?;
        (timeout_ms > 0).then(|| {
            assert_eq!(id, session.id);
            Session { peer, id, password: password.unwrap().try_into().unwrap(), timeout_ms }
        })
    }

    /// Runs every loop until there is nothing left to do at this moment.
    pub fn settle(&mut self) {
        loop {
            self.busy = false;
            self.turn();
            if !self.busy {
                return;
            }
        }
    }

    /// Advances virtual time while running every loop.
    pub fn advance(&mut self, ms: Millis) {
        let until = self.now + ms;
        while self.now < until {
            self.now = until.min(self.now + TURN_MS);
            for socket in &mut self.sockets {
                socket.budget = socket.takes;
            }
            self.core.tick(self.now);
            self.settle();
        }
    }

    /// Advances time while the server is stalled.
    pub fn stall(&mut self, ms: Millis) {
        self.now += ms;
    }

    /// Advances time and runs every loop once.
    pub fn turn_after(&mut self, ms: Millis) {
        self.now += ms;
        self.core.tick(self.now);
        self.turn();
    }

    fn turn(&mut self) {
        for frontend in 0..self.frontends.len() {
            if !self.asleep[frontend] {
                self.turn_frontend(frontend);
            }
        }
        self.turn_core();
    }

    /// Runs one iteration of a worker's loop.
    pub fn turn_frontend(&mut self, index: usize) {
        let now = self.now;
        for socket in &mut self.sockets {
            let frontend = &mut self.frontends[index];
            if socket.frontend != index || socket.closed.is_some() {
                continue;
            }
            let count = socket.to_server.len().min(READ_BYTES);
            if std::mem::take(&mut socket.ready) && count > 0 && frontend.wants_read(socket.id) {
                let bytes: Vec<u8> = socket.to_server.drain(..count).collect();
                socket.ready = !socket.to_server.is_empty();
                frontend.receive(socket.id, &bytes, now);
                self.busy = true;
            }
            // The socket has become writable.
            flush(frontend, socket, now, &mut self.busy);
        }
        self.frontends[index].process_inbox(now);
        self.frontends[index].tick(now);
        // The frontend has incremental work pending.
        self.busy |= self.frontends[index].next_deadline() == MonoTime::ZERO;
        loop {
            let effects = self.frontends[index].take_effects();
            if effects.is_empty() {
                break;
            }
            for effect in effects {
                match effect {
                    Effect::Flush(id) => {
                        let found = self
                            .sockets
                            .iter_mut()
                            .find(|s| s.frontend == index && s.id == id && s.closed.is_none());
                        if let Some(socket) = found {
                            flush(&mut self.frontends[index], socket, now, &mut self.busy);
                        }
                    }
                    // Reading continues in the next iteration.
                    Effect::Resume(id) => {
                        let found = self
                            .sockets
                            .iter_mut()
                            .find(|s| s.frontend == index && s.id == id && s.closed.is_none());
                        if let Some(socket) = found {
                            socket.ready = true;
                        }
                        self.busy = true;
                    }
                    Effect::Api(_) => unreachable!("no client calls the API"),
                    Effect::Connections { connection, is_healthy } => {
                        let clients = self.recorder.open_connections().report(&self.state.read(), is_healthy);
                        self.frontends[index].answer_delegated(connection, Ok(clients.to_json()), now);
                    }
                    Effect::Text(token, ..) => self.frontends[index].answer_text(token, b"answer"),
                    Effect::Snapshot(token, read) => self.snapshot_reads.push((index, token, read)),
                    Effect::Oversized(..)
                    | Effect::OverMemoryShare(_)
                    | Effect::Delayed(..)
                    | Effect::Probe(_) => {}
                    Effect::Login(_) | Effect::LoginFailed(..) => unreachable!("SASL is not configured"),
                }
            }
        }
        let everything_read = self.sockets.iter().all(|s| {
            s.frontend != index
                || s.closed.is_some()
                || s.to_server.is_empty()
                || !self.frontends[index].wants_read(s.id)
        });
        if everything_read && let Some(requests) = self.frontends[index].take_requests(now, now) {
            self.busy |= !requests.commands.is_empty() || !requests.handshakes.is_empty();
            self.mail.push(requests);
        }
    }

    /// Runs one iteration of the core's loop.
    fn turn_core(&mut self) {
        let now = self.now;
        let wall_ms = 1_700_000_000_000 + now.get() as i64;
        for requests in std::mem::take(&mut self.mail) {
            self.core.receive(requests, now);
        }
        if !self.hold_disk {
            for number in std::mem::take(&mut self.at_disk) {
                self.core.persisted(number);
            }
        }
        self.core.advance(now, wall_ms).unwrap();
        for effect in self.core.take_effects() {
            self.busy = true;
            match effect {
                CoreEffect::Persist(round) => self.at_disk.push(round.number),
                CoreEffect::Notice(CoreNotice::SessionEnded(end)) => self.ended.push(end),
                CoreEffect::Notice(_) | CoreEffect::Wake(_) => {}
                CoreEffect::WriteSnapshot { .. } => self.core.snapshot_failed(),
                CoreEffect::Send { .. } | CoreEffect::FetchSnapshot { .. } | CoreEffect::Discard(_) => {
                    panic!("there is one server")
                }
            }
        }
        self.busy |= self.core.has_backlog() || !self.at_disk.is_empty() && !self.hold_disk;
    }

    // Shorthands for tests.

    pub fn exists(&self, path: &str) -> bool {
        self.state.read().lookup(path).is_some()
    }

    pub fn has_session(&self, session: &Session) -> bool {
        self.state.read().session(session.id).is_some()
    }

    /// Sends a request, runs until idle, and returns the received frames.
    pub fn call(&mut self, peer: Peer, xid: i32, request: &Request<'_>) -> Vec<Frame> {
        self.ask(peer, xid, request);
        self.settle();
        self.frames(peer)
    }

    /// Sends a frame of any opcode and body, and returns the one answer.
    pub fn call_raw(&mut self, peer: Peer, op: i32, body: &[u8]) -> Frame {
        self.ask_raw(peer, 78, op, body);
        self.settle();
        // A long write may wait for the gap after the previous one.
        if !self.core.is_settled() {
            self.advance(Millis(100));
        }
        let mut frames = self.frames(peer);
        assert_eq!((frames.len(), frames[0].xid), (1, 78), "{frames:?}");
        frames.remove(0)
    }

    /// A request that must succeed with nothing else arriving.
    pub fn must(&mut self, peer: Peer, request: &Request<'_>) -> Frame {
        let mut frames = self.call(peer, 77, request);
        assert_eq!(frames.len(), 1, "{frames:?}");
        assert_eq!((frames[0].xid, frames[0].err), (77, 0));
        frames.remove(0)
    }
}

/// A super user, super:admin, and a user who may read the records of sessions, ops:ops.
fn auth() -> AuthSettings {
    let ops = acl::digest_auth_id("ops:ops");
    AuthSettings {
        super_digests: vec![acl::digest_auth_id("super:admin").id],
        admins: vec![Acl { perms: Perms::ADMIN, id: ops }].into(),
        ..AuthSettings::default()
    }
}

/// The server as a member of its ensemble.
fn own_member() -> (ServerId, Member) {
    (1.into(), Member { node: Some(NodeId(1)), spec: ServerSpec::parse("10.0.0.1:2888:3888;2181").unwrap() })
}

/// Writes as much output as the client reads, and closes finished connections.
fn flush(frontend: &mut Frontend, socket: &mut Socket, now: MonoTime, busy: &mut bool) {
    frontend.record_latencies(|| now);
    let Some(output) = frontend.output(socket.id) else { return };
    let bytes = output.take(socket.budget);
    let count = bytes.len();
    socket.budget -= if socket.takes == usize::MAX { 0 } else { count };
    socket.from_server.extend(bytes);
    *busy |= count > 0;
    frontend.output_progress(socket.id, now);
    if frontend.is_finished(socket.id) {
        let closed = frontend.remove(socket.id, ConnectionEnd::PeerClosed, now).unwrap();
        socket.closed = Some(closed.end);
        *busy = true;
    }
}

pub fn create<'a>(path: &'a str, flags: i32) -> Request<'a> {
    create_with(path, b"", flags)
}

pub fn create_with<'a>(path: &'a str, data: &'a [u8], flags: i32) -> Request<'a> {
    let acl = open_acl();
    let entry = AclEntry::from(&acl[0]);
    let entry = AclEntry {
        perms: entry.perms,
        scheme: entry.scheme.map(|s| s.into_owned().into()),
        id: entry.id.map(|s| s.into_owned().into()),
    };
    Request::Create(Create {
        form: CreateForm::Create,
        path: path.into(),
        data: Some(data),
        acl: Some(vec![entry]),
        flags,
    })
}

pub fn set<'a>(path: &'a str, data: &'a [u8]) -> Request<'a> {
    Request::SetData { path: path.into(), data: Some(data), version: -1 }
}

pub fn delete(path: &str) -> Request<'_> {
    Request::Delete { path: path.into(), version: -1 }
}

pub fn get(path: &str, watch: bool) -> Request<'_> {
    Request::GetData { path: path.into(), watch }
}

pub fn data_of(frame: &Frame) -> Vec<u8> {
    let Response::DataAndStat { data, .. } = frame.response(OpCode::GetData) else { panic!("{frame:?}") };
    data.unwrap_or_default()
}

pub const EPHEMERAL: i32 = 1;

pub fn code(error: ErrorCode) -> i32 {
    error.code()
}
