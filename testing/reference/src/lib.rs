//! The simulator's reference model: replays every command of the log. It shares nothing with the servers but the documents
//! (`docs/reference/log-and-snapshot.md`, `docs/reference/semantics.md`) and the request codec.
//!
//! An entry is replayed when the first server has applied it. The simulator checks that all servers apply
//! the same entries, so this is the true history, and responses to clients can be compared with it.

mod access;
mod digest;
mod entry;
mod members;
mod quota;
mod sessions;
mod tenants;
mod writes;
mod znodes;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use ostler_replication::EntryKind;
use ostler_types::{AuthId, SessionId};
use ostler_wire::{Limits, OpCode, Request, Response};

pub use access::{READ, allows};
pub use entry::{Command, Condition, Position, Stamp};
pub use members::{Goal, Member, Members, Pending};
pub use sessions::{End, Session};
pub use tenants::TENANTS;
pub use writes::{Answer, NO_AUTH};
pub use znodes::{Change, Lifetime, VisibleChange, Znode, Znodes};

/// Virtual time in microseconds.
type Micros = u64;
use entry::{Form, NodeChange};
use members::Ended;
use writes::Writer;
use znodes::TransactionTime;

#[derive(Clone, Debug)]
pub struct Transaction {
    /// The requesting session. `NONE` for the end of a session and other internal transactions.
    pub session: SessionId,
    /// The identities of the request.
    pub who: Vec<AuthId>,
    pub op: i32,
    pub body: Vec<u8>,
    pub answer: Answer,
}

/// A client's write, as it is in the log.
struct Write {
    at: Position,
    xid: Option<i32>,
    who: Vec<AuthId>,
    form: Form,
    op: i32,
    body: Vec<u8>,
}

/// Replicated settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ModelSettings {
    pub skips_acl: bool,
    pub enforces_quota: bool,
    pub has_extended_types: bool,
    pub keeps_digests: bool,
    pub may_reconfigure: bool,
    /// Whether a reconfig may leave a single voter.
    pub may_be_alone: bool,
    /// Age at which containers that never had a child are deleted; 0 means never.
    pub never_used_ms: i64,
    pub level: u32,
}

impl Default for ModelSettings {
    fn default() -> Self {
        ModelSettings {
            skips_acl: false,
            enforces_quota: false,
            has_extended_types: false,
            keeps_digests: true,
            may_reconfigure: false,
            may_be_alone: false,
            never_used_ms: 0,
            level: 1,
        }
    }
}

/// The reason why a numbered command had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Void {
    Duplicate,
    Gap,
    Moved,
    NoSession,
    /// The end of a session that was attached again meanwhile.
    Attached,
    /// The cleaner's removal of a znode that was written meanwhile, has children, or is not old enough.
    NotDue,
}

/// An effect of the log, for the checkers.
#[derive(Clone, Debug)]
pub enum LogEffect {
    /// A transaction of a client.
    Write { zxid: i64, at: Position },
    /// A command without effect.
    Void(Void),
    /// The cleaner has removed a znode. `lasts_ms` is its lifetime, if limited; `written` and `removed` are the times
    /// of its last write and of the proposal to remove it.
    Cleaned { lasts_ms: Option<i64>, written: Micros, removed: Micros },
    /// The creation of a session.
    Created(SessionId),
    /// The end of a session, and its ephemerals.
    Ended { session: SessionId, end: End, owned: Vec<String> },
}

/// The decoded content of an entry; empty if it opens a term.
#[derive(Debug)]
enum Content {
    Nothing,
    Batch(Stamp, Vec<Command>),
    Nodes(NodeChange),
    Unreadable,
}

impl Content {
    fn read(kind: EntryKind, data: &[u8]) -> Content {
        match kind {
            EntryKind::Membership => {
                entry::read_node_change(data).map_or(Content::Unreadable, Content::Nodes)
            }
            EntryKind::Normal if data.is_empty() => Content::Nothing,
            EntryKind::Normal => entry::read(data)
                .map_or(Content::Unreadable, |(stamp, commands)| Content::Batch(stamp, commands)),
        }
    }
}

