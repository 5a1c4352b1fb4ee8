//! The change history: the newest changes of znodes with their authors, bounded by size and age.
//!
//! It is derived from apply and is not replicated state. Servers may reach back differently far, and may order the changes of one
//! recursive delete differently. A reader must therefore continue from the end of a transaction.

use std::collections::VecDeque;
use std::collections::btree_map::{self, BTreeMap};
use std::sync::Arc;

use ostler_types::{AuthId, EventType, Perms, SessionId, Zxid};

use crate::acl::AclList;
use crate::command::EndCause;
use crate::state::State;

/// Transactions are stored and evicted in blocks of at most about this many bytes.
const BLOCK_BYTES: usize = 64 << 10;
/// A block is also at most this fraction of the limits.
const BLOCKS_IN_LIMIT: usize = 16;
/// Number of a block's newest ACLs that are searched before another is added.
const RECENT_ACLS: usize = 4;
/// Number of ancestors that are examined for a change, and of restricted ones that are recorded. Both bound the cost of a write,
/// and are several times the depth of ClickHouse's tree, which has about ten levels.
pub(crate) const EXAMINED_ANCESTORS: usize = 128;
const RECORDED_ANCESTORS: usize = 32;
/// Bytes in the ACLs of the recorded ancestors of a change: a quarter of the default history, or about 2,500 entries.
const ANCESTOR_ACL_BYTES: usize = 256 << 10;
/// Number of the newest sessions whose beginning is recorded.
const RECENT_SESSIONS: usize = 1_024;

/// The limits of the change history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryLimits {
    /// Memory for changes, in bytes. 0 disables the history.
    pub bytes: usize,
    /// Age at which a change is evicted, in milliseconds of the log's time.
    pub age_ms: i64,
    /// Memory for the states that [precede writes of proxied sessions](State::pin_before_write), in bytes, and as much again for
    /// [long replies](State::reply_of).
    pub pinned_bytes: usize,
}

impl Default for HistoryLimits {
    fn default() -> Self {
        HistoryLimits { bytes: 1 << 20, age_ms: 24 * 3_600_000, pinned_bytes: 1 << 20 }
    }
}

/// The kind of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// A change that triggers watches.
    Event(EventType),
    AclChanged,
}

/// The cause of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Author {
    /// A client's request, with the identities of its connection.
    Request(SessionId, Arc<[AuthId]>),
    /// The end of a session deleted its ephemerals.
    SessionEnd(SessionId, EndCause),
    /// The ensemble deleted a container or TTL znode, or changed its membership.
    Ensemble,
}

/// A transaction that changed znodes.
#[derive(Clone, Copy)]
pub struct LoggedTransaction<'l> {
    pub zxid: Zxid,
    /// The log's time, in Unix milliseconds.
    pub time_ms: i64,
    pub author: &'l Author,
    block: &'l Block,
    entries: &'l [Entry],
}

/// One change of a znode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoggedChange<'l> {
    pub kind: ChangeKind,
    pub path: &'l str,
    /// Only clients with READ permission in this ACL may learn of the change.
    pub acl: &'l AclList,
    /// The ancestors whose children not everyone could list, nearest first. Empty for a change of a znode's children.
    pub ancestors: &'l [RestrictedAncestor],
    pub is_ephemeral: bool,
}

impl<'l> LoggedChange<'l> {
    /// Returns the number of names in the path below `top`, and the restricted ancestors at or below `top`.
    pub fn below(&self, top: &str) -> (usize, impl Iterator<Item = &'l RestrictedAncestor> + use<'l>) {
        let depth = |path: &str| path.trim_end_matches('/').matches('/').count();
        let names = depth(self.path) - depth(top);
        (names, self.ancestors.iter().take_while(move |ancestor| ancestor.distance <= names))
    }
}

/// An ancestor of a changed znode, with its ACL at the time of the change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestrictedAncestor {
    /// 1 for the parent.
    pub distance: usize,
    /// `None` if the history's limits exclude this ancestor and all above it. Any of them may have been restricted.
    pub acl: Option<AclList>,
}

