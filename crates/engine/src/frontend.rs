//! The connections of one I/O thread: handshakes, the order of requests, reads, watches.

mod acl_entries;
mod audited;
mod budget;
mod connection;
mod growth;
mod handshake;
mod input;
mod keeper;
#[cfg(any(test, feature = "simulation"))]
mod leak_check;
mod login;
mod publication;
mod read;
mod read_only;
mod reading;
mod records;
mod request;
mod samples;
mod set_watches;
mod snapshots;
mod stats;
mod tally;
mod unsettled;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use ostler_tree::State;
use ostler_types::{AuthId, ErrorCode, ServerId, SessionId};
use ostler_wire::{Limits, frame};
use slab::Slab;

use crate::audit::Audit;
use crate::auth::AuthSettings;
use crate::command::CommandBuffer;
use crate::inbox::Inbox;
use crate::recorder::Recorder;
use crate::replica::{FrontendRequests, Handshake};
use crate::watches::{Modes, WatchTable};
use crate::{ConnId, ConnToken, FrontendId, Lease, Millis, SharedState};

use budget::Budget;
pub use connection::{ClosedConnection, ConnectionEnd, Output};
use connection::{Connection, Deferred, Pause, Phase, Spares};
pub use handshake::hash_secret;
use input::InputBudget;
pub use login::{LoginAnswer, LoginStep};
pub use reading::{CHILDREN_AT_ONCE, ReadMemory};
pub use samples::PathFacts;
use samples::Samples;
pub use snapshots::{SnapshotName, SnapshotRead};
pub use stats::{ConnectionFacts, FrontendStats, Gauge, WatchFacts};
pub use tally::{Spread, Tally};

/// How often the connections are looked at while the lease does not hold for all of them.
const LEASE_LOOK_MS: Millis = 10;
/// Longest time between two reports of who was heard from.
const REPORT_MS: Millis = 100;
/// A connection with more unsent output than this is not read from until its client takes some.
const OUTPUT_HIGH_WATER: usize = 1 << 20;
/// A client is closed when this much output has piled up. Only watch events can add so much, because a client with more
/// than [`OUTPUT_HIGH_WATER`] is not read from.
const OUTPUT_LIMIT: usize = 64 << 20;
/// Past this many times [`FrontendSettings::held_limit`], requests larger than [`LARGE_REQUEST`] wait even on connections
/// without other requests. Smaller ones cannot add up to much.
const HELD_TIMES_LARGE: usize = 4;
/// See [`HELD_TIMES_LARGE`].
const LARGE_REQUEST: usize = 4 << 10;
/// Requests may hold one part in so many of the [headroom](Admission::headroom). A request is copied several times on its way to the
/// disk and to other servers, and there are several frontends.
const HELD_SHARE: u64 = 64;
/// They may hold so many bytes even without headroom.
const LEAST_HELD: usize = 64 << 10;
/// Entries that a queue may hold for closed connections, beyond one for each open connection.
const QUEUE_SLACK: usize = 1024;
/// A client may send this many bytes ahead of its session; the rest stays in its socket until it has one.
const EARLY_BYTES: usize = 64 << 10;
/// Watched paths that are looked at in one step. Others wait for a fraction of a millisecond.
const WATCHED_AT_ONCE: u32 = 5_000;
/// The answer to a write for which there is no room on the disk or in memory: it was not executed and may be tried again.
const NO_ROOM: ErrorCode = ErrorCode::ThrottledOp;

/// How a frontend behaves.
pub struct FrontendSettings {
    pub server: ServerId,
    /// Largest frame accepted, bytes (`jute.maxbuffer`).
    pub max_frame: usize,
    /// Longest string or buffer accepted (`jute.maxbuffer` + `jute.maxbuffer.extrasize`).
    pub limits: Limits,
    /// Bounds of a negotiated session timeout, milliseconds.
    pub session_timeout_ms: std::ops::RangeInclusive<u32>,
    /// Requests in flight in this frontend past which connections wait their turn
    /// (`globalOutstandingLimit`, shared out).
    pub outstanding_limit: usize,
    /// Requests in flight or waiting their turn may hold this many bytes; past it connections wait.
    pub held_limit: usize,
    /// Limit for the unsent output of all connections together, bytes. Past it no requests are served, and clients that
    /// do not read are closed, those with the most unsent output first.
    pub unsent_limit: usize,
    /// How long a connection may be without a session, milliseconds (`nio.sessionlessCnxnTimeout`).
    pub sessionless_timeout_ms: Millis,
    /// Authentication.
    pub auth: AuthSettings,
    /// Says whether writes and new connections are taken now.
    pub admission: Arc<dyn Admission>,
    /// Says how long sessions may be served without contact to a majority.
    pub lease: Arc<Lease>,
    /// Where this server is, for clients of ClickHouse Keeper that prefer near ones.
    pub availability_zone: Option<Box<str>>,
    /// Whether clients that allow it are given read-only sessions while there is no majority
    /// (`readonlymode.enabled`).
    pub read_only_mode: bool,
    /// Records how connections begin and end, for `/zookeeper/ostler/sessions`.
    pub recorder: Arc<Recorder>,
    /// The audit log, if there is one.
    pub audit: Option<Arc<dyn Audit>>,
    /// Most znodes that a list or a multiRead visits in one step. Longer replies are made in parts.
    pub children_at_once: usize,
    /// The memory for long reads, shared by all frontends.
    pub read_memory: Arc<ReadMemory>,
    /// Draws a session's secret, or the nonce of a login.
    pub draw_secret: Box<dyn FnMut() -> [u8; 16] + Send>,
}

