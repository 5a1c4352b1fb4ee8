//! The event loop around [`ostler_engine::Core`], which dispatches the core's effects to the other threads.
//! [`CoreSender`](crate::combiner::CoreSender) decides which thread runs it. An iteration waits for no client and no
//! fsync, so neither can delay heartbeats.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, SyncSender};
use std::time::Duration;

use bytes::Bytes;
use ostler_diagnosis::Cause;
use ostler_diagnosis::events::BurstKind;
use ostler_engine::identity::DISCARD;
use ostler_engine::{
    Core, CoreEffect, CoreError, CoreNotice, CoreStatus, Expansion, Recorder, SessionEnd, SharedState,
};
use ostler_node::{CoreSchedule, LogPurge, SnapshotRequest, ticket_from};
use ostler_peers::{Delivery, PeerEvent, PeerStatus, Peers, Sent};
use ostler_platform::clock;
use ostler_platform::log_throttle::LogThrottle;
use ostler_replication::{LogRead, LogReadOutcome, SnapshotOffer};
use ostler_storage::SnapshotStore;
use ostler_tree::EndCause;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{LogIndex, NodeId, ServerId};
use parking_lot::Mutex;

use crate::client_io::acceptor::AcceptorHandle;
use crate::combiner::{CoreTask, FollowUp, RunBy};
use crate::core::peer_addresses::PeerAddressBook;
use crate::core::rejoin::Rejoin;
use crate::core::server_lines::LinesTask;
use crate::disk::log_writer::LogWriterHandle;
use crate::disk::membership_writer::MembershipWatch;
use crate::disk::snapshots::SnapshotJob;
use crate::faults::Transfer;
use crate::limits::admission::ResourceLimits;
use crate::messages::{CoreEvent, DownloadEvent, SnapshotRequester, WorkerHandle};
use crate::session_log;
use crate::stats::{CoreStats, EntryTimer};

/// Pacing delays a requested snapshot by at most this time, because callers have timeouts.
const PACED_REQUEST_MS: Millis = Millis(10_000);
/// A snapshot is paced until its old versions take this fraction of the memory from which writes wait.
const PACED_STASH_DIVISOR: u64 = 8;
/// Timeout for the leadership transfer of a stopping leader.
const HAND_OVER_MS: Millis = Millis(1_500);

/// Timeout for flushing the log at shutdown, after every client has its reply.
const STOP_MS: Millis = Millis(3_000);

/// Arguments of [`CoreThread::new`].
pub struct CoreParts {
    pub events: Receiver<CoreEvent>,
    pub core: Core,
    pub log: LogWriterHandle,
    pub snapshots: Sender<SnapshotJob>,
    /// Receives the results of requested snapshots.
    pub downloads: Sender<DownloadEvent>,
    pub store: SnapshotStore,
    pub state: SharedState,
    /// Supplies the local memory and disk state, and receives that of the other servers.
    pub resources: Arc<ResourceLimits>,
    /// One per frontend, by its id.
    pub workers: Vec<WorkerHandle>,
    /// Links to the other servers; `None` if the server can have no peers.
    pub peers: Option<(Arc<Peers>, Arc<PeerAddressBook>)>,
    /// Detects membership changes.
    pub membership: MembershipWatch,
    /// State of this server, for reports.
    pub status: Arc<Mutex<CoreStatus>>,
    /// Counters of this thread, for reports.
    pub stats: Arc<CoreStats>,
    /// Records how the connections of sessions ended.
    pub recorder: Arc<Recorder>,
    /// Length of a Raft tick.
    pub tick_ms: Millis,
    /// Notified once, when the server starts serving sessions.
    pub serving: SyncSender<()>,
    pub rejoin: Rejoin,
}