/// The ACLs that protect a change. Consecutive changes usually share them.
struct Protection {
    acl: AclList,
    ancestors: Box<[RestrictedAncestor]>,
}

impl Protection {
    fn lists(&self) -> impl Iterator<Item = &AclList> {
        self.ancestors.iter().filter_map(|it| it.acl.as_ref()).chain([&self.acl])
    }
}

/// The number of references from the history to each ACL, by its address. The history may be the last owner of a list, so each
/// counts towards the limit, but only once.
#[derive(Default)]
struct HeldLists(BTreeMap<usize, usize>);

impl HeldLists {
    /// Returns the bytes of the lists that were not held yet.
    fn hold(&mut self, protection: &Protection) -> usize {
        let mut bytes = 0;
        for list in protection.lists() {
            let references = self.0.entry(list.as_ptr().addr()).or_default();
            if *references == 0 {
                bytes += list.bytes();
            }
            *references += 1;
        }
        bytes
    }

    /// Returns the bytes of the lists that are no longer held.
    fn release(&mut self, protections: &[Protection]) -> usize {
        let mut bytes = 0;
        for list in protections.iter().flat_map(Protection::lists) {
            if let btree_map::Entry::Occupied(mut references) = self.0.entry(list.as_ptr().addr()) {
                *references.get_mut() -= 1;
                if *references.get() == 0 {
                    references.remove();
                    bytes += list.bytes();
                }
            }
        }
        bytes
    }
}

/// Selects the [`LoggedChange::ancestors`] from the ACLs of all ancestors, nearest first. `None` stands for the open ACL.
pub(crate) fn recorded_ancestors<'t>(
    acls: impl Iterator<Item = Option<&'t AclList>> + Clone,
) -> impl Iterator<Item = (usize, Option<&'t AclList>)> + Clone {
    let restricted = (1..).zip(acls).filter(|&(distance, acl)| {
        distance > EXAMINED_ANCESTORS || acl.is_some_and(|acl| !acl.allows(Perms::READ, &[]))
    });
    restricted.scan(Some((0, 0)), |recorded: &mut Option<(usize, usize)>, (distance, acl)| {
        let (count, bytes) = (*recorded)?;
        let acl = acl.filter(|acl| {
            distance <= EXAMINED_ANCESTORS
                && count < RECORDED_ANCESTORS
                && bytes + acl.bytes() <= ANCESTOR_ACL_BYTES
        });
        *recorded = acl.map(|acl| (count + 1, bytes + acl.bytes()));
        Some((distance, acl))
    })
}

/// The properties of a znode that the history records with a change.
pub(crate) struct Subject<'t, Ancestors> {
    pub(crate) acl: &'t AclList,
    /// The distances and ACLs of [`LoggedChange::ancestors`].
    pub(crate) ancestors: Ancestors,
    pub(crate) is_ephemeral: bool,
}

impl<'l> LoggedTransaction<'l> {
    /// The changes, in the order in which they trigger watches.
    pub fn changes(self) -> impl DoubleEndedIterator<Item = LoggedChange<'l>> + ExactSizeIterator {
        (0..self.entries.len()).map(move |index| self.change(index))
    }

    /// The change at `index` of [`changes`](Self::changes), in constant time.
    pub fn change(self, index: usize) -> LoggedChange<'l> {
        let entry = &self.entries[index];
        let Protection { acl, ancestors } = &self.block.acls[entry.acl as usize];
        LoggedChange {
            kind: entry.kind,
            path: &self.block.paths[entry.path_at as usize..][..entry.path_len as usize],
            acl,
            ancestors,
            is_ephemeral: entry.is_ephemeral,
        }
    }
}

struct Header {
    zxid: Zxid,
    time_ms: i64,
    author: Author,
    /// The end of the transaction's entries in its block.
    end: u32,
}

struct Entry {
    kind: ChangeKind,
    is_ephemeral: bool,
    path_at: u32,
    path_len: u32,
    acl: u32,
}