/// The initial state of an ensemble, which is in no log.
#[derive(Clone, Debug)]
pub struct InitialState {
    pub members: Members,
    pub time_ms: i64,
}

/// Entries with the same index, by term and hash, each with the time of its proposal. The content is taken when it is
/// replayed.
type Written = BTreeMap<(u64, u64), (Option<Content>, Micros)>;

#[derive(Debug, Default)]
pub struct Model {
    /// The bootstrapped ensembles, until one of them writes.
    initial_states: BTreeMap<u64, InitialState>,
    /// Set if the log is that of a standalone server, which begins with an empty state instead of a bootstrap entry.
    pub is_from_empty: bool,
    /// The entries that servers have handed to their disks, by index, and then by term and hash.
    written: BTreeMap<u64, Written>,
    /// Entries that a server has applied and that are not replayed yet.
    waiting: VecDeque<(u64, u64, Content, Micros)>,
    /// The last entry replayed.
    pub index: u64,
    term: u64,
    pub time_ms: i64,
    /// The clock for ages: the time witnessed by leaders, or wall time until an entry carries that.
    pub age_clock_ms: i64,
    pub is_witnessed: bool,
    /// Time at which the first entry with witnessed time was proposed. All znodes that existed then count as new.
    pub witnessed_since: Micros,
    pub zxid: i64,
    /// When each entry was proposed, by the last zxid after it.
    proposed: BTreeMap<i64, Micros>,
    /// The last zxid after each entry.
    reached: BTreeMap<u64, i64>,
    /// The newest boot of each server, and the number of sessions that it has created.
    pub boots: BTreeMap<u8, (u32, u64)>,
    pub sessions: BTreeMap<SessionId, Session>,
    pub znodes: Znodes,
    pub transactions: BTreeMap<i64, Transaction>,
    /// Changes by zxid, in the order of their watch events.
    pub changes: BTreeMap<i64, Vec<VisibleChange>>,
    pub rules: ModelSettings,
    pub members: Members,
    /// The newest transactions after which servers keep a digest.
    pub digested: VecDeque<i64>,
}

/// Servers keep the digest after each transaction whose zxid is a multiple of this.
const DIGEST_EACH: i64 = 128;
/// Number of such digests that servers keep.
const DIGESTS: usize = 1_024;

impl Model {
    /// Records the bootstrap of an ensemble. The first entry of its log has index 2.
    pub fn founded(&mut self, cluster: u64, initial_state: impl FnOnce() -> InitialState) {
        if self.index == 0 {
            self.initial_states.entry(cluster).or_insert_with(initial_state);
        }
    }

    /// Records an entry that a server is about to write.
    ///
    /// If it is a batch of commands that no server has written before, returns its timestamp and the sessions that it
    /// expires.
    pub fn written(
        &mut self,
        index: u64,
        entry: (u64, u64),
        (kind, data): (EntryKind, &[u8]),
        now: Micros,
    ) -> Option<(Stamp, Vec<SessionId>)> {
        if index <= self.index {
            return None;
        }
        let Entry::Vacant(place) = self.written.entry(index).or_default().entry(entry) else {
            return None;
        };
        let content = Content::read(kind, data);
        let told = match &content {
            Content::Batch(stamp, commands) => {
                let expired = |command: &Command| match command {
                    Command::End { session, condition: Condition::Generation(_), .. } => Some(*session),
                    _ => None,
                };
                Some((*stamp, commands.iter().filter_map(expired).collect()))
            }
            Content::Nothing | Content::Nodes(_) | Content::Unreadable => None,
        };
        place.insert((Some(content), now));
        told
    }

    /// Records that a server has applied an entry.
    pub fn applied(&mut self, index: u64, entry: (u64, u64)) {
        let next = self.waiting.back().map_or(self.index.max(self.bootstrap()), |&(last, ..)| last) + 1;
        if index == next {
            let written = self.written.get_mut(&index).and_then(|entries| entries.get_mut(&entry));
            let (content, proposed) = written
                .and_then(|(content, proposed)| Some((content.take()?, *proposed)))
                .unwrap_or((Content::Unreadable, 0));
            self.waiting.push_back((index, entry.0, content, proposed));
        }
    }

