//! Keeps the encoded names of large lists, which all watchers of a parent request after each change.
//!
//! The first reader records the names as it encodes them, and the outputs of later readers share them. An entry is not evicted while a reply
//! uses it, so the limit covers all of this memory.

use std::sync::Arc;

use ostler_types::threshold::scaled;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{Stat, Zxid};

use crate::frontend::connection::Output;
use crate::frontend::{Frontend, FrontendSettings};

/// A shorter list takes about as long to encode as to send.
const MIN_CHILDREN: usize = 256;
/// Names are copied if they take less than this for each of that many children. Over TLS, sharing costs two more writes.
const MIN_SHARED_BYTES_PER_CHILD: usize = 256;
const MAX_ENTRIES: usize = 64;
/// The entries may take this fraction of the limit for unsent output.
const CACHES_IN_UNSENT: usize = 8;
/// An entry is dropped when it has had no reader for this long.
const IDLE_TIME: Millis = Millis(5_000);
/// A client whose socket has accepted nothing for this long is not merely waiting for the network.
const STALL_TIME: Millis = Millis(500);
/// A step stops copying for such clients after this many bytes.
const COPIED_AT_ONCE: usize = 2 << 20;

/// Identifies the children of a path in any view. Every create changes the pzxid, and deletes alone change the count.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Version {
    czxid: Zxid,
    pzxid: Zxid,
    cversion: i32,
    count: i32,
}

/// The lists of one frontend.
pub(in crate::frontend) struct ListCache {
    /// The least recently used is first.
    entries: Vec<Entry>,
    limit: usize,
    min_children: usize,
    /// Set when entries in use have prevented a new one.
    was_full: bool,
}

struct Entry {
    path: Box<str>,
    /// `None` once it is invalidated.
    version: Option<Version>,
    /// Shared with each [`Position`] in the entry.
    users: Arc<()>,
    /// Shared with outputs once it is complete.
    names: Arc<Vec<u8>>,
    is_complete: bool,
    idle_since: Option<MonoTime>,
}

impl Entry {
    fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.users) > 1 || Arc::strong_count(&self.names) > 1
    }
}

/// An offset in the names of an entry.
#[derive(Clone)]
pub(super) struct Position {
    users: Arc<()>,
    pub(super) offset: usize,
}

pub(super) enum Lookup {
    Hit(Position),
    /// With a position, the reader should [record](ListCache::record) the names.
    Miss(Option<Position>),
}

impl ListCache {
    pub(in crate::frontend) fn new(settings: &FrontendSettings) -> ListCache {
        let min_children = MIN_CHILDREN.min(settings.children_at_once);
        ListCache {
            entries: Vec::new(),
            limit: settings.unsent_limit / CACHES_IN_UNSENT,
            min_children,
            was_full: false,
        }
    }

    /// Whether a list is worth a lookup. One that cannot fit would only evict the others, so its size is estimated from one name.
    pub(super) fn covers(&self, children: usize, name_bytes: impl FnOnce() -> usize) -> bool {
        children >= self.min_children
            && children.saturating_mul(size_of::<i32>() + name_bytes()) <= self.limit
    }

    /// Finds the names of the children of the znode with this path and Stat.
    pub(super) fn lookup(&mut self, path: &str, stat: &Stat) -> Lookup {
        let version = Version {
            czxid: stat.czxid,
            pzxid: stat.pzxid,
            cversion: stat.cversion,
            count: stat.num_children,
        };
        self.entries.retain(|it| {
            it.is_in_use() || it.is_complete && (it.version == Some(version) || &*it.path != path)
        });
        let entry = match self.entries.iter().position(|it| it.version == Some(version) && &*it.path == path)
        {
            // Views can order the same children differently, so only one reader records them.
            Some(index) if !self.entries[index].is_complete => return Lookup::Miss(None),
            Some(index) => Entry { idle_since: None, ..self.entries.remove(index) },
            None if !self.evict_for(1, path.len()) => return Lookup::Miss(None),
            None => Entry {
                path: path.into(),
                version: Some(version),
                users: Arc::default(),
                names: Arc::default(),
                is_complete: false,
                idle_since: None,
            },
        };
        let position = Position { users: entry.users.clone(), offset: 0 };
        let lookup = if entry.is_complete { Lookup::Hit(position) } else { Lookup::Miss(Some(position)) };
        self.entries.push(entry);
        lookup
    }

    /// Returns all names of a [hit](Lookup::Hit).
    pub(super) fn names(&self, position: &Position) -> &[u8] {
        &self.entries[self.index_of(position)].names
    }

    /// Returns the same names for an output, unless a copy is cheaper.
    pub(super) fn shareable(&self, position: &Position) -> Option<&Arc<Vec<u8>>> {
        let names = &self.entries[self.index_of(position)].names;
        (names.len() >= self.min_children * scaled(MIN_SHARED_BYTES_PER_CHILD)).then_some(names)
    }

    /// Appends the next names. Returns the position after them, unless the recording has ended.
    pub(super) fn record(&mut self, position: Position, names: &[u8], is_last: bool) -> Option<Position> {
        // A reply that is measured first encodes its names twice.
        let entry = &self.entries[self.index_of(&position)];
        let missing = (entry.names.len() + names.len()).saturating_sub(entry.names.capacity());
        if entry.is_complete || entry.names.len() != position.offset || !self.evict_for(0, missing) {
            return None;
        }
        let (index, spare) = (self.index_of(&position), self.limit - self.bytes() - missing);
        let entry = &mut self.entries[index];
        let recorded = Arc::make_mut(&mut entry.names);
        if missing > 0 {
            recorded.reserve_exact(names.len() + recorded.len().min(spare));
        }
        recorded.extend_from_slice(names);
        if is_last {
            entry.is_complete = true;
            recorded.shrink_to_fit();
        }
        (!is_last).then_some(Position { offset: entry.names.len(), ..position })
    }

