//! Applies commands to the replicated state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ostler_types::{
    AuthId, ErrorCode, Generation, LogIndex, NodeId, Sequence, ServerId, SessionId, Slot, Term, WriteId, Zxid,
};

use crate::acl;
use crate::change_log::{Author, ChangeLog};
use crate::command::{Command, EndCause, EndCondition, Operation};
use crate::deleted_ephemerals::DeletedEphemerals;
use crate::digest::{self, TREE_DIGEST_VERSION};
use crate::in_doubt::{InDoubt, WriteOutcome};
use crate::incremental_apply::{ApplyProgress, Totals};
use crate::keeper::removal_limit;
use crate::membership::{self, Member, Membership, Slots};
use crate::outcome::{Change, Ignored, Outcome, SessionEnded, Verdict, Void};
use crate::overflow_replies::OverflowReplies;
use crate::read::Moment;
use crate::session::{Lanes, NextSecret, SecretChange, Session, SessionTable};
use crate::settings::Settings;
use crate::transaction::{Requester, Transaction};
use crate::tree::Tree;
use crate::witnessed_clock::{DRIFT_TOLERANCE_MS, PRECISE_TOLERANCE_MS, WitnessedClock};
use crate::write_pins::WritePins;
use crate::znodes::{Meta, Owner, PathCursor, ZnodeId};

/// There are 254 slots.
const AT_MOST_254: &str = "the configuration has at most 254 servers";

/// The replicated state: everything that apply reads and writes. Two states that have applied the same entries are
/// equal, regardless of the server or of the snapshot they were restored from.
///
/// One thread writes the state and many read it. Reading methods take `&self`, and allocate only what they return.
pub struct State {
    pub(crate) tree: Tree,
    pub(crate) sessions: SessionTable,
    pub(crate) lanes: Lanes,
    pub(crate) settings: Settings,
    pub(crate) membership: Membership,
    pub(crate) position: Position,
    pub(crate) witnessed_clock: WitnessedClock,
    pub(crate) tree_digests: VecDeque<TreeDigest>,
    /// Number of snapshot walks, by which the handle of an ended walk is recognised.
    pub(crate) walks: u64,
    /// Progress of a command that is applied in steps.
    pub(crate) apply_progress: ApplyProgress,
    /// The totals before the command in progress.
    pub(crate) totals_before: Totals,
    /// Znodes that the command in progress has changed without updating their zxids.
    pub(crate) unmarked: BTreeSet<ZnodeId>,
    pub(crate) change_log: ChangeLog,
    pub(crate) write_pins: WritePins,
    pub(crate) overflow_replies: OverflowReplies,
}

/// The applied log position, with its zxid and time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) term: Term,
    pub(crate) index: LogIndex,
    pub(crate) zxid: Zxid,
    pub(crate) time_ms: i64,
}

/// ZooKeeper's digest of the tree after a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TreeDigest {
    /// The transaction.
    pub zxid: Zxid,
    /// Version of the algorithm.
    pub version: i32,
    pub digest: u64,
}

/// ZooKeeper keeps the tree digest of every zxid that is a multiple of this (`DataTree.DIGEST_LOG_INTERVAL`) ...
const TREE_DIGEST_INTERVAL: i64 = 128;
/// ... and of these digests the newest (`DataTree.DIGEST_LOG_LIMIT`).
pub(crate) const TREE_DIGEST_LIMIT: usize = 1024;

/// Start zxids beyond this are refused: 65,536 epochs are left above it, so counting on cannot overflow.
pub(crate) const MAX_BOOTSTRAP_ZXID: Zxid = Zxid(0x7fff_0000_0000_0000);

/// Seed of the hash index if none is given.
const DEFAULT_INDEX_SEED: u64 = 0x6f73_746c_6572;

impl Default for State {
    fn default() -> Self {
        State::new()
    }
}

impl State {
    /// The state before the first log entry: ZooKeeper's built-in znodes, no sessions, default settings.
    pub fn new() -> State {
        State::with_index_seed(DEFAULT_INDEX_SEED)
    }

