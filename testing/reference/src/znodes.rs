//! A multi-version tree of znodes, which keeps its state at every zxid.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::rc::Rc;

use bytes::Bytes;
use ostler_types::{Acl, EventType, Perms, SessionId, Stat, Zxid};

use super::access::open;

/// The znode that holds the membership.
pub const CONFIG: &str = "/zookeeper/config";

/// One version of a znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Znode {
    /// Null is not the same as empty.
    pub data: Option<Bytes>,
    pub stat: Stat,
    pub acl: Rc<[Acl]>,
    pub lasts: Lifetime,
    /// Number of children ever created: the counter for sequential names.
    pub created: i32,
    /// The transaction that restored the child counter of a znode that never had children. The Stat does not show it.
    pub counted: i64,
    /// Times of the last write and of the deletion of the last child, on the clock for ages.
    written_ms: i64,
    emptied_ms: i64,
}

/// The lifetime of a znode that no client deletes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// Persistent, or as long as its session.
    Plain,
    /// As long as it has children, if it has had any.
    Container,
    /// This many milliseconds after its last write, if it has no children.
    Ttl(i64),
}

/// The time of a transaction.
#[derive(Clone, Copy, Debug)]
pub struct TransactionTime {
    pub zxid: i64,
    /// Wall time.
    pub time_ms: i64,
    /// The clock for ages.
    pub age_clock_ms: i64,
    /// Whether counters were bounded by then.
    pub bounds_counters: bool,
}

impl TransactionTime {
    /// Returns the version that is stored in place of `version`.
    pub(crate) fn version(self, version: i32) -> i32 {
        version + i32::from(self.bounds_counters && version == -1)
    }
}

/// A znode that is to be created.
pub(crate) struct New<'a> {
    pub(crate) data: Option<&'a [u8]>,
    pub(crate) acl: Vec<Acl>,
    pub(crate) lasts: Lifetime,
    /// The owning session of an ephemeral.
    pub(crate) owner: SessionId,
}

impl Znode {
    pub fn bytes(&self) -> &[u8] {
        self.data.as_deref().unwrap_or_default()
    }

    /// Returns the time, on the clock for ages, from which the cleaner may remove the znode. A container that never had
    /// a child is due after `never_used_ms`, unless that is 0.
    pub fn due_since(&self, never_used_ms: i64) -> Option<i64> {
        if self.stat.num_children > 0 {
            return None;
        }
        match self.lasts {
            Lifetime::Container if self.created != 0 => Some(self.emptied_ms),
            Lifetime::Container if never_used_ms > 0 => Some(self.written_ms + never_used_ms + 1),
            Lifetime::Ttl(ttl) => Some(self.emptied_ms.max(self.written_ms + ttl + 1)),
            Lifetime::Container | Lifetime::Plain => None,
        }
    }

    /// Returns the lifetime after the last write, if the znode has no children and a limited lifetime.
    pub fn lasts_ms(&self, never_used_ms: i64) -> Option<i64> {
        match self.lasts {
            Lifetime::Ttl(ttl_ms) => Some(ttl_ms),
            Lifetime::Container if self.created != 0 => Some(0),
            Lifetime::Container if never_used_ms > 0 => Some(never_used_ms),
            Lifetime::Container | Lifetime::Plain => None,
        }
    }

    /// Sets the numbers of children ever created and currently existing.
    pub(crate) fn count_children(&mut self, created: i32, there: i32) {
        (self.created, self.stat.num_children) = (created, there);
        // The cversion counts both creations and deletions.
        self.stat.cversion = created.wrapping_mul(2).wrapping_sub(there);
    }
}

/// A change that a watch can report.
pub type Change = (EventType, String);

/// A change, and the ACL that decides which clients get the event.
#[derive(Clone, Debug)]
pub struct VisibleChange {
    pub change: Change,
    pub acl: Rc<[Acl]>,
}

#[derive(Debug)]
pub struct Znodes {
    /// The versions of each path, by the zxid that created them.
    paths: BTreeMap<String, BTreeMap<i64, Option<Znode>>>,
    /// The earlier state of all paths that the present transaction has touched.
    undo: Vec<(String, Option<Option<Znode>>)>,
    changes: Vec<VisibleChange>,
}

pub(crate) fn parent_of(path: &str) -> Option<&str> {
    match path.rfind('/')? {
        0 if path.len() == 1 => None,
        0 => Some("/"),
        at => Some(&path[..at]),
    }
}

