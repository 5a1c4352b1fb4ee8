//! A standalone server with one frontend, without system calls.

use std::hint::black_box;
use std::sync::Arc;

use ostler_engine::{
    AdmitAll, AuthSettings, CHILDREN_AT_ONCE, CleanerSettings, Core, CoreEffect, CoreSettings, Effect,
    EnsembleView, ExpirySettings, Frontend, FrontendId, FrontendSettings, FrontendStats, Inbox, Lease,
    Recorder, Replica, ReplicaSettings, SharedState,
};
use ostler_replication::{Nodes, Recovered, Replicator, Settings as ConsensusSettings};
use ostler_tree::{Settings, State};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{NodeId, SessionId, Zxid};
use ostler_wire::{ConnectRequest, Limits};

const NOW: MonoTime = MonoTime(1_000_000);
pub(crate) const TIMEOUT_MS: Millis = Millis(30_000);

pub(crate) fn connect_request() -> Vec<u8> {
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
    bytes
}

/// Its disk has no latency.
pub(crate) struct Standalone {
    pub(crate) core: Core,
    pub(crate) frontend: Frontend,
    pub(crate) state: SharedState,
    pub(crate) now: MonoTime,
}

impl Standalone {
    pub(crate) fn new(feature_level: u32) -> Standalone {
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
            admission: Arc::new(AdmitAll),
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
        let frontend = Frontend::new(FrontendId(0), settings, state.clone(), inbox.clone(), stats, NOW);
        // The benchmark takes no snapshots.
        let settings = ReplicaSettings {
            server: 1.into(),
            nonce: 7,
            snap_count: u64::MAX,
            snap_bytes: None,
            recorder,
            audit: None,
        };
        let replica = Replica::new(settings, state.clone(), vec![inbox]);
        let alone = Nodes { voters: vec![NodeId(1)], learners: vec![] };
        let replicator = Replicator::new(ConsensusSettings::new(NodeId(1)), Recovered::default(), &alone)
            .expect("a new log is a valid starting point");
        let settings = CoreSettings {
            address_book: None,
            placement: Default::default(),
            replicated: Settings { feature_level, ..Settings::default() },
            cleaner: CleanerSettings::default(),
            own_members: Default::default(),
            adopts_all_lines: false,
            is_standalone: false,
            queue_bytes: 64 << 20,
            expiry: ExpirySettings::default(),
            ensemble,
        };
        let core = Core::new(settings, replicator, replica, lease, 1, NOW);
        let mut server = Standalone { core, frontend, state, now: NOW };
        while !server.core.is_serving() {
            server.decide();
        }
        server
    }

    /// Runs until all input is answered. Returns the number of output bytes.
    #[inline(always)]
    pub(crate) fn answer(&mut self) -> usize {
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
    pub(crate) fn decide(&mut self) -> bool {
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
