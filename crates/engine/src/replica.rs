//! Keeps local clients' commands until they are applied, and applies the log.
//!
//! The replica works the same on leader and followers; the core tracks the leader. Commands stay in
//! [`Pending`] until apply has processed them, even across leader changes.

pub(crate) mod apply_guard;
mod audited;
mod cursor;
mod denied;
#[cfg(any(test, feature = "simulation"))]
mod leak_check;
mod outbox;
pub(crate) mod pending;
pub(crate) mod restore_subtree;
mod snapshot_interval;

use std::collections::VecDeque;
use std::num::NonZeroUsize;
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashSet};
use ostler_fairness::{Run, SessionWork};
use ostler_recorder::{Ended, Recorder};
use ostler_replication::{LogEntry, MembershipEntry, Step};
use ostler_tree::incremental_apply::{StateLock as _, Suspension};
use ostler_tree::{
    Author, Change, Command, EndCause, EndCondition, MembershipChange, Moment, Outcome, PackedChanges,
    QuotaExceeded, SecretChange, Session, SessionEnded, State, Verdict, Void, incremental_apply,
};
use ostler_types::threshold::scaled;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{AuthId, Generation, LogIndex, NodeId, ServerId, SessionId, Slot, WriteId, Zxid};

use crate::audit::Audit;
use crate::codec::batch::Batch;
use crate::codec::command::{
    AuthCache, CommandBuffer, DecodedCommand, Key, LoggedRequest, ProgramAnnouncement, encoded,
    parse_membership_context, split_commands, write_id_of,
};
use crate::codec::reply;
use crate::leader::Leader;
use crate::shared::inbox::{Inbox, Published};
use crate::{CommandError, ConnToken, FrontendId, SharedState};
use crate::{Evidence, Finding};
use apply_guard::{ApplyGuard, BetweenSteps};
use audited::Audited;
pub(crate) use cursor::{ApplyBudget, SlowCommands};
use cursor::{ApplyCursor, SuspendedCommand};
use outbox::Outbox;
use pending::{Pending, Waiter};
pub(crate) use snapshot_interval::LogAmount;
use snapshot_interval::SnapshotInterval;

/// Commands that are applied under one hold of the state's write lock; each operation of a multi and each ephemeral of
/// an ending session counts as one. They take one to three microseconds each, so readers wait a fraction of a
/// millisecond.
const SLICE: usize = incremental_apply::STEP;
/// A command above this size counts as slow before it is decoded.
const SLOW_COMMAND_BYTES: usize = 256 << 10;
/// Maximum number of sessions per boot. The number takes 32 bits of a session id.
const LANE_NUMBERS: u64 = u32::MAX as u64;
/// A ConnectRequest that has waited longer than this, or a third of its timeout, is discarded (invariant 5a).
const STALE_HANDSHAKE_MS: Millis = Millis(5_000);
/// Handshakes wait while closed connections have left more bytes of writes than this. They overtake writes, so a client could
/// otherwise evade its limit on outstanding requests by reconnecting.
const MAX_ABANDONED_BYTES: usize = 8 << 20;
/// Servers compare their digests after entries whose index is a multiple of this.
const CHECKPOINT_ENTRIES: u64 = 64;
/// Checkpoints kept for comparison.
const CHECKPOINTS: usize = 256;
/// Interval at which old versions of znodes are freed if no write does so.
const FREE_VERSIONS_MS: Millis = Millis(20);
/// The same while a step leaves versions unchecked.
const FREE_VERSIONS_BACKLOG_MS: Millis = Millis(1);
/// Interval of [`State::age_unacknowledged`].
const AGE_UNACKNOWLEDGED_MS: Millis = Millis(1_000);

/// Configuration of the replica.
#[derive(Clone, Debug)]
pub struct ReplicaSettings {
    /// This server's id. Its slot in the membership is the first byte of the session ids that it creates.
    pub server: ServerId,
    /// A random number that distinguishes the lanes of this run of the server from those of other runs.
    pub nonce: u64,
    /// Operations after which a snapshot is due (`snapCount`), if the log has also grown in proportion to the state. The snapshot is
    /// taken at a point between half and all of it.
    pub snap_count: u64,
    /// Bytes of log by which a snapshot is due (`snapSizeLimitInKb`), at a point in the last quarter; `None` is no limit.
    pub snap_bytes: Option<u64>,
    /// The flight recorder, shared with the frontends.
    pub recorder: Arc<Recorder>,
    /// The audit log, if enabled, shared with the frontends.
    pub audit: Option<Arc<dyn Audit>>,
}

/// A message from a frontend to the core.
#[derive(Debug)]
pub struct FrontendRequests {
    pub frontend: FrontendId,
    /// Numbered writes and closes, in order.
    pub commands: CommandBuffer,
    /// Requests to create or attach a session.
    pub handshakes: Vec<Handshake>,
    /// Active sessions, each with the time of its last activity.
    pub touches: Vec<(SessionId, MonoTime)>,
    /// All client activity up to this time is in this message or an earlier one. [`MonoTime::MAX`] if the frontend has no
    /// connection: that holds until its next message.
    pub heard_through: MonoTime,
    /// The frontend's newest barrier, if it is new. It is passed when everything that was committed anywhere by now is
    /// applied here.
    pub barrier: Option<u64>,
    /// Number of [`SnapshotInstalled`](Published::SnapshotInstalled) items that the frontend had seen.
    pub installs: u64,
}

