//! The query of the change history, for the client port and HTTP (protocol, "Changes").

use std::sync::atomic::Ordering;

use ostler_tree::acl::AclList;
use ostler_tree::{LoggedChange, LoggedTransaction, RestrictedAncestor, State};
use ostler_types::{AuthId, EventType, Perms, Zxid};
use ostler_wire::changes::{Author, Change, ChangeKind, ChangePage, ChangeQuery, Cursor, Order, Transaction};

use crate::{Authors, Recorder};

/// A page ends when it reaches this size, which leaves room for a long path in the 1 MiB that stock clients accept.
pub const CHANGE_PAGE_BYTES: usize = 128 << 10;
/// Number of comparisons of paths or identities for one page, which take less than a millisecond.
const PAGE_WORK: usize = 16_384;
/// Upper bound of the encoded size of a change or an identity, apart from its strings.
const OVERHEAD_BYTES: usize = 48;

/// The client that reads the history.
#[derive(Clone, Copy, Debug, Default)]
pub struct Viewer<'v> {
    pub identities: &'v [AuthId],
    /// Whether it is the super user or in `ostler.admins`.
    pub is_admin: bool,
}

/// The reason why a query has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeQueryError {
    /// `ostler.changeHistorySize` is 0.
    Disabled,
    /// Another server process has issued the cursor, within a transaction.
    ForeignCursor,
}

/// The sources that a [`DeletionSearch`] reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SearchDepth {
    /// Only the change history. The search reads no file and builds no second tree.
    Memory,
    /// Also the log and the backups.
    All,
}

/// Searches beyond the history in memory, which needs files.
pub trait DeletionSearch: std::fmt::Debug + Send + Sync {
    /// Starts or continues the search for the last deletion of `path`, and returns its progress or its result
    /// (docs/reference/http-api.md, "Deletion"). Must not block, because the caller is serving clients.
    fn poll(&self, path: &str, depth: SearchDepth) -> serde_json::Value;
}

impl Recorder {
    /// Enables [`last_deletion`](Self::last_deletion). Only the first call has an effect.
    pub fn search_deletions_with(&self, search: Box<dyn DeletionSearch>) {
        let _ = self.deletions.set(search);
    }

    /// [Polls](DeletionSearch::poll) the search, if the server has one. The result ignores ACLs, so it is only for administrators.
    pub fn last_deletion(&self, path: &str, depth: SearchDepth) -> Option<serde_json::Value> {
        Some(self.deletions.get()?.poll(path, depth))
    }

    /// Returns one page of the changes up to `last_zxid` that `viewer` may read.
    ///
    /// # Errors
    /// [`ChangeQueryError`]
    pub fn change_page(
        &self,
        state: &State,
        last_zxid: Zxid,
        query: &ChangeQuery,
        viewer: Viewer<'_>,
    ) -> Result<ChangePage, ChangeQueryError> {
        self.change_page_and_work(state, last_zxid, query, viewer).map(|(page, _)| page)
    }

    /// Like [`change_page`](Self::change_page), and also returns the number of comparisons that the page took.
    ///
    /// # Errors
    /// [`ChangeQueryError`]
    pub fn change_page_and_work(
        &self,
        state: &State,
        last_zxid: Zxid,
        query: &ChangeQuery,
        viewer: Viewer<'_>,
    ) -> Result<(ChangePage, usize), ChangeQueryError> {
        if state.history_limits().bytes == 0 {
            return Err(ChangeQueryError::Disabled);
        }
        let process = self.process_id();
        if matches!(query.cursor, Some(Cursor::Within { process: issuer, .. }) if issuer != process) {
            return Err(ChangeQueryError::ForeignCursor);
        }
        let floor = state.history_floor();
        let is_forward = query.order == Order::OldestFirst;
        let start = if is_forward { floor } else { Zxid(last_zxid.0.saturating_add(1)) };
        let next = query.cursor.unwrap_or(Cursor::Past(start));
        let completed = next.completed(query.order);
        let page = ChangePage {
            floor,
            oldest_ms: state.history_oldest_ms(),
            last_zxid,
            has_gap: is_forward && completed < floor,
            has_more: false,
            next,
            transactions: Vec::new(),
        };
        if page.has_gap {
            return Ok((page, 0));
        }
        let auth = (!state.settings().skip_acl).then_some(viewer.identities);
        let scan = Scan {
            state,
            query,
            auth,
            authors: &self.authors,
            is_admin: viewer.is_admin,
            process,
            page,
            count: 0,
            bytes: 0,
            work: 0,
            last_acl: None,
        };
        Ok(if is_forward {
            scan.run(state.history(completed, last_zxid), completed.max(last_zxid))
        } else {
            let through = last_zxid.min(Zxid(completed.0.saturating_sub(1)));
            scan.run(state.history(floor, through).rev(), completed.min(floor.next()))
        })
    }

