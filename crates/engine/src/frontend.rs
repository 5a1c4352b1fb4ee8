//! Serves the client connections of one I/O thread: handshakes, request ordering, reads and watches.
//!
//! The first six folders hold *parts*. A part has private state, on the connections too, and never names [`Frontend`]. It receives what
//! it needs as arguments: a connection or its [handle](limits::handle), the settings, and the replicated state. It returns a decision, or
//! what it has written. The other modules are methods of [`Frontend`] that coordinate the parts.
//!
//! A folder imports only from those above it, with the exceptions that `testing/house` lists.
//!
//! | Module | Job | Parts |
//! |---|---|---|
//! | [`request`] | decodes, classifies and queues requests | `Decoder`, `RequestQueue` |
//! | [`connection`] | holds the state of connections | `SessionState`, [`Connections`], [`Barriers`], [`Heartbeats`] |
//! | [`stats`] | measures and reports | `UntimedReplies`, [`PathSampler`] |
//! | [`limits`] | decides who waits or is refused when a resource is short | [`FlowControl`], `Shares`, `Refusals`, [`Ceilings`] |
//! | [`session`] | opens, authenticates and ends sessions | `handshake`, `Login`, `LeaseChecks`, `ReadOnly`, [`Assessment`] |
//! | [`extensions`] | adds what ZooKeeper does not have | [`KeeperSupport`], [`Proxies`], `records`, `TenantView` |
//! | [`lock`] | takes the state's lock and drains the inbox | |
//! | [`read`] | answers reads and sets watches | |
//! | [`write`](mod@write) | admits writes to the log | |
//! | [`dispatch`] | takes requests from the input, orders them, and turns applied writes into replies and events | |

/// Returns the [handle](limits::handle) of a frontend's connection. Unlike a method, this leaves the frontend's other fields unborrowed.
macro_rules! handle {
    ($frontend:ident, $id:expr) => {
        &mut $crate::frontend::limits::handle::ConnectionMut {
            inner: &mut $frontend.connections[$id],
            flow_control: &mut $frontend.flow,
            effects: &mut $frontend.effects,
            published: $frontend.published,
        }
    };
}

mod connection;
mod dispatch;
mod extensions;
#[cfg(any(test, feature = "simulation"))]
mod leak_check;
mod limits;
mod lock;
mod read;
mod request;
mod session;
mod stats;
mod write;

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroUsize;
use std::sync::Arc;

use ostler_fairness::{MAX_WATCHED_PATHS, Turns, WatchedPath};
use ostler_recorder::Recorder;
use ostler_tree::State;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{AuthId, ServerId, SessionId, Zxid};
use ostler_wire::Limits;

use crate::audit::Audit;
use crate::auth::AuthSettings;
use crate::codec::command::CommandBuffer;
use crate::replica::{FrontendRequests, Handshake};
use crate::shared::inbox::{Inbox, Publication};
use crate::shared::turnstile::Reader;
use crate::{ConnId, ConnToken, EnsembleView, FrontendId, Lease, Migration, SharedState};
use ostler_watches::{Modes, WatchTable};

use connection::barriers::Barriers;
use connection::connections::Connections;
use connection::heartbeats::Heartbeats;
use connection::{BufferPool, Connection};
pub use connection::{ClosedConnection, ConnectionEnd, Output};
use extensions::history_budget::HistoryBudget;
use extensions::keeper::KeeperSupport;
use extensions::proxied::Proxies;
pub use extensions::proxied::{Authenticator, Mac, ProxySupport};
pub use extensions::records::api::ApiRequest;
pub use extensions::records::snapshots::{SnapshotName, SnapshotRead};
use limits::ceiling::Ceilings;
use limits::flow_control::{FlowControl, Ready};
pub use limits::large_multi::Oversize;
use lock::{Drained, StateLock};
pub use read::long_reply::{CHILDREN_AT_ONCE, ReadMemory};
use session::assessment::{Assessment, Assessor};
pub use session::login::{LoginAnswer, LoginStep};
pub use stats::histogram::{Histogram, HistogramSnapshot};
pub use stats::namespaces::{Namespaces, Traffic};
use stats::path_stats::PathSampler;
pub use stats::path_stats::PathStats;
pub use stats::{ConnectionInfo, FrontendStats, Gauge, WatchInfo};
pub use write::MAX_DEPTH;