    /// Replays the entries that servers of an ensemble have applied since the last call.
    pub fn read(&mut self, cluster: u64) -> Result<Vec<LogEffect>, String> {
        let mut found = Vec::new();
        if self.waiting.is_empty() {
            return Ok(found);
        }
        if self.index == 0 && !self.is_from_empty {
            let Some(initial_state) = self.initial_states.remove(&cluster) else {
                return Err("there are entries of an ensemble that was never bootstrapped".into());
            };
            (self.members, self.time_ms) = (initial_state.members, initial_state.time_ms);
            self.show_members(0);
            drop(self.znodes.take_changes());
        }
        for (index, term, content, proposed) in std::mem::take(&mut self.waiting) {
            self.index = index;
            if let Content::Batch(stamp, _) = &content {
                self.stamped(*stamp, proposed);
            }
            if term > self.term.max(self.bootstrap()) {
                self.term = term;
                self.zxid = ((self.zxid >> 32) + 1) << 32;
                // The first epoch is the version of the first members.
                if self.members.version == 0 && !self.members.servers.is_empty() {
                    self.show_members(self.zxid);
                    drop(self.znodes.take_changes());
                }
            }
            match content {
                Content::Nothing => {}
                Content::Batch(_, commands) => {
                    for command in commands {
                        self.command(command, proposed, &mut found);
                    }
                }
                Content::Nodes(change) => self.members.change(change),
                Content::Unreadable => return Err(format!("entry {index} cannot be read")),
            }
            self.reached.insert(index, self.zxid);
            self.proposed.entry(self.zxid).or_insert(proposed);
        }
        self.written = self.written.split_off(&(self.index + 1));
        Ok(found)
    }

    /// Returns the index of the bootstrap entry, which is also its term, or 0 without one.
    fn bootstrap(&self) -> u64 {
        u64::from(!self.is_from_empty)
    }

    fn stamped(&mut self, stamp: Stamp, proposed: Micros) {
        if let Some(witnessed_ms) = stamp.witnessed_ms {
            self.time_ms = stamp.time_ms;
            if !std::mem::replace(&mut self.is_witnessed, true) {
                self.witnessed_since = proposed;
                self.age_clock_ms = witnessed_ms;
                self.znodes.are_new(witnessed_ms);
            }
            self.age_clock_ms = self.age_clock_ms.max(witnessed_ms);
        } else {
            self.time_ms = self.time_ms.max(stamp.time_ms);
            if !self.is_witnessed {
                self.age_clock_ms = self.time_ms;
            }
        }
    }

    /// Whether sequence numbers end and versions skip -1.
    pub fn bounds_counters(&self) -> bool {
        self.rules.level >= 8
    }

    fn now(&self) -> TransactionTime {
        TransactionTime {
            zxid: self.zxid,
            time_ms: self.time_ms,
            age_clock_ms: self.age_clock_ms,
            bounds_counters: self.bounds_counters(),
        }
    }

    /// Assigns the next zxid.
    fn begin_transaction(&mut self) {
        self.zxid += 1;
        if self.zxid % DIGEST_EACH == 0 && self.rules.keeps_digests {
            self.digested.push_back(self.zxid);
            if self.digested.len() > DIGESTS {
                self.digested.pop_front();
            }
        }
    }

    /// Publishes the new membership as of transaction `version`.
    fn show_members(&mut self, version: i64) {
        self.members.version = version;
        let at = TransactionTime { zxid: version, ..self.now() };
        self.znodes.set_config(self.members.text(), at);
    }

    /// Returns the last zxid up to `index`, as far as the log is known.
    pub fn zxid_after(&self, index: u64) -> i64 {
        self.reached.range(..=index).next_back().map_or(0, |(_, &zxid)| zxid)
    }

    /// Returns the time at which the entry with this transaction was proposed.
    pub fn proposed(&self, zxid: i64) -> Micros {
        self.proposed.range(zxid..).next().map_or(0, |(_, &at)| at)
    }

