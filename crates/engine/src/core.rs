//! The consensus side of one server: Raft, the local [`Replica`], and messages to other servers. The caller reports
//! events and the time, and performs the [`CoreEffect`]s. A single server uses the same code path as a larger ensemble.
//!
//! * Commands of this server's clients stay in the replica until they are applied. Meanwhile they are forwarded to the
//!   leader: into the local schedule if this server leads, otherwise as a [`PeerFrame::Forward`]. When the leader or its
//!   term changes, or the link to it breaks, all of them are forwarded again.
//! * Numbered reports list the active sessions for the leader. Its acknowledgements renew the lease under which this
//!   server serves its clients ([`SessionReports`]).

mod agreement;
mod catch_up;
mod clock;
mod disk_lags;
mod disk_space;
mod durability;
mod edited_lines;
mod expansion;
mod failover;
mod findings;
#[cfg(any(test, feature = "simulation"))]
mod leak_check;
mod log_syncs;
mod placement;
mod proposer;
mod prospects;
mod reconfiguration;
mod removal;
mod service;
mod session_reports;
mod shortage;
mod slow_commits;
mod snapshots;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ostler_fairness::LogSchedule;
use ostler_recorder::STALL_MS;
use ostler_replication::{EntryKind, LogEntry, Nodes, Output, ProposeError, Replicator, SnapshotOffer};
use ostler_tree::{Member, Settings, State};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{LogIndex, NodeId, ServerId, SessionId, Slot, Term, Zxid};

use crate::batch::{Batch, BatchBuilder, Proposals};
use crate::cleaner::CleanerSettings;
use crate::command::CommandError;
use crate::expiry::{ExpiryAlarm, ExpirySettings, ExpiryStatus};
use crate::group_commit::GroupCommit;
use crate::leader::Leader;
use crate::peer::{FrameError, PeerFrame, RECEIPTS_VERSION};
use crate::placement::{PlacementSettings, TransferReason};
use crate::replica::{ApplyBudget, FrontendRequests, Replica, SessionEnd, SlowCommands};
use crate::stalls::StallDetector;
use crate::{BetweenSteps, EnsembleView, FrontendId, Lease};
use agreement::Agreement;
use clock::LogClock;
use disk_space::DiskSpace;
pub use disk_space::SpaceElsewhere;
use durability::{AppliedZxids, BacklogPressure, PendingRounds};
pub use expansion::Expansion;
use findings::SharedFindings;
use session_reports::SessionReports;
use shortage::Shortage;
use snapshots::Install;

pub use ostler_replication::HardState;

/// Maximum number of rounds that are neither durable nor committed. At the limit, further commands accumulate into one entry.
const MAX_ROUNDS_IN_FLIGHT: usize = 2;
/// Target size of a proposal in bytes, which bounds the I/O and memory of a round. A single entry may exceed it.
const MAX_PROPOSAL_BYTES: usize = 16 << 20;
/// Number of apply slices after which the core yields so that messages to other servers are sent. A slice takes a
/// fraction of a millisecond, so the total is well below the election timeout.
const APPLY_BUDGET_SLICES: usize = 1_000;
/// The same for slow commands. Slices do not measure the time that frontends take for their events.
const APPLY_BUDGET_SLOW: u8 = 8;

/// Configuration of the core.
#[derive(Clone, Debug)]
pub struct CoreSettings {
    /// Replicated settings. A new leader logs its own if they differ from those in the state.
    pub replicated: Settings,
    /// The container and TTL cleaner.
    pub cleaner: CleanerSettings,
    /// Session expiry settings, used while this server leads.
    pub expiry: ExpirySettings,
    /// The `server.N` lines of this server's configuration. Only its own has a node. A single server records that line in its
    /// state, so that others can join it.
    pub own_members: BTreeMap<ServerId, Member>,
    /// Whether a single server also records the other lines, and waits for those servers. Otherwise `reconfig` adds them.
    pub adopts_all_lines: bool,
    /// Whether this server is configured as standalone. If it is also the only member, the membership is removed.
    pub is_standalone: bool,
    /// Capacity of the send queue to each other server, in bytes.
    pub queue_bytes: usize,
    pub ensemble: std::sync::Arc<EnsembleView>,
    pub placement: PlacementSettings,
}

/// An action that the server must perform. Effects must be performed in order.
pub enum CoreEffect {
    /// Send a frame to a node. If the send queue is full, a `must_deliver` frame breaks the link. Any other frame is
    /// dropped, and the caller calls [`Core::unreachable`].
    Send {
        node: NodeId,
        frame: Bytes,
        /// Whether the link must break if the frame is lost.
        must_deliver: bool,
    },
    /// Make a round durable, then send its frames and call [`Core::persisted`].
    Persist(Persist),
    /// Wake a frontend whose inbox has new items.
    Wake(FrontendId),
    /// Write a snapshot of the current state, then call [`Core::snapshot_written`] or [`Core::snapshot_failed`].
    WriteSnapshot {
        /// Term of the snapshot's last entry.
        term: Term,
        /// Index of the snapshot's last entry.
        index: LogIndex,
        /// Voters and learners at that index.
        membership: Nodes,
        /// Whether that entry is not yet durable in the local log.
        is_ahead_of_log: bool,
    },
    /// Fetch a snapshot from a node, verify it, make it durable and restore it; then call
    /// [`Core::snapshot_fetched`] or [`Core::fetch_failed`].
    FetchSnapshot { node: NodeId, offer: SnapshotOffer },
    /// Drop the old state, which a snapshot has replaced. This may take long.
    Discard(Box<State>),
    /// Log an event.
    Notice(CoreNotice),
}