/// A ConnectRequest that has passed the frontend's checks.
#[derive(Debug)]
pub enum Handshake {
    /// A new session.
    Create {
        connection: ConnToken,
        /// Negotiated session timeout.
        timeout_ms: u32,
        /// Hash of the secret that the frontend generated. `None` selects the password that ZooKeeper derives from the id.
        secret_hash: Option<[u8; 32]>,
        /// When the request was read.
        received: MonoTime,
    },
    /// An existing session whose secret has been verified.
    Attach {
        connection: ConnToken,
        session: SessionId,
        /// The generation the frontend saw when it checked.
        seen: Generation,
        /// Whether the session gets another secret.
        secret: SecretChange,
        /// Negotiated session timeout.
        timeout_ms: u32,
        /// When the request was read.
        received: MonoTime,
    },
}

/// The end of a session, for the server's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionEnd {
    pub session: SessionId,
    pub cause: EndCause,
    /// zxid of the end.
    pub zxid: Zxid,
    /// The server that owned the session.
    pub owner: ServerId,
    /// Negotiated timeout; unknown for one that ended during recovery.
    pub timeout_ms: Option<u32>,
    /// Duration of the client's silence when the end was proposed, by the leader's wall clock.
    pub silent_ms: Millis,
    /// Part of the silence that was discounted for leader stalls. Known only on the leader.
    pub stalled_ms: Option<Millis>,
    /// Number of ephemeral znodes deleted with the session.
    pub ephemerals: usize,
    /// The client's address, if the log carries it or the client was connected to this server.
    pub peer: Option<std::net::SocketAddr>,
    /// The cause of an expiry, if the log carries it.
    pub finding: Option<Finding>,
}

/// State of the counter from which this server numbers new sessions (invariant 5b).
#[derive(Debug, Default)]
enum Lane {
    /// This run has no boot number yet.
    #[default]
    Closed,
    /// The registration of a boot number is pending.
    Registering,
    /// New sessions are numbered.
    Open { boot: u32, last_number: u64 },
}

/// Origin of a command that is being applied.
struct Origin<'a> {
    /// The command's key in the pending queue, if its kind has one.
    key: Option<Key>,
    /// Whether a client of this server sent the command.
    is_ours: bool,
    /// The connection of this server that waits for its session.
    waiter: Option<Waiter>,
    /// The leader's evidence, if the command is an expiry.
    evidence: Option<&'a Evidence>,
}

/// Summary of the entries that were applied during recovery, before the core started.
#[derive(Debug, Default)]
pub struct Replayed {
    pub(crate) amount: LogAmount,
    /// The newest ends of sessions, oldest first.
    pub(crate) ended: Vec<(SessionId, Ended)>,
    /// The nodes that the entries have removed.
    pub(crate) removed: Vec<NodeId>,
}

/// Applies the log to the shared state and publishes the results. See the module documentation.
pub struct Replica {
    settings: ReplicaSettings,
    state: SharedState,
    outbox: Outbox,
    auth_cache: AuthCache,
    /// This server's slot; [`Slot::NONE`] while it has none.
    slot: Slot,
    lane: Lane,
    /// The boot number for a slot that has never had one.
    first_boot: u32,
    pending: Pending,
    /// Sessions whose connection is on this server: their generations, and the frontends that have them.
    attached: HashMap<SessionId, (Generation, FrontendId), FixedState>,
    /// See [`Replayed::removed`].
    pub(crate) removed_in_replay: Vec<NodeId>,
    /// Sessions that were resumed on other servers while this server led.
    pub(crate) remote_resumes: u64,
    /// Pending writes that were submitted ahead of earlier reads of their sessions.
    pin_before: HashSet<WriteId, FixedState>,
    free_versions_at: MonoTime,
    has_versions_backlog: bool,
    age_unacknowledged_at: MonoTime,
    /// Handshakes that wait for the lane to open.
    early: VecDeque<(FrontendId, Handshake)>,
    changes: Vec<Change>,
    ended: Vec<SessionEnd>,
    /// Number of snapshot installations, including one in progress.
    installs: u64,
    over_quota: Vec<QuotaExceeded>,
    /// The reconfig of a client of this server that is pending, if writes are audited.
    audited_reconfig: Option<(WriteId, Arc<[AuthId]>)>,
    checkpoints: VecDeque<(LogIndex, u64)>,
    cursor: ApplyCursor,
    snapshot_interval: SnapshotInterval,
    /// The `stash_bytes` from which writes wait.
    stash_budget: u64,
    is_snapshot_running: bool,
    /// Memory for old znodes that the running snapshot keeps, as of the last entry.
    stash_bytes: u64,
    /// Writes of clients that wait for the running snapshot, oldest first.
    held_back: VecDeque<Run>,
    /// The last [`CommandBuffer::held_bytes`] of each frontend.
    held_bytes: Vec<usize>,
}

/// Returns the command that closes an earlier session of a restarted program.
pub(crate) fn end_of_replaced(session: SessionId, generation: Generation, state: &State) -> Command<'static> {
    Command::EndSession {
        session,
        condition: EndCondition::StillGeneration(generation),
        cause: EndCause::Replaced,
        // The last activity is irrelevant for this cause.
        last_heard_ms: state.time_ms(),
        owner: state.session(session).map_or(Slot::NONE, |row| row.server),
    }
}

impl Replica {
    /// Creates a replica from a recovered state, with one inbox per frontend.
    pub fn new(settings: ReplicaSettings, state: SharedState, inboxes: Vec<Arc<Inbox>>) -> Self {
        let held_bytes = vec![0; inboxes.len()];
        let mut replica = Replica {
            settings,
            state,
            outbox: Outbox::new(inboxes),
            auth_cache: AuthCache::default(),
            slot: Slot::NONE,
            lane: Lane::Closed,
            first_boot: 1,
            pending: Pending::default(),
            attached: HashMap::default(),
            removed_in_replay: Vec::new(),
            remote_resumes: 0,
            pin_before: HashSet::default(),
            free_versions_at: MonoTime::ZERO,
            has_versions_backlog: false,
            age_unacknowledged_at: MonoTime::ZERO,
            early: VecDeque::new(),
            changes: Vec::new(),
            ended: Vec::new(),
            installs: 0,
            over_quota: Vec::new(),
            audited_reconfig: None,
            checkpoints: VecDeque::new(),
            cursor: ApplyCursor::default(),
            snapshot_interval: SnapshotInterval::default(),
            stash_budget: u64::MAX,
            is_snapshot_running: false,
            stash_bytes: 0,
            held_back: VecDeque::new(),
            held_bytes,
        };
        let shared = replica.state.clone();
        replica.find_slot(&shared.read());
        replica.snapshot_taken();
        replica
    }