/// Reasons of the server to turn requests away, shared by all frontends.
pub trait Admission: Send + Sync {
    /// Whether there is room in the log for ordinary writes.
    fn writes_allowed(&self) -> bool;
    /// Whether there is room for writes that only delete. With them clients make room again.
    fn deletes_allowed(&self) -> bool {
        self.writes_allowed()
    }
    /// Whether there is memory for a larger tree, here and on the other servers.
    fn growth_allowed(&self) -> bool {
        true
    }
    /// Bytes by which this server may still grow.
    fn memory_left(&self) -> u64 {
        u64::MAX
    }
    /// Bytes that watches, sessions and buffers may take in addition. Cheap to call, and possibly some milliseconds old.
    fn headroom(&self) -> u64 {
        u64::MAX
    }
    /// Whether there is memory to apply a write that leaves up to `_kept` bytes in the tree, and needs `_transient` more meanwhile.
    fn can_apply(&self, _kept: u64, _transient: u64) -> bool {
        true
    }
    /// Whether one more client may connect now. `renew` says that it has a session already.
    fn connect_allowed(&self, renew: bool, now: Millis) -> bool;
    /// Whether the four-letter word `stmk` is answered. If so, the frontend waits for its argument.
    fn takes_trace_mask(&self) -> bool {
        true
    }
}

/// Something the server must do with a connection.
#[derive(Debug)]
pub enum Effect {
    /// There is output to write, or the connection is to be closed once it is written.
    Flush(ConnId),
    /// The connection may be read from again.
    Resume(ConnId),
    /// A four-letter word and what followed it; answer with [`Frontend::answer_text`].
    Text(ConnToken, Vec<u8>),
    /// A client asks for a snapshot of this server; answer with [`Frontend::answer_snapshot`].
    Snapshot(ConnToken, SnapshotRead),
    /// A step of a login by SASL that may wait for files or for the network; answer with [`Frontend::answer_login`].
    Login(LoginStep),
    /// The client at this address could not log in by SASL. It is not told why.
    LoginFailed(SocketAddr, ostler_sasl::Failure),
}

/// See the module's documentation.
pub struct Frontend {
    id: FrontendId,
    settings: FrontendSettings,
    state: SharedState,
    inbox: Arc<Inbox>,
    stats: Arc<FrontendStats>,
    connections: Slab<Connection>,
    serial: u64,
    sessions: HashMap<SessionId, ConnId, FixedState>,
    read_only: read_only::ReadOnly,
    /// Start of this frontend.
    began: Millis,
    watches: WatchTable,
    commands: CommandBuffer,
    handshakes: Vec<Handshake>,
    /// Connections heard from since the last report.
    heard: Vec<ConnId>,
    /// Sessions whose connection has closed since the last report, and when their client was last heard.
    departed: Vec<(SessionId, Millis)>,
    next_report: Millis,
    /// The `heard_through` of the last report.
    reported_through: Millis,
    /// Connections that are not read from, in no order.
    paused: Vec<ConnId>,
    /// Connections that wait until the frontend holds fewer requests, longest first. Only the first is looked at. A
    /// connection that has closed or goes on for another reason stays here until its turn.
    room_queue: VecDeque<ConnToken>,
    /// Connections that wait until there is less unsent output, longest first. As in `room_queue`, closed ones may be
    /// among them.
    output_queue: VecDeque<ConnToken>,
    /// Unsent output of all connections, bytes.
    unsent: usize,
    /// Connections without a session, and when they are closed for it, oldest first.
    sessionless: VecDeque<(Millis, ConnToken)>,
    outstanding: usize,
    held_bytes: usize,
    input: InputBudget,
    session_budget: Budget,
    watch_budget: Budget,
    effects: Vec<Effect>,
    notified: Vec<ConnId>,
    /// Connections that wait for a barrier, by its number: until everything that was committed anywhere is applied
    /// here.
    barriers: VecDeque<(u64, ConnToken)>,
    last_barrier: u64,
    /// So many of the last barriers the core must still be told of.
    new_barriers: usize,
    /// How many snapshots of the leader have replaced the state. Each closed all connections.
    installs: u64,
    /// Next check of the connections' leases, while some have run out.
    next_lease_look: Millis,
    /// Connections that may be able to go on: with deferred requests, or with input.
    runnable: Vec<ConnId>,
    readings: reading::Readings,
    /// Connections whose reads wait for a command that is half applied.
    unsettled: Vec<ConnToken>,
    samples: Samples,
    spares: Spares,
}

