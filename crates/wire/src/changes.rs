//! Queries of a server's change history and their replies (protocol, "Changes").
//!
//! A query is a getData on a virtual znode, so that a server without this feature replies with an ordinary error.

use std::fmt;

use ostler_types::{AuthId, SessionId, ZnodePath, Zxid};

use crate::jute::{DecodeError, Limits, Reader, Writer};

/// The prefix of the paths.
pub const PREFIX: &str = "/zookeeper/ostler/changes/";

/// The prefix of the virtual znodes that search for the last deletion of a znode. Its slash is the first of the znode's path.
pub const DELETION_PREFIX: &str = "/zookeeper/ostler/deletion/";
/// Like [`DELETION_PREFIX`], for a search of only the history in memory.
pub const RECENT_DELETION_PREFIX: &str = "/zookeeper/ostler/recent-deletion/";

/// The znodes whose changes are listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeScope {
    /// Only the znode at the path.
    Znode,
    /// That znode and all znodes below it.
    Subtree,
}

/// The direction in which the history is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    OldestFirst,
    NewestFirst,
}

/// The place at which a page ends and the next one starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cursor {
    /// Past this transaction, in the order of the query. It is valid on every server.
    Past(Zxid),
    /// Within a transaction. Servers may order its changes differently, so only the `process` that issued the cursor accepts it.
    Within { zxid: Zxid, skipped: u32, process: u64 },
}

impl Cursor {
    /// Parses the output of `Display`.
    pub fn parse(text: &str) -> Option<Cursor> {
        let number = |digits: &str| u64::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'));
        let mut parts = text.strip_prefix("0x")?.split('-');
        let zxid = Zxid::from_hex(parts.next()?)?;
        let Some(skipped) = parts.next() else { return Some(Cursor::Past(zxid)) };
        let (skipped, process) = (number(skipped)?.try_into().ok()?, number(parts.next()?)?);
        (parts.next().is_none() && zxid > Zxid::ZERO).then_some(Cursor::Within { zxid, skipped, process })
    }

    /// The newest transaction that has been read completely, or the oldest one with [`Order::NewestFirst`].
    pub fn completed(self, order: Order) -> Zxid {
        match (self, order) {
            (Cursor::Past(zxid), _) => zxid,
            (Cursor::Within { zxid, .. }, Order::OldestFirst) => Zxid(zxid.0.saturating_sub(1)),
            (Cursor::Within { zxid, .. }, Order::NewestFirst) => Zxid(zxid.0.saturating_add(1)),
        }
    }

    /// The transaction that has been read in part.
    pub fn incomplete(self) -> Option<Zxid> {
        match self {
            Cursor::Past(_) => None,
            Cursor::Within { zxid, .. } => Some(zxid),
        }
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Cursor::Past(zxid) => write!(f, "{:#x}", zxid.0),
            Cursor::Within { zxid, skipped, process } => write!(f, "{:#x}-{skipped:x}-{process:x}", zxid.0),
        }
    }
}

/// The request for one page. Its `Display` is the path of the virtual znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeQuery {
    pub path: String,
    pub scope: ChangeScope,
    pub order: Order,
    /// `None` starts at the oldest or the newest change.
    pub cursor: Option<Cursor>,
    /// Maximum number of changes, at least 1.
    pub limit: usize,
}

impl ChangeQuery {
    /// Returns the query that a path names.
    pub fn parse(path: &str) -> Option<ChangeQuery> {
        ZnodePath::parse(path).ok()?;
        let mut parts = path.strip_prefix(PREFIX)?.splitn(5, '/');
        let scope = match parts.next()? {
            "znode" => ChangeScope::Znode,
            "subtree" => ChangeScope::Subtree,
            _ => return None,
        };
        let order = match parts.next()? {
            "oldest" => Order::OldestFirst,
            "newest" => Order::NewestFirst,
            _ => return None,
        };
        let cursor = match parts.next()? {
            "start" => None,
            cursor => Some(Cursor::parse(cursor)?),
        };
        let limit = parts.next()?.parse().ok().filter(|&limit| limit > 0)?;
        Some(ChangeQuery {
            path: format!("/{}", parts.next().unwrap_or_default()),
            scope,
            order,
            cursor,
            limit,
        })
    }

    /// Whether the query covers the znode at `path`.
    pub fn covers(&self, path: &str) -> bool {
        path.strip_prefix(&*self.path).is_some_and(|rest| {
            rest.is_empty()
                || (self.scope == ChangeScope::Subtree && (rest.starts_with('/') || self.path == "/"))
        })
    }
}