    /// Derives the first boot number of a server from `random`. Otherwise a server that restarts without its data would repeat its
    /// session ids. At least half of the numbers remain.
    pub fn with_random_first_boot(self, random: u64) -> Replica {
        Replica { first_boot: 1 + (random % u64::from(ostler_tree::MAX_BOOT / 2)) as u32, ..self }
    }

    /// Sets the number of sets of identities that are cached. `None` is the usual number.
    pub fn with_cached_identities(mut self, capacity: Option<NonZeroUsize>) -> Replica {
        self.auth_cache.capacity = capacity;
        self
    }

    /// Continues after a [`Replayer`](crate::Replayer) that has applied the first entries after the snapshot.
    pub fn after_replay(mut self, replayed: Replayed) -> Replica {
        self.snapshot_interval.applied = replayed.amount;
        self.removed_in_replay = replayed.removed;
        for (session, end) in replayed.ended {
            self.settings.recorder.ended(session, end);
        }
        self
    }

    /// Looks up this server's slot after a change of the membership. Each lane belongs to one slot, so another slot
    /// needs a new lane.
    fn find_slot(&mut self, state: &State) {
        let slot = state.membership().slot_of(self.settings.server).unwrap_or(Slot::NONE);
        if slot != self.slot {
            (self.slot, self.lane) = (slot, Lane::Closed);
        }
    }

    /// Whether this run's boot is in the log, so that sessions can be opened.
    pub(crate) fn is_registered(&self) -> bool {
        matches!(self.lane, Lane::Open { .. })
    }

    /// Whether a connection to this process is the last that has taken the session.
    pub(crate) fn has_attached(&self, session: SessionId) -> bool {
        self.attached.contains_key(&session)
    }

    /// Registers a boot number so that sessions can be opened, unless one is registered or pending. Call only after
    /// everything logged before this server joined is applied.
    pub(crate) fn register(&mut self) {
        if self.slot == Slot::NONE || !matches!(self.lane, Lane::Closed) {
            return;
        }
        let state = self.state.read();
        self.settings.recorder.caught_up(&state);
        let boot = state.lane(self.slot).map_or(self.first_boot, |(boot, _)| boot + 1);
        drop(state);
        self.lane = Lane::Registering;
        let (server, nonce) = (self.slot, self.settings.nonce);
        self.push_pending(&Command::RegisterBoot { server, boot, nonce });
    }

    fn push_pending(&mut self, command: &Command<'_>) {
        self.pending.push(encoded(command));
    }

    fn push_handshake(&mut self, work: SessionWork, command: &Command<'_>, waiter: Waiter) {
        self.pending.push_handshake(encoded(command), work.ticket(work.stream(self.slot), 0), waiter);
    }

    /// Takes numbered commands and handshakes of a frontend.
    pub(crate) fn receive(
        &mut self,
        frontend: FrontendId,
        mut commands: CommandBuffer,
        handshakes: Vec<Handshake>,
        installs: u64,
        now: MonoTime,
    ) {
        // These commands and handshakes come from connections that a snapshot installation has closed. Their
        // predecessors were discarded, so apply would never accept them, and they would block all later commands.
        if installs != self.installs {
            return;
        }
        self.held_bytes[frontend.0 as usize] = commands.held_bytes;
        self.pin_before.extend(commands.pin_before.drain(..));
        for disconnect in commands.disconnects.drain(..) {
            if let Some(&(_, holder)) = self.attached.get(&disconnect.session) {
                self.outbox.push(holder, Published::Disconnect(disconnect));
            }
        }
        let bytes = commands.take_bytes();
        for run in commands.tickets.runs(&bytes) {
            if self.is_snapshot_behind() {
                self.held_back.push_back(run);
            } else {
                self.pending.push_run(run);
            }
        }
        for handshake in handshakes {
            self.early.push_back((frontend, handshake));
        }
        self.number_handshakes(now);
    }

    /// Numbers waiting handshakes while the lane is open.
    fn number_handshakes(&mut self, now: MonoTime) {
        while self.is_registered()
            && !self.early.is_empty()
            && self.pending.bytes() <= self.held_bytes.iter().sum::<usize>() + MAX_ABANDONED_BYTES
            && let Some((frontend, handshake)) = self.early.pop_front()
        {
            self.number_handshake(frontend, handshake, now);
        }
    }

