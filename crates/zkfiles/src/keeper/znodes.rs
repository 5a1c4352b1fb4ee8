//! Keeper's znodes, with an undo log to roll back a request.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use ostler_types::SessionId;

#[derive(Clone, Debug)]
pub(super) struct Znode {
    pub(super) stats: Stats,
    pub(super) data: Box<[u8]>,
}

/// The metadata of a znode.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stats {
    pub(super) czxid: i64,
    pub(super) mzxid: i64,
    pub(super) pzxid: i64,
    pub(super) ctime: i64,
    pub(super) mtime: i64,
    pub(super) version: i32,
    /// Number of changes to the children and their data.
    pub(super) cversion: i32,
    pub(super) aversion: i32,
    pub(super) children: i32,
    /// ACL id; 0 is the open ACL.
    pub(super) acl: u32,
    pub(super) kind: Kind,
}

/// The type of a znode, with its type-specific fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Persistent {
        /// The number that the next sequential child gets.
        next: i64,
    },
    Container {
        /// The number that the next sequential child gets.
        next: i64,
    },
    Ephemeral(SessionId),
    /// Its time to live, milliseconds.
    Ttl(i64),
}

impl Kind {
    /// `ephemeralOwner` in its Stat.
    pub(super) fn owner(self) -> i64 {
        match self {
            Kind::Persistent { .. } | Kind::Ttl(_) => 0,
            Kind::Container { .. } => i64::MIN,
            Kind::Ephemeral(SessionId(owner)) => owner,
        }
    }

    /// The number of the next sequential child, if it can have children.
    pub(super) fn next(&mut self) -> Option<&mut i64> {
        match self {
            Kind::Persistent { next } | Kind::Container { next } => Some(next),
            Kind::Ephemeral(_) | Kind::Ttl(_) => None,
        }
    }
}

impl Default for Stats {
    /// Returns the metadata of the root and of Keeper's system znodes.
    fn default() -> Self {
        Stats {
            czxid: 0,
            mzxid: 0,
            pzxid: 0,
            ctime: 0,
            mtime: 0,
            version: 0,
            cversion: 0,
            aversion: 0,
            children: 0,
            acl: 0,
            kind: Kind::Persistent { next: 0 },
        }
    }
}

/// An undo record for one change.
enum Undo {
    Stats(Box<str>, Stats),
    Data(Box<str>, Box<[u8]>),
    Create(Box<str>),
    Delete(Box<str>, Znode),
}

/// All znodes, by their paths. Parents come before children.
#[derive(Default)]
pub(super) struct Znodes {
    by_path: BTreeMap<Box<str>, Znode>,
    ephemerals: BTreeMap<SessionId, BTreeSet<Box<str>>>,
    undo: Vec<Undo>,
}

impl Znodes {
    pub(super) fn get(&self, path: &str) -> Option<&Znode> {
        self.by_path.get(path)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &Znode)> {
        self.by_path.iter().map(|(path, znode)| (&**path, znode))
    }

    pub(super) fn into_iter(self) -> impl Iterator<Item = (Box<str>, Znode)> {
        self.by_path.into_iter()
    }

    /// The paths of everything below a znode, parents first.
    pub(super) fn below(&self, path: &str) -> impl Iterator<Item = (&str, &Znode)> {
        // '0' is the character after '/'.
        let (from, to) = (format!("{path}/"), format!("{path}0"));
        let range = (Bound::Included(&*from), Bound::Excluded(&*to));
        self.by_path.range::<str, _>(range).map(|(path, znode)| (&**path, znode))
    }

    pub(super) fn ephemerals(&self, session: SessionId) -> Vec<Box<str>> {
        self.ephemerals.get(&session).into_iter().flatten().cloned().collect()
    }

    /// Inserts a znode at an unused path.
    pub(super) fn create(&mut self, path: Box<str>, znode: Znode) {
        self.insert(path.clone(), znode);
        self.undo.push(Undo::Create(path));
    }

    pub(super) fn delete(&mut self, path: &str) {
        if let Some((path, znode)) = self.remove(path) {
            self.undo.push(Undo::Delete(path, znode));
        }
    }

    pub(super) fn set_data(&mut self, path: &str, data: &[u8]) {
        if let Some(znode) = self.by_path.get_mut(path) {
            let before = std::mem::replace(&mut znode.data, data.into());
            self.undo.push(Undo::Data(path.into(), before));
        }
    }

    pub(super) fn change(&mut self, path: &str, change: impl FnOnce(&mut Stats)) {
        if let Some(znode) = self.by_path.get_mut(path) {
            self.undo.push(Undo::Stats(path.into(), znode.stats));
            change(&mut znode.stats);
        }
    }

    /// Commits the changes of the current request.
    pub(super) fn commit(&mut self) {
        self.undo.clear();
    }

    /// Rolls back the changes of the current request.
    pub(super) fn roll_back(&mut self) {
        while let Some(undo) = self.undo.pop() {
            match undo {
                Undo::Stats(path, stats) => {
                    if let Some(znode) = self.by_path.get_mut(&path) {
                        znode.stats = stats;
                    }
                }
                Undo::Data(path, data) => {
                    if let Some(znode) = self.by_path.get_mut(&path) {
                        znode.data = data;
                    }
                }
                Undo::Create(path) => drop(self.remove(&path)),
                Undo::Delete(path, znode) => self.insert(path, znode),
            }
        }
    }

    fn insert(&mut self, path: Box<str>, znode: Znode) {
        if let Kind::Ephemeral(owner) = znode.stats.kind {
            self.ephemerals.entry(owner).or_default().insert(path.clone());
        }
        self.by_path.insert(path, znode);
    }

    fn remove(&mut self, path: &str) -> Option<(Box<str>, Znode)> {
        let (path, znode) = self.by_path.remove_entry(path)?;
        if let Kind::Ephemeral(owner) = znode.stats.kind
            && let Some(paths) = self.ephemerals.get_mut(&owner)
        {
            paths.remove(&path);
            if paths.is_empty() {
                self.ephemerals.remove(&owner);
            }
        }
        Some((path, znode))
    }
}