pub struct CoreThread {
    events: Receiver<CoreEvent>,
    /// Whether events are left for the next iteration.
    has_events: bool,
    by: RunBy,
    /// Follow-up for the thread that runs this iteration.
    follow_up: FollowUp,
    /// Slow effects, deferred to the core thread.
    deferred: Vec<CoreEffect>,
    schedule: CoreSchedule,
    is_stopping: bool,
    /// Deadline at which the core stops even if the log is not durable.
    stop_by: Option<MonoTime>,
    core: Core,
    log: LogWriterHandle,
    log_reads: Option<Sender<LogRead>>,
    purge: LogPurge,
    snapshots: Sender<SnapshotJob>,
    archive: Sender<DownloadEvent>,
    /// Clients that wait for the next snapshot, and clients that wait for the one being written.
    snapshot_requesters: Vec<SnapshotRequester>,
    requesters_in_progress: Vec<SnapshotRequester>,
    /// The time since which there have been such clients.
    requested_at: Option<MonoTime>,
    store: SnapshotStore,
    state: SharedState,
    resources: Arc<ResourceLimits>,
    workers: Vec<WorkerHandle>,
    peers: Option<(Arc<Peers>, Arc<PeerAddressBook>)>,
    membership: MembershipWatch,
    lines: Option<LinesTask>,
    acceptor: Option<AcceptorHandle>,
    /// The last reason that `log_expansion` has seen.
    expansion: Option<Expansion>,
    status: Arc<Mutex<CoreStatus>>,
    stats: Arc<CoreStats>,
    recorder: Arc<Recorder>,
    /// The time of the newest log entry that was applied, Unix milliseconds.
    newest_ms: i64,
    timer: EntryTimer,
    /// Notified once, when the server starts serving sessions.
    serving: Option<SyncSender<()>>,
    /// Deadline and reply channel of a leadership transfer in progress.
    handing_over: Option<(MonoTime, SyncSender<()>)>,
    is_log_abandoned: bool,
    /// Number of consecutive snapshots that were not completed.
    failed_snapshots: u32,
    /// Server id of each node that has connected.
    servers: BTreeMap<NodeId, ServerId>,
    /// The links that have been reported to the core as up, by node.
    links: BTreeMap<NodeId, u64>,
    quota_log: LogThrottle<()>,
    rejoin: Rejoin,
}

impl CoreThread {
    pub fn new(parts: CoreParts) -> CoreThread {
        let CoreParts {
            events,
            core,
            log,
            snapshots,
            downloads: archive,
            store,
            state,
            resources,
            workers,
            peers,
            membership,
            status,
            stats,
            recorder,
            tick_ms,
            serving,
            rejoin,
        } = parts;
        if peers.is_some() {
            stats.leader(false, clock::now());
        }
        CoreThread {
            events,
            has_events: false,
            by: RunBy::OwnThread,
            follow_up: FollowUp::default(),
            deferred: Vec::new(),
            schedule: CoreSchedule::new(tick_ms, clock::now()),
            is_stopping: false,
            stop_by: None,
            core,
            log,
            log_reads: None,
            purge: LogPurge::default(),
            snapshots,
            archive,
            snapshot_requesters: Vec::new(),
            requesters_in_progress: Vec::new(),
            requested_at: None,
            store,
            state,
            resources,
            workers,
            peers,
            membership,
            status,
            stats,
            recorder,
            lines: None,
            acceptor: None,
            expansion: None,
            newest_ms: i64::MAX,
            timer: EntryTimer::default(),
            serving: Some(serving),
            handing_over: None,
            is_log_abandoned: false,
            failed_snapshots: 0,
            servers: BTreeMap::new(),
            links: BTreeMap::new(),
            quota_log: LogThrottle::default(),
            rejoin,
        }
    }

    /// Opens the client ports that `reconfig` gives this server.
    pub fn open_client_ports_with(&mut self, acceptor: AcceptorHandle) {
        self.acceptor = Some(acceptor);
    }

    /// Sets the `server.N` lines that are compared with the membership.
    pub fn watch_lines(&mut self, lines: Option<LinesTask>) {
        self.lines = lines;
    }

    /// Sets the thread that reads the log for lagging followers. Without one, they receive snapshots.
    pub fn read_log_with(&mut self, reader: Sender<LogRead>) {
        self.log_reads = Some(reader);
    }
}