impl Frontend {
    /// A frontend without connections.
    pub fn new(
        id: FrontendId,
        settings: FrontendSettings,
        state: SharedState,
        inbox: Arc<Inbox>,
        stats: Arc<FrontendStats>,
        now: Millis,
    ) -> Self {
        Frontend {
            id,
            settings,
            state,
            inbox,
            stats,
            connections: Slab::new(),
            serial: 0,
            sessions: HashMap::default(),
            read_only: read_only::ReadOnly::default(),
            began: now,
            watches: WatchTable::default(),
            commands: CommandBuffer::default(),
            handshakes: Vec::new(),
            heard: Vec::new(),
            next_report: now,
            reported_through: now,
            paused: Vec::new(),
            room_queue: VecDeque::new(),
            output_queue: VecDeque::new(),
            unsent: 0,
            sessionless: VecDeque::new(),
            outstanding: 0,
            held_bytes: 0,
            input: InputBudget::default(),
            session_budget: Budget::default(),
            watch_budget: Budget::default(),
            departed: Vec::new(),
            effects: Vec::new(),
            notified: Vec::new(),
            barriers: VecDeque::new(),
            last_barrier: 0,
            new_barriers: 0,
            installs: 0,
            next_lease_look: 0,
            runnable: Vec::new(),
            readings: reading::Readings::default(),
            unsettled: Vec::new(),
            samples: Samples::default(),
            spares: Spares::default(),
        }
    }

    /// A client has connected.
    pub fn open(&mut self, peer: SocketAddr, now: Millis) -> ConnId {
        self.serial += 1;
        let id = ConnId(self.connections.vacant_key() as u32);
        self.connections.insert(Connection::new(self.serial, peer, now));
        let token = ConnToken { id, serial: self.serial };
        self.sessionless.push_back((now + self.settings.sessionless_timeout_ms, token));
        self.stats.connections.set(self.connections.len() as u64);
        id
    }

    /// A client has connected to the port for linearizable reads: they show everything that was committed before they
    /// arrived.
    pub fn open_linearizable(&mut self, peer: SocketAddr, now: Millis) -> ConnId {
        let id = self.open(peer, now);
        self.connections[id.0 as usize].is_linearizable = true;
        id
    }

    /// The client has proved who it is before it said anything, by its certificate. Returns whether there was room for these
    /// identities.
    pub fn identify(&mut self, id: ConnId, identities: Vec<AuthId>) -> bool {
        identities.is_empty() || self.connections[id.0 as usize].add_identities(identities)
    }

    /// Takes all the bytes that a connection's socket held.
    pub fn receive(&mut self, id: ConnId, bytes: &[u8], now: Millis) {
        if self.receive_translated(id, bytes, now) {
            return;
        }
        let taken = if self.lease_holds(id, now) { self.take_plain_writes(id, bytes, now) } else { 0 };
        let mut bytes = &bytes[taken..];
        if taken > 0 && bytes.is_empty() {
            return;
        }
        if taken == 0 && self.lease_holds(id, now) && self.take_long_write(id, bytes, now) {
            bytes = &[];
        }
        let state = self.state.clone();
        let state = state.read();
        self.drain_inbox(&state, now);
        if self.lease_holds(id, now) {
            self.feed(id, bytes, &state, now);
        } else {
            self.note_heard(id, now);
            self.close(id, ConnectionEnd::LeaseOver);
        }
        self.settle(&state, now);
    }

    /// Handles what is in the inbox.
    pub fn process_inbox(&mut self, now: Millis) {
        if self.inbox.is_waiting() {
            self.resume(now);
        }
    }

    /// Time has passed.
    pub fn tick(&mut self, now: Millis) {
        self.judge_lease(now);
        self.judge_read_only(now);
        self.evict_stalled_input(now);
        if !self.watches.is_swept() {
            self.watches.sweep();
            self.watching_changed();
        }
        self.close_stalled_readers(now);
        self.evict_stalled_long_requests(now);
        if self.has_reading() {
            self.go_on_reading(now);
        }
        self.resume_long_requests(now);
        while let Some(&(deadline, token)) = self.sessionless.front() {
            if deadline > now {
                break;
            }
            self.sessionless.pop_front();
            if self.is_current(token) && self.connections[token.id.0 as usize].phase.is_sessionless() {
                self.stats.sessionless_closed.add(1);
                self.close(token.id, ConnectionEnd::NoSession);
            }
        }
    }

