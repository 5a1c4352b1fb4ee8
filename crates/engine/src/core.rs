//! One server's part in the ensemble: consensus, its own [`Replica`], and messages to the other servers. The caller
//! reports events and the time, and performs the [`CoreEffect`]s. An ensemble of one takes the same path as an ensemble
//! of many.
//!
//! * Commands of this server's clients stay in the replica until they are applied. Meanwhile they are passed on to the
//!   leader: into this server's own batch if it leads, otherwise as a [`PeerFrame::Forward`]. When the leader or its
//!   term changes, or the link to it breaks, all of them are passed on again.
//! * Numbered reports tell the leader which clients were heard. Its acknowledgements renew the lease under which this
//!   server serves its clients ([`Contact`]).

mod agreement;
mod clock;
mod contact;
mod disk_space;
mod durability;
mod failover;
mod install;
#[cfg(any(test, feature = "simulation"))]
mod leak_check;
mod memory;
mod office;
mod removal;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ostler_replication::{EntryKind, LogEntry, Nodes, Output, ProposeError, Replicator, SnapshotOffer};
use ostler_tree::{Member, Settings, State};
use ostler_types::threshold::scaled;
use ostler_types::{LogIndex, NodeId, ServerId, SessionId, Slot, Term};

use crate::batch::{Batch, BatchBuilder, Proposals};
use crate::cleaner::CleanerSettings;
use crate::command::{CommandError, parse_membership_context};
use crate::expiry::{ExpiryAlarm, ExpirySettings, ExpiryStatus};
use crate::leader::Leader;
use crate::peer::{FrameError, KNOWS_ANY_ID, PeerFrame};
use crate::replica::{FrontendRequests, Replica, SessionEnd, Turn};
use crate::{BetweenSteps, FrontendId, Lease, Millis};
use agreement::Agreement;
use clock::LogClock;
use contact::Contact;
use disk_space::DiskSpace;
use durability::Rounds;
use install::Install;
use memory::Shortage;

pub(crate) use office::to_tree;
pub use ostler_replication::HardState;

/// While this many rounds wait for the disk, further commands are collected: they become one entry.
const MAX_ROUNDS_AT_DISK: usize = 2;
/// While one round is at the disk, fewer bytes of commands than this wait too. As a round of their own they would take the next
/// fsync, and all that come meanwhile would wait for the one after it. More are worth that: the disk writes them while the round
/// before is applied.
const SECOND_ROUND_BYTES: usize = 8 << 10;
/// Bytes of entries in one proposal; a single entry may overshoot it. Bounds what one round writes and holds.
const MAX_PROPOSAL_BYTES: usize = 16 << 20;
/// Commands in one forwarded frame, bytes; a single group of commands may overshoot it.
const FORWARD_BYTES: usize = 1 << 20;
/// Forwarded commands that are not applied yet, bytes; a larger group goes alone. The rest follows as they are
/// applied, so that a new leader's heartbeats do not wait behind everything that a follower has collected.
const FORWARD_WINDOW_BYTES: usize = 8 << 20;
/// Slices of applied work after which messages to other servers have their turn. Each takes a fraction of a millisecond, so this is
/// a small part of an election.
const TURN_SLICES: usize = 1_000;

/// How the core behaves.
#[derive(Clone, Debug)]
pub struct CoreSettings {
    /// Replicated settings. When this server begins to lead and the state has others, it logs these.
    pub replicated: Settings,
    /// The container and TTL cleaner.
    pub cleaner: CleanerSettings,
    /// How sessions expire while this server leads.
    pub expiry: ExpirySettings,
    /// This server as a member, by its configuration; empty if the configuration does not name it. A standalone server
    /// records this in its state, so that others can join it. Further members, without nodes, are added when they connect.
    pub own_members: BTreeMap<ServerId, Member>,
    /// Whether its configuration makes it a standalone server. If it is also the only member, the membership is
    /// removed.
    pub is_standalone: bool,
    /// How many bytes may wait in the queue for another server.
    pub queue_bytes: usize,
}