/// One round of Raft output to write to the log.
#[derive(Debug)]
pub struct Persist {
    /// Round number to pass to [`Core::persisted`].
    pub number: u64,
    /// Index and term of the installed snapshot, if the log restarts from one. Written first.
    pub install: Option<(LogIndex, Term)>,
    /// Entries to append, overwriting any of the same or a higher index.
    pub entries: Vec<LogEntry>,
    /// Hard state to append after the entries.
    pub hard_state: Option<HardState>,
    /// Whether the round needs an fsync.
    pub must_sync: bool,
    /// Frames to send once the round is durable.
    pub then_send: Vec<(NodeId, Bytes)>,
}

/// An event in the core that the server logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CoreNotice {
    /// The leader has changed or is no longer known.
    Leader {
        /// The leader's node id, if known.
        leader: Option<NodeId>,
        /// The leader's server id, if it is a member.
        server: Option<ServerId>,
        /// The current term.
        term: Term,
    },
    SessionEnded(SessionEnd),
    /// This server is the leader and stalled for this many milliseconds. The stall does not count against session
    /// timeouts.
    Stalled(Millis),
    /// This server is the leader and a large share of all sessions is about to expire. `None` clears the alarm.
    ExpiryAlarm(Option<ExpiryAlarm>),
    /// This server is the leader and its wall clock is this many milliseconds ahead of the majority's. Entries are
    /// stamped with the majority's time.
    ClockAlarm(i64),
    /// This server's state differs from the majority's. The server must stop serving.
    Diverged {
        /// Index at which the digests were compared.
        index: LogIndex,
        /// This server's digest.
        ours: u64,
        /// The majority's digest.
        expected: u64,
    },
    /// Another server's state differs from this server's.
    PeerDiverged {
        node: NodeId,
        /// Index at which the digests were compared.
        index: LogIndex,
    },
    /// A peer sent a frame that cannot be decoded.
    BadFrame {
        node: NodeId,
        /// The decoding error.
        error: FrameError,
    },
    /// This server has started to fetch a snapshot to catch up.
    Fetching {
        node: NodeId,
        index: LogIndex,
    },
    /// A fetched snapshot has been installed.
    Installed {
        index: LogIndex,
    },
    /// This server has been removed from the ensemble and no longer serves clients.
    Removed,
    /// This server is the leader and its disk has stalled, so it is transferring leadership.
    DiskStalled {
        /// Duration of the stall in milliseconds.
        for_ms: Millis,
    },
    /// This server has transferred leadership to `to`, which leads in `term`.
    Transferred {
        to: ServerId,
        term: Term,
        reason: TransferReason,
    },
    /// A membership entry was applied. Holds the new voters and learners.
    Nodes(Nodes),
}