    /// As [`State::new`], with a seed for the hash index of names. The seed changes no result. With a random one,
    /// clients cannot choose names that collide.
    pub fn with_index_seed(index_seed: u64) -> State {
        State {
            tree: Tree::built_in(index_seed),
            sessions: SessionTable::default(),
            lanes: Lanes::default(),
            settings: Settings::default(),
            membership: Membership::default(),
            position: Position::default(),
            witnessed_clock: WitnessedClock::default(),
            tree_digests: VecDeque::new(),
            walks: 0,
            apply_progress: ApplyProgress::default(),
            totals_before: Totals::default(),
            unmarked: BTreeSet::new(),
            change_log: ChangeLog::default(),
            write_pins: WritePins::default(),
            overflow_replies: OverflowReplies::default(),
        }
    }

    /// The state of a new ensemble, as if one entry of term 1 had added `members` at `time_ms`. Members that are not
    /// among `voters` are learners. The first epoch begins with the first entry of a later term.
    ///
    /// # Panics
    /// If there are more than 254 members.
    pub fn bootstrapped(
        index_seed: u64,
        members: BTreeMap<ServerId, Member>,
        voters: BTreeSet<NodeId>,
        time_ms: i64,
    ) -> State {
        let mut state = State::with_index_seed(index_seed);
        state.position = Position { term: Term(1), index: LogIndex(1), zxid: Zxid::ZERO, time_ms };
        state.membership =
            Membership::initial(Zxid::ZERO, Slots::default(), members, voters).expect(AT_MOST_254);
        state.put_config(Zxid::ZERO, None);
        state
    }

    /// Replaces the membership to start a new cluster with these members, or a standalone server if there are none.
    /// Znodes, sessions and zxids are kept.
    ///
    /// # Panics
    /// If there are more than 254 members.
    pub fn reset_membership(&mut self, members: BTreeMap<ServerId, Member>) {
        let version = self.position.zxid;
        let voters = membership::voters(&members);
        let slots = if members.is_empty() { Slots::default() } else { self.membership.slots.clone() };
        self.membership = Membership::initial(version, slots, members, voters).expect(AT_MOST_254);
        self.put_config(version, None);
    }

    /// A state without znodes, to be filled by a restore.
    pub(crate) fn without_znodes(index_seed: u64) -> State {
        State { tree: Tree::empty(index_seed), ..State::with_index_seed(index_seed) }
    }

    /// Begins the next log entry; its commands follow through [`State::apply`]. The first entry of a term starts a new
    /// zxid epoch (10a). The log's time never decreases. Must also be called for entries without commands.
    pub fn begin_entry(&mut self, term: Term, index: LogIndex, time_ms: i64) {
        self.begin(term, index, self.position.time_ms.max(time_ms), None);
    }

    /// Like [`begin_entry`](Self::begin_entry), for an entry with both times (14). The witnessed time never decreases;
    /// the wall time may.
    pub fn begin_witnessed_entry(&mut self, term: Term, index: LogIndex, now: Moment) {
        self.begin(term, index, now.time_ms, Some(now.witnessed_ms));
    }

    fn begin(&mut self, term: Term, index: LogIndex, time_ms: i64, witnessed_ms: Option<i64>) {
        self.change_log.start(self.position.zxid);
        self.position.index = index;
        self.position.time_ms = time_ms;
        let is_new_term = term > self.position.term;
        if is_new_term {
            self.position.term = term;
            self.position.zxid = self.position.zxid.next_epoch();
        }
        let is_precise = self.settings.feature_level >= Settings::PRECISE_AGES;
        let tolerance_ms = if is_precise { PRECISE_TOLERANCE_MS } else { DRIFT_TOLERANCE_MS };
        self.witnessed_clock.begin_entry(self.position.zxid.next(), time_ms, witnessed_ms, tolerance_ms);
        if is_new_term {
            self.set_initial_version();
        }
        // Changes of `/zookeeper/config` outside a transaction trigger no watches.
        self.change_log.roll_back();
        self.change_log.expire(time_ms);
    }