    fn command(&mut self, command: Command, proposed: Micros, found: &mut Vec<LogEffect>) {
        match command {
            Command::RegisterBoot { server, boot } => {
                let last = self.boots.get(&server).map_or(0, |&(boot, _)| boot);
                if boot > last {
                    self.boots.insert(server, (boot, 0));
                }
            }
            Command::CreateSession { server, boot, number, timeout_ms, secret } => {
                let Some(lane) =
                    self.boots.get_mut(&server).filter(|lane| **lane == (boot, number.wrapping_sub(1)))
                else {
                    return;
                };
                lane.1 = number;
                let id = i64::from(server) << 56 | i64::from(boot) << 32 | number as i64;
                self.sessions.insert(SessionId(id), Session::new(timeout_ms, server, secret, self.zxid));
                found.push(LogEffect::Created(SessionId(id)));
                self.begin_transaction();
            }
            Command::Attach { session, seen, timeout_ms, server, secret } => {
                let zxid = self.zxid;
                if let Some(row) = self.alive(session).filter(|row| row.generation == seen) {
                    row.attach(server, timeout_ms, secret, zxid);
                }
            }
            Command::End { session, condition, cause, last_heard_ms, owner } => {
                if let Err(void) = self.may_end(session, condition) {
                    return found.push(LogEffect::Void(void));
                }
                self.begin_transaction();
                let (owned, now) = (self.znodes.owned_by(session), self.now());
                owned.iter().for_each(|path| self.znodes.remove(path, now));
                self.note_changes();
                let by_client = matches!(condition, Condition::InSequence(..));
                let silent_ms = self.time_ms - last_heard_ms;
                let end = End { zxid: self.zxid, cause, owner, silent_ms, by_client };
                self.sessions.get_mut(&session).expect("it may end").end = Some(end);
                found.push(LogEffect::Ended { session, end, owned });
            }
            Command::Write { at, xid, who, form, op, body } => match self.check(at) {
                Err(void) => found.push(LogEffect::Void(void)),
                Ok(()) => self.write(Write { at, xid, who, form, op, body }, found),
            },
            Command::Refused { at, error } => match self.check(at) {
                Err(void) => found.push(LogEffect::Void(void)),
                Ok(()) => {
                    self.begin_transaction();
                    let (who, body) = (Vec::new(), Vec::new());
                    let nothing = Write { at, xid: None, who, form: Form::Plain, op: 0, body };
                    self.done(nothing, Err(error), found);
                }
            },
            Command::Clean { czxid, mzxid, path } => {
                let never_used_ms = self.rules.never_used_ms;
                if !self.znodes.may_clean(&path, (czxid, mzxid), self.age_clock_ms, never_used_ms) {
                    return found.push(LogEffect::Void(Void::NotDue));
                }
                let lasts_ms = self.znodes.now(&path).and_then(|znode| znode.lasts_ms(never_used_ms));
                // A znode that this entry has written is not in the list yet.
                let written = self.proposed.range(mzxid..).next().map_or(proposed, |(_, &at)| at);
                self.begin_transaction();
                let now = self.now();
                self.znodes.remove(&path, now);
                self.note_changes();
                found.push(LogEffect::Cleaned { lasts_ms, written, removed: proposed });
            }
            Command::Configure(rules) if self.bounds_counters() => {
                self.rules = ModelSettings { level: rules.level.max(self.rules.level), ..rules };
            }
            Command::Configure(rules) => self.rules = rules,
            Command::Bootstrap { zxid } => self.zxid = self.zxid.max(zxid),
            Command::Adopt(members) => {
                if self.members.adopt(&members) {
                    self.members_changed();
                }
            }
            Command::ForgetMembers => {
                if self.members.forget() {
                    self.begin_transaction();
                    let now = self.now();
                    self.znodes.set_config(String::new(), now);
                    self.note_changes();
                }
            }
            Command::FollowLines { version, lines } => self.members.follow(self.index, version, &lines),
            Command::Relocate { version, lines } => {
                if self.members.relocate(version, &lines) {
                    self.members_changed();
                }
            }
            Command::Finish { begun } => match self.members.end(begun, true) {
                Ended::OfMembers => self.members_changed(),
                Ended::OfDisk | Ended::Nothing => {}
            },
            Command::Abandon { begun } => match self.members.end(begun, false) {
                Ended::OfMembers => self.begin_transaction(),
                Ended::OfDisk | Ended::Nothing => {}
            },
            Command::Replace { server, node } => self.members.replace(self.index, server, node),
        }
    }