/// Bytes that a client may send before its session is established. Further input stays in the socket until then.
const MAX_PRE_SESSION_BYTES: usize = 64 << 10;
/// Number of watched paths that are scanned in one step. This delays other clients by a fraction of a millisecond.
const WATCH_SCAN_BATCH: u32 = 5_000;

/// Debug builds check the invariants of about this many connections and requests per iteration, on average.
const CHECKED_PER_ITERATION: usize = 8;

/// Configuration of a frontend.
pub struct FrontendSettings {
    pub server: ServerId,
    /// Largest frame accepted, bytes (`jute.maxbuffer`).
    pub max_frame: usize,
    /// Largest multi accepted from a ClickHouse client, bytes, if that exceeds `max_frame`.
    pub max_keeper_multi: usize,
    /// Longest string or buffer accepted (`jute.maxbuffer` + `jute.maxbuffer.extrasize`).
    pub limits: Limits,
    /// Bounds of a negotiated session timeout, milliseconds.
    pub session_timeout_ms: std::ops::RangeInclusive<u32>,
    /// Number of outstanding requests at which connections are paused: this frontend's share of
    /// `globalOutstandingLimit`. It may hold more if [`Admission::spare_requests`] allows.
    pub outstanding_limit: usize,
    /// Bytes held by outstanding requests at which connections are paused.
    pub held_limit: usize,
    /// Limit for the total unsent output of all connections, in bytes. Above it reads with large replies wait.
    pub unsent_limit: usize,
    /// Timeout for a connection without a session, in milliseconds (`nio.sessionlessCnxnTimeout`).
    pub sessionless_timeout_ms: Millis,
    /// Authentication settings.
    pub auth: AuthSettings,
    /// Decides whether writes and new connections are accepted.
    pub admission: Arc<dyn Admission>,
    /// Limits how long sessions are served without contact with a quorum.
    pub lease: Arc<Lease>,
    pub ensemble: Arc<EnsembleView>,
    pub migration: Arc<Migration>,
    /// Whether the four-letter word `stmk` is answered. If so, the frontend waits for its argument.
    pub takes_trace_mask: bool,
    /// The availability zone of this server, for proxies and ClickHouse Keeper clients that prefer their own.
    pub availability_zone: Option<Box<str>>,
    /// Whether a ClickHouse server that starts ends its previous sessions (`ostler.detectClickHouseRestarts`).
    pub detects_clickhouse_restarts: bool,
    /// Whether clients that allow it get read-only sessions while there is no quorum (`readonlymode.enabled`).
    pub read_only_mode: bool,
    /// The flight recorder, which keeps the connection history for `/zookeeper/ostler/sessions`.
    pub recorder: Arc<Recorder>,
    /// The audit log, if there is one.
    pub audit: Option<Arc<dyn Audit>>,
    /// Maximum number of znodes that a list or a multiRead visits in one step. Longer replies are built in parts.
    pub children_at_once: usize,
    /// The memory for long reads, shared by all frontends.
    pub read_memory: Arc<ReadMemory>,
    /// Generates a random session secret or login nonce.
    pub generate_secret: Box<dyn FnMut() -> [u8; 16] + Send>,
}

impl FrontendSettings {
    /// Whether the log has disk space for a write. The last of it is reserved for writes that only delete.
    #[inline]
    fn has_log_space(&self, only_deletes: impl FnOnce() -> bool) -> bool {
        self.admission.writes_allowed() || self.admission.deletes_allowed() && only_deletes()
    }
}

/// The admission control of tests and benchmarks.
#[cfg(any(test, feature = "simulation"))]
pub struct AdmitAll;