/// Something the server must do. The order counts.
pub enum CoreEffect {
    /// Send a frame to a node. A frame that finds no room in the queue breaks the link if it `must_deliver`. Any other
    /// is dropped, and [`Core::unreachable`] called.
    Send {
        node: NodeId,
        frame: Bytes,
        /// Whether the link must break if the frame is lost.
        must_deliver: bool,
    },
    /// Make a round durable, then send its frames and call [`Core::persisted`].
    Persist(Persist),
    /// A frontend has something in its inbox.
    Wake(FrontendId),
    /// Write a snapshot of the state as it is now; then call [`Core::snapshot_written`] or
    /// [`Core::snapshot_failed`].
    WriteSnapshot {
        /// Term of the last entry in it.
        term: Term,
        /// The last entry in it.
        index: LogIndex,
        /// Voters and learners at that index.
        membership: Nodes,
    },
    /// Fetch a snapshot from a node, verify it, make it durable and restore it; then call
    /// [`Core::snapshot_fetched`] or [`Core::fetch_failed`].
    FetchSnapshot { node: NodeId, offer: SnapshotOffer },
    /// Drop the old state, which a snapshot has replaced. This may take long.
    Discard(Box<State>),
    /// Something for the server's log.
    News(News),
}

/// One round for the disk.
#[derive(Debug)]
pub struct Persist {
    /// What to call [`Core::persisted`] with.
    pub number: u64,
    /// The snapshot that the log continues from, if it starts over. Written first.
    pub install: Option<(LogIndex, Term)>,
    /// Entries to append, overwriting any of the same or a higher index.
    pub entries: Vec<LogEntry>,
    /// Hard state to append after the entries.
    pub hard_state: Option<HardState>,
    /// Whether it needs an fsync.
    pub must_sync: bool,
    /// Frames to send as soon as it is durable.
    pub then_send: Vec<(NodeId, Bytes)>,
}

/// What happened, for the server's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum News {
    /// There is another leader, or none any more.
    Leader {
        /// The node, if one is known.
        leader: Option<NodeId>,
        /// Its server id, if it is a member.
        server: Option<ServerId>,
        /// In this term.
        term: Term,
    },
    SessionEnded(SessionEnd),
    /// This server leads and did not run for this many milliseconds. The time does not count against sessions.
    Stalled(Millis),
    /// This server leads and a large share of all sessions is about to expire; `None` when that is over.
    ExpiryAlarm(Option<ExpiryAlarm>),
    /// This server leads and its wall clock is this many milliseconds ahead of most servers' clocks. Theirs count.
    ClockAlarm(i64),
    /// This server's state after this entry differs from that of most servers. It must not serve.
    Diverged {
        /// After which entry.
        index: LogIndex,
        /// Its own digest there.
        ours: u64,
        /// The others'.
        expected: u64,
    },
    /// Another server's state differs.
    PeerDiverged {
        node: NodeId,
        /// After which entry.
        index: LogIndex,
    },
    /// A peer sent a frame that cannot be read.
    BadFrame {
        node: NodeId,
        /// What is wrong.
        error: FrameError,
    },
    /// This server is being brought up by a snapshot.
    Fetching {
        node: NodeId,
        index: LogIndex,
    },
    /// A snapshot is in place.
    Installed {
        index: LogIndex,
    },
    /// This server has been removed from the ensemble and serves nobody.
    Removed,
    /// This server leads and its disk has not done a round for this long: it hands over to another.
    DiskStuck {
        /// Milliseconds.
        for_ms: Millis,
    },
    /// A membership entry is applied: who takes part now.
    Nodes(Nodes),
}

