//! The state of a Keeper server: znodes, ACLs and sessions.

use std::collections::{BTreeMap, HashMap};

use ostler_types::{Acl, AuthId, SessionId, StoredStat, Zxid};

use super::digest::{self, Digest};
use super::znodes::{Kind, Stats, Znode, Znodes};
use crate::{Entry, Znode as StoredZnode};

/// Keeper's system znode. Its children are not stored in any file.
pub(super) const KEEPER: &str = "/keeper";
/// The longest time to live that ZooKeeper can store, 34 years.
const MAX_TTL_MS: i64 = (1 << 40) - 1;

/// The state of a server of Keeper, which [`read_snapshot`](super::read_snapshot) reads and [`Storage::apply`] changes.
pub struct Storage {
    pub(super) znodes: Znodes,
    pub(super) lists: AclTable,
    pub(super) sessions: BTreeMap<SessionId, Session>,
    /// The id of the next session.
    pub(super) next_session: i64,
    /// Zxid of the last request.
    pub(super) zxid: i64,
    /// The last digest that Keeper recorded, if it is still current.
    pub(super) digest: Option<Digest>,
}

pub(super) struct Session {
    pub(super) timeout_ms: i64,
    /// Identities that the client has authenticated as.
    pub(super) identities: Vec<AuthId>,
}

impl Default for Storage {
    fn default() -> Self {
        Storage::new()
    }
}

impl Storage {
    /// Creates the state of a new server.
    pub fn new() -> Storage {
        let mut storage = Storage::without_znodes();
        storage.znodes.create("/".into(), Znode { stats: Stats::default(), data: Box::default() });
        storage.add_keeper();
        storage
    }

    pub(super) fn without_znodes() -> Storage {
        Storage {
            znodes: Znodes::default(),
            lists: AclTable::default(),
            sessions: BTreeMap::new(),
            next_session: 1,
            zxid: 0,
            digest: None,
        }
    }

    /// Adds Keeper's system znode, as Keeper does when it loads the files of an early version.
    pub(super) fn add_keeper(&mut self) {
        if self.znodes.get(KEEPER).is_none() {
            self.znodes.create(KEEPER.into(), Znode { stats: Stats::default(), data: Box::default() });
            self.znodes.change("/", |root| root.children += 1);
        }
        self.znodes.commit();
    }

    /// Returns the zxid of the last request.
    pub fn zxid(&self) -> Zxid {
        Zxid(self.zxid)
    }

    /// Whether the znodes match the last digest that Keeper recorded. `None` if there is no digest or its version is
    /// unsupported.
    pub fn is_as_noted(&self) -> Option<bool> {
        let noted = self.digest.filter(|noted| noted.is_known())?;
        let parts = self.znodes.iter().map(|(path, znode)| digest::of_znode(noted.version, path, znode));
        Some(parts.fold(0, u64::wrapping_add) == noted.value)
    }

    /// Finds a znode whose child counter exceeds the range of ZooKeeper's protocol. Returns its path and its next
    /// sequence number.
    pub fn beyond_counting(&self) -> Option<(&str, i64)> {
        let mut all = self.znodes.iter().map(|(path, znode)| (path, next(&znode.stats)));
        all.find(|&(_, next)| i32::try_from(next).is_err())
    }

    /// Consumes the state and passes it to `show` as ZooKeeper snapshot entries: sessions, ACLs, then znodes, parents
    /// first. Keeper's system znode is omitted.
    ///
    /// # Errors
    /// The first error from `show`.
    pub fn show<E>(self, mut show: impl FnMut(Entry<'_>) -> Result<(), E>) -> Result<(), E> {
        for (&id, session) in &self.sessions {
            let timeout_ms = i32::try_from(session.timeout_ms).unwrap_or(i32::MAX);
            show(Entry::Session { id, timeout_ms })?;
        }
        for (id, list) in self.lists.by_number {
            show(Entry::Acl { id: id.into(), list })?;
        }
        for (path, Znode { stats, data }) in self.znodes.into_iter() {
            if *path == *KEEPER && stats.czxid == 0 && stats.children == 0 {
                continue;
            }
            let path = if *path == *"/" { "" } else { &*path };
            let acl = if stats.acl == 0 { -1 } else { stats.acl.into() };
            show(Entry::Znode(StoredZnode {
                path: path.into(),
                data: Some(&data),
                acl,
                stat: stored(&stats),
            }))?;
        }
        Ok(())
    }
}

/// Returns the number of children ever created, which is the next sequence number.
fn next(stats: &Stats) -> i64 {
    let mut kind = stats.kind;
    kind.next().map_or(0, |next| *next).max(stats.children.into())
}

/// A Stat as ZooKeeper stores it, where cversion is the number of children ever created.
fn stored(stats: &Stats) -> StoredStat {
    StoredStat {
        czxid: Zxid(stats.czxid),
        mzxid: Zxid(stats.mzxid),
        ctime: stats.ctime,
        mtime: stats.mtime,
        version: stats.version,
        cversion: i32::try_from(next(stats)).unwrap_or(i32::MAX),
        aversion: stats.aversion,
        ephemeral_owner: match stats.kind {
            Kind::Ttl(ttl_ms) => 0xff << 56 | ttl_ms.clamp(1, MAX_TTL_MS),
            kind => kind.owner(),
        },
        pzxid: Zxid(stats.pzxid),
    }
}

/// ACLs by id. The empty ACL allows everything and has id 0.
#[derive(Default)]
pub(super) struct AclTable {
    by_number: BTreeMap<u32, Vec<Acl>>,
    numbers: HashMap<Vec<Acl>, u32>,
}

impl AclTable {
    pub(super) fn get(&self, number: u32) -> &[Acl] {
        self.by_number.get(&number).map_or(&[], Vec::as_slice)
    }

    pub(super) fn add(&mut self, number: u32, list: Vec<Acl>) {
        if !list.is_empty() {
            self.numbers.insert(list.clone(), number);
            self.by_number.insert(number, list);
        }
    }

    /// Returns the id of an ACL, assigning a new one if necessary.
    pub(super) fn number(&mut self, list: Vec<Acl>) -> u32 {
        if list.is_empty() {
            return 0;
        }
        if let Some(&number) = self.numbers.get(&list) {
            return number;
        }
        let number = self.by_number.last_key_value().map_or(1, |(last, _)| last + 1);
        self.add(number, list);
        number
    }
}