impl fmt::Display for ChangeQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scope = if self.scope == ChangeScope::Znode { "znode" } else { "subtree" };
        let order = if self.order == Order::OldestFirst { "oldest" } else { "newest" };
        let cursor = self.cursor.map_or_else(|| "start".to_owned(), |cursor| cursor.to_string());
        write!(f, "{PREFIX}{scope}/{order}/{cursor}/{}{}", self.limit, self.path.trim_end_matches('/'))
    }
}

/// The kind of a [`Change`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ChangeKind {
    /// The znode was created.
    Created = 1,
    /// The znode was deleted.
    Deleted = 2,
    /// Its data was set.
    DataChanged = 3,
    /// Its ACL was set.
    AclChanged = 4,
    /// A kind that a newer server knows.
    Unknown = 0,
}

impl ChangeKind {
    /// The name in JSON output.
    pub fn name(self) -> &'static str {
        match self {
            ChangeKind::Created => "created",
            ChangeKind::Deleted => "deleted",
            ChangeKind::DataChanged => "data_changed",
            ChangeKind::AclChanged => "acl_changed",
            ChangeKind::Unknown => "unknown",
        }
    }

    fn from_code(code: i32) -> ChangeKind {
        use ChangeKind::*;
        [Created, Deleted, DataChanged, AclChanged]
            .into_iter()
            .find(|&kind| kind as i32 == code)
            .unwrap_or(Unknown)
    }
}

/// One change of a znode.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// The kind of the change.
    pub kind: ChangeKind,
    /// The path of the znode.
    pub path: String,
}

impl Change {
    /// Creates a change.
    pub fn new(kind: ChangeKind, path: impl Into<String>) -> Change {
        Change { kind, path: path.into() }
    }
}

/// The cause of a [`Transaction`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Author {
    /// A client's request.
    Client {
        /// The client's session.
        session: SessionId,
        /// The identities of its connection, as whoAmI shows them.
        identities: Vec<AuthId>,
    },
    /// The end of a session deleted its ephemeral znodes.
    SessionEnd {
        /// The session.
        session: SessionId,
        /// `closed`, `expired`, `killed` or `replaced`.
        cause: String,
    },
    /// The ensemble deleted a container or TTL znode, or changed its membership.
    Ensemble,
    /// A cause that a newer server knows.
    Unknown,
}

/// The changes that one transaction has made to the znodes of a query.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Transaction {
    /// The transaction's id.
    pub zxid: Zxid,
    /// The time of the transaction by the leader's clock, in Unix milliseconds.
    pub time_ms: i64,
    /// The cause of the transaction.
    pub author: Author,
    /// At least one change.
    pub changes: Vec<Change>,
}

impl Transaction {
    /// Creates a transaction.
    pub fn new(zxid: Zxid, time_ms: i64, author: Author, changes: Vec<Change>) -> Transaction {
        Transaction { zxid, time_ms, author, changes }
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        let (code, session, cause, identities) = match &self.author {
            Author::Client { session, identities } => (1, *session, "", &identities[..]),
            Author::SessionEnd { session, cause } => (2, *session, &**cause, &[][..]),
            Author::Ensemble => (3, SessionId::NONE, "", &[][..]),
            Author::Unknown => (0, SessionId::NONE, "", &[][..]),
        };
        writer.long(self.zxid.0);
        writer.long(self.time_ms);
        writer.int(code);
        writer.long(session.0);
        writer.string(cause);
        writer.vector(identities, |writer, identity| {
            writer.string(&identity.scheme);
            writer.string(&identity.id);
        });
        writer.vector(&self.changes, |writer, change| {
            writer.int(change.kind as i32);
            writer.string(&change.path);
        });
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Transaction, DecodeError> {
        let (zxid, time_ms) = (Zxid(reader.long()?), reader.long()?);
        let (code, session, cause) =
            (reader.int()?, SessionId(reader.long()?), reader.string()?.into_owned());
        let identities = reader.vector(|reader| Ok(AuthId::new(reader.string()?, reader.string()?)))?;
        let author = match code {
            1 => Author::Client { session, identities },
            2 => Author::SessionEnd { session, cause },
            3 => Author::Ensemble,
            _ => Author::Unknown,
        };
        let changes = reader
            .vector(|reader| Ok(Change::new(ChangeKind::from_code(reader.int()?), reader.string()?)))?;
        Ok(Transaction { zxid, time_ms, author, changes })
    }
}

/// The reply to a [`ChangeQuery`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangePage {
    /// The server's history has every change after this zxid.
    pub floor: Zxid,
    /// The time of the oldest change in the history, in Unix milliseconds.
    pub oldest_ms: Option<i64>,
    /// The newest transaction that the server has applied.
    pub last_zxid: Zxid,
    /// Set if changes that follow the query's cursor have left the history. The page is then empty.
    pub has_gap: bool,
    /// Whether the page ends before the history does. Such a page may be empty.
    pub has_more: bool,
    pub next: Cursor,
    /// In the order of the query, as are the changes of each.
    pub transactions: Vec<Transaction>,
}