/// A fatal error. The server must stop, because continuing could lose or corrupt data.
#[derive(Debug, thiserror::Error)]
pub enum CoreError {
    /// A committed entry cannot be applied.
    #[error("cannot apply log entry {index}: {error}")]
    Entry { index: LogIndex, error: CommandError },
    /// A membership entry cannot be decoded.
    #[error("cannot apply log entry {index}: it {error}")]
    Membership { index: LogIndex, error: ostler_replication::EntryError },
    /// See [`ostler_replication::HistoryError`].
    #[error(transparent)]
    History(#[from] ostler_replication::HistoryError),
}

/// Status of this server, for monitoring.
#[derive(Clone, Debug, Default)]
pub struct CoreStatus {
    /// This server's node id.
    pub node: NodeId,
    /// Whether this server is the leader.
    pub is_leader: bool,
    /// Node id of the leader.
    pub leader: Option<NodeId>,
    pub term: Term,
    /// Highest index known to be committed.
    pub committed: LogIndex,
    /// Last entry applied.
    pub applied: LogIndex,
    /// Last entry that is applied and durable in the local log.
    pub durable: LogIndex,
    /// Last transaction that is applied and durable in the local log.
    pub durable_zxid: Zxid,
    /// Last entry in the log.
    pub last: LogIndex,
    /// Voters and learners.
    pub membership: Nodes,
    /// On the leader: replication progress of the other nodes.
    pub peers: Vec<ostler_replication::PeerProgress>,
    /// Bytes and number of chunks of local clients' commands that are not applied yet.
    pub pending: (usize, usize),
    /// Whether sessions can be opened here.
    pub serving: bool,
    /// The last contact with a majority, as [`Lease`] counts it.
    pub contact: MonoTime,
    /// Factor by which election timeouts are extended for slow disks or high latency.
    pub slowness: u64,
    /// Whether this server's state was found to differ from the others'.
    pub diverged: bool,
    /// Whether this server has been removed from the ensemble.
    pub removed: bool,
    /// The reason why this server does not serve while a single server expands.
    pub expansion: Option<Expansion>,
    /// Changes of leader seen since the start.
    pub leader_changes: u64,
    /// Number of times that pending commands were forwarded again.
    pub forwarded_again: u64,
    /// Total time credited to sessions for stalls while leading, milliseconds.
    pub stalled_ms: Millis,
    /// On the leader: sessions that may expire.
    pub expiry: ExpiryStatus,
    /// On the leader: the time at which it became leader.
    pub leading_since: Option<MonoTime>,
    /// Statistics of this server's proposals.
    pub proposals: Proposals,
    /// Commands that were committed while this server led.
    pub commits: u64,
    /// Times that a server caught up from this leader's log, after a new link or an election.
    pub log_syncs: u64,
    /// Sessions that were resumed on other servers while this server led.
    pub remote_resumes: u64,
}

/// The link to another node.
#[derive(Debug)]
struct Link {
    server: ServerId,
    /// Version of the protocol between servers.
    version: u16,
    up: bool,
    /// Whether the node's port has refused a connection since the link was last up.
    has_stopped: bool,
    /// Arrival time of the last frame.
    heard: MonoTime,
    /// When the link was last up.
    was_up: MonoTime,
    /// The node's match index at its last failed snapshot fetch, and the number of failures at that index.
    failed_fetches: (LogIndex, u64),
    sync: log_syncs::LogSync,
    service: service::PeerService,
}

/// The consensus state machine of one server. See the module documentation.
pub struct Core {
    settings: CoreSettings,
    replicator: Replicator,
    replica: Replica,
    lease: std::sync::Arc<Lease>,
    leader: Option<Leader>,
    /// On the leader: commands waiting to be proposed.
    batch: BatchBuilder,
    /// On the leader: writes that wait for their share of the log.
    schedule: LogSchedule<Bytes>,
    /// Number of this leader's commands that are applied. The schedule's positions count commands.
    applied_commands: u64,
    group_commit: GroupCommit,
    commit_timer: slow_commits::CommitTimer,
    /// The last observed leader and term.
    known: (Option<NodeId>, Term),
    /// The last leader that was known, with its term. It has the commands that were forwarded.
    forwarded_to: Option<(NodeId, Term)>,
    /// Whether commands can be forwarded: this server leads, or its link to the leader is up.
    can_forward: bool,
    links: BTreeMap<NodeId, Link>,
    /// Uninitialized servers that have announced themselves, with the node id and the time of the announcement.
    unborn: BTreeMap<ServerId, (NodeId, MonoTime)>,
    /// For each server id, the time when an unauthenticated peer last claimed to be that server, uninitialized.
    unauthenticated: BTreeMap<ServerId, MonoTime>,
    contact: SessionReports,
    findings: SharedFindings,
    clock: LogClock,
    stalls: StallDetector,
    /// The length of the last stall, until it is taken.
    last_stall: Option<Millis>,
    shortage: Shortage,
    disk_space: DiskSpace,
    agreement: Agreement,
    rounds: PendingRounds,
    applied_zxids: AppliedZxids,
    disk_lags: disk_lags::DiskLags,
    backlog_pressure: BacklogPressure,
    install: Option<Install>,
    /// The last snapshot offer, if this server has reported its failure to the sender.
    failed_offer: Option<(NodeId, LogIndex)>,
    snapshot_running: bool,
    /// Whether a snapshot must start as soon as none is being written.
    is_snapshot_requested: bool,
    /// Whether the last snapshot could not be written.
    has_snapshot_failed: bool,
    no_snapshot_before: MonoTime,
    /// Time since which a snapshot has been due and has waited for the local log.
    snapshot_waits_since: Option<MonoTime>,
    campaigns: Option<failover::Campaigns>,
    membership: Nodes,
    reconfiguring: reconfiguration::ReconfigProgress,
    edited_lines: edited_lines::EditedLines,
    expansion: expansion::ExpansionProgress,
    prospects: prospects::Prospects,
    service: service::Measurements,
    placement: placement::Placement,
    /// Whether the leader's own tasks must run in this iteration.
    has_leader_work: bool,
    applied: LogIndex,
    /// Committed entries that are not applied yet.
    committed: VecDeque<LogEntry>,
    budget: ApplyBudget,
    effects: Vec<CoreEffect>,
    status: CoreStatus,
}

impl Core {
    /// Creates a core from a recovered log and state. `frontends` is the number of frontends that report to it.
    pub fn new(
        settings: CoreSettings,
        replicator: Replicator,
        replica: Replica,
        lease: std::sync::Arc<Lease>,
        frontends: usize,
        now: MonoTime,
    ) -> Core {
        let clock = LogClock::new(&replica.state().read(), now);
        let contact = SessionReports::new(frontends, replica.nonce(), now);
        let mut core = Core {
            settings,
            known: (None, replicator.term()),
            forwarded_to: None,
            replicator,
            replica,
            lease,
            leader: None,
            batch: BatchBuilder::default(),
            schedule: LogSchedule::default(),
            applied_commands: 0,
            group_commit: GroupCommit::default(),
            commit_timer: Default::default(),
            can_forward: false,
            links: BTreeMap::new(),
            unborn: BTreeMap::new(),
            unauthenticated: BTreeMap::new(),
            clock,
            // The time until the first iteration belongs to the start.
            stalls: StallDetector::new(MonoTime::MAX),
            last_stall: None,
            shortage: Shortage::default(),
            disk_space: DiskSpace::default(),
            contact,
            findings: SharedFindings::default(),
            agreement: Agreement::default(),
            rounds: PendingRounds::default(),
            applied_zxids: AppliedZxids::default(),
            disk_lags: Default::default(),
            backlog_pressure: BacklogPressure::default(),
            install: None,
            failed_offer: None,
            snapshot_running: false,
            is_snapshot_requested: false,
            has_snapshot_failed: false,
            no_snapshot_before: MonoTime::ZERO,
            snapshot_waits_since: None,
            campaigns: None,
            membership: Nodes::default(),
            reconfiguring: reconfiguration::ReconfigProgress::default(),
            edited_lines: Default::default(),
            expansion: expansion::ExpansionProgress::new(now),
            prospects: Default::default(),
            service: Default::default(),
            placement: Default::default(),
            has_leader_work: false,
            applied: LogIndex(0),
            committed: VecDeque::new(),
            budget: ApplyBudget::unlimited(),
            effects: Vec::new(),
            status: CoreStatus::default(),
        };
        core.applied = core.replica.state().read().applied_index();
        core.note_membership();
        core.check_own_membership(core.replica.removed_in_replay.contains(&core.replicator.node_id()));
        core.measure_state();
        core.publish_service(now);
        if core.replicator.is_alone() {
            core.replicator.campaign();
        }
        core
    }

