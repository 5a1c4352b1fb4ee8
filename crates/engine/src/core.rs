//! The consensus side of one server. The caller reports events and the time, and performs the [`CoreEffect`]s. A single server
//! uses the same code path as a larger ensemble.
//!
//! [`Core`] routes each event to Raft, to the local [`Replica`] and to its parts, the modules below. A part has private state and
//! never names the core: it gets what it needs as arguments.
//!
//! | job | parts |
//! |---|---|
//! | other servers | `peers`, `announcements`, `agreement`, `shortage`, `capacities`, `disk_space` |
//! | elections | `role`, `failover`, `backoff`, `placement` |
//! | the path of a write | `forwarder`, `proposer`, `clock`, `durability`, `committed`, `snapshots` |
//! | sessions | `session_reports`, `findings` |
//! | members | `reconfiguration`, `pending_change`, `edited_lines`, `expansion`, `addresses`, `feature_level` |
//! | monitoring, and the input of `placement` | `service`, `disk_lags`, `log_syncs` |

mod addresses;
mod agreement;
mod announcements;
mod backoff;
mod capacities;
mod clock;
mod committed;
mod disk_lags;
mod disk_space;
mod durability;
mod edited_lines;
mod effects;
mod expansion;
mod failover;
mod feature_level;
mod findings;
mod forwarder;
#[cfg(any(test, feature = "simulation"))]
mod leak_check;
mod log_syncs;
mod peers;
mod pending_change;
mod placement;
mod proposer;
mod reconfiguration;
mod role;
mod service;
mod session_reports;
mod settings;
mod shortage;
mod snapshots;
mod status;
mod view;

use std::sync::Arc;

use bytes::Bytes;
use ostler_recorder::STALL_MS;
use ostler_replication::{
    EntryKind, LogRead, LogReadOutcome, Output, PeerMessage, Replicator, SnapshotOffer,
};
use ostler_tree::{Command, Moment, ServerLines, Settings, State};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{LogIndex, NodeId, ServerId, SessionId, Slot};

use crate::codec::batch::ends_and_attaches;
use crate::identity::{Conflict, Conflicts};
use crate::leader::Leader;
use crate::leader::expiry::Leases;
use crate::peer::{PeerFrame, Report};
use crate::placement::{Move, MoveRefusal, TransferReason};
use crate::replica::{ApplyBudget, FrontendRequests, Replica, SlowCommands};
use crate::service::{Degradation, ServiceView};
use crate::shared::ensemble_view::Capacity;
use crate::stalls::StallDetector;
use crate::{BetweenSteps, Lease};
use addresses::Addresses;
use agreement::Agreement;
use backoff::Backoff;
use capacities::Capacities;
use clock::LogClock;
use committed::CommittedEntries;
use disk_space::{Backlog, DiskSpace};
use durability::{AppliedZxids, BacklogPressure, PendingRounds};
use edited_lines::EditedLines;
use effects::Effects;
use expansion::ExpansionProgress;
use failover::Campaigns;
use findings::SharedFindings;
use forwarder::Forwarder;
use log_syncs::LogSyncs;
use peers::Peers;
use placement::Placement;
use proposer::Proposer;
use reconfiguration::Action;
use role::{Leadership, Role};
use service::Measurements;
use session_reports::SessionReports;
use shortage::Shortage;
use snapshots::Snapshots;

pub use disk_space::SpaceElsewhere;
pub use effects::{CoreEffect, CoreError, CoreNotice, Persist};
pub use expansion::Expansion;
pub use settings::CoreSettings;
pub use status::CoreStatus;

/// Number of apply slices after which the core yields so that messages to other servers are sent. A slice takes a
/// fraction of a millisecond, so the total is well below the election timeout.
const APPLY_BUDGET_SLICES: usize = 1_000;
/// The same for slow commands. Slices do not measure the time that frontends take for their events.
const APPLY_BUDGET_SLOW: u8 = 8;

/// Borrows a [`View`](view::View). A method would borrow the whole core, including the part that is being called.
macro_rules! view {
    ($core:expr) => {
        &$crate::core::view::View {
            settings: &$core.settings,
            replicator: &$core.replicator,
            replica: &$core.replica,
            peers: &$core.peers,
            lease: &$core.lease,
            is_serving: $core.is_serving(),
        }
    };
}

/// The consensus state machine of one server. See the module documentation.
pub struct Core {
    settings: CoreSettings,
    replicator: Replicator,
    replica: Replica,
    lease: Arc<Lease>,
    effects: Effects,

    peers: Peers,
    agreement: Agreement,
    memory: Shortage,
    capacities: Capacities,
    disk_space: DiskSpace,

    role: Role,
    campaigns: Campaigns,
    backoff: Backoff,
    placement: Placement,

    forwarder: Forwarder,
    proposer: Proposer,
    clock: LogClock,
    rounds: PendingRounds,
    backlog_pressure: BacklogPressure,
    applied_zxids: AppliedZxids,
    committed: CommittedEntries,
    snapshots: Snapshots,

    reports: SessionReports,
    findings: SharedFindings,

    edited_lines: EditedLines,
    expansion: ExpansionProgress,
    addresses: Addresses,
    /// A removed server serves no clients, and can be added again with its disk.
    is_removed: bool,

    service: Measurements,
    log_syncs: LogSyncs,
    stalls: StallDetector,
    /// The length of the last stall, until it is taken.
    last_stall: Option<Millis>,
}

/// The main loop.
impl Core {
    /// Creates a core from a recovered log and state. `frontends` is the number of frontends that report to it.
    pub fn new(
        settings: CoreSettings,
        replicator: Replicator,
        replica: Replica,
        lease: Arc<Lease>,
        frontends: usize,
        now: MonoTime,
    ) -> Core {
        let own = replicator.node_id();
        let clock = LogClock::new(&replica.state().read(), now);
        let committed = CommittedEntries::after(replica.state().read().applied_index());
        let mut core = Core {
            effects: Effects::default(),
            peers: Peers::new(own),
            agreement: Agreement::default(),
            memory: Shortage::default(),
            capacities: Capacities::default(),
            disk_space: DiskSpace::default(),
            role: Role::new(own, replicator.term()),
            campaigns: Campaigns::default(),
            backoff: Backoff::default(),
            placement: Placement::default(),
            forwarder: Forwarder::default(),
            proposer: Proposer::default(),
            clock,
            rounds: PendingRounds::default(),
            backlog_pressure: BacklogPressure::default(),
            applied_zxids: AppliedZxids::default(),
            committed,
            snapshots: Snapshots::default(),
            reports: SessionReports::new(frontends, replica.nonce(), now),
            findings: SharedFindings::default(),
            edited_lines: EditedLines::default(),
            expansion: ExpansionProgress::new(now),
            addresses: Addresses::default(),
            is_removed: false,
            service: Measurements::default(),
            log_syncs: LogSyncs::default(),
            // The time until the first iteration belongs to the start.
            stalls: StallDetector::new(MonoTime::MAX),
            last_stall: None,
            settings,
            replicator,
            replica,
            lease,
        };
        core.nodes_changed();
        core.check_own_membership(core.replica.removed_in_replay.contains(&own));
        core.measure_state();
        core.publish_service(now);
        if core.replicator.is_alone() {
            core.replicator.campaign();
        }
        core
    }

    /// Accepts a frontend's commands, handshakes and session activity.
    pub fn receive(&mut self, requests: FrontendRequests, now: MonoTime) {
        let FrontendRequests { frontend, commands, handshakes, touches, heard_through, barrier, installs } =
            requests;
        self.reports.heard(frontend, touches, heard_through, barrier);
        self.replica.receive(frontend, commands, handshakes, installs, now);
    }