#[cfg(any(test, feature = "simulation"))]
impl Admission for AdmitAll {
    fn writes_allowed(&self) -> bool {
        true
    }

    fn connect_allowed(&self, _renew: bool, _now: MonoTime) -> bool {
        true
    }
}

/// The server's admission control, shared by all frontends.
pub trait Admission: Send + Sync {
    /// Whether the log has disk space for ordinary writes.
    fn writes_allowed(&self) -> bool;
    /// Whether the log has disk space for writes that only delete. These let clients free space.
    fn deletes_allowed(&self) -> bool {
        self.writes_allowed()
    }
    /// Whether this server's log has just run out of space, and the other servers have yet to confirm that theirs have some.
    fn awaits_space_reports(&self) -> bool {
        false
    }
    /// Whether every client gets THROTTLEDOP and QUOTAEXCEEDED, also one that has not asked for them.
    fn sends_exact_errors(&self) -> bool {
        true
    }
    /// Whether there is memory for a larger tree, here and on the other servers.
    fn growth_allowed(&self) -> bool {
        true
    }
    /// Bytes by which this server may still grow.
    fn memory_left(&self) -> u64 {
        u64::MAX
    }
    /// Additional bytes that watches, sessions and buffers may use. Cheap to call; the value may be a few milliseconds
    /// old.
    fn headroom(&self) -> u64 {
        u64::MAX
    }
    /// Whether there is memory to apply a write that adds up to `_kept` bytes to the tree and temporarily needs
    /// `_transient` more.
    fn can_apply(&self, _kept: u64, _transient: u64) -> bool {
        true
    }
    /// Records that a frontend's count of outstanding requests has changed from `_reported` to `_outstanding`. Returns the
    /// part of `globalOutstandingLimit` that the other frontends do not use.
    fn spare_requests(&self, _reported: usize, _outstanding: usize) -> usize {
        0
    }
    /// Records that a proxy runs at this address, which may then open [surplus connections](Frontend::restrict_to_moves). Returns
    /// the number of connections that the address has left within its limit, if there is one.
    fn note_proxy(&self, _address: IpAddr) -> Option<usize> {
        None
    }
    /// Records that a surplus connection was closed because it did not move a session.
    fn surplus_refused(&self, _peer: SocketAddr) {}
    /// Whether another client may connect now. `renew` is set if the client already has a session.
    fn connect_allowed(&self, renew: bool, now: MonoTime) -> bool;
}

/// An action that the server must perform for a connection.
#[derive(Debug)]
pub enum Effect {
    /// There is output to write, or the connection is to be closed once it is written.
    Flush(ConnId),
    /// The connection may be read from again.
    Resume(ConnId),
    /// The connection has fallen [silent](Frontend::silent_since). Report with [`Frontend::probed`] whether its host answers.
    Probe(ConnId),
    /// A four-letter word with the bytes that followed it, and its sender. Reply with [`Frontend::answer_text`].
    Text(ConnToken, Vec<u8>, IpAddr),
    /// An administrator calls the HTTP API. Reply with [`Frontend::answer_delegated`].
    Api(Box<ApiRequest>),
    /// An administrator requests the [connected clients](Recorder::open_connections). Reply with [`Frontend::answer_delegated`].
    Connections { connection: ConnToken, is_healthy: bool },
    /// A client requests a snapshot of this server. Reply with [`Frontend::answer_delegated`].
    Snapshot(ConnToken, SnapshotRead),
    /// A SASL step that may block on files or the network. Reply with [`Frontend::answer_login`].
    Login(LoginStep),
    /// The SASL login of the client at this address failed. The reason is not sent to the client.
    LoginFailed(SocketAddr, ostler_sasl::Failure),
    /// A request of the client at this address, in this session, was refused for its size.
    Oversized(SocketAddr, SessionId, crate::LargePacket, Oversize),
    /// A write was refused because this tenant exceeds its share of scarce memory.
    OverMemoryShare(Arc<str>),
    /// A request of the client at this address, in this session, waits at a limit of this tenant, or for disk space or memory.
    Delayed(SocketAddr, SessionId, Option<Arc<str>>),
}