    /// Whether a session has had this generation, and every later attach is known to be a fenced move. Each of those has passed this
    /// test itself, so all are by the proxy that had the generation (invariant 5f).
    pub fn has_only_moved_since(&self, session: SessionId, generation: Generation) -> bool {
        self.sessions.has_only_moved_since(session, generation)
    }

    /// Applies one command. Failures are reported in the outcome.
    ///
    /// Changes of znodes are added to `changes`, in the order in which ZooKeeper triggers watches. `None` saves that
    /// work if there are no watches.
    pub fn apply(&mut self, command: &Command<'_>, changes: Option<&mut Vec<Change>>) -> Outcome {
        match command {
            Command::Write { id, auth, operation } => {
                let auth = acl::known(auth, self.settings.feature_level);
                Outcome::Write(self.write(*id, &auth, operation, changes))
            }
            Command::Refused { id, error } => Outcome::Write(self.refused(*id, *error)),
            Command::RegisterBoot { server, boot, nonce } => match self.lanes.register(*server, *boot) {
                Ok(()) => Outcome::BootRegistered { server: *server, boot: *boot, nonce: *nonce },
                Err(ignored) => Outcome::Ignored(ignored),
            },
            Command::CreateSession { server, boot, number, timeout_ms, secret_hash } => {
                match self.lanes.advance(*server, *boot, *number) {
                    Ok(session) => self.create_session(session, *server, *timeout_ms, *secret_hash),
                    Err(ignored) => Outcome::Ignored(ignored),
                }
            }
            Command::Attach { session, seen, timeout_ms, server, secret } => {
                self.attach(*session, *seen, *timeout_ms, *server, *secret)
            }
            Command::EndSession { session, condition, cause, last_heard_ms, owner } => {
                let details = EndDetails { cause: *cause, last_heard_ms: *last_heard_ms, owner: *owner };
                self.end_session(*session, *condition, details, changes)
            }
            Command::Clean { path, czxid, mzxid } => self.clean(path, *czxid, *mzxid, changes),
            Command::Configure(settings) => {
                let before = std::mem::replace(&mut self.settings, *settings);
                if before.has_bounded_counters() {
                    // The leader may have queued this command before the higher level was applied.
                    self.settings.feature_level = settings.feature_level.max(before.feature_level);
                }
                if before.has_tenants() != self.settings.has_tenants() {
                    self.derive_tenants();
                }
                Outcome::Configured
            }
            Command::Bootstrap { zxid } => {
                if *zxid < self.position.zxid || *zxid > MAX_BOOTSTRAP_ZXID {
                    return Outcome::Ignored(Ignored::ZxidOutOfRange);
                }
                self.position.zxid = *zxid;
                Outcome::Bootstrapped { zxid: *zxid }
            }
            Command::AdoptMembers { members } => self.adopt_members(members, changes),
            Command::ForgetMembers => self.forget_members(changes),
            Command::FinishReconfig { begun } => self.finish_reconfig(*begun, changes),
            Command::AbandonReconfig { begun, error } => self.abandon_reconfig(*begun, *error),
            Command::BeginReplace { server, node } => self.begin_replace(*server, *node),
            Command::FollowLines { version, lines } => self.follow_lines(*version, lines),
            Command::Relocate { version, deployment, lines } => {
                self.relocate((*version, *deployment), lines, changes)
            }
        }
    }

    fn write(
        &mut self,
        id: WriteId,
        auth: &[AuthId],
        operation: &Operation<'_>,
        changes: Option<&mut Vec<Change>>,
    ) -> Verdict {
        if let Err(void) = self.validate_write(id) {
            return Verdict::Void(void);
        }
        if let Operation::Reconfig(request) = operation {
            return match self.begin_reconfig(id, auth, request) {
                Ok(()) => Verdict::Pending,
                Err(error) => self.fail(id, error),
            };
        }
        let mut transaction = self.transaction(changes);
        let result = transaction.run(Requester { session: id.session, auth }, operation);
        let (zxid, over_quota) = (transaction.zxid, transaction.over_quota);
        self.consume(id);
        self.commit(zxid);
        Verdict::Applied { zxid, result, over_quota }
    }