impl CoreTask for CoreThread {
    fn iterate(&mut self, by: RunBy) -> FollowUp {
        (self.by, self.follow_up) = (by, FollowUp::default());
        let now = clock::now();
        let is_inline = by != RunBy::OwnThread;
        self.schedule.catch_up(&mut self.core, now);
        let mut budget = CoreSchedule::events(is_inline);
        while budget > 0
            && let Ok(event) = self.events.try_recv()
        {
            self.is_stopping |= self.handle(event, now);
            budget -= 1;
        }
        self.has_events = budget == 0;
        let is_tick = self.schedule.tick(&mut self.core, is_inline, now);
        if is_tick {
            self.exchange_memory_state(now);
            self.exchange_disk_state(now);
        }
        if is_tick || self.is_stopping {
            self.log.budget().update_pacing(self.is_snapshot_urgent(now));
        }
        // A snapshot in the middle of the replay would free only a part of the log.
        let is_replayed = self.core.is_serving() || !self.core.has_backlog();
        if is_replayed && self.log.budget().is_snapshot_due(self.core.applied().0, now) {
            self.core.request_snapshot();
        }
        if !is_inline {
            std::mem::take(&mut self.deferred).into_iter().for_each(|effect| self.perform(effect));
        }
        self.core.set_timing(clock::now_us(), self.log.write_us());
        self.advance(now);
        self.hand_over(now);
        if is_tick {
            *self.status.lock() = self.core.status();
            self.purge_log();
            self.watch_membership(now);
            self.check_lines(now);
            self.log_expansion();
        } else if self.is_stopping {
            self.check_lines(now);
        }
        if self.follow_up.has_rounds && !matches!(by, RunBy::Inline(Some(_))) {
            self.log.wake();
        }
        self.follow_up
    }

    fn next_iteration(&self) -> MonoTime {
        if self.has_events || !self.deferred.is_empty() {
            return MonoTime::ZERO;
        }
        let now = clock::now();
        let next = self.schedule.next(&self.core, now);
        if self.is_stopping { next.min(now + Millis(1)) } else { next }
    }

    fn short_deadline_us(&self) -> Option<u64> {
        self.core.proposal_deadline_us()
    }

    fn has_stopped(&mut self) -> bool {
        if !self.is_stopping || self.core.will_resume_command() {
            return false;
        }
        let now = clock::now();
        let stop_by = *self.stop_by.get_or_insert(now + STOP_MS);
        // The leader may keep sending entries. They can be dropped, because this server has not acknowledged them.
        self.core.is_durable() || self.is_log_abandoned || now >= stop_by
    }
}

impl CoreThread {
    /// Handles one event; returns whether it is time to stop.
    fn handle(&mut self, event: CoreEvent, now: MonoTime) -> bool {
        match event {
            CoreEvent::Frontend(requests) => self.core.receive(requests, now),
            CoreEvent::Peer(event) => self.peer(event, now),
            CoreEvent::ServerLines(lines) => {
                if let Some((_, address_book)) = &self.peers {
                    address_book.book().lock().edit(lines);
                }
            }
            CoreEvent::Persisted(number) => {
                if self.timer.is_following() {
                    self.timer.persisted(&self.stats.replication, number, clock::now_us());
                }
                self.core.persisted(number);
            }
            CoreEvent::LogRead(read, outcome) => self.core.log_read(read, outcome),
            CoreEvent::SaveSnapshot(requester) => {
                self.snapshot_requesters.push(requester);
                self.requested_at.get_or_insert(now);
                self.core.request_snapshot();
            }
            CoreEvent::SnapshotDone { offer, log_may_go_up_to } => {
                if !self.requesters_in_progress.is_empty() {
                    let requesters = std::mem::take(&mut self.requesters_in_progress);
                    self.requested_at.take_if(|_| self.snapshot_requesters.is_empty());
                    let index = offer.as_ref().map(|offer| offer.index);
                    // The download thread runs until shutdown.
                    let _ = self.archive.send(DownloadEvent::Written(requesters, index));
                }
                self.purge_log();
                self.log.budget().snapshot_ended(offer.as_ref().map(|offer| offer.index.0), now);
                self.log.wake();
                self.failed_snapshots =
                    if offer.is_some() { 0 } else { self.failed_snapshots.saturating_add(1) };
                match offer {
                    Some(offer) => self.core.snapshot_written(offer),
                    None => self.core.snapshot_failed(),
                }
                if let Some(up_to) = log_may_go_up_to {
                    self.purge.cover(up_to);
                    self.log.budget().log_covered(up_to);
                    self.purge_log();
                }
            }
            CoreEvent::ExpediteStartup { campaigns } => self.core.expedite_startup(campaigns, now),
            CoreEvent::RetrySnapshot => self.core.request_snapshot(),
            CoreEvent::SnapshotRestored { index, state } => match state {
                Some(state) => {
                    let fetched = self.core.snapshot_fetched(index, state);
                    self.exit_on_error(fetched);
                }
                None => self.core.fetch_failed(index),
            },
            CoreEvent::Deadlines(sessions, reply) => {
                let from_now = |session| Some((self.core.deadline_of(session, now)?.since(now), session));
                let _ = reply.send(sessions.into_iter().filter_map(from_now).collect());
            }
            CoreEvent::Pulse(reply) => {
                let _ = reply.send(());
            }
            CoreEvent::ResetProposals => {
                self.core.reset_proposals();
                *self.status.lock() = self.core.status();
            }
            CoreEvent::HandOver(reply) => self.handing_over = Some((now + HAND_OVER_MS, reply)),
            // The requester may have timed out.
            CoreEvent::MoveLeader(to, reply) => _ = reply.send(self.core.move_leader(to, now)),
            CoreEvent::SetDrained(is_drained, reply) => {
                let _ = reply.send(self.core.set_drained(is_drained, now));
            }
            CoreEvent::Stop => {
                self.log.abandon_if_full();
                return true;
            }
            CoreEvent::LogAbandoned => self.is_log_abandoned = true,
        }
        false
    }