/// Consecutive transactions. Entries after the last header belong to the transaction in progress.
#[derive(Default)]
struct Block {
    headers: Vec<Header>,
    entries: Vec<Entry>,
    paths: String,
    acls: Vec<Protection>,
    bytes: usize,
    /// The part of `bytes` for the lists that this block was the first to hold. Later blocks may keep them.
    list_bytes: usize,
}

impl Block {
    fn committed(&self) -> usize {
        self.headers.last().map_or(0, |header| header.end as usize)
    }

    fn transaction(&self, index: usize) -> LoggedTransaction<'_> {
        let Header { zxid, time_ms, ref author, end } = self.headers[index];
        let start = index.checked_sub(1).map_or(0, |previous| self.headers[previous].end);
        LoggedTransaction {
            zxid,
            time_ms,
            author,
            block: self,
            entries: &self.entries[start as usize..end as usize],
        }
    }

    /// Adds an entry. Returns the bytes that it takes.
    fn push<'t>(
        &mut self,
        kind: ChangeKind,
        path: &str,
        subject: Subject<'t, impl Iterator<Item = (usize, Option<&'t AclList>)> + Clone>,
        held: &mut HeldLists,
    ) -> usize {
        let Subject { acl, ancestors, is_ephemeral } = subject;
        let mut bytes = size_of::<Entry>();
        let is_same = |known: &Protection| {
            let above =
                known.ancestors.iter().map(|it| (it.distance, it.acl.as_ref().map(|acl| acl.as_ptr())));
            known.acl.as_ptr() == acl.as_ptr()
                && above.eq(ancestors.clone().map(|(distance, acl)| (distance, acl.map(|acl| acl.as_ptr()))))
        };
        let from_end = self.acls.iter().rev().take(RECENT_ACLS).position(is_same).unwrap_or_else(|| {
            let ancestors =
                ancestors.clone().map(|(distance, acl)| RestrictedAncestor { distance, acl: acl.cloned() });
            let protection = Protection { acl: acl.clone(), ancestors: ancestors.collect() };
            let list_bytes = held.hold(&protection);
            self.list_bytes += list_bytes;
            bytes += size_of::<Protection>() + size_of_val(&*protection.ancestors) + list_bytes;
            self.acls.push(protection);
            0
        });
        // The event of a parent follows that of its child, and shares its path.
        let path_at = match self.entries.last() {
            Some(last) if self.paths[last.path_at as usize..].starts_with(path) => last.path_at,
            _ => {
                bytes += path.len();
                self.paths.push_str(path);
                (self.paths.len() - path.len()) as u32
            }
        };
        let acl = (self.acls.len() - 1 - from_end) as u32;
        self.entries.push(Entry { kind, is_ephemeral, path_at, path_len: path.len() as u32, acl });
        self.bytes += bytes;
        bytes
    }

    fn shrink_to_fit(&mut self) {
        self.headers.shrink_to_fit();
        self.entries.shrink_to_fit();
        self.paths.shrink_to_fit();
        self.acls.shrink_to_fit();
    }

    /// An empty block with capacity for the contents of this one, unless a large transaction has inflated those.
    fn successor(&self) -> Block {
        if self.bytes > 2 * BLOCK_BYTES {
            return Block::default();
        }
        let with_margin = |len: usize| len + len / 8;
        Block {
            headers: Vec::with_capacity(with_margin(self.headers.len())),
            entries: Vec::with_capacity(with_margin(self.entries.len())),
            paths: String::with_capacity(with_margin(self.paths.len())),
            ..Block::default()
        }
    }
}

fn identity_bytes(identity: &AuthId) -> usize {
    size_of::<AuthId>() + identity.scheme.len() + identity.id.len()
}