    /// Checks that a write is next in its session's sequence.
    pub(crate) fn validate_write(&self, id: WriteId) -> Result<(), Void> {
        self.sessions.check_sequence(id)
    }

    fn refused(&mut self, id: WriteId, error: ErrorCode) -> Verdict {
        match self.sessions.check_sequence(id) {
            Ok(()) => self.fail(id, error),
            Err(void) => Verdict::Void(void),
        }
    }

    /// Fails a write that was accepted: it takes its number and a zxid, and changes nothing else.
    fn fail(&mut self, id: WriteId, error: ErrorCode) -> Verdict {
        let zxid = self.position.zxid.next();
        self.consume(id);
        self.commit(zxid);
        Verdict::Applied { zxid, result: Err(error), over_quota: Vec::new() }
    }

    fn create_session(
        &mut self,
        session: SessionId,
        server: Slot,
        timeout_ms: u32,
        secret_hash: [u8; 32],
    ) -> Outcome {
        let generation = Generation(1);
        let row = Session {
            timeout_ms,
            secret_hash,
            server,
            generation,
            sequence: Sequence(0),
            in_doubt: None,
            next_secret: NextSecret::None,
            program: None,
        };
        self.sessions.put(session, row);
        let zxid = self.position.zxid.next();
        self.change_log.note_session(zxid, session);
        self.commit(zxid);
        Outcome::SessionCreated { session, generation, timeout_ms, zxid }
    }

    fn attach(
        &mut self,
        session: SessionId,
        seen: Generation,
        timeout_ms: u32,
        server: Slot,
        secret: SecretChange,
    ) -> Outcome {
        let current = self.sessions.get(session).map(|row| row.generation);
        if current != Some(seen) {
            return Outcome::AttachRefused { session, current };
        }
        let (generation, mut is_fenced_move) = (Generation(seen.0.saturating_add(1)), false);
        self.sessions.update(session, |row| {
            row.generation = generation;
            row.sequence = Sequence(0);
            row.timeout_ms = timeout_ms;
            row.server = server;
            match (secret, &row.next_secret) {
                (SecretChange::Offer(newest), NextSecret::Offered(before)) => {
                    row.next_secret = NextSecret::offered(newest, before.newest);
                }
                (SecretChange::Offer(hash), _) => {
                    row.next_secret = NextSecret::offered(hash, hash);
                }
                (SecretChange::Confirm(hash), NextSecret::Offered(_)) => {
                    (row.secret_hash, row.next_secret) = (hash, NextSecret::None);
                }
                (SecretChange::Confirm(_), _) => is_fenced_move = true,
                (SecretChange::None, _) => {}
            }
        });
        self.sessions.record_attach(session, seen, is_fenced_move);
        Outcome::Attached { session, generation, timeout_ms, server }
    }

    fn end_session(
        &mut self,
        session: SessionId,
        condition: EndCondition,
        details: EndDetails,
        changes: Option<&mut Vec<Change>>,
    ) -> Outcome {
        if let Err(reason) = self.validate_end(session, condition) {
            return Outcome::EndVoid { session, reason };
        }
        let mut owned: Vec<(String, ZnodeId)> =
            self.tree.ephemerals(session).iter().map(|&id| (self.tree.znodes.path(id), id)).collect();
        owned.sort_unstable();
        let mut deleted = DeletedEphemerals::default();
        let mut transaction = self.transaction(changes);
        for (path, id) in owned {
            transaction.delete_node(&path, id);
            deleted.add(path, details.cause);
        }
        self.session_ended(session, details, deleted)
    }

    /// Checks the condition of an `EndSession`.
    pub(crate) fn validate_end(&self, session: SessionId, condition: EndCondition) -> Result<(), Void> {
        let row = self.sessions.get(session).ok_or(Void::NoSession)?;
        match condition {
            EndCondition::Always => Ok(()),
            EndCondition::StillGeneration(expected) if expected == row.generation => Ok(()),
            EndCondition::StillGeneration(_) => Err(Void::Moved),
            EndCondition::InSequence(generation, sequence) => {
                self.sessions.check_sequence(WriteId { session, generation, sequence })
            }
        }
    }