    fn purge_log(&mut self) {
        self.log.budget().set_durable(self.core.durable().0);
        if let Some(up_to) = self.purge.take_due(&self.core) {
            self.log.purge(up_to);
        }
    }

    fn peer(&mut self, event: PeerEvent, now: MonoTime) {
        match event {
            PeerEvent::Up { hello, link, version, standing } => {
                let (node, server) = (NodeId(hello.from.node_id), hello.from.server_id);
                self.servers.insert(node, server);
                tracing::info!(
                    server = server.get(),
                    %node,
                    version,
                    "peer connection established"
                );
                self.links.insert(node, link);
                self.resources.faults().set_refusing(server, false);
                self.rejoin.is_here(server);
                self.core.link_up(node, server, version, now);
                // The server may serve before the next tick, and refuses writes if it is full and knows of no space elsewhere.
                self.exchange_disk_state(now);
                if let PeerStatus::NotMember { index } = standing {
                    self.core.handle_not_member(node, LogIndex(index));
                }
            }
            PeerEvent::Down { server_id, node_id } => {
                tracing::info!(server = server_id.get(), "peer disconnected");
                self.links.remove(&NodeId(node_id));
                self.core.link_down(NodeId(node_id), false, now);
            }
            PeerEvent::Gone { server_id, node_id } => {
                tracing::info!(server = server_id.get(), "peer is down: connection refused");
                self.resources.faults().set_refusing(server_id, true);
                if let Some((_, address_book)) = &self.peers {
                    address_book.book().lock().exited(server_id);
                }
                self.core.link_down(NodeId(node_id), true, now);
            }
            PeerEvent::Heard { hello, is_trusted, standing } => {
                let from = &hello.from;
                if from.cluster_id.is_none() && standing.is_some() {
                    self.core.peer_without_cluster(from.server_id);
                }
                match (from.cluster_id, is_trusted) {
                    (None, true)
                        if !ostler_node::may_join(from.server_id, &from.members, &self.state.read()) => {}
                    (None, true) => {
                        self.core.uninitialized_peer(from.server_id, NodeId(from.node_id), now);
                        if self.lines.as_ref().is_some_and(LinesTask::admits_prospects)
                            && ostler_node::may_be_prospective(&from.members)
                        {
                            self.core.prospective_peer(from.server_id, NodeId(from.node_id), now);
                        }
                    }
                    (None, false) => self.core.unauthenticated_peer(from.server_id, now),
                    (Some(_), _) => {}
                }
            }
            PeerEvent::Elsewhere { server_id, cluster_id } => {
                self.rejoin.is_elsewhere(server_id, cluster_id, &self.core.status());
            }
            PeerEvent::OtherCluster { server_id, has_leader } => {
                self.resources.faults().other_cluster.set(format!(
                    "it has no quorum, and server {server_id} belongs to another cluster or has a copy of its data; to keep \
                     this data, on server {server_id}, {DISCARD}. To keep that server's, do that here"
                ));
                self.core.peer_in_other_cluster(server_id, has_leader, now);
            }
            PeerEvent::Unreachable { reason } => self.resources.faults().refused.set(reason),
            PeerEvent::Misplaced { reason } => self.resources.faults().misplaced.set(reason),
            PeerEvent::Frames { server_id, node_id, frames, credit } => {
                let node = NodeId(node_id);
                self.servers.insert(node, server_id);
                if frames.is_empty() {
                    self.core.receiving(node, now);
                }
                for frame in frames {
                    let taken = self.core.frame(node, frame, now);
                    self.exit_on_error(taken);
                }
                drop(credit);
            }
            PeerEvent::SnapshotProgress { ticket, received, .. } => tracing::info!(
                index = ticket.index,
                received,
                of = ticket.file_bytes,
                "fetching the leader's snapshot"
            ),
            PeerEvent::SnapshotFetched { ticket, file, .. } => {
                let (file, resources) = (Box::new(file), self.resources.clone());
                let _ = self.snapshots.send(SnapshotJob::Restore { ticket, file, resources });
            }
            PeerEvent::SnapshotFailed { ticket, error, .. } => {
                tracing::warn!(index = ticket.index, %error, "failed to fetch the leader's snapshot; waiting for the next offer");
                self.core.fetch_failed(LogIndex(ticket.index));
            }
        }
    }