/// The client-facing state machine of one I/O thread. See the module documentation.
pub struct Frontend {
    id: FrontendId,
    settings: FrontendSettings,
    state: StateLock,
    inbox: Arc<Inbox>,
    /// An empty queue, which is exchanged for the inbox's.
    spare_inbox: VecDeque<Publication>,
    stats: Arc<FrontendStats>,
    connections: Connections,
    flow: FlowControl,
    shares: limits::shares::Shares,
    tenants: extensions::tenants::TenantView,
    barriers: Barriers,
    heartbeats: Heartbeats,
    assessment: Assessment,
    read_only: session::read_only::ReadOnly,
    old_logins: session::credentials::OldLogins,
    watches: WatchTable,
    watched_changes: dispatch::watched_changes::WatchedChanges,
    commands: CommandBuffer,
    handshakes: Vec<Handshake>,
    ceilings: Ceilings,
    large_multis: limits::large_multi::LargeMultis,
    effects: Vec<Effect>,
    notified: Vec<ConnId>,
    disconnects: session::disconnects::Disconnects,

    /// Number of snapshots from the leader that have replaced the state. Each one closed all connections.
    installs: u64,
    lease_checks: session::leases::LeaseChecks,

    long_replies: read::long_reply::LongReplies,
    lists: read::list_cache::ListCache,

    /// All events up to this zxid are in the outputs of their connections.
    published: Zxid,
    keeper: KeeperSupport,
    proxies: Proxies,
    history_budget: HistoryBudget,

    path_sampler: PathSampler,
    untimed: stats::latency::UntimedReplies,
    buffer_pool: BufferPool,
    /// Iterations until the next [`check_invariants`](Self::check_invariants).
    checks_to_skip: usize,
}

impl Frontend {
    /// Creates a frontend without connections.
    pub fn new(
        id: FrontendId,
        settings: FrontendSettings,
        state: SharedState,
        inbox: Arc<Inbox>,
        stats: Arc<FrontendStats>,
        now: MonoTime,
    ) -> Self {
        Frontend {
            id,
            lists: read::list_cache::ListCache::new(&settings),
            read_only: session::read_only::ReadOnly::new(settings.server, id, now),
            tenants: extensions::tenants::TenantView::new(settings.ensemble.clone()),
            settings,
            state: StateLock::new(Reader::new(state, inbox.turnstile.clone())),
            watches: WatchTable::with_filter(inbox.filter.clone()),
            inbox,
            spare_inbox: VecDeque::new(),
            stats,
            connections: Connections::default(),
            flow: FlowControl::default(),
            shares: limits::shares::Shares::default(),
            barriers: Barriers::default(),
            heartbeats: Heartbeats::new(now),
            assessment: Assessment::new(None),
            old_logins: Default::default(),
            watched_changes: Default::default(),
            commands: CommandBuffer::default(),
            handshakes: Vec::new(),
            ceilings: Ceilings::default(),
            large_multis: Default::default(),
            effects: Vec::new(),
            notified: Vec::new(),
            disconnects: Default::default(),
            installs: 0,
            lease_checks: session::leases::LeaseChecks::default(),
            long_replies: read::long_reply::LongReplies::default(),
            published: Zxid::ZERO,
            keeper: KeeperSupport::default(),
            proxies: Proxies::default(),
            history_budget: HistoryBudget::default(),
            path_sampler: PathSampler::default(),
            untimed: stats::latency::UntimedReplies::default(),
            buffer_pool: BufferPool::default(),
            checks_to_skip: 0,
        }
    }

    /// Replaces the default, with which the ensemble has no identity and no tickets are issued.
    #[must_use]
    pub fn with_proxy_support(mut self, proxy_support: Arc<ProxySupport>) -> Frontend {
        self.proxies = Proxies::new(proxy_support);
        self
    }