    fn number_handshake(&mut self, frontend: FrontendId, handshake: Handshake, now: MonoTime) {
        let (Handshake::Create { connection, timeout_ms, received, .. }
        | Handshake::Attach { connection, timeout_ms, received, .. }) = handshake;
        let waiter = Waiter { frontend, connection };
        // The client has given up on this connection by now. Its next connection must not lose the session to this one.
        if now.since(received) > STALE_HANDSHAKE_MS.min(Millis::from(timeout_ms) / 3) {
            return self.refuse_session(Some(waiter), true);
        }
        let server = self.slot;
        match handshake {
            Handshake::Create { secret_hash, .. } => {
                let Lane::Open { boot, last_number } = &mut self.lane else {
                    unreachable!("handshakes are numbered when there is a lane");
                };
                *last_number += 1;
                assert!(*last_number <= LANE_NUMBERS, "invariant 5b: session ids are never reused");
                let (boot, number) = (*boot, *last_number);
                let secret_hash = secret_hash.unwrap_or_else(|| {
                    let session = ostler_tree::session_id(server, boot, number as u32);
                    crate::hash_secret(&ostler_types::session_password(session))
                });
                let create = Command::CreateSession { server, boot, number, timeout_ms, secret_hash };
                self.push_handshake(SessionWork::Open, &create, waiter);
                if number == scaled(LANE_NUMBERS as usize) as u64 {
                    // The numbers of this boot are used up. Further sessions wait for the registration of the next
                    // boot.
                    self.lane = Lane::Closed;
                    self.register_after(boot);
                }
            }
            Handshake::Attach { session, seen, secret, .. } => {
                let attach = Command::Attach { session, seen, timeout_ms, server, secret };
                self.push_handshake(SessionWork::Resume, &attach, waiter);
            }
        }
    }

    fn register_after(&mut self, boot: u32) {
        self.lane = Lane::Registering;
        let (server, nonce) = (self.slot, self.settings.nonce);
        self.push_pending(&Command::RegisterBoot { server, boot: boot + 1, nonce });
    }

    /// Takes the next numbered commands that have not been forwarded to the current leader.
    pub(crate) fn next_to_forward(&mut self, window_bytes: usize) -> Option<Run> {
        self.pending.next_to_forward(window_bytes)
    }

    pub(crate) fn pending_commands(&self) -> &Pending {
        &self.pending
    }

    /// Whether any frontend has not taken the results that were waiting for it at the previous call.
    pub(crate) fn has_unread_results(&self) -> bool {
        // Every inbox must be polled.
        self.outbox.inboxes().iter().filter(|inbox| inbox.poll_unread()).count() > 0
    }

    pub(crate) fn has_new_commands(&self) -> bool {
        self.pending.has_new()
    }

    /// Marks all pending commands to be forwarded again, oldest first.
    pub(crate) fn forward_again(&mut self) {
        self.pending.forward_again();
    }

    /// Returns the total bytes and the number of chunks of pending commands.
    pub fn pending(&self) -> (usize, usize) {
        (self.pending.bytes(), self.pending.len())
    }

    /// Whether no command of this server's clients is pending.
    pub fn is_settled(&self) -> bool {
        self.pending.len() == 0 && self.held_back.is_empty()
    }

    /// Publishes the results that no log entry caused: refused handshakes and passed barriers.
    pub(crate) fn publish_now(&mut self) {
        if self.outbox.queued() > 0 {
            let shared = self.state.clone();
            self.publish(&shared.write());
        }
    }

    /// Notifies the frontends of the sessions whose writes have waited on the leader.
    pub(crate) fn publish_waits(&mut self, waits: &[(SessionId, Millis)]) {
        for &(session, waited) in waits {
            if let Some(&(_, frontend)) = self.attached.get(&session) {
                self.outbox.push(frontend, Published::Waited(session, waited));
            }
        }
    }

    /// Notifies a frontend that its barrier has passed.
    pub(crate) fn pass_barrier(&mut self, frontend: FrontendId, ticket: u64) {
        self.outbox.push(frontend, Published::BarrierPassed(ticket));
    }

    /// Returns the frontends that have new results and must be woken.
    pub(crate) fn to_wake(&self) -> &[FrontendId] {
        self.outbox.to_wake()
    }

    pub(crate) fn mark_woken(&mut self) {
        self.outbox.mark_woken();
    }

    pub(crate) fn cursor(&self) -> &ApplyCursor {
        &self.cursor
    }

    /// Applies a committed entry of commands and publishes the results. Returns whether the entry is fully applied. If not, the
    /// next call must pass the same entry.
    pub(crate) fn apply(
        &mut self,
        &LogEntry { term, index, ref data, .. }: &LogEntry,
        budget: &mut ApplyBudget,
        between_steps: BetweenSteps<'_>,
        mut leader: Option<&mut Leader>,
        now: MonoTime,
    ) -> Result<bool, CommandError> {
        let shared = self.state.clone();
        if data.is_empty() {
            // The entry that opens a term.
            let mut state = shared.write();
            let time = state.time_ms();
            state.begin_entry(term, index, time);
            self.end_entry(&state, index);
            return Ok(true);
        }
        let mut batch = Batch::parse(data)?;
        batch.skip(self.cursor.commands_applied())?;
        let inboxes = self.outbox.inboxes().clone();
        let mut begun = self.cursor.is_within_entry();
        let mut next = None;
        loop {
            if next.is_none() {
                if budget.stops_before(
                    self.cursor.is_within_command() || batch.next_len() > scaled(SLOW_COMMAND_BYTES),
                ) {
                    return Ok(false);
                }
                next = batch.next(&mut self.auth_cache)?;
            }
            let mut guard = ApplyGuard::new(&shared, &inboxes, between_steps);
            let is_slow = next.as_ref().is_some_and(|next| ApplyGuard::is_slow(next, guard.work_of(next)));
            if budget.stops_before(is_slow) {
                return Ok(false);
            }
            if let SlowCommands::Leading(most) = budget.slow {
                budget.slow =
                    if is_slow && most > 1 { SlowCommands::Leading(most - 1) } else { SlowCommands::None };
            }
            if !begun {
                begun = true;
                self.snapshot_interval.applied.bytes += data.len() as u64;
                match batch.witnessed_ms {
                    None => guard.state.begin_entry(term, index, batch.time_ms),
                    Some(witnessed_ms) => {
                        let now = Moment { time_ms: batch.time_ms, witnessed_ms };
                        let before = guard.state.witnessed_ms();
                        guard.state.begin_witnessed_entry(term, index, now);
                        debug_assert!(
                            guard.state.witnessed_ms() >= before,
                            "invariant 14: witnessed time never goes back"
                        );
                    }
                }
            }
            let mut left = scaled(SLICE);
            while let Some(command) = &next {
                let work = guard.work_of(command);
                // A long command starts a new slice, so that all earlier results are published before it yields to readers.
                if left < scaled(SLICE) && work > left {
                    break;
                }
                left = left.saturating_sub(work);
                // While its pin is unpublished, a long command would have to save every znode that it changes.
                if self.pin_for_earlier_reads(command, &guard.state) && work > scaled(SLICE) {
                    self.publish(&guard.state);
                }
                if !self.apply_one(&mut guard, command, work, leader.as_deref_mut(), now)? {
                    self.publish(&guard.state);
                    budget.slices = 0;
                    return Ok(false);
                }
                self.cursor.end_command();
                next = if batch.is_next_long() { None } else { batch.next(&mut self.auth_cache)? };
            }
            budget.slices = budget.slices.saturating_sub(1 + guard.pauses);
            if next.is_none() && !batch.is_next_long() {
                self.end_entry(&guard.state, index);
                guard.end_slice(budget.slices);
                break;
            }
            self.publish(&guard.state);
            guard.end_slice(budget.slices);
            if budget.slices == 0 {
                return Ok(false);
            }
        }
        self.cursor.end_entry();
        self.number_handshakes(now);
        Ok(true)
    }