    /// Completes a transaction that changes the membership.
    fn members_changed(&mut self) {
        self.begin_transaction();
        self.show_members(self.zxid);
        self.note_changes();
    }

    fn write(&mut self, write: Write, found: &mut Vec<LogEffect>) {
        let (at, form, op) = (write.at, write.form, write.op);
        if op == OpCode::Reconfig.code() {
            match self.reconfigure(&write) {
                // The response follows when the change is complete.
                Ok(()) => self.sessions.get_mut(&at.session).expect("validated above").sequence = at.sequence,
                Err(error) => {
                    self.begin_transaction();
                    self.done(write, Err(error), found);
                }
            }
            return;
        }
        self.begin_transaction();
        let answer = {
            let who = access::known(&write.who, self.rules.level);
            let by = Writer { session: at.session, who: &who, at: self.now(), rules: self.rules };
            if form == Form::PutBack {
                writes::put_back(&mut self.znodes, by, &write.body)
            } else {
                writes::write(&mut self.znodes, by, op, &write.body)
            }
        };
        self.note_changes();
        let path = OpCode::from_code(op).and_then(|op| Request::path_of(op, &write.body));
        if let (Form::OfProgram, Ok(_), Some(path)) = (form, &answer, path) {
            self.sessions.get_mut(&at.session).expect("validated above").program = Some(path.into_owned());
        }
        self.done(write, answer, found);
    }

    /// Validates a reconfig request and starts the change.
    fn reconfigure(&mut self, Write { at, who, form, body, .. }: &Write) -> Result<(), i32> {
        const DISABLED: i32 = -123;
        if !self.rules.may_reconfigure {
            return Err(DISABLED);
        }
        let limits = Limits { max_field_bytes: usize::MAX };
        let request = Request::decode(OpCode::Reconfig, body, limits).expect("it is in the log");
        let least = if self.rules.may_be_alone { 1 } else { 2 };
        let servers = self.members.ask(&request, *form == Form::AnyId, least)?;
        let config = self.znodes.now(znodes::CONFIG).expect("it cannot be deleted");
        if !self.rules.skips_acl && !allows(&config.acl, access::WRITE, who) {
            return Err(NO_AUTH);
        }
        self.members.pending = Some(Pending { begun: self.index, goal: Goal::Servers(*at, servers) });
        Ok(())
    }

    /// Records the watch events of this transaction.
    fn note_changes(&mut self) {
        let changes = self.znodes.take_changes();
        if !changes.is_empty() {
            self.changes.insert(self.zxid, changes);
        }
    }

    fn done(&mut self, write: Write, answer: Answer, found: &mut Vec<LogEffect>) {
        let Write { at, xid, who, op, body, .. } = write;
        let Position { session, sequence, .. } = at;
        let row = self.sessions.get_mut(&session).expect("validated above");
        row.sequence = sequence;
        if let Some(xid) = xid {
            row.keep(xid, self.zxid);
        }
        self.transactions.insert(self.zxid, Transaction { session, who, op, body, answer });
        found.push(LogEffect::Write { zxid: self.zxid, at });
    }

    fn alive(&mut self, session: SessionId) -> Option<&mut Session> {
        self.sessions.get_mut(&session).filter(|row| row.end.is_none())
    }

    /// Accepts only the next sequence number of the session's newest generation.
    fn check(&mut self, at: Position) -> Result<(), Void> {
        let row = self.alive(at.session).ok_or(Void::NoSession)?;
        match (at.generation.cmp(&row.generation), at.sequence.cmp(&(row.sequence + 1))) {
            (std::cmp::Ordering::Less, _) => Err(Void::Moved),
            (std::cmp::Ordering::Greater, _) | (_, std::cmp::Ordering::Greater) => Err(Void::Gap),
            (_, std::cmp::Ordering::Less) => Err(Void::Duplicate),
            _ => Ok(()),
        }
    }