    /// Accepts a frontend's commands, handshakes and session activity.
    pub fn receive(&mut self, requests: FrontendRequests, now: MonoTime) {
        let FrontendRequests {
            frontend,
            commands,
            mut handshakes,
            touches,
            heard_through,
            barrier,
            installs,
        } = requests;
        self.contact.heard(frontend, touches, heard_through, barrier);
        self.chain_resumes(&mut handshakes, now);
        self.replica.receive(frontend, commands, handshakes, installs, now);
    }

    /// Advances the Raft clock by one tick. Missed ticks are not replayed, because that would depose a leader.
    pub fn tick(&mut self, now: MonoTime) {
        self.measure_state();
        self.replicator.tick();
        self.lease.set_election_tick(self.replicator.election_tick());
        self.backlog_pressure.observe(self.is_held_by_own_disk());
        self.leave_stalled_disk(now);
        self.lease.set_quorum_stopped(self.is_quorum_stopped());
        self.retry_silent_fetchers(now);
        self.count_log_syncs();
        self.share_load(now);
        self.expedite_resumes(now);
        self.forget_added_prospects();
        self.observe_expansion(now);
        self.measure_service(now);
    }

    /// Whether nothing waits for the next tick, so that it may be performed as late as just before the next event.
    pub fn may_defer_tick(&self) -> bool {
        self.is_settled() && !self.has_backlog() && self.replicator.is_next_tick_quiet()
    }

    /// Marks round `number` and all earlier rounds as durable.
    pub fn persisted(&mut self, number: u64) {
        let durable = self.rounds.persisted(number);
        self.service.persisted();
        self.finish_install(durable);
        self.replicator.persisted(durable);
    }

    /// Handles a new link to `node`, which belongs to `server`. `version` is the negotiated peer protocol version.
    pub fn link_up(&mut self, node: NodeId, server: ServerId, version: u16, now: MonoTime) {
        let failed_fetches = (LogIndex(0), 0);
        let service = service::PeerService::new(self.links.remove(&node), now);
        self.service.report_soon();
        self.links.insert(
            node,
            Link {
                server,
                version,
                up: true,
                has_stopped: false,
                heard: now,
                was_up: now,
                failed_fetches,
                sync: Default::default(),
                service,
            },
        );
        self.compare_software();
        // Reports may have been lost with the previous link, or with an earlier process of that server.
        let slot = self.replica.state().read().membership().slot_of(server);
        if let (Some(leader), Some(slot)) = (&mut self.leader, slot) {
            leader.expiry.interrupted(slot, now);
        }
        if let Some(slot) = slot {
            self.findings.all.set_stopped(slot, false);
        }
        self.repeat_findings();
        self.contact.forget(node);
        self.edited_lines.forget(node);
        self.clock.linked();
        // A linked server is initialized.
        self.unborn.remove(&server);
        self.expansion.forget(server);
        self.link_changed(node);
        self.repeat_failure(node);
        self.replicator.unreachable(node);
        // Send a heartbeat before the missing entries, so that a node that has lost acknowledged entries detects the
        // loss and stops.
        self.replicator.send_heartbeats();
        self.campaign_if_new(now);
    }

    /// Handles the loss of the link to `node`. `is_gone` means that its port refuses connections, so its process has
    /// exited.
    pub fn link_down(&mut self, node: NodeId, is_gone: bool, now: MonoTime) {
        if let Some(link) = self.links.get_mut(&node) {
            link.up = false;
            link.has_stopped |= is_gone;
            link.was_up = now;
        }
        self.link_changed(node);
        if is_gone && let Some(slot) = self.slot_of(node) {
            self.findings.all.set_stopped(slot, true);
        }
        if is_gone && self.replicator.leader() == Some(node) {
            self.leader_is_gone(node, now);
        }
        // A script that has stopped this server may ask at once whether it can stop the next.
        self.publish_service(now);
    }

    /// Handles the announcement of an uninitialized server. The leader lets it join as a member that has no node yet,
    /// or as the replacement for its own old disk.
    pub fn uninitialized_peer(&mut self, server: ServerId, node: NodeId, now: MonoTime) {
        self.unborn.insert(server, (node, now));
        self.expansion.forget(server);
        self.replace(server, node, now);
    }

    /// Records that an unauthenticated peer claims to be `server`, uninitialized. A reconfig may count the peer as
    /// reachable. The peer receives its credentials once the reconfig has begun, and can join only after that.
    pub fn unauthenticated_peer(&mut self, server: ServerId, now: MonoTime) {
        const MAX_UNAUTHENTICATED: usize = 254;
        self.unauthenticated.retain(|_, heard| now.since(*heard) < reconfiguration::ANNOUNCEMENT_TTL_MS);
        if self.unauthenticated.len() < MAX_UNAUTHENTICATED {
            self.unauthenticated.insert(server, now);
        }
    }