    /// Distinguishes this process from the other servers, and from this server before a restart.
    fn process_id(&self) -> u64 {
        // An odd multiplier keeps different ids apart.
        let server = (self.server().get() as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        server ^ self.since_ms.load(Ordering::Relaxed) as u64
    }
}

/// A page in progress.
struct Scan<'s> {
    state: &'s State,
    query: &'s ChangeQuery,
    /// `None` with skipACL.
    auth: Option<&'s [AuthId]>,
    authors: &'s Authors,
    is_admin: bool,
    process: u64,
    page: ChangePage,
    count: usize,
    bytes: usize,
    work: usize,
    /// The ACL that was checked last, and whether it allows reading.
    last_acl: Option<(&'s AclList, bool)>,
}

impl<'s> Scan<'s> {
    /// Fills the page. `end` is its cursor if all transactions fit.
    fn run(
        mut self,
        transactions: impl Iterator<Item = LoggedTransaction<'s>>,
        end: Zxid,
    ) -> (ChangePage, usize) {
        for (number, logged) in transactions.enumerate() {
            let zxid = logged.zxid;
            let skipped = match self.page.next {
                Cursor::Within { zxid: within, skipped, .. } if within == zxid => skipped as usize,
                _ => 0,
            };
            let (transaction, stopped_at) = self.read(logged, skipped);
            if let Some(skipped) = stopped_at {
                // A cursor between transactions is valid on all servers, so only a page's first transaction is split.
                if number == 0 {
                    self.page.transactions.extend(transaction);
                    self.page.next = Cursor::Within { zxid, skipped: skipped as u32, process: self.process };
                }
                return (ChangePage { has_more: true, ..self.page }, self.work);
            }
            self.page.transactions.extend(transaction);
            self.page.next = Cursor::Past(zxid);
        }
        (ChangePage { next: Cursor::Past(end), ..self.page }, self.work)
    }

    /// Returns the visible changes of a transaction, and the number of changes before the first that did not fit.
    fn read(
        &mut self,
        logged: LoggedTransaction<'s>,
        skipped: usize,
    ) -> (Option<Transaction>, Option<usize>) {
        let total = logged.changes().len();
        let (mut transaction, mut author_bytes) = (None, 0);
        for at in skipped..total {
            if self.work >= PAGE_WORK {
                return (transaction, Some(at));
            }
            self.work += 1 + self.query.path.len() / 256;
            let change =
                logged.change(if self.query.order == Order::OldestFirst { at } else { total - 1 - at });
            let Some(kind) = kind_of(change.kind) else { continue };
            if !self.query.covers(change.path) || !self.may_see(change) {
                continue;
            }
            if self.count > 0
                && (self.count >= self.query.limit || self.bytes + change.path.len() > CHANGE_PAGE_BYTES)
            {
                return (transaction, Some(at));
            }
            let transaction = transaction.get_or_insert_with(|| {
                let author = self.authors.shown(logged.author, self.is_admin);
                author_bytes = bytes_of(&author);
                Transaction::new(logged.zxid, logged.time_ms, author, Vec::new())
            });
            transaction.changes.push(Change::new(kind, change.path));
            self.count += 1;
            // HTTP repeats the author for each change.
            self.bytes += OVERHEAD_BYTES + change.path.len() + author_bytes;
        }
        (transaction, None)
    }

    /// The client must be allowed to read the znode, and to list every ancestor whose child
    /// the query does not name, both at that time and now. It then learns no name that a walk from the query's path would hide.
    /// Only an administrator passes ancestors that were not recorded.
    fn may_see(&mut self, change: LoggedChange<'s>) -> bool {
        if !self.may_read(change.acl) {
            return false;
        }
        let (unnamed, mut listed) = change.below(&self.query.path);
        self.work += change.ancestors.len() + unnamed + change.path.len() / 256;
        if self.auth.is_some_and(|auth| !self.state.may_reach(&self.query.path, change.path, auth)) {
            return false;
        }
        listed.all(|RestrictedAncestor { acl, .. }| match acl {
            Some(acl) => self.may_read(acl),
            None => self.is_admin || self.auth.is_none(),
        })
    }

    fn may_read(&mut self, acl: &'s AclList) -> bool {
        let Some(auth) = self.auth else { return true };
        if let Some((_, allows)) = self.last_acl.filter(|(last, _)| last.as_ptr() == acl.as_ptr()) {
            return allows;
        }
        self.work += acl.len() * auth.len().max(1);
        self.last_acl.insert((acl, acl.allows(Perms::READ, auth))).1
    }
}

/// A change of a znode's children is omitted, because it repeats the change of the child.
fn kind_of(kind: ostler_tree::ChangeKind) -> Option<ChangeKind> {
    use ostler_tree::ChangeKind::{AclChanged, Event};
    match kind {
        Event(EventType::NodeCreated) => Some(ChangeKind::Created),
        Event(EventType::NodeDeleted) => Some(ChangeKind::Deleted),
        Event(EventType::NodeDataChanged) => Some(ChangeKind::DataChanged),
        Event(EventType::NodeChildrenChanged) => None,
        AclChanged => Some(ChangeKind::AclChanged),
    }
}

fn bytes_of(author: &Author) -> usize {
    let Author::Client { identities, .. } = author else { return OVERHEAD_BYTES };
    identities.iter().map(|id| OVERHEAD_BYTES + id.scheme.len() + id.id.len()).sum()
}