    /// Takes what this frontend has for the core. `heard_through` is a time before which everything that had arrived on
    /// the sockets has been read.
    pub fn take_requests(&mut self, heard_through: Millis, now: Millis) -> Option<FrontendRequests> {
        let report = now >= self.next_report;
        if !report && self.commands.is_empty() && self.handshakes.is_empty() && self.new_barriers == 0 {
            return None;
        }
        let mut touches = Vec::new();
        if report {
            self.next_report = now + REPORT_MS;
            // The time goes with the touches. Otherwise a session could count as silent although its touch is still to
            // be reported.
            self.reported_through = heard_through;
            touches.append(&mut self.departed);
            for id in std::mem::take(&mut self.heard) {
                if let Some(connection) = self.connections.get_mut(id.0 as usize) {
                    connection.is_in_heard = false;
                    if connection.has_row() {
                        touches.push((connection.session, connection.last_heard));
                    }
                }
            }
            // A client that is not read from cannot be heard. That must not cost its session, unless the client itself
            // takes no output.
            for &id in &self.paused {
                if let Some(connection) = self.connections.get(id.0 as usize)
                    && connection.has_row()
                    && connection
                        .output
                        .blocked_since
                        .is_none_or(|since| now.saturating_sub(since) < Millis::from(connection.timeout_ms))
                {
                    touches.push((connection.session, heard_through));
                }
            }
        }
        Some(FrontendRequests {
            frontend: self.id,
            commands: std::mem::take(&mut self.commands),
            handshakes: std::mem::take(&mut self.handshakes),
            touches,
            heard_through: self.reported_through,
            barrier: self.take_barrier(),
            installs: self.installs,
        })
    }

    /// When [`tick`](Self::tick) or [`take_requests`](Self::take_requests) has something to do next.
    pub fn next_deadline(&self) -> Millis {
        if !self.watches.is_swept() || self.has_reading() {
            return 0;
        }
        self.sessionless.front().map_or(self.next_report, |&(at, _)| at.min(self.next_report))
    }

    /// Whether there is something the server must do.
    pub fn has_effects(&self) -> bool {
        !self.effects.is_empty()
    }

    /// What the server must do, in order.
    pub fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// Gives back the vector of [`take_effects`](Self::take_effects), emptied, to be filled again.
    pub fn recycle(&mut self, mut effects: Vec<Effect>) {
        effects.clear();
        if self.effects.is_empty() {
            self.effects = effects;
        }
    }

    /// A connection's unsent output.
    pub fn output(&mut self, id: ConnId) -> Option<&mut Output> {
        let Connection { output, transport, phase, .. } = self.connections.get_mut(id.0 as usize)?;
        if let (Some(transport), Phase::Established) = (transport, phase) {
            output.translate(transport);
        }
        Some(output)
    }

    /// The server has written some of a connection's output, or found that the socket takes no more.
    pub fn output_progress(&mut self, id: ConnId, now: Millis) {
        let Some(connection) = self.connections.get_mut(id.0 as usize) else { return };
        connection.is_in_flush = false;
        let unsent = connection.output.len();
        if connection.output.unsent().is_empty() {
            connection.output.blocked_since = None;
            connection.output.shrink(&mut self.spares);
        } else {
            connection.output.blocked_since.get_or_insert(now);
        }
        if unsent <= OUTPUT_HIGH_WATER {
            let waits = std::mem::take(&mut connection.waits_for_output);
            if waits || connection.paused == Some(Pause::Output) {
                self.make_runnable(id);
            }
        }
        self.count_unsent(id);
        if self.has_much_unsent() {
            self.drop_unsent();
        }
        if !self.runnable.is_empty() || self.can_go_on() {
            self.resume(now);
        }
    }

    /// Whether the server should read from this connection now.
    pub fn wants_read(&self, id: ConnId) -> bool {
        self.connections.get(id.0 as usize).is_some_and(|c| c.paused.is_none() && c.end.is_none())
    }

    /// Whether the connection is to be closed as soon as its output is written.
    pub fn is_closing(&self, id: ConnId) -> bool {
        self.end_of(id).is_some()
    }

    /// Why the connection is to be closed, if it is.
    pub fn end_of(&self, id: ConnId) -> Option<ConnectionEnd> {
        self.connections.get(id.0 as usize)?.end
    }

