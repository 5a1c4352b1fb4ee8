//! Benchmarks the full path of a request through a standalone server, without system calls: request bytes into a
//! frontend, the log entry, the disk round, apply, and reply bytes out.
//!
//! `cargo bench -p ostler-engine`, or `benches/instructions`.

use std::hint::black_box;
use std::sync::Arc;

use divan::Bencher;
use ostler_engine::{
    Admission, AuthSettings, CHILDREN_AT_ONCE, CleanerSettings, ConnId, Core, CoreEffect, CoreSettings,
    Effect, EnsembleView, ExpirySettings, Frontend, FrontendId, FrontendSettings, FrontendStats, Inbox,
    Lease, Recorder, Replica, ReplicaSettings, SharedState,
};
use ostler_replication::{Nodes, Recovered, Replicator, Settings as ConsensusSettings};
use ostler_testkit::cases::{Case, counted, prepared};
use ostler_tree::{Settings, State};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{NodeId, Perms, SessionId, Xid, Zxid};
use ostler_wire::{AclEntry, ConnectRequest, Create, CreateForm, Limits, Request};

const PATH: &str = "/znode-0042";
const VALUE: [u8; 100] = [b'v'; 100];
const NOW: MonoTime = MonoTime(1_000_000);
const TIMEOUT_MS: Millis = Millis(30_000);
const REPLY_HEADER: usize = 20;
const STAT: usize = 68;

const CASES: &[Case] = &[
    Case { name: "getData", prepare: || asked(get_data(), 1, REPLY_HEADER + 4 + VALUE.len() + STAT) },
    Case { name: "setData", prepare: || asked(set_data(), 1, REPLY_HEADER + STAT) },
    Case {
        name: "100 getData at once",
        prepare: || asked(get_data(), 100, REPLY_HEADER + 4 + VALUE.len() + STAT),
    },
    Case { name: "100 setData at once", prepare: || asked(set_data(), 100, REPLY_HEADER + STAT) },
    Case { name: "exists with a watch", prepare: || asked(exists(), 1, REPLY_HEADER + STAT) },
    Case { name: "getChildren of 100", prepare: listed },
    Case { name: "create and delete", prepare: created_and_deleted },
    Case { name: "ping", prepare: || asked(Request::Ping, 1, REPLY_HEADER) },
    // Exceeds "ping" by the cost of the flight recorder, which is updated four times per session timeout.
    Case { name: "ping that is recorded", prepare: recorded_ping },
];

fn main() {
    if !counted(CASES) {
        divan::main();
    }
}

#[divan::bench(args = CASES.iter().map(|case| case.name))]
fn node(bencher: Bencher<'_, '_>, name: &str) {
    bencher.bench_local(prepared(CASES, name));
}

fn get_data() -> Request<'static> {
    Request::GetData { path: PATH.into(), watch: false }
}

fn exists() -> Request<'static> {
    Request::Exists { path: PATH.into(), watch: true }
}

fn create(path: &str) -> Request<'_> {
    let open = AclEntry { perms: Perms::ALL, scheme: Some("world".into()), id: Some("anyone".into()) };
    let (form, acl) = (CreateForm::Create, Some(vec![open]));
    Request::Create(Create { form, path: path.into(), data: Some(&VALUE), acl, flags: 0 })
}

fn encoded(request: &Request<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    request.encode(Xid(1), &mut bytes);
    bytes
}

fn set_data() -> Request<'static> {
    Request::SetData { path: PATH.into(), data: Some(&VALUE), version: -1 }
}

/// A request with its pipeline depth and the size of each reply.
fn asked(request: Request<'static>, times: usize, reply_bytes: usize) -> Box<dyn FnMut()> {
    let mut server = Server::new();
    let mut bytes = Vec::new();
    for _ in 0..times {
        request.encode(if matches!(request, Request::Ping) { Xid::PING } else { Xid(1) }, &mut bytes);
    }
    Box::new(move || assert_eq!(server.serve(black_box(&bytes)), times * reply_bytes))
}

fn listed() -> Box<dyn FnMut()> {
    let mut server = Server::new();
    for number in 0..100 {
        server.serve(&encoded(&create(&format!("{PATH}/lock-{number:010}"))));
    }
    let bytes = encoded(&Request::GetChildren { path: PATH.into(), watch: false });
    Box::new(move || assert_eq!(server.serve(black_box(&bytes)), REPLY_HEADER + 4 + 100 * (4 + 15)))
}

fn created_and_deleted() -> Box<dyn FnMut()> {
    let (mut server, path) = (Server::new(), "/znode-0042/child");
    let (create, delete) =
        (encoded(&create(path)), encoded(&Request::Delete { path: path.into(), version: -1 }));
    Box::new(move || {
        assert_eq!(server.serve(black_box(&create)), REPLY_HEADER + 4 + path.len());
        assert_eq!(server.serve(black_box(&delete)), REPLY_HEADER);
    })
}

/// A ping after more than a quarter of the session timeout, each time.
fn recorded_ping() -> Box<dyn FnMut()> {
    let mut server = Server::new();
    let mut bytes = Vec::new();
    Request::Ping.encode(Xid::PING, &mut bytes);
    Box::new(move || {
        server.now += TIMEOUT_MS / 4 + Millis(1);
        assert_eq!(server.serve(black_box(&bytes)), REPLY_HEADER);
    })
}