/// The server must stop: going on could lose or falsify data.
#[derive(Debug, thiserror::Error)]
pub enum CoreError {
    /// A committed entry cannot be applied.
    #[error("cannot apply log entry {index}: {error}")]
    Entry { index: LogIndex, error: CommandError },
    /// A membership entry cannot be read.
    #[error("cannot apply log entry {index}: it {error}")]
    Membership { index: LogIndex, error: ostler_replication::EntryError },
    /// See [`ostler_replication::HistoryError`].
    #[error(transparent)]
    History(#[from] ostler_replication::HistoryError),
}

/// The status of this server, for reports.
#[derive(Clone, Debug, Default)]
pub struct CoreStatus {
    /// This server's node id.
    pub node: NodeId,
    /// Whether it leads.
    pub is_leader: bool,
    /// Node id of the leader.
    pub leader: Option<NodeId>,
    pub term: Term,
    /// Highest index known to be committed.
    pub committed: LogIndex,
    /// Last entry applied.
    pub applied: LogIndex,
    /// Last entry in the log.
    pub last: LogIndex,
    /// Voters and learners.
    pub membership: Nodes,
    /// On the leader: how far the others are.
    pub peers: Vec<ostler_replication::PeerProgress>,
    /// Bytes and groups of this server's clients' commands that wait for the log.
    pub pending: (usize, usize),
    /// Whether sessions can be opened here.
    pub serving: bool,
    /// The last contact with a majority, as [`Lease`] counts it.
    pub contact: Millis,
    /// By what factor elections are slower here than with fast disks and near servers.
    pub slowness: u64,
    /// Whether this server's state was found to differ from the others'.
    pub diverged: bool,
    /// Whether this server has been removed from the ensemble.
    pub removed: bool,
    /// Changes of leader seen since the start.
    pub leader_changes: u64,
    /// Times that pending commands were passed on again.
    pub passed_on_again: u64,
    /// Total time credited to sessions for stalls while leading, milliseconds.
    pub stalled_ms: u64,
    /// On the leader: sessions that may expire.
    pub expiry: ExpiryStatus,
    /// On the leader: since when it leads.
    pub leading_since: Option<Millis>,
    /// What this server has proposed.
    pub proposals: Proposals,
    /// Commands that were committed while this server led.
    pub commits: u64,
}

/// The link to another node.
#[derive(Debug)]
struct Link {
    server: ServerId,
    /// Version of the protocol between servers.
    version: u16,
    up: bool,
    /// When the last frame came.
    heard: Millis,
    /// When the link was last up.
    was_up: Millis,
    /// How far its log was when it last failed to fetch a snapshot, and how often it has failed there.
    failed_fetches: (LogIndex, u64),
}

/// See the module's documentation.
pub struct Core {
    settings: CoreSettings,
    replicator: Replicator,
    replica: Replica,
    lease: std::sync::Arc<Lease>,
    leader: Option<Leader>,
    /// Commands on their way into the log, while this server leads.
    batch: BatchBuilder,
    /// The leader and the term that were last noticed.
    known: (Option<NodeId>, Term),
    /// Whether commands can be passed on now: this server leads, or its link to the leader is up.
    can_pass_on: bool,
    links: BTreeMap<NodeId, Link>,
    /// Servers without a cluster that have introduced themselves: their nodes, and when.
    unborn: BTreeMap<ServerId, (NodeId, Millis)>,
    /// When an unproven program last said that it is this server, without a cluster.
    strangers: BTreeMap<ServerId, Millis>,
    contact: Contact,
    clock: LogClock,
    shortage: Shortage,
    disk_space: DiskSpace,
    agreement: Agreement,
    rounds: Rounds,
    install: Option<Install>,
    /// The last offer of a snapshot, if this server has told its sender that it has failed.
    failed_offer: Option<(NodeId, LogIndex)>,
    snapshot_running: bool,
    /// Whether a snapshot is wanted as soon as none is being written.
    is_snapshot_asked: bool,
    /// Whether the last snapshot could not be written.
    has_snapshot_failed: bool,
    no_snapshot_before: Millis,
    campaigns: Option<failover::Campaigns>,
    membership: Nodes,
    reconfiguring: office::Reconfiguring,
    /// Whether the leader's own work is to be looked at in this turn.
    is_office_stirred: bool,
    applied: LogIndex,
    /// Entries that are not applied yet.
    committed: VecDeque<LogEntry>,
    turn: Turn,
    woken: Vec<FrontendId>,
    effects: Vec<CoreEffect>,
    status: CoreStatus,
}

impl Core {
    /// A core over a recovered log and state. `frontends` is how many frontends report to it.
    pub fn new(
        settings: CoreSettings,
        replicator: Replicator,
        replica: Replica,
        lease: std::sync::Arc<Lease>,
        frontends: usize,
        now: Millis,
    ) -> Core {
        let clock = LogClock::new(&replica.state().read(), now);
        let contact = Contact::new(frontends, replica.nonce(), now);
        let mut core = Core {
            settings,
            known: (None, replicator.term()),
            replicator,
            replica,
            lease,
            leader: None,
            batch: BatchBuilder::default(),
            can_pass_on: false,
            links: BTreeMap::new(),
            unborn: BTreeMap::new(),
            strangers: BTreeMap::new(),
            clock,
            shortage: Shortage::default(),
            disk_space: DiskSpace::default(),
            contact,
            agreement: Agreement::default(),
            rounds: Rounds::default(),
            install: None,
            failed_offer: None,
            snapshot_running: false,
            is_snapshot_asked: false,
            has_snapshot_failed: false,
            no_snapshot_before: 0,
            campaigns: None,
            membership: Nodes::default(),
            reconfiguring: office::Reconfiguring::default(),
            is_office_stirred: false,
            applied: LogIndex(0),
            committed: VecDeque::new(),
            turn: Turn { slices: TURN_SLICES, done: 0 },
            woken: Vec::new(),
            effects: Vec::new(),
            status: CoreStatus::default(),
        };
        core.applied = core.replica.state().read().applied_index();
        core.note_membership();
        if core.replicator.is_alone() {
            core.replicator.campaign();
        }
        core
    }