    /// Applies a membership entry.
    pub(crate) fn apply_membership(
        &mut self,
        &LogEntry { term, index, .. }: &LogEntry,
        decoded: &MembershipEntry,
    ) {
        let node = decoded.node;
        let change = match decoded.step {
            Step::AddVoter => MembershipChange::AddVoter { node },
            Step::AddLearner => MembershipChange::AddLearner { node },
            Step::Remove => MembershipChange::Remove { node },
        };
        let shared = self.state.clone();
        let mut state = shared.write();
        let time = state.time_ms();
        state.begin_entry(term, index, time);
        state.apply_membership(change, parse_membership_context(&decoded.context));
        self.find_slot(&state);
        self.end_entry(&state, index);
    }

    fn end_entry(&mut self, state: &State, index: LogIndex) {
        self.stash_bytes = state.stash_bytes();
        self.snapshot_interval.snapshot_bytes = state.snapshot_size();
        if index.0.is_multiple_of(CHECKPOINT_ENTRIES) {
            if self.checkpoints.len() == CHECKPOINTS {
                self.checkpoints.pop_front();
            }
            self.checkpoints.push_back((index, state.agreement_digest()));
        }
        self.publish(state);
    }

    /// The agreement digest after an entry, if servers compare it there and the entry is recent.
    pub(crate) fn checkpoint(&self, index: LogIndex) -> Option<u64> {
        let at = self.checkpoints.binary_search_by_key(&index, |&(at, _)| at).ok()?;
        Some(self.checkpoints[at].1)
    }

    /// The recent checkpoints, oldest first.
    pub(crate) fn checkpoints(&self) -> impl DoubleEndedIterator<Item = (LogIndex, u64)> + Clone {
        self.checkpoints.iter().copied()
    }

    /// Pins the state for the frontend if the command is a write that reads precede. Returns whether it did.
    fn pin_for_earlier_reads(&mut self, command: &DecodedCommand<'_>, state: &State) -> bool {
        if !self.pin_before.is_empty()
            && !self.cursor.is_within_command()
            && let Some(Key::Write(id)) = Key::of(command)
            && self.pin_before.contains(&id)
            && let Some(frontend) = self.frontend_of(id)
        {
            self.outbox.push(frontend, Published::BeforeWrite { id, pin: state.pin() });
            return true;
        }
        false
    }

    /// Frees the old versions of znodes that no pin needs any more, a few at a time.
    pub(crate) fn free_old_versions(&mut self, now: MonoTime) {
        if now >= self.age_unacknowledged_at {
            self.age_unacknowledged_at = now + AGE_UNACKNOWLEDGED_MS;
            if self.state.read().has_unacknowledged() {
                self.state.write().age_unacknowledged();
            }
        }
        if now >= self.free_versions_at {
            let has_work = self.state.read().has_old_versions_to_free();
            self.has_versions_backlog = has_work && self.state.write().free_old_versions();
            let interval =
                if self.has_versions_backlog { FREE_VERSIONS_BACKLOG_MS } else { FREE_VERSIONS_MS };
            self.free_versions_at = now + interval;
        }
    }

    /// When [`free_old_versions`](Self::free_old_versions) must be called although nothing else happens.
    pub(crate) fn next_deadline(&self) -> Option<MonoTime> {
        self.has_versions_backlog.then_some(self.free_versions_at)
    }