    /// Whether the connection is to be closed now, as its last output is written. To be asked after
    /// [`output_progress`](Self::output_progress), which may add output.
    pub fn is_finished(&self, id: ConnId) -> bool {
        self.connections.get(id.0 as usize).is_some_and(|c| c.end.is_some() && c.output.unsent().is_empty())
    }

    /// Removes a connection whose socket is closed or about to be. `end` is the reason, unless the frontend has given
    /// one before.
    pub fn remove(&mut self, id: ConnId, end: ConnectionEnd, now: Millis) -> Option<ClosedConnection> {
        self.connections.get(id.0 as usize)?;
        self.unpause(id);
        self.release_input(id);
        self.samples.gone(id);
        let mut connection = self.connections.remove(id.0 as usize);
        let end = connection.end.take().unwrap_or(end);
        self.stats.close(end);
        self.outstanding -= connection.outstanding();
        self.unsent -= connection.unsent;
        self.held_bytes -= connection.in_flight.iter().map(|r| r.bytes).sum::<usize>();
        self.held_bytes -= connection.deferred.iter().map(Deferred::bytes).sum::<usize>();
        if connection.is_in_heard && connection.has_row() {
            self.departed.push((connection.session, connection.last_heard));
        }
        if connection.session != SessionId::NONE && self.sessions.get(&connection.session) == Some(&id) {
            self.sessions.remove(&connection.session);
        }
        if connection.has_row() {
            let silent = now.saturating_sub(connection.last_heard);
            let (session, generation) = (connection.session, connection.generation);
            connection.record_refused(&self.settings.recorder);
            self.settings.recorder.disconnected(session, generation, end, silent, now);
        }
        self.watches.remove_connection(id);
        self.watching_changed();
        self.stats.connections.set(self.connections.len() as u64);
        self.stats.outstanding.set(self.outstanding as u64);
        let connections = &self.connections;
        for queue in [&mut self.room_queue, &mut self.output_queue, &mut self.input.queue] {
            if queue.len() > 2 * connections.len() + QUEUE_SLACK {
                queue.retain(|token| {
                    connections.get(token.id.0 as usize).is_some_and(|c| c.serial == token.serial)
                });
            }
        }
        if self.can_go_on() {
            self.resume(now);
        }
        Some(ClosedConnection {
            peer: connection.peer,
            session: (connection.session != SessionId::NONE).then_some(connection.session),
            end,
            silent_ms: now.saturating_sub(connection.last_heard),
            oversized: connection.oversized,
        })
    }

    /// Answers a four-letter word. The connection closes after that.
    pub fn answer_text(&mut self, connection: ConnToken, text: &[u8]) {
        if self.is_current(connection) {
            self.connections[connection.id.0 as usize].output.bytes().extend_from_slice(text);
            self.close(connection.id, ConnectionEnd::TextAnswered);
        }
    }

    /// The facts about every connection, for the words `cons` and `stat`.
    pub fn connection_facts(&self, now: Millis) -> Vec<ConnectionFacts> {
        self.connections.iter().map(|(_, c)| c.facts(now)).collect()
    }

    /// Sets the counters of every connection to zero (`crst`).
    pub fn reset_connection_stats(&mut self) {
        for (_, connection) in &mut self.connections {
            connection.stats.reset();
        }
    }

    /// All watches, with their sessions.
    pub fn watch_facts(&self) -> Vec<WatchFacts> {
        self.watches
            .watches()
            .filter_map(|(id, path, modes)| {
                Some(WatchFacts { path, session: self.connections.get(id.0 as usize)?.session, modes })
            })
            .collect()
    }

    /// The sessions that hear of changes of the znode at `path`.
    pub fn watchers_of(&self, path: &str) -> Vec<WatchFacts> {
        let watchers = self.watches.watchers_of(path).into_iter();
        let facts = |(id, path, modes): (ConnId, &str, Modes)| {
            let session = self.connections.get(id.0 as usize)?.session;
            Some(WatchFacts { path: path.to_owned(), session, modes })
        };
        watchers.filter_map(facts).collect()
    }

    /// Some of the paths with at least `least` watchers, and where to go on, if there may be more. Begins at 0.
    pub fn watched_most(&self, cursor: u32, least: usize) -> (Vec<(String, usize)>, Option<u32>) {
        self.watches.crowds(cursor, WATCHED_AT_ONCE, least)
    }

    /// Statistics about recent requests by path, from a sample.
    pub fn path_facts(&mut self, now: Millis) -> Vec<PathFacts> {
        self.samples.facts(now)
    }

    /// Every connection, for shutting down.
    pub fn connection_ids(&self) -> Vec<ConnId> {
        self.connections.iter().map(|(key, _)| ConnId(key as u32)).collect()
    }