    /// Takes a frontend's commands, handshakes and reports.
    pub fn receive(&mut self, requests: FrontendRequests, now: Millis) {
        let FrontendRequests { frontend, commands, handshakes, touches, heard_through, barrier, installs } =
            requests;
        self.contact.heard(frontend, touches, heard_through, barrier);
        self.replica.receive(frontend, commands, handshakes, installs, now);
    }

    /// A tick of consensus has passed. Missed ticks are not made up for: that would depose a leader.
    pub fn tick(&mut self, now: Millis) {
        self.replicator.tick();
        self.lease.set_election_tick(self.replicator.election_tick());
        // A leader whose disk has stopped could lead for ever without answering one write. Where all disks are slow,
        // another leader would do no better.
        let stuck = self.rounds.oldest().map_or(0, |since| now.saturating_sub(since));
        if stuck > self.lease.longest_election() && self.has_quicker_disk() && self.hand_over() {
            self.effects.push(CoreEffect::News(News::DiskStuck { for_ms: stuck }));
        }
        self.give_up_on_silent_fetchers(now);
    }

    /// A round, and every round before it, is durable.
    pub fn persisted(&mut self, number: u64) {
        let durable = self.rounds.persisted(number);
        self.finish_install(durable);
        self.replicator.persisted(durable);
    }

    /// There is a link to `node`, which is server `server`. `version` is that of the protocol between servers.
    pub fn link_up(&mut self, node: NodeId, server: ServerId, version: u16, now: Millis) {
        let failed_fetches = (LogIndex(0), 0);
        self.links.insert(node, Link { server, version, up: true, heard: now, was_up: now, failed_fetches });
        self.compare_software();
        // Reports may have been lost with the link before, or with an earlier process of that server.
        let slot = self.replica.state().read().membership().slot_of(server);
        if let (Some(leader), Some(slot)) = (&mut self.leader, slot) {
            leader.expiry.interrupted(slot, now);
        }
        self.contact.forget(node);
        self.clock.linked();
        // A linked server has a cluster.
        self.unborn.remove(&server);
        self.link_changed(node);
        self.repeat_failure(node);
        // The greeting comes before the entries that the node lacks: if it has lost acknowledged entries, it must
        // notice and stop.
        self.replicator.greet();
    }