    fn link_changed(&mut self, node: NodeId) {
        if self.forwarded_to.is_some_and(|(leader, _)| leader == node) {
            // Commands on the old link may be lost.
            self.forward_again();
        }
        self.reoffer_snapshot(node);
    }

    /// Reports that a frame for `node` was dropped.
    pub fn unreachable(&mut self, node: NodeId) {
        self.replicator.unreachable(node);
        // The frame may have been a snapshot offer or a report. A lost report must be resent, because the
        // acknowledgement of a later report also covers earlier ones.
        self.reoffer_snapshot(node);
        if self.replicator.leader() == Some(node) {
            self.contact.restart();
        }
    }

    /// Reports that a part of a frame from `node` has arrived.
    pub fn receiving(&mut self, node: NodeId, now: MonoTime) {
        if let Some(link) = self.links.get_mut(&node) {
            link.heard = now;
        }
        self.replicator.receiving(node);
    }

    /// Handles a frame from `node`.
    ///
    /// # Errors
    /// The error is fatal: this server must stop.
    pub fn frame(&mut self, node: NodeId, bytes: Bytes, now: MonoTime) -> Result<(), CoreError> {
        if let Some(link) = self.links.get_mut(&node) {
            link.heard = now;
        }
        let frame = match PeerFrame::decode(bytes) {
            Ok(frame) => frame,
            Err(error) => {
                self.effects.push(CoreEffect::Notice(CoreNotice::BadFrame { node, error }));
                return Ok(());
            }
        };
        match frame {
            PeerFrame::Consensus(message) => {
                // Ignore messages whose sender or recipient does not match the link.
                if message.from() == node && message.to() == self.replicator.node_id() {
                    if let Some(round) = message.answered_round() {
                        self.handle_round_answer(node, round, now);
                    }
                    self.consensus(node, message)?;
                }
            }
            PeerFrame::Forward { term, commands, tickets } => {
                if self.replicator.is_leader() && self.replicator.term() == term {
                    tickets.runs(&commands).for_each(|run| self.schedule(run, now));
                }
                // A server that has stepped down never leads again in the same term. The sender forwards its commands
                // again when it learns of the next leader, so the frame is dropped.
            }
            PeerFrame::NotLeading { .. } | PeerFrame::Obsolete => {}
            PeerFrame::Report(report) => self.handle_report(node, report, now),
            PeerFrame::ReportAck { number, commit } => {
                if self.replicator.leader() == Some(node) {
                    self.handle_report_ack(node, number, commit);
                }
            }
            PeerFrame::SnapshotFailed { .. } => self.handle_fetch_failure(node),
            PeerFrame::Diverged { index, expected } => self.check_own_digest(index, expected),
            PeerFrame::NotMember { index } => self.handle_not_member(index),
            PeerFrame::Time { wall_ms } => self.handle_clock_report(node, wall_ms, now),
            PeerFrame::Memory { is_short } => self.shortage.record_report(node, is_short, now),
            PeerFrame::Usage(reports) => {
                self.settings.ensemble.sharing().meters.record_reports(node, reports, now)
            }
            PeerFrame::Refused(all) => self.settings.ensemble.sharing().meters.record_refusals(all, now),
            PeerFrame::Watched(paths) => {
                self.settings.ensemble.sharing().fan_out.set_remote(node, paths, now)
            }
            PeerFrame::Waits(waits) => self.replica.publish_waits(&waits),
            PeerFrame::EditedLines(lines) => self.edited_lines.record(node, lines, now),
            PeerFrame::Prospective(server) => self.prospective_peer(server, node, now),
            PeerFrame::Service(frame) => self.handle_service_report(node, *frame, now),
            PeerFrame::Received { term, index } => self.accept_resumes(term, index),
            PeerFrame::Findings(all) => self.handle_findings(all, now),
            PeerFrame::Disk { is_full } => self.disk_space.shortage.record_report(node, is_full, now),
        }
        Ok(())
    }

    /// Kills a session on an operator's request. Returns `false`, without effect, if this server is not the leader.
    pub fn kill(&mut self, session: SessionId, now: MonoTime, wall_ms: i64) -> bool {
        self.detect_stall(now);
        let wall_ms = self.log_time(now, wall_ms).time_ms;
        let Some(leader) = &mut self.leader else { return false };
        leader.kill(session, now, wall_ms);
        true
    }

    /// Whether every round is durable and no command of this server's clients is pending.
    pub fn is_settled(&self) -> bool {
        self.rounds.are_durable() && self.replica.is_settled()
    }

    /// Whether every round is durable.
    pub fn is_durable(&self) -> bool {
        self.rounds.are_durable()
    }

    /// Proposes commands, hands rounds to the disk and applies committed entries until no work is left. A long apply
    /// continues in the next call, so that it does not delay messages to other servers.
    pub fn advance(&mut self, now: MonoTime, wall_ms: i64) -> Result<(), CoreError> {
        self.advance_with(now, wall_ms, None, None)
    }

    /// Like [`advance`](Self::advance), but applies at most `slices` slices of work, each a fraction of a millisecond,
    /// and no slow command. [`has_backlog`](Self::has_backlog) returns whether more work is left.
    pub fn advance_bounded(&mut self, now: MonoTime, wall_ms: i64, slices: usize) -> Result<(), CoreError> {
        self.advance_with(now, wall_ms, Some(slices), None)
    }