    /// Applies one command and dispatches its outcome. Returns `false` if it is suspended.
    fn apply_one(
        &mut self,
        guard: &mut ApplyGuard<'_>,
        command: &DecodedCommand<'_>,
        work: usize,
        leader: Option<&mut Leader>,
        now: MonoTime,
    ) -> Result<bool, CommandError> {
        let (zxid_before, is_long) = (guard.state.last_zxid(), work > scaled(SLICE));
        let (mut audited, mut suspension) = match self.cursor.take_suspended() {
            None => (self.begin_audit(guard, command), Suspension::default()),
            Some(suspended) => {
                guard.resume(suspended.is_audited);
                self.changes = suspended.changes;
                (suspended.audited, suspended.suspension)
            }
        };
        let Some(outcome) = self.change_state(guard, command, is_long, &mut suspension)? else {
            if let Some(packed) = guard.take_packed() {
                self.outbox.push_to_watching(|| Published::Changing(packed.clone()));
                if let Audited::SessionEnd(_, parts) = &mut audited {
                    parts.push(packed);
                }
            }
            let (changes, is_audited) = (std::mem::take(&mut self.changes), guard.is_audited);
            self.cursor.suspend(SuspendedCommand { suspension, audited, is_audited, changes });
            return Ok(false);
        };
        guard.pack(&mut self.changes);
        let packed = guard.take_packed();
        self.audit(audited, &outcome, packed.as_ref());
        self.note_if_denied(command, &outcome, now);
        if guard.take_has_paused() {
            self.outbox.push_to_all(|| Published::CommandCompleted);
        }
        let state = &*guard.state;
        // A resumed command has only the rest of its work.
        let work = if let Outcome::SessionEnded(end) = &outcome { 1 + end.ephemerals } else { work };
        self.snapshot_interval.applied.operations +=
            work as u64 * u64::from(state.last_zxid() != zxid_before);
        if matches!(
            outcome,
            Outcome::Reconfigured { .. } | Outcome::MembersAdopted { .. } | Outcome::MembersForgotten { .. }
        ) {
            self.find_slot(state);
        }
        self.publish_changes(packed.as_ref());
        let key = Key::of(command);
        // After a sequence gap the command stays pending. It is forwarded again after the missing ones.
        let is_gap = matches!(
            outcome,
            Outcome::Write(Verdict::Void(Void::Gap)) | Outcome::EndVoid { reason: Void::Gap, .. }
        );
        let completed = key.filter(|_| !is_gap).and_then(|key| self.pending.complete(key));
        if let (Some(Key::Write(id)), Some(_)) = (key, completed) {
            self.pin_before.remove(&id);
        }
        let evidence =
            if let DecodedCommand::Explained(_, evidence) = command { Some(&**evidence) } else { None };
        let origin = Origin { key, is_ours: completed.is_some(), waiter: completed.flatten(), evidence };
        self.dispatch_outcome(outcome, origin, state, leader, now);
        Ok(true)
    }

    /// Applies a command to the state, and records a write's outcome if its client requested that (invariant 5d). Returns `None` if it is
    /// suspended.
    fn change_state(
        &mut self,
        guard: &mut ApplyGuard<'_>,
        command: &DecodedCommand<'_>,
        is_long: bool,
        suspension: &mut Suspension,
    ) -> Result<Option<Outcome>, CommandError> {
        let (id, auth, xid, any_id, introduction, request) = match command {
            DecodedCommand::Plain(command) | DecodedCommand::Explained(command, _) => {
                return Ok(incremental_apply::apply_some(guard, command, &mut self.changes, suspension));
            }
            DecodedCommand::Write { id, auth, xid, any_id, introduction, request } => {
                (*id, auth, *xid, *any_id, *introduction, request)
            }
        };
        let author = || Author::Request(id.session, auth.clone());
        if let LoggedRequest::RestoreSubtree(begin) = request {
            let outcome = self.restore_subtree(guard, id, auth, xid, begin);
            if matches!(outcome, Outcome::Write(Verdict::Applied { .. })) {
                guard.state.attribute(author);
            }
            return Ok(Some(outcome));
        }
        if xid.is_some_and(ostler_wire::proxy::is_after_read) && !suspension.is_suspended() {
            guard.state.pin_before_write(id.session);
        }
        let to_operation = || request.to_operation(any_id);
        let operation = if is_long { guard.released(to_operation) } else { to_operation() };
        let operation = operation.ok_or(CommandError::Malformed("operation kind"))?;
        let write = Command::Write { id, auth, operation };
        let Some(outcome) = incremental_apply::apply_some(guard, &write, &mut self.changes, suspension)
        else {
            return Ok(None);
        };
        if matches!(outcome, Outcome::Write(Verdict::Applied { .. })) {
            guard.state.attribute(author);
        }
        if let (Some(xid), Outcome::Write(Verdict::Applied { zxid, result, .. })) = (xid, &outcome) {
            guard.state.remember(id, reply::outcome(xid, *zxid, result));
        }
        if let Some(introduction) = introduction
            && let Outcome::Write(Verdict::Applied { result: Ok(_), .. }) = outcome
            && let Some(program) = request.written_path()
        {
            guard.state.set_program(id.session, program);
            if introduction == ProgramAnnouncement::Started {
                self.program_started(id.session, program, &guard.state);
            }
        }
        Ok(Some(outcome))
    }

    /// Handles the first session of a restarted program. Its earlier sessions on this server are closed if their
    /// connections are closed, which only this server can determine.
    fn program_started(&mut self, newest: SessionId, program: &str, state: &State) {
        // During replay there is nothing to do: the servers that were running at the time have handled it.
        if !self.is_registered() {
            return;
        }
        let slot = self.slot;
        let former =
            state.sessions_of_program(program).filter(|&(id, row)| id != newest && row.server == slot);
        for (session, &Session { generation, .. }) in former {
            match self.attached.get(&session) {
                Some(&(_, frontend)) => {
                    self.outbox.push(frontend, Published::ProgramStarted { session, generation })
                }
                // This server has restarted since, so the connection is closed.
                None => self.push_pending(&end_of_replaced(session, generation, state)),
            }
        }
    }