    /// Sets the number of interrupted handshakes that are kept. `None` is the usual number.
    #[must_use]
    pub fn with_interrupted_handshakes(self, limit: Option<NonZeroUsize>) -> Frontend {
        Frontend { assessment: Assessment::new(limit), ..self }
    }

    /// Registers a newly accepted connection.
    pub fn open(&mut self, peer: SocketAddr, now: MonoTime) -> ConnId {
        let id = self.connections.insert(peer, self.settings.sessionless_timeout_ms, now);
        self.heartbeats.connection_opened(&self.settings.recorder, now);
        self.stats.connections.set(self.connections.len() as u64);
        id
    }

    /// Registers a connection to the port for linearizable reads. Its reads reflect every write that was committed
    /// before they arrived.
    pub fn open_linearizable(&mut self, peer: SocketAddr, now: MonoTime) -> ConnId {
        let id = self.open(peer, now);
        self.connections[id].is_linearizable = true;
        id
    }

    /// Marks a new connection that exceeds `maxClientCnxns`. It can only carry a session that a proxy moves here.
    pub fn restrict_to_moves(&mut self, id: ConnId) {
        self.connections[id].proxy.mark_surplus();
    }

    /// Records that a connection uses TLS, for its [statistics](ConnectionInfo).
    pub fn mark_encrypted(&mut self, id: ConnId) {
        self.connections[id].is_encrypted = true;
    }

    /// Adds the identities from a client's TLS certificate. Returns `false` if they exceed the size limit for
    /// identities.
    pub fn identify(&mut self, id: ConnId, identities: Vec<AuthId>) -> bool {
        identities.is_empty() || self.connections[id].add_identities(identities)
    }

    /// Processes pending publications from the replica.
    pub fn process_inbox(&mut self, now: MonoTime) {
        if self.inbox.is_waiting() {
            self.resume(now);
        }
    }

    /// Takes the pending commands, handshakes, heartbeats and barrier for the core. All input that arrived before
    /// `heard_through` must have been read.
    pub fn take_requests(&mut self, heard_through: MonoTime, now: MonoTime) -> Option<FrontendRequests> {
        if cfg!(debug_assertions) {
            self.check_invariants();
        }
        self.flow.report_outstanding(&self.settings);
        if let Some(paths) = self.watches.take_popular(MAX_WATCHED_PATHS, WatchedPath::new, now) {
            self.settings.ensemble.sharing().fan_out.set_local(self.id.0, paths);
        }
        let report = self.heartbeats.is_report_due(now);
        if !report
            && self.commands.is_empty()
            && self.handshakes.is_empty()
            && !self.barriers.has_unrequested()
        {
            return None;
        }
        let touches = if report {
            // After a stall, input that arrived meanwhile may still be unread.
            let has_stalled = self.heartbeats.begin_report(now).is_some();
            let assessor = Assessor::new(&self.heartbeats, &self.settings, now);
            let mut waiting = if has_stalled {
                Vec::new()
            } else {
                self.assessment.scan(&mut self.connections, assessor, &mut self.effects)
            };
            self.proxies.count_sessions(self.connections.sessions());
            self.path_sampler.publish(&self.stats, now);
            self.shares.sample_backlogs(&self.connections, self.long_replies.queued(), now);
            self.shares.report_load(self.id, &self.connections, &mut self.flow.accounts, &self.settings, now);
            self.maintain_lists(now);
            self.heartbeats.record_clients(&mut self.connections, &self.settings.recorder, now);
            waiting.extend(self.flow.paused());
            let recorder = &*self.settings.recorder;
            let touches =
                self.heartbeats.take_report(&mut self.connections, &waiting, recorder, heard_through, now);
            for id in waiting {
                self.heartbeats.renew_session(&mut self.connections[id], &self.settings.lease, now);
            }
            self.poll_for_pings(now);
            touches
        } else {
            Default::default()
        };
        self.commands.held_bytes = self.flow.held_bytes();
        Some(FrontendRequests {
            frontend: self.id,
            commands: std::mem::take(&mut self.commands),
            handshakes: self.take_handshakes(),
            touches,
            heard_through: self.heartbeats.reported_through(),
            barrier: self.request_barrier(),
            installs: self.installs,
        })
    }

