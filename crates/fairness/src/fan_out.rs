//! Predicts the watch events of a write on any server.
//!
//! A persistent watch fires for every write, and its server may have no other part in that write. So each frontend lists the paths
//! with many persistent watchers, and the servers exchange these lists. One-shot watches need none: each event follows a read, for
//! which its client was charged.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::{Buf, BufMut};
use ostler_types::NodeId;
use ostler_types::time::{Millis, MonoTime};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::Map;

/// Maximum length of a frontend's or a server's list. It has the paths with the most watchers.
pub const MAX_WATCHED_PATHS: usize = 4_096;
/// Interval at which an unchanged list is sent again.
const REPEAT_MS: Millis = Millis(1_000);
/// Validity period of a list. It must outlast the stall of a server that is busy with events.
const TTL_MS: Millis = Millis(10_000);
/// Minimum interval between two merges, and the number of paths that adds a millisecond to it.
const MERGE_MS: Millis = Millis(5);
const PATHS_PER_MS: usize = 64;

/// The persistent watches on one path, on the I/O thread that has the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchedPath {
    hash: u64,
    persistent: u32,
    recursive: u32,
}

impl WatchedPath {
    pub fn new(path: &str, persistent: u32, recursive: u32) -> WatchedPath {
        WatchedPath { hash: hashes(path).last().unwrap_or_default(), persistent, recursive }
    }

    pub fn put(&self, out: &mut impl BufMut) {
        out.put_u64(self.hash);
        out.put_u32(self.persistent);
        out.put_u32(self.recursive);
    }

    /// Returns `None` if the input is truncated.
    pub fn read(input: &mut impl Buf) -> Option<WatchedPath> {
        let hash = input.try_get_u64().ok()?;
        Some(WatchedPath {
            hash,
            persistent: input.try_get_u32().ok()?,
            recursive: input.try_get_u32().ok()?,
        })
    }
}

/// The hashes of the root, of a path's other ancestors and of the path. They are part of the peer protocol.
fn hashes(path: &str) -> impl Iterator<Item = u64> {
    let mut names = path.split('/').skip(if path == "/" { 2 } else { 1 });
    std::iter::successors(Some(0), move |&parent| Some(xxh3_64_with_seed(names.next()?.as_bytes(), parent)))
}

fn merge<'l>(lists: impl Iterator<Item = &'l Vec<WatchedPath>>) -> Map<u64, WatchedPath> {
    let mut merged = Map::default();
    for path in lists.flatten() {
        let most = merged.entry(path.hash).or_insert(*path);
        (most.persistent, most.recursive) =
            (most.persistent.max(path.persistent), most.recursive.max(path.recursive));
    }
    merged
}

/// A frontend's copy of the merged lists.
#[derive(Clone, Debug, Default)]
pub struct FanOut {
    version: u64,
    paths: Arc<Map<u64, WatchedPath>>,
}

impl FanOut {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    /// Estimates the events that one I/O thread sends for a change of a znode. A create or delete also `changes_parent`.
    pub fn events(&self, path: &str, changes_parent: bool) -> u64 {
        let (mut recursive, mut on_parent, mut on_path) = (0, 0, 0);
        for watched in hashes(path).map(|hash| self.paths.get(&hash)) {
            recursive += watched.map_or(0, |it| u64::from(it.recursive));
            on_parent = std::mem::replace(&mut on_path, watched.map_or(0, |it| u64::from(it.persistent)));
        }
        recursive + on_path + if changes_parent { on_parent } else { 0 }
    }
}

#[derive(Debug, Default)]
struct Lists {
    local: BTreeMap<u16, Vec<WatchedPath>>,
    remote: BTreeMap<NodeId, (Vec<WatchedPath>, MonoTime)>,
    has_changed: bool,
    /// This server's list as it was last sent.
    sent: Vec<WatchedPath>,
    next_repeat: MonoTime,
    next_merge: MonoTime,
    merged: FanOut,
}

/// The lists of this server's frontends and of the other servers.
#[derive(Debug, Default)]
pub struct FanOutTable {
    lists: Mutex<Lists>,
    /// These let the threads check for work in every iteration without the lock.
    version: AtomicU64,
    due_ms: AtomicU64,
}

impl FanOutTable {
    pub fn set_local(&self, frontend: u16, paths: Vec<WatchedPath>) {
        self.change(|lists| {
            lists.local.insert(frontend, paths);
            true
        });
    }

    pub fn set_remote(&self, node: NodeId, paths: Vec<WatchedPath>, now: MonoTime) {
        self.change(|lists| {
            let before = lists.remote.insert(node, (paths, now));
            before.is_none_or(|(before, _)| before != lists.remote[&node].0)
        });
    }