    /// Whether a slow snapshot would cost more than the latency of writes.
    fn is_snapshot_urgent(&self, now: MonoTime) -> bool {
        let memory = self.resources.memory();
        self.is_stopping
            || self.failed_snapshots > 0
            || self.requested_at.is_some_and(|at| now.since(at) >= PACED_REQUEST_MS)
            || self.core.is_snapshot_awaited()
            || self.core.is_installing_snapshot()
            || memory.is_short()
            || self.state.read().stash_bytes() > memory.stash_budget() / PACED_STASH_DIVISOR
    }

    /// Exchanges the memory state with the other servers.
    fn exchange_memory_state(&mut self, now: MonoTime) {
        let memory = self.resources.memory();
        self.core.update_memory_shortage(memory.is_short(), now);
        self.core.update_capacity(memory.capacity(), now);
        self.core.set_stash_budget(memory.stash_budget());
        memory.set_short_peer(self.core.short_of_memory());
    }

    /// Exchanges the state of the log's disk with the other servers.
    fn exchange_disk_state(&mut self, now: MonoTime) {
        match self.core.update_disk_space(!self.resources.has_log_space(), now) {
            Some(true) => tracing::warn!(
                "the log cannot grow here, because its disk is full or far behind, and a quorum of other servers has \
                 space: clients are disconnected so that they move there"
            ),
            Some(false) => tracing::info!("clients are accepted again"),
            None => {}
        }
        self.resources.set_space_elsewhere(self.core.space_elsewhere());
        self.resources.set_log_full_elsewhere(self.core.full_voter_in_quorum());
    }

    fn watch_membership(&mut self, now: MonoTime) {
        let Some((peers, address_book)) = &self.peers else { return };
        let conflicts = address_book.book().lock().take_conflicts();
        for (server, conflict) in conflicts {
            self.core.record_conflict(server, conflict, now);
        }
        address_book.observe(&self.status.lock(), peers, now);
        address_book.update_peers(peers);
        let isolation = address_book.isolation(now);
        if self.resources.faults().set_isolation(isolation.as_ref())
            && let Some(reason) = isolation
        {
            tracing::warn!("this server has no quorum: {reason}");
        }
        self.membership.observe(self.state.read().membership());
        self.membership.rewrite(address_book.book());
        // Until it serves, the server may be replaying older memberships.
        if let Some(acceptor) = self.acceptor.as_ref().filter(|_| self.core.is_serving())
            && let Some(port) = self.membership.take_new_port()
        {
            acceptor.open(port);
        }
    }

    fn check_lines(&mut self, now: MonoTime) {
        if let Some(lines) = &mut self.lines {
            lines.run_if_due(&mut self.core, &self.state, self.resources.faults(), now);
        }
    }

    /// Logs a new reason for waiting in the expansion of a single server.
    fn log_expansion(&mut self) {
        let expansion = self.status.lock().expansion.clone().filter(|it| *it != Expansion::Discovering);
        if expansion != self.expansion {
            expansion
                .iter()
                .for_each(|it| tracing::warn!("this server does not serve: {}", it.describe(true)));
            self.expansion = expansion;
        }
    }