    fn drop_idle(&mut self, now: MonoTime) {
        self.entries
            .retain_mut(|it| it.is_in_use() || now.since(*it.idle_since.get_or_insert(now)) < IDLE_TIME);
    }

    /// Prevents further hits in the present entries.
    pub(in crate::frontend) fn invalidate(&mut self) {
        self.entries.iter_mut().for_each(|it| it.version = None);
    }

    fn index_of(&self, position: &Position) -> usize {
        self.entries
            .iter()
            .position(|it| Arc::ptr_eq(&it.users, &position.users))
            .expect("an entry in use is kept")
    }

    /// Returns whether there is capacity for that many more entries and bytes.
    fn evict_for(&mut self, entries: usize, bytes: usize) -> bool {
        while self.entries.len() + entries > MAX_ENTRIES || self.bytes() + bytes > self.limit {
            let Some(index) = self.entries.iter().position(|it| !it.is_in_use()) else {
                self.was_full = true;
                return false;
            };
            self.entries.remove(index);
        }
        true
    }

    fn bytes(&self) -> usize {
        self.entries.iter().map(|it| it.path.len() + it.names.capacity()).sum()
    }
}

impl Frontend {
    /// Drops idle entries. If the cache is full, clients that are not reading get copies of their names, within half of the limit for
    /// unsent output. Call this periodically.
    pub(in crate::frontend) fn maintain_lists(&mut self, now: MonoTime) {
        if std::mem::take(&mut self.lists.was_full) {
            let has_stalled =
                |output: &Output| output.blocked.is_some_and(|it| now.since(it.since) >= STALL_TIME);
            let stalled =
                self.connections.iter().filter(|it| it.output.has_shared() && has_stalled(&it.output));
            let enough = self.flow.unsent() + COPIED_AT_ONCE;
            for id in Vec::from_iter(stalled.map(|it| it.token.id)) {
                let (unsent, output) = (self.flow.unsent(), &mut self.connections[id].output);
                if unsent < enough && unsent + output.unsent_len() <= self.settings.unsent_limit / 2 {
                    output.unshare();
                    handle!(self, id).flush();
                }
            }
        }
        self.lists.drop_idle(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cache() -> ListCache {
        ListCache { entries: Vec::new(), limit: 100, min_children: 0, was_full: false }
    }

    fn begin(cache: &mut ListCache, path: &str) -> Position {
        let Lookup::Miss(Some(position)) = cache.lookup(path, &Stat::default()) else {
            panic!("{path} is not recorded")
        };
        position
    }

    /// Records a list, and returns the next reader's hit.
    fn insert(cache: &mut ListCache, path: &str, names: &[u8]) -> Option<Position> {
        let position = begin(cache, path);
        cache.record(position, names, true);
        if let Lookup::Hit(position) = cache.lookup(path, &Stat::default()) { Some(position) } else { None }
    }

    #[test]
    fn an_entry_in_use_is_kept_and_counted() {
        let mut cache = cache();
        let reader = insert(&mut cache, "/a", &[1; 60]).unwrap();
        assert!(insert(&mut cache, "/b", &[2; 60]).is_none());
        cache.invalidate();
        begin(&mut cache, "/a");
        assert_eq!(cache.names(&reader), [1; 60]);
        drop(reader);
        assert!(insert(&mut cache, "/b", &[2; 60]).is_some());
        cache.drop_idle(MonoTime::ZERO);
        assert_eq!(cache.bytes(), 62);
        cache.drop_idle(MonoTime::ZERO + IDLE_TIME);
        assert_eq!(cache.bytes(), 0);
    }

    #[test]
    fn names_are_recorded_once_and_by_one_reader() {
        let mut cache = cache();
        let abandoned = begin(&mut cache, "/a");
        assert!(matches!(cache.lookup("/a", &Stat::default()), Lookup::Miss(None)));
        cache.record(abandoned, b"b", false);
        let sending = begin(&mut cache, "/a");
        let measuring = cache.record(sending.clone(), b"a", false).unwrap();
        cache.record(measuring, b"b", true);
        cache.record(sending.clone(), b"ab", true);
        assert_eq!(cache.names(&sending), b"ab");
    }

    #[test]
    fn names_in_an_output_are_kept_and_counted() {
        let mut cache = cache();
        let names =
            insert(&mut cache, "/a", &[1; 60]).and_then(|hit| cache.shareable(&hit).cloned()).unwrap();
        assert!(insert(&mut cache, "/b", &[2; 60]).is_none());
        drop(names);
        assert!(insert(&mut cache, "/b", &[2; 60]).is_some());
    }

    #[test]
    fn an_unfinished_entry_stays_within_the_limit() {
        let mut cache = cache();
        let mut position = begin(&mut cache, "/a");
        for _ in 0..9 {
            position = cache.record(position, &[1; 10], false).unwrap();
            assert!(cache.bytes() <= cache.limit);
        }
        assert!(cache.record(position, &[1; 10], false).is_none());
    }
}