    /// Asserts the invariants of all parts, once per event loop iteration. A large frontend skips iterations in proportion
    /// to its size, so that the amortized cost stays constant.
    fn check_invariants(&mut self) {
        if self.checks_to_skip > 0 {
            self.checks_to_skip -= 1;
            return;
        }
        self.checks_to_skip = (self.connections.len() + self.flow.outstanding()) / CHECKED_PER_ITERATION;
        self.connections.check_invariants();
        self.flow.check_invariants(&self.connections);
        self.barriers.check_invariants(&self.connections);
        self.heartbeats.check_invariants(&self.connections);
    }

    /// The schedule of reads, which also determines how many sockets an iteration should serve.
    #[inline]
    pub fn turns(&self) -> &Turns<ConnToken> {
        self.shares.turns()
    }

    /// Returns a hash of the class of a connection's latest request.
    #[inline]
    pub fn client_hash(&self, id: ConnId) -> u64 {
        self.connections.get(id).map(|it| it.holder.class()).map_or(0, |class| class.group ^ class.member)
    }

    /// Whether effects are pending.
    pub fn has_effects(&self) -> bool {
        !self.effects.is_empty()
    }

    /// Takes the pending effects, which the server must perform in order.
    pub fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// Hands back the vector from [`take_effects`](Self::take_effects) so that its allocation is reused.
    #[inline]
    pub fn recycle(&mut self, mut effects: Vec<Effect>) {
        effects.clear();
        if self.effects.is_empty() {
            self.effects = effects;
        }
    }

    /// Records the latencies of the replies since the last call. Call this before the output is flushed. Reads `clock` at most once.
    pub fn record_latencies(&mut self, clock: impl FnOnce() -> MonoTime) {
        if !self.untimed.is_empty() {
            let now = clock();
            self.untimed.record(&mut self.connections, &self.stats, now);
            self.path_sampler.record_latencies(now);
        }
    }

    /// Returns a connection's unsent output.
    pub fn output(&mut self, id: ConnId) -> Option<&mut Output> {
        let connection = self.connections.get_mut(id)?;
        connection.report_progress(self.published);
        let Connection { output, transport, session, .. } = connection;
        if let Some(transport) = transport.as_mut().filter(|_| session.is_established()) {
            output.translate(transport);
        }
        Some(output)
    }

    /// Call this after writing to a connection's socket, or after finding that the write would block.
    pub fn output_progress(&mut self, id: ConnId, now: MonoTime) {
        let Some(connection) = self.connections.get_mut(id) else { return };
        connection.is_in_flush = false;
        if connection.output.has_unsent() {
            connection.output.block(now);
        } else {
            connection.output.unblock();
            connection.output.shrink(&mut self.buffer_pool);
        }
        self.flow.output_written(connection, &self.settings);
        self.resume_if_ready(now);
    }

    /// Whether the server should read from this connection now.
    pub fn wants_read(&self, id: ConnId) -> bool {
        self.connections.get(id).is_some_and(Connection::wants_read)
    }

    /// Returns the maximum number of bytes that the server should read from this connection at once.
    pub fn read_limit(&self, id: ConnId) -> usize {
        self.flow.read_limit(&self.connections, id, &self.settings)
    }

    /// Whether the connection is to be closed as soon as its output is written.
    pub fn is_closing(&self, id: ConnId) -> bool {
        self.end_of(id).is_some()
    }

    /// Returns the reason for closing the connection, if it is closing.
    pub fn end_of(&self, id: ConnId) -> Option<ConnectionEnd> {
        self.connections.get(id)?.end
    }

    /// Whether the connection is closing and all its output is written. Call this after
    /// [`output_progress`](Self::output_progress), which may add output.
    pub fn is_finished(&self, id: ConnId) -> bool {
        self.connections.get(id).is_some_and(|c| c.end.is_some() && !c.output.has_unsent())
    }