    /// Ends a session whose ephemerals are deleted.
    pub(crate) fn session_ended(
        &mut self,
        session: SessionId,
        details: EndDetails,
        deleted: DeletedEphemerals,
    ) -> Outcome {
        let row = self.sessions.get(session).expect("the session was validated");
        let (generation, timeout_ms, has_program) = (row.generation, row.timeout_ms, row.program.is_some());
        let zxid = self.position.zxid.next();
        self.sessions.remove(session);
        self.commit(zxid);
        let EndDetails { cause, last_heard_ms, owner } = details;
        self.attribute(|| Author::SessionEnd(session, cause));
        self.write_pins.remove(session);
        let (ephemerals, paths, parents) = deleted.summarize(&self.tree.znodes);
        Outcome::SessionEnded(SessionEnded {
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
        })
    }

    fn clean(&mut self, path: &str, czxid: Zxid, mzxid: Zxid, changes: Option<&mut Vec<Change>>) -> Outcome {
        let found = self.tree.znodes.lookup(path).filter(|&id| {
            let meta = self.tree.znodes.get(id).meta();
            meta.czxid == czxid && meta.mzxid == mzxid && self.is_idle(id, self.moment())
        });
        let Some(id) = found else { return Outcome::Ignored(Ignored::NotIdle) };
        let mut transaction = self.transaction(changes);
        transaction.delete_node(path, id);
        let zxid = transaction.zxid;
        self.commit(zxid);
        Outcome::Cleaned { zxid }
    }

    /// The time of the newest entry.
    fn moment(&self) -> Moment {
        let witnessed_ms = self.witnessed_ms().unwrap_or(i64::MAX);
        Moment { time_ms: self.position.time_ms, witnessed_ms }
    }

    /// Returns the age of a znode. Uses wall time if the log carries no witnessed time.
    fn age_ms(&self, meta: &Meta, now: Moment) -> i64 {
        if self.witnessed_clock.has_begun() {
            now.witnessed_ms.saturating_sub(self.witnessed_clock.written_ms(meta.mtime, meta.mzxid))
        } else {
            now.time_ms.saturating_sub(meta.mtime).min(now.witnessed_ms)
        }
    }

    /// Whether the cleaner may delete a znode at `now` (semantics, "Special znode kinds"). A container must have had
    /// children, or have had none for long enough if that is set. A TTL znode must be older than its TTL.
    pub(crate) fn is_idle(&self, id: ZnodeId, now: Moment) -> bool {
        let znode = self.tree.znodes.get(id);
        let age_ms = self.age_ms(&znode.meta(), now);
        let never_used_ms = self.settings.container_max_never_used_ms;
        znode.child_count() == 0
            && match znode.owner() {
                // Not `> 0`: an exhausted counter is negative.
                Owner::Container if znode.meta().cversion != 0 => true,
                Owner::Container => never_used_ms > 0 && age_ms > never_used_ms,
                Owner::Ttl(ttl_ms) => age_ms > ttl_ms,
                Owner::Persistent | Owner::Ephemeral(_) => false,
            }
    }

    pub(crate) fn transaction<'s, 'c>(
        &'s mut self,
        changes: Option<&'c mut Vec<Change>>,
    ) -> Transaction<'s, 'c> {
        Transaction {
            tree: &mut self.tree,
            change_log: &mut self.change_log,
            settings: &self.settings,
            zxid: self.position.zxid.next(),
            time_ms: self.position.time_ms,
            changes,
            over_quota: Vec::new(),
            removable: removal_limit(&[], &self.settings),
        }
    }

    /// Notes that a write has been applied, successfully or not.
    pub(crate) fn consume(&mut self, id: WriteId) {
        debug_assert!(self.sessions.check_sequence(id).is_ok(), "only the next write is applied (6)");
        self.sessions.update(id.session, |row| row.sequence = id.sequence);
    }