    /// Takes no further requests. Each connection closes when the requests it has sent are answered. Incomplete
    /// requests are dropped.
    pub fn begin_shutdown(&mut self) {
        self.room_queue.clear();
        for id in self.connection_ids() {
            self.pause(id, Pause::Stopping);
            self.connections[id.0 as usize].input = Vec::new();
            self.release_input(id);
            self.close_if_stopped(id);
        }
    }

    /// Closes a connection of a server that is stopping when all its requests are answered.
    fn close_if_stopped(&mut self, id: ConnId) {
        let connection = &self.connections[id.0 as usize];
        if connection.paused == Some(Pause::Stopping) && connection.outstanding() == 0 {
            self.close(id, ConnectionEnd::Shutdown);
        }
    }

    /// Any byte counts as a sign of life.
    fn note_heard(&mut self, id: ConnId, now: Millis) {
        let connection = &mut self.connections[id.0 as usize];
        if now.saturating_sub(connection.heard_recorded) > Millis::from(connection.timeout_ms) / 4 {
            connection.record_heard(&self.settings.recorder, now);
        }
        connection.last_heard = now;
        if !connection.is_in_heard {
            connection.is_in_heard = true;
            self.heard.push(id);
        }
    }

    fn is_current(&self, token: ConnToken) -> bool {
        self.connections.get(token.id.0 as usize).is_some_and(|c| c.serial == token.serial)
    }

    /// Marks a connection for closing once its output is written. The first reason stays.
    fn close(&mut self, id: ConnId, end: ConnectionEnd) {
        let connection = &mut self.connections[id.0 as usize];
        if connection.end.is_none() {
            connection.end = Some(end);
            connection.input = Vec::new();
            connection.say_not_here(end);
            if end == ConnectionEnd::NotReading {
                connection.output.discard();
            }
            self.release_input(id);
            self.flush(id);
        }
    }

    fn flush(&mut self, id: ConnId) {
        self.count_unsent(id);
        let connection = &mut self.connections[id.0 as usize];
        if !connection.is_in_flush {
            connection.is_in_flush = true;
            self.effects.push(Effect::Flush(id));
        }
    }

    /// Updates the sum of unsent output. To be called whenever a connection's output has changed.
    fn count_unsent(&mut self, id: ConnId) {
        let connection = &mut self.connections[id.0 as usize];
        let unsent = connection.output.len();
        self.unsent = self.unsent - connection.unsent + unsent;
        connection.unsent = unsent;
    }

    fn has_much_unsent(&self) -> bool {
        self.unsent > self.settings.unsent_limit
    }

    /// Closes clients that are not reading, those with the most unsent output first, until an eighth of the limit is
    /// free: finding them takes a pass over all connections. A client counts as not reading only after its socket has
    /// refused output.
    fn drop_unsent(&mut self) {
        let mut blocked: Vec<_> = self
            .connections
            .iter()
            .filter(|(_, c)| c.output.blocked_since.is_some())
            .map(|(key, c)| (c.unsent, ConnId(key as u32)))
            .collect();
        blocked.sort_unstable_by(|a, b| b.cmp(a));
        let target = self.settings.unsent_limit - self.settings.unsent_limit / 8;
        for (_, id) in blocked {
            if self.unsent <= target {
                break;
            }
            self.close(id, ConnectionEnd::NotReading);
            // If it was closing for another reason already, `close` has kept its output.
            self.connections[id.0 as usize].output.discard();
            self.flush(id);
        }
    }

    fn watching_changed(&self) {
        self.inbox.set_watching(!self.watches.is_empty());
        self.stats.watches.set(self.watches.count() as u64);
    }

    /// Splits the received bytes into frames and handles them until the connection has to wait.
    fn feed(&mut self, id: ConnId, bytes: &[u8], state: &State, now: Millis) {
        if !self.connections.contains(id.0 as usize) {
            return;
        }
        if !bytes.is_empty() {
            self.stats.bytes_received.add(bytes.len() as u64);
            self.note_heard(id, now);
        }
        let Some(connection) = self.connections.get_mut(id.0 as usize) else { return };
        connection.output.make_room(bytes.len(), &mut self.spares);
        // Whole frames are handled in place; only the rest is copied.
        let mut kept = std::mem::take(&mut connection.input);
        let available = if kept.is_empty() {
            bytes
        } else {
            kept.extend_from_slice(bytes);
            &kept
        };
        let mut at = 0;
        while let Some(connection) = self.connections.get_mut(id.0 as usize) {
            if connection.end.is_some() {
                return;
            }
            if let Some(left) = connection.discard(available.len() - at) {
                at = available.len() - left;
            }
            if connection.paused.is_some() || connection.discarding() {
                break;
            }
            if let Some(why) = self.obstacle(id) {
                self.pause(id, why);
                break;
            }
            let rest = &available[at..];
            match self.take_frame(id, rest, state, now) {
                Some(used) => at += used,
                None => break,
            }
        }
        let Some(connection) = self.connections.get_mut(id.0 as usize) else { return };
        if connection.end.is_some() {
            return;
        }
        if at < available.len() {
            if kept.is_empty() {
                connection.input = bytes[at..].to_vec();
            } else {
                if at > 0 {
                    kept = kept[at..].to_vec();
                }
                connection.input = kept;
            }
        }
        if self.is_early(id) {
            self.pause(id, Pause::Session);
        }
        self.count_input(id, now);
    }