    /// Removes a connection whose socket is closed or about to be. `end` is the reason, unless the frontend has already
    /// set one.
    pub fn remove(&mut self, id: ConnId, end: ConnectionEnd, now: MonoTime) -> Option<ClosedConnection> {
        self.forget(id, end, now).inspect(|closed| self.stats.close(closed.end))
    }

    /// Removes a connection that has received nothing, and whose socket will be registered again. It does not count as closed.
    pub fn withdraw(&mut self, id: ConnId, now: MonoTime) {
        self.forget(id, ConnectionEnd::NoSession, now);
    }

    fn forget(&mut self, id: ConnId, end: ConnectionEnd, now: MonoTime) -> Option<ClosedConnection> {
        let end = self.connections.get(id)?.end_unless_polling(end);
        let assessor = Assessor::new(&self.heartbeats, &self.settings, now);
        self.assessment.connection_removed(&self.connections[id], end, assessor);
        self.path_sampler.connection_closed(id);
        self.shares.connection_removed(&self.connections[id], &self.settings.recorder, now);
        let mut connection = self.flow.remove(&mut self.connections, id);
        let end = connection.end.take().unwrap_or(end);
        self.heartbeats.connection_removed(&connection);
        if connection.session.is_attached() {
            let silent = now.since(connection.activity.last_heard());
            let (session, generation) = (connection.session.id(), connection.session.generation());
            connection.record_refused(&self.settings.recorder);
            self.settings.recorder.disconnected(session, generation, end, silent, now);
        }
        self.watches.remove_connection(id);
        self.watching_changed();
        self.stats.connections.set(self.connections.len() as u64);
        self.stats.outstanding.set(self.flow.outstanding() as u64);
        self.resume_if_ready(now);
        Some(ClosedConnection {
            peer: connection.peer,
            session: (connection.session.id() != SessionId::NONE).then_some(connection.session.id()),
            end,
            silent_ms: now.since(connection.activity.last_heard()),
            oversized: connection.oversized,
        })
    }

    /// Returns the statistics of every connection, in one step however many they are.
    #[cfg(any(test, feature = "simulation"))]
    pub fn connection_info(&self, now: MonoTime) -> Vec<ConnectionInfo> {
        self.connection_page(ConnId(0), usize::MAX, now).0
    }

    /// Returns the statistics of up to `count` connections, and the first id of the next page, if any.
    pub fn connection_page(
        &self,
        first: ConnId,
        count: usize,
        now: MonoTime,
    ) -> (Vec<ConnectionInfo>, Option<ConnId>) {
        let mut ids = self.connections.possible_ids_from(first);
        let page = ids.by_ref().filter_map(|id| Some(self.connections.get(id)?.facts(now))).take(count);
        (page.collect(), ids.next())
    }

    /// Returns the time of the last contact if the connection is open and was found to be silent.
    pub fn silent_since(&self, id: ConnId) -> Option<MonoTime> {
        self.connections.get(id)?.silent_since()
    }

    /// Records whether the host of a silent connection answers, or `None` if the probes do not decide.
    pub fn probed(&self, id: ConnId, host_answers: Option<bool>) {
        if let Some(connection) = self.connections.get(id) {
            self.settings.recorder.probed(
                connection.session.id(),
                connection.session.generation(),
                host_answers,
            );
        }
    }

    /// Resets the counters of every connection (`crst`).
    pub fn reset_connection_stats(&mut self) {
        for connection in self.connections.iter_mut() {
            connection.stats.reset();
        }
    }

    /// Returns the watches, for scans in pages.
    pub fn watch_table(&self) -> &WatchTable {
        &self.watches
    }

    /// Returns the session of a connection, or `None` if there is no such connection.
    pub fn session_of(&self, id: ConnId) -> Option<SessionId> {
        Some(self.connections.get(id)?.session.id())
    }