/// See the module documentation.
#[derive(Default)]
pub(crate) struct ChangeLog {
    pub(crate) limits: HistoryLimits,
    sealed: VecDeque<Block>,
    newest: Block,
    lists: HeldLists,
    bytes: usize,
    /// Bytes that were ever added.
    appended: u64,
    /// Every change after this transaction is present. `None` until the first log entry is applied.
    floor: Option<Zxid>,
    /// No later transaction has changed a znode without setting its zxids, apart from the statistics of quotas. `None` like `floor`.
    unmarked: Option<Zxid>,
    /// Set while the transaction in progress is known to exceed the limit.
    is_overflowing: bool,
    /// The lengths of the newest block's paths and ACLs, and its `bytes` and `list_bytes`, before the transaction in progress.
    before: (usize, usize, usize, usize),
    /// The newest sessions, with the transactions that created them.
    opened: VecDeque<(Zxid, SessionId)>,
}

impl ChangeLog {
    /// Starts the history, if this is the first log entry. `zxid` is that of the state before it.
    pub(crate) fn start(&mut self, zxid: Zxid) {
        self.floor.get_or_insert(zxid);
        self.unmarked.get_or_insert(zxid);
    }

    pub(crate) fn note_session(&mut self, zxid: Zxid, session: SessionId) {
        if self.opened.len() == RECENT_SESSIONS {
            self.opened.pop_front();
        }
        self.opened.push_back((zxid, session));
    }

    /// Records that this transaction changes an ACL or a counter, which leaves the zxids of the znode as they are.
    pub(crate) fn note_unmarked(&mut self, zxid: Zxid) {
        self.unmarked = Some(zxid);
    }

    /// The last transaction that may have made such a change, in a state at `current`.
    pub(crate) fn last_unmarked(&self, current: Zxid) -> Zxid {
        self.unmarked.unwrap_or(current)
    }

    /// Adds a change to the transaction in progress.
    pub(crate) fn push<'t>(
        &mut self,
        kind: ChangeKind,
        path: &str,
        subject: Subject<'t, impl Iterator<Item = (usize, Option<&'t AclList>)> + Clone>,
    ) {
        self.is_overflowing |= self.limits.bytes == 0;
        if self.floor.is_none() || self.is_overflowing {
            return;
        }
        if self.newest.entries.len() == self.newest.committed() {
            if self.newest.bytes > BLOCK_BYTES.min(self.limits.bytes / BLOCKS_IN_LIMIT) {
                self.seal();
            }
            self.before =
                (self.newest.paths.len(), self.newest.acls.len(), self.newest.bytes, self.newest.list_bytes);
        }
        let bytes = self.newest.push(kind, path, subject, &mut self.lists);
        self.grow(bytes);
    }

    fn grow(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.appended += bytes as u64;
        while self.bytes > self.limits.bytes {
            if self.sealed.is_empty() {
                self.is_overflowing = self.newest.entries.len() > self.newest.committed();
                self.seal();
            }
            self.evict_oldest();
        }
    }

    fn seal(&mut self) {
        let successor = self.newest.successor();
        let mut full = std::mem::replace(&mut self.newest, successor);
        full.shrink_to_fit();
        self.sealed.push_back(full);
    }

    fn evict_oldest(&mut self) {
        let Some(oldest) = self.sealed.pop_front() else { return };
        self.bytes -= oldest.bytes - oldest.list_bytes + self.lists.release(&oldest.acls);
        self.floor = oldest.headers.last().map(|header| header.zxid).or(self.floor);
    }

    /// Discards the changes of the transaction in progress.
    pub(crate) fn roll_back(&mut self) {
        self.is_overflowing = false;
        let (block, (paths, acls, bytes, list_bytes)) = (&mut self.newest, self.before);
        if block.entries.len() > block.committed() {
            block.entries.truncate(block.committed());
            block.paths.truncate(paths);
            let released = self.lists.release(&block.acls[acls..]);
            block.acls.truncate(acls);
            let added_lists = std::mem::replace(&mut block.list_bytes, list_bytes) - list_bytes;
            self.bytes -= std::mem::replace(&mut block.bytes, bytes) - bytes - added_lists + released;
        }
    }

    /// Completes the transaction in progress.
    pub(crate) fn commit(&mut self, zxid: Zxid, time_ms: i64) {
        if std::mem::take(&mut self.is_overflowing) {
            self.floor = Some(zxid);
        } else if self.newest.entries.len() > self.newest.committed() {
            let end = self.newest.entries.len() as u32;
            self.newest.headers.push(Header { zxid, time_ms, author: Author::Ensemble, end });
            self.newest.bytes += size_of::<Header>();
            self.grow(size_of::<Header>());
        }
    }

    /// Evicts the blocks that have expired. No transaction may be in progress.
    pub(crate) fn expire(&mut self, time_ms: i64) {
        let is_older = |header: &Header, age_ms| time_ms.saturating_sub(header.time_ms) > age_ms;
        // A block expires with its last transaction, so it must not span much time.
        if self
            .newest
            .headers
            .first()
            .is_some_and(|first| is_older(first, self.limits.age_ms / BLOCKS_IN_LIMIT as i64))
        {
            self.seal();
        }
        while self
            .sealed
            .front()
            .is_some_and(|oldest| oldest.headers.last().is_none_or(|last| is_older(last, self.limits.age_ms)))
        {
            self.evict_oldest();
        }
    }

    fn set_author(&mut self, zxid: Zxid, author: impl FnOnce() -> Author) {
        let Some((last, earlier)) =
            self.newest.headers.split_last_mut().filter(|(last, _)| last.zxid == zxid)
        else {
            return;
        };
        last.author = author();
        if let Author::Request(_, identities) = &last.author
            && !earlier.last().is_some_and(
                |previous| matches!(&previous.author, Author::Request(_, known) if Arc::ptr_eq(known, identities)),
            )
        {
            let bytes = identities.iter().map(identity_bytes).sum();
            self.newest.bytes += bytes;
            self.grow(bytes);
        }
    }
}