impl Default for Znodes {
    /// Returns the tree of a new server (`docs/reference/semantics.md`, "Built-in tree").
    fn default() -> Self {
        let everybody: Rc<[Acl]> = open().into();
        let reads: Rc<[Acl]> = [Acl::new(Perms::READ, "world", "anyone")].into();
        let mut paths = BTreeMap::new();
        for (path, children, aversion, acl) in [
            ("/", 1, 0, &everybody),
            ("/zookeeper", 2, 0, &everybody),
            ("/zookeeper/quota", 0, 0, &everybody),
            (CONFIG, 0, -1, &reads),
        ] {
            let mut znode = Znode {
                data: Some(Bytes::new()),
                stat: Stat { aversion, ..Stat::default() },
                acl: acl.clone(),
                lasts: Lifetime::Plain,
                created: 0,
                written_ms: 0,
                emptied_ms: 0,
                counted: 0,
            };
            znode.count_children(0, children);
            paths.insert(path.to_owned(), BTreeMap::from([(0, Some(znode))]));
        }
        Znodes { paths, undo: Vec::new(), changes: Vec::new() }
    }
}

impl Znodes {
    /// A znode as it was after `zxid`.
    pub fn at(&self, path: &str, zxid: i64) -> Option<&Znode> {
        self.paths.get(path)?.range(..=zxid).next_back()?.1.as_ref()
    }

    /// All znodes below one, as they were after `zxid`, in the order of their paths.
    pub fn below_at(&self, path: &str, zxid: i64) -> impl Iterator<Item = (&str, &Znode)> {
        let prefix = if path == "/" { "/".to_owned() } else { format!("{path}/") };
        self.paths
            .range::<str, _>((Bound::Excluded(prefix.as_str()), Bound::Unbounded))
            .take_while(move |(path, _)| path.starts_with(&prefix))
            .filter_map(move |(path, states)| {
                Some((path.as_str(), states.range(..=zxid).next_back()?.1.as_ref()?))
            })
    }

    /// Names of a znode's children after `zxid`, sorted.
    pub fn children_at(&self, path: &str, zxid: i64) -> Vec<String> {
        let from = if path == "/" { 1 } else { path.len() + 1 };
        let names = self.below_at(path, zxid).map(|(path, _)| &path[from..]);
        names.filter(|name| !name.contains('/')).map(str::to_owned).collect()
    }

    /// Returns all current znodes.
    pub fn all(&self) -> impl Iterator<Item = (&str, &Znode)> {
        self.paths
            .iter()
            .filter_map(|(path, states)| Some((path.as_str(), states.last_key_value()?.1.as_ref()?)))
    }

    /// The ephemerals of a session.
    pub fn owned_by(&self, session: SessionId) -> Vec<String> {
        let owned = self.all().filter(|(_, znode)| znode.stat.ephemeral_owner == session);
        owned.map(|(path, _)| path.to_owned()).collect()
    }

    pub fn take_changes(&mut self) -> Vec<VisibleChange> {
        self.undo.clear();
        std::mem::take(&mut self.changes)
    }

    /// Returns the current znode at a path. The root has two paths.
    pub fn now(&self, path: &str) -> Option<&Znode> {
        let path = if path.is_empty() { "/" } else { path };
        self.paths.get(path)?.last_key_value()?.1.as_ref()
    }

    /// All znodes below one.
    pub(crate) fn below(&self, path: &str) -> impl Iterator<Item = (&str, &Znode)> {
        self.below_at(path, i64::MAX)
    }

    pub(crate) fn put(&mut self, zxid: i64, path: &str, znode: Option<Znode>) {
        let before = self.paths.entry(path.to_owned()).or_default().insert(zxid, znode);
        self.undo.push((path.to_owned(), before));
    }

    pub(crate) fn roll_back(&mut self, zxid: i64) {
        for (path, before) in std::mem::take(&mut self.undo).into_iter().rev() {
            let states = self.paths.get_mut(&path).expect("it was touched");
            match before {
                Some(before) => states.insert(zxid, before),
                None => states.remove(&zxid),
            };
        }
        self.changes.clear();
    }

    /// Creates a znode whose parent exists. Returns its Stat.
    pub(crate) fn create(&mut self, path: &str, new: New<'_>, at: TransactionTime) -> Stat {
        let parent_path = parent_of(path).expect("it is not the root").to_owned();
        let mut parent = self.now(&parent_path).expect("a child has a parent").clone();
        let (zxid, acl): (_, Rc<[Acl]>) = (Zxid(at.zxid), new.acl.into());
        let length = new.data.map_or(0, <[u8]>::len);
        let stat = Stat {
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: at.time_ms,
            mtime: at.time_ms,
            ephemeral_owner: new.owner,
            data_length: length as i32,
            ..Stat::default()
        };
        let used_up = if at.bounds_counters { parent.created & i32::MIN } else { 0 };
        parent.count_children(parent.created.wrapping_add(1) | used_up, parent.stat.num_children + 1);
        parent.stat.pzxid = zxid;
        let parents = parent.acl.clone();
        let znode = Znode {
            data: new.data.map(Bytes::copy_from_slice),
            stat,
            acl: acl.clone(),
            lasts: new.lasts,
            created: 0,
            written_ms: at.age_clock_ms,
            emptied_ms: 0,
            counted: 0,
        };
        self.put(at.zxid, &parent_path, Some(parent));
        self.put(at.zxid, path, Some(znode));
        self.count_subtree(path, at);
        self.charge(path, 1, length as i64, at);
        self.tell(EventType::NodeCreated, path, acl);
        self.tell(EventType::NodeChildrenChanged, &parent_path, parents);
        stat
    }