    fn change(&self, change: impl FnOnce(&mut Lists) -> bool) {
        let mut lists = self.lists.lock();
        if change(&mut lists) {
            lists.has_changed = true;
            self.due_ms.store(lists.next_merge.get(), Relaxed);
        }
    }

    /// Whether another server has a path with many watchers.
    pub fn has_watchers(&self, node: NodeId) -> bool {
        self.lists.lock().remote.contains_key(&node)
    }

    /// Merges the lists if they have changed. Returns this server's list if it must be sent to the others.
    pub fn poll(&self, now: MonoTime) -> Option<Vec<WatchedPath>> {
        if now.get() < self.due_ms.load(Relaxed) {
            return None;
        }
        let lists = &mut *self.lists.lock();
        let servers = lists.remote.len();
        lists.remote.retain(|_, (paths, at)| !paths.is_empty() && now.since(*at) < TTL_MS);
        let mut is_new = false;
        if std::mem::take(&mut lists.has_changed) || lists.remote.len() < servers {
            let mut own: Vec<WatchedPath> = merge(lists.local.values()).into_values().collect();
            own.sort_unstable_by_key(|it| {
                (std::cmp::Reverse(it.persistent.saturating_add(it.recursive)), it.hash)
            });
            own.truncate(MAX_WATCHED_PATHS);
            let paths = Arc::new(merge(lists.remote.values().map(|(paths, _)| paths).chain([&own])));
            lists.next_merge = now + MERGE_MS + Millis((paths.len() / PATHS_PER_MS) as u64);
            lists.merged = FanOut { version: self.version.fetch_add(1, Relaxed) + 1, paths };
            is_new = std::mem::replace(&mut lists.sent, own) != lists.sent;
        }
        let is_due = is_new || now >= lists.next_repeat;
        if is_due {
            lists.next_repeat = now + REPEAT_MS;
        }
        self.due_ms.store(lists.next_repeat.get(), Relaxed);
        (is_new || is_due && !lists.sent.is_empty()).then(|| lists.sent.clone())
    }

    /// Brings a copy up to date.
    #[inline]
    pub fn refresh(&self, copy: &mut FanOut) {
        if copy.version != self.version.load(Relaxed) {
            *copy = self.lists.lock().merged.clone();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn events(table: &FanOutTable, path: &str, changes_parent: bool) -> u64 {
        let mut copy = FanOut::default();
        table.refresh(&mut copy);
        copy.events(path, changes_parent)
    }

    #[test]
    fn watches_count_on_the_path_its_parent_and_recursively_above() {
        let table = FanOutTable::default();
        table.set_local(0, vec![WatchedPath::new("/", 1, 2), WatchedPath::new("/a/b", 10, 0)]);
        table.set_local(1, vec![WatchedPath::new("/a/b", 40, 20)]);
        table.set_remote(NodeId(2), vec![WatchedPath::new("/a/b", 30, 100)], MonoTime(1));
        table.poll(MonoTime(1));
        for (path, expected) in [
            ("/", [3, 3]),
            ("/a", [2, 3]),
            ("/a/b", [142, 142]),
            ("/a/b/c", [102, 142]),
            ("/a/b/", [102, 142]),
            ("/a/b/c/d", [102, 102]),
            ("/a/bc", [2, 2]),
            ("/b/a", [2, 2]),
        ] {
            assert_eq!(
                [false, true].map(|changes_parent| events(&table, path, changes_parent)),
                expected,
                "{path}"
            );
        }
    }

    #[test]
    fn a_list_is_sent_when_it_changes_and_repeated_unless_it_is_empty() {
        let table = FanOutTable::default();
        let sent = |ms| table.poll(MonoTime(ms)).map(|paths| paths.len());
        assert_eq!(sent(1), None);
        table.set_local(0, (0..5_000).map(|at| WatchedPath::new(&format!("/{at}"), at, 0)).collect());
        assert_eq!([2, 500, 1_002].map(sent), [Some(MAX_WATCHED_PATHS), None, Some(MAX_WATCHED_PATHS)]);
        assert_eq!(["/20", "/4999"].map(|path| events(&table, path, false)), [0, 4_999]);
        table.set_local(0, Vec::new());
        assert_eq!([1_100, 3_000].map(sent), [Some(0), None]);
    }

    #[test]
    fn the_list_of_a_silent_server_expires() {
        let table = FanOutTable::default();
        table.set_remote(NodeId(2), vec![WatchedPath::new("/a", 30, 0)], MonoTime(1));
        for (ms, expected) in [(9_000, 30), (10_001, 0)] {
            assert_eq!(table.poll(MonoTime(ms)), None, "lists are not relayed");
            assert_eq!(
                (events(&table, "/a", false), table.has_watchers(NodeId(2))),
                (expected, expected > 0)
            );
        }
    }
}