impl ChangePage {
    /// The number of changes.
    pub fn count(&self) -> usize {
        self.transactions.iter().map(|transaction| transaction.changes.len()).sum()
    }

    /// Extends this page by the next one, and joins the parts of a transaction.
    pub fn append(&mut self, mut page: ChangePage) {
        for transaction in std::mem::take(&mut page.transactions) {
            match self.transactions.last_mut().filter(|last| last.zxid == transaction.zxid) {
                Some(last) => last.changes.extend(transaction.changes),
                None => self.transactions.push(transaction),
            }
        }
        *self = ChangePage { transactions: std::mem::take(&mut self.transactions), ..page };
    }

    /// Returns the data of the virtual znode.
    pub fn encode(&self) -> Vec<u8> {
        let mut data = Vec::new();
        let mut writer = Writer::new(&mut data);
        writer.long(self.floor.0);
        writer.long(self.oldest_ms.unwrap_or(-1));
        writer.long(self.last_zxid.0);
        writer.boolean(self.has_gap);
        writer.boolean(self.has_more);
        writer.string(&self.next.to_string());
        writer.vector(&self.transactions, |writer, transaction| transaction.encode(writer));
        data
    }

    /// Ignores further bytes, which a later release may append.
    ///
    /// # Errors
    /// [`DecodeError`]
    pub fn decode(data: &[u8]) -> Result<ChangePage, DecodeError> {
        let mut reader = Reader::new(data, Limits { max_field_bytes: usize::MAX });
        let (floor, oldest_ms, last_zxid) = (Zxid(reader.long()?), reader.long()?, Zxid(reader.long()?));
        let (has_gap, has_more, next) = (reader.boolean()?, reader.boolean()?, reader.string()?);
        let next = Cursor::parse(&next).ok_or(DecodeError::UnknownValue { field: "cursor", value: -1 })?;
        let (oldest_ms, transactions) =
            ((oldest_ms >= 0).then_some(oldest_ms), reader.vector(Transaction::decode)?);
        Ok(ChangePage { floor, oldest_ms, last_zxid, has_gap, has_more, next, transactions })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WITHIN: Cursor = Cursor::Within { zxid: Zxid(0x1_0000_00ab), skipped: 17, process: u64::MAX };

    #[test]
    fn queries_round_trip_and_malformed_paths_are_rejected() {
        let root = ChangeQuery::parse("/zookeeper/ostler/changes/subtree/oldest/0xff/100").unwrap();
        assert_eq!((&*root.path, root.cursor, root.limit), ("/", Some(Cursor::Past(Zxid(255))), 100));
        for (path, cursor) in [("/", None), ("/a/é b/1", Some(WITHIN))] {
            let (scope, order) = (ChangeScope::Znode, Order::NewestFirst);
            let query = ChangeQuery { path: path.into(), scope, order, cursor, limit: 1 };
            assert_eq!(ChangeQuery::parse(&query.to_string()), Some(query));
        }
        for cursor in ["", "1", "0x", "0x+1", "0x8000000000000000", "0x1-1", "0x1-1-1-1", "0x0-1-1"] {
            assert_eq!(Cursor::parse(cursor), None, "{cursor}");
        }
        for name in ["znode", "all/oldest/start/1", "znode/oldest/start/0", "znode/oldest/start/1/a/"] {
            assert_eq!(ChangeQuery::parse(&format!("{PREFIX}{name}")), None, "{name}");
        }
    }

    #[test]
    fn pages_round_trip_and_truncated_ones_are_errors() {
        let authors = [
            Author::Client { session: SessionId(-2), identities: vec![AuthId::new("digest", "anna")] },
            Author::SessionEnd { session: SessionId(3), cause: "expired".into() },
            Author::Ensemble,
        ];
        let changes = vec![Change::new(ChangeKind::AclChanged, "/a"), Change::new(ChangeKind::Deleted, "/é")];
        let page = ChangePage {
            floor: Zxid(1),
            oldest_ms: Some(5),
            last_zxid: Zxid(9),
            has_gap: false,
            has_more: true,
            next: WITHIN,
            transactions: authors.map(|author| Transaction::new(Zxid(2), 7, author, changes.clone())).into(),
        };
        let data = page.encode();
        assert_eq!(ChangePage::decode(&data), Ok(page));
        assert!((0..data.len()).all(|length| ChangePage::decode(&data[..length]).is_err()));
    }
}