    fn may_end(&mut self, session: SessionId, condition: Condition) -> Result<(), Void> {
        match condition {
            Condition::InSequence(generation, sequence) => {
                self.check(Position { session, generation, sequence })
            }
            Condition::Always => self.alive(session).map(|_| ()).ok_or(Void::NoSession),
            Condition::Generation(generation) => {
                let row = self.alive(session).ok_or(Void::NoSession)?;
                if row.generation == generation { Ok(()) } else { Err(Void::Attached) }
            }
        }
    }

    /// Returns the correct response to a read at `zxid` in this session, for a client with these identities, or `None`
    /// if it depends on more than the state.
    pub fn answer_at(
        &self,
        request: &Request<'_>,
        zxid: i64,
        (session, who): (SessionId, &[AuthId]),
    ) -> Option<Answer> {
        const BAD_ARGUMENTS: i32 = -8;
        const NO_NODE: i32 = -101;
        const READ_OR_ADMIN: i32 = 1 | 16;
        let skips_acl = self.rules.skips_acl;
        let find = |path: &str, wanted| match self.znodes.at(path, zxid) {
            None => Err(NO_NODE),
            Some(found) if skips_acl || found.may_read(wanted, who) => Ok(found),
            Some(_) => Err(NO_AUTH),
        };
        let children = |path: &str| self.znodes.children_at(path, zxid);
        Some(match request {
            Request::GetData { path, .. } => find(path, READ).map(|found| Response::DataAndStat {
                data: found.data.as_ref().map(|data| data.to_vec()),
                stat: found.stat,
            }),
            Request::Exists { path, .. } if path.contains('\0') => Err(BAD_ARGUMENTS),
            Request::Exists { path, .. } => find(path, READ).map(|found| Response::Stat { stat: found.stat }),
            Request::GetChildren { path, .. } => {
                find(path, READ).map(|_| Response::Strings { strings: children(path) })
            }
            Request::GetChildren2 { path, .. } => find(path, READ)
                .map(|found| Response::ChildrenAndStat { children: children(path), stat: found.stat }),
            Request::GetAcl { path } => find(path, READ_OR_ADMIN).map(|found| Response::AclAndStat {
                acl: access::shown(&found.acl, who, skips_acl),
                stat: found.stat,
            }),
            Request::GetAllChildrenNumber { path } => find(path, READ)
                .map(|_| Response::Int { value: self.znodes.below_at(path, zxid).count() as i32 }),
            Request::GetEphemerals { prefix } => {
                let prefix = prefix.as_deref().unwrap_or_default();
                let owned = self.znodes.below_at("/", zxid).filter(|(path, znode)| {
                    znode.stat.ephemeral_owner == session && path.starts_with(prefix)
                });
                Ok(Response::Strings { strings: owned.map(|(path, _)| path.to_owned()).collect() })
            }
            Request::WhoAmI => {
                let name = |identity: &AuthId| match &*identity.scheme {
                    "digest" => identity.id.split(':').next().unwrap_or_default().to_owned(),
                    "ip" | "x509" | "sasl" => identity.id.to_string(),
                    _ => String::new(),
                };
                let identities = who.iter().map(|identity| (identity.scheme.to_string(), name(identity)));
                Ok(Response::WhoAmI { identities: identities.collect() })
            }
            // Each part of a multiRead is checked separately.
            Request::MultiRead(_)
            | Request::Create(_)
            | Request::Delete { .. }
            | Request::SetData { .. }
            | Request::SetAcl { .. }
            | Request::Multi(_)
            | Request::Reconfig { .. }
            | Request::Sync { .. }
            | Request::Ping
            | Request::Check
            | Request::CheckWatches { .. }
            | Request::RemoveWatches { .. }
            | Request::DeleteContainer
            | Request::Auth { .. }
            | Request::SetWatches(_)
            | Request::SetWatches2 { .. }
            | Request::AddWatch { .. }
            | Request::Sasl { .. }
            | Request::CreateSession
            | Request::CloseSession => return None,
        })
    }
}