    fn hand_over(&mut self, now: MonoTime) {
        if let Some((until, reply)) = &self.handing_over
            && (!self.core.hand_over() || now >= *until)
        {
            // The requester may have timed out.
            let _ = reply.send(());
            self.handing_over = None;
        }
    }

    /// Advances the core and dispatches its effects.
    fn advance(&mut self, now: MonoTime) {
        let applied = self.core.applied();
        let is_inline = self.by != RunBy::OwnThread;
        let advanced = CoreSchedule::advance(&mut self.core, is_inline, now, clock::wall_ms());
        self.exit_on_error(advanced);
        if let Some(length) = self.core.take_stall() {
            self.resources.faults().count(BurstKind::Stall, length.get(), None);
        }
        if self.core.applied() != applied {
            self.record_propagation();
        }
        let effects = self.core.take_effects();
        // Published before the frontends are woken: a client that gets the reply to a reconfig may ask for the role next.
        if effects.iter().any(changes_role) {
            *self.status.lock() = self.core.status();
        }
        let mut outgoing: Option<(NodeId, Delivery, Vec<Bytes>)> = None;
        for effect in effects {
            if let CoreEffect::Send { node, frame, must_deliver } = effect {
                let delivery = if must_deliver { Delivery::OrBreak } else { Delivery::MayDrop };
                match &mut outgoing {
                    Some((to, how, frames)) if (*to, *how) == (node, delivery) => frames.push(frame),
                    _ => {
                        self.send(outgoing.replace((node, delivery, vec![frame])));
                    }
                }
                continue;
            }
            self.send(outgoing.take());
            self.perform(effect);
        }
        self.send(outgoing);
        if self.timer.is_following() {
            let linked = |node| self.links.get(&node).and(self.servers.get(&node)).copied();
            self.timer.advanced(&self.stats.replication, &self.core.status(), linked, clock::now_us());
        }
        for read in self.core.take_log_reads() {
            if self.log_reads.as_ref().is_none_or(|reader| reader.send(read).is_err()) {
                self.core.log_read(read, LogReadOutcome::Unreadable);
            }
        }
        let over_quota = self.core.take_over_quota();
        if !over_quota.is_empty() && self.core.is_serving() {
            session_log::over_quota(&over_quota, &mut self.quota_log);
            let state = self.state.read();
            let refusals = over_quota.iter().filter(|quota| quota.hard && state.enforces_quota(&quota.path));
            self.stats.count_quota_refusals(refusals);
        }
        if self.core.is_serving()
            && let Some(serving) = self.serving.take()
        {
            *self.status.lock() = self.core.status();
            // The main thread waits only for this.
            let _ = serving.send(());
        }
    }

    /// Records the time from proposal to application of the newest applied entry.
    fn record_propagation(&mut self) {
        let time_ms = self.state.read().time_ms();
        // Some entries have no timestamp, and replayed entries are old.
        let is_new = std::mem::replace(&mut self.newest_ms, time_ms) < time_ms;
        if is_new && self.core.is_serving() {
            let took_ms = clock::wall_ms().saturating_sub(time_ms);
            // The leader's clock may be ahead.
            self.stats.propagation.record(Duration::from_millis(took_ms.try_into().unwrap_or(0)));
        }
    }

    fn send(&mut self, outgoing: Option<(NodeId, Delivery, Vec<Bytes>)>) {
        let (Some((node, delivery, frames)), Some((peers, _))) = (outgoing, &self.peers) else { return };
        let Some(&link) = self.links.get(&node) else { return };
        if peers.send_on(link, node.0, frames, delivery) == Sent::Full {
            self.core.unreachable(node);
        }
    }