    /// Advances the Raft clock by one tick. Missed ticks are not replayed, because that would depose a leader.
    pub fn tick(&mut self, now: MonoTime) {
        self.measure_state();
        self.replicator.tick();
        if let Some(wait) =
            self.backoff.tick(&mut self.replicator, &self.replica, &self.lease, &self.settings.expiry)
        {
            self.effects.notice(CoreNotice::ElectionBackoff(wait));
        }
        self.lease.set_election_tick(self.replicator.election_tick());
        self.backlog_pressure.observe(proposer::is_held_by_own_disk(&self.replicator));
        self.leave_stalled_disk(now);
        self.lease.set_quorum_stopped(self.peers.is_quorum_stopped());
        snapshots::retry_silent_fetchers(&mut self.replicator, &self.peers, now);
        self.log_syncs.observe(&self.replicator, &self.peers);
        self.share_load(now);
        self.peers.forget_added(self.replica.state().read().membership());
        self.observe_expansion(now);
        if let Some(book) = &self.settings.address_book {
            self.addresses.tick(book, &self.peers, &mut self.effects, now);
            self.review_addresses(now);
        }
        self.measure_service(now);
    }

    /// Whether nothing waits for the next tick, so that it may be performed as late as just before the next event.
    pub fn may_defer_tick(&self) -> bool {
        self.is_settled() && !self.has_backlog() && self.replicator.is_next_tick_quiet()
    }

    /// Proposes commands, hands rounds to the disk and applies committed entries until no work is left. A long apply
    /// continues in the next call, so that it does not delay messages to other servers.
    pub fn advance(&mut self, now: MonoTime, wall_ms: i64) -> Result<(), CoreError> {
        self.advance_with(now, wall_ms, None, None)
    }

    /// Like [`advance`](Self::advance), for a caller that runs the frontends on the same thread. If `slices` is set, it applies at
    /// most that many slices of work, each a fraction of a millisecond, and no slow command.
    /// [`has_backlog`](Self::has_backlog) returns whether more work is left.
    pub fn advance_with(
        &mut self,
        now: MonoTime,
        wall_ms: i64,
        slices: Option<usize>,
        between_steps: BetweenSteps<'_>,
    ) -> Result<(), CoreError> {
        self.detect_stall(now);
        self.replica.recorder().observe(now, wall_ms);
        self.service.observe_disk(&self.rounds, now);
        self.campaign_if_due(now);
        self.role.mark_tasks_due();
        let mut budget = match slices {
            Some(slices) => ApplyBudget { slices, slow: SlowCommands::None },
            None => {
                ApplyBudget { slices: APPLY_BUDGET_SLICES, slow: SlowCommands::Leading(APPLY_BUDGET_SLOW) }
            }
        };
        let was_suspended = self.will_resume_command();
        self.apply(&mut budget, between_steps, now)?;
        if was_suspended {
            self.detect_stall(now);
        }
        // The followers must learn of a commit first, so that they apply a slow command at the same time.
        budget.slow = SlowCommands::None;
        loop {
            self.observe_leader(now);
            if self.replicator.is_disk_behind() {
                self.rounds.overtake(self.replicator.committed(), now);
            }
            if self.role.take_tasks_due() && !self.replica.cursor().is_within_command() {
                self.run_leader_tasks(now, wall_ms);
            }
            self.forward_commands(now);
            self.propose(now, wall_ms);
            self.clock.report(self.role.leadership(), now, wall_ms, &self.peers, &mut self.effects);
            self.drive_reports(now);
            let Some(output) = self.replicator.poll() else { break };
            self.perform(output, now);
            self.apply(&mut budget, between_steps, now)?;
        }
        self.end_iteration(now);
        Ok(())
    }

    fn end_iteration(&mut self, now: MonoTime) {
        self.service.observe_stages(self.applied(), view!(self), now);
        if !self.replica.cursor().is_within_command() {
            let zxid = || self.replica.state().read().last_zxid();
            self.applied_zxids.record(self.applied(), zxid, self.replicator.durable());
        }
        self.replica.publish_now();
        self.replica.free_old_versions(now);
        self.findings.share(view!(self), &mut self.effects, now);
        if let Some(paths) = self.settings.ensemble.sharing().fan_out.poll(now) {
            self.broadcast(&PeerFrame::Watched(paths));
        }
        self.effects.wake_first(self.replica.to_wake());
        self.replica.mark_woken();
        for end in self.replica.take_ended() {
            self.findings.session_ended(end.session);
            self.effects.notice(CoreNotice::SessionEnded(end));
        }
        self.start_snapshot_if_due(now);
    }