    /// Like [`advance`](Self::advance), or [`advance_bounded`](Self::advance_bounded) if `slices` is set, for a caller
    /// that runs the frontends on the same thread.
    pub fn advance_with(
        &mut self,
        now: MonoTime,
        wall_ms: i64,
        slices: Option<usize>,
        between_steps: BetweenSteps<'_>,
    ) -> Result<(), CoreError> {
        self.detect_stall(now);
        self.replica.recorder().observe(now, wall_ms);
        self.observe_disk(now);
        self.campaign_if_due(now);
        self.has_leader_work = true;
        self.budget.slices = slices.unwrap_or(APPLY_BUDGET_SLICES);
        self.budget.slow =
            if slices.is_some() { SlowCommands::None } else { SlowCommands::Leading(APPLY_BUDGET_SLOW) };
        let was_suspended = self.will_resume_command();
        self.apply(now, between_steps)?;
        if was_suspended {
            self.detect_stall(now);
        }
        // The followers must learn of a commit first, so that they apply a slow command at the same time.
        self.budget.slow = SlowCommands::None;
        loop {
            self.observe_leader(now);
            if self.replicator.is_disk_behind() {
                self.rounds.overtake(self.replicator.committed(), now);
            }
            if std::mem::take(&mut self.has_leader_work) && !self.replica.cursor().is_within_command() {
                self.run_leader_tasks(now, wall_ms);
            }
            self.forward_commands(now);
            self.release_writes(now);
            self.propose(now, wall_ms);
            self.report_clock(now, wall_ms);
            self.drive_reports(now);
            let Some(output) = self.replicator.poll() else { break };
            self.perform(output, now);
            self.apply(now, between_steps)?;
        }
        self.observe_stages(now);
        if !self.replica.cursor().is_within_command() {
            let zxid = || self.replica.state().read().last_zxid();
            self.applied_zxids.record(self.applied, zxid, self.replicator.durable());
        }
        self.replica.publish_now();
        self.replica.free_old_versions(now);
        self.share_findings(now);
        self.share_watched_paths(now);
        // Wake frontends first: clients are waiting for replies, whereas most frames at this point only announce
        // commits.
        for &frontend in self.replica.to_wake().iter().rev() {
            self.effects.insert(0, CoreEffect::Wake(frontend));
        }
        self.replica.mark_woken();
        for end in self.replica.take_ended() {
            self.effects.push(CoreEffect::Notice(CoreNotice::SessionEnded(end)));
        }
        self.start_snapshot_if_due(now);
        Ok(())
    }

    /// Whether committed entries wait to be applied.
    pub fn has_backlog(&self) -> bool {
        !self.committed.is_empty()
    }

    /// Whether a command is partially applied, and no snapshot installation has abandoned it. Some readers wait for its end, so the
    /// core must not stop before it.
    pub fn will_resume_command(&self) -> bool {
        self.replica.cursor().is_within_command() && self.has_backlog()
    }

    /// Returns the time at which [`advance`](Self::advance) must be called even without an event.
    pub fn next_deadline(&self) -> Option<MonoTime> {
        let leader = self.leader.as_ref().filter(|_| self.may_expire()).and_then(Leader::next_deadline);
        let backlog = (!self.committed.is_empty()).then_some(MonoTime::ZERO);
        let campaign = self.campaigns.as_ref().map(|campaigns| campaigns.next);
        let proposal = self.proposal_deadline_us().map(|at| MonoTime(at.div_ceil(1_000)));
        let observation = self.leader.as_ref().and_then(|leader| leader.expiry.next_observation());
        let others =
            [self.contact.next_deadline(), self.replica.next_deadline(), self.schedule.next_deadline()];
        let pace = self
            .rounds
            .next_overtake()
            .filter(|_| self.replicator.is_disk_behind() && !self.batch.is_empty());
        [leader, observation, campaign, backlog, proposal, pace].into_iter().chain(others).flatten().min()
    }

    /// Sets the monotonic time and the duration of the last write to the log, both in microseconds. Without them, the
    /// wait for more commands is timed in whole milliseconds.
    pub fn set_timing(&mut self, now_us: u64, write_us: u64) {
        self.group_commit.set_time(now_us);
        self.group_commit.set_write_time(write_us);
    }

    /// Returns the time in microseconds at which collected commands stop waiting for more.
    /// [`next_deadline`](Self::next_deadline) includes it, rounded up.
    pub fn proposal_deadline_us(&self) -> Option<u64> {
        self.group_commit.holds_until()
    }

    /// Takes the effects that the server must perform, in order.
    pub fn take_effects(&mut self) -> Vec<CoreEffect> {
        std::mem::take(&mut self.effects)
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
            node: self.replicator.node_id(),
            is_leader: self.replicator.is_leader(),
            leader: self.replicator.leader(),
            term: self.replicator.term(),
            committed: self.replicator.committed(),
            applied: self.applied(),
            durable: self.applied.min(self.replicator.durable()),
            durable_zxid: self.applied_zxids.durable(),
            last: self.replicator.last().0,
            membership: self.membership.clone(),
            peers: self.steady_progress(),
            pending: self.replica.pending(),
            serving: self.replica.is_registered() && self.expansion.is_complete,
            contact: self.lease.contact(),
            slowness: self.replicator.election_tick(),
            stalled_ms: self.leader.as_ref().map_or(self.status.stalled_ms, |l| l.expiry.stalled_ms()),
            expiry: self.leader.as_ref().map_or_else(ExpiryStatus::default, |l| l.expiry.status()),
            leading_since: self.leader.as_ref().map(|_| self.reconfiguring.since),
            proposals: self.batch.proposals(),
            remote_resumes: self.replica.remote_resumes,
            ..self.status.clone()
        }
    }