    /// The link to `node` is broken. `is_gone` says that its process has ended, because nobody listens at its port.
    pub fn link_down(&mut self, node: NodeId, is_gone: bool, now: Millis) {
        if let Some(link) = self.links.get_mut(&node) {
            link.up = false;
            link.was_up = now;
        }
        self.link_changed(node);
        if is_gone && self.replicator.leader() == Some(node) {
            self.leader_is_gone(node, now);
        }
    }

    /// A server without a cluster has introduced itself. The leader gives it the place of a member that has not come
    /// yet, or that of its own old disk.
    pub fn unborn(&mut self, server: ServerId, node: NodeId, now: Millis) {
        self.unborn.insert(server, (node, now));
        self.replace(server, node, now);
    }

    /// A program says that it is this server, without a cluster. A reconfig may count on it: it gets the means to prove that when
    /// the reconfig has begun, and its place only afterwards.
    pub fn stranger(&mut self, server: ServerId, now: Millis) {
        const MOST: usize = 254;
        self.strangers.retain(|_, heard| now.saturating_sub(*heard) < office::UNBORN_MS);
        if self.strangers.len() < MOST {
            self.strangers.insert(server, now);
        }
    }

    fn link_changed(&mut self, node: NodeId) {
        if self.replicator.leader() == Some(node) {
            // Commands on the old link may be lost.
            self.pass_on_again();
        }
        self.begin_snapshot_again(node);
    }

    /// A frame for `node` was dropped.
    pub fn unreachable(&mut self, node: NodeId) {
        self.replicator.unreachable(node);
        // It may have been the offer of a snapshot, or a report. A later report is acknowledged together with those
        // before it.
        self.begin_snapshot_again(node);
        if self.replicator.leader() == Some(node) {
            self.contact.begin_again();
        }
    }

    /// A frame came from `node`.
    ///
    /// # Errors
    /// This server must stop.
    pub fn frame(&mut self, node: NodeId, bytes: Bytes, now: Millis) -> Result<(), CoreError> {
        if let Some(link) = self.links.get_mut(&node) {
            link.heard = now;
        }
        let frame = match PeerFrame::decode(bytes) {
            Ok(frame) => frame,
            Err(error) => {
                self.effects.push(CoreEffect::News(News::BadFrame { node, error }));
                return Ok(());
            }
        };
        match frame {
            PeerFrame::Consensus(message) => {
                // A node sends messages in its own name only.
                if message.from() == node && message.to() == self.replicator.node_id() {
                    self.consensus(node, message)?;
                }
            }
            PeerFrame::Forward { term, commands } => {
                if self.replicator.is_leader() && self.replicator.term() == term {
                    self.batch.append(&commands);
                }
                // A server that has stopped leading in a term never leads again in that term. The sender passes its
                // commands on again when it learns of the next leader, so the frame is dropped.
            }
            PeerFrame::NotLeading { .. } => {}
            PeerFrame::Report(report) => self.take_report(node, report, now),
            PeerFrame::ReportAck { number, commit } => {
                if self.replicator.leader() == Some(node) {
                    self.take_report_ack(number, commit);
                }
            }
            PeerFrame::SnapshotFailed { .. } => self.failure_told(node),
            PeerFrame::Diverged { index, expected } => self.judge_own_state(index, expected),
            PeerFrame::NotMember { index } => self.told_not_member(index),
            PeerFrame::Time { wall_ms } => self.time_told(node, wall_ms, now),
            PeerFrame::Memory { is_short } => self.shortage.told(node, is_short, now),
            PeerFrame::Disk { is_full } => self.disk_space.shortage.told(node, is_full, now),
        }
        Ok(())
    }