    /// Returns the time at which [`advance`](Self::advance) must be called even without an event.
    pub fn next_deadline(&self) -> Option<MonoTime> {
        let deadlines = [
            self.role.tasks().filter(|_| self.may_expire()).and_then(Leader::next_deadline),
            self.role.tasks().and_then(|leader| leader.expiry.next_observation()),
            self.has_backlog().then_some(MonoTime::ZERO),
            self.campaigns.next_deadline(),
            self.proposer.next_deadline(&self.replicator, &self.rounds),
            self.reports.next_deadline(),
            self.replica.next_deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Takes the effects that the server must perform, in order.
    pub fn take_effects(&mut self) -> Vec<CoreEffect> {
        self.effects.take()
    }

    /// Records an iteration, and passes on a stall before it. Call this before anything is applied or decided.
    fn detect_stall(&mut self, now: MonoTime) {
        match self.role.tasks_mut() {
            Some(leader) if self.replica.cursor().is_within_command() => leader.expiry.observe_suspended(now),
            Some(leader) if self.replicator.lacks_quorum() => leader.expiry.observe_without_quorum(now),
            Some(leader) => leader.expiry.observe(now),
            None => {}
        }
        if let Some(stall) = self.stalls.observe(STALL_MS, now) {
            self.clock.stalled(stall);
            self.replica.recorder().stalled(stall.length(), now);
            self.last_stall = Some(stall.length());
        }
    }

    /// Returns the time of the last iteration, for events that come without one.
    fn last_iteration(&self) -> MonoTime {
        self.stalls.due()
    }
}

/// Links and frames.
impl Core {
    /// Handles a new link to `node`, which belongs to `server`. `version` is the negotiated peer protocol version.
    pub fn link_up(&mut self, node: NodeId, server: ServerId, version: u16, now: MonoTime) {
        self.peers.link_up(node, server, version, now);
        if let Some(book) = &self.settings.address_book {
            Addresses::linked(book, node, &self.peers, &mut self.effects);
        }
        self.raise_feature_level();
        // Reports may have been lost with the previous link, or with an earlier process of that server.
        let slot = self.replica.state().read().membership().slot_of(server);
        if let (Some(leader), Some(slot)) = (self.role.tasks_mut(), slot) {
            leader.expiry.interrupted(slot, now);
        }
        self.service.linked(node, now);
        self.log_syncs.linked(node);
        self.capacities.linked(node, &mut self.effects);
        self.publish_least_capacity();
        self.findings.linked(slot);
        self.reports.linked(node);
        self.edited_lines.linked(node);
        self.clock.linked();
        self.expansion.forget(server);
        self.link_changed(node);
        self.snapshots.linked(node, &mut self.effects);
        self.replicator.unreachable(node);
        // Send a heartbeat before the missing entries, so that a node that has lost acknowledged entries detects the
        // loss and stops.
        self.replicator.send_heartbeats();
        self.campaigns.linked(node, view!(self), now);
    }

    /// Handles the loss of the link to `node`. `is_gone` means that its port refuses connections, so its process has
    /// exited.
    pub fn link_down(&mut self, node: NodeId, is_gone: bool, now: MonoTime) {
        self.peers.link_down(node, is_gone, now);
        self.link_changed(node);
        if is_gone && let Some(slot) = self.slot_of(node) {
            self.findings.server_exited(slot);
        }
        if is_gone && self.replicator.leader() == Some(node) {
            self.leader_is_gone(node, now);
        }
        // A script that has stopped this server may ask at once whether it can stop the next.
        self.publish_service(now);
    }

    /// Repeats what may have been lost with the old link.
    fn link_changed(&mut self, node: NodeId) {
        if self.forwarder.link_changed(node, &mut self.replica) {
            self.reports.restart();
        }
        snapshots::repeat_offer(&mut self.replicator, node);
    }

    /// Reports that a frame for `node` was dropped.
    pub fn unreachable(&mut self, node: NodeId) {
        self.replicator.unreachable(node);
        // The frame may have been a snapshot offer or a report. A lost report must be resent, because the
        // acknowledgement of a later report also covers earlier ones.
        snapshots::repeat_offer(&mut self.replicator, node);
        if self.replicator.leader() == Some(node) {
            self.reports.restart();
        }
    }

    /// Reports that a part of a frame from `node` has arrived.
    pub fn receiving(&mut self, node: NodeId, now: MonoTime) {
        self.peers.heard_from(node, now);
        self.replicator.receiving(node);
    }

    /// Handles a frame from `node`.
    ///
    /// # Errors
    /// The error is fatal: this server must stop.
    pub fn frame(&mut self, node: NodeId, bytes: Bytes, now: MonoTime) -> Result<(), CoreError> {
        self.peers.heard_from(node, now);
        let frame = match PeerFrame::decode(bytes) {
            Ok(frame) => frame,
            Err(error) => {
                self.effects.notice(CoreNotice::BadFrame { node, error });
                return Ok(());
            }
        };
        if self.needs_membership(&frame) && self.is_guest(node) {
            return Ok(());
        }
        let sharing = self.settings.ensemble.sharing();
        match frame {
            PeerFrame::Consensus(message) => {
                // Ignore messages whose sender or recipient does not match the link.
                if message.from() == node && message.to() == self.peers.own() {
                    self.consensus(message, now)?;
                }
            }
            PeerFrame::Forward { term, commands, tickets } => {
                if self.replicator.is_leader() && self.replicator.term() == term {
                    tickets
                        .runs(&commands)
                        .for_each(|run| self.proposer.submit(run, self.role.tasks_mut(), now));
                }
                // A server that has stepped down never leads again in the same term. The sender forwards its commands
                // again when it learns of the next leader, so the frame is dropped.
            }
            PeerFrame::Report(report) => self.handle_report(node, report, now),
            PeerFrame::ReportAck { number, commit } => {
                if self.replicator.leader() == Some(node) {
                    self.reports.handle_ack(node, number, commit, &mut self.replicator, &self.peers);
                }
            }
            PeerFrame::SnapshotFailed { .. } => {
                self.snapshots.follower_failed(node, &mut self.replicator, &self.peers)
            }
            PeerFrame::Diverged { index, expected } => {
                self.agreement.check_own_digest(index, expected, &self.replica, &mut self.effects)
            }
            PeerFrame::NotMember { index } => self.handle_not_member(node, index),
            PeerFrame::Time { wall_ms } => {
                self.detect_stall(now);
                self.clock.handle_report(node, wall_ms, &self.peers, now);
            }
            PeerFrame::Memory { is_short } => self.memory.record_report(node, is_short, now),
            PeerFrame::Capacity(bytes) => {
                self.capacities.record_report(node, bytes);
                self.publish_least_capacity();
            }
            PeerFrame::Usage(reports) => sharing.meters.record_reports(node, reports, now),
            PeerFrame::Refused(all) => sharing.meters.record_refusals(all, now),
            PeerFrame::Watched(paths) => sharing.fan_out.set_remote(node, paths, now),
            PeerFrame::Waits(waits) => self.replica.publish_waits(&waits),
            PeerFrame::Table(report) => {
                self.settings.address_book.iter().for_each(|book| book.lock().record_report(node, &report));
                self.review_addresses(now);
            }
            PeerFrame::EditedLines(lines) => self.edited_lines.record(node, lines, now),
            PeerFrame::Prospective(server) => self.prospective_peer(server, node, now),
            PeerFrame::Service(frame) => {
                self.service.handle_report(node, *frame, self.peers.own(), &self.stalls, now)
            }
            PeerFrame::Findings(all) => self.findings.receive(all, view!(self), now),
            PeerFrame::Disk { is_full } => self.disk_space.record_report(node, is_full, now),
        }
        Ok(())
    }

    /// Whether a frame could change the log, the leader or the data of this server.
    fn needs_membership(&self, frame: &PeerFrame) -> bool {
        match frame {
            PeerFrame::Consensus(it) => !it.is_acknowledgement() || it.term() > self.replicator.term(),
            PeerFrame::Diverged { .. } => true,
            _ => false,
        }
    }

    fn is_guest(&self, node: NodeId) -> bool {
        self.settings.address_book.as_ref().is_some_and(|book| book.lock().is_guest(node))
    }

    fn consensus(&mut self, message: PeerMessage, now: MonoTime) -> Result<(), CoreError> {
        if let Some(round) = message.answered_round() {
            self.clock.handle_round_answer(
                message.from(),
                round,
                self.reports.last_round(),
                &self.peers,
                now,
            );
        }
        // To any other offer, Raft replies that its log is longer, or it ignores a deposed leader. Such an offer must not replace the
        // current leader's, or that leader would wait forever.
        if let Some(offer) = message.snapshot()
            && offer.index > self.applied()
            && message.term() >= self.replicator.term()
        {
            self.snapshots.defer_offer(message, offer, &mut self.effects);
            return Ok(());
        }
        self.step_raft(message)
    }

    /// Passes a message to Raft. One from a leader that has exited must not reinstate it.
    fn step_raft(&mut self, message: PeerMessage) -> Result<(), CoreError> {
        let from = message.from();
        let is_late = self.campaigns.is_from_dead_leader(from, message.term(), view!(self));
        self.replicator.receive(message)?;
        // If the leader was transferring leadership, its message has made this server a candidate instead.
        if is_late && self.replicator.leader() == Some(from) {
            self.replicator.leader_exited();
        }
        Ok(())
    }

    /// Sends a frame that may be dropped to all linked servers.
    fn broadcast(&mut self, frame: &PeerFrame) {
        self.effects.broadcast(self.peers.nodes_up(), frame);
    }

    fn slot_of(&self, node: NodeId) -> Option<Slot> {
        self.peers.slot_of(node, self.replica.state().read().membership())
    }

    fn server_of(&self, node: NodeId) -> Option<ServerId> {
        let state = self.replica.state().read();
        self.peers.slot_of(node, state.membership()).map(|slot| state.membership().id_of(slot))
    }
}

/// Elections and the leader's tasks.
impl Core {
    /// Whether this server has won the current term.
    pub fn is_leader(&self) -> bool {
        self.replicator.is_leader()
    }

    /// Shortens the startup of a new cluster: brings the next report forward, and optionally starts an election.
    pub fn expedite_startup(&mut self, campaigns: bool, now: MonoTime) {
        self.reports.report_progress(now);
        if campaigns && self.replicator.leader().is_none() {
            self.replicator.campaign();
        }
    }

    fn leader_is_gone(&mut self, leader: NodeId, now: MonoTime) {
        self.replicator.leader_exited();
        self.campaigns.leader_exited(leader, view!(self), now);
        self.campaign_if_due(now);
    }

    fn campaign_if_due(&mut self, now: MonoTime) {
        if self.campaigns.take_due(view!(self), now) {
            self.replicator.campaign();
        }
    }

    fn observe_leader(&mut self, now: MonoTime) {
        let current = Leadership { leader: self.replicator.leader(), term: self.replicator.term() };
        if let Some(previous) = self.role.observe(current) {
            self.leadership_changed(previous, now);
        }
        self.lease.set_alone(self.serves_alone(), now);
    }

    fn serves_alone(&self) -> bool {
        self.role.is_leading() && self.replicator.is_alone() && self.expansion.is_complete()
    }

    fn leadership_changed(&mut self, previous: Leadership, now: MonoTime) {
        let Leadership { leader, term } = self.role.leadership();
        // Losing a leader whose process exited is expected, so the scheduled campaigns remain.
        if leader.is_some() || term != previous.term {
            self.campaigns.cancel();
        }
        if term != previous.term {
            self.lease.begin_term(now);
        }
        self.proposer.leader_changed(self.service.least_commit_latency(&self.peers), now);
        self.agreement.restart();
        self.service.leader_changed(now);
        self.reports.restart();
        if let Some(leader) = leader {
            self.placement.leader_known(leader, term, &self.peers, &mut self.effects, now);
            self.forwarder.leader_known(leader, term, &mut self.replica);
        }
        if leader != previous.leader {
            let server = leader.and_then(|node| self.server_of(node));
            self.effects.notice(CoreNotice::Leader { leader, server, term });
        }
    }

    /// Called when the first entry of this leader's term is applied, and again until the membership has the addresses in use.
    #[cold]
    fn begin_leading(&mut self, now: MonoTime) {
        if !self.store_addresses(now) {
            return;
        }
        self.role.begin_leading(self.new_leader_tasks(now), now);
        // The new tracker of expiries does not know that these clients are back.
        self.proposer.release_resumes(now);
        let may_serve = self.complete_expansion(now);
        if self.replicator.is_alone() {
            let commands =
                expansion::adopt_own_lines(self.replica.state().read().membership(), &self.settings);
            commands.iter().for_each(|command| self.own_command(command));
            if may_serve {
                self.replica.register();
            }
        }
    }

    /// Compares the membership with the tables, if this server has applied the first entry of its term as the leader.
    fn review_addresses(&mut self, now: MonoTime) {
        let term = self.replicator.term();
        if !(self.addresses.is_leading_in(term) && self.role.has_won(term) && self.replicator.is_leader()) {
            return;
        }
        if !self.role.is_leading() {
            self.begin_leading(now);
            return;
        }
        // A sole voter has no contacts, and a leader's own table must have a change before it is compared.
        if self.expansion.is_complete() {
            self.follow_addresses(now);
        }
        self.store_addresses(now);
    }

    /// Returns whether the membership has the addresses in use. Otherwise this leader proposes them.
    fn store_addresses(&mut self, now: MonoTime) -> bool {
        let (term, state) = ((self.replicator.term(), !self.role.is_leading()), self.replica.state().read());
        let reviewed = self.addresses.review(term, (&state, &self.settings), self.replica.nonce(), now);
        reviewed.map_err(|commands| commands.iter().rev().for_each(|it| self.proposer.prepend(it))).is_ok()
    }

    fn follow_addresses(&mut self, now: MonoTime) {
        if let Some(book) = &self.settings.address_book {
            self.addresses.follow(book, &self.replica.state().read(), now);
        }
    }

    /// Starts session expiry and the cleaner. Every session gets a full timeout.
    fn new_leader_tasks(&self, now: MonoTime) -> Leader {
        let is_standalone = self.settings.is_standalone && self.replicator.is_alone();
        Leader::new(
            self.replica.slot(),
            &self.settings_to_log(),
            self.settings.cleaner.clone(),
            &self.settings.expiry,
            Leases { shortest: self.lease.shortest(), is_standalone },
            &self.replica.state().read(),
            now,
        )
    }

    /// Runs one iteration of the leader's tasks: session expiry, the cleaner and membership changes.
    fn run_leader_tasks(&mut self, now: MonoTime, wall_ms: i64) {
        let is_due = self.role.tasks().and_then(Leader::next_deadline).is_some_and(|at| at <= now);
        let due = (is_due || self.clock.is_check_due(now))
            .then(|| (self.may_expire(), self.log_time(now, wall_ms)));
        let Some(leader) = self.role.tasks_mut() else { return };
        if let Some((may_expire, time)) = due {
            leader.tick(self.replica.state(), self.findings.for_log(), may_expire, now, time);
        }
        if let Some(gap_ms) = leader.expiry.take_long_stall() {
            self.effects.notice(CoreNotice::Stalled(gap_ms));
        }
        if let Some(alarm) = leader.expiry.take_alarm(now) {
            self.effects.notice(CoreNotice::ExpiryAlarm(alarm));
        }
        self.proposer.collect(leader, self.replica.state(), now);
        if !self.expansion.is_complete() && self.complete_expansion(now) {
            self.role.restart_tasks(self.new_leader_tasks(now));
        }
        self.change_membership(now);
    }

    /// Proposes a command, if this server leads.
    fn own_command(&mut self, command: &Command<'_>) {
        if let Some(leader) = self.role.tasks_mut() {
            leader.propose(command);
        }
    }

    /// Starts a transfer of leadership to `server`, or to the best other voter. Priorities do not reverse it.
    pub fn move_leader(&mut self, server: Option<ServerId>, now: MonoTime) -> Result<Move, MoveRefusal> {
        let health = self.service_view(now);
        let succession = self.service.succession(&health, view!(self)).ok_or(MoveRefusal::NotLeader)?;
        self.placement.move_leader(server, &succession, &self.settings.placement, &mut self.replicator)
    }

    /// Makes this server give up its clients and leadership, or reverses that. Returns `false`, without effect, if no other
    /// server could take the clients.
    pub fn set_drained(&mut self, is_drained: bool, now: MonoTime) -> bool {
        let (health, settings) = (self.publish_service(now), &mut self.settings.placement);
        if is_drained
            && !settings.is_drained
            && !self.service.has_healthy_alternative(&health, settings.slow_request)
        {
            return false;
        }
        settings.is_drained = is_drained;
        self.publish_service(now);
        self.send_service_report(now);
        true
    }

    /// Transfers leadership to the best voter, before shutdown. Returns whether a transfer is in progress. Call repeatedly
    /// until it returns `false`.
    pub fn hand_over(&mut self) -> bool {
        let now = self.last_iteration();
        if !self.replicator.may_propose() {
            return placement::longest_log(&self.replicator, &self.peers, now).is_some();
        }
        let Some(node) = self.service.any_successor(&self.placement, view!(self), now) else { return false };
        self.placement.begin_stopping(now);
        self.send_service_report(now);
        self.replicator.transfer_leadership(node);
        true
    }

    /// Transfers leadership if a majority commits without this server's disk, and that disk now limits the writes or
    /// has stopped.
    fn leave_stalled_disk(&mut self, now: MonoTime) {
        if (self.backlog_pressure.is_sustained() || self.replicator.is_disk_stuck())
            && self.replicator.is_disk_behind()
            && let Some(node) = self.service.any_successor(&self.placement, view!(self), now)
        {
            if self.replicator.may_propose() {
                self.placement.transfer(node, TransferReason::Disk, &mut self.replicator, now);
            }
            let for_ms = self.rounds.oldest().map_or(Millis::ZERO, |since| now.since(since));
            self.effects.notice(CoreNotice::DiskStalled { for_ms });
        }
    }

    fn place_leader(&mut self, health: &ServiceView) {
        self.placement.expire_transfer(health.at);
        if let Some(is_reconfiguring) = self.role.reconfiguration_mut().map(|it| it.is_in_progress())
            && self.peers.voters().len() > 1
            && let Some(succession) = self.service.succession(health, view!(self))
        {
            self.placement.place_leader(
                &succession,
                is_reconfiguring,
                &self.settings.placement,
                &mut self.replicator,
            );
        }
    }
}

/// The path of a write.
impl Core {
    /// Forwards this server's new commands: to its own schedule if it leads, otherwise to the leader.
    fn forward_commands(&mut self, now: MonoTime) {
        if !self.replica.has_new_commands() {
            return;
        }
        if self.replicator.is_leader() {
            while let Some(run) = self.replica.next_to_forward(usize::MAX) {
                self.proposer.submit(run, self.role.tasks_mut(), now);
            }
        } else if self.role.leader().is_some() {
            self.forwarder.send(&mut self.replica, self.settings.queue_bytes, &self.peers, &mut self.effects);
        }
    }

    fn propose(&mut self, now: MonoTime, wall_ms: i64) {
        self.proposer.release_writes(view!(self), now);
        if self.proposer.take_due(&self.replicator, &self.rounds, now) {
            let stamp = self.log_time(now, wall_ms);
            self.clock.stamp_entry(stamp, now);
            self.bound_counters();
            self.proposer.propose(&mut self.replicator, stamp.time_ms, Some(stamp.witnessed_ms));
        }
    }

    fn log_time(&mut self, now: MonoTime, wall_ms: i64) -> Moment {
        self.clock.log_time(now, wall_ms, &self.peers, &mut self.effects)
    }

    /// Sets the monotonic time and the duration of the last write to the log, both in microseconds. Without them, the
    /// wait for more commands is timed in whole milliseconds.
    pub fn set_timing(&mut self, now_us: u64, write_us: u64) {
        self.proposer.set_timing(now_us, write_us);
    }

    /// Returns the time in microseconds at which collected commands stop waiting for more.
    /// [`next_deadline`](Self::next_deadline) includes it, rounded up.
    pub fn proposal_deadline_us(&self) -> Option<u64> {
        self.proposer.holds_until_us()
    }

    /// Distributes one round of Raft's output.
    fn perform(&mut self, output: Output, now: MonoTime) {
        let needs_disk = output.needs_disk();
        let Output { number, messages, install, append: entries, hard_state, must_sync, .. } = output;
        for message in messages {
            self.log_syncs.sending(&message);
            self.effects.send(message.to(), &PeerFrame::Consensus(message));
        }
        if let Some((index, _)) = install {
            self.begin_install(index, number);
        }
        let encode = |message: PeerMessage| (message.to(), PeerFrame::Consensus(message).encode());
        let mut persisted_messages = output.persisted_messages;
        let then_send: Vec<(NodeId, Bytes)> = persisted_messages.drain(..).map(encode).collect();
        if needs_disk || (!then_send.is_empty() && !self.rounds.are_durable()) {
            self.rounds.sent(number, self.replicator.last().0, now);
            self.service.submitted(&entries, now);
            let persist = Persist { number, install, entries, hard_state, must_sync, then_send };
            self.effects.push(CoreEffect::Persist(persist));
        } else {
            assert!(
                then_send.is_empty() || self.rounds.are_durable(),
                "invariant 1: acknowledgements wait until all earlier rounds are durable"
            );
            for (node, frame) in then_send {
                self.effects.send_encoded(node, frame);
            }
            if self.rounds.skipped(number) {
                self.replicator.persisted(number);
            }
        }
        for (number, commit) in output.confirmed {
            self.reports.confirmed(
                number,
                commit,
                self.role.tasks_mut(),
                &mut self.replicator,
                &mut self.effects,
            );
        }
        self.committed.extend(output.committed);
    }

    /// Marks round `number` and all earlier rounds as durable.
    pub fn persisted(&mut self, number: u64) {
        let durable = self.rounds.persisted(number);
        self.service.persisted();
        if let Some((index, state)) = self.snapshots.take_durable(durable) {
            self.finish_install(index, *state);
        }
        self.replicator.persisted(durable);
    }

    /// Applies committed entries until the budget is used up.
    fn apply(
        &mut self,
        budget: &mut ApplyBudget,
        between_steps: BetweenSteps<'_>,
        now: MonoTime,
    ) -> Result<(), CoreError> {
        let was_node = self.peers.has_own_node();
        let mut last_term = None;
        while budget.slices > 0
            && let Some(entry) = self.committed.front()
        {
            let (term, index) = (entry.term, entry.index);
            assert!(index <= self.replicator.committed(), "invariant 1: only committed entries are applied");
            match entry.kind {
                EntryKind::Normal => {
                    let is_complete =
                        self.replica.apply(entry, budget, between_steps, self.role.tasks_mut(), now);
                    if !is_complete.map_err(|error| CoreError::Entry { index, error })? {
                        break;
                    }
                    if self.role.has_won(term) {
                        self.proposer.applied(entry, now);
                    }
                }
                EntryKind::Membership => {
                    let change = self.replicator.apply_membership(entry);
                    let change = change.map_err(|error| CoreError::Membership { index, error })?;
                    self.replica.apply_membership(entry, &change);
                    self.membership_applied();
                }
            }
            self.committed.complete();
            last_term = Some(term);
        }
        let Some(term) = last_term else { return Ok(()) };
        self.service.applied();
        self.clock.applied(&self.replica.state().read(), self.replicator.is_leader(), now);
        self.replicator.applied(self.applied());
        if self.replicator.is_behind() {
            self.reports.report_progress(now);
        }
        self.check_own_membership(was_node);
        if self.replicator.is_leader() && !self.role.is_leading() && term == self.replicator.term() {
            self.begin_leading(now);
        }
        Ok(())
    }

    /// Last entry applied.
    pub fn applied(&self) -> LogIndex {
        self.committed.applied()
    }

    /// Returns the last entry that the local disk is known to have. Later ones there may still be overwritten.
    pub fn durable(&self) -> LogIndex {
        self.replicator.durable()
    }

    /// Whether every round is durable.
    pub fn is_durable(&self) -> bool {
        self.rounds.are_durable()
    }

    /// Whether every round is durable and no command of this server's clients is pending.
    pub fn is_settled(&self) -> bool {
        self.rounds.are_durable() && self.replica.is_settled()
    }

    /// Whether committed entries wait to be applied.
    pub fn has_backlog(&self) -> bool {
        self.committed.waiting() > 0
    }

    /// Whether a command is partially applied, and no snapshot installation has abandoned it. Some readers wait for its end, so the
    /// core must not stop before it.
    pub fn will_resume_command(&self) -> bool {
        self.replica.cursor().is_within_command() && self.has_backlog()
    }
}

/// Snapshots and lagging followers.
impl Core {
    /// Whether this server is fetching or installing the leader's snapshot.
    pub fn is_installing_snapshot(&self) -> bool {
        self.snapshots.is_installing()
    }

    /// Requests a snapshot of everything applied so far. A snapshot that is already in progress does not satisfy the
    /// request.
    pub fn request_snapshot(&mut self) {
        self.snapshots.request();
    }

    /// Whether a follower needs a snapshot that is not written yet.
    pub fn is_snapshot_awaited(&self) -> bool {
        self.replicator.wanted_snapshot().is_some()
    }

    /// The caller must begin to walk the state before anything else is applied.
    fn start_snapshot_if_due(&mut self, now: MonoTime) {
        let is_wanted = self.replicator.wanted_snapshot().is_some_and(|wanted| self.applied() >= wanted);
        let is_ahead_of_log = self.applied() > self.replicator.durable();
        let conditions = snapshots::Conditions {
            is_due: is_wanted || self.replica.snapshot_due(),
            is_within_entry: self.replica.cursor().is_within_entry(),
            is_ahead_of_log,
        };
        if self.snapshots.start_if_due(conditions, now) {
            self.replica.set_snapshot_running(true);
            self.replica.snapshot_taken();
            let (state, membership) = (self.replica.state().read(), self.peers.nodes().clone());
            let (term, index) = (state.applied_term(), state.applied_index());
            assert!(index == self.applied(), "invariant 16: a snapshot starts between two entries");
            self.effects.push(CoreEffect::WriteSnapshot { term, index, membership, is_ahead_of_log });
        }
    }

    /// Reports that a snapshot is durable and can be offered to other servers.
    pub fn snapshot_written(&mut self, offer: SnapshotOffer) {
        self.snapshots.end_writing(true);
        self.replica.set_snapshot_running(false);
        self.replicator.offer_snapshot(offer);
    }

    /// Reports that the last snapshot could not be written.
    pub fn snapshot_failed(&mut self) {
        self.snapshots.end_writing(false);
        self.replica.set_snapshot_running(false);
    }

    /// Accepts the state of an offered snapshot that has been fetched and made durable.
    ///
    /// # Errors
    /// The error is fatal: this server must stop.
    pub fn snapshot_fetched(&mut self, index: LogIndex, state: Box<State>) -> Result<(), CoreError> {
        if let Some(offer) = self.snapshots.end_fetch(index) {
            self.step_raft(offer)?;
            // The leader may have been deposed meanwhile, or the log may have passed the snapshot.
            if self.replicator.has_accepted_snapshot(index) {
                // Raft has the snapshot's voters from now on, which an older membership entry would change.
                self.committed.discard();
                self.snapshots.accept(index, state);
                return Ok(());
            }
        }
        self.effects.push(CoreEffect::Discard(state));
        Ok(())
    }

    /// Reports that the snapshot could not be fetched or is corrupt.
    pub fn fetch_failed(&mut self, index: LogIndex) {
        self.snapshots.fetch_failed(index, &mut self.effects);
    }

    fn begin_install(&mut self, index: LogIndex, round: u64) {
        self.snapshots.persist_in(round, index);
        self.replica.begin_install();
        self.reports.restart();
        self.nodes_changed();
        self.raise_feature_level();
    }

    fn finish_install(&mut self, index: LogIndex, state: State) {
        self.committed.skip_to(index);
        let old = self.replica.install(state);
        self.clock.applied(&self.replica.state().read(), false, self.last_iteration());
        self.agreement.state_replaced();
        self.effects.push(CoreEffect::Discard(Box::new(old)));
        self.effects.notice(CoreNotice::Installed { index });
    }

    fn measure_state(&mut self) {
        self.replicator.set_state_bytes(snapshots::estimated_bytes(&self.replica.state().read()));
    }

    /// Takes the reads of the log that the server must perform on another thread. Call this after advancing.
    pub fn take_log_reads(&mut self) -> Vec<LogRead> {
        self.replicator.take_log_reads()
    }

    /// Completes a read of the log.
    pub fn log_read(&mut self, read: LogRead, outcome: LogReadOutcome) {
        self.replicator.log_read(read, outcome);
    }

    /// Returns the index after which lagging followers need the log on disk, if any do.
    pub fn log_needed_after(&self) -> Option<LogIndex> {
        self.replicator.log_needed_after()
    }
}

/// Sessions and the lease.
impl Core {
    /// Whether sessions can be opened here.
    pub fn is_serving(&self) -> bool {
        self.replica.is_registered() && self.expansion.is_complete() && !self.agreement.has_diverged()
    }

    /// Kills a session on an operator's request. Returns `false`, without effect, if this server is not the leader.
    pub fn kill(&mut self, session: SessionId, now: MonoTime, wall_ms: i64) -> bool {
        self.detect_stall(now);
        let wall_ms = self.log_time(now, wall_ms).time_ms;
        let Some(leader) = self.role.tasks_mut() else { return false };
        leader.kill(session, now, wall_ms);
        true
    }

    /// Returns the expiry deadline of a session, if this server leads.
    pub fn deadline_of(&self, session: SessionId, now: MonoTime) -> Option<MonoTime> {
        self.role.tasks()?.expiry.deadline_of(session, now)
    }

    #[cfg(test)]
    fn deadlines(&self, now: MonoTime) -> Vec<(MonoTime, SessionId)> {
        self.role.tasks().map_or_else(Vec::new, |leader| leader.expiry.deadlines(now))
    }

    /// Whether an expiry may be decided now. No client can renew its session during an expansion.
    fn may_expire(&self) -> bool {
        self.expansion.is_complete() && self.proposer.takes_expiries(&self.replicator, &self.rounds)
    }

    /// Sends the next report, or starts the next round, in this iteration if it is due before `wake_up`. It then shares
    /// a wake-up with the ticks, and on the leader a packet with the heartbeats.
    pub fn report_before(&mut self, wake_up: MonoTime, now: MonoTime) {
        self.reports.report_before(wake_up, now);
    }

    /// Sends reports, starts confirmation rounds, and releases barriers.
    fn drive_reports(&mut self, now: MonoTime) {
        let applied = self.applied();
        if self.replicator.is_leader() {
            self.reports.drive_confirmations(
                self.role.tasks_mut(),
                &mut self.replicator,
                &mut self.replica,
                now,
            );
            if !self.replica.is_registered() && self.serves_alone() {
                self.replica.register();
            }
        } else {
            let view = view!(self);
            self.reports.report(applied, &mut self.agreement, view, &mut self.effects, now);
        }
        while let Some(at) = self.reports.take_contact(applied, &mut self.replica) {
            self.renew_lease(at, now);
        }
        if self.replica.cursor().is_within_command() && self.is_serving() && !self.is_removed {
            self.extend_lease();
        }
    }

    /// Handles a contact with a majority whose commit index is applied.
    fn renew_lease(&mut self, at: MonoTime, now: MonoTime) {
        // A leader completes an expansion among its own tasks.
        let may_serve =
            if self.role.is_leading() { self.expansion.is_complete() } else { self.complete_expansion(now) };
        if !may_serve {
            return;
        }
        self.follow_addresses(now);
        if !self.agreement.has_diverged() && !self.is_removed {
            if self.replica.is_registered() {
                self.service.confirmed(now.since(at));
            } else {
                self.service.report_soon();
            }
            self.lease.renew(at);
        }
        // Everything logged before this server joined is applied, so its earlier boot numbers are known.
        self.replica.register();
    }

    /// Extends the lease to the newest contact that waits only for the apply (invariant 8f).
    fn extend_lease(&self) {
        let committed = self.replicator.committed();
        if let Some(at) = self.reports.unapplied_contact(committed)
            && at > self.lease.extended()
            && let Some(unapplied) = self.replicator.entries(self.applied(), committed)
        {
            let excluded = ends_and_attaches(&unapplied, self.replica.cursor().commands_applied());
            self.lease.extend(at, excluded);
        }
    }

    fn handle_report(&mut self, node: NodeId, report: Report, now: MonoTime) {
        // After a stall, reports are handled before the leader's own tasks. Record the stall first, so that it does not
        // count as silence of the reported sessions.
        self.detect_stall(now);
        let is_node = self.peers.has_node(node);
        let Some(server) = self.slot_of(node).filter(|_| is_node) else {
            // The sender is unaware of its removal: its link may predate the removal, and it no longer receives the
            // log.
            if !is_node && self.peers.has_linked(node) && report.applied < self.applied() {
                self.effects.send(node, &PeerFrame::NotMember { index: self.applied() });
            }
            // If the sender is added again, the acknowledgement of a later report also covers this one.
            if let Some(leader) = self.role.tasks_mut() {
                leader.expiry.touch_all(report.touches, now);
            }
            return;
        };
        self.replicator.has_applied(node, report.applied);
        if let Some((index, digest)) = report.checkpoint {
            self.agreement.compare(node, index, digest, &self.replica, &self.peers, &mut self.effects);
        }
        let view = view!(self);
        // Ignore activity until the first entry of the term is applied. All sessions count as heard then.
        if let Some(leader) = self.role.tasks_mut() {
            self.reports.receive(node, server, report, leader, view, &mut self.effects, now);
        }
    }
}

/// Members and their releases.
impl Core {
    /// Handles the announcement of an uninitialized server. The leader lets it join as a member that has no node yet,
    /// or as the replacement for its own old disk.
    pub fn uninitialized_peer(&mut self, server: ServerId, node: NodeId, now: MonoTime) {
        self.peers.announce_uninitialized(server, node, now);
        self.expansion.forget(server);
        let is_found =
            self.settings.address_book.as_ref().is_none_or(|book| book.lock().confirms(server, node));
        let Some(reconfiguration) = self.role.reconfiguration_mut().filter(|_| is_found) else { return };
        let command = reconfiguration.replacement(
            server,
            node,
            self.replica.state().read().membership(),
            &self.peers,
            now,
        );
        command.iter().for_each(|command| self.own_command(command));
    }

    /// Records that an unauthenticated peer claims to be `server`, uninitialized. A reconfig may count the peer as
    /// reachable. The peer receives its credentials once the reconfig has begun, and can join only after that.
    pub fn unauthenticated_peer(&mut self, server: ServerId, now: MonoTime) {
        self.peers.announce_unauthenticated(server, now);
    }

    /// Records the announcement of an authenticated server that has never been a member.
    pub fn prospective_peer(&mut self, server: ServerId, node: NodeId, now: MonoTime) {
        self.peers.announce_prospective(server, node, now);
    }

    /// Returns the `server.N` lines that are in the files now, if the server follows them.
    pub fn lines_in_files(&self) -> Option<ServerLines> {
        Some(self.settings.address_book.as_ref()?.lock().file().clone())
    }

    /// Announces that this server has never been a member. The announcement expires, so repeat it until it is one.
    pub fn announce_prospective(&mut self, server: ServerId) {
        self.broadcast(&PeerFrame::Prospective(server));
    }

    /// Announces that this server was restarted with edited lines. The announcement expires, so repeat it until the
    /// membership has them.
    pub fn announce_edited_lines(&mut self, lines: &ServerLines, now: MonoTime) {
        self.edited_lines.record(self.peers.own(), lines.clone(), now);
        self.broadcast(&PeerFrame::EditedLines(lines.clone()));
    }

    /// Whether another voter announces these lines of the server `own` as its edit, and the membership has not followed. The lines
    /// then count although they were not edited here: the edit may undo one that never reached this server.
    pub fn is_edit_of_another_voter(&self, own: ServerId, lines: &ServerLines, now: MonoTime) -> bool {
        self.edited_lines.is_shared(own, lines, self.replica.state().read().membership(), now)
    }

    fn change_membership(&mut self, now: MonoTime) {
        let Some(reconfiguration) = self.role.reconfiguration_mut() else { return };
        if !reconfiguration.take_due(self.committed.applied(), now) {
            return;
        }
        let state = self.replica.state().read();
        let inputs = reconfiguration::Inputs {
            settings: &self.settings,
            logged: state.settings(),
            members: state.membership(),
            peers: &self.peers,
            expansion: &self.expansion,
            last: self.replicator.last().0,
            matched: self.replicator.progress().iter().map(|peer| (peer.node, peer.matched)).collect(),
            now,
        };
        let actions = reconfiguration.check(&inputs, &mut self.edited_lines);
        drop(state);
        actions.into_iter().for_each(|action| self.reconfigure(action, now));
    }

    fn reconfigure(&mut self, action: Action, now: MonoTime) {
        match action {
            Action::Propose(command) => self.own_command(&command),
            // A transfer of leadership is in progress.
            Action::Change(_) | Action::TransferTo(_) if !self.replicator.may_propose() => {}
            Action::Change(entry) => {
                let last = self.replicator.last().0;
                if let Some(reconfiguration) = self.role.reconfiguration_mut()
                    && self.replicator.propose_membership(&entry).is_ok()
                {
                    reconfiguration.proposed(last, now);
                }
            }
            Action::TransferTo(node) => self.replicator.transfer_leadership(node),
            Action::TransferToListed(lines) => {
                self.transfer_among(&|server, _| lines.contains_key(&server), TransferReason::Unlisted, now);
            }
            Action::TransferToReach(member, voters) => {
                if self.transfer_among(&|_, node| voters.contains(&node), TransferReason::Unreached, now) {
                    self.settings.address_book.iter().for_each(|book| book.lock().handed_over_for(member));
                }
            }
        }
    }

    /// Returns whether a transfer of leadership to the best of the eligible voters has begun.
    fn transfer_among(
        &mut self,
        is_eligible: &dyn Fn(ServerId, NodeId) -> bool,
        reason: TransferReason,
        now: MonoTime,
    ) -> bool {
        let health = self.service_view(now);
        self.service.succession(&health, view!(self)).is_some_and(|succession| {
            self.placement.transfer_among(&succession, is_eligible, reason, &mut self.replicator, now)
        })
    }

    fn membership_applied(&mut self) {
        self.nodes_changed();
        self.raise_feature_level();
        self.service.report_soon();
        self.role.mark_tasks_due();
        self.effects.notice(CoreNotice::Nodes(self.peers.nodes().clone()));
    }

    fn nodes_changed(&mut self) {
        self.peers.set_nodes(self.replicator.membership());
        self.publish_own_membership();
    }

    /// During an expansion the data may not be the ensemble's, and a copy would lead clients to its original. So neither is served
    /// read-only.
    fn publish_own_membership(&self) {
        let is_at_home = self.expansion.is_complete()
            || self.settings.address_book.as_ref().is_none_or(|book| book.lock().is_at_home());
        self.lease.set_node(self.peers.has_own_node() && self.expansion.obstacle().is_none() && is_at_home);
    }

    /// Handles a notice that this server is not a member, from a server that has applied up to `index`. The notice is
    /// ignored unless `index` is beyond the local membership, because this server may have been added since.
    pub fn handle_not_member(&mut self, from: NodeId, index: LogIndex) {
        // The membership of a snapshot takes effect before its installation completes.
        let known = self.snapshots.accepted().unwrap_or(self.applied());
        // A removed server keeps sending reports, and receives this notice each time.
        if index > known && self.peers.has_own_node() && !self.is_removed && !self.is_guest(from) {
            self.leave_ensemble();
        }
    }

    /// Detects whether the entries just applied have removed or added this server.
    fn check_own_membership(&mut self, was_node: bool) {
        if self.peers.has_own_node() {
            self.is_removed = false;
        } else if was_node {
            self.leave_ensemble();
        }
    }

    fn leave_ensemble(&mut self) {
        if !std::mem::replace(&mut self.is_removed, true) {
            self.effects.notice(CoreNotice::Removed);
        }
        // The clients must find another server.
        self.lease.end();
        self.reports.restart();
    }

    /// Handles the refusal of a server of another cluster. One without a leader does not stop a server that already serves.
    pub fn peer_in_other_cluster(&mut self, server: ServerId, has_leader: bool, now: MonoTime) {
        if !self.expansion.is_complete() || has_leader && self.replicator.is_alone() {
            self.record_conflict(server, Conflict::OtherCluster, now);
        }
    }

    /// Records that the process at the address of `server` belongs to no cluster.
    pub fn peer_without_cluster(&mut self, server: ServerId) {
        self.expansion.forget(server);
    }

    /// Stops serving, if the conflict applies.
    pub fn record_conflict(&mut self, server: ServerId, conflict: Conflict, now: MonoTime) {
        let state = self.replica.state();
        if !expansion::yields_to(server, conflict, state.read().membership(), &self.settings, &self.peers) {
            return;
        }
        if self.expansion.is_complete() {
            self.lease.end();
        }
        self.expansion.record_conflict(server, conflict);
        self.observe_expansion(now);
    }

    /// Returns the conflicts, which the caller must store and [record](Self::record_conflict) again after a restart.
    pub fn conflicts(&self) -> &Conflicts {
        self.expansion.conflicts()
    }

    /// Returns whether this server may serve. The state must have everything that was committed before the server started.
    fn complete_expansion(&mut self, now: MonoTime) -> bool {
        if !self.expansion.is_complete() {
            self.observe_expansion(now);
            self.expansion.try_complete();
            self.publish_own_membership();
        }
        self.expansion.is_complete()
    }

    fn observe_expansion(&mut self, now: MonoTime) {
        if !self.expansion.is_complete() {
            let (state, is_alone) = (self.replica.state().read(), self.replicator.is_alone());
            self.expansion.observe(state.membership(), &self.settings, &self.peers, is_alone, now);
            self.publish_own_membership();
        }
    }

    /// Raises the feature level if a higher one is needed and possible.
    fn raise_feature_level(&mut self) {
        let settings = self.settings_to_log();
        if self.replica.state().read().settings().feature_level < settings.feature_level {
            self.own_command(&Command::Configure(settings));
        }
    }

    /// Keeps the commands that are about to be proposed from wrapping a counter.
    fn bound_counters(&mut self) {
        if feature_level::must_bound_counters(&self.replica.state().read(), self.proposer.batch()) {
            feature_level::bound_counters(view!(self), &mut self.proposer);
        }
    }

    fn settings_to_log(&self) -> Settings {
        let state = self.replica.state().read();
        feature_level::settings_to_log(&self.settings, &self.peers, &state, self.proposer.batch())
    }
}

/// Resources and monitoring.
impl Core {
    /// Records whether this server lacks memory for a larger tree, and reports it to the other servers. Call on every
    /// tick.
    pub fn update_memory_shortage(&mut self, is_short: bool, now: MonoTime) {
        if self.memory.should_report(is_short, now) {
            self.broadcast(&PeerFrame::Memory { is_short });
        }
        self.memory.expire_reports(now);
    }

    /// Reports the bytes that the tree and a write may take together on this server. Call on every tick.
    pub fn update_capacity(&mut self, bytes: u64, now: MonoTime) {
        self.capacities.update(bytes, &self.peers, &mut self.effects, now);
        self.publish_least_capacity();
    }

    fn publish_least_capacity(&self) {
        let least = self
            .capacities
            .least(&self.peers)
            .map(|(bytes, node)| Capacity { server: self.server_of(node), bytes });
        self.settings.ensemble.set_least_capacity(least);
    }

    /// Returns another voter that is short of memory, in which case the tree must not grow. Observers are ignored: if
    /// one is killed, its clients move to another server and the quorum is unaffected.
    pub fn short_of_memory(&self) -> Option<ServerId> {
        self.server_of(self.memory.any_of(self.peers.voters())?)
    }

    /// Sets the memory, in bytes, for the old znodes that a running snapshot keeps. Beyond it, writes of this server's clients wait.
    pub fn set_stash_budget(&mut self, bytes: u64) {
        self.replica.set_stash_budget(bytes);
    }

    /// Records whether this server's log is out of space, and reports it to the other servers. Call on every tick.
    /// Returns the new draining state if it has changed.
    pub fn update_disk_space(&mut self, is_full: bool, now: MonoTime) -> Option<bool> {
        self.replicator.set_out_of_space(is_full);
        let backlog = Backlog {
            is_full: self.replicator.is_backlog_full(),
            has_pressure: self.backlog_pressure.is_present(),
        };
        self.disk_space.update(is_full, backlog, &self.peers, &self.lease, &mut self.effects, now)
    }

    pub fn space_elsewhere(&self) -> SpaceElsewhere {
        self.disk_space.elsewhere()
    }

    /// Returns another voter that is out of disk space, if the voters with space do not form a quorum. Writes must then
    /// be refused.
    pub fn full_voter_in_quorum(&self) -> Option<ServerId> {
        self.server_of(self.disk_space.full_voter_in_quorum()?)
    }

    /// Reports the use of tenants, and on the leader the sessions that were slowed, to all servers.
    fn share_load(&mut self, now: MonoTime) {
        let (usage, refused) = self.settings.ensemble.sharing().meters.take_reports(now);
        if !usage.is_empty() {
            self.broadcast(&PeerFrame::Usage(usage));
        }
        if !refused.is_empty() {
            self.broadcast(&PeerFrame::Refused(refused));
        }
        let waits = self.proposer.take_waits(now);
        if !waits.is_empty() {
            self.replica.publish_waits(&waits);
            self.broadcast(&PeerFrame::Waits(waits));
        }
    }

    fn measure_service(&mut self, now: MonoTime) {
        let is_new_interval = self.service.tick(view!(self), now);
        if is_new_interval {
            self.service.close_interval(self.reports.heard_through(now), view!(self), now);
            let health = self.publish_service(now);
            self.place_leader(&health);
        } else if self.service.poll_change(view!(self), now) {
            self.publish_service(now);
        }
        if is_new_interval || self.service.is_report_due(now) {
            self.send_service_report(now);
        }
    }

    fn service_view(&self, now: MonoTime) -> ServiceView {
        self.service.service_view(&self.placement, view!(self), now)
    }

    fn publish_service(&mut self, now: MonoTime) -> Arc<ServiceView> {
        let mut health = self.service.observe_members(&self.placement, view!(self), now);
        if self.role.leading_since().is_some_and(|since| now.since(since) >= feature_level::LINKING_MS) {
            health.missing_levels = feature_level::waiting(view!(self), self.proposer.batch());
        }
        let health = Arc::new(health);
        let CoreSettings { placement: settings, ensemble, .. } = &self.settings;
        // A drained server serves again while no other does. After a start, it first waits for their reports.
        let has_alternative = health.alternatives().next().is_some();
        self.lease
            .set_drained(settings.is_drained && self.placement.may_rely_on_others(has_alternative, now));
        let fault = health.degradation(settings.slow_request, ensemble.degradation().is_some());
        ensemble.set_degradation(self.lease.is_drained().then_some(Degradation::General).or(fault));
        ensemble.set_service(health.clone());
        health
    }

    fn send_service_report(&mut self, now: MonoTime) {
        self.service.send_report(&self.stalls, &self.placement, view!(self), &mut self.effects, now);
    }

    /// Takes the length of the last stall of more than half a second.
    pub fn take_stall(&mut self) -> Option<Millis> {
        self.last_stall.take()
    }

    /// Takes the quota violations since the last call.
    pub fn take_over_quota(&mut self) -> Vec<ostler_tree::QuotaExceeded> {
        self.replica.take_over_quota()
    }

    /// Returns this server's status.
    pub fn status(&self) -> CoreStatus {
        CoreStatus {
            node: self.peers.own(),
            is_leader: self.replicator.is_leader(),
            leader: self.replicator.leader(),
            term: self.replicator.term(),
            committed: self.replicator.committed(),
            applied: self.applied(),
            durable: self.applied().min(self.replicator.durable()),
            durable_zxid: self.applied_zxids.durable(),
            last: self.replicator.last().0,
            membership: self.peers.nodes().clone(),
            peers: self.service.steady_progress(view!(self)),
            pending: self.replica.pending(),
            serving: self.replica.is_registered() && self.expansion.is_complete(),
            contact: self.lease.contact(),
            slowness: self.replicator.election_tick(),
            diverged: self.agreement.has_diverged(),
            removed: self.is_removed,
            expansion: self.expansion.obstacle().cloned(),
            leader_changes: self.role.leader_changes(),
            forwarded_again: self.forwarder.repetitions(),
            stalled_ms: self.role.stalled_ms(),
            expiry: self.role.tasks().map(|leader| leader.expiry.status()).unwrap_or_default(),
            leading_since: self.role.leading_since(),
            proposals: self.proposer.batch().proposals(),
            commits: self.proposer.commits(),
            log_syncs: self.log_syncs.count(),
            remote_resumes: self.replica.remote_resumes,
        }
    }

    /// Sets the statistics of proposals, commits, syncs and resumed sessions to zero.
    pub fn reset_proposals(&mut self) {
        self.proposer.reset_statistics();
        self.log_syncs.reset_count();
        self.replica.remote_resumes = 0;
    }
}

#[cfg(test)]
mod tests;