    /// Returns the pending changes for which this frontend has not been woken.
    #[cfg(feature = "simulation")]
    pub fn unannounced_changes(&self) -> Vec<Arc<ostler_tree::Change>> {
        self.inbox.unannounced()
    }

    /// Returns all watches with their sessions, in one step however many they are.
    #[cfg(any(test, feature = "simulation"))]
    pub fn watch_info(&self) -> Vec<WatchInfo> {
        self.watches
            .watches()
            .filter_map(|(id, path, modes)| {
                Some(WatchInfo { path, session: self.connections.get(id)?.session.id(), modes })
            })
            .collect()
    }

    /// Returns the watches that fire when the znode at `path` changes.
    pub fn watchers_of(&self, path: &str) -> Vec<WatchInfo> {
        let watchers = self.watches.watchers_of(path).into_iter();
        let facts = |(id, path, modes): (ConnId, &str, Modes)| {
            let session = self.connections.get(id)?.session.id();
            Some(WatchInfo { path: path.to_owned(), session, modes })
        };
        watchers.filter_map(facts).collect()
    }

    /// Returns one page of the paths with at least `least` watchers, and the cursor of the next page, if any. The first
    /// cursor is 0.
    pub fn most_watched(&self, cursor: u32, least: usize) -> (Vec<(String, usize)>, Option<u32>) {
        self.watches.most_watched(cursor, WATCH_SCAN_BATCH, least)
    }

    /// Returns sampled statistics of recent requests, by path.
    pub fn path_stats(&mut self, now: MonoTime) -> Vec<PathStats> {
        self.path_sampler.facts(now)
    }

    /// Returns the ids of all connections.
    pub fn connection_ids(&self) -> Vec<ConnId> {
        self.connections.ids_where(|_| true)
    }

    /// Stops accepting requests. Each connection closes once its outstanding requests are answered. Partially received
    /// requests are dropped.
    pub fn begin_shutdown(&mut self) {
        for id in self.connection_ids() {
            handle!(self, id).stop_reading(ConnectionEnd::Shutdown);
        }
    }

    #[inline(always)]
    fn record_heartbeat(&mut self, id: ConnId, state: Option<&State>, now: MonoTime) {
        if self.heartbeats.record(&mut self.connections[id], &self.settings.recorder, now) {
            // A caller without the state must not wait for it.
            let peek = || self.state.peek();
            self.connections[id].record_watches(&self.watches, &self.settings.recorder, state, peek);
        }
    }

    fn close(&mut self, id: ConnId, end: ConnectionEnd) {
        handle!(self, id).close(end);
    }

    fn watching_changed(&self) {
        self.inbox.set_watching(!self.watches.is_empty() || self.flow.has_watching_reads());
        self.stats.watches.set(self.watches.count() as u64);
    }

    /// Serves the connections that are runnable, or whose wait for a budget is over.
    #[inline]
    fn resume_if_ready(&mut self, now: MonoTime) {
        if self.flow.has_waiting()
            && self.flow.has_ready(&self.connections, &self.settings, self.long_replies.len())
        {
            self.resume(now);
        }
    }

    /// Drains the inbox and serves the requests that this unblocks.
    fn resume(&mut self, now: MonoTime) {
        self.shares.refresh_fan_out(&self.settings);
        self.serve_locked(now, |_, _| {});
    }

    /// Serves all requests that can make progress, in the order of [`FlowControl::next_ready`].
    #[inline(always)]
    fn run_ready(&mut self, state: Drained<'_>, now: MonoTime) {
        if self.flow.has_waiting() {
            self.run_waiting(state, now);
        }
        self.stats.outstanding.set(self.flow.outstanding() as u64);
    }

    fn run_waiting(&mut self, state: Drained<'_>, now: MonoTime) {
        while let Some(ready) =
            self.flow.next_ready(&mut self.connections, &self.settings, self.long_replies.len(), now)
        {
            match ready {
                Ready::Deferred(id) => self.run_deferred(id, state, now),
                Ready::Input(id) => self.resume_input(id, state, now),
            }
        }
    }
}

#[cfg(test)]
mod tests;