    /// Dispatches a command's outcome to the waiting connection and to the leader's expiry tracker.
    fn dispatch_outcome(
        &mut self,
        outcome: Outcome,
        Origin { key, is_ours, waiter, evidence }: Origin<'_>,
        state: &State,
        mut leader: Option<&mut Leader>,
        now: MonoTime,
    ) {
        if let Outcome::Attached { session, .. } | Outcome::AttachRefused { session, .. } = outcome
            && let Some(leader) = &mut leader
        {
            leader.expiry.resume_applied(session, now);
            self.remote_resumes +=
                u64::from(matches!(outcome, Outcome::Attached { server, .. } if server != self.slot));
        }
        match (outcome, key) {
            (Outcome::Write(verdict), Some(Key::Write(id))) if is_ours => self.reply(id, verdict),
            (Outcome::EndVoid { reason, .. }, Some(Key::Write(id))) if is_ours => {
                self.reply(id, Verdict::Void(reason));
            }
            (Outcome::Reconfigured { id, zxid, result }, _) => {
                self.reply(id, Verdict::Applied { zxid, result, over_quota: Vec::new() });
            }
            (
                Outcome::SessionCreated { session, generation, timeout_ms, .. }
                | Outcome::Attached { session, generation, timeout_ms, .. },
                _,
            ) => self.session_owned(state, session, generation, timeout_ms, waiter, leader, now),
            (Outcome::AttachRefused { current, .. }, _) => self.refuse_session(waiter, current.is_some()),
            (Outcome::SessionEnded(end), key) => {
                self.session_ended(end, key, evidence.copied(), state, leader)
            }
            // Only expiries have no key. The session was attached meanwhile, so it is checked again when due.
            (Outcome::EndVoid { session, .. }, None) => {
                if let Some(leader) = leader {
                    leader.expiry.end_was_void(session, now);
                }
            }
            (Outcome::BootRegistered { boot, .. }, Some(Key::Register(server, ..)))
                if is_ours && server == self.slot =>
            {
                self.lane = Lane::Open { boot, last_number: 0 };
            }
            (Outcome::Ignored(_), Some(Key::Register(server, ..))) if is_ours && server == self.slot => {
                // Another run of this server took the number.
                let last = state.lane(self.slot).map_or(0, |(boot, _)| boot);
                self.register_after(last);
            }
            (Outcome::Ignored(_), _) => self.refuse_session(waiter, true),
            _ => {}
        }
    }

    /// Handles a session's new owner, which is a connection on this or another server.
    #[expect(clippy::too_many_arguments, reason = "the fields of one outcome")]
    fn session_owned(
        &mut self,
        state: &State,
        session: SessionId,
        generation: Generation,
        timeout_ms: u32,
        waiter: Option<Waiter>,
        leader: Option<&mut Leader>,
        now: MonoTime,
    ) {
        let before = match waiter {
            Some(waiter) => self.attached.insert(session, (generation, waiter.frontend)),
            None => self.attached.remove(&session),
        };
        if let Some((_, frontend)) = before {
            self.outbox.push(frontend, Published::SessionMoved { session, generation });
        }
        self.discard_void_writes(session);
        let server = state.session(session).map_or(self.slot, |row| row.server);
        if let Some(leader) = leader {
            leader.expiry.add(session, generation, timeout_ms, server, now);
        }
        if let Some(waiter) = waiter {
            self.reply_to_waiter(waiter, |connection| Published::SessionReady {
                connection,
                session,
                generation,
                timeout_ms,
            });
        }
    }

    /// Discards the unforwarded writes of a session that has a new connection. Apply would reject them (invariant 6), and that
    /// connection's writes would wait for them, also if the session returns to this server later.
    fn discard_void_writes(&mut self, session: SessionId) {
        for commands in self.pending.discard_unforwarded(session.0.cast_unsigned()) {
            self.forget_pins(&commands);
        }
    }

    fn forget_pins(&mut self, discarded: &[u8]) {
        split_commands(discarded).filter_map(write_id_of).for_each(|id| _ = self.pin_before.remove(&id));
    }

    /// Refuses a connection's request for a session. If the session `exists`, the client may retry.
    fn refuse_session(&mut self, waiter: Option<Waiter>, exists: bool) {
        if let Some(waiter) = waiter {
            self.reply_to_waiter(waiter, |connection| Published::AttachRefused { connection, exists });
        }
    }

    /// Reports the end of a session to its connection, the leader's expiry tracker, the flight recorder and the
    /// server's log.
    fn session_ended(
        &mut self,
        end: SessionEnded,
        key: Option<Key>,
        evidence: Option<Evidence>,
        state: &State,
        leader: Option<&mut Leader>,
    ) {
        let SessionEnded {
            session,
            generation,
            timeout_ms,
            zxid,
            cause,
            last_heard_ms,
            owner,
            has_program,
            ephemerals,
            paths,
            parents,
        } = end;
        if let Some((_, frontend)) = self.attached.remove(&session) {
            let closed_by = if let Some(Key::Write(id)) = key { Some(id) } else { None };
            let ended = Published::SessionEnded { session, cause, zxid, closed_by };
            self.outbox.push(frontend, ended);
        }
        let stalled_ms = leader.and_then(|leader| {
            let stalled = leader.expiry.stalled_ms_of(session);
            leader.expiry.remove(session);
            stalled
        });
        let record = Ended {
            cause: Some(cause),
            zxid,
            last_heard_ms,
            owner,
            timeout_ms,
            attached: generation.0,
            is_clickhouse: has_program,
            stalled_ms: stalled_ms.map(|ms| u32::try_from(ms.get()).unwrap_or(u32::MAX)),
            ephemerals: u32::try_from(ephemerals).unwrap_or(u32::MAX),
            ..Ended::unknown(state.time_ms())
        };
        let peer =
            self.settings.recorder.ended(session, record.with_paths(paths).with_details(evidence, parents));
        self.ended.push(SessionEnd {
            session,
            cause,
            zxid,
            owner: state.membership().id_of(owner),
            timeout_ms: Some(timeout_ms),
            silent_ms: Millis(u64::try_from(state.time_ms() - last_heard_ms).unwrap_or(0)),
            stalled_ms,
            ephemerals,
            peer,
            finding: evidence.map(|evidence| evidence.finding),
        });
    }