    /// Whether the client has sent more than [`EARLY_BYTES`] before it has a session.
    fn is_early(&self, id: ConnId) -> bool {
        let connection = &self.connections[id.0 as usize];
        matches!(connection.phase, Phase::Connecting(_) | Phase::Checking(_))
            && connection.input.len() >= EARLY_BYTES
    }

    /// Handles the frame at the front of `rest`. Returns its length, or nothing if it is incomplete.
    fn take_frame(&mut self, id: ConnId, rest: &[u8], state: &State, now: Millis) -> Option<usize> {
        match &self.connections[id.0 as usize].phase {
            Phase::Fresh => self.take_first_frame(id, rest, state, now),
            // Requests behind the ConnectRequest wait for its answer.
            Phase::Connecting(_) | Phase::Checking(_) => None,
            // Input behind a four-letter word is dropped.
            Phase::Text => (!rest.is_empty()).then_some(rest.len()),
            Phase::Established => self.take_request(id, rest, state, now),
        }
    }

    fn take_request(&mut self, id: ConnId, rest: &[u8], state: &State, now: Millis) -> Option<usize> {
        if self.connections[id.0 as usize].arriving_watches.is_some() {
            return self.take_watches(id, rest, state, now);
        }
        if self.connections[id.0 as usize].arriving_read.is_some() {
            return self.take_long_request(id, rest, state, now);
        }
        if self.refuse_stranger(id, rest, now) {
            return Some(rest.len());
        }
        if let Some((header, body_len)) = self.long_set_watches(rest) {
            return self.begin_set_watches(id, header, body_len, state, now);
        }
        match frame::scan(rest, self.settings.max_frame) {
            frame::Scan::NeedMore(_) => None,
            frame::Scan::Frame(range) => {
                // This applies also to a connection without other requests: there may be thousands of them.
                if range.len() > LARGE_REQUEST && self.holds_much() {
                    self.pause(id, Pause::Room);
                    return None;
                }
                let end = range.end;
                self.handle_request(id, &rest[range], state, now);
                Some(end)
            }
            frame::Scan::Negative(_) => {
                self.close(id, ConnectionEnd::BadFrame);
                Some(rest.len())
            }
            frame::Scan::TooLong { len } => self.take_oversized(id, rest, len, now),
        }
    }

    fn has_room(&self) -> bool {
        // Long replies do not count: they wait for each other only.
        let outstanding = self.outstanding.saturating_sub(self.readings.len());
        outstanding < self.settings.outstanding_limit && self.held_bytes < self.held_limit()
    }

    /// [`FrontendSettings::held_limit`], or less while memory is scarce.
    fn held_limit(&self) -> usize {
        let share = usize::try_from(self.settings.admission.headroom() / HELD_SHARE).unwrap_or(usize::MAX);
        self.settings.held_limit.min(share.max(LEAST_HELD))
    }

    /// Whether large requests wait even on connections without other requests.
    fn holds_much(&self) -> bool {
        self.held_bytes >= self.held_limit().saturating_mul(HELD_TIMES_LARGE)
    }

    /// The reason why a connection cannot take one more request now.
    fn obstacle(&self, id: ConnId) -> Option<Pause> {
        let connection = &self.connections[id.0 as usize];
        if self.is_early(id) {
            Some(Pause::Session)
        } else if connection.output.len() > OUTPUT_HIGH_WATER || reading::is_backed_up(connection) {
            Some(Pause::Output)
        } else if self.has_much_unsent() {
            Some(Pause::SharedOutput)
        } else if connection.outstanding() > 0 && !self.has_room() {
            Some(Pause::Room)
        } else {
            None
        }
    }

    fn pause(&mut self, id: ConnId, why: Pause) {
        let connection = &mut self.connections[id.0 as usize];
        connection.was_paused = true;
        if connection.paused.replace(why).is_none() {
            connection.paused_at = self.paused.len();
            self.paused.push(id);
        }
        if why == Pause::Room && !connection.is_in_room_queue {
            connection.is_in_room_queue = true;
            self.room_queue.push_back(ConnToken { id, serial: connection.serial });
        }
        if why == Pause::SharedOutput {
            self.wait_for_shared_output(id);
        }
    }