impl State {
    /// Whether a live session is known to be older than a transaction of the history.
    pub fn was_open_at(&self, session: SessionId, zxid: Zxid) -> bool {
        let opened = &self.change_log.opened;
        let later = opened.range(opened.partition_point(|&(created, _)| created < zxid)..);
        later.len() < RECENT_SESSIONS && later.into_iter().all(|&(_, other)| other != session)
    }

    pub fn history_limits(&self) -> HistoryLimits {
        self.change_log.limits
    }

    /// Sets the limits. They are local to this server and do not affect the result of any command.
    pub fn set_history_limits(&mut self, limits: HistoryLimits) {
        // Offsets within a block have 32 bits.
        self.change_log.limits = HistoryLimits { bytes: limits.bytes.min(1 << 30), ..limits };
    }

    /// The history has every change after this zxid.
    pub fn history_floor(&self) -> Zxid {
        self.change_log.floor.unwrap_or(self.position.zxid)
    }

    /// Whether the history has every change after `position`, and still will after it has advanced by a quarter of its limit.
    pub fn has_history_reserve(&self, position: Zxid) -> bool {
        let ChangeLog { limits, sealed, bytes, .. } = &self.change_log;
        let mut older =
            sealed.iter().take_while(|block| block.headers.last().is_none_or(|last| last.zxid <= position));
        let mut held = *bytes;
        while held >= limits.bytes / 4 * 3 {
            let Some(block) = older.next() else { return false };
            held -= block.bytes;
        }
        position >= self.history_floor()
    }

    /// The time of the oldest transaction in the history, in Unix milliseconds.
    pub fn history_oldest_ms(&self) -> Option<i64> {
        self.history(self.history_floor(), self.position.zxid).next().map(|oldest| oldest.time_ms)
    }

    /// The memory that the history takes, in bytes.
    pub fn history_bytes(&self) -> usize {
        self.change_log.bytes
    }

    /// The bytes that were ever added to the history. The difference of two readings shows how far it has advanced.
    pub fn history_appended(&self) -> u64 {
        self.change_log.appended
    }