    /// Ends a session on an operator's behalf. Only the leader can; returns whether this server leads.
    pub fn kill(&mut self, session: SessionId, now: Millis, wall_ms: i64) -> bool {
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

    /// Proposes commands, hands rounds to the disk and applies committed entries, until nothing is left to do. What takes long to
    /// apply is left for the next call, so that messages to other servers need not wait for it.
    pub fn advance(&mut self, now: Millis, wall_ms: i64) -> Result<(), CoreError> {
        self.advance_with(now, wall_ms, None, None)
    }

    /// As [`advance`](Self::advance), for a caller who has other things to do: applies only so many slices of work. Each takes a
    /// fraction of a millisecond. [`has_backlog`](Self::has_backlog) says whether more is left.
    pub fn advance_briefly(&mut self, now: Millis, wall_ms: i64, slices: usize) -> Result<(), CoreError> {
        self.advance_with(now, wall_ms, Some(slices), None)
    }

    /// As [`advance`](Self::advance), or as [`advance_briefly`](Self::advance_briefly) with `slices`, for a caller that runs the
    /// frontends on the same thread.
    pub fn advance_with(
        &mut self,
        now: Millis,
        wall_ms: i64,
        slices: Option<usize>,
        between_steps: BetweenSteps<'_>,
    ) -> Result<(), CoreError> {
        self.replica.recorder().observe(now, wall_ms);
        // A stall is noticed before anything is applied or decided.
        if let Some(leader) = &mut self.leader {
            leader.expiry.observe(now);
        }
        self.campaign_if_due(now);
        self.is_office_stirred = true;
        self.turn.slices = slices.unwrap_or(TURN_SLICES);
        self.apply(now, between_steps)?;
        loop {
            self.notice_leader(now);
            if std::mem::take(&mut self.is_office_stirred) {
                self.run_office(now, wall_ms);
            }
            self.pass_on();
            self.propose(now, wall_ms);
            self.tell_time(now, wall_ms);
            self.keep_contact(now);
            let Some(output) = self.replicator.poll() else { break };
            self.perform(output, now);
            self.apply(now, between_steps)?;
        }
        self.replica.publish_now(&mut self.woken);
        // Clients wait for their answers, and other servers for nothing: most of what goes to them now tells of commits.
        let wakes = std::mem::take(&mut self.woken).into_iter().map(CoreEffect::Wake);
        self.effects.splice(0..0, wakes);
        for end in self.replica.take_ended() {
            self.effects.push(CoreEffect::News(News::SessionEnded(end)));
        }
        self.want_snapshot(now);
        Ok(())
    }

    /// Whether committed entries wait to be applied.
    pub fn has_backlog(&self) -> bool {
        !self.committed.is_empty()
    }

    /// When [`advance`](Self::advance) must be called next even if nothing happens.
    pub fn next_deadline(&self) -> Option<Millis> {
        let office = self.leader.as_ref().filter(|_| self.may_propose()).and_then(Leader::next_deadline);
        let backlog = (!self.committed.is_empty()).then_some(0);
        let campaign = self.campaigns.as_ref().map(|campaigns| campaigns.next);
        [office, self.contact.next_deadline(), campaign, backlog].into_iter().flatten().min()
    }

    /// What the server must do, in order.
    pub fn take_effects(&mut self) -> Vec<CoreEffect> {
        std::mem::take(&mut self.effects)
    }

    /// Quotas that writes went over since the last call.
    pub fn take_over_quota(&mut self) -> Vec<ostler_tree::QuotaExceeded> {
        self.replica.take_over_quota()
    }

    /// How this server stands.
    pub fn status(&self) -> CoreStatus {
        CoreStatus {
            node: self.replicator.node_id(),
            is_leader: self.replicator.is_leader(),
            leader: self.replicator.leader(),
            term: self.replicator.term(),
            committed: self.replicator.committed(),
            applied: self.applied(),
            last: self.replicator.last().0,
            membership: self.membership.clone(),
            peers: self.replicator.progress(),
            pending: self.replica.pending(),
            serving: self.replica.is_registered(),
            contact: self.lease.contact(),
            slowness: self.replicator.election_tick(),
            stalled_ms: self.leader.as_ref().map_or(self.status.stalled_ms, |l| l.expiry.stalled_ms()),
            expiry: self.leader.as_ref().map_or_else(ExpiryStatus::default, |l| l.expiry.status()),
            leading_since: self.leader.as_ref().map(|_| self.reconfiguring.since),
            proposals: self.batch.proposals(),
            ..self.status.clone()
        }
    }

    /// Sets the statistics of proposals and commits to zero.
    pub fn reset_proposals(&mut self) {
        self.status.commits = 0;
        self.batch.reset_proposals();
    }

    /// Whether sessions can be opened here.
    pub fn is_serving(&self) -> bool {
        self.replica.is_registered() && !self.status.diverged
    }

    /// When each session expires; empty unless this server leads.
    pub fn deadlines(&self, now: Millis) -> Vec<(Millis, SessionId)> {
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

    fn send(&mut self, node: NodeId, frame: &PeerFrame, must_deliver: bool) {
        self.effects.push(CoreEffect::Send { node, frame: frame.encode(), must_deliver });
    }

    /// Notices a new leader, a new term, or a change of the link to the leader.
    fn notice_leader(&mut self, now: Millis) {
        let known = (self.replicator.leader(), self.replicator.term());
        if known != self.known {
            let had = std::mem::replace(&mut self.known, known);
            if self.leader.is_some() || had.0 == Some(self.replicator.node_id()) {
                self.leave_office();
            }
            // The loss of a leader whose process died was expected, so the planned election stands. Another leader or a
            // newer term cancels it.
            if known.0.is_some() || known.1 != had.1 {
                self.campaigns = None;
            }
            // Other servers pass on their commands again when they learn of the change.
            self.batch.clear();
            self.agreement.begin_again();
            self.pass_on_again();
            if known.0 != had.0 {
                self.status.leader_changes += u64::from(known.0.is_some());
                let slot = known.0.and_then(|node| self.slot_of(node));
                let server = slot.map(|slot| self.replica.state().read().membership().id_of(slot));
                let news = News::Leader { leader: known.0, server, term: known.1 };
                self.effects.push(CoreEffect::News(news));
            }
        }
        // A server counts as alone only after the first entry of its term is applied. Until then the log may be ahead
        // of the state.
        self.lease.set_alone(self.replicator.is_alone() && self.leader.is_some(), now);
        self.can_pass_on = self.replicator.is_leader()
            || known.0.is_some_and(|leader| self.links.get(&leader).is_some_and(|link| link.up));
    }

    fn pass_on_again(&mut self) {
        if !self.replica.is_settled() {
            self.status.passed_on_again += 1;
        }
        self.replica.pass_on_again();
        self.contact.begin_again();
    }

    /// Passes on this server's new commands: to its own batch if it leads, otherwise to the leader.
    fn pass_on(&mut self) {
        if !self.can_pass_on || !self.replica.has_new_commands() {
            return;
        }
        if self.replicator.is_leader() {
            for commands in self.replica.take_new_commands(usize::MAX) {
                self.batch.append(&commands);
            }
            return;
        }
        let Some(leader) = self.known.0 else { return };
        let term = self.known.1;
        let mut frames = Vec::new();
        let mut commands = Vec::new();
        // More than the queue takes would break the link, and again each time it is back.
        let window = FORWARD_WINDOW_BYTES.min(self.settings.queue_bytes / 2);
        for chunk in self.replica.take_new_commands(window) {
            if !commands.is_empty() && commands.len() + chunk.len() > scaled(FORWARD_BYTES) {
                frames.push(Bytes::from(std::mem::take(&mut commands)));
            }
            commands.extend_from_slice(&chunk);
        }
        if !commands.is_empty() {
            frames.push(commands.into());
        }
        for commands in frames {
            self.send(leader, &PeerFrame::Forward { term, commands }, true);
        }
    }

    /// Whether there is room for another entry now.
    fn may_propose(&self) -> bool {
        self.replicator.may_propose() && self.rounds.at_disk() < MAX_ROUNDS_AT_DISK
    }

    fn propose(&mut self, now: Millis, wall_ms: i64) {
        let is_due = self.rounds.at_disk() == 0 || self.batch.is_due(SECOND_ROUND_BYTES);
        if self.batch.is_empty() || !is_due || !self.may_propose() {
            return;
        }
        let stamp = self.log_time(now, wall_ms);
        let witnessed_ms = self.stamped(stamp, now);
        let entries = self.batch.take(MAX_PROPOSAL_BYTES, stamp.time_ms, witnessed_ms);
        match self.replicator.propose(entries) {
            // Nothing is noted here. When the commands are applied, their keys say who waits.
            Ok(_) => {}
            Err(ProposeError::NotLeader | ProposeError::Dropped) => {
                unreachable!("a leader that is not handing over, and sets no limit, takes proposals")
            }
        }
    }

    fn perform(&mut self, output: Output, now: Millis) {
        let needs_disk = output.needs_disk();
        let Output { number, messages, install, append, hard_state, must_sync, .. } = output;
        for message in messages {
            self.send(message.to(), &PeerFrame::Consensus(message), false);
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
            self.rounds.sent(number, now);
            let entries = append;
            let persist = Persist { number, install, entries, hard_state, must_sync, then_send };
            self.effects.push(CoreEffect::Persist(persist));
        } else {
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

    /// Applies committed entries until the turn is over.
    fn apply(&mut self, now: Millis, between_steps: BetweenSteps<'_>) -> Result<(), CoreError> {
        let was_node = self.is_node();
        let mut last = None;
        while self.turn.slices > 0
            && let Some(entry) = self.committed.pop_front()
        {
            let at = (entry.term, entry.index);
            if self.leader.is_some() && entry.kind == EntryKind::Normal && self.turn.done == 0 {
                // The entry that opens a term has none.
                self.status.commits += Batch::parse(&entry.data).map_or(0, |batch| batch.left().into());
            }
            match entry.kind {
                EntryKind::Normal => {
                    let is_complete = self
                        .replica
                        .apply(
                            at,
                            &entry.data,
                            (&mut self.turn, between_steps),
                            self.leader.as_mut(),
                            now,
                            &mut self.woken,
                        )
                        .map_err(|error| CoreError::Entry { index: entry.index, error })?;
                    if !is_complete {
                        self.committed.push_front(entry);
                        break;
                    }
                }
                EntryKind::Membership => self.apply_membership(&entry)?,
            }
            last = Some(at);
        }
        let Some((term, index)) = last else { return Ok(()) };
        self.applied = index;
        self.clock.applied(&self.replica.state().read(), self.replicator.is_leader(), now);
        self.replicator.applied(index);
        self.judge_own_place(was_node);
        if self.replicator.is_leader() && self.leader.is_none() && term == self.replicator.term() {
            self.take_office(now);
        }
        Ok(())
    }

    fn apply_membership(&mut self, entry: &LogEntry) -> Result<(), CoreError> {
        let wrong = |error| CoreError::Membership { index: entry.index, error };
        let change = self.replicator.apply_membership(entry).map_err(wrong)?;
        let server = parse_membership_context(&change.context);
        let change = office::to_tree(&change);
        self.replica.apply_membership((entry.term, entry.index), change, server, &mut self.woken);
        self.note_membership();
        self.compare_software();
        self.is_office_stirred = true;
        self.effects.push(CoreEffect::News(News::Nodes(self.membership.clone())));
        Ok(())
    }

    fn slot_of(&self, node: NodeId) -> Option<Slot> {
        let state = self.replica.state().read();
        let membership = state.membership();
        let of_link = || membership.slot_of(self.links.get(&node)?.server);
        membership.server_of(node).or_else(of_link)
    }

    /// Tells the frontends whether every server can read server ids outside 1 to 254, and lets the log use what every server
    /// can apply.
    fn compare_software(&mut self) {
        let Nodes { voters, learners } = &self.membership;
        let mut linked = voters.iter().chain(learners).filter_map(|node| self.links.get(node));
        self.lease.set_any_id_known(linked.all(|link| link.version >= KNOWS_ANY_ID));
        self.raise_feature_level();
    }
}

#[cfg(test)]
mod tests;