    #[inline(always)]
    fn reply(&mut self, id: WriteId, mut verdict: Verdict) {
        if let Verdict::Applied { over_quota, .. } = &mut verdict {
            self.over_quota.append(over_quota);
        }
        if let Some(frontend) = self.frontend_of(id) {
            self.outbox.push(frontend, Published::Replied { id, verdict });
        }
    }

    /// The frontend with the connection that sent a write, if that connection still owns the session.
    fn frontend_of(&self, id: WriteId) -> Option<FrontendId> {
        let &(owner, frontend) = self.attached.get(&id.session)?;
        (owner == id.generation).then_some(frontend)
    }

    /// Replies to a local connection that has requested a session.
    fn reply_to_waiter(
        &mut self,
        Waiter { frontend, connection }: Waiter,
        what: impl FnOnce(ConnToken) -> Published,
    ) {
        self.outbox.push(frontend, what(connection));
    }

    fn publish_changes(&mut self, packed: Option<&Arc<PackedChanges>>) {
        if let Some(packed) = packed {
            self.outbox.push_to_watching(|| Published::ChangedMany(packed.clone()));
        }
        let mut changes = std::mem::take(&mut self.changes);
        for change in changes.drain(..).map(Arc::new) {
            self.outbox.push_to_watching(|| Published::Changed(change.clone()));
        }
        self.changes = changes;
    }

    /// Hands the results of a slice to the frontends.
    fn publish(&mut self, state: &State) {
        assert!(
            self.changes.is_empty(),
            "invariant 7a: events are published with the state that caused them"
        );
        self.outbox.publish(state);
    }

    /// Prepares for a snapshot to replace the state. Pending commands can no longer be answered, so all clients are
    /// disconnected first and must reconnect (invariant 6b).
    pub(crate) fn begin_install(&mut self) {
        self.installs += 1;
        self.pending.discard_all();
        self.pin_before.clear();
        self.held_back.clear();
        self.early.clear();
        self.attached.clear();
        self.lane = Lane::Closed;
        self.cursor.abandon_entry();
        self.outbox.push_to_all(|| Published::SnapshotInstalled);
        self.publish_now();
    }

    /// Replaces the state by that of a snapshot. Returns the old one, which may take long to drop.
    pub(crate) fn install(&mut self, state: State) -> State {
        self.checkpoints.clear();
        self.outbox.push_to_all(|| Published::StateReplaced);
        if self.cursor.take_suspended().is_some() {
            self.outbox.push_to_all(|| Published::CommandCompleted);
        }
        let shared = self.state.clone();
        let mut current = shared.write();
        let old = std::mem::replace(&mut *current, state);
        current.set_history_limits(old.history_limits());
        self.find_slot(&current);
        self.publish(&current);
        drop(current);
        self.snapshot_taken();
        old
    }

    /// Sessions that ended since the last call.
    pub(crate) fn take_ended(&mut self) -> Vec<SessionEnd> {
        std::mem::take(&mut self.ended)
    }

    /// Takes the quota violations since the last call.
    pub(crate) fn take_over_quota(&mut self) -> Vec<QuotaExceeded> {
        std::mem::take(&mut self.over_quota)
    }

    /// The replicated state.
    pub(crate) fn state(&self) -> &SharedState {
        &self.state
    }

    /// The flight recorder of sessions.
    pub(crate) fn recorder(&self) -> &Recorder {
        &self.settings.recorder
    }

    /// A random number of this process.
    pub(crate) fn nonce(&self) -> u64 {
        self.settings.nonce
    }

    /// This server's slot.
    pub(crate) fn slot(&self) -> Slot {
        self.slot
    }

    /// Sets the memory for old znodes, in bytes, from which writes wait for the running snapshot.
    pub(crate) fn set_stash_budget(&mut self, bytes: u64) {
        self.stash_budget = bytes;
    }

    /// Whether enough has been applied since the last snapshot for another.
    pub(crate) fn snapshot_due(&self) -> bool {
        self.snapshot_interval.is_over(&self.settings)
    }

    /// The amount of log that was applied since the last snapshot.
    pub(crate) fn since_snapshot(&self) -> LogAmount {
        self.snapshot_interval.applied
    }

    /// Whether writes must wait for the running snapshot. If they outran it, its stash would grow without a bound.
    fn is_snapshot_behind(&self) -> bool {
        !self.held_back.is_empty() || self.is_snapshot_running && self.stash_bytes >= self.stash_budget
    }

    /// Records that a snapshot has started, or has completed or failed, and releases the writes that waited for it.
    pub(crate) fn set_snapshot_running(&mut self, is_running: bool) {
        (self.is_snapshot_running, self.stash_bytes) = (is_running, 0);
        for run in std::mem::take(&mut self.held_back) {
            if self.are_void_writes(&run.commands) {
                self.forget_pins(&run.commands);
            } else {
                self.pending.push_run(run);
            }
        }
    }

    /// Whether all these commands are writes of connections that their sessions have left. See [`Self::discard_void_writes`].
    fn are_void_writes(&self, commands: &[u8]) -> bool {
        let state = self.state.read();
        let is_void =
            |id: WriteId| state.session(id.session).is_some_and(|row| row.generation > id.generation);
        split_commands(commands).all(|command| write_id_of(command).is_some_and(is_void))
    }

    /// Resets the snapshot triggers after a snapshot was started at the current index.
    pub(crate) fn snapshot_taken(&mut self) {
        self.snapshot_interval = SnapshotInterval::begin(&self.state.read(), self.settings.server);
    }
}

#[cfg(test)]
mod tests;