    /// The retained transactions after `after`, up to and including `through`, oldest first. The result is complete only if
    /// `after` is not below [`history_floor`](Self::history_floor).
    pub fn history(
        &self,
        after: Zxid,
        through: Zxid,
    ) -> impl DoubleEndedIterator<Item = LoggedTransaction<'_>> {
        let ChangeLog { sealed, newest, .. } = &self.change_log;
        sealed.iter().chain([newest]).flat_map(move |block| {
            let count = |zxid| match (block.headers.first(), block.headers.last()) {
                (_, Some(last)) if last.zxid <= zxid => block.headers.len(),
                (Some(first), _) if first.zxid > zxid => 0,
                _ => block.headers.partition_point(|header| header.zxid <= zxid),
            };
            (count(after)..count(through)).map(|index| block.transaction(index))
        })
    }

    /// Records the author of the newest transaction, if that changed any znode. The default is [`Author::Ensemble`].
    pub fn attribute(&mut self, author: impl FnOnce() -> Author) {
        self.change_log.set_author(self.position.zxid, author);
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::NodeKind;
    use proptest::prelude::*;

    use super::*;
    use crate::test_writer::Writer;
    use crate::{AclEntry, KeeperOperation, Operation};

    fn listed(state: &State, after: Zxid) -> Vec<(Zxid, ChangeKind, String)> {
        let transactions = state.history(after, state.last_zxid());
        transactions.flat_map(|t| t.changes().map(move |c| (t.zxid, c.kind, c.path.to_owned()))).collect()
    }

    fn operation() -> impl Strategy<Value = Operation<'static>> {
        (0..6, proptest::sample::select(&["/a", "/a/b", "/a/b/c", "/a/bb", "/é"][..])).prop_map(
            |(kind, path)| match kind {
                0 => Operation::Delete { path, version: -1 },
                1 => Operation::SetData { path, data: None, version: -1 },
                2 => Operation::Keeper(KeeperOperation::RemoveRecursive { path, limit: 9 }),
                _ => {
                    let (acl, kind) = (Some(AclEntry::open()), NodeKind::Plain);
                    Operation::Create { path, data: None, acl, flags: 0, kind, want_stat: false }
                }
            },
        )
    }

    proptest! {
        /// Many of the multis fail. The smallest limits are exceeded by a single transaction.
        #[test]
        fn the_history_has_exactly_the_events_after_its_floor(
            multis in prop::collection::vec(prop::collection::vec(operation(), 1..4), 60),
            bytes in prop_oneof![0..400_usize, 400..4_000_usize],
        ) {
            let (mut writer, mut events) = (Writer::new(), Vec::new());
            writer.state.set_history_limits(HistoryLimits { bytes, ..HistoryLimits::default() });
            for operations in multis {
                let changes = writer.changes_of(Operation::Multi(operations));
                events.extend(changes.iter().map(|c| (c.zxid, ChangeKind::Event(c.event), c.path.to_string())));
                let floor = writer.state.history_floor();
                events.retain(|&(zxid, ..)| zxid > floor);
                prop_assert_eq!(&listed(&writer.state, Zxid::ZERO), &events);
                prop_assert!(writer.state.history_bytes() <= bytes);
                prop_assert!(bytes < 2_000 || changes.is_empty() || floor < writer.state.last_zxid());
            }
        }
    }

    #[test]
    fn a_failed_multi_takes_no_space() {
        let mut writer = Writer::new();
        writer.create("/a");
        let bytes = writer.state.history_bytes();
        let delete = |path| Operation::Delete { path, version: -1 };
        writer.changes_of(Operation::Multi(vec![delete("/a"), delete("/missing")]));
        assert_eq!(writer.state.history_bytes(), bytes);
    }

    #[test]
    fn old_changes_expire_although_writes_are_rare() {
        let mut writer = Writer::new();
        writer.state.set_history_limits(HistoryLimits { age_ms: 1_600, ..HistoryLimits::default() });
        for number in 0..40 {
            let state = &mut writer.state;
            state.begin_entry(state.applied_term(), state.applied_index().next(), state.time_ms() + 200);
            writer.create(&format!("/n{number}"));
        }
        assert!(writer.state.time_ms() - writer.state.history_oldest_ms().unwrap() <= 1_700);
    }

    #[test]
    fn acl_changes_and_authors_are_recorded_until_they_expire() {
        let mut writer = Writer::new();
        writer.create("/a");
        let created = writer.state.last_zxid();
        writer.write(Operation::SetAcl { path: "/a", acl: Some(AclEntry::open()), version: -1 });
        let author = Author::Request(SessionId(7), [AuthId::new("ip", "::1")].into());
        writer.state.attribute(|| author.clone());
        let state = &mut writer.state;
        assert_eq!(listed(state, created), [(created.next(), ChangeKind::AclChanged, "/a".to_owned())]);
        let authors: Vec<_> =
            state.history(Zxid::ZERO, Zxid(i64::MAX)).rev().map(|t| t.author.clone()).collect();
        assert_eq!(authors, [author, Author::Ensemble]);

        let (term, index, expiry) =
            (state.applied_term(), state.applied_index(), state.history_limits().age_ms);
        state.begin_entry(term, index.next(), state.time_ms() + expiry + 1);
        assert_eq!((state.history_floor(), state.history_bytes()), (state.last_zxid(), 0));
    }

    /// Creates nested znodes that only `digest` users may list, with two alternating ACLs. Returns the path of an open one below.
    fn nest(writer: &mut Writer, depth: usize, entries: usize) -> String {
        let mut path = String::new();
        for level in 0..depth {
            path += "/n";
            let users = (0..entries).map(|user| format!("{}-{user}:hash", level % 2)).collect::<Vec<_>>();
            let users = users.iter().map(|user| AclEntry::new(Perms::ALL, "digest", user));
            let acl = users.chain([AclEntry::new(Perms::CREATE, "world", "anyone")]).collect();
            let (path, kind) = (&*path, NodeKind::Plain);
            writer.write(Operation::Create {
                path,
                data: None,
                acl: Some(acl),
                flags: 0,
                kind,
                want_stat: false,
            });
        }
        path += "/leaf";
        writer.create(&path);
        path
    }

    /// The number of recorded ancestors of the newest write, and the distance from which they are missing.
    fn last_ancestors(state: &State) -> (usize, Option<usize>) {
        let change = state.history(Zxid::ZERO, state.last_zxid()).next_back().unwrap().change(0);
        let missing = change.ancestors.iter().find(|it| it.acl.is_none());
        (change.ancestors.iter().filter(|it| it.acl.is_some()).count(), missing.map(|it| it.distance))
    }

    #[test]
    fn small_writes_below_many_or_large_acls_take_little_of_the_history() {
        for (depth, entries, expected) in
            [(200, 1, (32, Some(33))), (2, 900, (2, None)), (4, 15_000, (0, Some(1)))]
        {
            let mut writer = Writer::new();
            let path = nest(&mut writer, depth, entries);
            let (floor, appended) = (writer.state.history_floor(), writer.state.history_appended());
            for _ in 0..20 {
                writer.write(Operation::SetData { path: &path, data: None, version: -1 });
            }
            assert_eq!((last_ancestors(&writer.state), writer.state.history_floor()), (expected, floor));
            assert!(writer.state.history_appended() - appended < 10_000, "{depth} {entries}");

            let state = &mut writer.state;
            let expiry = state.time_ms() + state.history_limits().age_ms + 1;
            state.begin_entry(state.applied_term(), state.applied_index().next(), expiry);
            assert_eq!((state.history_bytes(), state.change_log.lists.0.len()), (0, 0));
        }
    }

    #[test]
    fn the_walk_through_open_ancestors_is_bounded() {
        let recorded: Vec<_> = recorded_ancestors(std::iter::repeat(None)).collect();
        assert_eq!(recorded, [(EXAMINED_ANCESTORS + 1, None)]);
    }
}