/// Admits everything.
struct Open;

impl Admission for Open {
    fn writes_allowed(&self) -> bool {
        true
    }

    fn connect_allowed(&self, _renew: bool, _now: MonoTime) -> bool {
        true
    }
}

/// A server with one frontend, one connection and a disk without latency.
struct Server {
    core: Core,
    frontend: Frontend,
    connection: ConnId,
    now: MonoTime,
}

impl Server {
    /// Creates a server with a session and a znode.
    fn new() -> Server {
        let state: SharedState = Arc::new(parking_lot::RwLock::new(State::with_index_seed(7)));
        let (inbox, lease) = (Arc::new(Inbox::default()), Arc::new(Lease::new(Millis(800))));
        let ensemble = Arc::new(EnsembleView::default());
        let recorder = Arc::<Recorder>::default();
        let settings = FrontendSettings {
            server: 1.into(),
            max_frame: 1 << 20,
            max_keeper_multi: 0,
            limits: Limits::default(),
            session_timeout_ms: 1_000..=40_000,
            outstanding_limit: 1_000,
            held_limit: 32 << 20,
            unsent_limit: 256 << 20,
            sessionless_timeout_ms: Millis(10_000),
            auth: AuthSettings::default(),
            admission: Arc::new(Open),
            lease: lease.clone(),
            availability_zone: None,
            detects_clickhouse_restarts: false,
            read_only_mode: false,
            recorder: recorder.clone(),
            audit: None,
            children_at_once: CHILDREN_AT_ONCE,
            read_memory: ostler_engine::ReadMemory::new(4 << 20, 4 << 20),
            generate_secret: Box::new(|| [7; 16]),
            ensemble: ensemble.clone(),
            migration: Arc::default(),
            takes_trace_mask: true,
        };
        let stats = Arc::new(FrontendStats::default());
        let mut frontend = Frontend::new(FrontendId(0), settings, state.clone(), inbox.clone(), stats, NOW);
        // The benchmark takes no snapshots.
        let settings = ReplicaSettings {
            server: 1.into(),
            nonce: 7,
            snap_count: u64::MAX,
            snap_bytes: None,
            recorder,
            audit: None,
        };
        let replica = Replica::new(settings, state, vec![inbox]);
        let alone = Nodes { voters: vec![NodeId(1)], learners: vec![] };
        let replicator = Replicator::new(ConsensusSettings::new(NodeId(1)), Recovered::default(), &alone)
            .expect("a new log is a valid starting point");
        let settings = CoreSettings {
            address_book: None,
            placement: Default::default(),
            replicated: Settings::default(),
            cleaner: CleanerSettings::default(),
            own_members: Default::default(),
            adopts_all_lines: false,
            is_standalone: false,
            queue_bytes: 64 << 20,
            expiry: ExpirySettings::default(),
            ensemble,
        };
        let core = Core::new(settings, replicator, replica, lease, 1, NOW);
        let connection = frontend.open(([127, 0, 0, 1], 4000).into(), NOW);
        let mut server = Server { core, frontend, connection, now: NOW };
        while !server.core.is_serving() {
            server.decide();
        }
        let mut bytes = Vec::new();
        ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid::ZERO,
            timeout_ms: TIMEOUT_MS.get() as i32,
            session: SessionId::NONE,
            password: Some(&[0; 16]),
            read_only: Some(false),
        }
        .encode(&mut bytes);
        assert_eq!(server.serve(&bytes), 41, "a session");
        assert_eq!(server.serve(&encoded(&create(PATH))), REPLY_HEADER + 4 + PATH.len(), "a znode");
        // Warm up: a busy server samples few requests for its path statistics, but a new one samples all.
        let bytes = encoded(&get_data());
        for _ in 0..50_000 {
            server.serve(&bytes);
        }
        server
    }

    /// Feeds in bytes and runs until they are answered. Returns the number of output bytes.
    fn serve(&mut self, bytes: &[u8]) -> usize {
        self.frontend.receive(self.connection, bytes, self.now);
        self.frontend.tick(self.now);
        let mut sent = self.send();
        while let Some(requests) = self.frontend.take_requests(self.now, self.now) {
            self.core.receive(requests, self.now);
            while self.decide() {}
            self.frontend.process_inbox(self.now);
            sent += self.send();
        }
        sent
    }

    /// Runs one iteration of the core and the disk. Returns whether there was work.
    fn decide(&mut self) -> bool {
        self.core.advance(self.now, 1_700_000_000_000).expect("the log is whole");
        let effects = self.core.take_effects();
        let any = !effects.is_empty();
        for effect in effects {
            match effect {
                CoreEffect::Persist(round) => self.core.persisted(round.number),
                CoreEffect::Notice(_) | CoreEffect::Wake(_) => {}
                _ => panic!("this server is alone and takes no snapshots"),
            }
        }
        any
    }

    fn send(&mut self) -> usize {
        let mut sent = 0;
        self.frontend.record_latencies(|| self.now);
        let mut effects = self.frontend.take_effects();
        for effect in effects.drain(..) {
            if let Effect::Flush(id) = effect {
                let output = self.frontend.output(id).expect("the connection is open");
                let count = black_box(output.unsent()).len();
                output.advance(count);
                self.frontend.output_progress(id, self.now);
                sent += count;
            }
        }
        self.frontend.recycle(effects);
        sent
    }
}