    /// Records the outcome of the last applied write, for a client that has requested this (5d). This is part of
    /// applying the write, but a separate function because only the caller has the encoded reply.
    ///
    /// Outcomes of an older generation are dropped: a client reads them before it writes.
    pub fn remember(&mut self, id: WriteId, outcome: WriteOutcome) {
        let WriteId { session, generation, .. } = id;
        self.sessions.update(session, |row| {
            let record = row.in_doubt.get_or_insert_with(|| Box::new(InDoubt::new(generation)));
            if record.generation() != generation {
                **record = InDoubt::new(generation);
            }
            record.push(outcome, |zxid, reply| match reply {
                Some(reply) => self.overflow_replies.insert(zxid, reply, self.change_log.limits.pinned_bytes),
                None => self.overflow_replies.remove(zxid),
            });
            let oldest = record.outcomes().next().expect("an outcome was just added");
            self.write_pins.acknowledge(session, oldest.zxid);
        });
    }

    /// Whether [`age_unacknowledged`](Self::age_unacknowledged) has work to do.
    pub fn has_unacknowledged(&self) -> bool {
        !self.write_pins.is_empty() || !self.overflow_replies.is_empty()
    }

    /// Drops the pins and long replies of old writes. Call this once a second: the last write of an idle session is never
    /// acknowledged.
    pub fn age_unacknowledged(&mut self) {
        self.write_pins.age();
        self.overflow_replies.age();
    }

    /// Records the program that owns the session. Like [`remember`](Self::remember), this is part of applying a write.
    pub fn set_program(&mut self, session: SessionId, program: &str) {
        if let Some(row) = self.sessions.get(session) {
            self.sessions.put(session, Session { program: Some(program.into()), ..row.clone() });
        }
    }

    /// Completes a transaction.
    pub(crate) fn commit(&mut self, zxid: Zxid) {
        assert!(zxid == self.position.zxid.next(), "invariant 10a: a transaction takes the next zxid");
        self.position.zxid = zxid;
        self.change_log.commit(zxid, self.position.time_ms);
        if zxid.0 % TREE_DIGEST_INTERVAL == 0 && self.settings.digest_enabled {
            if self.tree_digests.len() == TREE_DIGEST_LIMIT {
                self.tree_digests.pop_front();
            }
            self.tree_digests.push_back(TreeDigest {
                zxid,
                version: TREE_DIGEST_VERSION,
                digest: self.tree_digest(),
            });
        }
    }

    /// The agreement digest: 64 bits over everything that apply reads. All servers have the same one after the same
    /// entry (invariant 4).
    pub fn agreement_digest(&self) -> u64 {
        self.combine_digests(self.tree.sums().agreement, self.sessions.digest())
    }

    /// ZooKeeper's digest of the tree (semantics, "Tree digest").
    pub fn tree_digest(&self) -> u64 {
        self.tree.sums().tree
    }

    /// Computes both digests (agreement, tree) from every znode, to check the ones that are kept up to date.
    pub fn recompute_digests(&self) -> (u64, u64) {
        let mut sums = digest::Sums::default();
        let mut cursor = PathCursor::at_root();
        loop {
            let (id, path) = cursor.znode();
            sums.add(self.tree.recompute_sums(id, path));
            if !cursor.advance(&self.tree.znodes) {
                break;
            }
        }
        let sessions =
            self.sessions.iter().fold(0u64, |sum, (id, row)| sum.wrapping_add(digest::of_session(id, row)));
        (self.combine_digests(sums.agreement, sessions), sums.tree)
    }

    /// The agreement digest that the state would have if the sum over its sessions were greater by `more`.
    pub(crate) fn agreement_digest_with(&self, more: u64) -> u64 {
        self.combine_digests(self.tree.sums().agreement, self.sessions.digest().wrapping_add(more))
    }

    fn combine_digests(&self, znodes: u64, sessions: u64) -> u64 {
        let membership = digest::of_membership(&self.membership);
        let rare = membership.into_iter().chain(digest::of_witnessed_clock(&self.witnessed_clock));
        digest::agreement(znodes, sessions, &self.position, &self.settings, &self.lanes, rare)
    }
}

/// Diagnostic details from the command that ends a session.
pub(crate) struct EndDetails {
    pub(crate) cause: EndCause,
    pub(crate) last_heard_ms: i64,
    pub(crate) owner: Slot,
}