    /// Sets the statistics of proposals, commits, syncs and resumed sessions to zero.
    pub fn reset_proposals(&mut self) {
        self.status.commits = 0;
        self.status.log_syncs = 0;
        self.replica.remote_resumes = 0;
        self.batch.reset_proposals();
    }

    /// Whether sessions can be opened here.
    pub fn is_serving(&self) -> bool {
        self.replica.is_registered() && self.expansion.is_complete && !self.status.diverged
    }

    /// Returns the expiry deadline of each session. Empty unless this server leads.
    pub fn deadlines(&self, now: MonoTime) -> Vec<(MonoTime, SessionId)> {
        self.leader.as_ref().map_or_else(Vec::new, |leader| leader.expiry.deadlines(now))
    }

    /// Whether this server leads.
    pub fn is_leader(&self) -> bool {
        self.replicator.is_leader()
    }

    /// Last entry applied.
    pub fn applied(&self) -> LogIndex {
        self.applied
    }

    /// Records an iteration, and passes on a stall before it. Call this before anything is applied or decided.
    fn detect_stall(&mut self, now: MonoTime) {
        match &mut self.leader {
            Some(leader) if self.replica.cursor().is_within_command() => leader.expiry.observe_suspended(now),
            Some(leader) => leader.expiry.observe(now),
            None => {}
        }
        if let Some(stall) = self.stalls.observe(STALL_MS, now) {
            self.clock.stalled(stall);
            self.replica.recorder().stalled(stall.length(), now);
            self.last_stall = Some(stall.length());
        }
    }

    /// Returns the protocol version of the last link to `node`, or 0.
    fn peer_version(&self, node: NodeId) -> u16 {
        self.links.get(&node).map_or(0, |link| link.version)
    }

    fn send(&mut self, node: NodeId, frame: &PeerFrame, must_deliver: bool) {
        self.effects.push(CoreEffect::Send { node, frame: frame.encode(), must_deliver });
    }

    /// Sends a frame that may be dropped to all linked servers with at least this protocol version.
    fn broadcast(&mut self, version: u16, frame: &PeerFrame) {
        let frame = frame.encode();
        for (&node, _) in self.links.iter().filter(|(_, link)| link.up && link.version >= version) {
            self.effects.push(CoreEffect::Send { node, frame: frame.clone(), must_deliver: false });
        }
    }

    /// Handles a change of leader, of term, or of the link to the leader.
    fn observe_leader(&mut self, now: MonoTime) {
        let known = (self.replicator.leader(), self.replicator.term());
        if known != self.known {
            let had = std::mem::replace(&mut self.known, known);
            if self.leader.is_some() || had.0 == Some(self.replicator.node_id()) {
                self.step_down();
            }
            // Losing a leader whose process exited is expected, so the scheduled campaigns remain. A new leader or term
            // cancels them.
            if known.0.is_some() || known.1 != had.1 {
                self.campaigns = None;
            }
            if known.1 != had.1
                && self.links.values().all(|link| link.version >= crate::peer::FULL_GRACE_VERSION)
            {
                self.lease.begin_term(now);
            }
            // Other servers forward their commands again when they learn of the change.
            self.batch.clear();
            self.commit_timer = Default::default();
            (self.schedule, self.applied_commands) =
                (LogSchedule::with_latency(self.least_commit_latency(), now), 0);
            self.agreement.restart();
            self.service.leader_changed(now);
            if let (Some(leader), term) = known {
                self.finish_transfer(leader, term, now);
                self.note_failed_leader(leader, now);
            }
            self.contact.restart();
            // A leader that was only silent for a while has lost nothing.
            if let (Some(leader), term) = known
                && self.forwarded_to.replace((leader, term)) != Some((leader, term))
            {
                self.forward_again();
            }
            if known.0 != had.0 {
                self.status.leader_changes += u64::from(known.0.is_some());
                let slot = known.0.and_then(|node| self.slot_of(node));
                let server = slot.map(|slot| self.replica.state().read().membership().id_of(slot));
                let news = CoreNotice::Leader { leader: known.0, server, term: known.1 };
                self.effects.push(CoreEffect::Notice(news));
            }
        }
        // A server counts as alone only after the first entry of its term is applied. Until then the log may be ahead
        // of the state.
        let is_alone = self.replicator.is_alone() && self.leader.is_some();
        self.lease.set_alone(is_alone && self.expansion.is_complete, now);
        self.can_forward = self.replicator.is_leader()
            || known.0.is_some_and(|leader| self.links.get(&leader).is_some_and(|link| link.up));
    }

    fn forward_again(&mut self) {
        if !self.replica.is_settled() {
            self.status.forwarded_again += 1;
        }
        self.replica.forward_again();
        self.contact.restart();
    }

    /// Whether Raft and the disk can accept another entry now.
    fn may_propose(&self) -> bool {
        self.replicator.may_propose()
            && (self.rounds.in_flight() < MAX_ROUNDS_IN_FLIGHT || self.commit_timer.must_propose)
            && !self.is_held_by_own_disk()
    }

    /// Whether this server is as far ahead of its disk as it may be.
    fn is_held_by_own_disk(&self) -> bool {
        self.replicator.is_backlog_full() && self.replicator.is_disk_behind()
    }