    fn wait_for_shared_output(&mut self, id: ConnId) {
        let connection = &mut self.connections[id.0 as usize];
        if !connection.is_in_output_queue {
            connection.is_in_output_queue = true;
            self.output_queue.push_back(ConnToken { id, serial: connection.serial });
        }
    }

    /// Whether a waiting connection can go on.
    fn can_go_on(&self) -> bool {
        !self.has_much_unsent()
            && (!self.output_queue.is_empty()
                || (!self.room_queue.is_empty() && self.has_room())
                || self.can_grant_input())
    }

    fn unpause(&mut self, id: ConnId) {
        let connection = &mut self.connections[id.0 as usize];
        if connection.paused.take().is_some() {
            let at = connection.paused_at;
            self.paused.swap_remove(at);
            if let Some(moved) = self.paused.get(at) {
                self.connections[moved.0 as usize].paused_at = at;
            }
        }
    }

    /// Handles the inbox, and then requests that can go on because of it.
    fn resume(&mut self, now: Millis) {
        let state = self.state.clone();
        let state = state.read();
        self.drain_inbox(&state, now);
        self.settle(&state, now);
    }

    /// Whether this connection may still be served.
    fn lease_holds(&self, id: ConnId, now: Millis) -> bool {
        if self.settings.lease.holds_for_all(now) {
            return true;
        }
        let Some(connection) = self.connections.get(id.0 as usize) else { return true };
        if connection.is_read_only {
            // Read-only sessions are served only while there is no contact.
            return true;
        }
        let timeout_ms = match &connection.phase {
            Phase::Established => connection.timeout_ms,
            Phase::Checking(checking) => checking.timeout_ms,
            Phase::Connecting(connecting) => connecting.timeout_ms,
            Phase::Fresh | Phase::Text => return true,
        };
        self.settings.lease.holds(timeout_ms, now)
    }

    /// Closes connections whose lease is over (invariant 8b). To be called after everything that has arrived has been
    /// read: it counts as heard.
    fn judge_lease(&mut self, now: Millis) {
        if self.settings.lease.holds_for_all(now) || now < self.next_lease_look {
            return;
        }
        self.next_lease_look = now + LEASE_LOOK_MS;
        for id in self.connection_ids() {
            if self.connections[id.0 as usize].end.is_none() && !self.lease_holds(id, now) {
                self.close(id, ConnectionEnd::LeaseOver);
            }
        }
    }

    /// Has a connection wait until everything that was committed anywhere by now is applied here.
    fn await_barrier(&mut self, id: ConnId) {
        self.last_barrier += 1;
        self.new_barriers += 1;
        let serial = self.connections[id.0 as usize].serial;
        self.barriers.push_back((self.last_barrier, ConnToken { id, serial }));
        self.stats.barriers.set(self.barriers.len() as u64);
    }

    /// Runs all requests that can go on: first deferred ones, then those of connections that waited for room.
    fn settle(&mut self, state: &State, now: Millis) {
        loop {
            while let Some(id) = self.runnable.pop() {
                self.run_deferred(id, state, now);
            }
            if !self.has_much_unsent()
                && let Some(token) = self.output_queue.pop_front()
            {
                if self.is_current(token) {
                    self.connections[token.id.0 as usize].is_in_output_queue = false;
                    self.make_runnable(token.id);
                }
                continue;
            }
            if self.grant_input(state, now) {
                continue;
            }
            let Some(&token) = self.room_queue.front() else { break };
            let waits = self.is_current(token)
                && self.connections[token.id.0 as usize].paused == Some(Pause::Room)
                && self.connections[token.id.0 as usize].end.is_none();
            if waits && !self.has_room() {
                break;
            }
            self.room_queue.pop_front();
            if self.is_current(token) {
                self.connections[token.id.0 as usize].is_in_room_queue = false;
            }
            if waits {
                self.go_on(token.id, state, now);
            }
        }
        self.stats.outstanding.set(self.outstanding as u64);
    }

    /// Goes on with a connection's received bytes, and reads from it again, if no obstacle is left.
    fn go_on(&mut self, id: ConnId, state: &State, now: Millis) {
        let connection = &self.connections[id.0 as usize];
        if connection.end.is_some() || connection.paused == Some(Pause::Stopping) {
            return;
        }
        let was_paused = connection.paused.is_some();
        if was_paused {
            if let Some(why) = self.obstacle(id) {
                return self.pause(id, why);
            }
            self.unpause(id);
            self.connections[id.0 as usize].share.resumed(now);
        }
        self.feed(id, &[], state, now);
        self.feed_translated(id, state, now);
        if was_paused && self.wants_read(id) {
            self.effects.push(Effect::Resume(id));
        }
    }
}

#[cfg(test)]
mod tests;