    fn perform(&mut self, effect: CoreEffect) {
        match effect {
            CoreEffect::Send { .. } => unreachable!("sent together"),
            CoreEffect::Persist(round) => {
                // Entries are old while this server catches up after its start.
                if self.peers.is_some() && self.core.is_serving() {
                    let wall_ms = (!self.core.is_leader()).then_some(clock::wall_ms);
                    self.timer.writing(&self.stats.replication, &round, wall_ms, clock::now_us());
                }
                self.log.push(round);
                self.follow_up.has_rounds = true;
            }
            CoreEffect::Wake(frontend) if self.by == RunBy::Inline(Some(frontend)) => {
                self.follow_up.has_inbox_work = true;
            }
            CoreEffect::Wake(frontend) => self.workers[frontend.0 as usize].wake(),
            CoreEffect::WriteSnapshot { term, index, membership, is_ahead_of_log } => {
                // From here on, applying entries retains old records until the snapshot walk has reached them.
                let mut state = self.state.write();
                let request = SnapshotRequest::begin(&mut state, (index, term), membership, is_ahead_of_log);
                state.limit_stash(self.resources.memory().stash_limit(self.failed_snapshots));
                drop(state);
                self.log.budget().snapshot_began(clock::now());
                self.requesters_in_progress.append(&mut self.snapshot_requesters);
                // The snapshot thread outlives the core.
                let _ = self.snapshots.send(SnapshotJob::Write(request));
            }
            // Deferred, because it creates a file.
            effect @ CoreEffect::FetchSnapshot { .. } if self.by != RunBy::OwnThread => {
                self.deferred.push(effect)
            }
            CoreEffect::FetchSnapshot { node, offer } => self.fetch(node, &offer),
            CoreEffect::Discard(state) => {
                // Dropping millions of znodes takes a while.
                let _ = self.snapshots.send(SnapshotJob::Discard(state));
            }
            CoreEffect::Notice(news) => self.handle_news(news),
        }
    }

    fn fetch(&mut self, node: NodeId, offer: &SnapshotOffer) {
        let server = self.servers.get(&node).copied();
        let ready = self
            .peers
            .as_ref()
            .zip(server)
            .and_then(|((peers, _), server)| Some((peers, server, ticket_from(offer)?)));
        let Some((peers, server, ticket)) = ready else {
            return self.core.fetch_failed(offer.index);
        };
        // The snapshot thread outlives the core.
        let _ = self.snapshots.send(SnapshotJob::FreeSpace(ticket.file_bytes));
        match self.store.receive(ticket.index) {
            Ok(file) => peers.fetch_snapshot(server, node.0, ticket, file),
            Err(error) => {
                tracing::error!(%error, "failed to create a file for the leader's snapshot");
                self.core.fetch_failed(offer.index);
            }
        }
    }

    fn handle_news(&mut self, news: CoreNotice) {
        if let CoreNotice::Installed { index } = &news {
            self.log.budget().snapshot_installed(index.0);
            self.log.wake();
        }
        // During replay, a previous run has already logged this.
        if let CoreNotice::SessionEnded(end) = &news {
            if self.core.is_serving() {
                session_log::session_ended(end);
                self.count_session_end(end);
            }
            return;
        }
        if let CoreNotice::Transferred { to, term, reason } = news {
            self.resources.faults().transferred(Transfer { to, term, reason, at_ms: clock::wall_ms() });
        }
        if let CoreNotice::PeerDiverged { .. } = &news {
            self.stats.peer_diverged();
        }
        if let CoreNotice::Leader { leader, .. } = &news
            && self.peers.is_some()
        {
            self.stats.leader(leader.is_some(), clock::now());
        }
        session_log::news(&news);
        if matches!(news, CoreNotice::Removed) {
            self.rejoin.removed();
        }
        if let CoreNotice::Diverged { index, ours, expected } = news {
            let why = format!(
                "after log entry {index} this server's state (digest {ours:016x}) differs from that of \
                 most servers ({expected:016x}), so it stops serving; please report this as a bug, with a \
                 copy of the data"
            );
            self.rejoin.die(&why);
        }
    }

    /// Terminates the process on a fatal error of the core.
    fn exit_on_error(&self, result: Result<(), CoreError>) {
        if let Err(error) = result {
            self.rejoin.stopped(&error);
        }
    }

    fn count_session_end(&self, end: &SessionEnd) {
        if self.status.lock().is_leader {
            self.stats.session_ended(end.cause);
        }
        if end.cause == EndCause::Expired && end.owner == self.recorder.server() {
            let inferred = || self.recorder.last_end(end.session).map_or(Cause::Unknown, Cause::of_last_end);
            self.stats.session_expired(
                end.finding.map_or_else(inferred, |finding| Cause::of_finding(finding.name())),
            );
        }
    }
}

fn changes_role(effect: &CoreEffect) -> bool {
    matches!(
        effect,
        CoreEffect::Notice(
            CoreNotice::Nodes(_)
                | CoreNotice::Leader { .. }
                | CoreNotice::Installed { .. }
                | CoreNotice::Removed
        )
    )
}

#[cfg(test)]
pub mod tests;