    fn propose(&mut self, now: MonoTime, wall_ms: i64) {
        self.group_commit.set_time(now.get() * 1_000);
        let is_due = self.group_commit.is_due(self.rounds.in_flight(), &self.batch);
        let may_propose = !self.batch.is_empty() && self.may_propose();
        let is_forced = std::mem::take(&mut self.commit_timer.must_propose);
        if !may_propose || !(is_due || is_forced) {
            return;
        }
        let stamp = self.log_time(now, wall_ms);
        let witnessed_ms = self.stamped(stamp, now);
        self.bound_counters();
        let entries = self.batch.take(MAX_PROPOSAL_BYTES, stamp.time_ms, witnessed_ms);
        self.group_commit.proposed(&self.batch);
        match self.replicator.propose(entries) {
            // No bookkeeping is needed: at apply time, a command's key identifies the waiting client.
            Ok(_) => {}
            Err(ProposeError::NotLeader | ProposeError::Dropped) => {
                unreachable!("a leader that is not handing over, and sets no limit, takes proposals")
            }
        }
    }

    fn perform(&mut self, output: Output, now: MonoTime) {
        let needs_disk = output.needs_disk();
        let Output { number, messages, install, append, hard_state, must_sync, .. } = output;
        for message in messages {
            self.note_snapshot_offer(&message);
            if !message.is_receipt() || self.peer_version(message.to()) >= RECEIPTS_VERSION {
                self.send(message.to(), &PeerFrame::Consensus(message), false);
            }
        }
        if let Some((index, _)) = install {
            self.begin_install(index, number);
        }
        let then_send: Vec<(NodeId, Bytes)> = output
            .persisted_messages
            .into_iter()
            .map(|message| (message.to(), PeerFrame::Consensus(message).encode()))
            .collect();
        if needs_disk || (!then_send.is_empty() && !self.rounds.are_durable()) {
            self.rounds.sent(number, self.replicator.last().0, now);
            self.service.submitted(&append, now);
            let entries = append;
            let persist = Persist { number, install, entries, hard_state, must_sync, then_send };
            self.effects.push(CoreEffect::Persist(persist));
        } else {
            assert!(
                then_send.is_empty() || self.rounds.are_durable(),
                "invariant 1: acknowledgements wait until all earlier rounds are durable"
            );
            for (node, frame) in then_send {
                self.effects.push(CoreEffect::Send { node, frame, must_deliver: false });
            }
            if self.rounds.skipped(number) {
                self.replicator.persisted(number);
            }
        }
        for (number, commit) in output.confirmed {
            self.confirmed(number, commit);
        }
        self.committed.extend(output.committed);
    }

    /// Applies committed entries until the apply budget is used up.
    fn apply(&mut self, now: MonoTime, between_steps: BetweenSteps<'_>) -> Result<(), CoreError> {
        let was_node = self.is_node();
        let mut last = None;
        while self.budget.slices > 0
            && let Some(entry) = self.committed.pop_front()
        {
            assert!(
                entry.index <= self.replicator.committed(),
                "invariant 1: only committed entries are applied"
            );
            let at = (entry.term, entry.index);
            match entry.kind {
                EntryKind::Normal => {
                    let is_complete = self
                        .replica
                        .apply(&entry, &mut self.budget, between_steps, self.leader.as_mut(), now)
                        .map_err(|error| CoreError::Entry { index: entry.index, error })?;
                    if !is_complete {
                        self.committed.push_front(entry);
                        break;
                    }
                    if self.known == (Some(self.replicator.node_id()), entry.term) {
                        // The entry that opens a term has no commands.
                        let commands = Batch::parse(&entry.data).map_or(0, |batch| batch.left().into());
                        self.status.commits += commands;
                        self.applied_commands += commands;
                        self.schedule.applied(self.applied_commands, entry.index, now);
                    }
                }
                EntryKind::Membership => self.apply_membership(&entry)?,
            }
            last = Some(at);
        }
        let Some((term, index)) = last else { return Ok(()) };
        self.applied = index;
        self.service.applied();
        self.clock.applied(&self.replica.state().read(), self.replicator.is_leader(), now);
        self.replicator.applied(index);
        if self.replicator.is_behind() {
            self.contact.report_progress(now);
        }
        self.check_own_membership(was_node);
        if self.replicator.is_leader() && self.leader.is_none() && term == self.replicator.term() {
            self.become_leader(now);
        }
        Ok(())
    }

    fn apply_membership(&mut self, entry: &LogEntry) -> Result<(), CoreError> {
        let wrong = |error| CoreError::Membership { index: entry.index, error };
        let change = self.replicator.apply_membership(entry).map_err(wrong)?;
        self.replica.apply_membership(entry, &change);
        self.note_membership();
        self.service.report_soon();
        self.compare_software();
        self.has_leader_work = true;
        self.effects.push(CoreEffect::Notice(CoreNotice::Nodes(self.membership.clone())));
        Ok(())
    }

    fn slot_of(&self, node: NodeId) -> Option<Slot> {
        let state = self.replica.state().read();
        let membership = state.membership();
        let of_link = || membership.slot_of(self.links.get(&node)?.server);
        membership.server_of(node).or_else(of_link)
    }

    /// Publishes to the frontends the oldest protocol version of the members, and raises the feature
    /// level if all servers support a higher one.
    fn compare_software(&mut self) {
        let Nodes { voters, learners } = &self.membership;
        let linked = voters.iter().chain(learners).filter_map(|node| self.links.get(node));
        self.settings.ensemble.set_oldest_version(linked.map(|link| link.version).min());
        self.raise_feature_level();
    }
}

#[cfg(test)]
mod tests;