    /// Deletes an existing, childless znode other than the root.
    pub fn remove(&mut self, path: &str, at: TransactionTime) {
        let parent_path = self.remove_quietly(path, at);
        let parents = self.now(&parent_path).expect("a child has a parent").acl.clone();
        self.tell(EventType::NodeChildrenChanged, &parent_path, parents);
    }

    /// Like `remove`, without an event for the parent. Returns the parent's path.
    pub(crate) fn remove_quietly(&mut self, path: &str, at: TransactionTime) -> String {
        let parent_path = parent_of(path).expect("it is not the root").to_owned();
        let gone = self.now(path).expect("the znode exists");
        let (acl, length) = (gone.acl.clone(), gone.bytes().len() as i64);
        let mut parent = self.now(&parent_path).expect("a child has a parent").clone();
        parent.count_children(parent.created, parent.stat.num_children - 1);
        parent.stat.pzxid = Zxid(at.zxid);
        parent.emptied_ms = at.age_clock_ms;
        self.put(at.zxid, &parent_path, Some(parent));
        self.put(at.zxid, path, None);
        self.charge(path, -1, -length, at);
        self.tell(EventType::NodeDeleted, path, acl);
        parent_path
    }

    /// Replaces the data of an existing znode. Returns its Stat.
    pub(crate) fn set(&mut self, path: &str, data: Option<&[u8]>, at: TransactionTime) -> Stat {
        let mut znode = self.now(path).expect("the znode exists").clone();
        let growth = data.map_or(0, <[u8]>::len) as i64 - znode.bytes().len() as i64;
        znode.data = data.map(Bytes::copy_from_slice);
        znode.stat.data_length = znode.bytes().len() as i32;
        znode.stat.version = at.version(znode.stat.version.wrapping_add(1));
        znode.stat.mzxid = Zxid(at.zxid);
        znode.stat.mtime = at.time_ms;
        znode.written_ms = at.age_clock_ms;
        let (stat, acl) = (znode.stat, znode.acl.clone());
        self.put(at.zxid, path, Some(znode));
        self.charge(path, 0, growth, at);
        self.tell(EventType::NodeDataChanged, path, acl);
        stat
    }

    /// Changes an existing znode without a watch event. Returns its Stat.
    pub(crate) fn edit(&mut self, path: &str, at: TransactionTime, change: impl FnOnce(&mut Znode)) -> Stat {
        let mut znode = self.now(path).expect("the znode exists").clone();
        change(&mut znode);
        let stat = znode.stat;
        self.put(at.zxid, path, Some(znode));
        stat
    }

    /// Writes the config znode. Its version never changes.
    pub(crate) fn set_config(&mut self, text: String, at: TransactionTime) {
        let mut znode = self.now(CONFIG).expect("it cannot be deleted").clone();
        znode.stat.data_length = text.len() as i32;
        znode.data = Some(text.into());
        (znode.stat.version, znode.stat.mzxid, znode.stat.mtime) = (-1, Zxid(at.zxid), at.time_ms);
        let acl = znode.acl.clone();
        self.put(at.zxid, CONFIG, Some(znode));
        self.tell(EventType::NodeDataChanged, CONFIG, acl);
    }

    fn tell(&mut self, event: EventType, path: &str, acl: Rc<[Acl]>) {
        self.changes.push(VisibleChange { change: (event, path.to_owned()), acl });
    }

    /// Returns whether the cleaner may remove a znode that was created and last written at these zxids.
    pub fn may_clean(
        &self,
        path: &str,
        (czxid, mzxid): (i64, i64),
        age_clock_ms: i64,
        never_used_ms: i64,
    ) -> bool {
        self.now(path).is_some_and(|znode| {
            let is_due = |since| {
                matches!(znode.lasts, Lifetime::Container if znode.created != 0) || since <= age_clock_ms
            };
            (znode.stat.czxid.0, znode.stat.mzxid.0) == (czxid, mzxid)
                && znode.due_since(never_used_ms).is_some_and(is_due)
        })
    }

    /// Switches to another clock for ages, on which all existing znodes count as written now.
    pub fn are_new(&mut self, age_clock_ms: i64) {
        for znode in self.paths.values_mut().filter_map(|states| states.values_mut().next_back()?.as_mut()) {
            (znode.written_ms, znode.emptied_ms) = (age_clock_ms, age_clock_ms);
        }
    }
}
